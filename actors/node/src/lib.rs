//! The node process of a cluster, and the core of the autoscaler.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod autoscaler;
pub mod node;

use actinic_actors_base::*;
use actinic_actors_wire::*;
#[cfg(test)]
use {actinic_actors_engine::runtime, actinic_actors_worker::core_worker};
