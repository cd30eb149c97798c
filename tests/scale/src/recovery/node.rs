//! A node: the shells of its schedulers, its actor manager and its takeover.

use std::collections::VecDeque;

use actinic_actors::{
    node::{
        actor_manager::core::{ActorManagerCore, ActorManagerEffect, LoadedActor, Root},
        global_scheduler::core::{GlobalSchedulerCore, GlobalSchedulerEffect},
        local_scheduler::core::{LocalSchedulerCore, LocalSchedulerEffect},
        router::core::UnconfirmedLosses,
        takeover::core::{ListedActor, TakeoverCore, TakeoverEffect},
    },
    placement::NodeResources,
    protocol::{ActorNotice, ActorRequest, ActorStatus, LeaseEnd, LeaseId, NodeToWorker, ProcessId, StoredId},
    sorted::{SortedMap, SortedSet},
    supervision::Exit,
};
use actinic_gcs::{
    resources::CPU,
    shard::Request,
    spec::{ActorState, NodeDeath, NodeSpec},
    tables::{
        ActorRead, ActorWrite, IfExists, NodeRead, NodeWrite, PageRequest, Read, RecordChange, Reply, TableError,
    },
    ActorId, Millis, NodeId, ResourceSet, WorkerId,
};
use bytes::Bytes;

use super::{
    caller::code_of,
    control_store::{replica_of, Client, Replica},
    host::Host,
    network::Message,
    planned::GroupStep,
    Bug, Event, World, FAULT_MS_MAX, HEAD,
};

const CPUS: f64 = 4.0;
/// The interval at which a node reads the list of nodes.
const LIST_MS: u64 = 500;
pub(super) const LOST: &str = "it was lost";

/// What follows a reply of the control store.
pub(super) enum Purpose {
    Nothing,
    /// The remaining writes of a save.
    Save(ActorId, VecDeque<RecordChange>),
    Nodes,
    TakeOver(ActorId),
    /// The reads after a takeover, each with the earlier results.
    Root(ActorId),
    Parts(ActorId, Option<Bytes>),
    TakenOver(ActorId, Option<Bytes>, SortedMap<u64, Bytes>),
    List,
    Row(ActorId),
    EndPass,
    Registered,
    Permit,
    Group(GroupStep),
}

/// Effects that are not carried out yet.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) local: Vec<LocalSchedulerEffect>,
    manager: Vec<ActorManagerEffect>,
    takeover: Vec<TakeoverEffect>,
}

pub(super) struct Node {
    id: NodeId,
    pub(super) local: LocalSchedulerCore,
    pub(super) global: GlobalSchedulerCore,
    pub(super) manager: ActorManagerCore,
    takeover: TakeoverCore,
    pub(super) replica: Option<Replica>,
    pub(super) client: Client,
    /// The nodes with a session, including this one.
    pub(super) connected: SortedSet<NodeId>,
    pub(super) losses: UnconfirmedLosses,
    /// The living nodes, as last read.
    pub(super) alive: Vec<NodeId>,
    workers: SortedMap<LeaseId, ProcessId>,
    pub(super) objects: SortedMap<StoredId, u64>,
    /// Numbers workers, objects and load reports.
    pub(super) next: u32,
    pub(super) effects: Effects,
}

fn spec_of(id: NodeId) -> NodeSpec {
    NodeSpec {
        id,
        address: id.0.to_string(),
        hostname: id.0.to_string(),
        head: id == HEAD,
        resources: ResourceSet::new().with(CPU, CPUS),
        labels: Default::default(),
        object_store_bytes: 0,
        shared_memory: None,
    }
}

pub(super) fn read(read: impl Into<Read>) -> Request {
    Request::Read(read.into())
}

impl Node {
    pub(super) fn new(id: NodeId, all: &[NodeId], seed: u64) -> Self {
        let mut node = Self {
            id,
            local: LocalSchedulerCore::new(id, NodeResources::new(spec_of(id).resources)),
            global: GlobalSchedulerCore::new(),
            manager: ActorManagerCore::new(id),
            takeover: TakeoverCore::new(id),
            replica: replica_of(id)
                .map(|replica| Replica::new(replica, crate::rng::Rng::new(seed << 8 | replica.0).number())),
            client: Client::default(),
            connected: SortedSet::from([id]),
            losses: UnconfirmedLosses::default(),
            alive: all.to_vec(),
            workers: SortedMap::new(),
            objects: SortedMap::new(),
            next: 0,
            effects: Effects::default(),
        };
        node.global.on_node(spec_of(id));
        for other in all.iter().filter(|other| **other != id) {
            node.on_connected(*other);
        }
        // Each node registers all, so that the first list is complete.
        for other in all {
            node.ask(NodeWrite::Register { node: Box::new(spec_of(*other)), lease_ms: 1_000_000 }, Purpose::Nothing);
        }
        node
    }

