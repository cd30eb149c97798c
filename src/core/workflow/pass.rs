//! `Pass`: one call of a workflow's function over its journal. It decides which steps begin, run and end.
//!
//! The life of a pass:
//!
//! 1. The function reaches steps, and each gets a *slot* while the function waits for it.
//! 2. When the function rests, the pass *releases* one outcome: the earliest in the journal. So a [replay](super::replay) sees the
//!    outcomes in their original order.
//! 3. When no outcome is left, the pass *settles*: it begins the new steps, ends one wait, or starts attempts.
//! 4. When only waits are left, the pass ends, and the function is dropped. A reminder or a message starts the next pass.
//!
//! Invariants:
//! - The pass applies its entries to a copy of the run at once. The entries are stored later, in their order.
//! - An attempt starts only when its `Began` entry is stored. So no effect depends on an outcome that a crash can take back.

mod obstacles;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    task::Waker,
};

use actinic_actors::entities::core::{
    ledger::UnixMs,
    run::{
        has_effects, kind_and_name, Entry, LastingAnswer, Position, RunKey, RunState, StepOutcome, StepState, Watcher,
    },
};
use actinic_actors::report::warn_once_for;
use bytes::Bytes;
use futures::channel::oneshot;

use super::{rehearsal::Rehearsal, replay::Replay, unordered::SeenValues};
use crate::entity::Effects;

/// The maximum number of steps in a run. It is limited, since each pass replays all steps.
pub(super) const STEPS_MAX: usize = 100_000;

/// What a step waits for.
pub(super) enum Want {
    Attempt,
    Time,
    /// Holds a check for the signal's value. If the value does not fit, the check returns the name of the wanted type.
    Signal(fn(&[u8]) -> Result<(), &'static str>),
    /// The end of another run. With an input, the step also starts that run, and forwards a cancel to it.
    Run(RunKey, Option<Bytes>),
}

#[derive(PartialEq, Eq)]
pub(super) enum Stage {
    Waits,
    /// Its attempt starts once this number of writes is stored.
    Starts(u64),
    Runs,
    /// Its attempt has failed. The next attempt needs a new pass, since only the function can create an attempt.
    Spent,
    /// Its next attempt runs in a [side pass](super::side_passes).
    Delegated,
    Released(StepOutcome),
}

pub(super) struct Slot {
    pub(super) step: String,
    /// The length of the step's key without its trailing number.
    pub(super) stem_len: usize,
    pub(super) position: Position,
    /// Whether the function has reached it because of a failed step.
    pub(super) follows_failure: bool,
    pub(super) want: Want,
    /// The time at which its wait ends. If the step is stored, the stored time applies instead.
    pub(super) until_ms: UnixMs,
    pub(super) is_shielded: bool,
    pub(super) stage: Stage,
    pub(super) waker: Waker,
    /// The stored answers to the keyed calls of its running attempt.
    pub(super) answers: BTreeSet<LastingAnswer>,
    /// The progress that its running attempt has asked to store.
    pub(super) progress: Vec<(Bytes, OnStored)>,
    /// The key that the program has chosen for the child of the step.
    pub(super) fairness_key: Option<Arc<str>>,
}

/// Learns that a write is stored, or why it cannot be.
pub(super) type OnStored = oneshot::Sender<Result<(), String>>;

/// What a write sends.
pub(super) enum Order {
    None,
    Messages(Effects),
    /// The last field is the fairness key of a child.
    Watch(RunKey, Option<Bytes>, Watcher, Option<Arc<str>>),
    Cancel(RunKey),
    Warn(String),
    /// The time of the next pass.
    Wake(UnixMs),
}

/// The writes of a pass. The `Entry` and the `Order` of each write are stored together.
#[derive(Default)]
pub(super) struct Writes {
    /// The writes that no flush has taken yet. Each has an entry, an order, and the size of their values.
    pub(super) waiting: VecDeque<(Option<Entry>, Order, usize)>,
    pub(super) count: u64,
    pub(super) stored: u64,
    /// Each waits until this number of writes is stored.
    pub(super) waiters: Vec<(u64, OnStored)>,
}

impl Writes {
    /// Removes the writes that are stored next, in one write of the storage.
    pub(super) fn take_batch(&mut self) -> Vec<(Option<Entry>, Order)> {
        /// It is small enough to fit beside the largest value that a storage allows.
        const BATCH_BYTES_MAX: usize = 32 << 10;
        /// The usual size of a write without its values.
        const WRITE_BYTES: usize = 128;
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES_MAX
            && let Some((entry, order, size)) = self.waiting.pop_front()
        {
            bytes += WRITE_BYTES + size;
            batch.push((entry, order));
        }
        batch
    }

