//! The rules for numbers in SQL where DataFusion's own would change a value. They are those of [`Expr`](crate::Expr).
//!
//! - A decimal beside a float becomes a float. DataFusion would round the float to 15 places.
//! - A division with a decimal gives a float. DataFusion would cut it after four more places.
//! - An overflow of integers is an error, also in a sum.
//!
//! It also applies the rules for [times](super::times) and [windows](super::moving).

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

/// It holds each sum of 64-bit integers.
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

/// The type for the decimals among these, if one is a float.
fn float_among<'a>(types: impl IntoIterator<Item = &'a DataType>) -> Option<DataType> {
    types.into_iter().filter(|of| of.is_floating()).max_by_key(|of| of.primitive_width()).cloned()
}

fn types_of(operands: &[&mut Expr], schema: &DFSchema) -> Result<Vec<DataType>> {
    operands.iter().map(|operand| operand.get_type(schema)).collect()
}

/// For operands that are compared with each other.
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
    let computed = operands.iter().zip(&types).filter(|(operand, _)| !matches!(operand, Expr::Literal(..)));
    if let Some(float) = float_among(computed.map(|(_, of)| of)) {
        for of in operands.into_iter().zip(&types).filter(|(_, of)| of.is_decimal()) {
            convert(of.0, &float);
        }
    }
    Ok(())
}

/// The plan with `change` applied to each column. `None` keeps a column.
fn projected(plan: Arc<LogicalPlan>, change: impl Fn(usize, Expr) -> Option<Expr>) -> Result<Arc<LogicalPlan>> {
    let column = |(at, column): (usize, datafusion::common::Column)| match change(at, Expr::Column(column.clone())) {
        Some(changed) => changed.alias_qualified(column.relation, column.name),
        None => Expr::Column(column),
    };
    let columns: Vec<Expr> = plan.schema().columns().into_iter().enumerate().map(column).collect();
    match columns.iter().all(|column| matches!(column, Expr::Column(_))) {
        true => Ok(plan),
        false => Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(columns, plan)?))),
    }
}

/// A value in the kind of type that it shares with values of these types: a float for a decimal, or a time with a zone for a plain one.
/// `None` if it stays.
fn aligned_with(value: &Expr, of: &DataType, all: &[&DataType]) -> Option<Expr> {
    if of.is_decimal() {
        return Some(cast(value.clone(), float_among(all.iter().copied())?));
    }
    times::as_local(value, of, &times::zone_among(all.iter().copied())?)
}

fn align_with_query(value: &mut Expr, query: &mut Subquery, schema: &DFSchema) -> Result<()> {
    let own = value.get_type(schema)?;
    let Some(other) = query.subquery.schema().fields().first().map(|field| field.data_type().clone()) else {
        return Ok(());
    };
    if let Some(aligned) = aligned_with(value, &own, &[&other]) {
        *value = aligned;
    }
    let align_first = |at: usize, column: Expr| aligned_with(&column, &other, &[&own]).filter(|_| at == 0);
    query.subquery = projected(query.subquery.clone(), align_first)?;
    Ok(())
}

fn align_binary(BinaryExpr { left, op, right }: &mut BinaryExpr, schema: &DFSchema) -> Result<()> {
    let types = [left.get_type(schema)?, right.get_type(schema)?];
    if *op == Operator::Divide && types.iter().any(DataType::is_decimal) && float_among(&types).is_none() {
        for operand in [&mut **left, &mut **right] {
            convert(operand, &DataType::Float64);
        }
    }
    times::align_dates([left, right], &types);
    if COMPARISONS.contains(op) {
        return align_compared(vec![left, right], schema);
    }
    align(vec![left, right], schema)
}

/// Precedes DataFusion's choice of types for one operation.
fn align_operands(expr: &mut Expr, schema: &DFSchema) -> Result<()> {
    match expr {
        Expr::BinaryExpr(binary) => align_binary(binary, schema),
        Expr::Cast(_) => times::align_constant(expr, schema),
        Expr::Between(between) => align_compared(vec![&mut between.expr, &mut between.low, &mut between.high], schema),
        Expr::InList(list) => align_compared([&mut *list.expr].into_iter().chain(&mut list.list).collect(), schema),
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
            let (whens, thens): (Vec<_>, Vec<_>) = when_then_expr.iter_mut().map(|of| (&mut *of.0, &mut *of.1)).unzip();
            align(whens.into_iter().chain(expr.as_deref_mut()).collect(), schema)?;
            align(thens.into_iter().chain(else_expr.as_deref_mut()).collect(), schema)
        }
        _ => Ok(()),
    }
}

/// Arrow would sort `-0.0` before `0.0`, and an interval of 25 hours before one of a day.
fn align_keys(keys: &mut [SortExpr], schema: &DFSchema) -> Result<()> {
    for SortExpr { expr, .. } in keys {
        let of = expr.get_type(schema)?;
        if of.is_floating() {
            *expr = checked(Operator::Plus, expr, &lit(ScalarValue::new_zero(&of)?)).unwrap_or_default();
        } else if matches!(of, DataType::Interval(_)) {
            *expr = times::as_duration(std::mem::take(expr));
        }
    }
    Ok(())
}

