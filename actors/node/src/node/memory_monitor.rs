//! The memory monitor: ends one worker before the machine runs out of memory and the kernel chooses a process.
//!
//! The monitor measures the memory of the machine, of the cgroups around the node, and of each worker together with its child processes.
//! [`core`] decides which worker to end.
//!
//! Invariants:
//! - Workers are ended one at a time.
//! - If memory cannot be measured, no worker is ended.

pub(super) mod core;

use std::{fs, sync::Arc, time::Duration};

use actinic_actors_base::{
    process_tree::{is_running, ProcessTree},
    sorted::SortedMap,
    store::machine_memory::tightest,
};
use actinic_gcs::WorkerId;

use self::core::{Candidate, MemoryCore};
use super::NodeShared;
use crate::node::worker_pool::WorkerPoolEvent;

/// Interval between measurements.
const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(250);
/// The unit of `/proc/PID/statm`. With larger pages, all workers are underestimated by the same factor.
const PAGE_BYTES: u64 = 4_096;

/// Measures the memory at intervals, and kills a worker if more than the fraction `threshold` is in use. Runs as long as the node.
pub(super) async fn keep(shared: Arc<NodeShared>, threshold: f64) {
    let mut core = MemoryCore::new(threshold);
    // The processes of the worker that was killed last. A child process may free its memory only after the worker has ended.
    let mut killed: Vec<u32> = Vec::new();
    loop {
        tokio::time::sleep(MEASUREMENT_INTERVAL).await;
        let memory = tightest();
        if !core.is_short(memory) {
            continue;
        }
        let Some((leases, processes)) = shared.addresses.workers().await else { return };
        let mut serving: SortedMap<WorkerId, _> =
            leases.into_iter().map(|served| (served.worker.worker, served)).collect();
        let mut tree = ProcessTree::read();
        let mut families: SortedMap<WorkerId, Vec<u32>> =
            processes.into_iter().map(|(worker, pid)| (worker, tree.take_family(pid))).collect();
        let is_last_killed_running = killed.iter().any(|pid| is_running(*pid));
        let mut candidates = Vec::with_capacity(families.len());
        for (worker, family) in &families {
            let bytes = family.iter().map(|pid| private_bytes(*pid)).sum();
            let serves = serving.remove(worker);
            candidates.push(Candidate { worker: *worker, bytes, serves });
        }
        let victim = core.on_memory_shortage(shared.now(), memory, candidates, is_last_killed_running);
        if let Some((worker, reason)) = victim {
            killed = families.remove(&worker).unwrap_or_default();
            tracing::warn!(worker = worker.0, reason, "killing a worker to free memory");
            shared.pool(WorkerPoolEvent::Kill(worker, reason));
        }
    }
}

/// Private memory of a process in bytes, without shared memory such as the object store.
fn private_bytes(pid: u32) -> u64 {
    let Ok(text) = fs::read_to_string(format!("/proc/{pid}/statm")) else { return 0 };
    // The first three fields count all pages, the resident pages and the shared pages.
    let mut pages = text.split_whitespace().skip(1).map_while(|pages| pages.parse::<u64>().ok());
    let resident = pages.next().unwrap_or(0);
    let shared = pages.next().unwrap_or(0);
    resident.saturating_sub(shared) * PAGE_BYTES
}
