//! Withdraws the calls that wait in the mailboxes of other processes when their caller leaves, or its runtime is shut down.
//!
//! The caller cannot tell which of its calls have started, so the hosts decide. Without this, the queued calls would use the time that
//! the actors have to drop their states.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_engine::runtime::{
    task::{TaskHead, TaskKind, TaskState},
    task_registry,
};
use actinic_gcs::{ActorId, TaskId};

use super::actor_client::ActorClient;

impl ActorClient {
    pub fn withdraw_call(&self, call: &TaskHead, actor: ActorId) {
        if let Some(actor) = self.find(actor).filter(|_| call.state() == TaskState::Running) {
            actor.withdraw(&[call.id]);
        }
    }

    /// Whether the actor outlives the job of this process: it is detached, or has a name and belongs to another job. It blocks.
    pub(super) fn outlives_job(&self, id: ActorId) -> bool {
        let me = self.link.me();
        let is_of_other_job =
            |owner| owner != me && self.queries.known_to(owner).is_none_or(|known| !known.contains(&me));
        self.find(id)
            .is_some_and(|actor| actor.wire().detached || (actor.wire().is_named && is_of_other_job(actor.owner())))
    }

    pub(super) fn withdraw_calls(&self) {
        let Some(engine) = self.link.engine() else { return };
        let mut sent: SortedMap<ActorId, Vec<TaskId>> = SortedMap::new();
        for task in task_registry::snapshot(engine.tag) {
            // A running task may wait for the result.
            if let (TaskKind::Method(actor), TaskState::Running, false) =
                (task.head().kind(), task.head().state(), task.is_awaited())
            {
                sent.entry(task.forwarded_to().unwrap_or(actor)).or_default().push(task.head().id);
            }
        }
        for (actor, calls) in sent {
            self.find(actor).inspect(|actor| actor.withdraw(&calls));
        }
    }
}
