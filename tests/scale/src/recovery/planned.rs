//! Planned maintenance under detached actors: operators drain nodes, several at once, and start new ones.
//!
//! A detached parent runs in a detached [group](groups). It has a detached child, and [references](references) that nothing else keeps.
//! No actor has a checkpoint or a restart, so each loss shows. Meanwhile processes pause, links are slow and disks of replicas are full.
//!
//! A seed passes if each drain ends, no call fails, each answered call is in its actor's last state, the references are readable, and
//! the group has all its bundles. The replicas outlive their nodes here; [`crate::maintenance`] checks their majority.

mod groups;
mod references;

use actinic_actors::{
    core_worker::reference_counter::ReferenceCounter,
    node::{
        drainer::core::{DrainEffect, DrainerCore, Leave, Survey},
        placement_groups::PlacementGroupCore,
    },
    protocol::{placement_groups::PlacementGroupMessage, Adoption, DrainMessage, ProcessId, StoredId},
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{
    tables::{NodeRead, Reply},
    ActorId, NodeId, ObjectId,
};

pub(super) use self::groups::{GroupStep, GROUP};
use self::references::Holder;
use super::{
    control_store::Replica,
    network::Message,
    node::{read, Node, Purpose},
    node_id, number_of, Bug, Counts, Event, Fault, World, BUSY_MS, DRIVER, FAULT_MS_MAX, HEAD,
};

pub(super) const PARENT: ActorId = ActorId(2);
pub(super) const CHILD: ActorId = ActorId(3);
/// The value of an object that the parent refers to.
const STORED: StoredId = StoredId { node: HEAD, serial: 0 };
const SURVEY_MS: u64 = 100;
/// The longest time for which a node still works after the end of its drain.
const END_MS_MAX: u64 = 400;

#[derive(Debug)]
pub(super) enum PlannedMessage {
    Drain(DrainMessage),
    Adopt(StoredId),
    Group(PlacementGroupMessage),
    Borrow(ObjectId),
    Release(ObjectId, u32),
    /// To a former host: the next one has had the time to register.
    Delivered,
    End,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Drain,
    Cancel(NodeId),
    Join,
}

/// The parts of a node that only maintenance needs.
struct Parts {
    drainer: DrainerCore,
    groups: PlacementGroupCore,
    has_copy: bool,
    /// Whether the control store has yet to answer its request to leave.
    awaits_permit: bool,
    is_ending: bool,
}

pub(super) struct Planned {
    parts: SortedMap<NodeId, Parts>,
    /// Those of the nodes that have ended.
    pub(super) replicas: SortedMap<NodeId, Replica>,
    /// The drains that have neither ended nor been cancelled.
    drains: SortedSet<NodeId>,
    next_node: u64,
    owner: ReferenceCounter,
    holders: SortedMap<ProcessId, Holder>,
}

impl Parts {
    fn new(id: NodeId) -> Self {
        Self {
            drainer: DrainerCore::new(id),
            groups: PlacementGroupCore::new(id),
            has_copy: id == STORED.node,
            awaits_permit: false,
            is_ending: false,
        }
    }
}

impl Planned {
    pub(super) fn new(nodes: &[NodeId]) -> Self {
        Self {
            parts: nodes.iter().map(|id| (*id, Parts::new(*id))).collect(),
            replicas: SortedMap::new(),
            drains: SortedSet::new(),
            next_node: nodes.iter().copied().map(number_of).max().unwrap_or(0) + 1,
            owner: ReferenceCounter::new(DRIVER),
            holders: SortedMap::new(),
        }
    }
}

/// Runs a seed.
///
/// # Errors
/// The violated condition.
///
/// # Panics
/// If a core violates its own invariant.
pub(crate) fn run(seed: u64, bug: Option<Bug>) -> Result<Counts, String> {
    let mut world = World::new(seed, bug, true);
    world.create_group();
    world.make_last_calls();
    world.run("the actors start", World::have_calls_ended)?;

    let start = world.now;
    world.calls_until = start + BUSY_MS;
    for _ in 0..2 + world.rng.below(6) {
        let at = start + world.rng.below(BUSY_MS);
        world.network.at(at, Event::Operation(Operation::Drain));
    }
    for _ in 0..world.rng.below(5) {
        let fault = [Fault::PauseProcess, Fault::PauseNode, Fault::Cut, Fault::FillDisk][world.rng.below(4) as usize];
        let at = start + world.rng.below(BUSY_MS);
        world.network.at(at, Event::Fault(fault));
    }
    world.run("the faults end", |world| world.now > start + BUSY_MS + FAULT_MS_MAX)?;

    // The drains may have left no room for the group.
    world.operate(Operation::Join);
    world.run("each drain ends", |world| world.planned.as_ref().is_some_and(|planned| planned.drains.is_empty()))?;
    world.run("the group has its bundles", World::is_group_whole)?;
    world.run("the former hosts end", |world| world.hosts.len() == world.actors.len())?;
    world.make_last_calls();
    world.run("all calls end", World::have_calls_ended)?;
    world.check_histories()?;
    Ok(world.counts)
}

impl World {
    fn parts(&mut self, id: NodeId) -> Option<&mut Parts> {
        self.planned.as_mut()?.parts.get_mut(&id)
    }

    fn send_planned(&mut self, from: NodeId, to: NodeId, message: PlannedMessage) {
        self.send(ProcessId::manager(from), ProcessId::manager(to), Message::Planned(message));
    }

    pub(super) fn operate(&mut self, operation: Operation) {
        match operation {
            Operation::Drain => {
                for _ in 0..=self.rng.below(2) {
                    self.begin_drain();
                }
            }
            Operation::Cancel(node) => {
                self.send_planned(DRIVER.node, node, PlannedMessage::Drain(DrainMessage::Request(false)));
            }
            Operation::Join => self.add_node(),
        }
    }

    fn begin_drain(&mut self) {
        let Some(planned) = &self.planned else { return };
        let known = &self.nodes[&DRIVER.node].connected;
        let is_free = |node: &NodeId| *node != DRIVER.node && known.contains(node) && !planned.drains.contains(node);
        let free: Vec<NodeId> = self.nodes.keys().copied().filter(is_free).collect();
        let Some(node) = self.pick(&free) else { return };
        if let Some(planned) = &mut self.planned {
            planned.drains.insert(node);
        }
        self.send_planned(DRIVER.node, node, PlannedMessage::Drain(DrainMessage::Request(true)));
        if self.rng.one_in(5) {
            let at = self.now + self.rng.below(2_000);
            self.network.at(at, Event::Operation(Operation::Cancel(node)));
        }
    }

    fn add_node(&mut self) {
        let Some(planned) = &mut self.planned else { return };
        let id = node_id(planned.next_node);
        planned.next_node += 1;
        planned.parts.insert(id, Parts::new(id));
        let others: Vec<NodeId> = self.nodes.keys().copied().collect();
        let mut node = Node::new(id, &[&others[..], &[id]].concat(), 0);
        node.ask(read(NodeRead::Get(id)), Purpose::Registered);
        self.nodes.insert(id, node);
    }

    fn on_registered(&mut self, id: NodeId) {
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            self.send(ProcessId::manager(id), ProcessId::manager(other), Message::Connected(id));
        }
    }

    /// The drain has reported success.
    fn end_node(&mut self, id: NodeId) {
        let Some(planned) = &mut self.planned else { return };
        planned.parts.remove(&id);
        planned.drains.remove(&id);
        if let Some(replica) = self.nodes.get_mut(&id).and_then(|node| node.replica.take()) {
            planned.replicas.insert(id, replica);
        }
        if !planned.parts.values().any(|parts| parts.has_copy) {
            self.fail("a drain has ended with the last copy of an object".to_owned());
        }
        self.counts.drains += 1;
        self.lose_node(id);
        let at = self.now + self.rng.below(2_000);
        self.network.at(at, Event::Operation(Operation::Join));
    }

    /// The parts of a node get each message before its other cores.
    pub(super) fn at_planned_node(&mut self, id: NodeId, from: ProcessId, message: &Message) {
        match message {
            Message::Tick if self.now.is_multiple_of(SURVEY_MS) => self.begin_survey(id),
            Message::Connected(other) => self.change_groups(id, |groups, effects| groups.on_node(*other, effects)),
            Message::SessionEnded(lost) => {
                let now = self.millis();
                self.change_groups(id, |groups, effects| groups.on_node_died(now, *lost, effects));
            }
            Message::Planned(PlannedMessage::Drain(message)) => {
                self.change_drainer(id, |drainer, effects| drainer.on_message(from.node, message.clone(), effects));
            }
            Message::Planned(PlannedMessage::Adopt(stored)) => {
                if let Some(parts) = self.parts(id) {
                    parts.has_copy = true;
                }
                let reply = DrainMessage::Adopted(*stored, Adoption::Done);
                self.send_planned(id, from.node, PlannedMessage::Drain(reply));
            }
            Message::Planned(PlannedMessage::Group(message)) => self.on_group_message(id, from.node, message.clone()),
            Message::Planned(PlannedMessage::End) => self.end_node(id),
            _ => {}
        }
        self.place_groups(id);
    }

    fn begin_survey(&mut self, id: NodeId) {
        let Some(parts) = self.parts(id).filter(|parts| parts.drainer.is_draining() && !parts.awaits_permit) else {
            return;
        };
        if !parts.drainer.is_ready() {
            return self.survey(id, Leave::NotRequested);
        }
        parts.awaits_permit = true;
        if let Some(node) = self.nodes.get_mut(&id) {
            node.ask(read(NodeRead::Get(id)), Purpose::Permit);
        }
    }

    pub(super) fn on_planned_reply(&mut self, id: NodeId, purpose: Purpose, reply: Reply) {
        match purpose {
            Purpose::Group(step) => self.on_group_reply(id, step, reply),
            Purpose::Registered => self.on_registered(id),
            _ => self.survey(id, Leave::Permitted),
        }
    }

    fn survey(&mut self, id: NodeId, leave: Leave) {
        let now = self.millis();
        let Some(parts) = self.planned.as_mut().and_then(|planned| planned.parts.get_mut(&id)) else { return };
        let Some(node) = self.nodes.get_mut(&id) else { return };
        parts.awaits_permit = false;
        if !parts.drainer.is_draining() {
            return;
        }
        let survey = Survey {
            leases: node.local.vacate(now, &mut node.effects.local),
            workers: self.hosts.keys().filter(|host| host.node == id).count(),
            objects: Vec::from_iter(parts.has_copy.then_some((STORED, DRIVER, 1))),
            actors: node.manager.unsettled(),
            nodes: node.connected.iter().copied().filter(|other| *other != id).collect(),
            leave,
            ..Survey::default()
        };
        self.change_drainer(id, |drainer, effects| drainer.on_survey(&survey, effects));
    }

    fn change_drainer(&mut self, id: NodeId, event: impl FnOnce(&mut DrainerCore, &mut Vec<DrainEffect>)) {
        let mut effects = Vec::new();
        if let Some(parts) = self.parts(id) {
            event(&mut parts.drainer, &mut effects);
        }
        for effect in effects {
            self.carry_out_drain(id, effect);
        }
    }

    fn carry_out_drain(&mut self, id: NodeId, effect: DrainEffect) {
        let moves_while_leaving = self.has_bug(Bug::MovesWhileLeaving);
        let Some(planned) = &mut self.planned else { return };
        let Some(parts) = planned.parts.get_mut(&id) else { return };
        let Some(node) = self.nodes.get_mut(&id) else { return };
        match effect {
            DrainEffect::Avoid(drained, is_draining) => {
                if drained == id && !is_draining && !parts.is_ending {
                    planned.drains.remove(&id);
                }
                node.on_draining(drained, is_draining);
                self.change_groups(id, |groups, effects| groups.on_draining(drained, is_draining, effects));
            }
            DrainEffect::Announce(is_draining) => {
                for other in node.connected.clone().into_iter().filter(|other| *other != id) {
                    self.send_planned(id, other, PlannedMessage::Drain(DrainMessage::IsDraining(is_draining)));
                }
            }
            DrainEffect::Adopt(to, (stored, ..)) => self.send_planned(id, to, PlannedMessage::Adopt(stored)),
            DrainEffect::Send(to, message) => self.send_planned(id, to, PlannedMessage::Drain(message)),
            DrainEffect::Leaving(is_leaving) => node.manager.on_leaving(is_leaving && !moves_while_leaving),
            DrainEffect::End if !parts.is_ending => {
                parts.is_ending = true;
                let after_ms = self.rng.below(END_MS_MAX);
                self.remind(id, after_ms, Message::Planned(PlannedMessage::End));
            }
            DrainEffect::End | DrainEffect::Report(_) | DrainEffect::Confirm(_) => {}
        }
    }
}
