//! Turns a `Ready` of Raft into effects, in the order that the documentation of `Ready` demands.
//!
//! 1. Messages of a leader, at once.
//! 2. Entries and votes that must be durable.
//! 3. Committed entries.
//! 4. Messages of other roles, once everything before them is durable.
//!
//! Answers to heartbeats are the exception. They confirm no entry and no vote, so they need not wait for the disk. If they waited, one
//! slow write at a majority of the replicas would make the leader step down.

use bytes::Bytes;
use raft::{
    eraftpb::{ConfChange, Entry, EntryType, HardState, Message, MessageType, Snapshot},
    Ready, Storage,
};

use super::{read_lease::Round, Pending, PendingRead, ReplicaCore};
use crate::{
    replica::{
        entry::{self, Proposal},
        message::parse,
        Addresses, DiskJob, PeerMessage, Position, ReplicaEffect, ReplicaFailed, ReplicaId,
    },
    shard::RequestError,
};

/// A replica stops answering heartbeats if one write takes this number of election timeouts. Its leader then reports it as silent.
pub(super) const STALL_TIMEOUTS: usize = 10;

/// Raft's description of a snapshot. Its data contains the membership.
pub(super) fn snapshot_of(position: &Position) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = position.index;
    metadata.term = position.term;
    metadata.set_conf_state(position.members.clone());
    snapshot.data = Bytes::from(pack_addresses(&position.addresses));
    snapshot
}

pub(crate) fn pack_addresses(addresses: &Addresses) -> Vec<u8> {
    crate::msgpack::to_vec(addresses).expect("invariant: numbers and text have an encoding")
}

pub(crate) fn unpack_addresses(bytes: &[u8]) -> Result<Addresses, ReplicaFailed> {
    crate::msgpack::from_slice(bytes).map_err(|error| ReplicaFailed::Log(error.to_string()))
}

impl ReplicaCore {
    /// Returns the effects of all events since the last poll.
    ///
    /// # Errors
    /// [`ReplicaFailed`] if the replica must stop. Effects that were added before remain valid.
    pub fn poll(&mut self, effects: &mut Vec<ReplicaEffect>) -> Result<(), ReplicaFailed> {
        let polled = match self.failure.take() {
            Some(failure) => Err(failure),
            None => self.drain(effects),
        };
        if polled.is_err() {
            self.failure = Some(ReplicaFailed::Stopped);
        }
        polled
    }

    fn drain(&mut self, effects: &mut Vec<ReplicaEffect>) -> Result<(), ReplicaFailed> {
        loop {
            self.propose()?;
            self.begin_reads();
            if !self.raw.has_ready() {
                break;
            }
            let ready = self.raw.ready();
            self.carry_out(ready, effects)?;
            for ended in self.transfers.take_failed() {
                self.on_transfer_end(&ended);
            }
            self.tell_of_leader(effects);
        }
        self.answer_reads(effects);
        if let Some(timer) = self.elections.promise.take_timer() {
            effects.push(timer);
        }
        if self.raw.store().take_snapshot_wanted() {
            self.transfers.want(effects);
        }
        Ok(())
    }

    /// Proposes the next entry: the writes that arrived during the last log write.
    fn propose(&mut self) -> Result<(), ReplicaFailed> {
        if !self.leads() || self.writes.is_empty() || self.is_writing_entries() {
            return Ok(());
        }
        let is_transferring_leadership = self.raw.raft.lead_transferee.is_some();
        if is_transferring_leadership {
            return Ok(());
        }
        let (write_count, data) = self.encode_batch()?;
        let proposed = self.raw.propose(Vec::new(), data);
        if proposed.is_err() {
            // Too many entries are uncommitted, because there is no majority. The writes wait; once their number reaches its
            // limit, clients get `Busy`.
            return Ok(());
        }
        self.writes.drain(..write_count);
        self.work.writes += write_count as u64;
        self.reads.on_proposed(write_count as u64, self.raw.raft.raft_log.last_index());
        Ok(())
    }

    fn is_writing_entries(&self) -> bool {
        self.pending.iter().any(|pending| pending.entries > 0)
    }

    /// Encodes the next entry, and returns how many of the oldest writes it contains. Those writes stay in the queue for now.
    fn encode_batch(&mut self) -> Result<(usize, Vec<u8>), ReplicaFailed> {
        let mut bytes = 0;
        let mut count = 0;
        for (_, _, write) in &self.writes {
            if count > 0 && bytes + write.len() > self.config.entry_bytes_max {
                break;
            }
            bytes += write.len() + entry::WRITE_OVERHEAD_BYTES;
            count += 1;
        }
        let now = self.clock.next_entry();
        let proposal = Proposal { now, writes: self.writes.iter().take(count).cloned().collect() };
        let data = proposal.encode()?;
        Ok((count, data))
    }

