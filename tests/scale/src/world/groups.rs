//! Placement groups: the global scheduler that places them, and a driver that creates them.
//!
//! Replaces the placement of groups in `node/global_scheduler.rs`, and the rows that `core_worker/placement_groups.rs`
//! writes. A driver's script creates one group after the other, and removes each one once it is placed.

use actinic_actors::{
    node::{
        global_scheduler::GlobalSchedulerEvent, local_scheduler::LocalSchedulerEvent,
        placement_groups::PlacementGroupEffect,
    },
    placement::{GroupRequest, PlacementStrategy},
    protocol::{
        placement_groups::{GroupJob, PlacementGroupMessage, PlacementGroupRequest, PlacementGroupUpdate, Requester},
        NodeToNode, NodeToWorker, WorkerToNode,
    },
};
use actinic_gcs::{
    resources::CPU,
    spec::{self, Lifetime, PlacementGroupSpec},
    tables::GroupWrite,
    NodeId, PlacementGroupId, ResourceSet,
};

use super::{
    events::{Event, Up},
    node::MAIN,
    World,
};
use crate::{meter::Core, model::MS};

/// The interval at which waiting groups are tried again, as in `node/global_scheduler.rs`.
const CHECK_NS: u64 = 50 * MS;

impl World {
    /// Lets a driver create this number of groups with two bundles, one after the other.
    pub(crate) fn script_groups(&mut self, driver: u32, count: u32, at: u64) {
        self.procs[driver as usize].groups_left = count;
        self.queue.at(at, Event::NextGroup(driver));
    }

    /// The number of groups that a driver has not created yet.
    pub(crate) fn groups_left(&self, driver: u32) -> u32 {
        self.procs[driver as usize].groups_left
    }

    pub(super) fn next_group(&mut self, process: u32) {
        let proc = &mut self.procs[process as usize];
        if proc.groups_left == 0 {
            return;
        }
        let job = proc.code.job;
        let number = proc.groups_left;
        let id = PlacementGroupId(u128::from(job.0) << 32 | u128::from(number));
        let bundles = vec![ResourceSet::new().with(CPU, 1.0); 2];
        let spec = PlacementGroupSpec {
            id,
            name: None,
            strategy: spec::PlacementStrategy::Pack,
            bundles: bundles.clone(),
            lifetime: Lifetime::Job(job),
        };
        self.record(GroupWrite::Create(Box::new(spec)));
        let request = GroupRequest { id, bundles, strategy: PlacementStrategy::Pack, wait_for_nodes: true };
        self.send_up(process, Up::Frame(WorkerToNode::Group(PlacementGroupRequest::Create(request))));
    }

    /// A group of a driver is placed: removes it, and creates the next one.
    pub(super) fn on_group_update(&mut self, process: u32, group: PlacementGroupId, news: PlacementGroupUpdate) {
        let PlacementGroupUpdate::Placed(nodes) = news else { return };
        self.record(GroupWrite::Place { group, nodes });
        self.send_up(process, Up::Frame(WorkerToNode::Group(PlacementGroupRequest::Remove(group))));
        self.record(GroupWrite::Remove(group));
        self.procs[process as usize].groups_left -= 1;
        self.next_group(process);
    }

    pub(super) fn request_group(&mut self, at: u32, process: u32, ask: PlacementGroupRequest) {
        let proc = &self.procs[process as usize];
        let requester = Requester { process: proc.id, job: GroupJob { id: proc.code.job, share: proc.code.share } };
        self.send_to_global_at(at, MAIN, self.now, GlobalSchedulerEvent::GroupRequest(requester, Box::new(ask)));
    }

    pub(super) fn on_group_frame(&mut self, at: u32, from: NodeId, frame: PlacementGroupMessage) {
        match frame {
            PlacementGroupMessage::Prepared { group, round, taken } => {
                self.send_to_global_at(
                    at,
                    MAIN,
                    self.now,
                    GlobalSchedulerEvent::GroupPrepared { from, group, round, taken },
                );
            }
            frame => self.send_to_local(at, MAIN, LocalSchedulerEvent::Group(from, Box::new(frame))),
        }
    }

    pub(super) fn send_group_frame(&mut self, at: u32, to: NodeId, frame: PlacementGroupMessage) {
        match to == self.nodes[at as usize].id {
            true => self.on_group_frame(at, to, frame),
            false => self.to_node(at, to, NodeToNode::Group(frame)),
        }
    }

    pub(super) fn on_group(&mut self, at: u32, event: GlobalSchedulerEvent) {
        let now = self.millis(at);
        let core = &mut self.nodes[at as usize].groups;
        let mut effects = Vec::new();
        self.meter.timed(Core::Global, || match event {
            GlobalSchedulerEvent::GroupRequest(requester, ask) => match *ask {
                PlacementGroupRequest::Create(request) => core.on_create(requester, request, &mut effects),
                PlacementGroupRequest::Detach(group) => core.on_detach(group, &mut effects),
                PlacementGroupRequest::Remove(group) => core.on_remove(group, &mut effects),
            },
            GlobalSchedulerEvent::GroupPrepared { from, group, round, taken } => {
                core.on_prepared(now, from, (group, round), taken, &mut effects);
            }
            GlobalSchedulerEvent::JobEnded(job) => core.on_job_ended(job, &mut effects),
            _ => {}
        });
        self.group_effects(at, effects);
    }

    /// Tries the waiting groups, and repeats this while there are any.
    pub(super) fn place_groups(&mut self, at: u32, is_timer: bool) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        if is_timer {
            node.group_retry_due = false;
        }
        let Some(global) = node.global.as_ref().filter(|_| node.alive && node.groups.is_busy()) else { return };
        let core = &mut node.groups;
        let mut effects = Vec::new();
        self.meter.timed(Core::Global, || core.pass(now, || global.resources(), &mut effects));
        if core.is_busy() && !std::mem::replace(&mut node.group_retry_due, true) {
            self.queue.at(self.now + CHECK_NS, Event::GroupRetry(at));
        }
        self.group_effects(at, effects);
    }

    fn group_effects(&mut self, at: u32, effects: Vec<PlacementGroupEffect>) {
        let me = self.nodes[at as usize].id;
        for effect in effects {
            match effect {
                PlacementGroupEffect::Send(node, frame) => self.send_group_frame(at, node, frame),
                PlacementGroupEffect::Broadcast(frame) => {
                    self.to_all_nodes(at, &NodeToNode::Group(frame.clone()));
                    self.on_group_frame(at, me, frame);
                }
                PlacementGroupEffect::Record(group) => self.record(GroupWrite::Remove(group)),
                PlacementGroupEffect::RecordMove { group, from, nodes } => {
                    self.record(GroupWrite::LoseNode { group, node: from });
                    self.record(GroupWrite::Place { group, nodes });
                }
                PlacementGroupEffect::RecordHome(..) => {}
                PlacementGroupEffect::RecordPlaced(group, nodes) => self.record(GroupWrite::Place { group, nodes }),
                PlacementGroupEffect::RecordLost(group, node) => self.record(GroupWrite::LoseNode { group, node }),
                PlacementGroupEffect::Tell(process, group, news) => {
                    self.to_process(at, process, NodeToWorker::Group(group, news));
                }
            }
        }
    }
}
