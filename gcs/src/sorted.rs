//! A sorted map, a sorted set and a sort, which compile to little code.
//!
//! The cores keep their state in several hundred types of map, and need a repeatable order. Each type of `BTreeMap` compiles its own
//! rebalancing and its own sort, about 15 kB of machine code. The types here have the same methods, order and encoding as `BTreeMap`
//! and `BTreeSet`.
//!
//! The entries lie in sorted vectors, the *blocks*. A lookup is two binary searches. An insertion or a removal also moves a part of one
//! block. Blocks grow with the cube root of the number of entries, so only a few kilobytes move in a map of a million entries.
//!
//! Types of the public API keep the standard collections.

mod entry;
mod iter;
mod map;
mod order;
mod set;
#[cfg(test)]
mod tests;

pub use self::{
    entry::{Entry, OccupiedEntry, VacantEntry},
    map::SortedMap,
    order::OrderBy,
    set::SortedSet,
};
