//! `LedgerCore`: the bookkeeping that makes messages take effect exactly once.
//!
//! The life of a message (the transactional outbox and the idempotent receiver; Helland, *Life beyond Distributed Transactions*, 2007):
//!
//! 1. The sender's ledger gives the message a number, and stores it in the outbox with the sender's new state.
//! 2. After that write the message is released. It carries a [`Floor`]: the numbers that the sender will not send to that partition again.
//! 3. The receiver's ledger stores a receipt with the receiver's new state. The ledger recognises a repetition by the receipt, or by a
//!    number that a floor has closed. It deletes the receipts of closed numbers.
//! 4. After that write the sender deletes the message.
//!
//! A caller in another process is a sender without an outbox. Its receipts contain the answers.
//!
//! Invariants:
//! - The caller writes the changes in the order in which it called the ledger's methods.
//! - Numbers grow from one epoch to the next.
//! - At least one stored receipt of each sender has a floor that covers all closed numbers of that sender.
//! - After a failure that is not caused by the message itself, later messages to the same entity wait for that message.
//!   The receiver refuses later messages that are already under way: see the module `order`.
//! - A tick of a reminder is a message to the ledger's own partition. The ledger withdraws a tick by storing its receipt.

mod erasure;
mod failures;
mod floor;
mod order;
pub mod reminders;
mod undo;

use actinic_actors_base::sorted::{OrderBy, SortedMap, SortedSet};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::{
    failures::FailureRecord,
    floor::Floor,
    order::{Addressee, Lane},
};
use self::{
    failures::Failures,
    order::Order,
    reminders::{Reminder, Reminders},
};
use super::{
    answers::AnswerDays,
    rows::{self, Change, FAILURES, FORMAT_MARK, OUTBOX, RECEIPT},
    PARTITIONS,
};

/// Milliseconds since 1970.
pub type UnixMs = u64;

/// The number of low bits that count the messages of an epoch. The higher bits of a message's number hold the epoch.
const NUMBER_BITS: u32 = 40;
/// The first and the longest wait before a message is sent again.
const RETRY_MS: (u64, u64) = (50, 60_000);
/// The number of attempts after which the pauses for an unavailable entity stop growing.
const ATTEMPTS_MAX: u32 = 20;
/// When a message is due that was set aside, and that an operator has resent. A drain waits for it.
const RESENT_DUE: UnixMs = 0;
/// The number of retries of a message to an unavailable entity that a drain waits for. Their pauses add up to 1.6 s.
const DRAIN_RETRIES_MAX: u32 = 5;
/// The time for which the receipts of a silent caller are kept. It exceeds the time in which a caller repeats a call.
const SESSION_MS: u64 = 600_000;
/// The maximum number of reminders that fire in one write.
const FIRED_MAX: usize = 512;
/// The length of the outbox at which reminders wait.
const BACKLOG_MAX: usize = 4_096;
/// The time until reminders are checked again while the outbox is at `BACKLOG_MAX`.
const BACKLOG_MS: u64 = 10;
/// A reminder that fires with a longer delay counts as late.
const LATE_MS: u64 = 1_000;
/// Missed ticks are reported only for reminders with at least this period. With a shorter period, any restart misses ticks.
const RARE_PERIOD_MS: u64 = 3_600_000;

/// The figures of a ledger for its metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The messages that are not set aside.
    pub waiting: usize,
    pub set_aside: usize,
    /// When the oldest waiting message was added or loaded.
    pub waiting_since: Option<UnixMs>,
    /// The due time of the earliest near reminder.
    pub first_reminder: Option<UnixMs>,
    /// The reminders that have fired late in this epoch.
    pub late_reminders: u64,
}

/// The identity of a message, by which its receiver recognises a repetition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// A partition, or the random id of a calling process.
    pub sender: u128,
    pub number: u64,
    pub floor: Floor,
    /// The numbers of the messages that must begin before this one.
    pub previous: Vec<u64>,
}

