//! The subscriptions of a client, and their numbers at the shards.
//!
//! Each number belongs to one subscription at one shard, until that shard is reopened. So messages with an older number, from a
//! former leader or an earlier connection, are recognized and ignored. If they were accepted, the client would not notice the
//! changes lost before them.

use std::ops::Range;

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{
    shard::{Filter, SubscriptionId},
    tables::Table,
};

use crate::gcs::client::messages::Frame;

struct Watch {
    filter: Filter,
    /// By shard.
    lines: SortedMap<usize, WatchCursor>,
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
        let mut lines = SortedMap::new();
        let mut frames = Vec::new();
        for shard in shards {
            let number = self.number(subscription, shard);
            lines.insert(shard, WatchCursor { number, seen: None });
            frames.push((shard, Frame::Subscribe { subscription: number, filter: filter.clone(), from: None }));
        }
        self.all.insert(subscription, Watch { filter, lines });
        frames
    }

    /// Removes a subscription. Returns the frames to send.
    pub(super) fn end(&mut self, subscription: SubscriptionId) -> Vec<(usize, Frame)> {
        let Some(Watch { lines, .. }) = self.all.remove(&subscription) else { return Vec::new() };
        let mut frames = Vec::with_capacity(lines.len());
        for (shard, line) in lines {
            self.numbers.remove(&line.number);
            frames.push((shard, Frame::Unsubscribe(line.number)));
        }
        frames
    }

    /// A shard was reopened and has no subscriptions. Returns the frames to send.
    pub(super) fn renew(&mut self, shard: usize) -> Vec<Frame> {
        let at_shard = self.all.iter().filter(|(_, watch)| watch.lines.contains_key(&shard));
        let renewed: Vec<SubscriptionId> = at_shard.map(|(id, _)| *id).collect();
        let mut frames = Vec::with_capacity(renewed.len());
        for subscription in renewed {
            let fresh = self.number(subscription, shard);
            let Some(watch) = self.all.get_mut(&subscription) else { continue };
            let Some(line) = watch.lines.get_mut(&shard) else { continue };
            self.numbers.remove(&line.number);
            line.number = fresh;
            frames.push(Frame::Subscribe { subscription: fresh, filter: watch.filter.clone(), from: line.seen });
        }
        frames
    }

    /// A shard has sent all changes up to `sequence` for this number. Returns the subscription, unless the number is outdated.
    pub(super) fn received(&mut self, shard: usize, number: SubscriptionId, sequence: u64) -> Option<SubscriptionId> {
        let subscription = self.subscription_of(shard, number)?;
        let watch = self.all.get_mut(&subscription)?;
        let line = watch.lines.get_mut(&shard)?;
        line.seen = Some(sequence);
        Some(subscription)
    }

    /// The subscription that has this number at the shard.
    pub(super) fn subscription_of(&self, shard: usize, number: SubscriptionId) -> Option<SubscriptionId> {
        let (subscription, at) = *self.numbers.get(&number)?;
        (at == shard).then_some(subscription)
    }

    /// Whether there is a subscription to this table.
    pub(super) fn table(&self, table: Table) -> bool {
        self.all.values().any(|watch| watch.filter.table == table)
    }

    fn number(&mut self, subscription: SubscriptionId, shard: usize) -> SubscriptionId {
        self.last_number += 1;
        let number = SubscriptionId(self.last_number);
        self.numbers.insert(number, (subscription, shard));
        number
    }
}
