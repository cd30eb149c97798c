//! Read access to the state, and invariant checks.

use super::{LocalObjectPhase, LocalObjectsCore, Reader, StoredId};

impl LocalObjectsCore {
    /// Whether a reader pins the object.
    #[must_use]
    pub fn is_pinned_by(&self, stored: StoredId, reader: Reader) -> bool {
        self.entries.get(&stored).is_some_and(|entry| entry.pins.contains_key(&reader))
    }

    /// Number of objects and reservations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are neither objects nor reservations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Asserts every invariant.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        self.indices.sanity_check(&self.entries, |stored| self.is_primary(stored));
        for (stored, entry) in &self.entries {
            let primary = self.is_primary(*stored);
            assert!(entry.pins.values().chain(entry.holds.values()).all(|count| *count > 0), "no count is zero");
            assert!(
                entry.waiting.is_empty() || entry.phase != LocalObjectPhase::Sealed,
                "a sealed object has no waiting readers"
            );
            assert!(entry.pins.is_empty() || entry.phase == LocalObjectPhase::Sealed, "only sealed objects are pinned");
            match entry.phase {
                LocalObjectPhase::Reserved => assert!(primary, "a reservation is for an object of this node"),
                LocalObjectPhase::Pulling => {
                    assert!(!primary && (entry.is_adopted || !entry.waiting.is_empty()), "a pull has waiting readers")
                }
                LocalObjectPhase::Sealed if primary => {
                    let is_needed = !entry.holds.is_empty() || !entry.passed.is_empty() || !entry.pins.is_empty();
                    assert!(is_needed, "an unneeded object is freed");
                }
                LocalObjectPhase::Sealed => {
                    assert!(!entry.unneeded || !entry.pins.is_empty(), "an unneeded object is freed")
                }
            }
            let mut keepers = entry.pins.keys().filter_map(Reader::process).chain(entry.holds.keys().copied());
            let is_dead = |process| self.gone.contains(&process) && !self.mapping.contains(&process);
            assert!(!keepers.any(is_dead), "dead processes have neither pins nor holds");
            entry.check_loans(primary);
        }
    }
}
