//! Orders the calls of one process to one remote actor, and decides what happens to them when the actor is lost. This module does no I/O.
//!
//! Rules:
//!
//! - Calls are sent in the order in which they were made, each once its arguments are available. A call without its arguments
//!   delays the later calls of the same caller, but not the calls of other callers (as in Ray).
//! - Calls wait while the actor is not available.
//! - When the actor is lost, calls in flight may have run. Those with retries left are sent first after the restart, in their
//!   order. The others fail.
//! - A call *runs alone* if it is exclusive, or if the actor runs one call at a time. Such a call has certainly started only if it is
//!   the oldest call in flight, and then no later call has started. If a call may not have started, its first loss costs no retry.
//! - A lost call may crash the worker again. So a lost call that runs alone is resent only while no other call is in flight.
//! - If the actor has ended but its worker lives, the worker answers the calls in flight. If the worker ends first, these calls fail.
//! - While the actor is about to move, no call is sent.
//! - Calls also wait while the actor's process reads more slowly than this one sends.
//!
//! Invariants:
//!
//! - Each call is waiting, in flight, or finished.
//! - No call overtakes an earlier call of its caller.
//! - The number of waiting calls has a limit. If callers wait for room, the calls in flight count towards the limit too.
//! - Nothing is sent to a dead actor.

pub mod effect_queue;
mod in_flight;

use std::collections::VecDeque;

