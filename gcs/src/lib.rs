//! The global control store (GCS): the schema of its tables, and the replicated shards that store them.
//!
//! ```text
//! replica ReplicaCore, DiskCore: Raft, the log             (replicates the writes of one shard)
//! shard   ShardCore: order, retries, subscriptions         (deterministic; a shell carries out its effects)
//! tables  Write, Read → Reply: what each operation does to rows
//! store   Store: ordered columns, atomic batches           (in memory, or on disk with RocksDB)
//! spec    the records;  record  their encoding;  ids, resources, time
//! ```
//!
//! This crate uses no async runtime, socket, clock or random generator. Time and seeds are arguments, so tests run the whole store
//! in virtual time. The actors in `actinic-actors` connect it to the network.
//!
//! # Examples
//!
//! ```
//! use actinic_gcs::{
//!     shard::{ClientId, Effect, RequestId, ShardCore, ShardLimits},
//!     store::MemoryStore,
//!     tables::{JobWrite, Reply},
//!     JobId, Millis,
//! };
//!
//! let mut shard = ShardCore::open(MemoryStore::new(), ShardLimits::default())?;
//! let mut effects = Vec::new();
//! shard.on_request(Millis(0), RequestId(1), ClientId(7), &JobWrite::NextId.into(), &mut effects)?;
//! let Some(Effect::Reply { outcome, .. }) = effects.pop() else { panic!("no reply") };
//! assert_eq!(outcome, Ok(Reply::JobId(JobId(1))));
//! # Ok::<(), actinic_gcs::shard::ShardFailed>(())
//! ```

#![cfg_attr(test, allow(clippy::unwrap_used))]
#![cfg_attr(not(feature = "replica"), allow(dead_code, reason = "only a replica calls some functions of a shard"))]

#[cfg(any(test, feature = "suite"))]
#[doc(hidden)]
pub mod fuzzing;
pub mod ids;
#[cfg(any(test, feature = "suite"))]
pub mod linear;
pub mod msgpack;
pub mod record;
#[cfg(feature = "replica")]
pub mod replica;
pub mod resources;
pub mod shard;
pub mod sorted;
pub mod spec;
pub mod store;
pub mod tables;
#[cfg(test)]
mod testing;
mod time;

pub use ids::{ActorId, FunctionId, JobId, NodeId, ObjectId, PackedActorId, PlacementGroupId, TaskId, WorkerId};
pub use resources::{Quantity, ResourceSet};
pub use time::Millis;
