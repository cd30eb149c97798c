//! Keeps a task away from workers while one of its arguments is lost.
//!
//! At a worker, the task would hold the resources of its lease. The task that computes the argument again may need just these.
//!
//! This covers arguments that the task's owner owns, too. For the others, it cannot tell that all copies are lost.

use std::sync::{
    atomic::{AtomicUsize, Ordering},
    Arc,
};

use actinic_actors_base::error::TaskError;
use actinic_actors_engine::runtime::{task::Task, WireForm};
use actinic_actors_wire::protocol::Locator;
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
    /// The arguments of a task that this process owns, and that have no copy.
    pub(in crate::core_worker) fn lost_arguments(&self, task: &dyn Task) -> Vec<Locator> {
        let mut lost = Vec::new();
        if !self.has_had_loss.load(Ordering::Acquire) {
            return lost;
        }
        let mut check = |form: &WireForm| {
            if let WireForm::Remote(remote) = form {
                let locator = remote.locator();
                let is_lost = locator.owner == self.link.me() && self.values.objects.is_lost(locator.stored);
                lost.extend(is_lost.then(|| locator.clone()));
            }
        };
        task.each_dependency(&mut |object| {
            if let Some(remote) = &object.remote() {
                check(&remote.latest());
            }
        });
        for (_, input) in task.recovered_inputs() {
            check(input);
        }
        lost
    }

    /// Recovers the lost arguments of a claimed task. Then the task is submitted again, or fails.
    pub(in crate::core_worker) fn submit_after_recovery(self: &Arc<Self>, task: Arc<dyn Task>, lost: &[Locator]) {
        if task.recovered_inputs().iter().any(|(input, _)| lost.iter().any(|lost| lost.object == *input)) {
            // Another run replaces this one. Until then, it keeps the inputs that still exist.
            if task.head().finish() {
                self.with_lineage(|State { core, results, .. }, finder, effects| {
                    core.on_inputs_lost(super::first_run_of(&*task), &|object| finder.find(results, object), effects);
                });
            }
            return;
        }
        if !task.head().wait_again() {
            return task.fail(task.head().cancelled_error());
        }
        let recovering = Arc::new(Recovering { task, missing: AtomicUsize::new(lost.len()), error: Mutex::new(None) });
        for locator in lost {
            let lineage = self.clone();
            let recovering = recovering.clone();
            let then = move |recovered: Result<Option<WireForm>, TaskError>| {
                if let Err(error) = recovered {
                    recovering.error.lock().get_or_insert(error);
                }
                if recovering.missing.fetch_sub(1, Ordering::AcqRel) == 1 {
                    lineage.run_user_code(move |lineage| lineage.on_arguments_recovered(&recovering));
                }
            };
            self.recover(locator, None, Box::new(then));
        }
    }

    fn on_arguments_recovered(&self, recovering: &Recovering) {
        let task = &recovering.task;
        let error = recovering.error.lock().take();
        match (error, self.link.engine()) {
            _ if !(task.head().mark_queued() && task.head().claim()) => {}
            (Some(error), _) => task.fail(error),
            (None, None) => task.fail(super::disconnected()),
            (None, Some(engine)) if task.head().put_back() => engine.enqueue(task.clone(), None),
            (None, Some(_)) => task.fail(task.head().cancelled_error()),
        }
    }
}
