//! Administration requests to a process with replicas, and both ends of their connection.
//!
//! A connection handles one request at a time, each with one answer. A change of members is answered once the group has committed
//! it.

use std::{io, sync::Arc, time::Duration};

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::replica::{MembershipChange, ReplicaId, ReplicaStatus, ReplicaWork};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{addresses::ReplicaAddresses, listener::ShardRoute};
use crate::{
    gcs::client::messages::{ChangeMembers, GetFailure, GetStatus, TransferLeadership},
    net::{
        frame::{decode, Purpose, FRAME_BYTES_MAX, HELLO_BYTES_MAX},
        frame_reader::{FrameReader, ReadError},
        frame_writer::FrameWriter,
        handshake,
        stream::Stream,
        Membership, NetError, NetLimits,
    },
};

/// Time limit for an answer, long enough for a change of members.
const ANSWER_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AdminRequest {
    /// The state of all replicas of the process.
    Status,
    /// Transfer the leadership of a shard.
    Transfer {
        /// The shard.
        shard: usize,
        /// The new leader; by default the replica with the most recent log.
        to: Option<ReplicaId>,
    },
    /// Change the members of a shard's group.
    Change {
        /// The shard.
        shard: usize,
        change: MembershipChange,
    },
    /// The addresses of the first shard's replicas, as far as this process knows them. The first shard lists the other shards.
    Contacts,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AdminReply {
    /// The replicas of the process.
    Status(Vec<ReplicaSummary>),
    /// The request is done. A transfer of the leadership may still be in progress.
    Done,
    /// The addresses of the first shard's replicas, as the only item.
    Contacts(Vec<Vec<String>>),
    /// The request was refused, with the reason.
    Refused(String),
}

/// The state of a replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicaSummary {
    /// The shard.
    pub shard: usize,
    /// The replica.
    pub id: ReplicaId,
    /// The current leader, as far as the replica knows; `None` while the replica is not open.
    pub leader: Option<ReplicaId>,
    /// The term; `None` while the replica is not open.
    pub term: Option<u64>,
    /// The index of the last log entry.
    pub last: u64,
    /// The index of the last committed entry.
    pub committed: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The members that vote.
    pub voters: Vec<ReplicaId>,
    /// The members that do not vote.
    pub learners: Vec<ReplicaId>,
    /// Set only at the leader: for each replica, the index up to which its log matches the leader's log.
    pub matched: Vec<(ReplicaId, u64)>,
    /// The work since the replica was opened.
    #[serde(default)]
    pub work: ReplicaWork,
    /// Why the replica cannot write, and what to do about it; `None` once it has written again.
    pub failure: Option<String>,
}

impl ReplicaSummary {
    pub(super) fn new(shard: usize, id: ReplicaId, status: Option<ReplicaStatus>, failure: Option<String>) -> Self {
        let Some(status) = status else {
            return Self {
                shard,
                id,
                leader: None,
                term: None,
                last: 0,
                committed: 0,
                applied: 0,
                voters: Vec::new(),
                learners: Vec::new(),
                matched: Vec::new(),
                work: ReplicaWork::default(),
                failure,
            };
        };
        let ReplicaStatus { leader, term, last, committed, applied, voters, learners, matched, work, .. } = status;
        let term = Some(term);
        Self { shard, id, leader, term, last, committed, applied, voters, learners, matched, work, failure }
    }
}

/// Sends a request to the process at `address` and waits for the answer. For tools without a runtime.
///
/// # Errors
/// [`NetError`].
pub fn ask_admin(address: &str, membership: &Membership, ask: &AdminRequest) -> Result<AdminReply, NetError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| NetError::Thread(Some(error)))?;
    runtime.block_on(administer(address, membership, ask))
}

