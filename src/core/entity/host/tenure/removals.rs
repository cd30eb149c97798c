//! Removes data from a tenure: the writes that follow a [refusal](crate::entity::host::refusal), and the data of an
//! [erased](crate::entity::host::erasure) entity.

use std::sync::Arc;

use actinic_actors::entities::core::ledger::Receipt;
use bytes::Bytes;

use super::Tenure;
use crate::{
    entity::{
        host::{refusal::WriteChain, Host},
        pace::now_ms,
        record::{address::Address, rows::Change},
    },
    storage::{successor, tables::Refusal},
};

impl Tenure {
    /// Takes back the writes of a chain from `ticket` on. Only the writer of the journal calls this, between two commits.
    pub(in crate::entity::host) fn undo(
        self: &Arc<Self>,
        host: &Host,
        chain: &Arc<WriteChain>,
        ticket: u64,
        why: &Refusal,
    ) {
        let mut ledger = self.ledger.lock();
        chain.refuse(ticket, why);
        let refused = host.journal.take_changes(chain, ticket);
        let reminders = ledger.undo(&refused);
        drop(ledger);
        for key in reminders {
            let stored = match self.scan(key.clone()..successor(&key), 1) {
                Ok(mut page) => page.rows.pop().map(|(_, value)| value),
                Err(error) => {
                    host.lose(self, &error.to_string());
                    return;
                }
            };
            self.change(host, |ledger, changes| {
                let value = host.journal.after_queue(self, &key, stored);
                ledger.restore_reminder(&key, value.as_deref(), changes);
            });
        }
        chain.reload_entity();
    }

    /// Drops the messages to an entity, and also queues `other_changes`. Returns the numbers of the dropped messages, and the ticket.
    pub(in crate::entity::host) fn purge(
        self: &Arc<Self>,
        host: &Host,
        entity: &Address,
        other_changes: Vec<Change>,
    ) -> (Vec<u64>, u64) {
        let mut numbers = Vec::new();
        let ticket = self.change(host, |ledger, changes| {
            *changes = other_changes;
            numbers = ledger.drop_messages_to(entity.id().0, changes);
        });
        (numbers, ticket)
    }

    /// Queues the changes that erase an entity of this partition, together with the ledger's changes. Returns their ticket.
    ///
    /// `dropped` has the partitions and the numbers from [`Tenure::purge`].
    pub(in crate::entity::host) fn erase(
        self: &Arc<Self>,
        host: &Host,
        entity: &Address,
        entity_changes: Vec<Change>,
        reminders: Vec<Bytes>,
        dropped: &[(u16, u64)],
    ) -> u64 {
        self.change(host, |ledger, changes| {
            *changes = entity_changes;
            for name in reminders {
                ledger.cancel_reminder(name, changes);
            }
            let numbers = ledger.drop_messages_to(entity.id().0, changes);
            let newly_dropped = numbers.into_iter().map(|number| (self.partition, number));
            for (partition, number) in dropped.iter().copied().chain(newly_dropped) {
                ledger.on_dropped(partition, number, now_ms(), changes);
            }
            ledger.erase_answers(entity.id().0, changes);
        })
    }

    /// Whether an erasure has dropped this message while it was under way.
    pub(in crate::entity::host) fn is_dropped(&self, receipt: &Receipt) -> bool {
        self.ledger.lock().is_dropped(receipt)
    }
}