    /// The number of writes that have left in batches.
    pub(super) fn taken(&self) -> u64 {
        self.count - self.waiting.len() as u64
    }

    pub(super) fn on_stored(&mut self, stored: u64) {
        self.stored = stored;
        for (_, waiter) in self.waiters.extract_if(.., |(count, _)| *count <= stored) {
            let _ = waiter.send(Ok(()));
        }
    }
}

pub(super) enum Settled {
    Progress,
    /// Attempts or other futures run. A wait ends at this time.
    Busy(UnixMs),
    /// The pass has ended, and the next one is due at this time.
    Rests(UnixMs),
    /// A new step comes before stored ones, so it needs [rehearsals](super::rehearsal).
    Doubt,
    /// The run must stop for this reason.
    Halted(String),
}

/// A signal that a step can take.
struct AwaitedSignal {
    /// The index of the signal among the signals of the run.
    index: usize,
    name: String,
    /// The number of the step's slot.
    number: usize,
}

pub(super) struct Pass {
    pub(super) key: RunKey,
    pub(super) run: RunState,
    pub(super) slots: BTreeMap<usize, Slot>,
    /// The slots with an unreleased outcome, ordered by the outcome's place in the journal.
    ended: BTreeSet<(u64, usize)>,
    pub(super) replay: Replay,
    pub(super) values: SeenValues,
    /// Why a stored value does not fit its step.
    pub(super) misfit: Option<String>,
    /// The input with which the function starts over.
    pub(super) next_input: Option<Bytes>,
    /// Whether a step has given the function an error that is not for web clients.
    pub(super) has_opaque_error: bool,
    /// The version of the workflow in this build.
    pub(super) declared_version: u32,
    /// The attempts that wait for a cancel. `Some` once any attempt has waited.
    pub(super) cancel_watchers: Option<Vec<Waker>>,
    pub(super) writes: Writes,
    pub(super) epoch: u64,
    /// Whether the pass starts no further attempt.
    pub(super) is_yielding: bool,
    /// Whether the pass acts on no further entry from outside.
    pub(super) is_closed: bool,
    /// Whether the run was deleted. The running attempts still send their messages.
    pub(super) is_orphan: bool,
    /// The delegated slots that no side pass has taken yet.
    pub(super) delegated: Vec<usize>,
    /// Whether the function gets no further outcome, as in a side pass that has started its attempts, and in an epilogue.
    pub(super) is_frozen: bool,
    pub(super) waker: Waker,
    pub(super) rehearsal: Option<Rehearsal>,
}

impl Slot {
    pub(super) fn advance(&mut self, stage: Stage) {
        self.stage = stage;
        self.waker.wake_by_ref();
    }

    pub(super) fn has_attempt(&self) -> bool {
        matches!(self.stage, Stage::Runs | Stage::Delegated)
    }
}

impl Pass {
    pub(super) fn new(key: RunKey, run: RunState) -> Self {
        Self {
            replay: Replay::new(&run),
            key,
            run,
            slots: BTreeMap::new(),
            ended: BTreeSet::new(),
            values: SeenValues::default(),
            misfit: None,
            next_input: None,
            has_opaque_error: false,
            declared_version: 0,
            cancel_watchers: None,
            writes: Writes::default(),
            epoch: 0,
            is_yielding: false,
            is_closed: false,
            is_orphan: false,
            delegated: Vec::new(),
            is_frozen: false,
            waker: Waker::noop().clone(),
            rehearsal: None,
        }
    }

