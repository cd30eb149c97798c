//! `RouterCore`: decides which replica gets which requests, and when replicas start and stop.
//!
//! The core does no I/O. Its *shell*, the router and the controller, calls one `on_*` method for each event, and carries out the effects.
//!
//! Invariants:
//! - A request is either in the queue or in one call.
//! - Only a running replica gets a call, and a replica has at most `ongoing_max` calls.
//! - A request waits in the queue, and not behind a slow call at a replica; see [`pace`]. So it can go to any replica that becomes idle.
//! - A replica that has not failed is stopped only when it has no call.

mod autoscaler;
mod hangs;
mod overload;
mod pace;
mod queue;
mod rations;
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
    queue::{Head, Queue, ALL_LANES, CANARY_LANES, MAIN_LANES},
};
pub(crate) use self::{
    queue::{Lane, Queued, Ticket},
    rations::CallEnd,
    retries::{is_fatal, FailedCall, Retries},
    sharing::{Placement, Room, Usage},
};
use crate::{Autoscaling, Status};

/// The pool of all replicas except the canary's. A pool is an index, for example into [`RouterCore::open`].
const MAIN_POOL: usize = 0;
const CANARY_POOL: usize = 1;

/// The most lanes that one dispatch skips because their requests must wait.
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
/// A replica serves a request for one of its loaded models first, unless a request for another model is older by at least this time.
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
    /// Whether the program has chosen `ongoing_max`. A replica then gets `ongoing_max` calls, even if its calls are slow.
    pub(crate) is_fixed: bool,
    /// The number of calls that a replica is known to run at a time.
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
    /// The start, update or canary has ended. If it has failed, the error is the last failure of a replica.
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
    /// The replica completes its calls, and gets no new ones.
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
    /// Since when the replica has waited for resources. `None` once it has them.
    waits_since: Option<Duration>,
    node: Option<NodeId>,
    gpus: Vec<u32>,
    delays_drain_since: Option<Duration>,
    /// Whether the replica serves only until a replacement runs, since its node is being drained.
    is_leaving: bool,
    calls: usize,
    pace: Pace,
    health: Health,
    ration: rations::Ration,
    /// The models of its latest calls, the latest first.
    models: VecDeque<LoadedModel>,
    /// The value of [`RouterCore::loads`] when this replica last got a new model. With this value, replicas that are full of models take
    /// new models in turn.
    last_load: u64,
    /// The pool and the rank under which [`RouterCore::open`] lists this replica. `None` while the replica has no room.
    open_at: Option<(usize, Rank)>,
}

/// Orders the replicas with room: by their open calls, then by `RouterCore::turns` at their last change, then by id. The replica with the
/// least rank gets the next call.
type Rank = (usize, u64, ReplicaId);

impl Replica {
    fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    fn is_starting(&self) -> bool {
        matches!(self.phase, Phase::Starting { .. })
    }

    /// How long the replica has been starting. `None` in all other phases.
    fn start_duration(&self, now: Duration) -> Option<Duration> {
        let Phase::Starting { since } = self.phase else { return None };
        Some(now.saturating_sub(since))
    }

    fn has_model(&self, model: &Arc<str>) -> bool {
        self.models.iter().any(|other| other.name == *model)
    }

    fn calls_max(&self, overload: &overload::Overload) -> usize {
        let Intake { ongoing_max, is_fixed, concurrency, .. } = self.intake;
        let limit = overload.calls_max(ongoing_max).min(self.ration.calls_max());
        let gets_calls_ahead = is_fixed || self.pace.is_quick();
        if gets_calls_ahead {
            limit
        } else {
            limit.min(concurrency)
        }
    }

    /// Whether stragglers, the calls without a caller, use all of the replica's concurrency, so that no other call can start.
    fn is_blocked(&self) -> bool {
        self.health.stragglers >= self.intake.concurrency
    }

