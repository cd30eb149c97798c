//! Runs the task of a function, and retries it after a failure.

use std::sync::Arc;

use actinic_actors::{
    core_worker::CoreWorker,
    error::TaskError,
    panics::{self, Panic},
    protocol::RunTask,
    runtime::{
        actor::inflight::{End, Inflight},
        blocking, cancel, context,
        engine::Engine,
        observer::Ending,
        run_queue::Turn,
        shutdown,
        task::{Object, RemoteStream, Task, TaskEncoder, TaskHead},
        WireForm,
    },
};

use super::{surroundings, FunctionEntry};
use crate::{
    runtime::group,
    task::arg::ArgSet,
    task::output::{AnyOutput, Output},
    task::task_cell::{
        args::AnyArgs,
        common_task_methods, errors,
        life::{let_go_of_future, pass_on_cancel, AnyCell},
        AnyFuture, Body, TaskCell,
    },
};

pub(super) type FunctionCell<A, O> = TaskCell<&'static FunctionEntry, A, O>;

impl<A: ArgSet, O: Output> AnyCell for FunctionCell<A, O> {
    fn args(&self) -> &dyn AnyArgs {
        &self.args
    }

    fn output(&self) -> &dyn AnyOutput {
        &self.out
    }

    fn objects(self: Arc<Self>) -> Vec<Arc<dyn Object>> {
        O::objects(&self)
    }
}

impl<A: ArgSet, O: Output> Task for FunctionCell<A, O> {
    common_task_methods!();

    fn execute(self: Arc<Self>, engine: &Arc<Engine>) {
        execute(self.kind, self, engine);
    }

    fn help(self: Arc<Self>, engine: &Arc<Engine>) -> bool {
        help(self, engine)
    }

    fn is_abandoned(&self) -> bool {
        self.out.is_over()
    }

    fn is_async(&self) -> bool {
        self.kind.is_async
    }

    fn can_leave(&self) -> bool {
        can_leave(self)
    }

    fn export(&self, exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        <dyn AnyCell>::to_wire(self, (self.kind.id)(), None, exporter)
    }

    fn settle(self: Arc<Self>, engine: &Arc<Engine>, outcomes: Vec<Result<WireForm, TaskError>>) {
        settle(self, engine, outcomes);
    }

    fn nudge(self: Arc<Self>) {
        let task: Arc<dyn Task> = self;
        pass_on_cancel(&task);
    }
}

/// How far the code of a task has come when its function returns.
enum Ran {
    Ended(Result<(), TaskError>),
    Pending(AnyFuture),
}

/// The future of an `async` task that has begun.
#[inline]
fn running_future(head: &TaskHead) -> Option<Arc<Inflight>> {
    if !head.is_inflight() {
        return None;
    }
    head.future()?.lock().clone()
}

fn execute(function: &FunctionEntry, cell: Arc<dyn AnyCell>, engine: &Arc<Engine>) {
    let head = cell.head();
    if let Some(inflight) = running_future(head) {
        inflight.poll_claimed();
        return;
    }
    let may_lack_arguments = head.dependencies().is_some() && engine.config.cluster.is_some();
    if may_lack_arguments {
        let is_fetched = fetch_arguments(cell.clone(), engine);
        if !is_fetched {
            cell.release_args();
            cell.end_without_retry(engine, head.cancelled_error());
            return;
        }
    }
    // A parent that runs beside this task may return the task's reference meanwhile.
    // If the owner is then lost, the process that takes over the object needs the call.
    let may_be_returned = head.call_hash().is_some() && head.grant().is_some();
    let keeps_args = may_retry(head, None) || may_be_returned;
    let params = match cell.params(keeps_args) {
        Some(Ok(params)) => params,
        // The task is not retried, since another attempt would have the same arguments.
        Some(Err(error)) => {
            cell.end_without_retry(engine, error);
            return;
        }
        None => return,
    };
    let task: Arc<dyn Task> = cell.clone();
    if head.options.is_some() {
        cancel::limit_time(engine, &task);
    }
    engine.observer.on_start(head);
    context::begin_task(task, head.grant().map(|grant| grant.gpus.clone()));
    let ran = panics::catch(|| {
        let body = cell.observed(|| (function.run)(params));
        match body {
            Body::Now(given) => Ran::Ended(cell.fill(engine, given)),
            Body::Later(future) => Ran::Pending(future),
            Body::Deferred(_) => Ran::Ended(Err(errors::dropped_reply(head))),
        }
    });
    match ran {
        Ok(Ran::Ended(filled)) => {
            end(&cell, engine, filled);
            context::end_task();
        }
        Ok(Ran::Pending(future)) => start_future(&cell, engine, future),
        Err(panic) => {
            if !head.shares_args() {
                // The arguments may still be in their slot: an injected panic comes before the user's code takes them.
                cell.release_args();
            }
            context::end_task();
            end(&cell, engine, Err(cell.panicked(panic)));
        }
    }
}

