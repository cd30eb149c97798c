//! The task submitter's view of a task.

use std::sync::Arc;

use actinic_actors_base::options::RunSettings;
use actinic_actors_engine::runtime::task::{Task, TaskState};
use actinic_actors_wire::protocol::workload::InputBytes;
use actinic_gcs::TaskId;

use crate::core_worker::{objects::locality::inputs_of, task_submitter::core::QueuedTask};

#[derive(Clone)]
pub(super) struct SubmittedTask(pub(super) Arc<dyn Task>);

impl QueuedTask for SubmittedTask {
    fn id(&self) -> TaskId {
        self.0.head().id
    }

    fn claim(&self) -> bool {
        self.0.head().claim()
    }

    fn is_async(&self) -> bool {
        // A paused iterator waits like a future, so it can share its worker.
        self.0.is_async() || self.0.stream().is_some()
    }

    fn is_over(&self) -> bool {
        self.0.head().state() == TaskState::Done
    }

    fn runs_alone(&self) -> bool {
        let head = self.0.head();
        // Tasks with a GPU run alone: they take no CPU permit in the worker, so they would otherwise run at the same time.
        let by_options = head.options.as_ref().is_some_and(|options| {
            let settings = RunSettings::of(&options.labels);
            options.max_retries == Some(0)
                || options.has_gpu()
                || settings.max_calls.is_some()
                || settings.time_limit.is_some()
        });
        by_options || head.is_suspect()
    }

    fn is_urgent(&self) -> bool {
        self.0.is_urgent()
    }

    fn fairness_key(&self) -> Option<Arc<str>> {
        self.0.head().fairness_key().cloned()
    }

    fn function(&self) -> u64 {
        // The address of the function's name identifies the function: it is unique and static.
        self.0.head().function().as_ptr() as u64
    }

    fn inputs(&self) -> InputBytes {
        inputs_of(&*self.0)
    }

    fn put_back(&self) -> bool {
        self.0.head().put_back()
    }
}
