//! A task that runs again to recover its results.

use std::sync::{Arc, Weak};

use actinic_gcs::{ObjectId, TaskId};

use super::{recipe::Recipe, CoreWorker};
use crate::{
    error::TaskError,
    panics,
    protocol::RunTask,
    runtime::{
        engine::Engine,
        task::{Object, Task, TaskEncoder, TaskHead, TaskKind},
        task_registry, WireForm,
    },
};

/// It runs at a worker, as its first attempt did, but before other tasks.
pub(super) struct Recomputation {
    head: TaskHead,
    core: Weak<CoreWorker>,
    recipe: Arc<Recipe>,
    inputs: Vec<(ObjectId, WireForm)>,
    first_attempt: u32,
}

impl Recomputation {
    pub(super) fn start(core: &Arc<CoreWorker>, task: TaskId, recipe: Arc<Recipe>, inputs: Vec<(ObjectId, WireForm)>) {
        let options = recipe.options.clone();
        let head = TaskHead::new(task, recipe.parent(), recipe.name, TaskKind::Function, None, options);
        // It must not run in this process, which may be a driver.
        head.mark_suspect();
        head.keep_args();
        let first_attempt = recipe.next_attempt();
        tracing::info!(task = head.name(), "the results of a task were lost; it runs again");
        let again: Arc<dyn Task> = Arc::new(Self { head, core: Arc::downgrade(core), recipe, inputs, first_attempt });
        if let Some(engine) = core.engine() {
            // A shutdown fails the tasks in the registry.
            task_registry::enter(engine.tag, again.head().live(), Arc::downgrade(&again));
        }
        core.submit(again);
    }

    /// The function has failed. Runs the user's `retry_exceptions`.
    fn on_exception(self: Arc<Self>, node: &Arc<Engine>, error: TaskError) {
        let is_retried =
            || self.head.options.as_ref().is_some_and(|options| options.retries(self.head.retries(), Some(&error)));
        if !panics::catch(is_retried).unwrap_or(false) {
            return self.fail(error);
        }
        self.head.mark_requeued();
        node.enqueue(self, None);
    }
}

impl Task for Recomputation {
    fn head(&self) -> &TaskHead {
        &self.head
    }

    fn execute(self: Arc<Self>, node: &Arc<Engine>) {
        self.head.unclaim();
        node.enqueue(self, None);
    }

    fn fail(&self, error: TaskError) {
        if let (true, Some(core)) = (self.head.finish(), self.core.upgrade()) {
            core.on_recomputation_failed(self.head.id, &format!("its task could not run again: {error}"));
        }
    }

    fn each_dependency(&self, _visit: &mut dyn FnMut(Arc<dyn Object>)) {}

    fn recovered_inputs(&self) -> &[(ObjectId, WireForm)] {
        &self.inputs
    }

    fn help(self: Arc<Self>, _node: &Arc<Engine>) -> bool {
        false
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn can_leave(&self) -> bool {
        true
    }

    fn export(&self, encoder: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        Some(
            self.recipe
                .export(self.first_attempt.wrapping_add(self.head.attempts()), &self.inputs, encoder)
                .map(Box::new),
        )
    }

    fn settle(self: Arc<Self>, node: &Arc<Engine>, outcomes: Vec<Result<WireForm, TaskError>>) {
        let id = |index: usize| ObjectId::of_return(self.head.id, index as u32);
        let results = outcomes.into_iter().enumerate().map(|(index, outcome)| Ok((id(index), outcome?)));
        match results.collect::<Result<Vec<_>, TaskError>>() {
            Err(error) if error.is_exception() => {
                node.call_back("retry_exceptions", move |node| self.on_exception(node, error))
            }
            Err(error) => self.fail(error),
            Ok(results) => {
                if let (true, Some(core)) = (self.head.finish(), self.core.upgrade()) {
                    core.on_recomputed(&*self, &results);
                }
            }
        }
    }
}
