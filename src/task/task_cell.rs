//! `TaskCell`: one remote call, with its arguments, state and results in one allocation.
//!
//! It is the same for functions and methods. [`Invoke`] contains the differences.

mod invoke;
pub(super) mod untyped;

use std::{
    any::Any,
    borrow::Borrow,
    future::{poll_fn, Future},
    hash::Hash,
    pin::pin,
    sync::{
        atomic::{fence, Ordering},
        Arc,
    },
    task::Poll,
    vec::Vec,
};

use actinic_actors::{
    core_worker::{user_code, FingerprintHasher},
    error::TaskError,
    options::TaskOptions,
    panics::{self, Panic},
    protocol::RunTask,
    runtime::{
        actor::{
            inflight::{End, Inflight},
            timer, AnyActor,
        },
        context::{self, Frame, ThreadState},
        engine::Engine,
        observer::{self, Ending},
        run_queue::Turn,
        slot::{ResultSlot, Waiter, WaiterKey},
        task::{
            CallsBefore, FunctionName, Object, RemoteStream, RunMark, Task, TaskEncoder, TaskHead, TaskKind, TaskState,
        },
        RemoteObject, WireForm,
    },
};
use actinic_gcs::{ActorId, ObjectId, TaskId};
use futures::future::BoxFuture;
use parking_lot::Mutex;

pub use self::invoke::{AfterAnswer, Invoke};
use crate::{
    data::Data,
    object_ref::{encoded, remote, ObjectRef, TypedObject},
    runtime::group,
    task::arg::{ArgSet, SharedArgs},
    task::output::{Output, Single},
    task::reply::{Deferred, DeferredCall},
};

/// The result of user code: a value or an error.
pub type Given<V> = Result<V, Box<dyn std::error::Error + Send + Sync>>;

/// How user code returns its result.
pub enum Body<V> {
    /// The result is available.
    Now(Given<V>),
    /// The result comes from a future.
    Later(BoxFuture<'static, Given<V>>),
    /// The result comes from a [`Reply`](crate::Reply).
    Deferred(Deferred<V>),
}

/// A call that failed in another process. A worker thread decides whether it runs again.
struct Failed<K: Invoke> {
    cell: Arc<TaskCell<K>>,
    error: TaskError,
}

impl<K: Invoke> Turn for Failed<K> {
    fn run(self: Arc<Self>, node: &Arc<Engine>) {
        self.cell.end(node, Err(self.error.clone()));
    }
}

/// A call that waits for its reply.
struct Unanswered<K: Invoke>(Arc<TaskCell<K>>, Arc<Engine>);

impl<K: Invoke> DeferredCall<<K::Out as Output>::Value> for Unanswered<K> {
    fn answer(self: Arc<Self>, given: Option<Given<<K::Out as Output>::Value>>) {
        let Self(cell, node) = &*self;
        // First, so that a caller with the answer can drop the last handle and reuse the actor's name.
        K::on_deferred(cell, false);
        match given {
            _ if cell.head.state() == TaskState::Done => {}
            Some(given) => cell.finish(node, given),
            None => cell.end_without_retry(node, cell.dropped_reply()),
        }
    }

    fn is_cancelled(&self) -> bool {
        self.0.head.is_cancelled()
    }
}

/// The result of synchronous user code: done, a future, or a panic.
pub(crate) type Ran<V> = Result<Option<BoxFuture<'static, Given<V>>>, Panic>;

/// The arguments of a call. Cloning, encoding and dropping them runs user code, so this happens without a lock.
enum Args<A: ArgSet> {
    /// For a single attempt.
    Own(A),
    /// Kept for another attempt, or being sent.
    Shared(A::Shared),
}

/// One remote call, with its arguments, state and results.
pub struct TaskCell<K: Invoke> {
    pub(crate) head: TaskHead,
    args: Mutex<Option<Args<K::Args>>>,
    out: K::Out,
    pub(crate) kind: K,
}

impl<K: Invoke> TaskCell<K> {
    /// Creates a call of the current task.
    pub(crate) fn new(
        thread: &ThreadState,
        name: FunctionName,
        task_kind: TaskKind,
        args: K::Args,
        options: Option<Arc<TaskOptions>>,
        kind: impl FnOnce(TaskId) -> K,
    ) -> Arc<Self> {
        // Large arguments are moved into the node's memory before the call is visible to other threads.
        let args = match &thread.node.config.cluster {
            Some(_) if K::CAN_LEAVE => args.promoted(thread),
            _ => args,
        };
        let needs_hash = task_kind == TaskKind::Function && FingerprintHasher::is_needed(&thread.node);
        let hash = needs_hash.then(|| Self::hash_of_call(&args, options.as_deref())).flatten();
        let cell = Self::with(thread, name, task_kind, Some(args), options, kind);
        if let Some(hash) = hash {
            cell.head.set_call_hash(hash);
        }
        cell
    }

