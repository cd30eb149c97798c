//! The threads that execute work: worker threads, and the monitor.
//!
//! [`core`] decides when a worker thread is woken, added or ended. A worker runs turns first, then tasks while it holds a CPU
//! permit (see [`crate::runtime::run_queue`]).

mod computing;
pub mod core;
pub mod leader;
mod starvation;
pub mod worker;

pub use self::core::{ThreadPoolCore, ThreadPoolEffect, ThreadPoolLimits, ThreadPoolView};
