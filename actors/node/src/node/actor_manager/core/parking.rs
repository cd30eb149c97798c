//! Moves a child with its detached parent. The parent's host owns the child, and that host's node manages it. Both end with the drain.
//!
//! ```text
//!  former host        its node              next node          next host
//!    │ ───── Park ─────►│ saves the child      │                  │
//!    │◄──── Parked ──── │                      │                  │
//!    │ ┄┄┄┄┄┄┄┄┄┄ the parent's state, through its managing node ┄►│ owns the child
//!    │                  │◄──────────────── Claim ──────────────── │
//!    │                  │ ───── Inherit ──────►│ places the child │
//! ```
//!
//! The child leaves its host by an ordinary [move](super::moves), and is *parked* before the last step of that move. If the parent stays,
//! the former host sends `Unpark`, and the move is completed with the same owner.
//!
//! Invariants:
//!
//! - The parent leaves only after its children are parked, so a child that cannot move keeps the node.
//! - Only the parent refers to a parked child, and that child refers to nothing that its owner keeps. So no other process must learn of
//!   the new owner.
//! - A child is claimed at most once.

use actinic_actors_base::supervision::{life::ActorPhase, Exit};
use actinic_actors_wire::protocol::{
    ActorNotice, ActorRequest, CheckpointHeader, InheritedActor, LeaseId, LinkedActor, ProcessId, WireArg, WireValue,
};
use actinic_gcs::{spec::ActorLocation, tables::ActorStep, ActorId, Millis, NodeId};
use bytes::Bytes;

use super::{is_light, ActorManagerCore, ActorManagerEffect, Death, HostingPhase, Record};

pub(super) const HAS_REFERENCES: &str = "it holds objects, or handles of actors that are not detached";
const IS_NOT_RUNNING: &str = "it is starting or ending";

/// The requests to park an actor. Rounds of the parent's move can overlap, so there can be several.
#[derive(Default)]
pub(super) struct Parking {
    /// The number of requests without their `Unpark`.
    open: u32,
    /// The senders and numbers of the requests without an answer.
    unanswered: Vec<(ProcessId, u64)>,
}

impl Parking {
    pub(super) fn is_unanswered(&self) -> bool {
        !self.unanswered.is_empty()
    }

    fn answer(&mut self, actor: ActorId, obstacle: Option<&str>, effects: &mut Vec<ActorManagerEffect>) {
        for (owner, number) in self.unanswered.drain(..) {
            let notice = ActorNotice::Parked { number, obstacle: obstacle.map(str::to_owned) };
            effects.push(ActorManagerEffect::Notify(owner, actor, notice));
        }
    }
}

/// Whether the owner of an actor keeps something for this value.
fn is_kept_by_owner(value: &WireValue) -> bool {
    let detached_handles = value.actors.iter().filter(|(_, actor)| actor.detached).count();
    value.remote.is_some() || value.refs.len() > detached_handles
}

/// Whether the owner of an actor would keep something for this saved state.
pub(super) fn needs_owner(state: &Bytes) -> bool {
    CheckpointHeader::of(state).is_some_and(|header| is_kept_by_owner(&header.refs))
}

impl Record {
    /// The lease that the actor can leave in order to be parked, or why it cannot follow its parent away from the `drained` node.
    fn lease_to_leave(&self, drained: NodeId) -> Result<LeaseId, &'static str> {
        if self.new.spec.name.is_some() || self.is_supervised() || !self.ties.links.is_empty() {
            return Err("it has a name, a supervisor or a link");
        }
        if self.args.iter().flat_map(WireArg::values).any(is_kept_by_owner) {
            return Err(HAS_REFERENCES);
        }
        if let Some(immobility) = self.immobility() {
            return Err(immobility);
        }
        let Some((_, lease)) = self.built_host().filter(|_| self.is_serving()) else { return Err(IS_NOT_RUNNING) };
        // Only a move of its own shows that another node has room for it.
        if lease.node == drained && !is_light(self) {
            return Err("it must first get its resources on another node");
        }
        Ok(lease)
    }

    fn is_parked(&self) -> bool {
        matches!(self.phase, HostingPhase::Parked)
    }
}

