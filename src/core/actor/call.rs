//! A call to an actor or an entity, from its start to its end. All calls have the same form; the [`Route`] of a call says where it goes.
//!
//! | route | the actor | the call ends |
//! |---|---|---|
//! | `Mailbox` | is in this process | when its method returns, or by its `Reply` |
//! | `Process` | is in another process | with the answer of that process |
//! | `Attempt` | is an entity of this process | when its changes are stored. A stored message takes this route, too |
//! | `Host` | is an entity of any host | with the answer of that host |
//! | `Parked` | is an entity that moves to this host | with the request that waits in its place |

pub(crate) mod cell;
pub(crate) mod entity_routes;
mod retries;
pub(crate) mod submit;

use std::sync::{
    atomic::{fence, AtomicBool, Ordering},
    Arc, Weak,
};

use actinic_actors::{
    core_worker::{actor_client::RemoteActor, CoreWorker},
    error::{TaskError, TaskErrorKind},
    options::Lifetime,
    panics,
    protocol::RunTask,
    runtime::{
        actor::{cell::StateRef, ActorCell, AnyActor, AnyState, Call, Ran},
        context::{self, ParentLink},
        engine::Engine,
        shutdown,
        task::{CallsBefore, Change, TaskEncoder, TaskHead, TaskState},
        WireForm,
    },
};
use actinic_gcs::{ActorId, TaskId};
use futures::future::BoxFuture;

use self::{
    cell::AnyCall,
    entity_routes::{AttemptRoute, HostRoute, ParkedRoute},
};
use super::{method::MethodEntry, stop};
use crate::{
    task::reply::{Deferred, DeferredCall},
    task::task_cell::{
        args::Params,
        errors,
        life::{let_go_of_future, pass_on_cancel, AnyCell},
        AnyValue, Body, Given,
    },
};

/// The fields that a call has in addition to the fields of every task.
pub(crate) struct Envelope {
    pub(crate) method: &'static MethodEntry,
    /// The task that made the call. The calls of one caller keep their order.
    pub(crate) caller: TaskId,
    pub(crate) route: Route,
    link: ParentLink,
}

pub(crate) enum Route {
    Mailbox {
        actor: Arc<ActorCell>,
        /// Whether the call counts as a handle of the actor. It can do so only while it waits for its reply.
        holds_actor: AtomicBool,
    },
    Process {
        /// Weak, since a completed call does not need its actor, and the actor itself holds each pending call.
        actor: Weak<RemoteActor>,
        max_retries: u32,
    },
    Attempt(Box<dyn AttemptRoute>),
    Host(Box<dyn HostRoute>),
    Parked(Box<dyn ParkedRoute>),
}

impl Route {
    fn attempt(&self) -> &dyn AttemptRoute {
        let Self::Attempt(attempt) = self else { unreachable!("invariant: no other call runs in this process") };
        &**attempt
    }

    #[inline]
    fn runs_here(&self) -> bool {
        matches!(self, Self::Mailbox { .. } | Self::Attempt(_))
    }

    #[inline]
    fn to_mailbox(actor: Arc<ActorCell>) -> Self {
        Self::Mailbox { actor, holds_actor: AtomicBool::new(false) }
    }
}

/// The trait `Task` documents most of these methods: its methods of the same names forward to them.
impl Envelope {
    /// The actor of this process that runs the call.
    fn actor(&self) -> Option<&Arc<ActorCell>> {
        match &self.route {
            Route::Mailbox { actor, .. } => Some(actor),
            Route::Attempt(attempt) => Some(attempt.actor()),
            Route::Process { .. } | Route::Host(_) | Route::Parked(_) => None,
        }
    }

    fn local_actor(&self) -> Option<Arc<dyn AnyActor>> {
        let actor = self.actor()?;
        Some(actor.clone())
    }

    #[inline]
    fn max_task_retries(&self) -> u32 {
        match &self.route {
            Route::Mailbox { actor, .. } => (self.method.max_task_retries)().unwrap_or(actor.max_task_retries()),
            Route::Process { max_retries, .. } => *max_retries,
            Route::Attempt(_) | Route::Host(_) | Route::Parked(_) => 0,
        }
    }

