//! Starts and stops replicas until they have the intended versions and number.
//!
//! An update starts a replica of the new version, and drains an old one when that runs. If the new version fails to start
//! [`FAILURES_MAX`] times in a row, or keeps losing replicas, the former version is the intended one again.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use actinic::ResourceSet;

use super::{sharing::fits, Effect, Health, Intake, Pace, Phase, Replica, ReplicaId, Room, RouterCore, VersionId};
use crate::Autoscaling;

const FAILURES_MAX: u32 = 3;
/// The running replicas that a change may lose, in addition to one full set.
const LOSSES_MAX: usize = 10;
/// The first and the longest wait after a failed start.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));

/// The wait for resources after which a deployment goes on with fewer replicas. Spare ones of others usually give way before.
pub(super) const SHRINK_DELAY: Duration = Duration::from_secs(5);

/// A change for which the program waits.
#[derive(Clone, Copy)]
enum Change {
    Start,
    Update {
        former: VersionId,
        /// There may be no resources for more replicas than before.
        replicas_max: usize,
    },
    Canary {
        replicas_max: usize,
    },
    /// An update has failed, and its replicas are replaced without a surge: a lack of resources may be the cause.
    Rollback {
        failed: VersionId,
        replicas_max: usize,
    },
}

struct Version {
    intake: Intake,
    /// Failed starts in a row.
    failures: u32,
    /// The newest replica at the last counted failure. Failed starts up to this id are not counted again, so replicas that start together
    /// count as one attempt.
    counted: ReplicaId,
    /// Running replicas that were lost since the last change began.
    losses: usize,
    next_start: Duration,
}

pub(super) struct Rollout {
    versions: BTreeMap<VersionId, Version>,
    pub(super) main: VersionId,
    /// With its share of the requests.
    pub(super) canary: Option<(VersionId, f64)>,
    change: Option<Change>,
    pub(super) last_failure: Option<String>,
    /// Whether no main replica has run since one has failed. The canary then takes all requests.
    pub(super) is_main_lost: bool,
    /// See [`RouterCore::is_unable_to_start`], as of the last tick.
    pub(super) is_stuck: bool,
    next_replica: u64,
    /// The resources of the cluster, as last seen by the present update.
    cluster: ResourceSet,
    /// How often the present update has lowered its number of replicas since a replica last began to run. Each time doubles the wait before
    /// it does so again.
    shrinks: u32,
}

impl Rollout {
    pub(super) fn new(first: (VersionId, Intake)) -> Self {
        let versions = BTreeMap::new();
        let change = Some(Change::Start);
        let mut rollout = Self {
            versions,
            main: first.0,
            canary: None,
            change,
            last_failure: None,
            is_main_lost: false,
            is_stuck: false,
            next_replica: 0,
            cluster: ResourceSet::new(),
            shrinks: 0,
        };
        rollout.add(first);
        rollout
    }

    fn add(&mut self, (version, intake): (VersionId, Intake)) {
        self.versions.insert(
            version,
            Version { intake, failures: 0, counted: ReplicaId(0), losses: 0, next_start: Duration::ZERO },
        );
    }

    pub(super) fn set_intake(&mut self, version: VersionId, intake: Intake) {
        if let Some(version) = self.versions.get_mut(&version) {
            version.intake = intake;
        }
    }

    /// Earlier failures do not count against a change.
    fn forget_failures(&mut self) {
        for version in self.versions.values_mut() {
            version.failures = 0;
            version.losses = 0;
        }
    }

    /// Whether another start of the main version is worth a try.
    fn can_start(&self) -> bool {
        self.versions.get(&self.main).is_some_and(|version| version.failures < FAILURES_MAX)
    }

    /// The version that the present change starts.
    pub(super) fn tried(&self) -> Option<VersionId> {
        Some(match (self.change?, self.canary) {
            (Change::Canary { .. }, Some((canary, _))) => canary,
            _ => self.main,
        })
    }

    fn failure(&self) -> Result<(), String> {
        Err(self.last_failure.clone().unwrap_or_default())
    }

    pub(super) fn batch_waits(&self) -> impl Iterator<Item = Duration> + '_ {
        self.versions.values().map(|version| version.intake.batch_wait)
    }

    #[cfg(test)]
    pub(super) fn is_backing_off(&self, now: Duration) -> bool {
        now < self.versions[&self.main].next_start
    }

    pub(super) fn canary_share(&self) -> f64 {
        self.canary.map_or(0.0, |(_, share)| share)
    }

    /// 1 for the canary, 0 for all others.
    pub(super) fn pool_of(&self, version: VersionId) -> usize {
        usize::from(self.canary.is_some_and(|(canary, _)| canary == version))
    }
}

