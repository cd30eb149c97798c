//! `RingCore`: the latest messages of a topic, and the position of each subscriber.
//!
//! A publication costs the same for any number of subscribers, since they share the messages.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::VecDeque;

/// The time after which a silent subscriber is removed.
pub const SILENCE_MS_MAX: u64 = 30_000;
/// The total size of the messages in a ring.
const RING_BYTES_MAX: usize = 64 << 20;
/// The limits of a batch: the maximum number of messages, and the size in bytes after which the batch ends.
pub const BATCH_MAX: (usize, usize) = (256, 64 << 10);

/// Messages with consecutive offsets and their sizes.
pub struct Ring<V> {
    first: u64,
    messages: VecDeque<(V, usize)>,
    bytes: usize,
}

impl<V> Default for Ring<V> {
    fn default() -> Self {
        Self { first: 0, messages: VecDeque::new(), bytes: 0 }
    }
}

impl<V: Clone> Ring<V> {
    pub fn end(&self) -> u64 {
        self.first + self.messages.len() as u64
    }

    pub fn contains(&self, offset: u64) -> bool {
        (self.first..self.end()).contains(&offset)
    }

    /// Adds the message with this offset, and drops the oldest ones beyond `capacity`.
    pub fn push(&mut self, offset: u64, message: V, bytes: usize, capacity: usize) {
        if offset != self.end() {
            *self = Self { first: offset, ..Self::default() };
        }
        self.messages.push_back((message, bytes));
        self.bytes += bytes;
        while self.messages.len() > 1
            && (self.messages.len() > capacity || self.bytes > RING_BYTES_MAX)
            && let Some((_, oldest_bytes)) = self.messages.pop_front()
        {
            self.bytes -= oldest_bytes;
            self.first += 1;
        }
    }

    /// A batch that starts at `offset`, or at the oldest message if that is later. Also returns the offset of the batch's first message.
    pub fn read(&self, offset: u64) -> (u64, Vec<V>) {
        let first = offset.clamp(self.first, self.end());
        let (count_max, bytes_max) = BATCH_MAX;
        let skipped = (first - self.first) as usize;
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (message, size) in self.messages.range(skipped..).take(count_max) {
            if bytes >= bytes_max {
                break;
            }
            bytes += size;
            batch.push(message.clone());
        }
        (first, batch)
    }
}

#[derive(Clone, Copy)]
struct Subscriber {
    /// The offset of the subscriber's next message.
    offset: u64,
    /// The time of the subscriber's last request.
    seen_ms: u64,
}

pub struct RingCore<V> {
    ring: Ring<V>,
    subscribers: SortedMap<u128, Subscriber>,
    by_offset: SortedSet<(u64, u128)>,
    by_time: SortedSet<(u64, u128)>,
}

/// What a move carries: the offset of the first unread message, the messages from there on, and the offsets of the subscribers.
type Unread<V> = (u64, Vec<(V, usize)>, Vec<(u128, u64)>);

impl<V: Clone + Serialize> Serialize for RingCore<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let first = match self.by_offset.first() {
            Some((slowest, _)) => self.ring.first.max(*slowest),
            None => self.ring.end(),
        };
        let skipped = (first - self.ring.first) as usize;
        let messages = self.ring.messages.range(skipped..).cloned().collect();
        let subscribers = self.by_offset.iter().map(|(offset, id)| (*id, *offset)).collect();
        let unread: Unread<V> = (first, messages, subscribers);
        unread.serialize(serializer)
    }
}

/// The time of each subscriber's last request is reset to zero.
impl<'de, V: Clone + Deserialize<'de>> Deserialize<'de> for RingCore<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (first, messages, subscribers) = Unread::<V>::deserialize(deserializer)?;
        let bytes = messages.iter().map(|(_, bytes)| bytes).sum();
        let mut core = Self { ring: Ring { first, messages: messages.into(), bytes }, ..Self::default() };
        for (id, offset) in subscribers {
            core.place(id, offset, 0);
        }
        Ok(core)
    }
}

impl<V> Default for RingCore<V> {
    fn default() -> Self {
        Self {
            ring: Ring::default(),
            subscribers: SortedMap::new(),
            by_offset: SortedSet::new(),
            by_time: SortedSet::new(),
        }
    }
}

