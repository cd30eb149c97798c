//! Transfers of snapshots. The sender reads a view, a fixed state of its store, and sends the rows in chunks. The receiver stages
//! each chunk, which means that it stores the rows apart from its tables, and then acknowledges the chunk.
//!
//! Invariants:
//! - A transfer has one chunk in flight, so memory is bounded by the size of chunks.
//! - A chunk is staged once, in order.
//! - A transfer of an older term never replaces a transfer of a newer term.

use bytes::Bytes;
use raft::eraftpb::Message;

use super::{DiskJob, PeerMessage, ReplicaEffect, ReplicaId};
use crate::{
    sorted::SortedMap,
    store::{Column, Cursor},
};

/// Ticks without an answer after which a chunk is sent again. The gap doubles each time, up to [`GAP_TICKS_MAX`].
const AGAIN_TICKS: usize = 10;
const GAP_TICKS_MAX: usize = 500;
/// Ticks without an answer after which a transfer fails. The receiver may have a slow disk or a slow connection, so each
/// such failure doubles the limit, until a transfer succeeds.
const ANSWER_TICKS_MAX: usize = 3_000;
const DOUBLINGS_MAX: u32 = 5;
/// Ticks for which an unused view is kept for the next receiver.
const KEPT_TICKS: usize = 100;
/// Ticks within which a receiver should have installed a snapshot.
const INSTALL_TICKS_MAX: usize = 3_000;

/// A transfer at its sender.
struct Outgoing {
    transfer: u64,
    snapshot: u64,
    /// The Raft message of the snapshot, sent with the last chunk.
    end: Message,
    /// The number of the current chunk, from 0.
    number: u64,
    /// The chunk in flight. `None` while the disk reads it.
    chunk: Option<PeerMessage>,
    /// The last row that the disk has read.
    after: Option<Cursor>,
    is_last_chunk: bool,
    /// Ticks since the chunk was first sent.
    ticks: usize,
    /// The value of `ticks` at which the chunk is sent again.
    resend_at: usize,
}

impl Outgoing {
    /// The log index of the snapshot.
    fn index(&self) -> u64 {
        self.end.get_snapshot().get_metadata().index
    }
}

/// A transfer at its receiver.
struct Incoming {
    from: ReplicaId,
    transfer: u64,
    /// The number of the next chunk to receive.
    next_to_receive: u64,
    /// The number of the next chunk to stage.
    next_to_stage: u64,
    end: Option<Message>,
}

/// A snapshot that its receiver is installing.
struct Installation {
    /// The log index of the snapshot.
    index: u64,
    /// Ticks since the snapshot arrived.
    ticks: usize,
}

/// A view that the disk keeps.
struct Held {
    snapshot: u64,
    /// The log index of the view.
    index: u64,
    /// Ticks without a transfer.
    idle: usize,
}

/// How a transfer ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ended {
    Arrived(ReplicaId),
    Failed(ReplicaId),
}

/// All transfers of a replica.
#[derive(Default)]
pub(super) struct Transfers {
    outgoing: SortedMap<ReplicaId, Outgoing>,
    incoming: Option<Incoming>,
    installing: SortedMap<ReplicaId, Installation>,
    /// The view for new transfers.
    view: Option<Held>,
    /// Transfers that could not start, until they are reported.
    failed: Vec<Ended>,
    is_taking_view: bool,
    /// Doublings of [`ANSWER_TICKS_MAX`].
    doublings: u32,
    /// The number of the last requested view.
    last_view: u64,
    /// The number of outgoing transfers so far.
    started: u64,
    chunk_bytes_max: usize,
}

impl Transfers {
    pub(super) fn new(chunk_bytes_max: usize) -> Self {
        Self { chunk_bytes_max, ..Self::default() }
    }

    /// Requests a view.
    pub(super) fn want(&mut self, effects: &mut Vec<ReplicaEffect>) {
        if self.is_taking_view {
            return;
        }
        self.is_taking_view = true;
        self.last_view += 1;
        effects.push(ReplicaEffect::Disk(DiskJob::TakeSnapshot(self.last_view)));
    }

