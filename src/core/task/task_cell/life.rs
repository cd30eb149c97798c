//! What happens to every call, of a function or a method: its parameters are read, its code runs, and it gets its results.

use std::{
    future::{poll_fn, Future},
    pin::pin,
    sync::Arc,
    task::Poll,
};

use actinic_actors::{
    core_worker::CoreWorker,
    error::{TaskError, TaskErrorKind},
    options::TaskOptions,
    panics::{self, Panic},
    protocol::{Payload, RunTask},
    runtime::{
        context,
        engine::Engine,
        observer::{self, Ending},
        received::ReceivedArgs,
        task::{FunctionName, Object, RunMark, Task, TaskEncoder, TaskHead, TaskKind, TaskState},
        WireForm,
    },
};
use actinic_gcs::{FunctionId, TaskId};

use super::{
    args::{AnyArgs, Params},
    errors, AnyFuture, AnyValue, Body, Given,
};
use crate::{
    runtime::group,
    task::{
        fairness, function,
        output::AnyOutput,
        trace::{self, has_subscriber},
    },
};
use tracing::{Instrument, Span};

/// A [`TaskCell`](super::TaskCell) of any type.
pub(crate) trait AnyCell: Task {
    fn args(&self) -> &dyn AnyArgs;
    fn output(&self) -> &dyn AnyOutput;
    /// The results as objects.
    fn objects(self: Arc<Self>) -> Vec<Arc<dyn Object>>;
    /// Called when the call ends with this error.
    fn on_error(&self, _error: &TaskError) {}
    /// Called when the call is ended from outside, possibly before its arguments are ready.
    fn on_aborted(&self) {}
}

/// The head for a call from another process.
pub(crate) fn imported_head(
    run: &RunTask,
    name: FunctionName,
    kind: TaskKind,
    options: Option<TaskOptions>,
) -> TaskHead {
    TaskHead::new(run.id, run.parent, name, kind, None, options.map(Arc::new))
}

impl dyn AnyCell {
    /// Finishes setting up a new call of this process. If `may_have_refs` is false, all its arguments are values.
    /// `may_leave` tells whether it can run in another process.
    #[inline]
    pub(crate) fn on_created(&self, may_have_refs: bool, may_leave: bool) {
        let own_key = self.head().options.as_ref().and_then(|options| options.fairness_key.as_ref());
        let trace = trace::of_call(own_key, may_leave);
        if may_have_refs || trace.is_some() {
            self.head().set_origins(self.args().dependencies(), trace);
        }
    }

    /// Gives a call from another process its arguments.
    pub(crate) fn import(&self, run: &RunTask, args: ReceivedArgs<'_>) -> Result<(), TaskError> {
        self.args().import(args)?;
        self.on_imported(run);
        Ok(())
    }

    /// Finishes setting up a call from another process.
    pub(crate) fn on_imported(&self, run: &RunTask) {
        let head = self.head();
        let dependencies = if run.inputs.is_empty() { self.args().dependencies() } else { Some(run.inputs[..].into()) };
        head.set_origins(dependencies, run.trace.clone());
        fairness::on_key(head.fairness_key());
        if let Some(span) = trace::restored_span(run.trace.as_deref()) {
            head.set_span(span);
        }
        head.set_attempts(run.attempt);
        if run.is_additional && head.kind() != TaskKind::Function {
            head.mark_essential();
        }
    }

