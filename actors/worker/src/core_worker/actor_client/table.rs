//! The actors of other processes that this process calls, watches or owns.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use actinic_actors_base::{
    panics,
    recent::{push_pruned, Recent},
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{ActorStatus, ProcessId};
use actinic_gcs::{spec::ActorDeath, ActorId, NodeId, PlacementGroupId, TaskId};
use parking_lot::Mutex;
use rustc_hash::{FxHashMap, FxHashSet};

use super::{OnDeath, PendingCall, RemoteActor};
use crate::core_worker::{
    actor_client::shared::KeptRefs, node_link::NodeLink, peer_connections::PeerConnections, queries::Queries,
    serialize::Values, task_submitter::TaskSubmitter, user_code::RunsUserCode,
};

pub struct ActorClient {
    pub(in crate::core_worker) link: Arc<NodeLink>,
    pub(in crate::core_worker) peers: Arc<PeerConnections>,
    pub(in crate::core_worker) values: Arc<Values>,
    pub(in crate::core_worker) queries: Arc<Queries>,
    pub(in crate::core_worker) submitter: Arc<TaskSubmitter>,
    state: Mutex<RemoteActors>,
}

#[derive(Default)]
struct RemoteActors {
    known: FxHashMap<ActorId, Weak<RemoteActor>>,
    /// The actors that this process has created in a placement group.
    by_group: SortedSet<(PlacementGroupId, ActorId)>,
    /// For each watched actor: its owner, and the callbacks for its death. An entry outlasts the last handle of this process.
    watched: FxHashMap<ActorId, (ProcessId, Vec<OnDeath>)>,
    /// The latest actors that this process has ended, by a kill or by dropping the last handle. They get no more calls.
    ended: Recent<ActorId, ActorDeath, ENDED_MAX>,
    /// The actors that end with this process, until they are reported dead.
    owned: FxHashSet<ActorId>,
    /// The owned actors that have not started. Like a call, a pending constructor keeps its actor alive, since it may pass a handle on.
    starting: FxHashMap<ActorId, Arc<RemoteActor>>,
    last_creation: Option<Instant>,
    dependants: FxHashMap<ActorId, Dependants>,
    /// The detached actors that move away from this process.
    moving: FxHashMap<ActorId, KeptForMove>,
    /// Dead actors with calls in flight, by the host that must answer those calls.
    answering: FxHashMap<ProcessId, Vec<Weak<RemoteActor>>>,
    /// The latest processes that have ended. The death of an actor can be reported after the death of its host.
    ended_hosts: Recent<ProcessId, (), ENDED_MAX>,
}

/// What an owner keeps until its actor is dead.
#[derive(Default)]
pub(in crate::core_worker) struct Dependants {
    /// Whether a supervisor of this process has the actor as its child.
    pub(in crate::core_worker) is_supervised: bool,
    /// The handle of a detached child. Such a child lives as long as its supervisor, even without other handles.
    handle: Option<Arc<RemoteActor>>,
    /// The references in the actor's last checkpoint.
    refs: Option<KeptRefs>,
}

/// What the host of a detached actor keeps for its move.
pub(in crate::core_worker) struct KeptForMove {
    /// With this handle, the host learns when the actor runs elsewhere.
    _handle: Arc<RemoteActor>,
    /// The references in the state of each round. A round can save its state after the next one has begun.
    rounds: SortedMap<u32, KeptRefs>,
}

/// Number of ended actors that are remembered.
const ENDED_MAX: usize = 16_384;
/// The time for which a drain waits for constructors, measured from the last creation of an actor.
const START_MAX: Duration = Duration::from_secs(5);

impl RunsUserCode for ActorClient {
    fn link(&self) -> &NodeLink {
        &self.link
    }
}

/// Removes the actors that this process no longer holds.
fn drop_unheld(actors: &mut Vec<Weak<RemoteActor>>) {
    actors.retain(|actor| actor.strong_count() > 0);
}