    fn begin_reads(&mut self) {
        if !self.leads() || !self.raw.raft.commit_to_current_term() {
            return;
        }
        while let Some(round) = self.reads.begin_round() {
            #[cfg(any(test, feature = "suite"))]
            if self.has_fault(crate::replica::Fault::ReadWithoutConfirmation) {
                self.reads.on_confirmed(round, 0);
                continue;
            }
            // The time of a subscription's arrival is unknown, so no lease covers it.
            if !self.reads.is_confirming_subscription() && self.use_lease() {
                self.reads.confirm_all(self.raw.raft.raft_log.committed);
            } else {
                self.start_round(round);
            }
        }
    }

    fn carry_out(&mut self, mut ready: Ready, effects: &mut Vec<ReplicaEffect>) -> Result<(), ReplicaFailed> {
        self.send(ready.take_messages(), effects);
        let number = ready.number();
        let must_sync = ready.must_sync();
        let mut held = ready.take_persisted_messages();
        let is_stalled =
            self.pending.front().is_some_and(|oldest| oldest.ticks >= STALL_TIMEOUTS * self.config.election_ticks);
        if !is_stalled {
            let answers = held.extract_if(.., |message| message.get_msg_type() == MessageType::MsgHeartbeatResponse);
            self.send(answers.collect(), effects);
        }
        #[cfg(any(test, feature = "suite"))]
        self.send_too_early(&mut held, effects);
        let entries = ready.take_entries();
        let snapshot = if ready.snapshot().is_empty() { None } else { Some(ready.snapshot().clone()) };
        let hard_state = ready.hs().cloned();
        let committed = ready.take_committed_entries();
        for state in ready.take_read_states() {
            if let Some(round) = Round::decode(&state.request_ctx) {
                self.reads.on_confirmed(round.number, state.index);
                self.reads.lease.on_confirmed(&round);
            }
        }
        let log_job = self.add_to_log(hard_state, entries, snapshot, number, must_sync)?;
        self.raw.advance_append_async(ready);
        let entry_count = match &log_job {
            Some(DiskJob::Append { entries, .. }) => entries.len(),
            _ => 0,
        };
        self.pending.push_back(Pending { number, persisted: log_job.is_none(), entries: entry_count, ticks: 0, held });
        if let Some(job) = log_job {
            effects.push(ReplicaEffect::Disk(job));
        }
        self.release(effects);
        self.apply(committed, effects)?;
        #[cfg(any(test, feature = "suite"))]
        self.apply_too_early(effects)?;
        self.answer_reads(effects);
        Ok(())
    }

    /// Adds entries to the log in memory. Returns the job that makes them durable, if one is needed.
    fn add_to_log(
        &mut self,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        snapshot: Option<Snapshot>,
        ticket: u64,
        must_sync: bool,
    ) -> Result<Option<DiskJob>, ReplicaFailed> {
        for time in entries.iter().filter_map(entry::time_of) {
            self.clock.on_entry(time);
        }
        let log = self.raw.mut_store();
        if let Some(hard_state) = &hard_state {
            log.set_hard_state(hard_state.clone());
        }
        if let Some(snapshot) = snapshot {
            let metadata = snapshot.get_metadata();
            let addresses = unpack_addresses(&snapshot.data)?;
            let position = Position {
                index: metadata.index,
                term: metadata.term,
                members: metadata.get_conf_state().clone(),
                addresses,
            };
            log.restart(position.index, position.term, position.members.clone());
            log.append(&entries);
            self.position = position.clone();
            return Ok(Some(DiskJob::Install { ticket, hard_state, entries, position }));
        }
        log.append(&entries);
        // The commit index alone need not be stored: the leader sends it again.
        if !must_sync && entries.is_empty() {
            return Ok(None);
        }
        let hard_state = log.initial_state()?.hard_state;
        Ok(Some(DiskJob::Append { ticket, hard_state: Some(hard_state), entries, must_sync }))
    }

    pub(super) fn on_persisted(&mut self, ticket: u64, effects: &mut Vec<ReplicaEffect>) {
        for pending in &mut self.pending {
            if pending.number <= ticket {
                pending.persisted = true;
            }
        }
        self.release(effects);
    }