    /// The parameters for an attempt. With `keeps_args`, the call may run again. `None` if a shutdown has dropped the arguments.
    #[inline]
    pub(crate) fn params(&self, keeps_args: bool) -> Option<Result<Params<'_>, TaskError>> {
        let head = self.head();
        if !keeps_args && head.has_plain_args() {
            return Some(Ok(Params::InSlot(self.args())));
        }
        let resolved = self.resolved_params(keeps_args)?;
        Some(resolved.map(Params::Resolved))
    }

    /// Reads, decodes or clones the arguments, which runs user code.
    pub(crate) fn resolved_params(&self, keeps_args: bool) -> Option<Result<AnyValue, TaskError>> {
        if keeps_args {
            self.head().share_args();
        }
        match panics::catch(|| self.args().resolve(keeps_args)) {
            Ok(resolved) => resolved,
            Err(panic) => Some(Err(self.panicked(panic))),
        }
    }

    /// Runs user code with its injected faults and its span.
    #[inline(always)]
    pub(crate) fn observed(&self, body: impl FnOnce() -> Body<AnyValue>) -> Body<AnyValue> {
        #[cfg(feature = "chaos")]
        let body = || crate::task::faults::around_body(self.head().function(), self.is_async(), body);
        #[cfg(feature = "opentelemetry")]
        let body = || crate::task::spans::around_body(self.head(), self.traced_context(), body);
        let span = self.take_span_of_caller().map(Span::entered);
        let body = body();
        match span {
            Some(span) => continued_in(span.exit(), body),
            None => body,
        }
    }

    /// The context of the call, if it is part of a trace of OpenTelemetry.
    #[cfg(feature = "opentelemetry")]
    #[inline]
    fn traced_context(&self) -> Option<&actinic_actors::protocol::TraceContext> {
        self.head().trace_context().filter(|context| context.parent.is_some())
    }

    /// As `observed`, for an `async` method.
    pub(crate) fn observed_later(&self, future: AnyFuture) -> AnyFuture {
        #[cfg(feature = "chaos")]
        let future = {
            use crate::chaos::inject::{CallFaults, CallKind};
            CallFaults::of(self.head().function(), CallKind::Task).around(future)
        };
        #[cfg(feature = "opentelemetry")]
        let future = crate::task::spans::around_future(self.head(), self.traced_context(), future);
        match self.take_span_of_caller() {
            Some(span) => Box::pin(future.instrument(span)),
            None => future,
        }
    }

    /// Lets the code of a new call run in the current `tracing` span.
    #[inline]
    pub(crate) fn keep_span(&self) {
        if !has_subscriber() {
            return;
        }
        let span = Span::current();
        if !span.is_disabled() {
            self.head().set_span(span);
        }
    }

    #[inline]
    fn take_span_of_caller(&self) -> Option<Span> {
        if has_subscriber() {
            self.head().take_span()
        } else {
            None
        }
    }

    /// Stores the result of user code. Storing it runs further user code. After an error, the results are still empty.
    #[inline]
    pub(crate) fn fill(&self, engine: &Arc<Engine>, given: Given<AnyValue>) -> Result<(), TaskError> {
        let head = self.head();
        match given {
            Ok(_) if head.is_overruled() => Err(head.cancelled_error()),
            Ok(value) => self.output().store(engine, head.id, value),
            Err(error) => Err(errors::failed(head, engine, error)),
        }
    }

    /// Awaits user code and stores its result. When this returns, the user's future or iterator has been dropped.
    pub(crate) async fn fill_later(&self, engine: &Arc<Engine>, future: AnyFuture) -> Result<(), TaskError> {
        let Some(stream) = self.output().as_stream() else { return self.fill(engine, future.await) };
        let head = self.head();
        // A method is awaited before the check below. It runs even if its stream is dropped, since it may change the state of its actor.
        let future = match head.kind() {
            TaskKind::Function => future,
            _ => {
                let given = future.await;
                Box::pin(std::future::ready(given))
            }
        };
        let mut filled = pin!(async {
            match future.await {
                Ok(source) if !head.is_overruled() => stream.store_items(engine, head.id, source).await,
                given => self.fill(engine, given),
            }
        });
        let until_over = poll_fn(|cx| {
            // Once the stream is over, the task ends here. Otherwise it would stay until its `await` returns, perhaps for ever.
            if stream.poll_over(cx).is_ready() {
                group::remove_of_interrupted(engine);
                return Poll::Ready(Ok(()));
            }
            filled.as_mut().poll(cx)
        });
        until_over.await
    }

    /// Stores the outcomes that another process has sent.
    pub(crate) fn fill_received(&self, outcomes: Vec<Result<WireForm, TaskError>>) -> Result<(), TaskError> {
        self.head().set_run_mark(RunMark::Elsewhere);
        let results = outcomes.into_iter().collect::<Result<_, _>>()?;
        self.output().store_encoded(results)
    }

    /// Ends a call that has its results.
    #[inline]
    pub(crate) fn succeed(&self, engine: &Engine) {
        let head = self.head();
        let_go_of_future(head);
        engine.observer.on_end(head, Ending::Finished);
        self.close(head, engine);
    }

    /// Ends a running call with `error`, whatever its options say.
    pub(crate) fn end_without_retry(&self, engine: &Engine, error: TaskError) {
        let head = self.head();
        engine.observer.on_end(head, Ending::Failed(&error));
        self.on_error(&error);
        let_go_of_future(head);
        self.store_error(error);
        self.close(head, engine);
    }

    #[inline]
    fn close(&self, head: &TaskHead, engine: &Engine) {
        self.output().close();
        head.finish();
        if head.shares_args() && !head.keeps_args() {
            // The arguments may contain references, and the referenced objects would otherwise live as long as the result.
            self.args().clear();
        }
        if head.options.is_some() {
            engine.task_done(head);
        }
    }

    /// See [`Task::fail`].
    pub(crate) fn abort(&self, error: TaskError) {
        let head = self.head();
        let error = errors::after_earlier_attempts(head, error);
        observer::on_failed(head, &error);
        self.on_error(&error);
        self.store_error(error);
        head.finish();
        // If the call was about to run again, this future belongs to an earlier attempt.
        if let Some(inflight) = head.take_future() {
            inflight.discard_after_shutdown();
        }
        self.on_aborted();
        self.args().clear();
    }

    /// See [`Task::fail_results`].
    pub(crate) fn store_error(&self, error: TaskError) {
        // `ActorDied` is expected for an essential call: it is the answer to a stop, and a timer's call may outlast its actor.
        let head = self.head();
        let is_expected = head.is_essential() && matches!(error.kind(), TaskErrorKind::ActorDied { .. });
        if !is_expected && !head.is_kept_here() && context::engine_of(head).is_some() {
            error.mark_unread();
        }
        self.output().store_error(error);
    }

    /// The error for a panic of user code.
    pub(crate) fn panicked(&self, panic: Panic) -> TaskError {
        errors::panicked(self.head(), panic)
    }

    /// See [`Task::export`]. `caller` is the caller of a method, if that caller is not the parent of the call.
    pub(crate) fn to_wire(
        &self,
        function: FunctionId,
        caller: Option<TaskId>,
        exporter: &dyn TaskEncoder,
    ) -> Option<Result<Box<RunTask>, TaskError>> {
        let head = self.head();
        head.share_args();
        let exported = match panics::catch(|| self.args().export(exporter)) {
            Ok(exported) => exported?,
            Err(panic) => Err(self.panicked(panic)),
        };
        let args = match exported {
            Ok(args) => args,
            Err(error) => return Some(Err(error)),
        };
        let options = head.options.as_deref();
        let inputs = match head.dependencies() {
            Some(ids) => ids.iter().copied().take(RunTask::INPUTS_MAX).collect(),
            None => Vec::new(),
        };
        let surroundings = function::surroundings(head);
        let run = Box::new(RunTask {
            id: head.id,
            parent: head.parent,
            caller,
            attempt: head.attempts(),
            function,
            num_returns: options.and_then(|options| options.num_returns).unwrap_or(1) as u32,
            args,
            gpus: Vec::new(),
            has_cpu: function::hosts_children(head),
            is_additional: head.is_essential(),
            name: options.and_then(|options| options.name.clone()),
            inputs,
            trace: head.trace_context().cloned().map(Box::new),
            surroundings: (surroundings != Default::default()).then(|| Box::new(surroundings)),
            payload: Payload::new(),
        });
        Some(Ok(run))
    }
}

