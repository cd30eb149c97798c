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
                tracing::error!(%process, %error, "cannot create the lock file of a process for shared memory")
            }
        }
    }

    /// A process has disconnected. Returns whether it still maps memory. If so, [`ProcessLocks::take_unmapped`] returns the process once
    /// it has unmapped the memory.
    pub(super) fn on_disconnected(&mut self, process: ProcessId) -> bool {
        let still_maps = self.check_mapping(process);
        if still_maps {
            self.left.insert(process);
        } else {
            self.forget(process);
        }
        still_maps
    }

    /// Forgets and returns the disconnected processes that no longer map memory.
    pub(super) fn take_unmapped(&mut self) -> Vec<ProcessId> {
        let mut unmapped = Vec::new();
        for process in &self.left {
            let still_maps = self.check_mapping(*process);
            if !still_maps {
                unmapped.push(*process);
            }
        }
        for process in &unmapped {
            self.forget(*process);
        }
        unmapped
    }

    /// Returns whether a process maps memory. If not, the check removes the lock file, so that the process cannot map memory again.
    fn check_mapping(&self, process: ProcessId) -> bool {
        self.locks.get(&process).is_some_and(|lock| !lock.is_unused())
    }

    fn forget(&mut self, process: ProcessId) {
        self.locks.remove(&process);
        self.left.remove(&process);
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
        assert!(locks.on_disconnected(driver));
        assert!(!locks.on_disconnected(worker));
        assert!(!locks.on_disconnected(idle));
        assert_eq!(locks.take_unmapped(), []);
        drop(view);
        assert_eq!(locks.take_unmapped(), [driver]);
        assert_eq!(locks.take_unmapped(), []);
        assert!(MappingGuard::beside(&socket(driver)).is_err(), "the memory may belong to others");
    }
}
