//! `Router`: the shell of the [core](crate::core) on the path of a request.
//!
//! Usually no other thread takes part in a request. The requests of a call share one future, which makes the call when one of them polls it.
//! When the last of them is dropped, so is that future, which cancels the call. The controller also polls each call that takes long, so a caller
//! that stops polling keeps no place at a replica.

use std::{
    collections::BTreeMap,
    future::Future,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use actinic::{Data, Runtime, TaskError, TaskErrorKind};
use futures::{
    channel::oneshot,
    future::{select, BoxFuture, Either, Shared, WeakShared},
    FutureExt,
};
use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::mpsc::UnboundedSender;

use crate::{
    controller::Command,
    core::{Effect, Queued, ReplicaId, RouterCore, Ticket, VersionId, MODEL_PATIENCE},
    version::{Answer, Factory, Replica},
};

/// How often a request is sent again although it has not run, each time to another replica.
const REFUSALS_MAX: u32 = 100;

/// The longest wait for [`Router::suspects`].
const SUSPECT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The answers of a call. Each request takes its own.
pub(crate) type Answers<R> = Result<Arc<Mutex<Vec<Option<R>>>>, TaskError>;

pub(crate) type WeakCall<R> = WeakShared<BoxFuture<'static, Answers<R>>>;

/// The place of a request in a call.
pub(crate) struct Seat<R> {
    call: Shared<BoxFuture<'static, Answers<R>>>,
    replica: ReplicaId,
    index: usize,
    is_shared: bool,
}

pub(crate) type Waiter<Q, R> = (Q, oneshot::Sender<Seat<R>>);
pub(crate) type Effects<Q, R> = Vec<Effect<Waiter<Q, R>>>;
pub(crate) type ModelOf<Q> = Arc<dyn Fn(&Q) -> String + Send + Sync>;

pub(crate) struct State<Q, R> {
    pub(crate) core: RouterCore<Waiter<Q, R>>,
    pub(crate) replicas: BTreeMap<ReplicaId, Arc<dyn Replica<Q, R>>>,
    pub(crate) factories: BTreeMap<VersionId, Factory<Q, R>>,
    /// Gets the end of the current start, update or canary.
    pub(crate) on_settled: Option<oneshot::Sender<Result<(), String>>>,
    /// The longest `batch_wait` of all versions.
    pub(crate) batch_wait: Duration,
}

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) name: String,
    pub(crate) timeout: Duration,
    pub(crate) retries_max: u32,
    pub(crate) queued_max: usize,
    /// The period and the timeout.
    pub(crate) health_check: (Duration, Duration),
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
    /// Each open request and stream has a clone, since it needs the controller.
    pub(crate) open: Arc<()>,
    /// An entry for each ongoing call. It is empty once the controller has taken the call.
    pub(crate) calls: Mutex<Slab<Option<WeakCall<R>>>>,
    /// Requests that were lost twice take turns. So one that ends each replica does not use up the retries of the others.
    pub(crate) suspects: tokio::sync::Mutex<()>,
}

/// A call at a replica. Its drop tells the core.
struct Ongoing<Q: Data, R: Data> {
    router: Arc<Router<Q, R>>,
    replica: ReplicaId,
    requests: usize,
    /// Its place in [`Router::calls`].
    key: usize,
}

impl<Q: Data, R: Data> Drop for Ongoing<Q, R> {
    fn drop(&mut self) {
        self.router.calls.lock().remove(self.key);
        self.router.decide(|state, now, effects| state.core.on_call_ended(now, self.replica, self.requests, effects));
    }
}

/// Cancels a call at its drop. A synchronous method runs on, so the call keeps its place until it has ended, or for the timeout of a request.
struct Unanswered<Q: Data, R: Data>(Option<OpenRequest<Q, R>>);

type OpenRequest<Q, R> = (Box<dyn Answer<R>>, Ongoing<Q, R>);

impl<Q: Data, R: Data> Drop for Unanswered<Q, R> {
    fn drop(&mut self) {
        let Some((answer, ongoing)) = self.0.take() else { return };
        let router = ongoing.router.clone();
        router.entered(|| answer.cancel(&router.rt));
        router.timers.spawn(async move {
            let _ = tokio::time::timeout(ongoing.router.settings.timeout, answer.get()).await;
            drop(ongoing);
        });
    }
}