    pub(super) fn has_replica(&self) -> bool {
        self.replica.is_some()
    }

    pub(super) fn fill_disk(&mut self, until: u64) {
        if let Some(replica) = &mut self.replica {
            replica.full_until = until;
        }
    }

    pub(super) fn on_draining(&mut self, node: NodeId, is_draining: bool) {
        self.local.on_draining(node, is_draining);
        self.manager.on_draining(node, is_draining);
    }

    fn on_connected(&mut self, other: NodeId) {
        self.connected.insert(other);
        self.local.on_peer(other, spec_of(other).resources);
        self.global.on_node(spec_of(other));
        self.manager.on_node(other);
    }

    pub(super) fn ask(&mut self, request: impl Into<Request>, purpose: Purpose) {
        self.client.queue.push_back((request.into(), purpose));
    }

    /// The next read of a takeover comes before the other requests of its pass.
    pub(super) fn ask_next(&mut self, request: impl Into<Request>, purpose: Purpose) {
        self.client.queue.push_front((request.into(), purpose));
    }

    pub(super) fn leftovers(&self) -> Vec<String> {
        let load = self.local.load(Millis(0), 0, 0);
        let id = self.id.short();
        let mut left: Vec<String> = self.local.held().into_iter().chain(self.local.waiting()).collect();
        left.extend((load.free.of(CPU).units() != CPUS).then(|| "CPUs are in use".to_owned()));
        left.extend((!self.manager.is_empty()).then(|| format!("{} actors", self.manager.len())));
        left.extend((!self.objects.is_empty()).then(|| format!("{} objects", self.objects.len())));
        left.into_iter().map(|left| format!("node {id}: {left}")).collect()
    }
}

impl World {
    // --- faults ----------------------------------------------------------------------------------------------------

    pub(super) fn end_process(&mut self, process: ProcessId) {
        let caller = self.callers.remove(&process);
        if self.hosts.remove(&process).is_some() || caller.is_some() {
            self.lost_callers.extend(caller);
            self.send(process, ProcessId::manager(process.node), Message::Closed);
        }
    }

