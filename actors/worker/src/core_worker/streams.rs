//! Carries the items of a streaming task from its worker to its owner, with back-pressure.
//!
//! ```text
//!  owner ── Run, Credit ──► worker     the first credit says how many items the consumer has from earlier attempts
//!        ◄───── Item ──────            each item below the limit of the latest credit
//!        ───── Credit ────►            after the consumer has taken items
//!        ◄───── Done ──────
//! ```
//!
//! A streaming method uses `Call` and `Answer` instead of `Run` and `Done`.
//!
//! Invariant: the owner accepts an item only if it is the next one of its stream, so the consumer gets each item once.

use std::sync::{Arc, Weak};

use actinic_actors_base::error::{TaskError, TaskErrorKind};
use actinic_actors_engine::runtime::task::{Task, TaskState};
use actinic_actors_wire::protocol::{ProcessId, WireOutcome, WorkerToWorker};
use actinic_gcs::TaskId;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::{lineage, task_submitter::TaskSubmitter};

/// The latest attempt of a streaming task.
#[derive(Clone)]
struct SentStream {
    worker: ProcessId,
    task: Weak<dyn Task>,
}

/// The streaming tasks and calls that this process has sent to others.
#[derive(Default)]
pub(super) struct SentStreams(Mutex<FxHashMap<TaskId, SentStream>>);

impl SentStreams {
    /// A task is about to be sent. If it returns a stream, the credits go to this worker from now on.
    pub(super) fn on_send(&self, worker: ProcessId, task: &Arc<dyn Task>) {
        if task.stream().is_none() {
            return;
        }
        let mut streams = self.0.lock();
        // The entries of dropped tasks are removed only when the map would have to grow.
        if streams.len() == streams.capacity() {
            streams.retain(|_, sent| sent.task.strong_count() > 0);
        }
        streams.insert(task.head().id, SentStream { worker, task: Arc::downgrade(task) });
    }

    fn worker_of(&self, task: TaskId) -> Option<ProcessId> {
        self.0.lock().get(&task).map(|sent| sent.worker)
    }

    /// The task and the worker of its latest attempt. `None` if the task has ended.
    pub(super) fn unfinished(&self, task: TaskId) -> Option<(ProcessId, Arc<dyn Task>)> {
        let sent = self.0.lock().get(&task).cloned()?;
        let task = sent.task.upgrade()?;
        if task.head().state() == TaskState::Done {
            return None;
        }
        Some((sent.worker, task))
    }
}

impl TaskSubmitter {
    /// A task was sent. If it returns a stream, its first credit follows.
    pub(super) fn connect_stream(self: &Arc<Self>, task: &dyn Task) {
        let Some(stream) = task.stream() else { return };
        let submitter = Arc::downgrade(self);
        let task = task.head().id;
        stream.on_sent(Arc::new(move |credit| {
            let Some(submitter) = submitter.upgrade() else { return };
            if let Some(worker) = submitter.streams.worker_of(task) {
                let at_once = true;
                // If the credit cannot be sent, the loss of the worker is reported.
                let _ = submitter.peers.send_soon(worker, &WorkerToWorker::Credit(task, credit), at_once);
            }
        }));
    }

    /// Runs a streaming function in this process if `error` shows that an argument or an item cannot be sent. Returns whether it runs here.
    pub(super) fn runs_stream_here(&self, task: &Arc<dyn Task>, error: &TaskError) -> bool {
        let Some(stream) = task.stream() else { return false };
        if !matches!(error.kind(), TaskErrorKind::Codec { .. }) {
            return false;
        }
        stream.mark_local();
        let Some(engine) = self.link.engine() else { return false };
        if task.can_leave() || task.head().is_cancelled() {
            return false;
        }
        // The failed attempt at the worker does not count as a retry.
        task.head().mark_suspect();
        engine.enqueue(task.clone(), None);
        true
    }

    pub(super) fn on_item(&self, worker: ProcessId, task: TaskId, index: u32, outcome: WireOutcome, hash: u64) {
        let Ok(mut value) = outcome else { return };
        let sent = self.streams.unfinished(task).filter(|(latest_worker, _)| *latest_worker == worker);
        if let Some(locator) = &mut value.remote
            && let Some((_, producer)) = &sent
        {
            locator.object.task = lineage::first_run_of(&**producer);
        }
        // The value is imported in any case, so that its references are released.
        let value = self.values.import(worker, value);
        let Some((_, producer)) = sent else { return };
        let needs_recipe = self.lineage.enter_item(&*producer, &value, hash);
        if let Some(stream) = producer.stream() {
            stream.on_item(index, value, hash);
        }
        if needs_recipe {
            self.lineage.encode_recipe(&producer, worker);
        }
    }
}
