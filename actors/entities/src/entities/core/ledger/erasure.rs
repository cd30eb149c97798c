//! Removes what a ledger holds about an entity: the messages to it, and its answers in receipts.

use bytes::Bytes;

use super::{Floor, LedgerCore, Receipt, Seen, UnixMs};
use crate::entities::core::rows::{self, Change, RECEIPT};

impl LedgerCore {
    /// Drops the messages to an entity, and returns their numbers. Some may be under way.
    pub fn drop_messages_to(&mut self, entity: u128, changes: &mut Vec<Change>) -> Vec<u64> {
        let messages = self.outbox.messages.iter().filter(|(_, message)| message.receiver.entity == entity);
        let numbers: Vec<u64> = messages.map(|(number, _)| *number).collect();
        for number in &numbers {
            // The outbox removes a dropped message in the same way as a delivered one.
            self.on_delivered(*number, changes);
        }
        numbers
    }

    /// Whether the outbox still has this message.
    #[must_use]
    pub fn has_message(&self, number: u64) -> bool {
        self.outbox.messages.contains_key(&number)
    }

    /// The outbox of `partition` has dropped a message. If the message still arrives, it has no effect.
    pub fn on_dropped(&mut self, partition: u16, number: u64, now: UnixMs, changes: &mut Vec<Change>) {
        let receipt = Receipt { sender: partition.into(), number, floor: Floor::default(), previous: Vec::new() };
        let seen = self.begin(&receipt, now);
        if seen == Seen::Never {
            self.record(&receipt, Bytes::new(), None, changes);
        }
        self.senders.entry(receipt.sender).or_default().dropped.insert(number);
    }

    /// Whether [`LedgerCore::on_dropped`] has named this message. Such a message must not even activate its entity.
    #[must_use]
    pub fn is_dropped(&self, receipt: &Receipt) -> bool {
        self.senders.get(&receipt.sender).is_some_and(|sender| sender.dropped.contains(&receipt.number))
    }

    /// Empties the answers of an entity, and those of unknown entities. Their receipts stay, so a repetition still has no effect.
    pub fn erase_answers(&mut self, entity: u128, changes: &mut Vec<Change>) {
        for (id, sender) in &mut self.senders {
            for (number, recorded) in &mut sender.receipts {
                let Some(recorded) = recorded else { continue };
                let may_be_of_entity = recorded.entity.is_none_or(|other| other == entity);
                if may_be_of_entity && !recorded.answer.is_empty() {
                    recorded.answer = Bytes::new();
                    let key = rows::numbered(RECEIPT, &id.to_be_bytes(), *number);
                    changes.push(Change::Put(key, sender.floor.to_bytes()));
                }
            }
        }
    }
}
