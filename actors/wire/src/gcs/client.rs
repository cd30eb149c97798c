//! The client of the control store for one process.
//!
//! Every thread reaches the control store through a [`GcsPort`]: the port of its engine, or a [`RemoteGcs`](super::RemoteGcs) in a
//! process without an engine. The [`GcsClient`] sends the requests to the shards, retries them, and combines the answers of several
//! shards.
//!
//! ```text
//! threads ──events──► GcsPort ──one doorbell a batch──► GcsClient ──Ask: numbered requests──► shard
//!                                                           ◄──────── Answers: replies, changes ──┘
//! ```
//!
//! The control store has the records of nodes, jobs, actors, checkpoints and placement groups, and the users' key-value pairs. No
//! ordinary task needs the control store.
//!
//! Invariants:
//! - Client and shards exchange only the [`messages`]. So a shard can be in this or another process, and can have one replica or
//!   several.
//! - A thread waits only for requests that have an answer. A *record*, a write without an answer, costs one push onto a queue.
//! - The events of one thread take effect in their order within a shard. The rows of unnamed actors may be written later, but
//!   always before a request that could read them.
//! - An unnamed actor that starts and ends between two writes is not written, unless a request asks for it. The latest dead actors
//!   remain visible.

mod actor;
mod actor_states;
mod callbacks;
mod core;
mod directory;
mod merge;
pub mod messages;
mod port;
#[cfg(any(test, feature = "rocksdb"))]
#[cfg_attr(not(feature = "rocksdb"), allow(dead_code, unreachable_pub))]
mod recover;
mod retention;
#[cfg(test)]
pub(crate) mod tests;
mod values;

use std::time::{Duration, Instant};

use actinic_gcs::{
    spec::{JobSpec, NodeSpec},
    tables::TableError,
    NodeId,
};

pub use self::directory::{hostname, DETACHED_FORMAT};
#[cfg(feature = "rocksdb")]
pub use self::recover::close_previous_run;
#[cfg(any(test, feature = "rocksdb"))]
pub use self::recover::FolderError;
pub use self::{
    actor::GcsClient,
    actor_states::DEAD_LEN_MAX,
    port::{GcsPort, OnChange, Pending},
};

/// The interface through which a [`GcsClient`] reaches the process that it serves.
pub trait ClientHost: Send + Sync {
    /// In an embedded runtime, the id of the node. Otherwise a unique id, by which the shards recognise repeated requests.
    fn id(&self) -> NodeId;

    /// The port from which the client receives its events.
    fn port(&self) -> &GcsPort;

    /// The node and the job of an embedded runtime, which the client registers. `None` in a cluster: there, nodes register
    /// themselves and the jobs of their drivers.
    fn registration(&self) -> Option<(NodeSpec, JobSpec)>;

    /// Interval at which unanswered requests are checked, and the lease of an embedded runtime is renewed.
    fn check_interval(&self) -> Duration {
        Duration::from_secs(2)
    }
}

/// A random id, for one life of a node or client. It must be unique, but need not be secret.
pub fn fresh_id() -> NodeId {
    use std::hash::{BuildHasher, RandomState};
    let half = |salt: u64| {
        let hash = RandomState::new().hash_one((salt, std::process::id(), Instant::now()));
        u128::from(hash)
    };
    let high = half(1);
    let low = half(2);
    NodeId(high << 64 | low)
}

/// Why a request to the control store failed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GcsError {
    /// The request was refused. Nothing has changed, and a retry would be refused again.
    #[error(transparent)]
    Refused(#[from] TableError),
    /// The request may have been carried out: the shard no longer has its outcome.
    #[error("the control store has forgotten whether the request was carried out")]
    Forgotten,
    /// The request may have been carried out: no answer arrived after all attempts.
    #[error("the control store did not answer after {attempts} attempts; the request may have been carried out")]
    Unavailable {
        /// The number of attempts.
        attempts: u32,
    },
    /// The request is larger than a shard accepts. Nothing has changed.
    #[error(
        "the request has {bytes} bytes, more than the limit of {max} for one request; send it in parts, or put \
         large values into objects"
    )]
    TooLarge {
        /// The size of the request.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The node was shut down. The request may have been carried out.
    #[error("the runtime was shut down before the control store answered")]
    Closed,
    /// Nothing was sent: the caller is the callback of a subscription. The callback runs on the client's thread, so the answer
    /// could never arrive.
    #[error("a callback of a subscription cannot wait for the control store; hand the work to another thread")]
    Callback,
    /// The answer does not match the request, for example because the shard runs another build.
    #[error("the control store sent an unexpected answer to `{asked}`; does it run another version?")]
    UnexpectedReply {
        /// The request.
        asked: &'static str,
    },
}

actinic_actors_base::debug_as_sentence!(GcsError);
