//! A request of a deployment, from its admission to its answer.
//!
//! A request that need not wait for a replica begins as a *lone call*: it awaits the result itself, without a shared future or a timer.
//! That needs a timeout of a second or more, and a deployment without a canary or models. Every other request is [`Attended`]. So is a
//! lone call once it fails or takes long.
//!
//! Invariants:
//! - Each open request has an entry, and only that request removes it. The entry of a lone call holds its place at the replica.
//! - The controller makes each lone call attended within two ticks, and wakes its request. So the timer starts in time.

use std::{
    future::{poll_fn, ready},
    panic::{catch_unwind, AssertUnwindSafe},
    pin::pin,
    sync::{Arc, Weak},
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use actinic::{Data, TaskError, TaskErrorKind};
use futures::{future::BoxFuture, FutureExt};
use parking_lot::Mutex;
use slab::Slab;

use super::{attended::Attended, Admission, Router, Seat, Seated, SharedCall, Submitted, Unanswered};
use crate::core::{CallEnd, ReplicaId, Retries};

/// A request with a shorter timeout needs its timer from the start.
const LONE_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// A lone call of this age becomes attended at the next tick of the controller.
const LONE_AGE_MAX: Duration = Duration::from_millis(10);

pub(crate) type Entries<Q, R> = Mutex<Slab<Entry<Q, R>>>;
type AttendedRequest<R> = Attended<Result<R, TaskError>>;
type LoneAnswers<R> = BoxFuture<'static, Result<Vec<R>, TaskError>>;
type Admitted<'a, Q, R> = (Registered<'a, Q, R>, Option<LoneAnswers<R>>);

/// An open request. Exactly one of the fields is set.
pub(crate) struct Entry<Q, R> {
    lone: Option<LoneCall<Q, R>>,
    attended: Option<Arc<AttendedRequest<R>>>,
}

struct Request<Q> {
    admission: Admission,
    value: Q,
    timeout: Duration,
    /// The time of its lone call.
    since: Option<Duration>,
}

struct LoneCall<Q, R> {
    request: Request<Q>,
    replica: ReplicaId,
    submitted: Submitted<Q, R>,
    waker: Waker,
}

/// The key of an entry. Its drop removes the entry, and cancels the request.
struct Registered<'a, Q: Data, R: Data>(&'a Arc<Router<Q, R>>, usize);

impl<Q: Data, R: Data> Registered<'_, Q, R> {
    /// Removes the entry if it is a lone call.
    fn into_lone(self) -> Result<LoneCall<Q, R>, Self> {
        let mut entries = self.0.requests.lock();
        let Some(call) = entries[self.1].lone.take() else { return Err(self) };
        entries.remove(self.1);
        std::mem::forget(self);
        Ok(call)
    }
}

impl<Q: Data, R: Data> Drop for Registered<'_, Q, R> {
    fn drop(&mut self) {
        let entry = self.0.requests.lock().remove(self.1);
        if let Some(LoneCall { replica, submitted, .. }) = entry.lone {
            drop(Seated(self.0));
            drop(self.0.share_lone(replica, submitted));
        }
    }
}

impl<Q: Data, R: Data> Router<Q, R> {
    /// Answers a new request within `timeout`.
    pub(crate) async fn answer(self: &Arc<Self>, value: Q, timeout: Duration) -> Result<R, TaskError> {
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let register = |admission| self.register(Request { admission, value, timeout, since: None }, waker);
        let (mut registered, answers) =
            self.admit().and_then(register).inspect_err(|_| self.state.lock().ended.on_error())?;
        if let Some(answer) = self.await_lone(registered.1, answers).await {
            match registered.into_lone() {
                Ok(call) => {
                    self.decide(|state, now, effects| {
                        state.ended.on_answer(now.saturating_sub(call.request.since.unwrap_or(now)));
                        state.core.on_call_ended(now, call.replica, 1, CallEnd::Answer, effects);
                    });
                    return Ok(answer);
                }
                Err(kept) => registered = kept,
            }
        }
        let (_waker, attended) = {
            let entry = &mut self.requests.lock()[registered.1];
            (self.attend_entry(entry), entry.attended.clone().expect("invariant: the entry is no lone call"))
        };
        poll_fn(|cx| attended.poll(cx)).await
    }

