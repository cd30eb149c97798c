//! Deprecated functions. Use [`State`](crate::state::State) and [`NodeBuilder`](super::NodeBuilder) instead.

use actinic_actors::{core_worker::connect, node::settings, protocol::run_dir};

use super::{Caller, ClusterStatus, ConnectError, Found};

/// Sends a request to a node of this machine, and returns the status of its cluster.
#[deprecated(note = "use `State::status`")]
pub fn ask(node: &Found, caller: Caller) -> Result<ClusterStatus, ConnectError> {
    connect::ask(node, caller)
}

/// The nodes that run on this machine.
#[deprecated(note = "use `State::connect` with the address `auto`")]
pub fn find() -> std::io::Result<Vec<Found>> {
    run_dir::find()
}

/// The node of this machine that belongs to the cluster at `address`.
#[deprecated(note = "use `State::connect`")]
pub fn node_of(address: &str) -> Result<Found, ConnectError> {
    connect::node_of(address)
}

/// Checks the name of a resource or label.
#[deprecated(note = "`NodeBuilder` checks its settings")]
pub fn check_name(name: &str) -> Result<(), String> {
    settings::check_name(name)
}

/// Checks the amount of a resource.
#[deprecated(note = "`NodeBuilder` checks its settings")]
pub fn check_resource(name: &str, units: f64) -> Result<(), String> {
    settings::check_resource(name, units)
}

/// Checks the value of a label.
#[deprecated(note = "`NodeBuilder` checks its settings")]
pub fn check_text(text: &str) -> Result<(), String> {
    settings::check_text(text)
}
