//! The storage of a run: rows in memory. Each replica's access to them is subject to that replica's faults.

use std::{collections::BTreeMap, ops::Range};

use super::{faults, world::World};
use crate::{
    entity::{
        record::rows::{self, FAILURES, OUTBOX, PARTITIONS},
        route::replica::roster::DIRECTORY,
    },
    storage::{Batch, Location, Page, Scan, Storage, StorageError, StorageUrl},
};

const SCHEME: &str = "actinic-simulation";

crate::register_storage!("actinic-simulation", open);

pub(super) fn url() -> StorageUrl {
    StorageUrl::from(format!("{SCHEME}:"))
}

#[derive(Default)]
struct Partition {
    epoch: u64,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Database(BTreeMap<u16, Partition>);

impl Database {
    /// Returns whether the batch was written. That requires the current epoch of its partition.
    fn commit(&mut self, batch: &Batch) -> bool {
        let Some(partition) = self.0.get_mut(&batch.partition) else { return false };
        if partition.epoch != batch.epoch {
            return false;
        }
        for keys in &batch.deletes {
            let deleted: Vec<Vec<u8>> = partition.rows.range(keys.clone()).map(|(key, _)| key.clone()).collect();
            for key in &deleted {
                partition.rows.remove(key);
            }
        }
        partition.rows.extend(batch.puts.iter().cloned());
        true
    }

    fn scan(&self, Scan { partition, keys, limit }: &Scan) -> Page {
        let Some(partition) = self.0.get(partition) else { return Page::default() };
        let in_range = partition.rows.range(keys.start.clone()..).take_while(|(key, _)| **key < keys.end);
        let rows: Vec<_> = in_range.take(*limit).map(|(key, value)| (key.clone(), value.clone())).collect();
        Page { has_more: rows.len() == *limit, rows }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.0.values().flat_map(|partition| &partition.rows).map(|(key, value)| key.len() + value.len()).sum()
    }

    /// Whether any stored message is still pending: it has not taken effect, and has not failed.
    pub(super) fn has_messages(&self) -> bool {
        for (_, partition) in self.0.range(..PARTITIONS) {
            let keys = partition.rows.range(OUTBOX.to_vec()..).map(|(key, _)| key);
            let outbox = keys.take_while(|key| key.starts_with(OUTBOX));
            for number in outbox.filter_map(|key| rows::number_of(key)) {
                let has_failed = partition.rows.contains_key(&rows::numbered(FAILURES, &[], number));
                if !has_failed {
                    return true;
                }
            }
        }
        false
    }
}

struct Connection {
    /// The number of the replica that uses the connection. `None` for an operator, whose requests meet no faults.
    replica: Option<u32>,
}

/// Whether a fault can begin just before or after a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewFaults {
    Possible,
    Excluded,
}

fn error(message: &str) -> StorageError {
    StorageError::new("of the simulation", message)
}

fn open(_location: Location<'_>) -> Result<Box<dyn Storage>, StorageError> {
    let world = World::current().ok_or_else(|| error("no simulation runs on this thread"))?;
    let replica = world.current.borrow().as_ref().map(|process| process.number);
    Ok(Box::new(Connection { replica }))
}

impl Connection {
    /// Runs `operation` on the database, subject to the faults of the connection's replica.
    fn request<T>(&self, new_faults: NewFaults, operation: impl FnOnce(&World) -> T) -> Result<T, StorageError> {
        let world = World::current().ok_or_else(|| error("no simulation runs on this thread"))?;
        let Some(number) = self.replica else { return Ok(operation(&world)) };
        let process = world.process(number).ok_or_else(|| error("the replica has ended"))?;
        let now = world.now();
        let troubles = &process.troubles;
        let reach_storage = || {
            if new_faults == NewFaults::Possible {
                faults::tempt(&world, &process);
            }
            let is_reached = process.is_alive() && now >= troubles.without_storage_until.get();
            if is_reached {
                Ok(())
            } else {
                Err(error("it cannot be reached"))
            }
        };
        reach_storage()?;
        let answer = operation(&world);
        reach_storage()?;
        let free_at = troubles.answers_at.get().max(troubles.stalled_until.get());
        let arrives_at = free_at.max(now + world.latency());
        troubles.answers_at.set(arrives_at + world.faults.delay_of_storage(now));
        let is_lost = now < troubles.loses_answers_until.get() && world.one_in(2);
        if is_lost {
            return Err(error("its answer was lost"));
        }
        Ok(answer)
    }
}

impl Storage for Connection {
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
        self.request(NewFaults::Excluded, |world| {
            let mut database = world.database.borrow_mut();
            let mut epochs = Vec::with_capacity(partitions.len());
            for number in partitions {
                let partition = database.0.entry(*number).or_default();
                partition.epoch += 1;
                epochs.push(partition.epoch);
            }
            epochs
        })
    }

    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
        // The partition after the directory holds the counts that the replicas write routinely.
        let is_routine = batches.iter().all(|batch| batch.partition > DIRECTORY);
        let new_faults = if is_routine { NewFaults::Excluded } else { NewFaults::Possible };
        self.request(new_faults, |world| {
            let mut are_written = Vec::with_capacity(batches.len());
            for batch in batches {
                let is_written = world.database.borrow_mut().commit(batch);
                if is_written && !is_routine {
                    world.limits.on_progress();
                    world.trace.borrow_mut().on_commit(world.now(), self.replica, batch);
                }
                if batch.partition == DIRECTORY {
                    world.disturb(0);
                }
                are_written.push(is_written);
            }
            are_written
        })
    }

    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
        self.request(NewFaults::Excluded, |world| {
            world.database.borrow().scan(&Scan { partition, keys: keys.start.to_vec()..keys.end.to_vec(), limit })
        })
    }

    fn scan_many(&self, scans: &[Scan]) -> Result<Vec<Page>, StorageError> {
        self.request(NewFaults::Excluded, |world| {
            let database = world.database.borrow();
            scans.iter().map(|scan| database.scan(scan)).collect()
        })
    }
}
