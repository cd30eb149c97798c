//! Withdraws the calls that wait in the mailboxes of other processes when their caller leaves, or its runtime is shut down.
//!
//! The caller cannot tell which of its calls have started, so the hosts decide. Without this, the queued calls would use the time that
//! the actors have to drop their states.

use std::sync::Arc;

use actinic_gcs::{ActorId, TaskId};

use super::actor_client::ActorClient;
use crate::{
    runtime::{
        task::{Task, TaskHead, TaskKind, TaskState},
        task_registry,
    },
    sorted::SortedMap,
};

impl ActorClient {
    pub fn withdraw_call(&self, call: &TaskHead, actor: ActorId) {
        if let Some(actor) = self.find(actor).filter(|_| call.state() == TaskState::Running) {
            actor.withdraw(&[call.id]);
        }
    }

    /// The unanswered calls of this process to detached actors.
    #[must_use]
    pub fn calls_to_detached(&self) -> Vec<Arc<dyn Task>> {
        let mut calls = self.link.engine().map(|engine| task_registry::snapshot(engine.tag)).unwrap_or_default();
        let is_detached = |actor| self.find(actor).is_some_and(|actor| actor.wire().detached);
        calls.retain(|call| {
            let head = call.head();
            head.state() != TaskState::Done && matches!(head.kind(), TaskKind::Method(actor) if is_detached(actor))
        });
        calls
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
