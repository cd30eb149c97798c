//! The mailbox of an actor: decides which call may start, and when the state may be built or dropped.
//!
//! Calls start in the order of their arrival within a concurrency group. This core also enforces the limits of concurrency and of
//! waiting calls, and tracks the phases of the actor's life and its holders. The shell locks the core, asks for the next step, and
//! carries out that step. A *turn* is one visit of a worker thread, which takes such steps for the actor.
//!
//! A full mailbox accepts *essential* calls, such as those of single timers, since no caller would notice their
//! refusal. Actix does the same for `do_send`.
//!
//! Invariants:
//! - An exclusive call (`&mut self`) runs alone.
//! - A call never overtakes an earlier one of the same caller in the same group, even if its arguments are ready first.
//! - The state is built or dropped while no call runs. So every call belongs to one life, and a late report of a crash cannot
//!   affect the next life.
//! - A life ends once: only the first crash is reported.
//! - A dead actor starts no call.
//! - A cancelled call takes no place in a full mailbox, although it may stay in its queue for a while.

mod holders;
mod queues;

use std::collections::{BTreeMap, VecDeque};

use actinic_actors_base::{options::OverflowPolicy, sorted::OrderBy, supervision::life::LifeEvent};
use actinic_gcs::TaskId;
use smallvec::SmallVec;

use self::{
    holders::Holders,
    queues::{ConcurrencyGroup, Overflow, Queued, Stalled},
};
pub use actinic_actors_base::supervision::life::ActorPhase;

/// How a call uses the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A synchronous method with `&mut self`, which runs alone.
    Exclusive,
    /// An `async` method with `&mut self`, which runs alone.
    ExclusiveAsync,
    /// A synchronous `&self` method of an actor without concurrency. One runs at a time, but concurrently with suspended `async`
    /// calls.
    Reader,
    /// A synchronous `&self` method outside of the actor's concurrency groups. One runs at a time, beside other shared calls.
    Serial,
    /// Concurrent with other shared calls.
    Shared,
}

impl Access {
    /// Whether the call runs alone.
    #[must_use]
    pub fn is_exclusive(self) -> bool {
        matches!(self, Self::Exclusive | Self::ExclusiveAsync)
    }
}

/// The next step.
#[derive(Debug, PartialEq, Eq)]
pub enum Start<C> {
    /// Run the constructor.
    Create,
    /// Drop the state of an ended incarnation.
    Discard,
    /// Run a call of this group. A reader that finds no other running call has exclusive access.
    Call(C, Access, usize),
}

/// What keeps a waiting call from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockedBy {
    Nothing,
    /// All running calls must end.
    EachCall,
    /// One of the running calls of its group must end.
    AnyOfGroup,
    /// The running [`Access::Serial`] call must end.
    Serial,
    /// The turn, which may be running a reader, must continue.
    Turn,
}

/// The result of offering a call.
#[derive(Debug, PartialEq, Eq)]
pub enum Offer<C> {
    /// The call waits in the mailbox.
    Accepted {
        /// Whether to queue a turn.
        wake: bool,
    },
    /// The call waits, and the oldest one was dropped to make room.
    Displaced {
        /// Whether to queue a turn.
        wake: bool,
        /// The dropped call.
        oldest: C,
    },
    Full(C),
    Dead(C),
}

/// The place in the mailbox of a call that is put back.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub access: Access,
    /// The number of the call in the order of arrival.
    pub sequence: u64,
    /// See [`MailboxCore::offer_essential`].
    pub is_essential: bool,
}

/// At most one turn of an actor is queued, and at most one runs.
#[derive(Default)]
struct TurnState {
    queued: bool,
    active: bool,
}

impl TurnState {
    fn is_idle(&self) -> bool {
        !self.queued && !self.active
    }

    /// Returns `false` if another turn is active.
    fn begin(&mut self) -> bool {
        let was_active = std::mem::replace(&mut self.active, true);
        !was_active
    }
}

#[derive(Default)]
struct Life {
    has_state: bool,
    /// Whether a call has ended since the state was built.
    has_served: bool,
    /// Whether [`Start::Discard`] runs.
    is_discarding: bool,
}

