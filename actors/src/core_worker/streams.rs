//! Carries the items of a streaming task from its worker to its owner, with back-pressure.
//!
//! ```text
//!  owner ── Run, Credit ──► worker     the first credit says how many items the consumer has from earlier attempts
//!        ◄───── Item ──────            each item below the limit of the latest credit
//!        ───── Credit ────►            after the consumer has taken items
//!        ◄───── Done ──────
//! ```
//!
//! Invariant: the owner accepts an item only at the end of its stream, so the consumer gets each item once.

use std::sync::Arc;

use actinic_gcs::TaskId;

use super::{disconnected, serialize::not_sent, CoreWorker};
use crate::{
    protocol::{ProcessId, StreamCredit, WireOutcome, WorkerToWorker},
    runtime::task::{Object, Task},
};

impl CoreWorker {
    /// A task was sent to a worker. If it returns a stream, the credits go there from now on.
    pub(super) fn connect_stream(self: &Arc<Self>, worker: ProcessId, task: &dyn Task) {
        let Some(stream) = task.stream() else { return };
        let (core, task) = (Arc::downgrade(self), task.head().id);
        stream.on_sent(Arc::new(move |credit| {
            if let Some(core) = core.upgrade() {
                // If it cannot be sent, the loss of the worker is reported.
                let _ = core.to_process_soon(worker, &WorkerToWorker::Credit(task, credit), true);
            }
        }));
    }

    /// The owner of a streaming task accepts more items, or none any more.
    pub(super) fn on_credit(self: &Arc<Self>, owner: ProcessId, task: TaskId, credit: StreamCredit) {
        for execution in self.receiver.executions(task) {
            let core = Arc::downgrade(self);
            let send = move |index, item: Arc<dyn Object>| {
                let core = core.upgrade().ok_or_else(disconnected)?;
                let item = WorkerToWorker::Item { task, index, outcome: Ok(core.outcome(&item, owner)?) };
                core.to_process_soon(owner, &item, true).map_err(|error| not_sent("a stream", error))
            };
            if let Some(stream) = execution.stream() {
                stream.on_credit(credit, Arc::new(send));
            }
        }
        if let Some(engine) = self.engine().filter(|_| credit.is_over) {
            crate::runtime::wait::interrupt(&engine, || [task]);
        }
    }

    pub(super) fn on_item(self: &Arc<Self>, worker: ProcessId, task: TaskId, index: u32, outcome: WireOutcome) {
        // Imported in any case, so that its references are released.
        let Ok(value) = outcome.map(|value| self.import(worker, value)) else { return };
        let sent = self.submitter.tasks_at(worker).into_iter().find(|(_, sent)| sent.head().id == task);
        if let Some(stream) = sent.as_ref().and_then(|(_, sent)| sent.stream()) {
            stream.on_item(index, value);
        }
    }
}
