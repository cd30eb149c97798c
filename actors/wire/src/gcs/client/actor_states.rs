//! The states of this process's actors that the control store does not have yet.
//!
//! This module stores the state and incarnation of each living actor, both as they are and as they were last written. From these it
//! computes the writes that update the tables. A named actor is added only after the tables have accepted it.
//!
//! Invariants:
//! - The writes of one actor are in the order that the tables require, each with its incarnation.
//! - Named and detached actors are written at once. The write of any other actor is deferred, and skipped if the actor dies first.
//! - The latest [`DEAD_LEN_MAX`] dead actors are visible to reads. Older ones are deleted here and in the tables, so the number of
//!   living actors bounds the memory.

use std::collections::VecDeque;

use actinic_gcs::{
    spec::{ActorDeath, ActorLocation, ActorSpec, ActorState, CheckpointState, Lifetime, Limit},
    tables::{ActorStep, ActorWrite, HistoryWrite, IfExists, Write},
    ActorId, NodeId, WorkerId,
};
use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::retention::Retired;

/// Limit of the dead actors that are still listed.
pub const DEAD_LEN_MAX: usize = 1_024;

/// How many deferred actors `take_later` may visit for each actor that it may write. Even an actor that needs no write takes time.
const VISITS_PER_WRITE_MAX: usize = 16;

/// A change of an actor's state.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ActorTransition {
    /// The arguments of its constructor are available.
    Pending,
    /// Its state is built.
    Alive,
    /// It was lost and is being restarted.
    Restarting,
    /// It is dead.
    Dead(ActorDeath),
    /// A checkpoint, with the number of calls before it.
    Checkpoint(u64, Bytes),
}

struct Entry {
    /// `u32::MAX` if there is no limit.
    restarts_max: u32,
    /// Whether the changes of the actor are written at once.
    prompt: bool,
    state: ActorState,
    /// The state in the tables.
    written_state: ActorState,
    /// Whether the actor was put into the queue `prompt` or `later` since its last write.
    due: bool,
    /// `None` for a written actor without restarts and checkpoints, so that the entry of an idle actor stays small.
    details: Option<Box<Details>>,
}

#[derive(Default)]
struct Details {
    incarnation: u32,
    /// The incarnation in the tables.
    written_incarnation: u32,
    /// The actor's specification, until it is written.
    spec: Option<Box<ActorSpec>>,
    death: Option<Box<ActorDeath>>,
    checkpoint: Option<Box<Bytes>>,
    /// The number of calls before the latest checkpoint.
    calls: u64,
    has_history: bool,
}

pub(super) struct PendingActorStates {
    node: NodeId,
    entries: FxHashMap<ActorId, Entry>,
    prompt: VecDeque<ActorId>,
    later: VecDeque<ActorId>,
    dead: Retired<ActorId>,
}

impl PendingActorStates {
    pub(super) fn new(node: NodeId) -> Self {
        let dead = Retired::new(DEAD_LEN_MAX);
        Self { node, entries: FxHashMap::default(), prompt: VecDeque::new(), later: VecDeque::new(), dead }
    }

    /// Adds a new actor that the tables do not have.
    pub(super) fn add(&mut self, spec: Box<ActorSpec>) {
        let actor = spec.id;
        let max_restarts = spec.max_restarts;
        let prompt = is_prompt(&spec);
        self.insert(actor, max_restarts, prompt, Some(spec));
        self.mark_due(actor);
    }

    /// Adds a new actor that the tables have accepted.
    pub(super) fn add_registered(&mut self, spec: &ActorSpec) {
        self.insert(spec.id, spec.max_restarts, is_prompt(spec), None);
    }

    fn insert(&mut self, actor: ActorId, max_restarts: Limit, prompt: bool, spec: Option<Box<ActorSpec>>) {
        let entry = Entry {
            restarts_max: if let Limit::AtMost(max) = max_restarts { max } else { u32::MAX },
            prompt,
            state: ActorState::DependenciesUnready,
            written_state: ActorState::DependenciesUnready,
            due: false,
            details: spec.map(|spec| Box::new(Details { spec: Some(spec), ..Details::default() })),
        };
        // A repeated registration changes nothing.
        self.entries.entry(actor).or_insert(entry);
    }

    fn mark_due(&mut self, actor: ActorId) {
        let Some(entry) = self.entries.get_mut(&actor) else { return };
        if entry.due {
            return;
        }
        entry.due = true;
        if entry.prompt {
            self.prompt.push_back(actor);
        } else {
            self.later.push_back(actor);
        }
    }

    /// Applies a change of an actor, unless the actor is unknown or dead. Adds writes to `out` only if an old dead actor is deleted.
    pub(super) fn on(&mut self, actor: ActorId, happening: ActorTransition, out: &mut Vec<Write>) {
        let entry = match self.entries.get_mut(&actor) {
            Some(entry) if entry.state != ActorState::Dead => entry,
            _ => {
                tracing::trace!(?actor, ?happening, "ignored a change of an unknown or dead actor");
                return;
            }
        };
        let new_state = match happening {
            ActorTransition::Checkpoint(calls, state) => {
                let details = entry.details.get_or_insert_default();
                if calls < details.calls {
                    return;
                }
                details.calls = calls;
                details.checkpoint = Some(Box::new(state));
                entry.state
            }
            ActorTransition::Pending => {
                if entry.state != ActorState::DependenciesUnready {
                    return;
                }
                ActorState::PendingCreation
            }
            ActorTransition::Alive => ActorState::Alive,
            ActorTransition::Restarting => {
                // The incarnation is also the number of restarts so far.
                let restarts = &mut entry.details.get_or_insert_default().incarnation;
                if *restarts >= entry.restarts_max {
                    tracing::warn!(?actor, restarts, "a restart beyond `max_restarts` is not recorded");
                    return;
                }
                *restarts += 1;
                ActorState::Restarting
            }
            ActorTransition::Dead(cause) => {
                let details = entry.details.get_or_insert_default();
                details.death = Some(Box::new(cause));
                details.checkpoint = None;
                ActorState::Dead
            }
        };
        entry.state = new_state;
        self.mark_due(actor);
        if new_state == ActorState::Dead
            && let Some(oldest) = self.dead.push(actor)
        {
            self.forget(oldest, out);
        }
    }

