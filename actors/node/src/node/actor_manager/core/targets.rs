//! Reserves the next host of an actor before its move begins. So the actor keeps running while no other node has room for it.
//!
//! A load report is not enough: the free resources that it shows can be gone by the time the state is saved.
//!
//! Invariant: each reserved lease becomes the lease of its actor, or is returned.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::protocol::{ClassId, Demand, JobCode, LeaseId, ProcessId};
use actinic_gcs::{ActorId, Millis};

use super::{demand_of, ActorManagerCore, ActorManagerEffect, Grant, PLACING_MAX, RETELL_MS};

/// A reservation ends if the drained node has not repeated its request for this time.
const UNREQUESTED_MS_MAX: u64 = 2_000;

struct Target {
    /// The lease that the actor is to leave.
    origin: LeaseId,
    code: JobCode,
    demand: Demand,
    requested_at: Millis,
    sent_at: Option<Millis>,
    grant: Option<Grant>,
}

#[derive(Default)]
pub(super) struct Targets {
    of_actor: SortedMap<ActorId, Target>,
    /// The actors with a target that has no grant yet.
    waiting: SortedMap<ClassId, ActorId>,
    /// The actors that have left for their next hosts, with the time until which requests are postponed.
    pub(super) arrivals: SortedMap<ActorId, Millis>,
}

impl Targets {
    pub(super) fn contains(&self, actor: ActorId) -> bool {
        self.of_actor.contains_key(&actor)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.of_actor.is_empty()
    }
}

impl Target {
    fn request_lease(&self, revision: &mut u64) -> ActorManagerEffect {
        self.revised_demand(1, revision)
    }

    fn withdraw_demand(&self, revision: &mut u64) -> ActorManagerEffect {
        self.revised_demand(0, revision)
    }

    /// Increments `revision`, and returns the effect that demands `want` leases.
    fn revised_demand(&self, want: u32, revision: &mut u64) -> ActorManagerEffect {
        *revision += 1;
        let demand = Demand { want, revision: *revision, ..self.demand.clone() };
        ActorManagerEffect::Demand(Box::new(self.code.clone()), demand)
    }
}

impl ActorManagerCore {
    /// Requests a target for the actor with the lease `origin`. Returns whether the target is granted.
    pub(super) fn reserve_target(
        &mut self,
        now: Millis,
        (actor, origin): (ActorId, LeaseId),
        effects: &mut Vec<ActorManagerEffect>,
    ) -> bool {
        let has_room = self.targets.waiting.len() < PLACING_MAX || self.targets.contains(actor);
        if !has_room {
            return false;
        }
        let Some(record) = self.actors.get(&actor) else { return false };
        let target = self.targets.of_actor.entry(actor).or_insert_with(|| {
            self.next_class = self.next_class.wrapping_add(1);
            let on = None;
            let want = 1;
            let revision = 0;
            let demand = demand_of(record, ClassId(self.next_class), on, want, revision);
            self.targets.waiting.insert(demand.class, actor);
            Target { origin, code: record.code.clone(), demand, requested_at: now, sent_at: None, grant: None }
        });
        target.requested_at = now;
        if target.grant.is_none() && target.sent_at.is_none_or(|at| now >= at.after(RETELL_MS)) {
            target.sent_at = Some(now);
            effects.push(target.request_lease(&mut self.revision));
        }
        target.grant.is_some()
    }

    /// A lease was granted for a class that is not in `placing`, so the lease may be a target.
    pub(super) fn on_target_granted(&mut self, class: ClassId, grant: Grant, effects: &mut Vec<ActorManagerEffect>) {
        let Some(actor) = self.targets.waiting.remove(&class) else {
            effects.push(ActorManagerEffect::Return(grant.lease));
            return;
        };
        let Some(target) = self.targets.of_actor.get_mut(&actor) else {
            effects.push(ActorManagerEffect::Return(grant.lease));
            return;
        };
        effects.push(target.withdraw_demand(&mut self.revision));
        let is_useless = grant.lease.node == target.origin.node || self.gone.contains(&grant.host);
        target.grant = Some(grant);
        if is_useless {
            self.release_target(actor, effects);
        }
    }

    /// Ends a reservation. Returns its grant.
    pub(super) fn take_target(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) -> Option<Grant> {
        let target = self.targets.of_actor.remove(&actor)?;
        let was_waiting = self.targets.waiting.remove(&target.demand.class).is_some();
        if was_waiting {
            effects.push(target.withdraw_demand(&mut self.revision));
        }
        target.grant
    }

    pub(super) fn release_target(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        if let Some(grant) = self.take_target(actor, effects) {
            effects.push(ActorManagerEffect::Return(grant.lease));
        }
    }

    /// Cancels the moves to processes that are lost or drained.
    pub(super) fn lose_targets(&mut self, is_lost: &dyn Fn(ProcessId) -> bool, effects: &mut Vec<ActorManagerEffect>) {
        self.cancel_moves(|target| target.grant.as_ref().is_some_and(|grant| is_lost(grant.host)), effects);
    }

    /// Cancels the moves of a drain that has ended.
    pub(super) fn check_targets(&mut self, now: Millis, effects: &mut Vec<ActorManagerEffect>) {
        self.cancel_moves(|target| now >= target.requested_at.after(UNREQUESTED_MS_MAX), effects);
    }

    fn cancel_moves(&mut self, must_cancel: impl Fn(&Target) -> bool, effects: &mut Vec<ActorManagerEffect>) {
        let cancelled = self.targets.of_actor.iter().filter(|(_, target)| must_cancel(target));
        let actors: Vec<ActorId> = cancelled.map(|(actor, _)| *actor).collect();
        for actor in actors {
            self.cancel_move(actor, effects);
        }
    }
}
