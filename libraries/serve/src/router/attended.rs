//! `Attended`: a future that the controller polls if its caller does not.
//!
//! So a request can time out, be sent again, and stop delaying a shutdown, even while its caller does not poll it.

use std::{
    sync::{
        atomic::{AtomicU8, Ordering},
        Arc,
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{future::BoxFuture, task::AtomicWaker, FutureExt};
use parking_lot::Mutex;

/// The future was polled since its last wake-up.
const POLLED: u8 = 0;
/// The future is new, or was woken since its last poll.
const WOKEN: u8 = 1;
/// A tick of the controller has found that the future still waits for its poll.
const OVERDUE: u8 = 2;

/// The waker of the future. It does not own the future, so a caller that leaves cancels the request.
struct Signal {
    caller: AtomicWaker,
    /// `POLLED`, `WOKEN` or `OVERDUE`.
    ticks: AtomicU8,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.ticks.fetch_max(WOKEN, Ordering::AcqRel);
        self.caller.wake();
    }
}

pub(crate) struct Attended<T> {
    /// The future until its end, and its output until the caller takes it.
    state: Mutex<(Option<BoxFuture<'static, T>>, Option<T>)>,
    signal: Arc<Signal>,
}

impl<T> Attended<T> {
    /// The future must not panic.
    pub(super) fn new(future: BoxFuture<'static, T>) -> Arc<Self> {
        let signal = Arc::new(Signal { caller: AtomicWaker::new(), ticks: AtomicU8::new(WOKEN) });
        Arc::new(Self { state: Mutex::new((Some(future), None)), signal })
    }

    /// A poll by the caller.
    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<T> {
        self.signal.caller.register(cx.waker());
        let Some(mut state) = self.state.try_lock() else { return Poll::Pending };
        self.advance(&mut state);
        let (_, output) = &mut *state;
        match output.take() {
            Some(value) => Poll::Ready(value),
            None => Poll::Pending,
        }
    }

    /// A tick of the controller. Returns whether the caller has ignored a wake-up for a whole tick.
    pub(super) fn is_neglected(&self) -> bool {
        let raise = |ticks: u8| if ticks == POLLED { None } else { Some(OVERDUE) };
        let former_ticks = self.signal.ticks.try_update(Ordering::AcqRel, Ordering::Acquire, raise);
        former_ticks == Ok(OVERDUE)
    }

    /// A poll for the controller, on a thread that may block. Runs user code.
    pub(crate) fn poll_for_caller(&self) {
        if let Some(mut state) = self.state.try_lock() {
            self.advance(&mut state);
            drop(state);
            // The caller is woken, since its own poll may have found the lock taken.
            self.signal.caller.wake();
        }
    }

    fn advance(&self, (future, output): &mut (Option<BoxFuture<'static, T>>, Option<T>)) {
        self.signal.ticks.swap(POLLED, Ordering::AcqRel);
        let waker = Waker::from(self.signal.clone());
        let Some(running) = future else { return };
        if let Poll::Ready(value) = running.poll_unpin(&mut Context::from_waker(&waker)) {
            *future = None;
            *output = Some(value);
        }
    }
}
