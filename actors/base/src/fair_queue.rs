//! `FairQueue`: waiting work with fairness keys. The keys take turns, and the work of one key keeps its order.
//!
//! Work without a key stays in its owner's own queue, so it pays nothing. That queue gets one turn in each round: the owner serves it
//! unless [`FairQueue::is_due`], and then calls [`FairQueue::begin_round`].

use std::{collections::VecDeque, sync::Arc};

use actinic_gcs::sorted::SortedMap;
use serde::{Deserialize, Serialize};

/// The queues of `max_running` store this type, so its field names never change.
#[derive(Clone, Serialize, Deserialize)]
pub struct FairQueue<T> {
    /// No lane is empty.
    lanes: SortedMap<Arc<str>, VecDeque<T>>,
    /// The key of each lane, the next one first.
    turns: VecDeque<Arc<str>>,
    /// The number of turns in this round.
    served: usize,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { lanes: SortedMap::new(), turns: VecDeque::new(), served: 0, len: 0 }
    }
}

impl<T> FairQueue<T> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn push(&mut self, key: &Arc<str>, work: T) {
        let lane = self.lanes.entry(key.clone()).or_default();
        if lane.is_empty() {
            self.turns.push_back(key.clone());
        }
        lane.push_back(work);
        self.len += 1;
    }

    /// Whether a key comes before the next work without a key.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.served < self.turns.len()
    }

    /// Work without a key has had its turn.
    pub fn begin_round(&mut self) {
        self.served = 0;
    }

    /// The work that [`FairQueue::pop`] returns.
    #[must_use]
    pub fn front(&self) -> Option<&T> {
        self.lanes.get(self.turns.front()?)?.front()
    }

    /// Removes the oldest work of the key that has its turn.
    pub fn pop(&mut self) -> Option<T> {
        let key = self.turns.pop_front()?;
        let lane = self.lanes.get_mut(&key)?;
        let work = lane.pop_front();
        if lane.is_empty() {
            self.lanes.remove(&key);
        } else {
            self.turns.push_back(key);
        }
        self.served = self.served.saturating_add(1);
        self.len -= 1;
        work
    }

    /// Removes and returns the work that `is_over` selects.
    pub fn remove(&mut self, is_over: impl Fn(&T) -> bool) -> Vec<T> {
        let mut removed = Vec::new();
        self.lanes.retain(|_, lane| {
            for work in std::mem::take(lane) {
                if is_over(&work) {
                    removed.push(work);
                } else {
                    lane.push_back(work);
                }
            }
            !lane.is_empty()
        });
        self.turns.retain(|key| self.lanes.contains_key(key));
        self.len -= removed.len();
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_work_without_a_key_take_turns() {
        let mut queue = FairQueue::default();
        for work in ["a1", "a2", "a3", "a4", "b1", "b2", "c1"] {
            queue.push(&work[..1].into(), work);
        }
        assert_eq!(queue.remove(|work| ["a2", "c1"].contains(work)), ["a2", "c1"]);
        let mut served = Vec::new();
        while !queue.is_empty() {
            if queue.is_due() {
                served.extend(queue.pop());
            } else {
                served.push("none");
                queue.begin_round();
            }
        }
        assert_eq!(served, ["a1", "b1", "none", "a3", "b2", "none", "a4"]);
    }
}
