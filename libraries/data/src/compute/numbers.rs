//! Rules for numbers in SQL, for the cases in which DataFusion's rules would change a value. [`Expr`](crate::Expr) has the same rules.
//!
//! - A decimal that is combined with a float becomes a float. DataFusion would round the float to 15 places.
//! - A division with a decimal gives a float. DataFusion would truncate the quotient after four more places.
//! - An integer overflow is an error, also in a sum.
//!
//! This module also applies the rules for [times](super::times) and [windows](super::moving).

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        config::ConfigOptions,
        tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRewriter},
        DFSchema, ScalarValue,
    },
    error::Result,
    logical_expr::{
        cast,
        expr::{InSubquery, SetComparison, WindowFunction, WindowFunctionParams},
        expr_rewriter::NamePreserver,
        lit,
        utils::merge_schema,
        Aggregate, BinaryExpr, Case, Expr, ExprSchemable, LogicalPlan, Operator, Projection, SortExpr, Subquery, Union,
        Window,
    },
    optimizer::{analyzer::type_coercion::TypeCoercionRewriter, AnalyzerRule},
};

use super::{checked::checked, moving::moving, times, untyped::marked};

/// The input type for sums of 64-bit integers. With it, no such sum overflows.
const WIDE_INTEGERS: DataType = DataType::Decimal128(20, 0);
const COMPARISONS: [Operator; 8] = [
    Operator::Eq,
    Operator::NotEq,
    Operator::Lt,
    Operator::LtEq,
    Operator::Gt,
    Operator::GtEq,
    Operator::IsDistinctFrom,
    Operator::IsNotDistinctFrom,
];

fn convert(expr: &mut Expr, to: &DataType) {
    *expr = cast(std::mem::take(expr), to.clone());
}

/// The widest float type among `types`, if there is one. Decimal operands are cast to this type.
fn float_among<'a>(types: impl IntoIterator<Item = &'a DataType>) -> Option<DataType> {
    types.into_iter().filter(|data_type| data_type.is_floating()).max_by_key(|float| float.primitive_width()).cloned()
}

fn types_of(operands: &[&mut Expr], schema: &DFSchema) -> Result<Vec<DataType>> {
    operands.iter().map(|operand| operand.get_type(schema)).collect()
}

/// Prepares operands that are compared with each other: gives their times one unit, and then calls `align`.
fn align_compared(mut operands: Vec<&mut Expr>, schema: &DFSchema) -> Result<()> {
    let types = types_of(&operands, schema)?;
    times::align_compared(&mut operands, &types);
    align(operands, schema)
}

/// Prepares operands that will get one common type: aligns durations and time zones, and casts decimals to a float if an operand is a
/// float. A float literal does not cause that cast.
fn align(mut operands: Vec<&mut Expr>, schema: &DFSchema) -> Result<()> {
    let types = types_of(&operands, schema)?;
    times::align_durations(&mut operands, &types);
    times::align_zones(&mut operands, &types);
    let non_literals = operands.iter().zip(&types).filter(|(operand, _)| !matches!(operand, Expr::Literal(..)));
    if let Some(float) = float_among(non_literals.map(|(_, data_type)| data_type)) {
        for (operand, data_type) in operands.into_iter().zip(&types) {
            if data_type.is_decimal() {
                convert(operand, &float);
            }
        }
    }
    Ok(())
}

/// The plan with `change` applied to each column. If `change` returns `None`, the column stays unchanged.
fn projected(plan: Arc<LogicalPlan>, change: impl Fn(usize, Expr) -> Option<Expr>) -> Result<Arc<LogicalPlan>> {
    let mut columns = Vec::new();
    for (at, column) in plan.schema().columns().into_iter().enumerate() {
        match change(at, Expr::Column(column.clone())) {
            Some(changed) => columns.push(changed.alias_qualified(column.relation, column.name)),
            None => columns.push(Expr::Column(column)),
        }
    }
    if columns.iter().all(|column| matches!(column, Expr::Column(_))) {
        return Ok(plan);
    }
    let projection = Projection::try_new(columns, plan)?;
    Ok(Arc::new(LogicalPlan::Projection(projection)))
}

