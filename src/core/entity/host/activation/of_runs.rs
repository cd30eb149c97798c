//! What the runs of workflows need from their activations.

use super::Activation;

impl Activation {
    /// Whether a move waits for the calls of this entity.
    pub(crate) fn is_moving(&self) -> bool {
        self.host.is_parking(&self.address)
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
