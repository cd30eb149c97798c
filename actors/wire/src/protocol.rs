//! Messages between the processes of a cluster, as plain records encoded with MessagePack.
//!
//! | type | from | to |
//! |---|---|---|
//! | [`WorkerToNode`] | a driver or worker | its node |
//! | [`NodeToWorker`] | a node | its drivers and workers |
//! | [`WorkerToWorker`] | a driver or worker | another one, over a peer connection or relayed by nodes |
//! | [`NodeToNode`] | a node | another node |
//!
//! [`crate::net::connection`] divides the byte stream into frames and checks their lengths before it allocates memory.
//!
//! Invariant: demands and loads are absolute values, never increments. A message that arrives late or twice does no harm.

use std::{collections::BTreeMap, fmt, num::NonZeroU32, sync::Arc};

use actinic_actors_base::{error::TaskError, options::SchedulingStrategy, recent::Recent};
use actinic_gcs::{spec::LabelSelector, FunctionId, JobId, NodeId, ObjectId, ResourceSet, TaskId, WorkerId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

mod actor;
mod checkpoint;
#[cfg(feature = "cluster")]
pub mod compact;
pub mod hello;
#[cfg(feature = "cluster")]
mod hello_reply;
mod label_match;
#[cfg(feature = "cluster")]
mod messages;
pub mod node;
pub mod objects;
mod output;
pub mod placement_groups;
mod query;
#[cfg(feature = "cluster")]
pub mod run_dir;
mod saved_answers;
mod trace;
mod value;
pub mod waits;
pub mod workload;

pub use self::objects::{Locator, StoredId};
pub use self::{
    actor::{
        ActorNotice, ActorRequest, ActorStatus, ExitReport, Failure, HostActor, InheritedActor, LinkedActor, NewActor,
        StateUpdate, SupervisorCommand, LOG_BYTES_MAX,
    },
    checkpoint::CheckpointHeader,
    hello::{anonymous_namespace, is_anonymous, Caller, Hello, DEFAULT_NAMESPACE, ENTITY_NAMESPACE},
    node::{
        Adoption, ClusterStatus, DrainMessage, GcsStatus, InheritedPriority, NodeLoad, NodeStatus, ReplicaReport,
        SpilledDemand, SpreadMessage,
    },
    output::WorkerOutput,
    query::{CancelMode, DrainStep, LeftWork, Query, QueryResult, TaskCount, WorkReport, GRACE},
    saved_answers::{CallStamp, ForgottenCalls, Found, SavedAnswer, SavedAnswers, ANSWERS_BYTES_MAX, ANSWERS_MAX},
    trace::{Surroundings, TraceContext},
    value::{BequeathedCall, Bequest, Fingerprint, WireActor, WireArg, WireRef, WireValue, VALUES_BYTES_MAX},
};
#[cfg(feature = "cluster")]
pub use self::{
    hello_reply::HelloReply,
    messages::{relay_bytes_max, NodeToNode, NodeToWorker, StateMessage, WorkerToNode, WorkerToWorker},
};
use self::{objects::ObjectFigures, workload::Workload};

/// The worker number of a node's `ActorManager`.
pub const MANAGER: WorkerId = WorkerId(0);
/// The label with the name of the instance on which the autoscaler has started a node.
pub const INSTANCE_LABEL: &str = "actinic/instance";
/// Number of ended processes that are remembered. The number can be limited, since messages arrive at most seconds late.
const DEAD_PROCESSES_MAX: usize = 4_096;

/// One process of a cluster: a driver or a worker, numbered by its node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProcessId {
    pub node: NodeId,
    /// Unique during the node's life; never reused.
    pub worker: WorkerId,
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.short();
        if self.is_manager() {
            return write!(f, "{node}/manager");
        }
        match self.worker.0.checked_sub(Self::FIRST_DRIVER) {
            Some(driver) => write!(f, "{node}/driver{driver}"),
            None => write!(f, "{node}/{}", self.worker.0),
        }
    }
}

impl fmt::Debug for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl ProcessId {
    /// The worker numbers of drivers start here; workers have smaller numbers.
    pub const FIRST_DRIVER: u32 = 1 << 31;