    /// See [`TaskHead::call_hash`]. If the encoding fails or panics, the task gets the error when it is sent.
    fn hash_of_call(args: &K::Args, options: Option<&TaskOptions>) -> Option<u64> {
        let mut hasher = FingerprintHasher::default();
        (K::function()?, options.and_then(|options| options.num_returns)).hash(&mut hasher);
        panics::catch(|| args.add_to(&mut hasher)).ok()??;
        Some(hasher.into_hash().get())
    }

    /// As [`TaskCell::new`], for a call in this process. Without `args`, its kind has the arguments.
    #[inline(always)] // Built in place: the struct is large, and each call creates one.
    pub(crate) fn with(
        thread: &ThreadState,
        name: FunctionName,
        task_kind: TaskKind,
        args: Option<K::Args>,
        options: Option<Arc<TaskOptions>>,
        kind: impl FnOnce(TaskId) -> K,
    ) -> Arc<Self> {
        let (parent, id) = context::next_child(&thread.node);
        let out = K::Out::new(id, options.as_deref());
        let (dependencies, kind) = (args.as_ref().and_then(ArgSet::dependencies), kind(parent));
        let head = TaskHead::new(id, parent, name, task_kind, dependencies, options);
        #[cfg(feature = "opentelemetry")]
        let head = head.with_trace_context(crate::telemetry::current());
        let cell = Arc::new(Self { head, args: Mutex::new(args.map(Args::Own)), out, kind });
        if let TaskKind::Method(actor) = task_kind {
            timer::on_call(parent, actor, || Arc::<Self>::downgrade(&cell));
            if thread.is_essential(parent) {
                cell.head.mark_essential();
            }
        }
        cell
    }

    /// Creates a call from another process, with its ids and the number of earlier attempts.
    pub(crate) fn imported(
        run: &RunTask,
        (name, task_kind): (FunctionName, TaskKind),
        args: Option<K::Args>,
        options: Option<Arc<TaskOptions>>,
        kind: impl FnOnce() -> K,
    ) -> Arc<Self> {
        let RunTask { id, parent, attempt, ref inputs, is_additional, .. } = *run;
        let out = K::Out::new(id, options.as_deref());
        let dependencies =
            if inputs.is_empty() { args.as_ref().and_then(ArgSet::dependencies) } else { Some(inputs[..].into()) };
        let head = TaskHead::new(id, parent, name, task_kind, dependencies, options);
        #[cfg(feature = "opentelemetry")]
        let head = head.with_trace_context(run.trace_context());
        head.set_attempts(attempt);
        if is_additional && task_kind != TaskKind::Function {
            head.mark_essential();
        }
        Arc::new(Self { head, args: Mutex::new(args.map(Args::Own)), out, kind: kind() })
    }

    /// Creates a call that has already passed its arguments to the user code.
    pub(crate) fn without_args(head: TaskHead, kind: K) -> Arc<Self> {
        Arc::new(Self { out: K::Out::new(head.id, None), head, args: Mutex::new(None), kind })
    }

    pub(crate) fn output(&self) -> &K::Out {
        &self.out
    }

    /// The arguments, without holding the lock. The call keeps them until it ends.
    fn shared_args(&self) -> Option<<K::Args as ArgSet>::Shared> {
        self.head.share_args();
        let mut slot = self.args.lock();
        let args = match slot.take()? {
            Args::Own(args) => args.into(),
            Args::Shared(args) => args,
        };
        *slot = Some(Args::Shared(args.clone()));
        Some(args)
    }

