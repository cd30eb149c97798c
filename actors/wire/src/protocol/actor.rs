//! Messages about actors between processes, nodes and actor managers.
//!
//! Invariant: a message under a lease is ignored once the actor no longer has that lease.

use actinic_actors_base::{error::KnownCause, options::ActorOptions, supervision::Exit};
use actinic_gcs::{spec::ActorSpec, ActorId, NodeId, TaskId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Endpoints, JobCode, LeaseId, ProcessId, SavedAnswers, WireArg, WireValue};

/// A request to create an actor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewActor {
    /// The actor's row in the control store.
    pub spec: ActorSpec,
    /// The process that created the actor. The actor ends with its owner unless it is detached.
    pub owner: ProcessId,
    /// The task that created it.
    pub parent: TaskId,
    /// Options for placement and execution. Resources and name are in `spec`.
    pub options: ActorOptions,
    /// Whether the actor's state can be encoded, so that the actor can move away from a draining node.
    #[serde(default)]
    pub is_movable: bool,
}

/// The information that a worker needs to run an actor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HostActor {
    pub new: NewActor,
    pub managing_node: NodeId,
    /// Arguments of the constructor.
    pub args: Vec<WireArg>,
    pub lease: LeaseId,
    /// `None` means unlimited.
    pub restarts_left: Option<u32>,
    /// The number of earlier lives.
    pub incarnation: u32,
    /// Indices of the GPUs assigned to the actor.
    pub gpus: Vec<u32>,
    /// The last saved state. If it is set, the actor is restored from it instead of constructed.
    pub checkpoint: Option<Bytes>,
    /// The calls since the checkpoint, if the actor replays calls.
    pub log: Vec<Bytes>,
    /// The calls that the checkpoint and the log contain.
    pub answers: SavedAnswers,
}

/// An actor that passes to the node of its new owner, with its saved state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InheritedActor {
    pub new: NewActor,
    pub code: JobCode,
    pub args: Vec<WireArg>,
    pub incarnation: u32,
    pub state: Bytes,
}

/// The size limit of the calls that follow a checkpoint.
pub const LOG_BYTES_MAX: usize = 1 << 20;

/// A change to an actor's saved state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateUpdate {
    /// The encoded state. It replaces the former checkpoint and the log.
    Checkpoint(Bytes),
    /// An encoded call that follows the checkpoint. It is ignored if the log has this position already.
    Call { position: u32, call: Bytes },
}

/// The state and location of an actor, as sent to processes with a handle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActorStatus {
    /// Not created yet.
    Pending,
    /// Running.
    Alive {
        process: ProcessId,
        /// Addresses for a direct connection to that process.
        endpoints: Endpoints,
    },
    /// About to move to another node. A caller holds new calls back, and sends [`ActorRequest::Paused`] when it has all answers.
    Moving { managing_node: NodeId, round: u32 },
    /// The actor is lost, or its constructor has failed. A restart is in progress.
    Unavailable { reason: String },
    /// Ended for good.
    Dead {
        /// The reason, for messages to users.
        reason: String,
        exit: Exit,
        cause: Option<KnownCause>,
        /// Whether the actor's worker is still alive. If so, the worker answers all calls that were sent to it.
        host_answers: bool,
    },
}

