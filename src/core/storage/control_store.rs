//! The control store as a [`Storage`]. Each partition is a namespace of its key-value table, with the epoch in one row.

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use actinic_actors::{gcs::client::GcsError, runtime::engine::Engine};
use actinic_gcs::{
    shard::Request,
    tables::{keys::STORAGE_PREFIX, limits, KeyValueRead, KeyValueWrite, Reply},
};
use bytes::Bytes;

use super::{successor, Batch, Page, Scan, Storage, StorageError};

/// The key of the epoch. It sorts after the keys of all rows.
const EPOCH: &[u8] = &[0xff];

/// The maximum number of attempts of a claim. An attempt fails if another process claims the partition at the same time.
const CLAIMS_MAX: usize = 8;

/// The number of scans that are sent together. Each reply can have 4 MiB, regardless of the scan's row limit.
const SCANS_AT_ONCE: usize = 32;

pub(super) struct ControlStore {
    engine: Weak<Engine>,
    namespace: String,
}

fn failed(error: impl std::fmt::Display) -> StorageError {
    StorageError::new("control-store", error)
}

/// The stored form of an epoch. Epoch zero stands for a partition that was never claimed, which has no row for its epoch.
fn epoch_bytes(epoch: u64) -> Option<Bytes> {
    if epoch == 0 {
        return None;
    }
    Some(Bytes::copy_from_slice(&epoch.to_be_bytes()))
}

/// The epoch in the reply to a scan of [`EPOCH`], or zero if the partition was never claimed.
fn epoch_of(reply: Reply) -> Result<u64, StorageError> {
    let Reply::Rows(page) = reply else { return Err(failed(format!("unexpected reply {reply:?}"))) };
    let Some((_, value)) = page.items.first() else { return Ok(0) };
    let bytes = value[..].try_into().map_err(failed)?;
    Ok(u64::from_be_bytes(bytes))
}

fn page_of(reply: Reply, limit: usize) -> Result<Page, StorageError> {
    match reply {
        Reply::Rows(page) => Ok(Page {
            has_more: page.next.is_some() || page.items.len() > limit,
            rows: page.items.into_iter().take(limit).map(|(key, value)| (key.into(), value.into())).collect(),
        }),
        other => Err(failed(format!("unexpected reply {other:?}"))),
    }
}

impl ControlStore {
    pub(super) fn new(engine: &Arc<Engine>) -> Self {
        Self { engine: Arc::downgrade(engine), namespace: engine.config.kv_namespace.clone() }
    }

    fn namespace(&self, partition: u16) -> Arc<str> {
        format!("{STORAGE_PREFIX}{}/{partition}", self.namespace).into()
    }

    /// Sends all requests before it waits for the first answer, so that they share the writes of the Raft log.
    fn ask(&self, requests: impl Iterator<Item = Request>) -> Result<Vec<Reply>, StorageError> {
        let engine = self.engine.upgrade().ok_or_else(|| failed(GcsError::Closed))?;
        let pending: Vec<_> = requests.map(|request| engine.gcs.submit(request)).collect();
        // All replies are collected first, so a failure is returned only after all have arrived.
        let replies: Vec<_> = pending.into_iter().map(|reply| reply.wait().map_err(failed)).collect();
        replies.into_iter().collect()
    }

    fn scan_request(&self, partition: u16, keys: Range<&[u8]>) -> Request {
        let from = Bytes::copy_from_slice(keys.start);
        let to = Bytes::copy_from_slice(keys.end);
        Request::Read(KeyValueRead::Scan { namespace: self.namespace(partition), from, to }.into())
    }

    fn epochs(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        let end = successor(EPOCH);
        let replies = self.ask(partitions.iter().map(|partition| self.scan_request(*partition, EPOCH..&end)))?;
        replies.into_iter().map(epoch_of).collect()
    }

    fn write_request(&self, batch: &Batch) -> Request {
        let bytes = Bytes::copy_from_slice;
        let write = KeyValueWrite::Batch {
            namespace: self.namespace(batch.partition),
            guard: Bytes::from_static(EPOCH),
            expected: epoch_bytes(batch.epoch),
            deletes: batch.deletes.iter().map(|keys| (bytes(&keys.start), bytes(&keys.end))).collect(),
            puts: batch.puts.iter().map(|(key, value)| (bytes(key), bytes(value))).collect(),
        };
        Request::Write(write.into())
    }
}

impl Storage for ControlStore {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        for _ in 0..CLAIMS_MAX {
            let epochs = self.epochs(partitions)?;
            let mut claims = Vec::with_capacity(partitions.len());
            for (&partition, &epoch) in partitions.iter().zip(&epochs) {
                let puts = vec![(EPOCH.to_vec(), (epoch + 1).to_be_bytes().to_vec())];
                claims.push(Batch { partition, epoch, deletes: Vec::new(), puts });
            }
            let claimed = self.commit(&claims)?;
            if claimed.into_iter().all(|is_claimed| is_claimed) {
                return Ok(epochs.into_iter().map(|epoch| epoch + 1).collect());
            }
        }
        Err(failed("another process claims the same partitions"))
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        let replies = self.ask(batches.iter().map(|batch| self.write_request(batch)))?;
        Ok(replies.into_iter().map(|reply| reply == Reply::Stored(true)).collect())
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        let scan = Scan { partition, keys: keys.start.to_vec()..keys.end.to_vec(), limit };
        let mut pages = self.scan_many(&[scan])?;
        pages.pop().ok_or_else(|| failed("a scan has no reply"))
    }

    fn scan_many(&self, scans: &[Scan]) -> Result<Vec<Page>, StorageError> {
        let mut pages = Vec::with_capacity(scans.len());
        for chunk in scans.chunks(SCANS_AT_ONCE) {
            let requests = chunk.iter().map(|scan| self.scan_request(scan.partition, &scan.keys.start..&scan.keys.end));
            let replies = self.ask(requests)?;
            for (scan, reply) in chunk.iter().zip(replies) {
                let page = page_of(reply, scan.limit)?;
                pages.push(page);
            }
        }
        Ok(pages)
    }

    fn write_bytes_max(&self) -> usize {
        limits::VALUE_BYTES_MAX
    }
}
