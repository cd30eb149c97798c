//! The arithmetic of reductions.

use serde::{Deserialize, Serialize};

use crate::data::Element;

/// The number of elements that are combined at a time. They stay in the first-level cache.
const BLOCK: usize = 1_024;

/// How a reduction combines two elements. Integers overflow as with `+` and `*`. A NaN on any rank gives a NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReduceOp {
    /// The sum.
    Sum,
    /// The product.
    Product,
    /// The smallest element.
    Min,
    /// The largest element.
    Max,
}

impl ReduceOp {
    /// Combines the values of all ranks into `result`. Each segment is combined in its own order of ranks.
    pub(super) fn fold_segments<T: Element>(self, by_rank: Vec<&[T]>, result: &mut [T]) {
        let size = by_rank.len();
        // With fewer elements than ranks, the segments of the last ranks are empty.
        let nonempty_segments = size.min(result.len());
        for owner in 0..nonempty_segments {
            let range = super::segment(result.len(), size, owner);
            let segment_of = |rank: usize| &by_rank[rank % size][range.clone()];
            let result_segment = &mut result[range.clone()];
            result_segment.copy_from_slice(segment_of(owner));
            let others: Vec<_> = (owner + 1..owner + size).map(segment_of).collect();
            self.fold(&others, result_segment);
        }
    }

    /// Combines the slices of `earlier` in their order, then `own`, and stores the result in `own`. All slices have the same length.
    pub(super) fn fold<T: Element>(self, earlier: &[&[T]], own: &mut [T]) {
        let is_nan = |value: T| value.partial_cmp(&value).is_none();
        match self {
            Self::Sum => fold(earlier, own, |a, b| a + b),
            Self::Product => fold(earlier, own, |a, b| a * b),
            Self::Min => fold(earlier, own, |a, b| if b < a || is_nan(b) { b } else { a }),
            Self::Max => fold(earlier, own, |a, b| if b > a || is_nan(b) { b } else { a }),
        }
    }
}

fn fold<T: Element>(earlier: &[&[T]], own: &mut [T], combine: impl Fn(T, T) -> T) {
    let finish = |partial: &[T], own: &mut [T]| {
        for (own_value, partial_value) in own.iter_mut().zip(partial) {
            *own_value = combine(*partial_value, *own_value);
        }
    };
    match earlier {
        [] => {}
        [only] => finish(only, own),
        [first, others @ ..] => {
            let mut partial = Vec::with_capacity(BLOCK.min(own.len()));
            for (index, own_block) in own.chunks_mut(BLOCK).enumerate() {
                let start = index * BLOCK;
                let range = start..start + own_block.len();
                partial.clear();
                partial.extend_from_slice(&first[range.clone()]);
                for other in others {
                    for (a, b) in partial.iter_mut().zip(&other[range.clone()]) {
                        *a = combine(*a, *b);
                    }
                }
                finish(&partial, own_block);
            }
        }
    }
}
