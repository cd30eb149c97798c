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
    phase: AtomicU8,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.phase.fetch_max(WOKEN, Ordering::AcqRel);
        self.caller.wake();
    }
}

struct Progress<T> {
    /// `None` once the future has ended.
    future: Option<BoxFuture<'static, T>>,
    /// The output of the future, until the caller takes it.
    output: Option<T>,
}

pub(crate) struct Attended<T> {
    state: Mutex<Progress<T>>,
    signal: Arc<Signal>,
}

impl<T> Attended<T> {
    /// The future must not panic.
    pub(super) fn new(future: BoxFuture<'static, T>) -> Arc<Self> {
        let signal = Arc::new(Signal { caller: AtomicWaker::new(), phase: AtomicU8::new(WOKEN) });
        let progress = Progress { future: Some(future), output: None };
        Arc::new(Self { state: Mutex::new(progress), signal })
    }

    /// Polls the future for its caller, and takes the output if there is one.
    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<T> {
        self.signal.caller.register(cx.waker());
        // If `poll_for_caller` holds the lock, it wakes the caller afterwards.
        let Some(mut state) = self.state.try_lock() else { return Poll::Pending };
        self.advance(&mut state);
        match state.output.take() {
            Some(value) => Poll::Ready(value),
            None => Poll::Pending,
        }
    }

    /// Records a tick of the controller, which makes a woken future overdue. Returns whether the caller has ignored a wake-up for a whole
    /// tick.
    pub(super) fn is_neglected(&self) -> bool {
        let mark_overdue = |phase: u8| if phase == POLLED { None } else { Some(OVERDUE) };
        let former_phase = self.signal.phase.try_update(Ordering::AcqRel, Ordering::Acquire, mark_overdue);
        former_phase == Ok(OVERDUE)
    }

    /// Polls the future in place of its caller. It runs user code, so the controller calls it on a thread that may block.
    pub(crate) fn poll_for_caller(&self) {
        if let Some(mut state) = self.state.try_lock() {
            self.advance(&mut state);
            drop(state);
            // The caller is woken, since its own poll may have found the lock taken.
            self.signal.caller.wake();
        }
    }

    fn advance(&self, Progress { future, output }: &mut Progress<T>) {
        self.signal.phase.swap(POLLED, Ordering::AcqRel);
        let waker = Waker::from(self.signal.clone());
        let Some(running) = future else { return };
        if let Poll::Ready(value) = running.poll_unpin(&mut Context::from_waker(&waker)) {
            *future = None;
            *output = Some(value);
        }
    }
}