use actinic_actors_base::{
    options::OverflowPolicy,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{ActorStatus, ProcessId, WireActor};
use actinic_gcs::{NodeId, TaskId};

use self::in_flight::{CallsInFlight, InFlight};

/// What the core needs to know of a call.
pub trait QueuedCall {
    fn id(&self) -> TaskId;
    /// The task or thread that made the call.
    fn caller(&self) -> TaskId;
    /// Records that the call's arguments are available.
    fn ready(&self);
    /// Whether the call still waits for its arguments. False for a cancelled call.
    fn lacks_arguments(&self) -> bool;
    /// Whether the call was cancelled before it was sent.
    fn is_over(&self) -> bool;
    /// Takes the right to send the call. Returns false if it was cancelled.
    fn claim(&self) -> bool;
    /// The call is about to be sent, perhaps not for the first time.
    fn on_send(&mut self) {}
    /// Whether no other call of the actor may run beside this call.
    fn is_exclusive(&self) -> bool;
    /// Whether the call is exempt from the limits.
    fn is_essential(&self) -> bool {
        false
    }
    /// Gives up the claim on a call that has not started. Returns false if the call cannot be sent again.
    fn put_back(&self) -> bool {
        false
    }
    /// Whether the call was lost before.
    fn was_lost(&self) -> bool;
    /// Prepares the call to be sent again. Returns false if it has no retries left. `has_started` is true if the call has certainly
    /// started. If it is false, the call's first loss costs no retry.
    fn try_again(&self, has_started: bool) -> bool;
}

#[derive(Debug, PartialEq, Eq)]
pub enum ActorCallEffect<T> {
    /// Send the call. The core keeps a copy until the answer.
    Send {
        process: ProcessId,
        call: T,
        /// The position of the call among all calls that were sent ([`ActorCallCore::is_current`]).
        number: u64,
        /// Whether no other call is in flight: then the call is not batched.
        at_once: bool,
    },
    /// The call did not run and never will: the actor is dead.
    Dead(T, String),
    /// The call may have run: the actor was lost meanwhile.
    Unavailable(T, String),
    /// The call did not run: too many calls wait.
    Full(T),
    /// Tell the host not to start these calls. The message is queued as an effect, so that it cannot overtake the calls.
    Withdraw(ProcessId, Vec<TaskId>),
    /// Call [`ActorCallCore::on_room`] once all calls before this effect are sent.
    SendFurther,
    /// Calls wait because the actor's process reads slowly. Call [`ActorCallCore::on_room`] after a short time.
    AwaitRoom,
    /// The actor has ended, and its worker answers the calls in flight. After some time, call
    /// [`ActorCallCore::on_answers_overdue`].
    AwaitAnswers,
}

/// Limits of the calls of one process to an actor.
#[derive(Clone, Copy, Debug)]
pub struct CallLimits {
    /// The maximum number of waiting calls.
    pub waiting: usize,
    /// The number of calls that can run at once.
    pub running: usize,
    pub overflow: OverflowPolicy,
}

impl CallLimits {
    #[must_use]
    pub fn of(actor: &WireActor) -> Self {
        Self { waiting: actor.max_pending_calls, running: actor.max_concurrency, overflow: actor.overflow }
    }
}

/// The maximum number of calls in one batch. After a batch, the core checks again whether the actor's process has room.
pub const BATCH_MAX: usize = 64;
/// The limit of the total size of unanswered calls that the nodes relay, since their queues are limited. Above it, further calls wait.
pub const RELAYED_BYTES_MAX: usize = 32 << 20;
/// After this many checks for room, one more call is sent anyway, since the calls in flight may be waiting for that call.
pub const RELAYED_CHECKS_MAX: u32 = 50;

/// Adapts the rate at which calls are sent to the speed of the actor's process.
#[derive(Default)]
struct Flow {
    is_crowded: bool,
    /// Whether [`ActorCallCore::on_room`] will be called.
    is_paused: bool,
    /// The total size of the calls in flight that the nodes relay.
    relayed_bytes: usize,
    /// The number of checks for room since the last call was sent.
    checks: u32,
    /// Whether the last call that was sent runs alone.
    last_runs_alone: bool,
}

impl Flow {
    fn has_room(&self) -> bool {
        let may_relay_more = self.relayed_bytes <= RELAYED_BYTES_MAX || self.checks > RELAYED_CHECKS_MAX;
        !self.is_crowded && may_relay_more
    }
}

pub struct ActorCallCore<T> {
    place: ActorStatus,
    /// Calls that can be sent.
    waiting: VecDeque<T>,
    /// For each caller with a call that lacks arguments: that call and all later calls of the caller.
    stalled: SortedMap<TaskId, VecDeque<T>>,
    stalled_calls: usize,
    /// The unsent calls that are not cancelled. It exists from the first cancel until no call is unsent, so other calls do not pay for it.
    uncancelled: Option<SortedSet<TaskId>>,
    under_way: CallsInFlight<T>,
    /// The calls in flight that the host has reported as not started.
    unstarted: SortedSet<TaskId>,
    /// The number of calls sent so far. It is also the number of the latest call.
    sent: u64,
    /// Calls up to this number were lost with the actor.
    lost: u64,
    flow: Flow,
    /// The number of calls in flight at the last [`ActorCallEffect::AwaitAnswers`].
    awaited: usize,
    limits: CallLimits,
    /// The reason, once this process has killed the actor.
    ending: Option<String>,
    /// Whether the actor is about to move.
    is_moving: bool,
    /// The managing node and the round of the move, until the pause of the calls is reported to that node.
    unreported_pause: Option<(NodeId, u32)>,
}

impl<T: QueuedCall + Clone> ActorCallCore<T> {
    /// A core without calls for an actor of unknown status.
    #[must_use]
    pub fn new(limits: CallLimits) -> Self {
        Self {
            place: ActorStatus::Pending,
            waiting: VecDeque::new(),
            stalled: SortedMap::new(),
            stalled_calls: 0,
            uncancelled: None,
            under_way: CallsInFlight::default(),
            unstarted: SortedSet::new(),
            sent: 0,
            lost: 0,
            flow: Flow::default(),
            awaited: 0,
            limits,
            ending: None,
            is_moving: false,
            unreported_pause: None,
        }
    }

    // --- events ----------------------------------------------------------------------------------------------------

    pub fn on_call(&mut self, call: T, ready: bool, effects: &mut Vec<ActorCallEffect<T>>) {
        let reason_of_end = match &self.place {
            ActorStatus::Dead { reason, .. } => Some(reason),
            _ => self.ending.as_ref(),
        };
        if let Some(reason) = reason_of_end {
            effects.push(ActorCallEffect::Dead(call, reason.clone()));
            return;
        }
        let lacks_room = self.is_full() && !call.is_essential() && !self.may_exceed_limit(call.caller(), ready);
        if lacks_room {
            let displaced = match self.limits.overflow {
                OverflowPolicy::DropOldest => self.take_oldest(call.caller()),
                OverflowPolicy::Fail | OverflowPolicy::Block(_) => None,
            };
            let Some(displaced) = displaced else {
                effects.push(ActorCallEffect::Full(call));
                return;
            };
            self.on_dequeued(&displaced);
            effects.push(ActorCallEffect::Full(displaced));
        }
        if ready {
            call.ready();
        }
        self.on_queued(&call);
        let caller = call.caller();
        if !ready || self.stalled.contains_key(&caller) {
            self.stalled_calls += 1;
            self.stalled.entry(caller).or_default().push_back(call);
        } else {
            self.waiting.push_back(call);
        }
        self.pump(effects);
    }

    /// A call of `caller` no longer waits for its arguments: they are available, or it was cancelled.
    pub fn on_ready(&mut self, caller: TaskId, effects: &mut Vec<ActorCallEffect<T>>) {
        self.release(caller);
        self.pump(effects);
    }

    /// This process kills the actor: unsent calls fail. The actor manager reports what happens to the calls in flight.
    pub fn on_kill(&mut self, reason: &str, effects: &mut Vec<ActorCallEffect<T>>) {
        self.ending = Some(reason.to_owned());
        for call in self.take_waiting() {
            effects.push(ActorCallEffect::Dead(call, reason.to_owned()));
        }
    }

    /// Tells the host not to start these calls, which are in flight.
    pub fn on_withdrawn(&self, calls: &[TaskId], effects: &mut Vec<ActorCallEffect<T>>) {
        /// The number of calls in one message.
        const CALLS_MAX: usize = 65_536;
        if let ActorStatus::Alive { process, .. } = self.place {
            for chunk in calls.chunks(CALLS_MAX) {
                effects.push(ActorCallEffect::Withdraw(process, chunk.to_vec()));
            }
        }
    }

    /// A call was answered. Returns it if it was in flight.
    pub fn on_answer(&mut self, call: TaskId) -> Option<T> {
        let answered = self.under_way.remove(call)?;
        self.flow.relayed_bytes -= answered.relayed_bytes;
        Some(answered.call)
    }

    /// A call was sent through the nodes.
    pub fn on_relayed(&mut self, call: TaskId, bytes: usize) {
        if let Some(sent) = self.under_way.recent(call) {
            sent.relayed_bytes = bytes;
            self.flow.relayed_bytes += bytes;
        }
    }

    /// A call is about to drop its arguments. Returns false if it is no longer in flight, and so must keep them.
    pub fn on_args_released(&mut self, call: TaskId) -> bool {
        let Some(sent) = self.under_way.recent(call) else { return false };
        sent.has_args = false;
        true
    }

    /// Sets whether the actor's process reads more slowly than this one sends. Then calls wait here.
    pub fn set_crowded(&mut self, is_crowded: bool) {
        self.flow.is_crowded = is_crowded;
    }

    /// Sends further calls, unless the actor's process still reads slowly ([`ActorCallCore::set_crowded`]).
    pub fn on_room(&mut self, effects: &mut Vec<ActorCallEffect<T>>) {
        self.flow.is_paused = false;
        self.flow.checks += 1;
        self.pump(effects);
    }

    /// The host is about to end, and has not started these calls. The loss of the host costs them no retry.
    pub fn on_not_started(&mut self, calls: Vec<TaskId>) {
        self.unstarted.extend(calls);
    }

    /// The host has not run a call, because the actor had ended.
    pub fn on_not_run(&mut self, call: TaskId, reason: &str, effects: &mut Vec<ActorCallEffect<T>>) {
        // The status from the managing node follows later.
        if self.ending.is_none() {
            self.ending = Some(reason.to_owned());
        }
        if let Some(call) = self.on_answer(call) {
            effects.push(ActorCallEffect::Dead(call, reason.to_owned()));
        }
    }

    /// The host of a dead actor has not answered all calls in time. The host gets more time as long as answers keep arriving.
    pub fn on_answers_overdue(&mut self, effects: &mut Vec<ActorCallEffect<T>>) {
        let has_new_answers = self.under_way.len() < self.awaited;
        if has_new_answers {
            self.await_answers(effects);
        } else {
            self.on_host_ended(effects);
        }
    }

    /// The host of a dead actor sends no further answer.
    pub fn on_host_ended(&mut self, effects: &mut Vec<ActorCallEffect<T>>) {
        self.lose(&self.place.clone(), effects);
    }

    /// A call was cancelled. If it is unsent, it no longer counts towards the limit of waiting calls.
    ///
    /// The cancelled calls are removed and returned once they outnumber the others. So each cancel costs constant time on average.
    pub fn on_cancelled(&mut self, call: TaskId) -> Vec<T> {
        let (unsent, _) = self.load();
        let Self { waiting, stalled, uncancelled, .. } = self;
        let uncancelled = uncancelled.get_or_insert_with(|| {
            let calls = waiting.iter().chain(stalled.values().flatten());
            calls.filter(|call| !call.is_over()).map(T::id).collect()
        });
        uncancelled.remove(&call);
        if uncancelled.len() > unsent / 2 {
            return Vec::new();
        }
        let mut removed = Vec::new();
        for queue in stalled.values_mut().chain([waiting]) {
            let calls = std::mem::take(queue);
            let (over, kept): (VecDeque<T>, _) = calls.into_iter().partition(T::is_over);
            *queue = kept;
            removed.extend(over);
        }
        self.stalled.retain(|_, calls| !calls.is_empty());
        self.stalled_calls = self.stalled.values().map(VecDeque::len).sum();
        self.uncancelled = None;
        removed
    }

    /// Returns the managing node and the round of a move if no call is in flight any more. Each move is returned only once.
    pub fn take_pause(&mut self) -> Option<(NodeId, u32)> {
        if !self.under_way.is_empty() {
            return None;
        }
        self.unreported_pause.take()
    }

    /// The actor's status has changed.
    pub fn on_place(&mut self, place: ActorStatus, effects: &mut Vec<ActorCallEffect<T>>) {
        if let ActorStatus::Moving { managing_node, round } = place {
            self.is_moving = true;
            self.unreported_pause = Some((managing_node, round));
            return;
        }
        self.is_moving = false;
        self.unreported_pause = None;
        let host_answers = matches!(place, ActorStatus::Dead { host_answers: true, .. });
        let was_dead = matches!(self.place, ActorStatus::Dead { .. });
        if was_dead {
            if matches!(place, ActorStatus::Dead { host_answers: false, .. }) {
                self.lose(&place, effects);
            }
            return;
        }
        // A managing node also answers `Pending` while a restart waits for resources.
        let is_restarting = matches!(self.place, ActorStatus::Unavailable { .. });
        if is_restarting && matches!(place, ActorStatus::Pending) {
            return;
        }
        let stays_in_process = match (&self.place, &place) {
            (ActorStatus::Alive { process: before, .. }, ActorStatus::Alive { process, .. }) => before == process,
            _ => false,
        };
        if host_answers {
            self.await_answers(effects);
        } else if !stays_in_process {
            self.lose(&place, effects);
        }
        if let ActorStatus::Dead { reason, .. } = &place {
            for call in self.take_waiting() {
                effects.push(ActorCallEffect::Dead(call, reason.clone()));
            }
        }
        self.place = place;
        self.pump(effects);
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    fn on_queued(&mut self, call: &T) {
        if let Some(uncancelled) = &mut self.uncancelled
            && !call.is_over()
        {
            uncancelled.insert(call.id());
        }
    }

    fn on_dequeued(&mut self, call: &T) {
        let Some(uncancelled) = &mut self.uncancelled else { return };
        uncancelled.remove(&call.id());
        if self.waiting.is_empty() && self.stalled_calls == 0 {
            self.uncancelled = None;
        }
    }

    fn await_answers(&mut self, effects: &mut Vec<ActorCallEffect<T>>) {
        self.awaited = self.under_way.len();
        if self.awaited > 0 {
            effects.push(ActorCallEffect::AwaitAnswers);
        }
    }

    /// The actor was lost: retries the calls in flight, or fails them.
    fn lose(&mut self, place: &ActorStatus, effects: &mut Vec<ActorCallEffect<T>>) {
        let reason = match place {
            ActorStatus::Dead { reason, .. } | ActorStatus::Unavailable { reason } => reason.as_str(),
            ActorStatus::Pending | ActorStatus::Moving { .. } | ActorStatus::Alive { .. } => {
                "it has moved to another process"
            }
        };
        let may_restart = !matches!(place, ActorStatus::Dead { .. });
        self.lost = self.sent;
        let unstarted = std::mem::take(&mut self.unstarted);
        self.flow.relayed_bytes = 0;
        let mut to_resend = VecDeque::new();
        let mut any_runs_alone = false;
        for (position, InFlight { call, has_args, .. }) in self.under_way.take().into_iter().enumerate() {
            if self.runs_alone(&call) {
                any_runs_alone = true;
            }
            let is_oldest = position == 0;
            let counts_as_started = is_oldest || !any_runs_alone;
            let is_reported_unstarted = unstarted.contains(&call.id()) && !call.was_lost();
            if may_restart && has_args && Self::try_requeue(&call, is_reported_unstarted, counts_as_started) {
                self.on_queued(&call);
                to_resend.push_back(call);
            } else {
                effects.push(ActorCallEffect::Unavailable(call, reason.to_owned()));
            }
        }
        to_resend.append(&mut self.waiting);
        self.waiting = to_resend;
    }

    /// Prepares a lost call to be sent again. Returns false if the call cannot be put back and has no retries left.
    fn try_requeue(call: &T, is_reported_unstarted: bool, counts_as_started: bool) -> bool {
        if is_reported_unstarted && call.put_back() {
            return true;
        }
        call.try_again(counts_as_started)
    }

    fn take_waiting(&mut self) -> impl Iterator<Item = T> + use<T> {
        self.stalled_calls = 0;
        self.uncancelled = None;
        let stalled = std::mem::take(&mut self.stalled);
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_iter().chain(stalled.into_values().flatten())
    }

    /// Removes the oldest call that can be sent. If there is none, removes the oldest stalled call of `caller`, or else of another caller.
    /// Essential calls are never removed, and cancelled ones would free no place.
    fn take_oldest(&mut self, caller: TaskId) -> Option<T> {
        // Each search would otherwise pass these calls again.
        while let Some(cancelled) = self.waiting.pop_front_if(|call| call.is_over()) {
            self.on_dequeued(&cancelled);
        }
        let may_be_displaced = |call: &T| !call.is_essential() && !call.is_over();
        if let Some(position) = self.waiting.iter().position(may_be_displaced) {
            return self.waiting.remove(position);
        }
        let stalled_callers = self.stalled.keys().copied();
        let (chosen_caller, position) = std::iter::once(caller).chain(stalled_callers).find_map(|candidate| {
            let position = self.stalled.get(&candidate)?.iter().position(may_be_displaced)?;
            Some((candidate, position))
        })?;
        let oldest = self.stalled.get_mut(&chosen_caller)?.remove(position)?;
        self.stalled_calls -= 1;
        self.release(chosen_caller);
        Some(oldest)
    }

    /// Moves the stalled calls of `caller` to `waiting`, and stops at the first call that lacks arguments.
    fn release(&mut self, caller: TaskId) {
        let Some(calls) = self.stalled.get_mut(&caller) else { return };
        while let Some(call) = calls.pop_front_if(|call| !call.lacks_arguments()) {
            self.waiting.push_back(call);
            self.stalled_calls -= 1;
        }
        if calls.is_empty() {
            self.stalled.remove(&caller);
        }
    }

    /// Sends waiting calls until none is left, the batch is full, or the next call must wait.
    fn pump(&mut self, effects: &mut Vec<ActorCallEffect<T>>) {
        let ActorStatus::Alive { process, .. } = self.place else { return };
        if self.is_moving {
            return;
        }
        let mut batch_len = 0;
        while !self.flow.is_paused && !self.waiting.is_empty() {
            // `RELAYED_CHECKS_MAX` also limits the wait of a call that must run alone, even if no call is relayed.
            let waits_for_answer =
                self.is_next_alone() && !self.under_way.is_empty() && self.flow.checks <= RELAYED_CHECKS_MAX;
            let has_room = self.flow.has_room() && !waits_for_answer;
            if batch_len == BATCH_MAX || !has_room {
                self.flow.is_paused = true;
                let pause = if has_room { ActorCallEffect::SendFurther } else { ActorCallEffect::AwaitRoom };
                effects.push(pause);
                return;
            }
            let is_sent = self.send_next(process, effects);
            if is_sent {
                batch_len += 1;
            }
        }
    }

    /// Sends the next call without a pause, if no call is in flight. Use it after an answer, if [`ActorCallCore::is_next_alone`] holds.
    pub fn send_alone(&mut self, effects: &mut Vec<ActorCallEffect<T>>) {
        if let ActorStatus::Alive { process, .. } = self.place
            && self.under_way.is_empty()
            && !self.is_moving
        {
            self.send_next(process, effects);
        }
    }

    /// Sends the first waiting call. Returns false if there is none, or if it was cancelled.
    fn send_next(&mut self, process: ProcessId, effects: &mut Vec<ActorCallEffect<T>>) -> bool {
        let Some(mut call) = self.waiting.pop_front() else { return false };
        self.on_dequeued(&call);
        let is_claimed = call.claim();
        if !is_claimed {
            return false;
        }
        call.on_send();
        self.sent += 1;
        self.flow.last_runs_alone = self.runs_alone(&call);
        self.flow.checks = 0;
        let number = self.sent;
        let at_once = self.under_way.is_empty();
        self.under_way.push(InFlight { id: call.id(), number, call: call.clone(), relayed_bytes: 0, has_args: true });
        effects.push(ActorCallEffect::Send { process, call, number, at_once });
        true
    }

    // --- queries -----------------------------------------------------------------------------------------------------

    /// Whether the next call must wait until no other call is in flight.
    #[must_use]
    pub fn is_next_alone(&self) -> bool {
        let Some(next) = self.waiting.front() else { return false };
        next.was_lost() && (self.flow.last_runs_alone || self.runs_alone(next))
    }

    fn runs_alone(&self, call: &T) -> bool {
        self.limits.running <= 1 || call.is_exclusive()
    }

    /// The last known status.
    #[must_use]
    pub fn place(&self) -> &ActorStatus {
        &self.place
    }

    /// Whether to carry out the [`ActorCallEffect::Send`] with this number. The actor may have been lost since.
    #[must_use]
    pub fn is_current(&self, number: u64) -> bool {
        number > self.lost
    }

    /// Whether a further call exceeds the limits. An actor that has ended is never full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let (unsent, under_way) = self.load();
        let waiting = self.uncancelled.as_ref().map_or(unsent, SortedSet::len);
        let is_at_limit = match self.limits.overflow {
            // The host never refuses a call, so this process also counts the calls that wait at the host.
            OverflowPolicy::Block(_) => waiting + under_way >= self.unanswered_max(),
            OverflowPolicy::Fail | OverflowPolicy::DropOldest => waiting >= self.limits.waiting,
        };
        is_at_limit && !self.is_ended()
    }

    /// With the policy `Block`: the limit of the unanswered calls. Calls that can run now take no place in the mailbox.
    fn unanswered_max(&self) -> usize {
        let running_max = if self.flow.last_runs_alone { 1 } else { self.limits.running };
        let running = running_max.min(self.under_way.len());
        self.limits.waiting.saturating_add(running)
    }

    /// The oldest call in flight.
    #[must_use]
    pub fn front(&self) -> Option<TaskId> {
        self.under_way.oldest()
    }

    /// With the policy `Block`: whether the calls before this one fill the mailbox.
    #[must_use]
    pub fn is_beyond_limit(&self, call: TaskId, is_sent: bool) -> bool {
        let limit = self.unanswered_max();
        let mut calls_before = self.under_way.count_before(call, limit);
        if !is_sent {
            let unsent = self.waiting.iter().chain(self.stalled.values().flatten());
            let earlier = unsent.take_while(|other| other.id() != call);
            calls_before += earlier.filter(|other| !other.is_over()).take(limit).count();
        }
        calls_before >= limit
    }

    /// Whether a call that can run may exceed the limit. This is allowed if all calls in the full mailbox wait for arguments, since
    /// `caller` may be the task that computes these arguments.
    #[must_use]
    pub fn may_exceed_limit(&self, caller: TaskId, ready: bool) -> bool {
        let all_are_stalled = || self.is_full() && self.under_way.is_empty() && self.waiting.iter().all(T::is_over);
        let can_run = ready && !self.stalled.contains_key(&caller);
        matches!(self.limits.overflow, OverflowPolicy::Block(_)) && can_run && all_are_stalled()
    }

    /// Whether the actor is dead, or this process has killed it.
    #[must_use]
    pub fn is_ended(&self) -> bool {
        self.ending.is_some() || matches!(self.place, ActorStatus::Dead { .. })
    }

    /// Whether the actor runs, and is not about to move.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        matches!(self.place, ActorStatus::Alive { .. }) && !self.is_moving
    }

    /// The numbers of waiting calls and of calls in flight.
    #[must_use]
    pub fn load(&self) -> (usize, usize) {
        (self.waiting.len() + self.stalled_calls, self.under_way.len())
    }
}

#[cfg(test)]
mod tests;
