//! `PagedSlab`: a slab that grows by pages.
//!
//! A slab in one vector copies itself when it grows, and the allocator keeps the old copies for a while. With millions of entries,
//! these take more memory than the entries.
//!
//! Invariant: the vacant slots form one list, which starts at `vacant` and ends at the first key without a slot.

/// The number of slots in a page.
const PAGE_LEN: usize = 256;

enum SlabSlot<T> {
    Occupied(T),
    /// Contains the key of the next vacant slot.
    Vacant(usize),
}

pub(super) struct PagedSlab<T> {
    pages: Vec<Vec<SlabSlot<T>>>,
    vacant: usize,
    len: usize,
}

impl<T> Default for PagedSlab<T> {
    fn default() -> Self {
        Self { pages: Vec::new(), vacant: 0, len: 0 }
    }
}

impl<T> PagedSlab<T> {
    /// Returns the key of the value. Keys of removed values are used again.
    #[inline]
    pub(super) fn insert(&mut self, value: T) -> usize {
        let key = self.vacant;
        if key / PAGE_LEN == self.pages.len() {
            self.pages.push(Vec::with_capacity(PAGE_LEN));
        }
        let page = &mut self.pages[key / PAGE_LEN];
        self.vacant = match page.get_mut(key % PAGE_LEN) {
            Some(slot) => match std::mem::replace(slot, SlabSlot::Occupied(value)) {
                SlabSlot::Vacant(next) => next,
                SlabSlot::Occupied(_) => unreachable!("invariant: the list has only vacant slots"),
            },
            None => {
                page.push(SlabSlot::Occupied(value));
                key + 1
            }
        };
        self.len += 1;
        key
    }

    /// # Panics
    /// If there is no value with this key.
    #[inline]
    pub(super) fn remove(&mut self, key: usize) -> T {
        let slot = std::mem::replace(&mut self.pages[key / PAGE_LEN][key % PAGE_LEN], SlabSlot::Vacant(self.vacant));
        let SlabSlot::Occupied(value) = slot else { panic!("no value has the key {key}") };
        (self.vacant, self.len) = (key, self.len - 1);
        value
    }

    pub(super) fn get(&self, key: usize) -> Option<&T> {
        self.pages.get(key / PAGE_LEN)?.get(key % PAGE_LEN)?.value()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flatten().filter_map(SlabSlot::value)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Frees the pages if there are several, and no value is left.
    pub(super) fn shrink(&mut self) {
        if self.len == 0 && self.pages.len() > 1 {
            *self = Self::default();
        }
    }
}

impl<T> SlabSlot<T> {
    fn value(&self) -> Option<&T> {
        match self {
            Self::Occupied(value) => Some(value),
            Self::Vacant(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn values_keep_their_keys_across_pages_and_removals() {
        let (mut slab, mut model) = (PagedSlab::default(), BTreeMap::new());
        for value in 0..10 * PAGE_LEN {
            assert_eq!(model.insert(slab.insert(value), value), None);
            if value % 3 == 0 {
                let key = *model.keys().nth(value * 7 % model.len()).unwrap();
                assert_eq!(Some(slab.remove(key)), model.remove(&key));
                assert_eq!(slab.get(key), None);
            }
        }
        assert!(model.iter().all(|(key, value)| slab.get(*key) == Some(value)));
        assert!(slab.values().eq(model.values()) && slab.len() == model.len());
        assert_eq!(slab.pages.len(), model.len().div_ceil(PAGE_LEN), "vacant slots are used first");
    }

    #[test]
    fn only_an_empty_slab_frees_its_pages() {
        let mut slab = PagedSlab::default();
        let keys: Vec<usize> = (0..=PAGE_LEN).map(|value| slab.insert(value)).collect();
        keys[1..].iter().for_each(|key| _ = slab.remove(*key));
        slab.shrink();
        assert_eq!(slab.remove(keys[0]), 0);
        slab.shrink();
        assert!(slab.pages.is_empty());
        assert_eq!(slab.insert(7), 0);
    }
}