async fn administer(address: &str, membership: &Membership, ask: &AdminRequest) -> Result<AdminReply, NetError> {
    let handshake_max = NetLimits::default().handshake_max;
    let (stream, _) = handshake::call(address, membership, Purpose::Admin, handshake_max).await?;
    let (reader, mut writer) = stream.split();
    let mut incoming = FrameReader::new(reader, FRAME_BYTES_MAX);
    let outgoing = FrameWriter::new(FRAME_BYTES_MAX);
    let failed = |source| NetError::Io { address: address.to_owned(), source };
    outgoing.push(ask).map_err(|_| failed(io::ErrorKind::InvalidInput.into()))?;
    let answered = async {
        tokio::select! {
            error = outgoing.write_to(&mut writer, None, ANSWER_MAX) => Err(ReadError::Io(error)),
            frames = incoming.frames() => frames,
        }
    };
    let frames = match timeout(ANSWER_MAX, answered).await {
        Err(_) => return Err(NetError::Silent { address: address.to_owned(), waited: ANSWER_MAX }),
        Ok(frames) => frames.map_err(|error| error.at(address.to_owned()))?,
    };
    let Some(body) = frames.and_then(|frames| frames.into_iter().next()) else {
        return Err(failed(io::ErrorKind::ConnectionAborted.into()));
    };
    decode(&body).map_err(|source| NetError::Garbled { address: address.to_owned(), source })
}

/// Answers the requests of one connection until it ends.
pub(crate) async fn serve(
    stream: Stream,
    routes: SortedMap<usize, ShardRoute>,
    replica_addresses: Arc<ReplicaAddresses>,
    limits: NetLimits,
) {
    let (reader, mut writer) = stream.split();
    let mut incoming = FrameReader::new(reader, HELLO_BYTES_MAX);
    let outgoing = FrameWriter::new(limits.outgoing_bytes_max);
    let answering = async {
        while let Ok(Some(bodies)) = incoming.frames_within(limits.idle_max).await {
            for body in bodies {
                let Ok(ask) = decode::<AdminRequest>(&body) else { return };
                let reply = answer(ask, &routes, &replica_addresses).await;
                let pushed = outgoing.push(&reply);
                if pushed.is_err() {
                    return;
                }
            }
        }
    };
    tokio::select! {
        () = answering => {}
        error = outgoing.write_to(&mut writer, None, limits.stall_max) => {
            tracing::debug!(%error, "an administration connection failed");
        }
    }
}

async fn answer(
    ask: AdminRequest,
    routes: &SortedMap<usize, ShardRoute>,
    replica_addresses: &ReplicaAddresses,
) -> AdminReply {
    let absent = |shard| AdminReply::Refused(format!("there is no replica of shard {shard} here"));
    match ask {
        AdminRequest::Status => {
            let mut summaries = Vec::new();
            for (shard, route) in routes {
                let status = route.shard.send(GetStatus).await.unwrap_or(None);
                let failure = route.shard.send(GetFailure).await.unwrap_or(None);
                summaries.push(ReplicaSummary::new(*shard, route.replica, status, failure));
            }
            AdminReply::Status(summaries)
        }
        AdminRequest::Contacts => AdminReply::Contacts(vec![replica_addresses.addresses(0)]),
        AdminRequest::Transfer { shard, to } => match routes.get(&shard) {
            None => absent(shard),
            Some(route) => {
                route.shard.do_send(TransferLeadership(to));
                AdminReply::Done
            }
        },
        AdminRequest::Change { shard, change } => {
            let Some(route) = routes.get(&shard) else { return absent(shard) };
            let Ok(answered) = timeout(ANSWER_MAX, route.shard.send(ChangeMembers(change))).await else {
                return AdminReply::Refused(
                    "the group has not committed the change yet; check its members later".to_owned(),
                );
            };
            let Ok(changed) = answered else { return AdminReply::Refused("the replica has ended".to_owned()) };
            match changed {
                Ok(()) => AdminReply::Done,
                Err(error) => AdminReply::Refused(error.to_string()),
            }
        }
    }
}
