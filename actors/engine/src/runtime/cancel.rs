//! Cancels a task and all tasks that it has submitted. The cost is proportional to their number.
//!
//! The task's calls to actors still run, because the state of an actor would otherwise depend on how far the task had come. Only a call
//! for which the task waits is cancelled, so that the task can end. Calls that a task makes after it was cancelled are not affected: they
//! clean up.
//!
//! A method on `&mut self` that has started is never interrupted: it only sees `is_cancelled`, and its children run on. A force gives
//! it some time, and then restarts its actor.
//!
//! A durable method is the exception, since an interruption undoes it. Only its own cancel reaches it, and not the end of its caller.

use std::sync::{Arc, Weak};

use actinic_actors_base::{error::KnownCause, options::RunSettings};
use actinic_actors_wire::protocol::{CancelMode, GRACE};
use actinic_gcs::TaskId;

use crate::runtime::{
    context,
    engine::Engine,
    task::{Change, Object, Task, TaskHead, TaskKind, TaskState},
    task_registry::Children,
    wait,
};

/// Cancels `task` with its direct and indirect children. A task that has not started never runs; a running one is [interrupted](wait).
/// Returns `false` if `task` had already ended.
pub fn cancel(task: &Arc<dyn Task>) -> bool {
    cancel_as(task, CancelMode::Settle)
}

/// As [`cancel`], in any mode. The children are forced if their parent is forced, and settled otherwise.
pub fn cancel_as(task: &Arc<dyn Task>, mode: CancelMode) -> bool {
    if is_spared(task, mode) {
        return true;
    }
    let was_unfinished = cancel_one(task, mode);
    cancel_below(vec![task.clone()]);
    was_unfinished
}

/// Cancels `task`, for which its caller no longer waits, unless it has started to change its actor.
pub fn on_caller_left(task: &Arc<dyn Task>) {
    let has_left = true;
    on_caller_ended(task, has_left);
}

/// Whether the end of its caller only withdraws `call`. `has_left` is `true` if the caller has left, as a web client does, and `false` if
/// the program has cancelled the caller.
fn outlasts_caller(call: &dyn Task, has_left: bool) -> bool {
    match call.change() {
        Change::None => false,
        Change::InMemory => has_left,
        Change::Durable => true,
    }
}

/// Cancels `task` because its caller has ended, unless `task` has started and outlasts that caller.
fn on_caller_ended(task: &Arc<dyn Task>, has_left: bool) {
    if !outlasts_caller(&**task, has_left) {
        if has_left {
            task.head().mark_withdrawn();
        }
        cancel(task);
    } else if task.head().withdraw() {
        task.fail(task.head().cancelled_error());
    } else {
        task.on_withdrawn();
    }
}

/// Called in any process when an attempt of `task` starts. If the task has a time limit, schedules the end of the attempt at that limit.
pub fn limit_time(engine: &Arc<Engine>, task: &Arc<dyn Task>) {
    let Some(options) = &task.head().options else { return };
    let Some(limit) = RunSettings::of(&options.labels).time_limit else { return };
    let attempt = task.head().attempts();
    let limited = Arc::downgrade(task);
    let timer = engine.call_back_after(limit, "a time limit", move |_| {
        let Some(task) = limited.upgrade() else { return };
        let head = task.head();
        let is_attempt_running = head.attempts() == attempt && head.has_begun() && head.state() != TaskState::Done;
        if !is_attempt_running {
            return;
        }
        let limit_ms = usize::try_from(limit.as_millis()).unwrap_or(usize::MAX);
        task.fail_results(KnownCause::time_limit(&format!("task `{}`", head.name()), limit_ms));
        cancel_as(&task, CancelMode::Force);
    });
    task.head().keep_time_limit(timer);
}

