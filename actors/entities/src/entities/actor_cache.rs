//! `ActorCache`: the actor that the calls through one handle found most recently. While that actor lives, a call needs no lookup.
//!
//! Invariant: an entry may be out of date. The mailbox of a closed actor returns the call.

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
    /// The actor for a call. `clone` keeps the result alive if the cache cannot.
    #[inline(always)] // Otherwise each call drops `clone`.
    pub fn get<'a>(&'a self, clone: &'a mut Option<Arc<ActorCell>>) -> Option<&'a Arc<ActorCell>> {
        if !self.has_later.load(Ordering::Relaxed) {
            return self.first.get();
        }
        *clone = self.later.lock().clone();
        clone.as_ref()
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
