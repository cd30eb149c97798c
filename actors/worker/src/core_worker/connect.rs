//! Finds a node on this machine and connects to it.

use std::{
    io::{self, Read},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::sorted::{OrderBy, SortedSet};
use actinic_actors_wire::{
    net::{
        connection::{connect_unix, read_frame},
        frame::PROTOCOL_VERSION,
    },
    protocol::{
        run_dir::{self, Found},
        Caller, ClusterStatus, Hello, HelloReply, NodeToWorker, StateMessage,
    },
    state::{Report, Want},
};
use actinic_gcs::NodeId;

use crate::core_worker::poller::Poller;

/// Limit for the node's reply: the node may have to read a large executable first.
const WELCOME_MAX: Duration = Duration::from_secs(60);
/// After this time without data from the node, a status request tests whether the node is alive.
const PROBE_AFTER: Duration = Duration::from_secs(3);
/// Limit for the answer to a request.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Why a process cannot connect to a cluster.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No node of the cluster runs on this machine.
    #[error("{}{here}", no_node(.address))]
    NoNode {
        /// The requested cluster.
        address: String,
        /// The end of the error message, which lists the clusters that have nodes on this machine.
        here: String,
    },
    /// `auto` selects no cluster, because several run on this machine.
    #[error("several clusters run here; set ACTINIC_ADDRESS to the address of one of them: {addresses}")]
    SeveralClusters {
        /// The address of one node of each cluster.
        addresses: String,
    },
    /// The run directory cannot be read.
    #[error("cannot read the run directory of this machine's nodes: {0}")]
    Folder(#[source] io::Error),
    /// The connection to the node failed.
    #[error("the connection to the node at {socket} failed: {source}; is the node ending?")]
    Io {
        /// The path of the node's socket.
        socket: PathBuf,
        source: io::Error,
    },
    /// The node accepts connections but sends nothing.
    #[error(
        "the node at {socket} has sent nothing for {waited:?}: its process hangs, or was stopped; `kill -CONT` continues a \
         stopped process, `kill -9` ends one that hangs"
    )]
    Silent {
        /// The path of the node's socket.
        socket: PathBuf,
        /// The time without data.
        waited: Duration,
    },
    /// The node has refused this process, with the reason.
    #[error("the node refuses this process: {0}")]
    Refused(String),
}

actinic_actors_base::debug_as_sentence!(ConnectError);

/// What a driver tells the node about itself.
#[derive(Clone, Debug, Default)]
pub struct DriverInfo {
    /// The namespace for the names of its actors.
    pub namespace: String,
    /// Environment variables for its workers.
    pub env: Vec<(String, String)>,
    /// The number of its remote functions.
    pub functions: u32,
    pub share: actinic_actors_wire::protocol::JobShare,
}

/// Length limit of the command line in the job's row, in characters.
const ENTRYPOINT_MAX: usize = 4_096;

/// A connection to a node that has accepted this process.
pub struct NodeConnection {
    pub(super) stream: UnixStream,
    pub(super) poller: Arc<Poller>,
    /// The path of the node's socket.
    pub(super) socket: PathBuf,
    /// The node's reply to the handshake.
    pub hello: HelloReply,
    pub(super) is_driver: bool,
}

