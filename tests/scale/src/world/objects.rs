//! Large objects: a node's object manager, and the store client of a process.
//!
//! Replaces `node/object_manager.rs`, `node/object_manager/transfer.rs` and `core_worker/objects/store_client.rs`, and
//! simulates the links for chunks. Objects exist when a driver starts, sealed on their nodes and referenced by their
//! owner. Their creation and a full store are not simulated.
//!
//! A link transfers one chunk at a time with its bandwidth, out of one node and into another.

use actinic_actors::{
    core_worker::objects::directory::core::DirectoryEffect,
    node::{
        local_scheduler::LocalSchedulerEvent,
        object_manager::{
            local_objects::core::{LocalObjectsEffect, MappingSource, Reader},
            pull::{
                bandwidth::TransferSample,
                core::{Chunk, PullEffect},
            },
        },
        ObjectEvent,
    },
    protocol::{
        objects::{ObjectMessage, ObjectRequest, ObjectUpdate, PinError, SegmentLocation, SharedMapping},
        Locator, NodeToNode, NodeToWorker, ProcessId, StoredId, WorkerToNode,
    },
};
use actinic_gcs::{NodeId, ObjectId, TaskId};

use super::{
    dispatch::encoded,
    events::{Channel, Event, Up},
    node::MAIN,
    World,
};
use crate::{meter::Core, plan::SimInput};

/// The arbiter of a node's object manager.
const OBJECTS: u8 = 3;

/// A message to an object manager.
#[derive(Debug)]
pub(crate) enum ObjectManagerMessage {
    /// A message that the production shell receives, too.
    Event(ObjectEvent),
    /// Memory was reserved for the pull with this number.
    Room(StoredId, u64),
    /// The pause of a pull has ended.
    Paused(StoredId, u64),
    /// A chunk has arrived.
    Chunk(Chunk, NodeId),
}

impl World {
    // --- setup -----------------------------------------------------------------------------------------------------

    /// Places an object of a driver on a node.
    pub(super) fn place_object(&mut self, driver: u32, node: u32, bytes: u64) -> SimInput {
        let owner = self.procs[driver as usize].id;
        let table = &mut self.nodes[node as usize].table;
        let mut effects = Vec::new();
        let stored = table.on_reserved(owner, bytes);
        let stored = stored.unwrap_or(StoredId { node: owner.node, serial: 0 });
        table.on_seal(stored, owner, &mut effects);
        self.procs[driver as usize].directory.on_owned(stored);
        SimInput { stored, owner, bytes, known: Default::default() }
    }

    /// The size of a locator in a task.
    pub(super) fn locator_bytes(input: &SimInput) -> u64 {
        let object = ObjectId::of_return(TaskId::driver(actinic_gcs::JobId(1)), 0);
        let SimInput { stored, owner, bytes, .. } = *input;
        let placement = actinic_actors::store::Placement { meta_bytes: 64, buffers: vec![(64, bytes)] };
        encoded(&Locator { stored, object, owner, bytes, placement, given: false })
    }

    // --- the process -----------------------------------------------------------------------------------------------

    pub(super) fn request_object(&mut self, process: u32, ask: ObjectRequest) {
        self.send_up(process, Up::Frame(WorkerToNode::Object(ask)));
    }

    /// Like the store client's handler for messages of the object manager.
    pub(super) fn on_object_update(&mut self, process: u32, news: ObjectUpdate) {
        let directory = &mut self.procs[process as usize].directory;
        let mut effects = Vec::new();
        self.meter.timed(Core::Objects, || match news {
            ObjectUpdate::Locate { stored, to, failed, near } => {
                directory.on_locate(stored, to, failed, near, &mut effects);
            }
            ObjectUpdate::Copied { stored, at } => directory.on_copied(stored, at, &mut effects),
            ObjectUpdate::Dropped { stored, at } => directory.on_dropped(stored, at, &mut effects),
            ObjectUpdate::Pinned { .. }
            | ObjectUpdate::Reserved { .. }
            | ObjectUpdate::Checked { .. }
            | ObjectUpdate::Unmap => {}
        });
        if self.settings.check {
            directory.sanity_check();
        }
        for effect in effects {
            let (node, frame) = match effect {
                DirectoryEffect::Source { stored, to, from } => (to, ObjectMessage::Source { stored, from }),
                DirectoryEffect::Free { stored, at } => (at, ObjectMessage::Free(stored)),
            };
            self.request_object(process, ObjectRequest::ForNode { node, frame });
        }
    }

    // --- the object manager ----------------------------------------------------------------------------------------

    pub(super) fn send_to_object_manager(&mut self, at: u32, request: ObjectManagerMessage) {
        self.mail(at, MAIN, OBJECTS, self.now, Event::Objects(at, request));
    }

