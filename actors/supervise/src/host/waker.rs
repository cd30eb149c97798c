//! `RelayWaker`: the waker of a context. It records each wake-up, and passes the wake-up on to the host.

use std::{
    cell::Cell,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    task::{Context, Wake, Waker},
};

thread_local! {
    static IS_MUTED: Cell<bool> = const { Cell::new(false) };
}

/// Drops `value`, and ignores any wake-up of a context that the drop causes.
pub(super) fn drop_quietly<T>(value: T) {
    IS_MUTED.set(true);
    drop(value);
    IS_MUTED.set(false);
}

struct Relay {
    host: Waker,
    is_woken: AtomicBool,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !IS_MUTED.get() {
            self.is_woken.store(true, Ordering::Release);
            self.host.wake_by_ref();
        }
    }
}

#[derive(Default)]
pub(super) struct RelayWaker(Option<(Arc<Relay>, Waker)>);

impl RelayWaker {
    /// The waker for a poll that begins now.
    pub(super) fn for_poll(&mut self, cx: &Context<'_>) -> &Waker {
        if let Some((relay, _)) = &self.0
            && !relay.host.will_wake(cx.waker())
        {
            self.0 = None;
        }
        let (relay, waker) = self.0.get_or_insert_with(|| {
            let relay = Arc::new(Relay { host: cx.waker().clone(), is_woken: AtomicBool::new(false) });
            (relay.clone(), relay.into())
        });
        relay.is_woken.store(false, Ordering::Release);
        waker
    }

    /// Whether the context may have work: it was woken since the last poll began, or was never polled with this waker.
    pub(super) fn is_woken(&self) -> bool {
        self.0.as_ref().is_none_or(|(relay, _)| relay.is_woken.load(Ordering::Acquire))
    }
}
