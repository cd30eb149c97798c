//! Clusters of processes.
//!
//! [`Cluster`] starts the nodes of a cluster on this machine, for tests and programs. Any executable that links this crate can also
//! run as a worker or a node. In that case the environment names the role, and the process takes it before `main`, which then never
//! runs.
//!
//! [`NodeBuilder`] starts one node. [`Backup`] copies the state of a cluster, and [`restore`] prepares a new cluster with it.

mod deprecated;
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

#[allow(deprecated)]
pub use self::{
    deprecated::{ask, check_name, check_resource, check_text, find, node_of},
    local::{run_node, spawn_node},
};
pub use self::{
    drain::{drain_node, DrainError},
    local::{Cluster, ClusterBuilder, ClusterError, LocalNode, MEMORY_THRESHOLD},
    node_builder::NodeBuilder,
    role::play_role,
};