impl Receipt {
    /// The epoch in which the sender's outbox has stored the message.
    pub fn epoch(&self) -> u64 {
        self.number >> NUMBER_BITS
    }

    pub fn is_of_outbox(&self) -> bool {
        self.sender < PARTITIONS.into()
    }
}

/// The partition of an outbox message, and the epoch in which it was stored. `None` unless `key` names a row about such a message.
pub fn epoch_in(partition: u16, key: &[u8]) -> Option<(u16, u64)> {
    let receipt_key = key.strip_prefix(RECEIPT).or(key.strip_prefix(rows::TRIAL));
    let sender = if let Some(key) = receipt_key {
        let id = key.first_chunk()?;
        let sender = u16::try_from(u128::from_be_bytes(*id)).ok()?;
        if sender >= PARTITIONS {
            return None;
        }
        sender
    } else if key.starts_with(OUTBOX) || key.starts_with(FAILURES) {
        partition
    } else {
        return None;
    };
    let number = rows::number_of(key)?;
    Some((sender, number >> NUMBER_BITS))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    Never,
    /// A previous message has not begun, so this one must be sent again.
    Early,
    Running,
    /// It has taken effect. The answer is empty if it was not stored.
    Done(Bytes),
}

/// A stored message to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub receipt: Receipt,
    pub message: Bytes,
}

struct Recorded {
    answer: Bytes,
    /// The entity that has answered. `None` after a load, since the stored row does not name the entity.
    entity: Option<u128>,
}

#[derive(Default)]
struct Sender {
    floor: Floor,
    /// `None` while the message runs.
    receipts: SortedMap<u64, Option<Recorded>>,
    /// The messages of an outbox that have caused their own failure. Later ones overtake them.
    failed: SortedSet<u64>,
    /// The messages that the sender's outbox has dropped, since their entity was erased.
    dropped: SortedSet<u64>,
    seen_at: UnixMs,
}

impl Sender {
    fn has_begun(&self, number: u64) -> bool {
        self.receipts.contains_key(&number) || self.floor.is_closed(number) || self.failed.contains(&number)
    }

    fn has_running_message(&self) -> bool {
        self.receipts.values().any(Option::is_none)
    }
}

struct Message {
    partition: u16,
    receiver: Addressee,
    message: Bytes,
    /// The name of the reminder, if the message is a tick. Empty for other messages.
    reminder: Bytes,
    /// When it was added or loaded.
    since: UnixMs,
    attempts: u32,
    /// Whether it has failed, or waits behind one that has.
    is_delayed: bool,
    failures: Option<Box<Failures>>,
}

impl Message {
    fn is_set_aside(&self) -> bool {
        self.failures.as_ref().is_some_and(|failures| failures.is_set_aside)
    }
}

/// Why a message has no receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The entity, its host or the storage is not available. Any message to the entity would fail.
    Unavailable,
    /// A restart, a shutdown or a failed write has undone the attempt.
    Interrupted,
    /// The method has panicked, or the message does not fit it.
    OfMessage,
}

/// Reads the addressee of an encoded message.
pub type ReceiverOf = fn(&[u8]) -> Addressee;

/// The messages to an unavailable entity.
struct Hold {
    /// The message that is sent again.
    first: u64,
    /// The messages that wait for `first`.
    waiting: SortedSet<u64>,
}

