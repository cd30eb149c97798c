//! The identity of a store: cluster, shard and replica.
//!
//! Identity and format are in the default family. They are written in one batch before any row, and checked when the store is
//! opened.

use std::fmt;

use super::super::{Unusable, FORMAT};

pub(super) const FORMAT_KEY: &[u8] = b"format";
pub(super) const IDENTITY_KEY: &[u8] = b"identity";

/// The replica that a store belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StoreIdentity {
    pub cluster: u128,
    pub shard: u32,
    pub replica: u64,
}

impl fmt::Display for StoreIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} of shard {}", self.replica, self.shard)
    }
}

impl StoreIdentity {
    /// The encoded form: three big-endian numbers.
    pub(crate) fn encoded(self) -> Vec<u8> {
        let numbers: [&[u8]; 3] = [&self.cluster.to_be_bytes(), &self.shard.to_be_bytes(), &self.replica.to_be_bytes()];
        numbers.concat()
    }

    pub(crate) fn decoded(bytes: &[u8]) -> Option<Self> {
        let (cluster, rest) = bytes.split_first_chunk()?;
        let (shard, rest) = rest.split_first_chunk()?;
        let replica = rest.try_into().ok()?;
        Some(Self {
            cluster: u128::from_be_bytes(*cluster),
            shard: u32::from_be_bytes(*shard),
            replica: u64::from_be_bytes(replica),
        })
    }

    /// Decodes the stored `identity`. Fails if this build cannot read the stored `format`.
    pub(super) fn stored(format: &[u8], identity: &[u8]) -> Result<Self, Unusable> {
        let Ok(format_bytes) = format.try_into() else {
            return Err(Unusable::Damaged("its format is not a number".to_owned()));
        };
        let format = u32::from_be_bytes(format_bytes);
        // A newer format may encode identities differently, so the format is checked first.
        if format > FORMAT {
            return Err(Unusable::Newer { found: format, supported: FORMAT });
        }
        Self::decoded(identity).ok_or_else(|| Unusable::Damaged("its identity is not three numbers".to_owned()))
    }

    /// Checks that this replica may open a store with the identity `found`.
    pub(super) fn check(self, found: Self) -> Result<(), Unusable> {
        if found.cluster != self.cluster {
            let hex = |cluster: u128| format!("{cluster:032x}");
            return Err(Unusable::Foreign { found: hex(found.cluster), expected: hex(self.cluster) });
        }
        if found != self {
            return Err(Unusable::OtherReplica { found: found.to_string(), expected: self.to_string() });
        }
        Ok(())
    }
}

/// The encoded format of new stores.
pub(super) fn format_encoded() -> [u8; 4] {
    FORMAT.to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_round_trips_and_other_lengths_are_refused() {
        let identity = StoreIdentity { cluster: 1 << 100, shard: 2, replica: 3 };
        let encoded = identity.encoded();
        assert_eq!(StoreIdentity::decoded(&encoded), Some(identity));
        assert_eq!(StoreIdentity::decoded(&encoded[1..]), None);
        assert_eq!(StoreIdentity::decoded(&[&encoded[..], b"1"].concat()), None);
    }
}
