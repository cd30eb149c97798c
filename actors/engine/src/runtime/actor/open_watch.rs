//! Counts the callbacks that an actor has registered for the deaths of other actors.
//!
//! These callbacks exist only in the actor's process, so an actor that has any must not move.

use std::{
    collections::hash_map::Entry,
    sync::{Arc, Weak},
};

use actinic_gcs::ActorId;

use super::cell::life_of;
use crate::runtime::{context, engine::Engine, task::TaskKind};

/// A guard that counts one callback while the guard exists.
pub struct OpenWatch(Weak<Engine>, ActorId);

impl OpenWatch {
    /// Counts a callback of the current actor. Returns `None` outside of the actors of a cluster, and in the hook `started`, which runs
    /// again after a move.
    #[must_use]
    pub fn of_current_actor() -> Option<Self> {
        let task = context::current_task()?;
        let is_replay_or_hook = life_of(task.head()) != task.head().attempts();
        if is_replay_or_hook {
            return None;
        }
        let (TaskKind::Method(actor) | TaskKind::Creation(actor)) = task.head().kind() else { return None };
        let engine = context::with_thread(|thread| thread.engine().clone()).ok()?;
        let is_in_cluster = engine.managing_worker(actor).is_some();
        if !is_in_cluster {
            return None;
        }
        *engine.actors.open_watches.lock().entry(actor).or_default() += 1;
        Some(Self(Arc::downgrade(&engine), actor))
    }
}

impl Drop for OpenWatch {
    fn drop(&mut self) {
        let Self(engine, actor) = self;
        let Some(engine) = engine.upgrade() else { return };
        let mut counts = engine.actors.open_watches.lock();
        if let Entry::Occupied(mut count) = counts.entry(*actor) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
