//! `StoredRoster`: the directory of a service and the counts of its replicas, in two further partitions of any [`Storage`].
//!
//! The *count* of a replica is its sign of life: a number that the replica changes in each round.
//!
//! A storage has no compare-and-swap, but it has epochs. A change of the directory claims the directory's partition, reads, and commits.
//! The commit fails if another replica has claimed that partition meanwhile. All replicas write their counts with the same epoch, which is
//! stored in a row of the counts' partition.

use std::{ops::Range, sync::Arc};

use actinic_actors::{entities::core::directory::Directory, panics, sorted::SortedMap};
use actinic_gcs::JobId;
use parking_lot::Mutex;

use crate::{
    entity::record::{
        rows::PARTITIONS,
        wire::{from_stored, stored_record},
    },
    storage::{each_row_from, successor, Batch, Page, Role, Row, Scan, Storage, StorageError, StorageUrl},
};

pub(crate) const DIRECTORY: u16 = PARTITIONS;
pub(crate) const COUNTS: u16 = PARTITIONS + 1;
/// The key of the directory in `DIRECTORY`, and of the epoch in `COUNTS`. The key of a count is the id of its replica.
const KEY: &[u8] = &[0];
/// The epoch of the counts before any epoch has been read.
const NO_EPOCH: u64 = 0;

fn all_keys() -> Range<Vec<u8>> {
    KEY.to_vec()..vec![u8::MAX]
}

pub(crate) struct Counts {
    pub(super) epoch: u64,
    pub(super) of_replicas: SortedMap<JobId, u64>,
}

pub(crate) struct StoredRoster {
    /// `None` after the roster is closed.
    storage: Mutex<Option<Arc<dyn Storage>>>,
    url: StorageUrl,
    /// The directory that was last read or written, with its bytes.
    latest: Mutex<(Vec<u8>, Arc<Directory>)>,
    /// Held during a change of the directory, since two concurrent changes by one process would make each other fail.
    changing: Mutex<()>,
}

impl StoredRoster {
    pub(crate) fn open(url: &StorageUrl, namespace: &str, role: Role) -> Result<Self, StorageError> {
        let storage = url.open_namespace(None, namespace, role)?;
        let storage = Mutex::new(Some(storage.into()));
        Ok(Self { storage, url: url.clone(), latest: Mutex::default(), changing: Mutex::default() })
    }

    fn error(&self, message: impl std::fmt::Display) -> StorageError {
        StorageError::new(&self.url, message)
    }

    pub(super) fn storage(&self) -> Result<Arc<dyn Storage>, StorageError> {
        self.storage.lock().clone().ok_or_else(|| self.error("the runtime was shut down"))
    }

    /// Releases the storage. Handles to entities can keep the roster alive, and must not keep the storage open.
    pub(super) fn close(&self) {
        let storage = self.storage.lock().take();
        panics::contain_drop(storage);
    }

    fn ask<T>(&self, request: impl FnOnce(&dyn Storage) -> Result<T, StorageError>) -> Result<T, StorageError> {
        let answer = panics::catch(|| {
            let storage = self.storage()?;
            request(&*storage)
        });
        answer.unwrap_or_else(|panic| Err(self.error(panic.message)))
    }

    fn claim(&self, partition: u16) -> Result<u64, StorageError> {
        let epochs = self.ask(|storage| storage.claim(&[partition]))?;
        epochs.first().copied().ok_or_else(|| self.error("a claim has given no epoch"))
    }

    fn commit(&self, batch: Batch) -> Result<bool, StorageError> {
        let written = self.ask(|storage| storage.commit(&[batch]))?;
        Ok(written == [true])
    }

    /// The directory as last read or written. It does not block.
    pub(crate) fn latest(&self) -> Arc<Directory> {
        let (_, directory) = &*self.latest.lock();
        directory.clone()
    }

    pub(crate) fn read(&self) -> Result<Arc<Directory>, StorageError> {
        let page = self.ask(|storage| storage.scan(DIRECTORY, KEY..&successor(KEY), 1))?;
        self.on_read(page)
    }

