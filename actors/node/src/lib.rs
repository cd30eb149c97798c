//! The node process of a cluster, and the core of the autoscaler.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod autoscaler;
pub mod node;

// The files of `scripts/exempt.txt` import these through `crate::`.
use actinic_actors_base::{options, placement, sorted, spawn, store};
use actinic_actors_wire::{gcs, net, protocol, state};
