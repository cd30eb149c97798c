//! Shards: each applies its requests in order, and answers retries and subscriptions.
//!
//! [`ShardCore`] is deterministic. A shell feeds it requests and carries out its [`Effect`]s. With several replicas,
//! [`crate::replica`] determines the order of the writes.
//!
//! A write is one atomic batch: the rows of the tables, the change history and the outcome of the request. So a shard that is
//! opened again, or another replica that applied the same writes, recognises retries and resumes subscriptions. The subscriptions
//! themselves are not stored; clients renew them.

mod changes;
mod core;
mod effect;
mod requests;
mod subscriptions;

use serde::{Deserialize, Serialize};

pub use self::{
    changes::Change,
    core::{ShardCore, ShardFailed, ShardLimits},
    effect::{Effect, Order, RequestError},
    subscriptions::{Filter, Scope},
};
#[cfg(any(test, feature = "suite"))]
pub(crate) use self::{
    changes::ChangedRow,
    core::Counters,
    requests::{parse_key, row_key, RememberedRow},
};
use crate::tables::{Read, Write};

/// The default limit of one encoded write.
pub const WRITE_BYTES_MAX: usize = 16 << 20;

/// The id of a process that sends requests, for one life of the process. It must be unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClientId(pub u128);

/// The number of a client's request. Numbers increase; a retry has the number of the original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(pub u64);

/// The number of a client's subscription, chosen by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SubscriptionId(pub u64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    Write(Write),
    Read(Read),
}

impl<W: Into<Write>> From<W> for Request {
    fn from(write: W) -> Self {
        Self::Write(write.into())
    }
}

impl From<Read> for Request {
    fn from(read: Read) -> Self {
        Self::Read(read)
    }
}

crate::record::records! { Request = "request" }

/// The shard for keys with this hash: the jump consistent hash of Lamping and Veach (2014, figure 1). It is stable, and spreads keys
/// evenly. When shards are added, only keys that belong to the new shards move.
///
/// # Panics
/// If `shards` is zero.
#[must_use]
pub fn shard_of(key_hash: u64, shards: usize) -> usize {
    assert!(shards > 0, "a cluster has at least one shard");
    let mut state = key_hash;
    let mut shard = 0_usize;
    let mut next = 0_usize;
    while next < shards {
        shard = next;
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let jump = (1_u64 << 31) as f64 / ((state >> 33) + 1) as f64;
        next = ((shard + 1) as f64 * jump) as usize;
    }
    shard
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_key_stays_or_goes_to_the_new_shard(hash in any::<u64>(), shards in 1..64_usize) {
            let before = shard_of(hash, shards);
            let after = shard_of(hash, shards + 1);
            prop_assert!(before < shards);
            prop_assert!(after == before || after == shards);
        }
    }

    #[test]
    fn shards_of_keys_never_change() {
        let shards: Vec<_> = (0..12_u64).map(|n| shard_of(n.wrapping_mul(0x9e37_79b9_7f4a_7c15), 5)).collect();
        assert_eq!(shards, [0, 3, 0, 3, 2, 3, 2, 0, 2, 2, 3, 1]);
    }

    #[test]
    fn keys_are_spread_evenly() {
        let mut counts = [0; 8];
        for n in 0..8_000 {
            counts[shard_of(crate::tables::keys::hash_wide(n), 8)] += 1;
        }
        assert!(counts.iter().all(|count| (850..1_150).contains(count)), "{counts:?}");
    }
}
