//! Moves actors away from a node that is drained.
//!
//! 1. Unless any node can take the actor, its next host is [reserved](super::targets). For an actor of a placement group, the request
//!    to move comes only after its bundle has moved.
//! 2. All watchers get [`ActorStatus::Moving`](actinic_actors_wire::protocol::ActorStatus::Moving). Each watcher holds new calls back,
//!    and replies when its earlier calls are answered.
//! 3. The host pauses the timers of the hook `started`, and saves the state. If the manager refuses that state, the timers resume.
//! 4. The actor continues with that state in its new host. This is no restart. If its parent moves, the actor is
//!    [parked](super::parking) first.
//!
//! A running call may wait for a call that is held back. So a round has a time limit. After the limit the callers continue, and the next
//! round gets twice the time.
//!
//! Callers pause first, so no call is sent back or repeated. The hook `stopping` does not run: the state continues, so
//! its work would be done twice.
//!
//! Invariant: an actor leaves its host only if no call has reached it since its state was saved.

use actinic_actors_base::{options::SchedulingStrategy, sorted::SortedSet};
use actinic_actors_wire::protocol::{ActorNotice, LeaseId, ProcessId, StateUpdate, ENTITY_NAMESPACE};
use actinic_gcs::{tables::ActorStep, ActorId, Millis};
use bytes::Bytes;

use super::{
    is_light, notify_all_watchers, parking, ActorManagerCore, ActorManagerEffect, ActorPhase, HostingPhase, Record,
};

/// The time limit of the first round, and the length of the pause after that round.
const ROUND_MS: u64 = 1_000;
/// The maximum number of times that `ROUND_MS` is doubled.
const DOUBLINGS_MAX: u32 = 6;
/// How long a failed move is remembered after the end of its pause.
const REMEMBERED_MS: u64 = 10 * ROUND_MS;

/// How long a request to restart or stop can wait for the start of a moved actor. A limit is needed, since the start runs user code.
const ARRIVAL_MS_MAX: u64 = 10_000;

const NO_TARGET: &str = "it waits for free resources and a worker on another node";

pub(super) struct Move {
    lease: LeaseId,
    round: u32,
    /// The number of rounds that have failed.
    failures: u32,
    /// The reason of the last failure.
    obstacle: Option<String>,
    /// The end of the round, or of the pause after it.
    until: Millis,
    step: MoveStep,
}

impl Move {
    /// Why the last round has failed. `None` while a round is under way.
    pub(super) fn failure(&self) -> Option<&str> {
        self.obstacle.as_deref().filter(|_| self.step == MoveStep::Resting)
    }
}

#[derive(PartialEq)]
enum MoveStep {
    /// Waits for these callers.
    Pausing(SortedSet<ProcessId>),
    /// Waits for the state.
    Saving,
    /// A round has failed, and the callers continue until the next one.
    Resting,
}

/// The time limit of a round that follows this many failed rounds.
fn round_limit_ms(failures: u32) -> u64 {
    ROUND_MS << failures.min(DOUBLINGS_MAX)
}

impl Record {
    /// Why the actor can never leave its node.
    pub(super) fn immobility(&self) -> Option<&'static str> {
        const NO_SERDE: &str = "its state does not implement Serialize and Deserialize, or it is a plain Actix actor";
        if let Some(binding) = self.binding() {
            return Some(binding);
        }
        if !self.new.is_movable {
            return Some(NO_SERDE);
        }
        None
    }

    /// Why a new actor with the same options would be placed on the same node.
    fn binding(&self) -> Option<&'static str> {
        let is_bound = matches!(self.new.options.strategy, SchedulingStrategy::NodeAffinity { soft: false, .. });
        is_bound.then_some("it is bound to this node")
    }

    fn is_ending(&self) -> bool {
        self.drain || self.ties.is_stopping || self.is_down() || self.ties.verdict.is_some()
    }

    /// Whether the actor runs, and will go on.
    pub(super) fn is_serving(&self) -> bool {
        let runs = matches!(&self.phase, HostingPhase::Held(held) if held.up) && self.life == ActorPhase::Alive;
        runs && !self.is_ending()
    }

    /// Whether the actor is detached, runs, and has no unsaved changes.
    fn is_settled(&self) -> bool {
        let runs = matches!(&self.phase, HostingPhase::Held(held) if held.up && held.moving.is_none());
        runs && self.saved.journal.as_ref().is_some_and(|journal| journal.is_idle())
    }

    fn set_round(&mut self, round: Option<u32>, effects: &mut Vec<ActorManagerEffect>) {
        let HostingPhase::Held(held) = &mut self.phase else { return };
        if held.moving != round {
            held.moving = round;
            notify_all_watchers(self.new.spec.id, self, effects);
        }
    }

    /// Drops the state of a move, unless the actor has checkpoints. So a later restart runs the constructor.
    pub(super) fn forget_moved_state(&mut self, effects: &mut Vec<ActorManagerEffect>) {
        if self.new.spec.checkpoint_every.is_some() || self.saved.checkpoint.is_none() {
            return;
        }
        self.saved.checkpoint = None;
        if self.saved.has_refs {
            self.saved.has_refs = false;
            effects.push(ActorManagerEffect::Notify(self.new.owner, self.new.spec.id, ActorNotice::ReleaseRefs));
        }
        if let Some(journal) = &mut self.saved.journal {
            journal.on_state();
        }
        self.save(|_| (), effects);
    }
}

