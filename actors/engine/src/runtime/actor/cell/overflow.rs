//! What happens to a call when the mailbox is full, and the warning about a mailbox without a limit.

use std::sync::{atomic::Ordering, Arc};

use actinic_actors_base::{
    error::TaskErrorKind,
    options::{OverflowPolicy, MAX_PENDING_CALLS_DEFAULT},
    report,
    supervision::DeadLetterReason,
    sync::BriefGuard,
};
use actinic_gcs::TaskId;

use super::{post, ActorCell, AnyActor, Call, Inner};
use crate::runtime::{actor::caller_queue::excess::FullMailbox, blocking, task::Task};

/// The number of waiting calls at which a mailbox with the default limit is reported.
const LONG_MAILBOX: usize = 50_000;

impl ActorCell {
    /// Unlocks the mailbox after it has accepted a call, and warns if the mailbox has grown long.
    #[inline(always)]
    pub(super) fn unlock_after_call(&self, inner: BriefGuard<'_, Inner>) {
        let waiting = inner.core.pending();
        drop(inner);
        if waiting == LONG_MAILBOX {
            self.report_growth();
        }
    }

    #[cold]
    fn report_growth(&self) {
        let class = self.head.function();
        if self.options.max_pending_calls == MAX_PENDING_CALLS_DEFAULT && !report::is_built_in(class) {
            report::warn_once(&format!("a mailbox of `{class}` has grown to {LONG_MAILBOX} calls; await their results, or set `max_pending_calls`"));
        }
    }

    /// Waits for room in the mailbox, if the actor's options say so.
    pub(super) fn on_full(self: &Arc<Self>, call: Arc<dyn Call>, ready: bool) {
        let OverflowPolicy::Block(longest) = self.options.overflow else {
            self.refuse(call.as_ref());
            return;
        };
        if let Some(cycle) = self.cycle_through_mailbox() {
            self.engine.supervisor.dead_letter(self.id(), call.head(), DeadLetterReason::MailboxFull);
            call.fail(TaskErrorKind::Deadlock { cycle }.into());
            return;
        }
        let excess = self.signals.callers.excess();
        let is_excess = {
            let task: Arc<dyn Task> = call.clone();
            excess.admit(&self.engine, self.clone(), &task, longest)
        };
        if is_excess {
            self.offer(call, ready, None);
            return;
        }
        let mut check_turn = excess.turn_checker();
        let caller = call.caller();
        let mut refused = Some(call);
        let offer_again = || {
            let may_exceed_limit = check_turn();
            if may_exceed_limit && let Some(call) = &refused {
                call.head().mark_essential();
            }
            let may_offer = may_exceed_limit || self.has_room(caller, ready);
            if may_offer && let Some(call) = refused.take() {
                refused = self.offer_unless_full(call, ready, None);
            }
            refused.is_none()
        };
        let deadline = blocking::deadline_after(longest);
        let waited = blocking::blocked(&self.engine, || self.signals.callers.wait(deadline, offer_again));
        let Some(call) = &refused else { return };
        match waited {
            Ok(()) => self.refuse(call.as_ref()),
            Err(interruption) => call.fail(interruption),
        }
    }

    fn has_room(&self, caller: TaskId, ready: bool) -> bool {
        let mut inner = self.inner.lock();
        let cancelled = self.make_room(&mut inner);
        let has_room =
            inner.core.refuses_calls() || !inner.core.is_full() || inner.core.may_exceed_limit(caller, ready);
        drop(inner);
        drop(cancelled);
        has_room
    }

    /// Frees the mailbox places of started calls. Returns removed cancelled calls, which must be dropped without the lock.
    pub(super) fn make_room(&self, inner: &mut Inner) -> Vec<Arc<dyn Call>> {
        inner.core.on_begun(self.running.begun());
        let cancelled = inner.core.remove_cancelled();
        for call in &cancelled {
            post::list(call);
        }
        cancelled
    }

    /// A call of this actor was cancelled, perhaps before it started.
    pub fn on_cancelled_call(self: &Arc<Self>, call: &dyn Call) {
        let group = self.group_of(call.method());
        if self.engine.is_down() {
            return;
        }
        let mut inner = self.inner.lock();
        // The sequence number is read under the lock, since a refused call briefly has a number that belongs to the next call.
        let sequence = call.head().sequence.load(Ordering::Relaxed);
        inner.core.on_cancelled(sequence, call.caller(), group);
        let removed = inner.core.remove_cancelled();
        for removed_call in &removed {
            post::list(removed_call);
        }
        let wake = inner.core.wants_turn();
        drop(inner);
        if wake {
            self.queue_turn(None);
        } else if !removed.is_empty() {
            // No turn follows for the removed calls, and they may have been the last ones of an actor without handles.
            self.end_if_drained();
        }
    }

    pub(super) fn refuse(&self, call: &dyn Task) {
        self.engine.supervisor.dead_letter(self.id(), call.head(), DeadLetterReason::MailboxFull);
        let actor = self.label().to_owned();
        let method = call.head().function().to_string();
        let kind = if call.head().attempts() > 0 {
            // A retried call has already run in part, so its error must not say that it is safe to retry.
            let reason = "a newer call took its place in the full mailbox".to_owned();
            TaskErrorKind::ActorUnavailable { actor, method, reason }
        } else {
            TaskErrorKind::PendingCallsLimitExceeded { actor, method, limit: self.options.max_pending_calls }
        };
        call.fail(kind.into());
    }
}

impl FullMailbox for ActorCell {
    fn limit(&self) -> usize {
        self.options.max_pending_calls
    }

    fn front(&self) -> Option<TaskId> {
        let inner = self.inner.lock();
        let batch = self.batch(&inner);
        let front = batch.iter().chain(inner.core.calls()).find(|call| !call.head().has_begun());
        let front = front.map(|call| call.head().id);
        drop(inner);
        front
    }

    fn refuse_if_beyond_limit(self: Arc<Self>, call: Arc<dyn Task>) {
        let sequence = call.head().sequence.load(Ordering::Relaxed);
        let is_ahead = |other: &&Arc<dyn Call>| {
            other.head().sequence.load(Ordering::Relaxed) < sequence && !other.head().has_begun()
        };
        let inner = self.inner.lock();
        let batch = self.batch(&inner);
        let ahead = batch.iter().chain(inner.core.calls()).filter(is_ahead).take(self.limit()).count();
        drop(inner);
        if ahead < self.limit() {
            return;
        }
        let is_ended = call.head().end_unstarted();
        if is_ended {
            self.refuse(&*call);
        }
    }
}
