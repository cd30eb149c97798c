//! Requests to the nodes of a cluster, on this machine or on another one.

use std::{io, sync::Arc};

use actinic_actors::{
    error::sentence,
    net::tls::TlsFiles,
    node::tools::{
        client::{RemoteNodes, ToolConnection, WriteUpload},
        ToolReply, ToolRequest,
    },
    protocol::ClusterStatus,
    state::{
        demand::{self, NodeDemand},
        Want,
    },
};
use actinic_gcs::NodeId;

use super::{blocking, Result, State, StateError, StateSource};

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
        Self { token: Some(token.into()).filter(|token| !token.is_empty()), ..self }
    }

    /// Certificates, for a cluster with a PKI of its own.
    pub fn tls_files(self, files: TlsFiles) -> Self {
        Self { tls_files: Some(files), ..self }
    }
}

impl State {
    /// The cluster with a node at `address`, from any machine. Several addresses are separated by commas. If that node ends,
    /// requests go to the others, and to those with a replica of the control store.
    ///
    /// # Errors
    /// [`StateError::Unreachable`].
    pub fn connect_remote(address: &str, credentials: Credentials) -> Result<Self> {
        let nodes = blocking(|| RemoteNodes::discover(address, credentials.token, credentials.tls_files.as_ref()));
        Ok(Self(StateSource::Remote(Arc::new(nodes.map_err(|error| StateError::Unreachable(sentence(&error)))?))))
    }

    /// The id of the cluster. `None` for an embedded runtime and for a history.
    #[must_use]
    pub fn cluster_id(&self) -> Option<String> {
        match &self.0 {
            StateSource::Cluster(id, ..) => Some(id.clone()),
            StateSource::Remote(nodes) => Some(format!("{:032x}", nodes.cluster())),
            StateSource::Embedded(_) | StateSource::Files(_) => None,
        }
    }

    /// The nodes and the replicas of the control store, as one node sees them.
    ///
    /// # Errors
    /// If no node answers, or this is no cluster.
    pub fn status(&self) -> Result<ClusterStatus> {
        match self.request(&ToolRequest::Status, None)? {
            ToolReply::Status(status) => Ok(*status),
            _ => Err(unexpected()),
        }
    }

    /// Begins or cancels the drain of a node, and returns at once. The node ends when its drain is complete.
    ///
    /// # Errors
    /// If no node answers, or this is no cluster.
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
        let mut attempt = |name: &str, connection: io::Result<ToolConnection>| {
            let unreachable = |error| StateError::Unreachable(format!("{name}: {}", sentence(&error)));
            let reply = match (connection, upload.take()) {
                (Ok(connection), Some(upload)) => {
                    let failed = |error| StateError::Unreachable(sentence(&error));
                    return Some(connection.exchange(request, Some(upload)).map_err(failed));
                }
                (connection, unused) => {
                    upload = unused;
                    connection.and_then(|connection| connection.exchange(request, None))
                }
            };
            let keep = |error: io::Error| match error.kind() {
                io::ErrorKind::PermissionDenied => failure = Some(StateError::Refused(sentence(&error))),
                _ => _ = failure.get_or_insert(unreachable(error)),
            };
            reply.map_err(keep).ok().map(Ok)
        };
        let reply = blocking(|| match &self.0 {
            StateSource::Remote(nodes) => nodes.addresses().iter().find_map(|address| {
                attempt(address, nodes.connect(address, request)).inspect(|_| nodes.prefer(address))
            }),
            _ => self
                .local_nodes()
                .iter()
                .find_map(|node| attempt(&node.card.address, ToolConnection::local(node, request))),
        });
        match reply.unwrap_or_else(|| Err(failure.unwrap_or_else(|| StateError::Ended(self.to_string()))))? {
            ToolReply::Refused(why) => Err(StateError::Refused(why)),
            reply => Ok(reply),
        }
    }
}