    /// The address of a node's actor manager.
    #[must_use]
    pub const fn manager(node: NodeId) -> Self {
        Self { node, worker: MANAGER }
    }

    #[must_use]
    pub fn is_manager(self) -> bool {
        self.worker == MANAGER
    }
}

/// Processes that have ended, to recognize late messages from or about them. Process ids are never reused.
pub type DeadProcesses = Recent<ProcessId, (), DEAD_PROCESSES_MAX>;

/// The right of an owner to send tasks of one scheduling class to one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId {
    /// The node that granted the lease.
    pub node: NodeId,
    /// Unique on that node.
    pub number: u64,
}

/// What a lease is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseFor {
    /// Tasks, one after the other.
    Tasks,
    /// One actor, in a worker of its own.
    Actor,
    /// One actor without resource demands; it shares its worker with others.
    LightActor,
}

/// A scheduling class: tasks of one owner with the same [`ClassSpec`]. The owner assigns the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClassId(pub u32);

/// The requirements of the tasks in a scheduling class.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClassSpec {
    /// Resources that each task holds while it runs.
    pub demand: ResourceSet,
    pub strategy: SchedulingStrategy,
    /// Label constraints in addition to the strategy's constraints.
    pub labels: LabelSelector,
    /// The node that stores most input bytes of each task, if the inputs are large ([`workload::HOME_BYTES_MIN`]).
    pub near: Option<NodeId>,
    /// Whether a task runs again after the loss of its worker.
    pub retriable: bool,
}

/// The total number of leases that an owner needs for a scheduling class. A newer demand replaces the older one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    pub class: ClassId,
    pub spec: ClassSpec,
    /// Leases in total, including those that the owner already holds.
    pub want: u32,
    /// Leases that the owner holds from other nodes.
    pub elsewhere: u32,
    pub work: Workload,
    /// Orders the demands of a class: the greater number is newer.
    pub revision: u64,
}

/// The BLAKE3 hash of an executable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExecutableHash(pub [u8; 32]);

impl fmt::Display for ExecutableHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in &self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for ExecutableHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.to_string();
        write!(f, "ExecutableHash({digits:.8})")
    }
}

/// A connection between processes of two nodes, and its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConnectionId {
    /// The process that opened the connection.
    pub caller: ProcessId,
    /// Counts the connections that `caller` has opened.
    pub number: u32,
}

/// The executable and the environment of a job's workers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobCode {
    pub job: JobId,
    /// The driver's executable.
    pub exe: ExecutableHash,
    pub exe_bytes: u64,
    pub namespace: String,
    /// The driver: source of the executable, and receiver of the workers' output.
    pub driver: ProcessId,
    /// The driver's working directory. Workers use it if it exists on their machine.
    pub cwd: String,
    /// Environment variables of the workers, in addition to those of their node.
    pub env: Vec<(String, String)>,
    /// Number of remote functions in the driver's executable. A worker with fewer functions was built from other code, and exits.
    pub functions: u32,
    #[serde(default)]
    pub share: JobShare,
}

impl JobCode {
    /// The job for the workers of a driver's detached actors. This job does not end with the driver.
    #[must_use]
    pub fn of_detached_actors(&self) -> Self {
        Self { job: JobId(self.job.0 | JobId::DETACHED), driver: ProcessId::manager(self.driver.node), ..self.clone() }
    }
}

/// The claim of a job on resources that other jobs request, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobShare {
    /// A job with a greater number is served first.
    pub priority: i32,
    /// Jobs of one priority get resources in the ratio of their weights.
    pub weight: NonZeroU32,
}

impl JobShare {
    /// The largest fraction of any resource that is held, divided by the weight. A fraction of one is represented as 2^48.
    #[must_use]
    pub fn dominant_share(&self, held: &ResourceSet, total: &ResourceSet) -> u128 {
        let mut largest_fraction = 0;
        for (name, amount) in held.iter() {
            let capacity = total.of(name).0.max(1);
            let fraction = (u128::from(amount.0) << 48) / u128::from(capacity);
            largest_fraction = fraction.max(largest_fraction);
        }
        largest_fraction / u128::from(self.weight.get())
    }
}

