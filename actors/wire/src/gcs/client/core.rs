//! The core that numbers, routes and retries the requests of a client.
//!
//! `W` identifies the waiter for an outcome.
//!
//! Invariants:
//! - A retry has the number of the original request.
//! - At most [`WINDOW`] requests to one shard are in flight, and the newest is at most [`SPAN_MAX`] after the oldest. So the shard
//!   still remembers the outcome of each. Further requests wait in order.
//! - The values in flight to one shard exceed [`VALUE_BYTES_MAX`] by one request at most, so that a connection can hold them.
//! - A heartbeat overtakes all waiting requests, since a node with a late heartbeat must end.
//! - For each incarnation of an actor, only the latest unsent checkpoint waits.
//! - Messages about subscriptions from before a shard was reopened are ignored ([`watches`]).
//! - Each `W` is returned exactly once, except that the `W` of a replaced checkpoint is dropped.
//! - A request with a waiting caller ends after [`ATTEMPTS_MAX`] × [`RETRY_AFTER_MS`] without an answer. A *record*, a write without a
//!   waiting caller, has no such limit. A lost record would leave an outdated state in the tables, such as a dead actor listed as alive.

mod watches;

use std::{collections::VecDeque, sync::Arc};

use actinic_gcs::{
    shard::{shard_of, Change, Filter, Request, RequestError, RequestId, SubscriptionId},
    spec::CheckpointState,
    tables::{
        HistoryWrite, KeyValueWrite, NodeWrite, Read, ReadPart, Reply, Route, Table, TaskWrite, Write, DIRECTORY,
    },
    ActorId, Millis,
};
use bytes::Bytes;
use rustc_hash::FxHashMap;

use self::watches::Watches;
use super::{
    merge::{merge, Whole},
    messages::{AnswerFrame, Frame},
    GcsError,
};
use crate::gcs::request_map::RequestMap;

/// Limit of the requests in flight to one shard: half the number of outcomes that a shard remembers per client.
pub(crate) const WINDOW: usize = 512;
/// Limit of the distance from the oldest request in flight to the newest: the number of outcomes that a shard remembers per client.
pub(crate) const SPAN_MAX: u64 = 1_024;
/// Limit of the values in the requests in flight to one shard: half of what a connection holds.
pub(crate) const VALUE_BYTES_MAX: usize = 32 << 20;
/// Time without an answer before a request is sent again, in milliseconds.
pub(crate) const RETRY_AFTER_MS: u64 = 2_000;
/// Limit of the attempts for one request, unless it is a record.
pub(crate) const ATTEMPTS_MAX: u32 = 5;

/// The requests in flight that `send_again` covers.
#[derive(Clone, Copy)]
enum Resend {
    /// All requests. They do not count as attempts, since the shard has not failed to answer.
    AfterReopening,
    /// The requests that were last sent at this time or earlier.
    SentUntil(Millis),
}

#[derive(Debug, PartialEq)]
pub(crate) enum ClientEffect<W> {
    /// Return the outcome to its waiter.
    Done { waiter: W, outcome: Result<Reply, GcsError> },
    /// Pass a change to a subscriber.
    Changed { subscription: SubscriptionId, change: Change },
    /// Tell a subscriber that it has missed changes: the shard no longer has them.
    Missed { subscription: SubscriptionId },
}

/// A whole request, or a part of one that several shards answer.
enum Origin<W> {
    Whole(W),
    Part { call: u64, part: usize },
}

struct InFlight<W> {
    what: Arc<Request>,
    origin: Origin<W>,
    /// The number of requests that were sent to the shard before this one.
    place: u64,
    sent_at: Millis,
    attempts: u32,
    is_record: bool,
}

/// A request that several shards answer.
struct Call<W> {
    waiter: W,
    whole: Whole,
    parts: Vec<Option<Result<Reply, GcsError>>>,
    missing: usize,
}