impl ActorClient {
    pub(in crate::core_worker) fn new(
        values: Arc<Values>,
        queries: Arc<Queries>,
        submitter: Arc<TaskSubmitter>,
    ) -> Self {
        Self {
            link: values.link.clone(),
            peers: values.peers.clone(),
            values,
            queries,
            submitter,
            state: Mutex::default(),
        }
    }

    /// The actor, if this process has a handle to it or has an unanswered call to it.
    pub(in crate::core_worker) fn find(&self, actor: ActorId) -> Option<Arc<RemoteActor>> {
        self.state.lock().known.get(&actor).and_then(Weak::upgrade)
    }

    pub(in crate::core_worker) fn insert(&self, actor: &Arc<RemoteActor>) {
        let mut state = self.state.lock();
        state.known.insert(actor.id(), Arc::downgrade(actor));
        if let Some(group) = actor.group {
            state.by_group.insert((group, actor.id()));
        }
    }

    /// Returns the actor, and whether this call has inserted it.
    pub(in crate::core_worker) fn find_or_insert(
        &self,
        actor: ActorId,
        make: impl FnOnce() -> Arc<RemoteActor>,
    ) -> (Arc<RemoteActor>, bool) {
        let mut state = self.state.lock();
        let known = state.known.get(&actor).and_then(Weak::upgrade);
        let is_ended_here = state.ended.contains(&actor);
        // After a lost connection, this process can consider an actor dead although the actor is alive, so that entry is replaced.
        // An entry with calls stays, since the host of an ended actor may still answer the calls in flight.
        let is_outdated = |known: &RemoteActor| !is_ended_here && known.is_ended() && !known.has_calls();
        let outdated = match known {
            Some(known) if !is_outdated(&known) => return (known, false),
            outdated => outdated,
        };
        let new = make();
        state.known.insert(actor, Arc::downgrade(&new));
        drop(state);
        // Dropping the last handle takes the lock again.
        drop(outdated);
        (new, true)
    }

    /// Adds a callback for the actor's death.
    pub(super) fn watch(&self, actor: &RemoteActor, on_death: OnDeath) {
        let mut state = self.state.lock();
        let (_, callbacks) = state.watched.entry(actor.id()).or_insert((actor.owner(), Vec::new()));
        callbacks.push(on_death);
    }

    /// Whether this process watches the actor without a handle to it, while another process owns the actor.
    #[must_use]
    pub fn is_watched_unheld(&self, actor: ActorId) -> bool {
        let owner = self.state.lock().watched.get(&actor).map(|(owner, _)| *owner);
        let Some(owner) = owner else { return false };
        let has_other_owner = owner != self.link.me() && !owner.is_manager();
        has_other_owner && self.find(actor).is_none_or(|actor| !actor.has_handles())
    }

    /// A call was answered. Returns it if it was in flight.
    pub(in crate::core_worker) fn on_answer(&self, actor: ActorId, call: TaskId) -> Option<PendingCall> {
        self.find(actor)?.on_answer(call)
    }

    /// A dead actor waits for the answers of its host. Returns `false` if the host has ended.
    pub(in crate::core_worker) fn await_answers(&self, actor: &Arc<RemoteActor>, host: ProcessId) -> bool {
        let mut state = self.state.lock();
        if state.ended_hosts.contains(&host) {
            return false;
        }
        let answering = state.answering.entry(host).or_default();
        push_pruned(answering, Arc::downgrade(actor), drop_unheld);
        true
    }

    /// An actor is alive in the process `host`. That process no longer counts as ended, since a process of a lost node can connect again.
    pub(in crate::core_worker) fn on_host_alive(&self, host: ProcessId) {
        self.state.lock().ended_hosts.remove(&host);
    }

    /// A process has ended, and all its messages are handled. Fails the unanswered calls to the dead actors that it hosted.
    pub(in crate::core_worker) fn on_process_died(&self, process: ProcessId) {
        let mut state = self.state.lock();
        state.ended_hosts.insert(process, ());
        let actors = state.answering.remove(&process).unwrap_or_default();
        drop(state);
        for actor in actors.iter().filter_map(Weak::upgrade) {
            actor.on_host_ended();
        }
    }