impl<T> RouterCore<T> {
    /// Whether a replica of this version may still be started.
    pub(crate) fn needs(&self, version: VersionId) -> bool {
        self.rollout.versions.contains_key(&version)
    }

    /// Whether the first main replica starts, and none has failed to.
    pub(super) fn is_cold_start(&self) -> bool {
        let has_failed = self.rollout.versions.get(&self.rollout.main).is_none_or(|version| version.failures > 0);
        self.autoscaler.target() > 0 && !has_failed && !self.has_running(0)
    }

    /// Whether replicas are needed, and the start of one has failed or takes longer than a request may wait.
    pub(super) fn is_unable_to_start(&self, now: Duration) -> bool {
        let has_failed = self.rollout.versions.get(&self.rollout.main).is_some_and(|version| version.failures > 0);
        let is_late = |replica: &Replica| matches!(replica.phase, Phase::Starting { since } if now.saturating_sub(since) >= self.limits.timeout);
        self.autoscaler.target() > 0 && (has_failed || self.replicas.values().any(is_late))
    }

    pub(crate) fn is_changing(&self) -> bool {
        self.rollout.change.is_some()
    }

    pub(super) fn changing_pool(&self) -> Option<usize> {
        self.rollout.tried().map(|version| self.rollout.pool_of(version))
    }

    /// Whether a change starts a replica before it ends another.
    pub(super) fn has_surge(&self) -> bool {
        self.limits.surge_max > 0 || self.has_canary()
    }

    fn is_replacing(&self) -> bool {
        matches!(self.rollout.change, Some(Change::Update { .. } | Change::Rollback { .. }))
    }

    fn has_requests(&self) -> bool {
        self.queue.len() + self.ongoing + self.failed_calls > 0
    }

    pub(crate) fn has_canary(&self) -> bool {
        self.rollout.canary.is_some()
    }

    /// The number of main replicas during a change. There may be no resources for the target of the autoscaler.
    fn size_in_change(&self) -> usize {
        let running = self.running(&self.live(|version| self.rollout.pool_of(version) == 0));
        // Without a surge, two suffice so that one always runs.
        running.max(self.autoscaler.least().min(if self.limits.surge_max == 0 { 2 } else { usize::MAX }))
    }

    /// Replaces all main replicas: by a new version, or with `None` by the canary.
    pub(crate) fn on_update(
        &mut self,
        now: Duration,
        version: Option<(VersionId, Intake)>,
        effects: &mut Vec<Effect<T>>,
    ) {
        if let Some(version) = version {
            self.rollout.add(version);
        }
        let replicas_max = self.size_in_change();
        let Some(main) = version.map(|(id, _)| id).or_else(|| self.rollout.canary.take().map(|(id, _)| id)) else {
            return;
        };
        self.rollout.change =
            Some(Change::Update { replicas_max, former: std::mem::replace(&mut self.rollout.main, main) });
        self.on_pools_changed(now, effects);
    }

    /// The total resources before a change.
    pub(crate) fn on_cluster_resources(&mut self, total: ResourceSet) {
        self.rollout.cluster = total;
        self.rollout.shrinks = 0;
    }

    /// The present change goes on with at most so many main replicas. Returns whether they are fewer than before.
    pub(super) fn limit_change(&mut self, size: usize) -> bool {
        match &mut self.rollout.change {
            None | Some(Change::Start) => false,
            Some(
                Change::Update { replicas_max, .. }
                | Change::Rollback { replicas_max, .. }
                | Change::Canary { replicas_max },
            ) => std::mem::replace(replicas_max, size.min(*replicas_max)) > size,
        }
    }

