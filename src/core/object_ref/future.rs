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
    asked: bool,
    fetching: Option<Arc<Fetching>>,
    waiting: Option<(Registration, Waker)>,
    open: Option<OpenWait>,
    awaited: PendingAwait,
    streak: StreakWait,
}

actinic_actors::thread_safe!(Wait { asked, fetching, waiting, open, awaited, streak });

fn lost() -> TaskError {
    TaskErrorKind::TimedOut { waited: Duration::ZERO }.into()
}

impl Wait {
    /// Wakes the current task when `object` is ready. Returns `false` if it is ready already.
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
        let is_first = !std::mem::replace(&mut self.asked, true);
        if is_first && context::cpu() != context::Cpu::None && !context::is_polled_with(cx.waker()) {
            // The future may be dropped at once, as by `now_or_never`.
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
    /// Polls a value that is ready or on its way to this machine.
    fn poll_ready(&mut self, cx: &Context<'_>) -> Option<Poll<Result<T, TaskError>>> {
        let Self { cell, wait } = self;
        let outcome = cell.slot().outcome()?;
        let Ok(Stored::Remote(remote)) = outcome else { return Some(Poll::Ready(read(outcome, None))) };
        if let Some(parts) = remote.parts_now() {
            return Some(Poll::Ready(decode(&parts)));
        }
        let fetching = wait.fetching.get_or_insert_with(|| RemoteObject::fetch(remote)).clone();
        if wait.begin(fetching.clone(), cx) {
            return Some(Poll::Pending);
        }
        Some(Poll::Ready(fetching.parts().unwrap_or_else(|| Err(lost())).and_then(|parts| decode(&parts))))
    }
}

impl<T: Data> Future for ObjectRef<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Held::Plain(cell) = &self.held {
            if let Some(outcome) = cell.slot().outcome().filter(|outcome| !matches!(outcome, Ok(Stored::Remote(_)))) {
                return Poll::Ready(read(outcome, None));
            }
            self.held = Held::Polled(Some(Box::new(Polled { cell: cell.clone(), wait: Wait::default() })));
        }
        let Held::Polled(Some(this)) = &mut self.held else {
            unreachable!("invariant: only the drop takes the object")
        };
        let mut polled = this.poll_ready(cx).or_else(|| Some(Poll::Ready(Err(this.wait.open.as_ref()?.error()?))));
        if polled.is_none() && !this.wait.begin(this.cell.clone(), cx) {
            polled = Some(this.poll_ready(cx).unwrap_or_else(|| Poll::Ready(Err(lost()))));
        }
        let Polled { cell, wait } = &mut **this;
        if let Some(Poll::Ready(ready)) = polled {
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
