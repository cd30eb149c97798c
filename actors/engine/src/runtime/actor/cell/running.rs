//! The running calls of an actor, and the flags that its turn and its mailbox share without the lock of the mailbox.

use std::{
    collections::VecDeque,
    sync::{
        atomic::{AtomicBool, AtomicU64, AtomicU8, Ordering},
        Arc, Weak,
    },
};

use actinic_actors_base::{recent::push_pruned, sync::BriefMutex};
use actinic_gcs::TaskId;
use once_cell::race::OnceBox;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::Call;
use crate::runtime::{
    actor::{caller_queue::CallerQueue, inflight::Inflight, mailbox::Access},
    task::Task,
};

#[derive(Clone, Copy)]
struct SharedCall {
    group: usize,
    access: Access,
}

#[derive(Default)]
struct ConcurrentCalls {
    /// Calls that run beside others. A call is entered and removed under the lock of the mailbox.
    shared: Mutex<FxHashMap<TaskId, SharedCall>>,
    /// The `async` calls among them.
    futures: Mutex<Vec<Weak<Inflight>>>,
}

/// The calls that a turn has taken from the mailbox, except the first one.
///
/// Callers never lock the batch. In the lock order, the mailbox comes before the batch.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) running: Option<Weak<dyn Call>>,
    pub(super) waiting: VecDeque<Arc<dyn Call>>,
}

#[derive(Default)]
pub(super) struct RunningCalls {
    pub(super) batch: OnceBox<BriefMutex<Batch>>,
    /// The two halves of the id of the call that runs alone, or zero. Only the turn writes them. A read between the two writes gives an
    /// invalid id. That is harmless: readers look for blocked calls, and the id does not change while its call is blocked.
    only: [AtomicU64; 2],
    /// The number of started calls of the current batch. The mailbox is informed only when necessary.
    begun: AtomicU8,
    concurrent: OnceBox<ConcurrentCalls>,
}

impl RunningCalls {
    fn only(&self) -> Option<TaskId> {
        let [high, low] = self.only.each_ref().map(|half| u128::from(half.load(Ordering::Acquire)));
        let id = TaskId(high << 64 | low);
        if id.0 == 0 {
            None
        } else {
            Some(id)
        }
    }

    fn shared_where(&self, is_wanted: impl Fn(&SharedCall) -> bool) -> Vec<TaskId> {
        let Some(calls) = self.concurrent.get() else { return Vec::new() };
        calls.shared.lock().iter().filter(|(_, call)| is_wanted(call)).map(|(id, _)| *id).collect()
    }

    pub(super) fn ids(&self) -> Vec<TaskId> {
        let mut ids = self.shared_where(|_| true);
        if let Some(only) = self.only() {
            ids.push(only);
        }
        ids
    }

    pub(super) fn of_group(&self, group: usize) -> Vec<TaskId> {
        self.shared_where(|call| call.group == group)
    }

    /// The running call with this access, [`Access::Reader`] or [`Access::Serial`].
    pub(super) fn only_with(&self, access: Access) -> Option<TaskId> {
        self.shared_where(|call| call.access == access).pop()
    }

    /// The calls that must end before another one starts.
    pub(super) fn alone(&self) -> Vec<TaskId> {
        let mut alone = self.shared_where(|call| !matches!(call.access, Access::Serial | Access::Shared));
        if let Some(only) = self.only() {
            alone.push(only);
        }
        alone
    }

    /// Records the start of a call that runs alone.
    #[inline]
    pub(super) fn set_only(&self, call: TaskId) {
        let [high, low] = &self.only;
        high.store((call.0 >> 64) as u64, Ordering::Release);
        low.store(call.0 as u64, Ordering::Release);
    }

    /// Records the end of the call that ran alone.
    #[inline]
    pub(super) fn clear_only(&self) {
        self.set_only(TaskId(0));
    }

    /// Sets the number of started calls of the current batch.
    #[inline]
    pub(super) fn set_begun(&self, calls: usize) {
        const { assert!(super::TURN_BATCH <= u8::MAX as usize) };
        self.begun.store(calls as u8, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn begun(&self) -> usize {
        self.begun.load(Ordering::Relaxed).into()
    }

    pub(super) fn add(&self, call: TaskId, access: Access, group: usize) {
        self.concurrent.get_or_init(Box::default).shared.lock().insert(call, SharedCall { group, access });
    }

    pub(super) fn remove(&self, call: TaskId) {
        if let Some(calls) = self.concurrent.get() {
            calls.shared.lock().remove(&call);
        }
    }

    pub(super) fn add_future(&self, future: &Arc<Inflight>) {
        let mut futures = self.concurrent.get_or_init(Box::default).futures.lock();
        push_pruned(&mut futures, Arc::downgrade(future), forget_dropped);
    }

    /// The `async` call that has run for the longest time.
    pub(super) fn oldest_future(&self) -> Option<Arc<dyn Task>> {
        let calls = self.concurrent.get()?;
        // The list is copied so that no call is dropped under the lock: such a drop can run user code.
        let futures = calls.futures.lock().clone();
        futures.iter().filter_map(Weak::upgrade).find_map(|future| future.running_task())
    }

    /// Ends all `async` calls. Their errors say that they may have run in part.
    pub(super) fn abandon(&self, reason: &str) {
        // `concurrent` is allocated if it is missing, since the lock of `futures` orders this function and the start of a future.
        let concurrent = self.concurrent.get_or_init(Box::default);
        let futures = std::mem::take(&mut *concurrent.futures.lock());
        for future in futures.iter().filter_map(Weak::upgrade) {
            future.abandon(reason);
        }
    }
}

fn forget_dropped(futures: &mut Vec<Weak<Inflight>>) {
    futures.retain(|future| future.strong_count() > 0);
}

#[derive(Default)]
pub(super) struct TurnSignals {
    /// Whether the current life is over, so that the turn must stop after the current call. Written under the lock of the mailbox.
    taken_down: AtomicBool,
    /// Whether no handle is left.
    unheld: AtomicBool,
    /// The callers that wait for room in the mailbox.
    pub(super) callers: CallerQueue,
    /// Whether the state has crashed or moved, so that its hook `stopping` must not run.
    pub(super) skips_stopping: AtomicBool,
    /// Whether a call has gone to the actor's successor. See [`ActorCell::leave_service`](super::ActorCell::leave_service).
    pub(super) has_successor: AtomicBool,
    /// Whether a life of the actor has begun.
    pub(super) has_begun: AtomicBool,
    /// Whether a request for a restart has ended the latest life.
    pub(super) is_restarted: AtomicBool,
}

impl TurnSignals {
    /// Sets whether the current life is over. The caller holds the lock of the mailbox.
    #[inline]
    pub(super) fn set_taken_down(&self, taken_down: bool) {
        self.taken_down.store(taken_down, Ordering::Release);
    }

    #[inline]
    pub(super) fn is_taken_down(&self) -> bool {
        self.taken_down.load(Ordering::Acquire)
    }

    /// Sets whether a handle is left.
    #[inline]
    pub(super) fn set_held(&self, is_held: bool) {
        self.unheld.store(!is_held, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn is_held(&self) -> bool {
        !self.unheld.load(Ordering::Relaxed)
    }
}