/// Converts `value` so that it can be combined with values of `other_types`: a decimal becomes a float, and a time without a zone gets one.
/// `None` if the value needs no conversion.
fn aligned_with(value: &Expr, value_type: &DataType, other_types: &[&DataType]) -> Option<Expr> {
    if value_type.is_decimal() {
        let float = float_among(other_types.iter().copied())?;
        return Some(cast(value.clone(), float));
    }
    let zone = times::zone_among(other_types.iter().copied())?;
    times::as_local(value, value_type, &zone)
}

fn align_with_query(value: &mut Expr, query: &mut Subquery, schema: &DFSchema) -> Result<()> {
    let value_type = value.get_type(schema)?;
    let Some(query_type) = query.subquery.schema().fields().first().map(|field| field.data_type().clone()) else {
        return Ok(());
    };
    if let Some(aligned) = aligned_with(value, &value_type, &[&query_type]) {
        *value = aligned;
    }
    let align_first =
        |at: usize, column: Expr| if at == 0 { aligned_with(&column, &query_type, &[&value_type]) } else { None };
    query.subquery = projected(query.subquery.clone(), align_first)?;
    Ok(())
}

fn align_binary(BinaryExpr { left, op, right }: &mut BinaryExpr, schema: &DFSchema) -> Result<()> {
    let left_type = left.get_type(schema)?;
    let right_type = right.get_type(schema)?;
    let types = [left_type, right_type];
    let divides_decimal = *op == Operator::Divide && types.iter().any(DataType::is_decimal);
    if divides_decimal && float_among(&types).is_none() {
        convert(left, &DataType::Float64);
        convert(right, &DataType::Float64);
    }
    times::align_dates([left, right], &types);
    if COMPARISONS.contains(op) {
        return align_compared(vec![left, right], schema);
    }
    align(vec![left, right], schema)
}

/// Adjusts the operands of one operation, before DataFusion chooses their types.
fn align_operands(expr: &mut Expr, schema: &DFSchema) -> Result<()> {
    match expr {
        Expr::BinaryExpr(binary) => align_binary(binary, schema),
        Expr::Cast(cast) => {
            times::align_cast(&mut cast.expr, cast.field.data_type(), schema)?;
            times::align_constant(expr, schema)
        }
        Expr::TryCast(cast) => times::align_cast(&mut cast.expr, cast.field.data_type(), schema),
        Expr::Between(between) => align_compared(vec![&mut between.expr, &mut between.low, &mut between.high], schema),
        Expr::InList(list) => {
            let mut operands = vec![&mut *list.expr];
            operands.extend(&mut list.list);
            align_compared(operands, schema)
        }
        Expr::ScalarFunction(call) if times::FUNCTIONS.contains(&call.func) => Ok(()),
        Expr::ScalarFunction(call) => {
            times::check_format(call, schema)?;
            times::align_part(call, schema)?;
            align(call.args.iter_mut().collect(), schema)
        }
        Expr::InSubquery(InSubquery { expr, subquery, .. })
        | Expr::SetComparison(SetComparison { expr, subquery, .. }) => align_with_query(expr, subquery, schema),
        Expr::WindowFunction(call) => {
            times::align_frame(&mut call.params, schema)?;
            align_keys(&mut call.params.order_by, schema)
        }
        Expr::Case(Case { expr, when_then_expr, else_expr }) => {
            let (mut whens, mut thens): (Vec<_>, Vec<_>) =
                when_then_expr.iter_mut().map(|(when, then)| (&mut **when, &mut **then)).unzip();
            if let Some(compared) = expr {
                whens.push(&mut **compared);
            }
            if let Some(otherwise) = else_expr {
                thens.push(&mut **otherwise);
            }
            align(whens, schema)?;
            align(thens, schema)
        }
        _ => Ok(()),
    }
}