/// Cancels the direct and indirect children of these tasks.
fn cancel_below(mut parents: Vec<Arc<dyn Task>>) {
    while let Some(parent) = parents.pop() {
        let head = parent.head();
        let may_wait = head.state() != TaskState::Done;
        let children = head.children_or_default();
        let parent_cancel = ParentCancel { may_wait, is_forced: head.is_forced(), has_left: head.is_withdrawn() };
        cancel_children(children, head.id, parent_cancel, &mut parents);
        // The parent is interrupted after its children are cancelled. Otherwise its wait would end first, and the awaited call would not be
        // cancelled.
        if may_wait && let Some(engine) = context::engine_of(head) {
            wait::interrupt(&engine, || [head.id]);
        }
    }
}

/// Cancels the children of a task that has ended.
pub fn cancel_children_of_ended(children: &Children, parent: TaskId) {
    cancel_children_as(children, parent, CancelMode::Settle);
}

/// As [`cancel_children_of_ended`], in the mode of the parent's cancel.
pub fn cancel_children_as(children: &Children, parent: TaskId, mode: CancelMode) {
    let mut cancelled = Vec::new();
    let parent_cancel = ParentCancel { may_wait: false, is_forced: mode == CancelMode::Force, has_left: false };
    cancel_children(children, parent, parent_cancel, &mut cancelled);
    cancel_below(cancelled);
}

/// The circumstances of a parent's cancel, which decide how its children are cancelled.
#[derive(Clone, Copy)]
struct ParentCancel {
    /// Whether the parent may be waiting for one of its calls.
    may_wait: bool,
    is_forced: bool,
    /// Whether the cancel comes from a caller that has left.
    has_left: bool,
}

/// Cancels `children`, and adds the cancelled ones to `cancelled`.
fn cancel_children(
    children: &Children,
    parent: TaskId,
    parent_cancel: ParentCancel,
    cancelled: &mut Vec<Arc<dyn Task>>,
) {
    let ParentCancel { may_wait, is_forced, has_left } = parent_cancel;
    for child in children.of(parent) {
        let mode = if child.head().kind() == TaskKind::Function {
            if is_forced {
                CancelMode::Force
            } else {
                CancelMode::Settle
            }
        } else {
            let is_awaited = may_wait && child.is_awaited();
            if !is_awaited {
                continue;
            }
            if outlasts_caller(&*child, has_left) {
                on_caller_ended(&child, has_left);
                continue;
            }
            if is_spared(&child, CancelMode::Interrupt) {
                continue;
            }
            CancelMode::Interrupt
        };
        if has_left {
            child.head().mark_withdrawn();
        }
        cancel_one(&child, mode);
        cancelled.push(child);
    }
}

/// Called when this thread has registered with `objects` and is about to wait. Cancels the calls that produce these objects, if their
/// parent is a cancelled task on this thread. Calls that the parent has made after it was cancelled are not affected.
pub fn on_wait(objects: &[Arc<dyn Object>]) {
    // The calls are linked first, so that either a cancel finds a call among the children, or this thread sees the cancel.
    for call in objects.iter().filter_map(|object| object.clone().producer()) {
        if let Some(actor) = call.unlinked_caller() {
            actor.into_cell().link_to_parent(&call);
        }
    }
    if !context::runs_cancelled(|_| true) {
        return;
    }
    for call in objects.iter().filter_map(|object| object.clone().producer()) {
        let head = call.head();
        let is_ordinary_call = head.kind() != TaskKind::Function && !head.is_cleanup();
        if is_ordinary_call && context::runs_cancelled(|task| task == head.parent) {
            let has_left = context::current_task().is_some_and(|task| task.head().is_withdrawn());
            on_caller_ended(&call, has_left);
        }
    }
}

/// If `call` is changing an actor of this process, asks it to end, and returns `true`.
fn is_spared(call: &Arc<dyn Task>, mode: CancelMode) -> bool {
    let head = call.head();
    if call.change() != Change::InMemory || call.local_actor().is_none() || head.state() == TaskState::Done {
        return false;
    }
    let has_ended = head.end_unstarted();
    if has_ended {
        call.fail(head.cancelled_error());
        return true;
    }
    if mode == CancelMode::Force {
        force(call);
    }
    head.ask_to_end();
    true
}

