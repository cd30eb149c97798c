//! `StoreMaintenance`: the Actix actor for the background work of an [object store](crate::store).
//!
//! The work is to touch memory in advance, and to spill objects above the high-water mark. Both jobs are slow, so they run on a
//! separate thread in bounded steps. The actor starts each step, and is notified when the step ends.

use std::{
    sync::{mpsc, Arc},
    thread,
    time::Duration,
};

use actix::prelude::*;

use super::ObjectStore;
use crate::ticks::{Ticking, Ticks};

/// The interval of the checks.
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Message)]
#[rtype(result = "()")]
struct StepDone {
    more: bool,
}

/// Returns the store, or `None` if the store is not open or its owner is shutting down.
type StoreSource = Arc<dyn Fn() -> Option<Arc<ObjectStore>> + Send + Sync>;

pub struct StoreMaintenance {
    store: StoreSource,
    steps: Option<mpsc::Sender<Recipient<StepDone>>>,
    busy: bool,
    ticks: Ticks,
}

impl StoreMaintenance {
    /// Creates the actor for the store that `store` returns. The actor is idle while `store` returns `None`.
    #[must_use]
    pub fn new(store: impl Fn() -> Option<Arc<ObjectStore>> + Send + Sync + 'static) -> Self {
        Self { store: Arc::new(store), steps: None, busy: false, ticks: Ticks::default() }
    }

    fn step(&mut self, ctx: &mut Context<Self>) {
        if self.busy || (self.store)().is_none() {
            return;
        }
        if self.steps.is_none() {
            self.steps = start_thread(self.store.clone());
        }
        if let Some(steps) = &self.steps {
            let sent = steps.send(ctx.address().recipient());
            self.busy = sent.is_ok();
        }
    }
}

fn start_thread(store: StoreSource) -> Option<mpsc::Sender<Recipient<StepDone>>> {
    let (steps, asked) = mpsc::channel::<Recipient<StepDone>>();
    let started = thread::Builder::new().name("actinic-objects".into()).spawn(move || {
        while let Ok(reply) = asked.recv() {
            let Some(store) = store() else { break };
            let more = store.pretouch_step();
            store.spill_in_background();
            reply.do_send(StepDone { more });
        }
    });
    if let Err(error) = started {
        crate::log!(warn, %error, "cannot start the thread for the object store's background work; the store works without it, but slower");
        return None;
    }
    Some(steps)
}

impl Ticking for StoreMaintenance {
    const PERIOD: Duration = LOOK_EVERY;

    fn ticks(&mut self) -> &mut Ticks {
        &mut self.ticks
    }

    fn is_busy(&self) -> bool {
        (self.store)().is_none_or(|store| store.stats().used_bytes > 0)
    }

    fn on_tick(&mut self, ctx: &mut Context<Self>) {
        self.step(ctx);
    }
}

impl Actor for StoreMaintenance {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.start_ticks(ctx);
    }
}

impl Handler<StepDone> for StoreMaintenance {
    type Result = ();

    fn handle(&mut self, done: StepDone, ctx: &mut Context<Self>) {
        self.busy = false;
        if done.more {
            self.step(ctx);
        }
    }
}
