//! Starts and stops replicas until they have the intended versions and number.
//!
//! An update starts a replica of the new version, and drains an old replica once the new one runs. If the new version fails to start
//! [`FAILURES_MAX`] times in a row, or keeps losing replicas, the former version becomes the intended version again.
//!
//! The *surge* of a change is the number of replicas that may exist beyond the target.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use actinic::ResourceSet;

use super::{
    sharing::fits, Effect, Health, Intake, Pace, Phase, Replica, ReplicaId, Room, RouterCore, VersionId, CANARY_POOL,
    MAIN_POOL,
};
use crate::Autoscaling;

const FAILURES_MAX: u32 = 3;
/// The number of running replicas that a change may lose, in addition to the target number of replicas.
const LOSSES_MAX: usize = 10;
/// The first wait after a failed start. Each further failure doubles the wait.
const BACK_OFF_MIN: Duration = Duration::from_millis(50);
const BACK_OFF_MAX: Duration = Duration::from_secs(5);
/// The most times that a wait is doubled.
const DOUBLINGS_MAX: u32 = 16;
const UNLIMITED_SURGE: usize = usize::MAX;

/// The wait for resources after which a deployment goes on with fewer replicas. The spare replicas of other deployments usually give way
/// sooner.
pub(super) const SHRINK_DELAY: Duration = Duration::from_secs(5);