    /// Cancels a call that no mailbox has accepted, and returns its arguments. `None` if it has ended otherwise.
    pub(crate) fn withdraw(&self) -> Option<K::Args> {
        let args = self.head.end_unstarted().then(|| self.args.lock().take())?;
        self.fail(self.head.cancelled_error());
        args.map(|args| match args {
            Args::Own(args) => args,
            Args::Shared(args) => args.into_owned(),
        })
    }

    fn drop_args(&self) {
        let args = self.args.lock().take();
        panics::contain_drop(args);
    }

    /// The values of the arguments. They are cloned if the call may run again. `None` if they were dropped by a shutdown.
    pub(crate) fn params(&self) -> Option<Result<<K::Args as ArgSet>::Params, TaskError>> {
        // A child that runs beside its parent may be returned meanwhile, and its heir needs the call.
        let may_be_returned = || self.head.call_hash().is_some() && self.head.grant().is_some();
        let args = match K::may_retry(self, None) || may_be_returned() {
            true => Args::Shared(self.shared_args()?),
            false => self.args.lock().take()?,
        };
        let args = match args {
            // The values are only moved, so no user code runs. Those of another process are decoded.
            Args::Own(args) if self.head.dependencies().is_none() && !self.head.is_kept_here() => {
                return Some(args.resolve());
            }
            other => other,
        };
        let resolved = panics::catch(|| match args {
            Args::Own(args) => args.resolve(),
            Args::Shared(args) => args.into_owned().resolve(),
        });
        Some(resolved.unwrap_or_else(|panic| Err(self.panicked(panic))))
    }

    /// Runs synchronous user code in a new frame and stores its results.
    ///
    /// # Errors
    /// If the code panics. The results are still empty then.
    pub(crate) fn run_body(
        self: &Arc<Self>,
        node: &Arc<Engine>,
        body: impl FnOnce() -> Body<<K::Out as Output>::Value>,
    ) -> Ran<<K::Out as Output>::Value> {
        self.end_body(node, || self.observed(body))
    }

    /// As [`TaskCell::run_body`], without injected faults and a span.
    #[inline]
    pub(crate) fn end_body(
        self: &Arc<Self>,
        node: &Arc<Engine>,
        body: impl FnOnce() -> Body<<K::Out as Output>::Value>,
    ) -> Ran<<K::Out as Output>::Value> {
        let filled = panics::catch(|| match body() {
            Body::Now(given) => Ok(self.fill(node, given)),
            other => Err(other),
        })?;
        match filled {
            Ok(filled) => self.end(node, filled),
            Err(Body::Later(future)) => return Ok(Some(future)),
            Err(Body::Deferred(deferred)) => self.defer(deferred, Arc::new(Unanswered(self.clone(), node.clone()))),
            Err(Body::Now(_)) => {}
        }
        Ok(None)
    }

    /// Runs synchronous user code with its injected faults and its span.
    #[inline(always)] // Nothing is left of it without these features.
    pub(crate) fn observed<V: Send + 'static>(&self, body: impl FnOnce() -> Body<V>) -> Body<V> {
        #[cfg(feature = "chaos")]
        let body = || crate::chaos::inject::around_body(self.head.function(), K::IS_ASYNC, body);
        #[cfg(feature = "opentelemetry")]
        let body = || crate::telemetry::around_body(&self.head, self.head.trace_context(), body);
        body()
    }

