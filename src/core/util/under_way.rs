//! `UnderWay`: the running calls of a map, and their results that were not returned yet.

use std::collections::VecDeque;

use crate::{data::Data, object_ref::as_completed::Completions, object_ref::ObjectRef, runtime::Cancel};

/// The results of calls, each paired with a value from the caller. They come in the order of the calls, or as they become ready.
pub(super) enum UnderWay<R, W> {
    Ordered(VecDeque<(ObjectRef<R>, W)>),
    Unordered(Completions<R, W>),
}

impl<R: Data, W> UnderWay<R, W> {
    pub(super) fn new(is_ordered: bool) -> Self {
        if is_ordered {
            Self::Ordered(VecDeque::new())
        } else {
            Self::Unordered(Completions::new())
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Ordered(calls) => calls.len(),
            Self::Unordered(calls) => calls.len(),
        }
    }

    pub(super) fn push(&mut self, result: ObjectRef<R>, value: W) {
        match self {
            Self::Ordered(calls) => calls.push_back((result, value)),
            Self::Unordered(calls) => calls.push(result, value),
        }
    }

    /// Cancels the calls of all results.
    pub(super) fn cancel(&self) {
        match self {
            Self::Ordered(calls) => {
                for (result, _) in calls {
                    let _ = result.cancel();
                }
            }
            Self::Unordered(calls) => {
                for result in calls.refs() {
                    let _ = result.cancel();
                }
            }
        }
    }

    /// Whether the next result is ready.
    pub(super) fn has_next(&self) -> bool {
        match self {
            Self::Ordered(calls) => calls.front().is_some_and(|(result, _)| result.has_come()),
            Self::Unordered(calls) => calls.has_next(),
        }
    }

    /// The next result, which may not be ready.
    pub(super) fn next(&mut self) -> Option<(ObjectRef<R>, W)> {
        match self {
            Self::Ordered(calls) => calls.pop_front(),
            Self::Unordered(calls) => calls.next(),
        }
    }
}
