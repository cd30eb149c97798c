//! Errors of a node's start, and the reason why a running node ended itself. Each text says what to do.

use std::{io, net::SocketAddr, path::PathBuf};

use actinic_actors_wire::net::{NetError, ServerError};
use actinic_gcs::resources::InvalidQuantity;

use super::Misadvertised;

/// The reason why a node could not start, or has ended itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// An error of the listener or of the control store.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// An error of the connection to the cluster.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The address is not available.
    #[error("cannot listen on {address}: {source}; is another node or program using it?")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The node listens on all addresses, and it is not known at which of them other machines can reach it.
    #[error(
        "the node would listen on {listen}, which is every address of this machine, and no route shows which of them \
         other machines can reach; pass `--advertise HOST:PORT`"
    )]
    Unspecified {
        /// The address to listen on.
        listen: SocketAddr,
    },
    /// The node listens on loopback only, but the cluster has nodes on other machines.
    #[error(
        "the node would listen on {listen}, which only this machine can reach, but the cluster has a node at {other}; leave \
         `--listen` out and join by that address, or pass `--listen IP:PORT` with an address that other machines can reach"
    )]
    Loopback {
        /// The address to listen on.
        listen: SocketAddr,
        /// The address of a node on another machine.
        other: String,
    },
    /// Other machines cannot use the address to advertise.
    #[error("other machines cannot reach a node at {address}: {why}; pass `--advertise HOST:PORT`")]
    Misadvertised {
        /// The address.
        address: String,
        /// The reason.
        why: Misadvertised,
    },
    /// Invalid resources in the settings.
    #[error("the node's resources: {0}")]
    Resources(#[from] InvalidQuantity),
    /// The cgroup for the workers cannot be used.
    #[error(transparent)]
    Cgroup(io::Error),
    /// The node's folder cannot be used.
    #[error("the node's folder cannot be used: {0}")]
    Folder(#[from] io::Error),
    /// The operating system has refused a thread or a signal handler.
    #[error("the node cannot start a thread or handle signals: {0}; check the limits on threads and open files")]
    System(#[source] io::Error),
    /// The node cannot start with this `--gcs-folder`.
    #[error("the `--gcs-folder` {} cannot be used: {why}", folder.display())]
    GcsFolder {
        /// The folder.
        folder: PathBuf,
        /// The reason, and what to do.
        why: String,
    },
    /// A restarted node has found no leader of the control store.
    #[error(
        "the cluster cannot restart: {source}; start the other nodes with their folders at the same time, or name a running \
         node in `--join`. If most folders are lost, `actinic restore` makes a new cluster from this one"
    )]
    NoMajority {
        /// The last error of the search.
        source: NetError,
    },
    /// The object store cannot be created.
    #[error(transparent)]
    Store(#[from] actinic_actors_base::store::StoreError),
    /// The settings are invalid, or the cluster refused the node.
    #[error("the node was refused: {0}")]
    Refused(String),
    /// The node ended itself for this reason.
    #[error("the node has ended itself: {0}")]
    Fenced(String),
    /// No cluster was found at an address.
    #[error("no cluster found at {address}: {why}")]
    NoCluster {
        /// The address.
        address: String,
        /// The reason.
        why: String,
    },
}
