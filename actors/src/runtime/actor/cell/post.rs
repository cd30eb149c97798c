//! How an ordinary call enters a mailbox, and how the rest of the engine finds it there.
//!
//! Most calls are accepted at once, run, and are dropped, and nothing asks about them meanwhile. So [`ActorCell::post`] leaves a call
//! *unlisted*: the [registry](task_registry) lacks it, and its parent has no edge to it. The actor has such a call in its mailbox,
//! or in the *batch* that a turn has taken from the mailbox. The call is listed when one of these happens:
//!
//! 1. The state API, a drain or a shutdown takes a [snapshot](task_registry::snapshot), which first visits all mailboxes.
//! 2. Its parent begins to [wait](crate::runtime::cancel::on_wait) for it. A cancel of the parent must then reach the call.
//! 3. It leaves the mailbox and the batch while it is still referenced: by its future, its `Reply`, or a reference to its result.
//!
//! Invariant: a drain or a shutdown sets its flag before it visits the mailboxes, and `post` reads these flags under the lock of the
//! mailbox. So either the visit finds the call, or the call is not posted.

use std::sync::{atomic::Ordering, Arc, Weak};

use parking_lot::MutexGuard;

use super::{ActorCell, Call, Inner, MethodInfo};
use crate::runtime::{
    actor::mailbox::{Access, Start},
    context::{self, ThreadState},
    counters::Count,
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
    #[inline]
    pub fn post(
        self: &Arc<Self>,
        call: Arc<dyn Call>,
        is_inline: bool,
        thread: &ThreadState,
    ) -> Result<(), Arc<dyn Call>> {
        let method = call.method();
        let mut inner = self.inner.lock();
        let is_open = inner.core.is_open()
            && inner.life_end.as_ref().is_none_or(|end| end.admission.is_plain())
            && !self.signals.callers.has_precedence();
        if !is_open || !Arc::ptr_eq(&thread.node, &self.node) || !self.node.allows_unlisted_calls() {
            return Err(call);
        }
        thread.counters.add(Count::TasksSubmitted, 1);
        thread.counters.add(Count::ActorCalls, 1);
        call.head().queue_unlisted(self.node.tag, inner.core.next_sequence());
        if let Some(started) = is_inline.then(|| self.start_inline(&mut inner, method)).flatten() {
            self.node.observer.on_inline(call.head());
            self.run_inline(inner, &call, started);
            return Ok(());
        }
        let caller = call.caller();
        let wake = inner.core.post(call, caller, self.group_of(method), self.rules.access_of(method));
        drop(inner);
        if wake {
            self.queue_turn(Some(thread));
        }
        Ok(())
    }

    /// As [`ActorCell::offer`] for a ready call. Runs it on the calling thread if no other call waits or runs.
    pub fn offer_inline(self: &Arc<Self>, call: Arc<dyn Call>, thread: &ThreadState) {
        if Arc::ptr_eq(&thread.node, &self.node) && !self.signals.callers.has_precedence() {
            let mut inner = self.inner.lock();
            if let Some(started) = self.start_inline(&mut inner, call.method()) {
                call.head().mark_queued();
                return self.run_inline(inner, &call, started);
            }
        }
        self.offer(call, true, Some(thread));
    }

    fn start_inline(&self, inner: &mut Inner, method: &MethodInfo) -> Option<(u64, Access)> {
        let may_run = self.arbiter().is_none() && context::depth() < INLINE_DEPTH_MAX;
        may_run.then(|| inner.core.start_inline(self.group_of(method), self.rules.access_of(method)))?
    }

    fn run_inline(
        self: &Arc<Self>,
        inner: MutexGuard<'_, Inner>,
        call: &Arc<dyn Call>,
        (sequence, access): (u64, Access),
    ) {
        let head = call.head();
        head.sequence.store(sequence, Ordering::Relaxed);
        let start = Start::Call(call.clone(), access, self.group_of(call.method()));
        context::with_io(&self.node, || self.drive_from(inner, Some(start), Some(head)));
    }

    /// Lists the calls of the mailbox and of the batch.
    pub(super) fn list_all_calls(&self) {
        // Dropped after the lock, since the last reference to a call runs user code.
        let batch: Vec<_>;
        let inner = self.inner.lock();
        batch = inner.batch.iter().filter_map(Weak::upgrade).collect();
        inner.core.calls().chain(&batch).for_each(list);
    }
}
