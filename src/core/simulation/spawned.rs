//! `Spawned`: the local futures of one replica, which include its plain Actix actors.
//!
//! A crash does not drop these futures, since Actix runs the hooks of a dropped actor. They are never polled again, and are dropped after
//! the verdict.

use std::{
    any::Any,
    cell::RefCell,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::task::LocalSet;

pub(super) struct Spawned {
    set: RefCell<Option<LocalSet>>,
    /// The handlers of crashed requests.
    kept: RefCell<Vec<Box<dyn Any>>>,
}

impl Spawned {
    pub(super) fn new() -> Self {
        Self { set: RefCell::new(Some(LocalSet::new())), kept: RefCell::default() }
    }

    /// Runs `f`. The futures that it starts with `actix::spawn` join this replica's futures.
    pub(super) fn collect<R>(&self, f: impl FnOnce() -> R) -> R {
        // The set is borrowed only while it is polled, and a poll enters the set by itself.
        let entered = match self.set.try_borrow() {
            Ok(set) => set.as_ref().map(LocalSet::enter),
            Err(_) => None,
        };
        let result = f();
        drop(entered);
        result
    }

    /// Polls the futures that are ready. `cx` is woken when further futures become ready.
    pub(super) fn poll(&self, cx: &mut Context<'_>) {
        if let Some(set) = &mut *self.set.borrow_mut() {
            let _: Poll<()> = Pin::new(set).poll(cx);
        }
    }

    pub(super) fn keep(&self, handler: Box<dyn Any>) {
        self.kept.borrow_mut().push(handler);
    }

    pub(super) fn clear(&self) {
        self.collect(|| actinic_actors::panics::contain_drop(self.kept.take()));
        actinic_actors::panics::contain_drop(self.set.take());
    }
}