#[derive(Default)]
struct Outbox {
    next: u64,
    /// Messages from this number on are not stored yet, or were not sent since the load.
    released: u64,
    messages: SortedMap<u64, Message>,
    by_partition: SortedSet<(u16, u64)>,
    /// The order of the messages. It leaves out ticks, and messages that later ones may overtake after their own failure.
    order: Order,
    /// The ticks that can be withdrawn, by their reminder.
    ticks: SortedSet<(Bytes, u64)>,
    /// The undelivered last tick of each repeating reminder, unless the reminder was set anew after that tick.
    last_ticks: SortedMap<Bytes, u64>,
    /// The messages that are not set aside, the oldest first.
    waiting: SortedSet<(UnixMs, u64)>,
    retries: SortedSet<(UnixMs, u64)>,
    /// When messages that were set aside reach their retention.
    expiries: SortedSet<(UnixMs, u64)>,
    /// Pending writes of failure records that got their `set_aside_ms` only when they were loaded.
    stamped: Vec<Change>,
    /// The number of delayed messages.
    delayed: usize,
    /// The held messages, by their entity.
    held: SortedMap<u128, Hold>,
    has_drain_begun: bool,
}

pub struct LedgerCore {
    partition: u16,
    receiver_of: ReceiverOf,
    senders: SortedMap<u128, Sender>,
    next_expiry: UnixMs,
    outbox: Outbox,
    pub reminders: Reminders,
    pub answers: AnswerDays,
    /// Returns how many milliseconds an encoded message is kept once it is set aside. `None` if there is no limit.
    pub retention_of: fn(&[u8]) -> Option<u64>,
    late_reminders: u64,
    /// The messages of the reminders that have missed ticks. They stay here until the shell takes them.
    pub missed_ticks: Vec<Bytes>,
}

impl LedgerCore {
    pub fn new(partition: u16, epoch: u64, now: UnixMs, receiver_of: ReceiverOf) -> Self {
        Self {
            partition,
            receiver_of,
            senders: SortedMap::new(),
            next_expiry: now + SESSION_MS,
            outbox: Outbox { next: epoch << NUMBER_BITS, ..Outbox::default() },
            reminders: Reminders::default(),
            answers: AnswerDays::default(),
            retention_of: |_| None,
            late_reminders: 0,
            missed_ticks: Vec::new(),
        }
    }

    /// Adds a stored row. `None` if it is damaged.
    pub fn load(&mut self, key: &[u8], value: &[u8], now: UnixMs) -> Option<()> {
        if let Some(key) = key.strip_prefix(RECEIPT) {
            let id = key.first_chunk()?;
            let number = rows::number_of(key)?;
            let (floor, answer) = Floor::from_bytes(value)?;
            let sender = self.senders.entry(u128::from_be_bytes(*id)).or_default();
            sender.floor.merge(&floor);
            sender.seen_at = now;
            sender.receipts.insert(number, Some(Recorded { answer: Bytes::copy_from_slice(answer), entity: None }));
        } else if let Some(key) = key.strip_prefix(OUTBOX) {
            let (reminder, number) = key.split_last_chunk()?;
            let (partition, message) = value.split_first_chunk()?;
            let reminder = Bytes::copy_from_slice(reminder);
            let message = Bytes::copy_from_slice(message);
            let message = self.message(u16::from_be_bytes(*partition), reminder, message, now);
            self.outbox.insert(u64::from_be_bytes(*number), message);
        } else if key.starts_with(FAILURES) {
            let number = rows::number_of(key)?;
            self.load_failures(number, value, now)?;
        } else if key != FORMAT_MARK {
            self.reminders.load(key, value, now)?;
        }
        Some(())
    }

    // --- receipts --------------------------------------------------------------------------------------------------

    /// A message is about to run. After [`Seen::Never`], [`LedgerCore::record`] or [`LedgerCore::forget`] follows.
    pub fn begin(&mut self, receipt: &Receipt, now: UnixMs) -> Seen {
        let sender = self.senders.entry(receipt.sender).or_default();
        sender.seen_at = now;
        match sender.receipts.get(&receipt.number) {
            Some(Some(recorded)) => Seen::Done(recorded.answer.clone()),
            Some(None) => Seen::Running,
            None if sender.floor.is_closed(receipt.number) => Seen::Done(Bytes::new()),
            None if !receipt.previous.iter().all(|previous| sender.has_begun(*previous)) => Seen::Early,
            None => {
                sender.receipts.insert(receipt.number, None);
                Seen::Never
            }
        }
    }

