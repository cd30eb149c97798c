//! Computes the rows of the tables from the stored states.
//!
//! A host marks each partition that it claims with the new epoch and a hash of the table definitions. If the previous epoch's mark is
//! missing or differs, something else has written the states, such as an older build or an import. The host then *fills* the tables anew.
//!
//! Invariant: neither a refused row nor a locked table prevents the entities of a partition from running.

use std::sync::Arc;

use actinic_actors::sorted::SortedMap;
use xxhash_rust::xxh3::xxh3_64;

use super::Store;
use crate::{
    entity::{
        class::{
            table::{all as classes_with_tables, without_nul, ClassTable},
            EntityType,
        },
        record::{
            key_text,
            rows::{self, Change, TABLES_MARK},
        },
        warning::warn,
    },
    storage::{
        tables::{claim, row_of, Refusal, RefusalCause, RowAction},
        Page, Storage, StorageError, StorageUrl,
    },
};

/// The size after which a commit takes no further row.
const COMMIT_BYTES: usize = 256 << 10;

fn mark(epoch: u64) -> Vec<u8> {
    let hashes = classes_with_tables().map(|(class, table)| {
        let definition = (class.name, class.version(), &table.shape, table.revision);
        // Earlier releases wrote keys that are not plain in another format. The salt changes the hash, so such tables are filled again.
        let salt = if class.has_plain_keys() { "" } else { "readable keys" };
        xxh3_64(format!("{definition:?}{salt}").as_bytes())
    });
    let tables_hash = hashes.fold(0, u64::wrapping_add);
    [epoch, tables_hash].map(u64::to_be_bytes).concat()
}

enum Stop {
    Locked(Refusal),
    Failed(StorageError),
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

struct Fill<'a> {
    storage: &'a Arc<dyn Storage>,
    url: &'a StorageUrl,
    /// The epoch of each claimed partition.
    epochs: SortedMap<u16, u64>,
}

impl Fill<'_> {
    /// Writes changes of any partitions, apart from the rows that a table refuses.
    fn write(&self, changes: &[(u16, Change)]) -> Result<(), Stop> {
        let Some((_, first_change)) = changes.first() else { return Ok(()) };
        let mut parts = SortedMap::<u16, Vec<Change>>::new();
        for (partition, change) in changes {
            parts.entry(*partition).or_default().push(change.clone());
        }
        let batches: Vec<_> = parts
            .into_iter()
            .map(|(partition, changes)| rows::batch_of(partition, self.epochs[&partition], changes))
            .collect();
        let outcome = self.storage.commit_with_tables(&batches)?;
        match outcome {
            Ok(written) if written.contains(&false) => {
                Err(StorageError::new(self.url, "another process has claimed a partition").into())
            }
            Ok(_) => Ok(()),
            Err(refusal) if refusal.cause != RefusalCause::Row => Err(Stop::Locked(refusal)),
            Err(Refusal { message, .. }) if changes.len() == 1 => {
                // The change of a sweep has an empty key.
                warn(|| match row_of(first_change).unwrap_or_default() {
                    (table, "") => format!("`{table}` keeps outdated rows, since it refuses their deletion: {message}"),
                    (table, key) => format!("`{table}` has refused the row {key:?}, which is left out: {message}"),
                });
                Ok(())
            }
            Err(_) => {
                // Halve the changes until each refused row is alone.
                let (front, back) = changes.split_at(changes.len() / 2);
                self.write(front)?;
                self.write(back)
            }
        }
    }

    /// Computes the rows of one table for the `stale` partitions, which runs user code.
    fn fill_table(&self, class: &EntityType, table: &ClassTable, stale: &[u16]) -> Result<(), Stop> {
        let claim_of = |partition: u16| claim(partition, self.epochs[&partition]);
        let store = Store::reading(self.storage.clone());
        let mut entities = store.entity_rows(class.name, stale.to_vec()).peekable();
        // The previous host of these partitions may run another build, which may have added a column since this process started.
        if entities.peek().is_some() {
            self.storage.prepare_table(&table.shape)?;
        }
        let mut renames = Vec::new();
        let mut puts = Vec::new();
        let mut bytes = 0;
        while let Some(entity) = entities.next() {
            let entity = entity.map_err(|error| StorageError::new(self.url, error))?;
            let address = &entity.address;
            let partition = address.partition();
            let own_claim = claim_of(partition);
            let former_key = without_nul(&key_text::in_former_format(address.key()));
            let key = without_nul(&address.key_text());
            if former_key != key {
                let rename = table.shape.change(RowAction::Rename, own_claim, &former_key, vec![key.into()]);
                renames.push((partition, rename));
            }
            let change = entity.run(|| {
                let state = entity.state(class)?;
                table.change(RowAction::Fill, own_claim, address, Some(&*state))
            });
            match change {
                Ok(change) => {
                    bytes += change.size_bytes();
                    puts.push((partition, change));
                }
                Err(why) => warn(|| format!("{address} gets no row in `{}`: {why}", table.shape.name)),
            }
            if bytes > COMMIT_BYTES || entities.peek().is_none() {
                self.write(&std::mem::take(&mut renames))?;
                self.write(&std::mem::take(&mut puts))?;
                bytes = 0;
            }
        }
        let mut sweeps = Vec::with_capacity(stale.len());
        for &partition in stale {
            let sweep = table.shape.change(RowAction::Sweep, claim_of(partition), "", Vec::new());
            sweeps.push((partition, sweep));
        }
        self.write(&sweeps)
    }
}

/// Makes the tables current for partitions that were just claimed, before any of their entities runs. Runs user code.
pub(crate) fn fill(
    storage: &Arc<dyn Storage>,
    url: &StorageUrl,
    claims: &[(u16, u64)],
    marks: Vec<Page>,
) -> Result<(), StorageError> {
    let fill = Fill { storage, url, epochs: claims.iter().copied().collect() };
    let mut stale = Vec::new();
    for ((partition, epoch), page) in claims.iter().zip(marks) {
        let has_previous_mark = page.rows.iter().any(|(_, found)| *found == mark(epoch - 1));
        if !has_previous_mark {
            stale.push(*partition);
        }
    }
    let mut claims_to_mark = claims.to_vec();
    for (class, table) in classes_with_tables() {
        match fill.fill_table(class, table, &stale) {
            Ok(()) => {}
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::Locked(Refusal { message, .. })) => {
                let name = table.shape.name;
                warn(|| format!("`{name}` is locked, so it can have outdated rows until the next start: {message}"));
                claims_to_mark.retain(|(partition, _)| !stale.contains(partition));
            }
        }
    }
    let new_marks: Vec<_> = claims_to_mark
        .into_iter()
        .map(|(partition, epoch)| (partition, Change::Put(TABLES_MARK.to_vec(), mark(epoch))))
        .collect();
    fill.write(&new_marks).map_err(|stop| match stop {
        Stop::Failed(error) => error,
        Stop::Locked(refusal) => StorageError::new(url, refusal.message),
    })
}
