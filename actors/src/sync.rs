//! Atomics, locks, threads and queues of the concurrent data structures that are model-checked.
//!
//! `event_queue.rs` and `run_queue.rs`, `slot.rs` and `task_head.rs` of `runtime/` import these names from `super::sync`, never
//! from the libraries. The tests in `interleavings.rs` compile the same files below a `sync` made of `loom`.

pub(crate) use std::{sync::atomic, thread};

pub(crate) use actix::Recipient;
pub(crate) use crossbeam::{deque, queue::SegQueue};
// Unlike that of `std`, it is created with a value without atomic operations.
pub(crate) use once_cell::sync::OnceCell as OnceLock;
pub(crate) use parking_lot::{Condvar, Mutex, RwLock};