    /// A message has had no effect, so a repetition runs.
    pub fn forget(&mut self, receipt: &Receipt, failure: Failure) {
        let Some(sender) = self.senders.get_mut(&receipt.sender) else { return };
        sender.receipts.remove(&receipt.number);
        if failure == Failure::OfMessage && receipt.is_of_outbox() {
            sender.failed.insert(receipt.number);
        }
    }

    /// A message has taken effect. `entity` has given the answer.
    pub fn record(&mut self, receipt: &Receipt, answer: Bytes, entity: Option<u128>, changes: &mut Vec<Change>) {
        let sender = self.senders.entry(receipt.sender).or_default();
        let id = receipt.sender.to_be_bytes();
        sender.floor.merge(&receipt.floor);
        sender.failed.remove(&receipt.number);
        let below_limit: Vec<u64> = sender.receipts.range(..sender.floor.limit()).map(|(number, _)| *number).collect();
        // Consecutive receipts are deleted as one range.
        let mut closed: Option<std::ops::Range<u64>> = None;
        for number in below_limit {
            if sender.floor.is_closed(number) {
                sender.receipts.remove(&number);
                sender.dropped.remove(&number);
                let start = closed.map_or(number, |numbers| numbers.start);
                closed = Some(start..number + 1);
            } else if let Some(numbers) = closed.take() {
                changes.push(Change::Delete(rows::range(RECEIPT, &id, numbers)));
            }
        }
        if let Some(numbers) = closed {
            changes.push(Change::Delete(rows::range(RECEIPT, &id, numbers)));
        }
        let value = [&sender.floor.to_bytes()[..], &answer].concat();
        changes.push(Change::Put(rows::numbered(RECEIPT, &id, receipt.number), value));
        sender.receipts.insert(receipt.number, Some(Recorded { answer, entity }));
    }

    // --- outbox ----------------------------------------------------------------------------------------------------

    /// Adds a message for an entity of `partition`.
    pub fn post(&mut self, partition: u16, message: Bytes, now: UnixMs, changes: &mut Vec<Change>) {
        self.outbox.post(self.message(partition, Bytes::new(), message, now), changes);
    }

    fn message(&self, partition: u16, reminder: Bytes, message: Bytes, since: UnixMs) -> Message {
        Message {
            partition,
            receiver: (self.receiver_of)(&message),
            message,
            reminder,
            since,
            attempts: 0,
            is_delayed: false,
            failures: None,
        }
    }

    /// The number of the next message, for [`LedgerCore::release`].
    pub fn outbox_end(&self) -> u64 {
        self.outbox.next
    }

    pub fn outbox_len(&self) -> usize {
        self.outbox.messages.len()
    }

    pub fn backlog(&self) -> Backlog {
        let Outbox { messages, waiting, .. } = &self.outbox;
        Backlog {
            waiting: waiting.len(),
            set_aside: messages.len() - waiting.len(),
            waiting_since: waiting.first().map(|(since, _)| *since),
            first_reminder: self.reminders.first_due(),
            late_reminders: self.late_reminders,
        }
    }

    /// Whether the first attempt of some message has no outcome yet, or a drain waits for the retry of a message.
    pub fn is_sending(&self) -> bool {
        let outbox = &self.outbox;
        let has_resent_message = outbox.retries.first().is_some_and(|(due, _)| *due == RESENT_DUE);
        has_resent_message
            || outbox.messages.len() > outbox.delayed
            || outbox.held.values().any(|hold| outbox.delays_drain(hold.first))
    }

