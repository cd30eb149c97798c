//! `RequestMap`: values by the number of their request, in order.
//!
//! Most requests are added at the back and removed at the front. Both operations then take constant time, unlike in a B-tree.

use std::collections::VecDeque;

use actinic_gcs::shard::RequestId;

pub(super) struct RequestMap<V>(VecDeque<(RequestId, V)>);

impl<V> Default for RequestMap<V> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<V> RequestMap<V> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn find(&self, request: RequestId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&request, |(stored, _)| *stored)
    }

    /// Stores the value of a request. An earlier value of that request is replaced.
    pub(super) fn insert(&mut self, request: RequestId, value: V) {
        if self.0.back().is_none_or(|(last, _)| *last < request) {
            self.0.push_back((request, value));
            return;
        }
        match self.find(request) {
            Ok(at) => self.0[at] = (request, value),
            Err(at) => self.0.insert(at, (request, value)),
        }
    }

    pub(super) fn remove(&mut self, request: RequestId) -> Option<V> {
        let removed = match self.0.front() {
            Some((first, _)) if *first == request => self.0.pop_front(),
            _ => {
                let at = self.find(request).ok()?;
                self.0.remove(at)
            }
        };
        removed.map(|(_, value)| value)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (RequestId, &mut V)> {
        self.0.iter_mut().map(|(request, value)| (*request, value))
    }
}

#[cfg(test)]
mod tests {
    use actinic_actors_base::sorted::SortedMap;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_an_ordered_map(steps in prop::collection::vec((0..12_u64, any::<Option<u8>>()), 0..60)) {
            let mut map = RequestMap::default();
            let mut model = SortedMap::new();
            for (number, value) in steps {
                match value {
                    Some(value) => {
                        map.insert(RequestId(number), value);
                        model.insert(number, value);
                    }
                    None => prop_assert_eq!(map.remove(RequestId(number)), model.remove(&number)),
                }
                prop_assert!(map.values().eq(model.values()));
            }
        }
    }
}
