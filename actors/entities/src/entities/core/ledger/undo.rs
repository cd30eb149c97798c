//! Takes back the effects of a call on the ledger, after the database has refused its write.
//!
//! Later writes of other entities do not depend on these effects: a message is released only when it is stored, and the reminders of
//! such a call are [deferred](super::reminders::Reminders::defer).

use bytes::Bytes;

use super::{
    reminders::{self, Reminder},
    LedgerCore,
};
use crate::entities::core::rows::{self, Change, OUTBOX, RECEIPT, REMINDER};

impl LedgerCore {
    /// Takes back `changes`, which will never be written. Returns the keys of their reminders, each for [`LedgerCore::restore_reminder`].
    pub fn undo(&mut self, changes: &[Change]) -> Vec<Vec<u8>> {
        let mut reminders = Vec::new();
        for change in changes {
            match change {
                Change::Put(key, _) if key.starts_with(OUTBOX) => {
                    let number = rows::number_of(key).unwrap_or_default();
                    self.on_delivered(number, &mut Vec::new());
                }
                Change::Put(key, _) if key.starts_with(RECEIPT) => {
                    self.undo_receipt(&key[RECEIPT.len()..]);
                }
                Change::Put(key, _) | Change::Delete(std::ops::Range { start: key, .. }) => {
                    if key.starts_with(REMINDER) {
                        reminders.push(key.clone());
                    }
                }
            }
        }
        reminders
    }

    fn undo_receipt(&mut self, key: &[u8]) -> Option<()> {
        let id = key.first_chunk()?;
        let id = u128::from_be_bytes(*id);
        let number = rows::number_of(key)?;
        let sender = self.senders.get_mut(&id)?;
        sender.receipts.remove(&number);
        if id != self.partition.into() {
            return None;
        }
        // The call may have withdrawn a tick.
        let tick = self.outbox.messages.get(&number)?;
        if !tick.reminder.is_empty() {
            self.outbox.ticks.insert((tick.reminder.clone(), number));
        }
        Some(())
    }

    /// Gives a reminder the value that its row has after all queued changes.
    pub fn restore_reminder(&mut self, key: &[u8], value: Option<&[u8]>, changes: &mut Vec<Change>) {
        let name = Bytes::copy_from_slice(&key[REMINDER.len()..]);
        match value.and_then(reminders::split_row) {
            Some(((due, period_ms), message)) => {
                let message = Bytes::copy_from_slice(message);
                self.reminders.set(name, Reminder { due, period_ms, message }, changes);
            }
            None => self.reminders.delete(name, changes),
        }
    }
}
