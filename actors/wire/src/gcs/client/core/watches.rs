//! The subscriptions of a client, and their numbers at the shards.
//!
//! Each number belongs to one subscription at one shard, until that shard is reopened. So messages with an older number, from a
//! former leader or an earlier connection, are recognized and ignored. If such a message were accepted, the client would not notice
//! the changes that were lost before it.

use std::ops::Range;

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{
    shard::{Filter, SubscriptionId},
    tables::Table,
};

use crate::gcs::client::messages::Frame;

struct Watch {
    filter: Filter,
    /// The cursor of the subscription at each shard.
    cursors: SortedMap<usize, WatchCursor>,
}

/// A subscription at one shard.
struct WatchCursor {
    number: SubscriptionId,
    /// The number of the latest received change.
    seen: Option<u64>,
}

#[derive(Default)]
pub(super) struct Watches {
    all: SortedMap<SubscriptionId, Watch>,
    /// The subscription and the shard of each number.
    numbers: SortedMap<SubscriptionId, (SubscriptionId, usize)>,
    last_number: u64,
}

impl Watches {
    /// Adds a subscription at these shards. Returns the frames to send.
    pub(super) fn begin(
        &mut self,
        subscription: SubscriptionId,
        filter: Filter,
        shards: Range<usize>,
    ) -> Vec<(usize, Frame)> {
        let mut cursors = SortedMap::new();
        let mut frames = Vec::new();
        for shard in shards {
            let number = self.assign_number(subscription, shard);
            cursors.insert(shard, WatchCursor { number, seen: None });
            frames.push((shard, Frame::Subscribe { subscription: number, filter: filter.clone(), from: None }));
        }
        self.all.insert(subscription, Watch { filter, cursors });
        frames
    }

    /// Removes a subscription. Returns the frames to send.
    pub(super) fn end(&mut self, subscription: SubscriptionId) -> Vec<(usize, Frame)> {
        let Some(Watch { cursors, .. }) = self.all.remove(&subscription) else { return Vec::new() };
        let mut frames = Vec::with_capacity(cursors.len());
        for (shard, cursor) in cursors {
            self.numbers.remove(&cursor.number);
            frames.push((shard, Frame::Unsubscribe(cursor.number)));
        }
        frames
    }

    /// Gives new numbers to the subscriptions at a shard that was reopened and so has lost them. Returns the frames to send.
    pub(super) fn renew(&mut self, shard: usize) -> Vec<Frame> {
        let at_shard = self.all.iter().filter(|(_, watch)| watch.cursors.contains_key(&shard));
        let renewed: Vec<SubscriptionId> = at_shard.map(|(id, _)| *id).collect();
        let mut frames = Vec::with_capacity(renewed.len());
        for subscription in renewed {
            let fresh = self.assign_number(subscription, shard);
            let Some(watch) = self.all.get_mut(&subscription) else { continue };
            let Some(cursor) = watch.cursors.get_mut(&shard) else { continue };
            self.numbers.remove(&cursor.number);
            cursor.number = fresh;
            frames.push(Frame::Subscribe { subscription: fresh, filter: watch.filter.clone(), from: cursor.seen });
        }
        frames
    }

    /// Notes that a shard has sent all changes up to `sequence` for this number. Returns the subscription, unless the number is outdated.
    pub(super) fn received(&mut self, shard: usize, number: SubscriptionId, sequence: u64) -> Option<SubscriptionId> {
        let subscription = self.subscription_of(shard, number)?;
        let watch = self.all.get_mut(&subscription)?;
        let cursor = watch.cursors.get_mut(&shard)?;
        cursor.seen = Some(sequence);
        Some(subscription)
    }

    /// The subscription that has this number at the shard.
    pub(super) fn subscription_of(&self, shard: usize, number: SubscriptionId) -> Option<SubscriptionId> {
        let (subscription, shard_of_number) = *self.numbers.get(&number)?;
        (shard_of_number == shard).then_some(subscription)
    }

    /// Whether there is a subscription to this table.
    pub(super) fn table(&self, table: Table) -> bool {
        self.all.values().any(|watch| watch.filter.table == table)
    }

    fn assign_number(&mut self, subscription: SubscriptionId, shard: usize) -> SubscriptionId {
        self.last_number += 1;
        let number = SubscriptionId(self.last_number);
        self.numbers.insert(number, (subscription, shard));
        number
    }
}