    /// Sends messages once their entries and votes are durable, in order.
    fn release(&mut self, effects: &mut Vec<ReplicaEffect>) {
        let mut last = None;
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.persisted) {
            last = Some(pending.number);
            self.work.entries += pending.entries as u64;
            self.send(pending.held, effects);
        }
        if let Some(number) = last {
            self.raw.on_persist_ready(number);
        }
    }

    pub(super) fn send(&mut self, messages: Vec<Message>, effects: &mut Vec<ReplicaEffect>) {
        for message in messages {
            let to = ReplicaId(message.to);
            if message.get_msg_type() == MessageType::MsgSnapshot {
                // Raft must not be called while a `Ready` is processed, so a failed transfer is reported to Raft afterwards.
                self.transfers.start(to, self.raw.raft.term, message, effects);
            } else if let Some(not_held) = self.elections.promise.hold(message) {
                effects.push(ReplicaEffect::Send { to, message: PeerMessage::Raft(Box::new(not_held)) });
            }
        }
    }

    pub(super) fn apply(
        &mut self,
        committed: Vec<Entry>,
        effects: &mut Vec<ReplicaEffect>,
    ) -> Result<(), ReplicaFailed> {
        // A deliberate mistake (`Fault`) may already have applied some of these entries.
        let committed: Vec<Entry> = committed.into_iter().filter(|entry| entry.index > self.position.index).collect();
        let Some(last) = committed.last() else { return Ok(()) };
        self.position.index = last.index;
        self.position.term = last.term;
        let mut has_membership_change = false;
        for entry in committed.iter().filter(|entry| entry.get_entry_type() == EntryType::EntryConfChange) {
            let change = parse::<ConfChange>(&entry.data)
                .map_err(|error| ReplicaFailed::Log(format!("entry {}: {error}", entry.index)))?;
            self.position.members = self.raw.apply_conf_change(&change)?;
            self.position.addresses = unpack_addresses(&entry.context)?;
            has_membership_change = true;
        }
        let position = self.position.clone();
        if has_membership_change {
            self.reads.lease.end();
            self.raw.mut_store().set_members(position.members.clone());
            self.step_down_unless_voter();
        }
        let entries = committed
            .into_iter()
            .filter(|entry| entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty());
        self.reads.on_handed(position.index);
        let answer = self.leads();
        effects.push(ReplicaEffect::Disk(DiskJob::Apply { entries: entries.collect(), position, answer }));
        if has_membership_change {
            self.members_changed(effects);
        }
        Ok(())
    }

    /// A membership change of an earlier leader may remove this replica while it leads. Raft would let the replica continue to lead, and
    /// would panic when it looks for the leader among the members.
    fn step_down_unless_voter(&mut self) {
        if self.leads() && !self.position.members.voters.contains(&self.config.id.0) {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn members_changed(&mut self, effects: &mut Vec<ReplicaEffect>) {
        effects.push(ReplicaEffect::Members(self.position.addresses.clone()));
        let me = self.config.id.0;
        let members = &self.position.members;
        let is_member = members.voters.contains(&me) || members.learners.contains(&me);
        let must_end = !is_member && !self.config.may_return;
        if must_end && !self.removed {
            self.removed = true;
            effects.push(ReplicaEffect::Removed);
        }
    }

    fn answer_reads(&mut self, effects: &mut Vec<ReplicaEffect>) {
        let is_current = self.applied == self.position.index;
        for asked in self.reads.take_ready(self.position.index) {
            match &asked {
                PendingRead::Read { client, request, read } if is_current => {
                    let is_answered = self.answer_from_cache(*client, *request, read, effects);
                    if is_answered {
                        continue;
                    }
                }
                PendingRead::Read { .. } => {}
                PendingRead::Subscribe { .. } => self.reads.subscribing += 1,
            }
            effects.push(ReplicaEffect::Disk(asked.into_job()));
        }
    }

    fn tell_of_leader(&mut self, effects: &mut Vec<ReplicaEffect>) {
        let raft = &self.raw.raft;
        let leader = match raft.leader_id {
            raft::INVALID_ID => None,
            id => Some(ReplicaId(id)),
        };
        let leads = self.leads();
        let Some(has_lost_leadership) = self.leadership.on_leader(self.clock.now(), leader, leads) else { return };
        if has_lost_leadership {
            self.give_up(effects);
        }
        effects.push(ReplicaEffect::Leader { leader, led: has_lost_leadership, leads });
    }

    /// This replica has lost the leadership. Refuses all requests that are not in an entry yet.
    fn give_up(&mut self, effects: &mut Vec<ReplicaEffect>) {
        let leader = self.hint();
        for (client, request, _) in self.writes.drain(..) {
            effects.push(ReplicaEffect::Refuse { client, request, error: RequestError::NotLeader { leader } });
        }
        for asked in self.reads.take_all() {
            let refusal = match asked {
                PendingRead::Read { client, request, .. } => {
                    ReplicaEffect::Refuse { client, request, error: RequestError::NotLeader { leader } }
                }
                PendingRead::Subscribe { client, subscription, .. } => {
                    ReplicaEffect::RefuseSubscription { client, subscription }
                }
            };
            effects.push(refusal);
        }
        self.transfers.stop_sending(effects);
        effects.push(ReplicaEffect::Disk(DiskJob::EndSubscriptions));
    }
}
