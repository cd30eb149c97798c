//! One replica of a shard: a Raft member. Its log feeds the shard's state machine.
//!
//! ```text
//!             ReplicaCore                            DiskCore
//! requests ─▶ batches, reads, roles  ── DiskJob  ─▶  log rows, votes, the shard's tables (over any Store)
//! messages ◀▶ RawNode of the crate   ◀─ DiskDone ──  replies, changes, snapshots
//! ticks    ─▶ snapshot transfers
//! ```
//!
//! A replica has two deterministic halves. [`ReplicaCore`] runs on the thread that serves messages and does no I/O. [`DiskCore`]
//! runs where its store may block. They exchange [`DiskJob`]s and [`DiskDone`]s in order; each job is answered. The code that runs
//! them, the shell, supplies time, sockets, threads and the seed.
//!
//! The protocol is Raft (Ongaro and Ousterhout 2014) as the `raft` crate implements it, with pre-vote (Ongaro's thesis, section
//! 9.6), check-quorum (6.2), leadership transfer (3.10), learners and single-server membership changes (4.1). Reads use ReadIndex
//! (6.4). Reads that follow each other closely use leases of a few milliseconds (`core/read_lease.rs`).
//!
//! # Order of messages
//!
//! - A leader sends its appends while its own disk is still writing them (thesis, 10.2.1).
//! - A follower's answers to appends, and every vote, wait until the entries or the vote that they confirm are durable.
//! - A write is answered once it is applied. By then a majority has it on disk.
//! - A read is answered after a majority has confirmed the leader, or during the leader's lease. The rows are at least as new as the read.
//! - Writes that arrive during a log write become the next entry, and share its fsync.
//!
//! # Crashes
//!
//! A crash loses nothing that was acknowledged, because an answer follows the fsyncs that it depends on. A log that has lost
//! acknowledged entries (a damaged disk, or a store without durability) must not return under its old id. [`DiskCore::open`]
//! refuses such a log; the operator removes the replica and adds it again, empty.
//!
//! # The log of the tables
//!
//! A store accepts two kinds of batches. The log and the vote are applied and [synced](crate::store::Store::sync): they go through
//! the write-ahead log of RocksDB and wait for the fsync. Rows of the tables, and the row with their position in the log, are
//! [rebuildable](crate::store::Store::apply_rebuildable): they need neither the write-ahead log nor the fsync, since the replica's own
//! log can produce them again. A crash may lose the newest rebuildable batches, but never a part of a batch. The replica then reapplies
//! the entries after the position of its tables.
//!
//! Three rules keep this correct:
//!
//! - The log is compacted only up to the position at which the tables were persisted.
//! - A snapshot is durable when its installation returns.
//! - After two seconds without an entry the tables are persisted once. A replica that was idle then opens without applying entries
//!   again.
//!
//! A replica's rows are a function of its log. Replicas may group entries into different batches; their tables are still equal,
//! byte for byte.
//!
//! # Loss of a leader
//!
//! - *The leader's process ends.* Its connections are reset, and the followers stand for election at once, in order of rank
//!   (`core/elections.rs`).
//! - *The leader pauses, or the network isolates it.* The followers elect another leader after the election timeout. A leader without
//!   contact to a majority steps down after one election timeout.

mod core;
mod disk;
mod entry;
#[cfg(any(test, feature = "suite"))]
mod fault;
mod log;
mod message;
mod salvage;
mod seed;
mod single;
mod transfer;

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, HardState};
use serde::{Deserialize, Serialize};
use thiserror::Error;

#[cfg(any(test, feature = "suite"))]
pub use self::fault::Fault;
pub(crate) use self::message::parse;
pub use self::{
    core::{can_spare, MembershipError, ReplicaCore, ReplicaStatus, ReplicaWork},
    disk::{DiskCore, Recovered},
    message::{PeerMessage, WireError},
    salvage::{salvage, Salvaged},
    single::SingleReplica,
};
#[cfg(any(test, feature = "suite"))]
pub(crate) use self::{
    core::{pack_addresses, unpack_addresses},
    disk::{PositionRow, Truncated},
    entry::{parse_row, row, Proposal, ProposalRef},
};
pub use crate::ids::ReplicaId;
use crate::{
    shard::{ClientId, Effect, Filter, RequestError, RequestId, ShardFailed, SubscriptionId},
    store::{Column, Cursor, StoreError},
    tables::Read,
    Millis,
};

/// The addresses of the replicas, as text that only shells interpret.
pub type Addresses = BTreeMap<ReplicaId, String>;

