//! Placement of tasks, actors and bundles: resource pools, devices and placement groups.
//!
//! Three layers:
//! - [`NodeResources`] is one pool of resources with numbered devices: a node or a bundle.
//! - A *plan* reserves the bundles of a group on nodes, all or none.
//! - [`PlacementCore`] manages nodes, groups and waiting requests.
//!
//! The rules are Ray's: a fraction of a GPU is on one device, more than one GPU must be a whole number of devices, and a bundle is
//! on one node.

pub mod core;
pub mod explain;
pub mod groups;
pub mod node;
mod plan;
mod queue;
mod search;
pub mod starvation;

#[cfg(test)]
mod tests;

/// Why tasks and actors of a removed group end.
pub const GROUP_REMOVED: &str = "its placement group was removed";

pub use self::{
    core::{Lease, PlacementCore},
    explain::{GroupError, GroupInfeasible, GroupStatus, Infeasible, Refusal},
    groups::{misfit, GroupRequest, Misfit, PlacementEffect, PlacementStrategy},
    node::{check_demand, Allocation, Device, DeviceShare, NodeResources},
    plan::{blocks_gpus, check_fit, plan_beside_gpus, plan_bundles},
};
