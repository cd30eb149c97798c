//! Withdraws the calls that wait in the mailboxes of other processes when a runtime is shut down.
//!
//! The caller cannot tell which of its calls have started, so the hosts decide. Without this, the queued calls would use the time that
//! the actors have to drop their states.

use std::{collections::BTreeMap, sync::Arc};

use actinic_gcs::{ActorId, TaskId};

use super::{task_replies::ReplyTo, CoreWorker};
use crate::{
    protocol::{ActorStatus, WorkerToWorker},
    runtime::{
        shutdown,
        task::{TaskKind, TaskState},
        task_registry,
    },
};

/// The number of calls in one message.
const CALLS_MAX: usize = 65_536;

impl CoreWorker {
    pub(super) fn withdraw_calls(self: &Arc<Self>) {
        let Some(engine) = self.engine() else { return };
        let mut sent: BTreeMap<ActorId, Vec<TaskId>> = BTreeMap::new();
        for task in task_registry::snapshot(engine.tag) {
            // A running task may wait for the result.
            if let (TaskKind::Method(actor), TaskState::Running, false) =
                (task.head().kind(), task.head().state(), task.is_awaited())
            {
                sent.entry(task.forwarded_to().unwrap_or(actor)).or_default().push(task.head().id);
            }
        }
        for (actor, calls) in sent {
            let Some(ActorStatus::Alive { process, .. }) = self.actors.find(actor).map(|actor| actor.place()) else {
                continue;
            };
            for calls in calls.chunks(CALLS_MAX) {
                let _ = self.to_process_soon(process, &WorkerToWorker::WithdrawCalls(actor, calls.to_vec()), true);
            }
        }
    }

    pub(super) fn on_calls_withdrawn(&self, actor: ActorId, calls: &[TaskId]) {
        let mut calls: Vec<_> =
            calls.iter().filter_map(|call| self.receiver.task(*call, ReplyTo::Call(actor))).collect();
        shutdown::sort_latest_first(&mut calls);
        calls.iter().for_each(|call| shutdown::end_if_unstarted(&**call, None));
    }
}
