//! The Tokio tasks of the runtime itself. They are counted, so that a simulation can tell them from those of the program.

use std::{cell::Cell, future::Future};

use tokio::{runtime::Handle, task::JoinHandle};

thread_local! {
    static SPAWNED: Cell<usize> = const { Cell::new(0) };
}

/// As [`Handle::spawn`].
pub fn spawn<T: Send + 'static>(executor: &Handle, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    SPAWNED.set(SPAWNED.get().wrapping_add(1));
    executor.spawn(task)
}

/// The number of the runtime's Tokio tasks that this thread has spawned.
#[must_use]
pub fn spawned() -> usize {
    SPAWNED.get()
}
