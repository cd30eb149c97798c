//! Drains a node: moves its actors and the last copies of objects to other nodes, and ends the node when nothing is left to lose.
//!
//! At each tick of a drain:
//!
//! 1. The local scheduler recalls the leases of tasks, and asks the managers of actors to move their actors. Work in a bundle
//!    follows when the global scheduler of its group has moved the bundle.
//! 2. The worker pool ends the workers that no other process needs. Workers hand their objects over first.
//! 3. Other nodes are requested to keep copies of objects ([`core`] chooses them).
//! 4. Once nothing else is left, the node requests the [permit](super::gcs_membership::core::Permits) to leave.
//!
//! The load report of the node names everything that the drain still waits for. All nodes track the draining nodes, and avoid them.

pub mod core;
mod observers;

use std::{
    pin::pin,
    sync::{atomic::Ordering, Arc},
    time::Duration,
};

use actinic_actors_base::spawn;
use actinic_actors_wire::protocol::{objects::ObjectMessage, DrainMessage, NodeToNode, NodeToWorker};
use actinic_gcs::NodeId;
use actix::prelude::*;
use futures::future::{FusedFuture, FutureExt};
use tokio::time::{timeout_at, Instant};

use self::core::{DrainEffect, DrainerCore, Leave};
pub(super) use self::{core::Survey, observers::DrainObservers};
use super::{
    actor_manager::ActorManagerEvent,
    gcs_membership::{core::Quorums, permit_row},
    global_scheduler::GlobalSchedulerEvent,
    local_scheduler::LocalSchedulerEvent,
    submissions::STOP_GRACE,
    worker_pool::WorkerPoolEvent,
    NodeShared,
};

const TICK: Duration = Duration::from_millis(100);
/// The longest wait for the end of killed workers.
const KILL_WAIT_MAX: Duration = Duration::from_millis(500);
/// A longer grace time could overflow the clock.
const GRACE_MAX: Duration = Duration::from_secs(1 << 30);

/// A message from another node, or from this node.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct DrainerEvent(pub(super) NodeId, pub(super) DrainMessage);

pub(super) struct Drainer {
    shared: Arc<NodeShared>,
    core: DrainerCore,
    is_ticking: bool,
    /// Whether the control store may have a permit for this node to leave.
    may_have_permit: bool,
}

impl NodeShared {
    pub(super) fn to_drainer(&self, node: NodeId, message: DrainMessage) {
        if node == self.spec.id {
            self.addresses.drainer(DrainerEvent(node, message));
        } else {
            self.router.to_node(node, &NodeToNode::Drain(message));
        }
    }
}

/// Drains this node until it is empty, or until its grace time ends. Submissions that still run get SIGTERM before the grace time ends.
pub(super) async fn drain_for_grace(shared: &NodeShared) {
    let grace = shared.lifecycle.options.grace;
    if grace.is_zero() {
        return;
    }
    tracing::info!("draining for up to {} s (--grace); another signal ends the node at once", grace.as_secs());
    shared.lifecycle.is_terminating.store(true, Ordering::Release);
    shared.to_drainer(shared.spec.id, DrainMessage::Request(true));
    let end = Instant::now() + grace.min(GRACE_MAX);
    let mut stopped = pin!(shared.lifecycle.stopped().fuse());
    let eviction_at = end - STOP_GRACE.min(grace / 2);
    let _ = timeout_at(eviction_at, &mut stopped).await;
    if shared.lifecycle.fenced().is_none() && !shared.submissions.running().is_empty() {
        let _ = timeout_at(end, shared.submissions.evict()).await;
    }
    if stopped.is_terminated() {
        return;
    }
    let is_overdue = timeout_at(end, stopped).await.is_err();
    if is_overdue {
        let status = shared.addresses.status().await;
        let own_status = status.nodes.into_iter().find(|node| node.spec.id == shared.spec.id);
        let obstacles = own_status.and_then(|node| node.load.draining).unwrap_or_default();
        let left = obstacles.join("; ");
        tracing::warn!(left, "the grace time is over before the drain is complete");
        end_running_tasks(shared).await;
    }
}

/// Ends the workers of tasks, without using up a retry of these tasks.
async fn end_running_tasks(shared: &NodeShared) {
    let (mut leases, _) = shared.addresses.workers().await.unwrap_or_default();
    leases.retain(|lease| !lease.owner.is_manager());
    for lease in &leases {
        shared.router.to_process(lease.owner, NodeToWorker::Evicted(lease.worker));
    }
    let workers: Vec<_> = leases.iter().map(|lease| lease.worker).collect();
    for worker in &workers {
        shared.pool(WorkerPoolEvent::Kill(worker.worker, "the grace time of its node is over".to_owned()));
    }
    // The end of a worker is reported when the worker leaves the table of processes.
    let until = Instant::now() + KILL_WAIT_MAX;
    let any_is_listed = || workers.iter().any(|worker| shared.processes.code_of(worker.worker).is_some());
    while any_is_listed() && Instant::now() < until {
        tokio::time::sleep(TICK / 10).await;
    }
}

/// Whether the control store lets this node leave. The node requests a permit only if `is_ready` is set.
async fn ask_to_leave(shared: &Arc<NodeShared>, is_ready: bool) -> Leave {
    let view = shared.cluster_view();
    let healthy = shared.healthy_replicas(&view);
    let quorums = Quorums { voters: &view.row.voters, healthy: &healthy };
    if let Err(hindrance) = quorums.can_spare(shared.spec.id, &[]) {
        return Leave::Hindered(hindrance);
    }
    if !is_ready {
        return Leave::NotRequested;
    }
    let shared = shared.clone();
    match spawn::blocking(move || permit_row::request_leave(&shared)).await {
        Ok(Ok(())) => Leave::Permitted,
        Ok(Err(hindrance)) => Leave::Hindered(hindrance),
        Err(_) => Leave::NotRequested,
    }
}