    /// Applies `entry` to the run, and queues it with `order` as one write. `bytes` is the size of the values in both.
    pub(super) fn write(&mut self, entry: Option<Entry>, order: Order, bytes: usize) {
        if let Some(entry) = &entry {
            self.run.apply(entry.clone());
        }
        self.writes.waiting.push_back((entry, order, bytes));
        self.writes.count += 1;
    }

    pub(super) fn record(&mut self, entry: Entry) {
        self.write(Some(entry), Order::None, 0);
    }

    /// Acts on an entry from outside.
    pub(super) fn on_input(&mut self, entry: Entry) {
        self.run.apply(entry);
        if self.run.is_cancelled {
            self.wake_cancel_watchers();
        }
        self.waker.wake_by_ref();
    }

    pub(super) fn wake_cancel_watchers(&mut self) {
        for attempt in self.cancel_watchers.iter_mut().flat_map(std::mem::take) {
            attempt.wake();
        }
    }

    /// Whether the run is cancelled. If it is not, a cancel wakes `waker`.
    pub(super) fn watch_cancel(&mut self, waker: &Waker) -> bool {
        // The list is created even after a cancel, since its presence shows that an attempt has awaited the cancel.
        let watchers = self.cancel_watchers.get_or_insert_default();
        if !self.run.is_cancelled && !watchers.iter().any(|watcher| watcher.will_wake(waker)) {
            watchers.push(waker.clone());
        }
        self.run.is_cancelled
    }

    /// Records the stored answers of an attempt that has produced no value, since a later attempt needs them.
    pub(super) fn keep_answers(&mut self, step: &str, answers: BTreeSet<LastingAnswer>) {
        if self.run.steps.get(step).is_some_and(|stored| !answers.is_subset(&stored.answers)) {
            self.record(Entry::Called { step: step.to_owned(), answers });
        }
    }

    pub(super) fn slot(&mut self, number: usize) -> &mut Slot {
        self.slots.get_mut(&number).expect("invariant: a slot exists while its step is awaited")
    }

    /// Plans the release of a slot, if its step has an outcome.
    pub(super) fn offer(&mut self, number: usize) {
        let step = &self.slots[&number].step;
        if let Some(stored) = self.run.steps.get(step)
            && let Some((place, ..)) = stored.end
        {
            self.ended.insert((place, number));
        }
    }

    /// Removes the slot of a step for which the function has stopped waiting. The child of such a step is cancelled.
    pub(super) fn leave(&mut self, number: usize) {
        let Some(Slot { step, stem_len, answers, want, .. }) = self.slots.remove(&number) else { return };
        self.replay.leave(number, &step[..stem_len]);
        let Some(stored) = self.run.steps.get(&step) else { return };
        if let Some((place, ..)) = stored.end {
            self.ended.remove(&(place, number));
        } else if stored.is_open() && !self.is_closed && !self.is_frozen && !std::thread::panicking() {
            self.keep_answers(&step, answers);
            let order = match want {
                Want::Run(child, Some(_)) => Order::Cancel(child),
                _ => Order::None,
            };
            self.write(Some(Entry::Left { step }), order, 0);
        }
    }

    /// Gives the function the earliest outcome for which it waits. Returns the time to which the function's clock advances.
    /// A time of zero leaves the clock as it is.
    pub(super) fn release(&mut self) -> Option<UnixMs> {
        if self.is_frozen {
            return None;
        }
        self.replay.on_rest();
        let &(place, number) = self.ended.iter().find(|&&(place, number)| self.replay.hold.lets_pass(place, number))?;
        self.ended.remove(&(place, number));
        let stored = &self.run.steps[&self.slots[&number].step];
        let (_, at_ms, outcome) = stored.end.clone()?;
        let is_in_hold = self.replay.hold.is_active();
        self.replay.on_release(number, place, &outcome);
        if stored.is_added {
            self.replay.forget_rehearsals();
        }
        // The code after an added step has run before, and must see the same time again. So the clock does not advance.
        let keeps_clock = is_in_hold || (stored.is_added && stored.position.is_some());
        self.slot(number).advance(Stage::Released(outcome));
        Some(if keeps_clock { 0 } else { at_ms })
    }

