//! The actors that a process hosts for managing nodes, and their answers.

use std::sync::atomic::{AtomicBool, Ordering};

use actinic_actors_base::error::KnownCause;
use actinic_actors_base::{recent::Recent, supervision::Exit};
use actinic_actors_engine::runtime::context;
use actinic_actors_wire::protocol::{
    ActorRequest, CallStamp, Found, LeaseId, ProcessId, SavedAnswer, SavedAnswers, StateUpdate, WireActor,
};
use actinic_gcs::{ActorId, NodeId, Quantity, TaskId};
use parking_lot::Mutex;
use rustc_hash::{FxHashMap, FxHashSet};

use super::{Classes, StateSaver};
use crate::core_worker::held_answers::{
    core::{HeldAnswers, Unconfirmed},
    Answer,
};

/// Number of ended actors that are remembered.
const ENDED_MAX: usize = 16_384;

pub struct Hosted {
    pub(crate) managing_node: NodeId,
    pub(super) lease: LeaseId,
    pub(crate) is_detached: bool,
    pub(super) unconfirmed: Unconfirmed,
    /// The answers that wait for a checkpoint. `None` if the actor has no checkpoints.
    pub(super) held: Option<HeldAnswers<Answer>>,
    /// The calls that have run here or in earlier hosts.
    pub(super) answered: SavedAnswers,
    /// Those of `answered` that go to the managing node with the next update.
    pub(super) unsent: SavedAnswers,
    /// For a detached actor: the latest updates with their numbers of calls, until the managing node has saved them.
    pub(super) unsaved: Vec<(u64, StateUpdate)>,
    /// The content of a handle, the actor's owner, the function that saves the state for a move, and the CPUs of the lease.
    pub(super) description: Option<Box<(WireActor, ProcessId, StateSaver, Quantity)>>,
}

impl Hosted {
    fn keep(&mut self, answer: SavedAnswer) {
        self.answered.add(answer.clone());
        self.unsent.add(answer);
    }
}

/// The actors that this process hosts for managing nodes.
pub(in crate::core_worker) struct HostedActors {
    pub(super) classes: Classes,
    pub(super) state: Mutex<HostedState>,
    pub(super) has_abandoned: AtomicBool,
    /// Whether any hosted actor has had checkpoints. While this is false, holding an answer needs no lock.
    pub(super) has_checkpoints: AtomicBool,
}

/// An orderly way in which an actor leaves this process. The calls that the actor has made must still run afterwards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::core_worker) enum Departure {
    /// No handle was left.
    Ended,
    Moved,
}

#[derive(Default)]
pub(super) struct HostedState {
    pub(super) hosted: FxHashMap<ActorId, Hosted>,
    /// The hosted actors that are building their state.
    pub(super) starting: FxHashSet<ActorId>,
    /// Why the latest actors of this process have ended.
    pub(super) ended: Recent<ActorId, (String, Option<KnownCause>), ENDED_MAX>,
    /// How often the node has asked this process to exit because its actor has ended.
    pub(super) exits_asked: u32,
    /// Whether the process has returned its resources since the node first asked it to exit.
    has_vacated: bool,
    /// Set once an actor has left this process in an orderly way.
    pub(super) departure: Option<Departure>,
    /// The latest actors whose callers get no answers from this process: the actor has moved, or its managing node was lost. A lost node
    /// may still be alive, and then it tells the callers about their calls.
    pub(super) abandoned: Recent<ActorId, (), ENDED_MAX>,
}

impl HostedActors {
    pub(in crate::core_worker) fn new(classes: Classes) -> Self {
        Self {
            classes,
            state: Mutex::default(),
            has_abandoned: AtomicBool::new(false),
            has_checkpoints: AtomicBool::new(false),
        }
    }

    /// The node asks this process to exit because the hosted actor has ended. Returns how often the node has asked before.
    pub(in crate::core_worker) fn on_exit_asked(&self) -> u32 {
        let mut state = self.state.lock();
        let asked_before = state.exits_asked;
        state.exits_asked += 1;
        asked_before
    }

