//! `Expr`: a computation on the columns of each row. It is data, so it runs in the same task as the steps around it.

use std::ops;

use arrow::datatypes::DataType;
use serde::{Deserialize, Serialize};

/// A computation on the columns of each row, such as `col("km") * 2 + 3`.
///
/// ```
/// use actinic_data::{call, col, when, Dataset};
///
/// let _rt = actinic::Runtime::init()?;
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nBern,\n")?;
///
/// let is_long = col("km").fill_null(0).gt(5);
/// let trips = Dataset::read_csv(&file)
///     .with_column("city", call("upper", [col("city")]))
///     .with_column("fare", when(is_long, col("km") * 2, 10))
///     .select(["city", "fare"]);
/// let rows: Vec<(String, i64)> = trips.rows()?.collect::<Result<_, _>>()?;
/// assert_eq!(rows, [("OSLO".into(), 10), ("ROME".into(), 16), ("BERN".into(), 10)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Begin an expression with [`col`], [`lit`] or [`Expr::sql`]. The operators `+`, `-`, `*`, `/`, `&`, `|` and `!` combine expressions.
///
/// As in SQL, an operation on null gives null. Integers are computed as `i64`, and decimals exactly; an overflow is an error. A division,
/// or an operation with a float, is computed as `f64`. NaN is greater than all numbers.
///
/// A text constant that is compared with a date or a time is parsed. Beside a column with a time zone, a text or a time
/// without an offset is a local time of that zone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use]
pub struct Expr(pub(crate) Vec<Node>);

/// An element of an expression. The elements are in postfix order, so that even a very deep expression cannot overflow the stack.
///
/// The `Debug` text is part of the signature by which a write recognises its steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Node {
    Column(String),
    Integer(i64),
    Float(f64),
    Text(String),
    Boolean(bool),
    Binary(Operator),
    Not,
    IsNull,
    /// A cast to the Arrow type with this name.
    Cast(String),
    /// A function, and the number of its arguments.
    Call(String, usize),
    When,
    Sql(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operator {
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

/// Refers to the column with this name. See [`Expr`] for an example.
pub fn col(name: &str) -> Expr {
    Expr(vec![Node::Column(name.to_owned())])
}

/// A constant: a number, a text or a `bool`. The right side of an operation needs no `lit`.
pub fn lit(value: impl Into<Expr>) -> Expr {
    value.into()
}

/// A [function of DataFusion](https://datafusion.apache.org/user-guide/sql/scalar_functions.html), such as `upper`, `date_part` or
/// `regexp_like`. Functions that depend on chance or on the current time are refused, since a retry must give the same rows.
pub fn call(function: &str, arguments: impl IntoIterator<Item = Expr>) -> Expr {
    let arguments: Vec<Expr> = arguments.into_iter().collect();
    let count = arguments.len();
    let operands = arguments.into_iter().flat_map(|Expr(nodes)| nodes).collect();
    Expr(operands).then(Node::Call(function.to_owned(), count))
}

/// `then` where the condition is true, and `otherwise` where it is false or null.
pub fn when(condition: Expr, then: impl Into<Expr>, otherwise: impl Into<Expr>) -> Expr {
    let Expr(condition) = condition;
    let Expr(then) = then.into();
    let Expr(otherwise) = otherwise.into();
    Expr([condition, then, otherwise].concat()).then(Node::When)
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
    comparisons!(
        eq Eq "Whether the value equals `right`.",
        ne Ne "Whether the value differs from `right`.",
        lt Lt "Whether the value is less than `right`.",
        le Le "Whether the value is less than `right`, or equal to it.",
        gt Gt "Whether the value is greater than `right`.",
        ge Ge "Whether the value is greater than `right`, or equal to it."
    );

    /// An expression of SQL, such as `name LIKE 'A%' AND extract(year FROM born) > 1990`, by the rules of [`sql`](crate::sql()).
    ///
    /// Pass text from users with [`lit`]. Do not insert it into the SQL text.
    pub fn sql(text: &str) -> Self {
        Self(vec![Node::Sql(text.to_owned())])
    }

    /// Replaces null by `value`.
    pub fn fill_null(self, value: impl Into<Self>) -> Self {
        call("coalesce", [self, value.into()])
    }

    /// A field of a struct, or an entry of a map.
    pub fn field(self, name: &str) -> Self {
        call("get_field", [self, name.into()])
    }

    /// Whether the value is missing.
    pub fn is_null(self) -> Self {
        self.then(Node::IsNull)
    }

    /// Converts the value by the rules of [Arrow](arrow::compute::cast), which truncate fractions and round floats. Any other value that
    /// does not fit is an error.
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

    /// The names that the expression may use as columns.
    pub(crate) fn columns(&self) -> impl Iterator<Item = String> + '_ {
        self.0.iter().flat_map(|node| match node {
            Node::Column(name) => vec![name.clone()],
            Node::Sql(text) => crate::sql::words(text),
            _ => Vec::new(),
        })
    }
}
