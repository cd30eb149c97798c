//! Deletes and erases entities, and retries or drops messages. A running service gets an [order](super::order) instead.

use actinic_actors::entities::core::{answers, ledger::Floor};

use super::{
    copy::Target,
    invalid_id,
    order::{self, Order},
    parse_id, Store, StoredAddress, TABLES_OF_ENTITIES,
};
use crate::{
    entity::record::{
        address::Address,
        identity::CallId,
        rows::{self, Change, ANSWER, FAILURES, OUTBOX, PARTITIONS, RECEIPT},
        wire::{from_stored, Message},
    },
    error::Result,
};

fn delete_failures(number: u64) -> Change {
    Change::delete(rows::numbered(FAILURES, &[], number))
}

impl Store {
    /// Deletes the state, the reminders and the publications of an entity. Returns `false` if it has none. Messages stay, so a waiting
    /// message activates the entity anew; [`Store::erase`] also removes the messages.
    ///
    /// # Errors
    /// If this store is not from [`Store::open_stopped`], or the storage fails.
    pub fn delete(&self, entity: &StoredAddress) -> Result<bool> {
        self.require_stopped()?;
        let mut changes = Vec::new();
        // Delete the pending ticks, which are the messages that the entity's reminders have put into the outbox.
        for row in self.rows(entity.partitions(), entity.keys_in(OUTBOX)) {
            let (_, (key, _)) = row?;
            if let Some(number) = rows::number_of(&key) {
                changes.push(delete_failures(number));
            }
            changes.push(Change::delete(key));
        }
        let has_anything = !changes.is_empty() || self.has_rows(entity)?;
        if !has_anything {
            return Ok(false);
        }
        changes.extend(TABLES_OF_ENTITIES.map(|table| Change::Delete(entity.keys_in(table))));
        let target = Target::claim(self, &[])?;
        target.write(changes.into_iter().map(|change| (entity.0.partition(), change)))?;
        Ok(true)
    }

    /// Removes all that the storage has about an entity, as [`Entity::erase`](crate::Entity::erase) does.
    ///
    /// It asks the running service to erase the entity, and waits up to a minute for the answer. For a stopped service, use a store from
    /// [`Store::open_stopped`]. The entity's row in a [`Table`](crate::entity::Table) then stays until the next start.
    ///
    /// # Errors
    /// If the storage fails, or the service gives an error or no answer. Only a service on SQLite or PostgreSQL takes such a request.
    pub fn erase(&self, entity: &StoredAddress) -> Result<()> {
        if self.stopped.is_none() {
            order::give(&*self.storage, Order::Erase(entity.0.clone()))?;
            return Ok(());
        }
        let home = entity.0.partition();
        let mut changes = Vec::from(TABLES_OF_ENTITIES.map(|table| (home, Change::Delete(entity.keys_in(table)))));
        for row in self.rows(0..PARTITIONS, rows::starting_with(OUTBOX)) {
            let (partition, (key, value)) = row?;
            // The partition of the receiver precedes the message.
            if let Some(message) = value.get(size_of::<u16>()..)
                && let Ok(Message { to, .. }) = from_stored(message)
                && to == entity.0
            {
                if let Some(number) = rows::number_of(&key) {
                    changes.push((partition, delete_failures(number)));
                }
                changes.push((partition, Change::delete(key)));
            }
        }
        for row in self.rows(0..PARTITIONS, rows::starting_with(ANSWER)) {
            let (partition, (key, value)) = row?;
            let Some((day, _)) = answers::split_key(&key) else { continue };
            let is_mark_of_entity = answers::marks(day, entity.0.owner()).contains(&key);
            if is_mark_of_entity && let Some(erasures) = CallId::erase_answer((key, value)) {
                changes.extend(erasures.map(|change| (partition, change)));
            }
        }
        // A receipt does not name its entity, so all receipts of the partition lose their answers.
        // No caller of a stopped service needs an answer.
        for row in self.rows(entity.partitions(), rows::starting_with(RECEIPT)) {
            let (_, (key, value)) = row?;
            if let Some((floor, answer)) = Floor::from_bytes(&value)
                && !answer.is_empty()
            {
                changes.push((home, Change::Put(key, floor.to_bytes())));
            }
        }
        Target::claim(self, &[])?.write(changes)
    }

    /// Retries a message that was set aside, as [`retry_message`](crate::entity::retry_message) does. A stopped service sends the message
    /// at its next start. Returns `false` if no message with this id is set aside.
    ///
    /// # Errors
    /// As [`Store::erase`], and if the id is invalid.
    pub fn retry_message(&self, id: &str) -> Result<bool> {
        let retries = true;
        self.resolve(id, retries)
    }

    /// Deletes a message that was set aside, as [`drop_message`](crate::entity::drop_message) does. Returns `false` if no message with
    /// this id is set aside.
    ///
    /// # Errors
    /// As [`Store::retry_message`].
    pub fn drop_message(&self, id: &str) -> Result<bool> {
        let retries = false;
        self.resolve(id, retries)
    }

    fn resolve(&self, id: &str, retries: bool) -> Result<bool> {
        let (partition, number) = parse_id(id).ok_or_else(invalid_id)?;
        if self.stopped.is_none() {
            let to = Address::within(partition).ok_or_else(invalid_id)?;
            return order::give(&*self.storage, Order::Resolve { to, number, retries });
        }
        let mut outbox = self.rows(partition..partition + 1, rows::starting_with(OUTBOX));
        let row_or_error = outbox.find(|row| match row {
            Ok((_, (key, _))) => rows::number_of(key) == Some(number),
            Err(_) => true,
        });
        let failures = self.failures(partition)?;
        let Some(row) = row_or_error else { return Ok(false) };
        let (_, (key, _)) = row?;
        let is_set_aside = failures.get(&number).is_some_and(|record| record.is_set_aside);
        if !is_set_aside {
            return Ok(false);
        }
        let mut changes = vec![(partition, delete_failures(number))];
        if !retries {
            changes.push((partition, Change::delete(key)));
        }
        Target::claim(self, &[])?.write(changes)?;
        Ok(true)
    }
}
