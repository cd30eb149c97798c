//! The place of one key in a [`SortedMap`].

use super::{map::Position, SortedMap};

pub enum Entry<'a, K, V> {
    Occupied(OccupiedEntry<'a, K, V>),
    Vacant(VacantEntry<'a, K, V>),
}

pub struct OccupiedEntry<'a, K, V> {
    pub(super) map: &'a mut SortedMap<K, V>,
    pub(super) at: Position,
}

pub struct VacantEntry<'a, K, V> {
    pub(super) map: &'a mut SortedMap<K, V>,
    pub(super) at: Position,
    pub(super) key: K,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert_with(self, value: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Self::Occupied(entry) => entry.into_mut(),
            Self::Vacant(entry) => entry.insert(value()),
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    pub fn and_modify(mut self, modify: impl FnOnce(&mut V)) -> Self {
        if let Self::Occupied(entry) = &mut self {
            modify(entry.get_mut());
        }
        self
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    #[must_use]
    pub fn key(&self) -> &K {
        let (key, _) = self.map.at(self.at);
        key
    }

    #[must_use]
    pub fn get(&self) -> &V {
        let (_, value) = self.map.at(self.at);
        value
    }

    pub fn get_mut(&mut self) -> &mut V {
        self.map.value_at(self.at)
    }

    #[must_use]
    pub fn into_mut(self) -> &'a mut V {
        self.map.value_at(self.at)
    }

    pub fn remove(self) -> V {
        let (_, value) = self.remove_entry();
        value
    }

    pub fn remove_entry(self) -> (K, V) {
        self.map.remove_at(self.at)
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    pub fn insert(self, value: V) -> &'a mut V {
        self.map.insert_at(self.at, self.key, value)
    }
}
