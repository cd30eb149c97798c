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
//! An embedded runtime has one shard with one replica in its own process, and no network between client and shard. The messages are
//! the same ([`client::messages`]).
//!
//! A cluster's control store starts with one replica for each shard, on the head. Other nodes open further replicas until each
//! shard has the configured number.

pub mod client;
mod leader_link;
mod remote;
mod request_map;
pub mod server;
mod shard;

pub use self::shard::{HoldAnswers, TakeView};
pub use self::{
    client::Pending,
    leader_link::{LeaderUpdate, LinkSetup, LinkUpdate, ShardLink},
    remote::RemoteGcs,
    server::{GcsServer, ServerConfig, ServerStatus, ShardSpec},
    shard::{GcsShard, PeerLinks, ShardSetup, ShardStore, TICK as REPLICA_TICK},
};

/// The label, with the value `true`, of a node that has a folder for the control store.
pub const FOLDER_LABEL: &str = "actinic/gcs-folder";
