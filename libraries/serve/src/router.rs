//! `Router`: the shell of the [core](crate::core) on the path of a request.
//!
//! Usually no other thread takes part in a request. The requests of a call share one future, which makes the call when one of them polls it.
//! When the last request is dropped, the future is dropped too, and that cancels the call. The controller also polls each call that takes
//! long, so a caller that stops polling does not keep its place at a replica.
//!
//! A request that need not wait for a replica usually begins as a cheaper [lone call](request).

mod attended;
mod request;
mod straggler;

use std::{
    any::Any,
    collections::BTreeMap,
    future::{poll_fn, Future},
    panic::AssertUnwindSafe,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use actinic::{AcceptedWork, Data, Runtime, TaskError, TaskErrorKind};
use futures::{
    channel::oneshot,
    future::{select, BoxFuture, Either, Shared, WeakShared},
    FutureExt,
};
use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::mpsc::UnboundedSender;

use self::straggler::Unanswered;
use crate::{
    controller::Command,
    core::{is_fatal, CallEnd, Effect, FailedCall, Load, Queued, ReplicaId, Retries, RouterCore, Ticket, VersionId},
    metrics::EndedRequests,
    version::{Answer, Factory, Replica},
};

/// The longest wait for the report of a replica's death, after a call has failed with `ActorDied`.
const DEATH_WAIT_MAX: Duration = Duration::from_secs(1);

/// The longest wait for the answer of a killed replica, which tells whether the call has run.
const KILLED_WAIT_MAX: Duration = Duration::from_millis(500);

/// From this age on, a call is examined to learn the concurrency of its replica.
const EXAMINED_AGE: Duration = Duration::from_millis(5);

/// The longest wait for [`Router::suspects`].
const SUSPECT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The answers of a call. Each request takes its own.
pub(crate) type Answers<R> = Result<Arc<Mutex<Vec<Option<R>>>>, Failure>;

/// A failed call, and its [`Unhandled`].
type Failure = (FailedCall, Arc<dyn Send + Sync>);

#[derive(PartialEq)]
enum FailureCause {
    /// The call was not made, since its replica moves or is gone.
    ReplicaAway,
    Other,
}

/// An accepted request, over all its attempts.
pub(crate) struct Admission {
    _work: AcceptedWork,
    _open: Arc<()>,
    /// `None` before the first attempt.
    ticket: Option<Ticket>,
    /// The `Unhandled` of the last failed call. It is kept only to delay its drop.
    last_failure: Option<Arc<dyn Send + Sync>>,
}

pub(crate) type WeakCall<R> = WeakShared<BoxFuture<'static, Answers<R>>>;
type SharedCall<R> = Shared<BoxFuture<'static, Answers<R>>>;
type Submitted<Q, R> = (Arc<dyn Replica<Q, R>>, Box<dyn Answer<R>>);

/// The place of a request in a call.
pub(crate) struct Seat<R> {
    call: SharedCall<R>,
    index: usize,
}

pub(crate) type Waiter<Q, R> = (Q, oneshot::Sender<Seat<R>>);
pub(crate) type Effects<Q, R> = Vec<Effect<Waiter<Q, R>>>;
pub(crate) type ModelOf<Q> = Arc<dyn Fn(&Q) -> String + Send + Sync>;

pub(crate) struct State<Q, R> {
    pub(crate) core: RouterCore<Waiter<Q, R>>,
    pub(crate) replicas: BTreeMap<ReplicaId, Arc<dyn Replica<Q, R>>>,
    pub(crate) factories: BTreeMap<VersionId, Factory<Q, R>>,
    /// Receives the outcome of the current start, update or canary.
    pub(crate) on_settled: Option<oneshot::Sender<Result<(), String>>>,
    pub(crate) ended: EndedRequests,
}

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) name: String,
    pub(crate) timeout: Duration,
    pub(crate) retries_max: u32,
    pub(crate) queued_max: usize,
    pub(crate) check_period: Duration,
    pub(crate) check_timeout: Duration,
}

pub(crate) struct Router<Q, R> {
    pub(crate) settings: Settings,
    pub(crate) state: Mutex<State<Q, R>>,
    pub(crate) model_of: Option<ModelOf<Q>>,
    pub(crate) controller: UnboundedSender<Command<Q, R>>,
    /// The executor of the controller, for timers.
    pub(crate) timers: tokio::runtime::Handle,
    pub(crate) rt: Runtime,
    pub(crate) began: Instant,
    /// Each open request and stream holds a clone, which keeps the controller running.
    pub(crate) open: Arc<()>,
    /// An entry for each shared call. The entry is empty once the controller has taken the call.
    pub(crate) calls: Mutex<Slab<Option<WeakCall<R>>>>,
    pub(crate) requests: request::Entries<Q, R>,
    /// Requests that have lost their replica twice take turns under this lock. So a request that crashes each replica does not use up the
    /// retries of the other requests.
    pub(crate) suspects: tokio::sync::Mutex<()>,
}

