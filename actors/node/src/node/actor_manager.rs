//! The actor manager: places actors, restarts them, and sends their status to callers. [`core`] decides; this actor carries out the
//! effects.
//!
//! Every node runs a manager for the actors that its processes create. These actors end with their owner, and so with the node. The
//! head's manager also manages new detached actors, and saves their records in the control store. If the head is lost, other nodes take
//! those actors over.

pub mod core;
mod record_writer;
mod restart_events;

use std::{sync::Arc, time::Duration};

use actinic_actors_base::ticks::{Ticking, Ticks};
use actinic_actors_wire::protocol::{
    ActorRequest, ActorStatus, DrainMessage, JobCode, LeaseEnd, LeaseId, LinkedActor, NodeToNode, NodeToWorker,
    ProcessId,
};
use actinic_gcs::{
    spec::{ActorInfo, Lifetime},
    tables::{ActorStep, ActorWrite, IfExists},
    ActorId, NodeId,
};
use actix::prelude::*;

use self::{
    core::{ActorManagerCore, ActorManagerEffect, LoadedActor},
    record_writer::{RecordWork, RecordWriter},
    restart_events::RestartCauses,
};
use super::{
    local_scheduler::LocalSchedulerEvent, state_server::StateEvent, takeover::TakeoverEvent,
    worker_pool::WorkerPoolEvent, NodeShared,
};

/// Interval between checks for back-offs and timeouts.
const TICK_PERIOD: Duration = Duration::from_millis(20);

/// Events for the actor manager.
#[derive(Message, Debug)]
#[rtype(result = "()")]
pub enum ActorManagerEvent {
    /// A process sent a request about an actor.
    Request(ProcessId, Option<Arc<JobCode>>, ActorRequest),
    /// A local scheduler answered a demand for a lease.
    Received(Box<NodeToWorker>),
    /// A process of any node has ended.
    ProcessDied(ProcessId, String),
    /// Another node connected.
    Node(NodeId),
    /// Another node disconnected.
    NodeDied(NodeId, String),
    /// The drain of a node begins or is cancelled.
    Draining(NodeId, bool),
    /// Whether this node may end at any moment.
    Leaving(bool),
    /// The record of a detached actor is saved.
    Saved(ActorId),
    /// The control store has refused the record of a detached actor, for this reason.
    NotSaved(ActorId, String),
    /// This node has taken over a detached actor.
    TakenOver(Box<(ActorInfo, LoadedActor)>),
}

/// Requests [`ActorManagerCore::unsettled`].
#[derive(Message)]
#[rtype(result = "usize")]
pub struct Unsettled;

pub struct ActorManager {
    shared: Arc<NodeShared>,
    core: ActorManagerCore,
    effects: Vec<ActorManagerEffect>,
    pass_due: bool,
    ticks: Ticks,
    /// Started for the first detached actor.
    record_writer: Option<Addr<RecordWriter>>,
    restarts: RestartCauses,
}

impl ActorManager {
    #[must_use]
    pub fn new(shared: Arc<NodeShared>) -> Self {
        let core = ActorManagerCore::new(shared.spec.id);
        Self {
            shared,
            core,
            effects: Vec::new(),
            pass_due: false,
            ticks: Ticks::default(),
            record_writer: None,
            restarts: RestartCauses::default(),
        }
    }

    fn on_request(&mut self, from: ProcessId, code: Option<Arc<JobCode>>, request: ActorRequest) {
        let is_detached = matches!(&request, ActorRequest::Declare(new) if new.spec.lifetime == Lifetime::Detached);
        let code_for_workers = || {
            let code = code?;
            Some(if is_detached { code.of_detached_actors() } else { (*code).clone() })
        };
        self.core.on_request(self.shared.now(), from, request, code_for_workers, &mut self.effects);
    }

