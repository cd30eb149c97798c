//! The typed scan: the current states of a class, without an activation.

use super::{damaged, of_class, Store};
use crate::{
    entity::{
        class::{offline::EntityRows, EntityClass},
        record::{
            address::Address,
            rows::{self, PARTITIONS, STATE},
            wire::from_stored,
        },
    },
    storage::{each_row, successor, Page, Row, StorageError},
    Result, TaskErrorKind,
};

impl Store {
    /// Lists the key and the current state of each stored entity of the class `A`. [`Store`] has an example.
    ///
    /// The scan replays the events, but activates no entity, and runs no constructor and no hook.
    ///
    /// Each state includes the calls that were answered before the scan. Different entities are read at different moments.
    /// An entity that does not load gives an error, and the scan continues.
    pub fn states<A: EntityClass>(&self) -> impl Iterator<Item = Result<(A::Key, A)>> + '_ {
        let class = A::entity_type();
        self.entity_rows(class.name, (0..PARTITIONS).collect()).map(move |rows| {
            let rows = rows?;
            let state = rows.state(class).map_err(|why| TaskErrorKind::codec(&rows.address.to_string(), why))?;
            let key = from_stored(rows.address.key())?;
            let state: Box<A> = state.downcast().expect("invariant: a class loads its own type");
            Ok((key, *state))
        })
    }

    pub(crate) fn entity_rows(
        &self,
        class: &str,
        partitions: Vec<u16>,
    ) -> Box<dyn Iterator<Item = Result<EntityRows>> + '_> {
        let pages = self.pages(partitions, rows::starting_with(&of_class(STATE, class)));
        Box::new(pages.flat_map(|page| {
            let entities = match page {
                Ok((partition, page)) => self.entities_of(partition, page),
                Err(error) => Err(error),
            };
            match entities {
                Ok(entities) => entities.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            }
        }))
    }

    /// The entities that have their snapshots in a page.
    fn entities_of(&self, partition: u16, Page { mut rows, has_more }: Page) -> Result<Vec<EntityRows>> {
        let is_snapshot = |key: &[u8]| rows::number_of(key) == Some(0);
        // The events of the last entity may continue on the next page, so that entity is read again as a whole.
        if has_more && let Some(last_start) = rows.iter().rposition(|(key, _)| is_snapshot(key)) {
            let (snapshot_key, _) = &rows[last_start];
            let last_entity = self.whole_entity(partition, snapshot_key)?;
            rows.splice(last_start.., last_entity);
        }
        let mut entities = Vec::<EntityRows>::new();
        // Events before the first snapshot are skipped, since their entity was read as a whole with an earlier page.
        for (key, value) in rows {
            if is_snapshot(&key) {
                let (address, _) = Address::split(&key[STATE.len()..]).ok_or_else(|| damaged(partition, &key))?;
                entities.push(EntityRows { address, snapshot: value, events: Vec::new() });
            } else if let Some(entity) = entities.last_mut() {
                entity.events.push(value);
            }
        }
        Ok(entities)
    }

    /// All rows of an entity. A new snapshot can replace the events between two page reads, so the read repeats if the snapshot changed.
    fn whole_entity(&self, partition: u16, snapshot_key: &[u8]) -> Result<Vec<Row>, StorageError> {
        let keys = rows::starting_with(rows::owner_of(snapshot_key));
        loop {
            let page = self.storage.scan(partition, keys.start.as_slice()..keys.end.as_slice(), super::PAGE_LEN)?;
            if !page.has_more {
                return Ok(page.rows);
            }
            let Some((last_key, _)) = page.rows.last() else { return Ok(page.rows) };
            let rest = successor(last_key)..keys.end.clone();
            let mut rows = page.rows;
            each_row(&*self.storage, partition, rest, |row| {
                rows.push(row);
                Ok::<(), StorageError>(())
            })?;
            let afterwards = self.storage.scan(partition, snapshot_key..&successor(snapshot_key), 1)?;
            if afterwards.rows.first() == rows.first() {
                return Ok(rows);
            }
        }
    }
}
