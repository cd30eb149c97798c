//! The join of two blocks. DataFusion's hash join finds the pairs of row numbers. The result is in the order of the left rows.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, UInt32Array},
    compute::{filter, is_not_null, is_null, kernels::zip::zip, take},
    datatypes::{DataType, UInt32Type},
};
use datafusion::{
    common::{JoinType, NullEquality},
    physical_expr::expressions::Column,
    physical_plan::{
        joins::{HashJoinExec, PartitionMode},
        ExecutionPlan,
    },
};
use serde::{Deserialize, Serialize};

use super::{run, source};
use crate::{
    computed,
    table::{column, columns_of, index_of, named, table_of},
    types::{cast, value_type, wider, with_canonical_floats},
    Error, JoinKind, Result, Table,
};

/// The positions of the two sides of a join in an array of two.
const LEFT: usize = 0;
const RIGHT: usize = 1;

/// Which rows of a join one task produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinRows {
    All,
    /// All but the right rows without a match.
    OfLeft,
    /// The pairs of matching rows.
    Pairs,
    /// The left rows without a match.
    OnlyLeft,
    /// The right rows without a match.
    OnlyRight,
}

/// The key columns for hashing, cast to types that are the same on both sides of a join.
pub(crate) fn comparable_keys(table: &Table, keys: &[String]) -> Result<Vec<ArrayRef>> {
    keys.iter().map(|name| comparable_key(table, name)).collect()
}

fn comparable_key(table: &Table, name: &str) -> Result<ArrayRef> {
    let key = column(table, name)?;
    match value_type(key.data_type()) {
        // This decimal holds all signed and unsigned integers.
        integer if integer.is_integer() => cast(&key, &DataType::Decimal128(20, 0)),
        float if float.is_floating() => canonical_key(&key, &DataType::Float64),
        other => cast(&key, other),
    }
}

/// Casts the key to `to`, and gives equal floats the same representation.
fn canonical_key(key: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let key = cast(key, to)?;
    with_canonical_floats(&key)
}

/// The key column `name` of both sides, cast to a common type.
fn key_pair(left: &Table, right: &Table, name: &str) -> Result<[ArrayRef; 2]> {
    let left_key = column(left, name)?;
    let right_key = column(right, name)?;
    let a = value_type(left_key.data_type());
    let b = value_type(right_key.data_type());
    let is_alike = a == b || a.is_null() || b.is_null() || (a.is_integer() && b.is_integer());
    let common = if is_alike { wider(a, b) } else { None };
    let Some(both) = common else {
        return Err(Error::Invalid(format!(
            "the key `{name}` has the type {a} on the left, and {b} on the right; convert one with `Expr::cast`"
        )));
    };
    let left_key = canonical_key(&left_key, &both)?;
    let right_key = canonical_key(&right_key, &both)?;
    Ok([left_key, right_key])
}

/// One input of the hash join: the row numbers, and then the keys. `side` is `LEFT` or `RIGHT`.
fn join_input(keys: &[[ArrayRef; 2]], side: usize) -> Result<Arc<dyn ExecutionPlan>> {
    let rows = keys[0][side].len();
    let mut columns = vec![named("row", Arc::new(UInt32Array::from_iter_values(0..rows as u32)))];
    for (at, pair) in keys.iter().enumerate() {
        let key = &pair[side];
        // A column needs a type other than `Null` to be hashed.
        let typed = if key.data_type().is_null() { cast(key, &DataType::Int8)? } else { key.clone() };
        columns.push(named(at.to_string(), typed));
    }
    let table = table_of(columns, rows)?;
    source(&table)
}