impl<V: Clone> RingCore<V> {
    pub fn end(&self) -> u64 {
        self.ring.end()
    }

    pub fn subscribers(&self) -> usize {
        self.subscribers.len()
    }

    /// Returns the offset of the subscriber's first message.
    pub fn subscribe(&mut self, id: u128, now_ms: u64) -> u64 {
        self.place(id, self.ring.end(), now_ms);
        self.ring.end()
    }

    fn place(&mut self, id: u128, offset: u64, now_ms: u64) {
        self.remove(id);
        self.subscribers.insert(id, Subscriber { offset, seen_ms: now_ms });
        self.by_offset.insert((offset, id));
        self.by_time.insert((now_ms, id));
    }

    fn remove(&mut self, id: u128) {
        if let Some(Subscriber { offset, seen_ms }) = self.subscribers.remove(&id) {
            self.by_offset.remove(&(offset, id));
            self.by_time.remove(&(seen_ms, id));
        }
    }

    pub fn unsubscribe(&mut self, id: u128) {
        self.remove(id);
        if self.subscribers.is_empty() {
            self.ring = Ring { first: self.ring.end(), ..Ring::default() };
        }
    }

    pub fn renew(&mut self, id: u128, now_ms: u64) {
        if let Some(&Subscriber { offset, .. }) = self.subscribers.get(&id) {
            self.place(id, offset, now_ms);
        }
    }

    /// Removes the silent subscribers, and returns them.
    pub fn expire(&mut self, now_ms: u64) -> Vec<u128> {
        let silent = self.by_time.iter().take_while(|(seen_ms, _)| seen_ms + SILENCE_MS_MAX < now_ms);
        let silent: Vec<u128> = silent.map(|(_, id)| *id).collect();
        for id in &silent {
            self.unsubscribe(*id);
        }
        silent
    }

    /// Whether a further message would displace one that a subscriber has not read.
    pub fn is_full(&self, bytes: usize, capacity: usize) -> bool {
        let Some(&(slowest, _)) = self.by_offset.first() else { return false };
        if slowest >= self.ring.end() {
            return false;
        }
        let skipped = slowest.saturating_sub(self.ring.first) as usize;
        let unread = self.ring.messages.range(skipped..);
        if unread.len() >= capacity {
            return true;
        }
        if self.ring.bytes + bytes <= RING_BYTES_MAX {
            return false;
        }
        let unread_bytes: usize = unread.map(|(_, bytes)| bytes).sum();
        unread_bytes + bytes > RING_BYTES_MAX
    }

    pub fn publish(&mut self, message: V, bytes: usize, capacity: usize) {
        if !self.subscribers.is_empty() {
            self.ring.push(self.ring.end(), message, bytes, capacity);
        }
    }

    /// Returns the subscriber's next batch with its first offset, and moves the subscriber past it. The batch may be empty.
    /// Returns `None` if the subscriber is unknown.
    pub fn read(&mut self, id: u128, now_ms: u64) -> Option<(u64, Vec<V>)> {
        let offset = self.subscribers.get(&id)?.offset;
        let (first, messages) = self.ring.read(offset);
        self.place(id, first + messages.len() as u64, now_ms);
        Some((first, messages))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_subscriber_fills_the_ring_and_then_loses_the_oldest() {
        let mut core = RingCore::default();
        core.publish('x', 1, 2);
        assert_eq!((core.subscribe(1, 0), core.subscribe(2, 0)), (0, 0));
        for message in "ab".chars() {
            core.publish(message, 1, 2);
        }
        assert_eq!(core.read(1, 0), Some((0, vec!['a', 'b'])));
        assert!(core.is_full(1, 2));
        core.publish('c', 1, 2);
        assert_eq!(core.read(2, 0), Some((1, vec!['b', 'c'])));
        assert!(!core.is_full(1, 2));
    }

    #[test]
    fn a_silent_subscriber_is_removed() {
        let mut core = RingCore::<char>::default();
        core.subscribe(1, 0);
        core.subscribe(2, 0);
        core.renew(2, SILENCE_MS_MAX);
        assert_eq!(core.expire(SILENCE_MS_MAX + 1), [1]);
        assert_eq!((core.read(1, 0), core.subscribers()), (None, 1));
    }
}
