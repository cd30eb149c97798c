//! Messages between nodes, and the state that a node reports.
//!
//! Invariant: loads and demands are absolute values. The one with the greater revision replaces the other.

use std::collections::BTreeMap;

use super::*;

/// The load of a node, as reported to global schedulers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeLoad {
    /// Free resources.
    pub free: ResourceSet,
    /// Resources of leases for tasks, which the node can recall for a placement group.
    pub recallable: ResourceSet,
    /// Leases that were requested from the node and not granted.
    pub waiting: u32,
    /// Some of the placed demands that have waited long without any lease. Each is for tasks, or for actors that accept any bundle of a
    /// placement group.
    pub unserved: Vec<(super::ProcessId, super::ClassId)>,
    /// The largest GPU demand that fits. The free fractions of several GPUs cannot be combined. `None` if unknown.
    pub gpus_max: Option<actinic_gcs::Quantity>,
    /// The number of tasks behind the `waiting` leases.
    pub tasks: u64,
    /// Average duration of a task in microseconds, over the owners that wait for leases; 0 if unknown.
    pub task_us: u64,
    /// Measured rate in bytes per second at which the node receives inputs; 0 if unknown.
    pub bandwidth: u64,
    /// Running workers.
    pub workers: u32,
    /// Jobs with workers that fail to start here, with the reason. For a while, schedulers keep these jobs off this node.
    pub start_failures: BTreeMap<JobId, String>,
    /// Set while the node is draining: what the drain still waits for.
    pub draining: Option<Vec<String>>,
    /// The greater number is newer.
    pub revision: u64,
    /// The jobs with leases for tasks, and the resources of these leases.
    pub holders: Vec<(JobId, super::JobShare, ResourceSet)>,
    /// As `holders`, but with the resources of actors, bundles and blocked tasks.
    pub pinned: Vec<(JobId, super::JobShare, ResourceSet)>,
    pub contention: Box<Contention>,
}

/// A control store replica's report on its own progress. The leader also reports on the progress of the other replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub shard: usize,
    /// Whether its disk works, and it has a leader.
    pub is_working: bool,
    /// Set only by the leader: its term, and the replicas that do not keep up.
    pub leading: Option<(u64, Vec<actinic_gcs::ids::ReplicaId>)>,
}

/// A node's report on work that can keep other jobs waiting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contention {
    /// The resources of actors, bundles and recalled tasks that have run for longer than the node expects.
    pub lasting: ResourceSet,
    /// The expected maximum life of an actor or a bundle, in milliseconds.
    pub patience_ms: u64,
    /// Jobs whose blocked leases hold resources that a job of higher priority lacks. Each entry has the holder and the higher priority.
    pub inheriting: Vec<(JobId, i32)>,
}

/// A demand that a local scheduler cannot or should not serve, and therefore passes to a global scheduler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpilledDemand {
    pub owner: ProcessId,
    pub code: JobCode,
    pub class: ClassId,
    pub spec: ClassSpec,
    /// Leases needed from other nodes, in total.
    pub want: u32,
    /// How many of these leases the owner has already.
    pub elsewhere: u32,
    pub work: Workload,
    /// The greater number is newer.
    pub revision: u64,
    pub inherited_priority: Option<InheritedPriority>,
}

/// The priority of a job that lacks resources. Another job inherits the priority while its blocked tasks or actors hold those resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InheritedPriority {
    pub priority: i32,
    /// The number of further nodes that may pass the priority on. Without a limit, two nodes could renew it for each other for ever.
    pub hops_left: u8,
}

impl InheritedPriority {
    /// The number of nodes that may pass a new priority on.
    const HOPS_MAX: u8 = 4;

    /// The priority that the node of the blocked tasks or actors sends out.
    #[must_use]
    pub fn new(priority: i32) -> Self {
        Self { priority, hops_left: Self::HOPS_MAX }
    }

    /// The priority that a node sends out after it has received `self`. `None` if no hop is left.
    #[must_use]
    pub fn passed_on(self) -> Option<Self> {
        let hops_left = self.hops_left.checked_sub(1)?;
        Some(Self { hops_left, ..self })
    }
}

impl SpilledDemand {
    /// The inherited priority, or else the priority of the demand's job.
    #[must_use]
    pub fn priority(&self) -> i32 {
        match self.inherited_priority {
            Some(inherited) => inherited.priority,
            None => self.code.share.priority,
        }
    }
}

/// Between a node that lacks an executable and the driver's node, which chooses a source for the executable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpreadMessage {
    /// Requests a source. The sender always follows up with `Ended`.
    Wanted,
    Source(NodeId),
    Ended {
        has_copy: bool,
    },
}

/// Between two nodes, about the drain of one of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainMessage {
    /// Begins or cancels the drain of the receiver.
    Request(bool),
    /// Whether the sender is draining. The message is repeated for nodes that join.
    IsDraining(bool),
    /// The reply to [`ObjectMessage::Adopt`](super::objects::ObjectMessage::Adopt).
    Adopted(StoredId, Adoption),
    /// The reply to [`NodeToWorker::Vacate`] while the actor stays, with the reason.
    ActorStays(LeaseId, String),
    /// To a node that has requested the drain: the sender has nothing left to lose, and is about to end.
    Completed,
    /// The reply to [`DrainMessage::Completed`].
    CompletionSeen,
}

/// The progress of an [`ObjectMessage::Adopt`](super::objects::ObjectMessage::Adopt).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Adoption {
    /// The request has started a pull.
    Started,
    /// A pull is in progress.
    Pulling,
    /// The node reads the object through a shared mapping, and cannot have a copy at the same time.
    Mapped,
    /// The node keeps a copy, or the object is no longer needed.
    Done,
}

/// The state of the cluster, as one node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// All live nodes, the reporting node first.
    pub nodes: Vec<NodeStatus>,
    /// Jobs with a driver on the reporting node.
    pub jobs: Vec<JobId>,
    /// Demands that wait on the reporting node, with the reason.
    pub waiting: Vec<String>,
    /// Those of the demands in `waiting` that fit on no node, each with its job.
    pub unschedulable: Vec<(JobId, String)>,
    /// The oldest leases of the reporting node, with owner, resources and worker.
    pub leases: Vec<String>,
    /// The object store of the reporting node.
    pub objects: ObjectFigures,
    /// The replicas of the control store.
    pub gcs: GcsStatus,
}

/// The state of the control store's replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GcsStatus {
    /// Intended number of replicas of each shard.
    pub wanted: u32,
    /// By shard: the address of each voting replica, and whether it is healthy. A healthy replica's node is connected, and the replica
    /// keeps up with the leader.
    pub shards: Vec<Vec<(String, bool)>>,
    /// Whether the control store would survive the loss of any one node.
    pub survives_a_node: bool,
    /// Whether the control store would survive the loss of any one machine.
    pub survives_a_machine: bool,
}

impl GcsStatus {
    /// Whether most voters of each shard are healthy.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.shards.iter().all(|voters| {
            let healthy = voters.iter().filter(|(_, is_healthy)| *is_healthy).count();
            healthy > voters.len() / 2
        })
    }
}

/// A node and its load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub spec: actinic_gcs::spec::NodeSpec,
    /// The load that the node has reported last.
    pub load: NodeLoad,
}
