//! Gives a call its place among the calls of this process to an actor, or lets it wait for room.

use std::{
    sync::{atomic::Ordering, Arc},
    time::Duration,
};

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

impl RemoteActor {
    pub(super) fn submit(self: &Arc<Self>, call: PendingCall, ready: bool) {
        if self.client.upgrade().is_none_or(|client| client.link.is_gone()) {
            return call.task.on_unanswered(disconnected());
        }
        let blocking = match self.wire.overflow {
            OverflowPolicy::Block(longest) if !call.is_essential() => Some((longest, call.task.clone())),
            _ => None,
        };
        let caller = call.caller;
        let mut call = Some(call);
        // Dropped without a lock, since a destructor is user code.
        let mut cancelled = Vec::new();
        // With `waits`, the call is kept while there is no room. Returns whether it was passed on.
        let mut offer = |waits: bool| {
            self.decide(|core, effects| {
                if core.is_full() && self.has_cancelled.swap(false, Ordering::AcqRel) {
                    cancelled.extend(core.remove_cancelled());
                }
                if let Some(call) = call.take_if(|_| !waits || !core.is_full() || core.may_exceed_limit(caller, ready))
                {
                    core.on_call(call, ready, effects);
                }
            });
            call.is_none()
        };
        let Some((longest, task)) = blocking else {
            offer(false);
            return;
        };
        let waits = self.callers.has_precedence() && self.cycle_through_mailbox().is_none();
        if (!waits || self.inner.lock().core.may_exceed_limit(caller, ready)) && offer(true) {
            return;
        }
        if let Some(cycle) = self.cycle_through_mailbox() {
            // Answers may have arrived that this process has not read yet.
            self.wait_for_room(longest.min(UNREAD_MAX), || offer(true));
            if let Some(call) = call {
                call.task.on_unanswered(TaskErrorKind::Deadlock { cycle }.into());
            }
            return;
        }
        let excess = self.callers.excess();
        if !self.engine().is_some_and(|engine| excess.admit(&engine, self.clone(), &task, longest)) {
            let mut is_turn = excess.turn_of_thread();
            self.wait_for_room(longest, || {
                if is_turn() {
                    task.head().mark_essential();
                }
                offer(!task.head().is_essential())
            });
        }
        offer(false);
    }

    /// As [`AnyActor::cycle_through_mailbox`](actinic_actors_engine::runtime::actor::AnyActor::cycle_through_mailbox). An actor can run in this
    /// process and call itself through a handle that it has received.
    fn cycle_through_mailbox(&self) -> Option<Vec<String>> {
        self.client.upgrade()?.link.engine()?.actors.get(self.id())?.cycle_through_mailbox()
    }

    fn wait_for_room(&self, longest: Duration, mut is_accepted: impl FnMut() -> bool) {
        let Some(engine) = self.client.upgrade().and_then(|client| client.link.engine()) else { return };
        poller::step_back();
        blocking::blocked(&engine, || {
            self.callers.wait(blocking::deadline_after(longest), || {
                let Some(client) = self.client.upgrade().filter(|client| !client.link.is_gone()) else { return true };
                is_accepted() || {
                    // The offer may have sent calls of other threads.
                    client.peers.poller().flush();
                    false
                }
            });
        });
    }

    fn refusal(&self, call: &TaskHead) -> TaskError {
        no_room(self.wire.label.clone(), call.name().to_owned(), self.limit(), call.attempts()).into()
    }

    /// The host has answered a call. If the call was withdrawn for lack of room, returns the error to use in case it has not run.
    pub fn take_refusal(&self, call: &TaskHead) -> Option<TaskError> {
        let is_overdue = self.inner.lock().overdue.remove(&call.id);
        is_overdue.then(|| self.refusal(call))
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
        if head.end_unstarted() {
            return call.fail(self.refusal(head));
        }
        self.inner.lock().overdue.insert(head.id);
        self.withdraw(&[head.id]);
    }
}
