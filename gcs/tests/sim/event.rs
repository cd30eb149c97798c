//! Events of the simulation, and their queue. Events with the same time happen in the order in which they were added.

use actinic_gcs::{
    replica::{DiskDone, PeerMessage, ReplicaId},
    shard::{Change, Filter, Request, RequestError, RequestId, SubscriptionId},
    tables::{Read, Reply},
};

/// A message of a client to a replica.
#[derive(Clone, Debug)]
pub(crate) enum ToHost {
    Ask(RequestId, Request),
    Subscribe(SubscriptionId, Filter, Option<u64>),
    Unsubscribe(SubscriptionId),
}

/// A message of a replica to a client.
#[derive(Clone, Debug)]
pub(crate) enum ToClient {
    Answer(RequestId, Result<Reply, RequestError>),
    Watch(SubscriptionId, ToWatcher),
    Leader { leader: Option<ReplicaId>, led: bool },
}

/// A message of a replica to a subscriber.
#[derive(Clone, Debug)]
pub(crate) enum ToWatcher {
    Subscribed(u64),
    Resync(u64),
    Notify(Change),
    Refused { leader: Option<ReplicaId> },
}

#[derive(Debug)]
pub(crate) enum Event {
    Tick { host: usize, life: u64 },
    Poll { host: usize, life: u64 },
    Timer { host: usize, life: u64, number: u64 },
    Peer { host: usize, from: usize, bytes: Vec<u8> },
    PeerGone { host: usize, life: u64, peer: ReplicaId },
    DiskRun { host: usize, life: u64 },
    DiskFlush { host: usize, life: u64 },
    DiskResult { host: usize, life: u64, done: Vec<DiskDone> },
    Start { host: usize },
    ToHost { connection: usize, message: ToHost },
    ToClient { connection: usize, message: ToClient },
    HostLost { connection: usize },
    ClientLost { connection: usize },
    StaleRead { host: usize, client: usize, request: RequestId, read: Read },
    StaleAnswer { client: usize, request: RequestId, answer: Result<Reply, RequestError> },
    ClientWakes { client: usize },
    Trouble,
    Mend,
    DiskEmptied { host: usize },
    Crash { host: usize },
    Stand { host: usize },
}

impl Event {
    /// The machine on which the event happens.
    pub(crate) fn host(&self) -> Option<usize> {
        match self {
            Self::Tick { host, .. }
            | Self::Poll { host, .. }
            | Self::Timer { host, .. }
            | Self::Peer { host, .. }
            | Self::PeerGone { host, .. }
            | Self::DiskRun { host, .. }
            | Self::DiskFlush { host, .. }
            | Self::DiskResult { host, .. }
            | Self::StaleRead { host, .. } => Some(*host),
            _ => None,
        }
    }

    /// The text for a trace.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Peer { host, from, bytes } => match PeerMessage::decode(bytes) {
                Ok(PeerMessage::Raft(message)) => {
                    let entries = message.entries.iter().map(|entry| (entry.index, entry.term)).collect::<Vec<_>>();
                    format!(
                        "{from} → {host} {:?} term {} at ({}, {}) commit {} reject {} entries {entries:?}",
                        message.get_msg_type(),
                        message.term,
                        message.index,
                        message.log_term,
                        message.commit,
                        message.reject,
                    )
                }
                Ok(PeerMessage::Chunk { transfer, number, rows, end }) => {
                    format!("{from} → {host} chunk {transfer:x}/{number}, {} rows, last {}", rows.len(), end.is_some())
                }
                other => format!("{from} → {host} {other:?}"),
            },
            other => format!("{other:?}"),
        }
    }
}

pub(crate) type Queue = super::agenda::Agenda<Event>;
