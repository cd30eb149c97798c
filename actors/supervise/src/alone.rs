//! The keeper of an actor without a supervisor: restarts the actor after a back-off, up to the actor's limit of restarts.

use std::{
    cell::{Cell, RefCell},
    future::Future,
    pin::Pin,
    task::Context,
};

use actinic_actors_supervision::{ActorSpec, RestartCounter};
use tokio::time::{sleep, Instant, Sleep};

use crate::host::{Admission, Crash, Keeper, LifeStage, Wanted};

pub(crate) struct Alone {
    restarts: RefCell<RestartCounter>,
    wanted: Cell<Wanted>,
    /// The time of the first crash. The times in `restarts` are relative to it.
    first_crash: Cell<Option<Instant>>,
    backoff: RefCell<Option<Pin<Box<Sleep>>>>,
}

impl Alone {
    /// `salt` determines the jitter of the back-off.
    pub(crate) fn new(spec: ActorSpec, salt: u128) -> Self {
        Self {
            restarts: RefCell::new(RestartCounter::of_actor(spec, salt)),
            wanted: Cell::new(Wanted::Life(0)),
            first_crash: Cell::new(None),
            backoff: RefCell::new(None),
        }
    }
}

impl Keeper for Alone {
    fn wanted(&self, cx: &mut Context<'_>) -> Wanted {
        let mut backoff = self.backoff.borrow_mut();
        if let Some(timer) = backoff.as_mut() {
            if timer.as_mut().poll(cx).is_pending() {
                return Wanted::Wait;
            }
            *backoff = None;
        }
        self.wanted.get()
    }

    fn admission(&self, _life: u32) -> Admission {
        Admission::Open
    }

    fn on_crash(&self, crash: Crash) {
        let first_crash = self.first_crash.get().unwrap_or_else(Instant::now);
        self.first_crash.set(Some(first_crash));
        let now = first_crash.elapsed();
        let mut restarts = self.restarts.borrow_mut();
        match crash.stage {
            LifeStage::Starting => restarts.on_failed_start(now),
            LifeStage::Started => {}
            // The back-off must not grow over a series of bad messages, since that would delay the good messages.
            LifeStage::InFirstMessage | LifeStage::HasServed => restarts.on_served(),
        }
        let Some(due) = restarts.on_crash(now) else {
            self.wanted.set(Wanted::End);
            return;
        };
        self.wanted.set(Wanted::Life(crash.life + 1));
        self.backoff.replace(Some(Box::pin(sleep(due - now))));
    }
}
