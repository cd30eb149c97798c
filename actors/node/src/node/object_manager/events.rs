//! Messages to the object manager, and their handlers.

use actinic_actors_base::{error::sentence, ticks::Ticking};
use actinic_actors_wire::{
    net::stream::Stream,
    protocol::{
        objects::{ObjectFigures, ObjectMessage, ObjectRequest, ObjectUpdate, PinError},
        NodeToWorker, ProcessId, StoredId,
    },
};
use actinic_gcs::NodeId;
use actix::prelude::*;

use super::{ObjectManager, Reservation, SharedView, StoreError};
use crate::node::{
    local_scheduler::LocalSchedulerEvent,
    object_manager::{
        local_objects::core::Reader,
        pull::{bandwidth::TransferSample, core::Chunk},
    },
};

/// Events for the object manager.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub enum ObjectEvent {
    /// A request of a process of this node.
    Ask(ProcessId, ObjectRequest),
    /// A message from another node.
    Frame(NodeId, ObjectMessage),
    /// A process of any node has ended, and all its messages were handled.
    ProcessDied(ProcessId),
    /// A node on the same machine connected.
    Neighbour(NodeId),
    /// A node disconnected.
    NodeDied(NodeId),
}

/// Another node opened a connection to fetch objects.
#[derive(Message)]
#[rtype(result = "()")]
pub struct BulkCaller(pub Stream);

/// Requests statistics of the store.
#[derive(Message)]
#[rtype(result = "ObjectFigures")]
pub struct Figures;

/// Requests [`LocalObjectsCore::last_copies`](super::LocalObjectsCore::last_copies).
#[derive(Message)]
#[rtype(result = "Vec<(StoredId, ProcessId, u64)>")]
pub struct LastCopies;

/// The requester of a reservation.
#[derive(Clone, Copy, Debug)]
pub(super) enum For {
    /// A process, with its number for the request.
    Process(ProcessId, u64),
    /// A pull, by its number.
    Pull(StoredId, u64),
}

/// Counts the reservations that wait for free memory. Each one occupies a thread of the pool that also restores objects.
#[derive(Debug, Default)]
pub(super) struct WaitingReservations {
    processes: usize,
    pulls: usize,
}

/// Maximum number of waiting reservations of all processes and pulls.
const RESERVING_MAX: usize = 4_096;
/// Maximum number of waiting reservations of pulls. The pool has 512 threads, and a pull can wait for a long time.
const PULLS_RESERVING_MAX: usize = 128;

impl WaitingReservations {
    /// Counts a reservation, unless too many wait.
    ///
    /// # Errors
    /// [`NoRoom::Busy`].
    pub(super) fn begin(&mut self, requester: For) -> Result<(), NoRoom> {
        if self.processes + self.pulls >= RESERVING_MAX {
            let why = "others already wait for space in the object store; submit less at a time";
            return Err(NoRoom::Busy(format!("{RESERVING_MAX} {why}")));
        }
        match requester {
            For::Process(..) => self.processes += 1,
            For::Pull(..) if self.pulls >= PULLS_RESERVING_MAX => {
                return Err(NoRoom::Busy(format!("{PULLS_RESERVING_MAX} transfers already wait for space")));
            }
            For::Pull(..) => self.pulls += 1,
        }
        Ok(())
    }

    /// Stops counting a reservation, because it no longer waits.
    pub(super) fn end(&mut self, requester: For) {
        let count = match requester {
            For::Process(..) => &mut self.processes,
            For::Pull(..) => &mut self.pulls,
        };
        *count = count.saturating_sub(1);
    }
}

/// The result of a reservation.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct RoomFound {
    pub(super) requester: For,
    pub(super) room: Result<Reservation, NoRoom>,
}

/// The reason why a reservation failed.
pub(super) enum NoRoom {
    /// Too many requests wait; try again soon.
    Busy(String),
    /// Everything in the store has been in use for too long.
    Full(String),
    /// The reservation can never succeed.
    Never(String),
}

impl NoRoom {
    pub(super) fn of(error: &StoreError) -> Self {
        match error {
            StoreError::Full { spill: None, .. } => Self::Full(sentence(error)),
            error => Self::Never(sentence(error)),
        }
    }

    pub(super) fn why(self) -> String {
        match self {
            Self::Busy(why) | Self::Full(why) | Self::Never(why) => why,
        }
    }
}

/// The result of bringing an object into memory for a reader.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ViewFound {
    pub(super) stored: StoredId,
    pub(super) reader: Reader,
    pub(super) request: u64,
    pub(super) view: Result<SharedView, PinError>,
}

/// A read has found the file of a spilled object missing or damaged. If a reader has requested the read, the second field is its failed
/// result. The reader gets that result after the loss is handled, and then asks again.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FileLost(pub(super) StoredId, pub(super) Option<ViewFound>);

impl Handler<FileLost> for ObjectManager {
    type Result = ();

