//! The entities behind topics. A subscriber asks for its next batch, and the topic defers the answer until it has a message.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::readers::{Named, Readers};
use crate::{
    entity::{pace, record::rows::Change, Activation, Input},
    object_ref::opaque::Opaque,
    remote, Reply, TaskError, TaskErrorKind,
};
use actinic_actors::entities::core::ring::{Ring, RingCore, BATCH_MAX, SILENCE_MS_MAX};

/// The number of messages that a durable topic also keeps in memory.
const TAIL_LEN: usize = 1_024;

/// Consecutive messages.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Batch {
    /// The offset of the first message.
    pub(super) first: u64,
    pub(super) messages: Vec<Input>,
    /// Whether the topic did not know the subscriber, and has added it again.
    pub(super) is_reset: bool,
    /// Set if a named subscription begins or ends to stand by. The batch is then empty.
    pub(super) is_standby: Option<bool>,
    /// Whether the topic is closed, and has no further message. The batch is then empty.
    pub(super) is_end: bool,
}

impl Batch {
    fn new(first: u64, messages: Vec<Input>) -> Self {
        Self { first, messages, is_reset: false, is_standby: None, is_end: false }
    }

    fn of_end(first: u64) -> Self {
        Self { is_end: true, ..Self::new(first, Vec::new()) }
    }

    fn of_role(first: u64, is_standby: bool) -> Self {
        Self { is_standby: Some(is_standby), ..Self::new(first, Vec::new()) }
    }
}

#[remote(entity, movable, entity_name = "actinic.Topic", idle_timeout = Duration::from_millis(2 * SILENCE_MS_MAX))]
#[derive(Serialize, Deserialize)]
pub(super) struct LiveTopic {
    core: RingCore<Input>,
    #[serde(skip)]
    waiting: BTreeMap<u128, Reply<Batch>>,
    #[serde(skip, default = "pace::instant")]
    began: Instant,
}

impl Drop for LiveTopic {
    /// Sends the waiting subscribers an empty batch, so that they ask the next activation. A dropped reply would count as a failure.
    fn drop(&mut self) {
        for reply in std::mem::take(&mut self.waiting).into_values() {
            reply.send(Batch::new(self.core.end(), Vec::new()));
        }
    }
}

#[remote(id = "actinic::topic::entities::LiveTopic")]
impl LiveTopic {
    fn new(_name: String) -> Self {
        Self { core: RingCore::default(), waiting: BTreeMap::new(), began: pace::instant() }
    }

    /// Removes the subscribers that have been silent for too long, and returns the milliseconds since `began`.
    #[local]
    fn tick(&mut self) -> u64 {
        let now_ms = (pace::instant() - self.began).as_millis() as u64;
        let silent = self.core.expire(now_ms);
        for id in &silent {
            self.waiting.remove(id);
        }
        now_ms
    }

    fn subscribe(&mut self, id: u128) -> u64 {
        let now_ms = self.tick();
        self.core.subscribe(id, now_ms)
    }

    fn renew(&mut self, id: u128) {
        let now_ms = self.tick();
        self.core.renew(id, now_ms);
    }

    fn unsubscribe(&mut self, id: u128) {
        self.core.unsubscribe(id);
        self.waiting.remove(&id);
    }

    fn subscribers(&mut self) -> usize {
        self.tick();
        self.core.subscribers()
    }

    fn poll(&mut self, id: u128, reply: Reply<Batch>) {
        let now_ms = self.tick();
        match self.core.read(id, now_ms) {
            None => {
                let first = self.core.subscribe(id, now_ms);
                reply.send(Batch { is_reset: true, ..Batch::new(first, Vec::new()) });
            }
            Some((_, messages)) if messages.is_empty() => {
                self.waiting.insert(id, reply);
            }
            Some((first, messages)) => reply.send(Batch::new(first, messages)),
        }
    }

    fn publish(&mut self, message: Opaque, capacity: usize) {
        let now_ms = self.tick();
        let bytes = message.size_bytes();
        self.core.publish(Input::Live(message), bytes, capacity);
        for (id, reply) in std::mem::take(&mut self.waiting) {
            if reply.is_cancelled() {
                continue;
            }
            if let Some((first, messages)) = self.core.read(id, now_ms) {
                reply.send(Batch::new(first, messages));
            }
        }
    }

    fn try_publish(&mut self, message: Opaque, capacity: usize) -> bool {
        self.tick();
        let has_room = !self.core.is_full(message.size_bytes(), capacity);
        if has_room {
            self.publish(message, capacity);
        }
        has_room
    }
}

/// A durable topic. Its messages are rows of the entity's log, so a publication writes only the row of its message and this small state.
#[remote(durable, entity_name = "actinic.DurableTopic")]
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredTopic {
    first: u64,
    end: u64,
    /// The offset of the first message that each named subscriber has not acknowledged.
    subscribers: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_closed: bool,
    #[serde(skip)]
    tail: Ring<Input>,
    #[serde(skip)]
    waiting: Mutex<Vec<WaitingPoll>>,
    #[serde(skip)]
    readers: Mutex<Readers>,
}

/// An unanswered poll.
struct WaitingPoll {
    offset: u64,
    name: Option<String>,
    reply: Reply<Batch>,
}

