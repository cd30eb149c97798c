//! Inline calls: if the actor is idle, they run on the thread of their caller. Their methods must not block.

use std::sync::{atomic::Ordering, Arc};

use actinic_gcs::TaskId;

use super::{ActorCell, Call, Crash, MethodInfo};
use crate::runtime::{
    actor::mailbox::{Access, Start},
    context::{
        self,
        lazy_call::{self, CreateTask, LazyCall},
        ThreadState,
    },
    counters::Count,
};

/// The maximum number of nested calls on a thread.
const DEPTH_MAX: usize = 64;

impl<A: Send + Sync + 'static> ActorCell<A> {
    #[inline]
    fn may_run_inline(&self, thread: &ThreadState) -> bool {
        Arc::ptr_eq(&thread.node, &self.node) && !self.signals.callers.has_precedence() && self.arbiter().is_none()
    }

    /// As [`ActorCell::offer`] for a ready call. Runs it on the calling thread if no other call waits or runs.
    pub fn offer_inline(self: &Arc<Self>, call: Arc<dyn Call<A>>, thread: &ThreadState) {
        let (head, method) = (call.head(), call.method());
        let (group, access) = (self.group_of(method), self.rules.access_of(method));
        let may_run = self.may_run_inline(thread) && context::depth() < DEPTH_MAX;
        let mut inner = self.inner.lock();
        let Some((sequence, access)) = may_run.then(|| inner.core.start_inline(group, access)).flatten() else {
            drop(inner);
            return self.offer(call, true, Some(thread));
        };
        head.mark_queued();
        head.sequence.store(sequence, Ordering::Relaxed);
        if access != Access::Exclusive {
            self.running.add(head.id, access, group);
        }
        drop(inner);
        context::with_io(&self.node, || self.drive_until(Some(Start::Call(call.clone(), access, group)), head));
    }

    /// Whether a call with this access would run alone, and no component needs its task from the start.
    #[inline]
    fn allows_lazy_call(&self, thread: &ThreadState, access: Access) -> bool {
        let keeps_calls = self.checkpoints.is_some() || self.options.max_task_retries > 0;
        matches!(access, Access::Exclusive | Access::Reader)
            && !keeps_calls
            && self.may_run_inline(thread)
            && lazy_call::is_allowed(thread)
            && !self.node.observer.claims_task()
    }

    /// Runs a [lazy call](lazy_call) if the actor is idle. `run` gets the id of the call, the state and `args`. It must not panic.
    ///
    /// It is compiled for each inline method. Between two system calls of a server little code is cached, so each virtual call counts.
    ///
    /// # Errors
    /// `args`, if the call has not run.
    #[inline]
    pub fn try_lazy_call<T, R>(
        self: &Arc<Self>,
        thread: &ThreadState,
        method: &'static MethodInfo,
        create_task: CreateTask,
        args: T,
        run: impl FnOnce(TaskId, &mut A, T) -> (R, Option<Crash<A>>),
    ) -> Result<R, T> {
        let (group, access) = (self.group_of(method), self.rules.access_of(method));
        if !self.allows_lazy_call(thread, access) {
            return Err(args);
        }
        // Marked first: either a drain or a shutdown sees the call, or the call sees them.
        let (_running, port) = (thread.counters.begin_lazy_call(), &self.node.actors.port);
        let start =
            (!port.is_draining() && !port.is_ending()).then(|| self.inner.lock().core.start_inline(group, access));
        let Some((sequence, _)) = start.flatten() else { return Err(args) };
        let mut locked = self.state.write();
        let Some(state) = locked.as_mut() else {
            drop(locked);
            self.end_turn_of_one(None, group);
            return Err(args);
        };
        let (parent, id) = context::next_child(&self.node);
        thread.counters.add(Count::TasksSubmitted, 1);
        thread.counters.add(Count::ActorCalls, 1);
        self.running.set_only(id);
        lazy_call::begin(LazyCall { id, parent, sequence, create_task }, self, method.name, self.gpus());
        let (result, crash) =
            context::with_io(&self.node, || self.node.scheduler.run_on(self.cpu(), || run(id, state, args)));
        context::end_task();
        drop(locked);
        self.end_turn_of_one(crash.as_deref().map(|(call, panic)| (call, panic)), group);
        Ok(result)
    }
}
