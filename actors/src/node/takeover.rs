//! Continues detached actors after the loss of their managing node.
//!
//! 1. The session with the managing node ends. The local scheduler keeps the leases of its detached actors as *orphans*, and the
//!    actors continue to run. Answers that wait for a checkpoint are held.
//! 2. The node is declared dead. One node takes over each actor in the control store, and reads its record ([`core`] decides
//!    which). An actor with a living host continues there; the others restart from their last checkpoint.
//! 3. Handles still name the former managing node. The thread of this module finds the present one for their requests.
//!
//! If the managing node lives, it restarts the actor elsewhere. The record then names no orphan any more, and this node ends it.

mod core;

use std::{
    collections::BTreeMap,
    io,
    sync::{mpsc, Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use actinic_gcs::{
    spec::{ActorDeath, ActorInfo, ActorState},
    tables::{ActorStep, ActorWrite},
    ActorId, NodeId,
};

use self::core::{ListedActor, TakeoverCore, TakeoverEffect};
use super::{
    actor_manager::{
        core::{LoadedActor, Root, UNKNOWN_MS_MAX},
        ActorManagerEvent,
    },
    local_scheduler::LocalSchedulerEvent,
    worker_pool::WorkerPoolEvent,
    NodeShared,
};
use crate::{
    gcs::client::GcsError,
    net::frame::decode,
    protocol::{ActorRequest, ActorStatus, LeaseEnd, LeaseId, NodeToNode, NodeToWorker, ProcessId},
    supervision::Exit,
};

/// Interval between two passes while anything is unsettled.
const PASS_INTERVAL: Duration = Duration::from_millis(200);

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

/// The requests for one actor. Of each process, one `Watch` and one `End` are kept.
struct WaitingRequests {
    since: Instant,
    requests: BTreeMap<(ProcessId, bool), ActorRequest>,
}

struct Takeover {
    core: TakeoverCore,
    waiting: BTreeMap<ActorId, WaitingRequests>,
    is_list_due: bool,
}

/// Starts the thread. It ends when the sender is dropped.
pub(super) fn start(shared: &Arc<NodeShared>) -> io::Result<mpsc::Sender<TakeoverEvent>> {
    let (sender, events) = mpsc::channel();
    let takeover = Takeover { core: TakeoverCore::new(shared.spec.id), waiting: BTreeMap::new(), is_list_due: false };
    let shared = Arc::downgrade(shared);
    thread::Builder::new().name("actinic-takeover".to_owned()).spawn(move || takeover.run(&shared, &events))?;
    Ok(sender)
}

/// The living nodes, the oldest first.
fn alive(shared: &NodeShared) -> Vec<NodeId> {
    let mut nodes: Vec<_> = shared.cluster_view().nodes.iter().map(|info| (info.registered_at, info.spec.id)).collect();
    nodes.sort_unstable();
    nodes.into_iter().map(|(_, node)| node).collect()
}

impl Takeover {
    fn run(mut self, shared: &Weak<NodeShared>, events: &mpsc::Receiver<TakeoverEvent>) -> Option<()> {
        loop {
            let first = if self.is_list_due || !self.waiting.is_empty() { None } else { Some(events.recv().ok()?) };
            let shared = shared.upgrade()?;
            first.into_iter().chain(events.try_iter()).for_each(|event| self.on_event(&shared, event));
            match self.pass(&shared) {
                Ok(()) => {}
                Err(GcsError::Closed) => return None,
                Err(error) => tracing::warn!(%error, "cannot check the detached actors; trying again"),
            }
            drop(shared);
            if self.is_list_due || !self.waiting.is_empty() {
                thread::sleep(PASS_INTERVAL);
            }
        }
    }

    fn on_event(&mut self, shared: &NodeShared, event: TakeoverEvent) {
        match event {
            TakeoverEvent::NodesChanged => self.is_list_due = true,
            TakeoverEvent::ActorsChanged => self.is_list_due |= self.core.is_keeper(&alive(shared)),
            TakeoverEvent::Orphaned(lease, worker) => {
                self.core.on_orphaned(lease, worker);
                self.is_list_due = true;
            }
            TakeoverEvent::Request(from, actor, request) => {
                let new = || WaitingRequests { since: Instant::now(), requests: BTreeMap::new() };
                let key = (from, matches!(request, ActorRequest::End { .. }));
                self.waiting.entry(actor).or_insert_with(new).requests.insert(key, request);
            }
        }
    }

    fn pass(&mut self, shared: &NodeShared) -> Result<(), GcsError> {
        if self.is_list_due {
            self.is_list_due = self.list(shared)?;
        }
        for actor in self.waiting.keys().copied().collect::<Vec<_>>() {
            self.forward(shared, actor, shared.gcs.actor(actor)?);
        }
        Ok(())
    }

    /// Lists the detached actors, and carries out what follows. Returns whether they must be listed again.
    fn list(&mut self, shared: &NodeShared) -> Result<bool, GcsError> {
        let mut listed = Vec::new();
        for actor in shared.gcs.detached_actors()? {
            let (Some(owner), Ok(root)) = (actor.info.spec.owner, decode::<Root>(&actor.root)) else {
                bury_damaged(shared, &actor.info);
                continue;
            };
            listed.push(ListedActor { id: actor.info.spec.id, manager: owner.node, host: root.host, code: root.code });
        }
        let mut effects = Vec::new();
        let again = self.core.on_list(&listed, &alive(shared), &mut effects);
        for effect in effects {
            match effect {
                TakeoverEffect::TakeOver(at) => take_over(shared, listed[at].id, listed[at].manager),
                TakeoverEffect::Abandon(worker, lease) => {
                    shared.router.to_process(worker, NodeToWorker::AbandonActor(lease));
                    shared.local(LocalSchedulerEvent::Return(lease, LeaseEnd::Idle));
                }
                TakeoverEffect::Keep(code) => shared.pool(WorkerPoolEvent::Keep(code)),
                TakeoverEffect::Release(exe) => shared.pool(WorkerPoolEvent::Release(exe)),
            }
        }
        Ok(again)
    }

    /// Sends the requests for an actor to its present managing node, if that is connected.
    fn forward(&mut self, shared: &NodeShared, actor: ActorId, info: Option<ActorInfo>) {
        let is_overdue = |waiting: &WaitingRequests| waiting.since.elapsed() > Duration::from_millis(UNKNOWN_MS_MAX);
        let manager = match &info {
            Some(info) if info.state == ActorState::Dead => None,
            Some(info) => match info.spec.owner.map(|owner| owner.node) {
                Some(node) if node != shared.spec.id && !shared.router.has_node(node) => return,
                manager => manager,
            },
            None if self.waiting.get(&actor).is_some_and(is_overdue) => None,
            None => return,
        };
        for ((from, _), request) in self.waiting.remove(&actor).into_iter().flat_map(|waiting| waiting.requests) {
            match manager {
                Some(node) if node == shared.spec.id => shared.actors(ActorManagerEvent::Request(from, None, request)),
                Some(node) => shared.router.to_node(node, &NodeToNode::Actor { from, code: None, request }),
                None => {
                    let place = dead(info.as_ref().and_then(|info| info.death.as_ref()));
                    shared.router.to_process(from, NodeToWorker::Actor { actor, place });
                }
            }
        }
    }
}

fn dead(death: Option<&ActorDeath>) -> ActorStatus {
    let reason = match death {
        Some(ActorDeath::Killed) => "it was killed",
        Some(ActorDeath::CreationFailed { message } | ActorDeath::RestartsSpent { message }) => message,
        Some(ActorDeath::OwnerDied) => "its managing node was lost during its creation",
        _ => "it ended long ago, or was never created",
    };
    let exit = if death == Some(&ActorDeath::Killed) { Exit::Killed } else { Exit::Failed(reason.to_owned()) };
    ActorStatus::Dead { reason: reason.to_owned(), exit, host_answers: false }
}

/// Takes over an actor, unless another node was faster. Once the write may be applied, no other node does so: errors are retried.
fn take_over(shared: &NodeShared, actor: ActorId, from: NodeId) {
    loop {
        match try_take_over(shared, actor, from) {
            Ok(()) | Err(GcsError::Refused(_) | GcsError::Closed) => return,
            Err(error) => tracing::warn!(%actor, %error, "cannot take over a detached actor; trying again"),
        }
        thread::sleep(PASS_INTERVAL);
    }
}

fn try_take_over(shared: &NodeShared, actor: ActorId, from: NodeId) -> Result<(), GcsError> {
    shared.gcs.write(ActorWrite::TakeOver { actor, from, to: shared.spec.id })?;
    // Read afterwards, since a write of the dead node may have been applied after the list.
    let (root, parts) = shared.gcs.detached_record(actor)?;
    let Some(info) = shared.gcs.actor(actor)?.filter(|info| info.state != ActorState::Dead) else { return Ok(()) };
    match root.and_then(|root| LoadedActor::new(decode(&root).ok()?, &parts)) {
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