    /// A view was taken. The previous view is dropped once its transfers end.
    pub(super) fn taken(&mut self, snapshot: u64, index: u64, effects: &mut Vec<ReplicaEffect>) {
        self.is_taking_view = false;
        let before = self.view.replace(Held { snapshot, index, idle: 0 });
        if let Some(before) = before {
            self.drop_unused(before.snapshot, effects);
        }
    }

    fn drop_unused(&self, snapshot: u64, effects: &mut Vec<ReplicaEffect>) {
        let is_being_sent = self.outgoing.values().any(|transfer| transfer.snapshot == snapshot);
        let is_current = self.view.as_ref().is_some_and(|view| view.snapshot == snapshot);
        if !is_being_sent && !is_current {
            effects.push(ReplicaEffect::Disk(DiskJob::DropSnapshot(snapshot)));
        }
    }

    /// Starts a transfer. It fails if the view of this snapshot no longer exists.
    pub(super) fn start(&mut self, to: ReplicaId, term: u64, end: Message, effects: &mut Vec<ReplicaEffect>) {
        let index = end.get_snapshot().get_metadata().index;
        let Some(view) = self.view.as_mut().filter(|view| view.index == index) else {
            self.end_outgoing(to, effects);
            self.failed.push(Ended::Failed(to));
            return;
        };
        view.idle = 0;
        let snapshot = view.snapshot;
        self.installing.remove(&to);
        self.started += 1;
        // The term is in the upper bits, so a transfer of a newer term has a greater number.
        let transfer = (term << 24) | (self.started & 0xff_ffff);
        let sending = Outgoing {
            transfer,
            snapshot,
            end,
            number: 0,
            chunk: None,
            after: None,
            is_last_chunk: false,
            ticks: 0,
            resend_at: 0,
        };
        let before = self.outgoing.insert(to, sending);
        if let Some(before) = before
            && before.snapshot != snapshot
        {
            self.drop_unused(before.snapshot, effects);
        }
        self.read(to, effects);
    }

    /// Returns the transfers that could not start since the last call.
    pub(super) fn take_failed(&mut self) -> Vec<Ended> {
        std::mem::take(&mut self.failed)
    }

    fn read(&self, to: ReplicaId, effects: &mut Vec<ReplicaEffect>) {
        let Some(sending) = self.outgoing.get(&to) else { return };
        let transfer = sending.transfer;
        let snapshot = sending.snapshot;
        let after = sending.after.clone();
        let bytes_max = self.chunk_bytes_max;
        effects.push(ReplicaEffect::Disk(DiskJob::ReadChunk { snapshot, transfer, to, after, bytes_max }));
    }

    /// The disk has read a chunk. The chunk is dropped if another transfer to the same replica has started since.
    pub(super) fn on_chunk(
        &mut self,
        transfer: u64,
        to: ReplicaId,
        rows: Vec<(Column, Bytes, Bytes)>,
        last: bool,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        let Some(sending) = self.outgoing.get_mut(&to) else { return };
        if sending.transfer != transfer || sending.chunk.is_some() {
            return;
        }
        if let Some((column, key, _)) = rows.last() {
            sending.after = Some((*column, key.clone()));
        }
        sending.is_last_chunk = last;
        let end = if last { Some(Box::new(sending.end.clone())) } else { None };
        let message = PeerMessage::Chunk { transfer, number: sending.number, rows, end };
        sending.chunk = Some(message.clone());
        sending.ticks = 0;
        sending.resend_at = AGAIN_TICKS;
        effects.push(ReplicaEffect::Send { to, message });
    }

    /// A receiver has no chunks of this transfer.
    pub(super) fn on_unknown(
        &mut self,
        from: ReplicaId,
        transfer: u64,
        effects: &mut Vec<ReplicaEffect>,
    ) -> Option<Ended> {
        if self.outgoing.get(&from)?.transfer != transfer {
            return None;
        }
        self.end_outgoing(from, effects);
        Some(Ended::Failed(from))
    }