    pub(super) fn end(&mut self, number: usize, at_ms: UnixMs, outcome: StepOutcome, (order, bytes): (Order, usize)) {
        let step = self.slots[&number].step.clone();
        let value_bytes = if let StepOutcome::Value(value) = &outcome { value.len() } else { 0 };
        self.write(Some(Entry::Ended { step, at_ms, outcome }), order, bytes + value_bytes);
        self.offer(number);
    }

    pub(super) fn has_attempts(&self) -> bool {
        self.slots.values().any(Slot::has_attempt)
    }

    /// Begins the new steps, ends one wait, or starts attempts. Call it when the function rests and has all outcomes.
    pub(super) fn settle(&mut self, now: UnixMs) -> Settled {
        let mut open = Vec::new();
        for (&number, slot) in &self.slots {
            let is_waiting = !slot.has_attempt() && !self.has_outcome(slot);
            if is_waiting && !self.stays_dropped(number, slot) {
                open.push(number);
            }
        }
        if self.is_orphan {
            if self.has_attempts() {
                return Settled::Busy(UnixMs::MAX);
            }
            return Settled::Rests(UnixMs::MAX);
        }
        for &number in &open {
            if let Some(settled) = self.begin(number, now) {
                return settled;
            }
        }
        // One wait ends at a time, since the function may then stop waiting for the others.
        let has_taken_signal = self.take_signal(&open, now);
        if has_taken_signal {
            return Settled::Progress;
        }
        for number in self.in_order_of_ends(&open) {
            if let Some(reason) = self.obstacle_to_timeout(number, now) {
                return Settled::Halted(reason);
            }
            let has_ended = self.end_wait(number, now);
            if has_ended {
                return Settled::Progress;
            }
        }
        self.start_attempts(&open, now)
    }

    /// Sorts the timers by their times, since several can be due after a downtime. All other slots come first.
    fn in_order_of_ends(&self, open: &[usize]) -> Vec<usize> {
        let mut sorted = open.to_vec();
        sorted.sort_by_cached_key(|number| {
            let slot = &self.slots[number];
            matches!(slot.want, Want::Time | Want::Signal(_)).then(|| self.run.steps[&slot.step].until_ms)
        });
        sorted
    }

    fn has_outcome(&self, slot: &Slot) -> bool {
        self.run.steps.get(&slot.step).is_some_and(|step| step.end.is_some())
    }

    /// The loser of a race does not begin again while an inserted step delays the winner. Otherwise the race could end differently.
    fn stays_dropped(&self, number: usize, slot: &Slot) -> bool {
        self.replay.hold.delays(number) && self.run.steps.get(&slot.step).is_some_and(StepState::was_dropped)
    }

    pub(super) fn is_cancelled(&self, slot: &Slot) -> bool {
        // A cancel spares an inserted step: the run had passed that point, and the function must get there again to undo its work.
        let is_inserted_attempt = slot.position.holds_until.is_some() && matches!(slot.want, Want::Attempt);
        let is_spared = slot.is_shielded || is_inserted_attempt;
        self.run.is_cancelled && !is_spared
    }

    /// Whether the function has reached a new step with effects because another step has failed.
    pub(super) fn acts_on_failure(&self) -> bool {
        let is_new = |slot: &Slot| !self.run.steps.contains_key(&slot.step);
        self.slots.values().any(|slot| has_effects(&slot.step) && is_new(slot) && slot.follows_failure)
    }

