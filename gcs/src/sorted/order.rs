//! A stable sort that is compiled once. `sort_by` compiles its algorithms again for each comparison function.

use std::cmp::Ordering;

/// Sorting methods for slices, for code that is not hot: each comparison is a dynamic call.
pub trait OrderBy<T> {
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|left, right| key(left).cmp(&key(right)));
    }

    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> OrderBy<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let sources = sorted_indices(self.len(), &mut |left, right| compare(&self[left], &self[right]));
            permute(sources, &mut |left, right| self.swap(left, right));
        }
    }
}

fn sorted_indices(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices = Vec::from_iter(0..len);
    indices.sort_by(|left, right| compare(*left, *right));
    indices
}

/// Moves the item at `sources[i]` to the index `i`, for each `i`. The inner loop follows one cycle of the permutation.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        loop {
            let source = sources[at];
            sources[at] = at; // This index is done: a later `start` finds a cycle of length one here.
            if source == start {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}
