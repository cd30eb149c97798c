//! Drains a node: moves its actors and the last copies of objects to other nodes, and ends it when nothing is left to lose.
//!
//! At each tick of a drain:
//!
//! 1. The local scheduler recalls the leases of tasks, and requests the managers of actors to move them.
//! 2. The worker pool ends the workers that no other process needs.
//! 3. Other nodes are requested to keep copies of objects ([`core`] chooses them).
//!
//! The load report of the node names everything that it still waits for. All nodes know which others are drained, and avoid them.

mod core;
mod observers;

use std::{sync::Arc, time::Duration};

use actinic_gcs::NodeId;
use actix::prelude::*;

use self::core::{DrainEffect, DrainerCore};
pub(super) use self::{core::Survey, observers::DrainObservers};
use super::{
    actor_manager::ActorManagerEvent, local_scheduler::LocalSchedulerEvent, worker_pool::WorkerPoolEvent, NodeShared,
};
use crate::protocol::{objects::ObjectMessage, DrainMessage, NodeToNode};

const TICK: Duration = Duration::from_millis(100);

/// A message of another node, or of this one.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct DrainerEvent(pub(super) NodeId, pub(super) DrainMessage);

pub(super) struct Drainer {
    shared: Arc<NodeShared>,
    core: DrainerCore,
    is_ticking: bool,
}

impl NodeShared {
    pub(super) fn to_drainer(&self, node: NodeId, message: DrainMessage) {
        match node == self.spec.id {
            true => self.addresses.drainer(DrainerEvent(node, message)),
            false => self.router.to_node(node, &NodeToNode::Drain(message)),
        }
    }
}

impl Drainer {
    pub(super) fn new(shared: Arc<NodeShared>) -> Self {
        Self { core: DrainerCore::new(shared.spec.id), shared, is_ticking: false }
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.is_ticking = self.core.is_draining();
        if !self.is_ticking {
            return;
        }
        let shared = self.shared.clone();
        let survey = async move {
            let mut survey = shared.addresses.survey().await?;
            let survives = |voters: &Vec<(String, bool)>| {
                let others = voters.iter().filter(|(address, lives)| *lives && *address != shared.spec.address);
                others.count() > voters.len() / 2
            };
            // A node that has just started knows no replicas yet.
            let shards = shared.gcs_status().shards;
            survey.is_gcs_safe = !shards.is_empty() && shards.iter().all(survives);
            (survey.jobs, survey.nodes) = (shared.processes.jobs(), shared.router.nodes());
            Some(survey)
        };
        ctx.spawn(survey.into_actor(self).map(|survey, this, ctx| {
            let mut effects = Vec::new();
            survey.iter().for_each(|survey| this.core.on_survey(survey, &mut effects));
            this.carry_out(effects);
            ctx.run_later(TICK, Self::tick);
        }));
    }

    fn carry_out(&self, effects: Vec<DrainEffect>) {
        let shared = &self.shared;
        for effect in effects {
            match effect {
                DrainEffect::Avoid(node, is_draining) => {
                    shared.local(LocalSchedulerEvent::Draining(node, is_draining));
                    shared.actors(ActorManagerEvent::Draining(node, is_draining));
                    if node == shared.spec.id {
                        tracing::info!(is_draining, "the drain of this node begins or is cancelled");
                        shared.pool(WorkerPoolEvent::Draining(is_draining));
                    }
                }
                DrainEffect::Announce(is_draining) => {
                    shared.router.to_all_nodes(&NodeToNode::Drain(DrainMessage::IsDraining(is_draining)));
                }
                DrainEffect::Adopt(node, (stored, owner, bytes)) => {
                    shared.router.to_node(node, &NodeToNode::Object(ObjectMessage::Adopt { stored, owner, bytes }));
                }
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
