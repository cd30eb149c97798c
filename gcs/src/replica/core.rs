//! The consensus half of a replica: Raft, batching of writes, reads, membership and compaction. It does no I/O.
//!
//! The caller feeds any number of events (`on_*`), then calls [`ReplicaCore::poll`] once and carries out its effects. Nothing is
//! sent without a poll.
//!
//! Invariants:
//! - A message that confirms an entry or a vote is sent, in order, after the disk has reported that entry or vote as durable.
//! - This half refuses a request only while no entry contains the request, so a refused write is never applied.
//! - The only requests that this half answers are reads of cached values.
//! - The same events with the same seed give the same effects.

mod clock;
mod commands;
mod compaction;
mod elections;
#[cfg(any(test, feature = "suite"))]
mod faulty;
mod leadership;
mod pending_reads;
mod read_lease;
mod ready;
mod status;
mod value_cache;

use std::collections::VecDeque;

use raft::{
    eraftpb::{Message, MessageType},
    Config, RawNode, SnapshotStatus, StateRole,
};

use self::{
    clock::{Clock, QuietTimer},
    elections::Elections,
    leadership::Leadership,
    pending_reads::{PendingRead, Reads},
    value_cache::ValueCache,
};
pub use self::{
    commands::MembershipError,
    status::{can_spare, ReplicaStatus, ReplicaWork},
};
use super::{
    entry,
    log::LogCache,
    transfer::{Ended, Transfers},
    DiskDone, DiskJob, PeerMessage, Position, Recovered, ReplicaConfig, ReplicaEffect, ReplicaFailed, ReplicaId,
};
use crate::{
    record,
    shard::{ClientId, Effect, Filter, Order, Request, RequestError, RequestId, SubscriptionId},
    tables::{Read, Write},
    Millis,
};
#[cfg(any(test, feature = "suite"))]
pub(crate) use ready::{pack_addresses, unpack_addresses};

/// A Raft `Ready` that the disk is working on.
struct Pending {
    number: u64,
    /// Whether the `Ready` is durable, or needs no write.
    persisted: bool,
    /// The number of entries that the disk appends for this `Ready`.
    entries: usize,
    /// How long this has been the oldest pending `Ready`, in ticks.
    ticks: usize,
    /// The messages that wait until this `Ready` is durable.
    held: Vec<Message>,
}

pub struct ReplicaCore {
    config: ReplicaConfig,
    raw: RawNode<LogCache>,
    elections: Elections,
    leadership: Leadership,
    clock: Clock,
    quiet: QuietTimer,
    /// Encoded writes that are not in an entry yet.
    writes: VecDeque<(ClientId, RequestId, bytes::Bytes)>,
    reads: Reads,
    pending: VecDeque<Pending>,
    /// The position up to which the disk was told to apply entries.
    position: Position,
    /// The index up to which the disk has applied entries.
    applied: u64,
    work: ReplicaWork,
    transfers: Transfers,
    removed: bool,
    /// The error that the next poll returns.
    failure: Option<ReplicaFailed>,
}

// The stored failure has no invariant that a panic could break.
impl std::panic::UnwindSafe for ReplicaCore {}

