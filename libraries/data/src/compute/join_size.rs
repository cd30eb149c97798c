//! Estimates the size of the join of two blocks, without computing the joined rows.

use std::{collections::HashMap, ops::Range};

use arrow::{
    array::{Array, ArrayRef, AsArray},
    buffer::NullBuffer,
    compute::SortColumn,
    datatypes::DataType,
    row::Rows,
};
use serde::{Deserialize, Serialize};

use super::{comparable_keys, sort::encoded};
use crate::{types::used_bytes, Result, Table};

/// The memory for the two row numbers of one matching pair during a join.
const PAIR_BYTES: u64 = 8;

/// A range of left rows that gives about one block of the join. A single row with a larger result gives `shares` blocks.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct JoinCut {
    pub(crate) rows: Range<u64>,
    pub(crate) shares: u64,
}

/// The number and the size of the right rows that have one key.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Matches {
    rows: u64,
    bytes: u64,
}

impl Matches {
    /// The size of the join's result for one left row of `left_bytes` bytes.
    pub(crate) fn result_bytes(self, left_bytes: u64) -> u64 {
        self.rows.max(1) * (left_bytes + PAIR_BYTES) + self.bytes
    }
}

/// The keys as bytes, and the rows in which a key is null.
pub(crate) fn encoded_keys(table: &Table, keys: &[String]) -> Result<(Rows, Option<NullBuffer>)> {
    let keys = comparable_keys(table, keys)?;
    let mut nulls = None;
    for key in &keys {
        nulls = NullBuffer::union(nulls.as_ref(), key.logical_nulls().as_ref());
    }
    let columns = keys.into_iter().map(|values| SortColumn { values, options: None }).collect();
    let rows = encoded(columns)?;
    Ok((rows, nulls))
}

/// The size of each row. A text counts with its own length, and any other value with the mean size in its column.
fn row_bytes<'a>(columns: impl Iterator<Item = &'a ArrayRef>, rows: usize) -> Vec<u64> {
    let mut bytes = vec![0; rows];
    for values in columns {
        let offsets = match values.data_type() {
            DataType::Utf8 => Some(values.as_string::<i32>().offsets()),
            DataType::Binary => Some(values.as_binary::<i32>().offsets()),
            _ => None,
        };
        let mean = used_bytes(values).div_ceil(rows.max(1));
        for (row, bytes) in bytes.iter_mut().enumerate() {
            let length = match offsets {
                Some(offsets) => size_of::<i32>() + (offsets[row + 1] - offsets[row]) as usize,
                None => mean,
            };
            *bytes += length as u64;
        }
    }
    bytes
}

/// Calls `read` with the matches of each encoded key of `right`. A row with a null key matches nothing.
fn with_matches<T>(
    right: &Table,
    keys: &[String],
    read: impl FnOnce(&HashMap<&[u8], Matches>) -> Result<T>,
) -> Result<T> {
    let (encoded, nulls) = encoded_keys(right, keys)?;
    let columns = right.schema_ref().fields().iter().zip(right.columns());
    let other_columns = columns.filter(|(field, _)| !keys.contains(field.name())).map(|(_, values)| values);
    let mut matches = HashMap::<&[u8], Matches>::new();
    for (row, bytes) in row_bytes(other_columns, right.num_rows()).into_iter().enumerate() {
        if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
            let of_key = matches.entry(encoded.row(row).data()).or_default();
            of_key.rows += 1;
            of_key.bytes += bytes;
        }
    }
    read(&matches)
}

fn largest(matches: &HashMap<&[u8], Matches>) -> Matches {
    let larger = |a: Matches, b: &Matches| Matches { rows: a.rows.max(b.rows), bytes: a.bytes.max(b.bytes) };
    matches.values().fold(Matches::default(), larger)
}

/// An upper bound on the right rows of any one key, and on their bytes.
pub(crate) fn most_matches(right: &Table, keys: &[String]) -> Result<Matches> {
    with_matches(right, keys, |matches| Ok(largest(matches)))
}

/// Divides the left rows so that each cut gives about one block. Returns no cuts if the whole result has at most twice `block_bytes`.
pub(crate) fn join_cuts(left: &Table, right: &Table, keys: &[String], block_bytes: u64) -> Result<Vec<JoinCut>> {
    let mut sizes = row_bytes(left.columns().iter(), left.num_rows());
    // Unless the result is certainly small, the size of each left row is replaced with the size of its joined rows.
    with_matches(right, keys, |matches| {
        let most = largest(matches);
        let result_bytes_max: u64 = sizes.iter().map(|bytes| most.result_bytes(*bytes)).sum();
        if result_bytes_max <= 2 * block_bytes {
            return Ok(());
        }
        let (encoded, _) = encoded_keys(left, keys)?;
        for (key, bytes) in encoded.iter().zip(&mut sizes) {
            let of_key = matches.get(key.data()).copied().unwrap_or_default();
            *bytes = of_key.result_bytes(*bytes);
        }
        Ok(())
    })?;
    let mut cuts = Vec::<JoinCut>::new();
    // A certainly small result returns here too, since the size of a left row is less than its `result_bytes`.
    if sizes.iter().sum::<u64>() <= 2 * block_bytes {
        return Ok(cuts);
    }
    let mut cut_bytes = 0_u64;
    for (row, bytes) in (0..).zip(sizes) {
        let extended_bytes = cut_bytes.saturating_add(bytes);
        if extended_bytes <= block_bytes
            && let Some(cut) = cuts.last_mut()
        {
            cut_bytes = extended_bytes;
            cut.rows.end += 1;
        } else {
            cut_bytes = bytes;
            cuts.push(JoinCut { rows: row..row + 1, shares: bytes.div_ceil(block_bytes).max(1) });
        }
    }
    Ok(cuts)
}
