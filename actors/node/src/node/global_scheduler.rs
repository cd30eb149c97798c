//! The global scheduler: chooses nodes for demands that their own node cannot or should not serve. [`core`] decides; this actor
//! carries out the effects.
//!
//! Every node runs one. The [topology](super::topology) decides which one receives the demands of a node.

pub mod core;

use std::{sync::Arc, time::Duration};

use actinic_actors_base::ticks::{Ticking, Ticks};
use actinic_actors_wire::protocol::{
    placement_groups::{GroupHome, GroupJob, PlacementGroupRequest, Requester},
    NodeLoad, NodeStatus, NodeToNode, NodeToWorker, ProcessId, SpilledDemand,
};
use actinic_gcs::{
    spec::{NodeSpec, PlacementGroupInfo},
    tables::{keys::CLUSTER_NAMESPACE, GroupWrite, KeyValueWrite},
    JobId, NodeId, PlacementGroupId,
};
use actix::prelude::*;

use self::core::{GlobalSchedulerCore, GlobalSchedulerEffect};
use super::{
    local_scheduler::LocalSchedulerEvent,
    placement_groups::{PlacementGroupCore, PlacementGroupEffect},
    topology::{Topology, LOADS_EVERY_MS},
    NodeShared,
};

/// Interval between attempts to place waiting placement groups.
const GROUP_TICK: Duration = Duration::from_millis(50);

/// Events for the global scheduler.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub enum GlobalSchedulerEvent {
    /// A local scheduler sent a spilled demand.
    Spilled(Box<SpilledDemand>),
    /// A node reported its load.
    Load(NodeId, NodeLoad),
    /// A node requests the loads of other nodes.
    LoadsAfter {
        from: NodeId,
        after: NodeId,
    },
    /// The answer of a hub to `LoadsAfter`.
    Loads(Vec<(NodeId, NodeLoad)>),
    /// A node connected.
    Node(Box<NodeSpec>),
    /// A node disconnected.
    NodeDied(NodeId),
    /// A process has ended.
    ProcessDied(ProcessId),
    /// A process of this node creates or removes a placement group.
    GroupRequest(Requester, Box<PlacementGroupRequest>),
    /// A node answered a request to reserve bundles.
    GroupPrepared {
        from: NodeId,
        group: PlacementGroupId,
        /// The attempt.
        round: u64,
        /// Whether all bundles were reserved.
        taken: bool,
    },
    JobEnded(JobId),
    /// A placement group was removed on another node.
    GroupGone(PlacementGroupId),
    /// The detached groups that the control store assigns to this node, and the dead nodes.
    GroupsTakenOver(Vec<(PlacementGroupInfo, GroupJob)>, actinic_actors_base::sorted::SortedSet<NodeId>),
    /// The drain of a node begins or is cancelled.
    Draining(NodeId, bool),
}

/// Requests the state of all nodes.
#[derive(Message, Debug)]
#[rtype(result = "Overview")]
pub struct GetOverview;

#[derive(MessageResponse, Debug)]
pub struct Overview {
    pub nodes: Vec<NodeStatus>,
    /// Demands that no node can serve, each as its job and a text for users.
    pub unschedulable: Vec<(actinic_gcs::JobId, String)>,
    /// Further reasons for which work waits.
    pub obstacles: Vec<String>,
}

pub struct GlobalScheduler {
    shared: Arc<NodeShared>,
    core: GlobalSchedulerCore,
    groups: PlacementGroupCore,
    effects: Vec<GlobalSchedulerEffect>,
    group_effects: Vec<PlacementGroupEffect>,
    pass_due: bool,
    ticks: Ticks,
    /// Whether a node has freed resources since the last pass.
    has_more_room: bool,
    /// The last node in the latest `Loads` from a hub. The next request continues after this node.
    loads_after: NodeId,
}

impl GlobalScheduler {
    /// Starts with its own node only.
    #[must_use]
    pub fn new(shared: Arc<NodeShared>) -> Self {
        let mut core = GlobalSchedulerCore::new();
        core.on_node(shared.spec.clone());
        let groups = PlacementGroupCore::new(shared.spec.id);
        Self {
            loads_after: shared.spec.id,
            shared,
            core,
            groups,
            effects: Vec::new(),
            group_effects: Vec::new(),
            pass_due: false,
            ticks: Ticks::default(),
            has_more_room: false,
        }
    }

