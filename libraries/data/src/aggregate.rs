//! Aggregation in two phases: each block is reduced by itself, and the partial results of equal keys are merged.

use std::sync::Arc;

use arrow::{
    array::{make_comparator, Array, ArrayRef, AsArray, Int64Array, PrimitiveArray, UInt32Array},
    compute::{take, SortOptions},
    datatypes::{
        ArrowNativeTypeOp, ArrowPrimitiveType, DataType, Decimal128Type, Decimal256Type, Float64Type, Int64Type,
    },
    row::{RowConverter, Rows, SortField},
};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::{
    col,
    expr::column,
    tasks::{table_of, Op},
    types::{cast, plain_type, with_canonical_floats},
    Error, Result, Table,
};

/// One column of the result of [`group_by`](crate::Dataset::group_by). Nulls are ignored; a group with only nulls gives null.
///
/// Its name is `count`, or the function and the column, as in `mean_km`.
#[derive(Clone, Debug)]
#[must_use]
pub struct Aggregate {
    /// `None` for the mean.
    function: Option<Function>,
    column: Option<String>,
    name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Function {
    Count,
    Sum,
    /// The sum as `f64`, which cannot overflow.
    FloatSum,
    Min,
    Max,
}

/// A function, its column, and the name of its result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reduction(Function, pub(crate) Option<String>, String);

impl Aggregate {
    fn of(function: Option<Function>, prefix: &str, column: &str) -> Self {
        Self { function, column: Some(column.to_owned()), name: format!("{prefix}_{column}") }
    }

    /// The number of rows, as `i64`.
    pub fn count() -> Self {
        Self { function: Some(Function::Count), column: None, name: "count".to_owned() }
    }

    /// The sum of numbers, as `i64`, `f64` or a decimal. An overflow is an error.
    pub fn sum(column: &str) -> Self {
        Self::of(Some(Function::Sum), "sum", column)
    }

    /// The mean of numbers, as `f64`.
    pub fn mean(column: &str) -> Self {
        Self::of(None, "mean", column)
    }

    /// The smallest value, of any type.
    pub fn min(column: &str) -> Self {
        Self::of(Some(Function::Min), "min", column)
    }

    /// The greatest value, of any type.
    pub fn max(column: &str) -> Self {
        Self::of(Some(Function::Max), "max", column)
    }

