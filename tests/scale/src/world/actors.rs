//! Actors: their managing nodes, and the workers that run them.
//!
//! Replaces `node/actor_manager.rs` and `core_worker/actors.rs`. A driver's script creates actors, and ends each one
//! once it runs. Calls and the work of actors are not simulated.

use std::sync::Arc;

use actinic_actors::{
    node::{
        actor_manager::core::ActorManagerEffect, local_scheduler::LocalSchedulerEvent, worker_pool::WorkerPoolEvent,
    },
    options::{ActorOptions, RestartOptions},
    protocol::{
        ActorRequest, ActorStatus, JobCode, LeaseEnd, NewActor, NodeToNode, NodeToWorker, ProcessId, WorkerToNode,
    },
    supervision::{Backoff, Exit},
};
use actinic_gcs::{
    spec::{ActorSpec, Lifetime, Limit},
    tables::{ActorWrite, IfExists},
    ActorId, FunctionId, JobId, ResourceSet, TaskId,
};

use super::{
    events::{Event, Up},
    node::{MAIN, SCHEDULING},
    World,
};
use crate::{meter::Core, model::MS};

/// The interval of the actor manager's timer, as in `node/actor_manager.rs`.
const CHECK_NS: u64 = 20 * MS;
/// The mailbox of the actor manager on the schedulers' arbiter.
const ACTOR_MANAGER: u8 = SCHEDULING + 16;
/// The number of actors that a script creates at the same time.
const CHUNK: u32 = 32;

/// A message to the actor manager.
#[derive(Debug)]
pub(crate) enum ActorManagerMessage {
    /// A message of a process about an actor.
    Request(ProcessId, Option<Arc<JobCode>>, ActorRequest),
    /// A message of a scheduler of this or another node.
    FromNode(NodeToWorker),
    /// A process has ended.
    ProcessDied(ProcessId, String),
}

/// The progress of a driver's script.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Script {
    /// The number of actors that are not created yet.
    pub(crate) to_make: u32,
    /// The number of actors that have started.
    pub(crate) up: u32,
    /// The number of actors that have ended.
    pub(crate) ended: u32,
}

fn actor_of(job: JobId, number: u32, owner: ProcessId) -> NewActor {
    let task = TaskId::driver(job).child(u64::from(number));
    let spec = ActorSpec {
        id: ActorId(u128::from(job.0) << 32 | u128::from(number)),
        class: FunctionId(1),
        class_name: "simulated::Counter".into(),
        creation_task: task,
        name: None,
        namespace: "default".into(),
        lifetime: Lifetime::Job(job),
        max_restarts: Limit::AtMost(0),
        max_task_retries: Limit::AtMost(0),
        max_concurrency: 1,
        max_pending_calls: Limit::Unlimited,
        overflow: Default::default(),
        checkpoint_every: None,
        resources: ResourceSet::new(),
        owner: None,
    };
    let options = ActorOptions {
        restarts: RestartOptions { backoff: Backoff::NONE, ..RestartOptions::default() },
        max_pending_calls: 10,
        ..ActorOptions::default()
    };
    NewActor { spec, owner, parent: TaskId::driver(job), options, is_movable: false }
}

impl World {
    // --- the driver ------------------------------------------------------------------------------------------------

    /// Lets a driver create this number of actors from a time on, and end each one once it runs.
    pub(crate) fn script_actors(&mut self, driver: u32, count: u32, at: u64) {
        self.procs[driver as usize].script.to_make = count;
        self.queue.at(at, Event::Script(driver));
    }

    /// The progress of a driver's script.
    pub(crate) fn script(&self, driver: u32) -> Script {
        self.procs[driver as usize].script
    }

    pub(super) fn run_script(&mut self, process: u32) {
        let proc = &mut self.procs[process as usize];
        let me = proc.id;
        let job = proc.code.job;
        let left = proc.script.to_make;
        let count = left.min(CHUNK);
        proc.script.to_make -= count;
        for number in left - count..left {
            let new = Box::new(actor_of(job, number, me));
            let actor = new.spec.id;
            self.send_to_actor_manager(process, ActorRequest::Declare(new));
            self.send_to_actor_manager(process, ActorRequest::Construct { actor, args: Vec::new() });
        }
        if left > count {
            self.queue.at(self.now + u64::from(count) * self.model.submit_ns, Event::Script(process));
        }
    }

    /// The managing node is the node of the actors' owner.
    fn send_to_actor_manager(&mut self, process: u32, request: ActorRequest) {
        let managing_node = self.procs[process as usize].code.driver.node;
        self.send_up(process, Up::Frame(WorkerToNode::Actor { managing_node, request }));
    }

    /// A driver or a worker receives an actor's status.
    pub(super) fn on_actor_status(&mut self, process: u32, frame: NodeToWorker) {
        match frame {
            NodeToWorker::Host(hosted) => {
                self.send_to_actor_manager(process, ActorRequest::Up(hosted.new.spec.id, hosted.lease));
                self.procs[process as usize].hosted.insert(hosted.new.spec.id, hosted.lease);
            }
            NodeToWorker::EndActor { actor, reason, .. } => {
                let Some(lease) = self.procs[process as usize].hosted.remove(&actor) else { return };
                self.send_to_actor_manager(
                    process,
                    ActorRequest::Down { actor, lease, reason, exit: Exit::Normal, cause: None },
                );
            }
            NodeToWorker::Actor { actor, place: ActorStatus::Alive { .. } } => {
                self.procs[process as usize].script.up += 1;
                let reason = "no handle to it was left".to_owned();
                self.send_to_actor_manager(process, ActorRequest::End { actor, reason, drain: true });
            }
            NodeToWorker::Actor { place: ActorStatus::Dead { .. }, .. } => {
                self.procs[process as usize].script.ended += 1
            }
            _ => {}
        }
    }