impl ActorManagerCore {
    /// A node that is about to end begins no move, since the state would be lost with the node. The next managing node moves the actor.
    pub fn on_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    /// The node of a lease is being drained. That node sends this request repeatedly.
    pub fn on_vacate(&mut self, now: Millis, lease: LeaseId, effects: &mut Vec<ActorManagerEffect>) {
        if self.is_leaving {
            return;
        }
        let Some(actor) = self.phases.holder(lease) else {
            // No actor runs under this lease, but the lease may be the reserved target of a move.
            self.lose_targets(&|host| host.node == lease.node, effects);
            return;
        };
        let Some(record) = self.actors.get(&actor) else { return };
        let earlier = self.moves.get(&actor).filter(|earlier| earlier.lease == lease);
        let can_move = record.immobility().is_none() && record.is_serving();
        let is_due = earlier.is_none_or(|earlier| earlier.step == MoveStep::Resting && now >= earlier.until);
        let is_resting = earlier.is_some_and(|earlier| earlier.step == MoveStep::Resting && now < earlier.until);
        let earlier_obstacle = earlier.and_then(|earlier| earlier.obstacle.clone());
        let needs_target = can_move && !is_resting && !is_light(record);
        let mut lacks_target = false;
        if needs_target {
            let is_reserved = self.reserve_target(now, (actor, lease), effects);
            lacks_target = !is_reserved;
        }
        let Some(record) = self.actors.get(&actor) else { return };
        let reported = match record.immobility() {
            Some(immobility) => Some(immobility),
            None if lacks_target => Some(NO_TARGET),
            None => earlier_obstacle.as_deref(),
        };
        if let Some(obstacle) = reported {
            let name = record.new.spec.name.as_ref().map(|name| format!(" '{name}'")).unwrap_or_default();
            let text = match &*record.new.spec.namespace {
                ENTITY_NAMESPACE => {
                    format!("the entities of{name} still move; their running calls and hooks must end first")
                }
                _ => format!("actor {}{name} cannot move: {obstacle}", record.new.spec.class_name),
            };
            effects.push(ActorManagerEffect::Stays(lease, text));
            if record.binding().is_none() && record.watchers.contains(&record.declared_by) {
                effects.push(ActorManagerEffect::Notify(
                    record.declared_by,
                    actor,
                    ActorNotice::DelaysDrain(lease.node),
                ));
            }
        } else if is_due && !is_light(record) {
            effects.push(ActorManagerEffect::Stays(lease, "an actor is about to move".to_owned()));
        }
        if can_move && is_due && !lacks_target {
            self.begin_round(now, actor, lease, effects);
        }
    }

    /// Begins a round of a move, unless one is under way.
    pub(super) fn begin_round(
        &mut self,
        now: Millis,
        actor: ActorId,
        lease: LeaseId,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        let earlier = self.moves.get(&actor).filter(|earlier| earlier.lease == lease);
        if earlier.is_some_and(|earlier| earlier.step != MoveStep::Resting) {
            return;
        }
        let failures = earlier.map_or(0, |earlier| earlier.failures);
        let obstacle = earlier.and_then(|earlier| earlier.obstacle.clone());
        self.next_class = self.next_class.wrapping_add(1);
        let round = self.next_class;
        let step = MoveStep::Pausing(record.watchers.clone());
        let until = now.after(round_limit_ms(failures));
        let next = Move { lease, round, failures, obstacle, until, step };
        record.set_round(Some(round), effects);
        self.moves.insert(actor, next);
        self.save_if_paused(actor, effects);
    }

    /// A caller has the answers to all its calls.
    pub fn on_paused(&mut self, actor: ActorId, round: u32, from: ProcessId, effects: &mut Vec<ActorManagerEffect>) {
        if let Some(current) = self.moves.get_mut(&actor)
            && current.round == round
            && let MoveStep::Pausing(callers) = &mut current.step
        {
            callers.remove(&from);
            self.save_if_paused(actor, effects);
        }
    }