pub struct MailboxCore<C> {
    phase: ActorPhase,
    /// Whether the constructor runs.
    creating: bool,
    /// Whether to run the constructor again after the present run.
    create_again: bool,
    life: Life,
    groups: SmallVec<ConcurrencyGroup<C>, 1>,
    /// The number of running calls that share the state.
    shared: u32,
    /// Whether a call, the constructor or the drop of the state runs alone.
    exclusive: bool,
    /// For each caller, its first call that waits for an argument, and all its later calls.
    stalled: BTreeMap<TaskId, VecDeque<Stalled<C>>>,
    /// The number of waiting calls, including the stalled ones.
    pending: u32,
    /// How many of them are cancelled.
    cancelled: u32,
    /// Calls of the current batch that have started, so they no longer count as waiting.
    begun: u32,
    limit: u32,
    overflow: Overflow,
    sequence: u64,
    turn: TurnState,
    holders: Holders,
}

/// Clamps a limit to `1..=u32::MAX`. No process has the memory for more calls.
fn as_limit(calls: usize) -> u32 {
    u32::try_from(calls).unwrap_or(u32::MAX).max(1)
}

impl<C> MailboxCore<C> {
    /// Creates a mailbox with one holder. `group_limits` has the limits of concurrency, starting with the default group; `limit` is
    /// the maximum number of waiting calls.
    #[must_use]
    pub fn new(group_limits: &[usize], limit: usize, overflow: OverflowPolicy) -> Self {
        let groups = group_limits
            .iter()
            .map(|limit| ConcurrencyGroup {
                limit: as_limit(*limit),
                running: 0,
                runs_serial: false,
                // Many actors never have more than one waiting call.
                queue: VecDeque::with_capacity(1),
            })
            .collect();
        Self {
            phase: ActorPhase::Pending,
            creating: false,
            create_again: false,
            life: Life::default(),
            groups,
            shared: 0,
            exclusive: false,
            stalled: BTreeMap::new(),
            pending: 0,
            cancelled: 0,
            begun: 0,
            limit: as_limit(limit),
            overflow: overflow.into(),
            sequence: 0,
            turn: TurnState::default(),
            holders: Holders { count: 1, ..Holders::default() },
        }
    }

    #[must_use]
    pub fn phase(&self) -> ActorPhase {
        self.phase
    }