    fn unlinked_caller(&self) -> Option<Arc<dyn AnyActor>> {
        let Route::Mailbox { actor, .. } = &self.route else { return None };
        if self.link != ParentLink::OnWait {
            return None;
        }
        actor.engine().actors.get(ActorId(self.caller.0))
    }

    fn can_leave(&self) -> bool {
        matches!(self.route, Route::Process { .. })
    }

    fn is_async(&self) -> bool {
        matches!(self.route, Route::Process { .. } | Route::Host(_))
            && self.method.info.is_async
            && !self.method.info.exclusive
    }

    fn is_abandoned(&self) -> bool {
        matches!(&self.route, Route::Mailbox { actor, .. } if actor.is_taken_down() && actor.is_ending())
    }

    fn is_durable(&self) -> bool {
        match &self.route {
            Route::Attempt(attempt) => attempt.is_durable(),
            Route::Host(host_route) => host_route.is_durable(),
            Route::Mailbox { .. } | Route::Process { .. } | Route::Parked(_) => false,
        }
    }

    fn is_durable_call(&self) -> bool {
        match &self.route {
            Route::Attempt(attempt) => attempt.is_durable() && !attempt.is_received(),
            _ => self.is_durable(),
        }
    }

    fn forwarded_to(&self) -> Option<ActorId> {
        let Route::Host(host_route) = &self.route else { return None };
        host_route.direct_host()
    }

    fn on_error(&self, error: &TaskError) {
        match &self.route {
            // A stop that was sent to a lost worker must reach the actor's next worker, regardless of `max_task_retries`.
            Route::Process { actor, .. }
                if self.method.is_stop && matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. }) =>
            {
                if let Some(actor) = actor.upgrade()
                    && !actor.is_ended()
                {
                    stop::send(&actor);
                }
            }
            Route::Attempt(attempt) => attempt.on_error(error),
            _ => {}
        }
    }

    /// The call begins to wait for its reply if `waits` is set, and otherwise stops waiting. This may be called several times with `false`.
    fn on_deferred(&self, waits: bool) {
        let Route::Mailbox { actor, holds_actor } = &self.route else { return };
        // A waiting call holds the actor, just as the actor's owner on a cluster counts an unanswered call as a handle.
        let must_hold = waits && actor.options().lifetime == Lifetime::Job;
        let may_revive = true;
        let holds = if must_hold { actor.hold(may_revive) } else { false };
        let held_before = holds_actor.swap(holds, Ordering::AcqRel);
        if held_before {
            actor.clone().handle_gone();
        }
    }
}

impl dyn AnyCall {
    #[inline]
    pub(crate) fn cell(&self) -> &dyn AnyCell {
        self
    }

    /// Converts `this`, which points to the same call as `self`, to an `Arc` of `AnyCall`.
    fn shared(&self, this: &Arc<dyn Call>) -> Arc<Self> {
        (self.envelope().method.signature.downcast)(this.clone())
    }

