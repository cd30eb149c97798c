//! The future events of a simulation. Events of the same time keep the order in which they were planned.
#![allow(dead_code, reason = "each simulation uses a part of it")]

use std::{cmp::Reverse, collections::BinaryHeap};

pub(crate) struct Planned<E> {
    pub(crate) at: u64,
    number: u64,
    pub(crate) event: E,
}

pub(crate) struct Agenda<E> {
    /// The time, the number and the slot of each event. The heap moves its items, so the events lie outside of it.
    heap: BinaryHeap<Reverse<(u64, u64, usize)>>,
    slots: Vec<Option<E>>,
    free: Vec<usize>,
    added: u64,
}

impl<E> Default for Agenda<E> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), added: 0 }
    }
}

impl<E> Agenda<E> {
    pub(crate) fn push(&mut self, at: u64, event: E) {
        self.added += 1;
        self.put_off(at, Planned { at, number: self.added, event });
    }

    /// Delays an event, and places it before the later ones of its new time.
    pub(crate) fn put_off(&mut self, until: u64, planned: Planned<E>) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(planned.event);
        self.heap.push(Reverse((until, planned.number, slot)));
    }

    pub(crate) fn next_at(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse((at, ..))| *at)
    }

    /// Removes the next event, if it is not after `end`.
    pub(crate) fn pop(&mut self, end: u64) -> Option<Planned<E>> {
        self.next_at().filter(|at| *at <= end)?;
        let Reverse((at, number, slot)) = self.heap.pop()?;
        self.free.push(slot);
        Some(Planned { at, number, event: self.slots[slot].take()? })
    }

    /// Removes the next event, and returns it with its time.
    pub(crate) fn next(&mut self) -> Option<(u64, E)> {
        self.pop(u64::MAX).map(|planned| (planned.at, planned.event))
    }
}