    /// The latest result of [`HostedActors::on_exit_asked`]. `None` before the first request, and once the process has returned its
    /// resources.
    pub(in crate::core_worker) fn questions_while_vacating(&self) -> Option<u32> {
        let state = self.state.lock();
        if state.has_vacated {
            return None;
        }
        state.exits_asked.checked_sub(1)
    }

    pub(in crate::core_worker) fn on_vacated(&self) {
        self.state.lock().has_vacated = true;
    }

    pub(in crate::core_worker) fn departure(&self) -> Option<Departure> {
        self.state.lock().departure
    }

    /// Whether the callers of this actor get no answers, because its managing node decides what happens to their calls.
    pub(in crate::core_worker) fn is_abandoned(&self, actor: ActorId) -> bool {
        self.has_abandoned.load(Ordering::Relaxed) && self.state.lock().abandoned.contains(&actor)
    }

    pub(super) fn abandon(&self, actor: ActorId) {
        self.state.lock().abandoned.insert(actor, ());
        self.has_abandoned.store(true, Ordering::Relaxed);
    }

    pub(super) fn insert(&self, actor: ActorId, hosted: Hosted) {
        let mut state = self.state.lock();
        if hosted.held.is_some() {
            self.has_checkpoints.store(true, Ordering::Relaxed);
        }
        state.abandoned.remove(&actor);
        state.ended.remove(&actor);
        state.hosted.insert(actor, hosted);
        state.starting.insert(actor);
    }

    /// Records whether the state of an actor is being built.
    pub(super) fn set_starting(&self, actor: ActorId, is_starting: bool) {
        let mut state = self.state.lock();
        if is_starting && state.hosted.contains_key(&actor) {
            state.starting.insert(actor);
        } else {
            state.starting.remove(&actor);
        }
    }

    pub(in crate::core_worker) fn is_empty(&self) -> bool {
        self.state.lock().hosted.is_empty()
    }

    /// Whether this process hosts no other actor.
    pub(in crate::core_worker) fn has_only(&self, actor: ActorId) -> bool {
        self.state.lock().hosted.keys().all(|id| *id == actor)
    }

    /// Whether the state of any actor is being built.
    pub(in crate::core_worker) fn is_starting_any(&self) -> bool {
        !self.state.lock().starting.is_empty()
    }

    /// Whether the state of any actor is built, and not dropped.
    pub(in crate::core_worker) fn has_any_state(&self) -> bool {
        let state = self.state.lock();
        // `starting` is a subset of `hosted`.
        state.hosted.len() > state.starting.len()
    }

    /// Returns the actor's managing node and last answers. `None` if this process no longer hosts the actor under this lease.
    pub(super) fn remove(&self, actor: ActorId, lease: LeaseId) -> Option<(NodeId, Vec<Answer>)> {
        let mut state = self.state.lock();
        let current = state.hosted.get(&actor)?;
        if current.lease != lease {
            return None;
        }
        state.starting.remove(&actor);
        let hosted = state.hosted.remove(&actor)?;
        let answers = match hosted.held {
            Some(mut held) => held.take(),
            None => Vec::new(),
        };
        Some((hosted.managing_node, answers))
    }

    /// The results of a call are being encoded. [`HostedActors::hold`] follows.
    pub(in crate::core_worker) fn on_results(&self, actor: ActorId, call: TaskId) {
        if self.has_checkpoints.load(Ordering::Relaxed) {
            self.with_held(actor, |held| held.on_results(call));
        }
    }

    /// Holds the answer to a call that is about to end, if the call's actor has checkpoints. Otherwise returns the answer.
    pub(in crate::core_worker) fn hold(&self, answer: Answer) -> Option<Answer> {
        if !self.has_checkpoints.load(Ordering::Relaxed) {
            return Some(answer);
        }
        // A call that ends outside of its method, for instance before it has started, changes no state.
        let is_running = context::current_task().is_some_and(|task| task.head().id == answer.call);
        if !is_running {
            self.with_held(answer.actor, |held| held.on_not_run(answer.call));
            return Some(answer);
        }
        let mut state = self.state.lock();
        let Some(hosted) = state.hosted.get_mut(&answer.actor) else { return Some(answer) };
        let Some(held) = &mut hosted.held else { return Some(answer) };
        held.on_answer(answer.call, answer);
        None
    }