impl NodeConnection {
    /// Connects as a driver to the cluster at `address`: `host:port` of any of its nodes, or `auto` for the only cluster with a
    /// node on this machine. `auto` ignores the clusters that other programs have started for themselves.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub fn driver(address: &str, info: DriverInfo) -> Result<Self, ConnectError> {
        let all_nodes = run_dir::find().map_err(ConnectError::Folder)?;
        let nodes = choose(all_nodes, address)?;
        let exe = std::env::current_exe().unwrap_or_default().to_string_lossy().into_owned();
        let cwd = std::env::current_dir().unwrap_or_default().to_string_lossy().into_owned();
        let args: Vec<_> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
        let entrypoint: String = args.join(" ").chars().take(ENTRYPOINT_MAX).collect();
        let DriverInfo { namespace, env, functions, share } = info;
        let caller = Caller::Driver { exe, namespace, entrypoint, cwd, env, functions, share };
        match first_to_accept(&nodes, |node| Self::open(&node.socket(), caller.clone(), true)) {
            Some(connection) => connection,
            None => Err(ConnectError::NoNode { address: address.to_owned(), here: String::new() }),
        }
    }

    /// Connects as a worker that the node has started.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub fn worker(socket: &Path, worker: actinic_gcs::WorkerId) -> Result<Self, ConnectError> {
        Self::open(socket, Caller::Worker { worker }, false)
    }

    fn open(socket: &Path, caller: Caller, is_driver: bool) -> Result<Self, ConnectError> {
        let failed = |source| ConnectError::Io { socket: socket.to_owned(), source };
        let hello = Hello { version: PROTOCOL_VERSION, caller };
        let poller = Poller::new().map_err(failed)?;
        let mut stream = connect_unix(socket, &hello).map_err(failed)?;
        let first_byte = wait_for_first_byte(&mut stream, socket)?;
        stream.set_read_timeout(Some(WELCOME_MAX)).map_err(failed)?;
        let mut reply = io::Cursor::new(first_byte).chain(&mut stream);
        let answer = read_frame::<NodeToWorker>(&mut reply).map_err(failed)?;
        match answer {
            NodeToWorker::Accepted(hello) => {
                stream.set_read_timeout(None).map_err(failed)?;
                stream.set_nonblocking(true).map_err(failed)?;
                Ok(Self { stream, poller, socket: socket.to_owned(), hello: *hello, is_driver })
            }
            other => Err(refusal(other)),
        }
    }
}

/// The connection to the first node that accepts it: a node can hang, drain or end while the others work. If no node accepts, the error
/// of the first node. `None` only if `nodes` is empty.
fn first_to_accept<T>(
    nodes: &[Found],
    mut open: impl FnMut(&Found) -> Result<T, ConnectError>,
) -> Option<Result<T, ConnectError>> {
    let mut first_error = None;
    for node in nodes {
        match open(node) {
            Ok(connection) => return Some(Ok(connection)),
            Err(error) => {
                first_error.get_or_insert(error);
            }
        }
    }
    first_error.map(Err)
}

/// Waits for the first byte of the node's reply, as long as the node answers status requests. The reply can be slow, since the node
/// may have to copy a large executable.
fn wait_for_first_byte(stream: &mut UnixStream, socket: &Path) -> Result<[u8; 1], ConnectError> {
    let failed = |source| ConnectError::Io { socket: socket.to_owned(), source };
    let since = Instant::now();
    let mut first = [0];
    stream.set_read_timeout(Some(PROBE_AFTER)).map_err(failed)?;
    loop {
        match stream.read_exact(&mut first) {
            Ok(()) => return Ok(first),
            Err(error) if is_silence(&error) => {}
            Err(error) => return Err(failed(error)),
        }
        let may_still_reply = since.elapsed() < WELCOME_MAX && ask_within(socket, Caller::Status, PROBE_AFTER).is_ok();
        if !may_still_reply {
            return Err(ConnectError::Silent { socket: socket.to_owned(), waited: since.elapsed() });
        }
    }
}

/// Whether the read timeout of a socket has expired.
fn is_silence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

fn is_host_and_port(address: &str) -> bool {
    let Some((_, port)) = address.trim().rsplit_once(':') else { return false };
    !address.contains('/') && port.parse::<u16>().is_ok()
}

