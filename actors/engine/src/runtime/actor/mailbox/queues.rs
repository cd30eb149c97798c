//! The queues in which the calls of a mailbox wait.

use std::collections::VecDeque;

use actinic_actors_base::options::OverflowPolicy;

use super::{Access, Place};

/// An [`OverflowPolicy`] without its time limit, which only the actor's cell needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overflow {
    Fail,
    DropOldest,
    Block,
}

impl From<OverflowPolicy> for Overflow {
    fn from(policy: OverflowPolicy) -> Self {
        match policy {
            OverflowPolicy::Fail => Self::Fail,
            OverflowPolicy::DropOldest => Self::DropOldest,
            OverflowPolicy::Block(_) => Self::Block,
        }
    }
}

pub(super) struct Queued<C> {
    pub(super) call: C,
    pub(super) access: Access,
    pub(super) sequence: u64,
    /// Whether the call is protected from being displaced by a newer call.
    pub(super) is_essential: bool,
    pub(super) is_cancelled: bool,
}

impl<C> Queued<C> {
    pub(super) fn at(call: C, Place { access, sequence, is_essential }: Place) -> Self {
        Self { call, access, sequence, is_essential, is_cancelled: false }
    }

    /// Whether a newer call may take the place of this one. A cancelled call has no place any more.
    pub(super) fn may_be_displaced(&self) -> bool {
        !self.is_essential && !self.is_cancelled
    }
}

pub(super) struct ConcurrencyGroup<C> {
    pub(super) limit: u32,
    pub(super) running: u32,
    /// Whether one of the running calls is [`Access::Serial`].
    pub(super) runs_serial: bool,
    /// The waiting calls, ordered by their sequence numbers.
    pub(super) queue: VecDeque<Queued<C>>,
}

impl<C> ConcurrencyGroup<C> {
    pub(super) fn insert(&mut self, call: Queued<C>) {
        if self.queue.back().is_none_or(|last| last.sequence < call.sequence) {
            self.queue.push_back(call);
            return;
        }
        let index = self.queue.partition_point(|queued| queued.sequence < call.sequence);
        self.queue.insert(index, call);
    }

    /// The first call, if this group lets it start. While the first call cannot start, the calls behind it wait, too.
    #[inline(always)]
    pub(super) fn startable_call(&self) -> Option<&Queued<C>> {
        let call = self.queue.front()?;
        if self.running >= self.limit {
            return None;
        }
        if self.runs_serial && call.access == Access::Serial {
            return None;
        }
        Some(call)
    }

    /// Whether the first call is exclusive, and older than the call with this number.
    pub(super) fn starts_with_exclusive_before(&self, sequence: u64) -> bool {
        self.queue.front().is_some_and(|call| call.access.is_exclusive() && call.sequence < sequence)
    }

    /// Whether a serial call runs, and `is_wanted` selects one of the calls up to position `at`. All these calls wait for the first call
    /// of the queue, which can take any time.
    pub(super) fn delays_behind_serial(&self, at: usize, is_wanted: fn(Access) -> bool) -> bool {
        self.runs_serial && self.queue.range(..=at).any(|call| is_wanted(call.access))
    }
}

pub(super) struct Stalled<C> {
    pub(super) queued: Queued<C>,
    pub(super) group: usize,
    pub(super) ready: bool,
}