    pub(super) fn lose_node(&mut self, lost: NodeId) {
        self.nodes.remove(&lost);
        let processes = self.hosts.keys().chain(self.callers.keys()).filter(|process| process.node == lost);
        for process in processes.copied().collect::<Vec<_>>() {
            self.end_process(process);
        }
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            if self.network.is_open(node, lost) {
                self.network.set_open(node, lost, false);
                let after_ms = self.notice_ms();
                self.remind(node, after_ms, Message::SessionEnded(lost));
            }
        }
    }

    /// Most losses are noticed at once, by a reset of the connection.
    fn notice_ms(&mut self) -> u64 {
        let longest = if self.rng.one_in(3) { FAULT_MS_MAX } else { 20 };
        self.rng.below(longest)
    }

    pub(super) fn split(&mut self, one: NodeId, other: NodeId) {
        self.network.set_open(one, other, false);
        let notices = [(one, other), (other, one)].map(|(node, lost)| {
            let after_ms = self.notice_ms();
            self.remind(node, after_ms, Message::SessionEnded(lost));
            after_ms
        });
        let at = self.now + notices[0].max(notices[1]) + 1 + self.rng.below(1_000);
        self.network.at(at, Event::Connect(one, other));
    }

    pub(super) fn connect(&mut self, one: NodeId, other: NodeId) {
        if [one, other].iter().any(|node| self.network.is_paused(ProcessId::manager(*node))) {
            return self.network.at(self.now + 100, Event::Connect(one, other));
        }
        if self.nodes.contains_key(&one) && self.nodes.contains_key(&other) {
            self.network.set_open(one, other, true);
            for (node, new) in [(one, other), (other, one)] {
                self.at_node(node, ProcessId::manager(node), Message::Connected(new));
            }
        }
    }

    // --- messages --------------------------------------------------------------------------------------------------

    fn tell(&mut self, node: NodeId, to: ProcessId, message: NodeToWorker) {
        self.send(ProcessId::manager(node), ProcessId::manager(to.node), Message::ForProcess(to, message));
    }

    fn tell_all(&mut self, node: NodeId, message: &NodeToWorker) {
        let own = self.hosts.keys().chain(self.callers.keys()).filter(|process| process.node == node);
        for process in own.copied().collect::<Vec<_>>() {
            self.send(ProcessId::manager(node), process, Message::FromNode(message.clone()));
        }
    }

    pub(super) fn at_node(&mut self, id: NodeId, from: ProcessId, message: Message) {
        let now = self.millis();
        let me = ProcessId::manager(id);
        if self.planned.is_some() {
            self.at_planned_node(id, from, &message);
        }
        let Some(node) = self.nodes.get_mut(&id) else {
            if matches!(message, Message::Tick | Message::Raft(_) | Message::GcsRequest(..)) {
                self.at_replica(id, from, message);
            }
            return;
        };
        let Effects { local, manager, .. } = &mut node.effects;
        match message {
            Message::Raft(_) | Message::GcsRequest(..) => return self.at_replica(id, from, message),
            Message::GcsReply(number, outcome) => {
                if let Some((purpose, reply)) = node.client.on_reply(number, outcome) {
                    self.on_reply(id, purpose, reply);
                }
            }
            Message::Tick => self.tick_node(id),
            Message::ForProcess(to, frame) if to != me => return self.send(me, to, Message::FromNode(frame)),
            Message::ForProcess(_, NodeToWorker::Granted { class, lease, worker, endpoints, gpus, .. }) => {
                node.manager.on_granted(class, lease, worker, endpoints, gpus, manager);
            }
            Message::ForProcess(_, NodeToWorker::Vacate(lease)) => node.manager.on_vacate(now, lease, manager),
            Message::Route { owner, actor, request } => self.route(from, owner, actor, request),
            Message::Request(from, request) => self.at_manager(id, from, request),
            Message::Place(placed) => node.local.on_place(now, *placed),
            Message::Return(lease) => node.local.on_return(lease, LeaseEnd::Idle, local),
            Message::WorkerReady(lease, worker) if self.hosts.contains_key(&worker) => {
                node.local.on_worker(lease, worker, local)
            }
            Message::WorkerReady(lease, _) => node.local.on_return(lease, LeaseEnd::Idle, local),
            Message::Closed => {
                for other in node.connected.clone() {
                    self.send(me, ProcessId::manager(other), Message::ProcessDied(from));
                }
            }
            Message::ProcessDied(process) => {
                node.local.on_process_died(process, local);
                node.manager.on_process_died(now, process, LOST, manager);
            }
            Message::SessionEnded(lost) => {
                node.connected.remove(&lost);
                let callers = self.callers.keys().filter(|caller| caller.node == id);
                for caller in callers {
                    node.losses.on_notice(caller.worker, lost);
                }
                node.local.on_peer_died(now, lost, local);
                node.global.on_node_died(lost);
                node.manager.on_node_died(now, lost, LOST, manager);
                node.objects.retain(|_, _| lost != super::DRIVER.node);
                self.tell_all(id, &NodeToWorker::NodeDied { node: lost, reason: LOST.to_owned() });
            }
            Message::Connected(other) => node.on_connected(other),
            Message::Run { attempt, task, inputs } => self.run_task(id, attempt, task, &inputs),
            Message::Done { .. } => return self.send(me, super::DRIVER, message),
            Message::Free(stored) => drop(node.objects.remove(&stored)),
            _ => {}
        }
        self.pass(id);
    }

    fn at_replica(&mut self, id: NodeId, from: ProcessId, message: Message) {
        let now = self.millis();
        let of_node = self.nodes.get_mut(&id).and_then(|node| node.replica.as_mut());
        let Some(replica) = of_node.or_else(|| self.planned.as_mut()?.replicas.get_mut(&id)) else { return };
        match replica.handle(now, from, message) {
            Ok(sent) => {
                for (to, message) in sent {
                    self.send(ProcessId::manager(id), to, message);
                }
            }
            Err(error) => self.fail(error),
        }
    }

    fn at_manager(&mut self, id: NodeId, from: ProcessId, mut request: ActorRequest) {
        let now = self.millis();
        let has_no_fence = self.has_bug(Bug::MissingFence);
        if let (ActorRequest::Checkpoint { actor, lease, .. }, true) = (&mut request, has_no_fence) {
            *lease = self.latest_lease(*actor).unwrap_or(*lease);
        }
        let code = if let ActorRequest::Declare(new) = &request { Some(code_of(new.owner)) } else { None };
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.manager.on_request(now, from, request, || code, &mut node.effects.manager);
    }

    /// As `WorkerHandler::to_actor_manager`. `owner` is a manager if a takeover may have happened.
    fn route(&mut self, from: ProcessId, owner: ProcessId, actor: ActorId, request: ActorRequest) {
        let now = self.millis();
        let Some(node) = self.nodes.get_mut(&from.node) else { return };
        if node.connected.contains(&owner.node) {
            self.send(ProcessId::manager(from.node), ProcessId::manager(owner.node), Message::Request(from, request));
        } else if owner.is_manager() {
            node.takeover.on_request(now, from, actor, request);
        } else if matches!(request, ActorRequest::Declare(_) | ActorRequest::Watch(_)) {
            let place =
                ActorStatus::Dead { reason: LOST.to_owned(), exit: Exit::Killed, cause: None, host_answers: false };
            self.tell(from.node, from, NodeToWorker::Actor { actor, place });
        }
    }

    fn tick_node(&mut self, id: NodeId) {
        self.at_replica(id, ProcessId::manager(id), Message::Tick);
        let now = self.millis();
        let loads: Vec<_> = self.nodes.values().map(|node| (node.id, node.local.load(now, 0, now.0))).collect();
        let living: SortedSet<NodeId> = self.nodes.keys().copied().collect();
        let Some(node) = self.nodes.get_mut(&id) else { return };
        for (of, load) in loads {
            node.global.on_load(of, load);
        }
        node.manager.on_time(now, &mut node.effects.manager);
        if node.local.is_draining() {
            node.local.vacate(now, &mut node.effects.local);
        }
        if now.0.is_multiple_of(LIST_MS)
            && !node.client.queue.iter().any(|(_, purpose)| matches!(purpose, Purpose::Nodes))
        {
            // A node that lives renews its lease, so only a lost one is declared dead.
            let dead = node.alive.iter().filter(|other| !living.contains(other) && !node.connected.contains(other));
            for dead in dead.copied().collect::<Vec<_>>() {
                node.ask(
                    NodeWrite::MarkDead { node: dead, cause: NodeDeath::LeaseExpired, lease_until: None },
                    Purpose::Nothing,
                );
            }
            node.ask(read(NodeRead::List(PageRequest::default())), Purpose::Nodes);
        }
        let Some(pass) = node.takeover.begin_pass(now) else { return };
        for (actor, from) in pass.takeovers {
            node.ask(ActorWrite::TakeOver { actor, from, to: id }, Purpose::TakeOver(actor));
        }
        if pass.lists {
            node.ask(read(ActorRead::Detached(PageRequest::default())), Purpose::List);
        }
        for actor in pass.rows {
            node.ask(read(ActorRead::Get(actor)), Purpose::Row(actor));
        }
        node.ask(read(NodeRead::Get(id)), Purpose::EndPass);
        if pass.lists {
            self.begin_group_takeover(id);
        }
    }

    fn on_reply(&mut self, id: NodeId, purpose: Purpose, reply: Result<Reply, TableError>) {
        let now = self.millis();
        let saves_early = self.has_bug(Bug::EarlySave);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Effects { manager, takeover, .. } = &mut node.effects;
        match (purpose, reply) {
            (Purpose::Save(actor, mut writes), Ok(_)) => match writes.pop_front() {
                Some(change) => node.ask(ActorWrite::Save { actor, manager: id, change }, Purpose::Save(actor, writes)),
                None if saves_early => {}
                None => node.manager.on_saved(actor, manager),
            },
            (Purpose::Save(actor, _), Err(error)) => node.manager.on_end(actor, &error.to_string(), false, manager),
            (Purpose::Nodes, Ok(Reply::Nodes(page))) => {
                let alive: Vec<NodeId> =
                    page.items.iter().filter(|info| info.is_alive()).map(|info| info.spec.id).collect();
                if std::mem::replace(&mut node.alive, alive) != node.alive {
                    node.takeover.on_nodes_changed();
                }
            }
            (Purpose::TakeOver(actor), Ok(_)) => node.ask_next(read(ActorRead::Root(actor)), Purpose::Root(actor)),
            (Purpose::TakeOver(actor), Err(_)) => node.takeover.on_settled(actor),
            (Purpose::Root(actor), Ok(Reply::Value(root))) => {
                node.ask_next(read(ActorRead::Parts(actor, PageRequest::default())), Purpose::Parts(actor, root));
            }
            (Purpose::Parts(actor, root), Ok(Reply::Parts(page))) => {
                node.ask_next(
                    read(ActorRead::Get(actor)),
                    Purpose::TakenOver(actor, root, page.items.into_iter().collect()),
                );
            }
            (Purpose::TakenOver(actor, root, parts), Ok(Reply::Actor(info))) => {
                node.takeover.on_settled(actor);
                let Some(info) = info.filter(|info| info.state != ActorState::Dead) else { return };
                let Some(loaded) = root.and_then(|root| LoadedActor::new(Root::decode(&root)?, &parts)) else {
                    return self.fail(format!("the record of {actor} is damaged"));
                };
                node.manager.on_taken_over(now, &info, loaded, manager);
                self.counts.takeovers += 1;
            }
            (Purpose::List, Ok(Reply::DetachedActors(page))) => {
                let listed = page.items.into_iter().filter_map(|actor| {
                    let root = Root::decode(&actor.root)?;
                    let spec = actor.info.spec;
                    Some(ListedActor { id: spec.id, manager: spec.owner?.node, host: root.host, code: root.code })
                });
                node.takeover.on_list(&listed.collect::<Vec<_>>(), &node.alive, takeover);
            }
            (Purpose::Row(actor), Ok(Reply::Actor(row))) => {
                node.takeover.on_row(now, actor, row.as_deref(), |other| node.connected.contains(&other), takeover);
            }
            (Purpose::EndPass, _) => node.takeover.end_pass(now),
            (Purpose::Nothing, _) => {}
            (purpose @ (Purpose::Registered | Purpose::Permit | Purpose::Group(_)), Ok(reply)) => {
                self.on_planned_reply(id, purpose, reply)
            }
            (_, reply) => self.fail(format!("the control store has replied {reply:?}")),
        }
    }

    // --- effects ---------------------------------------------------------------------------------------------------

    /// Lets the cores of a node decide, and carries out their effects.
    fn pass(&mut self, id: NodeId) {
        let now = self.millis();
        while let Some(node) = self.nodes.get_mut(&id) {
            let mut placed = Vec::new();
            node.manager.place(now, &mut node.effects.manager);
            node.local.dispatch(now, &mut node.effects.local);
            node.global.place(now, &mut placed);
            node.manager.sanity_check();
            node.local.sanity_check();
            let Effects { local, manager, takeover } = std::mem::take(&mut node.effects);
            if local.is_empty() && manager.is_empty() && takeover.is_empty() && placed.is_empty() {
                break;
            }
            for effect in local {
                self.carry_out_local(id, effect);
            }
            for effect in manager {
                self.carry_out_manager(id, effect);
            }
            for effect in takeover {
                self.carry_out_takeover(id, effect);
            }
            for effect in placed {
                if let GlobalSchedulerEffect::Place(to, demand) = effect {
                    self.send(ProcessId::manager(id), ProcessId::manager(to), Message::Place(demand));
                }
            }
        }
        self.send_request(id);
    }

    fn carry_out_local(&mut self, id: NodeId, effect: LocalSchedulerEffect) {
        let now = self.millis();
        let me = ProcessId::manager(id);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        match effect {
            LocalSchedulerEffect::NeedWorker { lease, .. } => {
                node.next += 1;
                let worker = ProcessId { node: id, worker: WorkerId(node.next) };
                node.workers.insert(lease, worker);
                self.hosts.insert(worker, Host::default());
                let after_ms = self.rng.below(100);
                self.remind(id, after_ms, Message::WorkerReady(lease, worker));
            }
            LocalSchedulerEffect::Ended(lease, _) => {
                // It first reads what was sent to it.
                if let Some(worker) = node.workers.remove(&lease) {
                    self.send(me, worker, Message::Closed);
                }
            }
            LocalSchedulerEffect::Grant { owner, class, lease, worker, gpus, are_cpus_lent } => {
                let endpoints = Default::default();
                self.tell(id, owner, NodeToWorker::Granted { class, lease, worker, endpoints, gpus, are_cpus_lent });
            }
            LocalSchedulerEffect::Vacate(owner, lease) => {
                let manager = if node.connected.contains(&owner.node) { owner } else { me };
                self.tell(id, manager, NodeToWorker::Vacate(lease));
            }
            LocalSchedulerEffect::Spill(demand) => node.global.on_spilled(now, *demand),
            LocalSchedulerEffect::Place(to, demand) => self.send(me, ProcessId::manager(to), Message::Place(demand)),
            LocalSchedulerEffect::Group(to, message) => self.send_group_message(id, to, message),
            LocalSchedulerEffect::Orphaned(lease, worker) => node.takeover.on_orphaned(lease, worker),
            _ => {}
        }
    }

    fn carry_out_manager(&mut self, id: NodeId, effect: ActorManagerEffect) {
        let now = self.millis();
        let me = ProcessId::manager(id);
        let saves_early = self.has_bug(Bug::EarlySave);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        match effect {
            ActorManagerEffect::Demand(code, demand) => {
                node.local.on_demand(now, me, &code, demand, &mut node.effects.local)
            }
            ActorManagerEffect::Return(lease) => self.send(me, ProcessId::manager(lease.node), Message::Return(lease)),
            ActorManagerEffect::Host(host, hosted) => self.tell(id, host, NodeToWorker::Host(hosted)),
            ActorManagerEffect::End { host, actor, reason, drain } => {
                self.tell(id, host, NodeToWorker::EndActor { actor, reason, drain });
            }
            ActorManagerEffect::Saved { host, actor, calls } => {
                self.tell(id, host, NodeToWorker::CheckpointSaved { actor, calls })
            }
            ActorManagerEffect::Tell(to, actor, place) => self.tell(id, to, NodeToWorker::Actor { actor, place }),
            ActorManagerEffect::Notify(to, actor, notice) => {
                self.counts.moves += u64::from(matches!(notice, ActorNotice::Moved(_)));
                self.tell(id, to, NodeToWorker::ActorNotice(actor, notice));
            }
            ActorManagerEffect::TakeOver { host, actor, lease } => {
                self.tell(id, host, NodeToWorker::TakeOver { actor, lease })
            }
            ActorManagerEffect::Register(new) => {
                node.ask(
                    ActorWrite::Register { spec: Box::new(new.spec), if_exists: IfExists::Fail },
                    Purpose::Nothing,
                );
            }
            ActorManagerEffect::Step(actor, incarnation, step) => {
                node.ask(ActorWrite::Step { actor, incarnation, step }, Purpose::Nothing)
            }
            ActorManagerEffect::Save(actor, writes) => {
                let mut writes = VecDeque::from(writes);
                let Some(change) = writes.pop_front() else { return };
                node.ask(ActorWrite::Save { actor, manager: id, change }, Purpose::Save(actor, writes));
                if saves_early {
                    node.manager.on_saved(actor, &mut node.effects.manager);
                }
            }
            _ => {}
        }
    }

    fn carry_out_takeover(&mut self, id: NodeId, effect: TakeoverEffect) {
        let me = ProcessId::manager(id);
        match effect {
            TakeoverEffect::Abandon(..) if self.has_bug(Bug::OrphanKept) => {}
            TakeoverEffect::Abandon(worker, lease) => {
                self.tell(id, worker, NodeToWorker::AbandonActor(lease));
                self.send(me, me, Message::Return(lease));
            }
            TakeoverEffect::Forward { to, from, request } => {
                self.send(me, ProcessId::manager(to), Message::Request(from, request))
            }
            TakeoverEffect::Tell(to, actor, place) => self.tell(id, to, NodeToWorker::Actor { actor, place }),
            TakeoverEffect::Keep(_) | TakeoverEffect::Release(_) => {}
        }
    }
}