    /// Gives the result another name.
    pub fn named(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }
}

/// The step that reduces a block, and the steps that merge such blocks.
pub(crate) fn phases(keys: &[String], aggregates: &[Aggregate]) -> (Op, Vec<Op>) {
    let (mut partial, mut finish) = (Vec::new(), Vec::new());
    for Aggregate { function, column, name } in aggregates {
        let (sum, count) = (format!("{name} (sum)"), format!("{name} (count)"));
        let Some(function) = function else {
            finish.push(Op::WithColumn(name.clone(), col(&sum) / col(&count)));
            partial.extend([
                Reduction(Function::FloatSum, column.clone(), sum),
                Reduction(Function::Count, column.clone(), count),
            ]);
            continue;
        };
        partial.push(Reduction(*function, column.clone(), name.clone()));
    }
    let merge = |Reduction(function, _, name): &Reduction| {
        Reduction(
            if *function == Function::Count { Function::Sum } else { *function },
            Some(name.clone()),
            name.clone(),
        )
    };
    finish.insert(0, Op::Aggregate(keys.to_vec(), partial.iter().map(merge).collect()));
    finish.push(Op::Select(keys.iter().chain(aggregates.iter().map(|aggregate| &aggregate.name)).cloned().collect()));
    (Op::Aggregate(keys.to_vec(), partial), finish)
}

/// The keys of all rows as bytes. Equal keys have equal bytes.
pub(crate) fn key_rows(keys: &[ArrayRef]) -> Result<Rows> {
    let keys = &keys.iter().map(with_canonical_floats).collect::<Result<Vec<_>>>()?;
    let fields = keys.iter().map(|key| SortField::new(key.data_type().clone())).collect();
    Ok(RowConverter::new(fields)?.convert_columns(keys)?)
}

/// The group of each row. Groups are numbered in the order of their first rows.
struct Groups {
    of_row: Vec<u32>,
    count: usize,
}

pub(crate) fn aggregate(table: &Table, keys: &[String], reductions: &[Reduction]) -> Result<Table> {
    let key_columns = keys.iter().map(|key| column(table, key)).collect::<Result<Vec<_>>>()?;
    let (mut groups, mut first_rows) = (Groups { of_row: vec![0; table.num_rows()], count: 1 }, Vec::new());
    if !keys.is_empty() {
        let (rows, mut known) = (key_rows(&key_columns)?, FxHashMap::default());
        for (at, (row, group)) in rows.iter().zip(&mut groups.of_row).enumerate() {
            *group = *known.entry(row.data()).or_insert_with(|| {
                first_rows.push(at as u32);
                first_rows.len() as u32 - 1
            });
        }
        groups.count = first_rows.len();
    }
    let (first_rows, mut columns) = (UInt32Array::from(first_rows), Vec::new());
    for (name, key) in keys.iter().zip(&key_columns) {
        columns.push((name.clone(), cast(&take(key, &first_rows, None)?, &plain_type(key.data_type()))?));
    }
    for Reduction(function, input, name) in reductions {
        let values = input.as_ref().map(|input| column(table, input)).transpose()?;
        columns.push((
            name.clone(),
            reduce(*function, values, &groups).map_err(|error| Error::Invalid(format!("`{name}`: {error}")))?,
        ));
    }
    table_of(columns, groups.count)
}

fn reduce(
    function: Function,
    values: Option<ArrayRef>,
    groups: &Groups,
) -> Result<ArrayRef, Box<dyn std::error::Error>> {
    let nulls = values.as_ref().and_then(|values| values.logical_nulls());
    let present =
        groups.of_row.iter().enumerate().filter(|(row, _)| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(*row)));
    let present = present.map(|(row, group)| (row, *group as usize));
    let Some(values) = values.filter(|_| function != Function::Count) else {
        let mut counts = vec![0; groups.count];
        present.for_each(|(_, group)| counts[group] += 1);
        return Ok(Arc::new(Int64Array::from(counts)));
    };
    let of = &plain_type(values.data_type());
    Ok(match (function, of) {
        (Function::Min | Function::Max, _) => {
            let options = SortOptions { descending: function == Function::Max, nulls_first: false };
            let ordered = with_canonical_floats(&values)?;
            let (compare, mut best) = (make_comparator(&ordered, &ordered, options)?, vec![None; groups.count]);
            for (row, group) in present {
                if best[group].is_none_or(|other: u32| compare(row, other as usize).is_lt()) {
                    best[group] = Some(row as u32);
                }
            }
            cast(&take(&values, &UInt32Array::from(best), None)?, of)?
        }
        _ if !of.is_numeric() && !of.is_null() && *of != DataType::Boolean => {
            return Err(format!("its column has the type {of}, and no numbers").into())
        }
        (Function::Sum, DataType::Decimal256(_, scale)) => {
            let sums = sum::<Decimal256Type>(&values, DataType::Decimal256(76, *scale), present, groups)?;
            sums.as_primitive::<Decimal256Type>().validate_decimal_precision(76)?;
            sums
        }
        (
            Function::Sum,
            DataType::Decimal32(_, scale) | DataType::Decimal64(_, scale) | DataType::Decimal128(_, scale),
        ) => {
            let sums = sum::<Decimal128Type>(&values, DataType::Decimal128(38, *scale), present, groups)?;
            sums.as_primitive::<Decimal128Type>().validate_decimal_precision(38)?;
            sums
        }
        (Function::Sum, _) if of.is_integer() || *of == DataType::Boolean => {
            sum::<Int64Type>(&values, DataType::Int64, present, groups)?
        }
        _ => sum::<Float64Type>(&values, DataType::Float64, present, groups)?,
    })
}

fn sum<T: ArrowPrimitiveType>(
    values: &ArrayRef,
    as_type: DataType,
    present: impl Iterator<Item = (usize, usize)>,
    groups: &Groups,
) -> Result<ArrayRef> {
    let (values, mut sums) = (cast(values, &as_type)?, vec![None; groups.count]);
    let values = values.as_primitive::<T>().values();
    for (row, group) in present {
        sums[group] = Some(sums[group].unwrap_or(T::Native::ZERO).add_checked(values[row])?);
    }
    Ok(Arc::new(PrimitiveArray::<T>::from_iter(sums).with_data_type(as_type)))
}