/// An entry in the queue of a shard.
enum Queued<W> {
    Request {
        what: Arc<Request>,
        origin: Origin<W>,
        is_record: bool,
    },
    /// Stands for the entry with this key in [`Link::checkpoints`].
    Checkpoint(ActorId, u32),
    Frame(Frame),
}

struct Link<W> {
    queue: VecDeque<Queued<W>>,
    /// The latest checkpoint of each incarnation of an actor, if it was not sent.
    checkpoints: FxHashMap<(ActorId, u32), (Write, W)>,
    /// Frames to send again, before any new frame.
    again: Vec<Frame>,
    in_flight: RequestMap<InFlight<W>>,
    /// The size of the values in the requests in flight.
    value_bytes: usize,
    /// The number of requests sent, without retries.
    sent: u64,
}

impl<W> Link<W> {
    /// Whether another request can be sent.
    fn has_room(&self) -> bool {
        let oldest = self.in_flight.values().next();
        self.in_flight.len() < WINDOW
            && self.value_bytes < VALUE_BYTES_MAX
            && oldest.is_none_or(|oldest| self.sent - oldest.place < SPAN_MAX)
    }

    /// Removes a request in flight.
    fn take(&mut self, request: RequestId) -> Option<InFlight<W>> {
        let taken = self.in_flight.remove(request)?;
        self.value_bytes -= value_bytes(&taken.what);
        Some(taken)
    }

    /// If unanswered records block the queue, removes the queued requests that have a caller. Those callers could otherwise wait for ever.
    fn take_blocked(&mut self) -> Vec<Origin<W>> {
        let has_attempts_left = |waiting: &InFlight<W>| waiting.attempts < ATTEMPTS_MAX;
        if self.has_room() || self.in_flight.values().any(has_attempts_left) {
            return Vec::new();
        }
        let mut blocked = Vec::new();
        for queued in std::mem::take(&mut self.queue) {
            match queued {
                Queued::Request { origin, is_record: false, .. } => blocked.push(origin),
                queued => self.queue.push_back(queued),
            }
        }
        blocked
    }
}

/// The size of the values in a request. Only the kinds of request that may contain large values are counted.
fn value_bytes(request: &Request) -> usize {
    let len = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
    match request {
        Request::Write(Write::KeyValue(KeyValueWrite::Put { value, .. })) => value.len(),
        Request::Write(Write::KeyValue(KeyValueWrite::CompareAndSwap { expected, new, .. })) => {
            len(expected) + len(new)
        }
        Request::Write(Write::KeyValue(KeyValueWrite::Batch { deletes, puts, .. })) => {
            let delete_bytes: usize = deletes.iter().map(|(start, end)| start.len() + end.len()).sum();
            let put_bytes: usize = puts.iter().map(|(key, value)| key.len() + value.len()).sum();
            delete_bytes + put_bytes
        }
        Request::Write(Write::History(HistoryWrite::Checkpoint { state: CheckpointState::Inline(state), .. })) => {
            state.len()
        }
        _ => 0,
    }
}

/// The state of a client's requests and subscriptions. `W` identifies the waiter for an outcome.
pub(crate) struct ClientCore<W> {
    links: Vec<Link<W>>,
    calls: FxHashMap<u64, Call<W>>,
    watches: Watches,
    next_request: u64,
    next_call: u64,
}

impl<W> ClientCore<W> {
    pub(crate) fn new(shards: usize) -> Self {
        assert!(shards > 0, "a cluster has at least one shard");
        let link = |_| Link {
            queue: VecDeque::new(),
            checkpoints: FxHashMap::default(),
            again: Vec::new(),
            in_flight: RequestMap::default(),
            value_bytes: 0,
            sent: 0,
        };
        let links = (0..shards).map(link).collect();
        Self { links, calls: FxHashMap::default(), watches: Watches::default(), next_request: 1, next_call: 1 }
    }