#[remote(id = "actinic::topic::entities::StoredTopic")]
impl StoredTopic {
    fn new(_name: String) -> Self {
        Self::default()
    }

    /// Returns the subscriber's offset. `acked` is not stored here, since the caller's own write of that acknowledgement may be pending.
    fn subscribe(&mut self, subscription: Named, acked: u64) -> u64 {
        self.readers.get_mut().take_over(&subscription, pace::instant());
        let Named { name, .. } = subscription;
        for poll in self.waiting.get_mut().extract_if(.., |poll| poll.name.as_ref() == Some(&name)) {
            poll.reply.send(Batch::of_role(poll.offset, true));
        }
        if let Some(offset) = self.subscribers.get(&name) {
            return acked.max(*offset);
        }
        self.subscribers.insert(name, self.first);
        self.first
    }

    fn unsubscribe(&mut self, name: String) {
        self.subscribers.remove(&name);
    }

    fn leave(&self, subscription: Named) {
        self.readers.lock().leave(&subscription);
    }

    fn ack(&mut self, name: String, end: u64) {
        self.readers.get_mut().on_activity(&name, pace::instant());
        if let Some(offset) = self.subscribers.get_mut(&name) {
            let acked = end.min(self.end);
            *offset = acked.max(*offset);
        }
    }

    fn poll(&self, offset: u64, subscription: Option<Named>, reply: Reply<Batch>) {
        if let Some(named) = &subscription {
            let is_of_reader =
                |poll: &WaitingPoll| poll.name.as_ref() == Some(&named.name) && !poll.reply.is_cancelled();
            let is_reader_waiting = named.is_standby && self.waiting.lock().iter().any(is_of_reader);
            let may_read = !is_reader_waiting && self.readers.lock().admit(named, pace::instant());
            if !may_read || named.is_standby {
                let acked = self.subscribers.get(&named.name).copied().unwrap_or(offset);
                reply.send(Batch::of_role(acked, !may_read));
                return;
            }
        }
        let first = offset.max(self.first);
        if first >= self.end && self.is_closed {
            reply.send(Batch::of_end(first));
            return;
        }
        if first >= self.end {
            let mut waiting = self.waiting.lock();
            let is_cleanup_due = waiting.len().is_power_of_two();
            if is_cleanup_due {
                waiting.retain(|poll| !poll.reply.is_cancelled());
            }
            waiting.push(WaitingPoll { offset: first, name: subscription.map(|named| named.name), reply });
            return;
        }
        if self.tail.contains(first) {
            let (first, messages) = self.tail.read(first);
            reply.send(Batch::new(first, messages));
            return;
        }
        let Some((activation, _)) = Activation::current() else { return };
        let (batch_len_max, _) = BATCH_MAX;
        match activation.read_log(first, batch_len_max) {
            Ok(rows) => {
                let messages = rows.into_iter().map(|(_, message)| Input::Stored(message.into())).collect();
                reply.send(Batch::new(first, messages));
            }
            Err(error) => reply.fail(error),
        }
    }

    // Only a message that is too large fails.
    #[remote(max_attempts = 1)]
    fn publish(&mut self, message: Bytes, capacity: usize) -> Result<(), TaskError> {
        let Some((activation, call)) = Activation::current() else { return Ok(()) };
        // The size is checked here, since a write that the storage refuses would restart the topic, and fail its subscribers' requests.
        let limit = activation.write_bytes_max();
        if message.len() > limit {
            let what = format!("a message has {} bytes, too many for this storage", message.len());
            return Err(TaskErrorKind::LimitExceeded { what, limit }.into());
        }
        let offset = self.end;
        let end = offset + 1;
        let first = end.saturating_sub(capacity as u64).max(self.first);
        activation.with_effects(call, |effects| {
            effects.changes.push(Change::Put(activation.log_key(offset), message.to_vec()));
            if first > self.first {
                let expired = activation.log_key(self.first)..activation.log_key(first);
                effects.changes.push(Change::Delete(expired));
            }
        });
        self.first = first;
        self.end = end;
        self.is_closed = false;
        self.tail.push(offset, Input::Stored(message.clone()), message.len(), TAIL_LEN);
        for WaitingPoll { name, reply, .. } in self.waiting.get_mut().extract_if(.., |poll| poll.offset <= offset) {
            if let Some(name) = name {
                self.readers.get_mut().on_activity(&name, pace::instant());
            }
            reply.send(Batch::new(offset, vec![Input::Stored(message.clone())]));
        }
        Ok(())
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn close(&mut self) {
        self.is_closed = true;
        for WaitingPoll { offset, reply, .. } in self.waiting.get_mut().drain(..) {
            reply.send(Batch::of_end(offset));
        }
    }

    fn delete(&mut self) {
        let Some((activation, call)) = Activation::current() else { return };
        self.close();
        activation.with_effects(call, |effects| {
            effects.changes.push(Change::Delete(activation.log_key(0)..activation.log_key(u64::MAX)));
            effects.deletes_state = true;
        });
    }

    fn try_publish(&mut self, message: Bytes, capacity: usize) -> Result<bool, TaskError> {
        let has_room = self.subscribers.values().all(|offset| self.end - offset < capacity as u64);
        if has_room {
            self.publish(message, capacity)?;
        }
        Ok(has_room)
    }
}
