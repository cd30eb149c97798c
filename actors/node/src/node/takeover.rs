//! Continues detached actors after the loss of their managing node.
//!
//! 1. The session with the managing node ends. The local scheduler keeps the leases of its detached actors as *orphans*, and the
//!    actors continue to run. Answers that wait for a checkpoint are held.
//! 2. The node is declared dead. One node takes over each actor in the control store, and reads its record ([`core`] decides
//!    which). An actor with a living host continues there; the others restart from their last checkpoint.
//! 3. Handles still name the former managing node. The [`Takeover`] actor finds the present one for their requests.
//!
//! If the managing node lives, it restarts the actor elsewhere. The record then names no orphan any more, and this node ends it.
//!
//! The node that hosts an actor takes it over, since its lease and its worker are there. For that, each checkpoint of a
//! detached actor is a replicated write.
//!
//! After a node is declared dead:
//!
//! - Another node takes over the detached actors that the dead one has managed. Those on living nodes need no restart. Until then, new
//!   handles and answers that follow a checkpoint wait.
//! - Its bundles are placed again, and the placement groups that were created there end, unless they are detached.
//! - After the loss of the head, the node of its creator manages each new detached actor.

pub mod core;
mod groups;

use std::{sync::Arc, time::Duration};

use actinic_gcs::{
    spec::{ActorDeath, ActorInfo, ActorState},
    tables::{ActorStep, ActorWrite},
    ActorId, NodeId,
};
use actix::prelude::*;

use self::core::{ListedActor, Pass, TakeoverCore, TakeoverEffect};
use super::{
    actor_manager::{
        core::{LoadedActor, Root},
        ActorManagerEvent,
    },
    local_scheduler::LocalSchedulerEvent,
    worker_pool::WorkerPoolEvent,
    NodeShared,
};
use crate::{
    gcs::client::GcsError,
    protocol::{ActorRequest, LeaseEnd, LeaseId, NodeToNode, NodeToWorker, ProcessId},
    sorted::OrderBy,
    spawn,
};

#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum TakeoverEvent {
    /// The list of living nodes has changed.
    NodesChanged,
    /// Another node has created or ended a detached actor.
    ActorsChanged,
    /// The session with the managing node of this lease's actor has ended.
    Orphaned(LeaseId, ProcessId),
    /// A process of this node has a request for a detached actor, and the managing node in its handle is not connected.
    Request(ProcessId, ActorId, ActorRequest),
}

/// The answers of the control store in one pass. A pass ends at its first error.
#[derive(Default)]
struct PassAnswers {
    /// Actors that this node or another one has taken over.
    settled: Vec<ActorId>,
    listed: Option<Vec<ListedActor>>,
    rows: Vec<(ActorId, Option<ActorInfo>)>,
}

pub(super) struct Takeover {
    shared: Arc<NodeShared>,
    core: TakeoverCore,
    timer: Option<SpawnHandle>,
}

impl Takeover {
    pub(super) fn new(shared: Arc<NodeShared>) -> Self {
        Self { core: TakeoverCore::new(shared.spec.id), shared, timer: None }
    }

    /// Starts a pass if one is due, or sets the timer for the next one.
    fn advance(&mut self, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let now = self.shared.now();
        if let Some(pass) = self.core.begin_pass(now) {
            let shared = self.shared.clone();
            // Requests to the control store block their thread.
            let answers = spawn::blocking(move || run_pass(&shared, &pass));
            ctx.spawn(answers.into_actor(self).map(|answers, this, ctx| {
                this.on_answers(answers.unwrap_or_default());
                this.advance(ctx);
            }));
        } else if let Some(deadline) = self.core.deadline() {
            let wait = Duration::from_millis(deadline.0.saturating_sub(now.0).max(1));
            self.timer = Some(ctx.run_later(wait, Self::advance));
        }
    }

    fn on_answers(&mut self, answers: PassAnswers) {
        let (shared, mut effects) = (&*self.shared, Vec::new());
        answers.settled.into_iter().for_each(|actor| self.core.on_settled(actor));
        if let Some(listed) = answers.listed {
            self.core.on_list(&listed, &alive(shared), &mut effects);
        }
        for (actor, row) in answers.rows {
            self.core.on_row(shared.now(), actor, row.as_ref(), |node| shared.router.has_node(node), &mut effects);
        }
        self.core.end_pass(shared.now());
        effects.into_iter().for_each(|effect| carry_out(shared, effect));
    }
}

impl Actor for Takeover {
    type Context = Context<Self>;
}

impl Handler<TakeoverEvent> for Takeover {
    type Result = ();