    fn on_received(&mut self, frame: NodeToWorker) {
        let effects = &mut self.effects;
        match frame {
            NodeToWorker::Granted { class, lease, worker, endpoints, gpus, .. } => {
                self.core.on_granted(class, lease, worker, endpoints, gpus, effects);
            }
            NodeToWorker::Infeasible { class, reason } => self.core.on_infeasible(class, &reason, effects),
            NodeToWorker::Unschedulable { class, reason } => self.core.on_unschedulable(class, reason, effects),
            NodeToWorker::Output(output) => {
                tracing::info!(worker = %output.worker, name = output.name, text = output.text, "output of a detached actor's worker");
            }
            NodeToWorker::Recall(lease) => self.core.on_recalled(lease, effects),
            NodeToWorker::Vacate(lease) => self.core.on_vacate(self.shared.now(), lease, effects),
            _ => {}
        }
    }

    fn carry_out(&mut self) {
        let shared = &self.shared.clone();
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                ActorManagerEffect::Demand(code, demand) => {
                    let me = ProcessId::manager(shared.spec.id);
                    shared.local(LocalSchedulerEvent::Demand(me, Arc::from(code), Box::new(demand)));
                }
                ActorManagerEffect::Return(lease) => give_back(shared, lease),
                ActorManagerEffect::Keep(code) => shared.pool(WorkerPoolEvent::Keep(code)),
                ActorManagerEffect::Release(exe) => shared.pool(WorkerPoolEvent::Release(exe)),
                ActorManagerEffect::Host(host, hosted) => shared.router.to_process(host, NodeToWorker::Host(hosted)),
                ActorManagerEffect::End { host, actor, reason, drain } => {
                    shared.router.to_process(host, NodeToWorker::EndActor { actor, reason, drain });
                    if !drain {
                        super::worker_pool::enforce(shared, host);
                    }
                }
                ActorManagerEffect::Saved { host, actor, calls } => {
                    shared.router.to_process(host, NodeToWorker::CheckpointSaved { actor, calls });
                }
                ActorManagerEffect::Tell(to, actor, place) => {
                    shared.router.to_process(to, NodeToWorker::Actor { actor, place: seen_by(shared, to, place) });
                }
                ActorManagerEffect::Notify(to, actor, notice) => {
                    shared.router.to_process(to, NodeToWorker::ActorNotice(actor, notice));
                }
                ActorManagerEffect::ToManager(other, request) => to_manager(shared, other, *request),
                ActorManagerEffect::Stays(lease, why) => {
                    shared.to_drainer(lease.node, DrainMessage::ActorStays(lease, why))
                }
                // The creator registers a named actor itself, because the name may be taken.
                ActorManagerEffect::Register(new) if new.spec.name.is_some() => {}
                ActorManagerEffect::Register(new) => {
                    let spec = Box::new(new.spec.clone());
                    shared.gcs.record(ActorWrite::Register { spec, if_exists: IfExists::Fail });
                }
                ActorManagerEffect::Step(actor, incarnation, step) => {
                    if matches!(step, ActorStep::Restarting) {
                        let event = self.restarts.on_restart(actor, incarnation + 1);
                        shared.addresses.state(StateEvent::Event(event));
                    }
                    shared.gcs.record(ActorWrite::Step { actor, incarnation, step });
                }
                ActorManagerEffect::Warn(creator, actor, reason) => {
                    shared.router.to_process(creator, NodeToWorker::ActorUnschedulable { actor, reason });
                }
                ActorManagerEffect::Forget(actor) => shared.gcs.record(ActorWrite::Delete(actor)),
                ActorManagerEffect::Save(actor, writes) => self.write(RecordWork::Save(actor, writes.into())),
                ActorManagerEffect::Announce => self.write(RecordWork::Announce),
                ActorManagerEffect::TakeOver { host, actor, lease } => {
                    shared.router.to_process(host, NodeToWorker::TakeOver { actor, lease });
                }
            }
        }
        self.effects = effects;
    }

    fn write(&mut self, work: RecordWork) {
        let writer = self.record_writer.get_or_insert_with(|| RecordWriter::new(self.shared.clone()).start());
        writer.do_send(work);
    }

    fn pass(&mut self) {
        self.pass_due = false;
        self.core.place(self.shared.now(), &mut self.effects);
        self.carry_out();
    }
}

fn give_back(shared: &NodeShared, lease: LeaseId) {
    if lease.node == shared.spec.id {
        shared.local(LocalSchedulerEvent::Return(lease, LeaseEnd::Idle));
    } else {
        shared.router.to_node(lease.node, &NodeToNode::Return(lease, LeaseEnd::Idle));
    }
}

