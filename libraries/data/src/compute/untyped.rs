//! Lets numeric aggregates accept a column without a type, which DataFusion's planner rejects. A text file without rows has such columns.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::DataType;
use datafusion::{
    common::internal_err,
    error::Result,
    logical_expr::{
        planner::{ExprPlanner, PlannerResult, RawAggregateExpr, RawWindowExpr},
        ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
    },
};

const NUMERIC_AGGREGATES: [&str; 7] = ["sum", "avg", "median", "stddev", "stddev_pop", "var", "var_pop"];

static MARK: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Arc::new(AsNumber(Signature::any(1, Volatility::Immutable)).into()));

/// Marks an argument while a query is planned, since the planner of aggregates sees no types.
#[derive(Debug, PartialEq, Eq, Hash)]
struct AsNumber(Signature);

impl ScalarUDFImpl for AsNumber {
    fn name(&self) -> &'static str {
        "as_number"
    }

    fn schema_name(&self, arguments: &[Expr]) -> Result<String> {
        Ok(arguments[0].schema_name().to_string())
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(if types[0].is_null() { DataType::Int64 } else { types[0].clone() })
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("the mark of an argument was not removed")
    }
}

/// If `expr` is a mark, returns the argument inside. The caller must replace the mark with a cast to the mark's type.
pub(super) fn marked(expr: &Expr) -> Option<&Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let argument = call.args.first()?;
    if call.func == *MARK {
        Some(argument)
    } else {
        None
    }
}

fn mark(function: &str, arguments: &mut [Expr]) {
    if NUMERIC_AGGREGATES.contains(&function)
        && let [only] = arguments
    {
        *only = MARK.call(vec![std::mem::take(only)]);
    }
}

#[derive(Debug)]
pub(super) struct UntypedColumns;

impl ExprPlanner for UntypedColumns {
    fn plan_aggregate(&self, mut call: RawAggregateExpr) -> Result<PlannerResult<RawAggregateExpr>> {
        mark(call.func.name(), &mut call.args);
        Ok(PlannerResult::Original(call))
    }

    fn plan_window(&self, mut call: RawWindowExpr) -> Result<PlannerResult<RawWindowExpr>> {
        mark(call.func_def.name(), &mut call.args);
        Ok(PlannerResult::Original(call))
    }
}