    /// The last handle of this process was dropped.
    pub(in crate::core_worker) fn on_dropped(&self, actor: &RemoteActor) {
        let mut state = self.state.lock();
        if let Some(group) = actor.group {
            state.by_group.remove(&(group, actor.id()));
        }
        if state.known.get(&actor.id()).is_some_and(|known| known.strong_count() == 0) {
            state.known.remove(&actor.id());
        }
    }

    /// This process requests the end of an actor.
    pub(in crate::core_worker) fn on_end_requested(&self, actor: ActorId, death: ActorDeath) {
        self.state.lock().ended.insert(actor, death);
    }

    /// The cause of death that this process has requested, if this process has ended the actor.
    pub(in crate::core_worker) fn requested_death(&self, actor: ActorId) -> Option<ActorDeath> {
        self.state.lock().ended.get(&actor).cloned()
    }

    /// The actor is dead, so this process no longer owns or watches it. Returns the callbacks for its death.
    pub(in crate::core_worker) fn on_dead(&self, actor: ActorId) -> Vec<OnDeath> {
        self.state.lock().owned.remove(&actor);
        let watch = self.state.lock().watched.remove(&actor);
        match watch {
            Some((_, callbacks)) => callbacks,
            None => Vec::new(),
        }
    }

    /// Drops all callbacks, since this process receives no further status of any actor.
    pub(in crate::core_worker) fn drop_watches(&self) {
        let watched = std::mem::take(&mut self.state.lock().watched);
        for on_death in watched.into_values().flat_map(|(_, callbacks)| callbacks) {
            panics::contain_drop(on_death);
        }
    }

    pub(in crate::core_worker) fn on_owned(&self, actor: &Arc<RemoteActor>) {
        let mut state = self.state.lock();
        state.owned.insert(actor.id());
        state.last_creation = Some(Instant::now());
        state.starting.insert(actor.id(), actor.clone());
    }

    pub(in crate::core_worker) fn on_supervised(&self, actor: &Arc<RemoteActor>, is_detached: bool) {
        let mut handle = None;
        if is_detached {
            actor.add_handle();
            handle = Some(actor.clone());
        }
        self.state.lock().dependants.insert(actor.id(), Dependants { is_supervised: true, handle, refs: None });
    }

    /// Keeps the references of a checkpoint. Returns the references that are no longer needed.
    #[must_use]
    pub(in crate::core_worker) fn replace_refs(&self, actor: ActorId, refs: KeptRefs) -> Option<KeptRefs> {
        let mut state = self.state.lock();
        if !state.owned.contains(&actor) {
            return Some(refs);
        }
        let dependants = state.dependants.entry(actor).or_default();
        dependants.refs.replace(refs)
    }

    #[must_use]
    pub(in crate::core_worker) fn take_refs(&self, actor: ActorId) -> Option<KeptRefs> {
        let mut state = self.state.lock();
        let dependants = state.dependants.get_mut(&actor)?;
        dependants.refs.take()
    }

    #[must_use]
    pub(in crate::core_worker) fn take_dependants(&self, actor: ActorId) -> Option<Dependants> {
        let dependants = self.state.lock().dependants.remove(&actor)?;
        if let Some(actor) = &dependants.handle {
            actor.remove_handle();
        }
        Some(dependants)
    }

    /// Keeps the references of a detached actor until its next host has them, or until this round of its move has failed.
    pub(in crate::core_worker) fn keep_for_move(&self, actor: &Arc<RemoteActor>, round: u32, refs: KeptRefs) {
        let mut state = self.state.lock();
        let new = || KeptForMove { _handle: actor.clone(), rounds: SortedMap::new() };
        let replaced = state.moving.entry(actor.id()).or_insert_with(new).rounds.insert(round, refs);
        drop(state);
        drop(replaced);
    }