    /// Queues a write without a waiting caller. The write is repeated until it is answered. A checkpoint replaces the unsent checkpoint
    /// of its actor.
    pub(crate) fn record(&mut self, write: Write, waiter: W) {
        let Write::History(HistoryWrite::Checkpoint { actor, incarnation, .. }) = write else {
            let is_record = true;
            self.put(write, waiter, is_record);
            return;
        };
        let shard = shard_of(write.key_hash(), self.links.len());
        let link = &mut self.links[shard];
        let was_queued = link.checkpoints.insert((actor, incarnation), (write, waiter)).is_some();
        if !was_queued {
            link.queue.push_back(Queued::Checkpoint(actor, incarnation));
        }
    }

    /// Queues a write.
    pub(crate) fn write(&mut self, write: Write, waiter: W) {
        let is_record = false;
        self.put(write, waiter, is_record);
    }

    fn put(&mut self, write: Write, waiter: W, is_record: bool) {
        let shards = self.links.len();
        let has_several_tasks = match &write {
            Write::Task(TaskWrite::Put(specs)) => specs.len() > 1,
            Write::Task(TaskWrite::Delete(ids)) => ids.len() > 1,
            _ => false,
        };
        if shards == 1 || !has_several_tasks {
            let shard = shard_of(write.key_hash(), shards);
            self.enqueue(shard, Request::Write(write), Origin::Whole(waiter), is_record);
            return;
        }
        let parts = write.split(shards).into_iter().map(|(shard, part)| (shard, Request::Write(part))).collect();
        self.fan_out(Whole::Done, parts, waiter, is_record);
    }

    /// Queues a read. If it concerns several ids, or all rows of a table that is spread over the shards, each of these shards gets
    /// a part. The outcome is returned when all have answered.
    pub(crate) fn read(&mut self, read: Read, waiter: W) {
        let shards = self.links.len();
        let is_record = false;
        if shards == 1 {
            self.enqueue(0, Request::Read(read), Origin::Whole(waiter), is_record);
            return;
        }
        // Only a read of several ids can have parts. A read without parts follows its route below.
        let parts = read.split(shards);
        if !parts.is_empty() {
            let mut requests = Vec::with_capacity(parts.len());
            let mut places_by_part = Vec::with_capacity(parts.len());
            for ReadPart { shard, read, places } in parts {
                requests.push((shard, read.into()));
                places_by_part.push(places);
            }
            self.fan_out(Whole::Places(places_by_part), requests, waiter, is_record);
            return;
        }
        match read.route() {
            Route::Key(hash) => {
                self.enqueue(shard_of(hash, shards), Request::Read(read), Origin::Whole(waiter), is_record)
            }
            Route::Every => {
                let parts = (0..shards).map(|shard| (shard, Request::Read(read.clone()))).collect();
                self.fan_out(Whole::Pages(read), parts, waiter, is_record);
            }
        }
    }

    fn fan_out(&mut self, whole: Whole, parts: Vec<(usize, Request)>, waiter: W, is_record: bool) {
        let call = self.next_call;
        self.next_call += 1;
        let missing = parts.len();
        self.calls.insert(call, Call { waiter, whole, parts: vec![None; missing], missing });
        for (part, (shard, request)) in parts.into_iter().enumerate() {
            self.enqueue(shard, request, Origin::Part { call, part }, is_record);
        }
    }

    fn enqueue(&mut self, shard: usize, request: Request, origin: Origin<W>, is_record: bool) {
        let is_urgent = matches!(&request, Request::Write(Write::Node(NodeWrite::Heartbeat { .. })));
        let queued = Queued::Request { what: Arc::new(request), origin, is_record };
        let queue = &mut self.links[shard].queue;
        if is_urgent {
            queue.push_front(queued);
        } else {
            queue.push_back(queued);
        }
    }

