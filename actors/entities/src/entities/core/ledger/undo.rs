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
        let mut reminder_keys = Vec::new();
        for change in changes {
            match change {
                Change::Put(key, _) if key.starts_with(OUTBOX) => {
                    let Some(number) = rows::number_of(key) else { continue };
                    // The message leaves the outbox as after a delivery. Its row was never written, so the deletion is discarded.
                    self.on_delivered(number, &mut Vec::new());
                }
                Change::Put(key, _) if key.starts_with(RECEIPT) => {
                    self.undo_receipt(&key[RECEIPT.len()..]);
                }
                Change::Put(key, _) | Change::Delete(std::ops::Range { start: key, .. }) => {
                    if key.starts_with(REMINDER) {
                        reminder_keys.push(key.clone());
                    }
                }
            }
        }
        reminder_keys
    }

    fn undo_receipt(&mut self, key: &[u8]) {
        let Some(id) = key.first_chunk() else { return };
        let id = u128::from_be_bytes(*id);
        let Some(number) = rows::number_of(key) else { return };
        let Some(sender) = self.senders.get_mut(&id) else { return };
        sender.receipts.remove(&number);
        // The call may have withdrawn a tick.
        if id == u128::from(self.partition)
            && let Some(tick) = self.outbox.messages.get(&number)
            && !tick.reminder.is_empty()
        {
            self.outbox.ticks.insert((tick.reminder.clone(), number));
        }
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
