//! A call at the host of its entity, from the mailbox of the activation to the answer. It runs as an [`Attempt`].

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use actinic_actors::{
    entities::core::ledger::Receipt,
    error::{sentence, KnownCause, TaskError},
    panics,
    protocol::{CancelMode, RunTask},
    runtime::{
        actor::{cell::StateRef, ActorCell, AnyActor, AnyState, Ran},
        cancel,
        context::ThreadState,
        engine::Engine,
        received::{EncodedArg, ReceivedTask},
        task::{Task, TaskState},
        WireForm,
    },
};
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    activation::{Activation, Attempt, Repetition, Start},
    refusal::NotStored,
};
use crate::{
    actor::{
        call::{
            cell::{AnyCall, Draft},
            entity_routes::AttemptRoute,
            submit, Envelope, Route,
        },
        method::MethodEntry,
    },
    entity::{
        class::upcast::Stored,
        record::{
            identity::CallId,
            wire::{check_renames, from_stored, opaque_args, stored_record, Answer, Delivery, Input, Outcome},
        },
    },
    task::{
        reply::Deferred,
        task_cell::{args::Params, errors, AnyFuture, AnyValue, Body, Given},
    },
};
use futures::future::BoxFuture;

/// Larger answers are not stored in receipts, since receipts stay in memory.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The content of [`Route::Attempt`].
pub(crate) struct Hosted {
    activation: Arc<Activation>,
    id: Option<CallId>,
    source: Source,
}

/// Where a call comes from. The encoded arguments are taken out when the call starts.
enum Source {
    /// A caller in this process.
    Handle,
    /// A request or a stored message. Its outcome goes to the sender, and the results of the call stay empty.
    Message(Mutex<Option<Input>>, Arc<Delivery>),
    /// A [direct call](crate::entity::route::direct).
    Direct(Mutex<Option<EncodedArg>>),
}

fn route(activation: &Arc<Activation>, id: Option<CallId>, source: Source) -> Route {
    Route::Attempt(Box::new(Hosted { activation: activation.clone(), id, source }))
}

/// Adds a call of this process to the mailbox of an activation.
pub(crate) fn call(thread: &ThreadState, activation: &Arc<Activation>, id: Option<CallId>, draft: &mut dyn Draft) {
    let (call, _) = submit::create(thread, activation.cell.id(), route(activation, id, Source::Handle), draft);
    submit::offer(thread, &activation.cell, call);
}

/// Adds the call of a message to the mailbox of an activation.
pub(crate) fn deliver(
    mut method: &'static MethodEntry,
    thread: &ThreadState,
    activation: &Arc<Activation>,
    input: Input,
    delivery: &Arc<Delivery>,
) {
    let source = Source::Message(Mutex::new(Some(input)), delivery.clone());
    let route = route(activation, delivery.id.get().copied(), source);
    // The route holds the arguments, so the method alone is the draft of the call.
    let (call, _) = submit::create(thread, activation.cell.id(), route, &mut method);
    let is_of_outbox = Run::of(&call).hosted.is_of_outbox();
    let has_sender_call = activation.host.is_routed() || delivery.has_waiter();
    if has_sender_call && !is_of_outbox {
        // Only the sender's own call is counted, and reports the error.
        call.head().keep_here();
    }
    // The messages of an outbox are never refused: the outbox bounds their number, and would only send them again later.
    if delivery.urgency.is_essential || is_of_outbox {
        call.head().mark_essential();
    }
    delivery.continue_in(Arc::downgrade(&call) as Weak<dyn Task>);
    let _ = delivery.task.set(Arc::downgrade(&call) as Weak<dyn Task>);
    submit::offer(thread, &activation.cell, call);
}

/// Adds a [direct call](crate::entity::route::direct) to the mailbox of an activation.
pub(crate) fn deliver_direct(
    method: &'static MethodEntry,
    thread: &ThreadState,
    activation: &Arc<Activation>,
    run: &RunTask,
    args: EncodedArg,
) -> ReceivedTask {
    let route = route(activation, None, Source::Direct(Mutex::new(Some(args))));
    let call = submit::receive(method, run, activation.cell.id(), route);
    call.cell().on_imported(run);
    let received = ReceivedTask { objects: call.clone().objects(), task: call.clone() };
    thread.engine().register(&received.task, thread);
    let are_args_ready = true;
    activation.cell.offer(call, are_args_ready, None);
    received
}

