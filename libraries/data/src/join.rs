//! `JoinKind`: which rows a join gives.

use serde::{Deserialize, Serialize};

/// Which rows [`Dataset::join`](crate::Dataset::join) gives. The kinds differ mainly in how they treat rows without a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JoinKind {
    /// Each pair of rows that match.
    Inner,
    /// The pairs, and each left row without a match, with nulls in the right columns.
    Left,
    /// The pairs, and each right row without a match.
    Right,
    /// The pairs, and the rows of both sides without a match.
    Full,
    /// Each left row that has a match, once, without right columns.
    Semi,
    /// Each left row that has no match.
    Anti,
}

impl JoinKind {
    /// Whether the result includes unmatched right rows. A task then needs all left rows that can match the task's right rows.
    pub(crate) fn keeps_right(self) -> bool {
        matches!(self, Self::Right | Self::Full)
    }

    pub(crate) fn keeps_left(self) -> bool {
        matches!(self, Self::Left | Self::Full)
    }

    /// Whether the join only filters the left rows.
    pub(crate) fn is_filter(self) -> bool {
        matches!(self, Self::Semi | Self::Anti)
    }
}
