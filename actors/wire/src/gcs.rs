//! The actors around the crate `actinic_gcs`: shards, their clients, and the server process.
//!
//! ```text
//! client process                                 process of a replica (GcsServer)
//!   GcsPort ──► GcsClient                          listener: handshake, choice of the shard
//!     └─ ShardLink, one for each shard ═══ TCP ═══►  └─ connection ──► GcsShard ──► links to other replicas
//!                                                                                         ║ TCP
//!                                                     listeners of the other replicas ◄═══╝
//! ```
//!
//! An embedded runtime has one shard in its own process: a [`MemoryShard`], or a single replica on disk. There is no network between
//! client and shard, and the messages are the same ([`client::messages`]).
//!
//! A cluster's control store starts with one replica for each shard, on the head. Other nodes open further replicas until each
//! shard has the configured number.

pub mod client;
mod clock;
#[cfg(feature = "cluster")]
mod leader_link;
mod memory_shard;
#[cfg(feature = "cluster")]
mod remote;
mod request_map;
#[cfg(feature = "cluster")]
pub mod server;
#[cfg(feature = "cluster")]
mod shard;

pub use self::{client::Pending, memory_shard::MemoryShard};
#[cfg(feature = "cluster")]
pub use self::{
    leader_link::{LeaderUpdate, LinkSetup, LinkUpdate, ShardLink},
    remote::RemoteGcs,
    server::{GcsServer, ServerConfig, ServerStatus, ShardSpec},
    shard::{GcsShard, HoldAnswers, PeerLinks, ShardSetup, ShardStore, TakeView, TICK as REPLICA_TICK},
};

/// A node that has a folder for the control store carries this label, with the value `true`.
pub const FOLDER_LABEL: &str = "actinic/gcs-folder";
