//! Collections that limit their own size: a map of the latest entries, and lists that drop entries which are no longer needed.

use std::hash::Hash;

use rustc_hash::FxHashMap;

use crate::{bounds, sorted::SortedMap};

/// The latest `MAX` entries, in the order of their insertion. A missing key proves nothing: its entry may have been dropped.
pub struct Recent<K, V, const MAX: usize> {
    /// Values with their position in `order`.
    entries: FxHashMap<K, (u64, V)>,
    order: SortedMap<u64, K>,
    next: u64,
}

impl<K, V, const MAX: usize> Default for Recent<K, V, MAX> {
    fn default() -> Self {
        Self { entries: FxHashMap::default(), order: SortedMap::new(), next: 0 }
    }
}

impl<K: Copy + Eq + Hash, V, const MAX: usize> Recent<K, V, MAX> {
    /// Inserts an entry as the latest, and replaces any entry with the same key. If the oldest entry was dropped to make room, returns
    /// its key.
    pub fn insert(&mut self, key: K, value: V) -> Option<K> {
        self.remove(&key);
        let mut dropped = None;
        if self.entries.len() >= bounds::entries(MAX)
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.entries.remove(&oldest);
            dropped = Some(oldest);
        }
        self.entries.insert(key, (self.next, value));
        self.order.insert(self.next, key);
        self.next += 1;
        dropped
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(_, value)| value)
    }

    pub fn contains(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    /// All keys, the latest last.
    pub fn keys(&self) -> impl Iterator<Item = K> + '_ {
        self.order.values().copied()
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (position, value) = self.entries.remove(key)?;
        self.order.remove(&position);
        Some(value)
    }
}

/// The length below which a list is not pruned.
const PRUNE_MIN: usize = 64;

/// Adds an item to a list. If the list is full, `prune` first removes the items that are no longer needed. The cost is constant on
/// average, however many items remain.
pub fn push_pruned<T>(list: &mut Vec<T>, item: T, prune: impl FnOnce(&mut Vec<T>)) {
    if list.len() >= PRUNE_MIN && list.len() == list.capacity() {
        prune(list);
        // A list that is still more than half full grows, so that it is not pruned again soon.
        if list.len() > list.capacity() / 2 {
            list.reserve(list.capacity());
        }
    }
    list.push(item);
}

#[cfg(test)]
mod tests {
    use super::{push_pruned, Recent};

    #[test]
    fn a_list_is_pruned_rarely_also_if_all_items_remain() {
        let mut list = Vec::new();
        let mut examined = 0;
        for item in 0..100_000 {
            push_pruned(&mut list, item, |items| examined += items.len());
        }
        assert_eq!(list.len(), 100_000);
        assert!(examined < 200_000, "{examined}");
    }

    #[test]
    fn the_oldest_entry_is_dropped_first() {
        let mut recent = Recent::<u32, &str, 3>::default();
        for (key, value) in [(9, "a"), (1, "b"), (5, "c"), (9, "d"), (7, "e")] {
            recent.insert(key, value);
        }
        assert_eq!([9, 1, 5, 7].map(|key| recent.get(&key).copied()), [Some("d"), None, Some("c"), Some("e")]);
    }

    #[test]
    fn a_removed_entry_uses_no_room() {
        let mut recent = Recent::<u32, (), 2>::default();
        recent.insert(1, ());
        for _ in 0..10 {
            recent.insert(2, ());
            assert_eq!(recent.remove(&2), Some(()));
        }
        recent.insert(2, ());
        assert!(recent.contains(&1) && recent.contains(&2));
        assert_eq!(recent.order.len(), 2);
    }
}
