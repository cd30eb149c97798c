//! Model checking of the concurrent data structures of one process, with `loom`.
//!
//! Each test runs a few threads in every order of their atomic operations, and with every value that the memory model lets a
//! load return. `loom` was chosen over `shuttle` because most of these parts rely on fences, and `shuttle` assumes sequential
//! consistency, under which a missing fence has no effect.
//!
//! The files of these data structures are compiled a second time here. They import atomics, locks and queues from `super::sync`, which
//! is `actinic_actors_base::sync` in the crate and [`sync`] in this module. So an ordinary build contains no `loom` code, and an
//! ordinary `cargo test` runs the model checks.
//!
//! - A lost wake-up shows as a deadlock, because timeouts of the real code, such as the monitor's one second, never expire here. `loom`
//!   may abort the process after it has printed the deadlock.
//! - The number of preemptions per run is limited to [`PREEMPTIONS`]. `make interleavings` raises the limit.
//! - `LOOM_LOG=trace LOOM_LOCATION=1` prints the operations of a failing run.
#![allow(clippy::duplicate_mod, dead_code, unreachable_pub)]

mod sync;
mod tests;

#[path = "../../base/src/event_queue.rs"]
mod event_queue;
#[path = "runtime/run_queue.rs"]
mod run_queue;
#[path = "runtime/slot.rs"]
mod slot;
#[path = "runtime/task_head.rs"]
mod task;

/// Preemptions per run in `cargo test`. Two preemptions expose most known concurrency bugs (Musuvathi and Qadeer, PLDI 2007).
const PREEMPTIONS: usize = 2;

/// Runs `model` in all orders. `LOOM_MAX_PREEMPTIONS` overrides [`PREEMPTIONS`].
fn check(model: impl Fn() + Send + Sync + 'static) {
    actinic_actors_base::panics::install_hook();
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound.get_or_insert(PREEMPTIONS);
    builder.check(model);
}
