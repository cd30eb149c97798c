//! `LedgerCore`: the bookkeeping that makes messages take effect exactly once.
//!
//! The life of a message (the transactional outbox and the idempotent receiver; Helland, *Life beyond Distributed Transactions*, 2007):
//!
//! 1. The sender's ledger gives it a number, and stores it in the outbox with the sender's new state.
//! 2. After that write it is released. It carries a *floor*: the lowest number that the sender may still send to that partition.
//! 3. The receiver's ledger stores a receipt with the receiver's new state. It recognises a repetition by the receipt, or by a number
//!    below the floor. It deletes receipts below the floor.
//! 4. After that write the sender deletes the message.
//!
//! A caller in another process is a sender without an outbox. Its receipts contain the answers.
//!
//! Invariants:
//! - The caller writes the changes in the order of the methods' calls.
//! - Numbers grow from one epoch to the next.
//! - The stored receipts of a sender always include one with its highest floor.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::entity::rows::{self, Change, OUTBOX, PARTITIONS, RECEIPT, REMINDER};

/// Milliseconds since 1970.
pub(crate) type UnixMs = u64;

/// The bits of a message's number below those of the epoch.
const NUMBER_BITS: u32 = 40;
/// The first and the longest wait before a message is sent again.
const RETRY_MS: (u64, u64) = (50, 60_000);
/// After this many failures, about ten minutes, a message waits until its partition is opened again.
const ATTEMPTS_MAX: u32 = 20;
/// The time for which the receipts of a silent caller are kept. It exceeds the time in which a caller repeats a call.
const SESSION_MS: u64 = 600_000;
/// The reminders that fire in one write.
const FIRED_MAX: usize = 512;
/// The length of the outbox at which reminders wait.
const BACKLOG_MAX: usize = 4_096;
/// The time until they are checked again.
const BACKLOG_MS: u64 = 10;

/// The identity of a message, by which its receiver recognises a repetition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// A partition, or the random id of a calling process.
    pub(crate) sender: u128,
    pub(crate) number: u64,
    pub(crate) floor: u64,
}

impl Receipt {
    pub(crate) fn is_of_outbox(&self) -> bool {
        self.sender < PARTITIONS.into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Never,
    Running,
    /// It has taken effect. The answer is empty if it was not stored.
    Done(Bytes),
}

/// A stored message to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outgoing {
    pub(crate) receipt: Receipt,
    pub(crate) message: Bytes,
}

#[derive(Default)]
struct Sender {
    floor: u64,
    /// `None` while the message runs.
    receipts: BTreeMap<u64, Option<Bytes>>,
    seen_at: UnixMs,
}

struct Message {
    partition: u16,
    message: Bytes,
    attempts: u32,
}

#[derive(Default)]
struct Outbox {
    next: u64,
    /// Messages from this number on are not stored yet, or were not sent since the load.
    released: u64,
    messages: BTreeMap<u64, Message>,
    by_partition: BTreeSet<(u16, u64)>,
    retries: BTreeSet<(UnixMs, u64)>,
    /// The number of messages that have failed at least once.
    failing: usize,
}

struct Reminder {
    due: UnixMs,
    /// Zero if it fires once.
    period_ms: u64,
    message: Bytes,
}

pub(crate) struct LedgerCore {
    partition: u16,
    senders: BTreeMap<u128, Sender>,
    next_expiry: UnixMs,
    outbox: Outbox,
    /// By the address of the entity and the name.
    reminders: BTreeMap<Bytes, Reminder>,
    due: BTreeSet<(UnixMs, Bytes)>,
}

impl LedgerCore {
    pub(crate) fn new(partition: u16, epoch: u64, now: UnixMs) -> Self {
        Self {
            partition,
            senders: BTreeMap::new(),
            next_expiry: now + SESSION_MS,
            outbox: Outbox { next: epoch << NUMBER_BITS, ..Outbox::default() },
            reminders: BTreeMap::new(),
            due: BTreeSet::new(),
        }
    }