    /// A change waits for resources. If no spare replica can make room, it may go on with fewer replicas.
    pub(crate) fn on_shortage(&mut self, now: Duration, total: ResourceSet, room: &Room, effects: &mut Vec<Effect<T>>) {
        let is_known = !total.is_empty() && !room.is_empty();
        let Some(claim) = self.claim_of_change(now).filter(|claim| is_known && !fits(&claim.demand, room)) else {
            return;
        };
        let is_stuck = !self.is_conceding() && claim.waited >= SHRINK_DELAY * (1 << self.rollout.shrinks.min(16));
        let has_lost_node = claim.demand.iter().any(|(name, _)| total.of(name) < self.rollout.cluster.of(name));
        let can_make_room = self.placed(0).any(|replica| replica.demand.covers(&claim.demand))
            && (!self.has_surge() || self.placed(0).count() > self.guaranteed(0));
        match self.rollout.change {
            // A canary that runs gets less than its share, as it would after a loss.
            Some(Change::Canary { .. }) if is_stuck && self.has_running(1) => {
                self.rollout.change = None;
                effects.push(Effect::Settled(Ok(())));
            }
            Some(Change::Update { .. }) if has_lost_node || (is_stuck && can_make_room) => {
                self.shrink_update(now, total, effects)
            }
            _ => {}
        }
    }

    /// Limits an update to the replicas that have resources, less one for its surge.
    fn shrink_update(&mut self, now: Duration, total: ResourceSet, effects: &mut Vec<Effect<T>>) {
        let keeps_old = !self.has_surge() && self.placed(0).all(|replica| replica.version != self.rollout.main);
        let least = if keeps_old { self.guaranteed(0).min(2) } else { 1 };
        if !self.limit_change(self.placed(0).count().saturating_sub(usize::from(self.has_surge())).max(least)) {
            return;
        }
        self.rollout.cluster = total;
        self.rollout.shrinks += 1;
        // An old replica makes room only while no new one waits.
        let mut waiting = self.live(|_| true);
        waiting.retain(|id| self.replicas[id].waits_since.is_some());
        for id in waiting {
            self.drain(id, effects);
        }
        self.reconcile(now, effects);
    }

    /// Starts a canary, or with `None` changes the share of the present one.
    pub(crate) fn on_canary(
        &mut self,
        now: Duration,
        version: Option<(VersionId, Intake)>,
        share: f64,
        effects: &mut Vec<Effect<T>>,
    ) {
        if let Some(version) = version {
            self.rollout.add(version);
        }
        let canary = version.map(|(id, _)| id).or(self.rollout.canary.map(|(id, _)| id));
        match version.is_none() && share <= self.rollout.canary_share() {
            true => effects.push(Effect::Settled(Ok(()))),
            false => self.rollout.change = Some(Change::Canary { replicas_max: self.size_in_change() }),
        }
        self.rollout.canary = canary.map(|id| (id, share));
        self.on_pools_changed(now, effects);
    }

    pub(crate) fn on_canary_removed(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        let Some((canary, _)) = self.rollout.canary else { return };
        for id in self.live(|version| version == canary) {
            self.drain(id, effects);
        }
        self.rollout.canary = None;
        self.on_pools_changed(now, effects);
    }

    pub(crate) fn on_scaling(&mut self, now: Duration, scaling: Autoscaling, effects: &mut Vec<Effect<T>>) {
        self.autoscaler.set(scaling);
        self.reconcile(now, effects);
    }

    fn on_pools_changed(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        for replica in self.replicas.values_mut() {
            replica.is_leaving = false;
        }
        self.rollout.forget_failures();
        self.rollout.is_main_lost &= !self.has_running(0);
        self.update_all(effects);
        self.reconcile(now, effects);
        self.dispatch(now, effects);
    }

    /// The constructor of a replica has succeeded.
    pub(crate) fn on_running(&mut self, now: Duration, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        let is_starting = |replica: &&mut Replica| matches!(replica.phase, Phase::Starting { .. });
        let Some(replica) = self.replicas.get_mut(&id).filter(is_starting) else { return };
        replica.phase = Phase::Running;
        replica.waits_since = None;
        self.rollout.shrinks = 0;
        self.rollout.is_main_lost &= self.rollout.pool_of(replica.version) != 0;
        if let Some(version) = self.rollout.versions.get_mut(&replica.version) {
            version.failures = 0;
        }
        self.update(id, effects);
        self.reconcile(now, effects);
        self.dispatch(now, effects);
    }

    /// A replica moves to another node, or restarts. It counts as starting until [`RouterCore::on_running`].
    pub(crate) fn on_moving(&mut self, now: Duration, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get_mut(&id).filter(|replica| replica.phase == Phase::Running) else {
            return;
        };
        replica.phase = Phase::Starting { since: now };
        let is_main = self.rollout.pool_of(replica.version) == 0;
        self.update(id, effects);
        self.rollout.is_main_lost |= is_main && !self.has_running(0);
    }

