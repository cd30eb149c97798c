//! Placement groups: bundles of resources that are reserved together.
//!
//! Invariant: a group in the state `Created` has a node for every bundle, and these nodes fit its strategy.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use super::Lifetime;
use crate::{sorted::SortedSet, Millis, NodeId, PlacementGroupId, ResourceSet};

/// The specification of a placement group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementGroupSpec {
    /// The id, derived from the task that created the group.
    pub id: PlacementGroupId,
    /// A name, for display.
    pub name: Option<Arc<str>>,
    pub strategy: PlacementStrategy,
    /// The resources of each bundle. A bundle is on one node.
    pub bundles: Vec<ResourceSet>,
    /// How long the group lives if it is not removed.
    pub lifetime: Lifetime,
}

/// How the bundles of a group are distributed over nodes. The strategies are those of Ray.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PlacementStrategy {
    /// On as few nodes as possible.
    #[default]
    Pack,
    /// On as many nodes as possible.
    Spread,
    /// All on one node, or not at all.
    StrictPack,
    /// Each on a different node, or not at all.
    StrictSpread,
}

impl fmt::Display for PlacementStrategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pack => "PACK",
            Self::Spread => "SPREAD",
            Self::StrictPack => "STRICT_PACK",
            Self::StrictSpread => "STRICT_SPREAD",
        })
    }
}

impl PlacementStrategy {
    /// Whether this strategy allows `nodes`, one for each bundle.
    #[must_use]
    pub fn admits(self, nodes: &[NodeId]) -> bool {
        let distinct = nodes.iter().collect::<SortedSet<_>>().len();
        match self {
            Self::Pack | Self::Spread => true,
            Self::StrictPack => distinct <= 1,
            Self::StrictSpread => distinct == nodes.len(),
        }
    }
}

/// The state of a placement group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PlacementGroupState {
    /// The group waits for resources.
    Pending,
    /// Every bundle is reserved.
    Created,
    /// A node was lost. Its bundles wait for resources on other nodes.
    Rescheduling,
    /// The group was removed.
    Removed,
}

impl PlacementGroupState {
    /// Whether `next` may follow this state.
    #[must_use]
    pub fn may_become(self, next: Self) -> bool {
        match self {
            Self::Pending => matches!(next, Self::Created | Self::Removed),
            Self::Created => matches!(next, Self::Rescheduling | Self::Removed),
            Self::Rescheduling => matches!(next, Self::Created | Self::Rescheduling | Self::Removed),
            Self::Removed => false,
        }
    }
}

/// The row of a placement group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementGroupInfo {
    pub spec: PlacementGroupSpec,
    pub state: PlacementGroupState,
    /// The node of each bundle, if one is assigned.
    pub nodes: Vec<Option<NodeId>>,
    /// The start of the current state.
    pub since: Millis,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strict_strategies_admit_only_one_node_or_all_different() {
        let a = NodeId(1);
        let b = NodeId(2);
        assert!(PlacementStrategy::StrictPack.admits(&[a, a]));
        assert!(!PlacementStrategy::StrictPack.admits(&[a, b]));
        assert!(PlacementStrategy::StrictSpread.admits(&[a, b]));
        assert!(!PlacementStrategy::StrictSpread.admits(&[a, b, a]));
        assert!(PlacementStrategy::Pack.admits(&[a, b]));
        assert!(PlacementStrategy::Spread.admits(&[a, a]));
    }
}