    /// Reads the directory and the counts. The counts are no older than the directory.
    pub(super) fn read_with_counts(&self) -> Result<(Arc<Directory>, Counts), StorageError> {
        let scans = [DIRECTORY, COUNTS].map(|partition| Scan { partition, keys: all_keys(), limit: 1_024 });
        let pages = self.ask(|storage| storage.scan_many(&scans))?;
        let [directory_page, counts_page] = pages.try_into().map_err(|_| self.error("a scan has given no page"))?;
        let directory = self.on_read(directory_page)?;
        let counts = self.counts_from(counts_page)?;
        Ok((directory, counts))
    }

    fn on_read(&self, mut page: Page) -> Result<Arc<Directory>, StorageError> {
        // A missing row gives empty bytes, which stand for the default directory.
        let (_, bytes) = page.rows.pop().unwrap_or_default();
        let (latest_bytes, latest) = &mut *self.latest.lock();
        if bytes != *latest_bytes {
            let directory = if bytes.is_empty() {
                Directory::default()
            } else {
                from_stored(&bytes).map_err(|error| self.error(error))?
            };
            *latest_bytes = bytes;
            *latest = Arc::new(directory);
        }
        Ok(latest.clone())
    }

    /// One attempt to apply `change` to the current directory. Returns the new directory. After an error, the change may have taken effect.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Directory)) -> Result<Arc<Directory>, StorageError> {
        let _changing = self.changing.lock();
        // The claim also keeps an earlier attempt from taking effect later.
        let epoch = self.claim(DIRECTORY)?;
        let before = self.read()?;
        let mut directory = Directory::clone(&before);
        change(&mut directory);
        if directory == *before {
            return Ok(before);
        }
        let record = stored_record(&directory).map_err(|error| self.error(error))?;
        let bytes: Vec<u8> = record.into();
        let puts = vec![(KEY.to_vec(), bytes.clone())];
        let is_written = self.commit(Batch { partition: DIRECTORY, epoch, deletes: Vec::new(), puts })?;
        if !is_written {
            return Err(self.error("another replica has changed the directory at the same time"));
        }
        let directory = Arc::new(directory);
        *self.latest.lock() = (bytes, directory.clone());
        Ok(directory)
    }

    fn counts_from(&self, first_page: Page) -> Result<Counts, StorageError> {
        let mut counts = Counts { epoch: NO_EPOCH, of_replicas: SortedMap::new() };
        let add = |(key, value): Row| {
            let value = value.try_into().map_err(|_| self.error("a count is damaged"))?;
            let value = u64::from_be_bytes(value);
            match key.try_into() {
                Ok(replica) => {
                    counts.of_replicas.insert(JobId(u32::from_be_bytes(replica)), value);
                }
                // A key that is not the id of a replica is the key of the epoch.
                Err(_) => counts.epoch = value,
            }
            Ok(())
        };
        self.ask(|storage| each_row_from(first_page, storage, COUNTS, all_keys(), add))?;
        Ok(counts)
    }

    /// Writes the count of a replica with the epoch of its last read, and deletes the counts of the replicas in `forgotten`.
    pub(super) fn beat(&self, epoch: u64, own: (JobId, u64), forgotten: &[JobId]) -> Result<(), StorageError> {
        let (own_job, own_count) = own;
        let key = |replica: JobId| replica.0.to_be_bytes().to_vec();
        let write = |epoch: u64, epoch_row: Option<Row>| {
            if epoch == NO_EPOCH {
                return Ok(false);
            }
            let mut puts = vec![(key(own_job), own_count.to_be_bytes().to_vec())];
            if let Some(epoch_row) = epoch_row {
                puts.push(epoch_row);
            }
            let deletes = forgotten.iter().map(|replica| key(*replica)..successor(&key(*replica))).collect();
            self.commit(Batch { partition: COUNTS, epoch, deletes, puts })
        };
        let mut is_written = write(epoch, None)?;
        if !is_written {
            let (_, counts) = self.read_with_counts()?;
            is_written = write(counts.epoch, None)?;
        }
        if !is_written {
            let new_epoch = self.claim(COUNTS)?;
            let epoch_row = (KEY.to_vec(), new_epoch.to_be_bytes().to_vec());
            is_written = write(new_epoch, Some(epoch_row))?;
        }
        if !is_written {
            return Err(self.error("another replica has claimed the counts at the same time"));
        }
        Ok(())
    }
}
