//! The iterators of a [`SortedMap`](super::SortedMap). `Flatten` would compile much more code for each of their uses.

use std::{slice, vec};

/// Iterates over the entries of `front`, then of `blocks`, then of `back`.
#[derive(Clone)]
pub(super) struct Walk<B, E> {
    pub(super) front: E,
    pub(super) blocks: B,
    pub(super) back: E,
}

impl<B, E> Walk<B, E>
where
    B: DoubleEndedIterator<Item: IntoIterator<IntoIter = E>>,
    E: DoubleEndedIterator + Default,
{
    pub(super) fn new(blocks: B) -> Self {
        Self { front: E::default(), blocks, back: E::default() }
    }

    #[inline(never)] // Otherwise each loop over a map would become two loops.
    fn next(&mut self) -> Option<E::Item> {
        loop {
            if let Some(entry) = self.front.next() {
                return Some(entry);
            }
            let Some(block) = self.blocks.next() else { return self.back.next() };
            self.front = block.into_iter();
        }
    }

    fn next_back(&mut self) -> Option<E::Item> {
        loop {
            if let Some(entry) = self.back.next_back() {
                return Some(entry);
            }
            let Some(block) = self.blocks.next_back() else { return self.front.next_back() };
            self.back = block.into_iter();
        }
    }
}

type ByRef<'a, K, V> = Walk<slice::Iter<'a, Vec<(K, V)>>, slice::Iter<'a, (K, V)>>;
type ByMut<'a, K, V> = Walk<slice::IterMut<'a, Vec<(K, V)>>, slice::IterMut<'a, (K, V)>>;
type ByValue<K, V> = Walk<vec::IntoIter<Vec<(K, V)>>, vec::IntoIter<(K, V)>>;

/// Defines the iterator `$name` over a `$walk`. The iterator matches each entry against `$entry`, and yields `$part`.
macro_rules! iterator {
    ($name:ident$(<$life:lifetime>)?, $walk:ident, $item:ty, $entry:pat => $part:expr) => {
        pub struct $name<$($life,)? K, V>(pub(super) $walk<$($life,)? K, V>);

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                let $entry = self.0.next()?;
                Some($part)
            }

            fn last(mut self) -> Option<$item> {
                self.next_back()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                let $entry = self.0.next_back()?;
                Some($part)
            }
        }
    };
}

iterator!(Iter<'a>, ByRef, (&'a K, &'a V), (key, value) => (key, value));
iterator!(Keys<'a>, ByRef, &'a K, (key, _) => key);
iterator!(Values<'a>, ByRef, &'a V, (_, value) => value);
iterator!(IterMut<'a>, ByMut, (&'a K, &'a mut V), (key, value) => (&*key, value));
iterator!(ValuesMut<'a>, ByMut, &'a mut V, (_, value) => value);
iterator!(IntoIter, ByValue, (K, V), entry => entry);
iterator!(IntoKeys, ByValue, K, (key, _) => key);
iterator!(IntoValues, ByValue, V, (_, value) => value);

/// Implements `Clone` for iterators. A derive would require `Clone` of the keys and values.
macro_rules! cloneable {
    ($($name:ident),+) => {$(
        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }
    )+};
}

cloneable!(Iter, Keys, Values);
