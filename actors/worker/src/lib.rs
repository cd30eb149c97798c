//! The part of a driver or worker that takes part in a cluster.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod core_worker;

use actinic_actors_base::*;
use actinic_actors_engine::*;
use actinic_actors_wire::*;