    /// A receiver has staged a chunk.
    pub(super) fn on_staged(
        &mut self,
        from: ReplicaId,
        transfer: u64,
        number: u64,
        effects: &mut Vec<ReplicaEffect>,
    ) -> Option<Ended> {
        let sending = self.outgoing.get_mut(&from)?;
        if sending.transfer != transfer || sending.number != number || sending.chunk.is_none() {
            return None;
        }
        if sending.is_last_chunk {
            self.doublings = 0;
            self.installing.insert(from, Installation { index: sending.index(), ticks: 0 });
            self.end_outgoing(from, effects);
            return Some(Ended::Arrived(from));
        }
        sending.chunk = None;
        sending.number += 1;
        self.read(from, effects);
        None
    }

    fn end_outgoing(&mut self, to: ReplicaId, effects: &mut Vec<ReplicaEffect>) {
        if let Some(ended) = self.outgoing.remove(&to) {
            self.drop_unused(ended.snapshot, effects);
        }
    }

    /// The last log entry that no receiver of a snapshot needs. Zero while a view is being taken, since the view's index is still unknown.
    /// `matched` is the last entry that a replica is known to have.
    pub(super) fn spare(&self, matched: impl Fn(ReplicaId) -> u64) -> Option<u64> {
        if self.is_taking_view {
            return Some(0);
        }
        let sending = self.outgoing.values().map(Outgoing::index);
        let unfinished = self.installing.iter().filter(|(to, installation)| matched(**to) < installation.index);
        let installing = unfinished.map(|(_, installation)| installation.index);
        let kept = self.view.iter().map(|view| view.index);
        sending.chain(installing).chain(kept).min()
    }

    /// Sends unanswered chunks again, fails overdue transfers, and drops an unused view. Returns whether the view was dropped.
    pub(super) fn on_tick(&mut self, ended: &mut Vec<Ended>, effects: &mut Vec<ReplicaEffect>) -> bool {
        for installation in self.installing.values_mut() {
            installation.ticks += 1;
        }
        self.installing.retain(|_, installation| installation.ticks < INSTALL_TICKS_MAX);
        let mut failed = Vec::new();
        for (to, transfer) in &mut self.outgoing {
            // The time in which the disk reads a chunk does not count.
            let Some(chunk) = &transfer.chunk else { continue };
            transfer.ticks += 1;
            if transfer.ticks >= ANSWER_TICKS_MAX << self.doublings {
                failed.push(*to);
            } else if transfer.ticks >= transfer.resend_at {
                // `ticks` has just reached `resend_at`, so this doubles `resend_at` until the gap reaches its limit.
                transfer.resend_at += transfer.ticks.min(GAP_TICKS_MAX);
                effects.push(ReplicaEffect::Send { to: *to, message: chunk.clone() });
            }
        }
        for to in failed {
            self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
            self.end_outgoing(to, effects);
            ended.push(Ended::Failed(to));
        }
        if !self.outgoing.is_empty() {
            return false;
        }
        let Some(view) = &mut self.view else { return false };
        if view.idle < KEPT_TICKS {
            view.idle += 1;
            return false;
        }
        effects.push(ReplicaEffect::Disk(DiskJob::DropSnapshot(view.snapshot)));
        self.view = None;
        true
    }

    /// Ends all outgoing transfers: this replica no longer leads.
    pub(super) fn stop_sending(&mut self, effects: &mut Vec<ReplicaEffect>) {
        self.installing.clear();
        let receivers: Vec<ReplicaId> = self.outgoing.keys().copied().collect();
        for to in receivers {
            self.end_outgoing(to, effects);
        }
    }

    /// A chunk arrived.
    pub(super) fn on_incoming(
        &mut self,
        from: ReplicaId,
        (transfer, number): (u64, u64),
        rows: Vec<(Column, Bytes, Bytes)>,
        end: Option<Message>,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        let newer = self.incoming.as_ref().is_none_or(|incoming| transfer > incoming.transfer);
        if number == 0 && newer {
            self.incoming = Some(Incoming { from, transfer, next_to_receive: 0, next_to_stage: 0, end: None });
        }
        let known = self.incoming.as_mut().filter(|incoming| incoming.from == from && incoming.transfer == transfer);
        let Some(incoming) = known else {
            if number > 0 {
                // This replica has restarted since the first chunk.
                let message = PeerMessage::UnknownTransfer(transfer);
                effects.push(ReplicaEffect::Send { to: from, message });
            }
            return;
        };
        if number == incoming.next_to_receive {
            incoming.next_to_receive += 1;
            incoming.end = end;
            effects.push(ReplicaEffect::Disk(DiskJob::Stage { transfer, number, rows }));
        } else if number < incoming.next_to_stage {
            // The acknowledgement was lost: send it again.
            effects.push(ReplicaEffect::Send { to: from, message: PeerMessage::ChunkStaged { transfer, number } });
        }
    }

