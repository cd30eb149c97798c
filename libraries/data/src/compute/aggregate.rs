//! Aggregation in two phases: each block is [reduced](reduce) by itself, and the partial results of equal keys are [merged](merge).
//!
//! A partial result has the keys, and then the states of DataFusion's functions. The type of a function's input follows from its state.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, UInt32Array},
    datatypes::{
        DataType, Decimal128Type, Decimal256Type, Field, Schema, SchemaRef, UInt32Type, DECIMAL128_MAX_PRECISION,
        DECIMAL256_MAX_PRECISION,
    },
};
use datafusion::{
    functions_aggregate::{average, count, min_max, percentile_cont, stddev, sum},
    physical_expr::{
        aggregate::{AggregateExprBuilder, AggregateFunctionExpr},
        expressions::{lit, Column},
        PhysicalExpr,
    },
    physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy},
};

use super::{run, source};
use crate::{
    aggregate::{Function, Reduction},
    computed,
    table::{column, named, table_of, take_rows, with_schema},
    types::{cast, plain_type, with_canonical_floats},
    Error, Result, Table,
};

/// Integers are summed as decimals, since DataFusion's sum of `i64` wraps around.
const INTEGERS: DataType = DataType::Decimal128(20, 0);
const SUM_OF_INTEGERS: DataType = DataType::Decimal128(30, 0);

fn plain(values: &ArrayRef) -> Result<ArrayRef> {
    let values = cast(values, &plain_type(values.data_type()))?;
    with_canonical_floats(&values)
}

/// Casts the values to the input type of the function.
fn cast_to_input(function: Function, values: &ArrayRef) -> Result<ArrayRef> {
    let from = plain_type(values.data_type());
    let is_number = from.is_numeric() || from.is_null() || from == DataType::Boolean;
    let to = match (function, &from) {
        (Function::Count | Function::CountDistinct | Function::Min | Function::Max, _) => return plain(values),
        _ if !is_number => return Err(Error::Invalid(format!("its column has the type {from}, and no numbers"))),
        (Function::Sum, DataType::Decimal256(_, scale)) => DataType::Decimal256(DECIMAL256_MAX_PRECISION, *scale),
        (
            Function::Sum,
            DataType::Decimal32(_, scale) | DataType::Decimal64(_, scale) | DataType::Decimal128(_, scale),
        ) => DataType::Decimal128(DECIMAL128_MAX_PRECISION, *scale),
        (Function::Sum, DataType::Boolean) => {
            let integers = cast(values, &DataType::Int64)?;
            return cast(&integers, &INTEGERS);
        }
        (Function::Sum, _) if from.is_integer() => INTEGERS,
        _ => DataType::Float64,
    };
    cast(values, &to)
}

/// The input type of a function, derived from the type of its first state column in a partial result.
fn input_type(function: Function, state: &DataType) -> DataType {
    match (function, state) {
        (Function::Sum, &SUM_OF_INTEGERS) => INTEGERS,
        (Function::CountDistinct, DataType::List(item)) => item.data_type().clone(),
        (Function::Mean | Function::Deviation | Function::Quantile(_), _) => DataType::Float64,
        _ => state.clone(),
    }
}

/// Builds the aggregate expression that applies `function` to the last column of `schema`.
fn function_of(function: Function, schema: Schema) -> Result<Arc<AggregateFunctionExpr>> {
    let at = schema.fields().len() - 1;
    let name = schema.field(at).name().clone();
    let mut arguments: Vec<Arc<dyn PhysicalExpr>> = vec![Arc::new(Column::new(&name, at))];
    let definition = match function {
        Function::Count | Function::CountDistinct => count::count_udaf(),
        Function::Sum => sum::sum_udaf(),
        Function::Mean => average::avg_udaf(),
        Function::Min => min_max::min_udaf(),
        Function::Max => min_max::max_udaf(),
        Function::Deviation => stddev::stddev_udaf(),
        Function::Quantile(share) if (0.0..=1.0).contains(&share) => {
            arguments.push(lit(share));
            percentile_cont::percentile_cont_udaf()
        }
        Function::Quantile(share) => return Err(Error::Invalid(format!("the quantile {share} is not from 0 to 1"))),
    };
    let builder = AggregateExprBuilder::new(definition, arguments).schema(Arc::new(schema)).alias(name);
    computed(builder.with_distinct(function == Function::CountDistinct).build()).map(Arc::new)
}

/// The first `key_count` columns of `table` are the keys. `inputs` is the schema of the rows before the partial aggregation.
fn aggregate(
    mode: AggregateMode,
    table: &Table,
    key_count: usize,
    functions: Vec<Arc<AggregateFunctionExpr>>,
    inputs: SchemaRef,
) -> Result<Table> {
    if table.num_columns() == 0 {
        return table_of(Vec::new(), 1);
    }
    let key = |at: usize| {
        let name = table.schema_ref().field(at).name();
        (Arc::new(Column::new(name, at)) as _, name.clone())
    };
    let keys = PhysicalGroupBy::new_single((0..key_count).map(key).collect());
    let filters = vec![None; functions.len()];
    let input = source(table)?;
    let plan = computed(AggregateExec::try_new(mode, keys, functions, filters, input, inputs))?;
    run(Arc::new(plan))
}

