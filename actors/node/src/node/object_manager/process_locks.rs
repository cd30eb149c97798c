//! The mapping locks of this node's processes: which processes still map memory after they have disconnected.
//!
//! A driver that shuts its runtime down keeps using the views that it holds, and may still be writing a `put`. So each process has a
//! lock file beside its socket. The process locks that file while it maps any memory of this node or of the node's neighbours.

use std::path::PathBuf;

use actinic_actors_base::{
    sorted::{SortedMap, SortedSet},
    store::mapping_lock::MappingLock,
};
use actinic_actors_wire::protocol::ProcessId;

#[derive(Debug, Default)]
pub(super) struct ProcessLocks {
    locks: SortedMap<ProcessId, MappingLock>,
    /// Processes that have disconnected, but still mapped memory at the last check.
    left: SortedSet<ProcessId>,
}

impl ProcessLocks {
    /// A process is about to map memory. Creates the lock file that the process needs for that.
    pub(super) fn on_mapping(&mut self, process: ProcessId, socket: impl FnOnce() -> PathBuf) {
        if self.locks.contains_key(&process) {
            return;
        }
        match MappingLock::beside(&socket()) {
            Ok(lock) => {
                self.locks.insert(process, lock);
            }
            Err(error) => {
                actinic_actors_base::log!(error, %process, %error, "cannot create the lock file of a process for shared memory")
            }
        }
    }

    /// A process has disconnected. Returns whether it still maps memory. If so, [`ProcessLocks::take_unmapped`] returns the process once
    /// it has unmapped the memory.
    pub(super) fn on_disconnected(&mut self, process: ProcessId) -> bool {
        let maps = self.locks.get(&process).is_some_and(|lock| !lock.is_unused());
        if maps {
            self.left.insert(process);
        } else {
            self.locks.remove(&process);
            self.left.remove(&process);
        }
        maps
    }

    /// The disconnected processes that have ceased to map memory since the last call.
    pub(super) fn take_unmapped(&mut self) -> Vec<ProcessId> {
        let mut unmapped: Vec<ProcessId> = self.left.iter().copied().collect();
        unmapped.retain(|process| {
            // Repeats the check of the disconnection, which also forgets a process that maps no memory.
            let still_maps = self.on_disconnected(*process);
            !still_maps
        });
        unmapped
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{NodeId, WorkerId};

    use super::*;
    use actinic_actors_base::store::mapping_lock::MappingGuard;

    #[test]
    fn a_disconnected_process_is_reported_when_it_maps_no_memory() {
        let folder = tempfile::tempdir().unwrap();
        let [driver, worker, idle] = [1, 2, 3].map(|worker| ProcessId { node: NodeId(1), worker: WorkerId(worker) });
        let socket = |process: ProcessId| folder.path().join(format!("p{}.sock", process.worker.0));
        let mut locks = ProcessLocks::default();
        for process in [driver, worker, driver] {
            locks.on_mapping(process, || socket(process));
        }
        let view = MappingGuard::beside(&socket(driver)).unwrap();
        drop(MappingGuard::beside(&socket(worker)).unwrap());
        assert!(locks.on_disconnected(driver) && !locks.on_disconnected(worker) && !locks.on_disconnected(idle));
        assert_eq!(locks.take_unmapped(), []);
        drop(view);
        assert_eq!(locks.take_unmapped(), [driver]);
        assert_eq!(locks.take_unmapped(), []);
        assert!(MappingGuard::beside(&socket(driver)).is_err(), "the memory may belong to others");
    }
}
