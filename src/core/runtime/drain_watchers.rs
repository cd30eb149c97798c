//! `DrainWatcher`: stands for user code that ends when a drain begins, namely the reader of a topic or an actor with `stop_at_drain`.
//!
//! Such code often has a last call to make, as a socket actor does in `stopping`. The runtime does not know that code, but knows its
//! Tokio task. So a drain accepts the calls of that task while its watcher exists, and waits until the watcher is dropped.

use std::{
    sync::{Arc, Weak},
    thread::{self, ThreadId},
    time::{Duration, Instant},
};

use actinic_actors::{
    report,
    runtime::{context, engine::Engine, shutdown::wait_until},
};
use parking_lot::Mutex;
use slab::Slab;

use super::services::{half_of, Services};

/// The longest wait of a drain for the reader of a topic. A task may hold a subscription that it no longer polls.
const READER_WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Watching {
    /// The reader of a topic.
    #[cfg_attr(not(feature = "topics"), expect(dead_code))]
    Reader,
    /// An actor, with the name of its type.
    Actor(&'static str),
}

/// While this value exists, a drain accepts the calls of a Tokio task.
struct Admission {
    engine: Weak<Engine>,
    task: tokio::task::Id,
}

impl Drop for Admission {
    fn drop(&mut self) {
        if let Some(engine) = self.engine.upgrade() {
            engine.actors.port.end_admission(self.task);
        }
    }
}

struct Entry {
    watching: Watching,
    thread: ThreadId,
    admission: Option<Admission>,
}

impl Entry {
    fn is_actor(&self) -> bool {
        matches!(self.watching, Watching::Actor(_))
    }
}

/// The watchers of one runtime.
#[derive(Default)]
pub(crate) struct DrainWatchers(Mutex<Slab<Entry>>);

impl DrainWatchers {
    #[cfg(feature = "simulation")]
    pub(crate) fn have_actors(&self) -> bool {
        self.0.lock().iter().any(|(_, entry)| entry.is_actor())
    }

    /// Whether a thread other than `own_thread` has a watcher for which the drain still waits.
    fn is_any_awaited(&self, own_thread: ThreadId, awaits_readers: bool) -> bool {
        let entries = self.0.lock();
        let mut of_other_threads = entries.iter().filter(|(_, entry)| entry.thread != own_thread);
        of_other_threads.any(|(_, entry)| awaits_readers || entry.is_actor())
    }

    /// Waits up to half of the remaining time, and then refuses further calls of the watchers. Returns whether all actors have stopped.
    pub(super) fn wait(&self, until: Option<Instant>) -> bool {
        // The watchers of the calling thread are not awaited, since they cannot run during this wait.
        let own_thread = thread::current().id();
        let readers_until = Instant::now() + READER_WAIT_MAX;
        wait_until(half_of(until), || {
            let awaits_readers = Instant::now() < readers_until;
            !self.is_any_awaited(own_thread, awaits_readers)
        });
        let mut late_actor = None;
        for (_, entry) in self.0.lock().iter_mut() {
            entry.admission = None;
            if let Watching::Actor(type_name) = entry.watching
                && entry.thread != own_thread
            {
                late_actor = Some(type_name);
            }
        }
        if let Some(type_name) = late_actor {
            report::warn(&format!("a drain goes on without an actor of `{type_name}`, which has not stopped in time"));
        }
        late_actor.is_none()
    }
}

pub(crate) struct DrainWatcher {
    engine: Weak<Engine>,
    key: usize,
}

impl DrainWatcher {
    /// Creates a watcher for the current Tokio task. `None` if this thread is not polling a task of the program, or if a drain has begun.
    pub(crate) fn of_this_task(engine: &Arc<Engine>, watching: Watching) -> Option<Self> {
        let task = tokio::task::try_id()?;
        if context::current_task().is_some() {
            return None;
        }
        engine.actors.port.admit(task);
        let admission = Some(Admission { engine: Arc::downgrade(engine), task });
        let entry = Entry { watching, thread: thread::current().id(), admission };
        let key = Services::of(engine).drain_watchers.0.lock().insert(entry);
        let watcher = Self { engine: Arc::downgrade(engine), key };
        // The watcher is registered before this check: either the drain sees the watcher, or the watcher sees the drain.
        if engine.actors.port.is_draining() {
            return None;
        }
        Some(watcher)
    }

    /// Drops the watcher in a new task. If the executor has one thread, that happens after the current poll of the watcher's task.
    #[cfg(feature = "topics")]
    pub(crate) fn drop_after_poll(self) {
        if let Ok(executor) = tokio::runtime::Handle::try_current() {
            actinic_actors::runtime::own_tasks::spawn(&executor, async move { drop(self) });
        }
    }
}

impl Drop for DrainWatcher {
    fn drop(&mut self) {
        if let Some(engine) = self.engine.upgrade() {
            Services::of(&engine).drain_watchers.0.lock().remove(self.key);
        }
    }
}