/// Follows DataFusion's choice of types for one operation.
fn with_checks(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let is_plain = |of: &DataType| of.is_integer() || of.is_floating();
    if let Some(argument) = marked(&expr) {
        return argument.clone().cast_to(&expr.get_type(schema)?, schema);
    }
    Ok(match &expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.is_numerical_operators() => {
            let of = left.get_type(schema)?;
            (is_plain(&of) && of == right.get_type(schema)?).then(|| checked(*op, left, right)).flatten()
        }
        Expr::WindowFunction(call) => match (&call.params.args[..], moving(call.fun.name())) {
            ([value], Some(function))
                if !call.params.distinct
                    && value.get_type(schema)?.is_numeric()
                    && expr.get_type(schema)?.is_floating() =>
            {
                let params = WindowFunctionParams {
                    args: vec![value.clone().cast_to(&DataType::Float64, schema)?],
                    ..call.params.clone()
                };
                Some(WindowFunction { fun: function.into(), params }.into())
            }
            _ => None,
        },
        Expr::Negative(value) => match value.get_type(schema)? {
            of if is_plain(&of) => checked(Operator::Multiply, value, &lit(ScalarValue::new_negative_one(&of)?)),
            _ => None,
        },
        _ => None,
    }
    .unwrap_or(expr))
}

/// The expression with its types chosen by these rules.
pub(super) fn with_rules(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    // The parameters of a lambda have no types yet.
    if expr.exists(|part| Ok(matches!(part, Expr::HigherOrderFunction(_))))? {
        return Ok(expr);
    }
    let mut coercion = TypeCoercionRewriter::new(schema);
    let apply = |mut part: Expr| {
        align_operands(&mut part, schema)?;
        Ok(Transformed::yes(with_checks(coercion.f_up(part)?.data, schema)?))
    };
    expr.transform_up(apply).data()
}

/// The arguments of an aggregate, with the name of its function.
fn aggregated(expr: &mut Expr) -> Option<(String, &mut Vec<Expr>)> {
    match expr {
        Expr::Alias(alias) => aggregated(&mut alias.expr),
        Expr::AggregateFunction(call) => Some((call.func.name().to_owned(), &mut call.params.args)),
        Expr::WindowFunction(call) => Some((call.fun.name().to_owned(), &mut call.params.args)),
        _ => None,
    }
}

/// Lets the sums of integers add decimals, and converts the results back. The aggregates are the last columns of `plan`.
fn with_checked_sums(mut plan: LogicalPlan, schema: &DFSchema) -> Result<LogicalPlan> {
    let results = plan.schema().clone();
    let (LogicalPlan::Aggregate(Aggregate { aggr_expr: calls, .. })
    | LogicalPlan::Window(Window { window_expr: calls, .. })) = &mut plan
    else {
        return Ok(plan);
    };
    let first = results.fields().len() - calls.len();
    let mut is_sum = vec![false; results.fields().len()];
    for (at, call) in (first..).zip(calls) {
        let Some((name, values)) = aggregated(call).filter(|(_, values)| values.len() == 1) else { continue };
        is_sum[at] = name == "sum" || (name == "avg" && results.field(at).data_type().is_floating());
        if name == "sum" && values[0].get_type(schema)?.is_integer() {
            convert(&mut values[0], &WIDE_INTEGERS);
            *call = std::mem::take(call).unalias().alias(results.field(at).name());
        }
    }
    let result = |at: usize, column: Expr| match results.field(at).data_type() {
        of if is_sum[at] && of.is_integer() => Some(cast(column, of.clone())),
        // Infinities of both signs give a NaN.
        DataType::Float64 if is_sum[at] => checked(Operator::Plus, &column, &lit(0.0)),
        _ => None,
    };
    projected(Arc::new(plan.recompute_schema()?), result).map(Arc::unwrap_or_clone)
}

fn aligned_union(Union { inputs, .. }: Union) -> Result<Union> {
    let mut aligned = Vec::new();
    for input in &inputs {
        let align_column = |at: usize, column: Expr| {
            let all: Vec<&DataType> = inputs.iter().map(|other| other.schema().field(at).data_type()).collect();
            aligned_with(&column, input.schema().field(at).data_type(), &all)
        };
        aligned.push(projected(input.clone(), align_column)?);
    }
    Union::try_new_with_loose_types(aligned)
}

fn apply_to(plan: LogicalPlan) -> Result<LogicalPlan> {
    // The columns of such a list have their types already.
    if matches!(plan, LogicalPlan::Values(_)) {
        return Ok(plan);
    }
    let schema = merge_schema(&plan.inputs());
    let names = NamePreserver::new(&plan);
    let keeping_name = |expr: Expr| Ok(Transformed::yes(names.save(&expr).restore(with_rules(expr, &schema)?)));
    let plan = plan.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(keeping_name),
        _ => keeping_name(expr),
    });
    let plan = match plan?.data {
        LogicalPlan::Union(union) => LogicalPlan::Union(aligned_union(union)?),
        LogicalPlan::Sort(mut sort) => {
            align_keys(&mut sort.expr, &schema)?;
            LogicalPlan::Sort(sort)
        }
        LogicalPlan::Join(mut join) => {
            join.on.iter_mut().try_for_each(|(left, right)| align(vec![left, right], &schema))?;
            LogicalPlan::Join(join)
        }
        other => other,
    };
    with_checked_sums(TypeCoercionRewriter::new(&schema).coerce_plan(plan)?.recompute_schema()?, &schema)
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
