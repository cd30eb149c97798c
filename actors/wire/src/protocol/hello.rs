//! The first message on a node's Unix socket.
//!
//! Invariant: the protocol version comes first, and every version can read it.

use super::*;

/// The namespace of an embedded runtime if none is configured.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The namespace that contains the directories of entities and the names of the entities' hosts.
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
    /// A tool waits for the end of the given node's drain. The tool requests that drain through the receiving node. The answer is one byte.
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