/// A request to an actor manager.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ActorRequest {
    /// Registers an actor. It is created when [`ActorRequest::Construct`] brings the constructor's arguments.
    Declare(Box<NewActor>),
    Construct {
        actor: ActorId,
        args: Vec<WireArg>,
    },
    /// Instead of [`ActorRequest::Construct`]: an argument of the constructor is an error or cannot be encoded, so the actor ends.
    CannotStart {
        actor: ActorId,
        reason: String,
    },
    /// From a driver: the executable of this detached actor speaks another protocol, and the driver's code has the actor's class.
    NewBuild(ActorId, Box<JobCode>),
    /// The sender has a handle and requests the actor's status now and after each change.
    Watch(ActorId),
    /// Ends an actor.
    End {
        actor: ActorId,
        reason: String,
        /// Whether pending calls run before the actor ends.
        drain: bool,
    },
    /// From a caller or the worker: the actor was told to stop, so it does not restart after the loss of its worker.
    Stopping(ActorId),
    /// From a caller without the actor's address: restart the actor, for this reason.
    Restart(ActorId, String),
    /// From the worker: the actor's state is built.
    Up(ActorId, LeaseId),
    /// From the worker: the constructor has failed, and may run again.
    ConstructorFailed {
        actor: ActorId,
        lease: LeaseId,
        reason: String,
    },
    /// From the worker: the actor's state is being built again.
    Restarting(ActorId, LeaseId),
    /// From the worker: the actor has ended for good.
    Down {
        actor: ActorId,
        lease: LeaseId,
        /// The reason, for messages to users.
        reason: String,
        exit: Exit,
        cause: Option<KnownCause>,
    },
    /// From the worker: a saved state of the actor.
    Checkpoint {
        actor: ActorId,
        lease: LeaseId,
        /// Calls that the state includes.
        calls: u64,
        /// There are several updates if the worker repeats them for a node that has taken over.
        updates: Vec<StateUpdate>,
        /// The calls since the previous update.
        answers: SavedAnswers,
    },
    /// From the worker: the present life has ended.
    Exited {
        actor: ActorId,
        lease: LeaseId,
        exit: ExitReport,
    },
    /// From the owner: a decision of the actor's supervisor.
    Supervise(ActorId, SupervisorCommand),
    /// Adds or removes the link of `actor` to `other`. The manager of `other` gets the same request.
    Link {
        actor: ActorId,
        other: LinkedActor,
        is_linked: bool,
        /// The number for [`ActorNotice::Linked`], if the sender waits for it.
        number: Option<u64>,
    },
    /// From an actor manager: a failure has reached `actor` over a link.
    LinkFailed(ActorId, Failure),
    /// The reply of a caller to [`ActorStatus::Moving`].
    Paused {
        actor: ActorId,
        round: u32,
    },
    /// The reply of the worker to [`ActorNotice::SaveState`]: a checkpoint, or the reason why saving failed.
    StateSaved {
        actor: ActorId,
        round: u32,
        state: Result<Bytes, String>,
    },
    /// From the owner: the actor's parent is about to move. Save the actor's state, and give it no host until a [`ActorRequest::Claim`]
    /// or an [`ActorRequest::Unpark`]. The answer is [`ActorNotice::Parked`].
    Park {
        actor: ActorId,
        number: u64,
    },
    /// From the owner: ends one [`ActorRequest::Park`], whatever its answer was.
    Unpark(ActorId),
    /// From the next host of a parked actor's parent, which becomes the owner.
    Claim(ActorId),
    /// From the former manager of a claimed actor.
    Inherit(Box<InheritedActor>),
    /// From the worker: a call from the actor's former life does not end, so the worker is about to exit.
    Stuck(ActorId, LeaseId),
}

/// The end of one life of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitReport {
    pub exit: Exit,
    /// Whether the actor has completed a call since its last start.
    pub has_served: bool,
    /// Whether the exit follows an [`ActorNotice::Stop`].
    pub is_requested: bool,
}

/// A decision of a supervisor about a child in another process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SupervisorCommand {
    /// End the present life. One [`ActorNotice::Exited`] follows, unless that notice is already on its way.
    Stop,
    /// Start the next life, unless the actor runs.
    Restart,
    /// End the actor for good.
    End { reason: String, exit: Exit },
}

/// The other end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LinkedActor {
    pub id: ActorId,
    /// The actor's owner. The owner's node manages the actor, or did so before a takeover.
    pub owner: ProcessId,
}

/// Identifies a failure while it spreads over links, so that the failure stops each actor only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The actor that has failed first.
    pub origin: ActorId,
    /// The incarnation of `origin`, or [`Failure::DEATH`].
    pub life: u32,
}

impl Failure {
    /// Marks the final death of the origin.
    pub const DEATH: u32 = u32::MAX;
}

/// From an actor manager to a process, about one actor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ActorNotice {
    /// To the host: end the present life as a failure. The id names the actor that has caused the stop.
    Stop(ActorId),
    /// To the host of a supervised actor: start the next life.
    Restart,
    /// To the host: all callers have paused, so save the state for a move.
    SaveState { round: u32 },
    /// To the host: the state that the host has saved in this round is not used.
    Stay { round: u32 },
    /// To the host: end the actor without a report to its callers, since the actor continues elsewhere.
    Moved(LeaseId),
    /// To the owner of a supervised actor: the actor's present life has ended.
    Exited(ExitReport),
    /// To the owner of a supervised actor: the actor's state is built.
    Up,
    /// To the owner: keep the references of a checkpoint that `host` has sent, in place of the previous checkpoint's references. If
    /// `is_current` is false, release the new references instead.
    KeepRefs { host: ProcessId, refs: Box<WireValue>, is_current: bool },
    /// To the owner: the actor has loaded the state of a move, and has no checkpoints. The references are no longer needed.
    ReleaseRefs,
    /// To the sender of an [`ActorRequest::Link`]: the request with this number has been handled.
    Linked(u64),
    /// To the sender of an [`ActorRequest::Park`]: the actor is parked, unless there is an obstacle.
    Parked { number: u64, obstacle: Option<String> },
    /// To the host: the kill that follows is a supervisor's request to stop. Report the exit after the actor's state is dropped.
    EndsNormally,
    /// To the host: end the present life as a panic would, for this reason.
    Crash(String),
    /// To the creator: the actor has got its resources, with these GPUs.
    Granted(Vec<u32>),
    /// To the creator, repeatedly: the drain of this node waits for the actor.
    DelaysDrain(NodeId),
}
