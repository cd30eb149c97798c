//! Writes to the namespace of a stopped service, and copies a namespace to another storage.

use actinic_actors::sorted::SortedMap;

use super::{all_keys, Store};
use crate::{
    entity::record::rows::{self, Change, FORMAT_MARK, INCOMPLETE, PARTITIONS, SCHEMA},
    error::Result,
    storage::{successor, Role, Row, Storage, StorageError, StorageUrl},
};

/// The size after which a commit takes no further row.
const COMMIT_BYTES: usize = 1 << 20;

/// The claimed partitions of a stopped service. A former host can no longer write to them.
pub(super) struct Target<'a> {
    url: &'a StorageUrl,
    storage: &'a dyn Storage,
    epochs: Vec<u64>,
}

impl<'a> Target<'a> {
    /// Claims the partitions repeatedly, until the epoch of each is at least its entry in `min_epochs`. An empty list sets no minimum.
    ///
    /// An entry is the partition's latest epoch in the rows that will be written. Message numbers derive from the epoch, and a receiver
    /// ignores a number that is not new.
    pub(super) fn claim(store: &'a Store, min_epochs: &[u64]) -> Result<Self> {
        let url = store.stopped_url()?;
        let partitions = Vec::from_iter(0..PARTITIONS);
        loop {
            let epochs = store.storage.claim(&partitions)?;
            if epochs.iter().zip(min_epochs).all(|(epoch, min_epoch)| epoch >= min_epoch) {
                return Ok(Self { url, storage: &*store.storage, epochs });
            }
        }
    }

    /// Writes changes of any partitions in one commit.
    pub(super) fn write(&self, changes: impl IntoIterator<Item = (u16, Change)>) -> Result<()> {
        let mut parts = SortedMap::<u16, Vec<Change>>::new();
        for (partition, change) in changes {
            parts.entry(partition).or_default().push(change);
        }
        let batches: Vec<_> = parts
            .into_iter()
            .map(|(partition, changes)| rows::batch_of(partition, self.epochs[usize::from(partition)], changes))
            .collect();
        if batches.is_empty() {
            return Ok(());
        }
        let written = self.storage.commit(&batches)?;
        if written != vec![true; batches.len()] {
            return Err(StorageError::new(self.url, "another process has claimed it during the change").into());
        }
        Ok(())
    }

    /// Replaces all rows, and returns the number of new rows. Runtimes refuse the namespace until the replacement is complete.
    pub(super) fn fill(&self, rows: impl Iterator<Item = Result<(u16, Row)>>) -> Result<u64> {
        let clear = |partition| (partition, Change::Delete(all_keys()));
        self.write([clear(0), (0, Change::Put(FORMAT_MARK.to_vec(), INCOMPLETE.to_vec()))])?;
        for partition in 1..PARTITIONS {
            self.write([clear(partition)])?;
        }
        let mut puts = Vec::new();
        // This change is written last, and replaces the mark `INCOMPLETE`.
        let mut final_mark = Change::delete(FORMAT_MARK.to_vec());
        let mut count = 0;
        let mut bytes = 0;
        for row in rows {
            let (partition, (key, value)) = row?;
            count += 1;
            bytes += key.len() + value.len();
            // `TABLES_MARK` is left out, since the tables of the target do not have these entities.
            if key == FORMAT_MARK {
                final_mark = Change::Put(key, value);
            } else if key != rows::TABLES_MARK {
                puts.push((partition, Change::Put(key, value)));
            }
            if bytes >= COMMIT_BYTES {
                self.write(std::mem::take(&mut puts))?;
                bytes = 0;
            }
        }
        self.write(puts)?;
        self.write([(0, final_mark)])?;
        Ok(count)
    }
}

impl Store {
    /// As [`Store::open_stopped`], but creates a missing storage, and accepts an incomplete namespace.
    pub(super) fn open_target(url: &StorageUrl, namespace: &str) -> Result<Self> {
        let storage = url.open_namespace(None, namespace, Role::Embedded)?;
        Ok(Self { storage: storage.into(), stopped: Some(url.clone()) })
    }

    /// Whether the namespace has no data, or only the rows of an interrupted [`Target::fill`].
    pub(super) fn is_vacant(&self) -> Result<bool> {
        let mark_row = self.rows(0..1, FORMAT_MARK.to_vec()..successor(FORMAT_MARK)).next().transpose()?;
        if let Some((_, (_, mark))) = mark_row
            && mark == INCOMPLETE
        {
            return Ok(true);
        }
        // The keys of states, messages, reminders, publications and answers all sort before `SCHEMA`.
        let data_keys = vec![0]..SCHEMA.to_vec();
        let first_row = self.rows(0..PARTITIONS, data_keys).next().transpose()?;
        Ok(first_row.is_none())
    }

    /// Copies all states, messages, reminders and topics of a stopped service to another storage. Returns the number of rows.
    ///
    /// `from` and `to` are [URLs](crate::storage). [`Store::import`] has an example. If the copy is interrupted, runtimes refuse the target
    /// until you have run it again.
    ///
    /// # Errors
    /// If a runtime uses the source or the target, the source is empty, the target is not empty, or a storage fails.
    pub fn copy(from: &str, to: &str, namespace: &str) -> Result<u64> {
        let source = Self::open_stopped(from, namespace)?;
        let url = StorageUrl::from(to.to_owned());
        if source.rows(0..PARTITIONS, all_keys()).next().is_none() {
            let source_url = source.stopped_url()?;
            return Err(StorageError::new(source_url, "it has no rows in this namespace").into());
        }
        let destination = Self::open_target(&url, namespace)?;
        if !destination.is_vacant()? {
            return Err(StorageError::new(url, "it has rows in this namespace; copy to an empty one").into());
        }
        let source_epochs = Target::claim(&source, &[])?.epochs;
        let target = Target::claim(&destination, &source_epochs)?;
        target.fill(source.rows(0..PARTITIONS, all_keys()))
    }
}
