//! Why a read or write is refused.
//!
//! [`TableError`] is a deterministic outcome for the client. It is the same on every replica, so it can be stored and repeated.
//! [`ApplyError`] also covers failures of the store.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    record::RecordError,
    spec::{ActorState, PlacementGroupState},
    store::StoreError,
    ActorId, FunctionId, JobId, Millis, NodeId, ObjectId, PlacementGroupId,
};

/// Why an operation was refused. Nothing has changed, and a retry of the same operation fails again.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TableError {
    /// A size exceeds its limit.
    #[error("{what} of {actual} is over the limit of {max}{}", .what.hint())]
    TooLarge { what: Bound, actual: u64, max: u64 },
    /// A name or key is empty.
    #[error("a name is empty")]
    EmptyName,
    /// The node never registered.
    #[error("node {0} is unknown")]
    NodeUnknown(NodeId),
    /// The node is registered already.
    #[error("node {0} is registered already")]
    NodeExists(NodeId),
    /// The node was declared dead. If that node is the sender, it must stop.
    #[error("node {0} was declared dead")]
    NodeDead(NodeId),
    /// The node renewed its lease before it could be declared dead.
    #[error("node {node} has renewed its lease until {until}")]
    LeaseRenewed {
        node: NodeId,
        /// The new end of the lease.
        until: Millis,
    },
    /// The job does not exist.
    #[error("job {0} is unknown")]
    JobUnknown(JobId),
    /// Another job has this id.
    #[error("job {0} exists already")]
    JobExists(JobId),
    /// The job has already ended.
    #[error("job {0} has finished already")]
    JobFinished(JobId),
    /// Another function has this id.
    #[error("function {function} is registered as `{name}` with another signature")]
    FunctionConflict {
        function: FunctionId,
        /// The registered name.
        name: String,
    },
    /// The actor never registered, or was deleted.
    #[error("actor {0} is unknown")]
    ActorUnknown(ActorId),
    /// The actor is registered with another specification.
    #[error("actor {0} is registered already, with another spec")]
    ActorExists(ActorId),
    /// A living actor has the name.
    #[error("the name `{name}` is taken in namespace `{namespace}` by actor {holder}")]
    NameTaken {
        namespace: String,
        name: String,
        /// The actor with the name.
        holder: ActorId,
    },
    /// The state machine does not allow this transition.
    #[error("actor {actor} cannot go from {from} to {to}")]
    IllegalTransition { actor: ActorId, from: ActorState, to: ActorState },
    /// The sender acts for an old incarnation of the actor and must stop.
    #[error("actor {actor} is at incarnation {current}, not {given}")]
    StaleIncarnation {
        actor: ActorId,
        /// The incarnation of the sender.
        given: u32,
        /// The current incarnation.
        current: u32,
    },
    /// The actor has no restarts left.
    #[error("actor {actor} has been restarted {restarts} times and may not be again")]
    RestartsSpent {
        actor: ActorId,
        /// The number of restarts so far.
        restarts: u32,
    },
    /// Only a dead actor can be deleted.
    #[error("actor {0} is not dead")]
    ActorNotDead(ActorId),
    /// The sender may not change the record of a detached actor.
    #[error("actor {0} is dead, or another node manages it")]
    NotManaged(ActorId),
    /// The new entries do not directly follow the last entry in the log.
    #[error("the call log of actor {actor} continues at {expected}, not at {given}")]
    CallLogGap {
        actor: ActorId,
        /// The next position of the log.
        expected: u64,
        /// The position of the first new entry.
        given: u64,
    },
    /// The position is outside the allowed range of the log.
    #[error("position {given} of the call log of actor {actor} is not within {first}..={last}")]
    CallLogRange {
        actor: ActorId,
        given: u64,
        /// The smallest allowed position.
        first: u64,
        /// The largest allowed position.
        last: u64,
    },
    /// The object is known with another size.
    #[error("object {object} has {known} bytes, not {given}")]
    SizeMismatch { object: ObjectId, known: u64, given: u64 },
    /// The placement group does not exist, or was deleted.
    #[error("placement group {0} is unknown")]
    GroupUnknown(PlacementGroupId),
    /// The placement group exists with another specification.
    #[error("placement group {0} exists already, with another spec")]
    GroupExists(PlacementGroupId),
    /// The state machine does not allow this transition.
    #[error("placement group {group} cannot go from {from:?} to {to:?}")]
    IllegalGroupTransition { group: PlacementGroupId, from: PlacementGroupState, to: PlacementGroupState },
    /// The nodes do not fit the bundles or the strategy.
    #[error("the placement does not fit the strategy of placement group {0}")]
    PlacementRefused(PlacementGroupId),
}

/// A limited quantity, with its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Bound {
    NameBytes,
    KeyBytes,
    ValueBytes,
    RecordBytes,
    CheckpointBytes,
    BatchLen,
    Locations,
    Bundles,
    CallLogLen,
    EventBytes,
    LeaseMs,
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NameBytes => "a name's size in bytes",
            Self::KeyBytes => "a key's size in bytes",
            Self::ValueBytes => "a value's size in bytes",
            Self::RecordBytes => "a record's size in bytes",
            Self::CheckpointBytes => "an inline checkpoint's size in bytes",
            Self::BatchLen => "a batch's length",
            Self::Locations => "an object's count of locations",
            Self::Bundles => "a placement group's count of bundles",
            Self::CallLogLen => "a call log's length",
            Self::EventBytes => "an event's size in bytes",
            Self::LeaseMs => "a lease in milliseconds",
        })
    }
}

impl Bound {
    /// The remedy, as a suffix of the error message. It is empty if there is no remedy.
    fn hint(self) -> &'static str {
        match self {
            Self::ValueBytes | Self::RecordBytes | Self::CheckpointBytes => {
                "; put large data into an object, and store its reference here"
            }
            Self::BatchLen => "; send it in parts",
            _ => "",
        }
    }

    /// Checks that `actual` does not exceed `max`.
    ///
    /// # Errors
    /// [`TableError::TooLarge`] if it does.
    pub fn check(self, actual: usize, max: usize) -> Result<(), TableError> {
        if actual > max {
            return Err(TableError::TooLarge { what: self, actual: actual as u64, max: max as u64 });
        }
        Ok(())
    }
}

/// Why an operation was not applied.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The operation is refused, which is a regular outcome.
    #[error(transparent)]
    Rejected(#[from] TableError),
    /// The store failed. This replica must stop.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A row cannot be read, perhaps because a newer build wrote it. This replica must stop.
    #[error(transparent)]
    Record(#[from] RecordError),
}
