//! Tasks: how the arguments, the body and the results of a call become one cell.

pub(crate) mod arg;
#[cfg(feature = "workflows")]
pub(crate) mod attempt_tasks;
pub(crate) mod fairness;
#[cfg(feature = "chaos")]
mod faults;
pub(crate) mod function;
pub(crate) mod map;
pub(crate) mod output;
pub(crate) mod reply;
#[cfg(any(feature = "cluster", feature = "entities"))]
pub(crate) mod span_copies;
#[cfg(feature = "opentelemetry")]
pub(crate) mod spans;
pub(crate) mod task_cell;
pub(crate) mod trace;