impl Hosted {
    fn delivery(&self) -> Option<&Delivery> {
        let Source::Message(_, delivery) = &self.source else { return None };
        Some(delivery)
    }

    /// Whether the call delivers a stored message, for which no caller waits.
    fn is_of_outbox(&self) -> bool {
        let receipt = self.delivery().and_then(|delivery| delivery.receipt.as_ref());
        receipt.is_some_and(|receipt| receipt.is_of_outbox())
    }

    /// Whether an `Err` undoes the call.
    fn is_atomic(&self) -> bool {
        self.activation.class.settings().is_atomic
    }

    /// See [`Input::Earlier`]. `None` once the call has begun.
    fn earlier_version(&self) -> Option<u32> {
        let Source::Message(input, _) = &self.source else { return None };
        let Some(Input::Earlier(version, _)) = *input.lock() else { return None };
        Some(version)
    }

    async fn run_async(call: Arc<dyn AnyCall>, state: Arc<dyn AnyState>) {
        let run = Run::of(&call);
        let Some((mut attempt, params, _)) = run.begin() else { return };
        let reads_locks = attempt.reads_locks();
        if (run.method.info.exclusive || reads_locks)
            && let Some(state) = state.slot().read().state()
        {
            attempt.remember(state);
        }
        let started = run.method.start(state.clone(), Params::Resolved(params));
        let observed = call.cell().observed_later(started);
        // The attempts of a run's steps own their tasks.
        let class = run.hosted.activation.class;
        let mut unfinished = Unfinished((class.is_durable() && !class.is_built_in()).then_some(&*call));
        let given = match run.within_time_limit(observed).await {
            Ok(given) => {
                unfinished.0 = None;
                given
            }
            Err(error) => {
                drop(unfinished);
                attempt.undo(None);
                run.fail(error);
                return;
            }
        };
        if reads_locks {
            let slot = state.slot().read();
            run.commit(attempt, None, slot.state(), Body::Now(given));
            return;
        }
        // The call still counts as running, so no other call holds the lock.
        let slot = if run.method.info.exclusive { Some(state.slot().write()) } else { None };
        let changed_state = slot.as_ref().and_then(|slot| slot.state());
        run.commit(attempt, None, changed_state, Body::Now(given));
    }
}

/// A durable call whose method has not returned. If this value is dropped, at a time limit or with its host, the call's tasks end.
struct Unfinished<'a>(Option<&'a dyn AnyCall>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(head) = self.0.map(|call| call.head())
            && let Some(children) = head.children()
        {
            cancel::cancel_children_as(children, head.id, CancelMode::Force);
        }
    }
}

impl AttemptRoute for Hosted {
    fn actor(&self) -> &Arc<ActorCell> {
        &self.activation.cell
    }

    fn is_durable(&self) -> bool {
        self.activation.class.is_durable()
    }

    fn is_received(&self) -> bool {
        !matches!(self.source, Source::Handle)
    }

    fn on_error(&self, error: &TaskError) {
        if let Some(delivery) = &self.delivery() {
            delivery.end(Outcome::Failed(error.clone()));
        }
    }

