//! Ends the workers that may still hold memory of a GPU, before a lease gives that GPU to another process.
//!
//! CUDA and the allocators above it return memory only when their process ends. So a worker *occupies* the shares of GPUs of its lease
//! beyond the end of that lease, until the worker and its child processes have ended. A new lease with GPUs goes one of three ways:
//!
//! 1. An idle worker that occupies the same shares serves it. So a series of tasks starts CUDA only once.
//! 2. The shares fit beside those that are occupied. The lease gets a new worker.
//! 3. The lease waits. The occupants of its GPUs that have no lease hand their objects over, as in a drain, and exit.
//!
//! The leases of a node never exceed a GPU, so the shares fit once these occupants have ended. But an occupant must stay while tasks,
//! actors or groups that it has created exist, and these may need the very lease that waits. So a lease waits for an occupant for
//! [`LEAVE_TICKS_MAX`] ticks at most.

use actinic_actors_base::{placement::DeviceShare, sorted::SortedMap};
use actinic_actors_wire::protocol::{JobCode, LeaseFor, LeaseId};
use actinic_gcs::{Quantity, WorkerId};

use super::{Need, Worker, WorkerPhase, WorkerPoolCore, WorkerPoolEffect};

/// The ticks for which leases wait for the end of an occupant.
pub const LEAVE_TICKS_MAX: u32 = 10;

struct Occupant {
    shares: Vec<DeviceShare>,
    /// The ticks since a lease began to wait for this worker's end.
    leaving_ticks: Option<u32>,
}

#[derive(Default)]
pub(super) struct GpuMemory {
    occupants: SortedMap<WorkerId, Occupant>,
    /// The leases that wait for the end of occupants, the oldest first.
    waiting: Vec<(LeaseId, Need, JobCode)>,
}

impl GpuMemory {
    /// The shares that a worker occupies.
    pub(super) fn shares_of(&self, worker: WorkerId) -> &[DeviceShare] {
        self.occupants.get(&worker).map_or(&[], |occupant| &occupant.shares)
    }

    pub(super) fn on_assigned(&mut self, worker: WorkerId, shares: &[DeviceShare]) {
        if !shares.is_empty() {
            self.occupants.insert(worker, Occupant { shares: shares.to_vec(), leaving_ticks: None });
        }
    }

    pub(super) fn on_need(&mut self, lease: LeaseId, need: Need, code: JobCode) {
        self.waiting.push((lease, need, code));
    }

    pub(super) fn on_ended(&mut self, lease: LeaseId) {
        self.waiting.retain(|(waiting, ..)| *waiting != lease);
    }
}

impl WorkerPoolCore {
    /// Whether the end of a worker must be followed by [`WorkerPoolCore::on_gpus_freed`].
    #[must_use]
    pub fn occupies_gpus(&self, worker: WorkerId) -> bool {
        self.gpus.occupants.contains_key(&worker)
    }

    /// Whether other processes must take over the objects of a worker that is asked to exit.
    #[must_use]
    pub fn must_hand_over(&self, worker: WorkerId) -> bool {
        self.is_draining || self.gpus.occupants.get(&worker).is_some_and(|occupant| occupant.leaving_ticks.is_some())
    }

    /// The connection to a worker has closed. With a GPU, its exit can take seconds, in which it must get no further lease.
    pub fn on_lost(&mut self, worker: WorkerId) {
        if self.occupies_gpus(worker) {
            self.workers.remove(&worker);
        }
    }

    /// A worker and its child processes have ended.
    pub fn on_gpus_freed(&mut self, worker: WorkerId, effects: &mut Vec<WorkerPoolEffect>) {
        self.gpus.occupants.remove(&worker);
        self.admit_to_gpus(effects);
    }

    /// Repeats the questions to the occupants that must end.
    pub(super) fn on_gpu_tick(&mut self, effects: &mut Vec<WorkerPoolEffect>) {
        let mut leaving = Vec::new();
        for (id, occupant) in &mut self.gpus.occupants {
            let Some(ticks) = &mut occupant.leaving_ticks else { continue };
            *ticks = ticks.saturating_add(1);
            if *ticks == LEAVE_TICKS_MAX {
                effects.push(WorkerPoolEffect::KeepsGpuMemory(*id));
            }
            leaving.push(*id);
        }
        for id in leaving {
            // A retired worker is asked at each tick anyway.
            if self.workers.get(&id).is_some_and(Worker::is_idle) {
                self.ask_to_exit(id, effects);
            }
        }
        self.admit_to_gpus(effects);
    }

    /// Finds workers for the leases that need not wait any more, and asks the occupants in the way of the others to end.
    pub(super) fn admit_to_gpus(&mut self, effects: &mut Vec<WorkerPoolEffect>) {
        for (lease, need, code) in std::mem::take(&mut self.gpus.waiting) {
            let has_own_worker = need.purpose == LeaseFor::Tasks && self.used_worker(code.job, &need).is_some();
            let mut must_wait = false;
            if !has_own_worker {
                for id in self.in_the_way(&need.gpus) {
                    must_wait |= self.evict(id, effects);
                }
            }
            if must_wait {
                self.gpus.waiting.push((lease, need, code));
            } else {
                self.find_worker(lease, need, &code, effects);
            }
        }
    }

    /// The occupants without a lease of those GPUs on which `wanted` does not fit.
    fn in_the_way(&self, wanted: &[DeviceShare]) -> Vec<WorkerId> {
        let occupied = self.gpus.occupants.values().flat_map(|occupant| &occupant.shares);
        let promised = self.jobs.values().flat_map(|job| &job.waiting).flat_map(|(_, need)| &need.gpus);
        let mut sums: SortedMap<u32, u64> = SortedMap::new();
        for DeviceShare { index, share } in occupied.chain(promised).chain(wanted) {
            *sums.entry(*index).or_default() += share.0;
        }
        let is_full = |held: &DeviceShare| {
            wanted.iter().any(|share| share.index == held.index) && sums[&held.index] > Quantity::UNIT
        };
        let has_lease = |id: &WorkerId| {
            self.workers
                .get(id)
                .is_some_and(|worker| !matches!(worker.phase, WorkerPhase::Idle(_) | WorkerPhase::Retired(_)))
        };
        let occupants = self.gpus.occupants.iter();
        occupants
            .filter(|(id, occupant)| !has_lease(id) && occupant.shares.iter().any(is_full))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Begins the end of an occupant. Returns whether leases still wait for it.
    fn evict(&mut self, id: WorkerId, effects: &mut Vec<WorkerPoolEffect>) -> bool {
        let Some(occupant) = self.gpus.occupants.get_mut(&id) else { return false };
        if let Some(ticks) = occupant.leaving_ticks {
            return ticks < LEAVE_TICKS_MAX;
        }
        occupant.leaving_ticks = Some(0);
        self.ask_to_exit(id, effects);
        true
    }
}
