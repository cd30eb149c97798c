//! Decides which nodes stay connected, and which global scheduler serves a node. This module does no I/O.
//!
//! A small cluster is a *mesh*: all nodes stay connected, and the head places all spilled demands (the demands that a node passes on).
//! In a larger cluster, a node stays connected only to the *hubs*: the head and the nodes with a replica of the control store.
//! Each hub receives all load reports, and places the demands of a part of the nodes. So the traffic of an idle cluster is linear in
//! its size.
//!
//! # In a large cluster
//!
//! - A node stays connected to the hubs only. Two other nodes connect for their first message, and disconnect after ten idle seconds.
//! - Each hub places the demands of a part of the nodes. If a hub is lost, the next hub takes over its part.
//! - Nodes that are not connected to a killed node learn of its death from the control store, after about three seconds.
//! - A node that is not a hub receives the loads of 32 other nodes per second. So its `available_resources` can be out of date, and its
//!   placement groups can wait longer.
//! - Some events go to all nodes: the end of a job, a state query, a drain, and each change of a placement group or a detached actor.
//!   So run drivers and the dashboard on a hub, which has these connections already.
//! - If a node cannot reach another node, it reports the failure through the hubs. Both nodes then treat the link as failed.
//! - The control store recognises the retries of its last 4,096 writers. Heartbeats do not count.
//! - A node reports the end of a worker only to the nodes with which it has exchanged work or objects.

use actinic_gcs::NodeId;

/// The default size limit of a mesh.
pub const MESH_NODES_MAX: u32 = 64;
/// The interval at which a node requests loads of other nodes from its hub, in milliseconds.
pub const LOADS_EVERY_MS: u64 = 500;

/// The interval at which a node lists all nodes unprompted. The interval grows with the cluster, so that the total cost stays linear.
#[must_use]
pub fn list_interval_ms(nodes: usize) -> u64 {
    300 * nodes.max(100) as u64
}

/// The number of load reports that a node skips even if its load changes. This caps the traffic of a hub at that of a thousand nodes.
#[must_use]
pub fn skipped_reports_min(nodes: usize) -> u32 {
    (nodes / 1_000) as u32
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Topology {
    #[default]
    Mesh,
    /// The hubs, in the same order on all nodes.
    Hubs(Vec<NodeId>),
}

impl Topology {
    /// Whether two nodes stay connected without traffic.
    #[must_use]
    pub fn keeps_connected(&self, one: NodeId, other: NodeId) -> bool {
        match self {
            Self::Mesh => true,
            Self::Hubs(hubs) => hubs.contains(&one) || hubs.contains(&other),
        }
    }

    /// The hubs that pass notices between two nodes. Empty if the two nodes stay connected.
    #[must_use]
    pub fn hubs_between(&self, one: NodeId, other: NodeId) -> &[NodeId] {
        match self {
            Self::Hubs(hubs) if !self.keeps_connected(one, other) => hubs,
            _ => &[],
        }
    }

    /// The node that places the spilled demands of `me`. If `me` has no session to any candidate, the result is `me`.
    #[must_use]
    pub fn scheduler_of(&self, me: NodeId, head: Option<NodeId>, has_session: impl Fn(NodeId) -> bool) -> NodeId {
        let found = match self {
            Self::Mesh => head.filter(|head| has_session(*head)),
            Self::Hubs(hubs) if hubs.is_empty() || hubs.contains(&me) => return me,
            Self::Hubs(hubs) => {
                let preferred = (me.0 % hubs.len() as u128) as usize;
                let (before_preferred, from_preferred) = hubs.split_at(preferred);
                from_preferred.iter().chain(before_preferred).copied().find(|hub| has_session(*hub))
            }
        };
        found.unwrap_or(me)
    }

    /// The nodes to which a node reports each change of its load. `scheduler` is the scheduler of the reporting node.
    #[must_use]
    pub fn load_receivers<'a>(&'a self, scheduler: &'a NodeId) -> &'a [NodeId] {
        match self {
            Self::Mesh => std::slice::from_ref(scheduler),
            Self::Hubs(hubs) => hubs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hubs_share_the_nodes_and_replace_each_other() {
        let topology = Topology::Hubs([1, 2, 3].map(NodeId).into());
        let schedulers = |lost: &[u128]| {
            let has_session = |hub: NodeId| !lost.contains(&hub.0);
            [2, 30, 31, 32].map(|me| topology.scheduler_of(NodeId(me), None, has_session).0)
        };
        assert_eq!(schedulers(&[]), [2, 1, 2, 3]);
        assert_eq!(schedulers(&[3]), [2, 1, 2, 1]);
        assert_eq!(schedulers(&[1, 2, 3]), [2, 30, 31, 32]);
        assert!(topology.keeps_connected(NodeId(30), NodeId(2)) && !topology.keeps_connected(NodeId(30), NodeId(31)));
    }
}