    fn run(&self, call: Arc<dyn AnyCall>, state: StateRef<'_>) -> Ran {
        let run = Run::of(&call);
        let earlier_version = if run.method.info.exclusive { run.hosted.earlier_version() } else { None };
        let Some((mut attempt, params, event)) = run.begin() else { return Ran::Done };
        let run_method =
            |state: StateRef<'_>, params| call.cell().observed(|| run.method.run(state, Params::Resolved(params)));
        let ran = panics::catch(|| {
            let state = match state {
                StateRef::Shared(shared) => {
                    attempt.remember(shared);
                    let body = run_method(state, params);
                    run.commit(attempt, None, Some(shared), body);
                    return;
                }
                StateRef::Exclusive(state) => state,
            };
            attempt.remember(state);
            if let Some(version) = earlier_version {
                match run.upcast(state, version, &params) {
                    Ok(false) => {}
                    Ok(true) => {
                        run.commit_upcast(attempt, state);
                        return;
                    }
                    // As for a message, the panic rolls the state back.
                    Err(why) => panic!("{why}"),
                }
            }
            let body = run_method(StateRef::Exclusive(state), params);
            run.commit(attempt, event, Some(state), body);
        });
        match ran {
            Ok(()) => Ran::Done,
            Err(panic) => Ran::Crashed(panic.into()),
        }
    }

    fn on_reply(&self, call: Arc<dyn AnyCall>, engine: &Arc<Engine>, given: Given<AnyValue>) {
        let run = Run::of(&call);
        let ended = run.ended(given);
        run.hosted.activation.when_stored(engine, run.answer_with(ended));
    }

    fn start(&self, call: Arc<dyn AnyCall>, state: Arc<dyn AnyState>) -> BoxFuture<'static, ()> {
        Box::pin(Self::run_async(call, state))
    }
}

/// The result of a method, in the form in which its caller needs it.
enum Ended {
    Given(Given<AnyValue>),
    Encoded(Answer),
}

/// An attempt that has begun, with its parameters and, for an `event` method, the row of the event.
type Begun = (Attempt, AnyValue, Option<Vec<u8>>);

/// The parts of a call with [`Route::Attempt`].
struct Run<'a> {
    call: &'a Arc<dyn AnyCall>,
    method: &'static MethodEntry,
    hosted: &'a Hosted,
    engine: &'a Arc<Engine>,
}

impl<'a> Run<'a> {
    fn of(call: &'a Arc<dyn AnyCall>) -> Self {
        let Envelope { method, route: Route::Attempt(hosted), .. } = call.envelope() else {
            unreachable!("invariant: the route of the call leads here")
        };
        let hosted: &Hosted = (&**hosted as &dyn Any).downcast_ref().expect("invariant: this route has no other type");
        Self { call, method, hosted, engine: hosted.actor().engine() }
    }

    fn fail(&self, error: TaskError) {
        self.call.cell().end_without_retry(self.engine, error);
    }

    /// The error of a call that may have taken effect.
    fn unavailable(&self, reason: &str) -> TaskError {
        self.hosted.activation.address.unavailable(self.method.info.name, reason)
    }

    /// Runs user code that does not touch the state, so a panic in it fails only the call and does not crash the actor.
    fn guarded<T>(&self, code: impl FnOnce() -> Result<T, TaskError>) -> Result<T, TaskError> {
        panics::catch(code).unwrap_or_else(|panic| Err(self.call.cell().panicked(panic)))
    }

    /// The parameters of the call, or `None` if the call must not start. Runs user code.
    fn params(&self) -> Option<Result<AnyValue, TaskError>> {
        if self.call.head().is_withdrawn() {
            return None;
        }
        let input = match &self.hosted.source {
            Source::Handle => {
                let keeps_args = false;
                return self.call.cell().resolved_params(keeps_args);
            }
            Source::Message(input, _) => input.lock().take()?,
            Source::Direct(args) => {
                let args = args.lock().take()?;
                Input::Live(opaque_args(args.into()))
            }
        };
        Some(self.decode(&input))
    }

    fn decode(&self, input: &Input) -> Result<AnyValue, TaskError> {
        let codec = self.method.codec();
        let params = codec.decode(input)?;
        if let Input::Stored(stored) = input
            && !self.hosted.activation.class.is_built_in()
        {
            check_renames(self.method.info.name, stored, codec.record(&params))?;
        }
        Ok(params)
    }

