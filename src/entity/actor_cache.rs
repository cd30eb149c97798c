//! `ActorCache`: the actor that the calls through one handle have last found. While it lives, a call needs no lookup.
//!
//! Invariant: an entry may be out of date. The mailbox of a closed actor returns the call.

use std::sync::{
    atomic::{AtomicBool, Ordering},
    Arc, OnceLock,
};

use actinic_actors::runtime::actor::{cell::PrefetchHint, ActorCell};
use parking_lot::Mutex;

pub(super) struct FoundActor<A> {
    pub(super) cell: Arc<ActorCell<A>>,
    pub(super) hint: PrefetchHint,
}

impl<A> FoundActor<A> {
    #[inline]
    fn prefetched(&self) -> &Arc<ActorCell<A>> {
        self.cell.prefetch(Some(&self.hint));
        &self.cell
    }
}

pub(super) struct ActorCache<A> {
    /// It is read without a lock, so it stays until the handle is dropped.
    first: OnceLock<FoundActor<A>>,
    /// Whether `later` has replaced `first`.
    has_later: AtomicBool,
    later: Mutex<Option<FoundActor<A>>>,
}

impl<A> Default for ActorCache<A> {
    #[inline]
    fn default() -> Self {
        Self { first: OnceLock::new(), has_later: AtomicBool::new(false), later: Mutex::new(None) }
    }
}

impl<A> ActorCache<A> {
    /// The actor for a call. `clone` keeps the result alive if the cache cannot.
    #[inline(always)] // Otherwise each call drops `clone`.
    pub(super) fn get<'a>(&'a self, clone: &'a mut Option<Arc<ActorCell<A>>>) -> Option<&'a Arc<ActorCell<A>>> {
        if !self.has_later.load(Ordering::Relaxed) {
            return self.first.get().map(FoundActor::prefetched);
        }
        *clone = self.later.lock().as_ref().map(FoundActor::prefetched).cloned();
        clone.as_ref()
    }

    #[inline]
    pub(super) fn set(&self, actor: FoundActor<A>) {
        let Err(actor) = self.first.set(actor) else { return };
        // Two threads can find the first actor at the same time.
        let is_later = self.first.get().is_some_and(|first| !Arc::ptr_eq(&first.cell, &actor.cell));
        let _dropped_after_the_lock = self.later.lock().replace(actor);
        self.has_later.store(is_later, Ordering::Relaxed);
    }
}