/// The text of [`ConnectError::NoNode`].
fn no_node(address: &str) -> String {
    if run_dir::is_auto(address) {
        return "the address is `auto`, but no node runs on this machine; start one with `actinic start --head`, or unset \
                ACTINIC_ADDRESS to run without a cluster"
            .to_owned();
    }
    if !address.split(',').all(is_host_and_port) {
        return format!("no node of the cluster {address} runs on this machine; write the address as HOST:PORT");
    }
    format!(
        "no node of the cluster {address} runs on this machine; start one with `actinic start --join {address}` (with the \
         cluster's token in ACTINIC_TOKEN, which `actinic token` prints where a node runs), or a cluster of one with \
         `actinic start --head`"
    )
}

/// The node of this machine that belongs to the cluster at `address`.
///
/// # Errors
/// [`ConnectError`].
pub fn node_of(address: &str) -> Result<Found, ConnectError> {
    let nodes = run_dir::find().map_err(ConnectError::Folder)?;
    let mut chosen = choose(nodes, address)?;
    Ok(chosen.swap_remove(0))
}

/// The nodes of this machine that belong to the cluster at `address`, at least one. A node with exactly this address comes first.
fn choose(nodes: Vec<Found>, address: &str) -> Result<Vec<Found>, ConnectError> {
    let is_named = |found: &Found| address.split(',').any(|one| one.trim() == found.card.address);
    let heads: SortedSet<String> = nodes.iter().map(|found| found.card.head.clone()).collect();
    let mut clusters = run_dir::clusters_at(nodes, address);
    // Nodes of an earlier cluster may still list the address.
    if let Some(at) = clusters.iter().position(|members| members.iter().any(is_named)) {
        let named_cluster = clusters.swap_remove(at);
        clusters = vec![named_cluster];
    }
    if clusters.len() > 1 {
        let addresses: Vec<&str> = clusters.iter().map(|members| members[0].card.address.as_str()).collect();
        return Err(ConnectError::SeveralClusters { addresses: addresses.join(", ") });
    }
    if let Some(mut members) = clusters.pop() {
        members.order_by_key(|found| !is_named(found));
        return Ok(members);
    }
    let here = if heads.is_empty() {
        String::new()
    } else {
        let heads: Vec<String> = heads.into_iter().collect();
        format!("; nodes of these clusters run here: {}", heads.join(", "))
    };
    Err(ConnectError::NoNode { address: address.to_owned(), here })
}

/// Sends one request to a node of this machine and returns its answer.
///
/// # Errors
/// [`ConnectError`].
pub fn ask(node: &Found, caller: Caller) -> Result<ClusterStatus, ConnectError> {
    ask_at(&node.socket(), caller)
}

/// As [`ask`], for the node with this socket.
pub(super) fn ask_at(socket: &Path, caller: Caller) -> Result<ClusterStatus, ConnectError> {
    ask_within(socket, caller, ANSWER_MAX)
}

/// Requests state of the whole cluster from a node of this machine.
///
/// # Errors
/// [`ConnectError`].
pub fn ask_state(node: &Found, want: &Want) -> Result<Report, ConnectError> {
    let reply = exchange(&node.socket(), Caller::State(want.encode()), ANSWER_MAX)?;
    match reply {
        NodeToWorker::State(StateMessage::Report { report, .. }) => Ok(Report::decode(&report)),
        other => Err(refusal(other)),
    }
}

/// A connection on which a node of this machine confirms that a drain is complete.
pub struct DrainObserver(UnixStream);

impl DrainObserver {
    /// Starts to observe the drain of `node`. Call this before that drain is requested through `via`.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub fn connect(via: &Found, node: NodeId) -> Result<Self, ConnectError> {
        let socket = via.socket();
        let hello = Hello { version: PROTOCOL_VERSION, caller: Caller::ObserveDrain(node) };
        connect_unix(&socket, &hello).map(Self).map_err(|source| ConnectError::Io { socket, source })
    }

    /// Whether the confirmation has arrived, or arrives within a second. The confirmation precedes the end of the drained node.
    #[must_use]
    pub fn is_confirmed(mut self) -> bool {
        // The error is ignored: some systems refuse a timeout for a closed connection, but a read does not block there anyway.
        let _ = self.0.set_read_timeout(Some(Duration::from_secs(1)));
        self.0.read_exact(&mut [0]).is_ok()
    }
}

