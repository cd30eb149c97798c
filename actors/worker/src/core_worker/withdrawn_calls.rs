//! Withdraws calls from the mailboxes of other processes when the caller leaves or its runtime is shut down.
//!
//! The caller cannot tell which of its calls have started, so the processes of the actors decide. Without a withdrawal, the queued calls
//! would use up the time that the actors have for dropping their states.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_engine::runtime::{
    task::{TaskHead, TaskKind, TaskState},
    task_registry,
};
use actinic_gcs::{ActorId, TaskId};

use super::actor_client::ActorClient;

impl ActorClient {
    pub fn withdraw_call(&self, call: &TaskHead, actor: ActorId) {
        if let Some(actor) = self.find(actor)
            && call.state() == TaskState::Running
        {
            actor.withdraw(&[call.id]);
        }
    }

    /// Whether the actor outlives the job of this process: it is detached, or has a name and belongs to another job. This call blocks.
    pub(super) fn outlives_job(&self, id: ActorId) -> bool {
        let Some(actor) = self.find(id) else { return false };
        if actor.wire().detached {
            return true;
        }
        if !actor.wire().is_named {
            return false;
        }
        let me = self.link.me();
        let owner = actor.owner();
        if owner == me {
            return false;
        }
        let is_of_this_job = self.queries.known_to(owner).is_some_and(|known| known.contains(&me));
        !is_of_this_job
    }

    pub(super) fn withdraw_calls(&self) {
        let Some(engine) = self.link.engine() else { return };
        let mut sent: SortedMap<ActorId, Vec<TaskId>> = SortedMap::new();
        for task in task_registry::snapshot(engine.tag) {
            let TaskKind::Method(actor) = task.head().kind() else { continue };
            // Awaited calls are not withdrawn, since a running task may wait for the result.
            if task.head().state() == TaskState::Running && !task.is_awaited() {
                let receiver = task.forwarded_to().unwrap_or(actor);
                sent.entry(receiver).or_default().push(task.head().id);
            }
        }
        for (actor, calls) in sent {
            if let Some(actor) = self.find(actor) {
                actor.withdraw(&calls);
            }
        }
    }
}
