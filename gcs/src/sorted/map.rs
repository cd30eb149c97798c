//! [`SortedMap`]: its blocks of entries, and how they are searched, split and joined.
//!
//! Invariants: the keys ascend through all blocks, and a block can be empty only if there is no other block.

use std::{
    borrow::Borrow,
    cmp::Ordering,
    fmt,
    marker::PhantomData,
    ops::{Bound, Index, RangeBounds},
};

use serde::{de, ser::SerializeMap, Deserialize, Deserializer, Serialize, Serializer};

use super::{
    iter::{IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Values, ValuesMut, Walk},
    Entry, OccupiedEntry, VacantEntry,
};

/// The size at which the block of a small map is split.
const BLOCK_BYTES: usize = 1_024;
const BLOCK_LEN_MIN: usize = 8;

/// Whether splitting a block of `len` entries costs less than further insertions into the block.
#[inline]
fn is_oversized(len: usize, entry_bytes: usize, block_count: usize) -> bool {
    let block_bytes = len * entry_bytes;
    let list_bytes = block_count * size_of::<Vec<u8>>();
    let is_large = len > BLOCK_LEN_MIN && block_bytes > BLOCK_BYTES;
    // Between two splits, `len / 2` insertions each move about `block_bytes / 2`. A split moves about `list_bytes / 2`.
    is_large && len * block_bytes > 2 * list_bytes
}

/// The position of an entry, or the end of a block.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(super) struct Position {
    block: usize,
    index: usize,
}

/// A map with the methods of [`BTreeMap`](std::collections::BTreeMap).
#[derive(Clone)]
pub struct SortedMap<K, V> {
    blocks: Vec<Vec<(K, V)>>,
    len: usize,
}

