//! Translates an [`Expr`] into a DataFusion expression. DataFusion's type rules apply, except where they would lose a value.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray},
    datatypes::{DataType, Field, Schema, TimeUnit},
};
use datafusion::{
    common::{
        tree_node::{Transformed, TransformedResult, TreeNode},
        DFSchema, ScalarValue,
    },
    execution::FunctionRegistry,
    logical_expr::{
        self as logical, simplify::SimplifyContext, type_coercion::binary::BinaryTypeCoercer, Operator as Sign,
        Volatility,
    },
    optimizer::simplify_expressions::ExprSimplifier,
    physical_expr::{
        expressions::{BinaryExpr, CastExpr, Column, IsNullExpr, Literal, NotExpr},
        PhysicalExpr,
    },
};

use super::{
    checked::reading_positive_nans,
    numbers::with_rules,
    times::{as_local, for_plain_time, is_far, with_seconds, without_offset, zone_among},
    SESSION,
};
use crate::{
    computed,
    expr::{Node, Operator},
    table::{columns_of, index_of, named, with_schema},
    types::value_type,
    Error, Expr, Result, Table,
};

/// DataFusion evaluates by recursion, so a subexpression that is deeper than this limit is evaluated separately first.
const DEPTH_MAX: usize = 48;
/// The depth that `plan_operation` counts for one operation. It is more than one, since a function can use an operand several times.
const OPERATION_DEPTH: usize = 6;
/// The length of a date without a time.
const DATE_LEN: usize = "YYYY-MM-DD".len();

#[derive(Clone)]
struct Operand {
    expr: Arc<dyn PhysicalExpr>,
    data_type: DataType,
    depth: usize,
}

fn literal(value: ScalarValue) -> Operand {
    Operand { data_type: value.data_type(), expr: Arc::new(Literal::new(value)), depth: 0 }
}

impl Operand {
    fn constant(&self) -> Option<&ScalarValue> {
        self.expr.downcast_ref::<Literal>().map(Literal::value)
    }

    fn text(&self) -> Option<&str> {
        let constant = self.constant()?;
        constant.try_as_str().flatten()
    }

    fn is_text_constant(&self) -> bool {
        self.data_type == DataType::Utf8 && self.constant().is_some()
    }

    fn cast(self, to: &DataType) -> Result<Self> {
        if self.data_type == *to {
            return Ok(self);
        }
        match self.constant() {
            Some(ScalarValue::Utf8(Some(text))) if matches!(to, DataType::Timestamp(..)) => {
                let time = ScalarValue::from(with_seconds(text));
                computed(time.cast_to(to)).map(literal)
            }
            Some(value) => computed(value.cast_to(to)).map(literal),
            None => Ok(Self {
                expr: Arc::new(CastExpr::new(self.expr, to.clone(), None)),
                data_type: to.clone(),
                depth: self.depth + 1,
            }),
        }
    }

    /// Converts timestamps in a named zone to the same instants at `+00:00`. Other operands stay unchanged.
    fn in_utc(self) -> Result<Self> {
        match self.data_type.clone() {
            DataType::Timestamp(unit, Some(zone)) if !zone.starts_with(['+', '-']) => {
                self.cast(&DataType::Timestamp(unit, Some("+00:00".into())))
            }
            _ => Ok(self),
        }
    }

    fn condition(self) -> Result<Self> {
        match value_type(&self.data_type) {
            DataType::Boolean | DataType::Null => self.cast(&DataType::Boolean),
            other => Err(Error::Invalid(format!("a condition has the type {other}; compare it with a value"))),
        }
    }

    fn with_positive_nan(self) -> Result<Self> {
        if !self.data_type.is_floating() || self.constant().is_some() {
            return Ok(self);
        }
        let depth = self.depth + 1;
        // The operation is the identity. Planning it is enough, since `planned` makes each NaN of a column positive.
        let operand = plan_operation(vec![self], |mut parts| parts.remove(0))?;
        Ok(Self { depth, ..operand })
    }