/// A change for which the program waits.
#[derive(Clone, Copy)]
enum Change {
    Start,
    Update {
        former: VersionId,
        /// Limits the replicas during the update, since there may be no resources for more replicas than before.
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

impl Version {
    /// Delays the next start, and counts the failure unless a failure of the same attempt is counted already. `newest` is the latest
    /// replica.
    fn on_failed_start(&mut self, now: Duration, failed: ReplicaId, newest: ReplicaId) {
        if failed <= self.counted {
            self.next_start = self.next_start.max(now + BACK_OFF_MIN);
            return;
        }
        let factor = 2_u32.pow(self.failures.min(DOUBLINGS_MAX));
        self.next_start = now + BACK_OFF_MIN.saturating_mul(factor).min(BACK_OFF_MAX);
        self.counted = newest;
        self.failures += 1;
    }
}

pub(super) struct Rollout {
    versions: BTreeMap<VersionId, Version>,
    pub(super) main: VersionId,
    /// The version of the canary, with its share of the requests.
    pub(super) canary: Option<(VersionId, f64)>,
    change: Option<Change>,
    pub(super) last_failure: Option<String>,
    /// Whether no main replica has run since the last running one failed or began to move. The canary then takes all requests.
    pub(super) is_main_lost: bool,
    /// See [`RouterCore::is_unable_to_start`], as of the last tick.
    pub(super) is_stuck: bool,
    /// The id of the newest replica.
    newest_replica: u64,
    /// The resources of the cluster, as last seen by the present update.
    cluster: ResourceSet,
    /// How many times the present update has lowered its number of replicas since a replica last began to run. Each reduction doubles the
    /// wait before the next one.
    shrinks: u32,
}

impl Rollout {
    pub(super) fn new(first: (VersionId, Intake)) -> Self {
        let (main, _) = first;
        let mut rollout = Self {
            versions: BTreeMap::new(),
            main,
            canary: None,
            change: Some(Change::Start),
            last_failure: None,
            is_main_lost: false,
            is_stuck: false,
            newest_replica: 0,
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

    /// Resets the counts of failures and losses, so that earlier failures do not count against a change.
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
        let change = self.change?;
        if matches!(change, Change::Canary { .. })
            && let Some((canary, _)) = self.canary
        {
            return Some(canary);
        }
        Some(self.main)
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

    pub(super) fn pool_of(&self, version: VersionId) -> usize {
        match self.canary {
            Some((canary, _)) if canary == version => CANARY_POOL,
            _ => MAIN_POOL,
        }
    }
}

impl<T> RouterCore<T> {
    /// Whether a replica of this version may still be started.
    pub(crate) fn needs(&self, version: VersionId) -> bool {
        self.rollout.versions.contains_key(&version)
    }

    /// Whether the first main replica is starting, and no start has failed.
    pub(super) fn is_cold_start(&self) -> bool {
        let has_failed = self.rollout.versions.get(&self.rollout.main).is_none_or(|version| version.failures > 0);
        self.autoscaler.target() > 0 && !has_failed && !self.has_running(MAIN_POOL)
    }

    /// Whether replicas are needed, and the start of a replica has failed or takes longer than a request may wait.
    pub(super) fn is_unable_to_start(&self, now: Duration) -> bool {
        if self.autoscaler.target() == 0 {
            return false;
        }
        let has_failed = self.rollout.versions.get(&self.rollout.main).is_some_and(|version| version.failures > 0);
        let mut start_durations = self.replicas.values().filter_map(|replica| replica.start_duration(now));
        has_failed || start_durations.any(|duration| duration >= self.limits.timeout)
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
        self.queue.len() > 0 || self.ongoing > 0 || self.failed_calls > 0
    }

    pub(crate) fn has_canary(&self) -> bool {
        self.rollout.canary.is_some()
    }

    /// The number of main replicas during a change. There may be no resources for the target of the autoscaler.
    fn size_in_change(&self) -> usize {
        let running = self.count_running(&self.live_in(MAIN_POOL));
        let mut least = self.autoscaler.least();
        // Without a surge, two replicas suffice to keep one running at all times.
        if self.limits.surge_max == 0 {
            least = least.min(2);
        }
        running.max(least)
    }

    /// Replaces all main replicas by those of `version`, or by those of the canary if `version` is `None`.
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
        let main = match version {
            Some((id, _)) => id,
            None => {
                let Some((canary, _)) = self.rollout.canary.take() else { return };
                canary
            }
        };
        let former = std::mem::replace(&mut self.rollout.main, main);
        self.rollout.change = Some(Change::Update { replicas_max, former });
        self.on_pools_changed(now, effects);
    }

    /// Records the total resources of the cluster before a change.
    pub(crate) fn on_cluster_resources(&mut self, total: ResourceSet) {
        self.rollout.cluster = total;
        self.rollout.shrinks = 0;
    }

    /// Limits the present change to `size` main replicas. Returns whether this lowers the limit.
    pub(super) fn limit_change(&mut self, size: usize) -> bool {
        let replicas_max = match &mut self.rollout.change {
            None | Some(Change::Start) => return false,
            Some(Change::Update { replicas_max, .. }) => replicas_max,
            Some(Change::Rollback { replicas_max, .. }) => replicas_max,
            Some(Change::Canary { replicas_max }) => replicas_max,
        };
        if size >= *replicas_max {
            return false;
        }
        *replicas_max = size;
        true
    }

    /// A change waits for resources. If no spare replica can make room, the change may go on with fewer replicas.
    pub(crate) fn on_shortage(&mut self, now: Duration, total: ResourceSet, room: &Room, effects: &mut Vec<Effect<T>>) {
        let are_resources_known = !total.is_empty() && !room.is_empty();
        let Some(claim) = self.claim_of_change(now) else { return };
        if !are_resources_known || fits(&claim.demand, room) {
            return;
        }
        let delay = SHRINK_DELAY * 2_u32.pow(self.rollout.shrinks.min(DOUBLINGS_MAX));
        let is_overdue = !self.is_conceding() && claim.waited >= delay;
        let has_lost_node = claim.demand.iter().any(|(name, _)| total.of(name) < self.rollout.cluster.of(name));
        let has_large_replica = self.placed(MAIN_POOL).any(|replica| replica.demand.covers(&claim.demand));
        let may_end_one = !self.has_surge() || self.placed(MAIN_POOL).count() > self.guaranteed(MAIN_POOL);
        let can_make_room = has_large_replica && may_end_one;
        let must_shrink = has_lost_node || (is_overdue && can_make_room);
        match self.rollout.change {
            // A running canary that lacks resources for more replicas gets less than its share, as it would after a loss.
            Some(Change::Canary { .. }) if is_overdue && self.has_running(CANARY_POOL) => {
                self.rollout.change = None;
                effects.push(Effect::Settled(Ok(())));
            }
            Some(Change::Update { .. }) if must_shrink => self.shrink_update(now, total, effects),
            _ => {}
        }
    }

    /// Limits an update to the replicas that have resources, less one for its surge.
    fn shrink_update(&mut self, now: Duration, total: ResourceSet, effects: &mut Vec<Effect<T>>) {
        let keeps_old = !self.has_surge() && self.placed(MAIN_POOL).all(|replica| replica.version != self.rollout.main);
        let least = if keeps_old { self.guaranteed(MAIN_POOL).min(2) } else { 1 };
        let surge = if self.has_surge() { 1 } else { 0 };
        let size = self.placed(MAIN_POOL).count().saturating_sub(surge).max(least);
        let has_shrunk = self.limit_change(size);
        if !has_shrunk {
            return;
        }
        self.rollout.cluster = total;
        self.rollout.shrinks += 1;
        // The waiting replicas are withdrawn, since an old replica makes room only while no new replica waits.
        let mut waiting = self.live(|_| true);
        waiting.retain(|id| self.replicas[id].waits_since.is_some());
        for id in waiting {
            self.drain(id, effects);
        }
        self.reconcile(now, effects);
    }

    /// Starts a canary of `version`, or changes the share of the present canary if `version` is `None`.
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
        let canary = match version {
            Some((id, _)) => Some(id),
            None => self.rollout.canary.map(|(id, _)| id),
        };
        let needs_no_start = version.is_none() && share <= self.rollout.canary_share();
        if needs_no_start {
            effects.push(Effect::Settled(Ok(())));
        } else {
            self.rollout.change = Some(Change::Canary { replicas_max: self.size_in_change() });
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
        if self.has_running(MAIN_POOL) {
            self.rollout.is_main_lost = false;
        }
        self.update_all(effects);
        self.reconcile(now, effects);
        self.dispatch(now, effects);
    }

    /// The constructor of a replica has succeeded.
    pub(crate) fn on_running(&mut self, now: Duration, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        if !replica.is_starting() {
            return;
        }
        replica.phase = Phase::Running;
        replica.waits_since = None;
        self.rollout.shrinks = 0;
        if self.rollout.pool_of(replica.version) == MAIN_POOL {
            self.rollout.is_main_lost = false;
        }
        if let Some(version) = self.rollout.versions.get_mut(&replica.version) {
            version.failures = 0;
        }
        self.update(id, effects);
        self.reconcile(now, effects);
        self.dispatch(now, effects);
    }

    /// A replica moves to another node, or restarts. It counts as starting until [`RouterCore::on_running`].
    pub(crate) fn on_moving(&mut self, now: Duration, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        if !replica.is_running() {
            return;
        }
        replica.phase = Phase::Starting { since: now };
        let is_main = self.rollout.pool_of(replica.version) == MAIN_POOL;
        self.update(id, effects);
        if is_main && !self.has_running(MAIN_POOL) {
            self.rollout.is_main_lost = true;
        }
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
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        if replica.phase == Phase::Stopping {
            return;
        }
        let was_starting = replica.is_starting();
        replica.phase = Phase::Stopping;
        if let Some(version) = self.rollout.versions.get_mut(&replica.version) {
            if was_starting {
                version.on_failed_start(now, id, ReplicaId(self.rollout.newest_replica));
            } else if self.rollout.change.is_some() {
                version.losses += 1;
            } else {
                // The back-off is reset, since earlier starts may have lacked the resources that this replica frees.
                version.failures = 0;
                version.next_start = now;
            }
        }
        let is_main = self.rollout.pool_of(replica.version) == MAIN_POOL;
        self.rollout.last_failure = Some(reason.to_owned());
        effects.push(Effect::Stop(id));
        self.update(id, effects);
        if is_main && !self.has_running(MAIN_POOL) {
            self.rollout.is_main_lost = true;
        }
    }

    /// The replicas of the selected versions that start or run, the most dispensable first.
    fn live(&self, is_selected: impl Fn(VersionId) -> bool) -> Vec<ReplicaId> {
        let of_all_versions = self.replicas.iter().filter(|(_, replica)| replica.is_starting() || replica.is_running());
        let mut live: Vec<_> = of_all_versions.filter(|(_, replica)| is_selected(replica.version)).collect();
        live.sort_by_key(|(id, replica)| {
            // The newest starting replica has made the least progress.
            let start_order = if replica.is_running() { None } else { Some(Reverse(**id)) };
            let is_placed = replica.waits_since.is_none();
            let is_sound = replica.health.stragglers == 0;
            (replica.is_running(), is_placed, is_sound, replica.calls, start_order)
        });
        live.into_iter().map(|(id, _)| *id).collect()
    }

    fn live_in(&self, pool: usize) -> Vec<ReplicaId> {
        self.live(|version| self.rollout.pool_of(version) == pool)
    }

    fn count_running(&self, ids: &[ReplicaId]) -> usize {
        ids.iter().filter(|id| self.replicas[id].is_running()).count()
    }

    pub(super) fn drain(&mut self, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.phase = Phase::Draining;
        }
        self.update(id, effects);
    }

    /// Gives calls to draining replicas again until `count` replicas of `version` run. New replicas might have to wait for the resources
    /// that the draining ones hold.
    fn revive(&mut self, version: VersionId, count: usize, effects: &mut Vec<Effect<T>>) {
        // A replica that gives way to a claim is not revived to stand in for a replica that still runs its constructor.
        let pool = self.rollout.pool_of(version);
        if self.is_conceding() && self.serving(pool) >= self.guaranteed(pool) {
            return;
        }
        let running = self.lasting(version, Phase::Running).count();
        let missing = count.saturating_sub(running);
        let revived: Vec<_> = self.lasting(version, Phase::Draining).take(missing).collect();
        for id in revived {
            if let Some(replica) = self.replicas.get_mut(&id) {
                replica.phase = Phase::Running;
            }
            if pool == MAIN_POOL {
                self.rollout.is_main_lost = false;
            }
            self.update(id, effects);
        }
    }

    /// The replicas of a version that are in this phase, and are neither leaving their node nor hung.
    fn lasting(&self, version: VersionId, phase: Phase) -> impl Iterator<Item = ReplicaId> {
        self.replicas
            .iter()
            .filter(move |(_, replica)| replica.version == version && replica.phase == phase)
            .filter(|(_, replica)| !replica.is_leaving && !replica.health.is_hung)
            .map(|(id, _)| *id)
    }

    /// Starts or drains replicas until the version has `count` replicas.
    fn scale(&mut self, now: Duration, version_id: VersionId, count: usize, effects: &mut Vec<Effect<T>>) {
        self.revive(version_id, count, effects);
        let live = self.live(|version| version == version_id);
        let (leaving, staying): (Vec<_>, Vec<_>) = live.into_iter().partition(|id| self.replicas[id].is_leaving);
        // A spare replica does not delay the drain of its node if its replacement has lacked resources for `SHRINK_DELAY`.
        let placed_or_expected = staying
            .iter()
            .filter(|id| match self.replicas[id].waits_since {
                Some(since) => now < since + SHRINK_DELAY,
                None => true,
            })
            .count();
        let guaranteed = self.guaranteed(self.rollout.pool_of(version_id));
        let must_run = count.min(placed_or_expected.max(guaranteed));
        let needed = must_run.saturating_sub(self.count_running(&staying));
        let dispensable = if staying.len() < count { 0 } else { leaving.len().saturating_sub(needed) };
        for id in leaving.iter().take(dispensable) {
            self.drain(*id, effects);
        }
        let excess = staying.len().saturating_sub(count);
        for id in staying.iter().take(excess) {
            self.drain(*id, effects);
        }
        let Some(version) = self.rollout.versions.get(&version_id) else { return };
        if now < version.next_start {
            return;
        }
        for _ in staying.len()..count {
            self.rollout.newest_replica += 1;
            let id = ReplicaId(self.rollout.newest_replica);
            let replica = Replica {
                version: version_id,
                intake: version.intake,
                phase: Phase::Starting { since: now },
                demand: ResourceSet::new(),
                waits_since: Some(now),
                node: None,
                gpus: Vec::new(),
                delays_drain_since: None,
                is_leaving: false,
                calls: 0,
                pace: Pace::new(),
                ration: Default::default(),
                health: Health::default(),
                models: VecDeque::new(),
                last_load: 0,
                open_at: None,
            };
            self.replicas.insert(id, replica);
            effects.push(Effect::Start(id, version_id));
        }
    }

    /// Fails the starts that exceed `start_timeout`. The time for a start begins anew while another replica completes its calls, since that
    /// replica may hold the needed resources.
    fn fail_late_starts(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        let is_ending_calls = self.replicas.values().any(|replica| {
            let gets_no_calls = matches!(replica.phase, Phase::Draining | Phase::Starting { .. });
            gets_no_calls && replica.calls > 0
        });
        if is_ending_calls {
            let starting = self.replicas.values_mut().filter(|replica| replica.is_starting());
            for replica in starting {
                replica.phase = Phase::Starting { since: now };
            }
        }
        let timeout = self.limits.start_timeout;
        let mut late = Vec::new();
        for (id, replica) in &self.replicas {
            if replica.start_duration(now).is_some_and(|duration| duration > timeout) {
                late.push((*id, replica.version));
            }
        }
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
        let must_replace = self.is_replacing() && self.has_requests();
        if self.is_closed && !must_replace {
            self.wind_down(now, effects);
            return;
        }
        let main = self.rollout.main;
        let canary = self.rollout.canary;
        let wanted = self.autoscaler.target();
        let target = match self.rollout.change {
            None => wanted.min(self.ceiling(MAIN_POOL)),
            Some(Change::Start) => wanted.max(1),
            Some(
                Change::Update { replicas_max, .. }
                | Change::Rollback { replicas_max, .. }
                | Change::Canary { replicas_max },
            ) => wanted.min(replicas_max).max(1),
        };
        let is_main_ready = self.roll(now, target, effects);
        let is_canary_ready = match canary {
            Some(canary) => self.scale_canary(now, canary, target, effects),
            None => true,
        };
        let result = match self.rollout.change {
            Some(Change::Start | Change::Update { .. }) if is_main_ready => Some(Ok(())),
            Some(Change::Canary { .. }) if is_canary_ready => Some(Ok(())),
            Some(Change::Rollback { failed, .. }) if !self.has_live(failed) => Some(self.rollout.failure()),
            _ => None,
        };
        if let Some(result) = result {
            self.rollout.change = None;
            effects.push(Effect::Settled(result));
        }
        if !self.is_changing() {
            let canary_version = canary.map(|(id, _)| id);
            self.rollout.versions.retain(|id, _| *id == main || Some(*id) == canary_version);
        }
    }

    /// Whether a replica of this version starts or runs.
    fn has_live(&self, version: VersionId) -> bool {
        !self.live(|other| other == version).is_empty()
    }

    /// Returns whether the canary has its replicas. It keeps one replica even without load, since a starting canary gets no requests.
    fn scale_canary(
        &mut self,
        now: Duration,
        canary: (VersionId, f64),
        target: usize,
        effects: &mut Vec<Effect<T>>,
    ) -> bool {
        let (version, share) = canary;
        let share_of = |count: usize| ((count as f64 * share).ceil() as usize).max(1);
        let running_main = self.count_running(&self.live_in(MAIN_POOL));
        let running_canary = self.count_running(&self.live_in(CANARY_POOL));
        // The main version grows before the canary does, since the main version can take the canary's requests if resources are scarce.
        let allowed = share_of(running_main).max(running_canary);
        let count = share_of(target).min(allowed).min(self.ceiling(CANARY_POOL));
        self.scale(now, version, count, effects);
        running_canary >= count
    }

    /// One step towards `target` replicas of the main version. Returns whether they run, and no replica of an older version gets calls.
    fn roll(&mut self, now: Duration, target: usize, effects: &mut Vec<Effect<T>>) -> bool {
        let main = self.rollout.main;
        self.revive(main, target, effects);
        let new = self.live(|version| version == main);
        let old = self.live(|version| version != main && self.rollout.pool_of(version) == MAIN_POOL);
        let ending =
            self.replicas.values().filter(|replica| matches!(replica.phase, Phase::Draining | Phase::Stopping)).count();
        let running_new = self.count_running(&new);
        let running_old = self.count_running(&old);
        let (surge, kept_max) = match self.rollout.change {
            Some(Change::Update { .. }) => (self.limits.surge_max, old.len()),
            Some(Change::Rollback { .. }) => {
                // A rollback does not end the last replica that runs.
                let is_last = running_new == 0 && running_old == 1;
                let surge = if is_last { 1 } else { 0 };
                (surge, running_old)
            }
            _ => {
                // After a failed rollback, the other version stands in until a main replica runs.
                let kept_max = if running_new == 0 { old.len() } else { 0 };
                (UNLIMITED_SURGE, kept_max)
            }
        };
        // Without a surge, an old replica makes room for each new one.
        let makes_room = surge == 0 && running_new == new.len() && ending == 0;
        let replaced = if makes_room { running_new + 1 } else { running_new };
        let kept = target.saturating_sub(replaced).min(kept_max);
        for id in old.iter().take(old.len() - kept) {
            self.drain(*id, effects);
        }
        let new_max = match surge {
            0 => target.saturating_sub(old.len() + ending).max(new.len()),
            _ => target.saturating_add(surge) - kept,
        };
        self.scale(now, main, target.min(new_max), effects);
        if let Some(Change::Update { former, .. }) = self.rollout.change {
            // Requests must not depend on a version that has not started yet.
            let has_no_replica = running_new == 0 && old.is_empty();
            if surge > 0 && has_no_replica && self.queue.len() > 0 {
                self.scale(now, former, 1, effects);
            }
        }
        kept == 0 && running_new >= target
    }

    fn give_up_if_failing(&mut self, effects: &mut Vec<Effect<T>>) {
        let replicas_max = self.status().running_replicas;
        let rollout = &mut self.rollout;
        let Some(tried) = rollout.tried() else { return };
        let losses_max = LOSSES_MAX + self.autoscaler.target();
        if let Some(version) = rollout.versions.get(&tried)
            && version.failures < FAILURES_MAX
            && version.losses < losses_max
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
            // `None` does not occur, since a version is tried only during a change.
            Some(Change::Start) | None => self.is_closed = true,
        }
        effects.push(Effect::Settled(self.rollout.failure()));
    }

    fn wind_down(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        if self.is_changing() {
            self.rollout.change = None;
            effects.push(Effect::Settled(Err("the deployment was shut down".to_owned())));
        }
        // The replicas stay until no request is left, since the request of a lost replica needs another replica.
        if !self.has_requests() {
            for id in self.live(|_| true) {
                self.drain(id, effects);
            }
            return;
        }
        if !self.live_in(MAIN_POOL).is_empty() {
            return;
        }
        if self.rollout.can_start() {
            self.scale(now, self.rollout.main, 1, effects);
            return;
        }
        let canary_stands_in = self.pool_for(false, Duration::ZERO) == CANARY_POOL;
        if canary_stands_in {
            return;
        }
        if self.has_canary() {
            // The canary takes no requests here, but may hold the resources that a main replica needs.
            self.on_canary_removed(now, effects);
        } else {
            let waiting = self.queue.take_all();
            effects.push(Effect::Refuse(waiting));
        }
    }
}
