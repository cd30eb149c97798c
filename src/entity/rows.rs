//! The keys of a partition's rows, and changes of them. A change of these formats needs a new [`FORMAT`].
//!
//! | key | value |
//! |---|---|
//! | `0` address offset | a message of a durable topic |
//! | `1` address `0` | version, snapshot |
//! | `1` address position | version, name of the method, arguments: an event after the snapshot |
//! | `2 1` sender number | floor, answer: a receipt |
//! | `2 2` number | partition, message: an entry of the outbox |
//! | `2 2` address name number | the same, for the tick of a reminder |
//! | `2 3` address name | due time, period, message: a reminder |
//! | `3`, in partition 0 | the version of these formats in decimal digits; missing in version 1 |
//! | `4` number | the failures of an entry of the outbox |
//! | `5` day id | hash of the arguments, answer: an idempotent call |
//! | `6`, in partition 0 | the classes of the builds that have used the store |
//! | `7` sender number | the unfinished trials of a message |
//!
//! A build that lacks the kinds from `4` on does not read them.
//!
//! An address is the length and the name of the class, then the length and the encoded key. Numbers are big-endian.

use std::{collections::BTreeMap, ops::Range};

pub(crate) use actinic_actors::entities::core::PARTITIONS;
use actinic_actors::format::FormatVersion;

use crate::storage::{each_row, successor, Batch, Storage, StorageError, StorageUrl};

/// The version of the keys and values in every kind of store.
const FORMAT: FormatVersion = FormatVersion(1);

pub(crate) const LOG: &[u8] = &[0];
pub(crate) const STATE: &[u8] = &[1];
pub(crate) const RECEIPT: &[u8] = &[2, 1];
pub(crate) const OUTBOX: &[u8] = &[2, 2];
pub(crate) const REMINDER: &[u8] = &[2, 3];
pub(crate) const FORMAT_MARK: &[u8] = &[3];
pub(crate) const FAILURES: &[u8] = &[4];
pub(crate) const ANSWER: &[u8] = &[5];
pub(crate) const SCHEMA: &[u8] = &[6];
pub(crate) const TRIAL: &[u8] = &[7];

/// The value of [`FORMAT_MARK`] while the store is the target of a copy or an import.
pub(crate) const INCOMPLETE: &[u8] = b"incomplete";

/// Refuses a store with rows of a newer format. It only reads.
pub(crate) fn check_format(storage: &dyn Storage, url: &StorageUrl) -> Result<(), StorageError> {
    each_row(storage, 0, FORMAT_MARK.to_vec()..successor(FORMAT_MARK), |(_, mark)| {
        if mark == INCOMPLETE {
            return Err(StorageError::new(url, "a copy or an import to it was interrupted; run that again"));
        }
        FORMAT.check_mark(&mark).map_err(|error| StorageError::new(url, error))
    })
}

/// The keys of receipts, outbox, reminders and failures, with [`FORMAT_MARK`] among them.
pub(crate) fn ledger() -> Range<Vec<u8>> {
    vec![2]..vec![5]
}

/// The key of a row that belongs to `owner` and has a number.
pub(crate) fn numbered(table: &[u8], owner: &[u8], number: u64) -> Vec<u8> {
    [table, owner, &number.to_be_bytes()].concat()
}

/// The keys of the rows of `owner` with these numbers.
pub(crate) fn range(table: &[u8], owner: &[u8], numbers: Range<u64>) -> Range<Vec<u8>> {
    numbered(table, owner, numbers.start)..numbered(table, owner, numbers.end)
}

/// The keys that begin with `prefix`, which has a byte below 255.
pub(crate) fn starting_with(prefix: &[u8]) -> Range<Vec<u8>> {
    let mut end = prefix[..prefix.iter().rposition(|byte| *byte < u8::MAX).map_or(0, |last| last + 1)].to_vec();
    end.last_mut().into_iter().for_each(|last| *last += 1);
    prefix.to_vec()..end
}

/// The version, the method and the arguments in the row of an event.
pub(crate) fn split_event(event: &[u8]) -> Option<(u32, &[u8], &[u8])> {
    let (version, rest) = event.split_first_chunk()?;
    let (len, rest) = rest.split_first()?;
    let (method, arguments) = rest.split_at_checked((*len).into())?;
    Some((u32::from_be_bytes(*version), method, arguments))
}

/// A key without the number at its end.
pub(crate) fn owner_of(key: &[u8]) -> &[u8] {
    key.split_last_chunk::<8>().map_or(key, |(owner, _)| owner)
}

/// The number at the end of a key.
pub(crate) fn number_of(key: &[u8]) -> Option<u64> {
    key.last_chunk().copied().map(u64::from_be_bytes)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Put(Vec<u8>, Vec<u8>),
    Delete(Range<Vec<u8>>),
}

impl Change {
    pub(crate) fn delete(key: Vec<u8>) -> Self {
        let end = successor(&key);
        Self::Delete(key..end)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let (Self::Put(one, other) | Self::Delete(Range { start: one, end: other })) = self;
        one.len() + other.len()
    }
}

/// The batch with the same effect as `changes` in their order. Of several puts to a key, only the last one remains.
pub(crate) fn batch_of(partition: u16, epoch: u64, changes: Vec<Change>) -> Batch {
    let (mut deletes, mut puts) = (Vec::<Range<Vec<u8>>>::new(), BTreeMap::new());
    for change in changes {
        match change {
            Change::Put(key, value) => drop(puts.insert(key, value)),
            Change::Delete(keys) => {
                let covered: Vec<Vec<u8>> = puts.range(keys.clone()).map(|(key, _)| Vec::clone(key)).collect();
                covered.iter().for_each(|key| drop(puts.remove(key)));
                deletes.push(keys);
            }
        }
    }
    deletes.sort_unstable_by(|one, other| one.start.cmp(&other.start));
    deletes.dedup_by(|later, earlier| {
        let overlaps = later.start <= earlier.end;
        if overlaps && later.end > earlier.end {
            earlier.end = std::mem::take(&mut later.end);
        }
        overlaps
    });
    Batch { partition, epoch, deletes, puts: puts.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_effect_of_its_changes_in_order() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let change = |_| {
                let key = random.u8(..12);
                match random.bool() {
                    true => Change::Put(vec![key], vec![random.u8(..)]),
                    false => Change::Delete(vec![key]..vec![key + random.u8(1..4)]),
                }
            };
            let changes: Vec<Change> = (0..8).map(change).collect();
            let apply = |changes: Vec<Change>| {
                let mut rows: BTreeMap<_, _> = (0..16).map(|key| (vec![key], vec![])).collect();
                for change in changes {
                    match change {
                        Change::Put(key, value) => drop(rows.insert(key, value)),
                        Change::Delete(keys) => rows.retain(|key, _| !keys.contains(key)),
                    }
                }
                rows
            };
            let Batch { deletes, puts, .. } = batch_of(0, 1, changes.clone());
            let merged = deletes
                .into_iter()
                .map(Change::Delete)
                .chain(puts.into_iter().map(|(key, value)| Change::Put(key, value)));
            assert_eq!(apply(merged.collect()), apply(changes));
        }
    }
}