#[inline]
pub(crate) fn let_go_of_future(head: &TaskHead) {
    if head.is_inflight() {
        drop(head.take_future());
    }
}

/// Forwards a cancel to where the call waits or runs. Returns `false` if the call has not ended and has no future that would end it.
pub(crate) fn pass_on_cancel(task: &Arc<dyn Task>) -> bool {
    let head = task.head();
    let cluster = context::engine_of(head).and_then(|engine| CoreWorker::of(&engine));
    if let Some(cluster) = &cluster
        && !head.is_kept_here()
    {
        cluster.cancel(head);
    }
    if head.state() == TaskState::Done {
        return true;
    }
    group::cancel_unplaced(head);
    if let Some(cluster) = cluster
        && head.is_forced()
        && head.kind() == TaskKind::Function
    {
        cluster.host.end_task_if_stuck(task);
    }
    // This code takes the lock without a check of `is_inflight`, so a cancel either finds a new future or precedes its first poll.
    let inflight = head.future_or_default().lock().clone();
    let Some(inflight) = inflight else { return false };
    std::task::Wake::wake(inflight);
    true
}

/// Lets the future of an `async` function run in the span in which the function has begun.
#[cold]
fn continued_in(span: Span, body: Body<AnyValue>) -> Body<AnyValue> {
    match body {
        Body::Later(future) => Body::Later(Box::pin(future.instrument(span))),
        ended => ended,
    }
}
