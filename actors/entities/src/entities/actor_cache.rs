//! `ActorCache`: the actor that the calls through one handle found most recently. While that actor lives, a call needs no lookup.
//!
//! Invariant: an entry may be out of date. This is harmless, since the mailbox of a closed actor gives a call back to its sender.

use std::sync::{
    atomic::{AtomicBool, Ordering},
    Arc, OnceLock,
};

use actinic_actors_engine::runtime::actor::ActorCell;
use parking_lot::Mutex;

#[derive(Default)]
pub struct ActorCache {
    /// The first actor found. Calls read it without a lock, so it stays until the handle is dropped.
    first: OnceLock<Arc<ActorCell>>,
    /// Whether `later` has replaced `first`.
    has_later: AtomicBool,
    later: Mutex<Option<Arc<ActorCell>>>,
}

impl ActorCache {
    /// The actor for a call. A later actor is cloned into `holder`, since the cache cannot lend it beyond its lock.
    #[inline(always)] // Otherwise each call drops `holder`.
    pub fn get<'a>(&'a self, holder: &'a mut Option<Arc<ActorCell>>) -> Option<&'a Arc<ActorCell>> {
        if !self.has_later.load(Ordering::Relaxed) {
            return self.first.get();
        }
        *holder = self.later.lock().clone();
        holder.as_ref()
    }

    #[inline]
    pub fn set(&self, actor: Arc<ActorCell>) {
        let Err(actor) = self.first.set(actor) else { return };
        // Two threads can find the first actor at the same time.
        let is_later = self.first.get().is_some_and(|first| !Arc::ptr_eq(first, &actor));
        let _dropped_after_the_lock = self.later.lock().replace(actor);
        self.has_later.store(is_later, Ordering::Relaxed);
    }
}