    /// Starts a subscription. It receives the changes of all later writes.
    pub(crate) fn subscribe(&mut self, subscription: SubscriptionId, filter: Filter) {
        let shards = self.shards_of(&filter);
        for (shard, frame) in self.watches.begin(subscription, filter, shards) {
            self.links[shard].queue.push_back(Queued::Frame(frame));
        }
    }

    /// Ends a subscription.
    pub(crate) fn unsubscribe(&mut self, subscription: SubscriptionId) {
        for (shard, frame) in self.watches.end(subscription) {
            self.links[shard].queue.push_back(Queued::Frame(frame));
        }
    }

    /// Whether there is a subscription to this table.
    pub(crate) fn watches(&self, table: Table) -> bool {
        self.watches.table(table)
    }

    /// The shards that may have rows which match a filter.
    fn shards_of(&self, filter: &Filter) -> std::ops::Range<usize> {
        let is_in_directory =
            matches!(filter.table, Table::Nodes | Table::Jobs | Table::Actors | Table::PlacementGroups);
        let shards = self.links.len();
        if is_in_directory {
            let shard = shard_of(DIRECTORY, shards);
            return shard..shard + 1;
        }
        0..shards
    }

    /// The frames to send now, by shard.
    pub(crate) fn frames(&mut self, now: Millis) -> Vec<(usize, Vec<Frame>)> {
        let mut frames_by_shard = Vec::new();
        for (shard, link) in self.links.iter_mut().enumerate() {
            let mut frames = std::mem::take(&mut link.again);
            let room = WINDOW.saturating_sub(link.in_flight.len());
            frames.reserve(link.queue.len().min(room));
            while link.has_room() {
                let (what, origin, is_record) = match link.queue.pop_front() {
                    None => break,
                    Some(Queued::Frame(frame)) => {
                        frames.push(frame);
                        continue;
                    }
                    Some(Queued::Request { what, origin, is_record }) => (what, origin, is_record),
                    Some(Queued::Checkpoint(actor, incarnation)) => {
                        let Some((write, waiter)) = link.checkpoints.remove(&(actor, incarnation)) else { continue };
                        let is_record = true;
                        (Arc::new(Request::Write(write)), Origin::Whole(waiter), is_record)
                    }
                };
                let request = RequestId(self.next_request);
                self.next_request += 1;
                frames.push(Frame::Request { request, what: what.clone() });
                let place = link.sent;
                link.sent += 1;
                link.value_bytes += value_bytes(&what);
                let waiting = InFlight { what, origin, place, sent_at: now, attempts: 1, is_record };
                link.in_flight.insert(request, waiting);
            }
            if !frames.is_empty() {
                frames_by_shard.push((shard, frames));
            }
        }
        frames_by_shard
    }

    /// Handles an answer of a shard, other than [`AnswerFrame::LeaseExpired`].
    pub(crate) fn on_answer(
        &mut self,
        now: Millis,
        shard: usize,
        answer: AnswerFrame,
        effects: &mut Vec<ClientEffect<W>>,
    ) {
        match answer {
            AnswerFrame::Reply { request, outcome } => {
                if matches!(outcome, Err(RequestError::Busy | RequestError::NotLeader { .. })) {
                    // The request was not carried out. It remains in flight, and a later tick sends it again.
                    return;
                }
                let Some(InFlight { origin, .. }) = self.links[shard].take(request) else { return };
                let outcome = outcome.map_err(|error| match error {
                    RequestError::Refused(refusal) => GcsError::Refused(refusal),
                    RequestError::TooLarge { bytes, max } => GcsError::TooLarge { bytes, max },
                    _ => GcsError::Forgotten,
                });
                self.settle(origin, outcome, effects);
            }
            AnswerFrame::Subscribed { subscription: number, sequence, missed } => {
                let Some(subscription) = self.watches.received(shard, number, sequence) else { return };
                if missed {
                    effects.push(ClientEffect::Missed { subscription });
                }
            }
            AnswerFrame::SubscriptionRefused { subscription: number, max } => {
                let Some(subscription) = self.watches.subscription_of(shard, number) else { return };
                tracing::warn!(?subscription, max, "a shard of the control store accepts no more subscriptions");
                self.unsubscribe(subscription);
            }
            AnswerFrame::Change { subscription: number, change } => {
                let Some(subscription) = self.watches.received(shard, number, change.sequence) else { return };
                effects.push(ClientEffect::Changed { subscription, change });
            }
            AnswerFrame::Reopened => self.on_reopened(now, shard, effects),
            // The leader link handles changes of the leader, and then sends `Reopened`.
            AnswerFrame::LeaseExpired { .. } | AnswerFrame::NotLeader { .. } | AnswerFrame::Members(_) => {}
        }
    }

