//! Encodes equal hash maps and hash sets as equal bytes, for values that must be recognised in another run.
//!
//! Serde does not say whether the order of a collection matters, so hash maps and hash sets are recognised by their type names.
//! Sorting costs time, so it is done only on request.

use std::cell::Cell;

thread_local! {
    static IS_REQUESTED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `encode`. If `is_requested`, the codec meanwhile writes the entries of each `HashMap` and `HashSet` sorted by their encoded keys.
pub fn in_key_order<R>(is_requested: bool, encode: impl FnOnce() -> R) -> R {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_REQUESTED.set(self.0);
        }
    }
    let _restore = if is_requested {
        let was_requested = IS_REQUESTED.replace(true);
        Some(Restore(was_requested))
    } else {
        None
    };
    encode()
}

/// Whether a collection of this type must be sorted now.
#[inline]
pub(super) fn applies_to(type_name: &str) -> bool {
    IS_REQUESTED.get() && is_hashed(type_name)
}

fn is_hashed(type_name: &str) -> bool {
    let path = type_name.split_once('<').map_or(type_name, |(path, _parameters)| path);
    path.ends_with("::HashMap") || path.ends_with("::HashSet")
}

fn item<'a>(bytes: &'a [u8], starts: &[usize], at: usize) -> &'a [u8] {
    let end = starts.get(at + 1).copied().unwrap_or(bytes.len());
    &bytes[starts[at]..end]
}

/// The indices of the items that begin at `starts`, in the order of their bytes. The last item extends to the end of `bytes`.
pub(super) fn order_of(bytes: &[u8], starts: &[usize]) -> Vec<usize> {
    let mut order = Vec::from_iter(0..starts.len());
    order.sort_unstable_by_key(|at| item(bytes, starts, *at));
    order
}

/// Sorts the items that begin at `starts` by their bytes, in place.
pub(super) fn sort_items(bytes: &mut [u8], starts: &[usize]) {
    let order = order_of(bytes, starts);
    let items: Vec<&[u8]> = order.into_iter().map(|at| item(bytes, starts, at)).collect();
    let sorted = items.concat();
    let items_start = bytes.len() - sorted.len();
    bytes[items_start..].copy_from_slice(&sorted);
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use super::*;
    use crate::data::{
        codec::{decode, encode},
        Bytes,
    };

    type Value = (HashMap<String, (HashSet<u32>, Bytes)>, Vec<u32>);

    /// Each call returns an equal value, whose map and sets iterate in another order.
    fn new_value() -> Value {
        let mut map = HashMap::new();
        for key in 0..20_u32 {
            let set: HashSet<u32> = (0..key * 20).collect();
            let buffer = Bytes::from(vec![key as u8; 100_000]);
            map.insert(key.to_string(), (set, buffer));
        }
        (map, vec![3, 1, 2])
    }

    #[test]
    fn equal_hash_maps_get_equal_bytes_and_lists_keep_their_order() {
        let first = in_key_order(true, || encode(&new_value())).unwrap();
        let second = in_key_order(true, || encode(&new_value())).unwrap();
        assert!(first.meta == second.meta);
        assert!(first.buffers == second.buffers);
        assert!(!first.buffers.is_empty());
        assert!(decode::<Value>(&first.into()).unwrap() == new_value());
        assert!(encode(&new_value()).unwrap().meta != second.meta);
    }
}
