//! Limits how many dead rows stay in the tables; the oldest are deleted first.

use std::collections::VecDeque;

/// Ids of dead rows, the oldest first.
pub(super) struct Retired<K> {
    ids: VecDeque<K>,
    len_max: usize,
}

impl<K: Copy> Retired<K> {
    pub(super) fn new(len_max: usize) -> Self {
        Self { ids: VecDeque::new(), len_max }
    }

    /// Adds an id. If the limit is exceeded, returns the id of the row to delete.
    #[must_use]
    pub(super) fn push(&mut self, id: K) -> Option<K> {
        self.ids.push_back(id);
        if self.ids.len() > self.len_max {
            self.ids.pop_front()
        } else {
            None
        }
    }

    /// The ids, the oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = K> + '_ {
        self.ids.iter().copied()
    }
}
