//! Starts a task when the last of its arguments is ready. A function fails as soon as one of its arguments has failed.
//!
//! A counter has one unit for each missing argument. The submission adds another unit, so that the task cannot start while it is still
//! being registered.

use std::sync::{
    atomic::{AtomicU32, Ordering},
    Arc,
};

use actinic_actors_base::error::TaskError;

use crate::runtime::{
    context,
    engine::Engine,
    slot::{Dependent, Waiter},
    task::{Task, TaskKind},
};

/// The number of missing arguments of a task, plus one until its submission is complete.
pub struct MissingArgs(AtomicU32);

impl Default for MissingArgs {
    fn default() -> Self {
        Self(AtomicU32::new(1))
    }
}

impl MissingArgs {
    pub fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that an argument is ready, or that the submission is complete. Returns `true` if nothing is missing any more.
    #[must_use]
    pub fn one_ready(&self) -> bool {
        self.0.fetch_sub(1, Ordering::AcqRel) == 1
    }
}

/// The link from the arguments of a task to that task. All missing arguments share one edge.
struct Edge {
    missing: MissingArgs,
    task: Arc<dyn Task>,
    engine: Arc<Engine>,
}

impl Edge {
    /// Fails a function because one argument has failed, without waiting for the other arguments. If no other argument is missing, the
    /// task becomes ready as usual. A task from another process does not fail here, since its owner may recover the argument.
    fn fail_early(&self, error: TaskError) {
        let head = self.task.head();
        let lacks_other_args = self.missing.0.load(Ordering::Acquire) > 1;
        let may_fail = lacks_other_args && head.kind() == TaskKind::Function && !head.is_kept_here();
        if !may_fail {
            return;
        }
        if head.end_unstarted() {
            self.task.fail(error);
        }
    }
}

impl Dependent for Edge {
    fn dependency_failed(self: Arc<Self>, error: TaskError) {
        self.fail_early(error);
        self.dependency_ready();
    }

    fn dependency_ready(self: Arc<Self>) {
        if self.missing.one_ready() {
            // The LIFO slot of this thread keeps a chain of tasks on one worker thread.
            let thread = context::running_state().ok().filter(|thread| Arc::ptr_eq(thread.engine(), &self.engine));
            self.engine.ready(self.task.clone(), thread.as_deref());
        }
    }
}

/// Registers `task` with each missing argument. Returns `true` if none is missing.
#[must_use]
pub fn arm(engine: &Arc<Engine>, task: &Arc<dyn Task>) -> bool {
    if task.head().dependencies().is_none() {
        return true;
    }
    let edge = Arc::new(Edge { missing: MissingArgs::default(), task: task.clone(), engine: engine.clone() });
    let mut failure = None;
    task.each_dependency(&mut |object| {
        if !object.is_ready() {
            edge.missing.add_one();
            let is_registered = object.register(Waiter::Dependent(edge.clone())).is_some();
            if is_registered {
                return;
            }
            // The argument has become ready meanwhile. Its unit is never the last one, since the submission still has its own.
            let _ = edge.missing.one_ready();
        }
        if failure.is_none() {
            failure = object.error();
        }
    });
    if let Some(error) = failure {
        edge.fail_early(error);
    }
    edge.missing.one_ready()
}
