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

/// How often the actor checks a store in use for background work.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Message)]
#[rtype(result = "()")]
struct StepDone {
    has_more_work: bool,
}

/// Returns the store, or `None` if the store is not open or its owner is shutting down.
type StoreSource = Arc<dyn Fn() -> Option<Arc<ObjectStore>> + Send + Sync>;

pub struct StoreMaintenance {
    store: StoreSource,
    steps: Option<mpsc::Sender<Recipient<StepDone>>>,
    is_step_running: bool,
    ticks: Ticks,
}

impl StoreMaintenance {
    /// Creates the actor for the store that `store` returns. The actor starts no step while `store` returns `None`.
    #[must_use]
    pub fn new(store: impl Fn() -> Option<Arc<ObjectStore>> + Send + Sync + 'static) -> Self {
        Self { store: Arc::new(store), steps: None, is_step_running: false, ticks: Ticks::default() }
    }

    fn step(&mut self, ctx: &mut Context<Self>) {
        if self.is_step_running || (self.store)().is_none() {
            return;
        }
        if self.steps.is_none() {
            self.steps = start_thread(self.store.clone());
        }
        if let Some(steps) = &self.steps {
            let sent = steps.send(ctx.address().recipient());
            self.is_step_running = sent.is_ok();
        }
    }
}

fn start_thread(current_store: StoreSource) -> Option<mpsc::Sender<Recipient<StepDone>>> {
    let (steps, requests) = mpsc::channel::<Recipient<StepDone>>();
    let started = thread::Builder::new().name("actinic-objects".into()).spawn(move || {
        while let Ok(reply) = requests.recv() {
            let Some(store) = current_store() else { break };
            let has_more_work = store.pretouch_step();
            store.spill_in_background();
            reply.do_send(StepDone { has_more_work });
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start the thread for the object store's background work; the store works without it, but slower");
        return None;
    }
    Some(steps)
}

impl Ticking for StoreMaintenance {
    const PERIOD: Duration = CHECK_INTERVAL;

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
        self.is_step_running = false;
        if done.has_more_work {
            self.step(ctx);
        }
    }
}
