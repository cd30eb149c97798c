//! Shares scarce resources between the deployments of one runtime.
//!
//! A deployment *claims* resources for its `min_replicas`, for its first replica, for that of its canary, and for a change. All further
//! replicas are *spare*. If no node has room for a claim, each deployment computes the same [plan]. One after the other, they end their
//! spare replicas in it. No new spare ones start meanwhile.
//!
//! A priority in the scheduler would not help: a lost replica frees its GPU before its successor exists.
//!
//! Invariants:
//! - No replica ends for a claim that the spare replicas of no node could serve.
//! - A deployment gives way to a claim [`ATTEMPTS_MAX`] times. If the claim still waits, further attempts follow ever more rarely.

mod plan;

use std::{collections::BTreeMap, time::Duration};

use actinic::{FreeResources, NodeId, ResourceSet};

use super::{rollout::SHRINK_DELAY, Effect, Phase, Replica, ReplicaId, RouterCore, VersionId};

/// A replica claims its resources after this wait. A worker usually starts in less.
const CLAIM_DELAY: Duration = Duration::from_secs(1);
/// The time that a claim has to take the resources of an ended replica.
const HANDOVER: Duration = Duration::from_secs(2);
/// If a replica takes longer to end, another one may give way instead.
const END_PATIENCE: Duration = Duration::from_secs(3);
/// A deployment with so many replicas that exceed `END_PATIENCE` offers no further spare replica.
const OVERDUE_MAX: usize = 2;
const ATTEMPTS_MAX: u32 = 2;
/// The next attempt for a claim follows after this many times its wait.
const RETRY_FACTOR: u32 = 8;
/// A replica that delays the drain of its node for this time is replaced. A move usually takes less.
const LEAVE_DELAY: Duration = Duration::from_secs(1);

pub(crate) type Room = BTreeMap<NodeId, FreeResources>;

/// What the runtime reports of a replica.
#[derive(Default)]
pub(crate) struct Placement {
    pub(crate) demand: ResourceSet,
    pub(crate) is_waiting: bool,
    pub(crate) node: Option<NodeId>,
    pub(crate) gpus: Vec<u32>,
    pub(crate) delays_drain: bool,
}

/// The replica, and the number of its siblings with resources. So the start of any of them begins a new claim.
/// Versions are unique within a process.
type ClaimId = (VersionId, ReplicaId, usize);

/// A replica that waits for resources.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    id: ClaimId,
    pub(super) demand: ResourceSet,
    pub(super) waited: Duration,
    /// Whether the pool lacks its guaranteed replicas. Otherwise the claim is for an update or another change.
    is_for_minimum: bool,
}

pub(super) fn fits(demand: &ResourceSet, room: &Room) -> bool {
    room.values().any(|free| free.largest_demand.covers(demand))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tenure {
    Ending,
    /// It may end if its pool has spare replicas.
    Running,
    /// It ends, but a long call delays that.
    Overdue,
    Kept,
}

/// The resources of one replica.
#[derive(Clone, Debug)]
struct Holding {
    id: ReplicaId,
    pool: usize,
    tenure: Tenure,
    /// Whether it gives way only to a claim for a minimum.
    is_needed_by_change: bool,
    node: NodeId,
    gpus: Vec<u32>,
    demand: ResourceSet,
    calls: usize,
}

/// What one deployment reports to the others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    /// At most one for each pool.
    pub(crate) claims: Vec<Claim>,
    holdings: Vec<Holding>,
    /// The number of spare replicas in each pool.
    spare: [usize; 2],
    /// Whether a replica of this deployment ends for a claim, or has just ended for one.
    is_handing_over: bool,
    /// The claims that still wait although this deployment has ended replicas for them `ATTEMPTS_MAX` times.
    given_up: Vec<ClaimId>,
}

/// What a deployment does for claims.
#[derive(Default)]
pub(super) struct Concessions {
    /// No spare replica starts before this time.
    ceiling_until: Option<Duration>,
    handover_until: Duration,
    ending_since: BTreeMap<ReplicaId, Duration>,
    /// For each claim: how often replicas have ended for it, and when that is forgotten.
    attempts: BTreeMap<ClaimId, (u32, Duration)>,
}

impl Replica {
    fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Draining | Phase::Stopping)
    }
}

