//! The known addresses of a shard's replicas, each with a fixed index.
//!
//! The configured addresses stay. The number of learned addresses is limited, and a new address replaces the oldest learned one.

/// Limit of the addresses, unless more were configured.
pub(super) const ADDRESSES_MAX: usize = 32;

pub(super) struct KnownAddresses {
    all: Vec<String>,
    /// The number of configured addresses, which come first in `all`.
    configured_len: usize,
    /// The index after the latest replaced address.
    next_to_replace: usize,
}

/// The index of an address.
pub(super) struct Placed {
    pub(super) place: usize,
    /// Whether another address had this index before.
    pub(super) has_replaced: bool,
}

impl KnownAddresses {
    /// The configured addresses; at least one.
    pub(super) fn new(configured: Vec<String>) -> Self {
        assert!(!configured.is_empty(), "a shard has at least one address");
        Self { configured_len: configured.len(), all: configured, next_to_replace: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn address(&self, place: usize) -> String {
        self.all[place].clone()
    }

    /// Adds `address` if it is new. An index in `used` is never replaced.
    /// Returns `None` if a new address is empty or has no room.
    pub(super) fn find_or_insert(&mut self, address: String, used: [Option<usize>; 2]) -> Option<Placed> {
        if let Some(place) = self.all.iter().position(|known| *known == address) {
            return Some(Placed { place, has_replaced: false });
        }
        if address.is_empty() {
            return None;
        }
        if self.all.len() < ADDRESSES_MAX {
            self.all.push(address);
            return Some(Placed { place: self.all.len() - 1, has_replaced: false });
        }
        let mut replaceable = (self.configured_len..self.all.len()).filter(|place| !used.contains(&Some(*place)));
        // The replacements go round the learned addresses in the order of their indices.
        let oldest = match replaceable.clone().find(|place| *place >= self.next_to_replace) {
            Some(place) => place,
            None => replaceable.next()?,
        };
        self.next_to_replace = oldest + 1;
        self.all[oldest] = address;
        Some(Placed { place: oldest, has_replaced: true })
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(super) fn sanity_check(&self) {
        assert!(self.all.len() <= ADDRESSES_MAX.max(self.configured_len), "the number of addresses is limited");
    }
}
