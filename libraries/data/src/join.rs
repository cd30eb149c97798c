//! The hash join of two blocks.

use arrow::{
    array::{new_null_array, ArrayRef, UInt32Array},
    compute::take,
    datatypes::DataType,
};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::{
    aggregate::key_rows,
    expr::column,
    tasks::table_of,
    types::{cast, value_type},
    Error, Result, Table,
};

/// What happens to a left row without a matching right one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JoinKind {
    /// It is dropped.
    Inner,
    /// It is kept, with nulls in the right columns.
    Left,
}

/// The key columns in types that do not depend on the format of their file.
pub(crate) fn comparable_keys(table: &Table, keys: &[String]) -> Result<Vec<ArrayRef>> {
    let comparable = |key: ArrayRef| match value_type(key.data_type()) {
        // It holds all signed and unsigned integers.
        integer if integer.is_integer() => cast(&key, &DataType::Decimal128(20, 0)),
        other => cast(&key, other),
    };
    keys.iter().map(|key| comparable(column(table, key)?)).collect()
}

pub(crate) fn join(left: &Table, right: &Table, keys: &[String], kind: JoinKind) -> Result<Table> {
    let (mut left_keys, mut right_keys) = (comparable_keys(left, keys)?, comparable_keys(right, keys)?);
    for (left, right) in left_keys.iter_mut().zip(&mut right_keys) {
        match (left.data_type(), right.data_type()) {
            (DataType::Null, other) => *left = new_null_array(other, left.len()),
            (other, DataType::Null) => *right = new_null_array(other, right.len()),
            _ => {}
        }
    }
    if let Some(at) = (0..keys.len()).find(|at| left_keys[*at].data_type() != right_keys[*at].data_type()) {
        let [left, right] = [column(left, &keys[at])?, column(right, &keys[at])?].map(|key| key.data_type().clone());
        return Err(Error::Invalid(format!(
            "the key `{}` has the type {left} on the left, and {right} on the right; convert one with `Expr::cast`",
            keys[at]
        )));
    }
    let (left_rows, right_rows) = (key_rows(&left_keys)?, key_rows(&right_keys)?);
    let nulls: Vec<_> = right_keys.iter().filter_map(|key| key.logical_nulls()).collect();
    // The first right row of each key, and for each row the next one with its key.
    let (mut first, mut next) = (FxHashMap::default(), vec![None; right.num_rows()]);
    for row in (0..right.num_rows()).rev().filter(|row| nulls.iter().all(|nulls| nulls.is_valid(*row))) {
        next[row] = first.insert(right_rows.row(row).data(), row as u32);
    }
    let (mut from_left, mut from_right) = (Vec::new(), Vec::new());
    for (row, key) in left_rows.iter().enumerate() {
        let found = first.get(key.data()).copied();
        from_right.extend(std::iter::successors(found, |other| next[*other as usize]).map(Some));
        from_right.extend((found.is_none() && kind == JoinKind::Left).then_some(None));
        from_left.resize(from_right.len(), row as u32);
    }
    let is_each_once = from_left.iter().copied().eq(0..left.num_rows() as u32);
    let (from_left, from_right, mut columns) =
        (UInt32Array::from(from_left), UInt32Array::from(from_right), Vec::new());
    for (field, values) in left.schema_ref().fields().iter().zip(left.columns()) {
        columns
            .push((field.name().clone(), if is_each_once { values.clone() } else { take(values, &from_left, None)? }));
    }
    for (field, values) in
        right.schema_ref().fields().iter().zip(right.columns()).filter(|(field, _)| !keys.contains(field.name()))
    {
        let suffix = if left.column_by_name(field.name()).is_some() { "_right" } else { "" };
        columns.push((format!("{}{suffix}", field.name()), take(values, &from_right, None)?));
    }
    table_of(columns, from_left.len())
}
