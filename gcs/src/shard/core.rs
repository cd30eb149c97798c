//! The deterministic state machine of a shard: applies writes, recognises retries, answers reads and notifies subscribers.
//!
//! The caller determines the order of the writes: with several replicas, it is the order of their log. Each replica feeds its core the
//! same writes with the same `now`, and only the leader's effects are carried out. Reads, subscriptions and ticks go to the leader
//! alone.
//!
//! Invariants:
//! - The same writes on the same rows give the same effects.
//! - A write is applied at most once, however often its request is retried while the shard remembers the request (`ShardLimits`).
//! - The exception is an accepted heartbeat, which is not remembered. Its retry only renews the lease again, and remembering
//!   thousands of nodes would displace all other clients.
//! - A write, its changes and its outcome become visible together.
//! - After a failure the core refuses everything. It must be opened again.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    changes::{Change, ChangeLog},
    requests::{Admission, Remembered, Requests},
    subscriptions::Subscriptions,
    ClientId, Effect, Filter, Order, Request, RequestError, RequestId, SubscriptionId,
};
use crate::{
    record::{self, RecordError},
    sorted::SortedSet,
    store::{Batch, Column, Store, StoreError},
    tables::{self, limits::COUNT_MAX, ApplyError, Lease, NodeWrite, Read, Reply, Txn, Write},
    Millis, NodeId,
};

/// How many requests and changes a shard remembers. All replicas of a shard must have the same limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardLimits {
    /// The number of clients with remembered requests: the clients that wrote last. A retry from any other client is applied again.
    pub clients_max: usize,
    /// The number of requests that are remembered for each client. After an unanswered request, a client must send fewer than this
    /// number of further requests.
    pub requests_per_client_max: usize,
    /// The number of changes that are kept for subscribers that resume.
    pub changes_max: u64,
    /// The maximum number of subscriptions of a client.
    pub subscriptions_per_client_max: usize,
}

impl Default for ShardLimits {
    fn default() -> Self {
        Self {
            clients_max: 4_096,
            requests_per_client_max: 1_024,
            changes_max: 65_536,
            subscriptions_per_client_max: 65_536,
        }
    }
}

/// Why a core must stop.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ShardFailed {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The core failed before.
    #[error("the shard has failed and must be opened anew")]
    Stopped,
}

impl ShardFailed {
    /// An error for an invalid row key.
    pub(super) fn corrupt(column: Column, key: &[u8]) -> Self {
        Self::Store(StoreError::corrupt(column, key))
    }
}

/// The shard's counters, as stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct Counters {
    applied: u64,
    next_change: u64,
}

record::records! { Counters = "shard counters" }

const COUNTERS: &[u8] = b"shard";

pub struct ShardCore<S> {
    store: S,
    limits: ShardLimits,
    applied: u64,
    changes: ChangeLog,
    requests: Requests,
    subscriptions: Subscriptions,
    /// The row keys of the users' values that writes have changed. `None` unless the replica collects them.
    pub(crate) changed_values: Option<Vec<Bytes>>,
    failed: bool,
}

impl<S: Store> ShardCore<S> {
    /// Opens the shard in `store`, or creates one if the store is empty.
    ///
    /// # Errors
    /// [`ShardFailed`] if the store fails, or contains rows that this build cannot read.
    pub fn open(store: S, limits: ShardLimits) -> Result<Self, ShardFailed> {
        let counters = match store.get(Column::Meta, COUNTERS)? {
            Some(bytes) => record::decode(&bytes)?,
            None => Counters { applied: 0, next_change: 1 },
        };
        if counters.applied > COUNT_MAX || !(1..=COUNT_MAX).contains(&counters.next_change) {
            return Err(ShardFailed::corrupt(Column::Meta, COUNTERS));
        }
        let changes = ChangeLog::open(&store, counters.next_change, limits.changes_max)?;
        let requests = Requests::open(&store, &limits)?;
        let applied = counters.applied;
        let subscriptions = Subscriptions::default();
        Ok(Self { store, limits, applied, changes, requests, subscriptions, changed_values: None, failed: false })
    }