    fn try_begin(&self) -> Result<Start<Begun>, TaskError> {
        let Self { method, hosted, .. } = self;
        let receipt = hosted.delivery().and_then(|delivery| delivery.receipt.clone());
        if let Some(id) = hosted.id
            && id.is_of_failure()
            && let Source::Message(input, _) = &hosted.source
        {
            let input = input.lock().take();
            let repetition = self.store_failure(id, input, receipt)?;
            return Ok(Start::Repeats(repetition));
        }
        let (params, event, id) = self.guarded(|| {
            let Some(params) = self.params() else { return Err(self.call.head().cancelled_error()) };
            let params = params?;
            let mut event = None;
            if method.of_entity().is_event {
                let header = hosted.activation.event_header(method.own_name());
                let row = method.codec().store(&params, header)?;
                event = Some(row);
            }
            let id = hosted.id.map(|id| id.with_arguments(method, &params));
            Ok((params, event, id))
        })?;
        match self.start_attempt(receipt, id, &params) {
            Ok(Start::Runs(attempt)) => Ok(Start::Runs((attempt, params, event))),
            Ok(Start::Repeats(repetition)) => {
                panics::contain_drop(params);
                Ok(Start::Repeats(repetition))
            }
            Err(error) => {
                panics::contain_drop(params);
                Err(error)
            }
        }
    }

    /// Stores the failure in `input` as the answer of the call `id`, unless that call has an answer. May block.
    fn store_failure(
        &self,
        id: CallId,
        input: Option<Input>,
        receipt: Option<Receipt>,
    ) -> Result<Repetition, TaskError> {
        let head = self.call.head();
        let input = input.ok_or_else(|| head.cancelled_error())?;
        let failure: Bytes = input.decode()?;
        let start = Attempt::begin(self.engine, &self.hosted.activation, (head.id, self.method), receipt)?;
        match start {
            Start::Runs(attempt) => attempt.store_failure(id, &failure),
            Start::Repeats(repetition) => Ok(repetition),
        }
    }

    /// Begins the attempt, unless the receipt or the id shows that the call has taken effect before. May block.
    fn start_attempt(
        &self,
        receipt: Option<Receipt>,
        id: Option<CallId>,
        params: &AnyValue,
    ) -> Result<Start<Attempt>, TaskError> {
        let Self { method, hosted, .. } = self;
        let is_suspect = hosted.delivery().is_some_and(|delivery| delivery.urgency.is_suspect);
        let start = Attempt::begin(self.engine, &hosted.activation, (self.call.head().id, method), receipt)?;
        let Start::Runs(mut attempt) = start else { return Ok(start) };
        if is_suspect {
            attempt.examine(method.info.name)?;
        }
        let has_set = || panics::catch(|| crate::entity::record::identity::has_set(method, params)).unwrap_or(false);
        attempt.identify(id, method.info.name, &has_set)
    }

    /// Begins the attempt, or ends the call.
    fn begin(&self) -> Option<Begun> {
        match self.try_begin() {
            Ok(Start::Runs(begun)) => return Some(begun),
            Ok(Start::Repeats(repetition)) => self.answer_again(repetition),
            Err(error) => self.fail(error),
        }
        None
    }

    fn answer_again(&self, repetition: Repetition) {
        const LOST: &str =
            "the call has taken effect, but its answer was lost: it was too large to be stored, or had a reference";
        let Repetition { answer, written } = repetition;
        let answer = if self.hosted.is_of_outbox() {
            Ok(Vec::new())
        } else {
            from_stored(&answer)
                .unwrap_or_else(|_| Err(self.unavailable(LOST).with_known_cause(Some(KnownCause::LostAnswer))))
        };
        self.hosted.activation.host.when_stored(self.engine, written, self.answer_with(Ended::Encoded(answer)));
    }

    async fn within_time_limit(&self, method: AnyFuture) -> Result<Given<AnyValue>, TaskError> {
        let Some(limit) = (self.method.of_entity().policy)().time_limit else { return Ok(method.await) };
        Box::pin(tokio::time::timeout(limit, method)).await.map_err(|_| {
            let limit_ms = usize::try_from(limit.as_millis()).unwrap_or(usize::MAX);
            KnownCause::time_limit(&format!("`{}`", self.method.info.name), limit_ms)
        })
    }