    /// Ends the back-offs for unavailable entities, which may have recovered. Only the first call does so.
    /// Returns whether it has ended any back-off.
    pub fn begin_drain(&mut self, now: UnixMs) -> bool {
        let Outbox { held, messages, retries, has_drain_begun, .. } = &mut self.outbox;
        if *has_drain_begun {
            return false;
        }
        *has_drain_begun = true;
        let firsts: SortedSet<u64> = held.values().map(|hold| hold.first).collect();
        for first in &firsts {
            if let Some(message) = messages.get_mut(first) {
                message.attempts = 0;
            }
        }
        *retries = retries
            .iter()
            .map(|&(due, number)| {
                let due = if firsts.contains(&number) { now } else { due };
                (due, number)
            })
            .collect();
        !firsts.is_empty()
    }

    /// Replaces [`LedgerCore::on_time`] during a drain. Returns the due retries for which the drain waits.
    pub fn retry_for_drain(&mut self, now: UnixMs) -> Vec<Outgoing> {
        let due = self.outbox.retries.range(..(now + 1, 0)).copied();
        let due: Vec<_> = due.filter(|(due, number)| *due == RESENT_DUE || self.outbox.delays_drain(*number)).collect();
        for retry in &due {
            self.outbox.retries.remove(retry);
        }
        self.retry_each(due.into_iter().map(|(_, number)| number))
    }

    /// The messages before `end` are stored. Returns those that were not sent, in their order.
    pub fn release(&mut self, end: u64) -> Vec<Outgoing> {
        // If the messages before `end` are already released, the range is empty.
        let start = self.outbox.released.min(end);
        self.outbox.released = self.outbox.released.max(end);
        let stored: Vec<u64> = self.outbox.messages.range(start..end).map(|(number, _)| *number).collect();
        let mut outgoing = Vec::new();
        for number in stored {
            if let Some(message) = self.send_unless_held(number) {
                outgoing.push(message);
            }
        }
        outgoing
    }

    fn retry_each(&mut self, numbers: impl IntoIterator<Item = u64>) -> Vec<Outgoing> {
        let mut outgoing = Vec::new();
        for number in numbers {
            outgoing.extend(self.retry(number));
        }
        outgoing
    }

    /// Returns a message for its next attempt. A method on `&self` may wait for later messages, so the held messages follow at once.
    fn retry(&mut self, number: u64) -> Vec<Outgoing> {
        let Some(message) = self.outbox.messages.get(&number) else { return Vec::new() };
        // A message that is no longer delayed was already sent together with an earlier one.
        if !message.is_delayed {
            return Vec::new();
        }
        let releases_later_ones = message.receiver.lane.is_shared() && self.outbox.is_holding(number);
        if !releases_later_ones {
            return match self.send_unless_held(number) {
                Some(outgoing) => vec![outgoing],
                None => Vec::new(),
            };
        }
        let released = self.stop_holding(number);
        self.outbox.set_delayed(number, false);
        std::iter::once(number).chain(released).filter_map(|number| self.outgoing(number)).collect()
    }

    fn send_unless_held(&mut self, number: u64) -> Option<Outgoing> {
        let Outbox { held, messages, .. } = &mut self.outbox;
        let message = messages.get(&number)?;
        if message.is_set_aside() {
            return None;
        }
        let earlier_hold = held.get_mut(&message.receiver.entity).filter(|hold| hold.first < number);
        let Some(hold) = earlier_hold else { return self.outgoing(number) };
        hold.waiting.insert(number);
        self.outbox.set_delayed(number, true);
        None
    }

    fn outgoing(&self, number: u64) -> Option<Outgoing> {
        let Message { partition, receiver, message, .. } = self.outbox.messages.get(&number)?;
        let open = self.outbox.by_partition.range((*partition, 0)..=(*partition, number));
        let open = open.map(|&(_, earlier)| (earlier, self.outbox.is_delayed(earlier)));
        let floor = Floor::of(number, open);
        let previous = self.outbox.order.previous(*receiver, number);
        Some(Outgoing {
            receipt: Receipt { sender: self.partition.into(), number, floor, previous },
            message: message.clone(),
        })
    }

