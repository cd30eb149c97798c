//! The calls of `async` code to a full mailbox with the policy `Block`.
//!
//! Such a caller must not block its executor. So its call enters the mailbox at once, beyond the limit, as an *excess call*. The `await`
//! of the result slows the caller down. The call fails if it is still beyond the limit after the policy's timeout.
//!
//! A *batch* is a series of calls that one thread makes before it awaits any of them, as for `join_all`. A blocking thread would get the
//! whole timeout for each call. So the later calls of a batch fail only if the mailbox has made no progress for a whole timeout.
//!
//! Invariant: a thread that does not await its excess calls blocks after a bounded number of such calls.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    thread::{self, ThreadId},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::runtime::{
    blocking, context,
    engine::Engine,
    task::{Task, TaskState},
};
use actinic_gcs::TaskId;

/// The maximum number of calls in a batch. If the mailbox's limit is larger, that limit applies instead.
const BATCH_MAX: usize = 1_024;
/// As `BATCH_MAX`, for the calls of a batch whose results were dropped.
const DROPPED_MAX: usize = 16;

/// The mailbox of an actor in this process, or the queue of this process's calls to an actor in another process.
pub trait FullMailbox: Send + Sync {
    fn limit(&self) -> usize;
    /// The call at the front. It changes when the actor makes progress.
    fn front(&self) -> Option<TaskId>;
    /// Called when the timeout of an excess call has expired. Fails the call, unless it has moved within the limit.
    fn refuse_if_beyond_limit(self: Arc<Self>, call: Arc<dyn Task>);
}

struct Entry {
    call: Weak<dyn Task>,
    deadline: Option<Instant>,
    thread: ThreadId,
    /// The calls of the same batch that came before this call.
    before: Batch,
    /// The front of the mailbox when the deadline was set.
    front: Option<TaskId>,
}

impl Entry {
    /// The call, unless it has finished. Adds the call to `keep_alive`, so that the call's last reference is not dropped under the lock.
    fn unfinished_call(&self, keep_alive: &mut Vec<Arc<dyn Task>>) -> Option<Arc<dyn Task>> {
        let call = self.call.upgrade()?;
        keep_alive.push(call.clone());
        if is_unfinished(&call) {
            Some(call)
        } else {
            None
        }
    }

    /// The batch up to and including this call. The batch is empty if the call has finished or was awaited, since either ends a batch.
    fn open_batch(&self, keep_alive: &mut Vec<Arc<dyn Task>>) -> Batch {
        // The mailbox holds one reference to a call, and the call's result holds another. A count of 1 means that the result was dropped.
        let is_dropped = self.call.strong_count() == 1;
        let Some(call) = self.unfinished_call(keep_alive) else { return Batch::default() };
        if call.head().was_watched() || call.is_awaited() {
            return Batch::default();
        }
        let mut batch = self.before;
        batch.calls += 1;
        if is_dropped {
            batch.dropped += 1;
        }
        batch
    }
}

/// The number of calls in a batch, and how many of their results were dropped.
#[derive(Clone, Copy, Default)]
struct Batch {
    calls: usize,
    dropped: usize,
}

#[derive(Default)]
struct Entries {
    /// In the order of their deadlines.
    queue: VecDeque<Entry>,
    has_timer: bool,
    timeout: Duration,
}

#[derive(Default)]
pub struct ExcessCalls(Mutex<Entries>);

fn is_in_async_code() -> bool {
    match context::current_task() {
        Some(task) => task.head().is_inflight(),
        None => tokio::runtime::Handle::try_current().is_ok(),
    }
}

fn is_unfinished(call: &Arc<dyn Task>) -> bool {
    call.head().state() != TaskState::Done
}

fn is_alive_and_unfinished(call: &Weak<dyn Task>) -> bool {
    call.upgrade().is_some_and(|call| is_unfinished(&call))
}