impl ReplicaCore {
    /// Opens a replica with the state that its disk has recovered.
    ///
    /// # Errors
    /// [`ReplicaFailed::Raft`] if the configuration is invalid.
    ///
    /// # Panics
    /// If the replica's id is zero.
    pub fn open(config: ReplicaConfig, recovered: Recovered) -> Result<Self, ReplicaFailed> {
        let Recovered { hard_state, truncated, entries, position } = recovered;
        let raft_config = Config {
            id: config.id.0,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied: position.index,
            max_size_per_msg: config.entry_bytes_max as u64,
            max_inflight_msgs: 64,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: 16 * config.entry_bytes_max as u64,
            max_committed_size_per_ready: 4 * config.entry_bytes_max as u64,
            ..Config::default()
        };
        let latest_entry_time = entries.iter().filter_map(entry::time_of).max().unwrap_or_default();
        let log = LogCache::new(hard_state, position.members.clone(), truncated, entries);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&raft_config, log, &logger)?;
        let mut core = Self {
            elections: Elections::new(&config),
            leadership: Leadership::default(),
            clock: Clock::after(latest_entry_time),
            quiet: QuietTimer::at(position.index),
            writes: VecDeque::new(),
            reads: Reads::default(),
            pending: VecDeque::new(),
            applied: position.index,
            work: ReplicaWork::default(),
            transfers: Transfers::new(config.chunk_bytes_max),
            removed: false,
            failure: None,
            position,
            raw,
            config,
        };
        // A replica without peers can start an election at once.
        let voters = &core.position.members.voters;
        if voters.as_slice() == [core.config.id.0] {
            core.raw.campaign()?;
        }
        Ok(core)
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// A tick of the shell's clock, which is now at `now`.
    pub fn on_tick(&mut self, now: Millis, effects: &mut Vec<ReplicaEffect>) {
        self.clock.on_time(now);
        self.draw_timeout();
        if let Some(oldest) = self.pending.front_mut() {
            oldest.ticks += 1;
        }
        if !self.is_installing_snapshot() {
            self.raw.tick();
        }
        if self.leads() {
            self.leadership.on_tick(self.raw.raft.prs());
        }
        self.on_election_tick();
        let mut ended_transfers = Vec::new();
        let has_dropped_snapshot = self.transfers.on_tick(&mut ended_transfers, effects);
        if has_dropped_snapshot {
            self.raw.mut_store().set_snapshot(None);
        }
        for ended in ended_transfers {
            self.on_transfer_end(&ended);
        }
        // `is_lease_check_due` and `is_due` change state: a call that returns `true` counts its job as done.
        let now = self.clock.now();
        if self.leadership.is_lease_check_due(now) {
            effects.push(ReplicaEffect::Disk(DiskJob::Tick(now)));
        }
        self.compact(effects);
        if self.quiet.is_due(now, self.applied) {
            effects.push(ReplicaEffect::Disk(DiskJob::Persist));
        }
    }

    /// A message of another replica arrived.
    pub fn on_message(&mut self, from: ReplicaId, message: PeerMessage, effects: &mut Vec<ReplicaEffect>) {
        match message {
            PeerMessage::Raft(message) if message.from == from.0 && message.to == self.config.id.0 => {
                if let Some(index) = self.contradicted_entry(&message) {
                    self.failure = Some(ReplicaFailed::Contradicted(index));
                    return;
                }
                match message.get_msg_type() {
                    MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => self.on_candidate(*message),
                    MessageType::MsgHeartbeat => self.on_heartbeat(*message),
                    MessageType::MsgTimeoutNow if self.is_installing_snapshot() => {}
                    // A snapshot travels in chunks. Its Raft message comes with the last one.
                    MessageType::MsgSnapshot => {}
                    // A message that Raft refuses counts as lost.
                    _ => {
                        let _ = self.raw.step(*message);
                    }
                }
            }
            PeerMessage::Raft(_) => {}
            // Raft may be about to install the staged rows, so the stage must not change.
            PeerMessage::Chunk { .. } if self.raw.snap().is_some() => {}
            PeerMessage::Chunk { transfer, number, rows, end } => {
                self.transfers.on_incoming(from, (transfer, number), rows, end.map(|end| *end), effects);
            }
            PeerMessage::ChunkStaged { transfer, number } => {
                if let Some(ended) = self.transfers.on_staged(from, transfer, number, effects) {
                    self.on_transfer_end(&ended);
                }
            }
            PeerMessage::UnknownTransfer(transfer) => {
                if let Some(ended) = self.transfers.on_unknown(from, transfer, effects) {
                    self.on_transfer_end(&ended);
                }
            }
        }
    }

    /// A client sends a request. `now` must be read after its arrival.
    pub fn on_request(
        &mut self,
        now: Millis,
        client: ClientId,
        request: RequestId,
        what: Request,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        self.clock.on_time(now);
        let refusal = if !self.leads() {
            Some(RequestError::NotLeader { leader: self.hint() })
        } else if self.writes.len() + self.reads.len() >= self.config.waiting_max {
            Some(RequestError::Busy)
        } else {
            match what {
                Request::Write(write) => self.enqueue_write(client, request, &write).err(),
                Request::Read(read) => {
                    self.accept_read(client, request, read, effects);
                    None
                }
            }
        };
        if let Some(error) = refusal {
            effects.push(ReplicaEffect::Refuse { client, request, error });
        }
    }