    pub(super) fn on_objects(&mut self, at: u32, request: ObjectManagerMessage) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        if !node.alive {
            return;
        }
        let table = &mut node.table;
        let pulls = &mut node.pulls;
        let mut effects = Vec::new();
        let mut pulling = Vec::new();
        let mut for_node = None;
        let came = match &request {
            ObjectManagerMessage::Chunk(chunk, _) => node.intake.on_answered(self.now / 1_000, chunk.bytes),
            _ => None,
        };
        self.meter.timed(Core::Objects, || match request {
            ObjectManagerMessage::Paused(stored, pull) => pulls.on_paused(stored, pull, &mut pulling),
            ObjectManagerMessage::Room(stored, pull) => pulls.on_room(stored, pull, Ok(()), &mut pulling),
            ObjectManagerMessage::Chunk(chunk, from) => pulls.on_chunk(chunk, from, true, &mut pulling),
            ObjectManagerMessage::Event(ObjectEvent::Ask(process, ask)) => match ask {
                ObjectRequest::Pin { request, stored, owner, bytes, .. } => {
                    table.on_pin(stored, process, request, (owner, bytes), &mut effects);
                }
                ObjectRequest::Unpin(stored) => table.on_unpin(stored, process, &mut effects),
                ObjectRequest::ForNode { node, frame } => for_node = Some((node, frame)),
                _ => {}
            },
            ObjectManagerMessage::Event(ObjectEvent::Frame(_, frame)) => match frame {
                ObjectMessage::Adopt { .. } => {}
                ObjectMessage::Source { stored, from } => pulls.on_source(stored, from, &mut pulling),
                ObjectMessage::Free(stored) => table.on_free(stored, &mut effects),
                ObjectMessage::Release { stored, by } => table.on_release(stored, by, &mut effects),
                ObjectMessage::Claim { stored, by } => table.on_claim(stored, by, &mut effects),
                ObjectMessage::Borrow { stored, loan } => table.on_borrow(stored, loan, &mut effects),
                ObjectMessage::Return { stored, loan } => table.on_return(stored, loan, &mut effects),
                ObjectMessage::Lent { stored, from, number, place } => {
                    pulls.on_lent(stored, MappingSource { node: from, number }, place.is_ok(), &mut pulling);
                }
            },
            ObjectManagerMessage::Event(ObjectEvent::ProcessDied(process)) => {
                table.on_process_died(now, process, &mut effects)
            }
            ObjectManagerMessage::Event(ObjectEvent::NodeDied(node)) => table.on_node_died(now, node, &mut effects),
            ObjectManagerMessage::Event(ObjectEvent::Neighbour(node)) => pulls.on_neighbour(node),
        });
        if self.settings.check {
            self.nodes[at as usize].pulls.sanity_check();
        }
        match for_node {
            Some((node, frame)) if node == self.nodes[at as usize].id => {
                self.send_to_object_manager(at, ObjectManagerMessage::Event(ObjectEvent::Frame(node, frame)));
            }
            Some((node, frame)) => self.to_node(at, node, NodeToNode::Object(frame)),
            None => {}
        }
        if let Some(TransferSample { bytes, took_us }) = came {
            self.send_to_local(at, OBJECTS, LocalSchedulerEvent::Transfer(bytes, took_us));
        }
        self.table_effects(at, effects);
        self.pull_effects(at, pulling);
    }

    fn table_effects(&mut self, at: u32, effects: Vec<LocalObjectsEffect>) {
        for effect in effects {
            match effect {
                LocalObjectsEffect::Pin { stored, reader, request } => {
                    let place =
                        Ok(SegmentLocation { segment: String::new(), offset: 0, file: None, mapping_lock: None });
                    self.answer_reader(at, stored, reader, request, place);
                }
                LocalObjectsEffect::Keep(_) => {}
                LocalObjectsEffect::Refuse { stored, reader, request, why } => {
                    self.answer_reader(at, stored, reader, request, Err(why));
                }
                LocalObjectsEffect::Return(stored, from) => self.return_loan(at, stored, from),
                LocalObjectsEffect::Pull { stored, owner, bytes } => {
                    let pulls = &mut self.nodes[at as usize].pulls;
                    let mut pulling = Vec::new();
                    self.meter.timed(Core::Objects, || pulls.on_wanted(stored, owner, bytes, &mut pulling));
                    self.pull_effects(at, pulling);
                }
                LocalObjectsEffect::CancelPull(stored) => {
                    let pulls = &mut self.nodes[at as usize].pulls;
                    let mut pulling = Vec::new();
                    pulls.on_unwanted(stored, &mut pulling);
                    self.pull_effects(at, pulling);
                }
                LocalObjectsEffect::Dropped { stored, owner } => self.dropped(at, stored, owner),
                // Memory itself is not simulated.
                LocalObjectsEffect::Seal(_)
                | LocalObjectsEffect::DropRoom(_)
                | LocalObjectsEffect::Unpin(..)
                | LocalObjectsEffect::Free(_) => {}
                LocalObjectsEffect::Lost(_) => {}
            }
        }
    }

    fn answer_reader(
        &mut self,
        at: u32,
        stored: StoredId,
        reader: Reader,
        request: u64,
        place: Result<SegmentLocation, String>,
    ) {
        match reader {
            Reader::Process(process) => {
                let place = place.map_err(PinError::Other);
                self.to_process(at, process, NodeToWorker::Object(ObjectUpdate::Pinned { request, place }));
            }
            Reader::Loan(SharedMapping { to, number }) => {
                let from = self.nodes[at as usize].id;
                self.to_node(at, to, NodeToNode::Object(ObjectMessage::Lent { stored, from, number, place }));
            }
        }
    }

    fn return_loan(&mut self, at: u32, stored: StoredId, from: MappingSource) {
        let loan = SharedMapping { to: self.nodes[at as usize].id, number: from.number };
        self.to_node(at, from.node, NodeToNode::Object(ObjectMessage::Return { stored, loan }));
    }

    fn dropped(&mut self, at: u32, stored: StoredId, owner: ProcessId) {
        let me = self.nodes[at as usize].id;
        self.to_process(at, owner, NodeToWorker::Object(ObjectUpdate::Dropped { stored, at: me }));
    }

    fn pull_effects(&mut self, at: u32, effects: Vec<PullEffect>) {
        let me = self.nodes[at as usize].id;
        for effect in effects {
            match effect {
                PullEffect::Locate { stored, owner, failed, near } => {
                    self.to_process(
                        at,
                        owner,
                        NodeToWorker::Object(ObjectUpdate::Locate { stored, to: me, failed, near }),
                    );
                }
                PullEffect::Pause { stored, pull, pause_ms } => {
                    let then = self.now + pause_ms * 1_000_000;
                    let request = ObjectManagerMessage::Paused(stored, pull);
                    self.mail(at, MAIN, OBJECTS, then, Event::Objects(at, request));
                }
                PullEffect::Borrow(stored, from) => {
                    let loan = SharedMapping { to: me, number: from.number };
                    self.to_node(at, from.node, NodeToNode::Object(ObjectMessage::Borrow { stored, loan }));
                }
                PullEffect::Borrowed(stored, from) => {
                    let table = &mut self.nodes[at as usize].table;
                    let mut effects = Vec::new();
                    table.on_lent(stored, from, &mut effects);
                    self.table_effects(at, effects);
                }
                PullEffect::Return(stored, from) => self.return_loan(at, stored, from),
                PullEffect::GiveBack(_) => {}
                PullEffect::Reserve { stored, pull, .. } => {
                    self.send_to_object_manager(at, ObjectManagerMessage::Room(stored, pull))
                }
                PullEffect::Fetch(chunk, source) => self.fetch_chunk(at, chunk, source),
                PullEffect::Complete(stored, owner) => {
                    self.to_process(at, owner, NodeToWorker::Object(ObjectUpdate::Copied { stored, at: me }));
                    let table = &mut self.nodes[at as usize].table;
                    let mut effects = Vec::new();
                    table.on_pulled(stored, true, &mut effects);
                    self.table_effects(at, effects);
                }
                PullEffect::Failed(stored, why) => {
                    let table = &mut self.nodes[at as usize].table;
                    let mut effects = Vec::new();
                    table.on_pull_failed(stored, &why, &mut effects);
                    self.table_effects(at, effects);
                }
                PullEffect::GaveUp(stored, owner) => self.dropped(at, stored, owner),
            }
        }
    }

    /// Requests a chunk from a node. It is transferred once both links are free.
    fn fetch_chunk(&mut self, at: u32, chunk: Chunk, source: NodeId) {
        let from = self.index(source);
        self.nodes[at as usize].intake.on_asked(self.now / 1_000);
        let asked = self.now + self.model.tcp_ns;
        let takes = self.model.wire_ns(chunk.bytes);
        let out = &mut self.nodes[from as usize].bulk_out_free;
        let begins = asked.max(*out);
        *out = begins + takes;
        let into = &mut self.nodes[at as usize].bulk_in_free;
        let comes = begins.max(*into) + takes;
        *into = comes;
        self.meter.sent("chunk", 1, chunk.bytes);
        let more = self.model.tcp_ns;
        self.post(Channel::Bulk(from, at), comes, more, Event::Objects(at, ObjectManagerMessage::Chunk(chunk, source)));
    }
}
