//! The actor hosts that run on the current thread of the program. A drain that blocks this thread polls these hosts itself.

use std::{
    cell::RefCell,
    collections::HashMap,
    future::poll_fn,
    rc::{Rc, Weak},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures::FutureExt;

use super::{keeper::KeptHost, lives::Lives};

/// A host that both its task in the executor and a drain can poll.
struct SharedHost {
    /// `None` after the host has ended.
    host: Option<KeptHost>,
    /// The waker of the host's task in the executor.
    waker: Waker,
    /// The address of this `Lives` is the key in `HOSTS`.
    lives: Arc<Lives>,
}

impl SharedHost {
    fn poll(&mut self) -> Poll<()> {
        if let Some(host) = &mut self.host {
            let polled = host.poll_unpin(&mut Context::from_waker(&self.waker));
            if polled.is_pending() {
                return Poll::Pending;
            }
        }
        self.host = None;
        Poll::Ready(())
    }
}

impl Drop for SharedHost {
    fn drop(&mut self) {
        let _ = HOSTS.try_with(|hosts| hosts.borrow_mut().remove(&key_of(&self.lives)));
    }
}

thread_local! {
    static HOSTS: RefCell<HashMap<usize, Weak<RefCell<SharedHost>>>> = RefCell::default();
}

fn key_of(lives: &Lives) -> usize {
    std::ptr::from_ref(lives).addr()
}

pub(super) fn spawn(host: KeptHost) {
    let lives = host.lives().clone();
    let key = key_of(&lives);
    let shared = Rc::new(RefCell::new(SharedHost { host: Some(host), waker: Waker::noop().clone(), lives }));
    HOSTS.with_borrow_mut(|hosts| hosts.insert(key, Rc::downgrade(&shared)));
    actix::spawn(poll_fn(move |cx| {
        let mut shared = shared.borrow_mut();
        shared.waker.clone_from(cx.waker());
        shared.poll()
    }));
}

/// Lets an actor handle messages, if the actor belongs to this thread and is not already being polled.
pub(super) fn poll_host(lives: &Lives) {
    let shared = HOSTS.with_borrow(|hosts| hosts.get(&key_of(lives)).and_then(Weak::upgrade));
    let Some(shared) = shared else { return };
    let Ok(mut host) = shared.try_borrow_mut() else { return };
    let is_in_executor = tokio::runtime::Handle::try_current().is_ok();
    if is_in_executor {
        let _ = host.poll();
        host.waker.wake_by_ref();
    }
}