    fn accept_read(&mut self, client: ClientId, request: RequestId, read: Read, effects: &mut Vec<ReplicaEffect>) {
        let is_next = self.reads.len() == 0 && !self.reads.has_write_of(client);
        let is_current = self.applied >= self.raw.raft.raft_log.committed;
        if is_next && is_current && self.use_lease() {
            let is_answered = self.answer_from_cache(client, request, &read, effects);
            if is_answered {
                return;
            }
        }
        self.reads.ask(PendingRead::Read { client, request, read });
    }

    /// Answers a read from the cache, if possible. Returns whether the read was answered.
    fn answer_from_cache(
        &mut self,
        client: ClientId,
        request: RequestId,
        read: &Read,
        effects: &mut Vec<ReplicaEffect>,
    ) -> bool {
        let Some(reply) = self.reads.cache.answer(read) else { return false };
        // A cached answer must not overtake a subscription that the disk has yet to register.
        if self.reads.subscribing > 0 {
            return false;
        }
        effects.push(ReplicaEffect::Client(Effect::Reply { client, request, outcome: Ok(reply), order: Order::Now }));
        true
    }

    fn enqueue_write(&mut self, client: ClientId, request: RequestId, write: &Write) -> Result<(), RequestError> {
        let Ok(bytes) = record::encode(write) else { return Err(RequestError::Unreadable) };
        let max = self.config.write_bytes_max;
        if bytes.len() > max {
            return Err(RequestError::TooLarge { bytes: bytes.len(), max });
        }
        self.writes.push_back((client, request, bytes));
        self.reads.on_write(client);
        Ok(())
    }

    /// A client sends a read that accepts stale rows. Any replica answers it at once.
    pub fn on_stale_read(
        &mut self,
        client: ClientId,
        request: RequestId,
        read: Read,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        effects.push(ReplicaEffect::Disk(DiskJob::Read { client, request, read }));
    }

    /// A client creates or renews a subscription; see [`crate::shard::ShardCore::on_subscribe`]. Only the leader accepts it.
    pub fn on_subscribe(
        &mut self,
        client: ClientId,
        subscription: SubscriptionId,
        filter: Filter,
        from: Option<u64>,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        if !self.leads() {
            effects.push(ReplicaEffect::RefuseSubscription { client, subscription });
        } else if from.is_none() {
            // The job must precede any later write. Otherwise the client would miss the changes of that write.
            effects.push(ReplicaEffect::Disk(DiskJob::Subscribe { client, subscription, filter, from }));
            self.reads.subscribing += 1;
        } else {
            self.reads.ask(PendingRead::Subscribe { client, subscription, filter, from });
        }
    }

    /// A client ends a subscription.
    pub fn on_unsubscribe(&mut self, client: ClientId, subscription: SubscriptionId, effects: &mut Vec<ReplicaEffect>) {
        self.reads.forget_subscription(client, subscription);
        effects.push(ReplicaEffect::Disk(DiskJob::Unsubscribe(client, subscription)));
    }

    /// The connection to a client was closed.
    pub fn on_client_gone(&mut self, client: ClientId, effects: &mut Vec<ReplicaEffect>) {
        self.reads.forget(client);
        effects.push(ReplicaEffect::Disk(DiskJob::ClientGone(client)));
    }