    /// Applies an operator that gives a boolean.
    fn wrap(self, operator: impl FnOnce(Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr>) -> Self {
        Self { expr: operator(self.expr), data_type: DataType::Boolean, depth: self.depth + 1 }
    }
}

/// Whether this is the call of a function that can give different results for the same arguments.
fn is_unstable_call(expr: &logical::Expr) -> bool {
    let logical::Expr::ScalarFunction(call) = expr else { return false };
    call.func.signature().volatility != Volatility::Immutable
}

/// Plans by DataFusion's rules, except that an overflow is an error. Each NaN is made positive, since Arrow orders a NaN by its sign.
fn planned(expr: logical::Expr, schema: Schema) -> Result<(Arc<dyn PhysicalExpr>, DataType)> {
    let is_unstable = computed(expr.exists(|part| Ok(is_unstable_call(part))))?;
    if is_unstable {
        return Err(Error::Invalid(format!("{expr} would differ between tasks; pass the value as a constant")));
    }
    let columns = computed(DFSchema::try_from(schema.clone()))?;
    let columns = Arc::new(columns);
    let simplifier = ExprSimplifier::new(SimplifyContext::builder().with_schema(columns.clone()).build());
    let expr = computed(with_rules(expr, &columns))?;
    let expr = computed(reading_positive_nans(expr, &columns))?;
    let expr = computed(simplifier.coerce(expr, &columns))?;
    let expr = computed(simplifier.simplify(expr))?;
    let expr = computed(SESSION.create_physical_expr(expr, &columns))?;
    let checked = expr.transform_up(|part| match part.downcast_ref::<BinaryExpr>() {
        Some(binary) => Ok(Transformed::yes(Arc::new(binary.clone().with_fail_on_overflow(true)) as _)),
        None => Ok(Transformed::no(part)),
    });
    let expr = computed(checked.data())?;
    let data_type = computed(expr.data_type(&schema))?;
    Ok((expr, data_type))
}

/// Plans an operation on placeholder columns, and then replaces each placeholder with its operand.
fn plan_operation(operands: Vec<Operand>, build: impl FnOnce(Vec<logical::Expr>) -> logical::Expr) -> Result<Operand> {
    let fields: Vec<_> = operands
        .iter()
        .enumerate()
        .map(|(at, operand)| Field::new(format!("argument{}", at + 1), operand.data_type.clone(), true))
        .collect();
    let arguments = operands.iter().zip(&fields).map(|(operand, field)| match operand.constant() {
        Some(value) => logical::lit(value.clone()),
        None => logical::ident(field.name()),
    });
    let (expr, data_type) = planned(build(arguments.collect()), Schema::new(fields.clone()))?;
    let replace = |part: Arc<dyn PhysicalExpr>| match part.downcast_ref::<Column>() {
        Some(column) => Ok(Transformed::yes(operands[column.index()].expr.clone())),
        None => Ok(Transformed::no(part)),
    };
    let depth = operands.iter().map(|operand| operand.depth).max().unwrap_or(0) + OPERATION_DEPTH;
    let expr = computed(expr.transform_up(replace).data())?;
    Ok(Operand { expr, data_type, depth })
}

fn call(name: &str, arguments: Vec<Operand>) -> Result<Operand> {
    let function = SESSION.udf(&name.to_ascii_lowercase());
    let function = function
        .map_err(|_| Error::Invalid(format!("there is no function `{name}` that always gives the same result")))?;
    plan_operation(arguments, |arguments| function.call(arguments))
}

/// The type for both sides of an operation. `None` leaves the choice to DataFusion.
fn common_type(operator: Operator, left: &Operand, right: &Operand) -> Result<Option<DataType>> {
    let a = value_type(&left.data_type);
    let b = value_type(&right.data_type);
    let is_arithmetic = matches!(operator, Operator::Add | Operator::Sub | Operator::Mul | Operator::Div);
    let compares = !is_arithmetic;
    let is_number = |data_type: &DataType| data_type.is_numeric() || data_type.is_null();
    let is_exact = |data_type: &DataType| data_type.is_integer() || data_type.is_decimal();
    let is_instant =
        |data_type: &DataType| matches!(data_type, DataType::Timestamp(..) | DataType::Date32 | DataType::Date64);
    let is_day =
        |operand: &Operand| matches!(operand.constant(), Some(ScalarValue::Utf8(Some(text))) if text.len() == DATE_LEN);
    if is_exact(a) && is_exact(b) && operator != Operator::Div {
        let is_integer_arithmetic = is_arithmetic && a.is_integer() && b.is_integer();
        return Ok(if is_integer_arithmetic { Some(DataType::Int64) } else { None });
    }
    let left_can_be_instant = is_instant(a) || left.is_text_constant();
    let right_can_be_instant = is_instant(b) || right.is_text_constant();
    let common = match (a, b) {
        // The constant 0.1 must equal the nearest `f32`.
        (DataType::Float32, DataType::Float64) if compares && right.constant().is_some() => DataType::Float32,
        (DataType::Float64, DataType::Float32) if compares && left.constant().is_some() => DataType::Float32,
        _ if is_number(a) && is_number(b) => DataType::Float64,
        (DataType::Null, other) | (other, DataType::Null) => other.clone(),
        _ if a == b => a.clone(),
        (DataType::Date32, _) | (_, DataType::Date32) if is_day(left) || is_day(right) => DataType::Date32,
        _ if left_can_be_instant && right_can_be_instant => common_timestamp(left, right),
        (DataType::Time32(_), DataType::Utf8) | (DataType::Utf8, DataType::Time32(_)) => {
            DataType::Time64(TimeUnit::Nanosecond)
        }
        _ if right.is_text_constant() && !a.is_numeric() => a.clone(),
        _ if left.is_text_constant() && !b.is_numeric() => b.clone(),
        _ if a.is_temporal() && b.is_temporal() => return Ok(None),
        _ => return Err(Error::Invalid(format!("the operation {operator:?} cannot combine the types {a} and {b}"))),
    };
    Ok(Some(common))
}

/// The type for two instants, in a unit that holds both of them.
fn common_timestamp(left: &Operand, right: &Operand) -> DataType {
    let types = [value_type(&left.data_type), value_type(&right.data_type)];
    let has_far_constant = left.text().is_some_and(is_far) || right.text().is_some_and(is_far);
    let has_nanoseconds =
        types.iter().any(|data_type| matches!(data_type, DataType::Timestamp(TimeUnit::Nanosecond, _)));
    let unit = if has_nanoseconds && !has_far_constant { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
    DataType::Timestamp(unit, zone_among(types))
}

/// If `other` is a decimal type, converts a float constant to the decimal that has the digits as written.
fn as_written(operand: Operand, other: &DataType) -> Operand {
    const TEXT_LEN_MAX: usize = 20;
    if !other.is_decimal() {
        return operand;
    }
    let Some(ScalarValue::Float64(Some(number))) = operand.constant() else { return operand };
    let text = number.to_string();
    let precision = text.len() as u8;
    let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    match text.replace('.', "").parse::<i128>() {
        Ok(digits) if text.len() <= TEXT_LEN_MAX => {
            literal(ScalarValue::Decimal128(Some(digits), precision, scale as i8))
        }
        _ => operand,
    }
}

/// Beside a time with a zone, a date or a time without one is a local time of that zone. Beside a plain time, a text loses its offset.
fn in_zone_of(other: &DataType, mut operand: Operand) -> Result<Operand> {
    let plain_text = operand.text().map(|text| (without_offset(text).to_owned(), without_offset(text) != text));
    let DataType::Timestamp(unit, Some(zone)) = other else {
        let is_plain_time = matches!(other, DataType::Timestamp(_, None) | DataType::Date32);
        return Ok(plain_text.filter(|_| is_plain_time).map_or(operand, |(text, _)| literal(text.into())));
    };
    match plain_text {
        Some((_, true)) => return Ok(operand),
        Some((text, false)) => {
            let unit = if is_far(&text) { TimeUnit::Microsecond } else { TimeUnit::Microsecond.max(*unit) };
            operand = operand.cast(&DataType::Timestamp(unit, None))?;
        }
        None => {}
    }
    let data_type = operand.data_type.clone();
    if !matches!(data_type, DataType::Timestamp(_, None) | DataType::Date32 | DataType::Date64) {
        return Ok(operand);
    }
    plan_operation(vec![operand], |mut parts| as_local(&parts[0], &data_type, zone).unwrap_or_else(|| parts.remove(0)))
}

fn binary(operator: Operator, mut left: Operand, mut right: Operand) -> Result<Operand> {
    let sign = match operator {
        Operator::Add => Sign::Plus,
        Operator::Sub => Sign::Minus,
        Operator::Mul => Sign::Multiply,
        Operator::Div => Sign::Divide,
        Operator::And => Sign::And,
        Operator::Or => Sign::Or,
        Operator::Eq => Sign::Eq,
        Operator::Ne => Sign::NotEq,
        Operator::Lt => Sign::Lt,
        Operator::Le => Sign::LtEq,
        Operator::Gt => Sign::Gt,
        Operator::Ge => Sign::GtEq,
    };
    let compares = !sign.is_logic_operator() && !sign.is_numerical_operators();
    if sign.is_logic_operator() {
        left = left.condition()?;
        right = right.condition()?;
    }
    if compares {
        left = as_written(left, &right.data_type);
        right = as_written(right, &left.data_type);
    }
    left = in_zone_of(&right.data_type, left)?;
    right = in_zone_of(&left.data_type, right)?;
    left = left.in_utc()?;
    right = right.in_utc()?;
    let (left_type, right_type) = match common_type(operator, &left, &right)? {
        Some(both) => (both.clone(), both),
        None => {
            let coercer = BinaryTypeCoercer::new(value_type(&left.data_type), &sign, value_type(&right.data_type));
            computed(coercer.get_input_types())?
        }
    };
    left = left.cast(&left_type)?;
    right = right.cast(&right_type)?;
    if compares {
        left = left.with_positive_nan()?;
        right = right.with_positive_nan()?;
    }
    let data_type = computed(BinaryTypeCoercer::new(&left_type, &sign, &right_type).get_result_type())?;
    Ok(Operand {
        data_type,
        depth: left.depth.max(right.depth) + 1,
        expr: Arc::new(BinaryExpr::new(left.expr, sign, right.expr).with_fail_on_overflow(true)),
    })
}

fn pop(operands: &mut Vec<Operand>) -> Operand {
    operands.remove(operands.len() - 1)
}

fn pop_many(operands: &mut Vec<Operand>, count: usize) -> Vec<Operand> {
    operands.split_off(operands.len() - count)
}

/// Translates one node. The node's operands are popped from the end of `operands`.
fn translate(node: &Node, schema: &Schema, operands: &mut Vec<Operand>) -> Result<Operand> {
    let translated = match node {
        Node::Column(name) => {
            let at = index_of(schema, name)?;
            Operand { expr: Arc::new(Column::new(name, at)), data_type: schema.field(at).data_type().clone(), depth: 0 }
        }
        Node::Integer(value) => literal((*value).into()),
        Node::Float(value) => literal((*value).into()),
        Node::Text(value) => literal(value.as_str().into()),
        Node::Boolean(value) => literal((*value).into()),
        Node::Not => {
            let operand = pop(operands);
            let condition = operand.condition()?;
            condition.wrap(|inner| Arc::new(NotExpr::new(inner)))
        }
        Node::IsNull => {
            let operand = pop(operands);
            operand.wrap(|inner| Arc::new(IsNullExpr::new(inner)))
        }
        Node::Cast(to) => {
            let operand = pop(operands);
            let to = to.parse()?;
            let is_local =
                matches!(to, DataType::Date32 | DataType::Date64 | DataType::Time32(_) | DataType::Time64(_));
            let mut operand = if is_local { operand } else { operand.in_utc()? };
            let from = operand.data_type.clone();
            if for_plain_time(&logical::Expr::default(), &from, &to).is_some() {
                operand = plan_operation(vec![operand], |mut parts| {
                    for_plain_time(&parts[0], &from, &to).unwrap_or_else(|| parts.remove(0))
                })?;
            }
            operand.cast(&to)?
        }
        Node::Binary(operator) => {
            let right = pop(operands);
            let left = pop(operands);
            binary(*operator, left, right)?
        }
        Node::Call(name, count) => call(name, pop_many(operands, *count))?,
        Node::When => plan_operation(pop_many(operands, 3), |parts| {
            let condition = Box::new(parts[0].clone());
            let then = Box::new(parts[1].clone());
            let otherwise = Box::new(parts[2].clone());
            logical::Expr::Case(logical::Case::new(None, vec![(condition, then)], Some(otherwise)))
        })?,
        Node::Sql(text) => {
            crate::sql::check_size(text)?;
            let columns = computed(DFSchema::try_from(schema.clone()))?;
            let parsed = computed(SESSION.create_logical_expr(text, &columns))?;
            let (expr, data_type) = planned(parsed, schema.clone())?;
            Operand { expr, data_type, depth: DEPTH_MAX / 2 }
        }
    };
    Ok(translated)
}

fn values(operand: &Operand, table: &Table) -> Result<ArrayRef> {
    computed(operand.expr.evaluate(table).and_then(|values| values.into_array(table.num_rows())))
}

/// Translates the expression. Subexpressions deeper than `DEPTH_MAX` are evaluated now, and become extra columns of the returned table.
fn translate_all(expr: &Expr, table: &Table) -> Result<(Operand, Table)> {
    let mut operands = Vec::new();
    let mut widened = table.clone();
    for node in &expr.0 {
        let mut operand = translate(node, table.schema_ref(), &mut operands)?;
        if operand.depth > DEPTH_MAX {
            let at = widened.num_columns();
            let mut columns = columns_of(&widened);
            let evaluated = values(&operand, &widened)?;
            columns.push(named("", evaluated));
            let (fields, columns): (Vec<_>, _) = columns.into_iter().unzip();
            widened = with_schema(Arc::new(Schema::new(fields)), columns, table.num_rows())?;
            operand = Operand { expr: Arc::new(Column::new("", at)), depth: 0, ..operand };
        }
        operands.push(operand);
    }
    Ok((operands.pop().expect("invariant: an expression has a node"), widened))
}

pub(crate) fn evaluate(expr: &Expr, table: &Table) -> Result<ArrayRef> {
    let (operand, table) = translate_all(expr, table)?;
    values(&operand, &table)
}

pub(crate) fn evaluate_condition(expr: &Expr, table: &Table) -> Result<BooleanArray> {
    let (operand, table) = translate_all(expr, table)?;
    let condition = operand.condition()?;
    let is_met = values(&condition, &table)?;
    Ok(is_met.as_boolean().clone())
}

/// The condition as one expression, unless it is too deep for that.
pub(crate) fn predicate(expr: &Expr, empty: &Table) -> Option<Arc<dyn PhysicalExpr>> {
    let (operand, widened) = translate_all(expr, empty).ok()?;
    let is_too_deep = widened.num_columns() != empty.num_columns();
    if is_too_deep {
        None
    } else {
        Some(operand.expr)
    }
}