fn key_columns(table: &Table, keys: &[String]) -> Result<Vec<(Field, ArrayRef)>> {
    let mut columns = Vec::new();
    for name in keys {
        let values = column(table, name)?;
        let values = plain(&values)?;
        let field = table.schema_ref().field_with_name(name)?;
        let field = field.clone().with_data_type(values.data_type().clone()).with_nullable(true);
        columns.push((field, values));
    }
    Ok(columns)
}

pub(crate) fn reduce(table: &Table, keys: &[String], reductions: &[Reduction]) -> Result<Table> {
    let mut columns = key_columns(table, keys)?;
    let mut functions = Vec::new();
    for Reduction { function, column: name_of_input, name } in reductions {
        let values = match name_of_input {
            Some(name_of_input) => {
                let values = column(table, name_of_input)?;
                cast_to_input(*function, &values)
            }
            // A count of rows has no input column, so it counts a column of zeros.
            None => Ok(Arc::new(arrow::array::Int8Array::from_value(0, table.num_rows())) as ArrayRef),
        };
        let values = values.map_err(|error| match error {
            Error::Invalid(reason) => Error::Invalid(format!("`{name}`: {reason}")),
            other => other,
        })?;
        columns.push(named(name, values));
        let schema = Schema::new(columns.iter().map(|(field, _)| field.clone()).collect::<Vec<_>>());
        let function = function_of(*function, schema)?;
        functions.push(function);
    }
    let inputs = table_of(columns, table.num_rows())?;
    aggregate(AggregateMode::Partial, &inputs, keys.len(), functions, inputs.schema())
}

pub(crate) fn merge(partials: &Table, key_count: usize, reductions: &[Reduction]) -> Result<Table> {
    let mut inputs = partials.schema_ref().fields()[..key_count].to_vec();
    let mut functions = Vec::new();
    let mut state_column = key_count;
    for Reduction { function, name, .. } in reductions {
        let data_type = input_type(*function, partials.column(state_column).data_type());
        inputs.push(Field::new(name, data_type, true).into());
        let function = function_of(*function, Schema::new(inputs.clone()))?;
        let state_fields = computed(function.state_fields())?;
        state_column += state_fields.len();
        functions.push(function);
    }
    let merged = aggregate(AggregateMode::Final, partials, key_count, functions, Arc::new(Schema::new(inputs)))?;
    let mut columns = crate::table::columns_of(&merged);
    for (Reduction { function, name, .. }, column) in reductions.iter().zip(&mut columns[key_count..]) {
        if *function != Function::Sum {
            continue;
        }
        let (_, sums) = &*column;
        let checked = check_sums(sums).map_err(|error| Error::Invalid(format!("`{name}` has an overflow: {error}")))?;
        *column = named(name, checked);
    }
    table_of(columns, merged.num_rows())
}

/// Returns the sums in the type of the result. Fails if one of them does not fit into that type.
fn check_sums(sums: &ArrayRef) -> Result<ArrayRef> {
    match sums.data_type() {
        &SUM_OF_INTEGERS => return cast(sums, &DataType::Int64),
        DataType::Decimal128(..) => {
            sums.as_primitive::<Decimal128Type>().validate_decimal_precision(DECIMAL128_MAX_PRECISION)?;
        }
        DataType::Decimal256(..) => {
            sums.as_primitive::<Decimal256Type>().validate_decimal_precision(DECIMAL256_MAX_PRECISION)?;
        }
        _ => {}
    }
    Ok(sums.clone())
}

/// Each different row once, in the order of the first occurrences.
pub(crate) fn distinct(table: &Table) -> Result<Table> {
    if table.num_columns() == 0 {
        return with_schema(table.schema(), Vec::new(), table.num_rows().min(1));
    }
    let names: Vec<String> = table.schema_ref().fields().iter().map(|field| field.name().clone()).collect();
    let columns = key_columns(table, &names)?;
    let keys = table_of(columns, table.num_rows())?;
    aggregate(AggregateMode::Single, &keys, names.len(), Vec::new(), keys.schema())
}

/// The first row for each combination of keys.
pub(crate) fn first_rows(table: &Table, keys: &[String]) -> Result<Table> {
    let mut columns = key_columns(table, keys)?;
    let row_numbers = UInt32Array::from_iter_values(0..table.num_rows() as u32);
    columns.push(named("\0row", Arc::new(row_numbers)));
    let numbered = table_of(columns, table.num_rows())?;
    let min_row_number = function_of(Function::Min, Schema::clone(numbered.schema_ref()))?;
    let found = aggregate(AggregateMode::Single, &numbered, keys.len(), vec![min_row_number], numbered.schema())?;
    let rows = found.column(keys.len()).as_primitive::<UInt32Type>();
    take_rows(table, &rows.iter().flatten().collect())
}
