//! `RouterCore`: decides which replica gets which requests, and when replicas start and stop.
//!
//! The shell calls one `on_*` method for each event, and then carries out the effects.
//!
//! Invariants:
//! - A request is either in the queue or in one call.
//! - Only a running replica gets a call, and it has at most `ongoing_max` of them.
//! - A request waits in the queue, and not behind a slow call at a replica; see [`pace`]. So it can go to any replica that becomes idle.
//! - A replica that has not failed is stopped only when it has no call.

mod autoscaler;
mod hangs;
mod overload;
mod pace;
mod queue;
mod retries;
mod rollout;
mod sharing;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use actinic::{NodeId, ResourceSet};

use self::{
    autoscaler::Autoscaler,
    hangs::{Health, Patience},
    pace::Pace,
    queue::{Head, Queue},
};
pub(crate) use self::{
    queue::{Lane, Queued, Ticket},
    retries::{FailedCall, Retries},
    sharing::{Placement, Room, Usage},
};
use crate::{Autoscaling, Status};

/// The number of lanes that one dispatch skips because their requests must wait.
const SKIPPED_MAX: usize = 64;
/// How long a request waits for a busy replica that has its model, before another replica loads the model.
const MODEL_PATIENCE: Duration = Duration::from_millis(20);

/// Replaces `MODEL_PATIENCE` if the load would evict a model in use. With a short wait, each load would delay further requests, and so
/// cause the next load.
const EVICTION_PATIENCE: Duration = Duration::from_secs(5);
/// How long a request waits for a busy canary while a main replica is idle.
const CANARY_PATIENCE: Duration = Duration::from_secs(1);
/// A model is in use for this time after a call.
const MODEL_IN_USE: Duration = Duration::from_secs(1);
/// A replica prefers a request for one of its models to another one that is up to this much older.
const MODEL_LEAD_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaId(pub(crate) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VersionId(pub(crate) u64);

/// The number of a call that brings a model to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load(u64);

/// How the replicas of a version take requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intake {
    pub(crate) ongoing_max: usize,
    /// Whether the program has chosen `ongoing_max`. A replica then gets so many calls, however slow they are.
    pub(crate) is_fixed: bool,
    /// The calls that a replica is known to run at a time.
    pub(crate) concurrency: usize,
    pub(crate) batch_max: usize,
    pub(crate) batch_wait: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) scaling: Autoscaling,
    pub(crate) queued_max: usize,
    pub(crate) surge_max: usize,
    pub(crate) models_max: usize,
    pub(crate) start_timeout: Duration,
    pub(crate) timeout: Duration,
}