    /// The number of applied writes. It includes refused writes, but no retries.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The number of the last change. Zero before the first change.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.changes.last()
    }

    #[must_use]
    pub fn store(&self) -> &S {
        &self.store
    }

    /// The store, for the rows of the replica itself.
    pub(crate) fn store_mut(&mut self) -> &mut S {
        &mut self.store
    }

    /// Returns the store. Subscriptions are dropped.
    #[must_use]
    pub fn into_store(self) -> S {
        self.store
    }

    /// Handles a request. A write is applied unless it is a retry.
    ///
    /// # Errors
    /// [`ShardFailed`] if the core must stop. There are no effects then, and the write may or may not be stored.
    pub fn on_request(
        &mut self,
        now: Millis,
        request: RequestId,
        client: ClientId,
        what: &Request,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ShardFailed> {
        match what {
            Request::Write(write) => self.on_write_group(now, vec![(client, request, write.clone())], effects),
            Request::Read(read) => self.on_read(request, client, read, effects),
        }
    }

    /// As [`ShardCore::on_request`] for each write. The writes share the rows that record their changes and outcomes.
    ///
    /// # Errors
    /// As [`ShardCore::on_request`].
    pub fn on_write_group(
        &mut self,
        now: Millis,
        writes: Vec<(ClientId, RequestId, Write)>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ShardFailed> {
        self.on_writes(vec![(now, writes)], Batch::new(), effects)
    }

    /// As [`ShardCore::on_request`], for a read.
    pub(crate) fn on_read(
        &mut self,
        request: RequestId,
        client: ClientId,
        read: &Read,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ShardFailed> {
        self.guarded(|core| {
            let outcome = core.read(read)?.map_err(RequestError::Refused);
            effects.push(Effect::Reply { client, request, outcome, order: core.order() });
            Ok(())
        })
    }

    /// Applies groups of writes. The writes of a group share one time. The result is the same as if they were applied one by one, but all
    /// rows form one batch, together with `replica_rows`.
    ///
    /// # Errors
    /// As [`ShardCore::on_request`].
    pub(crate) fn on_writes(
        &mut self,
        groups: Vec<WriteGroup>,
        replica_rows: Batch,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ShardFailed> {
        self.guarded(|core| core.apply_groups(groups, replica_rows, effects))
    }

    /// Ends all subscriptions.
    pub(crate) fn on_clients_gone(&mut self) {
        self.subscriptions = Subscriptions::default();
    }

    /// Creates or renews a subscription. `from` is the number of the last change that the client received, from this or another
    /// replica. If `from` is `None`, only later changes are sent.
    ///
    /// Emits [`Effect::Subscribed`] and the missed changes, or [`Effect::ResyncNeeded`] if they are no longer in the history, or
    /// [`Effect::SubscriptionRefused`].
    ///
    /// # Errors
    /// As [`ShardCore::on_request`].
    pub fn on_subscribe(
        &mut self,
        client: ClientId,
        subscription: SubscriptionId,
        filter: Filter,
        from: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ShardFailed> {
        self.guarded(|core| {
            // A renewal replaces the old subscription, so the old one must not count towards the limit.
            core.subscriptions.remove((client, subscription));
            let max = core.limits.subscriptions_per_client_max;
            if core.subscriptions.count(client) >= max {
                effects.push(Effect::SubscriptionRefused { client, subscription, max });
                return Ok(());
            }
            let order = core.order();
            let last = core.changes.last();
            let from = from.unwrap_or(last);
            if core.changes.covers(from) {
                let missed = core.changes.since(&core.store, from, &filter)?;
                effects.push(Effect::Subscribed { client, subscription, sequence: from, order });
                let notify = |change| Effect::Notify { client, subscription, change, order };
                effects.extend(missed.into_iter().map(notify));
            } else {
                effects.push(Effect::ResyncNeeded { client, subscription, sequence: last, order });
            }
            core.subscriptions.insert((client, subscription), filter);
            Ok(())
        })
    }

    pub fn on_unsubscribe(&mut self, client: ClientId, subscription: SubscriptionId) {
        self.subscriptions.remove((client, subscription));
    }

    /// A client has disconnected: ends its subscriptions. Its requests are still remembered, since it may reconnect.
    pub fn on_client_gone(&mut self, client: ClientId) {
        self.subscriptions.remove_client(client);
    }

    /// Time has passed. Emits [`Effect::LeaseExpired`] for each node with an expired lease.
    ///
    /// # Errors
    /// As [`ShardCore::on_request`].
    pub fn on_tick(&mut self, now: Millis, effects: &mut Vec<Effect>) -> Result<(), ShardFailed> {
        self.guarded(|core| {
            let leases = core.store.scan(Column::Leases, b"", b"", usize::MAX)?;
            for (key, value) in leases {
                let Lease { until } = record::decode(&value)?;
                let id = key.as_ref().try_into().map_err(|_| ShardFailed::corrupt(Column::Leases, &key))?;
                if until < now {
                    let node = NodeId(u128::from_be_bytes(id));
                    effects.push(Effect::LeaseExpired { node, lease_until: until });
                }
            }
            Ok(())
        })
    }

    /// Checks every invariant against the store, for tests and simulations. Reads all rows of the core.
    ///
    /// # Errors
    /// [`ShardFailed`] if the store fails.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) -> Result<(), ShardFailed> {
        self.changes.sanity_check(&self.store)?;
        self.requests.sanity_check(&self.store)?;
        self.subscriptions.sanity_check();
        Ok(())
    }

    /// The order of an effect that shows the current rows.
    fn order(&self) -> Order {
        Order::AfterDurable(self.applied)
    }

    /// Runs `event` unless the core has failed before. An error of `event` marks the core as failed.
    fn guarded(&mut self, event: impl FnOnce(&mut Self) -> Result<(), ShardFailed>) -> Result<(), ShardFailed> {
        if self.failed {
            return Err(ShardFailed::Stopped);
        }
        let done = event(self);
        self.failed = done.is_err();
        done
    }

    fn read(&self, read: &Read) -> Result<Result<Reply, tables::TableError>, ShardFailed> {
        settle(tables::read(read, &Txn::new(&self.store)))
    }

    fn apply_groups(
        &mut self,
        groups: Vec<WriteGroup>,
        mut bookkeeping: Batch,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ShardFailed> {
        let mut txn = Txn::new(&self.store);
        let mut state = Applying { applied: self.applied, changes: Vec::new(), replies: Vec::new() };
        for (now, writes) in groups {
            for (client, request, write) in writes {
                let (outcome, order) = match self.requests.admission(&self.store, client, request)? {
                    Admission::Forgotten => (Err(RequestError::Forgotten), Order::Now),
                    Admission::Known(Remembered { applied, outcome }) => {
                        (outcome.map_err(RequestError::Refused), Order::AfterDurable(applied))
                    }
                    Admission::New => {
                        txn.begin_write();
                        let outcome = settle(tables::apply(&write, now, &mut txn))?;
                        if outcome.is_err() {
                            txn.roll_back();
                        }
                        // After a rollback, the write has no changed rows.
                        for (table, key) in txn.changed_by_write() {
                            let sequence = self.changes.append(*table, key.clone());
                            let subscribers = self.subscriptions.of(*table, key);
                            if !subscribers.is_empty() {
                                let value = txn.get(table.column(), key)?;
                                let change = Change { sequence, table: *table, key: key.clone(), value };
                                state.changes.push((change, subscribers));
                            }
                        }
                        state.applied += 1;
                        let is_accepted_heartbeat =
                            matches!(write, Write::Node(NodeWrite::Heartbeat { .. })) && outcome.is_ok();
                        if !is_accepted_heartbeat {
                            let remembered = Remembered { applied: state.applied, outcome: outcome.clone() };
                            self.requests.remember(client, request, remembered);
                        }
                        (outcome.map_err(RequestError::Refused), Order::AfterDurable(state.applied))
                    }
                };
                state.replies.push(Effect::Reply { client, request, outcome, order });
            }
            self.changes.write(&mut bookkeeping)?;
            self.requests.write(&mut bookkeeping)?;
        }
        let (mut batch, _) = txn.finish();
        if let Some(changed) = &mut self.changed_values {
            let value_ops = batch.ops().iter().filter(|op| op.column() == Column::KeyValue);
            changed.extend(value_ops.map(|op| op.key().clone()));
        }
        if state.applied > self.applied {
            let counters = Counters { applied: state.applied, next_change: self.changes.last() + 1 };
            let row = record::encode(&counters)?;
            batch.put(Column::Meta, COUNTERS, row);
        }
        batch.append(bookkeeping);
        if !batch.is_empty() {
            // The caller keeps the writes in its log, and can apply them again.
            self.store.apply_rebuildable(batch)?;
        }
        self.requests.on_written();
        self.applied = state.applied;
        effects.append(&mut state.replies);
        let order = self.order();
        for (change, subscribers) in state.changes {
            for (client, subscription) in subscribers {
                effects.push(Effect::Notify { client, subscription, change: change.clone(), order });
            }
        }
        Ok(())
    }
}

/// Writes with the same time, each with its client and request.
pub(crate) type WriteGroup = (Millis, Vec<(ClientId, RequestId, Write)>);

/// The progress of [`ShardCore::apply_groups`].
struct Applying {
    applied: u64,
    /// Each change that has subscribers, paired with those subscribers.
    changes: Vec<(Change, SortedSet<(ClientId, SubscriptionId)>)>,
    /// Replies, which are emitted once the rows are written.
    replies: Vec<Effect>,
}

/// Separates a refusal, which is a regular outcome, from a failure.
fn settle(applied: tables::Applied) -> Result<Result<Reply, tables::TableError>, ShardFailed> {
    match applied {
        Ok(reply) => Ok(Ok(reply)),
        Err(ApplyError::Rejected(refusal)) => Ok(Err(refusal)),
        Err(ApplyError::Store(error)) => Err(error.into()),
        Err(ApplyError::Record(error)) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
