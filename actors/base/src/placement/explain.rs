//! Reasons why a task, actor or placement group cannot run, or must wait.
//!
//! Each reason is a type with details, and has a text for users.

use std::fmt;

use actinic_gcs::{resources::InvalidQuantity, NodeId, PlacementGroupId, Quantity, ResourceSet};
use serde::{Deserialize, Serialize};

use super::groups::PlacementStrategy;

/// Why a demand can never be satisfied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Infeasible {
    /// The demand exceeds the total of every node or bundle.
    #[error(
        "{asked} {resource} are requested, but no node or bundle has more than {total}; request less, or declare more"
    )]
    Total {
        resource: String,
        asked: Quantity,
        /// The largest total. If the resource has devices and `asked` is a whole number, only whole devices count.
        total: Quantity,
    },
    /// Each resource suffices somewhere, but no single node or bundle has enough of all of them.
    #[error("no node or bundle has all of {demand}")]
    Together { demand: ResourceSet },
    /// A quantity above one device must be a whole number.
    #[error("{asked} {resource} are requested, but a quantity above one must be a whole number")]
    NotWhole { resource: String, asked: Quantity },
    /// There are no nodes.
    #[error("there are no nodes")]
    NoNodes,
}

/// Why a demand was not allocated. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Other leases hold too much of the resource.
    #[error("{asked} {resource} are requested, but {free} are free in one place")]
    Busy {
        resource: String,
        asked: Quantity,
        /// The free quantity. For a resource with devices it can be sufficient in total, but spread over too many devices.
        free: Quantity,
    },
    /// The demand can never be satisfied.
    #[error(transparent)]
    Infeasible(#[from] Infeasible),
    /// The node does not exist.
    #[error("there is no node {0}")]
    UnknownNode(NodeId),
    /// The placement group does not exist.
    #[error("there is no placement group {0}")]
    UnknownGroup(PlacementGroupId),
    /// The group has no bundle with this index.
    #[error("placement group {group} has {bundles} bundles, and none of index {bundle}")]
    UnknownBundle {
        group: PlacementGroupId,
        /// The requested index.
        bundle: u32,
        /// The number of bundles.
        bundles: u32,
    },
    /// The group or the bundle is not placed at present.
    #[error("placement group {0} waits to be placed")]
    NotPlaced(PlacementGroupId),
    /// The group is being removed.
    #[error("placement group {0} is being removed")]
    Removing(PlacementGroupId),
}

/// Why a placement group would not fit on the present nodes even if they were empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum GroupInfeasible {
    /// One bundle is too large for every node.
    #[error("bundle {bundle} fits on no node: {reason}")]
    Bundle {
        bundle: u32,
        /// Why no node can hold this bundle.
        reason: Infeasible,
    },
    /// Every bundle needs a different node, but there are too few.
    #[error("{bundles} bundles must be on different nodes, but the number of nodes is {nodes}")]
    TooFewNodes { bundles: u32, nodes: u32 },
    /// Each bundle fits on a node, but not all of them in the way that the strategy requires.
    #[error("each bundle fits on some node, but not all of them together as {strategy} requires")]
    Together { strategy: PlacementStrategy },
    /// The bundles fit tightly or not at all. The search does not try every arrangement.
    #[error("a limited search found no arrangement of the bundles, though one may exist; use fewer different sizes")]
    NoArrangementFound,
}

/// Why a placement group could not be created.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// A group with this id exists.
    #[error("there is a placement group {0} already")]
    AlreadyExists(PlacementGroupId),
    /// The group has no bundle.
    #[error("a placement group needs at least one bundle")]
    NoBundles,
    /// A bundle has no resources.
    #[error("bundle {0} is empty")]
    EmptyBundle(u32),
    /// A bundle has an invalid quantity.
    #[error("bundle {bundle}: {reason}")]
    InvalidQuantity {
        bundle: u32,
        /// The invalid quantity.
        reason: InvalidQuantity,
    },
    /// No node can ever satisfy the demand of a bundle.
    #[error("bundle {bundle}: {reason}")]
    Impossible {
        bundle: u32,
        /// Why no node can satisfy the demand.
        reason: Infeasible,
    },
    /// There are too many bundles.
    #[error("{asked} bundles are requested, but the maximum is {max}")]
    TooManyBundles {
        /// The number of bundles.
        asked: usize,
        /// The maximum number of bundles.
        max: usize,
    },
    /// The group does not fit on the present nodes, and the request does not allow waiting for further nodes.
    #[error(transparent)]
    Infeasible(#[from] GroupInfeasible),
    /// Another group has this name.
    #[error("there is a placement group named '{name}' in namespace '{namespace}' already")]
    NameTaken { name: String, namespace: String },
}

crate::debug_as_sentence!(GroupError);

/// The state of a placement group, and what it waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GroupStatus {
    /// Every bundle is reserved.
    Placed,
    /// A bundle waits for free resources.
    WaitsForResources {
        bundle: u32,
        /// The missing resource on the node that comes closest.
        reason: Refusal,
    },
    /// Each bundle fits now, but not all of them in the way that the strategy requires.
    WaitsToFitTogether { strategy: PlacementStrategy },
    /// An earlier group has been overtaken too often, and must be placed first.
    WaitsBehind { group: PlacementGroupId },
    /// All bundles fit now. The next retry places them.
    WaitsForRetry,
    /// The present nodes can never satisfy the demand. The group waits for further nodes.
    WaitsForNodes(GroupInfeasible),
    /// The group was removed, but tasks still use its resources.
    Removing {
        /// The number of leases that these tasks hold.
        leases: u32,
    },
}

impl fmt::Display for GroupStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Placed => f.write_str("placed"),
            Self::WaitsForResources { bundle, reason } => write!(f, "waits for resources of bundle {bundle}: {reason}"),
            Self::WaitsToFitTogether { strategy } => {
                write!(f, "waits: each bundle fits now, but not all of them together as {strategy} requires")
            }
            Self::WaitsBehind { group } => write!(f, "waits behind placement group {group}, which waited too long"),
            Self::WaitsForRetry => f.write_str("fits now and is placed at the next retry"),
            Self::WaitsForNodes(reason) => write!(f, "waits for nodes to join: {reason}"),
            Self::Removing { leases } => write!(f, "removed, once {leases} running tasks are done"),
        }
    }
}

/// Joins the first eight texts for users, and counts the rest.
pub fn list_first(texts: impl ExactSizeIterator<Item = String>) -> String {
    const NAMED_MAX: usize = 8;
    let others = texts.len().saturating_sub(NAMED_MAX);
    let mut named: Vec<String> = texts.take(NAMED_MAX).collect();
    if others > 0 {
        named.push(format!("and {others} others"));
    }
    named.join("; ")
}
