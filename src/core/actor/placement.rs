//! The resources and the node of an actor, as its handle sees them.

use std::sync::Arc;

use actinic_actors::runtime::{actor::AnyActor, context, engine::Engine, shutdown};

use super::{ActorHandle, Place};
use crate::{NodeId, ResourceSet, TaskError};

impl<A: Send + Sync + 'static> ActorHandle<A> {
    /// The actor's engine if it is running, and otherwise the engine of this thread.
    pub(crate) fn engine(&self) -> Result<Arc<Engine>, TaskError> {
        let actor_engine = match self.place() {
            Ok(Place::Here(cell)) => Some(cell.engine().clone()),
            Ok(Place::There(remote)) => remote.engine(),
            Ok(Place::Entity(_)) | Err(_) => None,
        };
        if let Some(engine) = actor_engine
            && !engine.is_down()
        {
            return Ok(engine);
        }
        context::with_thread(|thread| thread.engine().clone())
    }

    /// Runs `f` in the runtime of the actor.
    pub(crate) fn in_its_runtime<R>(&self, f: impl FnOnce() -> R) -> R {
        let _entered = self.engine().map(|engine| context::enter_if_other(&engine));
        f()
    }

    /// The resources that the actor reserves for its life. On a cluster, the set is empty outside of the creator's process.
    #[must_use]
    pub fn demand(&self) -> ResourceSet {
        match self.place() {
            Ok(Place::Here(cell)) => cell.options().demand.clone(),
            Ok(Place::There(remote)) => remote.demand(),
            Ok(Place::Entity(_)) | Err(_) => ResourceSet::new(),
        }
    }

    /// The node on which the actor runs, as far as this process knows. On a cluster, it is `None` before the start, and for an entity.
    #[must_use]
    pub fn node_id(&self) -> Option<NodeId> {
        match self.place().ok()? {
            Place::Here(cell) => match &cell.engine().config.cluster {
                Some(cluster) => Some(cluster.me().node),
                None => Some(cell.engine().id),
            },
            Place::There(remote) => remote.node(),
            Place::Entity(_) => None,
        }
    }

    /// What [`gpu_ids`](crate::gpu_ids) returns in the actor. Empty before the actor starts, and on a cluster outside of the creator's
    /// process.
    #[must_use]
    pub fn gpu_ids(&self) -> Vec<u32> {
        match self.place() {
            Ok(Place::Here(cell)) => {
                let creation = cell.clone().creation();
                match creation.head().grant() {
                    Some(grant) => grant.gpus.to_vec(),
                    None => Vec::new(),
                }
            }
            Ok(Place::There(remote)) => remote.gpus(),
            Ok(Place::Entity(_)) | Err(_) => Vec::new(),
        }
    }

    /// Whether the actor delays the drain of its node. A new actor would start on another node. Only the creator's process learns of the
    /// drain.
    #[must_use]
    pub fn delays_drain(&self) -> bool {
        matches!(self.place(), Ok(Place::There(remote)) if remote.delays_drain())
    }

    /// Whether the actor waits for the end of its constructor, at its start or at a restart. There may be no resources for it.
    pub(crate) fn is_starting(&self) -> bool {
        let lacks_state = match self.place() {
            Ok(Place::Here(_)) => !self.is_alive(),
            Ok(Place::There(remote)) => remote.is_pending() || remote.is_restarting(),
            Ok(Place::Entity(_)) | Err(_) => false,
        };
        lacks_state && !self.is_dead()
    }

    /// Whether the first start of the actor still waits for its [demand](ActorHandle::demand). It is `false` while the constructor runs.
    /// On a cluster, the wait also includes the wait for the constructor's arguments, and the start of a worker.
    #[must_use]
    pub fn waits_for_resources(&self) -> bool {
        if self.demand().is_empty() || self.is_dead() {
            return false;
        }
        match self.place() {
            Ok(Place::Here(cell)) => shutdown::lacks_resources(cell.clone().creation().head()),
            Ok(Place::There(remote)) => !remote.is_granted(),
            Ok(Place::Entity(_)) | Err(_) => false,
        }
    }
}
