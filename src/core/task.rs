//! Tasks: how the arguments, the body and the results of a call become one cell. Code from `#[remote]` uses these modules.

#[cfg_attr(doc, doc(hidden))]
pub mod arg;
#[cfg_attr(doc, doc(hidden))]
#[cfg(feature = "chaos")]
mod faults;
pub mod function;
pub(crate) mod map;
#[cfg_attr(doc, doc(hidden))]
pub mod output;
pub(crate) mod reply;
#[cfg(feature = "opentelemetry")]
pub(crate) mod spans;
#[cfg_attr(doc, doc(hidden))]
pub mod task_cell;
pub(crate) mod trace;
