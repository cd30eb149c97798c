//! An [`ObjectRef`] as the future of its value.

use std::{
    future::{Future, IntoFuture},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use actinic_actors::runtime::{
    await_streak::StreakWait,
    blocking,
    context::{self, PendingAwait},
    polling,
    remote_object::{Fetching, RemoteObject},
    slot::{Stored, Waiter},
    task::Object,
    wait::OpenWait,
};

use super::{
    value::{decode, read},
    Held, ObjectRef, Registration, TypedObject,
};
use crate::{Data, TaskError, TaskErrorKind};

pub(super) struct Polled<T> {
    pub(super) cell: Arc<dyn TypedObject<T>>,
    wait: Wait,
}

#[derive(Default)]
struct Wait {
    was_pending: bool,
    fetching: Option<Arc<Fetching>>,
    waiting: Option<(Registration, Waker)>,
    open: Option<OpenWait>,
    awaited: PendingAwait,
    streak: StreakWait,
}

actinic_actors::thread_safe!(Wait { was_pending, fetching, waiting, open, awaited, streak });

fn not_ready_error() -> TaskError {
    TaskErrorKind::TimedOut { waited: Duration::ZERO }.into()
}

impl Wait {
    /// Arranges to wake the current task when `object` is ready. Returns `false` if the object is ready already.
    fn begin(&mut self, object: Arc<dyn Object>, cx: &Context<'_>) -> bool {
        if let Some((registration, waker)) = &self.waiting
            && waker.will_wake(cx.waker())
            && Arc::ptr_eq(&registration.on, &object)
        {
            return !object.is_ready();
        }
        let waker = cx.waker().clone();
        let registration = Registration::of(object, Waiter::Waker(waker.clone()));
        self.open = registration.as_ref().and_then(|registration| OpenWait::of_future(&registration.on, &waker));
        self.waiting = registration.map(|registration| (registration, waker));
        self.waiting.is_some()
    }

    fn on_pending(&mut self, object: &dyn Fn() -> Arc<dyn Object>, cx: &Context<'_>) {
        let is_first = !self.was_pending;
        self.was_pending = true;
        if is_first && context::cpu() != context::Cpu::None && !context::is_polled_with(cx.waker()) {
            // This poll counts as a check for readiness, since the future may be dropped at once, as by `now_or_never`.
            polling::on_not_ready(&[object()], polling::WAIT_COST);
        }
        blocking::leave_to_others(&mut self.awaited, cx.waker(), is_first);
        if self.streak.on_pending() {
            cx.waker().wake_by_ref();
        }
    }

    fn end(&mut self) {
        self.open = None;
        self.waiting = None;
        self.awaited.end();
        self.streak.end();
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if let Some((registration, _)) = &self.waiting {
            super::abandoned::on_dropped_wait(&registration.on);
        }
    }
}

impl<T: Data> ObjectRef<T> {
    /// The reference itself. Without this method, the call would be ambiguous where `TryFutureExt` is imported.
    #[doc(hidden)]
    #[must_use]
    pub fn into_future(self) -> Self {
        self
    }
}

impl<T: Data> Polled<T> {
    /// Polls the value, and arranges to wake the current task if the value is pending.
    fn poll_value(&mut self, cx: &Context<'_>) -> Poll<Result<T, TaskError>> {
        if let Some(poll) = self.poll_outcome(cx) {
            return poll;
        }
        if let Some(open) = &self.wait.open
            && let Some(error) = open.error()
        {
            return Poll::Ready(Err(error));
        }
        let is_waiting = self.wait.begin(self.cell.clone(), cx);
        if is_waiting {
            return Poll::Pending;
        }
        // The object has become ready after the first `poll_outcome`.
        self.poll_outcome(cx).unwrap_or_else(|| Poll::Ready(Err(not_ready_error())))
    }

    /// Polls the outcome of the object, which is pending while the value is fetched to this machine. `None` if there is no outcome yet.
    fn poll_outcome(&mut self, cx: &Context<'_>) -> Option<Poll<Result<T, TaskError>>> {
        let Self { cell, wait } = self;
        let outcome = cell.slot().outcome()?;
        let Ok(Stored::Remote(remote)) = outcome else { return Some(Poll::Ready(read(outcome, None))) };
        if let Some(parts) = remote.parts_now() {
            return Some(Poll::Ready(decode(&parts)));
        }
        let fetching = wait.fetching.get_or_insert_with(|| RemoteObject::fetch(remote)).clone();
        let is_waiting = wait.begin(fetching.clone(), cx);
        if is_waiting {
            return Some(Poll::Pending);
        }
        let value = match fetching.parts() {
            Some(Ok(parts)) => decode(&parts),
            Some(Err(error)) => Err(error),
            None => Err(not_ready_error()),
        };
        Some(Poll::Ready(value))
    }
}

impl<T: Data> Future for ObjectRef<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Held::Plain(cell) = &self.held {
            if let Some(outcome) = cell.slot().outcome()
                && !matches!(outcome, Ok(Stored::Remote(_)))
            {
                return Poll::Ready(read(outcome, None));
            }
            let polled = Box::new(Polled { cell: cell.clone(), wait: Wait::default() });
            self.held = Held::Polled(Some(polled));
        }
        let Held::Polled(Some(polled)) = &mut self.held else {
            unreachable!("invariant: only the drop takes the object")
        };
        let poll = polled.poll_value(cx);
        let Polled { cell, wait } = &mut **polled;
        if let Poll::Ready(ready) = poll {
            wait.end();
            self.held = Held::Plain(cell.clone());
            return Poll::Ready(ready);
        }
        wait.on_pending(&|| cell.clone(), cx);
        Poll::Pending
    }
}

impl<T: Data> IntoFuture for &ObjectRef<T> {
    type Output = Result<T, TaskError>;
    type IntoFuture = ObjectRef<T>;

    fn into_future(self) -> ObjectRef<T> {
        self.clone()
    }
}
