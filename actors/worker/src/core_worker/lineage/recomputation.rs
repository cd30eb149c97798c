//! A task that runs again to recover its results.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use actinic_actors_base::{error::TaskError, panics};
use actinic_actors_engine::runtime::{
    engine::Engine,
    task::{Object, RemoteStream, SendCredit, SendItem, Task, TaskEncoder, TaskHead, TaskKind},
    task_registry, WireForm,
};
use actinic_actors_wire::protocol::{RunTask, StreamCredit};
use actinic_gcs::{ObjectId, TaskId};

use super::{items::LostItems, recipe::Recipe, Lineage};
use crate::core_worker::user_code::RunsUserCode;

/// Another run of a task. It runs at a worker, as the first run did, but ahead of other tasks.
pub(super) struct Recomputation {
    head: TaskHead,
    lineage: Weak<Lineage>,
    recipe: Arc<Recipe>,
    inputs: Vec<(ObjectId, WireForm)>,
    first_attempt: u32,
    /// The task whose results were lost.
    original: TaskId,
    /// The lost items, if the task yields a stream.
    items: Option<LostItems>,
}

/// The id of the task's first run, from which the ids of its results derive.
pub(in crate::core_worker) fn first_run_of(task: &dyn Task) -> TaskId {
    match (task as &dyn Any).downcast_ref::<Recomputation>() {
        Some(again) => again.original,
        None => task.head().id,
    }
}

impl Recomputation {
    pub(super) fn start(
        lineage: &Arc<Lineage>,
        task: TaskId,
        recipe: Arc<Recipe>,
        mut inputs: Vec<(ObjectId, WireForm)>,
    ) {
        let items = if recipe.is_stream {
            match LostItems::of(lineage, task) {
                Ok(items) => Some(items),
                Err(reason) => {
                    lineage.on_recomputation_failed(task, reason);
                    return;
                }
            }
        } else {
            None
        };
        let first_attempt = recipe.next_attempt();
        // A stream gets a new id, since its first run may still be in progress.
        let id = if recipe.is_stream { task.attempt(first_attempt) } else { task };
        let kind = recipe.call.as_ref().map_or(TaskKind::Function, |call| TaskKind::Method(call.actor));
        let head = TaskHead::new(id, recipe.parent(), recipe.name, kind, None, recipe.options.clone());
        head.keep_args();
        inputs.extend(recipe.unkept());
        tracing::info!(task = head.name(), "the results of a task were lost; it runs again");
        let again = Self {
            head,
            lineage: Arc::downgrade(lineage),
            recipe: recipe.clone(),
            inputs,
            first_attempt,
            original: task,
            items,
        };
        let again: Arc<dyn Task> = Arc::new(again);
        if let Some(engine) = lineage.link.engine() {
            // A shutdown fails the tasks in the registry.
            task_registry::enter(engine.tag, again.head().live(), Arc::downgrade(&again));
        }
        if recipe.call.is_some() {
            lineage.on_worker_thread(move |lineage| {
                if let Some(call) = &recipe.call {
                    call.submit(lineage, &again);
                }
            });
            return;
        }
        // As a suspect, the task never runs in this process, which may be a driver.
        again.head().mark_suspect();
        if let Some(port) = lineage.port.upgrade() {
            port.submit_again(again);
        }
    }

    /// Ends the task. Returns the lineage, unless the outcome is reported already.
    fn finish(&self) -> Option<Arc<Lineage>> {
        let has_ended_now = self.head.finish();
        if !has_ended_now || self.items.as_ref().is_some_and(LostItems::is_complete) {
            return None;
        }
        self.lineage.upgrade()
    }

    /// Retries the task after its function has failed, or fails it. The user's `retry_exceptions` runs here and decides.
    fn on_exception(self: Arc<Self>, engine: &Arc<Engine>, error: TaskError) {
        let decision = panics::catch(|| match &self.head.options {
            Some(options) => options.retries(self.head.retries(), Some(&error)),
            None => false,
        });
        let is_retried = decision.unwrap_or(false);
        if !is_retried {
            self.fail(error);
            return;
        }
        self.head.mark_requeued();
        engine.enqueue(self, None);
    }
}

impl Task for Recomputation {
    fn head(&self) -> &TaskHead {
        &self.head
    }

    fn execute(self: Arc<Self>, engine: &Arc<Engine>) {
        self.head.unclaim();
        engine.enqueue(self, None);
    }

    fn fail(&self, error: TaskError) {
        if let Some(lineage) = self.finish() {
            let refusal = self.recipe.call.as_ref().and_then(|call| call.refusal());
            let reason = match refusal {
                Some(refusal) => refusal.to_owned(),
                None => format!("its task could not run again: {error}"),
            };
            lineage.on_recomputation_failed(self.original, &reason);
        }
    }

    fn max_task_retries(&self) -> u32 {
        self.recipe.call.as_ref().map_or(0, |call| call.retries_max)
    }

    fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        for object in self.recipe.kept.iter().cloned() {
            visit(object);
        }
    }

    fn stream(&self) -> Option<&dyn RemoteStream> {
        if self.items.is_some() {
            Some(self)
        } else {
            None
        }
    }

    fn recovered_inputs(&self) -> &[(ObjectId, WireForm)] {
        &self.inputs
    }

    fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
        false
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn can_leave(&self) -> bool {
        true
    }

    fn export(&self, encoder: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        let attempt = self.first_attempt.wrapping_add(self.head.attempts());
        let mut run = match self.recipe.export(attempt, &self.inputs, encoder) {
            Ok(run) => run,
            Err(error) => return Some(Err(error)),
        };
        run.id = self.head.id;
        if let Some(call) = &self.recipe.call
            && let Some(host) = encoder.receiver()
        {
            call.on_send(self.lineage.upgrade().as_deref(), host, &mut run);
        }
        Some(Ok(Box::new(run)))
    }

    fn settle(self: Arc<Self>, engine: &Arc<Engine>, outcomes: Vec<Result<WireForm, TaskError>>) {
        let results = outcomes.into_iter().enumerate().map(|(index, outcome)| {
            let value = outcome?;
            Ok((ObjectId::of_return(self.head.id, index as u32), value))
        });
        match results.collect::<Result<Vec<_>, TaskError>>() {
            Err(error) if error.is_exception() => {
                engine.call_back("retry_exceptions", move |engine| self.on_exception(engine, error))
            }
            Err(error) => self.fail(error),
            Ok(results) => match self.finish() {
                Some(lineage) if self.items.is_some() => {
                    lineage.on_recomputation_failed(self.original, "its stream ran again and yielded fewer items");
                }
                Some(lineage) => lineage.on_recomputed(&*self, &results),
                None => {}
            },
        }
    }
}

impl RemoteStream for Recomputation {
    fn on_sent(&self, send: SendCredit) {
        if let Some(items) = &self.items {
            items.on_sent(send);
        }
    }

    fn on_item(&self, index: u32, value: WireForm, hash: u64) {
        let Some(items) = &self.items else { return };
        if items.end_if_changed(index, hash) {
            if let Some(lineage) = self.lineage.upgrade() {
                let reason =
                    format!("its stream ran again, and its item {index} differs; yield the items in a fixed order");
                lineage.on_recomputation_failed(self.original, &reason);
            }
            return;
        }
        let item = ObjectId::of_return(self.original, index);
        let Some(all_items) = items.on_item(item, value) else { return };
        if let Some(lineage) = self.lineage.upgrade() {
            lineage.on_recomputed(self, &all_items);
        }
    }

    fn on_credit(&self, _credit: StreamCredit, _send: SendItem) {}
}