    /// Adds the entry of a request. If a replica has room now, makes the lone call, and also returns its answers.
    fn register(self: &Arc<Self>, mut request: Request<Q>, waker: Waker) -> Result<Admitted<'_, Q, R>, TaskError> {
        let insert = |lone, attended| Registered(self, self.requests.lock().insert(Entry { lone, attended }));
        let may_be_lone = request.timeout >= LONE_TIMEOUT_MIN && self.model_of.is_none();
        let place = || {
            self.decide(|state, now, effects| {
                let (ticket, id) = state.core.on_lone_request(now, effects)?;
                Some((ticket, id, state.replicas.get(&id).cloned(), now))
            })
        };
        let Some((ticket, id, replica, now)) = may_be_lone.then(place).flatten() else {
            return Ok((insert(None, Some(self.attend(request, None))), None));
        };
        (request.admission.ticket, request.since) = (Some(ticket), Some(now));
        let value = self.guarded("the clone of its request", || request.value.clone());
        match self.submit(id, replica, vec![value.inspect_err(|_| self.fail_lone(id))?]) {
            Ok(submitted) => {
                let answers = submitted.1.get();
                Ok((insert(Some(LoneCall { request, replica: id, submitted, waker }), None), Some(answers)))
            }
            Err(failure) => {
                self.fail_lone(id);
                Ok((insert(None, Some(self.attend(request, Some(ready(Err(failure)).boxed().shared())))), None))
            }
        }
    }

    /// The answer of a lone call. `None` if the request must be attended; its shared call then reads the result again.
    async fn await_lone(&self, key: usize, answers: Option<LoneAnswers<R>>) -> Option<R> {
        let (mut answers, mut is_first) = (answers?, true);
        poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| answers.poll_unpin(cx))) {
            Ok(Poll::Pending) if std::mem::take(&mut is_first) => Poll::Pending,
            Ok(Poll::Pending) => {
                // The former waker is dropped without the lock, since it may own other requests.
                let replace = |call: &mut LoneCall<Q, R>| std::mem::replace(&mut call.waker, cx.waker().clone());
                let former = self.requests.lock()[key].lone.as_mut().map(replace);
                former.map_or(Poll::Ready(None), |_| Poll::Pending)
            }
            Ok(Poll::Ready(Ok(mut answers))) if answers.len() == 1 => Poll::Ready(answers.pop()),
            _ => Poll::Ready(None),
        })
        .await
    }

    /// Notes the end of a request for the metrics.
    pub(crate) fn count(&self, began: Duration, has_answer: bool) {
        let latency = self.began.elapsed().saturating_sub(began);
        match has_answer {
            true => self.state.lock().ended.on_answer(latency),
            false => self.state.lock().ended.on_error(),
        }
    }

    fn fail_lone(self: &Arc<Self>, replica: ReplicaId) {
        self.decide(|state, now, effects| state.core.on_call_ended(now, replica, 1, CallEnd::Unfinished, effects));
    }

    /// The shared call that takes over the place of a lone one.
    fn share_lone(self: &Arc<Self>, id: ReplicaId, (replica, answer): Submitted<Q, R>) -> SharedCall<R> {
        self.share(id, 1, None, |ongoing| {
            self.clone().complete(replica, Unanswered(Some((answer, ongoing))), Instant::now())
        })
    }

    /// Makes a lone call attended. Returns its waker, which must be dropped without the lock.
    fn attend_entry(self: &Arc<Self>, entry: &mut Entry<Q, R>) -> Option<Waker> {
        let LoneCall { request, replica, submitted, waker } = entry.lone.take()?;
        entry.attended = Some(self.attend(request, Some(self.share_lone(replica, submitted))));
        Some(waker)
    }

    /// The future of a request. `first` is its call, if that has begun.
    fn attend(self: &Arc<Self>, request: Request<Q>, first: Option<SharedCall<R>>) -> Arc<AttendedRequest<R>> {
        let router = self.clone();
        let answer = async move {
            let began = request.since.unwrap_or_else(|| router.began.elapsed());
            let answer = async {
                let Request { mut admission, value, timeout, since } = request;
                let left = since.map_or(timeout, |since| timeout.saturating_sub(router.began.elapsed() - since));
                let first = first.map(|call| Seat { call, index: 0 });
                let answer =
                    pin!(router.request(&mut admission, value, Retries::new(router.settings.retries_max), first));
                router
                    .within(left, answer)
                    .await
                    .unwrap_or_else(|| Err(TaskErrorKind::TimedOut { waited: timeout }.into()))
            };
            let answer = AssertUnwindSafe(answer).catch_unwind().await;
            let answer = answer
                .unwrap_or_else(|_| Err(router.fault("the drop of a request or of an answer has panicked".to_owned())));
            router.count(began, answer.is_ok());
            answer
        };
        Attended::new(answer.boxed())
    }

    /// A tick of the controller. It runs no user code. Returns the requests that their callers do not poll.
    pub(crate) fn neglected_requests(self: &Arc<Self>) -> Vec<Weak<AttendedRequest<R>>> {
        let (mut entries, now) = (self.requests.lock(), self.began.elapsed());
        let (mut wakers, mut neglected) = (Vec::new(), Vec::new());
        for (_, entry) in entries.iter_mut() {
            if entry.lone.as_ref().and_then(|call| call.request.since).is_some_and(|since| now > since + LONE_AGE_MAX) {
                wakers.extend(self.attend_entry(entry));
            }
            neglected.extend(entry.attended.iter().filter(|request| request.is_neglected()).map(Arc::downgrade));
        }
        drop(entries);
        wakers.into_iter().for_each(Waker::wake);
        neglected
    }
}
