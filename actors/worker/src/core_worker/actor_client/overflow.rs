//! Queues a call among this process's calls to an actor, or makes the caller wait for room.

use std::{sync::Arc, time::Duration};

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    options::OverflowPolicy,
};
use actinic_actors_engine::runtime::{
    actor::caller_queue::excess::FullMailbox,
    blocking,
    task::{Task, TaskHead},
};
use actinic_gcs::TaskId;

use super::{core::QueuedCall, no_room, PendingCall, RemoteActor};
use crate::core_worker::{disconnected, poller};

/// The time in which this process usually reads an answer that has arrived.
const UNREAD_MAX: Duration = Duration::from_millis(10);

/// What happens to an offered call if there is no room for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfFull {
    /// The caller keeps the call, and can offer it again.
    Keep,
    /// The call is passed to the core anyway, which may refuse it.
    Submit,
}

impl RemoteActor {
    pub(super) fn submit(self: &Arc<Self>, call: PendingCall, ready: bool) {
        if self.client.upgrade().is_none_or(|client| client.link.is_gone()) {
            call.task.on_unanswered(disconnected());
            return;
        }
        let timeout_and_task = match self.wire.overflow {
            OverflowPolicy::Block(timeout) if !call.is_essential() => Some((timeout, call.task.clone())),
            _ => None,
        };
        let caller = call.caller;
        let mut call = Some(call);
        // Returns whether the call was passed to the core.
        let mut offer = |if_full: IfFull| {
            self.decide(|core, effects| {
                let must_wait = if_full == IfFull::Keep && core.is_full() && !core.may_exceed_limit(caller, ready);
                if must_wait {
                    return;
                }
                if let Some(call) = call.take() {
                    core.on_call(call, ready, effects);
                }
            });
            call.is_none()
        };
        let Some((timeout, task)) = timeout_and_task else {
            offer(IfFull::Submit);
            return;
        };
        let yields_to_others = self.callers.has_precedence() && self.cycle_through_mailbox().is_none();
        let may_offer_now = !yields_to_others || self.inner.lock().core.may_exceed_limit(caller, ready);
        if may_offer_now {
            let is_accepted = offer(IfFull::Keep);
            if is_accepted {
                return;
            }
        }
        if let Some(cycle) = self.cycle_through_mailbox() {
            // This process may not yet have read answers that have already arrived.
            let waited = self.wait_for_room(timeout.min(UNREAD_MAX), || offer(IfFull::Keep));
            if let Some(call) = call {
                call.task.on_unanswered(waited.err().unwrap_or_else(|| TaskErrorKind::Deadlock { cycle }.into()));
            }
            return;
        }
        let excess = self.callers.excess();
        let is_admitted = match self.engine() {
            Some(engine) => excess.admit(&engine, self.clone(), &task, timeout),
            None => false,
        };
        if !is_admitted {
            let mut check_turn = excess.turn_checker();
            let waited = self.wait_for_room(timeout, || {
                if check_turn() {
                    task.head().mark_essential();
                }
                let if_full = if task.head().is_essential() { IfFull::Submit } else { IfFull::Keep };
                offer(if_full)
            });
            if let Err(interruption) = waited {
                task.on_unanswered(interruption);
                return;
            }
        }
        // This offer submits nothing if an offer during the wait has passed the call to the core.
        offer(IfFull::Submit);
    }

    /// As [`AnyActor::cycle_through_mailbox`](actinic_actors_engine::runtime::actor::AnyActor::cycle_through_mailbox). An actor can run in this
    /// process and call itself through a handle that it has received.
    fn cycle_through_mailbox(&self) -> Option<Vec<String>> {
        let client = self.client.upgrade()?;
        let engine = client.link.engine()?;
        let local_actor = engine.actors.get(self.id())?;
        local_actor.cycle_through_mailbox()
    }

    /// Repeats `offer` until it returns true, the timeout has passed, or the node is gone.
    fn wait_for_room(&self, timeout: Duration, mut offer: impl FnMut() -> bool) -> Result<(), TaskError> {
        let Some(engine) = self.client.upgrade().and_then(|client| client.link.engine()) else { return Ok(()) };
        poller::step_back();
        // Returns whether the wait is over.
        let offer_again = || {
            let Some(client) = self.client.upgrade() else { return true };
            if client.link.is_gone() {
                return true;
            }
            let is_accepted = offer();
            if is_accepted {
                return true;
            }
            // The offer may have sent calls of other threads.
            client.peers.poller().flush();
            false
        };
        blocking::blocked(&engine, || self.callers.wait(blocking::deadline_after(timeout), offer_again))
    }

    fn refusal(&self, call: &TaskHead) -> TaskError {
        no_room(self.wire.label.clone(), call.name().to_owned(), self.limit(), call.attempts()).into()
    }

    /// The host has answered a call. Returns an error if the call was withdrawn for lack of room, and forgets the withdrawal. The error
    /// applies only if the call did not run.
    pub fn take_refusal(&self, call: &TaskHead) -> Option<TaskError> {
        let is_overdue = self.inner.lock().overdue.remove(&call.id);
        if !is_overdue {
            return None;
        }
        Some(self.refusal(call))
    }
}

impl FullMailbox for RemoteActor {
    fn limit(&self) -> usize {
        self.wire.max_pending_calls
    }

    fn front(&self) -> Option<TaskId> {
        self.inner.lock().core.front()
    }

    fn refuse_if_beyond_limit(self: Arc<Self>, call: Arc<dyn Task>) {
        let head = call.head();
        if !self.inner.lock().core.is_beyond_limit(head.id, head.has_begun()) {
            return;
        }
        let has_ended = head.end_unstarted();
        if has_ended {
            call.fail(self.refusal(head));
            return;
        }
        self.inner.lock().overdue.insert(head.id);
        self.withdraw(&[head.id]);
    }
}