    // --- the managing node
    // --------------------------------------------------------------------------------------------------

    /// Like `ProcessHandler::to_actor_manager`.
    pub(super) fn route_actor_request(
        &mut self,
        at: u32,
        process: u32,
        managing_node: actinic_gcs::NodeId,
        request: ActorRequest,
    ) {
        let here = &self.procs[process as usize];
        let from = here.id;
        let code = matches!(request, ActorRequest::Declare(_)).then(|| here.code.clone());
        if managing_node == self.nodes[at as usize].id {
            return self.post_to_actor_manager(at, ActorManagerMessage::Request(from, code, request));
        }
        let code = code.map(|code| Box::new((*code).clone()));
        self.to_node(at, managing_node, NodeToNode::Actor { from, code, request });
    }

    pub(super) fn post_to_actor_manager(&mut self, at: u32, request: ActorManagerMessage) {
        if self.nodes[at as usize].managing_node.is_some() {
            self.mail(at, MAIN, ACTOR_MANAGER, self.now, Event::ActorManager(at, request));
        }
    }

    pub(super) fn on_actor_manager(&mut self, at: u32, request: ActorManagerMessage) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        let Some(core) = node.managing_node.as_mut().filter(|_| node.alive) else { return };
        let mut effects = Vec::new();
        self.meter.timed(Core::Actors, || match request {
            ActorManagerMessage::ProcessDied(process, reason) => {
                core.on_process_died(now, process, &reason, &mut effects)
            }
            ActorManagerMessage::FromNode(NodeToWorker::Granted { class, lease, worker, endpoints, gpus, .. }) => {
                core.on_granted(class, lease, worker, endpoints, gpus, &mut effects);
            }
            ActorManagerMessage::FromNode(NodeToWorker::Infeasible { class, reason }) => {
                core.on_infeasible(class, &reason, &mut effects);
            }
            ActorManagerMessage::FromNode(_) => {}
            ActorManagerMessage::Request(from, code, request) => {
                core.on_request(now, from, request, || code.map(|code| (*code).clone()), &mut effects);
            }
        });
        self.actor_manager_effects(at, effects);
        if !std::mem::replace(&mut self.nodes[at as usize].actor_manager_pass, true) {
            self.mail(at, ACTOR_MANAGER, ACTOR_MANAGER, self.now, Event::ActorManagerPass(at));
        }
    }

    /// Places waiting actors, and runs the timer if it is due.
    pub(super) fn actor_manager_pass(&mut self, at: u32, is_timer: bool) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        let Some(core) = node.managing_node.as_mut().filter(|_| node.alive) else { return };
        let mut effects = Vec::new();
        if is_timer {
            self.queue.at(self.now + CHECK_NS, Event::ActorManagerTimer(at));
        } else {
            node.actor_manager_pass = false;
        }
        self.meter.timed(Core::Actors, || match is_timer {
            true if core.waits_for_time() => core.on_time(now, &mut effects),
            true => {}
            false => core.place(now, &mut effects),
        });
        if self.settings.check {
            core.sanity_check();
        }
        self.actor_manager_effects(at, effects);
    }

    fn actor_manager_effects(&mut self, at: u32, effects: Vec<ActorManagerEffect>) {
        let me = self.nodes[at as usize].id;
        for effect in effects {
            match effect {
                ActorManagerEffect::Demand(code, demand) => {
                    let demand = LocalSchedulerEvent::Demand(ProcessId::manager(me), Arc::from(code), Box::new(demand));
                    self.send_to_local(at, SCHEDULING, demand);
                }
                ActorManagerEffect::Return(lease) if lease.node == me => {
                    self.send_to_local(at, SCHEDULING, LocalSchedulerEvent::Return(lease, LeaseEnd::Idle));
                }
                ActorManagerEffect::Return(lease) => {
                    self.to_node(at, lease.node, NodeToNode::Return(lease, LeaseEnd::Idle))
                }
                ActorManagerEffect::Keep(code) => self.send_to_pool(at, SCHEDULING, WorkerPoolEvent::Keep(code)),
                ActorManagerEffect::Release(exe) => self.send_to_pool(at, SCHEDULING, WorkerPoolEvent::Release(exe)),
                ActorManagerEffect::Host(host, hosted) => self.to_process(at, host, NodeToWorker::Host(hosted)),
                ActorManagerEffect::End { host, actor, reason, drain } => {
                    self.to_process(at, host, NodeToWorker::EndActor { actor, reason, drain });
                }
                // The simulation has no checkpoints, detached actors, links or drains.
                ActorManagerEffect::Notify(..)
                | ActorManagerEffect::ToManager(..)
                | ActorManagerEffect::Stays(..)
                | ActorManagerEffect::Saved { .. }
                | ActorManagerEffect::Save(..)
                | ActorManagerEffect::Announce
                | ActorManagerEffect::TakeOver { .. } => {}
                ActorManagerEffect::Tell(to, actor, place) => {
                    self.to_process(at, to, NodeToWorker::Actor { actor, place })
                }
                ActorManagerEffect::Register(new) => {
                    let spec = Box::new(new.spec.clone());
                    self.record(ActorWrite::Register { spec, if_exists: IfExists::Fail });
                }
                ActorManagerEffect::Step(actor, incarnation, step) => {
                    self.record(ActorWrite::Step { actor, incarnation, step });
                }
                ActorManagerEffect::Warn(creator, actor, reason) => {
                    self.to_process(at, creator, NodeToWorker::ActorUnschedulable { actor, reason });
                }
                ActorManagerEffect::Forget(actor) => self.record(ActorWrite::Delete(actor)),
            }
        }
    }
}