    fn on_load(&mut self, node: NodeId, load: NodeLoad) {
        if node != self.shared.spec.id && load.unserved.iter().any(|(owner, _)| owner.is_manager()) {
            self.shared.local(LocalSchedulerEvent::Unserved(node, load.unserved.clone()));
        }
        self.core.on_load(node, load);
    }

    fn on_group(&mut self, event: GlobalSchedulerEvent) {
        let now = self.shared.now();
        let effects = &mut self.group_effects;
        match event {
            GlobalSchedulerEvent::GroupRequest(requester, request) => match *request {
                PlacementGroupRequest::Create(new_group) => self.groups.on_create(requester, new_group, effects),
                PlacementGroupRequest::Detach(group) => self.groups.on_detach(group, effects),
                PlacementGroupRequest::Remove(group) => {
                    self.groups.on_remove_request(requester.process, group, effects)
                }
            },
            GlobalSchedulerEvent::GroupPrepared { from, group, round, taken } => {
                self.groups.on_prepared(now, from, (group, round), taken, effects);
            }
            GlobalSchedulerEvent::GroupsTakenOver(groups, dead) => {
                for (info, job) in groups {
                    self.groups.on_taken_over(info, job, effects);
                }
                self.groups.on_declared_dead(now, &dead, effects);
            }
            GlobalSchedulerEvent::JobEnded(job) => self.groups.on_job_ended(job, effects),
            GlobalSchedulerEvent::Draining(node, is_draining) => self.groups.on_draining(node, is_draining, effects),
            _ => {}
        }
    }

    fn place_groups(&mut self) {
        if self.has_more_room {
            self.has_more_room = false;
            self.groups.on_resources_freed();
        }
        let core = &self.core;
        self.groups.pass(self.shared.now(), || core.resources(), &mut self.group_effects);
        for effect in self.group_effects.drain(..) {
            match effect {
                PlacementGroupEffect::Send(node, frame) => self.shared.to_group_node(node, frame),
                PlacementGroupEffect::Broadcast(frame) => {
                    self.shared.router.to_all_nodes(&NodeToNode::Group(frame.clone()));
                    self.shared.group_frame(self.shared.spec.id, frame);
                }
                PlacementGroupEffect::Record(group) => self.shared.gcs.record(GroupWrite::Remove(group)),
                PlacementGroupEffect::RecordMove { group, from, nodes } => {
                    // The row of a group accepts new nodes only while it lacks a node. So a move is written as a loss, then a placement.
                    self.shared.gcs.group_lost_node(group, from);
                    self.shared.gcs.group_placed(group, nodes);
                }
                PlacementGroupEffect::RecordHome(group, home) => {
                    let namespace = CLUSTER_NAMESPACE.into();
                    let key = GroupHome::key(group).into();
                    let write = match home {
                        Some(home) => KeyValueWrite::Put { namespace, key, value: home.encode(), overwrite: true },
                        None => KeyValueWrite::Delete { namespace, key },
                    };
                    self.shared.gcs.record(write);
                }
                PlacementGroupEffect::RecordPlaced(group, nodes) => self.shared.gcs.group_placed(group, nodes),
                PlacementGroupEffect::RecordLost(group, node) => self.shared.gcs.group_lost_node(group, node),
                PlacementGroupEffect::Tell(process, group, news) => {
                    self.shared.router.to_process(process, NodeToWorker::Group(group, news));
                }
            }
        }
    }
}

impl Ticking for GlobalScheduler {
    const PERIOD: Duration = GROUP_TICK;

    fn ticks(&mut self) -> &mut Ticks {
        &mut self.ticks
    }

    fn is_busy(&self) -> bool {
        self.groups.is_busy()
    }

    fn on_tick(&mut self, _: &mut Context<Self>) {
        // Waiting groups are tried again periodically, even without an event.
        if self.is_busy() {
            self.place_groups();
        }
    }
}

impl Actor for GlobalScheduler {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(1_024);
        ctx.run_interval(Duration::from_millis(LOADS_EVERY_MS), |scheduler, _| {
            let shared = &scheduler.shared;
            let hub = shared.scheduler_node();
            if hub != shared.spec.id && shared.cluster_view().topology != Topology::Mesh {
                shared.router.to_node(hub, &NodeToNode::LoadsAfter(scheduler.loads_after));
            }
        });
        self.start_ticks(ctx);
    }
}

/// A message to the actor itself, handled after all messages that have arrived by now.
#[derive(Message)]
#[rtype(result = "()")]
struct Pass;

