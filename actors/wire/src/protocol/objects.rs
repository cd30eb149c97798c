//! Messages about large objects, which stay in object stores while a [`Locator`] travels.
//!
//! Invariant: a locator from another process is checked before use; it is refused if the value's parts exceed the value's size.

use std::path::PathBuf;

use actinic_actors_base::store::Placement;
use actinic_gcs::{NodeId, ObjectId};
use serde::{Deserialize, Serialize};

use crate::protocol::ProcessId;

/// One sealed value. All copies share the id; a value that is computed again gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoredId {
    /// The node that sealed the value and has the primary copy.
    pub node: NodeId,
    /// Unique on that node; never reused.
    pub serial: u64,
}

/// The description of a large value that travels instead of its bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locator {
    pub stored: StoredId,
    pub object: ObjectId,
    /// The owner, which keeps the directory of copies.
    pub owner: ProcessId,
    pub bytes: u64,
    /// The positions of the value's parts within its bytes.
    pub placement: Placement,
    /// Whether the sender passes its hold on the value to the receiver. If so, the receiver is the owner and must claim the value.
    pub given: bool,
}

/// From a driver or worker to its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectRequest {
    /// Requests a reservation; answered by [`ObjectUpdate::Reserved`].
    Reserve {
        /// Repeated in the answer.
        ticket: u64,
        bytes: u64,
    },
    /// The reservation has been written. From now on the process holds the object.
    Seal(StoredId),
    /// The reservation is not needed.
    Abort(StoredId),
    /// Brings the object into this node's memory, or makes it readable through a shared mapping, and pins it. Answered by
    /// [`ObjectUpdate::Pinned`].
    Pin {
        /// Repeated in the answer.
        request: u64,
        stored: StoredId,
        owner: ProcessId,
        bytes: u64,
        /// Whether the object is an argument of a task that has not started (see [`ObjectRequest::Gather`]). A running task does not wait
        /// for the arguments of other tasks.
        is_argument: bool,
    },
    /// Releases one pin.
    Unpin(StoredId),
    /// The process is about to pin these objects for one task, which needs all of them at once. Answered by
    /// [`ObjectUpdate::Checked`].
    Gather {
        /// Repeated in the answer.
        request: u64,
        /// The objects, with their sizes.
        inputs: Vec<(StoredId, u64)>,
    },
    /// The sender passes the object to another process, which will claim it.
    Pass { stored: StoredId, to: ProcessId },
    /// A message for the object manager of this node or of another one.
    ForNode { node: NodeId, frame: ObjectMessage },
}

/// From a process or a node to an object manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectMessage {
    /// The process takes over an object that was passed to it.
    Claim { stored: StoredId, by: ProcessId },
    /// The process no longer holds the object.
    Release { stored: StoredId, by: ProcessId },
    /// The owner's answer to [`ObjectUpdate::Locate`].
    Source {
        stored: StoredId,
        /// The node from which to pull the object, or why there is none.
        from: Result<NodeId, String>,
    },
    /// Delete the local copy.
    Free(StoredId),
    /// A node on the same machine requests a shared mapping; answered by [`ObjectMessage::Lent`].
    Borrow { stored: StoredId, loan: SharedMapping },
    /// The answer to [`ObjectMessage::Borrow`]. If granted, the object stays in place until [`ObjectMessage::Return`].
    Lent {
        stored: StoredId,
        from: NodeId,
        /// The number of the [`SharedMapping`].
        number: u64,
        /// The location, or why the request was refused.
        place: Result<SegmentLocation, String>,
    },
    /// Ends a shared mapping.
    Return { stored: StoredId, loan: SharedMapping },
    /// The owner, or a draining node, asks the receiver to keep a copy. A node repeats the request until the copy is complete.
    Adopt { stored: StoredId, owner: ProcessId, bytes: u64 },
}

impl ObjectMessage {
    /// Whether the message requests, answers or ends a shared mapping.
    #[must_use]
    pub fn is_of_loans(&self) -> bool {
        matches!(self, Self::Borrow { .. } | Self::Lent { .. } | Self::Return { .. })
    }
}

/// Permission of one node to read an object in the memory of another node on the same machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SharedMapping {
    /// The reading node.
    pub to: NodeId,
    /// Unique on the reading node; never reused.
    pub number: u64,
}

/// From a node to a driver or worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectUpdate {
    /// The answer to [`ObjectRequest::Reserve`].
    Reserved { ticket: u64, room: Result<GrantedReservation, String> },
    /// The answer to [`ObjectRequest::Pin`].
    Pinned { request: u64, place: Result<SegmentLocation, PinError> },
    /// The answer to [`ObjectRequest::Gather`].
    Checked {
        request: u64,
        /// Why the inputs can never be in memory at the same time.
        refused: Option<String>,
    },
    /// To the owner: a node requests a source for a pull.
    Locate {
        stored: StoredId,
        to: NodeId,
        /// The source that failed, if this is another attempt.
        failed: Option<NodeId>,
        /// Nodes on the same machine. Their copies can be read through a shared mapping.
        near: Vec<NodeId>,
    },
    /// A node has ended: unmap the memory of other nodes as soon as that memory is no longer being read.
    Unmap,
    /// To the owner: a node has a complete copy.
    Copied { stored: StoredId, at: NodeId },
    /// To the owner: a node has deleted its copy or given up its pull.
    Dropped { stored: StoredId, at: NodeId },
}

/// Memory that a process may write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedReservation {
    /// The id under which to seal the value.
    pub stored: StoredId,
    pub place: SegmentLocation,
}

/// Why an object cannot be pinned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PinError {
    /// The object's spill file is missing or damaged. Another request makes the node look for another copy.
    #[error("its spill file is lost: {0}")]
    FileLost(String),
    #[error("{0}")]
    Other(String),
}

/// A position in the shared memory of a node, or in a file if there was no room in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentLocation {
    /// The name of the segment.
    pub segment: String,
    /// In bytes.
    pub offset: u64,
    /// The file that contains the object, if the object is not in the segment.
    pub file: Option<PathBuf>,
    /// Set if the memory belongs to another node: the file that the process locks while it maps the segment
    /// ([`actinic_actors_base::store::mapping_lock`]).
    pub mapping_lock: Option<String>,
}

/// Contents and transfers of a node's object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectFigures {
    /// Limit of the memory.
    pub capacity_bytes: u64,
    /// Memory in use.
    pub used_bytes: u64,
    /// The part of the memory in use that is being read.
    pub pinned_bytes: u64,
    /// Bytes that are only on disk.
    pub spilled_bytes: u64,
    /// Objects and reservations.
    pub objects: u64,
    /// Bytes sent to other nodes.
    pub sent_bytes: u64,
    /// Bytes received from other nodes.
    pub fetched_bytes: u64,
    /// Pulls in progress.
    pub pulls: u64,
}