    /// `gone` has the stored steps that the rehearsals have not found.
    pub(super) fn on_rehearsed(&mut self, gone: BTreeSet<String>) {
        let unstored = self.slots.iter().filter(|(_, slot)| !self.run.steps.contains_key(&slot.step));
        let new_slots: Vec<usize> = unstored.map(|(number, _)| *number).collect();
        let are_inserted = self.replay.on_rehearsed(gone, &self.run, &new_slots);
        if !are_inserted {
            for number in new_slots {
                self.slot(number).position.holds_until = None;
            }
        }
    }

    /// Begins the step of a slot, unless it is already under way. Returns `Some` if `settle` must stop here with that result.
    fn begin(&mut self, number: usize, now: UnixMs) -> Option<Settled> {
        let slot = &self.slots[&number];
        let stored = self.run.steps.get(&slot.step);
        if let Some(stored) = stored {
            let has_halted_in_other_epoch = stored.halted_in.is_some_and(|epoch| epoch != self.epoch);
            let must_begin_again = stored.is_left || has_halted_in_other_epoch;
            if !must_begin_again {
                return None;
            }
        }
        let step = slot.step.clone();
        if stored.is_none()
            && let Some(settled) = self.obstacle_to(&step)
        {
            return Some(settled);
        }
        let is_added = self.replay.missing(&self.run).next().is_some();
        let is_retried = stored.is_some_and(|step| step.is_retried);
        let is_cancelled = self.is_cancelled(slot);
        let (order, bytes) = match &slot.want {
            Want::Run(other, input) if !is_cancelled => {
                let watcher =
                    Watcher { run: self.key.clone(), seed: self.run.seed.clone(), step: step.clone(), is_retried };
                let fairness_key = slot.fairness_key.clone().or_else(|| self.run.fairness_key.clone());
                (
                    Order::Watch(other.clone(), input.clone(), watcher, fairness_key),
                    input.as_ref().map_or(0, Bytes::len),
                )
            }
            _ => (Order::None, 0),
        };
        let position = Some(slot.position);
        let follows_failure = is_added && slot.follows_failure;
        let began = Entry::Began { step, at_ms: now, until_ms: slot.until_ms, is_added, follows_failure, position };
        self.write(Some(began), order, bytes);
        if !is_cancelled {
            return None;
        }
        self.end(number, now, StepOutcome::Cancelled, (Order::None, 0));
        Some(Settled::Progress)
    }

    /// The earliest signal for which a step waits. Runs user code.
    fn awaited_signal(&self, open: &[usize]) -> Option<AwaitedSignal> {
        let mut waits = BTreeMap::new();
        // The slots are inserted in reverse, so that the first wait for a name overwrites the later waits.
        for &number in open.iter().rev() {
            let slot = &self.slots[&number];
            if let Want::Signal(fits) = slot.want {
                let (_, name) = kind_and_name(&slot.step);
                waits.insert(name, (number, fits));
            }
        }
        for (index, (name, value)) in self.run.signals.iter().enumerate() {
            let Some(&(number, fits)) = waits.get(name.as_str()) else { continue };
            match fits(value) {
                Ok(()) => return Some(AwaitedSignal { index, name: name.clone(), number }),
                Err(wanted) => self.warn_of_misfit(name, wanted),
            }
        }
        None
    }

    /// Takes the earliest signal for which a step waits. Runs user code.
    fn take_signal(&mut self, open: &[usize], at_ms: UnixMs) -> bool {
        let Some(AwaitedSignal { index, name, number }) = self.awaited_signal(open) else { return false };
        if self.run.signals[..index].iter().any(|(other, _)| *other == name) {
            self.record(Entry::Overtook(index));
        }
        let step = Some(self.slots[&number].step.clone());
        self.record(Entry::Took { name, step, at_ms });
        self.offer(number);
        true
    }

    /// A signal that does not fit is kept, since another build may have sent it, and may be deployed again to take it.
    fn warn_of_misfit(&self, name: &str, wanted: &str) {
        let (workflow, id) = &self.key;
        warn_once_for(&format!("{workflow} signal {name}"), || {
            format!("the run {id:?} of `{workflow}` leaves a signal `{name}`, since its value is not of the type {wanted}; the run still waits")
        });
    }