impl<K, V> SortedMap<K, V> {
    #[must_use]
    pub const fn new() -> Self {
        Self { blocks: Vec::new(), len: 0 }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(Walk::new(self.blocks.as_slice().iter()))
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(Walk::new(self.blocks.as_mut_slice().iter_mut()))
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter().0)
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter().0)
    }

    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut(self.iter_mut().0)
    }

    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys(self.into_iter().0)
    }

    pub fn into_values(self) -> IntoValues<K, V> {
        IntoValues(self.into_iter().0)
    }

    #[must_use]
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    #[must_use]
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.len == 0 {
            return None;
        }
        Some(OccupiedEntry { map: self, at: Position::default() })
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let first = self.first_entry()?;
        Some(first.remove_entry())
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        if self.len == 0 {
            return None;
        }
        let end = self.end();
        Some(self.remove_at(Position { block: end.block, index: end.index - 1 }))
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        self.retain_by(&mut keeps);
    }

    fn retain_by(&mut self, keeps: &mut dyn FnMut(&K, &mut V) -> bool) {
        for block in &mut self.blocks {
            let before = block.len();
            block.retain_mut(|(key, value)| keeps(key, value));
            self.len -= before - block.len();
        }
        for block in (0..self.blocks.len()).rev() {
            self.compact(block);
        }
    }

    fn end(&self) -> Position {
        match self.blocks.as_slice() {
            [before @ .., last] => Position { block: before.len(), index: last.len() },
            [] => Position::default(),
        }
    }

    // Here and below, the code indexes slices and not vectors: the compiler indexes a slice without instantiating a generic function.
    pub(super) fn at(&self, at: Position) -> &(K, V) {
        &self.blocks.as_slice()[at.block].as_slice()[at.index]
    }

    pub(super) fn value_at(&mut self, at: Position) -> &mut V {
        let (_, value) = &mut self.blocks.as_mut_slice()[at.block].as_mut_slice()[at.index];
        value
    }

    #[inline(never)]
    pub(super) fn insert_at(&mut self, mut at: Position, key: K, value: V) -> &mut V {
        if self.blocks.is_empty() {
            self.blocks.insert(0, Vec::new());
        }
        let block_count = self.blocks.len();
        let block = &mut self.blocks.as_mut_slice()[at.block];
        block.insert(at.index, (key, value));
        self.len += 1;
        if is_oversized(block.len(), size_of::<(K, V)>(), block_count) {
            let half = block.len() / 2;
            let upper = block.split_off(half);
            block.shrink_to_fit();
            self.blocks.insert(at.block + 1, upper);
            if at.index >= half {
                at = Position { block: at.block + 1, index: at.index - half };
            }
        }
        self.value_at(at)
    }

    #[inline(never)]
    pub(super) fn remove_at(&mut self, at: Position) -> (K, V) {
        let entry = self.blocks.as_mut_slice()[at.block].remove(at.index);
        self.len -= 1;
        self.compact(at.block);
        entry
    }

    /// Frees the spare memory of a block that has lost entries. A block below an eighth of the full size joins a neighbour.
    #[inline(never)]
    fn compact(&mut self, block: usize) {
        let entries = &mut self.blocks.as_mut_slice()[block];
        if entries.capacity() > 4 * entries.len().max(BLOCK_LEN_MIN) {
            entries.shrink_to_fit();
        }
        let blocks = self.blocks.as_slice();
        let entry_bytes = size_of::<(K, V)>();
        let fills_an_eighth = is_oversized(8 * blocks[block].len(), entry_bytes, blocks.len());
        if blocks.len() == 1 || fills_an_eighth {
            return;
        }
        if blocks[block].is_empty() {
            self.blocks.remove(block);
            return;
        }
        // The block joins the block before it. The first block joins the second.
        let lower = block.saturating_sub(1);
        let joined_len = blocks[lower].len() + blocks[lower + 1].len();
        // Without this limit, one block could absorb all others.
        if !is_oversized(joined_len, entry_bytes, blocks.len()) {
            let mut upper = self.blocks.remove(lower + 1);
            self.blocks.as_mut_slice()[lower].append(&mut upper);
        }
    }

    /// The position of the key, or else the position at which it would be inserted.
    #[inline(never)]
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        if self.len == 0 {
            return Err(Position::default());
        }
        let blocks = self.blocks.as_slice();
        let mut block = 0;
        let mut end = blocks.len();
        while end - block > 1 {
            let middle = (block + end) / 2;
            let (first_key, _) = &blocks[middle].as_slice()[0];
            match key.cmp(first_key.borrow()) {
                Ordering::Less => end = middle,
                _ => block = middle,
            }
        }
        let entries = blocks[block].as_slice();
        let mut index = 0;
        let mut end = entries.len();
        while index < end {
            let middle = (index + end) / 2;
            let (middle_key, _) = &entries[middle];
            match key.cmp(middle_key.borrow()) {
                Ordering::Less => end = middle,
                Ordering::Equal => return Ok(Position { block, index: middle }),
                Ordering::Greater => index = middle + 1,
            }
        }
        Err(Position { block, index })
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.find(key) else { return None };
        let (_, value) = self.at(at);
        Some(value)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.find(key) else { return None };
        let (key, value) = self.at(at);
        Some((key, value))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.find(key) else { return None };
        Some(self.value_at(at))
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.find(key) else { return None };
        let (_, value) = self.remove_at(at);
        Some(value)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.find(key) else { return None };
        Some(self.remove_at(at))
    }

    /// Removes the entries from `key` on, and returns them.
    #[must_use]
    pub fn split_off(&mut self, key: &K) -> Self
    where
        K: Ord,
    {
        // Callers mostly keep only the few entries that are due, so the loop moves the kept entries and not the returned ones.
        let mut rest = std::mem::take(self);
        while let Some(first) = rest.first_entry()
            && first.key() < key
        {
            let (key, value) = first.remove_entry();
            self.insert_at(self.end(), key, value);
        }
        rest
    }

    /// The entries whose keys are in `range`. A range that ends before its start is empty.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        self.between(self.positions(range))
    }

    pub fn range_mut(&mut self, range: impl RangeBounds<K>) -> IterMut<'_, K, V>
    where
        K: Ord,
    {
        let (start, end) = self.positions(range);
        let blocks = if start < end { &mut self.blocks[start.block..end.block + 1] } else { &mut [] };
        IterMut(match blocks {
            [] => Walk::new([].iter_mut()),
            [only] => Walk { front: only[start.index..end.index].iter_mut(), ..Walk::new([].iter_mut()) },
            [first, middle @ .., last] => Walk {
                front: first[start.index..].iter_mut(),
                blocks: middle.iter_mut(),
                back: last[..end.index].iter_mut(),
            },
        })
    }

    fn positions<Q: Ord + ?Sized>(&self, range: impl RangeBounds<Q>) -> (Position, Position)
    where
        K: Borrow<Q>,
    {
        let start = match range.start_bound() {
            Bound::Included(key) => before(self.find(key)),
            Bound::Excluded(key) => after(self.find(key)),
            Bound::Unbounded => Position::default(),
        };
        let end = match range.end_bound() {
            Bound::Included(key) => after(self.find(key)),
            Bound::Excluded(key) => before(self.find(key)),
            Bound::Unbounded => self.end(),
        };
        (start, end)
    }

    #[inline(never)]
    fn between(&self, (start, end): (Position, Position)) -> Iter<'_, K, V> {
        let blocks = if start < end { &self.blocks[start.block..end.block + 1] } else { &[] };
        Iter(match blocks {
            [] => Walk::new([].iter()),
            [only] => Walk { front: only[start.index..end.index].iter(), ..Walk::new([].iter()) },
            [first, middle @ .., last] => {
                Walk { front: first[start.index..].iter(), blocks: middle.iter(), back: last[..end.index].iter() }
            }
        })
    }
}

/// The position before a key, given the result of `find` for that key.
#[inline]
fn before(found: Result<Position, Position>) -> Position {
    match found {
        Ok(entry) => entry,
        Err(gap) => gap,
    }
}

/// The position after a key, given the result of `find` for that key.
#[inline]
fn after(found: Result<Position, Position>) -> Position {
    match found {
        Ok(entry) => Position { index: entry.index + 1, ..entry },
        Err(gap) => gap,
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(at) => Some(std::mem::replace(self.value_at(at), value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.find(&key) {
            Ok(at) => Entry::Occupied(OccupiedEntry { map: self, at }),
            Err(at) => Entry::Vacant(VacantEntry { map: self, at, key }),
        }
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("invariant: the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        IntoIter(Walk::new(self.blocks.into_iter()))
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SortedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len))?;
        for (key, value) in self {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SortedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(SortedMapVisitor(PhantomData))
    }
}

struct SortedMapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> de::Visitor<'de> for SortedMapVisitor<K, V> {
    type Value = SortedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = SortedMap::new();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
impl<K, V> SortedMap<K, V> {
    pub(super) fn blocks(&self) -> &[Vec<(K, V)>] {
        &self.blocks
    }
}
