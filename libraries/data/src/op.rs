//! `Op`: a built-in step on one block. Applied to a table without rows, it checks names and types.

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

/// The `Debug` text identifies the steps in the folder of a write.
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
    /// With the right blocks of the task.
    Join(Vec<String>, JoinKind),
    /// Orders the rows at random, from this seed.
    Permute(u64),
    /// With the number of rows to keep.
    Sort(Vec<SortKey>, Option<usize>),
    Slice(Range<u64>),
    /// `(index, count)`: keeps part `index` of `count` equal parts of the rows.
    Share(u64, u64),
    /// An encoded plan of DataFusion.
    Plan(Bytes),
    /// As `Join`, but gives only the rows that `JoinRows` selects, and of those only part `index` of `count` equal parts.
    JoinPart(Vec<String>, JoinKind, JoinRows, (u64, u64)),
    /// Arrow orders a NaN by its sign.
    PositiveNans,
    /// Gives a [blank](crate::blank) block.
    Blank,
    /// Adds a column with this name that counts the rows from this number on.
    Number(String, u64),
}

impl Op {
    /// The columns that this step needs, if the later ones need `later`.
    pub(crate) fn needs(&self, later: Needed) -> Needed {
        match self {
            Self::Select(names) => Needed::only(names.iter().cloned()),
            Self::Drop(names) | Self::DistinctOn(names) => later.and(names.iter().cloned()),
            Self::Rename(names) => later.and(names.iter().map(|(old, _)| old.clone())),
            Self::Filter(condition) => later.and(condition.columns()),
            Self::WithColumn(name, value) => later.without(name).and(value.columns()),
            Self::Conform(empty) => Needed::only(empty.schema_ref().fields().iter().map(|field| field.name().clone())),
            Self::Reduce(keys, reductions) => {
                Needed::only(keys.iter().chain(reductions.iter().flat_map(|reduction| &reduction.column)).cloned())
            }
            Self::Join(keys, _) | Self::JoinPart(keys, ..) => {
                // The name `x_right` depends on a column `x` on the left.
                let with_stem = |name: String| {
                    std::iter::successors(Some(name), |name| name.strip_suffix("_right").map(str::to_owned))
                };
                match later {
                    Needed::Only(names) => {
                        Needed::only(names.into_iter().flat_map(with_stem)).and(keys.iter().cloned())
                    }
                    Needed::All => Needed::All,
                }
            }
            Self::Sort(keys, _) => later.and(keys.iter().map(|key| key.column.clone())),
            Self::Permute(_) | Self::Slice(_) | Self::Share(..) | Self::PositiveNans => later,
            Self::Blank | Self::Number(..) => later,
            Self::Merge(..) | Self::Distinct | Self::Plan(_) => Needed::All,
        }
    }

    /// For the display of progress. `None` for a part of another step.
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
        let positions = |names: &[String]| -> Result<Vec<_>> {
            names.iter().map(|name| index_of(table.schema_ref(), name)).collect()
        };
        Ok(match self {
            Self::Select(names) => table.project(&positions(names)?)?,
            Self::Drop(names) => {
                let dropped = positions(names)?;
                table.project(&(0..table.num_columns()).filter(|at| !dropped.contains(at)).collect::<Vec<_>>())?
            }
            Self::Rename(names) => {
                let mut columns = columns_of(table);
                for (old, new) in names {
                    columns[index_of(table.schema_ref(), old)?].0.set_name(new);
                }
                table_of(columns, rows)?
            }
            Self::Filter(condition) => filter_record_batch(table, &compute::evaluate_condition(condition, table)?)?,
            Self::WithColumn(name, value) => {
                let mut columns = columns_of(table);
                let column = named(name, compute::evaluate(value, table)?);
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
            Self::DistinctOn(keys) => compute::first_rows(&unpack(table)?, keys)?,
            Self::Join(keys, kind) => {
                compute::join([&unpack(table)?, &unpack(right)?], keys, *kind, JoinRows::All, (0, 1))?
            }
            Self::JoinPart(keys, kind, rows, share) => {
                compute::join([&unpack(table)?, &unpack(right)?], keys, *kind, *rows, *share)?
            }
            Self::PositiveNans => {
                let columns = table.columns().iter().cloned().map(with_positive_nans).collect();
                with_schema(table.schema(), columns, rows)?
            }
            Self::Permute(seed) => {
                let mut order: Vec<u32> = (0..rows as u32).collect();
                fastrand::Rng::with_seed(*seed).shuffle(&mut order);
                take_rows(&unpack(table)?, &order.into())?
            }
            Self::Sort(keys, limit) => compute::sort(&unpack(table)?, keys, *limit)?,
            Self::Slice(range) => slice(table, range),
            Self::Share(index, count) => {
                slice(table, &(rows as u64 * index / count..rows as u64 * (index + 1) / count))
            }
            Self::Blank => blank(table),
            Self::Number(name, first) => {
                let mut columns = columns_of(table);
                columns.push(named(name, Arc::new(UInt64Array::from_iter_values(*first..first + rows as u64))));
                table_of(columns, rows)?
            }
            Self::Plan(plan) => compute::run_encoded(plan, table)?,
        })
    }
}