impl<T> RouterCore<T> {
    /// A periodic report.
    pub(crate) fn on_placement(&mut self, now: Duration, id: ReplicaId, placement: Placement) {
        let is_steady = !self.is_changing();
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        let since = |former: Option<Duration>, holds: bool| former.or(Some(now)).filter(|_| holds);
        replica.waits_since = since(replica.waits_since, placement.is_waiting);
        replica.delays_drain_since = since(replica.delays_drain_since, placement.delays_drain && is_steady);
        replica.is_leaving = replica.delays_drain_since.is_some_and(|since| now >= since + LEAVE_DELAY);
        replica.demand = placement.demand;
        replica.node = placement.node;
        replica.gpus = placement.gpus;
    }

    pub(super) fn pool(&self, pool: usize) -> impl Iterator<Item = (&ReplicaId, &Replica)> {
        self.replicas.iter().filter(move |(_, replica)| self.rollout.pool_of(replica.version) == pool)
    }

    /// The replicas of a pool that have their resources, and can keep them.
    pub(super) fn placed(&self, pool: usize) -> impl Iterator<Item = &Replica> {
        self.pool(pool)
            .map(|(_, replica)| replica)
            .filter(|replica| replica.waits_since.is_none() && !replica.is_leaving)
    }

    fn staying(&self, pool: usize) -> usize {
        self.placed(pool).filter(|replica| !replica.is_ending()).count()
    }

    pub(super) fn guaranteed(&self, pool: usize) -> usize {
        if pool == 0 {
            self.autoscaler.least().max(1)
        } else {
            1
        }
    }

    /// The most replicas of a pool that claims allow.
    pub(super) fn ceiling(&self, pool: usize) -> usize {
        if self.is_conceding() && !self.is_changing() {
            self.staying(pool).max(self.guaranteed(pool))
        } else {
            usize::MAX
        }
    }

    fn claim(&self, now: Duration, pool: usize) -> Option<Claim> {
        let is_for_minimum = self.placed(pool).count() < self.guaranteed(pool);
        let is_entitled = is_for_minimum || self.changing_pool() == Some(pool);
        self.pool(pool).filter(|(_, replica)| is_entitled && !replica.is_ending()).find_map(|(id, replica)| {
            let waited = Some(now.saturating_sub(replica.waits_since?)).filter(|waited| *waited >= CLAIM_DELAY)?;
            let siblings =
                self.replicas.values().filter(|other| other.version == replica.version && other.waits_since.is_none());
            Some(Claim {
                id: (replica.version, *id, siblings.count()),
                demand: replica.demand.clone(),
                waited,
                is_for_minimum,
            })
        })
    }

    /// `None` while a replica ends, since that is about to free resources.
    pub(super) fn claim_of_change(&self, now: Duration) -> Option<Claim> {
        self.claim(now, self.changing_pool()?).filter(|_| !self.placed(0).any(Replica::is_ending))
    }

    fn tenure(&self, now: Duration, id: ReplicaId) -> Tenure {
        let replica = &self.replicas[&id];
        let is_overdue = self.concessions.ending_since.get(&id).is_some_and(|since| now >= *since + END_PATIENCE);
        // The change would start it again at once.
        let is_new =
            self.rollout.tried() == Some(replica.version) && (replica.phase != Phase::Running || self.has_canary());
        match replica.is_ending() {
            true if is_overdue => Tenure::Overdue,
            true => Tenure::Ending,
            false if replica.is_leaving || is_new => Tenure::Kept,
            false => Tenure::Running,
        }
    }

    fn overdue(&self, now: Duration) -> usize {
        self.replicas.keys().filter(|id| self.tenure(now, **id) == Tenure::Overdue).count()
    }

    fn note_endings(&mut self, now: Duration) {
        let ending = self.replicas.iter().filter(|(_, replica)| replica.is_ending());
        let since = |id| self.concessions.ending_since.get(id).copied().unwrap_or(now);
        self.concessions.ending_since = ending.map(|(id, _)| (*id, since(id))).collect();
    }