    fn handle(&mut self, event: TakeoverEvent, ctx: &mut Context<Self>) {
        match event {
            TakeoverEvent::NodesChanged => self.core.on_nodes_changed(),
            TakeoverEvent::ActorsChanged => self.core.on_actors_changed(&alive(&self.shared)),
            TakeoverEvent::Orphaned(lease, worker) => self.core.on_orphaned(lease, worker),
            TakeoverEvent::Request(from, actor, request) => {
                self.core.on_request(self.shared.now(), from, actor, request);
            }
        }
        self.advance(ctx);
    }
}

fn carry_out(shared: &NodeShared, effect: TakeoverEffect) {
    match effect {
        TakeoverEffect::Abandon(worker, lease) => {
            shared.router.to_process(worker, NodeToWorker::AbandonActor(lease));
            shared.local(LocalSchedulerEvent::Return(lease, LeaseEnd::Idle));
        }
        TakeoverEffect::Keep(code) => shared.pool(WorkerPoolEvent::Keep(code)),
        TakeoverEffect::Release(exe) => shared.pool(WorkerPoolEvent::Release(exe)),
        TakeoverEffect::Forward { to, from, request } if to == shared.spec.id => {
            shared.actors(ActorManagerEvent::Request(from, None, request));
        }
        TakeoverEffect::Forward { to, from, request } => {
            shared.router.to_node(to, &NodeToNode::Actor { from, code: None, request });
        }
        TakeoverEffect::Tell(to, actor, place) => shared.router.to_process(to, NodeToWorker::Actor { actor, place }),
    }
}

/// The living nodes, the oldest first.
fn alive(shared: &NodeShared) -> Vec<NodeId> {
    let mut nodes: Vec<_> = shared.cluster_view().nodes.iter().map(|info| (info.registered_at, info.spec.id)).collect();
    nodes.order();
    nodes.into_iter().map(|(_, node)| node).collect()
}

fn run_pass(shared: &NodeShared, pass: &Pass) -> PassAnswers {
    let mut answers = PassAnswers::default();
    match request_all(shared, pass, &mut answers) {
        Ok(()) | Err(GcsError::Closed) => {}
        Err(error) => tracing::warn!(%error, "cannot check the detached actors; trying again"),
    }
    answers
}

fn request_all(shared: &NodeShared, pass: &Pass, answers: &mut PassAnswers) -> Result<(), GcsError> {
    for (actor, from) in &pass.takeovers {
        match take_over(shared, *actor, *from) {
            // A refusal means that another node was faster, or that the actor is dead.
            Ok(()) | Err(GcsError::Refused(_)) => answers.settled.push(*actor),
            Err(error) => return Err(error),
        }
    }
    if pass.lists {
        if alive(shared).first() == Some(&shared.spec.id) {
            groups::take_over_all(shared)?;
        }
        answers.listed = Some(list(shared)?);
    }
    for actor in &pass.rows {
        answers.rows.push((*actor, shared.gcs.actor(*actor)?));
    }
    Ok(())
}

pub(super) fn list(shared: &NodeShared) -> Result<Vec<ListedActor>, GcsError> {
    let mut listed = Vec::new();
    for actor in shared.gcs.detached_actors()? {
        let (Some(owner), Some(root)) = (actor.info.spec.owner, Root::decode(&actor.root)) else {
            bury_damaged(shared, &actor.info);
            continue;
        };
        listed.push(ListedActor { id: actor.info.spec.id, manager: owner.node, host: root.host, code: root.code });
    }
    Ok(listed)
}

fn take_over(shared: &NodeShared, actor: ActorId, from: NodeId) -> Result<(), GcsError> {
    shared.gcs.write(ActorWrite::TakeOver { actor, from, to: shared.spec.id })?;
    // Read afterwards, since a write of the dead node may have been applied after the list.
    let (root, parts) = shared.gcs.detached_record(actor)?;
    let Some(info) = shared.gcs.actor(actor)?.filter(|info| info.state != ActorState::Dead) else { return Ok(()) };
    match root.and_then(|root| LoadedActor::new(Root::decode(&root)?, &parts)) {
        Some(loaded) => {
            tracing::info!(%actor, class = &*info.spec.class_name, %from, "took over a detached actor");
            shared.actors(ActorManagerEvent::TakenOver(Box::new((info, loaded))));
        }
        None => bury_damaged(shared, &info),
    }
    Ok(())
}

fn bury_damaged(shared: &NodeShared, info: &ActorInfo) {
    let message = "its record in the control store cannot be decoded; create the actor again".to_owned();
    tracing::error!(actor = %info.spec.id, "a detached actor ends: {message}");
    let step = ActorStep::Dead(ActorDeath::CreationFailed { message });
    shared.gcs.record(ActorWrite::Step { actor: info.spec.id, incarnation: info.incarnation, step });
}
