//! The engine that runs tasks and actors in one process.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(test)]
mod interleavings;
pub mod runtime;

// The files listed in `scripts/exempt.txt` import these modules through `crate::`.
use actinic_actors_base::{error, options, placement, sorted};