    /// Adds a stored row. `None` if it is damaged.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8], now: UnixMs) -> Option<()> {
        if let Some(key) = key.strip_prefix(RECEIPT) {
            let (sender, number) = (u128::from_be_bytes(*key.first_chunk()?), rows::number_of(key)?);
            let (floor, answer) = value.split_first_chunk()?;
            let sender = self.senders.entry(sender).or_default();
            (sender.floor, sender.seen_at) = (sender.floor.max(u64::from_be_bytes(*floor)), now);
            sender.receipts.insert(number, Some(Bytes::copy_from_slice(answer)));
        } else if key.starts_with(OUTBOX) {
            let (partition, message) = value.split_first_chunk()?;
            self.outbox.insert(rows::number_of(key)?, u16::from_be_bytes(*partition), Bytes::copy_from_slice(message));
        } else {
            let (due, value) = value.split_first_chunk()?;
            let (period, message) = value.split_first_chunk()?;
            let (due, period_ms) = (u64::from_be_bytes(*due), u64::from_be_bytes(*period));
            let name = Bytes::copy_from_slice(key.strip_prefix(REMINDER)?);
            self.insert_reminder(name, Reminder { due, period_ms, message: Bytes::copy_from_slice(message) });
        }
        Some(())
    }

    // --- receipts --------------------------------------------------------------------------------------------------

    /// A message is about to run. After [`Seen::Never`], [`LedgerCore::record`] or [`LedgerCore::forget`] follows.
    pub(crate) fn begin(&mut self, receipt: Receipt, now: UnixMs) -> Seen {
        let sender = self.senders.entry(receipt.sender).or_default();
        sender.seen_at = now;
        match sender.receipts.get(&receipt.number) {
            Some(Some(answer)) => Seen::Done(answer.clone()),
            Some(None) => Seen::Running,
            None if receipt.number < sender.floor => Seen::Done(Bytes::new()),
            None => {
                sender.receipts.insert(receipt.number, None);
                Seen::Never
            }
        }
    }

    /// A message has had no effect, so a repetition runs.
    pub(crate) fn forget(&mut self, receipt: Receipt) {
        self.senders.get_mut(&receipt.sender).map(|sender| sender.receipts.remove(&receipt.number));
    }

    /// A message has taken effect.
    pub(crate) fn record(&mut self, receipt: Receipt, answer: Bytes, changes: &mut Vec<Change>) {
        let (sender, id) = (self.senders.entry(receipt.sender).or_default(), receipt.sender.to_be_bytes());
        sender.floor = sender.floor.max(receipt.floor);
        if let Some(first) = sender.receipts.keys().next().copied().filter(|first| *first < sender.floor) {
            sender.receipts = sender.receipts.split_off(&sender.floor);
            changes.push(Change::Delete(rows::range(RECEIPT, &id, first..sender.floor)));
        }
        let value = [&sender.floor.to_be_bytes()[..], &answer].concat();
        changes.push(Change::Put(rows::numbered(RECEIPT, &id, receipt.number), value));
        sender.receipts.insert(receipt.number, Some(answer));
    }

    // --- outbox ----------------------------------------------------------------------------------------------------

    /// Adds a message for an entity of `partition`.
    pub(crate) fn post(&mut self, partition: u16, message: Bytes, changes: &mut Vec<Change>) {
        let number = self.outbox.next;
        self.outbox.next += 1;
        changes
            .push(Change::Put(rows::numbered(OUTBOX, &[], number), [&partition.to_be_bytes()[..], &message].concat()));
        self.outbox.insert(number, partition, message);
    }

    /// The number of the next message, for [`LedgerCore::release`].
    pub(crate) fn outbox_end(&self) -> u64 {
        self.outbox.next
    }

    pub(crate) fn outbox_len(&self) -> usize {
        self.outbox.messages.len()
    }

    /// Whether a message has no outcome of its first attempt.
    pub(crate) fn is_sending(&self) -> bool {
        self.outbox.messages.len() > self.outbox.failing
    }

    /// The messages before `end` are stored. Returns those that were not sent, in their order.
    pub(crate) fn release(&mut self, end: u64) -> Vec<Outgoing> {
        let start = self.outbox.released.min(end);
        self.outbox.released = self.outbox.released.max(end);
        self.outbox.messages.range(start..end).filter_map(|(number, _)| self.outgoing(*number)).collect()
    }

    fn outgoing(&self, number: u64) -> Option<Outgoing> {
        let Message { partition, message, .. } = self.outbox.messages.get(&number)?;
        let (_, floor) = *self.outbox.by_partition.range((*partition, 0)..).next()?;
        Some(Outgoing { receipt: Receipt { sender: self.partition.into(), number, floor }, message: message.clone() })
    }

    /// The receiver has stored the receipt of a message.
    pub(crate) fn on_delivered(&mut self, number: u64, changes: &mut Vec<Change>) {
        if let Some(message) = self.outbox.messages.remove(&number) {
            self.outbox.by_partition.remove(&(message.partition, number));
            self.outbox.failing -= usize::from(message.attempts > 0);
            changes.push(Change::delete(rows::numbered(OUTBOX, &[], number)));
        }
    }

    /// A message may have had no effect. Returns whether it is sent again in this epoch.
    pub(crate) fn on_failed(&mut self, number: u64, now: UnixMs) -> bool {
        let Some(message) = self.outbox.messages.get_mut(&number) else { return false };
        self.outbox.failing += usize::from(message.attempts == 0);
        message.attempts += 1;
        let wait_ms = (RETRY_MS.0 << (message.attempts - 1).min(ATTEMPTS_MAX)).min(RETRY_MS.1);
        message.attempts < ATTEMPTS_MAX && self.outbox.retries.insert((now + wait_ms, number))
    }

    // --- reminders -------------------------------------------------------------------------------------------------

    /// Sets a reminder for an entity of this partition, or sets it anew.
    pub(crate) fn remind(
        &mut self,
        name: Bytes,
        due: UnixMs,
        period_ms: u64,
        message: Bytes,
        changes: &mut Vec<Change>,
    ) {
        let value = [&due.to_be_bytes()[..], &period_ms.to_be_bytes(), &message].concat();
        changes.push(Change::Put([REMINDER, &name].concat(), value));
        self.insert_reminder(name, Reminder { due, period_ms, message });
    }

    fn insert_reminder(&mut self, name: Bytes, reminder: Reminder) {
        self.remove_reminder(&name);
        self.due.insert((reminder.due, name.clone()));
        self.reminders.insert(name, reminder);
    }

    fn remove_reminder(&mut self, name: &[u8]) -> Option<Reminder> {
        let (name, reminder) = self.reminders.remove_entry(name)?;
        self.due.remove(&(reminder.due, name));
        Some(reminder)
    }

    pub(crate) fn cancel_reminder(&mut self, name: &[u8], changes: &mut Vec<Change>) {
        if self.remove_reminder(name).is_some() {
            changes.push(Change::delete([REMINDER, name].concat()));
        }
    }

    // --- time ------------------------------------------------------------------------------------------------------

    /// The time of the next [`LedgerCore::on_time`].
    pub(crate) fn next_due(&self, now: UnixMs) -> UnixMs {
        let earliest = if self.has_backlog() { now + BACKLOG_MS } else { 0 };
        let reminder = self.due.first().map(|(due, _)| earliest.max(*due));
        let retry = self.outbox.retries.first().map(|(due, _)| *due);
        reminder.into_iter().chain(retry).fold(self.next_expiry, u64::min)
    }

    fn has_backlog(&self) -> bool {
        self.outbox.messages.len() - self.outbox.failing >= BACKLOG_MAX
    }

    /// Moves due reminders into the outbox, and deletes the receipts of silent callers. Returns the messages to send again.
    pub(crate) fn on_time(&mut self, now: UnixMs, changes: &mut Vec<Change>) -> Vec<Outgoing> {
        for _ in 0..FIRED_MAX {
            let first = self.due.first().filter(|(due, _)| *due <= now && !self.has_backlog());
            let Some(name) = first.map(|(_, name)| name.clone()) else { break };
            let Some(Reminder { due, period_ms, message }) = self.remove_reminder(&name) else { break };
            self.post(self.partition, message.clone(), changes);
            match (now - due).checked_div(period_ms) {
                // Missed ticks are skipped.
                Some(missed) => self.remind(
                    name,
                    due.saturating_add((missed + 1).saturating_mul(period_ms)),
                    period_ms,
                    message,
                    changes,
                ),
                None => changes.push(Change::delete([REMINDER, &name].concat())),
            }
        }
        if now >= self.next_expiry {
            self.next_expiry = now + SESSION_MS;
            self.senders.retain(|id, sender| {
                let stays = *id < PARTITIONS.into()
                    || now < sender.seen_at + SESSION_MS
                    || sender.receipts.values().any(Option::is_none);
                changes.extend((!stays).then(|| Change::Delete(rows::range(RECEIPT, &id.to_be_bytes(), 0..u64::MAX))));
                stays
            });
        }
        let later = self.outbox.retries.split_off(&(now + 1, 0));
        let mut numbers: Vec<u64> =
            std::mem::replace(&mut self.outbox.retries, later).into_iter().map(|(_, number)| number).collect();
        numbers.sort_unstable();
        numbers.into_iter().filter_map(|number| self.outgoing(number)).collect()
    }
}

impl Outbox {
    fn insert(&mut self, number: u64, partition: u16, message: Bytes) {
        self.by_partition.insert((partition, number));
        self.messages.insert(number, Message { partition, message, attempts: 0 });
    }
}

#[cfg(test)]
mod tests;