    /// A round of a move has failed. Dropping its references runs user code.
    pub(in crate::core_worker) fn release_round(&self, actor: ActorId, round: u32) {
        let mut state = self.state.lock();
        let Some(kept) = state.moving.get_mut(&actor) else { return };
        let refs = kept.rounds.remove(&round);
        let emptied = if kept.rounds.is_empty() { state.moving.remove(&actor) } else { None };
        drop(state);
        drop((refs, emptied));
    }

    #[must_use]
    pub(in crate::core_worker) fn take_kept_for_move(&self, actor: ActorId) -> Option<KeptForMove> {
        self.state.lock().moving.remove(&actor)
    }

    pub(in crate::core_worker) fn keeps_any_for_move(&self) -> bool {
        !self.state.lock().moving.is_empty()
    }

    /// The status of an actor has changed. If the actor has left this process, the references in its state are dropped after a delay.
    /// The delay gives the new host time to register with their owners.
    pub(in crate::core_worker) fn end_move(self: &Arc<Self>, actor: ActorId, place: &ActorStatus) {
        let has_left = match place {
            ActorStatus::Alive { process, .. } => *process != self.link.me(),
            ActorStatus::Dead { .. } => true,
            ActorStatus::Pending | ActorStatus::Moving { .. } | ActorStatus::Unavailable { .. } => false,
        };
        if !has_left || !self.state.lock().moving.contains_key(&actor) {
            return;
        }
        let client = Arc::downgrade(self);
        let delivery = self.link.delivery();
        self.peers.spawn(async move {
            delivery.await;
            if let Some(client) = client.upgrade() {
                client.on_worker_thread(move |client| drop(client.take_kept_for_move(actor)));
            }
        });
    }

    /// Whether this process owns the actor, or runs the actor's supervisor.
    pub(in crate::core_worker) fn ends_with_process(&self, actor: ActorId) -> bool {
        let state = self.state.lock();
        state.owned.contains(&actor) || state.dependants.get(&actor).is_some_and(|dependants| dependants.is_supervised)
    }

    /// The constructor of an actor has ended, or cannot run for now. So the constructor no longer keeps the actor alive.
    pub(in crate::core_worker) fn on_start_over(&self, actor: ActorId) {
        let starting = self.state.lock().starting.remove(&actor);
        // Dropping the last reference takes the lock again.
        drop(starting);
    }

    /// Whether an actor that this process owns is waiting for its constructor and has no handle here.
    #[must_use]
    pub fn is_starting_unheld(&self, actor: ActorId) -> bool {
        self.state.lock().starting.get(&actor).is_some_and(|actor| !actor.has_handles())
    }

    pub(in crate::core_worker) fn owns_any(&self) -> bool {
        !self.state.lock().owned.is_empty()
    }

    /// Whether this process owns the actor, and has no report of its death.
    pub(in crate::core_worker) fn owns(&self, actor: ActorId) -> bool {
        self.state.lock().owned.contains(&actor)
    }

    /// Whether an actor that this process owns may be dropping its state, or will drop it after its constructor.
    pub(in crate::core_worker) fn has_ending(&self) -> bool {
        let state = self.state.lock();
        let is_dropped = |actor: &ActorId| state.known.get(actor).is_none_or(|known| known.strong_count() == 0);
        state.owned.iter().any(is_dropped) || state.starting.values().any(|actor| !actor.has_handles())
    }

    /// Whether an actor that this process owns is about to start. False after [`START_MAX`], since the actor may be waiting for
    /// resources that are never free.
    pub(in crate::core_worker) fn has_starting(&self) -> bool {
        let state = self.state.lock();
        !state.starting.is_empty() && state.last_creation.is_some_and(|at| at.elapsed() < START_MAX)
    }

    /// The host processes of the living actors that this process owns.
    pub(in crate::core_worker) fn hosts_of_owned(&self) -> Vec<ProcessId> {
        let mut hosts = Vec::new();
        for actor in self.all() {
            if let ActorStatus::Alive { process, .. } = actor.place()
                && self.owns(actor.id())
            {
                hosts.push(process);
            }
        }
        hosts
    }

