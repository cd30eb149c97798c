//! Links and supervision of actors in other processes: requests to their actor managers, and the notices of these.

use std::sync::Arc;

use actinic_gcs::ActorId;

use super::{actor_client::RemoteActor, CoreWorker, NoAnswer};
use crate::{
    protocol::{ActorNotice, ActorRequest, LinkedActor, ProcessId, QueryResult},
    supervision::Cause,
};

impl RemoteActor {
    /// The actor as the end of a link.
    #[must_use]
    pub fn linked(&self) -> LinkedActor {
        LinkedActor { id: self.id(), owner: self.owner() }
    }
}

impl CoreWorker {
    /// A hosted actor as the end of a link.
    #[must_use]
    pub fn linked_hosted(&self, actor: ActorId) -> Option<LinkedActor> {
        self.hosted.owner_of(actor).map(|owner| LinkedActor { id: actor, owner })
    }

    /// Links two actors, or removes their link. Waits for both actor managers, so that the link covers all later calls.
    ///
    /// # Errors
    /// If a managing node does not answer in time.
    pub fn link_actors(self: &Arc<Self>, ends: [LinkedActor; 2], is_linked: bool) -> Result<(), NoAnswer> {
        let managers = ends.map(|end| ProcessId::manager(end.owner.node));
        self.await_managers(&managers, |index, number| {
            let (LinkedActor { id: actor, owner }, other) = (ends[index], ends[1 - index]);
            self.to_manager_of(actor, owner, ActorRequest::Link { actor, other, is_linked, number: Some(number) });
        })
    }

    /// The supervisor of an actor is stopped, so this process sends it no further call.
    pub fn on_supervisor_stopped(&self, actor: ActorId) {
        self.actors.find(actor).iter().for_each(|actor| actor.refuse_calls(&Cause::SupervisorStopped.to_string()));
    }

    pub(super) fn on_actor_notice(self: &Arc<Self>, actor: ActorId, notice: ActorNotice) {
        match notice {
            ActorNotice::Linked(number) => self.query_answered(self.me(), number, QueryResult::Ready),
            ActorNotice::KeepRefs { host, refs, is_current } => self.keep_refs(actor, host, *refs, is_current),
            ActorNotice::Granted(gpus) => self.actors.find(actor).map_or((), |actor| actor.on_granted(gpus)),
            ActorNotice::DelaysDrain(node) => {
                self.actors.find(actor).iter().for_each(|actor| actor.on_delays_drain(node))
            }
            ActorNotice::ReleaseRefs => self.release_refs(actor),
            ActorNotice::SaveState { round } => self.save_for_move(actor, round),
            ActorNotice::Stay { round } => self.stay(actor, round),
            ActorNotice::Moved(lease) => self.abandon_moved(actor, lease),
            ActorNotice::Crash(reason) => self.restart_hosted(actor, reason),
            ActorNotice::Stop(_)
            | ActorNotice::Restart
            | ActorNotice::Exited(_)
            | ActorNotice::Up
            | ActorNotice::EndsNormally => {
                if let Some(engine) = self.engine() {
                    engine.supervisor.notice(actor, notice);
                }
            }
        }
    }
}
