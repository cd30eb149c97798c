//! Starts, drains and backs up clusters from Rust. The crate `actinic` always has this module; `actinic-core` needs the feature `cluster`.
//!
//! A cluster is one *node* process on each machine. Your program connects to the node of its machine with
//! [`RuntimeBuilder::address`](crate::RuntimeBuilder::address). The nodes then run its tasks and actors in *worker* processes.
//!
//! | you want to | use |
//! |---|---|
//! | start several nodes on this machine, as in a test | [`Cluster`] |
//! | start one node, as `actinic start` does | [`NodeBuilder`] |
//! | end a node without a loss of work | [`drain_node`] |
//! | copy the state of a cluster, and prepare a new cluster with it | [`Backup`], [`restore`] |
//!
//! Any executable that links this crate can also run as a worker or a node. In that case the environment names the role. On Linux the
//! process takes the role before `main`, and `main` never runs. For other systems, see [`play_role`].

mod drain;
mod launch;
mod local;
mod node_builder;
mod role;

pub use actinic_actors::{
    core_worker::connect::ConnectError,
    net::own_address::own_address,
    node::{
        address::Misadvertised,
        backup::{restore, verify_backup, Backup, BackupError, BackupSummary},
        credentials::{new_token, NodeTls},
        error::NodeError,
        restart::{has_saved_node, MAJORITY_WAIT_MAX},
        settings::{NodeSettings, WorkerLimits},
    },
    protocol::{
        hello::Caller,
        node::{ClusterStatus, GcsStatus, NodeStatus},
        objects::ObjectFigures,
        run_dir::{run_folder, Found, NodeCard},
    },
};

pub use actinic_actors::{
    net::tls::TlsFiles,
    node::settings::{ClusterSettings, IDLE_WORKER_TIMEOUT},
};
pub use actinic_gcs::Quantity;

pub use self::{
    drain::{drain_node, DrainError},
    local::{Cluster, ClusterBuilder, ClusterError, LocalNode, MEMORY_THRESHOLD},
    node_builder::NodeBuilder,
    role::play_role,
};