impl ExcessCalls {
    /// Returns whether `call` becomes an excess call. If so, the call is marked as essential, so that the mailbox accepts it.
    pub fn admit(
        self: &Arc<Self>,
        engine: &Arc<Engine>,
        mailbox: Arc<dyn FullMailbox>,
        call: &Arc<dyn Task>,
        timeout: Duration,
    ) -> bool {
        if timeout.is_zero() || !is_in_async_code() {
            return false;
        }
        // `keep_alive` is dropped after the lock is released, since dropping the last reference to a call runs user code.
        let mut keep_alive = Vec::new();
        let front = mailbox.front();
        let thread = thread::current().id();
        let mut entries = self.0.lock();
        let previous = entries.queue.iter().rfind(|entry| entry.thread == thread);
        let before = match previous {
            Some(previous) => previous.open_batch(&mut keep_alive),
            None => Batch::default(),
        };
        let is_batch_full =
            before.calls >= BATCH_MAX.max(mailbox.limit()) || before.dropped >= DROPPED_MAX.max(mailbox.limit());
        if is_batch_full {
            return false;
        }
        while let Some(oldest) = entries.queue.front()
            && oldest.unfinished_call(&mut keep_alive).is_none()
        {
            entries.queue.pop_front();
        }
        if entries.queue.len() == entries.queue.capacity() {
            // Finished calls can pile up behind a long first call, so they are removed before the queue grows.
            entries.queue.retain(|entry| entry.unfinished_call(&mut keep_alive).is_some());
            // At least half of the queue is then free, so that the next call does not repeat this scan.
            let len = entries.queue.len();
            entries.queue.reserve(len);
        }
        entries.timeout = timeout;
        call.head().mark_essential();
        let deadline = blocking::deadline_after(timeout);
        entries.queue.push_back(Entry { call: Arc::downgrade(call), deadline, thread, before, front });
        self.set_timer(&mut entries, engine, Arc::downgrade(&mailbox));
        true
    }

    /// Returns a function for a blocking thread. The function checks whether the excess call ahead of the thread has run. After that call,
    /// the thread may exceed the limit, too. Otherwise later excess calls could keep the mailbox full.
    pub fn turn_checker(&self) -> impl FnMut() -> bool + '_ {
        let mut ahead: Option<(Weak<dyn Task>, Option<Instant>)> = None;
        move || {
            if ahead.is_none() {
                let latest = self.0.lock().queue.back().map(|entry| (entry.call.clone(), entry.deadline));
                ahead = latest.filter(|(call, _)| is_alive_and_unfinished(call));
            }
            let Some((call, deadline)) = &ahead else { return false };
            if is_alive_and_unfinished(call) {
                return false;
            }
            // A call that is found finished after its deadline may have been refused, so it does not count as having run.
            let has_run = deadline.is_none_or(|at| Instant::now() < at);
            ahead = None;
            has_run
        }
    }

    fn set_timer(self: &Arc<Self>, entries: &mut Entries, engine: &Arc<Engine>, mailbox: Weak<dyn FullMailbox>) {
        if entries.has_timer {
            return;
        }
        let Some(deadline) = entries.queue.front().and_then(|entry| entry.deadline) else { return };
        entries.has_timer = true;
        let this = self.clone();
        let left = deadline.saturating_duration_since(Instant::now());
        engine.call_back_after(left, "the wait for room in a mailbox", move |engine| this.on_timer(engine, mailbox));
    }

    fn on_timer(self: Arc<Self>, engine: &Arc<Engine>, weak_mailbox: Weak<dyn FullMailbox>) {
        let Some(mailbox) = weak_mailbox.upgrade() else { return };
        let front = mailbox.front();
        let now = Instant::now();
        let mut entries = self.0.lock();
        let is_expired = |entry: &Entry| entry.deadline.is_some_and(|at| at <= now);
        let expired_count = entries.queue.partition_point(is_expired);
        let has_more_time = |entry: &Entry| {
            let is_later_in_batch = entry.before.calls > 0;
            let has_mailbox_moved = entry.front != front;
            is_later_in_batch && has_mailbox_moved && entry.call.strong_count() > 0
        };
        let (kept, due): (Vec<_>, Vec<_>) = entries.queue.drain(..expired_count).partition(has_more_time);
        let deadline = blocking::deadline_after(entries.timeout);
        entries.queue.extend(kept.into_iter().map(|entry| Entry { deadline, front, ..entry }));
        entries.has_timer = false;
        self.set_timer(&mut entries, engine, weak_mailbox);
        drop(entries);
        for call in due.iter().filter_map(|entry| entry.call.upgrade()).filter(is_unfinished) {
            mailbox.clone().refuse_if_beyond_limit(call);
        }
    }
}
