//! `Op`: a built-in step on one block. Applying a step to a table without rows checks the column names and types.

use std::{ops::Range, sync::Arc};

use arrow::{array::UInt64Array, compute::filter_record_batch};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    aggregate::Reduction,
    blank::blank,
    compute::{self, JoinRows},
    table::{columns_of, conform, index_of, named, slice, table_of, take_rows, with_schema, Needed},
    types::{unpack, with_positive_nans},
    Expr, JoinKind, RecordBatch, Result, SortKey, Table,
};

/// A built-in step. Its `Debug` text is part of the signature by which a write recognises its steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Op {
    Select(Vec<String>),
    Drop(Vec<String>),
    /// The old and the new names.
    Rename(Vec<(String, String)>),
    Filter(Expr),
    WithColumn(String, Expr),
    /// Converts the block to the schema of this empty table. Missing columns get nulls.
    Conform(RecordBatch),
    Reduce(Vec<String>, Vec<Reduction>),
    Merge(Vec<String>, Vec<Reduction>),
    Distinct,
    DistinctOn(Vec<String>),
    /// Joins the block with the task's right blocks.
    Join(Vec<String>, JoinKind),
    /// Orders the rows at random, from this seed.
    Permute(u64),
    /// The sort keys, and the number of rows to keep.
    Sort(Vec<SortKey>, Option<usize>),
    Slice(Range<u64>),
    /// `(index, count)`: keeps part `index` of `count` equal parts of the rows.
    Share(u64, u64),
    /// An encoded plan of DataFusion.
    Plan(Bytes),
    /// As `Join`, but `JoinRows` selects the result rows. `(index, count)` then keeps part `index` of `count` equal parts of these rows.
    JoinPart(Vec<String>, JoinKind, JoinRows, (u64, u64)),
    /// Makes each NaN positive, since Arrow orders a NaN by its sign.
    PositiveNans,
    /// Gives a [blank](crate::blank) block.
    Blank,
    /// Adds a column with the given name. The column numbers the rows, starting at the given number.
    Number(String, u64),
}

/// The positions of these columns.
fn positions(table: &Table, names: &[String]) -> Result<Vec<usize>> {
    names.iter().map(|name| index_of(table.schema_ref(), name)).collect()
}

/// The name, followed by each name that results from removing one more `_right` suffix.
fn with_stems(name: String) -> impl Iterator<Item = String> {
    std::iter::successors(Some(name), |name| name.strip_suffix("_right").map(str::to_owned))
}

impl Op {
    /// The columns that this step needs, if the later steps need the columns `later`.
    pub(crate) fn needs(&self, later: Needed) -> Needed {
        match self {
            Self::Select(names) => Needed::only(names.iter().cloned()),
            Self::Drop(names) | Self::DistinctOn(names) => later.and(names.iter().cloned()),
            Self::Rename(names) => later.and(names.iter().map(|(old, _)| old.clone())),
            Self::Filter(condition) => later.and(condition.columns()),
            Self::WithColumn(name, value) => later.without(name).and(value.columns()),
            Self::Conform(empty) => Needed::only(empty.schema_ref().fields().iter().map(|field| field.name().clone())),
            Self::Reduce(keys, reductions) => {
                let inputs = reductions.iter().filter_map(|reduction| reduction.column.as_ref());
                Needed::only(keys.iter().chain(inputs).cloned())
            }
            Self::Join(keys, _) | Self::JoinPart(keys, ..) => match later {
                // A right column is named `x_right` only if the left side has a column `x`, so `x` is needed too.
                Needed::Only(names) => Needed::only(names.into_iter().flat_map(with_stems)).and(keys.iter().cloned()),
                Needed::All => Needed::All,
            },
            Self::Sort(keys, _) => later.and(keys.iter().map(|key| key.column.clone())),
            Self::Permute(_) | Self::Slice(_) | Self::Share(..) | Self::PositiveNans => later,
            Self::Blank | Self::Number(..) => later,
            Self::Merge(..) | Self::Distinct | Self::Plan(_) => Needed::All,
        }
    }