fn to_manager(shared: &NodeShared, LinkedActor { id, owner }: LinkedActor, request: ActorRequest) {
    let from = ProcessId::manager(shared.spec.id);
    if owner.node == from.node {
        shared.actors(ActorManagerEvent::Request(from, None, request));
    } else if shared.router.has_node(owner.node) {
        shared.router.to_node(owner.node, &NodeToNode::Actor { from, code: None, request });
    } else if owner.is_manager() {
        shared.addresses.takeover(TakeoverEvent::Request(from, id, request));
    }
}

/// Sets the endpoints of a host on this node to those that the process `to` can use. The Unix socket is included only if `to` can reach it.
fn seen_by(shared: &NodeShared, to: ProcessId, place: ActorStatus) -> ActorStatus {
    match place {
        ActorStatus::Alive { process, .. } if process.node == shared.spec.id => {
            ActorStatus::Alive { process, endpoints: shared.endpoints_of(process, to) }
        }
        other => other,
    }
}

impl Ticking for ActorManager {
    const PERIOD: Duration = TICK_PERIOD;

    fn ticks(&mut self) -> &mut Ticks {
        &mut self.ticks
    }

    fn is_busy(&self) -> bool {
        self.core.waits_for_time()
    }

    fn on_tick(&mut self, _: &mut Context<Self>) {
        if self.is_busy() {
            self.core.on_time(self.shared.now(), &mut self.effects);
            self.carry_out();
        }
    }
}

impl Actor for ActorManager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(1_024);
        self.start_ticks(ctx);
    }
}

/// Triggers the placement of queued actors. The manager sends it to itself, and handles it after all messages that have arrived by now.
#[derive(Message)]
#[rtype(result = "()")]
struct Pass;

impl Handler<Pass> for ActorManager {
    type Result = ();

    fn handle(&mut self, _: Pass, ctx: &mut Context<Self>) {
        self.pass();
        self.hasten_ticks(ctx);
    }
}

impl Handler<ActorManagerEvent> for ActorManager {
    type Result = ();

    fn handle(&mut self, event: ActorManagerEvent, ctx: &mut Context<Self>) {
        let now = self.shared.now();
        self.restarts.on_event(&event);
        match event {
            ActorManagerEvent::Request(from, code, request) => self.on_request(from, code, request),
            ActorManagerEvent::Received(frame) => self.on_received(*frame),
            ActorManagerEvent::ProcessDied(process, reason) => {
                self.core.on_process_died(now, process, &reason, &mut self.effects)
            }
            ActorManagerEvent::Node(node) => self.core.on_node(node),
            ActorManagerEvent::NodeDied(node, reason) => self.core.on_node_died(now, node, &reason, &mut self.effects),
            ActorManagerEvent::Draining(node, is_draining) => self.core.on_draining(node, is_draining),
            ActorManagerEvent::Leaving(is_leaving) => self.core.on_leaving(is_leaving),
            ActorManagerEvent::Saved(actor) => self.core.on_saved(actor, &mut self.effects),
            ActorManagerEvent::NotSaved(actor, why) => {
                let reason = format!("its record cannot be saved: {why}");
                let drain = false;
                self.core.on_end(actor, &reason, drain, &mut self.effects);
            }
            ActorManagerEvent::TakenOver(taken) => {
                let (info, loaded) = *taken;
                self.core.on_taken_over(now, &info, loaded, &mut self.effects);
            }
        }
        self.carry_out();
        if !self.pass_due {
            self.pass_due = true;
            ctx.notify(Pass);
        }
    }
}

impl Handler<Unsettled> for ActorManager {
    type Result = usize;

    fn handle(&mut self, _: Unsettled, _: &mut Context<Self>) -> usize {
        self.core.unsettled()
    }
}

/// Requests the detached actors that wait for a new build, each with a text for users.
#[derive(Message)]
#[rtype(result = "Vec<(ActorId, String)>")]
pub(super) struct MissingBuilds;

impl Handler<MissingBuilds> for ActorManager {
    type Result = MessageResult<MissingBuilds>;

    fn handle(&mut self, _: MissingBuilds, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.core.missing_builds())
    }
}