    fn on_reopened(&mut self, now: Millis, shard: usize, effects: &mut Vec<ClientEffect<W>>) {
        let link = &mut self.links[shard];
        // Queued subscriptions have outdated numbers. All subscriptions are sent again now.
        link.queue.retain(|queued| !matches!(queued, Queued::Frame(_)));
        link.again = self.watches.renew(shard);
        self.send_again(now, shard, Resend::AfterReopening, effects);
    }

    /// Sends overdue requests again, or gives them up.
    pub(crate) fn on_tick(&mut self, now: Millis, effects: &mut Vec<ClientEffect<W>>) {
        let Some(cutoff) = now.0.checked_sub(RETRY_AFTER_MS) else { return };
        for shard in 0..self.links.len() {
            self.send_again(now, shard, Resend::SentUntil(Millis(cutoff)), effects);
            for origin in self.links[shard].take_blocked() {
                self.settle(origin, Err(GcsError::Unavailable { attempts: ATTEMPTS_MAX }), effects);
            }
        }
    }

    /// Resends requests in the order of their numbers. An overdue request without attempts left is given up, unless it is a record.
    fn send_again(&mut self, now: Millis, shard: usize, resend: Resend, effects: &mut Vec<ClientEffect<W>>) {
        let link = &mut self.links[shard];
        let mut given_up = Vec::new();
        for (request, waiting) in link.in_flight.iter_mut() {
            if let Resend::SentUntil(cutoff) = resend {
                if waiting.sent_at > cutoff {
                    continue;
                }
                if waiting.attempts >= ATTEMPTS_MAX && !waiting.is_record {
                    given_up.push(request);
                    continue;
                }
                waiting.attempts += 1;
                waiting.sent_at = now;
            }
            link.again.push(Frame::Request { request, what: waiting.what.clone() });
        }
        for request in given_up {
            let Some(InFlight { origin, attempts, .. }) = self.links[shard].take(request) else {
                continue;
            };
            self.settle(origin, Err(GcsError::Unavailable { attempts }), effects);
        }
    }

    fn settle(&mut self, origin: Origin<W>, outcome: Result<Reply, GcsError>, effects: &mut Vec<ClientEffect<W>>) {
        let (call, part) = match origin {
            Origin::Whole(waiter) => {
                effects.push(ClientEffect::Done { waiter, outcome });
                return;
            }
            Origin::Part { call, part } => (call, part),
        };
        let Some(waiting) = self.calls.get_mut(&call) else { return };
        waiting.parts[part] = Some(outcome);
        waiting.missing -= 1;
        if waiting.missing > 0 {
            return;
        }
        let Some(Call { waiter, whole, parts, .. }) = self.calls.remove(&call) else { return };
        let parts: Result<Vec<Reply>, GcsError> = parts.into_iter().flatten().collect();
        let outcome = parts.and_then(|replies| merge(&whole, replies));
        effects.push(ClientEffect::Done { waiter, outcome });
    }

    #[cfg(test)]
    pub(crate) fn unanswered(&self) -> usize {
        self.links.iter().map(|link| link.queue.len() + link.in_flight.len()).sum()
    }
}
