//! The history of changes, from which a subscriber resumes.
//!
//! Each change of a watched row gets a number. The newest changes are stored in rows that are written together with the changed
//! rows: one history row for each log entry. A history row contains the changed keys, not their values. A subscriber that resumes
//! gets the current value of each changed key once, in the order of the last changes.
//!
//! Invariants:
//! - Numbers are consecutive from 1, and equal on every replica, so a subscriber can resume at another replica.
//! - The configured number of changes is kept, plus at most one more history row.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{core::ShardFailed, Filter};
use crate::{
    record::{self, RecordError},
    sorted::SortedMap,
    store::{Batch, Column, Store},
    tables::{keys, limits::COUNT_MAX, Table, Update},
};

/// A change of a watched row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The change's number in its shard: consecutive from 1. A subscriber resumes after the last change that it received.
    pub sequence: u64,
    pub table: Table,
    /// The row's key, as [`crate::tables::keys`] creates it.
    pub key: Bytes,
    /// The current row. `None` if it was deleted.
    pub value: Option<Bytes>,
}

impl Change {
    /// Decodes the row. `None` if it was deleted.
    ///
    /// # Errors
    /// [`RecordError`] if the row does not fit the table, or was written by a newer build.
    pub fn update(&self) -> Result<Option<Update>, RecordError> {
        let Some(value) = &self.value else { return Ok(None) };
        Update::decode(self.table, value).map(Some)
    }
}

/// One change, as a history row stores it.
#[derive(Serialize, Deserialize)]
struct Changed {
    table: Table,
    key: Bytes,
}

/// The changes of one history row. The key of the row is the number of its last change.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ChangedRow(Vec<Changed>);

record::records! { ChangedRow = "changes" }

/// The index of the history rows.
pub(super) struct ChangeLog {
    /// The first and the last number in each row.
    rows: VecDeque<(u64, u64)>,
    next: u64,
    len_max: u64,
    /// Changes that have a number, but are not in a batch yet.
    pending: ChangedRow,
}

fn number_of(key: &[u8]) -> Result<u64, ShardFailed> {
    keys::trailing_number(key).ok_or_else(|| ShardFailed::corrupt(Column::Changes, key))
}

const PAGE: usize = 256;

/// Calls `each` for every history row, starting at the row that contains change `from`. `each` gets the number of the row's first
/// change, and the row's changes.
fn rows_from(store: &impl Store, mut from: u64, mut each: impl FnMut(u64, Vec<Changed>)) -> Result<(), ShardFailed> {
    loop {
        let rows = store.scan(Column::Changes, b"", &keys::number(from), PAGE)?;
        let is_full_page = rows.len() == PAGE;
        for (key, value) in rows {
            let last = number_of(&key)?;
            let ChangedRow(changes) = record::decode(&value)?;
            // A valid row contains at least one change, has no change number below 1, and leaves room for further change numbers.
            let count = changes.len() as u64;
            if count == 0 || count > last || last >= COUNT_MAX {
                return Err(ShardFailed::corrupt(Column::Changes, &key));
            }
            let first = last - count + 1;
            from = last + 1;
            each(first, changes);
        }
        if !is_full_page {
            return Ok(());
        }
    }
}

impl ChangeLog {
    /// Loads the history in `store`. The next change gets the number `next`.
    pub(super) fn open(store: &impl Store, next: u64, len_max: u64) -> Result<Self, ShardFailed> {
        let mut rows = VecDeque::new();
        rows_from(store, 0, |first, changes| {
            let last = first + changes.len() as u64 - 1;
            rows.push_back((first, last));
        })?;
        if let Some((_, last)) = rows.back()
            && *last >= next
        {
            return Err(ShardFailed::corrupt(Column::Changes, &keys::number(*last)));
        }
        Ok(Self { rows, next, len_max: len_max.max(1), pending: ChangedRow::default() })
    }

    fn first(&self) -> u64 {
        match self.rows.front() {
            Some((first, _)) => *first,
            None => self.next - self.pending.0.len() as u64,
        }
    }

    /// The number of the last change. Zero before the first change.
    pub(super) fn last(&self) -> u64 {
        self.next - 1
    }

    /// Adds a change and returns its number.
    pub(super) fn append(&mut self, table: Table, key: Bytes) -> u64 {
        let sequence = self.next;
        self.pending.0.push(Changed { table, key });
        self.next += 1;
        sequence
    }

    /// Completes the current history row, adds it to `batch`, and drops rows beyond the limit. Called once for each log entry, so
    /// the rows are equal on every replica.
    pub(super) fn write(&mut self, batch: &mut Batch) -> Result<(), ShardFailed> {
        let pending = std::mem::take(&mut self.pending);
        if pending.0.is_empty() {
            return Ok(());
        }
        let last = self.last();
        let row = record::encode(&pending)?;
        batch.put(Column::Changes, keys::number(last), row);
        let first = last + 1 - pending.0.len() as u64;
        self.rows.push_back((first, last));
        while let Some(&(_, last_of_oldest_row)) = self.rows.front()
            && last - last_of_oldest_row >= self.len_max
        {
            batch.delete(Column::Changes, keys::number(last_of_oldest_row));
            self.rows.pop_front();
        }
        Ok(())
    }

    /// Whether every change after `sequence` is in the history.
    pub(super) fn covers(&self, sequence: u64) -> bool {
        self.first() <= sequence.saturating_add(1) && sequence < self.next
    }

    /// The rows of `filter` that changed after `sequence`: each once, with its current value, in the order of the last changes.
    pub(super) fn since(&self, store: &impl Store, sequence: u64, filter: &Filter) -> Result<Vec<Change>, ShardFailed> {
        let mut last_changes: SortedMap<Bytes, u64> = SortedMap::new();
        rows_from(store, sequence.saturating_add(1), |first, changes| {
            for (number, Changed { table, key }) in (first..).zip(changes) {
                if number > sequence && filter.matches(table, &key) {
                    last_changes.insert(key, number);
                }
            }
        })?;
        let mut ordered: Vec<_> = last_changes.into_iter().collect();
        ordered.sort_unstable_by_key(|(_, number)| *number);
        let table = filter.table;
        let mut changes = Vec::with_capacity(ordered.len());
        for (key, number) in ordered {
            let value = store.get(table.column(), &key)?;
            changes.push(Change { sequence: number, table, key, value });
        }
        Ok(changes)
    }

    /// Checks that the index fits the rows.
    pub(super) fn sanity_check(&self, store: &impl Store) -> Result<(), ShardFailed> {
        assert!(self.pending.0.is_empty(), "every numbered change is written");
        let kept = Self::open(store, self.next, self.len_max)?;
        assert_eq!(kept.rows, self.rows, "rows of the history");
        let numbers = self.rows.iter().flat_map(|(first, last)| *first..=*last);
        assert!(numbers.eq(self.first()..self.next), "the history has no gaps");
        let changes_after_oldest_row = self.rows.front().map_or(0, |(_, last)| self.last() - last);
        assert!(changes_after_oldest_row < self.len_max, "the history is within its bound");
        Ok(())
    }
}
