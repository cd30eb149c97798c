//! Shares scarce resources between the deployments of one runtime.
//!
//! A deployment *claims* resources for its `min_replicas`, for its first replica, for the first replica of its canary, and for a change.
//! All further replicas are *spare*. If no node has room for a claim, each deployment computes the same [plan]. One after the other, the
//! deployments end those of their spare replicas that the plan names. No new spare replica starts meanwhile.
//!
//! A priority in the scheduler would not help: a lost replica frees its GPU before its successor exists.
//!
//! Invariants:
//! - A replica ends for a claim only if the spare replicas of some node could make room for that claim.
//! - A deployment gives way to a claim [`ATTEMPTS_MAX`] times. If the claim still waits, further attempts follow ever more rarely.

mod plan;

use std::{collections::BTreeMap, time::Duration};

use actinic::{FreeResources, NodeId, ResourceSet};

use super::{rollout::SHRINK_DELAY, Effect, Phase, Replica, ReplicaId, RouterCore, VersionId, CANARY_POOL, MAIN_POOL};

/// A replica claims its resources after this wait. A worker usually starts in less time.
const CLAIM_DELAY: Duration = Duration::from_secs(1);
/// The time that a claim has to take the resources of an ended replica.
const HANDOVER: Duration = Duration::from_secs(2);
/// If a replica takes longer than this to end, another replica may give way instead.
const END_PATIENCE: Duration = Duration::from_secs(3);
/// A deployment offers no further spare replica while at least this many of its replicas take longer than `END_PATIENCE` to end.
const OVERDUE_MAX: usize = 2;
const ATTEMPTS_MAX: u32 = 2;
/// Attempts are forgotten after this multiple of the time that their claim has waited. A further attempt can then follow.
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

/// Identifies a claim by the version, the waiting replica, and the number of that replica's siblings that have resources. So the start of
/// any sibling begins a new claim. Versions are unique within a process.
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

/// Whether a replica can give way to a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tenure {
    Ending,
    /// The replica may end if its pool has spare replicas.
    Running,
    /// The replica is ending, but a long call delays its end.
    Overdue,
    Kept,
}

/// The resources of one replica.
#[derive(Clone, Debug)]
struct Holding {
    id: ReplicaId,
    pool: usize,
    tenure: Tenure,
    /// Whether the replica gives way only to a claim for a minimum.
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
    attempts: BTreeMap<ClaimId, Attempts>,
}

/// How many times replicas have ended for one claim, and when that count is forgotten.
#[derive(Default)]
struct Attempts {
    count: u32,
    forget_at: Duration,
}

impl Replica {
    fn is_ending(&self) -> bool {
        matches!(self.phase, Phase::Draining | Phase::Stopping)
    }

    fn uses_any_of(&self, resources: &ResourceSet) -> bool {
        resources.iter().any(|(name, _)| !self.demand.of(name).is_zero())
    }
}

/// Since when a condition holds. `former` is the result at the last report.
fn holds_since(holds: bool, former: Option<Duration>, now: Duration) -> Option<Duration> {
    if holds {
        Some(former.unwrap_or(now))
    } else {
        None
    }
}

