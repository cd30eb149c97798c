//! Holds the creators of actors back while the runtime's own actors lag behind.
//!
//! The end of an actor passes through its `UserActor` and the supervisor, and takes longer than a creation. So after each [`ROUND`] of
//! creations, a creator sends a marker along the same path, and waits for the previous marker. Neither the `UserActor` nor the supervisor
//! runs user code, so the wait is short.

use std::sync::atomic::{AtomicUsize, Ordering};

use actinic_actors_base::reply;
use actix::Addr;
use parking_lot::Mutex;

use crate::runtime::actor::user_actor::{Sync, UserActor};

const ROUND: usize = 512;

#[derive(Default)]
pub(super) struct CreationPace {
    created: AtomicUsize,
    /// Receives a value or an error once the latest marker has passed or was dropped.
    passed: Mutex<Option<reply::ReplyReceiver<()>>>,
}

impl CreationPace {
    pub(super) fn on_created(&self, address: impl FnOnce() -> Option<Addr<UserActor>>) {
        let created_before = self.created.fetch_add(1, Ordering::Relaxed);
        let ends_round = created_before % ROUND == ROUND - 1;
        if !ends_round {
            return;
        }
        let Some(address) = address() else { return };
        let (reply, passed) = reply::channel();
        address.do_send(Sync(reply));
        drop(address);
        let earlier = self.passed.lock().replace(passed);
        if let Some(earlier) = earlier {
            let _ = earlier.recv();
        }
    }
}