    /// A replica is dead, or has failed its health check. It gets no further call.
    pub(crate) fn on_broken(&mut self, now: Duration, id: ReplicaId, reason: &str, effects: &mut Vec<Effect<T>>) {
        self.fail(now, id, reason, effects);
        self.reconcile(now, effects);
    }

    /// A replica has ended, and its resources are free.
    pub(crate) fn on_ended(&mut self, now: Duration, id: ReplicaId, reason: &str, effects: &mut Vec<Effect<T>>) {
        self.fail(now, id, reason, effects);
        self.replicas.remove(&id);
        self.reconcile(now, effects);
        self.dispatch(now, effects);
    }

    fn fail(&mut self, now: Duration, id: ReplicaId, reason: &str, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get_mut(&id).filter(|replica| replica.phase != Phase::Stopping) else {
            return;
        };
        let was_starting = matches!(std::mem::replace(&mut replica.phase, Phase::Stopping), Phase::Starting { .. });
        match self.rollout.versions.get_mut(&replica.version) {
            Some(version) if was_starting && id <= version.counted => {
                version.next_start = version.next_start.max(now + BACK_OFF.0);
            }
            Some(version) if was_starting => {
                version.counted = ReplicaId(self.rollout.next_replica);
                version.next_start = now + BACK_OFF.0.saturating_mul(1 << version.failures.min(16)).min(BACK_OFF.1);
                version.failures += 1;
            }
            // Earlier starts may have lacked the resources that are free now.
            Some(version) if self.rollout.change.is_none() => {
                version.failures = 0;
                version.next_start = now;
            }
            Some(version) => version.losses += 1,
            None => {}
        }
        let is_main = self.rollout.pool_of(replica.version) == 0;
        self.rollout.last_failure = Some(reason.to_owned());
        effects.push(Effect::Stop(id));
        self.update(id, effects);
        self.rollout.is_main_lost |= is_main && !self.has_running(0);
    }

    /// The replicas of these versions that start or run, the most dispensable first.
    fn live(&self, is_meant: impl Fn(VersionId) -> bool) -> Vec<ReplicaId> {
        let is_live = |replica: &Replica| matches!(replica.phase, Phase::Starting { .. } | Phase::Running);
        let mut live: Vec<_> =
            self.replicas.iter().filter(|(_, replica)| is_live(replica) && is_meant(replica.version)).collect();
        live.sort_by_key(|(id, replica)| {
            // The newest starting replica has made the least progress.
            let start = Reverse((replica.phase != Phase::Running).then_some(**id));
            let is_sound = replica.health.stragglers == 0;
            (replica.phase == Phase::Running, replica.waits_since.is_none(), is_sound, replica.calls, start)
        });
        live.into_iter().map(|(id, _)| *id).collect()
    }

    fn running(&self, of: &[ReplicaId]) -> usize {
        of.iter().filter(|id| self.replicas[id].phase == Phase::Running).count()
    }