/// Normalises sort keys. Arrow would otherwise sort `-0.0` before `0.0`, and an interval of 25 hours before an interval of one day.
fn align_keys(keys: &mut [SortExpr], schema: &DFSchema) -> Result<()> {
    for SortExpr { expr, .. } in keys {
        let key_type = expr.get_type(schema)?;
        if key_type.is_floating() {
            let zero = ScalarValue::new_zero(&key_type)?;
            // The sum of `-0.0` and `0.0` is `0.0`. `Plus` has a checked function, so the default is never used.
            *expr = checked(Operator::Plus, expr, &lit(zero)).unwrap_or_default();
        } else if matches!(key_type, DataType::Interval(_)) {
            *expr = times::as_duration(std::mem::take(expr));
        }
    }
    Ok(())
}

/// Replaces one operation with its checked form, after DataFusion has chosen the types.
fn with_checks(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    if let Some(argument) = marked(&expr) {
        let mark_type = expr.get_type(schema)?;
        return argument.clone().cast_to(&mark_type, schema);
    }
    let replacement = match &expr {
        Expr::BinaryExpr(binary) if binary.op.is_numerical_operators() => checked_arithmetic(binary, schema)?,
        Expr::WindowFunction(_) => moving_window(&expr, schema)?,
        Expr::Negative(value) => checked_negation(value, schema)?,
        _ => None,
    };
    Ok(replacement.unwrap_or(expr))
}

fn is_plain_number(data_type: &DataType) -> bool {
    data_type.is_integer() || data_type.is_floating()
}

/// The checked form of an operation on integers or floats of one type. `None` for other operands.
fn checked_arithmetic(BinaryExpr { left, op, right }: &BinaryExpr, schema: &DFSchema) -> Result<Option<Expr>> {
    let left_type = left.get_type(schema)?;
    if !is_plain_number(&left_type) {
        return Ok(None);
    }
    let right_type = right.get_type(schema)?;
    if left_type != right_type {
        return Ok(None);
    }
    Ok(checked(*op, left, right))
}

/// The negation of an integer or a float, as a checked product. `None` for another type.
fn checked_negation(value: &Expr, schema: &DFSchema) -> Result<Option<Expr>> {
    let value_type = value.get_type(schema)?;
    if !is_plain_number(&value_type) {
        return Ok(None);
    }
    let minus_one = ScalarValue::new_negative_one(&value_type)?;
    Ok(checked(Operator::Multiply, value, &lit(minus_one)))
}

/// The window with its function replaced by a [`moving`] one. `None` unless a replacement exists and the window maps numbers to floats.
fn moving_window(window: &Expr, schema: &DFSchema) -> Result<Option<Expr>> {
    let Expr::WindowFunction(call) = window else { return Ok(None) };
    let [value] = &call.params.args[..] else { return Ok(None) };
    let Some(function) = moving(call.fun.name()) else { return Ok(None) };
    if call.params.distinct {
        return Ok(None);
    }
    let value_type = value.get_type(schema)?;
    if !value_type.is_numeric() {
        return Ok(None);
    }
    let result_type = window.get_type(schema)?;
    if !result_type.is_floating() {
        return Ok(None);
    }
    let floats = value.clone().cast_to(&DataType::Float64, schema)?;
    let params = WindowFunctionParams { args: vec![floats], ..call.params.clone() };
    Ok(Some(WindowFunction { fun: function.into(), params }.into()))
}

/// The expression with its types chosen by these rules.
pub(super) fn with_rules(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    // The parameters of a lambda have no types yet.
    let has_lambda = expr.exists(|part| Ok(matches!(part, Expr::HigherOrderFunction(_))))?;
    if has_lambda {
        return Ok(expr);
    }
    let mut coercion = TypeCoercionRewriter::new(schema);
    let apply = |mut part: Expr| {
        align_operands(&mut part, schema)?;
        let coerced = coercion.f_up(part)?;
        with_checks(coerced.data, schema).map(Transformed::yes)
    };
    expr.transform_up(apply).data()
}

/// The name of an aggregate's function, and the aggregate's arguments.
fn aggregated(expr: &mut Expr) -> Option<(String, &mut Vec<Expr>)> {
    match expr {
        Expr::Alias(alias) => aggregated(&mut alias.expr),
        Expr::AggregateFunction(call) => Some((call.func.name().to_owned(), &mut call.params.args)),
        Expr::WindowFunction(call) => Some((call.fun.name().to_owned(), &mut call.params.args)),
        _ => None,
    }
}