    /// The receiver has stored the receipt of a message. Returns the messages that have waited for it.
    pub fn on_delivered(&mut self, number: u64, changes: &mut Vec<Change>) -> Vec<Outgoing> {
        let released = self.stop_holding(number);
        if let Some(message) = self.outbox.messages.remove(&number) {
            self.outbox.by_partition.remove(&(message.partition, number));
            self.outbox.order.remove(message.receiver, number);
            if message.is_delayed {
                self.outbox.delayed -= 1;
            }
            changes.push(Change::delete(rows::numbered(OUTBOX, &message.reminder, number)));
            if message.failures.is_some() {
                changes.push(Change::delete(failures::key_of(number)));
            }
            self.outbox.waiting.remove(&(message.since, number));
            if self.outbox.last_ticks.get(&message.reminder) == Some(&number) {
                self.outbox.last_ticks.remove(&message.reminder);
            }
            self.outbox.ticks.remove(&(message.reminder, number));
        }
        released.into_iter().filter_map(|number| self.outgoing(number)).collect()
    }

    /// Ends the hold of this message, if it has one. Returns the messages that have waited for it.
    fn stop_holding(&mut self, number: u64) -> SortedSet<u64> {
        let Some(message) = self.outbox.messages.get(&number) else { return SortedSet::new() };
        let receiver = message.receiver.entity;
        let is_holding = message.is_delayed && self.outbox.held.get(&receiver).is_some_and(|hold| hold.first == number);
        if !is_holding {
            return SortedSet::new();
        }
        let Some(hold) = self.outbox.held.remove(&receiver) else { return SortedSet::new() };
        for waiting in &hold.waiting {
            self.outbox.set_delayed(*waiting, false);
        }
        hold.waiting
    }