/// Moves the current frame into the running future of this task, and polls it for the first time.
fn start_future(cell: &Arc<dyn AnyCell>, engine: &Arc<Engine>, future: AnyFuture) {
    let Some(frame) = context::pop_frame() else { return };
    let future = {
        let cell = cell.clone();
        let engine = engine.clone();
        Box::pin(async move {
            let filled = cell.fill_later(&engine, future).await;
            end(&cell, &engine, filled);
        })
    };
    let on_end = {
        let cell = cell.clone();
        let engine = engine.clone();
        Box::new(move |how: End| match how {
            End::Completed => {}
            End::Panicked(panic) => end(&cell, &engine, Err(cell.panicked(panic))),
            End::Cancelled | End::Abandoned(_) => end(&cell, &engine, Err(cell.head().cancelled_error())),
        })
    };
    let inflight = Inflight::new(engine.clone(), frame, future, on_end, None);
    cell.head().keep_future(inflight.clone());
    inflight.poll_claimed();
}

/// Whether the task may run again after `error`. With an error, the check runs the user's `retry_exceptions`.
fn may_retry(head: &TaskHead, error: Option<&TaskError>) -> bool {
    head.options.as_ref().is_some_and(|options| options.retries(head.retries(), error))
}

/// Ends the task, or runs it again.
fn end(cell: &Arc<dyn AnyCell>, engine: &Arc<Engine>, result: Result<(), TaskError>) {
    let Err(error) = result else {
        cell.succeed(engine);
        return;
    };
    let head = cell.head();
    let_go_of_future(head);
    group::remove_of_failed(engine, head.id);
    let wants_retry = || !cell.is_abandoned() && may_retry(head, Some(&error));
    let runs_again = engine.after_attempt(head, || panics::catch(wants_retry));
    let error = match runs_again {
        Ok(true) if head.is_cancelled() => head.cancelled_error(),
        Ok(true) if !engine.is_down() => {
            tracing::debug!(task = head.name(), %error, "a task runs again");
            engine.observer.on_end(head, Ending::Retried(&error));
            engine.retry(cell.clone());
            return;
        }
        Ok(_) => shutdown::after_run(head, engine, error),
        Err(panic) => {
            let message = format!("`retry_exceptions` panicked: {}; it was given the error: {error}", panic.message);
            cell.panicked(Panic { message, ..panic })
        }
    };
    cell.end_without_retry(engine, error);
}

/// A task that failed in another process. A worker thread decides whether it runs again.
struct Failed {
    cell: Arc<dyn AnyCell>,
    error: TaskError,
}

impl Turn for Failed {
    fn run(self: Arc<Self>, engine: &Arc<Engine>) {
        end(&self.cell, engine, Err(self.error.clone()));
    }
}

fn settle(cell: Arc<dyn AnyCell>, engine: &Arc<Engine>, outcomes: Vec<Result<WireForm, TaskError>>) {
    match cell.fill_received(outcomes) {
        // A worker thread decides on the retry: this thread receives messages of other processes, and `retry_exceptions` may be slow.
        Err(error) if may_retry(cell.head(), None) => engine.run_queue.push_turn(Arc::new(Failed { cell, error })),
        filled => end(&cell, engine, filled),
    }
}

