//! Atomics, locks, threads and queues of the concurrent data structures that are model-checked.
//!
//! `event_queue.rs` and `run_queue.rs`, `slot.rs` and `task_head.rs` of `runtime/` import these names from `super::sync`, never
//! from the libraries. The tests in `interleavings.rs` compile the same files below a `sync` made of `loom`.

pub(crate) use std::{sync::atomic, thread};

pub(crate) use actix::Recipient;
pub(crate) use crossbeam::{deque, queue::SegQueue};

pub(crate) use parking_lot::{Condvar, Mutex, RwLock};

/// A lock that is held for a few instructions, and is rarely contended. Its release is a plain store, so it needs one atomic operation
/// where a `Mutex` needs two. A thread that finds it locked yields.
pub type BriefMutex<T> = spin::mutex::SpinMutex<T, Yield>;

pub struct Yield;

impl spin::RelaxStrategy for Yield {
    fn relax() {
        thread::yield_now();
    }
}

/// A value that is written once, with one atomic operation.
pub(crate) struct OnceLock<T>(spin::once::Once<T, Yield>);

impl<T> OnceLock<T> {
    pub(crate) fn new() -> Self {
        Self(spin::once::Once::new())
    }

    pub(crate) fn get(&self) -> Option<&T> {
        self.0.get()
    }

    pub(crate) fn set(&self, value: T) -> Result<(), T> {
        let mut value = Some(value);
        self.0.call_once(|| value.take().expect("invariant: the closure runs once"));
        value.map_or(Ok(()), Err)
    }
}

impl<T> From<T> for OnceLock<T> {
    fn from(value: T) -> Self {
        Self(spin::once::Once::initialized(value))
    }
}
