//! `TaskQueue`: the tasks of a scheduling class that wait for a lease.

use std::{collections::VecDeque, sync::Arc};

use actinic_actors_base::fair_queue::FairQueue;

use super::Entry;

pub(super) struct TaskQueue<T> {
    /// The tasks without a fairness key, and those that have had their turn: urgent ones, and those that a worker has returned.
    /// They are in the order of their numbers.
    line: VecDeque<Entry<T>>,
    keyed: FairQueue<Entry<T>>,
}

impl<T> TaskQueue<T> {
    pub(super) fn new() -> Self {
        Self { line: VecDeque::new(), keyed: FairQueue::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.line.len() + self.keyed.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a task that was just submitted.
    pub(super) fn push(&mut self, entry: Entry<T>, fairness_key: Option<Arc<str>>) {
        match fairness_key {
            Some(key) => self.keyed.push(&key, entry),
            None => self.line.push_back(entry),
        }
    }

    /// Adds a task at the place of its number.
    pub(super) fn insert(&mut self, entry: Entry<T>) {
        let place = self.line.partition_point(|queued| queued.number < entry.number);
        self.line.insert(place, entry);
    }

    fn is_turn_of_key(&self) -> bool {
        self.line.is_empty() || self.keyed.is_due()
    }

    /// The next task for a lease.
    pub(super) fn front(&self) -> Option<&Entry<T>> {
        if self.is_turn_of_key() {
            self.keyed.front()
        } else {
            self.line.front()
        }
    }

    pub(super) fn pop_front(&mut self) -> Option<Entry<T>> {
        if self.is_turn_of_key() {
            return self.keyed.pop();
        }
        self.keyed.begin_round();
        self.line.pop_front()
    }

    /// The next task that this process runs itself: the newest one, or else the one whose key has its turn.
    pub(super) fn back(&self) -> Option<&Entry<T>> {
        self.line.back().or_else(|| self.keyed.front())
    }

    pub(super) fn pop_back(&mut self) -> Option<Entry<T>> {
        self.line.pop_back().or_else(|| self.keyed.pop())
    }

    /// Removes and returns the tasks that `is_over` selects.
    pub(super) fn remove(&mut self, is_over: impl Fn(&Entry<T>) -> bool) -> VecDeque<Entry<T>> {
        let (mut over, kept): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.line).into_iter().partition(&is_over);
        self.line = kept;
        over.extend(self.keyed.remove(is_over));
        over
    }

    pub(super) fn sanity_check(&self) {
        assert!(self.line.iter().map(|entry| entry.number).is_sorted(), "a queue is in the order of submission");
    }
}