    /// Ends the wait of a slot if a notice, a cancel or its time ends it. Returns whether the wait has ended.
    fn end_wait(&mut self, number: usize, now: UnixMs) -> bool {
        let slot = &self.slots[&number];
        let step = &self.run.steps[&slot.step];
        let outcome = match &slot.want {
            _ if let Some(notice) = self.run.notices.get(&slot.step) => notice.clone(),
            Want::Run(child, Some(_)) if self.is_cancelled(slot) => {
                self.write(None, Order::Cancel(child.clone()), 0);
                // The shield keeps this pass from forwarding the cancel again. The step then waits for the end of the child.
                self.slot(number).is_shielded = true;
                return false;
            }
            // The attempt runs in an epilogue. Once its host is silent, the step is free for the next attempt.
            Want::Attempt if let Some(claim) = step.claim => {
                let has_expired = claim.until_ms <= now;
                if has_expired {
                    self.record(Entry::Claimed { step: slot.step.clone(), claim: None });
                }
                return has_expired;
            }
            // The step runs even after a cancel: its first attempt may have had an effect before a crash, which the function must undo.
            Want::Attempt if step.failures == 0 => return false,
            _ if self.is_cancelled(slot) => StepOutcome::Cancelled,
            Want::Time | Want::Signal(_) if step.until_ms <= now => StepOutcome::Empty,
            _ => return false,
        };
        self.end(number, now, outcome, (Order::None, 0));
        true
    }

    fn start_attempts(&mut self, open: &[usize], now: UnixMs) -> Settled {
        let mut next_wake = UnixMs::MAX;
        // Without an open step, the function waits for a running attempt, or for a future that is no step.
        let has_attempts = self.has_attempts();
        let mut is_busy = open.is_empty() || has_attempts;
        let mut has_delegated = false;
        let mut needs_new_pass = false;
        let mut halt_reason = None;
        for (&number, slot) in self.slots.iter_mut().filter(|(number, _)| open.binary_search(number).is_ok()) {
            let step = &self.run.steps[&slot.step];
            if step.halted_in.is_some() {
                let (_, name) = kind_and_name(&slot.step);
                halt_reason = step.error.as_ref().map(|error| format!("step `{name}`: {error}"));
            } else if matches!(slot.want, Want::Run(..)) {
                // Only a notice ends the wait for another run.
            } else if let Some(claim) = step.claim {
                next_wake = next_wake.min(claim.until_ms);
            } else if step.until_ms > now {
                next_wake = next_wake.min(step.until_ms);
            } else if slot.stage == Stage::Spent && has_attempts && !self.is_yielding {
                // The failure goes to the storage first, so that retries without a pause cannot outrun it.
                if self.writes.waiting.is_empty() {
                    slot.stage = Stage::Delegated;
                    self.delegated.push(number);
                    has_delegated = true;
                }
            } else if slot.stage == Stage::Spent || (self.is_yielding && slot.stage == Stage::Waits) {
                self.is_yielding = true;
                needs_new_pass = true;
            } else {
                is_busy = true;
                let needed_writes = match slot.stage {
                    Stage::Starts(writes) => writes,
                    _ => self.writes.count,
                };
                if needed_writes <= self.writes.stored {
                    slot.advance(Stage::Runs);
                } else {
                    slot.stage = Stage::Starts(needed_writes);
                }
            }
        }
        if halt_reason.is_none() && self.run.stuck.is_some() {
            self.record(Entry::Stuck(None));
        }
        if has_delegated {
            return Settled::Progress;
        }
        if is_busy {
            return Settled::Busy(next_wake);
        }
        if needs_new_pass {
            return Settled::Rests(now);
        }
        match halt_reason {
            Some(reason) => Settled::Halted(reason),
            None => Settled::Rests(next_wake),
        }
    }
}