    pub(super) fn drain(&mut self, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.phase = Phase::Draining;
        }
        self.update(id, effects);
    }

    /// Gives calls to draining replicas again until `count` of their version run. New ones might have to wait for the same resources.
    fn revive(&mut self, version: VersionId, count: usize, effects: &mut Vec<Effect<T>>) {
        let in_phase = |phase| {
            self.replicas
                .iter()
                .filter(move |(_, replica)| (replica.version, replica.phase) == (version, phase))
                .filter(|(_, replica)| !replica.is_leaving && !replica.health.is_hung)
        };
        // A replica that gives way does not stand in for one in its constructor.
        let pool = self.rollout.pool_of(version);
        let serving = || self.placed(pool).filter(|replica| replica.phase == Phase::Running).count();
        if self.is_conceding() && serving() >= self.guaranteed(pool) {
            return;
        }
        let missing = count.saturating_sub(in_phase(Phase::Running).count());
        for id in in_phase(Phase::Draining).map(|(id, _)| *id).take(missing).collect::<Vec<_>>() {
            if let Some(replica) = self.replicas.get_mut(&id) {
                replica.phase = Phase::Running;
            }
            self.rollout.is_main_lost &= self.rollout.pool_of(version) != 0;
            self.update(id, effects);
        }
    }

    /// Starts or drains replicas of a version until it has `count`.
    fn scale(&mut self, now: Duration, id: VersionId, count: usize, effects: &mut Vec<Effect<T>>) {
        self.revive(id, count, effects);
        let (leaving, live): (Vec<_>, Vec<_>) =
            self.live(|version| version == id).into_iter().partition(|replica| self.replicas[replica].is_leaving);
        // A spare replica does not delay the drain while its replacement lacks resources.
        let placed = live
            .iter()
            .filter(|replica| self.replicas[replica].waits_since.is_none_or(|since| now < since + SHRINK_DELAY))
            .count();
        let needed =
            count.min(placed.max(self.guaranteed(self.rollout.pool_of(id)))).saturating_sub(self.running(&live));
        let ends = if live.len() < count { 0 } else { leaving.len().saturating_sub(needed) };
        for replica in leaving.iter().take(ends) {
            self.drain(*replica, effects);
        }
        for replica in live.iter().take(live.len().saturating_sub(count)) {
            self.drain(*replica, effects);
        }
        let Some(version) = self.rollout.versions.get(&id).filter(|version| now >= version.next_start) else { return };
        for _ in live.len()..count {
            self.rollout.next_replica += 1;
            let replica = ReplicaId(self.rollout.next_replica);
            let phase = Phase::Starting { since: now };
            let new = Replica {
                version: id,
                intake: version.intake,
                phase,
                demand: ResourceSet::new(),
                waits_since: Some(now),
                node: None,
                gpus: Vec::new(),
                delays_drain_since: None,
                is_leaving: false,
                calls: 0,
                pace: Pace::new(),
                health: Health::default(),
                models: [].into(),
                last_load: 0,
                open_at: None,
            };
            self.replicas.insert(replica, new);
            effects.push(Effect::Start(replica, id));
        }
    }

    /// The time for a start begins anew while another replica completes its calls, since that may have the resources.
    fn fail_late_starts(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        if self
            .replicas
            .values()
            .any(|replica| replica.calls > 0 && matches!(replica.phase, Phase::Draining | Phase::Starting { .. }))
        {
            let starting = self.replicas.values_mut().filter(|replica| matches!(replica.phase, Phase::Starting { .. }));
            for replica in starting {
                replica.phase = Phase::Starting { since: now };
            }
        }
        let timeout = self.limits.start_timeout;
        let is_late = |replica: &Replica| matches!(replica.phase, Phase::Starting { since } if now.saturating_sub(since) > timeout);
        let late: Vec<_> = self
            .replicas
            .iter()
            .filter(|(_, replica)| is_late(replica))
            .map(|(id, replica)| (*id, replica.version))
            .collect();
        for (id, version) in late {
            let hint = if self.is_replacing() && self.limits.surge_max > 0 { " (see `max_surge`)" } else { "" };
            let reason = format!("a replica has not started within {timeout:?}; check that a node has its resources beside the other replicas{hint}");
            self.fail(now, id, &reason, effects);
            if let Some(version) = self.rollout.versions.get_mut(&version) {
                version.failures = FAILURES_MAX;
                version.next_start = now;
            }
        }
    }

    pub(super) fn reconcile(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        self.fail_late_starts(now, effects);
        self.give_up_if_failing(effects);
        // Accepted requests may need the end of an update, or its rollback.
        if self.is_closed && !(self.is_replacing() && self.has_requests()) {
            return self.wind_down(now, effects);
        }
        let main = self.rollout.main;
        let canary = self.rollout.canary;
        let target = match self.rollout.change {
            None => self.autoscaler.target().min(self.ceiling(0)),
            Some(
                Change::Update { replicas_max, .. }
                | Change::Rollback { replicas_max, .. }
                | Change::Canary { replicas_max },
            ) => self.autoscaler.target().min(replicas_max).max(1),
            Some(_) => self.autoscaler.target().max(1),
        };
        let is_main_ready = self.roll(now, target, effects);
        let is_canary_ready = canary.is_none_or(|canary| self.scale_canary(now, canary, target, effects));
        let result = self.rollout.change.and_then(|change| match change {
            Change::Start | Change::Update { .. } => is_main_ready.then_some(Ok(())),
            Change::Canary { .. } => is_canary_ready.then_some(Ok(())),
            Change::Rollback { failed, .. } => {
                self.live(|version| version == failed).is_empty().then(|| self.rollout.failure())
            }
        });
        if let Some(result) = result {
            self.rollout.change = None;
            effects.push(Effect::Settled(result));
        }
        if !self.is_changing() {
            self.rollout.versions.retain(|id, _| *id == main || canary.is_some_and(|(canary, _)| canary == *id));
        }
    }

    /// Returns whether the canary has its replicas. It has one also without load, since a canary that starts gets no requests.
    fn scale_canary(
        &mut self,
        now: Duration,
        canary: (VersionId, f64),
        target: usize,
        effects: &mut Vec<Effect<T>>,
    ) -> bool {
        let share_of = |count: usize| ((count as f64 * canary.1).ceil() as usize).max(1);
        let [main, running] =
            [0, 1].map(|pool| self.running(&self.live(|version| self.rollout.pool_of(version) == pool)));
        // It grows only after the main version, which can take its requests if resources are scarce.
        let count = share_of(target).min(share_of(main).max(running)).min(self.ceiling(1));
        self.scale(now, canary.0, count, effects);
        running >= count
    }

    /// One step towards `target` replicas of the main version. Returns whether they run, and no older one gets calls.
    fn roll(&mut self, now: Duration, target: usize, effects: &mut Vec<Effect<T>>) -> bool {
        let main = self.rollout.main;
        self.revive(main, target, effects);
        let new = self.live(|version| version == main);
        let old = self.live(|version| version != main && self.rollout.pool_of(version) == 0);
        let ending =
            self.replicas.values().filter(|replica| matches!(replica.phase, Phase::Draining | Phase::Stopping)).count();
        let running = self.running(&new);
        let (surge, kept_max) = match (self.rollout.change, self.running(&old)) {
            (Some(Change::Update { .. }), _) => (self.limits.surge_max, old.len()),
            // A rollback does not end the last replica that runs.
            (Some(Change::Rollback { .. }), serving) => (usize::from((running, serving) == (0, 1)), serving),
            // After a failed rollback, the other version stands in until a main replica runs.
            _ => (usize::MAX, if running == 0 { old.len() } else { 0 }),
        };
        // Without a surge, an old replica makes room for each new one.
        let makes_room = surge == 0 && running == new.len() && ending == 0;
        let kept = target.saturating_sub(running + usize::from(makes_room)).min(kept_max);
        for id in old.iter().take(old.len() - kept) {
            self.drain(*id, effects);
        }
        let room = match surge {
            0 => target.saturating_sub(old.len() + ending).max(new.len()),
            _ => target.saturating_add(surge) - kept,
        };
        self.scale(now, main, target.min(room), effects);
        if let Some(Change::Update { former, .. }) = self.rollout.change {
            // Requests must not depend on a version that has not started yet.
            if surge > 0 && running + old.len() == 0 && self.queue.len() > 0 {
                self.scale(now, former, 1, effects);
            }
        }
        kept == 0 && running >= target
    }

    fn give_up_if_failing(&mut self, effects: &mut Vec<Effect<T>>) {
        let replicas_max = self.status().running_replicas;
        let rollout = &mut self.rollout;
        let Some(tried) = rollout.tried() else { return };
        let losses_max = LOSSES_MAX + self.autoscaler.target();
        if rollout
            .versions
            .get(&tried)
            .is_some_and(|version| version.failures < FAILURES_MAX && version.losses < losses_max)
        {
            return;
        }
        match rollout.change.take() {
            Some(Change::Update { former, .. }) => {
                rollout.forget_failures();
                rollout.main = former;
                rollout.change = Some(Change::Rollback { failed: tried, replicas_max });
                return;
            }
            Some(Change::Rollback { .. }) => {}
            Some(Change::Canary { .. }) => {
                for id in self.live(|version| version == tried) {
                    self.drain(id, effects);
                }
                self.rollout.canary = None;
            }
            _ => self.is_closed = true,
        }
        effects.push(Effect::Settled(self.rollout.failure()));
    }

    fn wind_down(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        if self.rollout.change.take().is_some() {
            effects.push(Effect::Settled(Err("the deployment was shut down".to_owned())));
        }
        // The request of a lost replica needs another one.
        if !self.has_requests() {
            for id in self.live(|_| true) {
                self.drain(id, effects);
            }
        } else if self.live(|version| self.rollout.pool_of(version) == 0).is_empty() {
            match self.rollout.can_start() {
                true => self.scale(now, self.rollout.main, 1, effects),
                false if self.pool_for(false, Duration::ZERO) == 1 => {}
                // The canary takes no requests here, but may hold the resources that a main replica needs.
                false if self.has_canary() => self.on_canary_removed(now, effects),
                false => effects.push(Effect::Refuse(self.queue.take_all())),
            }
        }
    }
}