/// How to initialize a store that contains no replica yet.
#[derive(Clone, Debug)]
pub enum Bootstrap {
    /// Become one of the first voters of a new group. Every founder gets the same addresses.
    Found(Addresses),
    /// Join an existing group: without a vote, until the leader sends the membership.
    Join,
}

/// The settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    pub id: ReplicaId,
    /// The seed of the election timeouts. Each replica needs its own: with one seed, two replicas can split every vote.
    pub seed: u64,
    /// The minimum election timeout, in ticks. The maximum is twice as long.
    pub election_ticks: usize,
    /// Ticks between the heartbeats of a leader.
    pub heartbeat_ticks: usize,
    /// How long a leader answers reads by itself after a majority has confirmed it. An election can take that much longer. With
    /// zero, no read depends on a clock. All replicas of a group need the same value.
    pub read_lease_ms: u16,
    /// Entries to keep in the log and in memory for slow followers. A follower that needs older entries gets a snapshot.
    pub log_entries_max: usize,
    /// The maximum total size of the kept entries.
    pub log_bytes_max: usize,
    /// The maximum size of the writes in one entry.
    pub entry_bytes_max: usize,
    /// The maximum size of one write. Larger ones are refused.
    pub write_bytes_max: usize,
    /// The maximum number of writes and reads that wait at the leader. Further requests get [`RequestError::Busy`].
    pub waiting_max: usize,
    /// The maximum size of the rows in one chunk of a snapshot.
    pub chunk_bytes_max: usize,
    /// Whether the replica keeps running after its removal, so that the group can add it again. The replica keeps its log and votes, so
    /// its return is as safe as the end of a network partition. If this is `false`, the core reports [`ReplicaEffect::Removed`].
    pub may_return: bool,
    /// A deliberate mistake, for tests that check whether the simulation finds it.
    #[cfg(any(test, feature = "suite"))]
    pub fault: Option<Fault>,
}

impl ReplicaConfig {
    /// Creates a configuration with the default bounds.
    #[must_use]
    pub fn new(id: ReplicaId, seed: u64) -> Self {
        Self {
            id,
            seed,
            election_ticks: 20,
            heartbeat_ticks: 3,
            read_lease_ms: 4,
            log_entries_max: 8_192,
            log_bytes_max: 16 << 20,
            entry_bytes_max: 1 << 20,
            write_bytes_max: crate::shard::WRITE_BYTES_MAX,
            waiting_max: 65_536,
            chunk_bytes_max: 1 << 20,
            may_return: false,
            #[cfg(any(test, feature = "suite"))]
            fault: None,
        }
    }
}

/// A change of the group's membership that adds or removes one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// Adds a replica that does not vote.
    AddLearner(ReplicaId, String),
    /// Adds a voter, or gives a learner its vote. The learner should have caught up first.
    AddVoter(ReplicaId, String),
    /// Removes a replica.
    Remove(ReplicaId),
}

/// What the shell of a replica must do, in this order.
#[derive(Debug)]
#[non_exhaustive]
pub enum ReplicaEffect {
    /// Send a message to another replica. The network may lose, duplicate and reorder it.
    Send {
        to: ReplicaId,
        message: PeerMessage,
    },
    /// Pass a job to the [`DiskCore`], in order.
    Disk(DiskJob),
    /// Carry out an effect for a client.
    Client(Effect),
    /// Refuse a request that was not applied. The client may send it again.
    Refuse {
        client: ClientId,
        request: RequestId,
        error: RequestError,
    },
    /// Refuse a subscription, because this replica is not the leader.
    RefuseSubscription {
        client: ClientId,
        subscription: SubscriptionId,
    },
    /// The leader has changed, or is unknown. If this replica led until now, its clients must find the new leader and repeat their
    /// unanswered requests.
    Leader {
        leader: Option<ReplicaId>,
        /// Whether this replica was the leader until now.
        led: bool,
        /// Whether this replica is the leader now.
        leads: bool,
    },
    Members(Addresses),
    /// Call [`ReplicaCore::on_timer`] with `number` after at least `after_ms`, by a monotonic clock. This replaces the previous timer.
    Timer {
        number: u64,
        after_ms: u64,
    },
    /// This replica was removed from its group and may end.
    Removed,
}

