//! Repeats a call of an actor to recover the call's lost result.
//!
//! Invariant: a call runs again only on a state that cannot contain the call's effect. A state leaves its process only by a checkpoint
//! or a move. So the actor must have no checkpoints, must never have moved, and must be in another process than at the last run.

use std::sync::{Arc, Weak};

use actinic_actors_engine::runtime::{
    blocking,
    task::{Task, TaskKind},
};
use actinic_actors_wire::protocol::{ProcessId, RunTask};
use actinic_gcs::{ActorId, FunctionId, TaskId};
use parking_lot::Mutex;

use super::Lineage;
use crate::core_worker::{disconnected, ports::SharedActor};

const STATE_MAY_CONTAIN_CALL: &str =
    "the state of its actor may contain the call, so another run could have a second effect or another result";

pub(super) struct RepeatableCall {
    pub(super) actor: ActorId,
    pub(super) retries_max: u32,
    /// The handle at the time of the call. As long as this handle lives, it has been notified of each move of the actor since the call.
    handle: Option<Weak<dyn SharedActor>>,
    /// The process of the last run.
    host: Mutex<ProcessId>,
    refusal: Mutex<Option<&'static str>>,
}

impl RepeatableCall {
    /// `None` for a function.
    pub(super) fn of(lineage: &Lineage, task: &dyn Task, host: ProcessId) -> Option<Self> {
        let TaskKind::Method(actor) = task.head().kind() else { return None };
        let shared = lineage.port.upgrade().and_then(|port| port.actor(actor));
        let handle = shared.map(|shared| Arc::downgrade(&shared));
        Some(Self {
            actor,
            retries_max: task.max_task_retries(),
            handle,
            host: Mutex::new(host),
            refusal: Mutex::new(None),
        })
    }

    /// Submits the recomputation of the call, or fails it. This waits for the control store.
    pub(super) fn submit(&self, lineage: &Lineage, recomputation: &Arc<dyn Task>) {
        let actor = self.actor_without_checkpoints(lineage);
        *self.refusal.lock() = actor.as_ref().err().copied();
        match actor {
            Ok(actor) => actor.call_again(recomputation.clone()),
            // The recomputation reports the stored refusal in place of this error.
            Err(_) => recomputation.fail(disconnected()),
        }
    }

    fn actor_without_checkpoints(&self, lineage: &Lineage) -> Result<Arc<dyn SharedActor>, &'static str> {
        let actor =
            self.handle.as_ref().and_then(Weak::upgrade).ok_or("its caller has dropped all handles to the actor")?;
        const NOT_FOUND: &str = "its actor was not found in the control store";
        let engine = lineage.link.engine().ok_or(NOT_FOUND)?;
        let answer = blocking::blocked(&engine, || engine.gcs.actor(self.actor));
        let Ok(Some(info)) = answer else { return Err(NOT_FOUND) };
        if info.spec.checkpoint_every.is_some() {
            return Err(STATE_MAY_CONTAIN_CALL);
        }
        Ok(actor)
    }

    /// The call is about to be sent to `host`.
    ///
    /// A refused call is still sent, but without its method, since `host` may be lost without a report yet. If the host lives, it
    /// answers with an error. If the host is lost, the call is retried at the next host.
    pub(super) fn on_send(&self, lineage: Option<&Lineage>, host: ProcessId, run: &mut RunTask) {
        let actor = self.handle.as_ref().and_then(Weak::upgrade);
        let has_never_moved = actor.is_some_and(|actor| !actor.may_have_moved());
        let refusal = match lineage {
            Some(lineage) if has_never_moved => self.check_host(lineage, host, run.id),
            _ => Some(STATE_MAY_CONTAIN_CALL),
        };
        *self.refusal.lock() = refusal;
        // The repeated call counts as a separate caller.
        run.caller = Some(run.id);
        if refusal.is_some() {
            const NO_METHOD: FunctionId = FunctionId(0);
            run.function = NO_METHOD;
        }
    }

    /// Returns why the call must not run at `host`. Records `host` as the host of the last run, unless the actor may wait for the result.
    fn check_host(&self, lineage: &Lineage, host: ProcessId, call: TaskId) -> Option<&'static str> {
        if lineage.values.references.has_lent_result(call, host) {
            return Some("its actor has a reference to it, and may wait for it in a method");
        }
        let last_host = std::mem::replace(&mut *self.host.lock(), host);
        if last_host == host {
            Some(STATE_MAY_CONTAIN_CALL)
        } else {
            None
        }
    }

    /// Why the latest attempt has not run.
    pub(super) fn refusal(&self) -> Option<&'static str> {
        *self.refusal.lock()
    }
}
