//! Messages that place a group's bundles on several nodes by two-phase commit.
//!
//! The placement is decided by the global scheduler of the node on which the group was created (`placement_groups`).
//! The local scheduler of each node reserves the resources.
//!
//! ```text
//!  process        its node's GlobalScheduler             LocalSchedulers
//!     │  Create ──────► plans from the free resources of all nodes
//!     │                  │  Prepare ─────────────────────────► reserves the bundles, all or none
//!     │                  │  ◄───────────────────────── Prepared(taken)
//!     │  Placed ◄────────│  all taken: Commit ───────────────► keeps them
//!     │                  │  one refused or lost: Release ────► frees them; the group is planned again later
//!     │                  │  Where ───────────────────────────► all nodes, which route demands for bundles
//! ```
//!
//! The bundles of a draining node are placed again in the same way. The draining node then gets a `Release` for them.
//!
//! Invariants:
//! - A group is placed only when all its nodes have reserved their bundles in the same round.
//! - Bundles that were prepared and not committed within a time limit are released.
//! - If the deciding node is lost, its groups are removed on all nodes. A detached group is the exception: it keeps its bundles,
//!   and another node takes the group over through its [`GroupHome`].

use actinic_actors_base::placement::GroupRequest;
use actinic_gcs::{JobId, NodeId, PlacementGroupId, ResourceSet};
use serde::{Deserialize, Serialize};

/// From a driver or worker to its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementGroupRequest {
    Create(GroupRequest),
    Remove(PlacementGroupId),
    /// The group no longer ends with its creator or its job.
    Detach(PlacementGroupId),
}

/// From a node to the process that created a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementGroupUpdate {
    /// All bundles are reserved. Lists the node of each bundle; sent again after each new placement.
    Placed(Vec<NodeId>),
    /// This node was lost with its bundles, which will be placed again.
    Lost(NodeId),
    /// The group waits for further nodes, for this reason. Sent once in each period of waiting.
    Unplaceable(String),
    /// The group has ended or can never be placed, for this reason.
    Refused(String),
}

/// The location of a group's bundles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub group: PlacementGroupId,
    /// The node of the global scheduler that places the group.
    pub home: NodeId,
    /// Resources and node of each bundle; no node if it is not placed.
    pub bundles: Vec<(ResourceSet, Option<NodeId>)>,
    /// Whether the group outlives `home`.
    pub is_detached: bool,
}

/// The row of a detached group in the cluster's own key-value table. The row lasts until the group is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHome {
    /// The node that places the group.
    pub node: NodeId,
    pub job: GroupJob,
}

impl GroupHome {
    /// The start of the row's key. The id of the group follows as 16 big-endian bytes.
    pub const KEY_PREFIX: &[u8] = b"group/";

    #[must_use]
    pub fn key(group: PlacementGroupId) -> Vec<u8> {
        [Self::KEY_PREFIX, &group.0.to_be_bytes()].concat()
    }

    #[must_use]
    pub fn encode(&self) -> bytes::Bytes {
        actinic_gcs::msgpack::to_vec(self).expect("invariant: numbers can be encoded").into()
    }
}

/// The prospects of a waiting group, combined from the reports of all nodes that the group needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    pub obstacle: Option<Obstacle>,
    /// Each of these nodes expects its other actors and bundles to end within some time. This is the longest of those times.
    pub patience_ms: u64,
}

/// The location of long-running work that keeps a group waiting. It is relative to the node that gets the notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// On this node, and perhaps on others.
    Here,
    /// On other nodes only. Idle resources of this node would not help the group.
    Elsewhere,
}

/// Between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementGroupMessage {
    /// Reserve these bundles, all or none; answered by [`PlacementGroupMessage::Prepared`].
    Prepare {
        group: PlacementGroupId,
        /// The attempt. Answers to older attempts are ignored.
        round: u64,
        /// Index and resources of each bundle.
        bundles: Vec<(u32, ResourceSet)>,
        job: GroupJob,
    },
    Prepared {
        group: PlacementGroupId,
        round: u64,
        /// Whether all bundles were reserved; otherwise none was.
        taken: bool,
    },
    /// Recall leases until these resources are free, and keep them for the group. Repeated until the group is placed.
    MakeRoom {
        group: PlacementGroupId,
        resources: ResourceSet,
        /// Jobs with a higher priority are not affected.
        job: GroupJob,
    },
    /// The next group of a job waits for these resources. Repeated until the group is placed.
    Waits { group: PlacementGroupId, job: GroupJob, resources: ResourceSet, outlook: Outlook },
    /// All nodes have reserved their bundles; keep them.
    Commit(PlacementGroupId),
    /// Free these bundles as soon as nothing runs in them.
    Release(PlacementGroupId, Vec<u32>),
    /// The current location of a group.
    Where(Site),
    /// The group was removed. Any node can send this; the node that places the group then releases its bundles.
    Gone(PlacementGroupId),
}

/// The origin of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The process that receives the group's updates.
    pub process: super::ProcessId,
    /// The job with which the group ends.
    pub job: GroupJob,
}

/// The job that has created a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupJob {
    pub id: JobId,
    pub share: super::JobShare,
}