/// Collects what this node still has. `None` once the node ends.
async fn survey(shared: &Arc<NodeShared>, is_ready: bool) -> Option<Survey> {
    // Request the permit before the survey, since the node can get further work while it waits for the control store.
    let leave = ask_to_leave(shared, is_ready).await;
    let survey = shared.addresses.survey().await?;
    let (leases, _) = shared.addresses.workers().await?;
    Some(Survey {
        leave,
        jobs: shared.processes.jobs(),
        nodes: shared.router.nodes(),
        submissions: shared.submissions.running(),
        is_terminating: shared.lifecycle.is_terminating.load(Ordering::Acquire),
        runs_tasks: leases.iter().any(|lease| !lease.owner.is_manager()),
        ..survey
    })
}

/// If this node is draining, gives its task events and output to a node that stays. A node with a replica is preferred.
pub(super) async fn hand_history_over(shared: &NodeShared) {
    let draining = shared.lifecycle.draining.lock().clone();
    let stays = |node: &NodeId| !draining.contains(node) && shared.router.has_node(*node);
    let heir = shared.voters().into_iter().chain(shared.router.nodes()).find(stays);
    if let Some(heir) = heir
        && draining.contains(&shared.spec.id)
    {
        shared.addresses.hand_history_over(heir).await;
    }
}

impl Drainer {
    pub(super) fn new(shared: Arc<NodeShared>) -> Self {
        Self { core: DrainerCore::new(shared.spec.id), shared, is_ticking: false, may_have_permit: false }
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        let is_draining = self.core.is_draining();
        self.is_ticking = is_draining || self.may_have_permit;
        if !self.is_ticking {
            return;
        }
        let shared = self.shared.clone();
        let is_ready = self.core.is_ready();
        let may_have_permit = self.may_have_permit;
        let round = async move {
            let survey = if is_draining { survey(&shared, is_ready).await } else { None };
            let is_permitted = survey.as_ref().is_some_and(|survey| survey.leave == Leave::Permitted);
            // A request for the permit may have been granted without an answer. The next round returns that permit, or confirms it.
            let must_return = may_have_permit && !is_permitted;
            let mut is_returned = false;
            if must_return {
                is_returned = spawn::blocking(move || permit_row::return_leave(&shared)).await.unwrap_or(false);
            }
            let may_hold_or_get_permit = may_have_permit || is_ready;
            (survey, may_hold_or_get_permit && !is_returned)
        };
        ctx.spawn(round.into_actor(self).map(|(survey, may_have_permit), this, ctx| {
            this.may_have_permit = may_have_permit;
            let mut effects = Vec::new();
            if let Some(survey) = survey {
                this.core.on_survey(&survey, &mut effects);
            }
            this.carry_out(effects);
            ctx.run_later(TICK, Self::tick);
        }));
    }

    fn carry_out(&self, effects: Vec<DrainEffect>) {
        let shared = &self.shared;
        for effect in effects {
            match effect {
                DrainEffect::Avoid(node, is_draining) => {
                    if is_draining {
                        shared.lifecycle.draining.lock().insert(node);
                    } else {
                        shared.lifecycle.draining.lock().remove(&node);
                    }
                    shared.local(LocalSchedulerEvent::Draining(node, is_draining));
                    shared.global(GlobalSchedulerEvent::Draining(node, is_draining));
                    shared.actors(ActorManagerEvent::Draining(node, is_draining));
                    if node == shared.spec.id {
                        tracing::info!(is_draining, "the drain of this node begins or is cancelled");
                        shared.pool(WorkerPoolEvent::Draining(is_draining));
                        shared.submissions.wake();
                    }
                }
                DrainEffect::Announce(is_draining) => {
                    shared.router.to_all_nodes(&NodeToNode::Drain(DrainMessage::IsDraining(is_draining)));
                }
                DrainEffect::Adopt(node, (stored, owner, bytes)) => {
                    shared.router.to_node(node, &NodeToNode::Object(ObjectMessage::Adopt { stored, owner, bytes }));
                }
                DrainEffect::Leaving(is_leaving) => shared.actors(ActorManagerEvent::Leaving(is_leaving)),
                DrainEffect::Report(obstacles) => shared.local(LocalSchedulerEvent::DrainObstacles(obstacles)),
                DrainEffect::Send(node, message) => shared.to_drainer(node, message),
                DrainEffect::Confirm(node) => shared.lifecycle.drains.lock().on_completed(node),
                DrainEffect::End => {
                    shared.lifecycle.drains.lock().on_completed(shared.spec.id);
                    tracing::info!("the node is drained");
                    shared.lifecycle.stop();
                }
            }
        }
    }
}

impl Actor for Drainer {
    type Context = Context<Self>;
}

impl Handler<DrainerEvent> for Drainer {
    type Result = ();

    fn handle(&mut self, DrainerEvent(from, message): DrainerEvent, ctx: &mut Context<Self>) {
        let mut effects = Vec::new();
        self.core.on_message(from, message, &mut effects);
        self.carry_out(effects);
        if !self.is_ticking {
            self.tick(ctx);
        }
    }
}
