//! `DrainWatcher`: a future of the program that ends when a drain begins, such as the reader of a topic.
//!
//! The code around it often has a last call to make, as a socket actor does in `stopping`. The runtime does not know that code, but
//! knows its Tokio task. So a drain waits until each watcher was polled, and accepts the calls of that one poll.

use std::{
    sync::{Arc, Weak},
    thread::{self, ThreadId},
    time::{Duration, Instant},
};

use actinic_actors::runtime::{blocking::deadline_after, context, engine::Engine, shutdown::wait_until};
use parking_lot::Mutex;
use slab::Slab;

use super::services::Services;

/// The longest wait of a drain for its watchers. A task may hold a future that it no longer polls.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The threads of the watchers of one runtime.
#[derive(Default)]
pub(crate) struct DrainWatchers(Mutex<Slab<ThreadId>>);

impl DrainWatchers {
    /// Those of the calling thread cannot be polled meanwhile.
    pub(super) fn wait(&self, until: Option<Instant>) {
        let own = thread::current().id();
        let half = until.map(|until| until.saturating_duration_since(Instant::now()) / 2);
        let longest = half.map_or(WAIT_MAX, |half| half.min(WAIT_MAX));
        wait_until(deadline_after(longest), || self.0.lock().iter().all(|(_, thread)| *thread == own));
    }
}

pub(crate) struct DrainWatcher {
    engine: Weak<Engine>,
    key: usize,
}

impl DrainWatcher {
    /// `None` unless this thread polls a Tokio task of the program.
    pub(crate) fn of_this_task(engine: &Arc<Engine>) -> Option<Self> {
        if tokio::task::try_id().is_none() || context::current_task().is_some() {
            return None;
        }
        let key = Services::of(engine).drain_watchers.0.lock().insert(thread::current().id());
        Some(Self { engine: Arc::downgrade(engine), key })
    }

    /// The future has seen the drain, which accepts calls until the present poll of its task is over.
    pub(crate) fn on_drain(self) {
        let (Some(engine), Some(task)) = (self.engine.upgrade(), tokio::task::try_id()) else { return };
        engine.actors.port.admit(task);
        let work = Services::of(&engine).accepted.begin_work();
        // An executor with one thread runs this after the present poll.
        tokio::spawn(async move {
            engine.actors.port.end_admission(task);
            drop(work);
        });
    }
}

impl Drop for DrainWatcher {
    fn drop(&mut self) {
        if let Some(engine) = self.engine.upgrade() {
            Services::of(&engine).drain_watchers.0.lock().remove(self.key);
        }
    }
}
