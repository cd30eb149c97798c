//! Requests to the nodes of a cluster, on this machine or on another one.

use std::{
    io,
    sync::{Arc, Weak},
};

use actinic_actors::{
    core_worker::{connect::ask_state, node_of, CoreWorker},
    error::sentence,
    net::tls::TlsFiles,
    node::tools::{
        client::{RemoteNodes, ToolConnection, WriteUpload},
        ToolReply, ToolRequest,
    },
    protocol::{
        run_dir::{find, Found},
        ClusterStatus,
    },
    runtime::engine::Engine,
    sorted::OrderBy,
    state::{
        demand::{self, NodeDemand},
        submission::Submission,
        Report, Want,
    },
};
use actinic_gcs::NodeId;

use super::{blocking, Result, State, StateError, StateSource};
use parking_lot::Mutex;

pub(super) fn unexpected() -> StateError {
    StateError::Refused("the node has sent an unexpected reply; does it run another version?".to_owned())
}

/// The credentials with which [`State::connect_remote`] reaches a cluster.
#[derive(Clone, Default)]
#[must_use]
pub struct Credentials {
    token: Option<String>,
    tls_files: Option<TlsFiles>,
}

impl Credentials {
    /// The cluster's join token.
    pub fn token(self, token: impl Into<String>) -> Self {
        let token: String = token.into();
        let token = if token.is_empty() { None } else { Some(token) };
        Self { token, ..self }
    }

    /// Certificates, for a cluster with a PKI of its own.
    pub fn tls_files(self, files: TlsFiles) -> Self {
        Self { tls_files: Some(files), ..self }
    }
}

/// How a [`State`] reaches its cluster.
#[derive(Clone)]
pub(super) enum Nodes {
    /// Through the nodes of this machine.
    Local {
        cluster: String,
        /// The node that has answered last.
        preferred: Arc<Mutex<String>>,
        /// The runtime that makes the requests, if any.
        engine: Weak<Engine>,
    },
    Remote(Arc<RemoteNodes>),
}

impl Nodes {
    /// `None` for an embedded runtime.
    pub(super) fn of(engine: &Arc<Engine>) -> Option<Self> {
        let core = CoreWorker::of(engine)?;
        Some(Self::Local {
            cluster: format!("{:032x}", core.link.hello.cluster),
            preferred: Arc::new(Mutex::new(core.link.me().node.to_string())),
            engine: Arc::downgrade(engine),
        })
    }

    pub(super) fn cluster_id(&self) -> String {
        match self {
            Self::Local { cluster, .. } => cluster.clone(),
            Self::Remote(nodes) => format!("{:032x}", nodes.cluster()),
        }
    }

    pub(super) fn engine(&self) -> Option<Arc<Engine>> {
        match self {
            Self::Local { engine, .. } => engine.upgrade(),
            Self::Remote(_) => None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Remote(_)) || !self.on_this_machine().is_empty()
    }

    /// The nodes of the cluster on this machine, the preferred one first.
    fn on_this_machine(&self) -> Vec<Found> {
        let Self::Local { cluster, preferred, .. } = self else { return Vec::new() };
        let preferred = preferred.lock().clone();
        let mut nodes = find().unwrap_or_default();
        nodes.retain(|node| node.card.cluster == *cluster);
        nodes.order_by_key(|node| node.card.node != preferred);
        nodes
    }

    pub(super) fn report(&self, state: &State, want: &Want) -> Result<Report> {
        match self {
            Self::Local { preferred, .. } => self.ask_local_nodes(state, want, preferred),
            Self::Remote(_) => match state.request(&ToolRequest::State(want.encode()), None)? {
                ToolReply::State(report) => Ok(Report::decode(&report)),
                _ => Err(unexpected()),
            },
        }
    }

