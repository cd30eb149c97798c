//! `Expr`: a computation on the columns of each row. It is data, so it runs in the same task as the steps around it.

use std::{collections::BTreeSet, ops, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Datum, Float64Array, Int64Array, StringArray, UInt32Array},
    compute::{
        and_kleene, is_null,
        kernels::{cmp, numeric},
        not, or_kleene, take,
    },
    datatypes::{DataType, TimeUnit},
};
use serde::{Deserialize, Serialize};

use crate::{
    types::{cast, check_zone, value_type, with_canonical_floats, without_named_zone},
    Error, Result, Table,
};

/// An expression, from [`col`] and [`lit`]. The operators `+`, `-`, `*`, `/`, `&`, `|` and `!` combine expressions.
///
/// As in SQL, an operation on null gives null. Integers are computed as `i64`, and an overflow is an error. With any other number, and in a
/// division, they are computed as `f64`. A constant text is parsed to be compared with a date or a time. Beside a column with a named time zone, a
/// text without an offset is in UTC. Integers and decimals are compared exactly.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use]
pub struct Expr(Vec<Node>);

/// An operation follows its operands, so no depth of an expression can overflow the stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Node {
    Column(String),
    Integer(i64),
    Float(f64),
    Text(String),
    Boolean(bool),
    Binary(Operator),
    Not,
    IsNull,
    /// With the name of a type of Arrow.
    Cast(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Operator {
    Add,
    Sub,
    Mul,
    Div,
    And,
    Or,
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

/// The column with this name.
pub fn col(name: &str) -> Expr {
    Expr(vec![Node::Column(name.to_owned())])
}

/// A constant: a number, a text or a `bool`. The right side of an operation needs no `lit`.
pub fn lit(value: impl Into<Expr>) -> Expr {
    value.into()
}

macro_rules! constants {
    ($($type:ty => $node:ident),+) => {
        $(impl From<$type> for Expr {
            fn from(value: $type) -> Self {
                Self(vec![Node::$node(value.into())])
            }
        })+
    };
}

constants!(i32 => Integer, i64 => Integer, u32 => Integer, f32 => Float, f64 => Float, &str => Text, String => Text, bool => Boolean);

macro_rules! operators {
    ($($trait:ident $method:ident $operator:ident),+) => {
        $(impl<R: Into<Expr>> ops::$trait<R> for Expr {
            type Output = Self;

            fn $method(self, right: R) -> Self {
                self.binary(Operator::$operator, right.into())
            }
        })+
    };
}

operators!(Add add Add, Sub sub Sub, Mul mul Mul, Div div Div, BitAnd bitand And, BitOr bitor Or);

impl ops::Not for Expr {
    type Output = Self;

    fn not(self) -> Self {
        self.then(Node::Not)
    }
}

macro_rules! comparisons {
    ($($method:ident $operator:ident $doc:literal),+) => {
        $(#[doc = $doc]
        pub fn $method(self, right: impl Into<Self>) -> Self {
            self.binary(Operator::$operator, right.into())
        })+
    };
}

impl Expr {
    comparisons!(eq Eq "`==`", ne Ne "`!=`", lt Lt "`<`", le Le "`<=`", gt Gt "`>`", ge Ge "`>=`");

    /// Whether the value is missing.
    pub fn is_null(self) -> Self {
        self.then(Node::IsNull)
    }

    /// Converts the value by the rules of [Arrow](arrow::compute::cast), which cut fractions and round floats. Any other value that does not
    /// fit is an error.
    pub fn cast(self, to: &DataType) -> Self {
        self.then(Node::Cast(to.to_string()))
    }

    fn then(mut self, node: Node) -> Self {
        self.0.push(node);
        self
    }

    fn binary(mut self, operator: Operator, right: Self) -> Self {
        self.0.extend(right.0);
        self.then(Node::Binary(operator))
    }

    pub(crate) fn add_columns_to(&self, columns: &mut BTreeSet<String>) {
        columns.extend(
            self.0.iter().filter_map(|node| if let Node::Column(name) = node { Some(name.clone()) } else { None }),
        );
    }

    fn value(&self, table: &Table) -> Result<Value> {
        let mut operands = Vec::new();
        for node in &self.0 {
            let value = node.evaluate(table, &mut operands)?;
            operands.push(value);
        }
        Ok(operands.pop().expect("invariant: an expression has a node"))
    }

    pub(crate) fn evaluate(&self, table: &Table) -> Result<ArrayRef> {
        self.value(table)?.into_column(table)
    }

    pub(crate) fn evaluate_condition(&self, table: &Table) -> Result<BooleanArray> {
        self.value(table)?.into_condition(table)
    }
}

/// A column, or one value for all rows.
struct Value {
    array: ArrayRef,
    is_scalar: bool,
}

impl Datum for Value {
    fn get(&self) -> (&dyn Array, bool) {
        (&*self.array, self.is_scalar)
    }
}

impl Value {
    fn into_column(self, table: &Table) -> Result<ArrayRef> {
        match self.is_scalar {
            true => Ok(take(&self.array, &UInt32Array::from_value(0, table.num_rows()), None)?),
            false => Ok(self.array),
        }
    }

    fn into_condition(self, table: &Table) -> Result<BooleanArray> {
        let column = self.into_column(table)?;
        if column.data_type().is_null() {
            return Ok(BooleanArray::new_null(column.len()));
        }
        let invalid =
            || Error::Invalid(format!("a condition has the type {}; compare it with a value", column.data_type()));
        column.as_boolean_opt().cloned().ok_or_else(invalid)
    }

    fn cast(self, to: &DataType) -> Result<Self> {
        Ok(Self { array: with_canonical_floats(&cast(&self.array, to)?)?, ..self })
    }
}

/// The position of a column. The error lists the existing ones.
pub(crate) fn index_of(schema: &arrow::datatypes::Schema, name: &str) -> Result<usize> {
    schema.index_of(name).map_err(|_| {
        let names: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
        Error::Invalid(format!("there is no column `{name}`; the columns are: {}", names.join(", ")))
    })
}

pub(crate) fn column(table: &Table, name: &str) -> Result<ArrayRef> {
    Ok(table.column(index_of(table.schema_ref(), name)?).clone())
}

/// The number of digits after the point, for an integer or a decimal.
fn exact_scale(of: &DataType) -> Option<i8> {
    match of {
        DataType::Decimal32(_, scale)
        | DataType::Decimal64(_, scale)
        | DataType::Decimal128(_, scale)
        | DataType::Decimal256(_, scale) => Some(*scale),
        other => other.is_integer().then_some(0),
    }
}

/// The type in which an operation takes both sides.
fn common_type(operator: Operator, left: &Value, right: &Value) -> Result<DataType> {
    let (a, b) = (value_type(left.array.data_type()), value_type(right.array.data_type()));
    let is_instant = |of: &DataType| matches!(of, DataType::Timestamp(..) | DataType::Date32 | DataType::Date64);
    let is_number = |of: &DataType| of.is_numeric() || of.is_null();
    let parses =
        |text: &Value, to: &DataType| text.is_scalar && text.array.data_type() == &DataType::Utf8 && !to.is_numeric();
    let exceeds_i64 = |of: &DataType| *of == DataType::UInt64 || !of.is_integer();
    let compares = !matches!(operator, Operator::Add | Operator::Sub | Operator::Mul | Operator::Div);
    Ok(match (a, b) {
        _ if compares && (exceeds_i64(a) || exceeds_i64(b)) && exact_scale(a).and(exact_scale(b)).is_some() => {
            DataType::Decimal256(76, exact_scale(a).max(exact_scale(b)).unwrap_or(0))
        }
        // The constant 0.1 must equal the nearest `f32`.
        (DataType::Float32, DataType::Float64) if compares && right.is_scalar => DataType::Float32,
        (DataType::Float64, DataType::Float32) if compares && left.is_scalar => DataType::Float32,
        _ if a.is_integer() && b.is_integer() && operator != Operator::Div => DataType::Int64,
        _ if is_number(a) && is_number(b) => DataType::Float64,
        (DataType::Null, other) | (other, DataType::Null) => other.clone(),
        _ if a == b => a.clone(),
        // In a unit that cuts neither side.
        _ if (is_instant(a) || parses(left, b))
            && (is_instant(b) || parses(right, a))
            && (is_instant(a) || is_instant(b)) =>
        {
            let has_ns = [a, b].iter().any(|of| matches!(of, DataType::Timestamp(TimeUnit::Nanosecond, _)));
            let zone =
                [a, b]
                    .into_iter()
                    .find_map(|of| if let DataType::Timestamp(_, zone) = of { zone.clone() } else { None });
            DataType::Timestamp(if has_ns { TimeUnit::Nanosecond } else { TimeUnit::Microsecond }, zone)
        }
        (DataType::Time32(_), DataType::Utf8) | (DataType::Utf8, DataType::Time32(_)) => {
            DataType::Time64(TimeUnit::Nanosecond)
        }
        _ if parses(right, a) => a.clone(),
        _ if parses(left, b) => b.clone(),
        _ => return Err(Error::Invalid(format!("the operation {operator:?} cannot combine the types {a} and {b}"))),
    })
}

impl Node {
    /// Takes its operands from the end of `operands`.
    fn evaluate(&self, table: &Table, operands: &mut Vec<Value>) -> Result<Value> {
        let mut operand = || operands.pop().expect("invariant: an operation follows its operands");
        let scalar = |array: ArrayRef| Value { array, is_scalar: true };
        let of_rows = |array: BooleanArray| Value { array: Arc::new(array), is_scalar: false };
        Ok(match self {
            Self::Column(name) => Value { array: column(table, name)?, is_scalar: false },
            Self::Integer(value) => scalar(Arc::new(Int64Array::from(vec![*value]))),
            Self::Float(value) => scalar(Arc::new(Float64Array::from(vec![*value]))),
            Self::Text(value) => scalar(Arc::new(StringArray::from(vec![value.as_str()]))),
            Self::Boolean(value) => scalar(Arc::new(BooleanArray::from(vec![*value]))),
            Self::Not => of_rows(not(&operand().into_condition(table)?)?),
            Self::IsNull => of_rows(is_null(&operand().into_column(table)?)?),
            Self::Cast(to) => {
                let Value { array, is_scalar } = operand();
                let to = to.parse()?;
                check_zone(array.data_type(), &to)?;
                Value { array: cast(&without_named_zone(array)?, &to)?, is_scalar }
            }
            Self::Binary(operator) => {
                let (right, left) = (operand(), operand());
                match operator {
                    Operator::And => of_rows(and_kleene(&left.into_condition(table)?, &right.into_condition(table)?)?),
                    Operator::Or => of_rows(or_kleene(&left.into_condition(table)?, &right.into_condition(table)?)?),
                    _ => combine(*operator, left, right)?,
                }
            }
        })
    }
}

fn combine(operator: Operator, left: Value, right: Value) -> Result<Value> {
    let in_utc =
        |value: Value| without_named_zone(value.array).map(|array| Value { array, is_scalar: value.is_scalar });
    let (left, right) = (in_utc(left)?, in_utc(right)?);
    let common = common_type(operator, &left, &right)?;
    let (left, right) = (&left.cast(&common)?, &right.cast(&common)?);
    let array: ArrayRef = match operator {
        Operator::Add => numeric::add(left, right)?,
        Operator::Sub => numeric::sub(left, right)?,
        Operator::Mul => numeric::mul(left, right)?,
        Operator::Div => numeric::div(left, right)?,
        Operator::Eq => Arc::new(cmp::eq(left, right)?),
        Operator::Ne => Arc::new(cmp::neq(left, right)?),
        Operator::Lt => Arc::new(cmp::lt(left, right)?),
        Operator::Le => Arc::new(cmp::lt_eq(left, right)?),
        Operator::Gt => Arc::new(cmp::gt(left, right)?),
        Operator::Ge => Arc::new(cmp::gt_eq(left, right)?),
        Operator::And | Operator::Or => unreachable!("invariant: the caller combines conditions"),
    };
    Ok(Value { array, is_scalar: left.is_scalar && right.is_scalar })
}