    /// See [`EntityType::upcast_event`](crate::entity::class::EntityType::upcast_event). Runs user code.
    fn upcast(&self, state: &mut dyn Any, version: u32, params: &AnyValue) -> Result<bool, String> {
        // Arguments that cannot be stored cannot occur in an event or a message, so `upcast_event` is skipped.
        let Ok(bytes) = self.method.codec().store(params, Vec::new()) else { return Ok(false) };
        let event = Stored { version, method: self.method.own_name(), bytes: &bytes };
        self.hosted.activation.class.upcast_event(state, event)
    }

    /// Encodes the result if the call is a message or is idempotent. Runs user code.
    fn ended(&self, given: Given<AnyValue>) -> Ended {
        let is_final = !self.is_undone(&given) || self.is_failure_final();
        let is_kept = is_final && self.hosted.id.is_some_and(|id| id.keeps_answer_of(self.method));
        if self.hosted.delivery().is_none() && !is_kept {
            return Ended::Given(given);
        }
        let needs_result = is_kept || !self.hosted.is_of_outbox();
        let answer = self.guarded(|| match given {
            Ok(value) if needs_result => (self.method.of_entity().encode_result)(&value),
            Ok(_) => Ok(Vec::new()),
            Err(error) => Err(errors::failed(self.call.head(), self.engine, error)),
        });
        Ended::Encoded(answer)
    }