/// A call at a replica. Its drop tells the core.
struct Ongoing<Q: Data, R: Data> {
    router: Arc<Router<Q, R>>,
    replica: ReplicaId,
    requests: usize,
    load: Option<Load>,
    end: CallEnd,
    /// The key of this call in [`Router::calls`].
    key: usize,
}

impl<Q: Data, R: Data> Drop for Ongoing<Q, R> {
    fn drop(&mut self) {
        self.router.calls.lock().remove(self.key);
        let has_blocked_others = self.router.decide(|state, now, effects| {
            let has_blocked_others = match self.load {
                Some(load) => state.core.on_load_ended(now, self.replica, load),
                None => false,
            };
            state.core.on_call_ended(now, self.replica, self.requests, self.end, effects);
            has_blocked_others
        });
        if has_blocked_others {
            actinic::library::warn_once(&format!(
                "requests of the deployment `{}` wait while its replica loads another model; give the class `max_concurrency`, \
                 or use an `async` method with `ModelCache::get_or_spawn`",
                self.router.settings.name
            ));
        }
    }
}

/// A failed call with requests that may be sent again. Its drop tells the core.
struct Unhandled<Q: Data, R: Data>(Arc<Router<Q, R>>);

impl<Q: Data, R: Data> Drop for Unhandled<Q, R> {
    fn drop(&mut self) {
        let Self(router) = self;
        router.decide(|state, now, effects| state.core.on_failure_handled(now, effects));
    }
}

fn end_of<V>(result: &Result<V, TaskError>) -> CallEnd {
    match result {
        Ok(_) => CallEnd::Answer,
        Err(error) if error.is_exception() && !error.is_cancelled() => CallEnd::Error,
        Err(_) => CallEnd::Unfinished,
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    if let Some(message) = panic.downcast_ref::<String>() {
        return message;
    }
    panic.downcast_ref::<&str>().copied().unwrap_or("no message")
}

/// A request in the queue. Dropping this guard removes the request from the queue.
struct Waiting<'a, Q: Data, R: Data>(&'a Arc<Router<Q, R>>, &'a Ticket);

impl<Q: Data, R: Data> Drop for Waiting<'_, Q, R> {
    fn drop(&mut self) {
        let Self(router, ticket) = *self;
        router.decide(|state, now, effects| state.core.on_withdrawn(now, ticket, effects));
    }
}

/// A request in a call. Its drop tells the core that the caller has left.
struct Seated<'a, Q: Data, R: Data>(&'a Arc<Router<Q, R>>);

impl<Q: Data, R: Data> Drop for Seated<'_, Q, R> {
    fn drop(&mut self) {
        let Self(router) = *self;
        router.decide(|state, now, effects| state.core.on_abandoned(now, effects));
    }
}

impl<Q: Data, R: Data> Router<Q, R> {
    /// Passes an event to the core, and carries out its effects outside of the lock.
    pub(crate) fn decide<V>(
        self: &Arc<Self>,
        event: impl FnOnce(&mut State<Q, R>, Duration, &mut Effects<Q, R>) -> V,
    ) -> V {
        let mut effects = Vec::new();
        let mut calls = Vec::new();
        let mut refused = Vec::new();
        let mut state = self.state.lock();
        let value = event(&mut state, self.began.elapsed(), &mut effects);
        for effect in effects {
            match effect {
                Effect::Call(id, requests, load) => {
                    let replica = state.replicas.get(&id).cloned();
                    calls.push((id, replica, requests, load));
                }
                Effect::Start(id, version) => {
                    if let Some(factory) = state.factories.get(&version) {
                        let _ = self.controller.send(Command::Start(id, factory.clone()));
                    }
                }
                Effect::Stop(id) => {
                    let _ = self.controller.send(Command::Stop(id));
                }
                Effect::Settled(result) => {
                    if let Some(sender) = state.on_settled.take() {
                        let _ = sender.send(result.clone());
                    }
                }
                // Refused requests are kept only so that they are dropped outside of the lock.
                Effect::Refuse(requests) => refused.push(requests),
            }
        }
        drop(state);
        for (id, replica, requests, load) in calls {
            self.seat(id, replica, requests, load);
        }
        value
    }

