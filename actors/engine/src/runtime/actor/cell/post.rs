//! How an ordinary call enters a mailbox, and how the rest of the engine finds it there.
//!
//! Most calls are accepted at once, run, and are dropped, and nothing asks about them meanwhile. So [`ActorCell::post`] leaves a call
//! *unlisted*: the [registry](task_registry) lacks it, and its parent has no edge to it. The actor has such a call in its mailbox,
//! or in the *batch* that a turn has taken from the mailbox. The call is listed when one of these happens:
//!
//! 1. The state API, a drain or a shutdown takes a [snapshot](task_registry::snapshot), which first visits all mailboxes.
//! 2. A thread begins to [wait](crate::runtime::cancel::on_wait) for the call while the call's parent runs. A cancel of the parent must
//!    then reach the call.
//! 3. The call leaves the mailbox and the batch while it is still referenced: by its future, its `Reply`, or a reference to its result.
//!
//! Invariant: a drain or a shutdown sets its flag before it visits the mailboxes, and `post` reads these flags under the lock of the
//! mailbox. So either the visit finds the call, or the call is not posted.

use std::sync::{
    atomic::{fence, Ordering},
    Arc, Weak,
};

use actinic_actors_base::sync::BriefGuard;

use super::{ActorCell, Call, Inner, MethodInfo};
use crate::runtime::{
    actor::mailbox::{Access, Start},
    context::{self, ThreadState},
    counters::Count,
    task::{Task, TaskHead},
    task_registry,
};

/// The maximum number of nested inline calls on a thread.
const INLINE_DEPTH_MAX: usize = 64;

/// Enters a call into the registry, unless it is listed.
pub(super) fn list(call: &Arc<dyn Call>) {
    task_registry::list(call.head().live(), || Arc::downgrade(call) as _);
}

impl ActorCell {
    /// Accepts a new call with ready arguments, without listing it.
    ///
    /// # Errors
    /// The unchanged call, if its admission needs a decision. Register it, and pass it to [`ActorCell::offer`].
    #[inline(always)]
    pub fn post(
        self: &Arc<Self>,
        call: Arc<dyn Call>,
        method: &MethodInfo,
        is_inline: bool,
        thread: &ThreadState,
    ) -> Result<(), Arc<dyn Call>> {
        let mut inner = self.inner.lock();
        let is_open = inner.core.is_open()
            && inner.life_end.as_ref().is_none_or(|end| end.admission.is_plain())
            && !self.signals.callers.has_precedence();
        let may_post = is_open && Arc::ptr_eq(thread.engine(), &self.engine) && self.engine.allows_unlisted_calls();
        if !may_post {
            return Err(call);
        }
        thread.counters.add(Count::TasksSubmitted, 1);
        thread.counters.add(Count::ActorCalls, 1);
        call.head().queue_unlisted(self.engine.tag, inner.core.next_sequence());
        if is_inline && let Some(started) = self.start_inline(&mut inner, method) {
            self.engine.observer.on_inline(call.head());
            self.run_inline(inner, &call, started);
            return Ok(());
        }

        let wake = inner.core.post(call, |call| call.caller(), self.group_of(method), self.rules.access_of(method));
        self.unlock_after_call(inner);
        if wake {
            self.queue_turn(Some(thread));
        }
        Ok(())
    }

    /// As [`ActorCell::offer`] for a ready call. Runs it on the calling thread if no other call waits or runs.
    pub fn offer_inline(self: &Arc<Self>, call: Arc<dyn Call>, thread: &ThreadState) {
        if Arc::ptr_eq(thread.engine(), &self.engine) && !self.signals.callers.has_precedence() {
            let mut inner = self.inner.lock();
            if let Some(started) = self.start_inline(&mut inner, call.method()) {
                call.head().mark_queued();
                self.run_inline(inner, &call, started);
                return;
            }
        }
        self.offer(call, true, Some(thread));
    }

    fn start_inline(&self, inner: &mut Inner, method: &MethodInfo) -> Option<(u64, Access)> {
        let may_run = self.arbiter().is_none() && context::depth() < INLINE_DEPTH_MAX;
        if !may_run {
            return None;
        }
        inner.core.start_inline(self.group_of(method), self.rules.access_of(method))
    }

    fn run_inline(
        self: &Arc<Self>,
        inner: BriefGuard<'_, Inner>,
        call: &Arc<dyn Call>,
        (sequence, access): (u64, Access),
    ) {
        let head = call.head();
        head.sequence.store(sequence, Ordering::Relaxed);
        let group = self.group_of(call.method());
        context::with_io(&self.engine, || {
            let inner = self.run_step(inner, Start::Call(call.clone(), access, group), Some(head));
            if let Some(inner) = inner {
                self.end_turn(inner);
            }
            self.end_if_drained();
        });
    }

    /// Ends a call without storing a result, if its method has returned nothing and no reference or waiter can observe the result.
    /// Returns whether the call was ended in this way.
    #[inline]
    pub fn end_if_unread(&self, call: &Arc<dyn Call>, head: &TaskHead) -> bool {
        // The turn holds one reference, and the frame holds the other.
        if Arc::strong_count(call) != 2 {
            return false;
        }
        // Makes visible the writes that other threads made before they dropped their references.
        fence(Ordering::Acquire);
        let is_unread = head.is_untouched_call() && self.engine.observer.count_unread(head);
        if is_unread {
            head.finish_alone();
        }
        is_unread
    }

    /// Lists the calls of the mailbox and of the batch.
    pub(super) fn list_all_calls(&self) {
        let inner = self.inner.lock();
        let mut calls = self.batch(&inner);
        calls.extend(inner.core.calls().filter(|call| call.head().live().is_unlisted()).cloned());
        drop(inner);
        for call in &calls {
            list(call);
        }
    }

    /// The calls of the batch that still exist. Drop them without the lock, since dropping the last reference to a call runs user code.
    pub(super) fn batch(&self, inner: &Inner) -> Vec<Arc<dyn Call>> {
        let mut calls = Vec::new();
        if let Some(first) = inner.first.as_ref().and_then(Weak::upgrade) {
            calls.push(first);
        }
        if let Some(batch) = self.running.batch.get() {
            let batch = batch.lock();
            if let Some(running) = batch.running.as_ref().and_then(Weak::upgrade) {
                calls.push(running);
            }
            calls.extend(batch.waiting.iter().cloned());
        }
        calls
    }

    /// Makes `call` a child of its parent, if the parent is a running call of this actor. Called when a thread waits for `call`.
    pub(crate) fn link_to_parent(&self, call: &Arc<dyn Task>) {
        let head = call.head();
        let batch = self.batch(&self.inner.lock());
        let mut heads = batch.iter().map(|in_batch| in_batch.head());
        if let Some(parent) = heads.find(|candidate| candidate.id == head.parent) {
            task_registry::list(head.live(), || Arc::downgrade(call));
            parent.children_or_default().add(head.live());
        }
    }
}