impl Limits {
    /// Bounds the waits for a canary or a model, so that a request does not time out beside an idle replica.
    fn patience_max(&self) -> Duration {
        self.timeout / 4
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect<T> {
    /// Call the replica with these requests. [`RouterCore::on_call_ended`] must follow, after [`RouterCore::on_load_ended`] for a load.
    Call(ReplicaId, Vec<T>, Option<Load>),
    /// Create a replica. [`RouterCore::on_running`] or [`RouterCore::on_ended`] must follow.
    Start(ReplicaId, VersionId),
    /// End a replica. [`RouterCore::on_ended`] must follow.
    Stop(ReplicaId),
    /// The start, update or canary has ended, with the last failure of a replica if it has failed.
    Settled(Result<(), String>),
    /// Fail these requests, since the deployment has ended.
    Refuse(Vec<T>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting {
        since: Duration,
    },
    Running,
    /// It completes its calls, and gets no new ones.
    Draining,
    Stopping,
}

struct LoadedModel {
    name: Arc<str>,
    loaded_at: Duration,
    used_at: Duration,
    /// The call that loads this model at the replica. `None` once that call has ended.
    load: Option<Load>,
}

struct Replica {
    version: VersionId,
    intake: Intake,
    phase: Phase,
    demand: ResourceSet,
    /// `None` once it has its resources.
    waits_since: Option<Duration>,
    node: Option<NodeId>,
    gpus: Vec<u32>,
    delays_drain_since: Option<Duration>,
    /// Whether it serves only until a replacement runs, since its node is drained.
    is_leaving: bool,
    calls: usize,
    pace: Pace,
    health: Health,
    /// The models of its latest calls, the latest first.
    models: VecDeque<LoadedModel>,
    /// The value of [`RouterCore::loads`] at its last new model. So new models go to full replicas in turn.
    last_load: u64,
    /// Its place in [`RouterCore::open`].
    open_at: Option<(usize, Rank)>,
}

/// Orders the replicas with room: by their open calls, then by `RouterCore::turns` at their last change, then by id. The replica with the
/// least rank gets the next call.
type Rank = (usize, u64, ReplicaId);

impl Replica {
    fn has_model(&self, model: &Arc<str>) -> bool {
        self.models.iter().any(|other| other.name == *model)
    }

    fn calls_max(&self, overload: &overload::Overload) -> usize {
        let Intake { ongoing_max, is_fixed, concurrency, .. } = self.intake;
        overload.calls_max(ongoing_max).min(if is_fixed || self.pace.is_quick() { usize::MAX } else { concurrency })
    }

    /// Whether stragglers, the calls without a caller, use all of the replica's concurrency, so that no other call can start.
    fn is_blocked(&self) -> bool {
        self.health.stragglers >= self.intake.concurrency
    }

    fn has_room(&self, overload: &overload::Overload) -> bool {
        self.phase == Phase::Running && self.calls < self.calls_max(overload) && !self.is_blocked()
    }

    /// Calls that wait for the load of a model leave half of the places to the other models.
    fn has_room_for(&self, model: &Arc<str>, overload: &overload::Overload) -> bool {
        let is_loading = self.models.iter().any(|other| other.name == *model && other.load.is_some());
        let is_crowding = is_loading && self.models.len() > 1 && self.calls >= self.calls_max(overload) / 2;
        self.has_room(overload) && !is_crowding
    }
}

pub(crate) struct RouterCore<T> {
    limits: Limits,
    replicas: BTreeMap<ReplicaId, Replica>,
    /// The replicas with room for a call: the main ones, and those of the canary.
    open: [BTreeSet<Rank>; 2],
    queue: Queue<T>,
    rollout: rollout::Rollout,
    autoscaler: Autoscaler,
    concessions: sharing::Concessions,
    overload: overload::Overload,
    /// Requests in calls.
    ongoing: usize,
    /// Failed calls with requests that may be sent again.
    failed_calls: usize,
    /// The fraction of a request that the canary is owed.
    canary_credit: f64,
    /// The number of calls with a model that was new to their replica.
    loads: u64,
    /// The number of entries that were made in `open`.
    turns: u64,
    patience: Patience,
    is_closed: bool,
}

impl<T> RouterCore<T> {
    /// [`RouterCore::on_time`] starts the first replicas.
    pub(crate) fn new(limits: Limits, first: (VersionId, Intake)) -> Self {
        Self {
            autoscaler: Autoscaler::new(limits.scaling.clone()),
            concessions: sharing::Concessions::default(),
            limits,
            replicas: BTreeMap::new(),
            open: Default::default(),
            queue: Queue::default(),
            rollout: rollout::Rollout::new(first),
            overload: overload::Overload::default(),
            ongoing: 0,
            failed_calls: 0,
            canary_credit: 0.0,
            loads: 0,
            turns: 0,
            patience: Patience::default(),
            is_closed: false,
        }
    }

    /// Whether a new request is accepted. It is not if the queue is full, or the deployment has ended.
    pub(crate) fn admits(&mut self, now: Duration) -> bool {
        if self.is_refusing() {
            let is_main =
                |replica: &&Replica| replica.phase == Phase::Running && self.rollout.pool_of(replica.version) == 0;
            self.overload.on_unanswered(now);
            self.autoscaler.on_refused(now, || self.replicas.values().filter(is_main).count());
        }
        !self.is_refusing()
    }

    /// The ticket of a new request, if it is accepted.
    pub(crate) fn ticket(&mut self, now: Duration, model: Option<Arc<str>>) -> Option<Ticket> {
        if !self.admits(now) {
            return None;
        }
        self.canary_credit += self.rollout.canary_share();
        let is_canary = self.canary_credit >= 1.0;
        self.canary_credit -= f64::from(u8::from(is_canary));
        // A slow canary must not fill the queue while other replicas have room.
        let is_behind = self.is_half_full() && self.open[1].is_empty() && !self.open[0].is_empty();
        Some(self.queue.ticket(Lane { is_canary: is_canary && !is_behind, model }))
    }

    fn is_refusing(&self) -> bool {
        self.is_closed || self.queue.len() >= self.limits.queued_max
    }

    /// How much longer a request may wait for its batch or its model. [`RouterCore::dispatch`] is due then, since the ticks are too rare.
    pub(crate) fn patience(&self, ticket: &Ticket, waited: Duration) -> Option<Duration> {
        let waits = self.rollout.batch_waits().chain(ticket.lane.model.as_ref().map(|_| MODEL_PATIENCE));
        waits.filter(|wait| *wait > waited).min().map(|wait| wait - waited)
    }

    fn is_half_full(&self) -> bool {
        self.queue.len() >= self.limits.queued_max.div_ceil(2)
    }

    /// A request arrives, or is repeated with its former ticket, which keeps its place.
    pub(crate) fn on_request(
        &mut self,
        now: Duration,
        ticket: &Ticket,
        request: Queued<T>,
        effects: &mut Vec<Effect<T>>,
    ) {
        // Usually no other request waits, and this one need not pass through the queue.
        let chosen = (self.queue.len() == 0).then(|| self.choose(now, &ticket.lane, now)).flatten();
        match chosen.filter(|id| self.replicas[id].intake.batch_wait.is_zero()) {
            Some(id) => self.call(now, id, &ticket.lane, vec![request.request], effects),
            None => self.queue.insert(ticket, request),
        }
        if self.autoscaler.on_request() || self.is_closed {
            self.reconcile(now, effects);
        }
        self.dispatch(now, effects);
    }

    /// A new request without a model arrives. If a replica takes it at once, this returns its ticket and that replica, in place of an
    /// [`Effect::Call`]. Otherwise the request is not accepted yet.
    pub(crate) fn on_lone_request(
        &mut self,
        now: Duration,
        effects: &mut Vec<Effect<T>>,
    ) -> Option<(Ticket, ReplicaId)> {
        if self.is_refusing() || self.queue.len() > 0 || self.rollout.canary.is_some() {
            return None;
        }
        let id = self.choose(now, &Lane { is_canary: false, model: None }, now);
        let id = id.filter(|id| self.replicas[id].intake.batch_wait.is_zero())?;
        let ticket = self.ticket(now, None)?;
        self.occupy(now, id, 1, effects);
        if self.autoscaler.on_request() {
            self.reconcile(now, effects);
        }
        self.autoscaler.on_load(now, self.ongoing);
        Some((ticket, id))
    }

    /// The caller no longer waits. Returns the request if it is in the queue.
    pub(crate) fn on_withdrawn(&mut self, now: Duration, ticket: &Ticket, effects: &mut Vec<Effect<T>>) -> Option<T> {
        let request = self.queue.remove(ticket)?;
        self.overload.on_unanswered(now);
        self.autoscaler.on_load(now, self.ongoing + self.queue.len());
        if self.is_closed {
            self.reconcile(now, effects);
        }
        Some(request)
    }

    /// A call with so many requests has ended. `has_answer`: its method has returned.
    pub(crate) fn on_call_ended(
        &mut self,
        now: Duration,
        id: ReplicaId,
        requests: usize,
        has_answer: bool,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.ongoing -= requests;
        self.overload.on_ended(requests);
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.calls -= 1;
            replica.pace.on_call_ended(now, replica.calls + self.queue.len() > 0);
            if has_answer {
                replica.health.alive_at = now;
            }
            self.update(id, effects);
        }
        self.dispatch(now, effects);
        if self.is_closed {
            self.reconcile(now, effects);
        }
    }

    /// The first call for a model at a replica is about to end. Returns whether a request for another model of that replica has waited
    /// long for it, since the replica runs one call at a time.
    pub(crate) fn on_load_ended(&mut self, now: Duration, id: ReplicaId, load: Load) -> bool {
        let Some(replica) = self.replicas.get_mut(&id) else { return false };
        let Some(loaded) = replica.models.iter_mut().find(|model| model.load == Some(load)) else { return false };
        loaded.load = None;
        let name = loaded.name.clone();
        let began = loaded.loaded_at;
        let has_waited = |other: &LoadedModel| {
            let head = self.queue.head_of(&Lane { is_canary: false, model: Some(other.name.clone()) });
            other.name != name && head.is_some_and(|head| now >= head.since.max(began) + MODEL_LEAD_MAX)
        };
        replica.intake.concurrency == 1 && replica.models.iter().any(has_waited)
    }

    /// A running call shows that the replicas of its version run so many at a time.
    pub(crate) fn on_concurrency(&mut self, now: Duration, id: ReplicaId, calls: usize, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get(&id).filter(|replica| calls > replica.intake.concurrency) else { return };
        let version = replica.version;
        let intake = Intake { concurrency: calls, ..replica.intake };
        self.rollout.set_intake(version, intake);
        let siblings = self.replicas.values_mut().filter(|replica| replica.version == version);
        for replica in siblings {
            replica.intake = intake;
        }
        self.update_all(effects);
        self.dispatch(now, effects);
    }

    /// A stream has got its first item. If its reader leaves later, that shows no overload.
    pub(crate) fn on_first_item(&mut self) {
        self.overload.on_ended(1);
    }

    /// The caller of a request in a call has left.
    pub(crate) fn on_abandoned(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        let waited = self.queue.head_from(0, [true; 2]).map_or(Duration::ZERO, |head| now.saturating_sub(head.since));
        if self.overload.on_abandoned(now, self.ongoing, waited) {
            self.update_all(effects);
        }
    }

    /// A call is about to end with an error. A shutdown keeps the replicas until [`RouterCore::on_failure_handled`].
    pub(crate) fn on_call_failed(&mut self) {
        self.failed_calls += 1;
    }

    /// No request of a failed call needs a replica any more.
    pub(crate) fn on_failure_handled(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        self.failed_calls -= 1;
        if self.is_closed {
            self.reconcile(now, effects);
        }
    }

    /// A periodic tick.
    pub(crate) fn on_time(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        if self.overload.on_time(now) {
            self.queue.restore_order();
            self.update_all(effects);
        }
        let slowed = self.replicas.iter_mut().filter_map(|(id, replica)| replica.pace.on_time(now).then_some(*id));
        for id in slowed.collect::<Vec<_>>() {
            self.update(id, effects);
        }
        self.autoscaler.on_time(now, self.is_cold_start());
        self.rollout.is_stuck = self.is_unable_to_start(now);
        self.reconcile(now, effects);
        self.dispatch(now, effects);
    }

    /// No further request is accepted. The replicas end after the accepted ones.
    pub(crate) fn on_close(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        self.is_closed = true;
        self.reconcile(now, effects);
    }

    /// The runtime has ended, so no replica can run any more.
    pub(crate) fn on_runtime_ended(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        effects.push(Effect::Refuse(self.queue.take_all()));
        self.on_close(now, effects);
    }

    /// Makes calls while requests wait and replicas have room, the oldest request first.
    pub(crate) fn dispatch(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        if let Some(before) = self.overload.late_before(now) {
            self.queue.postpone(before);
        }
        let mut from = 0;
        let mut skipped = 0;
        while skipped < SKIPPED_MAX && self.queue.len() > 0 && self.open.iter().any(|open| !open.is_empty()) {
            let canary_since = self.queue.head_from(from, [false, true]).map_or(now, |head| head.since);
            let pools = [false, true].map(|is_canary| self.pool_for(is_canary, now.saturating_sub(canary_since)));
            let has_room = pools.map(|pool| !self.open[pool].is_empty());
            let Some(head) = self.queue.head_from(from, has_room) else { break };
            let next = head.ticket.number + 1;
            let chosen = self.choose(now, &head.ticket.lane, head.since);
            let chosen = chosen.map(|id| (id, self.replicas[&id].intake, self.own_head(id, &head).unwrap_or(head)));
            let Some((id, intake, head)) = chosen.filter(|(_, intake, head)| self.is_due(now, intake, head)) else {
                from = next;
                skipped += 1;
                continue;
            };
            let requests = self.queue.take(&head.ticket.lane, intake.batch_max);
            self.call(now, id, &head.ticket.lane, requests, effects);
        }
        self.autoscaler.on_load(now, self.ongoing + self.queue.len());
    }

    /// Whether a lane waits no longer for further requests.
    fn is_due(&self, now: Duration, intake: &Intake, head: &Head) -> bool {
        let can_grow = head.len < intake.batch_max && head.part.is_none() && !self.is_refusing();
        !can_grow || now.saturating_sub(head.since) >= intake.batch_wait
    }

    /// A request for a model that this replica has loaded, to serve before `head`, for which the replica would have to load a model.
    /// If no replica has the model of `head`, a request goes first only if it was queued when its own model began to load. So one load
    /// serves all requests that waited for it.
    fn own_head(&self, id: ReplicaId, head: &Head) -> Option<Head> {
        let Lane { is_canary, model } = &head.ticket.lane;
        let replica = &self.replicas[&id];
        let model = model.as_ref().filter(|model| !replica.has_model(model))?;
        let has_holder = self.holders(self.rollout.pool_of(replica.version), model).next().is_some();
        let own_models = replica.models.iter().filter(|model| replica.has_room_for(&model.name, &self.overload));
        let heads = own_models.filter_map(|model| {
            let own = self.queue.head_of(&Lane { is_canary: *is_canary, model: Some(model.name.clone()) })?;
            (has_holder || own.since <= model.loaded_at).then_some(own)
        });
        let own = heads.min_by_key(|own| own.ticket.number);
        own.filter(|own| own.since < head.since + MODEL_LEAD_MAX)
    }

    /// The running replicas of a pool that have a model.
    fn holders<'a>(&'a self, pool: usize, model: &'a Arc<str>) -> impl Iterator<Item = (&'a ReplicaId, &'a Replica)> {
        let runs =
            move |replica: &Replica| replica.phase == Phase::Running && self.rollout.pool_of(replica.version) == pool;
        self.replicas.iter().filter(move |(_, replica)| runs(replica) && replica.has_model(model))
    }

    fn call(&mut self, now: Duration, id: ReplicaId, lane: &Lane, requests: Vec<T>, effects: &mut Vec<Effect<T>>) {
        let replica = self.replicas.get_mut(&id).expect("invariant: a chosen replica exists");
        let mut load = None;
        if let Some(name) = &lane.model {
            let place = replica.models.iter().position(|other| other.name == *name);
            let model = place.and_then(|at| replica.models.remove(at)).unwrap_or_else(|| {
                self.loads += 1;
                replica.last_load = self.loads;
                load = Some(Load(self.loads));
                LoadedModel { name: name.clone(), loaded_at: now, used_at: now, load }
            });
            replica.models.push_front(LoadedModel { used_at: now, ..model });
            replica.models.truncate(self.limits.models_max);
        }
        self.occupy(now, id, requests.len(), effects);
        effects.push(Effect::Call(id, requests, load));
    }

    /// Counts a new call with so many requests.
    fn occupy(&mut self, now: Duration, id: ReplicaId, requests: usize, effects: &mut Vec<Effect<T>>) {
        let replica = self.replicas.get_mut(&id).expect("invariant: a chosen replica exists");
        if replica.calls == 0 {
            replica.pace.on_busy(now);
        }
        replica.calls += 1;
        self.ongoing += requests;
        self.update(id, effects);
    }

    /// The replica for the next call of a lane: the least busy one, if possible among those that have its model.
    fn choose(&self, now: Duration, lane: &Lane, since: Duration) -> Option<ReplicaId> {
        let waited = now.saturating_sub(since);
        let pool = self.pool_for(lane.is_canary, waited);
        let least_busy = self.open[pool].first()?.2;
        let replicas = &self.replicas;
        let Some(model) = &lane.model else { return Some(least_busy) };
        let holders = || self.holders(pool, model);
        let with_room = holders().filter(|(_, replica)| replica.has_room_for(model, &self.overload));
        if let Some((id, _)) = with_room.min_by_key(|(_, replica)| replica.calls) {
            return Some(*id);
        }
        let must_load = holders().next().is_none() || self.is_half_full();
        let may_load = |id: &ReplicaId| {
            let evicted = replicas[id].models.get(self.limits.models_max - 1);
            let is_in_use = evicted.is_some_and(|evicted| now < evicted.used_at + MODEL_IN_USE);
            let patience = if is_in_use { EVICTION_PATIENCE.min(self.limits.patience_max()) } else { MODEL_PATIENCE };
            !replicas[id].has_model(model) && (must_load || waited >= patience)
        };
        let open = self.open[pool].iter().map(|(_, _, id)| *id);
        open.filter(may_load)
            .min_by_key(|id| (replicas[id].models.len(), replicas[id].calls, replicas[id].last_load, *id))
    }

    /// The pool for a request that has waited so long: 0 for the main replicas, 1 for those of the canary.
    fn pool_for(&self, is_canary: bool, waited: Duration) -> usize {
        let is_main_idle = || !self.open[0].is_empty() && self.queue.head_from(0, [true, false]).is_none();
        if self.open[1].is_empty() && waited >= CANARY_PATIENCE.min(self.limits.patience_max()) && is_main_idle() {
            return 0;
        }
        let is_for_canary = is_canary || (self.rollout.is_main_lost && self.rollout.canary_share() > 0.0);
        usize::from(is_for_canary && self.has_canary() && self.has_running(1))
    }

    /// Whether a main replica runs (pool 0), or one of the canary (pool 1).
    fn has_running(&self, pool: usize) -> bool {
        let runs = |replica: &Replica| replica.phase == Phase::Running && self.rollout.pool_of(replica.version) == pool;
        !self.open[pool].is_empty() || self.replicas.values().any(runs)
    }

    fn update_all(&mut self, effects: &mut Vec<Effect<T>>) {
        for id in self.replicas.keys().copied().collect::<Vec<_>>() {
            self.update(id, effects);
        }
    }

    /// A replica has changed. Stops it if it is drained, and corrects [`RouterCore::open`].
    fn update(&mut self, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        if replica.phase == Phase::Draining && replica.calls == 0 {
            replica.phase = Phase::Stopping;
            effects.push(Effect::Stop(id));
        }
        let pool = replica.has_room(&self.overload).then(|| self.rollout.pool_of(replica.version));
        if replica.open_at.map(|(pool, (calls, ..))| (pool, calls)) == pool.map(|pool| (pool, replica.calls)) {
            return;
        }
        self.turns += 1;
        let next = pool.map(|pool| (pool, (replica.calls, self.turns, id)));
        if let Some((pool, rank)) = std::mem::replace(&mut replica.open_at, next) {
            self.open[pool].remove(&rank);
        }
        if let Some((pool, rank)) = next {
            self.open[pool].insert(rank);
        }
    }

    /// Whether a replica has ended, or is being ended.
    pub(crate) fn is_gone(&self, id: ReplicaId) -> bool {
        self.replicas.get(&id).is_none_or(|replica| replica.phase == Phase::Stopping)
    }

    pub(crate) fn has_calls(&self, id: ReplicaId) -> bool {
        self.replicas.get(&id).is_some_and(|replica| replica.calls > 0)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Whether the deployment has ended with all its replicas.
    pub(crate) fn is_over(&self) -> bool {
        self.is_closed && self.replicas.is_empty()
    }

    pub(crate) fn status(&self) -> Status {
        let count = |is: fn(Phase) -> bool| self.replicas.values().filter(|replica| is(replica.phase)).count();
        Status {
            target_replicas: self.autoscaler.target(),
            running_replicas: count(|phase| phase == Phase::Running),
            canary_replicas: self.pool(1).filter(|(_, replica)| replica.phase == Phase::Running).count(),
            starting_replicas: count(|phase| matches!(phase, Phase::Starting { .. })),
            stopping_replicas: count(|phase| matches!(phase, Phase::Draining | Phase::Stopping)),
            ongoing_requests: self.ongoing,
            queued_requests: self.queue.len(),
            canary_share: self.rollout.canary.map(|(_, share)| share),
            last_failure: self.rollout.last_failure.clone(),
            is_down: self.rollout.is_stuck && count(|phase| phase == Phase::Running) == 0,
        }
    }
}