    /// A message may have had no effect. Returns whether it is sent again in this epoch, and the messages that no longer wait for it.
    pub fn on_failed(&mut self, number: u64, failure: Failure, now: UnixMs) -> (bool, Vec<Outgoing>) {
        self.outbox.set_delayed(number, true);
        let failures = self.outbox.messages.get(&number).and_then(|message| message.failures.as_ref());
        let is_overtaken = failure == Failure::OfMessage && !failures.is_some_and(|failures| failures.keeps_place());
        let released = if is_overtaken { self.stop_holding(number) } else { SortedSet::new() };
        let Some(message) = self.outbox.messages.get_mut(&number) else { return (false, Vec::new()) };
        if is_overtaken {
            self.outbox.order.remove(message.receiver, number);
        } else {
            let new_hold = Hold { first: number, waiting: SortedSet::new() };
            let hold = self.outbox.held.entry(message.receiver.entity).or_insert(new_hold);
            if hold.first < number {
                hold.waiting.insert(number);
                return (true, Vec::new());
            }
            // Outcomes can arrive in any order. If the former first message has a planned retry, that retry is held behind this message.
            if hold.first != number {
                hold.waiting.insert(hold.first);
                hold.first = number;
            }
        }
        message.attempts = ATTEMPTS_MAX.min(message.attempts + 1);
        let (first_pause_ms, longest_pause_ms) = RETRY_MS;
        let pause_ms = match failure {
            // The pauses grow. With equal pauses, another message that panics would interrupt every attempt.
            Failure::Interrupted => Some(first_pause_ms * u64::from(message.attempts)),
            Failure::Unavailable => {
                let doublings = message.attempts - 1;
                Some((first_pause_ms << doublings).min(longest_pause_ms))
            }
            Failure::OfMessage => {
                let failures = message.failures.get_or_insert_default();
                failures.count = failures.count.saturating_add(1);
                let pause = failures.policy.pause_after(failures.count);
                failures.is_set_aside = pause.is_none();
                self.outbox.update_waiting(number);
                pause.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX))
            }
        };
        if let Some(pause_ms) = pause_ms {
            self.outbox.retries.insert((now.saturating_add(pause_ms), number));
        }
        let outgoing = released.into_iter().filter_map(|number| self.outgoing(number)).collect();
        (pause_ms.is_some(), outgoing)
    }

    // --- reminders -------------------------------------------------------------------------------------------------

    /// Sets a reminder for an entity of this partition, or sets it anew.
    pub fn remind(&mut self, name: Bytes, due: UnixMs, period_ms: u64, message: Bytes, changes: &mut Vec<Change>) {
        self.outbox.last_ticks.remove(&name);
        self.reminders.set(name, Reminder { due, period_ms, message }, changes);
    }

    pub fn cancel_reminder(&mut self, name: Bytes, changes: &mut Vec<Change>) {
        self.reminders.delete(name, changes);
    }

    /// Withdraws the ticks of a reminder that have not begun, so that they never run.
    pub fn withdraw_ticks(&mut self, name: &Bytes, now: UnixMs, changes: &mut Vec<Change>) {
        let ticks: Vec<_> = self.outbox.ticks.range((name.clone(), 0)..=(name.clone(), u64::MAX)).cloned().collect();
        for tick in ticks {
            let (_, number) = tick;
            let receipt =
                Receipt { sender: self.partition.into(), number, floor: Floor::default(), previous: Vec::new() };
            match self.begin(&receipt, now) {
                Seen::Never => self.record(&receipt, Bytes::new(), None, changes),
                // The tick stays withdrawable, since it is sent again if it fails.
                Seen::Early | Seen::Running => continue,
                Seen::Done(_) => {}
            }
            self.outbox.ticks.remove(&tick);
        }
    }

    // --- time ------------------------------------------------------------------------------------------------------

    /// The time of the next [`LedgerCore::on_time`] or [`Reminders::begin_page`].
    pub fn next_due(&self, now: UnixMs) -> UnixMs {
        let mut reminder = self.reminders.first_due();
        if self.has_backlog() {
            reminder = reminder.map(|due| due.max(now + BACKLOG_MS));
        }
        let retry = self.outbox.retries.first().map(|(due, _)| *due);
        let has_callers = self.senders.last_key_value().is_some_and(|(id, _)| *id >= PARTITIONS.into());
        let session_expiry = has_callers.then_some(self.next_expiry);
        let sweep = self.reminders.next_sweep();
        let dues = [reminder, retry, sweep, session_expiry, self.answers.next_expiry(), self.next_expiry_of_message()];
        dues.into_iter().flatten().min().unwrap_or(UnixMs::MAX)
    }

    /// The clock has stepped back to `now`. Adjusts repeating reminders and retries, so that the step does not delay them.
    pub fn on_clock_back(&mut self, step_ms: u64, now: UnixMs) {
        self.reminders.on_clock_back(now);
        let retries = self.outbox.retries.iter().map(|(due, number)| (due.saturating_sub(step_ms), *number));
        self.outbox.retries = retries.collect();
    }

    fn has_backlog(&self) -> bool {
        self.outbox.messages.len() - self.outbox.delayed >= BACKLOG_MAX
    }

    /// Moves due reminders into the outbox, and deletes what has expired. Returns the messages to send again.
    pub fn on_time(&mut self, now: UnixMs, changes: &mut Vec<Change>) -> Vec<Outgoing> {
        for _ in 0..FIRED_MAX {
            let Some((name, reminder)) = self.reminders.first_if_due(now) else { break };
            if self.has_backlog() {
                break;
            }
            let name = name.clone();
            let message = reminder.message.clone();
            let &Reminder { due, period_ms, .. } = reminder;
            if now - due > LATE_MS {
                self.late_reminders += 1;
            }
            let last_tick = self.outbox.last_ticks.get(&name).and_then(|number| self.outbox.messages.get(number));
            // A tick is skipped while the last one is not delivered.
            if last_tick.is_none_or(Message::is_set_aside) {
                if period_ms > 0 {
                    // `post` gives the tick this number.
                    self.outbox.last_ticks.insert(name.clone(), self.outbox.next);
                }
                self.outbox.post(self.message(self.partition, name.clone(), message.clone(), now), changes);
            }
            let fires_once = period_ms == 0;
            if fires_once {
                self.reminders.delete(name, changes);
                continue;
            }
            let missed = (now - due) / period_ms;
            let has_missed_date = self.reminders.next_date(period_ms, &message, due).is_some_and(|next| next <= now);
            let has_missed_rare_tick = missed > 0 && period_ms >= RARE_PERIOD_MS;
            if has_missed_date || has_missed_rare_tick {
                self.missed_ticks.push(message.clone());
            }
            let next_period = due.saturating_add((missed + 1).saturating_mul(period_ms));
            let next_due = self.reminders.next_date(period_ms, &message, now).unwrap_or(next_period);
            self.reminders.set(name, Reminder { due: next_due, period_ms, message }, changes);
        }
        if let Some(deletion) = self.answers.expire(now) {
            changes.push(deletion);
        }
        self.expire_messages(now, changes);
        if now >= self.next_expiry {
            self.next_expiry = now + SESSION_MS;
            self.senders.retain(|id, sender| {
                let is_outbox = *id < PARTITIONS.into();
                let stays = is_outbox || now < sender.seen_at + SESSION_MS || sender.has_running_message();
                if !stays {
                    changes.push(Change::Delete(rows::range(RECEIPT, &id.to_be_bytes(), 0..u64::MAX)));
                }
                stays
            });
        }
        let later = self.outbox.retries.split_off(&(now + 1, 0));
        let due_retries = std::mem::replace(&mut self.outbox.retries, later);
        let mut numbers: Vec<u64> = due_retries.into_iter().map(|(_, number)| number).collect();
        numbers.order();
        self.retry_each(numbers)
    }
}

