//! The messages to one replica of a shard, from the other replicas and from an operator.

use actinic_gcs::replica::{MembershipChange, MembershipError, PeerMessage, ReplicaId, ReplicaStatus};
use actix::Message;

/// A message of another replica of the group.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub struct FromPeer {
    pub from: ReplicaId,
    pub message: PeerMessage,
}

/// The connection to another replica was reset. Usually its process has ended.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct PeerGone(pub ReplicaId);

/// Changes the members of the group. The answer is sent once the group has committed the change.
#[derive(Message, Clone, Debug)]
#[rtype(result = "Result<(), AdminError>")]
pub struct ChangeMembers(pub MembershipChange);

/// Transfers the leadership to the given replica; with `None`, to the replica with the most recent log.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct TransferLeadership(pub Option<ReplicaId>);

/// Requests the status of a replica; `None` while it is not open.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "Option<ReplicaStatus>")]
pub struct GetStatus;

/// Requests the reason why a replica cannot write; `None` once it has written again.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "Option<String>")]
pub struct GetFailure;

/// Why the members of a group were not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The change is not possible now.
    #[error(transparent)]
    Refused(#[from] MembershipError),
    /// The replica is not open.
    #[error("this replica is not open")]
    Closed,
    /// The leader has changed before the commit. Check the members, and repeat the request at the new leader if needed.
    #[error("the leader changed before the change of members was committed; it may still take effect")]
    Unknown,
}
