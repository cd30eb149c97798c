//! `Aggregate`: a function of all rows of a group.

use serde::{Deserialize, Serialize};

/// A summary of the rows of a group, such as their count or a mean, for [`group_by`](crate::Dataset::group_by).
///
/// ```
/// use actinic_data::{Aggregate, Dataset};
///
/// #[derive(serde::Deserialize)]
/// struct Summary {
///     count: i64,
///     max_km: i64,
///     median: f64,
/// }
///
/// let _rt = actinic::Runtime::init()?;
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
///
/// let aggregates = [Aggregate::count(), Aggregate::max("km"), Aggregate::quantile("km", 0.5).named("median")];
/// let rows: Vec<Summary> = Dataset::read_csv(&file).aggregate(aggregates).rows()?.collect::<Result<_, _>>()?;
/// assert_eq!(rows[0].count, 3);
/// assert_eq!(rows[0].max_km, 8);
/// assert_eq!(rows[0].median, 5.0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Nulls are ignored; a group with only nulls gives null.
///
/// The result column is named `count`, or after the function and its input, as in `mean_km`. [`sql`](crate::sql()) has further functions.
#[derive(Clone, Debug)]
#[must_use]
pub struct Aggregate {
    pub(crate) reduction: Reduction,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Function {
    Count,
    CountDistinct,
    Sum,
    Mean,
    Min,
    Max,
    Deviation,
    Quantile(f64),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reduction {
    pub(crate) function: Function,
    pub(crate) column: Option<String>,
    pub(crate) name: String,
}

impl Aggregate {
    fn of(function: Function, prefix: &str, column: &str) -> Self {
        Self { reduction: Reduction { function, column: Some(column.to_owned()), name: format!("{prefix}_{column}") } }
    }

    /// The number of rows, as `i64`.
    pub fn count() -> Self {
        Self { reduction: Reduction { function: Function::Count, column: None, name: "count".to_owned() } }
    }

    /// The number of different values, as `i64`. The different values of one group must fit into memory.
    pub fn count_distinct(column: &str) -> Self {
        Self::of(Function::CountDistinct, "count_distinct", column)
    }

    /// The sum of numbers, as `i64`, `f64` or a decimal. An overflow is an error.
    pub fn sum(column: &str) -> Self {
        Self::of(Function::Sum, "sum", column)
    }

    /// The mean of numbers, as `f64`.
    pub fn mean(column: &str) -> Self {
        Self::of(Function::Mean, "mean", column)
    }

    /// The smallest value, of any type.
    pub fn min(column: &str) -> Self {
        Self::of(Function::Min, "min", column)
    }

    /// The greatest value, of any type.
    pub fn max(column: &str) -> Self {
        Self::of(Function::Max, "max", column)
    }

    /// The standard deviation of a sample, as `f64`.
    pub fn std(column: &str) -> Self {
        Self::of(Function::Deviation, "std", column)
    }

    /// The exact quantile at `share` (0 to 1), as `f64`, with linear interpolation. The values of one group must fit into memory.
    pub fn quantile(column: &str, share: f64) -> Self {
        Self::of(Function::Quantile(share), "quantile", column)
    }

    /// Gives the result another name.
    pub fn named(self, name: &str) -> Self {
        Self { reduction: Reduction { name: name.to_owned(), ..self.reduction } }
    }
}
