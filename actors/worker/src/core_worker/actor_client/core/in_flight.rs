//! The calls to one actor that were sent and have no answer.
//!
//! Answers mostly arrive in the order of the calls, so the calls are kept in a queue. A call moves to a hash table only if a later call
//! is answered first, since the table costs a cache miss for each call.

use std::collections::VecDeque;

use actinic_actors_base::sorted::OrderBy;
use actinic_gcs::TaskId;
use rustc_hash::FxHashMap;

pub(super) struct InFlight<T> {
    pub(super) id: TaskId,
    /// The place in the order in which the calls were sent.
    pub(super) number: u64,
    pub(super) call: T,
    /// The call's size, if the nodes relay the call.
    pub(super) relayed_bytes: usize,
    /// Whether the call can be sent again.
    pub(super) has_args: bool,
}

pub(super) struct CallsInFlight<T> {
    in_order: VecDeque<InFlight<T>>,
    overtaken: FxHashMap<TaskId, InFlight<T>>,
}

impl<T> Default for CallsInFlight<T> {
    fn default() -> Self {
        Self { in_order: VecDeque::new(), overtaken: FxHashMap::default() }
    }
}

impl<T> CallsInFlight<T> {
    pub(super) fn push(&mut self, sent: InFlight<T>) {
        self.in_order.push_back(sent);
    }

    pub(super) fn remove(&mut self, call: TaskId) -> Option<InFlight<T>> {
        if self.overtaken.contains_key(&call) {
            return self.overtaken.remove(&call);
        }
        while let Some(oldest) = self.in_order.pop_front() {
            if oldest.id == call {
                return Some(oldest);
            }
            self.overtaken.insert(oldest.id, oldest);
        }
        None
    }

    /// Finds a call in flight. The search is fastest for a call that was sent recently.
    pub(super) fn recent(&mut self, call: TaskId) -> Option<&mut InFlight<T>> {
        if let Some(sent) = self.overtaken.get_mut(&call) {
            return Some(sent);
        }
        self.in_order.iter_mut().rfind(|sent| sent.id == call)
    }

    /// Removes all calls, the oldest first.
    pub(super) fn take(&mut self) -> Vec<InFlight<T>> {
        let Self { in_order, overtaken } = std::mem::take(self);
        let mut all: Vec<InFlight<T>> = overtaken.into_values().chain(in_order).collect();
        all.order_by_key(|sent| sent.number);
        all
    }

    /// Counts the calls that were sent before `call`. Counting may stop at `most`.
    pub(super) fn count_before(&self, call: TaskId, most: usize) -> usize {
        if let Some(found) = self.overtaken.get(&call) {
            let earlier = self.overtaken.values().filter(|sent| sent.number < found.number);
            return earlier.take(most).count();
        }
        let earlier_in_order = self.in_order.iter().take_while(|sent| sent.id != call);
        self.overtaken.len() + earlier_in_order.take(most).count()
    }

    pub(super) fn oldest(&self) -> Option<TaskId> {
        let oldest_overtaken = self.overtaken.values().min_by_key(|sent| sent.number);
        let oldest = oldest_overtaken.or(self.in_order.front())?;
        Some(oldest.id)
    }

    pub(super) fn len(&self) -> usize {
        self.in_order.len() + self.overtaken.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