/// Makes `Cancelled` the result of `task`, and deals with its code if that does not end in time.
fn force(task: &Arc<dyn Task>) {
    let head = task.head();
    if head.is_forced() {
        return;
    }
    head.mark_forced();
    head.overrule();
    let Some(engine) = context::engine_of(head).filter(|_| head.has_begun()) else { return };
    match head.kind() {
        TaskKind::Function if engine.config.cluster.is_none() => {
            let has_lent_permit = false;
            lend_cpu_while_stuck(&engine, Arc::downgrade(task), has_lent_permit);
        }
        TaskKind::Method(_) if task.local_actor().is_some() => restart_actor_if_stuck(&engine, Arc::downgrade(task)),
        _ => {}
    }
}

/// Restarts the actor of a call that still runs after the grace time. An actor without restarts ends.
fn restart_actor_if_stuck(engine: &Arc<Engine>, call: Weak<dyn Task>) {
    engine.call_back_after(GRACE, "the end of a stuck call", move |engine| {
        let Some(call) = call.upgrade() else { return };
        let Some(actor) = call.local_actor() else { return };
        let head = call.head();
        if head.state() == TaskState::Done || !actor.running_calls().contains(&head.id) {
            return;
        }
        actor.crash(format!("`{}` did not end after a forced cancel", head.name()));
        call.fail_results(head.cancelled_error());
        cancel_one(&call, CancelMode::Force);
        cancel_below(vec![call.clone()]);
        if let Some(cluster) = engine.managing_worker(actor.id()) {
            cluster.end_if_stuck(&actor);
        }
    });
}

fn cancel_one(task: &Arc<dyn Task>, mode: CancelMode) -> bool {
    let head = task.head();
    match mode {
        CancelMode::Force => force(task),
        CancelMode::Settle if head.kind() == TaskKind::Function => head.overrule(),
        CancelMode::Settle | CancelMode::Interrupt => {}
    }
    let is_done = head.state() == TaskState::Done;
    if !is_done {
        if head.cancel_before_start() {
            task.fail(head.cancelled_error());
            leave_queue(head);
        } else if !head.is_kept_here() && head.is_overruled() {
            // The results fail at once, since a worker answers only when the task's code has ended.
            task.fail_results(head.cancelled_error());
        }
    }
    // The task is nudged even if it is done, since it may have left children in another process.
    task.clone().nudge();
    !is_done
}

/// Lends the CPU of a stuck task to other tasks. An embedded runtime has no process to kill, so the stuck task keeps its thread.
fn lend_cpu_while_stuck(engine: &Arc<Engine>, task: Weak<dyn Task>, has_lent_permit: bool) {
    engine.call_back_after(GRACE, "the CPU of a stuck task", move |engine| {
        let stuck =
            task.upgrade().filter(|task| matches!(task.head().state(), TaskState::Running | TaskState::Notified));
        let Some(stuck) = stuck else {
            if has_lent_permit {
                // The task is no longer stuck, so the lent permit is taken back.
                engine.run_queue.force_permit();
            }
            return;
        };
        let grant = stuck.head().grant();
        drop(stuck);
        if let Some(grant) = grant {
            engine.scheduler.blocked(grant.id);
            return;
        }
        if !has_lent_permit {
            engine.put_permit();
        }
        let has_lent_permit = true;
        lend_cpu_while_stuck(engine, task, has_lent_permit);
    });
}

/// Reports a cancelled task to its queue. A queue keeps the memory of such a task until the queue is searched for cancelled tasks.
fn leave_queue(head: &TaskHead) {
    let needs_grant = head.options.as_ref().is_some_and(|options| !options.is_plain());
    // Without a runtime there are no queues.
    let _ = context::with_thread(|thread| match head.kind() {
        TaskKind::Function if needs_grant => thread.engine().scheduler.cancelled(),
        // The shared queue counts a cancelled task like one that a waiting thread has run.
        TaskKind::Function => thread.count_helped(),
        TaskKind::Creation(_) | TaskKind::Method(_) => {}
    });
}
