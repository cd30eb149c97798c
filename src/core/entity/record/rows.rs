//! The rows of entities in a [`Storage`]: their format version, and their batches. The crate `actinic-actors` defines their keys.

use std::ops::Range;

pub(crate) use actinic_actors::entities::core::{rows::*, PARTITIONS};
use actinic_actors::{
    format::FormatVersion,
    sorted::{OrderBy, SortedMap},
};

use crate::storage::{each_row, successor, Batch, Storage, StorageError, StorageUrl};

/// The version of the keys and values in every kind of store.
const FORMAT: FormatVersion = FormatVersion(1);

/// The value of [`FORMAT_MARK`] while the store is the target of a copy or an import.
pub(crate) const INCOMPLETE: &[u8] = b"incomplete";

/// Refuses a store with rows of a newer format. The check writes nothing.
pub(crate) fn check_format(storage: &dyn Storage, url: &StorageUrl) -> Result<(), StorageError> {
    each_row(storage, 0, FORMAT_MARK.to_vec()..successor(FORMAT_MARK), |(_, mark)| {
        if mark == INCOMPLETE {
            return Err(StorageError::new(url, "a copy or an import to it was interrupted; run that again"));
        }
        FORMAT.check_mark(&mark).map_err(|error| StorageError::new(url, error))
    })
}

/// The batch with the same effect as `changes` in their order. Of several puts to a key, only the last one remains.
pub(crate) fn batch_of(partition: u16, epoch: u64, changes: Vec<Change>) -> Batch {
    let mut deletes = Vec::<Range<Vec<u8>>>::new();
    let mut puts = SortedMap::new();
    for change in changes {
        match change {
            Change::Put(key, value) => {
                puts.insert(key, value);
            }
            Change::Delete(keys) => {
                let covered: Vec<Vec<u8>> = puts.range(keys.clone()).map(|(key, _)| Vec::clone(key)).collect();
                for key in &covered {
                    puts.remove(key);
                }
                deletes.push(keys);
            }
        }
    }
    merge_ranges(&mut deletes);
    Batch { partition, epoch, deletes, puts: puts.into_iter().collect() }
}

/// Sorts the ranges, and merges those that overlap or touch.
fn merge_ranges(ranges: &mut Vec<Range<Vec<u8>>>) {
    ranges.order_by(|one, other| one.start.cmp(&other.start));
    let mut merged_len = 0;
    for index in 0..ranges.len() {
        let range = std::mem::take(&mut ranges[index]);
        if let Some(last) = ranges[..merged_len].last_mut()
            && range.start <= last.end
        {
            if range.end > last.end {
                last.end = range.end;
            }
        } else {
            ranges[merged_len] = range;
            merged_len += 1;
        }
    }
    ranges.truncate(merged_len);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_effect_of_its_changes_in_order() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let random_change = |_| {
                let key = random.u8(..12);
                if random.bool() {
                    Change::Put(vec![key], vec![random.u8(..)])
                } else {
                    Change::Delete(vec![key]..vec![key + random.u8(1..4)])
                }
            };
            let changes: Vec<Change> = (0..8).map(random_change).collect();
            let apply = |changes: Vec<Change>| {
                let mut rows: SortedMap<_, _> = (0..16).map(|key| (vec![key], vec![])).collect();
                for change in changes {
                    match change {
                        Change::Put(key, value) => {
                            rows.insert(key, value);
                        }
                        Change::Delete(keys) => rows.retain(|key, _| !keys.contains(key)),
                    }
                }
                rows
            };
            let Batch { deletes, puts, .. } = batch_of(0, 1, changes.clone());
            let deletes = deletes.into_iter().map(Change::Delete);
            let puts = puts.into_iter().map(|(key, value)| Change::Put(key, value));
            assert_eq!(apply(deletes.chain(puts).collect()), apply(changes));
        }
    }
}