    /// As [`TaskCell::observed`], for an `async` method.
    pub(crate) fn observed_later<V: Send + 'static>(
        &self,
        future: BoxFuture<'static, Given<V>>,
    ) -> BoxFuture<'static, Given<V>> {
        #[cfg(feature = "chaos")]
        let future = crate::chaos::inject::around_future(self.head.function(), future);
        #[cfg(feature = "opentelemetry")]
        let future = crate::telemetry::around_future(&self.head, self.head.trace_context(), future);
        future
    }

    /// The method has returned, and its reply ends the call. From now on a cancel ends it at once.
    #[cold]
    pub(crate) fn defer<V>(self: &Arc<Self>, deferred: Deferred<V>, call: Arc<dyn DeferredCall<V>>) {
        K::on_deferred(self, true);
        let _ = context::with_thread(|thread| thread.node.actors.port.on_deferred(Arc::<Self>::downgrade(self)));
        let _ = self.head.suspend();
        deferred.bind(call);
        // Pairs with the fence in `request_cancel`: either this thread sees the request, or the cancelling thread sees the state.
        fence(Ordering::SeqCst);
        self.end_if_deferred_and_cancelled();
    }

    fn end_if_deferred_and_cancelled(&self) {
        if untyped::is_deferred_and_cancelled(&self.head) {
            K::on_deferred(self, false);
            self.fail(self.head.cancelled_error());
        }
    }

    /// Stores the result of user code that has ended earlier, and ends the call.
    pub(crate) fn finish(self: &Arc<Self>, node: &Arc<Engine>, given: Given<<K::Out as Output>::Value>) {
        let filled = panics::catch(|| self.fill(node, given));
        self.end(node, filled.unwrap_or_else(|panic| Err(self.panicked(panic))));
    }

    /// The error of a call after the drop of its reply.
    pub(crate) fn dropped_reply(&self) -> TaskError {
        untyped::dropped_reply(&self.head)
    }

    /// Stores the result of user code.
    fn fill(&self, node: &Arc<Engine>, given: Given<<K::Out as Output>::Value>) -> Result<(), TaskError> {
        match given {
            Ok(_) if self.head.is_overruled() => Err(self.head.cancelled_error()),
            Ok(value) => self.out.fill(node, self.head.id, value),
            Err(error) => Err(self.failed(node, error)),
        }
    }

    /// Awaits user code and stores its results.
    pub(crate) async fn settle_later(
        self: Arc<Self>,
        node: Arc<Engine>,
        future: BoxFuture<'static, Given<<K::Out as Output>::Value>>,
    ) {
        let filled = self.fill_later(&node, future).await;
        self.end(&node, filled);
    }

    /// Awaits user code and stores its result. When this returns, the user's future or iterator has been dropped.
    async fn fill_later(
        &self,
        node: &Arc<Engine>,
        future: BoxFuture<'static, Given<<K::Out as Output>::Value>>,
    ) -> Result<(), TaskError> {
        // A method runs even if its stream is dropped, since it may change the state of its actor.
        let future = match K::Out::IS_STREAM && self.head.kind() != TaskKind::Function {
            true => Box::pin(std::future::ready(future.await)),
            false => future,
        };
        let mut filled = pin!(async {
            match future.await {
                Ok(_) if self.head.is_overruled() => Err(self.head.cancelled_error()),
                Ok(value) => self.out.fill_async(node, self.head.id, value).await,
                Err(error) => Err(self.failed(node, error)),
            }
        });
        let until_over = poll_fn(|cx| {
            self.out.wake_when_over(cx.waker());
            // Otherwise the task would stay until its `await` returns, perhaps for ever.
            if self.out.is_over() {
                group::remove_of_interrupted(node);
                return Poll::Ready(Ok(()));
            }
            filled.as_mut().poll(cx)
        });
        until_over.await
    }

    /// Ends the call, or runs it again.
    pub(crate) fn end(self: &Arc<Self>, node: &Arc<Engine>, result: Result<(), TaskError>) {
        self.let_go_of_future();
        if let Err(error) = result {
            let may_retry = |error: &TaskError| !self.out.is_over() && K::may_retry(self, Some(error));
            return match untyped::final_error(&self.head, node, error, &may_retry) {
                Some(error) => self.end_without_retry(node, error),
                None => node.retry(self.clone()),
            };
        }
        node.observer.on_end(&self.head, Ending::Finished);
        self.close(node);
    }

    /// Ends the call with `error`, whatever its options say.
    pub(crate) fn end_without_retry(&self, node: &Engine, error: TaskError) {
        node.observer.on_end(&self.head, Ending::Failed(&error));
        K::on_error(self, &error);
        self.let_go_of_future();
        self.fail_results(error);
        self.close(node);
    }

    /// Ends a call that has run in this process with its encoded results.
    pub(crate) fn finish_encoded(self: &Arc<Self>, node: &Arc<Engine>, results: Result<Vec<WireForm>, TaskError>) {
        self.end(node, results.and_then(|results| self.out.fill_encoded(results)));
    }

    fn close(&self, node: &Engine) {
        self.out.on_closed();
        self.head.finish();
        if self.head.shares_args() && !self.head.keeps_args() {
            // They may contain references. Their objects would otherwise live as long as the result.
            self.drop_args();
        }
        if self.head.options.is_some() {
            node.task_done(&self.head);
        }
    }

    /// The error for an `Err` of user code. Its value is encoded now, while user code may run.
    pub(crate) fn failed(&self, node: &Engine, error: Box<dyn std::error::Error + Send + Sync>) -> TaskError {
        untyped::failed(&self.head, node, error)
    }

    /// The error for a panic of user code.
    pub(crate) fn panicked(&self, panic: Panic) -> TaskError {
        untyped::panicked(&self.head, panic)
    }

    /// Creates the running future of this call, and polls it for the first time.
    pub(crate) fn fly(self: &Arc<Self>, node: &Arc<Engine>, frame: Frame, future: BoxFuture<'static, ()>) {
        let ended = self.clone();
        let on = node.clone();
        let on_end = Box::new(move |end: End| match end {
            End::Completed => {}
            End::Panicked(panic) => {
                let error = ended.panicked(panic);
                ended.end(&on, Err(error));
            }
            End::Cancelled | End::Abandoned(_) => {
                let error = ended.head.cancelled_error();
                ended.end(&on, Err(error));
            }
        });
        let inflight = Inflight::new(node.clone(), frame, future, on_end, None);
        self.keep_future(inflight.clone());
        inflight.poll_claimed();
    }

    /// The running future, if there is one.
    pub(crate) fn future(&self) -> Option<Arc<Inflight>> {
        self.head.is_inflight().then(|| self.head.future()?.lock().clone()).flatten()
    }

    /// Keeps the future until the call ends.
    pub(crate) fn keep_future(&self, inflight: Arc<Inflight>) {
        let former = self.head.future_or_default().lock().replace(inflight);
        drop(former);
    }

    pub(crate) fn let_go_of_future(&self) {
        if self.head.is_inflight() {
            drop(untyped::take_future(&self.head));
        }
    }
}