    /// Creates one shared call for the waiting requests, and sends each of them its seat in that call.
    fn seat(
        self: &Arc<Self>,
        id: ReplicaId,
        replica: Option<Arc<dyn Replica<Q, R>>>,
        waiters: Vec<Waiter<Q, R>>,
        load: Option<Load>,
    ) {
        let (requests, senders): (Vec<Q>, Vec<_>) = waiters.into_iter().unzip();
        let call = self.share(id, requests.len(), load, |ongoing| async move {
            let (replica, answer) = ongoing.router.submit(id, replica, requests)?;
            let examined_at = Instant::now() + EXAMINED_AGE;
            let router = ongoing.router.clone();
            let unanswered = Unanswered(Some((answer, ongoing)));
            router.complete(replica, unanswered, examined_at).await
        });
        for (index, sender) in senders.into_iter().enumerate() {
            let _ = sender.send(Seat { call: call.clone(), index });
        }
    }

    /// Creates the future of a call that has its place at a replica. The call's requests and the controller share this future.
    fn share<F: Future<Output = Answers<R>> + Send + 'static>(
        self: &Arc<Self>,
        replica: ReplicaId,
        requests: usize,
        load: Option<Load>,
        call: impl FnOnce(Ongoing<Q, R>) -> F,
    ) -> SharedCall<R> {
        let key = self.calls.lock().insert(None);
        let ongoing = Ongoing { router: self.clone(), replica, requests, load, end: CallEnd::Unfinished, key };
        let call = call(ongoing).boxed().shared();
        self.calls.lock()[key] = call.downgrade();
        call
    }

    /// Makes a call that has its place at a replica. Runs user code.
    fn submit(
        self: &Arc<Self>,
        id: ReplicaId,
        replica: Option<Arc<dyn Replica<Q, R>>>,
        requests: Vec<Q>,
    ) -> Result<Submitted<Q, R>, Failure> {
        let count = requests.len();
        let Some(replica) = replica.filter(|replica| !replica.is_moving()) else {
            let _ = self.guarded("the drop of a request", || drop(requests));
            self.decide(|state, now, effects| state.core.on_moving(now, id, effects));
            return Err(self.failure(id, count, self.ended(), FailureCause::ReplicaAway));
        };
        let called = self.guarded("the closure of its version", || self.rt.continue_work(|| replica.call(requests)));
        match called {
            Ok(answer) => Ok((replica, answer)),
            Err(error) => Err(self.failure(id, count, error, FailureCause::Other)),
        }
    }

    /// Records a failed call. This must happen before the core learns that the call has ended.
    fn failure(self: &Arc<Self>, id: ReplicaId, requests: usize, error: TaskError, cause: FailureCause) -> Failure {
        let mut state = self.state.lock();
        state.core.on_call_failed();
        let is_replica_gone = cause == FailureCause::ReplicaAway || state.core.is_gone(id);
        let call = FailedCall { error, requests, is_replica_gone };
        (call, Arc::new(Unhandled(self.clone())))
    }

    /// Tells the core how many calls the replica runs at a time, if this call shows it.
    fn examine(self: &Arc<Self>, id: ReplicaId, replica: &dyn Replica<Q, R>, call: &dyn Answer<R>) {
        if let Some(concurrency) = replica.concurrency(call)
            && concurrency > 1
        {
            self.decide(|state, now, effects| state.core.on_concurrency(now, id, concurrency, effects));
        }
    }

    /// Waits for the answers of a call. From `examined_at` on, each poll [examines](Router::examine) the call.
    async fn complete(
        self: Arc<Self>,
        replica: Arc<dyn Replica<Q, R>>,
        mut unanswered: Unanswered<Q, R>,
        examined_at: Instant,
    ) -> Answers<R> {
        let (answer, ongoing) = unanswered.0.as_ref().expect("invariant: only this function takes the call");
        let mut answers = answer.get();
        let id = ongoing.replica;
        let count = ongoing.requests;
        let watched = poll_fn(|cx| {
            if let Poll::Ready(result) = answers.poll_unpin(cx) {
                return Poll::Ready(result);
            }
            // A killed replica that hangs, or is on a silent node, does not answer. The polls of the controller notice that.
            if replica.killed_at().is_some_and(|at| at.elapsed() > KILLED_WAIT_MAX) {
                return Poll::Ready(Err(self.interrupted("its replica was killed, and does not answer")));
            }
            if Instant::now() >= examined_at {
                self.examine(id, &*replica, &**answer);
            }
            Poll::Pending
        });
        let outcome = AssertUnwindSafe(watched).catch_unwind().await;
        // This disarms the guard. The call keeps its place at the replica until `ended` is dropped at the end of this function.
        let mut ended = unanswered.0.take();
        if let Some((_, ongoing)) = &mut ended {
            ongoing.end = outcome.as_ref().map_or(CallEnd::Unfinished, end_of);
        }
        let result = outcome.unwrap_or_else(|_| Err(self.fault("the clone of its answer has panicked".to_owned())));
        let error = match result {
            Ok(answers) if answers.len() == count => {
                let untaken = answers.into_iter().map(Some).collect();
                return Ok(Arc::new(Mutex::new(untaken)));
            }
            Ok(answers) => self.fault(format!("a batch of {count} requests got {} answers", answers.len())),
            Err(error) => error,
        };
        // The core must learn of a dead replica before the requests are sent again, and before this call frees its place there.
        if self.is_lost(&*replica, &error).boxed().await {
            self.decide(|state, now, effects| state.core.on_broken(now, id, &error.to_string(), effects));
        }
        Err(self.failure(id, count, error, FailureCause::Other))
    }

    /// Whether the runtime is drained, and no request is left. Starts and health checks would then only delay the end of the runtime.
    pub(crate) fn is_drained(&self) -> bool {
        // The router itself holds one clone of `open`.
        self.rt.is_draining() && Arc::strong_count(&self.open) == 1 && !self.rt.has_accepted_work()
    }

    /// Whether the replica is dead after this error. The error may also come from another actor, by way of an argument.
    async fn is_lost(&self, replica: &dyn Replica<Q, R>, error: &TaskError) -> bool {
        use TaskErrorKind::{ActorDied, ActorUnavailable};
        // After a fatal error, the replica ends a moment later than its answer arrives.
        let is_own_error = std::ptr::eq(error, error.origin());
        if replica.is_dead() || (is_own_error && is_fatal(error)) {
            return true;
        }
        // An error names an actor by its class, which may be followed by ` 'name'`.
        let is_of_class = |actor: &str| actor.split(" '").next() == Some(replica.class());
        match error.kind() {
            ActorUnavailable { actor, .. } => is_of_class(actor),
            ActorDied { actor, .. } if is_of_class(actor) => {
                let has_exited = self.within(DEATH_WAIT_MAX, replica.watch()).await.is_some();
                has_exited || replica.is_dead()
            }
            _ => false,
        }
    }

    /// Runs `f` in the runtime of the deployment.
    pub(crate) fn entered<V>(&self, f: impl FnOnce() -> V) -> V {
        let is_current = Runtime::current().is_ok_and(|current| current.node_id() == self.rt.node_id());
        let _entered = if is_current { None } else { Some(self.rt.enter()) };
        f()
    }

    /// Runs user code. A panic in that code fails only the request.
    pub(crate) fn guarded<V>(&self, what: &str, code: impl FnOnce() -> V) -> Result<V, TaskError> {
        std::panic::catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
            let message = panic_message(&*panic);
            self.fault(format!("{what} has panicked: {message}"))
        })
    }

    fn fault(&self, message: String) -> TaskError {
        let task = self.settings.name.clone();
        let node = self.rt.node_id().short();
        TaskErrorKind::Panicked { task, node, message, location: "its deployment".to_owned() }.into()
    }

    fn refusal(&self, is_closed: bool) -> TaskError {
        if is_closed {
            return self.ended();
        }
        let actor = self.settings.name.clone();
        let method = "a request".to_owned();
        let limit = self.settings.queued_max;
        TaskErrorKind::PendingCallsLimitExceeded { actor, method, limit }.into()
    }

    pub(crate) fn interrupted(&self, reason: &str) -> TaskError {
        let actor = self.settings.name.clone();
        let method = "a request".to_owned();
        TaskErrorKind::ActorUnavailable { actor, method, reason: reason.to_owned() }.into()
    }

    pub(crate) fn ended(&self) -> TaskError {
        let actor = self.settings.name.clone();
        let method = "a request".to_owned();
        TaskErrorKind::ActorDied { actor, method, reason: "its deployment has ended".to_owned() }.into()
    }

    /// The result of `future`, or `None` after `timeout`. It works in any executor.
    pub(crate) async fn within<F: Future + Unpin>(&self, timeout: Duration, mut future: F) -> Option<F::Output> {
        if let Poll::Ready(value) = futures::poll!(&mut future) {
            return Some(value);
        }
        let timer = {
            let _timers = self.timers.enter();
            tokio::time::sleep(timeout)
        };
        // A timer panics if its executor has ended. The controller ends only when no request can wait any more.
        match select(future, pin!(AssertUnwindSafe(timer).catch_unwind())).await {
            Either::Left((value, _)) => Some(value),
            Either::Right((Ok(()), _)) => None,
            Either::Right((Err(_), future)) => Some(future.await),
        }
    }

    /// Fails if a drain of the runtime refuses a new request.
    pub(crate) fn admit(&self) -> Result<Admission, TaskError> {
        let work = self.rt.accept_work()?;
        Ok(Admission { _work: work, _open: self.open.clone(), ticket: None, last_failure: None })
    }

    /// Fails if the queue would refuse a new request now. The core then records a refusal.
    pub(crate) fn check_room(self: &Arc<Self>) -> Result<(), TaskError> {
        let (has_room, is_closed) = self.decide(|state, now, _| {
            let has_room = state.core.admits(now);
            (has_room, state.core.is_closed())
        });
        if has_room {
            Ok(())
        } else {
            Err(self.refusal(is_closed))
        }
    }

    /// Waits for the lock [`Router::suspects`], if the request is a suspect.
    pub(crate) async fn turn(&self, retries: &Retries) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        if !retries.is_suspect() {
            return None;
        }
        self.within(SUSPECT_WAIT_MAX, self.suspects.lock().boxed()).await
    }

    /// Answers a request. `first_seat` is the request's seat if its call has begun. `retries` decides whether the request is sent again.
    pub(crate) async fn request(
        self: &Arc<Self>,
        admission: &mut Admission,
        request: Q,
        mut retries: Retries,
        mut first_seat: Option<Seat<R>>,
    ) -> Result<R, TaskError> {
        loop {
            let _turn = self.turn(&retries).await;
            let seat = match first_seat.take() {
                Some(seat) => Ok(seat),
                None => self.wait_for_seat(&mut admission.ticket, &request, retries.part).await,
            };
            let mut seat = seat.map_err(|error| retries.final_error(error))?;
            let seated = Seated(self);
            let answers = (&mut seat.call).await;
            // The caller has stayed, so the guard must not report that it has left.
            std::mem::forget(seated);
            let (failed_call, unhandled) = match answers {
                Ok(answers) => {
                    let answer = answers.lock()[seat.index].take();
                    return answer.ok_or_else(|| self.ended());
                }
                Err(failure) => failure,
            };
            admission.last_failure = Some(unhandled);
            retries.on_failed(failed_call)?;
        }
    }

    /// Queues a request, and waits until it has a seat in a call. A new request gets its `ticket` here.
    async fn wait_for_seat(
        self: &Arc<Self>,
        ticket: &mut Option<Ticket>,
        request: &Q,
        part: Option<usize>,
    ) -> Result<Seat<R>, TaskError> {
        let model = if ticket.is_none()
            && let Some(model_of) = &self.model_of
        {
            let name = self.guarded("the closure of `multiplex`", || model_of(request))?;
            Some(Arc::from(name))
        } else {
            None
        };
        let (sender, mut receiver) = oneshot::channel();
        let copy = self.guarded("the clone of its request", || request.clone())?;
        let waiter = (copy, sender);
        let admitted = self.decide(|state, now, effects| {
            let core = &mut state.core;
            let issued = match ticket.take() {
                Some(former) => Some(former),
                None => core.ticket(now, model),
            };
            let Some(ticket) = issued else {
                // A refused request is dropped outside of the lock.
                return Err((core.is_closed(), waiter));
            };
            core.on_request(now, &ticket, Queued { request: waiter, since: now, part }, effects);
            let patience = core.patience(&ticket, Duration::ZERO);
            Ok((patience, ticket, now))
        });
        let (mut patience, issued, since) = admitted.map_err(|(is_closed, _)| self.refusal(is_closed))?;
        let ticket: &Ticket = ticket.insert(issued);
        let waiting = Waiting(self, ticket);
        let seat = loop {
            let Some(wait) = patience else { break receiver.await };
            if let Some(seat) = self.within(wait, &mut receiver).await {
                break seat;
            }
            patience = self.decide(|state, now, effects| {
                state.core.dispatch(now, effects);
                state.core.patience(ticket, now - since)
            });
        };
        // The request has left the queue, so the guard has nothing to remove.
        std::mem::forget(waiting);
        seat.map_err(|_| self.ended())
    }
}
