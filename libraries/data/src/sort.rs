//! `SortKey`: a column by which a dataset is sorted, and the direction.

use serde::{Deserialize, Serialize};

/// A column with its direction, for [`Dataset::sort`](crate::Dataset::sort). A plain name sorts in ascending order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SortKey {
    pub(crate) column: String,
    pub(crate) is_descending: bool,
}

/// Sorts by this column, with the smallest values first. See [`Dataset::sort`](crate::Dataset::sort).
#[must_use]
pub fn asc(column: &str) -> SortKey {
    SortKey { column: column.to_owned(), is_descending: false }
}

/// Sorts by this column, with the greatest values first. See [`Dataset::sort`](crate::Dataset::sort).
#[must_use]
pub fn desc(column: &str) -> SortKey {
    SortKey { column: column.to_owned(), is_descending: true }
}

impl From<&str> for SortKey {
    fn from(column: &str) -> Self {
        asc(column)
    }
}
