//! What the runs of workflows need from their activations.

use std::{sync::Arc, task::Waker};

use super::Activation;

impl Activation {
    /// Whether a move waits for the calls of this entity. The start of a later move wakes `waker`.
    pub(crate) fn watch_move(&self, waker: &Waker) -> bool {
        if !self.host.is_routed() {
            return false;
        }
        let _dropped_after_the_lock = self.saved.lock().watches_move.replace(waker.clone());
        self.host.is_parking(&self.address)
    }

    /// Ends [`Activation::watch_move`], since the waker keeps its call in memory.
    pub(crate) fn stop_watching_move(&self) {
        let _dropped_after_the_lock = self.saved.lock().watches_move.take();
    }

    /// While the result exists, a leaving host stays a member.
    pub(crate) fn keep_host(&self) -> Arc<()> {
        self.host.epilogues.clone()
    }

    /// False if another host may have continued the run, for example after this host was paused.
    pub(crate) fn is_current(&self) -> bool {
        self.host.has_lease() && self.saved.lock().tenure.as_ref().is_none_or(|tenure| !tenure.is_lost())
    }

    /// The epoch of the entity's partition. It grows with each restart of the host and each move.
    pub(crate) fn epoch(&self) -> u64 {
        self.saved.lock().tenure.as_ref().map_or(0, |tenure| tenure.epoch)
    }
}
