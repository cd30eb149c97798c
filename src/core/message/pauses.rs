//! `Pauses`: delays the timers of a plain Actix actor during a drain. Its intervals could keep the runtime from ever being idle.
//!
//! Actix polls all futures of a context together, so only the source of a wake-up distinguishes a timer from other work. Tokio wakes
//! timers and sockets on the actor's own thread, outside of any task.
//!
//! Invariant: any other wake-up leads to a poll, also in a pause. So messages and chains of awaited tasks continue.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    task::{Context, Wake, Waker},
    thread::{self, ThreadId},
    time::Instant,
};

use tokio::time::{sleep_until, Sleep};

use super::lives::Lives;

struct ContextWaker {
    lives: Arc<Lives>,
    thread: ThreadId,
    has_work: AtomicBool,
}

impl Wake for ContextWaker {
    fn wake(self: Arc<Self>) {
        if tokio::task::try_id().is_some() || thread::current().id() != self.thread {
            self.has_work.store(true, Ordering::SeqCst);
        }
        self.lives.host.wake();
    }
}

pub(super) struct Pauses {
    waker: Arc<ContextWaker>,
    end: Option<Pin<Box<Sleep>>>,
}

impl Pauses {
    /// Must run on the thread of the host. The first poll is not skipped, since the futures still have another waker.
    pub(super) fn new(lives: Arc<Lives>) -> Self {
        let waker = ContextWaker { lives, thread: thread::current().id(), has_work: AtomicBool::new(true) };
        Self { waker: Arc::new(waker), end: None }
    }

    /// The waker for a poll of the context. `None` if that poll must wait; `cx` is woken at the end of the pause then.
    pub(super) fn waker_for_poll(&mut self, pause_ends: Option<Instant>, cx: &mut Context<'_>) -> Option<Waker> {
        let has_work = self.waker.has_work.swap(false, Ordering::SeqCst);
        self.waker.lives.polls_with_work.fetch_add(u64::from(has_work), Ordering::Relaxed);
        self.end = pause_ends.filter(|_| !has_work).map(|end| Box::pin(sleep_until(end.into())));
        let is_paused = self.end.as_mut().is_some_and(|end| end.as_mut().poll(cx).is_pending());
        (!is_paused).then(|| self.waker.clone().into())
    }
}