    /// Ends the actors that this process owns, after their pending calls. Actors without a handle are ending already.
    pub(in crate::core_worker) fn end_owned(&self, reason: &str) {
        for actor in self.all() {
            if self.owns(actor.id()) {
                let drain = true;
                actor.tell_actor_manager_to_end(reason, drain);
            }
        }
    }

    /// The actors to which this process has a handle or an unanswered call.
    fn all(&self) -> Vec<Arc<RemoteActor>> {
        self.state.lock().known.values().filter_map(Weak::upgrade).collect()
    }

    /// The actors that this process has created in a placement group.
    pub(in crate::core_worker) fn in_group(&self, group: PlacementGroupId) -> Vec<Arc<RemoteActor>> {
        let state = self.state.lock();
        let members = state.by_group.range((group, ActorId(0))..=(group, ActorId(u128::MAX)));
        let known = members.filter_map(|(_, actor)| state.known.get(actor));
        known.filter_map(Weak::upgrade).collect()
    }

    /// Whether any call of this process has no answer.
    pub(in crate::core_worker) fn has_calls(&self) -> bool {
        self.all().iter().any(|actor| actor.has_calls())
    }

    /// Whether a call waits in this process for its arguments, for room, or for a restart. Calls to an actor that has never started do
    /// not count, since that actor may need the resources of the actor `ending`. Calls to `ending` itself do not count either.
    pub(in crate::core_worker) fn has_unsent_calls(&self, ending: ActorId) -> bool {
        self.all().iter().any(|actor| {
            let (waiting, _) = actor.load();
            waiting > 0 && actor.id() != ending && !actor.is_pending()
        })
    }

    /// Whether a call waits in this process for its arguments, for room, or for a restart. Calls to a moving actor do not count, since
    /// the move may be waiting for this process.
    pub(in crate::core_worker) fn has_delayed_calls(&self) -> bool {
        self.all().iter().any(|actor| {
            let (waiting, _) = actor.load();
            waiting > 0 && matches!(actor.place(), ActorStatus::Alive { .. } | ActorStatus::Unavailable { .. })
        })
    }

    /// The actors that this process calls and that run in `process`.
    pub(in crate::core_worker) fn at(&self, process: ProcessId) -> Vec<Arc<RemoteActor>> {
        let mut actors = self.all();
        actors.retain(|actor| matches!(actor.place(), ActorStatus::Alive { process: host, .. } if host == process));
        actors
    }

    /// The actors whose status is uncertain once `node` is lost. Such an actor outlives `node`. It either runs there, or is pending, moving
    /// or unavailable.
    pub(in crate::core_worker) fn uncertain(&self, node: NodeId) -> Vec<Arc<RemoteActor>> {
        let mut actors = self.all();
        actors.retain(|actor| {
            let outlives_node = actor.wire.detached || actor.managing_node() != node;
            if !outlives_node {
                return false;
            }
            match actor.place() {
                ActorStatus::Alive { process, .. } => process.node == node,
                ActorStatus::Dead { .. } => false,
                ActorStatus::Pending | ActorStatus::Moving { .. } | ActorStatus::Unavailable { .. } => true,
            }
        });
        actors
    }

    /// The actors that this process calls or watches, with their owners.
    pub(in crate::core_worker) fn owners(&self) -> SortedMap<ActorId, ProcessId> {
        // `known` is dropped after the lock is released, since dropping the last handle takes the lock again.
        let known = self.all();
        let state = self.state.lock();
        let watched = state.watched.iter().map(|(id, (owner, _))| (*id, *owner));
        known.iter().map(|actor| (actor.id(), actor.owner())).chain(watched).collect()
    }

    /// All actors that this process calls or watches, each once.
    pub(in crate::core_worker) fn ids(&self) -> SortedSet<ActorId> {
        let state = self.state.lock();
        state.known.keys().chain(state.watched.keys()).copied().collect()
    }
}
