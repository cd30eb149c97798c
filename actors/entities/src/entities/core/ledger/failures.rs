//! The failures that a message has caused itself. After its last attempt, the message is *set aside*.
//!
//! Such a message stays in the outbox with its number, so a later retry still takes effect at most once.

use actinic_actors_base::call_policy::CallPolicy;
use serde::{Deserialize, Serialize};

use super::{Failure, LedgerCore, Outgoing, UnixMs};
use crate::entities::core::rows::{self, Change, FAILURES};

const ERROR_CHARS_MAX: usize = 1_024;

/// The row of a message that has failed.
#[derive(Default, Serialize, Deserialize)]
pub struct FailureRecord {
    pub count: u32,
    pub is_set_aside: bool,
    /// If `false`, the next epoch restarts the count, since that epoch may run fixed code. It is `true` for a method with `max_attempts`,
    /// and once later messages have overtaken an ordered one.
    is_lasting: bool,
    pub error: String,
    /// Whether later messages wait for this message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keeps_place: bool,
    /// When the message was first set aside. Releases up to commit 44262130 do not store this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    set_aside_ms: Option<UnixMs>,
}

impl FailureRecord {
    fn to_change(&self, number: u64) -> Option<Change> {
        let value = rmp_serde::to_vec_named(self).ok()?;
        Some(Change::Put(key_of(number), value))
    }
}

#[derive(Default)]
pub(super) struct Failures {
    pub(super) count: u32,
    pub(super) is_set_aside: bool,
    pub(super) policy: CallPolicy,
    set_aside_ms: Option<UnixMs>,
}

impl Failures {
    /// Whether later messages still wait after one more failure.
    pub(super) fn keeps_place(&self) -> bool {
        self.policy.is_ordered && self.policy.pause_after(self.count.saturating_add(1)).is_some()
    }
}

pub(super) fn key_of(number: u64) -> Vec<u8> {
    rows::numbered(FAILURES, &[], number)
}

impl LedgerCore {
    pub(super) fn load_failures(&mut self, number: u64, value: &[u8], now: UnixMs) -> Option<()> {
        let mut record: FailureRecord = rmp_serde::from_slice(value).ok()?;
        // An earlier release may have delivered the message.
        let Some(message) = self.outbox.messages.get_mut(&number) else { return Some(()) };
        let lacks_time = record.is_set_aside && record.set_aside_ms.is_none();
        if lacks_time && (self.retention_of)(&message.message).is_some() {
            record.set_aside_ms = Some(now);
            if let Some(change) = record.to_change(number) {
                self.outbox.stamped.push(change);
            }
        }
        let failures = message.failures.get_or_insert_default();
        failures.set_aside_ms = record.set_aside_ms;
        if record.is_lasting {
            failures.count = record.count;
            failures.is_set_aside = record.is_set_aside;
            if !record.keeps_place {
                self.outbox.order.remove(message.receiver, number);
            }
            self.outbox.set_delayed(number, record.is_set_aside);
            self.outbox.update_waiting(number);
            self.plan_expiry(number);
        }
        Some(())
    }

    /// `None` unless the message is set aside, and has a retention.
    fn expiry_of(&self, number: u64) -> Option<UnixMs> {
        let message = self.outbox.messages.get(&number)?;
        let failures = message.failures.as_ref()?;
        if !failures.is_set_aside {
            return None;
        }
        let set_aside_ms = failures.set_aside_ms?;
        let retention_ms = (self.retention_of)(&message.message)?;
        Some(set_aside_ms.saturating_add(retention_ms))
    }

    fn plan_expiry(&mut self, number: u64) {
        if let Some(at) = self.expiry_of(number) {
            self.outbox.expiries.insert((at, number));
        }
    }

    pub(super) fn next_expiry_of_message(&self) -> Option<UnixMs> {
        if !self.outbox.stamped.is_empty() {
            // `expire_messages` also writes the stamped records, so it is due at once.
            return Some(0);
        }
        self.outbox.expiries.first().map(|(at, _)| *at)
    }

    pub(super) fn expire_messages(&mut self, now: UnixMs, changes: &mut Vec<Change>) {
        changes.append(&mut self.outbox.stamped);
        while let Some(&(at, number)) = self.outbox.expiries.first()
            && at <= now
        {
            self.outbox.expiries.pop_first();
            if self.expiry_of(number) == Some(at) {
                // The outbox removes an expired message in the same way as a delivered one.
                self.on_delivered(number, changes);
            }
        }
    }

    /// As [`LedgerCore::on_failed`] with [`Failure::OfMessage`]. It also stores the failure.
    pub fn on_own_failure(
        &mut self,
        number: u64,
        policy: CallPolicy,
        error: &str,
        now: UnixMs,
        changes: &mut Vec<Change>,
    ) -> (bool, Vec<Outgoing>) {
        let Some(message) = self.outbox.messages.get_mut(&number) else { return (false, Vec::new()) };
        // The tick of a reminder has no place among the messages of a sender.
        let policy = policy.ordered(policy.is_ordered && message.reminder.is_empty());
        let failures = message.failures.get_or_insert_default();
        failures.policy = policy;
        let count = failures.count.saturating_add(1);
        if policy.pause_after(count).is_none() {
            failures.set_aside_ms.get_or_insert(now);
        }
        let set_aside_ms = failures.set_aside_ms;
        let (is_repeated, released) = self.on_failed(number, Failure::OfMessage, now);
        self.plan_expiry(number);
        let error = error.chars().take(ERROR_CHARS_MAX).collect();
        let record = FailureRecord {
            count,
            is_set_aside: !is_repeated,
            is_lasting: policy.max_attempts.is_some() || (policy.is_ordered && !is_repeated),
            error,
            keeps_place: is_repeated && policy.is_ordered,
            set_aside_ms,
        };
        if let Some(change) = record.to_change(number) {
            changes.push(change);
        }
        (is_repeated, released)
    }

    /// Restores all attempts of a set-aside message if `should_retry` is set, or else drops the message.
    /// Returns `false` if there is no such message.
    pub fn resolve(&mut self, number: u64, should_retry: bool, changes: &mut Vec<Change>) -> bool {
        let Some(message) = self.outbox.messages.get_mut(&number) else { return false };
        if !message.is_set_aside() {
            return false;
        }
        if should_retry {
            message.failures = None;
            message.attempts = 0;
            changes.push(Change::delete(key_of(number)));
            self.outbox.update_waiting(number);
            self.outbox.retries.insert((super::RESENT_DUE, number));
        } else {
            // The outbox removes a dropped message in the same way as a delivered one.
            self.on_delivered(number, changes);
        }
        true
    }
}