fn can_leave(task: &dyn Task) -> bool {
    let is_local_stream = task.stream().is_some_and(|stream| stream.is_local());
    if !is_local_stream {
        return true;
    }
    // Even a local stream leaves if its demand is not the default, since only a lease can meet such a demand.
    task.head().options.as_ref().is_some_and(|options| !options.is_plain())
}

fn help(cell: Arc<dyn Task>, engine: &Arc<Engine>) -> bool {
    let head = cell.head();
    // A stream that ran on this thread would fill its queue before the caller could read the first item.
    if head.is_suspect() || cell.stream().is_some() {
        return false;
    }
    // The driver of a cluster runs no tasks itself, so a task that kills its process cannot end the driver.
    if engine.config.cluster.as_ref().is_some_and(|cluster| cluster.is_driver()) {
        return false;
    }
    let is_on_cluster = engine.config.cluster.is_some();
    // If this task crashed here, it would end its parent too, and the parent's retry would run this task again.
    if is_on_cluster && (forbids_retries(head) || is_within_retry()) {
        // Recursion without retries is an exception: it repeats nothing, and would otherwise need a process for each waiting call.
        let is_recursion = surroundings(head).runs_once && is_within_unretried_call_of(head);
        if !is_recursion {
            return false;
        }
        return blocking::help_here(engine, cell);
    }
    if is_on_cluster && CoreWorker::of(engine).is_some_and(|core| needs_lease(&core, head)) {
        return false;
    }
    let needs_no_grant = match &head.options {
        // `needs_nothing` matters only on a cluster, since an embedded runtime starts such a task at once.
        Some(options) => options.is_plain() || (is_on_cluster && options.needs_nothing()),
        None => true,
    };
    if needs_no_grant {
        return blocking::help_here(engine, cell);
    }
    if cell.is_async() {
        return false;
    }
    blocking::help_with_grant(engine, cell)
}

fn forbids_retries(head: &TaskHead) -> bool {
    head.options.as_ref().is_some_and(|options| options.max_retries == Some(0))
}

/// Whether the task of this thread is a call of the same function as `child`, and runs only once.
fn is_within_unretried_call_of(child: &TaskHead) -> bool {
    let Some(parent) = context::current_task() else { return false };
    parent.head().function() == child.function() && surroundings(parent.head()).runs_once
}

/// Whether the task of this thread has had an earlier attempt.
fn is_within_retry() -> bool {
    context::current_task().is_some_and(|parent| parent.head().attempts() > 0)
}

/// If a task or actor has no CPU, its children need a lease. Otherwise they would exceed the node's CPUs and the share of their job.
fn needs_lease(core: &CoreWorker, child: &TaskHead) -> bool {
    if core.idle.hosts_actors() {
        return !matches!(context::cpu(), context::Cpu::Permit);
    }
    if core.idle.has_cpu() {
        return false;
    }
    let needs_nothing = child.options.as_ref().is_some_and(|options| options.needs_nothing());
    !needs_nothing
}

/// Waits until the large arguments of a task that runs at its owner are on this machine. Recovering a lost argument can take any time.
/// Returns `false` if the task is cancelled meanwhile.
fn fetch_arguments(task: Arc<dyn Task>, engine: &Arc<Engine>) -> bool {
    let mut fetches: Vec<Arc<dyn Object>> = Vec::new();
    task.each_dependency(&mut |object| {
        if let Some(remote) = object.remote() {
            fetches.push(remote.fetch());
        }
    });
    // The wait runs in the task's frame, so that a cancel of the task ends it. Other errors show when the task reads its arguments.
    context::begin_task(task.clone(), None);
    let _ = blocking::wait_all(engine, &fetches, None);
    context::end_task();
    !task.head().is_cancelled()
}
