//! Atomics, locks, threads and queues of the concurrent data structures that are model-checked.
//!
//! The model-checked files import these names from `super::sync`, never from the libraries. Those files are `event_queue.rs`, and
//! `run_queue.rs`, `slot.rs` and `task_head.rs` in `runtime/`. The tests in `interleavings.rs` compile them again, with a `sync`
//! module that is built on `loom`.

pub use std::{sync::atomic, thread};

pub use actix::Recipient;
pub use crossbeam::{deque, queue::SegQueue};

pub use parking_lot::{Condvar, Mutex, RwLock};

/// A lock that is held for a few instructions, and is rarely contended. Its release is a plain store, so it needs one atomic operation
/// where a `Mutex` needs two. A thread that finds it locked [backs off](Backoff).
pub type BriefMutex<T> = spin::mutex::SpinMutex<T, Backoff>;

pub type BriefGuard<'a, T> = spin::mutex::SpinMutexGuard<'a, T, Backoff>;

/// How a thread waits for a lock: it mostly spins. It sometimes yields or sleeps, since the lock's holder may be waiting for a processor.
pub struct Backoff;

impl spin::RelaxStrategy for Backoff {
    #[cold]
    fn relax() {
        const SPINS_PER_YIELD: u32 = 32;
        const SPINS_PER_SLEEP: u32 = 4_096;
        thread_local!(static STEPS: std::cell::Cell<u32> = const { std::cell::Cell::new(1) });
        let step = STEPS.get();
        STEPS.set(step.wrapping_add(1));
        if step.is_multiple_of(SPINS_PER_SLEEP) {
            thread::sleep(std::time::Duration::from_micros(1));
        } else if step.is_multiple_of(SPINS_PER_YIELD) {
            thread::yield_now();
        } else {
            std::hint::spin_loop();
        }
    }
}

/// A value that is written once, with one atomic operation.
pub struct OnceLock<T>(spin::once::Once<T, Backoff>);

impl<T> Default for OnceLock<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> OnceLock<T> {
    pub fn new() -> Self {
        Self(spin::once::Once::new())
    }

    pub fn get(&self) -> Option<&T> {
        self.0.get()
    }

    pub fn set(&self, value: T) -> Result<(), T> {
        let mut value = Some(value);
        self.0.call_once(|| value.take().expect("invariant: the closure runs once"));
        match value {
            None => Ok(()),
            Some(unused) => Err(unused),
        }
    }
}

impl<T> From<T> for OnceLock<T> {
    fn from(value: T) -> Self {
        Self(spin::once::Once::initialized(value))
    }
}
