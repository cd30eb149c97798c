//! Tests of objects: their storage, their transfer, and their recovery.
#![allow(clippy::unwrap_used)]

mod embedded;
#[path = "../support/kit.rs"]
mod kit;
mod lineage;
mod lost_owners;
#[path = "../support/modes.rs"]
mod modes;
#[path = "../support/nodes.rs"]
mod nodes;
mod owners;
#[path = "../support/processes.rs"]
mod processes;
mod transfers;

use modes::{both, cluster};

const MODES: modes::Modes = modes::Modes::FOUR_CPUS;