    /// Returns the report of the first node on this machine that answers, and makes that node the `preferred` one.
    fn ask_local_nodes(&self, state: &State, want: &Want, preferred: &Mutex<String>) -> Result<Report> {
        let mut failure = StateError::Ended(state.to_string());
        for node in self.on_this_machine() {
            match ask_state(&node, want) {
                Ok(report) => {
                    *preferred.lock() = node.card.node;
                    return Ok(report);
                }
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    pub(super) fn submissions(&self, state: &State) -> Result<Vec<Submission>> {
        match state.request(&ToolRequest::Submissions(None), None)? {
            ToolReply::Submissions(records) => Ok(records),
            _ => Err(unexpected()),
        }
    }
}

impl State {
    /// Connects to the cluster at `address`: `host:port` of any node, or `auto`. A node of the cluster must run on this machine. If that
    /// node ends, requests go to another node on this machine.
    ///
    /// # Errors
    /// [`StateError::Connect`].
    pub fn connect(address: &str) -> Result<Self> {
        let node = node_of(address)?;
        Ok(Self::of_node(&node))
    }

    /// Returns the `State` of the cluster to which `node` belongs. The node runs on this machine.
    #[must_use]
    pub fn of_node(node: &Found) -> Self {
        let preferred = Arc::new(Mutex::new(node.card.node.clone()));
        Self(StateSource::Cluster(Nodes::Local { cluster: node.card.cluster.clone(), preferred, engine: Weak::new() }))
    }

    /// The nodes of the cluster on this machine, the preferred one first.
    pub(crate) fn local_nodes(&self) -> Vec<Found> {
        match &self.0 {
            StateSource::Cluster(nodes) => nodes.on_this_machine(),
            StateSource::Embedded(_) | StateSource::Files(_) => Vec::new(),
        }
    }

    /// Connects from any machine to the cluster with a node at `address`. Several addresses are separated by commas. If a node ends,
    /// requests go to the other addresses, and to the nodes with a replica of the control store.
    ///
    /// # Errors
    /// [`StateError::Unreachable`].
    pub fn connect_remote(address: &str, credentials: Credentials) -> Result<Self> {
        let nodes = blocking(|| RemoteNodes::discover(address, credentials.token, credentials.tls_files.as_ref()));
        let nodes = nodes.map_err(|error| StateError::Unreachable(sentence(&error)))?;
        Ok(Self(StateSource::Cluster(Nodes::Remote(Arc::new(nodes)))))
    }

    /// The nodes and the replicas of the control store, as one node sees them.
    ///
    /// # Errors
    /// If no node answers, or this is not the state of a cluster.
    pub fn status(&self) -> Result<ClusterStatus> {
        match self.request(&ToolRequest::Status, None)? {
            ToolReply::Status(status) => Ok(*status),
            _ => Err(unexpected()),
        }
    }

    /// Begins or cancels the drain of a node, and returns at once. The node ends when its drain is complete.
    ///
    /// # Errors
    /// If no node answers, or this is not the state of a cluster.
    pub fn drain_node(&self, node: NodeId, is_on: bool) -> Result<()> {
        self.request(&ToolRequest::Drain { node, is_on }, None).map(drop)
    }

    /// What waits for resources on each node, and a warning for each node that has not answered.
    #[doc(hidden)]
    pub fn demand(&self) -> Result<(Vec<NodeDemand>, Vec<String>)> {
        let report = self.report(&Want::Demand)?;
        let mut nodes: Vec<_> = report.nodes.into_iter().filter_map(|usage| usage.demand).collect();
        demand::settle(&mut nodes);
        Ok((nodes, report.warnings))
    }

    /// Sends a request to the first node that answers. An upload is sent to one node only, since it may take effect without a reply.
    pub(super) fn request(&self, request: &ToolRequest, mut upload: Option<WriteUpload<'_>>) -> Result<ToolReply> {
        self.check_is_cluster()?;
        let mut failure = None;
        // Returns `None` if the next node is to be tried.
        let mut attempt = |name: &str, connection: io::Result<ToolConnection>| {
            let sends_upload = connection.is_ok() && upload.is_some();
            let reply = connection.and_then(|connection| connection.exchange(request, upload.take()));
            let error = match reply {
                Ok(reply) => return Some(Ok(reply)),
                Err(error) => error,
            };
            if sends_upload {
                return Some(Err(StateError::Unreachable(sentence(&error))));
            }
            if error.kind() == io::ErrorKind::PermissionDenied {
                failure = Some(StateError::Refused(sentence(&error)));
            } else if failure.is_none() {
                failure = Some(StateError::Unreachable(format!("{name}: {}", sentence(&error))));
            }
            None
        };
        let outcome = blocking(|| {
            if let StateSource::Cluster(Nodes::Remote(nodes)) = &self.0 {
                for address in &nodes.addresses() {
                    if let Some(outcome) = attempt(address, nodes.connect(address, request)) {
                        nodes.prefer(address);
                        return Some(outcome);
                    }
                }
            } else {
                for node in &self.local_nodes() {
                    if let Some(outcome) = attempt(&node.card.address, ToolConnection::local(node, request)) {
                        return Some(outcome);
                    }
                }
            }
            None
        });
        let Some(outcome) = outcome else {
            return Err(failure.unwrap_or_else(|| StateError::Ended(self.to_string())));
        };
        match outcome? {
            ToolReply::Refused(why) => Err(StateError::Refused(why)),
            reply => Ok(reply),
        }
    }
}
