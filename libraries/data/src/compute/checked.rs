//! SQL arithmetic that fails on integer overflow. Each NaN that it returns is positive, since Arrow orders a NaN by its sign.

use std::sync::{Arc, LazyLock};

use arrow::{compute::kernels::numeric, datatypes::DataType};
use datafusion::{
    common::{
        tree_node::{Transformed, TransformedResult, TreeNode},
        DFSchema, ScalarValue,
    },
    error::{DataFusionError, Result},
    logical_expr::{
        lit, ColumnarValue, Expr, ExprSchemable, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        Volatility,
    },
    physical_expr_common::datum::apply,
};

use crate::types::with_positive_nans;

/// Each operator with the name of its checked function. Tasks find the functions by these names.
const NAMES: [(Operator, &str); 5] = [
    (Operator::Plus, "checked_add"),
    (Operator::Minus, "checked_sub"),
    (Operator::Multiply, "checked_mul"),
    (Operator::Divide, "checked_div"),
    (Operator::Modulo, "checked_rem"),
];

pub(super) static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 5]> = LazyLock::new(|| {
    NAMES.map(|(operator, name)| {
        let function = Checked { operator, name, signature: Signature::any(2, Volatility::Immutable) };
        Arc::new(function.into())
    })
});

/// Calls the checked function for `operator`, or returns `None` if `operator` is not arithmetic. Both operands must have the same type.
pub(super) fn checked(operator: Operator, left: &Expr, right: &Expr) -> Option<Expr> {
    let at = NAMES.iter().position(|(other, _)| *other == operator)?;
    Some(FUNCTIONS[at].call(vec![left.clone(), right.clone()]))
}

/// Wraps each float column of the expression in a checked multiplication by one, which makes each NaN positive.
pub(super) fn reading_positive_nans(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let transformed = expr.transform_up(|part| {
        if !matches!(part, Expr::Column(_)) {
            return Ok(Transformed::no(part));
        }
        let data_type = part.get_type(schema)?;
        if !data_type.is_floating() {
            return Ok(Transformed::no(part));
        }
        let one = ScalarValue::new_one(&data_type)?;
        // `Multiply` has a checked function, so `product` is always `Some`.
        let product = checked(Operator::Multiply, &part, &lit(one));
        Ok(Transformed::yes(product.unwrap_or(part)))
    });
    transformed.data()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Checked {
    operator: Operator,
    name: &'static str,
    signature: Signature,
}

impl ScalarUDFImpl for Checked {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, operands: &[DataType]) -> Result<DataType> {
        Ok(operands[0].clone())
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let kernel = match self.operator {
            Operator::Plus => numeric::add,
            Operator::Minus => numeric::sub,
            Operator::Multiply => numeric::mul,
            Operator::Divide => numeric::div,
            _ => numeric::rem,
        };
        let result = apply(&call.args[0], &call.args[1], |left, right| kernel(left, right).map(with_positive_nans));
        result.map_err(|error| DataFusionError::Context(format!("the operator {}", self.operator), error.into()))
    }
}
