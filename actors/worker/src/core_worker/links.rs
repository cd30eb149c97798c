//! Links and supervision of actors in other processes: requests to their actor managers, and notices from those managers.

use actinic_actors_base::supervision::Cause;
use actinic_actors_wire::protocol::{ActorRequest, LinkedActor, ProcessId};
use actinic_gcs::ActorId;

use super::{
    actor_client::{ActorClient, RemoteActor},
    NoAnswer,
};

impl RemoteActor {
    /// The actor as the end of a link.
    #[must_use]
    pub fn linked(&self) -> LinkedActor {
        LinkedActor { id: self.id(), owner: self.owner() }
    }
}

impl ActorClient {
    /// Links two actors, or removes their link. Waits for both actor managers, so that the link covers all later calls.
    ///
    /// # Errors
    /// If a managing node does not answer in time.
    pub fn link_actors(&self, ends: [LinkedActor; 2], is_linked: bool) -> Result<(), NoAnswer> {
        let managers = ends.map(|end| ProcessId::manager(end.owner.node));
        self.queries.await_managers(&managers, |index, number| {
            let LinkedActor { id: actor, owner } = ends[index];
            let other = ends[1 - index];
            self.link.to_manager_of(actor, owner, ActorRequest::Link { actor, other, is_linked, number: Some(number) });
        })?;
        Ok(())
    }

    /// Refuses further calls from this process to an actor whose supervisor has stopped.
    pub fn on_supervisor_stopped(&self, actor: ActorId) {
        if let Some(actor) = &self.find(actor) {
            actor.refuse_calls(&Cause::SupervisorStopped.to_string());
        }
    }
}
