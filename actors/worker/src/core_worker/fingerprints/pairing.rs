//! A deterministic core that decides which reference in a recomputed value replaces which reference in the original value.
//!
//! The position is not enough: a task that iterates over a `HashMap` submits its children in another order in each run.
//!
//! Invariant: two references are paired only if they have the same fingerprint.

use actinic_actors_base::sorted::{Entry, SortedMap};
use actinic_actors_wire::protocol::Fingerprint;

/// The parts of a value that are compared between two runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ValueOutline {
    /// The hash of the value without its references.
    pub(crate) hash: u64,
    /// The references in their order. `None` for a handle, for an object of this process, and for an object without a fingerprint.
    pub(crate) refs: Vec<Option<Fingerprint>>,
}

impl ValueOutline {
    /// The position of each fingerprint. `None` for a fingerprint that occurs several times.
    fn positions(&self) -> SortedMap<Fingerprint, Option<usize>> {
        let mut positions = SortedMap::new();
        for (position, fingerprint) in self.refs.iter().enumerate() {
            let Some(fingerprint) = *fingerprint else { continue };
            match positions.entry(fingerprint) {
                Entry::Vacant(first) => {
                    first.insert(Some(position));
                }
                Entry::Occupied(mut repeated) => *repeated.get_mut() = None,
            }
        }
        positions
    }
}

/// For each reference of `before`, the position of its replacement in `after`.
pub(crate) fn pair(before: &ValueOutline, after: &ValueOutline) -> Vec<Option<usize>> {
    // References with equal fingerprints can be told apart only by their positions, and only if the value is unchanged.
    if before == after {
        let mut same_positions = Vec::with_capacity(before.refs.len());
        for (position, fingerprint) in before.refs.iter().enumerate() {
            same_positions.push(if fingerprint.is_some() { Some(position) } else { None });
        }
        return same_positions;
    }
    let positions_before = before.positions();
    let positions_after = after.positions();
    let replacement = |fingerprint: &Option<Fingerprint>| {
        let fingerprint = fingerprint.as_ref()?;
        let was_unique = matches!(positions_before.get(fingerprint), Some(Some(_)));
        if !was_unique {
            return None;
        }
        positions_after.get(fingerprint).copied().flatten()
    };
    before.refs.iter().map(replacement).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// References to calls of one function. Zero stands for unknown arguments.
    fn outline(hash: u64, arguments: &[u32]) -> ValueOutline {
        let fingerprint = |arguments: u32| match arguments {
            0 => None,
            _ => Some(Fingerprint { function: 1, arguments }),
        };
        ValueOutline { hash, refs: arguments.iter().copied().map(fingerprint).collect() }
    }

    #[test]
    fn a_position_pairs_only_equal_fingerprints() {
        assert_eq!(pair(&outline(1, &[5, 5, 0]), &outline(1, &[5, 5, 0])), [Some(0), Some(1), None]);
        assert_eq!(pair(&outline(1, &[5, 6, 0]), &outline(1, &[5, 0, 7])), [Some(0), None, None]);
    }

    #[test]
    fn children_in_another_order_are_paired_by_their_arguments() {
        assert_eq!(pair(&outline(1, &[5, 6, 7]), &outline(1, &[7, 5, 6])), [Some(1), Some(2), Some(0)]);
    }

    #[test]
    fn other_children_replace_nothing() {
        assert_eq!(pair(&outline(1, &[5, 6]), &outline(1, &[5, 8])), [Some(0), None]);
        assert_eq!(pair(&outline(1, &[5, 6]), &outline(1, &[6])), [None, Some(0)]);
        let other = ValueOutline { hash: 1, refs: vec![Some(Fingerprint { function: 2, arguments: 0 })] };
        assert_eq!(pair(&outline(1, &[0]), &other), [None]);
    }

    #[test]
    fn ambiguous_children_of_another_value_replace_nothing() {
        assert_eq!(pair(&outline(1, &[5, 5, 0, 6]), &outline(2, &[5, 5, 0, 6])), [None, None, None, Some(3)]);
    }
}