impl<K: Invoke> Drop for TaskCell<K> {
    fn drop(&mut self) {
        // May run on any thread. It drops the arguments of a call that never ran, and closures among its options, which are user
        // code.
        let left = (self.args.get_mut().take(), self.head.options.take());
        if user_code::is_node_reader() {
            let results = std::mem::replace(&mut self.out, K::Out::new(self.head.id, None));
            user_code::drop_elsewhere(Box::new((left, results)));
        } else if left.0.is_some() || left.1.is_some() {
            panics::contain_drop(left);
        }
    }
}

impl<K: Invoke> Task for TaskCell<K> {
    fn head(&self) -> &TaskHead {
        &self.head
    }

    fn execute(self: Arc<Self>, node: &Arc<Engine>) {
        K::execute(self, node);
    }

    fn fail(&self, error: TaskError) {
        let error = untyped::after_earlier_attempts(&self.head, error);
        observer::on_failed(&self.head, &error);
        K::on_error(self, &error);
        self.fail_results(error);
        self.head.finish();
        // Also that of an earlier attempt, if the call was to run again.
        if let Some(inflight) = untyped::take_future(&self.head) {
            inflight.discard_after_shutdown();
        }
        K::failed(self);
        self.drop_args();
    }

    fn fail_results(&self, error: TaskError) {
        if !self.head.is_kept_here() && context::engine_of(&self.head).is_some() {
            error.mark_unread();
        }
        self.out.fail(error);
    }

    fn on_unanswered(self: Arc<Self>, error: TaskError) {
        K::on_unanswered(self, error);
    }

    fn forwarded_to(&self) -> Option<ActorId> {
        K::forwarded_to(self)
    }

    fn max_task_retries(&self) -> u32 {
        K::max_task_retries(self)
    }

