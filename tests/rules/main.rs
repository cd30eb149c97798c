//! The rules of lives and waits, which hold for each kind of actor, entities included.
#![allow(clippy::unwrap_used)]

use actinic::prelude::*;

mod async_code;
mod changes;
mod endless_waits;
mod lives;
mod long_waits;
#[path = "../support/modes.rs"]
mod modes;
#[path = "../support/processes.rs"]
mod processes;
mod waits;

use modes::{both, cluster, result, Modes};

const MODES: Modes = Modes { embedded: |rt| rt.storage("control-store").num_cpus(4), ..Modes::FOUR_CPUS };

/// This executable has entities, and the default folder of their storage serves one runtime at a time.
fn embedded() -> actinic::RuntimeBuilder {
    Runtime::builder().storage("control-store")
}
