//! The calls of `async` code to a full mailbox with the policy `Block`.
//!
//! Such a caller must not block its executor. So its call takes its place in the mailbox at once, beyond the limit, and the `await`
//! of the result slows the caller down. The call fails if it is still beyond the limit after the time of the policy.
//!
//! Invariant: a thread that does not await its excess calls blocks after a bounded number of them.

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

/// A thread may make this many calls before it awaits one, as in a `join!`, or as many as the mailbox holds.
const UNAWAITED_MIN: usize = 16;

/// The mailbox of an actor of this process, or the calls of this process to another one.
pub trait FullMailbox: Send + Sync {
    fn limit(&self) -> usize;
    /// The time of an excess call is over. Fails it, unless it has got room.
    fn refuse_if_beyond_limit(self: Arc<Self>, call: Arc<dyn Task>);
}

struct Entry {
    call: Weak<dyn Task>,
    deadline: Option<Instant>,
    thread: ThreadId,
    /// The number of calls directly before it that its thread has not awaited.
    unawaited: usize,
}

#[derive(Default)]
struct Entries {
    /// In the order of their deadlines.
    all: VecDeque<Entry>,
    has_timer: bool,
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

impl ExcessCalls {
    /// Returns whether `call` becomes an excess call. It is essential then, so that the mailbox accepts it.
    pub fn admit(
        self: &Arc<Self>,
        node: &Arc<Engine>,
        mailbox: Arc<dyn FullMailbox>,
        call: &Arc<dyn Task>,
        longest: Duration,
    ) -> bool {
        if longest.is_zero() || !is_in_async_code() {
            return false;
        }
        // Dropped after the lock, since the last reference to a call runs user code.
        let mut seen = Vec::new();
        let mut unfinished =
            |entry: &Entry| entry.call.upgrade().inspect(|call| seen.push(call.clone())).filter(is_unfinished);
        let mut entries = self.0.lock();
        while entries.all.front().is_some_and(|entry| unfinished(entry).is_none()) {
            entries.all.pop_front();
        }
        if entries.all.len() == entries.all.capacity() {
            // The first call may be a long one.
            entries.all.retain(|entry| unfinished(entry).is_some());
            let len = entries.all.len();
            entries.all.reserve(len);
        }
        let thread = thread::current().id();
        let previous = entries.all.iter().rfind(|entry| entry.thread == thread);
        let is_unawaited = |call: Arc<dyn Task>| !call.head().was_watched() && !call.is_awaited();
        let unawaited =
            previous.filter(|entry| unfinished(entry).is_some_and(is_unawaited)).map_or(0, |entry| entry.unawaited + 1);
        if unawaited >= mailbox.limit().max(UNAWAITED_MIN) {
            return false;
        }
        call.head().mark_essential();
        let deadline = blocking::deadline_after(longest);
        entries.all.push_back(Entry { call: Arc::downgrade(call), deadline, thread, unawaited });
        self.set_timer(&mut entries, node, Arc::downgrade(&mailbox));
        true
    }

    /// For a thread that blocks: a test whether the first excess call that it finds has run. Later ones could keep the mailbox full.
    pub fn turn_of_thread(&self) -> impl FnMut() -> bool + '_ {
        let waits = |call: &Weak<dyn Task>| call.upgrade().as_ref().is_some_and(is_unfinished);
        let mut ahead = None;
        move || {
            if ahead.is_none() {
                let latest = self.0.lock().all.back().map(|entry| (entry.call.clone(), entry.deadline));
                ahead = latest.filter(|(call, _)| waits(call));
            }
            // After its deadline, that call may have been refused.
            ahead
                .take_if(|(call, _)| !waits(call))
                .is_some_and(|(_, deadline)| deadline.is_none_or(|at| Instant::now() < at))
        }
    }

    fn set_timer(self: &Arc<Self>, entries: &mut Entries, node: &Arc<Engine>, mailbox: Weak<dyn FullMailbox>) {
        let Some(deadline) = entries.all.front().and_then(|entry| entry.deadline).filter(|_| !entries.has_timer) else {
            return;
        };
        entries.has_timer = true;
        let this = self.clone();
        let left = deadline.saturating_duration_since(Instant::now());
        node.call_back_after(left, "the wait for room in a mailbox", move |node| this.on_timer(node, mailbox));
    }

    fn on_timer(self: Arc<Self>, node: &Arc<Engine>, weak: Weak<dyn FullMailbox>) {
        let Some(mailbox) = weak.upgrade() else { return };
        let now = Instant::now();
        let mut entries = self.0.lock();
        let count = entries.all.partition_point(|entry| entry.deadline.is_some_and(|at| at <= now));
        let due: Vec<_> = entries.all.drain(..count).collect();
        entries.has_timer = false;
        self.set_timer(&mut entries, node, weak);
        drop(entries);
        for call in due.iter().filter_map(|entry| entry.call.upgrade()).filter(is_unfinished) {
            mailbox.clone().refuse_if_beyond_limit(call);
        }
    }
}