    fn is_saved_change(&self) -> bool {
        K::is_saved_change(self)
    }

    fn pass_to_actor(self: Arc<Self>) {
        K::pass_to_actor(&self);
    }

    fn release_args(&self) {
        self.drop_args();
    }

    fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        // Collected first, since a visitor may run code that ends this task.
        let mut all = Vec::new();
        match &*self.args.lock() {
            Some(Args::Own(args)) => args.each(&mut |object| all.push(object)),
            Some(Args::Shared(args)) => K::Args::each(args.borrow(), &mut |object| all.push(object)),
            None => {}
        }
        all.into_iter().for_each(visit);
    }

    fn help(self: Arc<Self>, node: &Arc<Engine>) -> bool {
        K::help(self, node)
    }

    fn calls_before(&self) -> CallsBefore {
        K::calls_before(self)
    }

    fn is_abandoned(&self) -> bool {
        K::is_actor_ended(self) || self.out.is_over()
    }

    fn local_actor(&self) -> Option<Arc<dyn AnyActor>> {
        K::local_actor(self)
    }

    fn is_awaited(&self) -> bool {
        self.out.is_awaited()
    }

    fn is_async(&self) -> bool {
        K::IS_ASYNC
    }

    fn is_exclusive(&self) -> bool {
        K::IS_EXCLUSIVE
    }

    fn is_paused(&self) -> bool {
        self.out.is_paused()
    }

    fn can_leave(&self) -> bool {
        K::can_leave(self)
    }

    fn stream(&self) -> Option<&dyn RemoteStream> {
        self.out.stream()
    }

    fn export(&self, exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        let Some(function) = K::function() else { return K::export(self, exporter) };
        let args = self.shared_args()?;
        let export = || K::Args::export(args.borrow(), exporter);
        let run = untyped::export(&self.head, function, K::caller(self), &export);
        panics::contain_drop(args);
        Some(run)
    }

    fn settle(self: Arc<Self>, node: &Arc<Engine>, outcomes: Vec<Result<WireForm, TaskError>>) {
        let AfterAnswer::End(_kept) = K::on_answer(&self, &outcomes) else { return };
        self.head.set_run_mark(RunMark::Elsewhere);
        let parts: Result<Vec<WireForm>, TaskError> = outcomes.into_iter().collect();
        let filled = parts.and_then(|parts| self.out.fill_encoded(parts));
        if let (Err(error), true) = (&filled, K::may_retry(&self, None)) {
            // This thread receives messages of other processes, and the user's `retry_exceptions` may take long.
            return node.run_queue.push_turn(Arc::new(Failed { cell: self, error: error.clone() }));
        }
        self.end(node, filled);
    }

    fn outlasts_caller(&self) -> bool {
        K::outlasts_caller(self)
    }

    fn on_withdrawn(&self) {
        K::on_withdrawn(self);
    }

    fn nudge(self: Arc<Self>) {
        if !K::on_cancel(&self) && !untyped::pass_on_cancel(&(self.clone() as _)) {
            self.end_if_deferred_and_cancelled();
        }
    }
}

impl<T: Data, K: Invoke<Out = Single<T>>> Object for TaskCell<K> {
    fn id(&self) -> ObjectId {
        ObjectId::of_return(self.head.id, 0)
    }

    fn is_ready(&self) -> bool {
        self.out.0.outcome().is_some()
    }

    fn error(&self) -> Option<TaskError> {
        self.out.0.error()
    }

    fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        self.out.0.register(waiter)
    }

    fn unregister(&self, key: WaiterKey) {
        self.out.0.unregister(key);
    }

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        Some(self)
    }

    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        encoded(&self.out.0)
    }

    fn remote(&self) -> Option<Arc<RemoteObject>> {
        remote(&self.out.0)
    }

    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::new(ObjectRef::<T>::of(self)))
    }
}

impl<T: Data, K: Invoke<Out = Single<T>>> TypedObject<T> for TaskCell<K> {
    fn slot(&self) -> &ResultSlot<T> {
        &self.out.0
    }

    fn has_reply(&self) -> bool {
        K::HAS_REPLY
    }
}
