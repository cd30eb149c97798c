//! Runs an `async` constructor or hook on the thread that starts or ends its actor.

use std::{
    future::Future,
    pin::pin,
    sync::{
        mpsc::{self, SyncSender},
        Arc,
    },
    task::{Context, Poll, Wake, Waker},
};

use actinic_actors::runtime::context;

/// Wakes through a channel instead of `Thread::unpark`, since a blocking call within the future could consume the unpark token.
struct Signal(SyncSender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let _ = self.0.try_send(());
    }
}

/// Runs `hook` to its end. Unlike the executors of `futures` and Tokio, this function works within another executor, where a runtime may
/// be dropped.
pub fn finish_hook<F: Future>(hook: F) -> F::Output {
    let mut hook = pin!(tokio::task::unconstrained(hook));
    let mut output = None;
    poll_until_ready(&mut |cx| match hook.as_mut().poll(cx) {
        Poll::Ready(value) => {
            output = Some(value);
            Poll::Ready(())
        }
        Poll::Pending => Poll::Pending,
    });
    output.expect("invariant: the future is ready")
}

fn poll_until_ready(poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
    let io = context::with_thread(|thread| thread.engine().io.clone());
    let _entered = io.as_ref().map(|io| io.enter());
    let (signal, woken) = mpsc::sync_channel(1);
    let waker = Waker::from(Arc::new(Signal(signal)));
    while poll(&mut Context::from_waker(&waker)).is_pending() {
        assert!(
            crate::runtime::simulator::simulator().is_none(),
            "a constructor or hook cannot wait in a simulation; wait in a method"
        );
        let _ = crate::block_in_place(|| woken.recv());
    }
}
