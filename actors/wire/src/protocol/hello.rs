//! The first message on a node's Unix socket, and its answer.
//!
//! Invariant: the protocol version comes first, and every version can read it.

use super::*;
use crate::net::{
    tls::{Identity, Tls, TokenError},
    Membership,
};

/// The namespace of an embedded runtime that names none.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The namespace of the directories of entities, and of the names of their hosts.
pub const ENTITY_NAMESPACE: &str = "actinic.entities";

/// Prefix of the generated namespaces.
const ANONYMOUS: &str = "anonymous-";

/// The namespace of a job if its driver names none.
#[must_use]
pub fn anonymous_namespace(job: JobId) -> String {
    format!("{ANONYMOUS}{job}")
}

#[must_use]
pub fn is_anonymous(namespace: &str) -> bool {
    namespace.starts_with(ANONYMOUS)
}

/// The purpose of a connection to a node's socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Caller {
    /// A driver starts a job.
    Driver {
        /// The path of its executable.
        exe: String,
        /// The namespace for names of actors.
        namespace: String,
        /// The command line, for display.
        entrypoint: String,
        /// Its working directory.
        cwd: String,
        /// Environment variables for its workers.
        env: Vec<(String, String)>,
        /// Number of remote functions in its executable.
        functions: u32,
        share: super::JobShare,
    },
    /// A worker that this node started.
    Worker {
        /// The number that the node assigned to it.
        worker: WorkerId,
    },
    /// A driver or worker opens a peer connection.
    Process(ProcessId),
    /// A tool requests the state of the cluster.
    Status,
    /// A tool requests that the node ends.
    Stop,
    /// A tool begins or cancels the drain of any node of the cluster.
    Drain { node: NodeId, is_on: bool },
    /// A tool sends a request of the state API.
    State(Bytes),
    /// A tool waits until a node has completed the drain that it requests through this one. The answer is one byte.
    ObserveDrain(NodeId),
}

/// The first message on a Unix socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The version of the protocol.
    pub version: u16,
    /// The purpose of the connection.
    pub caller: Caller,
}

/// The answer to a driver or a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HelloReply {
    /// The id of the connecting process from now on.
    pub process: ProcessId,
    /// The job that it belongs to.
    pub code: JobCode,
    /// The path of the Unix socket on which it must listen for peer connections.
    pub listen: String,
    pub cluster: u128,
    /// The join token, if the cluster has one.
    pub token: Option<String>,
    /// Certificate files of the node, if the operator provides them.
    pub tls_files: Option<crate::net::tls::TlsFiles>,
    /// Addresses of each shard of the control store.
    pub gcs: Vec<Vec<String>>,
    /// The head, which manages detached actors.
    pub head: NodeId,
    /// The cluster's certificate and key, for workers; `None` if there is no certificate or the operator provides it.
    pub identity: Option<String>,
    /// The host on which a worker can accept connections from other machines.
    pub host: Option<String>,
    /// While the token is rotated: the previous `token` and `identity`. Programs of release a10b2ba6 refuse further fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<(String, Option<String>)>,
}

impl HelloReply {
    /// The membership of an accepted process: the cluster's id, token and certificates.
    ///
    /// # Errors
    /// The token or a certificate is invalid.
    pub fn membership(&self) -> Result<Membership, TokenError> {
        let membership = self.membership_of(self.token.as_ref(), self.identity.as_ref())?;
        match &self.previous {
            Some((token, identity)) => membership.with_previous(self.membership_of(Some(token), identity.as_ref())?),
            None => Ok(membership),
        }
    }

    fn membership_of(&self, token: Option<&String>, identity: Option<&String>) -> Result<Membership, TokenError> {
        let membership = Membership::new(self.cluster, token.cloned())?;
        let tls = match (&self.tls_files, identity) {
            (Some(files), _) => Tls::of_files(files)?,
            (None, Some(pem)) => Tls::of_identity(Identity::from_pem(pem.clone())?)?,
            (None, None) => return Ok(membership),
        };
        Ok(membership.with_tls(tls))
    }
}
