//! Tests of actors, their supervision, and the utilities that are built on them.
#![allow(clippy::unwrap_used)]

mod checkpoints;
mod collective;
#[path = "../support/control_tables.rs"]
mod control_tables;
mod embedded;
mod endings;
#[path = "../support/handles.rs"]
mod handles;
#[cfg(feature = "simulation")]
mod histories;
#[path = "../support/kit.rs"]
mod kit;
#[path = "../support/leftovers.rs"]
mod leftovers;
#[path = "../support/lending.rs"]
mod lending;
mod like_actix;
mod links;
#[path = "../support/mailboxes.rs"]
mod mailboxes;
mod messages;
#[path = "../support/modes.rs"]
mod modes;
mod moves;
#[path = "../support/nodes.rs"]
mod nodes;
mod options;
mod parity;
mod pools;
#[path = "../support/processes.rs"]
mod processes;
mod remote;
mod replay;
mod reports;
mod saved_calls;
mod supervision;
mod utilities;

use modes::{both, cluster, result};
use processes::wait_until;

const MODES: modes::Modes = modes::Modes::FOUR_CPUS;
