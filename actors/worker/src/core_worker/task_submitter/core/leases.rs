//! The leases that an owner holds.
//!
//! Slots are reused, but the numbers of grants are not. The hash map is only used for lookups, so its order has no effect.

use std::collections::VecDeque;

use actinic_actors_wire::protocol::{ClassId, LeaseId, ProcessId};
use actinic_gcs::Millis;
use rustc_hash::FxHashMap;

use super::{durations::FunctionKey, ready::Rank, waiting::AdditionalTasks, SentTask, DEPTH_MAX, PIPELINE_US};

/// The index of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) u32);

/// What is known since the last task of a lease ended.
#[derive(Default)]
pub(super) struct StallState {
    /// When the last task ended, or the time of the first tick with a task in flight.
    pub(super) moved_at: Option<Millis>,
    pub(super) stalled: bool,
    /// How often the owner has asked the worker to return tasks since `moved_at`.
    pub(super) requests: u32,
}

pub(super) struct HeldLease<T> {
    pub(super) lease: LeaseId,
    pub(super) class: ClassId,
    pub(super) worker: ProcessId,
    /// A unique number in the order of the grants.
    pub(super) granted: u64,
    pub(super) under_way: VecDeque<SentTask<T>>,
    pub(super) additional: AdditionalTasks<T>,
    /// The expected duration of all tasks in flight.
    pub(super) load_us: u64,
    pub(super) recalled: bool,
    /// Whether the lease has lent its CPUs for a while, so that its tasks may be running without them.
    pub(super) has_lent: bool,
    pub(super) idle_since: Millis,
    pub(super) stall: StallState,
    /// The function of the first task, if the lease has stalled and is counted as such.
    pub(super) counted: Option<FunctionKey>,
    /// Whether the lease is in the list of those that have received a first task since the last tick.
    pub(super) is_fresh: bool,
    /// Whether a timer is set that checks for a stall.
    pub(super) is_watched: bool,
    /// Whether a timer is set that checks for idleness.
    pub(super) is_lingering: bool,
}

impl<T> HeldLease<T> {
    pub(super) fn new(now: Millis, class: ClassId, lease: LeaseId, worker: ProcessId, granted: u64) -> Self {
        Self {
            lease,
            class,
            worker,
            granted,
            under_way: VecDeque::new(),
            additional: AdditionalTasks::default(),
            load_us: 0,
            recalled: false,
            has_lent: false,
            idle_since: now,
            stall: StallState::default(),
            counted: None,
            is_fresh: false,
            is_watched: false,
            is_lingering: false,
        }
    }

    pub(super) fn remove(&mut self, at: usize) -> Option<SentTask<T>> {
        let removed = if at == 0 { self.under_way.pop_front() } else { self.under_way.remove(at) };
        let sent = removed?;
        self.load_us = self.load_us.saturating_sub(sent.share_us);
        Some(sent)
    }

    /// The number of unanswered tasks.
    pub(super) fn in_flight(&self) -> usize {
        self.under_way.len() + self.additional.tasks.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight() == 0
    }

    /// Whether the lease has a task that runs alone.
    pub(super) fn runs_one(&self) -> bool {
        self.under_way.front().is_some_and(|first| first.entry.runs_alone)
    }

    /// Whether the lease can be sent tasks at all.
    pub(super) fn is_usable(&self) -> bool {
        !self.recalled && !self.stall.stalled && !self.runs_one() && self.under_way.len() < DEPTH_MAX
    }

    /// Whether there is room for a task of this duration. If not, no lease with a higher load has room.
    pub(super) fn has_room(&self, share_us: u64) -> bool {
        self.under_way.is_empty() || self.load_us + share_us <= PIPELINE_US
    }

    pub(super) fn rank(&self) -> Rank {
        Rank { load_us: self.load_us, count: self.in_flight(), granted: self.granted }
    }
}

pub(super) struct Leases<T> {
    slots: Vec<Option<HeldLease<T>>>,
    free: Vec<Slot>,
    by_id: FxHashMap<LeaseId, Slot>,
    granted: u64,
}

impl<T> Default for Leases<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), by_id: FxHashMap::default(), granted: 0 }
    }
}

impl<T> Leases<T> {
    /// Adds a granted lease, and returns its slot. Returns `None` if the lease is already held.
    pub(super) fn insert(&mut self, now: Millis, class: ClassId, lease: LeaseId, worker: ProcessId) -> Option<Slot> {
        if self.by_id.contains_key(&lease) {
            return None;
        }
        self.granted += 1;
        let held = HeldLease::new(now, class, lease, worker, self.granted);
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None => {
                self.slots.push(None);
                Slot((self.slots.len() - 1) as u32)
            }
        };
        self.slots[slot.0 as usize] = Some(held);
        self.by_id.insert(lease, slot);
        Some(slot)
    }

    pub(super) fn remove(&mut self, slot: Slot) -> Option<HeldLease<T>> {
        let place = self.slots.get_mut(slot.0 as usize)?;
        let held = place.take()?;
        self.free.push(slot);
        self.by_id.remove(&held.lease);
        Some(held)
    }

    pub(super) fn slot_of(&self, lease: LeaseId) -> Option<Slot> {
        self.by_id.get(&lease).copied()
    }

    pub(super) fn at(&mut self, slot: Slot) -> Option<&mut HeldLease<T>> {
        self.slots.get_mut(slot.0 as usize)?.as_mut()
    }

    /// All leases, in the order of their slots.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Slot, &HeldLease<T>)> {
        self.slots.iter().enumerate().filter_map(|(at, place)| {
            let held = place.as_ref()?;
            Some((Slot(at as u32), held))
        })
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }
}