/// A request in the queue. Its drop removes it.
struct Waiting<'a, Q: Data, R: Data>(&'a Arc<Router<Q, R>>, &'a Ticket);

impl<Q: Data, R: Data> Drop for Waiting<'_, Q, R> {
    fn drop(&mut self) {
        self.0.decide(|state, now, effects| state.core.on_withdrawn(now, self.1, effects));
    }
}

/// Whether the replica was lost, so that another one may succeed.
pub(crate) fn is_loss(error: &TaskError) -> bool {
    use TaskErrorKind as K;
    matches!(
        error.kind(),
        K::ActorUnavailable { .. } | K::WorkerLost { .. } | K::ObjectLost { .. } | K::OwnerDied { .. }
    )
}

impl<Q: Data, R: Data> Router<Q, R> {
    /// Passes an event to the core, and carries out its effects outside of the lock.
    pub(crate) fn decide<V>(
        self: &Arc<Self>,
        event: impl FnOnce(&mut State<Q, R>, Duration, &mut Effects<Q, R>) -> V,
    ) -> V {
        let (mut effects, mut calls, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        let mut state = self.state.lock();
        let value = event(&mut state, self.began.elapsed(), &mut effects);
        for effect in effects {
            match effect {
                Effect::Call(id, requests) => calls.push((id, state.replicas.get(&id).cloned(), requests)),
                Effect::Start(id, version) => {
                    let start = state.factories.get(&version).map(|factory| Command::Start(id, factory.clone()));
                    start.into_iter().for_each(|start| drop(self.controller.send(start)));
                }
                Effect::Stop(id) => drop(self.controller.send(Command::Stop(id))),
                Effect::Settled(result) => {
                    state.on_settled.take().into_iter().for_each(|sender| drop(sender.send(result.clone())))
                }
                Effect::Refuse(requests) => refused.push(requests),
            }
        }
        drop(state);
        calls.into_iter().for_each(|(id, replica, requests)| self.seat(id, replica, requests));
        value
    }

    fn seat(self: &Arc<Self>, id: ReplicaId, replica: Option<Arc<dyn Replica<Q, R>>>, waiters: Vec<Waiter<Q, R>>) {
        let key = self.calls.lock().insert(None);
        let ongoing = Ongoing { router: self.clone(), replica: id, requests: waiters.len(), key };
        let (requests, senders): (Vec<Q>, Vec<_>) = waiters.into_iter().unzip();
        let call = async move {
            let (router, count) = (ongoing.router.clone(), ongoing.requests);
            let replica = replica.ok_or_else(|| router.ended())?;
            let answer =
                std::panic::catch_unwind(AssertUnwindSafe(|| router.rt.continue_work(|| replica.call(requests))));
            let answer = answer.map_err(|_| router.fault("the closure of its version has panicked".to_owned()))?;
            let (answers, mut unanswered) = (answer.get(), Unanswered(Some((answer, ongoing))));
            let answers = AssertUnwindSafe(answers).catch_unwind().await;
            let _ongoing = unanswered.0.take();
            let answers =
                answers.unwrap_or_else(|_| Err(router.fault("the clone of its answer has panicked".to_owned())));
            match answers {
                Ok(answers) if answers.len() == count => {
                    Ok(Arc::new(Mutex::new(answers.into_iter().map(Some).collect())))
                }
                Ok(answers) => Err(router.fault(format!("a batch of {count} requests got {} answers", answers.len()))),
                Err(error) => {
                    // Before the requests are repeated, and before the place of this call is free.
                    if replica.is_lost_by(&error) {
                        router.decide(|state, now, effects| state.core.on_broken(now, id, &error.to_string(), effects));
                    }
                    Err(error)
                }
            }
        };
        let (call, is_shared) = (call.boxed().shared(), senders.len() > 1);
        self.calls.lock()[key] = call.downgrade();
        for (index, sender) in senders.into_iter().enumerate() {
            drop(sender.send(Seat { call: call.clone(), replica: id, index, is_shared }));
        }
    }

    /// Runs `f` in the runtime of the deployment.
    pub(crate) fn entered<V>(&self, f: impl FnOnce() -> V) -> V {
        let is_current = Runtime::current().is_ok_and(|current| current.node_id() == self.rt.node_id());
        let _entered = (!is_current).then(|| self.rt.enter());
        f()
    }

    fn fault(&self, message: String) -> TaskError {
        let (task, node) = (self.settings.name.clone(), self.rt.node_id().short());
        TaskErrorKind::Panicked { task, node, message, location: "its deployment".to_owned() }.into()
    }

    pub(crate) fn ended(&self) -> TaskError {
        let (actor, method) = (self.settings.name.clone(), "a request".to_owned());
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

    /// Answers a request. It is sent again up to `retries` times if it may have run at a lost replica.
    pub(crate) async fn request(self: &Arc<Self>, request: Q, retries: u32) -> Result<R, TaskError> {
        let _accepted = (self.rt.accept_work()?, self.open.clone());
        let model = self.model_of.as_ref().map(|model_of| model_of(&request).into());
        let ticket = self.decide(|state, _, _| state.core.ticket(model).ok_or(state.core.is_closed()));
        let ticket = ticket.map_err(|is_closed| {
            let (actor, method, limit) = (self.settings.name.clone(), "a request".to_owned(), self.settings.queued_max);
            if is_closed {
                self.ended()
            } else {
                TaskErrorKind::PendingCallsLimitExceeded { actor, method, limit }.into()
            }
        })?;
        // The error of an attempt that may have had an effect. A later error must not deny that.
        let (mut may_have_run, mut is_alone, mut refusals, mut losses) = (None, false, 0, 0);
        loop {
            let _turn = match losses {
                0 | 1 => None,
                _ => self.within(SUSPECT_WAIT_MAX, self.suspects.lock().boxed()).await,
            };
            let Some(seat) = self.wait_for_seat(&ticket, request.clone(), is_alone).await else {
                return Err(may_have_run.unwrap_or_else(|| self.ended()));
            };
            let error = match seat.call.await {
                Ok(answers) => return answers.lock()[seat.index].take().ok_or_else(|| self.ended()),
                Err(error) => error,
            };
            match error.kind() {
                TaskErrorKind::ActorDied { .. }
                    if refusals < REFUSALS_MAX && self.state.lock().core.is_gone(seat.replica) =>
                {
                    refusals += 1
                }
                TaskErrorKind::ActorDied { .. } if seat.is_shared => is_alone = true,
                kind if seat.is_shared && (error.is_exception() || matches!(kind, TaskErrorKind::Codec { .. })) => {
                    (may_have_run, is_alone) = (Some(error), true)
                }
                _ if is_loss(&error) && losses < retries => {
                    (may_have_run, is_alone, losses) = (Some(error), true, losses + 1)
                }
                _ => return Err(may_have_run.filter(|_| error.is_safe_to_retry()).unwrap_or(error)),
            }
        }
    }

    /// `None` if the deployment has ended.
    async fn wait_for_seat(self: &Arc<Self>, ticket: &Ticket, request: Q, is_alone: bool) -> Option<Seat<R>> {
        let (sender, mut seat) = oneshot::channel();
        let batch_wait = self.decide(|state, now, effects| {
            state.core.on_request(now, ticket, Queued { request: (request, sender), since: now, is_alone }, effects);
            state.batch_wait
        });
        let waiting = Waiting(self, ticket);
        // The times at which the request stops waiting for others. The ticks of the controller are too rare for them.
        let patience = [batch_wait, if self.model_of.is_some() { MODEL_PATIENCE } else { Duration::ZERO }];
        let mut patience = patience.into_iter().filter(|wait| !wait.is_zero());
        let seat = loop {
            let Some(wait) = patience.next() else { break seat.await };
            match self.within(wait, &mut seat).await {
                Some(seat) => break seat,
                None => self.decide(|state, now, effects| state.core.dispatch(now, effects)),
            }
        };
        std::mem::forget(waiting);
        seat.ok()
    }
}
