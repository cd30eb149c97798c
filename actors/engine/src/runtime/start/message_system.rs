//! The Actix system of message-style actors.
//!
//! This system is separate from the engine's system, since a handler may call `System::current().stop()`. Such a call ends all
//! message-style actors, as in Actix, and nothing else. The next message-style actor starts a new system.

use std::{
    cell::RefCell,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Instant,
};

use actinic_actors_base::reply;
use actix::prelude::*;
use parking_lot::Mutex;

use super::StartError;
use crate::runtime::{context, engine::Engine, shutdown};

thread_local! {
/// The clone of `MessageSystem::threads` that the thread of an arbiter holds. It is dropped after the arbiter's actors.
    static COUNTED: RefCell<Option<Arc<()>>> = const { RefCell::new(None) };
}

#[derive(Default)]
pub(super) struct MessageSystem {
    running: Mutex<Option<RunningSystem>>,
    /// The thread of each arbiter holds a clone, so the reference count shows how many of these threads still run.
    threads: Arc<()>,
}

struct RunningSystem {
    system: System,
    thread: JoinHandle<()>,
    /// The arbiters that actors share. The handlers of these actors may block.
    shared: Vec<ArbiterHandle>,
    /// The number of requests for a shared arbiter so far. The arbiters are handed out in turn.
    next: usize,
}

impl RunningSystem {
    fn start(engine: &Arc<Engine>) -> Result<Self, StartError> {
        let (ready, started) = reply::channel();
        let engine = engine.clone();
        let thread = thread::Builder::new().name("actinic-messages".into()).spawn(move || {
            let system = System::new();
            // System services run on this thread, and may call actors.
            context::attach(&engine);
            let _ = ready.send(System::current());
            let _ = system.run();
        })?;
        let system = started.recv().map_err(|_| StartError::System)?;
        Ok(Self { system, thread, shared: Vec::new(), next: 0 })
    }
}

impl MessageSystem {
    /// The next of the shared arbiters, or a new arbiter if `is_own` is set. A new arbiter ends when it is stopped, or with the engine.
    pub(super) fn arbiter(&self, engine: &Arc<Engine>, is_own: bool) -> Result<ArbiterHandle, StartError> {
        let mut running = self.running.lock();
        if engine.is_down() {
            return Err(StartError::System);
        }
        let running = match &mut *running {
            Some(system) if !system.thread.is_finished() => system,
            absent_or_ended => absent_or_ended.insert(RunningSystem::start(engine)?),
        };
        if is_own {
            return self.start_arbiter(running.system.clone(), engine);
        }
        let place = running.next % engine.config.arbiters.max(1);
        if place == running.shared.len() {
            let arbiter = self.start_arbiter(running.system.clone(), engine)?;
            running.shared.push(arbiter);
        }
        running.next += 1;
        Ok(running.shared[place].clone())
    }

    fn start_arbiter(&self, system: System, engine: &Arc<Engine>) -> Result<ArbiterHandle, StartError> {
        // A new thread starts the arbiter: an arbiter belongs to the Actix system of its starting thread, and the caller's may differ.
        let start = move || {
            System::set_current(system);
            Arbiter::try_new().map(|arbiter| arbiter.handle())
        };
        let starter = thread::Builder::new().name("actinic-start".into()).spawn(start)?;
        let started = starter.join().map_err(|_| StartError::System)?;
        let arbiter = started?;
        let engine = engine.clone();
        let counted = self.threads.clone();
        arbiter.spawn_fn(move || {
            COUNTED.set(Some(counted));
            // Timers and callbacks that run there may call actors.
            context::attach(&engine);
        });
        Ok(arbiter)
    }

    /// Stops all actors after the engine's end. Waits until they have dropped their states, but not after `until`.
    pub(super) fn stop(&self, until: Instant) {
        let Some(running) = self.running.lock().take() else { return };
        running.system.stop();
        // One reference to `threads` is `self.threads` itself. If a handler has called the shutdown, the clone of its thread remains, too.
        let lasting_references = if self.counts_this_thread() { 2 } else { 1 };
        let is_system_thread = running.thread.thread().id() == thread::current().id();
        let have_threads_ended =
            || Arc::strong_count(&self.threads) <= lasting_references && running.thread.is_finished();
        shutdown::wait_until(Some(until), || is_system_thread || have_threads_ended());
    }

    /// Whether this is the thread of one of the arbiters.
    fn counts_this_thread(&self) -> bool {
        let is_counted = COUNTED.try_with(|slot| match &*slot.borrow() {
            Some(counted) => Arc::ptr_eq(counted, &self.threads),
            None => false,
        });
        is_counted.unwrap_or(false)
    }
}