/// The left and the right row numbers of the join's rows. A row without a match has null on the other side.
fn pairs(keys: &[[ArrayRef; 2]], kind: JoinKind) -> Result<[UInt32Array; 2]> {
    // The keys of an input follow its column of row numbers.
    let key_column = |at: usize| Arc::new(Column::new(&at.to_string(), at + 1)) as _;
    // DataFusion builds its hash table from its left input. The hash table must hold the right rows, so the sides are swapped.
    let swapped = match kind {
        JoinKind::Inner => JoinType::Inner,
        JoinKind::Left => JoinType::Right,
        JoinKind::Right => JoinType::Left,
        JoinKind::Full => JoinType::Full,
        JoinKind::Semi => JoinType::RightSemi,
        JoinKind::Anti => JoinType::RightAnti,
    };
    // The projection selects the left row numbers, and then the right ones. A semi or anti join has only the left ones.
    let columns_per_input = keys.len() + 1;
    let projection = if kind.is_filter() { vec![0] } else { vec![columns_per_input, 0] };
    let on = (0..keys.len()).map(|at| (key_column(at), key_column(at))).collect();
    let mode = PartitionMode::CollectLeft;
    let nulls = NullEquality::NullEqualsNothing;
    let is_null_aware = false;
    let right_input = join_input(keys, RIGHT)?;
    let left_input = join_input(keys, LEFT)?;
    let join = HashJoinExec::try_new(
        right_input,
        left_input,
        on,
        None,
        &swapped,
        Some(projection),
        mode,
        nulls,
        is_null_aware,
    );
    let join = computed(join)?;
    let found = run(Arc::new(join))?;
    let left = found.column(0).as_primitive::<UInt32Type>();
    // A semi or anti join gives only one column, so `right` then repeats `left`.
    let right = found.column(found.num_columns() - 1).as_primitive::<UInt32Type>();
    // A missing row gets the greatest number, so that it sorts last.
    let sort_keys =
        || left.iter().zip(right).map(|(left, right)| (left.unwrap_or(u32::MAX), right.unwrap_or(u32::MAX)));
    if sort_keys().is_sorted() {
        return Ok([left.clone(), right.clone()]);
    }
    let mut sorted: Vec<_> = sort_keys().collect();
    sorted.sort_unstable();
    let unless_missing = |row: u32| (row != u32::MAX).then_some(row);
    let left = sorted.iter().map(|(left, _)| unless_missing(*left)).collect();
    let right = sorted.iter().map(|(_, right)| unless_missing(*right)).collect();
    Ok([left, right])
}

fn wanted_pairs(keys: &[[ArrayRef; 2]], kind: JoinKind, rows: JoinRows) -> Result<[UInt32Array; 2]> {
    let (kind, absent_side) = match rows {
        JoinRows::All => (kind, None),
        JoinRows::OfLeft if kind.keeps_left() => (JoinKind::Left, None),
        JoinRows::OfLeft | JoinRows::Pairs => (JoinKind::Inner, None),
        JoinRows::OnlyLeft => (JoinKind::Left, Some(RIGHT)),
        JoinRows::OnlyRight => (JoinKind::Right, Some(LEFT)),
    };
    let pairs = pairs(keys, kind)?;
    let Some(absent_side) = absent_side else { return Ok(pairs) };
    let is_wanted = is_null(&pairs[absent_side])?;
    let [left, right] = &pairs;
    let left = filter(left, &is_wanted)?;
    let right = filter(right, &is_wanted)?;
    Ok([left.as_primitive::<UInt32Type>().clone(), right.as_primitive::<UInt32Type>().clone()])
}

/// Joins two tables. The result rows that `rows` selects are divided into `count` equal shares, and share `index` is returned. The result's
/// columns depend only on `kind`.
pub(crate) fn join(
    [left, right]: [&Table; 2],
    names: &[String],
    kind: JoinKind,
    rows: JoinRows,
    (index, count): (u64, u64),
) -> Result<Table> {
    let keys = names.iter().map(|name| key_pair(left, right, name)).collect::<Result<Vec<_>>>()?;
    let pairs = wanted_pairs(&keys, kind, rows)?;
    let [from_left, from_right] = pairs.map(|side| {
        let start = (side.len() as u64 * index / count) as usize;
        let end = (side.len() as u64 * (index + 1) / count) as usize;
        side.slice(start, end - start)
    });
    let mut columns = columns_of(left);
    let all_left_rows = (0..left.num_rows() as u32).map(Some);
    let is_left_unchanged = from_left.iter().eq(all_left_rows);
    if !is_left_unchanged {
        for (_, values) in &mut columns {
            *values = take(values, &from_left, None)?;
        }
    }
    if kind.keeps_right() {
        for (name, [of_left, of_right]) in names.iter().zip(&keys) {
            let has_left = is_not_null(&from_left)?;
            let left_keys = take(of_left, &from_left, None)?;
            let right_keys = take(of_right, &from_right, None)?;
            let both = zip(&has_left, &left_keys, &right_keys)?;
            let at = index_of(left.schema_ref(), name)?;
            columns[at] = named(name, both);
        }
    }
    for (field, values) in columns_of(right) {
        if kind.is_filter() || names.contains(field.name()) {
            continue;
        }
        let suffix = if left.column_by_name(field.name()).is_some() { "_right" } else { "" };
        let name = format!("{}{suffix}", field.name());
        let values = take(&values, &from_right, None)?;
        columns.push((field.with_name(name), values));
    }
    table_of(columns, from_left.len())
}
