//! The storage of a run: rows in memory. Each replica's access to them is subject to that replica's faults.

use std::{collections::BTreeMap, ops::Range, rc::Rc};

use super::{faults, process::Process, world::World};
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
        let rows = partition.rows.range(keys.start.clone()..).take_while(|(key, _)| **key < keys.end);
        let rows: Vec<_> = rows.take(*limit).map(|(key, value)| (key.clone(), value.clone())).collect();
        Page { has_more: rows.len() == *limit, rows }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.0.values().flat_map(|partition| &partition.rows).map(|(key, value)| key.len() + value.len()).sum()
    }

    /// Whether a stored message has neither taken effect nor failed.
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

/// The connection of the replica with this number. `None` stands for the connection of an operator.
struct Connection(Option<u32>);

fn error(message: &str) -> StorageError {
    StorageError::new("of the simulation", message)
}

fn open(_location: Location<'_>) -> Result<Box<dyn Storage>, StorageError> {
    let world = World::current().ok_or_else(|| error("no simulation runs on this thread"))?;
    let process = world.current.borrow().as_ref().map(|process| process.number);
    Ok(Box::new(Connection(process)))
}

impl Connection {
    /// If `tempts` is set, a fault can begin just before or after the request.
    fn request<T>(&self, tempts: bool, request: impl FnOnce(&World) -> T) -> Result<T, StorageError> {
        let world = World::current().ok_or_else(|| error("no simulation runs on this thread"))?;
        let Some(number) = self.0 else { return Ok(request(&world)) };
        let process = world.process(number).ok_or_else(|| error("the replica has ended"))?;
        let now = world.now();
        let troubles = &process.troubles;
        let check = |process: &Rc<Process>| {
            if tempts {
                faults::tempt(&world, process);
            }
            let is_reached = process.is_alive() && now >= troubles.without_storage_until.get();
            if is_reached {
                Ok(())
            } else {
                Err(error("it cannot be reached"))
            }
        };
        check(&process)?;
        let answer = request(&world);
        check(&process)?;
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
        self.request(false, |world| {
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
        let is_routine = batches.iter().all(|batch| batch.partition > DIRECTORY);
        self.request(!is_routine, |world| {
            let mut are_written = Vec::with_capacity(batches.len());
            for batch in batches {
                let is_written = world.database.borrow_mut().commit(batch);
                if is_written && !is_routine {
                    world.limits.on_progress();
                    world.trace.borrow_mut().on_commit(world.now(), self.0, batch);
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
        self.request(false, |world| {
            world.database.borrow().scan(&Scan { partition, keys: keys.start.to_vec()..keys.end.to_vec(), limit })
        })
    }

    fn scan_many(&self, scans: &[Scan]) -> Result<Vec<Page>, StorageError> {
        self.request(false, |world| {
            let database = world.database.borrow();
            scans.iter().map(|scan| database.scan(scan)).collect()
        })
    }
}