    /// The parameters. The arguments are kept if the actor may return the call to its mailbox after a crash.
    #[inline(never)]
    fn params(&self, envelope: &Envelope) -> Option<Result<Params<'_>, TaskError>> {
        let may_run_again = self.head().attempts() < envelope.max_task_retries();
        self.cell().params(may_run_again)
    }

    /// See [`Call::run`].
    fn run_now(&self, head: &TaskHead, envelope: &Envelope, this: &Arc<dyn Call>, state: StateRef<'_>) -> Ran {
        let Route::Mailbox { actor, .. } = &envelope.route else {
            return envelope.route.attempt().run(self.shared(this), state);
        };
        let params = if head.has_plain_args() && envelope.max_task_retries() == 0 {
            Params::InSlot(self.args())
        } else if envelope.method.retry_exceptions.is_some() {
            return self.run_with_retries(actor, this, state);
        } else {
            match self.params(envelope) {
                Some(Ok(params)) => params,
                Some(Err(error)) => {
                    self.end(actor.engine(), Err(error));
                    return Ran::Done;
                }
                None => return Ran::Done,
            }
        };
        if actor.has_checkpoints() && !envelope.method.is_stop {
            return self.run_and_save(actor, this, state, params);
        }
        let caught = panics::catch(
            #[inline(always)]
            || self.cell().observed(|| envelope.method.run(state, params)),
        );
        match caught {
            Ok(Body::Now(Ok(value))) if value.is::<()>() => {
                let has_ended = actor.end_if_unread(this, head);
                if has_ended {
                    return Ran::Done;
                }
                self.end_with(actor.engine(), this, Body::Now(Ok(value)))
            }
            Ok(body) => self.end_with(actor.engine(), this, body),
            Err(panic) => Ran::Crashed(panic.into()),
        }
    }

    /// Runs a synchronous method. Its call fails if the state cannot be saved afterwards.
    #[inline(never)]
    fn run_and_save(
        &self,
        actor: &ActorCell,
        this: &Arc<dyn Call>,
        mut state: StateRef<'_>,
        params: Params<'_>,
    ) -> Ran {
        let method = self.envelope().method;
        let caught = panics::catch(|| self.cell().observed(|| method.run(state.reborrow(), params)));
        let body = match caught {
            Ok(body) => body,
            Err(panic) => return Ran::Crashed(panic.into()),
        };
        if let Err(error) = actor.prepare_save(self.head(), method.info.exclusive, Some(state.shared())) {
            panics::contain_drop(body);
            self.end(actor.engine(), Err(error));
            return Ran::Done;
        }
        self.end_with(actor.engine(), this, body)
    }

    /// Ends the call of a synchronous method, unless the method has a `Reply`. If storing the results panics, they stay empty.
    #[inline(never)]
    fn end_with(&self, engine: &Arc<Engine>, this: &Arc<dyn Call>, body: Body<AnyValue>) -> Ran {
        match body {
            Body::Now(given) => match panics::catch(|| self.cell().fill(engine, given)) {
                Ok(filled) => self.end(engine, filled),
                Err(panic) => return Ran::Crashed(panic.into()),
            },
            Body::Deferred(deferred) => self.shared(this).defer(engine, deferred),
            Body::Later(_) => self.end(engine, Err(errors::dropped_reply(self.head()))),
        }
        Ran::Done
    }

    /// See [`Call::start`].
    fn run_later(self: Arc<Self>, state: Arc<dyn AnyState>) -> BoxFuture<'static, ()> {
        let envelope = self.envelope();
        let Route::Mailbox { actor, .. } = &envelope.route else {
            return envelope.route.attempt().start(self.clone(), state);
        };
        if envelope.method.retry_exceptions.is_some() && !self.head().is_withdrawn() {
            let actor = actor.clone();
            return Box::pin(self.run_later_with_retries(actor, state));
        }
        let engine = actor.engine().clone();
        let params =
            if self.head().is_withdrawn() { Some(Err(self.head().cancelled_error())) } else { self.params(envelope) };
        let started = params.map(|params| {
            let params = params?;
            let future = envelope.method.start(state, params);
            Ok(self.cell().observed_later(future))
        });
        // The call must hold this future before the call ends. So the future, not this function, ends a call that cannot start.
        Box::pin(async move {
            let saving_actor =
                self.envelope().actor().filter(|actor| actor.has_checkpoints() && self.stream().is_none());
            match started {
                Some(Ok(future)) if let Some(actor) = saving_actor => {
                    let given = future.await;
                    let saved = actor.prepare_save(self.head(), self.envelope().method.info.exclusive, None);
                    let filled = saved.and_then(|()| self.cell().fill(&engine, given));
                    self.end(&engine, filled);
                }
                Some(Ok(future)) => {
                    let filled = self.cell().fill_later(&engine, future).await;
                    self.end(&engine, filled);
                }
                Some(Err(error)) => self.end(&engine, Err(error)),
                None => let_go_of_future(self.head()),
            }
        })
    }

    /// Ends the call without a retry. A call runs again only after a crash or a loss, if its actor or its sender decides so.
    #[inline]
    pub(crate) fn end(&self, engine: &Engine, result: Result<(), TaskError>) {
        match result {
            Ok(()) => self.cell().succeed(engine),
            Err(error) => self.cell().end_without_retry(engine, shutdown::after_run(self.head(), engine, error)),
        }
    }

    /// Stores the result of a method that has returned earlier, and ends the call.
    pub(crate) fn finish(&self, engine: &Arc<Engine>, given: Given<AnyValue>) {
        let filled = match panics::catch(|| self.cell().fill(engine, given)) {
            Ok(filled) => filled,
            Err(panic) => Err(self.cell().panicked(panic)),
        };
        self.end(engine, filled);
    }

    /// The method has returned, and the call waits for its reply. From here on, a cancel ends the call at once.
    #[cold]
    pub(crate) fn defer(self: Arc<Self>, engine: &Arc<Engine>, deferred: Deferred<AnyValue>) {
        self.envelope().on_deferred(true);
        let _ = context::with_thread(|thread| thread.engine().actors.port.on_deferred(Arc::<Self>::downgrade(&self)));
        let _ = self.head().suspend();
        deferred.bind(Arc::new(Unanswered(self.clone(), engine.clone())));
        // Pairs with the fence in `request_cancel`: either this thread sees the request, or the cancelling thread sees the state.
        fence(Ordering::SeqCst);
        self.end_if_deferred_and_cancelled();
    }

    fn end_if_deferred_and_cancelled(&self) {
        let head = self.head();
        let is_deferred =
            head.state() == TaskState::Suspended && head.future().is_none_or(|future| future.lock().is_none());
        if is_deferred && head.is_cancelled() {
            self.envelope().on_deferred(false);
            self.fail(head.cancelled_error());
        }
    }

    fn change_of_state(&self) -> Change {
        let envelope = self.envelope();
        if !envelope.method.info.exclusive || envelope.method.has_reply || self.stream().is_some() {
            Change::None
        } else if envelope.is_durable() {
            Change::Durable
        } else {
            Change::InMemory
        }
    }

    /// Runs after the call was marked as withdrawn. A call checks that mark when it starts, so this never ends a call that has started.
    fn withdraw(&self) {
        let head = self.head();
        let envelope = self.envelope();
        if !envelope.is_durable() {
            let has_ended = head.end_unstarted();
            if has_ended {
                self.fail(head.cancelled_error());
                return;
            }
        }
        let receiver = match &envelope.route {
            Route::Process { actor, .. } => actor.upgrade().map(|actor| actor.id()),
            Route::Host(host_route) => {
                host_route.on_withdrawn();
                host_route.direct_host()
            }
            Route::Mailbox { .. } | Route::Attempt(_) | Route::Parked(_) => None,
        };
        if let Some(actor) = receiver
            && let Some(core) = context::engine_of(head).and_then(|engine| CoreWorker::of(&engine))
        {
            core.actors.withdraw_call(head, actor);
        }
    }

    fn on_cancel(self: Arc<Self>) {
        let is_handled = match &self.envelope().route {
            Route::Host(host_route) => host_route.on_cancel(&*self),
            Route::Parked(parked) => {
                parked.on_cancel(self.head());
                return;
            }
            Route::Mailbox { .. } | Route::Process { .. } | Route::Attempt(_) => false,
        };
        if is_handled {
            return;
        }
        let will_end = pass_on_cancel(&(self.clone() as _));
        if !will_end {
            self.end_if_deferred_and_cancelled();
        }
    }

    /// The last missing argument is ready.
    fn on_arguments_ready(&self) {
        let envelope = self.envelope();
        match &envelope.route {
            Route::Process { actor, .. } => {
                if let Some(actor) = actor.upgrade() {
                    actor.call_ready(self.head(), envelope.caller);
                }
            }
            Route::Host(host_route) => {
                self.head().mark_queued();
                host_route.send_ready(envelope.caller);
            }
            _ => {
                if let Some(actor) = envelope.actor() {
                    actor.call_ready(self);
                }
            }
        }
    }

    /// The call was ended from outside, so later calls no longer wait for it.
    fn leave_order(&self) {
        let envelope = self.envelope();
        if self.head().is_cancelled() {
            if let Route::Process { actor, .. } = &envelope.route {
                if let Some(actor) = actor.upgrade() {
                    actor.on_cancelled_call(self.head());
                }
            } else if let Some(actor) = envelope.actor() {
                actor.on_cancelled_call(self);
            }
        }
        if self.head().dependencies().is_none() {
            return;
        }
        let has_engine = match envelope.actor() {
            Some(actor) => !actor.engine().is_down(),
            None => context::running_state().is_ok(),
        };
        if has_engine {
            // Arguments may still be missing, but an ended call does not wait for them.
            self.on_arguments_ready();
        }
    }

    fn help_actor(&self) -> bool {
        self.envelope().actor().is_some_and(|actor| actor.help_call(self.head()))
    }

    fn blockers(&self) -> CallsBefore {
        match self.envelope().actor() {
            Some(actor) => actor.calls_before(self),
            None => CallsBefore::Each(Vec::new()),
        }
    }

    fn to_wire(&self, exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        let Envelope { method, caller, route, .. } = self.envelope();
        // The wire form omits a caller that is the call's parent. Only `return None` means that the call has no wire form.
        let wire_caller = match route {
            // The call stays in this process, but may be encoded for the call log. A streaming call is not logged: its effect depends on
            // its reader, so it needs a checkpoint.
            Route::Mailbox { .. } if self.stream().is_none() => None,
            Route::Process { .. } if *caller == self.head().parent => None,
            Route::Process { .. } => Some(*caller),
            Route::Host(host_route) => return host_route.export(self, exporter),
            Route::Mailbox { .. } | Route::Attempt(_) | Route::Parked(_) => return None,
        };
        self.cell().to_wire((method.id)(), wire_caller, exporter)
    }

    /// Another process has sent these outcomes.
    fn on_answer(self: Arc<Self>, engine: &Arc<Engine>, mut outcomes: Vec<Result<WireForm, TaskError>>) {
        let mut refusal = match &self.envelope().route {
            Route::Process { actor, .. } if self.head().is_essential() => {
                actor.upgrade().and_then(|actor| actor.take_refusal(self.head()))
            }
            _ => None,
        };
        if refusal.is_none() && self.head().is_withdrawn() {
            refusal = Some(self.head().cancelled_error());
        }
        if let Some(reason) = refusal {
            // The actual reason replaces `NoRuntime`, since the host cannot distinguish a caller that leaves from a caller that shuts down.
            for outcome in &mut outcomes {
                if let Err(error) = outcome
                    && matches!(error.kind(), TaskErrorKind::NoRuntime { .. })
                {
                    *error = reason.clone();
                }
            }
        }
        match &self.envelope().route {
            Route::Host(host_route) => host_route.on_answer(&self, engine, outcomes),
            _ => self.end(engine, self.cell().fill_received(outcomes)),
        }
    }

    fn on_no_answer(self: Arc<Self>, error: TaskError) {
        match &self.envelope().route {
            Route::Host(host_route) => host_route.on_unanswered(&self, error),
            _ => self.fail(error),
        }
    }
}

/// A call that waits for its reply.
struct Unanswered(Arc<dyn AnyCall>, Arc<Engine>);

impl DeferredCall for Unanswered {
    fn answer(self: Arc<Self>, given: Option<Given<AnyValue>>) {
        let Self(call, engine) = &*self;
        // Release the actor before answering, so that a caller with the answer can drop the last handle and reuse the actor's name.
        call.envelope().on_deferred(false);
        if call.head().state() == TaskState::Done {
            return;
        }
        let Some(given) = given else {
            call.cell().end_without_retry(engine, errors::dropped_reply(call.head()));
            return;
        };
        match &call.envelope().route {
            Route::Attempt(attempt) => attempt.on_reply(call.clone(), engine, given),
            _ => call.finish(engine, given),
        }
    }

    fn is_cancelled(&self) -> bool {
        let Self(call, _) = self;
        call.head().is_cancelled()
    }
}
