//! `RouterCore`: decides which replica gets which requests, and when replicas start and stop.
//!
//! The shell calls one `on_*` method for each event, and then carries out the effects.
//!
//! Invariants:
//! - A request is either in the queue or in one call.
//! - Only a running replica gets a call, and it has at most `ongoing_max` of them.
//! - A replica is stopped only when it has no call.

mod autoscaler;
mod overload;
mod queue;
mod retries;
mod rollout;
mod sharing;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use actinic::{NodeId, ResourceSet};

use self::{
    autoscaler::Autoscaler,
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

/// The same wait if that load would evict a model in use. Otherwise each load would delay further requests, and so cause the next one.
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

/// How the replicas of a version take requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intake {
    pub(crate) ongoing_max: usize,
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
    /// Bounds the waits for a canary or a model, so that a request does not time out beside an idle replica.
    pub(crate) patience_max: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect<T> {
    /// Call the replica with these requests. [`RouterCore::on_call_ended`] must follow.
    Call(ReplicaId, Vec<T>),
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
    /// Whether a call without a caller has run for a further timeout, and the replica was not idle since.
    may_hang: bool,
    /// The models of its latest calls, the latest first.
    models: VecDeque<LoadedModel>,
    /// The value of [`RouterCore::loads`] at its last new model. So new models go to full replicas in turn.
    last_load: u64,
    /// Its place in [`RouterCore::open`].
    open_at: Option<(usize, usize)>,
}

impl Replica {
    fn has_model(&self, model: &Arc<str>) -> bool {
        self.models.iter().any(|other| other.name == *model)
    }

    fn has_room(&self, overload: &overload::Overload) -> bool {
        self.phase == Phase::Running && self.calls < overload.calls_max(self.intake.ongoing_max)
    }
}

pub(crate) struct RouterCore<T> {
    limits: Limits,
    replicas: BTreeMap<ReplicaId, Replica>,
    /// The replicas with room for a call: the main ones, and those of the canary.
    open: [Vec<ReplicaId>; 2],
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
    random: u64,
    is_closed: bool,
}

impl<T> RouterCore<T> {
    /// [`RouterCore::on_time`] starts the first replicas.
    pub(crate) fn new(limits: Limits, first: (VersionId, Intake), seed: u64) -> Self {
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
            random: seed,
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
        self.occupy(id, 1, effects);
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

    /// A call with so many requests has ended.
    pub(crate) fn on_call_ended(
        &mut self,
        now: Duration,
        id: ReplicaId,
        requests: usize,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.ongoing -= requests;
        self.overload.on_ended(requests);
        if let Some(replica) = self.replicas.get_mut(&id) {
            (replica.calls, replica.may_hang) = (replica.calls - 1, replica.may_hang && replica.calls > 1);
            self.update(id, effects);
        }
        self.dispatch(now, effects);
        if self.is_closed {
            self.reconcile(now, effects);
        }
    }

    /// A stream has got its first item. If its reader leaves later, that shows no overload.
    pub(crate) fn on_first_item(&mut self) {
        self.overload.on_ended(1);
    }

    /// A cancelled call has run to its end.
    pub(crate) fn on_late_answer(&mut self) {
        self.overload.on_late_answer();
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

    /// A call without a caller has run for a further timeout. Returns whether it keeps its place. It does unless its replica has to end.
    pub(crate) fn on_overdue(&mut self, id: ReplicaId) -> bool {
        let Some(replica) = self.replicas.get_mut(&id) else { return false };
        replica.may_hang = true;
        replica.phase == Phase::Running && !self.is_closed
    }

    /// A periodic tick.
    pub(crate) fn on_time(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        if self.overload.on_time(now) {
            self.queue.restore_order();
            self.update_all(effects);
        }
        self.autoscaler.on_time(now, self.is_cold_start());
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
        self.overload.late_before(now).into_iter().for_each(|before| self.queue.postpone(before));
        let (mut from, mut skipped) = (0, 0);
        while skipped < SKIPPED_MAX && self.queue.len() > 0 && self.open.iter().any(|open| !open.is_empty()) {
            let canary_since = self.queue.head_from(from, [false, true]).map_or(now, |head| head.since);
            let pools = [false, true].map(|is_canary| self.pool_for(is_canary, now.saturating_sub(canary_since)));
            let has_room = pools.map(|pool| !self.open[pool].is_empty());
            let Some(head) = self.queue.head_from(from, has_room) else { break };
            let next = head.ticket.number + 1;
            let chosen = self.choose(now, &head.ticket.lane, head.since);
            let chosen = chosen.map(|id| (id, self.replicas[&id].intake, self.own_head(id, &head).unwrap_or(head)));
            let Some((id, intake, head)) = chosen.filter(|(_, intake, head)| self.is_due(now, intake, head)) else {
                (from, skipped) = (next, skipped + 1);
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

    /// The request that a replica takes before `head`, so that it need not load a model that another one has.
    /// If no replica has it, only those requests go first that waited for the load of their model. So one load serves all of them.
    fn own_head(&self, id: ReplicaId, head: &Head) -> Option<Head> {
        let (Lane { is_canary, model }, replica) = (&head.ticket.lane, &self.replicas[&id]);
        let model = model.as_ref().filter(|model| !replica.has_model(model))?;
        let has_holder = self.holders(self.rollout.pool_of(replica.version), model).next().is_some();
        let heads = replica.models.iter().filter_map(|model| {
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
        if let Some(model) = &lane.model {
            let place = replica.models.iter().position(|other| other.name == *model);
            if place.is_none() {
                self.loads += 1;
                replica.last_load = self.loads;
            }
            let loaded_at = place.and_then(|at| replica.models.remove(at)).map_or(now, |known| known.loaded_at);
            replica.models.push_front(LoadedModel { name: model.clone(), loaded_at, used_at: now });
            replica.models.truncate(self.limits.models_max);
        }
        self.occupy(id, requests.len(), effects);
        effects.push(Effect::Call(id, requests));
    }

    /// Counts a new call with so many requests.
    fn occupy(&mut self, id: ReplicaId, requests: usize, effects: &mut Vec<Effect<T>>) {
        self.replicas.get_mut(&id).expect("invariant: a chosen replica exists").calls += 1;
        self.ongoing += requests;
        self.update(id, effects);
    }

    /// The replica for the next call of a lane: one that has its model, else the less busy of two at random (Mitzenmacher, *The Power of Two
    /// Choices in Randomized Load Balancing*, 2001).
    fn choose(&mut self, now: Duration, lane: &Lane, since: Duration) -> Option<ReplicaId> {
        let pool = self.pool_for(lane.is_canary, now.saturating_sub(since));
        let (open, replicas) = (&self.open[pool], &self.replicas);
        if open.is_empty() {
            return None;
        }
        let Some(model) = &lane.model else {
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let first = (self.random >> 44) as usize % open.len();
            let second = (first + 1 + (self.random >> 24) as usize % (open.len() - 1).max(1)) % open.len();
            return [open[first], open[second]].into_iter().min_by_key(|id| replicas[id].calls);
        };
        let holders = || self.holders(pool, model);
        if let Some((id, _)) =
            holders().filter(|(_, replica)| replica.has_room(&self.overload)).min_by_key(|(_, replica)| replica.calls)
        {
            return Some(*id);
        }
        let (must_load, waited) = (holders().next().is_none() || self.is_half_full(), now.saturating_sub(since));
        let may_load = |id: &ReplicaId| {
            let evicted = replicas[id].models.get(self.limits.models_max - 1);
            let is_in_use = evicted.is_some_and(|evicted| since < evicted.used_at + MODEL_IN_USE);
            must_load
                || waited >= if is_in_use { EVICTION_PATIENCE.min(self.limits.patience_max) } else { MODEL_PATIENCE }
        };
        open.iter()
            .copied()
            .filter(may_load)
            .min_by_key(|id| (replicas[id].models.len(), replicas[id].calls, replicas[id].last_load))
    }

    /// The pool that takes the requests for the canary, or the others.
    fn pool_for(&self, is_canary: bool, waited: Duration) -> usize {
        let is_main_idle = || !self.open[0].is_empty() && self.queue.head_from(0, [true, false]).is_none();
        if self.open[1].is_empty() && waited >= CANARY_PATIENCE.min(self.limits.patience_max) && is_main_idle() {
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
        self.replicas.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.update(id, effects));
    }

    /// A replica has changed. Stops it if it is drained, and corrects [`RouterCore::open`].
    fn update(&mut self, id: ReplicaId, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        if replica.phase == Phase::Draining && replica.calls == 0 {
            replica.phase = Phase::Stopping;
            effects.push(Effect::Stop(id));
        }
        let pool = replica.has_room(&self.overload).then(|| self.rollout.pool_of(replica.version));
        if replica.open_at.map(|(pool, _)| pool) == pool {
            return;
        }
        let former = std::mem::replace(&mut replica.open_at, pool.map(|pool| (pool, self.open[pool].len())));
        pool.into_iter().for_each(|pool| self.open[pool].push(id));
        if let Some((pool, at)) = former {
            self.open[pool].swap_remove(at);
            if let Some(moved) = self.open[pool].get(at).and_then(|moved| self.replicas.get_mut(moved)) {
                moved.open_at = Some((pool, at));
            }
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
        }
    }
}
