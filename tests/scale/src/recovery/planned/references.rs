//! The references in the state of the parent: the shells of its hosts and of their owner, around the production counter.
//!
//! The driver has given them to the first host, and has dropped its own. So it frees them if no host keeps them for a moment.

use actinic_actors::{
    core_worker::reference_counter::{ReferenceCounter, ReferenceEffect},
    protocol::{ActorNotice, ActorRequest, ActorStatus, NodeToWorker, ProcessId},
};
use actinic_gcs::{ObjectId, TaskId, WorkerId};

use super::{Bug, Message, PlannedMessage, World, DRIVER, FAULT_MS_MAX, PARENT};

/// The count of the handles of the driver's actor, and an object.
const HELD: [ObjectId; 2] = [ObjectId { task: TaskId(1), index: 0 }, ObjectId { task: TaskId(1), index: 1 }];
/// A host waits so long for the messages of others. No fault lasts longer.
const DELIVERY_MS: u64 = FAULT_MS_MAX + 1_000;

/// A worker that hosts the parent, or has hosted it.
pub(super) struct Holder {
    counter: ReferenceCounter,
    /// Whether it follows the status of the parent, to learn of its next host.
    is_watching: bool,
    has_moved: bool,
    /// Whether its lease has ended. It ends once it keeps nothing.
    is_idle: bool,
}

impl World {
    fn holder(&mut self, host: ProcessId) -> Option<&mut Holder> {
        self.planned.as_mut()?.holders.get_mut(&host)
    }

    /// A message for a worker. Returns false if the worker must not see it.
    pub(in crate::recovery) fn at_holder(&mut self, me: ProcessId, message: &Message) -> bool {
        if let Message::FromNode(NodeToWorker::Host(hosted)) = message
            && hosted.new.spec.id == PARENT
            && self.planned.is_some()
        {
            self.take_references(me, hosted.checkpoint.is_some().then(|| ProcessId::manager(hosted.managing_node)));
        }
        let drops_early = self.has_bug(Bug::ReferencesDroppedEarly);
        let Some(holder) = self.holder(me) else { return true };
        match message {
            Message::Closed if holder.has_moved => {
                holder.is_idle = true;
                return false;
            }
            Message::Closed | Message::Planned(PlannedMessage::Delivered) => self.drop_references(me),
            Message::FromNode(NodeToWorker::ActorNotice(_, ActorNotice::Moved(_))) if drops_early => {
                self.drop_references(me);
            }
            Message::FromNode(NodeToWorker::ActorNotice(_, ActorNotice::Moved(_))) => holder.has_moved = true,
            Message::FromNode(NodeToWorker::ActorNotice(_, ActorNotice::SaveState { .. })) => {
                holder.is_watching = true;
                self.request(me, PARENT, ActorRequest::Watch(PARENT));
            }
            Message::FromNode(NodeToWorker::NodeDied { .. }) if holder.is_watching => {
                self.request(me, PARENT, ActorRequest::Watch(PARENT));
            }
            Message::FromNode(NodeToWorker::Actor { place, .. }) => self.on_parent_status(me, place),
            _ => {}
        }
        true
    }

    fn on_parent_status(&mut self, me: ProcessId, place: &ActorStatus) {
        match *place {
            ActorStatus::Moving { managing_node, round } => {
                let owner = ProcessId { node: managing_node, worker: WorkerId(1) };
                let request = ActorRequest::Paused { actor: PARENT, round };
                self.send(me, ProcessId::manager(me.node), Message::Route { owner, actor: PARENT, request });
            }
            ActorStatus::Alive { process, .. } if process != me => {
                self.remind_process(me, DELIVERY_MS, Message::Planned(PlannedMessage::Delivered));
            }
            _ => {}
        }
    }

    /// `manager` has sent the references with a saved state. Otherwise they are arguments from the driver.
    fn take_references(&mut self, me: ProcessId, manager: Option<ProcessId>) {
        let Some(planned) = &mut self.planned else { return };
        let mut counter = ReferenceCounter::new(me);
        let mut effects = Vec::new();
        for object in HELD {
            if manager.is_none() {
                let _ = planned.owner.on_send(object, DRIVER, me);
            }
            counter.on_receive(object, DRIVER, manager.unwrap_or(DRIVER), &mut effects);
        }
        if let Some(manager) = manager {
            counter.on_sender_done(&HELD, manager, &mut effects);
        }
        planned.holders.insert(me, Holder { counter, is_watching: false, has_moved: false, is_idle: false });
        self.carry_out_references(me, effects);
    }

    fn drop_references(&mut self, me: ProcessId) {
        let Some(mut holder) = self.planned.as_mut().and_then(|planned| planned.holders.remove(&me)) else { return };
        let mut effects = Vec::new();
        for object in HELD {
            holder.counter.on_dropped(object, &mut effects);
        }
        self.carry_out_references(me, effects);
        if holder.is_idle {
            self.end_process(me);
        }
    }

    pub(in crate::recovery) fn at_reference_owner(&mut self, from: ProcessId, message: &PlannedMessage) {
        let Some(planned) = &mut self.planned else { return };
        let mut effects = Vec::new();
        match *message {
            PlannedMessage::Borrow(object) => _ = planned.owner.on_borrow(object, from),
            PlannedMessage::Release(object, count) => planned.owner.on_release(object, from, count, &mut effects),
            _ => {}
        }
        planned.owner.sanity_check();
        self.carry_out_references(DRIVER, effects);
    }

    fn carry_out_references(&mut self, me: ProcessId, effects: Vec<ReferenceEffect>) {
        for effect in effects {
            match effect {
                ReferenceEffect::Release { to, object, count } => {
                    self.send(me, to, Message::Planned(PlannedMessage::Release(object, count)));
                }
                ReferenceEffect::Borrow { owner, object } => {
                    self.send(me, owner, Message::Planned(PlannedMessage::Borrow(object)));
                }
                ReferenceEffect::Unpin(_) => self.fail("a reference of the parent was freed".to_owned()),
                ReferenceEffect::Forget(_) => {}
            }
        }
    }
}
