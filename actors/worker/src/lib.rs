//! The code with which a driver or worker takes part in a cluster.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod core_worker;

// The files of `scripts/exempt.txt` import these through `crate::`.
use actinic_actors_base::{data, error, options, sorted, store, supervision, thread_safe, worker_process};
use actinic_actors_engine::runtime;
use actinic_actors_wire::{net, protocol, state};