    fn has_room(&self, overload: &overload::Overload) -> bool {
        self.is_running() && self.calls < self.calls_max(overload) && !self.is_blocked()
    }

    /// Whether the replica has room for a call for `model`. While that model loads, half of the places are kept for the other models.
    fn has_room_for(&self, model: &Arc<str>, overload: &overload::Overload) -> bool {
        let is_loading = self.models.iter().any(|other| other.name == *model && other.load.is_some());
        let is_crowding = is_loading && self.models.len() > 1 && self.calls >= self.calls_max(overload) / 2;
        self.has_room(overload) && !is_crowding
    }
}

pub(crate) struct RouterCore<T> {
    limits: Limits,
    replicas: BTreeMap<ReplicaId, Replica>,
    /// The replicas with room for a call: one set for the main pool, and one for the canary.
    open: [BTreeSet<Rank>; 2],
    /// The replicas that [rest](rations).
    resting: Vec<ReplicaId>,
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
    /// The number of times that `open` has changed.
    turns: u64,
    patience: Patience,
    is_closed: bool,
}

impl<T> RouterCore<T> {
    /// Creates a core without replicas. [`RouterCore::on_time`] starts the first replicas.
    pub(crate) fn new(limits: Limits, first_version: (VersionId, Intake)) -> Self {
        Self {
            autoscaler: Autoscaler::new(limits.scaling.clone()),
            concessions: sharing::Concessions::default(),
            limits,
            replicas: BTreeMap::new(),
            open: Default::default(),
            resting: Vec::new(),
            queue: Queue::default(),
            rollout: rollout::Rollout::new(first_version),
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

    /// Whether a new request is accepted. A request is refused if the queue is full, or the deployment has ended. A refusal is reported
    /// to the autoscaler and to the overload detection.
    pub(crate) fn admits(&mut self, now: Duration) -> bool {
        if !self.is_refusing() {
            return true;
        }
        self.overload.on_unanswered(now);
        self.autoscaler.on_refused(now, || {
            let running = self.replicas.values().filter(|replica| replica.is_running());
            running.filter(|replica| self.rollout.pool_of(replica.version) == MAIN_POOL).count()
        });
        false
    }

    /// The ticket of a new request, if it is accepted.
    pub(crate) fn ticket(&mut self, now: Duration, model: Option<Arc<str>>) -> Option<Ticket> {
        if !self.admits(now) {
            return None;
        }
        self.canary_credit += self.rollout.canary_share();
        let is_canarys_turn = self.canary_credit >= 1.0;
        if is_canarys_turn {
            self.canary_credit -= 1.0;
        }
        // A slow canary must not fill the queue while other replicas have room.
        let is_canary_behind = self.is_half_full() && !self.has_room_in(CANARY_POOL) && self.has_room_in(MAIN_POOL);
        let is_canary = is_canarys_turn && !is_canary_behind;
        Some(self.queue.ticket(Lane { is_canary, model }))
    }

    fn is_refusing(&self) -> bool {
        self.is_closed || self.queue.len() >= self.limits.queued_max
    }

    /// Whether a replica of this pool has room for a call.
    fn has_room_in(&self, pool: usize) -> bool {
        !self.open[pool].is_empty()
    }

    /// How much longer a request may wait for its batch or its model. The shell must call [`RouterCore::dispatch`] after that time, since
    /// the ticks are too rare.
    pub(crate) fn patience(&self, ticket: &Ticket, waited: Duration) -> Option<Duration> {
        let model_wait = if ticket.lane.model.is_some() { MODEL_PATIENCE } else { Duration::ZERO };
        let waits = self.rollout.batch_waits().chain([model_wait]);
        let next = waits.filter(|wait| *wait > waited).min()?;
        Some(next - waited)
    }

    fn is_half_full(&self) -> bool {
        self.queue.len() >= self.limits.queued_max.div_ceil(2)
    }

    /// A new request arrives, or a request is sent again. A repeated request has its former ticket, and so keeps its place.
    pub(crate) fn on_request(
        &mut self,
        now: Duration,
        ticket: &Ticket,
        request: Queued<T>,
        effects: &mut Vec<Effect<T>>,
    ) {
        // Usually no other request waits, and this one need not pass through the queue.
        let chosen = if self.queue.len() == 0 { self.choose_at_once(now, &ticket.lane) } else { None };
        match chosen {
            Some(id) => self.call(now, id, &ticket.lane, vec![request.request], effects),
            None => self.queue.insert(ticket, request),
        }
        let has_raised_target = self.autoscaler.on_request();
        if has_raised_target || self.is_closed {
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
        let id = self.choose_at_once(now, &Lane { is_canary: false, model: None })?;
        let ticket = self.ticket(now, None)?;
        self.occupy(now, id, 1, effects);
        let has_raised_target = self.autoscaler.on_request();
        if has_raised_target {
            self.reconcile(now, effects);
        }
        self.autoscaler.on_load(now, self.ongoing);
        Some((ticket, id))
    }

    /// The replica for a request that has just arrived, unless that replica waits for batches.
    fn choose_at_once(&self, now: Duration, lane: &Lane) -> Option<ReplicaId> {
        let id = self.choose(now, lane, now)?;
        let waits_for_batches = !self.replicas[&id].intake.batch_wait.is_zero();
        if waits_for_batches {
            return None;
        }
        Some(id)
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

    /// A call with `requests` requests has ended.
    pub(crate) fn on_call_ended(
        &mut self,
        now: Duration,
        id: ReplicaId,
        requests: usize,
        end: CallEnd,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.ongoing -= requests;
        self.overload.on_ended(requests);
        self.ration(now, id, end);
        self.end_rests(now, None, effects);
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.calls -= 1;
            let has_others = replica.calls > 0 || self.queue.len() > 0;
            replica.pace.on_call_ended(now, has_others);
            if end != CallEnd::Unfinished {
                replica.health.alive_at = now;
            }
            self.update(id, effects);
        }
        self.dispatch(now, effects);
        if self.is_closed {
            self.reconcile(now, effects);
        }
    }

    /// The first call for a model at a replica is about to end. Returns whether the replica runs one call at a time, and this load has
    /// delayed a request for another of the replica's models by at least `MODEL_LEAD_MAX`.
    pub(crate) fn on_load_ended(&mut self, now: Duration, id: ReplicaId, load: Load) -> bool {
        let Some(replica) = self.replicas.get_mut(&id) else { return false };
        let Some(loaded) = replica.models.iter_mut().find(|model| model.load == Some(load)) else { return false };
        loaded.load = None;
        let name = loaded.name.clone();
        let began = loaded.loaded_at;
        if replica.intake.concurrency != 1 {
            return false;
        }
        for other in &replica.models {
            let lane = Lane { is_canary: false, model: Some(other.name.clone()) };
            if other.name != name
                && let Some(head) = self.queue.head_of(&lane)
            {
                let waits_since = head.since.max(began);
                if now >= waits_since + MODEL_LEAD_MAX {
                    return true;
                }
            }
        }
        false
    }

    /// A running call shows that the replicas of its version run `calls` calls at a time.
    pub(crate) fn on_concurrency(&mut self, now: Duration, id: ReplicaId, calls: usize, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get(&id) else { return };
        if calls <= replica.intake.concurrency {
            return;
        }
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

    /// A stream has got its first item. That counts as an answer, so a reader that leaves later is no sign of an overload.
    pub(crate) fn on_first_item(&mut self) {
        self.overload.on_ended(1);
    }

    /// The caller of a request in a call has left.
    pub(crate) fn on_abandoned(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        let waited = match self.queue.head_from(0, ALL_LANES) {
            Some(head) => now.saturating_sub(head.since),
            None => Duration::ZERO,
        };
        let has_changed = self.overload.on_abandoned(now, self.ongoing, waited);
        if has_changed {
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
        let is_relaxed = self.overload.on_time(now);
        if is_relaxed {
            self.queue.restore_order();
            self.update_all(effects);
        }
        self.end_rests(now, None, effects);
        let mut slowed = Vec::new();
        for (id, replica) in &mut self.replicas {
            let has_slowed = replica.pace.on_time(now);
            if has_slowed {
                slowed.push(*id);
            }
        }
        for id in slowed {
            self.update(id, effects);
        }
        self.autoscaler.on_time(now, self.is_cold_start());
        self.rollout.is_stuck = self.is_unable_to_start(now);
        self.reconcile(now, effects);
        self.dispatch(now, effects);
    }

    /// No further request is accepted. The replicas end after they have completed the accepted requests.
    pub(crate) fn on_close(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        self.is_closed = true;
        self.reconcile(now, effects);
    }

    /// The runtime has ended, so no replica can run any more.
    pub(crate) fn on_runtime_ended(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        let waiting = self.queue.take_all();
        effects.push(Effect::Refuse(waiting));
        self.on_close(now, effects);
    }

    /// Makes calls while requests wait and replicas have room, the oldest request first.
    pub(crate) fn dispatch(&mut self, now: Duration, effects: &mut Vec<Effect<T>>) {
        if let Some(before) = self.overload.late_before(now) {
            self.queue.postpone(before);
        }
        let mut least_number = 0;
        let mut skipped = 0;
        while skipped < SKIPPED_MAX && self.queue.len() > 0 {
            let Some(oldest) = self.oldest_head_with_room(now, least_number) else { break };
            let oldest_number = oldest.ticket.number;
            let Some((id, intake, head)) = self.due_call(now, oldest) else {
                least_number = oldest_number + 1;
                skipped += 1;
                continue;
            };
            let requests = self.queue.take(&head.ticket.lane, intake.batch_max);
            self.call(now, id, &head.ticket.lane, requests, effects);
        }
        self.autoscaler.on_load(now, self.ongoing + self.queue.len());
    }

    /// The oldest head with a number of at least `from`, among the lanes whose pool has room. A head is the first request of a lane.
    fn oldest_head_with_room(&self, now: Duration, from: u64) -> Option<Head> {
        if !self.has_room_in(MAIN_POOL) && !self.has_room_in(CANARY_POOL) {
            return None;
        }
        let canary_waited = match self.queue.head_from(from, CANARY_LANES) {
            Some(head) => now.saturating_sub(head.since),
            None => Duration::ZERO,
        };
        let can_serve_main_lanes = self.has_room_in(self.pool_for(false, canary_waited));
        let can_serve_canary_lanes = self.has_room_in(self.pool_for(true, canary_waited));
        self.queue.head_from(from, [can_serve_main_lanes, can_serve_canary_lanes])
    }

    /// The replica for `oldest`, and the head that this replica serves next. `None` if the request must still wait.
    fn due_call(&self, now: Duration, oldest: Head) -> Option<(ReplicaId, Intake, Head)> {
        let id = self.choose(now, &oldest.ticket.lane, oldest.since)?;
        let intake = self.replicas[&id].intake;
        let head = self.head_with_loaded_model(id, &oldest).unwrap_or(oldest);
        if !self.is_due(now, &intake, &head) {
            return None;
        }
        Some((id, intake, head))
    }

    /// Whether the lane of `head` is ready for a call, and need not wait for further requests to fill its batch.
    fn is_due(&self, now: Duration, intake: &Intake, head: &Head) -> bool {
        let can_grow = head.len < intake.batch_max && head.part.is_none() && !self.is_refusing();
        !can_grow || now.saturating_sub(head.since) >= intake.batch_wait
    }

    /// A request to serve before `head`, if this replica has loaded that request's model but would have to load the model of `head`.
    /// If no replica has the model of `head`, a request goes first only if it was already queued when its own model began to load. So one
    /// load serves all requests that waited for it.
    fn head_with_loaded_model(&self, id: ReplicaId, head: &Head) -> Option<Head> {
        let Lane { is_canary, model } = &head.ticket.lane;
        let replica = &self.replicas[&id];
        let model = model.as_ref()?;
        if replica.has_model(model) {
            return None;
        }
        let pool = self.rollout.pool_of(replica.version);
        let has_holder = self.holders(pool, model).next().is_some();
        let models_with_room =
            replica.models.iter().filter(|loaded| replica.has_room_for(&loaded.name, &self.overload));
        let candidates = models_with_room.filter_map(|loaded| {
            let lane = Lane { is_canary: *is_canary, model: Some(loaded.name.clone()) };
            let candidate = self.queue.head_of(&lane)?;
            let may_go_first = has_holder || candidate.since <= loaded.loaded_at;
            if may_go_first {
                Some(candidate)
            } else {
                None
            }
        });
        let candidate = candidates.min_by_key(|candidate| candidate.ticket.number)?;
        let lead_of_head = candidate.since.saturating_sub(head.since);
        if lead_of_head >= MODEL_LEAD_MAX {
            return None;
        }
        Some(candidate)
    }

    /// The running replicas of a pool that have `model`.
    fn holders<'a>(&'a self, pool: usize, model: &'a Arc<str>) -> impl Iterator<Item = (&'a ReplicaId, &'a Replica)> {
        self.replicas.iter().filter(move |(_, replica)| self.runs_in(replica, pool) && replica.has_model(model))
    }

    fn runs_in(&self, replica: &Replica, pool: usize) -> bool {
        replica.is_running() && self.rollout.pool_of(replica.version) == pool
    }

    fn call(&mut self, now: Duration, id: ReplicaId, lane: &Lane, requests: Vec<T>, effects: &mut Vec<Effect<T>>) {
        let replica = self.replicas.get_mut(&id).expect("invariant: a chosen replica exists");
        let mut load = None;
        if let Some(name) = &lane.model {
            let place = replica.models.iter().position(|other| other.name == *name);
            let model = if let Some(at) = place
                && let Some(known) = replica.models.remove(at)
            {
                known
            } else {
                self.loads += 1;
                replica.last_load = self.loads;
                load = Some(Load(self.loads));
                LoadedModel { name: name.clone(), loaded_at: now, used_at: now, load }
            };
            replica.models.push_front(LoadedModel { used_at: now, ..model });
            replica.models.truncate(self.limits.models_max);
        }
        self.occupy(now, id, requests.len(), effects);
        effects.push(Effect::Call(id, requests, load));
    }

    /// Counts a new call with `requests` requests.
    fn occupy(&mut self, now: Duration, id: ReplicaId, requests: usize, effects: &mut Vec<Effect<T>>) {
        let replica = self.replicas.get_mut(&id).expect("invariant: a chosen replica exists");
        if replica.calls == 0 {
            replica.pace.on_busy(now);
        }
        replica.calls += 1;
        self.ongoing += requests;
        self.update(id, effects);
        self.end_rests(now, Some(id), effects);
    }

    /// The replica for the next call of a lane: the least busy one, if possible among the replicas that have the lane's model.
    fn choose(&self, now: Duration, lane: &Lane, since: Duration) -> Option<ReplicaId> {
        let waited = now.saturating_sub(since);
        let pool = self.pool_for(lane.is_canary, waited);
        let &(_, _, least_busy) = self.open[pool].first()?;
        let Some(model) = &lane.model else { return Some(least_busy) };
        let holders_with_room =
            self.holders(pool, model).filter(|(_, replica)| replica.has_room_for(model, &self.overload));
        if let Some((id, _)) = holders_with_room.min_by_key(|(_, replica)| replica.calls) {
            return Some(*id);
        }
        let has_holder = self.holders(pool, model).next().is_some();
        let must_load = !has_holder || self.is_half_full();
        let open = self.open[pool].iter().map(|(_, _, id)| (*id, &self.replicas[id]));
        let loaders = open.filter(|(_, replica)| {
            let may_load = must_load || waited >= self.load_patience(now, replica);
            may_load && !replica.has_model(model)
        });
        let (id, _) =
            loaders.min_by_key(|(id, replica)| (replica.models.len(), replica.calls, replica.last_load, *id))?;
        Some(id)
    }

    /// How long a request waits for a busy replica that has its model, before `replica` loads the model.
    fn load_patience(&self, now: Duration, replica: &Replica) -> Duration {
        let evicted = replica.models.get(self.limits.models_max - 1);
        let evicts_model_in_use = evicted.is_some_and(|evicted| now < evicted.used_at + MODEL_IN_USE);
        if evicts_model_in_use {
            EVICTION_PATIENCE.min(self.limits.patience_max())
        } else {
            MODEL_PATIENCE
        }
    }

    /// The pool for a request that has been waiting for the time `waited`.
    fn pool_for(&self, is_canary: bool, waited: Duration) -> usize {
        let is_canary_late =
            !self.has_room_in(CANARY_POOL) && waited >= CANARY_PATIENCE.min(self.limits.patience_max());
        if is_canary_late && self.is_main_idle() {
            return MAIN_POOL;
        }
        let canary_stands_in = self.rollout.is_main_lost && self.rollout.canary_share() > 0.0;
        let is_for_canary = is_canary || canary_stands_in;
        if is_for_canary && self.has_canary() && self.has_running(CANARY_POOL) {
            CANARY_POOL
        } else {
            MAIN_POOL
        }
    }

    /// Whether a main replica has room, and no request waits for a main replica.
    fn is_main_idle(&self) -> bool {
        self.has_room_in(MAIN_POOL) && self.queue.head_from(0, MAIN_LANES).is_none()
    }

    /// Whether a replica of this pool runs.
    fn has_running(&self, pool: usize) -> bool {
        self.has_room_in(pool) || self.replicas.values().any(|replica| self.runs_in(replica, pool))
    }

    fn update_all(&mut self, effects: &mut Vec<Effect<T>>) {
        let ids: Vec<_> = self.replicas.keys().copied().collect();
        for id in ids {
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
        let pool = if replica.has_room(&self.overload) { Some(self.rollout.pool_of(replica.version)) } else { None };
        let is_up_to_date = match replica.open_at {
            Some((listed_pool, (listed_calls, ..))) => pool == Some(listed_pool) && listed_calls == replica.calls,
            None => pool.is_none(),
        };
        if is_up_to_date {
            return;
        }
        self.turns += 1;
        if let Some((listed_pool, rank)) = replica.open_at.take() {
            self.open[listed_pool].remove(&rank);
        }
        if let Some(pool) = pool {
            let rank = (replica.calls, self.turns, id);
            self.open[pool].insert(rank);
            replica.open_at = Some((pool, rank));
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
        let mut running_replicas = 0;
        let mut starting_replicas = 0;
        let mut stopping_replicas = 0;
        for replica in self.replicas.values() {
            match replica.phase {
                Phase::Running => running_replicas += 1,
                Phase::Starting { .. } => starting_replicas += 1,
                Phase::Draining | Phase::Stopping => stopping_replicas += 1,
            }
        }
        Status {
            target_replicas: self.autoscaler.target(),
            running_replicas,
            canary_replicas: self.pool(CANARY_POOL).filter(|(_, replica)| replica.is_running()).count(),
            starting_replicas,
            stopping_replicas,
            ongoing_requests: self.ongoing,
            queued_requests: self.queue.len(),
            canary_share: self.rollout.canary.map(|(_, share)| share),
            last_failure: self.rollout.last_failure.clone(),
            is_down: self.rollout.is_stuck && running_replicas == 0,
        }
    }
}