    /// Changes the held answers of an actor, if it has checkpoints.
    pub(super) fn with_held<T>(&self, actor: ActorId, change: impl FnOnce(&mut HeldAnswers<Answer>) -> T) -> Option<T> {
        let mut state = self.state.lock();
        let hosted = state.hosted.get_mut(&actor)?;
        hosted.held.as_mut().map(change)
    }

    pub(in crate::core_worker) fn on_call_ended(
        &self,
        actor: ActorId,
        call: TaskId,
        checkpoint: Option<u64>,
    ) -> Option<Answer> {
        let mut state = self.state.lock();
        let hosted = state.hosted.get_mut(&actor)?;
        let answer = hosted.held.as_mut()?.on_call_ended(call, checkpoint)?;
        // The answer does not wait, but the next checkpoint contains its call.
        if let Some(saved) = answer.saved().filter(|saved| saved.stamp.is_some()) {
            hosted.keep(saved);
        }
        Some(answer)
    }

    /// A call has returned without an answer, and the next checkpoint contains its effect.
    pub(in crate::core_worker) fn on_deferred(&self, actor: ActorId, answer: SavedAnswer) {
        if let Some(hosted) = self.state.lock().hosted.get_mut(&actor) {
            hosted.keep(answer);
        }
    }

    pub(in crate::core_worker) fn on_saved(&self, actor: ActorId, checkpoint: u64) -> Vec<Answer> {
        let mut state = self.state.lock();
        let Some(hosted) = state.hosted.get_mut(&actor) else { return Vec::new() };
        hosted.unsaved.retain(|(number, _)| *number > checkpoint);
        hosted.unconfirmed.on_saved(checkpoint);
        match &mut hosted.held {
            Some(held) => held.on_saved(checkpoint),
            None => Vec::new(),
        }
    }

    /// Whether the answer to a call waits for a checkpoint. `None` if the actor has no checkpoints.
    pub(in crate::core_worker) fn is_held(&self, actor: ActorId, call: TaskId) -> Option<bool> {
        self.with_held(actor, |held| held.contains(call))
    }

    /// A checkpoint is taken. Returns the results that belong to it.
    pub(in crate::core_worker) fn on_checkpoint(
        &self,
        actor: ActorId,
        checkpoint: u64,
        update: &StateUpdate,
    ) -> SavedAnswers {
        let mut state = self.state.lock();
        let Some(hosted) = state.hosted.get_mut(&actor) else { return SavedAnswers::default() };
        if let StateUpdate::Checkpoint(_) = update {
            hosted.unsaved.clear();
        }
        if hosted.is_detached {
            hosted.unsaved.push((checkpoint, update.clone()));
        }
        let mut waiting = Vec::new();
        if let Some(held) = &mut hosted.held {
            held.on_checkpoint(checkpoint, |answer| waiting.extend(answer.saved()));
        }
        for answer in waiting {
            hosted.keep(answer);
        }
        let answers = std::mem::take(&mut hosted.unsent);
        hosted.unconfirmed.on_update(checkpoint, update, &answers);
        answers
    }

    /// What the actor's state knows of a repeated call.
    pub(in crate::core_worker) fn find_answer(&self, actor: ActorId, call: TaskId, stamp: Option<CallStamp>) -> Found {
        let state = self.state.lock();
        state.hosted.get(&actor).map_or(Found::New, |hosted| hosted.answered.find(call, stamp))
    }

    pub(super) fn contains(&self, actor: ActorId) -> bool {
        self.state.lock().hosted.contains_key(&actor)
    }

    /// Whether the actor has left the directory of this process.
    pub(super) fn has_ended(&self, actor: ActorId) -> bool {
        self.state.lock().ended.contains(&actor)
    }