/// Makes each sum of integers add decimals instead, and casts the result back. The aggregates are the last columns of `plan`.
fn with_checked_sums(mut plan: LogicalPlan, schema: &DFSchema) -> Result<LogicalPlan> {
    let results = plan.schema().clone();
    let calls = match &mut plan {
        LogicalPlan::Aggregate(Aggregate { aggr_expr, .. }) => aggr_expr,
        LogicalPlan::Window(Window { window_expr, .. }) => window_expr,
        _ => return Ok(plan),
    };
    let first_call_column = results.fields().len() - calls.len();
    let mut adds_values = vec![false; results.fields().len()];
    for (at, call) in (first_call_column..).zip(calls) {
        let Some((name, values)) = aggregated(call) else { continue };
        let [value] = &mut values[..] else { continue };
        let is_mean_of_floats = name == "avg" && results.field(at).data_type().is_floating();
        adds_values[at] = name == "sum" || is_mean_of_floats;
        if name != "sum" {
            continue;
        }
        if value.get_type(schema)?.is_integer() {
            convert(value, &WIDE_INTEGERS);
            let sum = std::mem::take(call).unalias();
            *call = sum.alias(results.field(at).name());
        }
    }
    let finish_column = |at: usize, column: Expr| match results.field(at).data_type() {
        result_type if adds_values[at] && result_type.is_integer() => Some(cast(column, result_type.clone())),
        // Infinities of both signs sum to a NaN. The checked addition makes that NaN positive.
        DataType::Float64 if adds_values[at] => checked(Operator::Plus, &column, &lit(0.0)),
        _ => None,
    };
    let plan = plan.recompute_schema()?;
    projected(Arc::new(plan), finish_column).map(Arc::unwrap_or_clone)
}

fn aligned_union(Union { inputs, .. }: Union) -> Result<Union> {
    let mut aligned = Vec::new();
    let types_at =
        |at: usize| -> Vec<&DataType> { inputs.iter().map(|input| input.schema().field(at).data_type()).collect() };
    for input in &inputs {
        let aligned_input = projected(input.clone(), |at, column| {
            aligned_with(&column, input.schema().field(at).data_type(), &types_at(at))
        })?;
        aligned.push(aligned_input);
    }
    Union::try_new_with_loose_types(aligned)
}

fn apply_to(plan: LogicalPlan) -> Result<LogicalPlan> {
    // The columns of a `VALUES` list already have their types.
    if matches!(plan, LogicalPlan::Values(_)) {
        return Ok(plan);
    }
    let schema = merge_schema(&plan.inputs());
    let names = NamePreserver::new(&plan);
    let keeping_name = |expr: Expr| {
        let name = names.save(&expr);
        let expr = with_rules(expr, &schema)?;
        Ok(Transformed::yes(name.restore(expr)))
    };
    let mapped = plan.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(keeping_name),
        _ => keeping_name(expr),
    })?;
    let plan = match mapped.data {
        LogicalPlan::Union(union) => aligned_union(union).map(LogicalPlan::Union)?,
        LogicalPlan::Sort(mut sort) => {
            align_keys(&mut sort.expr, &schema)?;
            LogicalPlan::Sort(sort)
        }
        LogicalPlan::Join(mut join) => {
            for (left, right) in &mut join.on {
                align(vec![left, right], &schema)?;
            }
            LogicalPlan::Join(join)
        }
        other => other,
    };
    let plan = TypeCoercionRewriter::new(&schema).coerce_plan(plan)?;
    let plan = plan.recompute_schema()?;
    with_checked_sums(plan, &schema)
}

/// Applies the rules to a query. It must precede DataFusion's `TypeCoercion`.
#[derive(Debug)]
pub(super) struct NumberRules;

impl AnalyzerRule for NumberRules {
    fn name(&self) -> &'static str {
        "number_rules"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        plan.transform_up_with_subqueries(|plan| apply_to(plan).map(Transformed::yes)).data()
    }
}
