//! A sorted map, a sorted set and a sort, which compile to little code.
//!
//! The cores keep their state in several hundred types of map, and need a repeatable order. Each type of `BTreeMap` compiles its own
//! rebalancing and its own sort, about 15 kB of machine code. These types have the same methods, order and encoding.
//!
//! The entries lie in sorted vectors, the *blocks*. A lookup is two binary searches. An insertion or a removal also moves a part of one
//! block. Blocks grow with the cube root of the number of entries, so that is a few kilobytes in a map of a million.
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