    /// The step's name in the progress display. `None` if the step is only a part of another step.
    pub(crate) fn label(&self) -> Option<&'static str> {
        match self {
            Self::Filter(_) => Some("filter"),
            Self::WithColumn(..) => Some("with_column"),
            Self::Reduce(..) => Some("reduce"),
            Self::Merge(..) => Some("group_by"),
            Self::Distinct | Self::DistinctOn(_) => Some("distinct"),
            Self::Join(..) | Self::JoinPart(..) => Some("join"),
            Self::Permute(_) => Some("shuffle"),
            Self::Sort(..) => Some("sort"),
            Self::Plan(_) => Some("sql"),
            _ => None,
        }
    }

    pub(crate) fn apply(&self, table: &Table, right: &Table) -> Result<Table> {
        let rows = table.num_rows();
        let result = match self {
            Self::Select(names) => {
                let selected = positions(table, names)?;
                table.project(&selected)?
            }
            Self::Drop(names) => {
                let dropped = positions(table, names)?;
                let kept: Vec<_> = (0..table.num_columns()).filter(|at| !dropped.contains(at)).collect();
                table.project(&kept)?
            }
            Self::Rename(names) => {
                let mut columns = columns_of(table);
                for (old, new) in names {
                    let at = index_of(table.schema_ref(), old)?;
                    let (field, _) = &mut columns[at];
                    field.set_name(new);
                }
                table_of(columns, rows)?
            }
            Self::Filter(condition) => {
                let is_kept = compute::evaluate_condition(condition, table)?;
                filter_record_batch(table, &is_kept)?
            }
            Self::WithColumn(name, value) => {
                let mut columns = columns_of(table);
                let values = compute::evaluate(value, table)?;
                let column = named(name, values);
                match table.schema_ref().fields().find(name) {
                    Some((at, _)) => columns[at] = column,
                    None => columns.push(column),
                }
                table_of(columns, rows)?
            }
            Self::Conform(empty) => conform(table, empty.schema())?,
            Self::Reduce(keys, reductions) => compute::reduce(table, keys, reductions)?,
            Self::Merge(keys, reductions) => compute::merge(table, keys.len(), reductions)?,
            Self::Distinct => compute::distinct(table)?,
            Self::DistinctOn(keys) => {
                let table = unpack(table)?;
                compute::first_rows(&table, keys)?
            }
            Self::Join(keys, kind) => {
                let left = unpack(table)?;
                let right = unpack(right)?;
                let only_share = (0, 1);
                compute::join([&left, &right], keys, *kind, JoinRows::All, only_share)?
            }
            Self::JoinPart(keys, kind, wanted_rows, share) => {
                let left = unpack(table)?;
                let right = unpack(right)?;
                compute::join([&left, &right], keys, *kind, *wanted_rows, *share)?
            }
            Self::PositiveNans => {
                let columns = table.columns().iter().cloned().map(with_positive_nans).collect();
                with_schema(table.schema(), columns, rows)?
            }
            Self::Permute(seed) => {
                let mut order: Vec<u32> = (0..rows as u32).collect();
                fastrand::Rng::with_seed(*seed).shuffle(&mut order);
                let table = unpack(table)?;
                take_rows(&table, &order.into())?
            }
            Self::Sort(keys, limit) => {
                let table = unpack(table)?;
                compute::sort(&table, keys, *limit)?
            }
            Self::Slice(range) => slice(table, range),
            Self::Share(index, count) => {
                let start = rows as u64 * index / count;
                let end = rows as u64 * (index + 1) / count;
                slice(table, &(start..end))
            }
            Self::Blank => blank(table),
            Self::Number(name, first) => {
                let mut columns = columns_of(table);
                let numbers = UInt64Array::from_iter_values(*first..first + rows as u64);
                columns.push(named(name, Arc::new(numbers)));
                table_of(columns, rows)?
            }
            Self::Plan(plan) => compute::run_encoded(plan, table)?,
        };
        Ok(result)
    }
}