    pub(crate) fn usage(&self, now: Duration) -> Usage {
        // A change needs its replicas while it makes progress, or others are about to give way to it.
        let may_shrink =
            !self.is_changing() || self.claim_of_change(now).is_some_and(|claim| claim.waited >= SHRINK_DELAY);
        let has_spare = self.overdue(now) < OVERDUE_MAX;
        let holding = |(id, replica): (&ReplicaId, &Replica)| {
            let Replica { version, gpus, demand, calls, .. } = replica;
            let id = *id;
            let tenure = self.tenure(now, id);
            let calls = *calls;
            let is_needed_by_change = !may_shrink || self.rollout.tried() == Some(*version);
            let pool = self.rollout.pool_of(*version);
            let node = replica.node.filter(|_| replica.waits_since.is_none())?;
            Some(Holding {
                id,
                pool,
                tenure,
                is_needed_by_change,
                node,
                gpus: gpus.clone(),
                demand: demand.clone(),
                calls,
            })
        };
        let running = |pool| self.placed(pool).filter(|replica| replica.phase == Phase::Running).count();
        let is_handing_over = now < self.concessions.handover_until;
        let given_up =
            self.concessions.attempts.iter().filter(|(_, (count, _))| *count >= ATTEMPTS_MAX && !is_handing_over);
        Usage {
            claims: (0..2).filter_map(|pool| self.claim(now, pool)).collect(),
            holdings: self.replicas.iter().filter_map(holding).collect(),
            spare: [0, 1].map(|pool| running(pool).saturating_sub(self.guaranteed(pool)) * usize::from(has_spare)),
            is_handing_over,
            given_up: given_up.map(|(id, _)| *id).collect(),
        }
    }

    /// The reports of the other deployments. `room` is needed only while there is a claim.
    pub(crate) fn on_neighbours(
        &mut self,
        now: Duration,
        others: &[&Usage],
        room: &Room,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.note_endings(now);
        let own = self.usage(now);
        let all: Vec<_> = [&own].into_iter().chain(others.iter().copied()).collect();
        let mut claims: Vec<_> = all.iter().flat_map(|usage| &usage.claims).collect();
        claims.sort_by_key(|claim| claim.id);
        self.concessions.ceiling_until.take_if(|until| now >= *until);
        self.concessions.attempts.retain(|id, (_, due)| now < *due && claims.iter().any(|claim| claim.id == *id));
        claims.retain(|claim| self.competes_with(claim) && all.iter().all(|usage| !usage.given_up.contains(&claim.id)));
        let plans = claims.iter().filter_map(|claim| Some((claim, plan::own_part(claim, room, &all)?)));
        let Some((claim, plan::Part { replicas: part, .. })) = plans.min_by_key(|(_, part)| part.is_delayed) else {
            return;
        };
        // The first step only withdraws the spare replicas that wait, since they would take what others free.
        let is_due = self.is_conceding() && all.iter().all(|usage| !usage.is_handing_over);
        if is_due && part.iter().any(|id| !self.replicas[id].is_ending()) {
            let is_new = self.overdue(now) == 0;
            let (attempts, due) = self.concessions.attempts.entry(claim.id).or_default();
            *attempts += u32::from(is_new);
            *due = now + claim.waited * RETRY_FACTOR;
            for id in &part {
                self.drain(*id, effects);
            }
            self.limit_change(self.size_after_concession(own.claims.iter().any(|own| own.id == claim.id)));
        }
        if part.iter().any(|id| self.tenure(now, *id) == Tenure::Ending) {
            self.concessions.handover_until = now + HANDOVER;
        }
        self.concessions.ceiling_until = Some(now + HANDOVER);
        self.reconcile(now, effects);
    }

    /// The size with which a change starts no further replica, except for that of its own claim.
    fn size_after_concession(&self, is_own_claim: bool) -> usize {
        let running = self.placed(0).filter(|replica| replica.phase == Phase::Running).count();
        match (is_own_claim, self.has_surge()) {
            (true, has_surge) => self.staying(0) + usize::from(!has_surge),
            (false, true) => running,
            (false, false) => self.staying(0),
        }
    }

    fn competes_with(&self, claim: &Claim) -> bool {
        self.replicas.values().any(|replica| claim.demand.iter().any(|(name, _)| !replica.demand.of(name).is_zero()))
    }

    /// Whether a plan is being carried out.
    pub(super) fn is_conceding(&self) -> bool {
        self.concessions.ceiling_until.is_some()
    }
}
