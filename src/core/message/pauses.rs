//! `Pauses`: delays the timers of a plain Actix actor during a drain, since the actor's intervals could keep the runtime busy for ever.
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
    /// Whether anything other than a timer or a socket has woken the context since the last poll.
    has_work: AtomicBool,
}

impl Wake for ContextWaker {
    fn wake(self: Arc<Self>) {
        let is_from_timer_or_socket = tokio::task::try_id().is_none() && thread::current().id() == self.thread;
        if !is_from_timer_or_socket {
            self.has_work.store(true, Ordering::SeqCst);
        }
        self.lives.host.wake();
    }
}

pub(super) struct Pauses {
    waker: Arc<ContextWaker>,
    /// Wakes the host at the end of the present pause.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Pauses {
    /// Must run on the thread of the host. The first poll is not skipped, since the futures still have another waker.
    pub(super) fn new(lives: Arc<Lives>) -> Self {
        let waker = ContextWaker { lives, thread: thread::current().id(), has_work: AtomicBool::new(true) };
        Self { waker: Arc::new(waker), timer: None }
    }

    /// The waker for a poll of the actor's context. `None` if the poll must wait; in that case `cx` is woken at the end of the pause.
    pub(super) fn waker_for_poll(&mut self, pause_ends: Option<Instant>, cx: &mut Context<'_>) -> Option<Waker> {
        let has_work = self.waker.has_work.swap(false, Ordering::SeqCst);
        self.timer = None;
        if has_work {
            self.waker.lives.polls_with_work.fetch_add(1, Ordering::Relaxed);
        } else if let Some(pause_ends) = pause_ends {
            let timer = self.timer.insert(Box::pin(sleep_until(pause_ends.into())));
            let is_paused = timer.as_mut().poll(cx).is_pending();
            if is_paused {
                return None;
            }
        }
        Some(self.waker.clone().into())
    }
}
