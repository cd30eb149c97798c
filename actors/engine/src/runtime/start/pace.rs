//! Holds the creators of actors back while the runtime's own actors lag behind.
//!
//! The end of an actor passes through its `UserActor` and the supervisor, and takes longer than a creation. So after each [`ROUND`] of
//! creations, a creator sends a marker through both, and waits for the marker before it. Neither thread runs user code, so the wait is short.

use std::sync::atomic::{AtomicUsize, Ordering};

use actinic_actors_base::reply;
use actix::Addr;
use parking_lot::Mutex;

use crate::runtime::actor::user_actor::{Sync, UserActor};

const ROUND: usize = 512;

#[derive(Default)]
pub(super) struct CreationPace {
    created: AtomicUsize,
    /// Ready when the last marker has passed, or was dropped.
    passed: Mutex<Option<reply::ReplyReceiver<()>>>,
}

impl CreationPace {
    pub(super) fn on_created(&self, address: impl FnOnce() -> Option<Addr<UserActor>>) {
        if self.created.fetch_add(1, Ordering::Relaxed) % ROUND != ROUND - 1 {
            return;
        }
        let Some(address) = address() else { return };
        let (reply, passed) = reply::channel();
        address.do_send(Sync(reply));
        drop(address);
        let earlier = self.passed.lock().replace(passed);
        let _ = earlier.map(|earlier| earlier.recv());
    }
}
