//! The join of two blocks. DataFusion's hash join finds the pairs of row numbers, and the result has them in the order of the left rows.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, UInt32Array},
    compute::{filter, is_not_null, is_null, kernels::zip::zip, take},
    datatypes::{DataType, UInt32Type},
};
use datafusion::{
    common::{JoinType, NullEquality},
    physical_expr::expressions::Column,
    physical_plan::joins::{HashJoinExec, PartitionMode},
};
use serde::{Deserialize, Serialize};

use super::{run, source};
use crate::{
    computed,
    table::{column, columns_of, index_of, named, table_of},
    types::{cast, value_type, wider, with_canonical_floats},
    Error, JoinKind, Result, Table,
};

/// The rows of a join that one task gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JoinRows {
    All,
    /// All but the right rows without a match.
    OfLeft,
    Pairs,
    /// The left rows without a match.
    OnlyLeft,
    /// The right rows without a match.
    OnlyRight,
}

/// The key columns in types that do not depend on their side of a join, for a hash.
pub(crate) fn comparable_keys(table: &Table, keys: &[String]) -> Result<Vec<ArrayRef>> {
    let comparable = |key: ArrayRef| match value_type(key.data_type()) {
        // It holds all signed and unsigned integers.
        integer if integer.is_integer() => cast(&key, &DataType::Decimal128(20, 0)),
        float if float.is_floating() => with_canonical_floats(&cast(&key, &DataType::Float64)?),
        other => cast(&key, other),
    };
    keys.iter().map(|key| comparable(column(table, key)?)).collect()
}

/// One key of both sides, in one type.
fn key_pair(left: &Table, right: &Table, name: &str) -> Result<[ArrayRef; 2]> {
    let keys = [column(left, name)?, column(right, name)?];
    let a = value_type(keys[0].data_type());
    let b = value_type(keys[1].data_type());
    let is_alike = a == b || a.is_null() || b.is_null() || (a.is_integer() && b.is_integer());
    let Some(both) = wider(a, b).filter(|_| is_alike) else {
        return Err(Error::Invalid(format!(
            "the key `{name}` has the type {a} on the left, and {b} on the right; convert one with `Expr::cast`"
        )));
    };
    Ok([with_canonical_floats(&cast(&keys[0], &both)?)?, with_canonical_floats(&cast(&keys[1], &both)?)?])
}

/// The numbers of the left and of the right rows. A row without a match has null on the other side.
fn pairs(keys: &[[ArrayRef; 2]], kind: JoinKind) -> Result<[UInt32Array; 2]> {
    let side = |side: usize| {
        let rows = keys[0][side].len();
        let numbers = named("row", Arc::new(UInt32Array::from_iter_values(0..rows as u32)));
        // A hash needs a type.
        let typed =
            |key: &ArrayRef| if key.data_type().is_null() { cast(key, &DataType::Int8) } else { Ok(key.clone()) };
        let keys = keys.iter().enumerate().map(|(at, key)| Ok(named(at.to_string(), typed(&key[side])?)));
        source(&table_of([Ok(numbers)].into_iter().chain(keys).collect::<Result<_>>()?, rows)?)
    };
    let key = |at: usize| Arc::new(Column::new(&at.to_string(), at + 1)) as _;
    // DataFusion builds its table from its left side, which is the right one here.
    let (swapped, numbers) = match kind {
        JoinKind::Inner => (JoinType::Inner, vec![keys.len() + 1, 0]),
        JoinKind::Left => (JoinType::Right, vec![keys.len() + 1, 0]),
        JoinKind::Right => (JoinType::Left, vec![keys.len() + 1, 0]),
        JoinKind::Full => (JoinType::Full, vec![keys.len() + 1, 0]),
        JoinKind::Semi => (JoinType::RightSemi, vec![0]),
        JoinKind::Anti => (JoinType::RightAnti, vec![0]),
    };
    let on = (0..keys.len()).map(|at| (key(at), key(at))).collect();
    let mode = PartitionMode::CollectLeft;
    let nulls = NullEquality::NullEqualsNothing;
    let join = HashJoinExec::try_new(side(1)?, side(0)?, on, None, &swapped, Some(numbers), mode, nulls, false);
    let found = run(Arc::new(computed(join)?))?;
    let [left, right] = [0, found.num_columns() - 1].map(|at| found.column(at).as_primitive::<UInt32Type>());
    let order = || left.iter().zip(right).map(|(left, right)| (left.unwrap_or(u32::MAX), right.unwrap_or(u32::MAX)));
    if order().is_sorted() {
        return Ok([left.clone(), right.clone()]);
    }
    let mut sorted: Vec<_> = order().collect();
    sorted.sort_unstable();
    let number = |row: u32| (row != u32::MAX).then_some(row);
    Ok([sorted.iter().map(|pair| number(pair.0)).collect(), sorted.iter().map(|pair| number(pair.1)).collect()])
}

fn wanted_pairs(keys: &[[ArrayRef; 2]], kind: JoinKind, rows: JoinRows) -> Result<[UInt32Array; 2]> {
    let (kind, absent) = match rows {
        JoinRows::All => (kind, None),
        JoinRows::OfLeft if kind.keeps_left() => (JoinKind::Left, None),
        JoinRows::OfLeft | JoinRows::Pairs => (JoinKind::Inner, None),
        JoinRows::OnlyLeft => (JoinKind::Left, Some(1)),
        JoinRows::OnlyRight => (JoinKind::Right, Some(0)),
    };
    let pairs = pairs(keys, kind)?;
    let Some(is_wanted) = absent.map(|side| is_null(&pairs[side])).transpose()? else { return Ok(pairs) };
    let wanted = |side: usize| filter(&pairs[side], &is_wanted).map(|rows| rows.as_primitive::<UInt32Type>().clone());
    Ok([wanted(0)?, wanted(1)?])
}

/// Joins two tables. Of the result rows that `rows` selects, it returns share `index` of `count` equal shares. The columns depend only on
/// `kind`.
pub(crate) fn join(
    [left, right]: [&Table; 2],
    names: &[String],
    kind: JoinKind,
    rows: JoinRows,
    (index, count): (u64, u64),
) -> Result<Table> {
    let keys = names.iter().map(|name| key_pair(left, right, name)).collect::<Result<Vec<_>>>()?;
    let [from_left, from_right] = wanted_pairs(&keys, kind, rows)?.map(|side| {
        let [start, end] = [index, index + 1].map(|index| (side.len() as u64 * index / count) as usize);
        side.slice(start, end - start)
    });
    let mut columns = columns_of(left);
    if !from_left.iter().eq((0..left.num_rows() as u32).map(Some)) {
        for (_, values) in &mut columns {
            *values = take(values, &from_left, None)?;
        }
    }
    if kind.keeps_right() {
        for (name, [of_left, of_right]) in names.iter().zip(&keys) {
            let both =
                zip(&is_not_null(&from_left)?, &take(of_left, &from_left, None)?, &take(of_right, &from_right, None)?)?;
            columns[index_of(left.schema_ref(), name)?] = named(name, both);
        }
    }
    let has_right = !kind.is_filter();
    for (field, values) in columns_of(right).into_iter().filter(|(field, _)| has_right && !names.contains(field.name()))
    {
        let suffix = if left.column_by_name(field.name()).is_some() { "_right" } else { "" };
        columns.push((field.clone().with_name(format!("{}{suffix}", field.name())), take(&values, &from_right, None)?));
    }
    table_of(columns, from_left.len())
}