/// Why a replica must stop. It can be opened again, unless its log is damaged.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReplicaFailed {
    #[error(transparent)]
    Shard(#[from] ShardFailed),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Raft refused an operation.
    #[error("the consensus module failed")]
    Raft(#[from] raft::Error),
    /// The log is damaged.
    #[error("the log of this replica is damaged: {0}; {remedy}", remedy = crate::store::DAMAGE_REMEDY)]
    Log(String),
    /// No thread could be started for the disk.
    #[error("no thread could be started for the control store's disk; check the limit on threads (ulimit -u)")]
    Thread(#[source] std::io::Error),
    /// The replica failed before.
    #[error("the replica has failed and must be opened anew")]
    Stopped,
    /// The leader's log contradicts this replica's log, because a replica has forgotten entries that it had confirmed.
    #[error(
        "this replica and its leader disagree about the committed entry {0}: a replica has started from an older copy"
    )]
    Contradicted(u64),
}

#[derive(Debug)]
pub enum DiskJob {
    /// Append to the log and store the vote durably, then answer [`DiskDone::Persisted`].
    Append {
        ticket: u64,
        /// The term, the vote and the commit index, if they have changed.
        hard_state: Option<HardState>,
        /// New entries. They replace all existing entries that have the index of the first new entry or a higher one.
        entries: Vec<Entry>,
        /// Whether the write must be durable before the answer. If not, only the commit index has changed.
        must_sync: bool,
    },
    /// Replace the state with the staged snapshot, drop the older log and store the vote durably, then answer [`DiskDone::Persisted`].
    Install {
        ticket: u64,
        hard_state: Option<HardState>,
        /// Entries after the snapshot.
        entries: Vec<Entry>,
        /// The position of the snapshot.
        position: Position,
    },
    /// Apply committed entries to the state machine, then answer [`DiskDone::Applied`].
    Apply {
        entries: Vec<Entry>,
        /// The position of the state machine after these entries.
        position: Position,
        /// Whether this replica leads, and therefore answers the clients.
        answer: bool,
    },
    /// Answer a read from the current rows.
    Read {
        client: ClientId,
        request: RequestId,
        read: Read,
    },
    /// Add a subscription. `from` is the last change that the client has seen.
    Subscribe {
        client: ClientId,
        subscription: SubscriptionId,
        filter: Filter,
        from: Option<u64>,
    },
    Unsubscribe(ClientId, SubscriptionId),
    /// End all subscriptions of a client.
    ClientGone(ClientId),
    /// End all subscriptions: this replica no longer leads.
    EndSubscriptions,
    /// Time has passed at the leader: check the leases of the nodes.
    Tick(Millis),
    /// Drop the log up to and including this entry.
    Compact {
        index: u64,
        term: u64,
    },
    /// Persist the tables: the shard has been idle for a while.
    Persist,
    /// Keep a view of the state under this number, then answer [`DiskDone::Snapshot`].
    TakeSnapshot(u64),
    /// Drop a view.
    DropSnapshot(u64),
    /// Read a chunk of a view, then answer [`DiskDone::Chunk`].
    ReadChunk {
        snapshot: u64,
        transfer: u64,
        to: ReplicaId,
        /// The last row of the previous chunk.
        after: Option<Cursor>,
        bytes_max: usize,
    },
    /// Stage rows of another replica's snapshot, then answer [`DiskDone::Staged`]. The first chunk clears the stage.
    Stage {
        transfer: u64,
        /// The number of the chunk, from 0.
        number: u64,
        rows: Vec<(Column, Bytes, Bytes)>,
    },
}

/// The position of a state machine in the log.
#[derive(Clone, Debug, PartialEq)]
pub struct Position {
    /// The last applied entry.
    pub index: u64,
    pub term: u64,
    /// The membership at this entry.
    pub members: ConfState,
    /// The addresses of the members.
    pub addresses: Addresses,
}

/// Answers of the [`DiskCore`].
#[derive(Debug)]
pub enum DiskDone {
    /// The log was synced.
    Synced,
    /// The append or installation with this ticket is durable.
    Persisted(u64),
    /// Entries up to this index are applied.
    Applied(u64),
    /// Effects of the state machine.
    Effects(Vec<Effect>),
    /// A user's value was read: its row key, and the value if there is one. [`DiskDone::Changed`] follows when the value changes.
    Value(Bytes, Option<Bytes>),
    /// The users' values with these row keys have changed. `None` stands for all values.
    Changed(Option<Vec<Bytes>>),
    /// The view with this number was taken at this position.
    Snapshot(u64, Position),
    /// A chunk of a view.
    Chunk {
        transfer: u64,
        to: ReplicaId,
        rows: Vec<(Column, Bytes, Bytes)>,
        /// Whether the view ends here.
        last: bool,
    },
    /// A chunk was staged.
    Staged { transfer: u64, number: u64 },
}