    /// Adds the writes of actors that are due at once.
    pub(super) fn take_prompt(&mut self, out: &mut Vec<Write>) {
        while let Some(actor) = self.prompt.pop_front() {
            self.take_writes(actor, out);
        }
    }

    /// Adds the writes of up to `max` deferred actors, without those that died unwritten. Returns whether more are due.
    pub(super) fn take_later(&mut self, max: usize, out: &mut Vec<Write>) -> bool {
        let mut written = 0;
        for _ in 0..max * VISITS_PER_WRITE_MAX {
            if written == max {
                break;
            }
            let Some(actor) = self.later.pop_front() else { break };
            match self.entries.get_mut(&actor) {
                None => {}
                Some(entry) if died_unwritten(entry) => entry.due = false,
                Some(_) => {
                    self.take_writes(actor, out);
                    written += 1;
                }
            }
        }
        self.has_later()
    }

    /// Whether deferred writes are due.
    pub(super) fn has_later(&self) -> bool {
        !self.later.is_empty()
    }

    /// Adds the writes of all actors that a read could ask for.
    pub(super) fn take_all(&mut self, out: &mut Vec<Write>) {
        self.take_prompt(out);
        while let Some(actor) = self.later.pop_front() {
            self.take_writes(actor, out);
        }
        let unwritten: Vec<ActorId> =
            self.dead.iter().filter(|actor| self.entries.get(actor).is_some_and(died_unwritten)).collect();
        for actor in unwritten {
            self.take_writes(actor, out);
        }
    }

    /// Adds the writes of one actor.
    pub(super) fn take_writes(&mut self, actor: ActorId, out: &mut Vec<Write>) {
        let node = self.node;
        let Some(entry) = self.entries.get_mut(&actor) else { return };
        entry.due = false;
        let mut details = match entry.details.take() {
            Some(details) => *details,
            None => Details::default(),
        };
        if let Some(spec) = details.spec.take() {
            out.push(ActorWrite::Register { spec, if_exists: IfExists::Fail }.into());
        }
        let mut push_step = |incarnation, step| out.push(ActorWrite::Step { actor, incarnation, step }.into());
        let mut written = entry.written_state;
        let mut incarnation = details.written_incarnation;
        let is_ready_and_not_dead = !matches!(entry.state, ActorState::DependenciesUnready | ActorState::Dead);
        if written == ActorState::DependenciesUnready && is_ready_and_not_dead {
            push_step(0, ActorStep::PendingCreation);
            written = ActorState::PendingCreation;
        }
        while incarnation < details.incarnation {
            // The tables refuse the step `Restarting` for an actor that was never pending.
            if written == ActorState::DependenciesUnready {
                push_step(0, ActorStep::PendingCreation);
            }
            push_step(incarnation, ActorStep::Restarting);
            incarnation += 1;
            written = ActorState::Restarting;
        }
        if entry.state == ActorState::Alive && written != ActorState::Alive {
            push_step(incarnation, ActorStep::Alive(ActorLocation { node, worker: WorkerId(0) }));
        }
        let death = details.death.take();
        if entry.state == ActorState::Dead
            && let Some(cause) = death
        {
            push_step(incarnation, ActorStep::Dead(*cause));
        }
        entry.written_state = entry.state;
        details.written_incarnation = incarnation;
        if let Some(state) = details.checkpoint.take() {
            // Calls are not logged within a node, so the checkpoint precedes an empty log.
            let state = CheckpointState::Inline(*state);
            out.push(HistoryWrite::Checkpoint { actor, incarnation, through: 0, state }.into());
            details.has_history = true;
        }
        if details.has_history || incarnation > 0 {
            entry.details = Some(Box::new(details));
        }
    }

    /// Deletes a dead actor, also from the tables if they have it.
    fn forget(&mut self, actor: ActorId, out: &mut Vec<Write>) {
        let Some(entry) = self.entries.get(&actor) else { return };
        if !died_unwritten(entry) {
            let has_history = entry.details.as_ref().is_some_and(|details| details.has_history);
            self.take_writes(actor, out);
            out.push(ActorWrite::Delete(actor).into());
            if has_history {
                out.push(HistoryWrite::Drop(actor).into());
            }
        }
        self.entries.remove(&actor);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}

/// Whether the changes of an actor are written at once.
fn is_prompt(spec: &ActorSpec) -> bool {
    spec.name.is_some() || spec.lifetime == Lifetime::Detached
}

/// Whether an actor has died without ever being written.
fn died_unwritten(entry: &Entry) -> bool {
    entry.state == ActorState::Dead && entry.details.as_ref().is_some_and(|details| details.spec.is_some())
}
