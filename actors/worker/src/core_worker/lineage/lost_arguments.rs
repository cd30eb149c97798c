//! Keeps a task away from workers while one of its arguments is lost.
//!
//! At a worker, the task would hold the resources of its lease. The task that recomputes the argument may need exactly those resources.
//!
//! This covers only arguments that have the same owner as the task. For other arguments, the owner cannot tell that all copies are lost.

use std::sync::{
    atomic::{AtomicUsize, Ordering},
    Arc,
};

use actinic_actors_base::error::TaskError;
use actinic_actors_engine::runtime::{task::Task, WireForm};
use actinic_actors_wire::protocol::Locator;
use actinic_gcs::ObjectId;
use parking_lot::Mutex;

use super::{Lineage, State};
use crate::core_worker::user_code::RunsUserCode;

/// A task that waits for its arguments again. It can be cancelled meanwhile.
struct Recovering {
    task: Arc<dyn Task>,
    missing: AtomicUsize,
    error: Mutex<Option<TaskError>>,
}

impl Lineage {
    /// The task's arguments that this process owns and that have no copy.
    pub(in crate::core_worker) fn lost_arguments(&self, task: &dyn Task) -> Vec<Locator> {
        let mut lost = Vec::new();
        if !self.has_had_loss.load(Ordering::Acquire) {
            return lost;
        }
        let mut add_if_lost = |form: &WireForm| {
            if let WireForm::Remote(remote) = form {
                let locator = remote.locator();
                let is_lost = locator.owner == self.link.me() && self.values.objects.is_lost(locator.stored);
                if is_lost {
                    lost.push(locator.clone());
                }
            }
        };
        task.each_dependency(&mut |object| {
            if let Some(remote) = &object.remote() {
                add_if_lost(&remote.latest());
            }
        });
        for (_, input) in task.recovered_inputs() {
            add_if_lost(input);
        }
        lost
    }

    /// Recovers the lost arguments of a claimed task. Then the task is submitted again, or fails.
    pub(in crate::core_worker) fn submit_after_recovery(self: &Arc<Self>, task: Arc<dyn Task>, lost: &[Locator]) {
        let has_lost_recovered_input = task.recovered_inputs().iter().any(|(input, _)| contains_object(lost, *input));
        if has_lost_recovered_input {
            // Another run replaces this one. Until then, this task keeps the inputs that still exist.
            let was_unfinished = task.head().finish();
            if was_unfinished {
                self.with_lineage(|State { core, results, .. }, finder, effects| {
                    let first_run = super::first_run_of(&*task);
                    core.on_inputs_lost(first_run, &|object| finder.find(results, object), effects);
                });
            }
            return;
        }
        if !task.head().wait_again() {
            task.fail(task.head().cancelled_error());
            return;
        }
        let recovering = Arc::new(Recovering { task, missing: AtomicUsize::new(lost.len()), error: Mutex::new(None) });
        for locator in lost {
            let lineage = self.clone();
            let recovering = recovering.clone();
            let then = move |recovered: Result<Option<WireForm>, TaskError>| {
                if let Err(error) = recovered {
                    recovering.error.lock().get_or_insert(error);
                }
                let was_last = recovering.missing.fetch_sub(1, Ordering::AcqRel) == 1;
                if was_last {
                    lineage.run_user_code(move |lineage| lineage.on_arguments_recovered(&recovering));
                }
            };
            self.recover(locator, None, Box::new(then));
        }
    }

    fn on_arguments_recovered(&self, recovering: &Recovering) {
        let task = &recovering.task;
        let error = recovering.error.lock().take();
        let engine = self.link.engine();
        if !task.head().mark_queued() {
            return;
        }
        if !task.head().claim() {
            return;
        }
        if let Some(error) = error {
            task.fail(error);
            return;
        }
        let Some(engine) = engine else {
            task.fail(super::disconnected());
            return;
        };
        let is_queued_again = task.head().put_back();
        if is_queued_again {
            engine.enqueue(task.clone(), None);
        } else {
            task.fail(task.head().cancelled_error());
        }
    }
}

fn contains_object(locators: &[Locator], object: ObjectId) -> bool {
    locators.iter().any(|locator| locator.object == object)
}