impl Default for JobShare {
    fn default() -> Self {
        const DEFAULT_WEIGHT: NonZeroU32 = NonZeroU32::MIN;
        Self { priority: 0, weight: DEFAULT_WEIGHT }
    }
}

/// Addresses for direct connections to a process. If both are missing, nodes relay its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoints {
    /// The process's Unix socket, for processes of the same machine.
    pub socket: Option<String>,
    /// `host:port`, for processes of other machines.
    pub address: Option<String>,
}

/// The state in which an owner returns a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseEnd {
    /// No task runs under the lease.
    Idle,
    /// The owner has lost its worker. Tasks may still run there, so the worker must get no further lease.
    Abandoned,
}

/// A task or an actor call, as sent to a worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunTask {
    pub id: TaskId,
    /// The task that submitted it.
    pub parent: TaskId,
    /// The caller of a method, if it differs from `parent`: outside of tasks, each thread counts as a separate caller.
    pub caller: Option<TaskId>,
    /// The number of earlier attempts.
    pub attempt: u32,
    pub function: FunctionId,
    /// Number of objects, for functions that return a variable number of them; otherwise ignored.
    pub num_returns: u32,
    pub args: Vec<WireArg>,
    /// Indices of the GPUs assigned to the task.
    pub gpus: Vec<u32>,
    /// Whether the worker can run the task's children on the task's CPU while the task waits.
    pub has_cpu: bool,
    /// For a task: whether it runs beside waiting tasks of its worker, without a CPU permit.
    /// For an actor call: whether the call is essential.
    pub is_additional: bool,
    /// The name that the caller gave this call.
    pub name: Option<Arc<str>>,
    /// The ids of the first objects among the arguments, for the state API. In `args`, small objects arrive as plain values.
    pub inputs: Vec<ObjectId>,
    /// The span in which the call was made.
    pub trace: Option<Box<TraceContext>>,
    /// `None` stands for the default.
    pub surroundings: Option<Box<Surroundings>>,
    /// Bytes that only the importer of `function` reads. They are usually empty. Unlike an argument, they cost at most one allocation.
    #[serde(with = "as_bytes")]
    pub payload: Payload,
}

/// See [`RunTask::payload`]. A short payload needs no allocation.
pub type Payload = smallvec::SmallVec<u8, PAYLOAD_INLINE_BYTES>;
pub const PAYLOAD_INLINE_BYTES: usize = 48;

/// Encodes bytes as one binary value, not as a sequence of numbers.
mod as_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<super::Payload, D::Error> {
        let bytes = bytes::Bytes::deserialize(deserializer)?;
        Ok(Vec::from(bytes).into())
    }
}

/// A span of a distributed trace (W3C Trace Context, section 3.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceParent {
    pub trace: u128,
    pub span: u64,
    pub flags: u8,
}

impl RunTask {
    /// The maximum length of `inputs`.
    pub const INPUTS_MAX: usize = 16;

    /// Arguments in object stores, with their sizes in bytes.
    #[must_use]
    pub fn large_inputs(&self) -> BTreeMap<StoredId, u64> {
        let mut inputs = BTreeMap::new();
        for value in self.args.iter().flat_map(WireArg::values) {
            if let Some(remote) = &value.remote {
                inputs.insert(remote.stored, remote.bytes);
            }
        }
        inputs
    }
}

/// The value of an object, or the error of its task.
pub type WireOutcome = Result<WireValue, TaskError>;

/// How far the task of a stream may run ahead of its consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamCredit {
    /// The number of items that have reached the owner, over all attempts.
    pub delivered: u32,
    /// Items with a smaller index may be sent.
    pub limit: u32,
    /// Whether the consumer has dropped the stream.
    pub is_over: bool,
    /// For a repeatable stream: the hash of the delivered items.
    pub digest: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_debug_form_of_a_hash_has_eight_digits() {
        let hash = ExecutableHash([0xab; 32]);
        assert_eq!(format!("{hash:?}"), "ExecutableHash(abababab)");
        assert_eq!(hash.to_string(), "ab".repeat(32));
    }
}
