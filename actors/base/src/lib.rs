//! Values, errors, options, the object store, and the cores of placement and supervision.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod at_exit;
pub mod before_main;
pub mod bounds;
pub mod call_policy;
pub mod collective;
pub mod data;
pub mod environment;
pub mod error;
pub mod event_queue;
pub mod fair_queue;
pub mod file_lock;
pub mod format;
pub mod gpus;
pub mod label_page;
pub mod linked_on_use;
pub mod log_rate;
pub mod options;
pub mod panics;
pub mod placement;
pub mod process_tree;
#[doc(hidden)]
pub mod random_cases;
pub mod recent;
pub mod replace;
pub mod reply;
pub mod report;
pub mod spawn;
pub mod store;
pub mod supervision;
pub mod sync;
pub mod text;
mod thread_safe;
pub mod ticks;
pub mod tracing_copies;
pub mod type_names;
pub mod worker_process;

pub use self::sync::{Backoff, BriefMutex};
pub use actinic_gcs::sorted;
