//! Tests of nodes, the control store and the command. This executable runs again as nodes and workers.
#![allow(clippy::unwrap_used)]

#[cfg(all(feature = "cli", feature = "rocksdb"))]
mod backups;
#[cfg(feature = "cli")]
mod cli;
mod control;
#[path = "../support/control_tables.rs"]
mod control_tables;
mod drain;
mod drained_work;
mod gcs_folder;
mod hostile;
mod hosts;
#[cfg(target_os = "linux")]
mod hubs;
mod isolation;
#[path = "../support/kit.rs"]
mod kit;
mod lasting;
#[cfg(all(feature = "cli", feature = "rocksdb"))]
mod maintenance;
#[path = "../support/modes.rs"]
mod modes;
#[path = "../support/nodes.rs"]
mod nodes;
mod output;
#[cfg(all(feature = "cli", feature = "rocksdb"))]
mod planned;
#[path = "../support/processes.rs"]
mod processes;
#[cfg(feature = "rocksdb")]
mod restart;
mod scarce;
#[cfg(all(feature = "cli", feature = "rocksdb"))]
mod shards;
#[path = "../support/skips.rs"]
mod skips;
mod takeover;
mod tls;

use modes::result;
use processes::wait_until;

#[actinic::remote]
fn pid() -> u32 {
    std::process::id()
}
