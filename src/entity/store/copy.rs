//! Copies a namespace from one storage to another.

use std::ops::Range;

use super::Store;
use crate::{
    entity::rows::{FORMAT_MARK, INCOMPLETE, PARTITIONS, SCHEMA},
    error::Result,
    storage::{successor, Batch, Role, Row, Storage, StorageError, StorageUrl},
};

/// The size after which a commit takes no further row.
const COMMIT_BYTES: usize = 1 << 20;

fn all_keys() -> Range<Vec<u8>> {
    vec![0]..vec![u8::MAX]
}

/// The claimed partitions of the storage that gets the copy.
struct Target<'a> {
    url: &'a StorageUrl,
    storage: &'a dyn Storage,
    epochs: Vec<u64>,
}

impl Target<'_> {
    fn write(&self, partition: u16, delete: Option<Range<Vec<u8>>>, puts: Vec<Row>) -> Result<(), StorageError> {
        let batch =
            Batch { partition, epoch: self.epochs[usize::from(partition)], deletes: Vec::from_iter(delete), puts };
        let is_written = self.storage.commit(&[batch])? == [true];
        is_written
            .then_some(())
            .ok_or_else(|| StorageError::new(self.url, "another process has claimed it during the copy"))
    }
}

impl Store {
    /// Copies all states, messages, reminders and topics of a namespace to another storage. Returns the number of rows.
    ///
    /// If it is interrupted, runtimes refuse the target. Run it again then.
    ///
    /// # Errors
    /// If a runtime uses one of the two, the source is empty, the target is not, or a storage fails.
    pub fn copy(from: &str, to: &str, namespace: &str) -> Result<u64> {
        if Self::open(from, namespace)?.rows(0..PARTITIONS, all_keys()).next().is_none() {
            return Err(StorageError::new(StorageUrl::from(from.to_owned()), "it has no rows in this namespace").into());
        }
        let (source, url) = (Self::open_as(from, namespace, Role::Embedded)?, StorageUrl::from(to.to_owned()));
        let copy = Self { storage: url.open_namespace(None, namespace, Role::Embedded)?.into() };
        let mark = FORMAT_MARK.to_vec()..successor(FORMAT_MARK);
        let is_incomplete =
            copy.rows(0..1, mark.clone()).next().transpose()?.is_some_and(|(_, (_, mark))| mark == INCOMPLETE);
        if !is_incomplete && copy.rows(0..PARTITIONS, vec![0]..SCHEMA.to_vec()).next().transpose()?.is_some() {
            return Err(StorageError::new(url, "it has rows in this namespace; copy to an empty one").into());
        }
        let partitions = Vec::from_iter(0..PARTITIONS);
        let (used, mut epochs) = (source.storage.claim(&partitions)?, copy.storage.claim(&partitions)?);
        // The numbers of messages derive from the epoch, and a receiver ignores one that is not new.
        while epochs.iter().zip(&used).any(|(epoch, used)| epoch < used) {
            epochs = copy.storage.claim(&partitions)?;
        }
        let (target, mut count) = (Target { url: &url, storage: &*copy.storage, epochs }, 0);
        for partition in partitions {
            let mut puts = Vec::from_iter((partition == 0).then(|| (FORMAT_MARK.to_vec(), INCOMPLETE.to_vec())));
            let (mut delete, mut bytes) = (Some(all_keys()), 0);
            for row in source.rows(partition..partition + 1, all_keys()) {
                let (_, (key, value)) = row?;
                (count, bytes) = (count + 1, bytes + key.len() + value.len());
                puts.extend((key != FORMAT_MARK).then_some((key, value)));
                if bytes >= COMMIT_BYTES {
                    target.write(partition, delete.take(), std::mem::take(&mut puts))?;
                    bytes = 0;
                }
            }
            target.write(partition, delete, puts)?;
        }
        let format = source.rows(0..1, mark.clone()).map(|row| row.map(|(_, row)| row)).collect::<Result<_>>()?;
        target.write(0, Some(mark), format)?;
        Ok(count)
    }
}
