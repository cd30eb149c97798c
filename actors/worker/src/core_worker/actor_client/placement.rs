//! What the creator of an actor knows of its placement.

use std::time::{Duration, Instant};

use actinic_actors_wire::protocol::ActorStatus;
use actinic_gcs::{NodeId, ResourceSet};

use super::RemoteActor;

/// A drain notice stays valid for this time. The draining node repeats the notice much more often.
const DRAIN_NOTICE_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct KnownPlacement {
    pub(super) demand: ResourceSet,
    /// The GPUs of the latest grant of resources. `None` before the first grant.
    gpus: Option<Vec<u32>>,
    /// Why no node could take the actor.
    pub(super) unschedulable: Option<String>,
    /// The latest notice that a draining node waits for the actor.
    drain: Option<(NodeId, Instant)>,
    /// Whether a move has ever begun.
    pub(super) may_have_moved: bool,
}

impl RemoteActor {
    pub(in crate::core_worker) fn may_have_moved(&self) -> bool {
        self.placement.lock().may_have_moved
    }

    pub(in crate::core_worker) fn on_granted(&self, gpus: Vec<u32>) {
        self.placement.lock().gpus = Some(gpus);
    }

    pub(in crate::core_worker) fn on_delays_drain(&self, node: NodeId) {
        self.placement.lock().drain = Some((node, Instant::now()));
    }

    /// The resources that the actor requests. The set is empty unless this process has created the actor.
    #[must_use]
    pub fn demand(&self) -> ResourceSet {
        self.placement.lock().demand.clone()
    }

    /// Whether the actor has got its [demand](RemoteActor::demand).
    #[must_use]
    pub fn is_granted(&self) -> bool {
        !self.is_pending() || self.placement.lock().gpus.is_some()
    }

    /// Whether the actor was lost or its constructor has failed, and the actor does not run again yet.
    #[must_use]
    pub fn is_restarting(&self) -> bool {
        matches!(self.inner.lock().core.place(), ActorStatus::Unavailable { .. })
    }

    /// The GPUs of the actor's latest grant.
    #[must_use]
    pub fn gpus(&self) -> Vec<u32> {
        self.placement.lock().gpus.clone().unwrap_or_default()
    }

    /// The node on which the actor runs.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        match self.inner.lock().core.place() {
            ActorStatus::Alive { process, .. } => Some(process.node),
            _ => None,
        }
    }

    /// Whether the actor's node is draining, and the actor cannot move at present.
    #[must_use]
    pub fn delays_drain(&self) -> bool {
        let notice = self.placement.lock().drain;
        let Some((node, received_at)) = notice else { return false };
        received_at.elapsed() < DRAIN_NOTICE_TIME && self.node() == Some(node)
    }
}