    /// The managing node, and the lease of the actor.
    pub(in crate::core_worker) fn lease_of(&self, actor: ActorId) -> Option<(NodeId, LeaseId)> {
        self.state.lock().hosted.get(&actor).map(|hosted| (hosted.managing_node, hosted.lease))
    }

    /// The owner of the actor. The actor ends when that process ends.
    pub(in crate::core_worker) fn owner_of(&self, actor: ActorId) -> Option<ProcessId> {
        let state = self.state.lock();
        let hosted = state.hosted.get(&actor)?;
        let (_, owner, ..) = hosted.description.as_deref()?;
        Some(*owner)
    }

    /// Whether the actor saves checkpoints faster than its managing node receives them.
    pub(in crate::core_worker) fn is_ahead(&self, actor: ActorId) -> bool {
        let state = self.state.lock();
        let Some(hosted) = state.hosted.get(&actor) else { return false };
        hosted.unconfirmed.is_full() && !state.ended.contains(&actor)
    }

    pub(in crate::core_worker) fn saver_of(&self, actor: ActorId) -> Option<StateSaver> {
        let state = self.state.lock();
        let hosted = state.hosted.get(&actor)?;
        let (_, _, saver, _) = hosted.description.as_deref()?;
        Some(*saver)
    }

    pub(super) fn all_with(&self, is_wanted: impl Fn(&Hosted) -> bool) -> Vec<ActorId> {
        self.state.lock().hosted.iter().filter(|(_, hosted)| is_wanted(hosted)).map(|(id, _)| *id).collect()
    }

    /// Changes the managing node of an actor, and passes the reports for the new node to `send`. The lock is held meanwhile, so that no
    /// newer report is sent before these reports.
    pub(super) fn take_over(&self, actor: ActorId, lease: LeaseId, node: NodeId, send: impl Fn(ActorRequest)) {
        let state = &mut *self.state.lock();
        let Some(hosted) = state.hosted.get_mut(&actor).filter(|hosted| hosted.lease == lease) else {
            let (reason, cause) = state.ended.get(&actor).cloned().unwrap_or(("it has ended".to_owned(), None));
            send(ActorRequest::Down { actor, lease, exit: Exit::Failed(reason.clone()), reason, cause });
            return;
        };
        hosted.managing_node = node;
        if !state.starting.contains(&actor) {
            send(ActorRequest::Up(actor, lease));
        }
        if let Some(&(calls, _)) = hosted.unsaved.last() {
            let updates = hosted.unsaved.iter().map(|(_, update)| update.clone()).collect();
            send(ActorRequest::Checkpoint { actor, lease, calls, updates, answers: hosted.answered.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTOR: ActorId = ActorId(1);

    fn lease(number: u64) -> LeaseId {
        LeaseId { node: NodeId(1), number }
    }

    /// Hosts the actor under the lease with this number.
    fn host(hosted: &HostedActors, lease_number: u64) {
        let new = Hosted {
            managing_node: NodeId(1),
            lease: lease(lease_number),
            is_detached: false,
            unconfirmed: Unconfirmed::default(),
            held: None,
            answered: SavedAnswers::default(),
            unsaved: Vec::new(),
            unsent: SavedAnswers::default(),
            description: None,
        };
        hosted.insert(ACTOR, new);
    }

    #[test]
    fn an_actor_that_returns_to_a_process_has_not_ended_there() {
        let hosted = HostedActors::new(Classes::default());
        host(&hosted, 1);
        hosted.state.lock().ended.insert(ACTOR, ("it crashed".into(), None));
        assert!(hosted.has_ended(ACTOR));
        host(&hosted, 2);
        assert!(!hosted.has_ended(ACTOR));
    }

    #[test]
    fn a_late_end_report_leaves_the_actors_new_life() {
        let hosted = HostedActors::new(Classes::default());
        host(&hosted, 1);
        host(&hosted, 2);
        assert!(hosted.remove(ACTOR, lease(1)).is_none());
        assert!(hosted.contains(ACTOR) && hosted.is_starting_any());
        assert!(hosted.remove(ACTOR, lease(2)).is_some());
        assert!(!hosted.contains(ACTOR) && !hosted.is_starting_any());
    }
}