    /// The disk has staged a chunk. After the last chunk, returns the Raft message of the snapshot.
    pub(super) fn staged(&mut self, transfer: u64, number: u64, effects: &mut Vec<ReplicaEffect>) -> Option<Message> {
        let incoming = self.incoming.as_mut()?;
        if incoming.transfer != transfer {
            return None;
        }
        incoming.next_to_stage = number + 1;
        effects.push(ReplicaEffect::Send { to: incoming.from, message: PeerMessage::ChunkStaged { transfer, number } });
        // The transfer itself is kept, to repeat a lost acknowledgement.
        incoming.end.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TO: ReplicaId = ReplicaId(2);

    /// A transfer that waits for its first chunk.
    fn sending() -> Transfers {
        let mut transfers = Transfers::new(100);
        transfers.taken(1, 0, &mut Vec::new());
        transfers.start(TO, 1, Message::default(), &mut Vec::new());
        transfers
    }

    fn transfer_id(transfers: &Transfers) -> u64 {
        transfers.outgoing[&TO].transfer
    }

    /// Runs up to `ticks` ticks. Returns the ticks at which a chunk is sent again, and the tick at which the transfer fails.
    fn run(transfers: &mut Transfers, ticks: usize) -> (Vec<usize>, Option<usize>) {
        let mut again = Vec::new();
        let mut ended = Vec::new();
        let mut effects = Vec::new();
        for tick in 1..=ticks {
            transfers.on_tick(&mut ended, &mut effects);
            for effect in effects.drain(..) {
                if matches!(effect, ReplicaEffect::Send { .. }) {
                    again.push(tick);
                }
            }
            if ended == [Ended::Failed(TO)] {
                return (again, Some(tick));
            }
        }
        (again, None)
    }

    #[test]
    fn a_slow_disk_or_receiver_does_not_end_a_transfer() {
        let mut transfers = sending();
        assert_eq!(run(&mut transfers, 10_000), (vec![], None), "the disk reads the chunk");
        let id = transfer_id(&transfers);
        transfers.on_chunk(id, TO, Vec::new(), false, &mut Vec::new());
        assert_eq!(run(&mut transfers, 1_000), (vec![10, 20, 40, 80, 160, 320, 640], None));
        assert_eq!(transfers.on_staged(TO, id, 0, &mut Vec::new()), None);
        transfers.on_chunk(id, TO, Vec::new(), false, &mut Vec::new());
        let (_, failed_at) = run(&mut transfers, 10_000);
        assert_eq!(failed_at, Some(ANSWER_TICKS_MAX));
        transfers.start(TO, 1, Message::default(), &mut Vec::new());
        transfers.on_chunk(transfer_id(&transfers), TO, Vec::new(), false, &mut Vec::new());
        let (_, failed_at) = run(&mut transfers, 10_000);
        assert_eq!(failed_at, Some(2 * ANSWER_TICKS_MAX));
    }

    #[test]
    fn a_receiver_that_has_restarted_gets_a_new_transfer() {
        let mut sender = sending();
        let id = transfer_id(&sender);
        let mut effects = Vec::new();
        sender.on_chunk(id, TO, Vec::new(), false, &mut Vec::new());
        let mut restarted = Transfers::new(100);
        restarted.on_incoming(ReplicaId(1), (id, 1), Vec::new(), None, &mut effects);
        let [ReplicaEffect::Send { message: PeerMessage::UnknownTransfer(transfer), .. }] = effects[..] else {
            panic!("{effects:?}")
        };
        assert_eq!(sender.on_unknown(TO, transfer, &mut Vec::new()), Some(Ended::Failed(TO)));
    }
}
