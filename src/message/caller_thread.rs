//! The hosts on this thread of the program. A drain that blocks the thread polls them itself.

use std::{
    cell::RefCell,
    future::poll_fn,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker},
};

use futures::FutureExt;

use super::keeper::KeptHost;

struct SharedHost {
    /// `None` after its end.
    host: Option<KeptHost>,
    /// That of its task in the executor.
    waker: Waker,
}

impl SharedHost {
    fn poll(&mut self) -> Poll<()> {
        self.host.take_if(|host| host.poll_unpin(&mut Context::from_waker(&self.waker)).is_ready());
        if self.host.is_some() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}

thread_local! {
    static HOSTS: RefCell<Vec<Weak<RefCell<SharedHost>>>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn spawn(host: KeptHost) {
    let shared = Rc::new(RefCell::new(SharedHost { host: Some(host), waker: Waker::noop().clone() }));
    HOSTS.with_borrow_mut(|hosts| {
        if hosts.len() == hosts.capacity() {
            hosts.retain(|host| host.strong_count() > 0);
            hosts.reserve(hosts.len());
        }
        hosts.push(Rc::downgrade(&shared));
    });
    actix::spawn(poll_fn(move |cx| {
        let mut shared = shared.borrow_mut();
        shared.waker.clone_from(cx.waker());
        shared.poll()
    }));
}

/// Lets the actors of this thread handle messages, except one that is running.
pub(super) fn poll_hosts() {
    if tokio::runtime::Handle::try_current().is_err() {
        return;
    }
    for host in HOSTS.with_borrow(Clone::clone).iter().filter_map(Weak::upgrade) {
        if let Ok(mut host) = host.try_borrow_mut() {
            let _ = host.poll();
            host.waker.wake_by_ref();
        }
    }
}
