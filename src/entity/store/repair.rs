//! Deletes entities, and retries or drops messages, in the namespace of a stopped service.

use super::{copy::Target, invalid_id, parse_id, Store, StoredAddress, TABLES_OF_ENTITIES};
use crate::{
    entity::rows::{self, Change, FAILURES, OUTBOX},
    error::Result,
};

fn delete_failures(number: u64) -> Change {
    Change::delete(rows::numbered(FAILURES, &[], number))
}

impl Store {
    /// Deletes the state, the reminders and the publications of an entity. Returns `false` if it has none. Messages stay, so one
    /// that waits for the entity activates it anew.
    ///
    /// # Errors
    /// If this store is not from [`Store::open_stopped`], or the storage fails.
    pub fn delete(&self, entity: &StoredAddress) -> Result<bool> {
        self.stopped_url()?;
        let mut changes = Vec::new();
        // The ticks of its reminders.
        for row in self.rows(entity.partitions(), entity.keys_in(OUTBOX)) {
            let (_, (key, _)) = row?;
            changes.extend(rows::number_of(&key).map(delete_failures).into_iter().chain([Change::delete(key)]));
        }
        if changes.is_empty() && !self.has_rows(entity)? {
            return Ok(false);
        }
        changes.extend(TABLES_OF_ENTITIES.map(|table| Change::Delete(entity.keys_in(table))));
        Target::claim(self, &[])?.write(changes.into_iter().map(|change| (entity.0.partition(), change))).map(|()| true)
    }

    /// As [`retry_message`](crate::entity::retry_message), for the next start of the service.
    ///
    /// # Errors
    /// If this store is not from [`Store::open_stopped`], the id is invalid, or the storage fails.
    pub fn retry_message(&self, id: &str) -> Result<bool> {
        self.resolve(id, true)
    }

    /// As [`drop_message`](crate::entity::drop_message).
    ///
    /// # Errors
    /// As [`Store::retry_message`].
    pub fn drop_message(&self, id: &str) -> Result<bool> {
        self.resolve(id, false)
    }

    fn resolve(&self, id: &str, retries: bool) -> Result<bool> {
        self.stopped_url()?;
        let (partition, number) = parse_id(id).ok_or_else(invalid_id)?;
        let mut outbox = self.rows(partition..partition + 1, rows::starting_with(OUTBOX));
        let found = outbox.find(|row| row.as_ref().map_or(true, |(_, (key, _))| rows::number_of(key) == Some(number)));
        let is_set_aside = self.failures(partition)?.get(&number).is_some_and(|failures| failures.is_set_aside);
        let Some((_, (key, _))) = found.transpose()?.filter(|_| is_set_aside) else { return Ok(false) };
        let changes = [delete_failures(number)].into_iter().chain((!retries).then(|| Change::delete(key)));
        Target::claim(self, &[])?.write(changes.map(|change| (partition, change))).map(|()| true)
    }
}