    /// The disk has finished a job.
    ///
    /// # Errors
    /// [`ReplicaFailed`] if the replica must stop.
    pub fn on_disk(&mut self, done: DiskDone, effects: &mut Vec<ReplicaEffect>) -> Result<(), ReplicaFailed> {
        match done {
            DiskDone::Synced => self.work.fsyncs += 1,
            DiskDone::Persisted(ticket) => self.on_persisted(ticket, effects),
            DiskDone::Applied(index) => {
                self.applied = index;
                #[cfg(any(test, feature = "suite"))]
                let index = self.admitted(index);
                self.raw.advance_apply_to(index);
                // Compacting only at ticks is not enough: a lone replica gets few ticks, and may receive many large writes between them.
                self.compact(effects);
            }
            DiskDone::Effects(for_clients) => {
                self.reads.subscribing -= for_clients.iter().filter(|effect| effect.answers_subscription()).count();
                effects.extend(for_clients.into_iter().map(ReplicaEffect::Client));
            }
            DiskDone::Value(row, value) => self.reads.cache.insert(row, value),
            DiskDone::Changed(Some(rows)) => {
                for row in &rows {
                    self.reads.cache.remove(row);
                }
            }
            DiskDone::Changed(None) => self.reads.cache = ValueCache::default(),
            DiskDone::Snapshot(snapshot, position) => {
                self.transfers.taken(snapshot, position.index, effects);
                let snapshot = ready::snapshot_of(&position);
                self.raw.mut_store().set_snapshot(Some(snapshot));
            }
            DiskDone::Chunk { transfer, to, rows, last } => {
                self.transfers.on_chunk(transfer, to, rows, last, effects);
            }
            DiskDone::Staged { transfer, number } => {
                if let Some(end) = self.transfers.staged(transfer, number, effects) {
                    let _ = self.raw.step(end);
                    // The snapshot must be installed before another chunk clears the stage.
                    self.poll(effects)?;
                }
            }
        }
        Ok(())
    }

    // --- inside ----------------------------------------------------------------------------------------------------

    /// The index of a committed entry about which `message` and this replica's log disagree. Either the current leader lacks the entry,
    /// or this replica has lost it. Both cases need a disk that was rolled back. Raft would ignore the first case, and panic in the second.
    fn contradicted_entry(&self, message: &Message) -> Option<u64> {
        let log = &self.raw.raft.raft_log;
        if message.term < self.raw.raft.term {
            return None;
        }
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if message.commit > log.last_index() => Some(message.commit),
            MessageType::MsgAppend => {
                let previous = (message.index, message.log_term);
                let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
                for (index, term) in std::iter::once(previous).chain(entries) {
                    if index > log.committed {
                        break;
                    }
                    // The term of a dropped entry is zero.
                    if let Ok(own_term) = log.term(index)
                        && own_term != 0
                        && own_term != term
                    {
                        return Some(index);
                    }
                }
                None
            }
            _ => None,
        }
    }

    /// Whether the disk is installing a snapshot. The replica must not stand for election meanwhile: Raft would search for
    /// membership changes among entries that the snapshot has replaced.
    fn is_installing_snapshot(&self) -> bool {
        // An installation moves the start of the log past the snapshot before the disk reports the snapshot as applied.
        let next_to_apply = self.raw.raft.raft_log.applied + 1;
        next_to_apply < self.raw.store().first()
    }

    /// Whether this is the only replica, and leads. Such a replica needs ticks only for leases and for its disk.
    #[must_use]
    pub fn leads_alone(&self) -> bool {
        self.leads() && self.raw.raft.prs().iter().len() == 1
    }

    /// Whether Raft considers this replica the leader, even if the shell was not told yet.
    fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The leader that a refusal names. `None` if the leader is unknown, or is this replica.
    fn hint(&self) -> Option<u64> {
        match self.raw.raft.leader_id {
            raft::INVALID_ID => None,
            id if id == self.config.id.0 => None,
            id => Some(id),
        }
    }

    fn on_transfer_end(&mut self, ended: &Ended) {
        match ended {
            Ended::Arrived(to) => self.raw.report_snapshot(to.0, SnapshotStatus::Finish),
            Ended::Failed(to) => self.raw.report_snapshot(to.0, SnapshotStatus::Failure),
        }
    }

    /// Checks every invariant.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn sanity_check(&self) {
        self.raw.store().sanity_check();
        assert!(self.applied <= self.position.index, "the disk applies only entries that were passed to it");
        assert!(self.position.index <= self.raw.raft.raft_log.committed, "only committed entries are applied");
        assert!(self.pending.iter().is_sorted_by(|earlier, later| earlier.number < later.number), "in order");
        assert!(self.leads() || self.writes.is_empty() || self.leadership.leads(), "only a leader keeps writes");
    }

    #[cfg(any(test, feature = "suite"))]
    fn has_fault(&self, fault: super::Fault) -> bool {
        self.config.fault == Some(fault)
    }
}