impl Handler<Pass> for GlobalScheduler {
    type Result = ();

    fn handle(&mut self, _: Pass, ctx: &mut Context<Self>) {
        self.pass_due = false;
        self.core.place(self.shared.now(), &mut self.effects);
        for effect in self.effects.drain(..) {
            match effect {
                GlobalSchedulerEffect::Place(node, placed) if node == self.shared.spec.id => {
                    self.shared.local(LocalSchedulerEvent::Place(placed));
                }
                GlobalSchedulerEffect::Place(node, placed) => {
                    self.shared.router.to_node(node, &NodeToNode::Place(placed))
                }
                GlobalSchedulerEffect::SpreadNodes(owner, class, nodes) => {
                    self.shared.router.to_process(owner, NodeToWorker::SpreadNodes { class, nodes });
                }
                GlobalSchedulerEffect::Infeasible(owner, class, reason) => {
                    self.shared.router.to_process(owner, NodeToWorker::Infeasible { class, reason });
                }
                GlobalSchedulerEffect::Unschedulable(owner, class, reason) => {
                    self.shared.router.to_process(owner, NodeToWorker::Unschedulable { class, reason });
                }
            }
        }
        self.place_groups();
        self.hasten_ticks(ctx);
    }
}

impl Handler<GlobalSchedulerEvent> for GlobalScheduler {
    type Result = ();

    fn handle(&mut self, event: GlobalSchedulerEvent, ctx: &mut Context<Self>) {
        match event {
            GlobalSchedulerEvent::Spilled(spilled) => self.core.on_spilled(self.shared.now(), *spilled),
            GlobalSchedulerEvent::Load(node, load) => {
                if self.core.is_freer(node, &load) {
                    self.has_more_room = true;
                }
                self.on_load(node, load);
            }
            GlobalSchedulerEvent::LoadsAfter { from, after } => {
                self.shared.router.to_node(from, &NodeToNode::Loads(self.core.loads_after(after)));
                return;
            }
            GlobalSchedulerEvent::Loads(loads) => {
                for (node, load) in loads {
                    self.loads_after = node;
                    self.on_load(node, load);
                }
            }
            GlobalSchedulerEvent::Node(spec) => {
                self.groups.on_node(spec.id, &mut self.group_effects);
                self.core.on_node(*spec);
            }
            GlobalSchedulerEvent::NodeDied(node) => {
                self.groups.on_node_died(self.shared.now(), node, &mut self.group_effects);
                self.core.on_node_died(node);
            }
            GlobalSchedulerEvent::ProcessDied(process) => {
                self.core.on_process_died(process);
                self.groups.on_process_died(process, &mut self.group_effects);
            }
            GlobalSchedulerEvent::GroupGone(group) => {
                self.groups.on_removed_by_other(group, &mut self.group_effects);
                if self.group_effects.is_empty() {
                    return;
                }
            }
            event => self.on_group(event),
        }
        if !self.pass_due {
            self.pass_due = true;
            ctx.notify(Pass);
        }
    }
}

impl Handler<GetOverview> for GlobalScheduler {
    type Result = Overview;

    fn handle(&mut self, _: GetOverview, _: &mut Context<Self>) -> Overview {
        let obstacles = self.core.start_failures().into_iter().chain(self.groups.waiting()).collect();
        let nodes =
            self.core.nodes().map(|(spec, load)| NodeStatus { spec: spec.clone(), load: load.clone() }).collect();
        Overview { nodes, unschedulable: self.core.unschedulable(), obstacles }
    }
}

/// Requests the placement groups that would end with this node, as texts for users.
#[derive(Message, Debug)]
#[rtype(result = "Vec<String>")]
pub(super) struct GetManagedGroups;

impl Handler<GetManagedGroups> for GlobalScheduler {
    type Result = Vec<String>;

    fn handle(&mut self, _: GetManagedGroups, _: &mut Context<Self>) -> Vec<String> {
        self.groups.managed()
    }
}

/// Requests the placement groups that lack bundles.
#[derive(Message, Debug)]
#[rtype(result = "Vec<actinic_actors_wire::state::demand::WaitingGroup>")]
pub(super) struct GetWaitingGroups;

impl Handler<GetWaitingGroups> for GlobalScheduler {
    type Result = MessageResult<GetWaitingGroups>;

    fn handle(&mut self, _: GetWaitingGroups, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.groups.missing())
    }
}
