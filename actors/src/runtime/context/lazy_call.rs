//! *Lazy calls*: inline calls that run in a frame without a task.
//!
//! Most inline calls return a value at once, and no other thread learns of them. So their task is created only
//! when code in the frame first needs it: to submit a child, to wait, to fail, or to defer its reply. This is lazy task creation (Mohr,
//! Kranz and Halstead, *Lazy Task Creation*, 1991).
//!
//! Invariants:
//! - A thread runs at most one lazy call.
//! - The parent of a lazy call is no task. So nothing can cancel the call before its task exists.
//! - No lazy call begins during a drain or a shutdown. Both wait for the running ones.

use std::{
    cell::{Cell, RefCell},
    sync::{Arc, Weak},
};

use actinic_gcs::TaskId;

use super::{push_new_frame, with_stack, Frame, ThreadState, STACK};
use crate::runtime::{actor::AnyActor, task::Task};

/// The parts of the task of a lazy call.
#[derive(Clone, Copy)]
pub struct LazyCall {
    pub id: TaskId,
    pub parent: TaskId,
    /// See [`TaskHead::sequence`](crate::runtime::task::TaskHead::sequence).
    pub sequence: u64,
    pub create_task: CreateTask,
}

/// Returns the running and registered task of a call. It must not use the frames of the thread.
pub type CreateTask = fn(LazyCall, Arc<dyn AnyActor>) -> Arc<dyn Task>;

thread_local! {
    /// The latest lazy call of this thread.
    static CALL: Cell<Option<LazyCall>> = const { Cell::new(None) };
    /// Its actor. It stays after the call, so the next call to the same actor changes no reference count.
    static ACTOR: RefCell<Option<Weak<dyn AnyActor>>> = const { RefCell::new(None) };
}

/// Whether this thread runs no task and no lazy call, and makes no essential calls.
#[must_use]
#[inline]
pub fn is_allowed(thread: &ThreadState) -> bool {
    let is_outside_of_tasks = |stack: &[Frame]| matches!(stack, [] | [Frame { task: None, is_lazy: false, .. }]);
    thread.essential_parent.get().is_none()
        && STACK.try_with(|stack| is_outside_of_tasks(&stack.borrow())).unwrap_or(false)
        && ACTOR.try_with(|_| ()).is_ok()
}

/// Pushes the frame of a lazy call, if that [is allowed](is_allowed). `actor` must live until [`end_task`](super::end_task) pops it.
#[inline(always)] // As `Frame::of`.
pub fn begin(call: LazyCall, actor: &Arc<impl AnyActor + 'static>, name: &'static str, gpus: Option<Arc<[u32]>>) {
    push_new_frame(|| Frame { is_lazy: true, gpus, ..Frame::of_callback(call.id, name) });
    // Unlike `with`, `try_with` is inlined.
    let _ = CALL.try_with(|latest| latest.set(Some(call)));
    let _ = ACTOR.try_with(|latest| {
        let mut latest = latest.borrow_mut();
        if !latest.as_ref().is_some_and(|latest| std::ptr::addr_eq(latest.as_ptr(), Arc::as_ptr(actor))) {
            *latest = Some(Arc::downgrade(actor) as _);
        }
    });
}

/// Whether the current frame has a task. It creates none.
#[must_use]
#[inline]
pub fn has_task() -> bool {
    with_stack(|stack| stack.last().is_some_and(|frame| frame.task.is_some()))
}

impl Frame {
    /// The task of the frame, which is created if the frame is that of a lazy call.
    #[inline]
    pub(super) fn needed_task(&mut self) -> Option<&Arc<dyn Task>> {
        if self.is_lazy {
            self.create_task();
        }
        self.task.as_ref()
    }

    #[cold]
    fn create_task(&mut self) {
        self.is_lazy = false;
        let actor = ACTOR.with_borrow(|actor| actor.as_ref()?.upgrade());
        self.task = CALL.take().zip(actor).map(|(call, actor)| (call.create_task)(call, actor));
    }
}
