//! Simulated subscribers. Each has one subscription, which follows the leader, and a copy of the watched keys.
//!
//! Invariants: the numbers of changes only grow; after a `ResyncNeeded` the subscriber reads every key again.

use std::collections::{BTreeMap, BTreeSet};

use actinic_gcs::{
    linear::{Outcome, Value},
    shard::{Filter, Request, SubscriptionId},
    tables::{keys, Table},
};

use super::{
    client::{key_name, read_of, value_of, NAMESPACE},
    event::{ToHost, ToWatcher},
    rng::Rng,
    world::World,
};

/// A subscription and its received changes.
pub(crate) struct Watch {
    filter: Filter,
    /// The watched keys.
    pub(crate) keys: Vec<u8>,
    /// The number of the last received change.
    pub(crate) seen: Option<u64>,
    /// The time of the unanswered request for a subscription.
    asked_at: Option<u64>,
    /// Each subscription has a new number, so late messages for an earlier one are recognised.
    pub(crate) number: u64,
    unread: BTreeSet<u8>,
    pub(crate) view: BTreeMap<u8, Option<Value>>,
}

impl Watch {
    /// A subscription to one key, to a prefix, or to all keys.
    pub(crate) fn draw(rng: &mut Rng, keys: u8) -> Self {
        let key = rng.below(u64::from(keys)) as u8;
        let all = 0..keys;
        let (filter, keys) = match rng.below(3) {
            0 => (Filter::key(Table::KeyValue, keys::scoped(NAMESPACE, &key_name(key))), vec![key]),
            1 => (Filter::values(NAMESPACE, &key_name(key)[..2]), all.filter(|other| other % 2 == key % 2).collect()),
            _ => (Filter::table(Table::KeyValue), all.collect()),
        };
        Self { filter, keys, seen: None, asked_at: None, number: 0, unread: BTreeSet::new(), view: BTreeMap::new() }
    }

    pub(crate) fn subscribe(&mut self, now: u64) -> ToHost {
        self.asked_at = Some(now);
        self.number += 1;
        ToHost::Subscribe(SubscriptionId(self.number), self.filter.clone(), self.seen)
    }

    pub(crate) fn waits_since(&self, now: u64, patience: u64) -> bool {
        self.asked_at.is_some_and(|at| at + patience < now)
    }

    /// Whether all watched keys are known.
    pub(crate) fn is_whole(&self) -> bool {
        self.seen.is_some() && self.asked_at.is_none() && self.unread.is_empty()
    }
}

impl World {
    /// A subscriber received a message.
    pub(crate) fn watched(&mut self, client: usize, message: ToWatcher) {
        let Some(watch) = self.clients[client].watch.as_mut() else { return };
        match message {
            ToWatcher::Subscribed(sequence) => {
                watch.asked_at = None;
                match watch.seen {
                    None => {
                        watch.seen = Some(sequence);
                        watch.unread = watch.keys.iter().copied().collect();
                    }
                    Some(seen) if seen != sequence => {
                        let detail = format!("client {client} had seen {seen} and receives {sequence}");
                        self.checks.fail("a subscription resumes at its last change", detail);
                    }
                    Some(_) => {}
                }
            }
            ToWatcher::Resync(sequence) => {
                watch.asked_at = None;
                self.checks.counts.resyncs += 1;
                if watch.seen.is_some_and(|seen| seen > sequence) {
                    let detail = format!("client {client} had seen {:?} and receives {sequence}", watch.seen);
                    self.checks.fail("no change is reverted", detail);
                }
                watch.seen = Some(sequence);
                watch.unread = watch.keys.iter().copied().collect();
            }
            ToWatcher::Notify(change) => {
                let watched = watch.keys.iter().find(|key| keys::scoped(NAMESPACE, &key_name(**key)) == change.key);
                let seen = watch.seen;
                let now = change.sequence;
                match watched {
                    Some(key) => drop(watch.view.insert(*key, value_of(change.value.as_ref()))),
                    None => self.checks.fail("subscribers receive only watched keys", format!("{:?}", change.key)),
                }
                if seen.is_none_or(|seen| seen >= now) {
                    self.checks.fail("changes come once, in order", format!("client {client}: {seen:?}, then {now}"));
                }
                if watch.asked_at.is_some() {
                    self.checks.fail("changes follow the subscription", format!("client {client}: change {now}"));
                }
                watch.seen = Some(now);
                return self.checks.on_change(now, &change.key);
            }
            ToWatcher::Refused { .. } => {}
        }
        self.read_unread(client);
    }

    /// Ends a subscription, and resumes it under a new number.
    pub(crate) fn subscribe_anew(&mut self, client: usize) {
        let state = &mut self.clients[client];
        let (Some(connection), Some(watch)) = (state.connection, state.watch.as_mut()) else { return };
        if watch.asked_at.is_none() && !self.healed {
            let ends = ToHost::Unsubscribe(SubscriptionId(watch.number));
            let begins = watch.subscribe(self.now);
            self.send_to_host(connection, ends);
            self.send_to_host(connection, begins);
        }
    }

    /// Reads the unknown keys of a subscriber.
    pub(crate) fn read_unread(&mut self, client: usize) {
        let state = &self.clients[client];
        let Some(watch) = state.watch.as_ref().filter(|watch| watch.asked_at.is_none()) else { return };
        let asked: BTreeSet<u8> = state.asked.values().map(|asked| asked.key).collect();
        let unread: Vec<u8> = watch.unread.difference(&asked).copied().collect();
        for key in unread {
            self.send_request(client, key, Request::Read(read_of(key)), None);
        }
    }

    /// A subscriber has read a key. The answer follows all earlier changes.
    pub(crate) fn read_again(&mut self, client: usize, key: u8, outcome: Outcome) {
        let Some(watch) = self.clients[client].watch.as_mut() else { return };
        let Outcome::Value(value) = outcome else { return };
        if watch.unread.remove(&key) {
            watch.view.insert(key, value);
        }
    }
}