    fn handle(&mut self, FileLost(stored, read): FileLost, ctx: &mut Context<Self>) {
        let mut effects = Vec::new();
        self.table.on_file_lost(stored, &mut effects);
        self.carry_out(effects, ctx);
        if let Some(read) = read {
            self.viewed(read, ctx);
        }
        let mut effects = Vec::new();
        self.table.forget_lost(stored, &mut effects);
        self.carry_out(effects, ctx);
    }
}

/// The result of fetching a chunk.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ChunkDone {
    pub(super) chunk: Chunk,
    pub(super) from: NodeId,
    pub(super) came: bool,
}

impl Handler<ObjectEvent> for ObjectManager {
    type Result = ();

    fn handle(&mut self, event: ObjectEvent, ctx: &mut Context<Self>) {
        let now = self.now();
        let mut effects = Vec::new();
        match event {
            ObjectEvent::Ask(process, ask) => {
                self.on_request(process, ask, ctx);
                return;
            }
            ObjectEvent::Frame(from, frame) => {
                self.on_message(Some(from), frame, ctx);
                return;
            }
            ObjectEvent::ProcessDied(process) => {
                let still_maps = self.loans.process_locks.on_disconnected(process);
                if still_maps {
                    self.table.on_process_left(now, process, &mut effects);
                } else {
                    self.table.on_process_died(now, process, &mut effects);
                }
                let mut released = Vec::new();
                self.gathers.on_process_died(now, process, &mut released);
                self.carry_out(effects, ctx);
                self.pin_released(released, ctx);
            }
            ObjectEvent::Neighbour(node) => self.pulls.on_neighbour(node),
            ObjectEvent::NodeDied(node) => {
                self.connections.on_node_died(node);
                self.borrower_died(node);
                let mut pulling = Vec::new();
                self.pulls.on_node_died(node, &mut pulling);
                self.carry_out(pulling, ctx);
                self.table.on_node_died(now, node, &mut effects);
                self.carry_out(effects, ctx);
                // `Unmap` must follow all messages about objects in the lost node's memory.
                self.shared.router.to_all_processes(&NodeToWorker::Object(ObjectUpdate::Unmap));
            }
        }
        self.hasten_ticks(ctx);
    }
}

impl Handler<BulkCaller> for ObjectManager {
    type Result = ();

    fn handle(&mut self, BulkCaller(stream): BulkCaller, _: &mut Context<Self>) {
        self.connections.serve(stream, &self.served);
    }
}

impl Handler<Figures> for ObjectManager {
    type Result = MessageResult<Figures>;

    fn handle(&mut self, _: Figures, _: &mut Context<Self>) -> MessageResult<Figures> {
        MessageResult(self.figures())
    }
}

impl Handler<LastCopies> for ObjectManager {
    type Result = MessageResult<LastCopies>;

    fn handle(&mut self, _: LastCopies, _: &mut Context<Self>) -> MessageResult<LastCopies> {
        MessageResult(self.table.last_copies())
    }
}

impl Handler<RoomFound> for ObjectManager {
    type Result = ();

    fn handle(&mut self, found: RoomFound, ctx: &mut Context<Self>) {
        self.reserving.end(found.requester);
        self.found(found, ctx);
    }
}

impl Handler<ViewFound> for ObjectManager {
    type Result = ();

    fn handle(&mut self, found: ViewFound, ctx: &mut Context<Self>) {
        self.viewed(found, ctx);
    }
}

impl Handler<ChunkDone> for ObjectManager {
    type Result = ();

    fn handle(&mut self, ChunkDone { chunk, from, came }: ChunkDone, ctx: &mut Context<Self>) {
        let bytes = if came { chunk.bytes } else { 0 };
        if let Some(TransferSample { bytes, took_us }) = self.intake.on_answered(self.shared.now_us(), bytes) {
            self.shared.local(LocalSchedulerEvent::Transfer(bytes, took_us));
        }
        let mut pulling = Vec::new();
        self.pulls.on_chunk(chunk, from, came, &mut pulling);
        self.carry_out(pulling, ctx);
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::WorkerId;

    use super::*;

    #[test]
    fn waiting_pulls_leave_threads_to_processes() {
        let node = NodeId(1);
        let pull = For::Pull(StoredId { node, serial: 1 }, 1);
        let process = For::Process(ProcessId { node, worker: WorkerId(1) }, 1);
        let mut waiting = WaitingReservations::default();
        let admit_until_busy = |waiting: &mut WaitingReservations, requester: For, attempts: usize| {
            let mut admitted = 0;
            while admitted < attempts && waiting.begin(requester).is_ok() {
                admitted += 1;
            }
            admitted
        };
        let pulls = admit_until_busy(&mut waiting, pull, 1_000);
        assert_eq!(pulls, PULLS_RESERVING_MAX);
        assert!(waiting.begin(process).is_ok());
        waiting.end(pull);
        assert!(waiting.begin(pull).is_ok());
        assert!(matches!(waiting.begin(pull), Err(NoRoom::Busy(_))));
        let processes = admit_until_busy(&mut waiting, process, 10_000);
        // One more process was admitted above, by a single call of `begin`.
        assert_eq!(processes + pulls + 1, RESERVING_MAX);
    }
}