impl Outbox {
    fn post(&mut self, message: Message, changes: &mut Vec<Change>) {
        let number = self.next;
        self.next += 1;
        let value = [&message.partition.to_be_bytes()[..], &message.message].concat();
        changes.push(Change::Put(rows::numbered(OUTBOX, &message.reminder, number), value));
        self.insert(number, message);
    }

    fn insert(&mut self, number: u64, message: Message) {
        if message.reminder.is_empty() {
            self.order.insert(message.receiver, number);
        } else {
            self.ticks.insert((message.reminder.clone(), number));
        }
        self.by_partition.insert((message.partition, number));
        self.waiting.insert((message.since, number));
        self.messages.insert(number, message);
    }

    /// Updates `waiting` for this message. Call it whenever the message is set aside or restored.
    fn update_waiting(&mut self, number: u64) {
        let Some(message) = self.messages.get(&number) else { return };
        if message.is_set_aside() {
            self.waiting.remove(&(message.since, number));
        } else {
            self.waiting.insert((message.since, number));
        }
    }

    fn is_delayed(&self, number: u64) -> bool {
        self.messages.get(&number).is_some_and(|message| message.is_delayed)
    }

    fn set_delayed(&mut self, number: u64, is_delayed: bool) {
        let Some(message) = self.messages.get_mut(&number) else { return };
        if message.is_delayed == is_delayed {
            return;
        }
        message.is_delayed = is_delayed;
        if is_delayed {
            self.delayed += 1;
        } else {
            self.delayed -= 1;
        }
    }

    /// Whether this is the first message for an entity that has been unavailable for a short time.
    fn delays_drain(&self, number: u64) -> bool {
        self.is_holding(number)
            && self.messages.get(&number).is_some_and(|message| message.attempts <= DRAIN_RETRIES_MAX)
    }

    /// Whether later messages wait for this one.
    fn is_holding(&self, number: u64) -> bool {
        let Some(message) = self.messages.get(&number) else { return false };
        self.held.get(&message.receiver.entity).is_some_and(|hold| hold.first == number)
    }
}

#[cfg(test)]
mod tests;
