//! Counters of tasks, calls and objects.
//!
//! Each thread has counters of its own, without contention. A reader adds them up, so a sum is approximate at any moment, but never
//! decreases.

use std::sync::{
    atomic::{AtomicU64, Ordering},
    Arc, OnceLock,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    observer::counters::{FunctionCounters, FunctionCounts},
    task::TaskHead,
    task_graph::Recorder,
};

/// The counters of one thread.
#[derive(Debug, Default)]
pub struct Counters {
    cells: [AtomicU64; COUNTS],
    pub(super) functions: FunctionCounters,
    /// For a worker thread: its count of ended tasks at the latest tally.
    pub(super) tallied: OnceLock<AtomicU64>,
}

const COUNTS: usize = 8;

/// See [`RuntimeStats`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Count {
    TasksSubmitted = 0,
    TasksFinished = 1,
    TasksFailed = 2,
    ActorCalls = 3,
    ActorsCreated = 4,
    Objects = 5,
    ObjectBytes = 6,
    TasksHelped = 7,
}

impl Counters {
    /// Adds `amount`. Only the owning thread calls this.
    #[inline]
    pub fn add(&self, count: Count, amount: u64) {
        let cell = &self.cells[count as usize];
        cell.store(cell.load(Ordering::Relaxed).wrapping_add(amount), Ordering::Relaxed);
    }

    /// Adds the counters of this thread to `sum`.
    pub fn sum_into(&self, sum: &mut RuntimeStats) {
        let read = |count: Count| self.cells[count as usize].load(Ordering::Relaxed);
        sum.tasks_submitted += read(Count::TasksSubmitted);
        sum.tasks_finished += read(Count::TasksFinished);
        sum.tasks_failed += read(Count::TasksFailed);
        sum.actor_calls += read(Count::ActorCalls);
        sum.actors_created += read(Count::ActorsCreated);
        sum.objects += read(Count::Objects);
        sum.object_bytes += read(Count::ObjectBytes);
        sum.tasks_helped += read(Count::TasksHelped);
    }
}

/// Counters of a runtime since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeStats {
    /// Tasks submitted, without those that a drain has refused.
    pub tasks_submitted: u64,
    /// Tasks that have ended, successfully or not. A task that never started may be missing here; the state API counts all tasks.
    pub tasks_finished: u64,
    /// Tasks that ended with an error.
    pub tasks_failed: u64,
    /// Calls of actors' methods.
    pub actor_calls: u64,
    /// Actors created.
    pub actors_created: u64,
    /// Objects created, by return values and puts.
    pub objects: u64,
    /// The size of these objects, as encoded.
    pub object_bytes: u64,
    /// Tasks that the caller ran itself while it waited for their result.
    pub tasks_helped: u64,
    /// On a cluster: the current size of the lineage, which is kept to compute lost objects again.
    pub lineage_bytes: u64,
}

/// The counters of all threads, and the record of the task graph.
pub(super) struct TaskStatistics {
    counters: Mutex<AllCounters>,
    /// The record of the whole task graph, if it is enabled.
    recorder: Option<Recorder>,
}

#[derive(Default)]
struct AllCounters {
    threads: Vec<Arc<Counters>>,
    /// The sum for threads that have ended.
    gone: RuntimeStats,
    /// The sums by function for threads that have ended.
    gone_functions: FunctionCounts,
}

impl TaskStatistics {
    /// `graph_capacity` is the maximum number of tasks in the record of the task graph. `None` disables the record.
    pub(super) fn new(graph_capacity: Option<usize>) -> Self {
        Self { counters: Mutex::default(), recorder: graph_capacity.map(Recorder::new) }
    }

    /// Creates the counters of a thread.
    pub(super) fn add_thread(&self) -> Arc<Counters> {
        let counters = Arc::new(Counters::default());
        let mut all = self.counters.lock();
        let AllCounters { threads, gone, gone_functions } = &mut *all;
        for ended in threads.extract_if(.., |of_thread| Arc::strong_count(of_thread) == 1) {
            ended.sum_into(gone);
            ended.functions.sum_into(gone_functions);
        }
        threads.push(counters.clone());
        counters
    }

    /// The sum of all counters.
    pub(super) fn sum(&self) -> RuntimeStats {
        let all = self.counters.lock();
        let mut sum = all.gone;
        for counters in &all.threads {
            counters.sum_into(&mut sum);
        }
        sum
    }

    /// Takes a tally: returns how many calls and tasks each worker thread has ended since the previous tally. Omits counts of zero.
    pub(super) fn tally_workers(&self) -> Vec<u64> {
        let mut tallies = Vec::new();
        for counters in &self.counters.lock().threads {
            let total = counters.cells[Count::TasksFinished as usize].load(Ordering::Relaxed);
            let Some(tallied) = counters.tallied.get() else { continue };
            let former_total = tallied.swap(total, Ordering::Relaxed);
            let ended = total - former_total;
            if ended > 0 {
                tallies.push(ended);
            }
        }
        tallies
    }

    /// The sums by function.
    pub(super) fn functions(&self) -> FunctionCounts {
        let all = self.counters.lock();
        let mut sums = all.gone_functions.clone();
        for counters in &all.threads {
            counters.functions.sum_into(&mut sums);
        }
        sums
    }

    /// Adds a submitted task to the record of the task graph, if the record is enabled.
    #[inline]
    pub(super) fn record(&self, task: &TaskHead) {
        if let Some(recorder) = &self.recorder {
            recorder.record(task);
        }
    }

    /// The record of the task graph, if it is enabled.
    pub(super) fn recorder(&self) -> Option<&Recorder> {
        self.recorder.as_ref()
    }
}