    /// Returns the callback that ends the call once the changes before its answer are decided.
    fn answer_with(&self, ended: Ended) -> impl FnOnce(&Arc<Engine>, Result<(), NotStored>) + Send + 'static + use<> {
        let call = self.call.clone();
        move |engine, stored| Run::of(&call).answer(engine, stored, ended)
    }

    fn answer(&self, engine: &Arc<Engine>, stored: Result<(), NotStored>, ended: Ended) {
        let Self { call, method, hosted, .. } = *self;
        if call.head().state() == TaskState::Done {
            return;
        }
        if let Err(why) = stored {
            self.fail(why.into_error(&hosted.activation.address, method.info.name));
            return;
        }
        match ended {
            Ended::Given(given) => call.finish(engine, given),
            Ended::Encoded(answer) => self.answer_encoded(engine, answer),
        }
    }

    fn answer_encoded(&self, engine: &Arc<Engine>, answer: Answer) {
        if let Some(delivery) = self.hosted.delivery() {
            let result = match &answer {
                Ok(_) => Ok(()),
                Err(error) => Err(error.clone()),
            };
            delivery.end(Outcome::Done(answer));
            self.call.end(engine, result);
            return;
        }
        let stored = answer.and_then(|results| {
            let forms = results.into_iter().map(|result| WireForm::Inline(result.0)).collect();
            self.call.output().store_encoded(forms)
        });
        self.call.end(engine, stored);
    }

    /// Like [`Run::commit`], but for a call that `upcast_event` has applied. `upcast_event` gives no result, so the caller gets an error
    /// unless the method returns `()`.
    fn commit_upcast(&self, attempt: Attempt, state: &mut dyn Any) {
        const NO_RESULT: &str =
            "the call of an earlier version has taken effect by `upcast_event`, which gives no result";
        // `commit` ignores the result of an interrupted call, so `()` can stand in for that result, too.
        if (self.method.of_entity().returns_nothing)() || attempt.is_interrupted(self.engine) {
            let unit_result: Body<AnyValue> = Body::Now(Ok(Box::new(())));
            self.commit(attempt, None, Some(state), unit_result);
            return;
        }
        let answer = self.answer_with(Ended::Encoded(Err(self.unavailable(NO_RESULT))));
        match attempt.commit(Some(state), None, Bytes::new) {
            Ok(written) => self.hosted.activation.host.when_stored(self.engine, written, answer),
            Err(error) => self.fail(error),
        }
    }

    /// Queues the effects of a method that has returned, and schedules its answer. Runs user code.
    fn commit(&self, mut attempt: Attempt, event: Option<Vec<u8>>, state: Option<&dyn Any>, body: Body<AnyValue>) {
        if attempt.is_interrupted(self.engine) {
            drop(attempt);
            self.fail(self.unavailable("the runtime was shut down while it ran"));
            return;
        }
        if let Some(state) = state
            && let Err(error) = attempt.check_read(state)
        {
            drop(attempt);
            self.fail(error);
            return;
        }
        let body = match &body {
            Body::Deferred(deferred) if self.hosted.is_atomic() => deferred.take_failure().map_or(body, Body::Now),
            _ => body,
        };
        let committed = match body {
            Body::Now(given) if self.is_failed_message(&given) => {
                let is_final = self.is_failure_final();
                attempt.undo(state);
                // The error is converted to text, so that the error of an inner call counts as a failure of this message.
                let text = given.map_or_else(|error| sentence(&*error), |_| "it has returned `Err`".to_owned());
                Err(self.failure_of_message(text, is_final))
            }
            Body::Now(given) => self.commit_result(attempt, event, state, given),
            Body::Deferred(deferred) => self.commit_deferred(attempt, event, state, deferred),
            Body::Later(_) => Err(errors::dropped_reply(self.call.head())),
        };
        if let Err(error) = committed {
            self.fail(error);
        }
    }

    /// Call it before the attempt ends.
    fn is_failure_final(&self) -> bool {
        self.hosted.activation.with_effects(self.call.head().id, |effects| effects.is_failure_final()) == Some(true)
    }

    fn failure_of_message(&self, mut text: String, is_final: bool) -> TaskError {
        if is_final {
            text += "; it is not repeated, since it has called one entity twice, and may have taken a change back";
        }
        errors::failed(self.call.head(), self.engine, text.into())
            .with_known_cause(is_final.then_some(KnownCause::TakenBack))
    }

    fn is_undone(&self, given: &Given<AnyValue>) -> bool {
        self.hosted.is_atomic() && self.method.of_entity().has_failed(given)
    }

    /// Whether the call delivers a stored message, and its `Err` is not that message's effect. The outbox then decides on a further attempt.
    fn is_failed_message(&self, given: &Given<AnyValue>) -> bool {
        let method = self.method.of_entity();
        let is_retried = || self.hosted.is_atomic() || (method.policy)().max_attempts.is_some();
        self.hosted.is_of_outbox() && method.has_failed(given) && is_retried()
    }

    fn commit_result(
        &self,
        attempt: Attempt,
        event: Option<Vec<u8>>,
        state: Option<&dyn Any>,
        given: Given<AnyValue>,
    ) -> Result<(), TaskError> {
        let Self { call, method, hosted, engine } = *self;
        if matches!(hosted.source, Source::Direct(_)) && !method.info.is_async {
            // A direct call writes nothing, so its answer need not wait.
            attempt.commit(state, event, Bytes::new)?;
            // As for any actor, a panic while the result is stored is a crash.
            let filled = call.cell().fill(engine, given);
            call.end(engine, filled);
            return Ok(());
        }
        let is_undone = self.is_undone(&given);
        let ended = self.ended(given);
        // Empty bytes stand for an answer that is not stored.
        let answer = || match &ended {
            Ended::Encoded(answer) => stored_record(answer).unwrap_or_default(),
            Ended::Given(_) => Bytes::new(),
        };
        let written = if is_undone { attempt.refuse(state, answer)? } else { attempt.commit(state, event, answer)? };
        hosted.activation.host.when_stored(engine, written, self.answer_with(ended));
        Ok(())
    }

    fn commit_deferred(
        &self,
        attempt: Attempt,
        event: Option<Vec<u8>>,
        state: Option<&dyn Any>,
        deferred: Deferred<AnyValue>,
    ) -> Result<(), TaskError> {
        let written = attempt.commit(state, event, Bytes::new)?;
        if self.hosted.is_of_outbox() {
            // No caller waits for the reply.
            let answer = self.answer_with(Ended::Encoded(Ok(Vec::new())));
            self.hosted.activation.host.when_stored(self.engine, written, answer);
        } else {
            self.call.clone().defer(self.engine, deferred);
        }
        Ok(())
    }
}