    fn save_if_paused(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get(&actor) else { return };
        let Some(current) = self.moves.get_mut(&actor) else { return };
        let MoveStep::Pausing(callers) = &current.step else { return };
        // A lost caller is no longer a watcher, so the move does not wait for it.
        if let Some(host) = record.host()
            && callers.is_disjoint(&record.watchers)
        {
            current.step = MoveStep::Saving;
            effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::SaveState { round: current.round }));
        }
    }

    /// The lease and the record of an actor, if this round of its move waits for the state.
    fn awaiting_state(&mut self, actor: ActorId, round: u32) -> Option<(LeaseId, &mut Record)> {
        let current = self.moves.get(&actor)?;
        if current.round != round || current.step != MoveStep::Saving {
            return None;
        }
        let lease = current.lease;
        let record = self.held(actor, lease)?;
        Some((lease, record))
    }

    /// The host has saved the state, or reports why it cannot.
    pub fn on_state_saved(
        &mut self,
        now: Millis,
        (actor, round): (ActorId, u32),
        host: ProcessId,
        state: Result<Bytes, String>,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let stay = ActorManagerEffect::Notify(host, actor, ActorNotice::Stay { round });
        let must_park = self.parkings.contains_key(&actor);
        let Some((lease, record)) = self.awaiting_state(actor, round) else {
            if let Ok(state) = &state {
                effects.push(stay);
                super::saved::refuse(actor, host, state, effects);
            }
            return;
        };
        // An ending actor does not move. Its present host runs `stopping`, so the actor must not start again in another host.
        if record.is_ending() {
            if let Ok(state) = &state {
                super::saved::refuse(actor, host, state, effects);
                effects.push(stay);
            }
            self.cancel_move(actor, effects);
            return;
        }
        let state = match state {
            Ok(state) if must_park && parking::needs_owner(&state) => {
                super::saved::refuse(actor, host, &state, effects);
                effects.push(stay);
                self.rest(now, actor, parking::HAS_REFERENCES.to_owned(), effects);
                return;
            }
            Ok(state) => state,
            Err(obstacle) => {
                self.rest(now, actor, obstacle, effects);
                return;
            }
        };
        record.update(host, StateUpdate::Checkpoint(state), effects);
        effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::Moved(lease)));
        effects.push(ActorManagerEffect::Return(lease));
        self.moves.remove(&actor);
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if !record.watchers.contains(&host) && record.new.owner != host {
            self.of_process.remove(&(host, actor));
        }
        record.ties.is_moving = true;
        record.ties.postponed = Some(Vec::new());
        if must_park {
            self.phases.turn(actor, record, HostingPhase::Parked);
            self.release_target(actor, effects);
        } else {
            self.place_moved(now, actor, ActorStep::Moving, effects);
        }
    }

    /// Finds the next host of an actor with a saved state. `step` is for the control store.
    pub(super) fn place_moved(
        &mut self,
        now: Millis,
        actor: ActorId,
        step: ActorStep,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        effects.push(ActorManagerEffect::Step(actor, record.incarnation, step));
        self.targets.arrivals.insert(actor, now.after(ARRIVAL_MS_MAX));
        let phase = self.phases.last_turn();
        self.phases.turn(actor, record, phase);
        record.save(|_| (), effects);
        notify_all_watchers(actor, record, effects);
        if let Some(grant) = self.take_target(actor, effects) {
            self.start_in_host(actor, grant, effects);
        }
    }

    /// A round has failed. The actor's target is released, since a running call may wait for the target's resources.
    fn rest(&mut self, now: Millis, actor: ActorId, obstacle: String, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        let Some(current) = self.moves.get_mut(&actor) else { return };
        current.until = now.after(round_limit_ms(current.failures));
        current.step = MoveStep::Resting;
        current.failures += 1;
        current.obstacle = Some(obstacle);
        record.set_round(None, effects);
        self.release_target(actor, effects);
    }

    /// The actor stays: its present life ends, or it has lost its target.
    pub(super) fn cancel_move(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        self.release_target(actor, effects);
        let was_moving = self.moves.remove(&actor).is_some();
        if was_moving && let Some(record) = self.actors.get_mut(&actor) {
            record.set_round(None, effects);
        }
    }

    /// Ends overdue rounds, and forgets moves that are no longer requested.
    pub(super) fn check_moves(&mut self, now: Millis, effects: &mut Vec<ActorManagerEffect>) {
        let late_arrivals = self.targets.arrivals.iter().filter(|(_, until)| now >= **until);
        let late_actors: Vec<_> = late_arrivals.map(|(actor, _)| *actor).collect();
        for actor in late_actors {
            self.apply_postponed(actor, effects);
        }
        self.moves.retain(|actor, current| {
            let is_active = current.step != MoveStep::Resting;
            is_active || self.targets.contains(*actor) || now < current.until.after(REMEMBERED_MS)
        });
        let active = self.moves.iter().filter(|(_, current)| current.step != MoveStep::Resting);
        let deadlines: Vec<_> = active.map(|(actor, current)| (*actor, current.until)).collect();
        for (actor, until) in deadlines {
            if now >= until {
                self.rest(now, actor, "its calls have not ended in time".to_owned(), effects);
            } else {
                self.save_if_paused(actor, effects);
            }
        }
    }

    /// The number of actors that would be disturbed if this node ended now. Other nodes take over detached actors that run and are
    /// saved.
    #[must_use]
    pub fn unsettled(&self) -> usize {
        self.actors.values().filter(|record| !record.is_settled()).count()
    }
}