    /// The number that the next accepted call gets.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.sequence + 1
    }

    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending as usize
    }

    /// Whether the maximum number of waiting calls is reached.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.pending - self.cancelled >= self.limit
    }

    /// Whether a full mailbox with the policy `Block` still accepts a call of `caller`. The call is accepted if it can run and all waiting
    /// calls lack arguments, since `caller` may be the one that computes those arguments.
    #[must_use]
    pub fn may_exceed_limit(&self, caller: TaskId, ready: bool) -> bool {
        let can_run = ready && !self.stalled.contains_key(&caller);
        if self.overflow != Overflow::Block || !can_run || !self.is_full() {
            return false;
        }
        let stalled_calls: usize = self.stalled.values().map(VecDeque::len).sum();
        stalled_calls == self.pending()
    }

    #[must_use]
    pub fn running(&self) -> usize {
        let exclusive_calls = if self.exclusive { 1 } else { 0 };
        self.shared as usize + exclusive_calls
    }

    /// Whether a call waits until all running ones have ended.
    #[must_use]
    pub fn awaits_all_calls(&self) -> bool {
        self.groups.iter().any(|group| {
            let Some(call) = group.queue.front() else { return false };
            let is_behind_only_call = group.limit == 1 && group.running == 1 && self.shared == 1;
            self.exclusive || call.access.is_exclusive() || is_behind_only_call
        })
    }

    /// An exclusive call that waits only for shared ones.
    pub(super) fn blocked_exclusive(&self) -> Option<&C> {
        if self.shared == 0 {
            return None;
        }
        let mut fronts = self.groups.iter().filter_map(|group| group.queue.front());
        fronts.find(|call| call.access.is_exclusive()).map(|queued| &queued.call)
    }

    // --- calls -----------------------------------------------------------------------------------------------------

    /// Whether the mailbox accepts any new call without displacing a waiting one.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.refuses_calls() && !self.is_full()
    }

    /// Adds a ready call to an [open](MailboxCore::is_open) mailbox. Returns whether to queue a turn.
    #[inline(always)]
    pub fn post(&mut self, call: C, caller: impl FnOnce(&C) -> TaskId, group: usize, access: Access) -> bool {
        let sequence = self.next_sequence();
        if !self.stalled.is_empty() {
            let caller = caller(&call);
            return self.accept(Queued::at(call, Place { access, sequence, is_essential: false }), caller, group, true);
        }
        self.sequence = sequence;
        self.pending += 1;
        let groups: &mut [ConcurrencyGroup<C>] = &mut self.groups;
        groups[group].queue.push_back(Queued::at(call, Place { access, sequence, is_essential: false }));
        // With a waiting call, `is_free` implies `can_start`, and is cheaper.
        let wakes = self.turn.is_idle() && (self.is_free() || self.can_start());
        self.turn.queued |= wakes;
        wakes
    }

    /// Offers a call. If its arguments are not `ready`, it keeps its place among the caller's calls.
    pub fn offer(&mut self, call: C, caller: TaskId, group: usize, access: Access, ready: bool) -> Offer<C> {
        if self.refuses_calls() {
            return Offer::Dead(call);
        }
        let mut displaced = None;
        if self.is_full() && !self.may_exceed_limit(caller, ready) {
            displaced = match self.overflow {
                Overflow::DropOldest => self.take_oldest(),
                Overflow::Fail | Overflow::Block => None,
            };
            if displaced.is_none() {
                return Offer::Full(call);
            }
        }
        let queued = Queued::at(call, Place { access, sequence: self.next_sequence(), is_essential: false });
        let wake = self.accept(queued, caller, group, ready);
        match displaced {
            Some(oldest) => Offer::Displaced { wake, oldest },
            None => Offer::Accepted { wake },
        }
    }

    /// As [`MailboxCore::offer`], even if the mailbox is full. No newer call takes the place of this one.
    pub fn offer_essential(&mut self, call: C, caller: TaskId, group: usize, access: Access, ready: bool) -> Offer<C> {
        if self.refuses_calls() {
            return Offer::Dead(call);
        }
        let queued = Queued::at(call, Place { access, sequence: self.next_sequence(), is_essential: true });
        let wake = self.accept(queued, caller, group, ready);
        Offer::Accepted { wake }
    }

    /// As [`MailboxCore::offer_essential`], even if the mailbox is [closed](MailboxCore::close).
    pub fn offer_late(&mut self, call: C, caller: TaskId, group: usize, access: Access, ready: bool) -> Offer<C> {
        if self.phase == ActorPhase::Dead || self.holders.ending {
            return Offer::Dead(call);
        }
        let queued = Queued::at(call, Place { access, sequence: self.next_sequence(), is_essential: true });
        let wake = self.accept(queued, caller, group, ready);
        Offer::Accepted { wake }
    }

    /// Returns whether to queue a turn.
    #[inline(never)]
    fn accept(&mut self, queued: Queued<C>, caller: TaskId, group: usize, ready: bool) -> bool {
        let group = group.min(self.groups.len() - 1);
        self.sequence = queued.sequence;
        self.pending += 1;
        if !ready || self.stalled.contains_key(&caller) {
            self.stalled.entry(caller).or_default().push_back(Stalled { queued, group, ready });
        } else {
            self.groups[group].queue.push_back(queued);
        }
        self.wants_turn()
    }

    /// A call was cancelled. If the call still waits, it frees its place, and its access becomes shared, so that it delays no other call.
    /// [`MailboxCore::remove_cancelled`] is called next.
    pub fn on_cancelled(&mut self, sequence: u64, caller: TaskId, group: usize) {
        let queue = &mut self.groups[group].queue;
        let queued = if let Ok(at) = queue.binary_search_by_key(&sequence, |call| call.sequence) {
            &mut queue[at]
        } else if let Some(calls) = self.stalled.get_mut(&caller)
            && let Ok(at) = calls.binary_search_by_key(&sequence, |call| call.queued.sequence)
        {
            &mut calls[at].queued
        } else {
            return;
        };
        queued.access = Access::Shared;
        if !queued.is_cancelled {
            queued.is_cancelled = true;
            self.cancelled += 1;
        }
    }

    /// Removes and returns the cancelled calls at the front of each group, or all of them once they outnumber the other calls. So each
    /// cancel costs constant time on average.
    pub fn remove_cancelled(&mut self) -> Vec<C> {
        if self.cancelled > self.pending / 2 {
            return self.remove_queued(|queued| queued.is_cancelled);
        }
        let mut removed = Vec::new();
        for group in &mut self.groups {
            while let Some(queued) = group.queue.pop_front_if(|queued| queued.is_cancelled) {
                removed.push(queued.call);
            }
        }
        self.pending -= removed.len() as u32;
        self.cancelled -= removed.len() as u32;
        removed
    }

    /// Removes and returns the waiting calls that `is_over` selects.
    pub fn remove_ended(&mut self, is_over: impl Fn(&C) -> bool) -> Vec<C> {
        self.remove_queued(|queued| is_over(&queued.call))
    }

    fn remove_queued(&mut self, is_removed: impl Fn(&Queued<C>) -> bool) -> Vec<C> {
        let mut removed = Vec::new();
        for group in &mut self.groups {
            for queued in std::mem::take(&mut group.queue) {
                if is_removed(&queued) {
                    removed.push(queued);
                } else {
                    group.queue.push_back(queued);
                }
            }
        }
        // A list that becomes empty here is removed by `on_ready`, which is called later for a cancelled call that lacks arguments.
        for calls in self.stalled.values_mut() {
            for stalled in std::mem::take(calls) {
                if is_removed(&stalled.queued) {
                    removed.push(stalled.queued);
                } else {
                    calls.push_back(stalled);
                }
            }
        }
        self.pending -= removed.len() as u32;
        self.cancelled -= removed.iter().filter(|queued| queued.is_cancelled).count() as u32;
        removed.into_iter().map(|queued| queued.call).collect()
    }

    /// Removes the oldest call with ready arguments, or else the oldest stalled call. Essential and cancelled calls stay.
    fn take_oldest(&mut self) -> Option<C> {
        let queued = self.take_oldest_ready().or_else(|| self.take_oldest_stalled())?;
        self.pending -= 1;
        Some(queued.call)
    }

    fn take_oldest_ready(&mut self) -> Option<Queued<C>> {
        let oldest_of_groups = self.groups.iter_mut().filter_map(|group| {
            let at = group.queue.iter().position(Queued::may_be_displaced)?;
            Some((&mut group.queue, at))
        });
        let (queue, at) = oldest_of_groups.min_by_key(|(queue, at)| queue[*at].sequence)?;
        queue.remove(at)
    }

    fn take_oldest_stalled(&mut self) -> Option<Queued<C>> {
        let oldest_of_callers = self.stalled.iter_mut().filter_map(|(caller, calls)| {
            let at = calls.iter().position(|stalled| stalled.queued.may_be_displaced())?;
            Some((*caller, calls, at))
        });
        let (caller, calls, at) = oldest_of_callers.min_by_key(|(_, calls, at)| calls[*at].queued.sequence)?;
        let stalled = calls.remove(at)?;
        self.release(caller);
        Some(stalled.queued)
    }

    /// The arguments of the waiting call with this number are ready. Returns whether to queue a turn.
    pub fn on_ready(&mut self, sequence: u64, caller: TaskId) -> bool {
        let Some(calls) = self.stalled.get_mut(&caller) else { return false };
        if let Ok(at) = calls.binary_search_by_key(&sequence, |call| call.queued.sequence) {
            calls[at].ready = true;
        }
        self.release(caller);
        self.wants_turn()
    }

    /// Queues the calls of `caller`, up to the first one that waits for an argument.
    fn release(&mut self, caller: TaskId) {
        let Some(calls) = self.stalled.get_mut(&caller) else { return };
        while let Some(next) = calls.pop_front_if(|call| call.ready) {
            self.groups[next.group].insert(next.queued);
        }
        if calls.is_empty() {
            self.stalled.remove(&caller);
        }
    }

    /// Returns a call that has not started, or will be retried, to its place in the order.
    ///
    /// # Errors
    /// The call, if the actor is dead. The caller must answer it.
    pub fn put_back(&mut self, call: C, group: usize, place: Place) -> Result<(), C> {
        if self.phase == ActorPhase::Dead {
            return Err(call);
        }
        self.pending += 1;
        self.groups[group].insert(Queued::at(call, place));
        Ok(())
    }

    /// As [`MailboxCore::start_next`], if that would start a call with [`Access::Exclusive`] in the only group.
    #[inline(always)]
    pub fn start_exclusive(&mut self) -> Option<C> {
        if self.pending == 0 || !self.is_free() {
            return None;
        }
        let [group] = &mut *self.groups else { return None };
        let next = group.queue.front()?;
        if !matches!(next.access, Access::Exclusive | Access::Reader) {
            return None;
        }
        group.running += 1;
        self.pending -= 1;
        self.exclusive = true;
        group.queue.pop_front().map(|queued| queued.call)
    }

    /// Whether the actor is alive and runs nothing, so that a call with any access could start now.
    #[inline(always)]
    fn is_free(&self) -> bool {
        self.phase == ActorPhase::Alive && !self.exclusive && self.shared == 0 && !self.holders.killed
    }

    /// Returns the next step, which counts as running from now on.
    #[inline(always)]
    pub fn start_next(&mut self) -> Option<Start<C>> {
        match self.phase {
            ActorPhase::Alive if self.pending == 0 => None,
            ActorPhase::Alive => self.next_call(),
            ActorPhase::Pending => None,
            _ if !self.can_change_state() => None,
            ActorPhase::Creating => {
                self.creating = true;
                self.exclusive = true;
                Some(Start::Create)
            }
            ActorPhase::Crashed | ActorPhase::Dead => {
                self.life.is_discarding = true;
                self.exclusive = true;
                Some(Start::Discard)
            }
        }
    }

    #[inline(never)]
    fn startable(&self) -> Option<usize> {
        if self.exclusive || self.holders.killed {
            return None;
        }
        // The oldest call is next, so that no call waits for ever. An exclusive call waits until the running shared calls have ended.
        let (group, next) = match &self.groups[..] {
            [only] => {
                let next = only.startable_call()?;
                (0, next)
            }
            groups => {
                let fronts = groups.iter().enumerate().filter_map(|(at, group)| {
                    let call = group.startable_call()?;
                    Some((at, call))
                });
                fronts.min_by_key(|(_, call)| call.sequence)?
            }
        };
        if self.shared > 0 && next.access.is_exclusive() {
            return None;
        }
        Some(group)
    }

    #[inline(never)]
    fn next_call(&mut self) -> Option<Start<C>> {
        let index = self.startable()?;
        let Queued { call, access, is_cancelled, .. } = self.groups[index].queue.pop_front()?;
        self.pending -= 1;
        self.cancelled -= u32::from(is_cancelled);
        let access = self.count_running(index, access);
        Some(Start::Call(call, access, index))
    }

    /// Starts a turn with a new call if the actor is idle. Returns the number and the access of the call.
    pub fn start_inline(&mut self, group: usize, access: Access) -> Option<(u64, Access)> {
        let is_idle = self.pending == 0 && self.running() == 0 && self.phase == ActorPhase::Alive;
        if !is_idle || self.holders.stopped || self.holders.killed {
            return None;
        }
        let has_turn = self.turn.begin();
        if !has_turn {
            return None;
        }
        self.sequence += 1;
        let access = self.count_running(group, access);
        Some((self.sequence, access))
    }

    #[inline(always)]
    fn count_running(&mut self, group: usize, access: Access) -> Access {
        let group = &mut self.groups[group];
        group.running += 1;
        if access == Access::Serial {
            group.runs_serial = true;
        }
        let access = if access == Access::Reader && self.shared == 0 { Access::Exclusive } else { access };
        match access {
            Access::Exclusive | Access::ExclusiveAsync => self.exclusive = true,
            Access::Reader | Access::Serial | Access::Shared => self.shared += 1,
        }
        access
    }

    /// Moves up to `most` synchronous calls into `into`: those that would follow the exclusive call of `group` that has just started.
    ///
    /// A turn then need not lock the mailbox for each call. The calls count as waiting until [`MailboxCore::on_begun`] is called. Calls
    /// that do not run must be returned with [`MailboxCore::give_back`].
    pub fn start_more(&mut self, group: usize, most: usize, into: &mut VecDeque<C>) {
        self.begun = 0;
        let others_wait = self.groups.iter().enumerate().any(|(at, other)| at != group && !other.queue.is_empty());
        // With `DropOldest`, all calls stay in the queue, since a call in a batch could not be displaced.
        let keeps_all = self.overflow == Overflow::DropOldest;
        if others_wait || keeps_all || !self.exclusive || self.holders.killed || self.phase != ActorPhase::Alive {
            return;
        }
        let queue = &mut self.groups[group].queue;
        let may_join_batch = |call: &mut Queued<C>| matches!(call.access, Access::Exclusive | Access::Reader);
        while into.len() < most
            && let Some(queued) = queue.pop_front_if(may_join_batch)
        {
            into.push_back(queued.call);
        }
    }

    /// Reports that `begun` calls from [`MailboxCore::start_more`] have started.
    pub fn on_begun(&mut self, begun: usize) {
        let begun = begun as u32;
        if self.phase == ActorPhase::Dead || begun <= self.begun {
            return;
        }
        self.pending -= begun - self.begun;
        self.begun = begun;
        // A call of a batch starts only after the previous call has ended, so this life has served a call.
        self.life.has_served = true;
    }

    /// Returns calls from [`MailboxCore::start_more`] that have not run. If the actor is dead, they remain with the caller, which
    /// must answer them.
    pub fn give_back(&mut self, group: usize, calls: &mut VecDeque<C>, place_of: impl Fn(&C) -> Place) {
        if self.phase == ActorPhase::Dead {
            return;
        }
        while let Some(call) = calls.pop_back() {
            let place = place_of(&call);
            self.groups[group].insert(Queued::at(call, place));
        }
    }

    /// A call has ended.
    #[inline(always)]
    pub fn done(&mut self, access: Access, group: usize) {
        let group = &mut self.groups[group];
        group.running -= 1;
        if access == Access::Serial {
            group.runs_serial = false;
        }
        if self.phase == ActorPhase::Alive {
            self.life.has_served = true;
        }
        match access {
            Access::Exclusive | Access::ExclusiveAsync => self.exclusive = false,
            Access::Reader | Access::Serial | Access::Shared => self.shared -= 1,
        }
    }

    // --- lives -----------------------------------------------------------------------------------------------------

    /// Arguments and resources of the constructor are available. Returns whether to queue a turn.
    pub fn allow_creation(&mut self) -> bool {
        self.phase.apply(LifeEvent::Placed);
        self.wants_turn()
    }

    /// Requests a new state, which is built once no call runs on the present state. Returns whether to queue a turn.
    pub fn restart(&mut self) -> bool {
        // A state that was never built is built when the constructor's arguments are ready.
        if self.phase.apply(LifeEvent::Restart) {
            self.create_again = self.creating;
        }
        self.wants_turn()
    }

    /// Whether the life of the running constructor is still the current one.
    #[must_use]
    pub fn awaits_constructor(&self) -> bool {
        self.phase == ActorPhase::Creating && !self.create_again
    }

    /// The constructor has ended. Returns `false` if the life that it was to start is already over.
    pub fn created(&mut self, alive: bool) -> bool {
        self.exclusive = false;
        self.creating = false;
        self.life = Life { has_state: alive, ..Life::default() };
        let event = if alive { LifeEvent::Built } else { LifeEvent::Stop };
        let is_current_life = self.awaits_constructor() && self.phase.apply(event);
        self.create_again = false;
        is_current_life
    }

    /// The drop from [`Start::Discard`] has ended.
    pub fn discarded(&mut self) {
        self.exclusive = false;
        self.life.has_state = false;
        self.life.is_discarding = false;
    }

    /// Whether the actor is dead, and neither its state nor a running call is left.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.phase == ActorPhase::Dead && !self.life.has_state && self.running() == 0
    }

    /// Whether a call or the constructor runs.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.running() > 0 && !self.life.is_discarding
    }

    /// Whether a call has ended since the state was built.
    #[must_use]
    pub fn has_served(&self) -> bool {
        self.life.has_served
    }

    /// The current life has done work outside of calls.
    pub fn on_served(&mut self) {
        self.life.has_served = true;
    }

    /// Ends the current life by a crash. Returns `false` if the life was over already; the crash is then not reported.
    pub fn crashed(&mut self) -> bool {
        self.phase.apply(LifeEvent::Crash)
    }

    /// Ends the current or starting life at the supervisor's request. Returns `false` if a crash has already ended that life; the crash is
    /// reported separately.
    pub fn stop(&mut self) -> bool {
        let is_stopped = self.phase.apply(LifeEvent::Stop);
        is_stopped || self.phase != ActorPhase::Crashed
    }

    /// Ends the actor. Returns all waiting calls in their order.
    pub fn die(&mut self) -> Vec<C> {
        self.phase.apply(LifeEvent::End);
        self.pending = 0;
        self.cancelled = 0;
        let mut calls: Vec<Queued<C>> = Vec::new();
        for group in &mut self.groups {
            calls.extend(group.queue.drain(..));
        }
        for (_, stalled) in std::mem::take(&mut self.stalled) {
            calls.extend(stalled.into_iter().map(|stalled| stalled.queued));
        }
        calls.order_by_key(|queued| queued.sequence);
        calls.into_iter().map(|queued| queued.call).collect()
    }

    // --- turns -----------------------------------------------------------------------------------------------------

    /// Whether to queue a turn: something can start, and no turn is queued or active. The turn then counts as queued.
    #[inline(always)]
    pub fn wants_turn(&mut self) -> bool {
        let wants = self.turn.is_idle() && self.can_start();
        self.turn.queued |= wants;
        wants
    }

    /// What a waiting call waits for, if its arguments are ready.
    #[must_use]
    pub fn blocked_by(&self, group: usize, access: Access, sequence: u64) -> BlockedBy {
        if self.exclusive {
            return BlockedBy::EachCall;
        }
        let its_group = &self.groups[group];
        let Ok(at) = its_group.queue.binary_search_by_key(&sequence, |queued| queued.sequence) else {
            // It has started.
            return BlockedBy::Nothing;
        };
        let mut groups_with_room = self.groups.iter().filter(|group| group.running < group.limit);
        let is_behind_exclusive = its_group.starts_with_exclusive_before(sequence)
            || its_group.delays_behind_serial(at, Access::is_exclusive)
            || groups_with_room.any(|group| group.starts_with_exclusive_before(sequence));
        if self.shared > 0 && (access.is_exclusive() || is_behind_exclusive) {
            BlockedBy::EachCall
        } else if its_group.running >= its_group.limit {
            BlockedBy::AnyOfGroup
        } else if its_group.delays_behind_serial(at, |access| access == Access::Serial) {
            BlockedBy::Serial
        } else {
            BlockedBy::Turn
        }
    }

    #[inline(always)]
    fn can_start(&self) -> bool {
        match self.phase {
            ActorPhase::Alive => self.pending > 0 && self.startable().is_some(),
            _ => self.can_change_state(),
        }
    }

    /// Whether the state can be built or dropped now.
    #[cold]
    fn can_change_state(&self) -> bool {
        match self.phase {
            ActorPhase::Pending | ActorPhase::Alive => false,
            // No constructor starts once the end is decided, since it would run while the supervisor removes the actor.
            ActorPhase::Creating => self.running() == 0 && !self.ends_in_order(),
            ActorPhase::Crashed | ActorPhase::Dead => self.life.has_state && self.running() == 0,
        }
    }

    /// All calls in the mailbox, in no particular order.
    pub fn calls(&self) -> impl Iterator<Item = &C> {
        let stalled = self.stalled.values().flatten().map(|stalled| &stalled.queued);
        self.groups.iter().flat_map(|group| &group.queue).chain(stalled).map(|queued| &queued.call)
    }

    /// Starts a queued turn. Returns `false` if another one is active.
    pub fn begin_turn(&mut self) -> bool {
        self.turn.queued = false;
        self.begin_help()
    }

    /// Starts a turn of a waiting caller. Returns `false` if another one is active.
    pub fn begin_help(&mut self) -> bool {
        self.turn.begin()
    }

    /// A waiting caller has removed the queued turn, and runs that turn on its own thread.
    pub fn forget_queued_turn(&mut self) {
        self.turn.queued = false;
    }

    /// Ends the turn. Returns whether to queue another one.
    #[inline(always)]
    pub fn end_turn(&mut self) -> bool {
        self.turn.active = false;
        self.wants_turn()
    }
}

#[cfg(test)]
mod tests;
