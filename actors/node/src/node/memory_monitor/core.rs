//! Decides which worker to end when memory runs short. Among the workers that use at least half as much as the largest one:
//!
//! 1. A worker without a lease, because no work is lost.
//! 2. As in Ray: retriable tasks before others, then the owner with the most workers, then the newest lease.
//!
//! Ray considers small workers, too; ending one of them frees too little.
//!
//! Invariant: while a worker is ending, no other worker is ended. This pause lasts at most [`END_MS_MAX`].

use actinic_actors_base::{sorted::SortedMap, store::machine_memory::Memory};
use actinic_actors_wire::protocol::ProcessId;
use actinic_gcs::{Millis, WorkerId};

use crate::node::local_scheduler::core::Served;

/// Time to wait for the end of a worker.
pub(crate) const END_MS_MAX: u64 = 2_000;

/// A worker of this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) worker: WorkerId,
    /// The private memory of its processes.
    pub(crate) bytes: u64,
    /// The lease that it serves.
    pub(crate) serves: Option<Served>,
}

/// The order in which workers are ended: the worker with the greatest value is ended first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Expendability {
    Leased { is_retriable: bool, workers_of_owner: usize, lease: u64 },
    Idle { bytes: u64 },
}

pub(crate) struct MemoryCore {
    threshold: f64,
    killed_at: Option<Millis>,
}

impl MemoryCore {
    /// `threshold` is the fraction of memory that may be in use; 1 disables the monitor.
    pub(crate) fn new(threshold: f64) -> Self {
        Self { threshold, killed_at: None }
    }

    /// Whether the used fraction is over the threshold.
    pub(crate) fn is_short(&self, memory: Memory) -> bool {
        self.threshold < 1.0 && memory.part() > self.threshold
    }

    /// Memory is short: returns the worker to end and the reason for its owner. `is_last_killed_running` tells whether a process of the
    /// previously killed worker still runs.
    pub(crate) fn on_memory_shortage(
        &mut self,
        now: Millis,
        memory: Memory,
        candidates: Vec<Candidate>,
        is_last_killed_running: bool,
    ) -> Option<(WorkerId, String)> {
        if is_last_killed_running && self.killed_at.is_some_and(|killed_at| now.since(killed_at) < END_MS_MAX) {
            return None;
        }
        let largest_bytes = candidates.iter().map(|candidate| candidate.bytes).max()?;
        let mut workers_by_owner: SortedMap<ProcessId, usize> = SortedMap::new();
        for served in candidates.iter().filter_map(|candidate| candidate.serves) {
            *workers_by_owner.entry(served.owner).or_default() += 1;
        }
        let large = candidates.iter().filter(|candidate| candidate.bytes >= largest_bytes / 2);
        let chosen = large.max_by_key(|candidate| match candidate.serves {
            None => Expendability::Idle { bytes: candidate.bytes },
            Some(served) => Expendability::Leased {
                is_retriable: served.retriable,
                workers_of_owner: workers_by_owner[&served.owner],
                lease: served.lease,
            },
        })?;
        self.killed_at = Some(now);
        Some((chosen.worker, self.reason(memory, chosen.bytes)))
    }

    fn reason(&self, memory: Memory, bytes: u64) -> String {
        let mib = |bytes: u64| bytes >> 20;
        format!(
            "its node was short of memory and killed the worker, which held {} MiB: of {} MiB that the node has, {} MiB were \
             in use, more than {:.1} % (ACTINIC_MEMORY_THRESHOLD); let fewer such tasks run at once (option `memory`), \
             split their work, or give the node more memory",
            mib(bytes),
            mib(memory.total),
            mib(memory.used),
            self.threshold * 100.0
        )
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::NodeId;

    use super::*;

    const SHORT: Memory = Memory { used: 98, total: 100 };
    const RETRIABLE: Lease = Lease { owner: 90, retriable: true, number: 1 };

    struct Lease {
        owner: u32,
        retriable: bool,
        number: u64,
    }

    fn process(number: u32) -> ProcessId {
        ProcessId { node: NodeId(1), worker: WorkerId(number) }
    }

    fn worker(number: u32, bytes: u64, lease: Option<Lease>) -> Candidate {
        let serves = lease.map(|lease| Served {
            worker: process(number),
            owner: process(lease.owner),
            retriable: lease.retriable,
            lease: lease.number,
        });
        Candidate { worker: WorkerId(number), bytes, serves }
    }

    fn killed(candidates: Vec<Candidate>) -> Option<u32> {
        MemoryCore::new(0.95).on_memory_shortage(Millis(0), SHORT, candidates, false).map(|(worker, _)| worker.0)
    }

    #[test]
    fn no_worker_is_killed_while_memory_is_sufficient() {
        assert!(!MemoryCore::new(0.95).is_short(Memory { used: 95, total: 100 }));
        assert!(MemoryCore::new(0.95).is_short(Memory { used: 96, total: 100 }));
        assert!(!MemoryCore::new(1.0).is_short(Memory { used: 100, total: 100 }));
        assert!(!MemoryCore::new(0.95).is_short(Memory::default()));
    }

    #[test]
    fn workers_with_retriable_tasks_are_killed_first() {
        let not_retriable = Lease { retriable: false, number: 2, ..RETRIABLE };
        assert_eq!(killed(vec![worker(1, 100, Some(RETRIABLE)), worker(2, 100, Some(not_retriable))]), Some(1));
    }

    #[test]
    fn the_owner_with_the_most_workers_loses_its_newest() {
        let only_of_its_owner = worker(1, 100, Some(Lease { owner: 90, number: 9, ..RETRIABLE }));
        let newer = worker(2, 100, Some(Lease { owner: 91, number: 3, ..RETRIABLE }));
        let older = worker(3, 100, Some(Lease { owner: 91, number: 2, ..RETRIABLE }));
        assert_eq!(killed(vec![only_of_its_owner, newer, older]), Some(2));
    }

    #[test]
    fn a_small_worker_is_not_killed_for_a_large_one() {
        let large = worker(1, 1_000, Some(RETRIABLE));
        let small = worker(2, 10, Some(Lease { number: 2, ..RETRIABLE }));
        assert_eq!(killed(vec![large, small]), Some(1));
    }

    #[test]
    fn a_large_idle_worker_is_killed_first() {
        let leased = worker(1, 100, Some(RETRIABLE));
        assert_eq!(killed(vec![leased, worker(2, 80, None)]), Some(2));
        assert_eq!(killed(vec![leased, worker(2, 8, None)]), Some(1));
    }

    #[test]
    fn the_next_is_killed_once_the_last_has_ended() {
        let mut core = MemoryCore::new(0.95);
        let both = || vec![worker(1, 100, None), worker(2, 100, Some(RETRIABLE))];
        let (first, reason) = core.on_memory_shortage(Millis(0), SHORT, both(), false).unwrap();
        assert_eq!(first, WorkerId(1));
        assert!(reason.contains("short of memory"));
        assert!(core.on_memory_shortage(Millis(250), SHORT, both(), true).is_none());
        let left = vec![worker(2, 100, Some(RETRIABLE))];
        assert!(core.on_memory_shortage(Millis(500), SHORT, left, false).is_some());
        assert!(core.on_memory_shortage(Millis(500 + END_MS_MAX), SHORT, both(), true).is_some());
    }

    #[test]
    fn without_workers_no_process_is_killed() {
        assert_eq!(killed(Vec::new()), None);
    }
}