impl ActorManagerCore {
    /// The parent of an actor is about to leave the process `owner`.
    pub(super) fn on_park(
        &mut self,
        now: Millis,
        actor: ActorId,
        owner: ProcessId,
        number: u64,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.actors.get(&actor) else {
            let notice = ActorNotice::Parked { number, obstacle: Some(IS_NOT_RUNNING.to_owned()) };
            effects.push(ActorManagerEffect::Notify(owner, actor, notice));
            return;
        };
        let parking = self.parkings.entry(actor).or_default();
        parking.open += 1;
        parking.unanswered.push((owner, number));
        if record.is_parked() {
            return;
        }
        match record.lease_to_leave(self.me) {
            Ok(lease) => self.begin_round(now, actor, lease, effects),
            Err(obstacle) => parking.answer(actor, Some(obstacle), effects),
        }
    }

    /// Answers the requests for the actors that are parked, or that have failed to move.
    pub(super) fn answer_parkings(&mut self, effects: &mut Vec<ActorManagerEffect>) {
        for (actor, parking) in &mut self.parkings {
            if self.actors.get(actor).is_some_and(Record::is_parked) {
                parking.answer(*actor, None, effects);
                continue;
            }
            let failure = match self.moves.get(actor) {
                Some(current) => current.failure(),
                None => Some(IS_NOT_RUNNING),
            };
            if failure.is_some() {
                parking.answer(*actor, failure, effects);
            }
        }
    }

    /// A round of the parent's move is over. An actor that was not claimed stays with its owner.
    pub(super) fn on_unpark(&mut self, now: Millis, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(parking) = self.parkings.get_mut(&actor) else { return };
        parking.open -= 1;
        if parking.open == 0 {
            self.stay_with_owner(now, actor, effects);
        }
    }

    fn stay_with_owner(&mut self, now: Millis, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        self.end_parking(actor, effects);
        if self.actors.get(&actor).is_some_and(Record::is_parked) {
            self.place_moved(now, actor, ActorStep::Moving, effects);
        }
    }

    pub(super) fn end_parking(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        if let Some(mut parking) = self.parkings.remove(&actor) {
            parking.answer(actor, Some(IS_NOT_RUNNING), effects);
        }
    }

    /// The parent of an actor has arrived in the process `heir`.
    pub(super) fn on_claim(
        &mut self,
        now: Millis,
        actor: ActorId,
        heir: ProcessId,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        // The drain was cancelled, so the former host can stay the owner.
        if heir.node == self.me {
            self.stay_with_owner(now, actor, effects);
            return;
        }
        let parked = self.actors.get(&actor).filter(|record| record.is_parked());
        let Some(state) = parked.and_then(|record| record.saved.checkpoint.clone()) else { return };
        let Some(record) = self.actors.remove(&actor) else { return };
        self.end_parking(actor, effects);
        self.remove_from_indices(actor, &record);
        let Record { mut new, code, args, incarnation, .. } = record;
        // The former owner forgets the actor, as after its end.
        let gone = Death { reason: "it has moved with its parent".to_owned(), exit: Exit::Normal, cause: None };
        effects.push(ActorManagerEffect::Tell(new.owner, actor, gone.status(false)));
        new.owner = heir;
        new.spec.owner = Some(ActorLocation { node: heir.node, worker: heir.worker });
        let inherited = InheritedActor { new, code, args, incarnation, state };
        let request = ActorRequest::Inherit(Box::new(inherited));
        effects.push(ActorManagerEffect::ToManager(LinkedActor { id: actor, owner: heir }, Box::new(request)));
    }

    /// A process of this node has claimed an actor. Call [`ActorManagerCore::place`] after a batch of events.
    pub(super) fn on_inherited(
        &mut self,
        now: Millis,
        inherited: InheritedActor,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let InheritedActor { new, code, args, incarnation, state } = inherited;
        let actor = new.spec.id;
        let owner = new.owner;
        if self.actors.contains_key(&actor) || self.dead.contains(&actor) {
            return;
        }
        let mut record = self.new_record(owner, new, code, effects);
        record.args = args;
        record.continue_after(incarnation);
        record.life = ActorPhase::Alive;
        record.saved.checkpoint = Some(state);
        record.ties.is_moving = true;
        record.ties.postponed = Some(Vec::new());
        self.actors.insert(actor, record);
        let step = ActorStep::Inherited(ActorLocation { node: owner.node, worker: owner.worker });
        self.place_moved(now, actor, step, effects);
        if self.gone.contains(&owner) {
            self.on_end(actor, "its owner has ended", false, effects);
        }
        self.apply_early_requests(actor, effects);
    }
}