fn ask_within(socket: &Path, caller: Caller, within: Duration) -> Result<ClusterStatus, ConnectError> {
    match exchange(socket, caller, within)? {
        NodeToWorker::Status(status) => Ok(*status),
        other => Err(refusal(other)),
    }
}

fn refusal(reply: NodeToWorker) -> ConnectError {
    match reply {
        NodeToWorker::Refused(why) => ConnectError::Refused(why),
        _ => ConnectError::Refused("unexpected reply; does the node run another version?".to_owned()),
    }
}

pub(super) fn exchange(socket: &Path, caller: Caller, within: Duration) -> Result<NodeToWorker, ConnectError> {
    let failed = |source: io::Error| {
        if is_silence(&source) {
            ConnectError::Silent { socket: socket.to_owned(), waited: within }
        } else {
            ConnectError::Io { socket: socket.to_owned(), source }
        }
    };
    let mut stream = connect_unix(socket, &Hello { version: PROTOCOL_VERSION, caller }).map_err(failed)?;
    stream.set_read_timeout(Some(within)).map_err(failed)?;
    read_frame(&mut stream).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use actinic_actors_wire::protocol::run_dir::NodeCard;

    /// The node with this port, of the cluster with this head. An `attached` node is temporary.
    fn node(port: u16, head: u16, attached: bool) -> Found {
        let card = NodeCard {
            node: port.to_string(),
            pid: u32::from(port),
            address: format!("127.0.0.1:{port}"),
            head: format!("127.0.0.1:{head}"),
            cluster: head.to_string(),
            token: String::new(),
            is_head: port == head,
            nodes: Vec::new(),
            attached,
        };
        Found { card, path: PathBuf::from(port.to_string()) }
    }

    /// The process ids of the chosen nodes.
    fn chosen(nodes: &[Found], address: &str) -> Result<Vec<u32>, String> {
        let chosen = choose(nodes.to_vec(), address).map_err(|error| error.to_string())?;
        Ok(chosen.iter().map(|found| found.card.pid).collect())
    }

    #[test]
    fn auto_selects_the_only_permanent_cluster() {
        let nodes = [node(1, 1, true), node(2, 2, false), node(3, 2, true), node(4, 1, true)];
        assert_eq!(chosen(&nodes, "auto"), Ok(vec![2, 3]));
        assert_eq!(chosen(&nodes, "127.0.0.1:3"), Ok(vec![3, 2]));
        assert_eq!(chosen(&nodes, "127.0.0.1:4"), Ok(vec![4, 1]), "an address selects a temporary cluster, too");
        let none = chosen(&nodes[..1], "auto").unwrap_err();
        assert!(none.contains("nodes of these clusters run here: 127.0.0.1:1"), "{none}");
        let several = chosen(&[node(2, 2, false), node(5, 5, false)], "auto").unwrap_err();
        assert!(several.contains("several clusters run here") && several.contains("127.0.0.1:2, 127.0.0.1:5"));
    }

    #[test]
    fn a_driver_connects_to_the_next_node_if_one_is_ending() {
        let nodes = [node(1, 1, false), node(2, 1, false)];
        let ending =
            |found: &Found| ConnectError::Io { socket: found.socket(), source: io::ErrorKind::ConnectionReset.into() };
        let second =
            first_to_accept(&nodes, |found| if found.card.is_head { Err(ending(found)) } else { Ok(found.card.pid) });
        assert_eq!(second.unwrap().unwrap(), 2);
        let none = first_to_accept(&nodes, |found| Err::<(), _>(ending(found)));
        assert!(matches!(none, Some(Err(ConnectError::Io { socket, .. })) if socket == nodes[0].socket()));
    }
}