impl<T> RouterCore<T> {
    /// Records the runtime's periodic report of a replica.
    pub(crate) fn on_placement(&mut self, now: Duration, id: ReplicaId, placement: Placement) {
        let is_steady = !self.is_changing();
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        let delays_drain = placement.delays_drain && is_steady;
        replica.waits_since = holds_since(placement.is_waiting, replica.waits_since, now);
        replica.delays_drain_since = holds_since(delays_drain, replica.delays_drain_since, now);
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

    /// The number of placed replicas of a pool that get calls.
    pub(super) fn serving(&self, pool: usize) -> usize {
        self.placed(pool).filter(|replica| replica.is_running()).count()
    }

    pub(super) fn guaranteed(&self, pool: usize) -> usize {
        if pool == MAIN_POOL {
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
        if !is_entitled {
            return None;
        }
        for (id, replica) in self.pool(pool) {
            let Some(since) = replica.waits_since else { continue };
            let waited = now.saturating_sub(since);
            if replica.is_ending() || waited < CLAIM_DELAY {
                continue;
            }
            let siblings =
                self.replicas.values().filter(|other| other.version == replica.version && other.waits_since.is_none());
            return Some(Claim {
                id: (replica.version, *id, siblings.count()),
                demand: replica.demand.clone(),
                waited,
                is_for_minimum,
            });
        }
        None
    }

    /// The claim of the present change. `None` while a main replica ends, since that replica is about to free resources.
    pub(super) fn claim_of_change(&self, now: Duration) -> Option<Claim> {
        let pool = self.changing_pool()?;
        let claim = self.claim(now, pool)?;
        if self.placed(MAIN_POOL).any(Replica::is_ending) {
            return None;
        }
        Some(claim)
    }

    fn tenure(&self, now: Duration, id: ReplicaId) -> Tenure {
        let replica = &self.replicas[&id];
        if replica.is_ending() {
            let is_overdue = self.concessions.ending_since.get(&id).is_some_and(|since| now >= *since + END_PATIENCE);
            if is_overdue {
                return Tenure::Overdue;
            }
            return Tenure::Ending;
        }
        let is_of_change = self.rollout.tried() == Some(replica.version);
        // A new replica is kept, since the change would start it again at once.
        let is_new = is_of_change && (!replica.is_running() || self.has_canary());
        if replica.is_leaving || is_new {
            Tenure::Kept
        } else {
            Tenure::Running
        }
    }

    fn count_overdue(&self, now: Duration) -> usize {
        self.replicas.keys().filter(|id| self.tenure(now, **id) == Tenure::Overdue).count()
    }

    fn note_endings(&mut self, now: Duration) {
        let mut ending_since = BTreeMap::new();
        for (id, replica) in &self.replicas {
            if replica.is_ending() {
                let since = self.concessions.ending_since.get(id).copied().unwrap_or(now);
                ending_since.insert(*id, since);
            }
        }
        self.concessions.ending_since = ending_since;
    }

    pub(crate) fn usage(&self, now: Duration) -> Usage {
        // A change needs its replicas while it makes progress, or while other replicas are about to give way to it.
        let needs_all_replicas =
            self.is_changing() && self.claim_of_change(now).is_none_or(|claim| claim.waited < SHRINK_DELAY);
        let mut holdings = Vec::new();
        for (&id, replica) in &self.replicas {
            if let Some(node) = replica.node
                && replica.waits_since.is_none()
            {
                holdings.push(Holding {
                    id,
                    pool: self.rollout.pool_of(replica.version),
                    tenure: self.tenure(now, id),
                    is_needed_by_change: needs_all_replicas || self.rollout.tried() == Some(replica.version),
                    node,
                    gpus: replica.gpus.clone(),
                    demand: replica.demand.clone(),
                    calls: replica.calls,
                });
            }
        }
        let pools = [MAIN_POOL, CANARY_POOL];
        let offers_spare = self.count_overdue(now) < OVERDUE_MAX;
        let spare = if offers_spare {
            pools.map(|pool| self.serving(pool).saturating_sub(self.guaranteed(pool)))
        } else {
            [0, 0]
        };
        let is_handing_over = now < self.concessions.handover_until;
        let mut given_up = Vec::new();
        if !is_handing_over {
            let exhausted = self.concessions.attempts.iter().filter(|(_, attempts)| attempts.count >= ATTEMPTS_MAX);
            given_up.extend(exhausted.map(|(id, _)| *id));
        }
        Usage {
            claims: pools.into_iter().filter_map(|pool| self.claim(now, pool)).collect(),
            holdings,
            spare,
            is_handing_over,
            given_up,
        }
    }

    /// The other deployments have reported their usages. `room` is needed only while there is a claim.
    pub(crate) fn on_neighbours(
        &mut self,
        now: Duration,
        others: &[&Usage],
        room: &Room,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.note_endings(now);
        let own_usage = self.usage(now);
        let usages: Vec<_> = std::iter::once(&own_usage).chain(others.iter().copied()).collect();
        let mut claims: Vec<_> = usages.iter().flat_map(|usage| &usage.claims).collect();
        claims.sort_by_key(|claim| claim.id);
        if self.concessions.ceiling_until.is_some_and(|until| now >= until) {
            self.concessions.ceiling_until = None;
        }
        self.concessions.attempts.retain(|id, attempts| {
            let still_waits = claims.iter().any(|claim| claim.id == *id);
            still_waits && now < attempts.forget_at
        });
        claims.retain(|claim| {
            let is_given_up = usages.iter().any(|usage| usage.given_up.contains(&claim.id));
            !is_given_up && self.competes_with(claim)
        });
        let plans = claims.iter().filter_map(|claim| {
            let part = plan::own_part(claim, room, &usages)?;
            Some((claim, part))
        });
        // A plan without a delay is preferred.
        let Some((claim, part)) = plans.min_by_key(|(_, part)| part.is_delayed) else { return };
        // The first step only withdraws the waiting spare replicas, since they would take the resources that other replicas free.
        let is_due = self.is_conceding() && usages.iter().all(|usage| !usage.is_handing_over);
        if is_due && part.replicas.iter().any(|id| !self.replicas[id].is_ending()) {
            let is_new_attempt = self.count_overdue(now) == 0;
            let attempts = self.concessions.attempts.entry(claim.id).or_default();
            if is_new_attempt {
                attempts.count += 1;
            }
            attempts.forget_at = now + claim.waited * RETRY_FACTOR;
            for id in &part.replicas {
                self.drain(*id, effects);
            }
            let is_own_claim = own_usage.claims.iter().any(|own_claim| own_claim.id == claim.id);
            let size = self.size_after_concession(is_own_claim);
            self.limit_change(size);
        }
        if part.replicas.iter().any(|id| self.tenure(now, *id) == Tenure::Ending) {
            self.concessions.handover_until = now + HANDOVER;
        }
        self.concessions.ceiling_until = Some(now + HANDOVER);
        self.reconcile(now, effects);
    }

    /// The size at which a change starts no further replica, except the replica for its own claim.
    fn size_after_concession(&self, is_own_claim: bool) -> usize {
        let staying = self.staying(MAIN_POOL);
        if is_own_claim && !self.has_surge() {
            // Without a surge, the claimed replica needs a place within the size.
            staying + 1
        } else if !is_own_claim && self.has_surge() {
            self.serving(MAIN_POOL)
        } else {
            staying
        }
    }

    fn competes_with(&self, claim: &Claim) -> bool {
        self.replicas.values().any(|replica| replica.uses_any_of(&claim.demand))
    }

    /// Whether a plan is being carried out.
    pub(super) fn is_conceding(&self) -> bool {
        self.concessions.ceiling_until.is_some()
    }
}
