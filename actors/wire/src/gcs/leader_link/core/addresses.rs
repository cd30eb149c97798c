//! The known addresses of a shard's replicas, each with a fixed index.
//!
//! The configured addresses stay. The number of learned addresses is limited, and a new address replaces the oldest learned one.

/// Limit of the addresses, unless more were configured.
pub(super) const ADDRESSES_MAX: usize = 32;

pub(super) struct KnownAddresses {
    all: Vec<String>,
    given: usize,
    /// The index after the latest replaced address.
    replaced: usize,
}

impl KnownAddresses {
    /// The configured addresses; at least one.
    pub(super) fn new(given: Vec<String>) -> Self {
        assert!(!given.is_empty(), "a shard has at least one address");
        Self { given: given.len(), all: given, replaced: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn address(&self, place: usize) -> String {
        self.all[place].clone()
    }

    /// The index of `address`, which is added if it is new, and whether it has replaced another address. An index in `used` is never
    /// replaced.
    pub(super) fn place_of(&mut self, address: String, used: [Option<usize>; 2]) -> Option<(usize, bool)> {
        if let Some(place) = self.all.iter().position(|known| *known == address) {
            return Some((place, false));
        }
        if address.is_empty() {
            return None;
        }
        if self.all.len() < ADDRESSES_MAX {
            self.all.push(address);
            return Some((self.all.len() - 1, false));
        }
        let replaceable = (self.given..self.all.len()).filter(|place| !used.contains(&Some(*place)));
        let oldest = replaceable.min_by_key(|place| {
            let is_lately_replaced = *place < self.replaced;
            (is_lately_replaced, *place)
        })?;
        self.replaced = oldest + 1;
        self.all[oldest] = address;
        Some((oldest, true))
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(super) fn sanity_check(&self) {
        assert!(self.all.len() <= ADDRESSES_MAX.max(self.given), "the number of addresses is limited");
    }
}
