//! Routes from this process to others, and the connections that they use.
//!
//! A route is a direct connection, or leads through the nodes. Events about a process of another node are queued while a connection
//! attempt to that process is in progress; [`remote_connections`](super::remote_connections) makes the attempt.
//!
//! Invariant: all messages to a process take the same route as the first one, so none overtakes another.

pub(super) mod core;

use std::{
    future::Future,
    io,
    path::PathBuf,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use actinic_actors_base::{panics, sorted::SortedMap, spawn};
use actinic_actors_wire::{
    net::{
        connection::{self, SendError},
        frame::PROTOCOL_VERSION,
    },
    protocol::{Caller, ConnectionId, Endpoints, Hello, LeaseId, ProcessId, WorkerToNode, WorkerToWorker},
};
use actinic_gcs::{ActorId, Millis, NodeId};
use parking_lot::{Mutex, MutexGuard};

use self::core::{ProcessEnd, ProcessEndsCore};
use super::{
    node_link::NodeLink,
    poller::{
        channel::Channel,
        connection::{ConnectionHandler, PeerConnection},
        ring_channel, Poller,
    },
    ports::PeerEvents,
    remote_connections::{
        core::{ConnectionEnd, RemoteConnectionsCore, GONE_MS_MAX},
        DeferredEvent, PeerSessions, RemoteListener,
    },
};

#[derive(Clone)]
pub(super) enum Route {
    Direct(Arc<PeerConnection>),
    Relayed,
}

/// What must happen before a message to a process of another node can be sent.
pub(super) enum Reach {
    /// Nothing: there is a route.
    Ready,
    /// A connection attempt is in progress, and the event is queued until it ends.
    Queued,
    /// The event is queued. Connect to this address now.
    Connect(String),
}

pub struct PeerConnections {
    pub(super) port: Weak<dyn PeerEvents>,
    pub(super) link: Arc<NodeLink>,
    me: ProcessId,
    /// The path of this process's socket. The sockets of the node's other processes are in the same folder.
    socket: PathBuf,
    poller: Arc<Poller>,
    /// Accepts processes of other nodes.
    listener: RemoteListener,
    /// Runs connection attempts and listeners.
    arbiter: OnceLock<actix::ArbiterHandle>,
    routes: Mutex<SortedMap<ProcessId, Route>>,
    remote: Mutex<RemoteConnectionsCore<Weak<PeerConnection>>>,
    pub(super) sessions: Mutex<PeerSessions>,
    ends: Mutex<ProcessEndsCore<Weak<PeerConnection>>>,
    /// Events about a remote process, queued until the connection attempt to it finishes.
    deferred_events: Mutex<SortedMap<ProcessId, Vec<DeferredEvent>>>,
    began: Instant,
}

/// Receives from another process.
struct PeerHandler {
    port: Weak<dyn PeerEvents>,
    from: ProcessId,
    peer: Weak<PeerConnection>,
}

impl ConnectionHandler for PeerHandler {
    fn on_message(&self, message: WorkerToWorker) {
        if let Some(port) = self.port.upgrade() {
            port.on_received(self.from, message);
        }
    }

    fn on_closed(&self, reason: &str) {
        tracing::debug!(process = %self.from, reason, "a process has closed its connection");
        if let Some(port) = self.port.upgrade() {
            panics::contain("the end of a connection", || port.on_closed(self.from, &self.peer, reason));
        }
    }
}

impl PeerConnections {
    /// The messages of other processes go to `port`.
    pub(super) fn new(
        port: Weak<dyn PeerEvents>,
        link: Arc<NodeLink>,
        poller: Arc<Poller>,
        listener: RemoteListener,
    ) -> Self {
        Self {
            port,
            me: link.me(),
            socket: PathBuf::from(&link.hello.listen),
            link,
            poller,
            listener,
            arbiter: OnceLock::new(),
            routes: Mutex::default(),
            remote: Mutex::default(),
            sessions: Mutex::default(),
            ends: Mutex::default(),
            deferred_events: Mutex::default(),
            began: Instant::now(),
        }
    }

    fn now(&self) -> Millis {
        Millis(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn poller(&self) -> &Arc<Poller> {
        &self.poller
    }

    /// The address at which this process accepts processes of other nodes.
    pub(super) fn address(&self) -> Option<String> {
        self.listener.address()
    }

    /// Takes the listening socket for processes of other nodes. `None` after the first call.
    pub(super) fn take_listener(&self) -> Option<std::net::TcpListener> {
        self.listener.take()
    }

    /// Makes the current arbiter run the connection attempts.
    pub(super) fn attach(&self) {
        let _ = self.arbiter.set(actix_rt::Arbiter::current());
    }

    /// Runs a future on the arbiter. Does nothing before [`PeerConnections::attach`].
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(arbiter) = self.arbiter.get() {
            arbiter.spawn_fn(move || {
                spawn::local(task);
            });
        }
    }

    // --- routes ------------------------------------------------------------------------------------------------------

    pub(super) fn route_to(&self, to: ProcessId) -> Route {
        if let Some(route) = self.routes.lock().get(&to) {
            return route.clone();
        }
        // Processes of one node derive each other's socket path. The address of a process of another node arrives with a lease or
        // an actor.
        if to.node == self.me.node {
            self.connect_beside(to, Some(&self.socket_beside(to)));
        }
        self.routes.lock().entry(to).or_insert(Route::Relayed).clone()
    }

    /// The processes that this one has exchanged messages with.
    pub(super) fn processes(&self) -> Vec<ProcessId> {
        self.routes.lock().keys().copied().collect()
    }

    /// The socket path of a process on the same node.
    fn socket_beside(&self, process: ProcessId) -> String {
        self.socket.with_file_name(format!("p{}.sock", process.worker.0)).to_string_lossy().into_owned()
    }

    /// Connects to a process on this machine, unless a route to it exists. Returns false if its socket is not here or does not answer.
    fn connect_beside(&self, to: ProcessId, socket: Option<&str>) -> bool {
        let mut routes = self.routes.lock();
        if routes.contains_key(&to) {
            return true;
        }
        let Some(socket) = socket else { return false };
        match self.connect_to_socket(to, socket) {
            Ok(peer) => {
                routes.insert(to, Route::Direct(peer));
                true
            }
            Err(error) => {
                tracing::debug!(%to, %error, "cannot connect to a process's socket on this machine");
                false
            }
        }
    }

    fn connect_to_socket(&self, to: ProcessId, socket: &str) -> io::Result<Arc<PeerConnection>> {
        let hello = Hello { version: PROTOCOL_VERSION, caller: Caller::Process(self.me) };
        let stream = connection::connect_unix(socket.as_ref(), &hello)?;
        let channel = ring_channel::offer(stream)?;
        self.add(to, channel)
    }

    /// Reads messages of the process `from` from this channel.
    pub(super) fn add(&self, from: ProcessId, channel: Channel) -> io::Result<Arc<PeerConnection>> {
        self.poller.add(channel, |peer| self.register(from, peer))
    }

    /// Records a new connection, and returns its handler.
    fn register(&self, from: ProcessId, peer: &Weak<PeerConnection>) -> Box<dyn ConnectionHandler> {
        self.ends.lock().on_opened(from, peer.clone());
        if from.node != self.me.node {
            self.link.send(&WorkerToNode::Uses(from.node));
        }
        Box::new(PeerHandler { port: self.port.clone(), from, peer: peer.clone() })
    }

    /// Another process has connected.
    pub(super) fn on_connected(&self, from: ProcessId, peer: &Arc<PeerConnection>) {
        self.routes.lock().entry(from).or_insert_with(|| Route::Direct(peer.clone()));
    }

    /// A connection to a process of this machine has ended.
    pub(super) fn on_closed(&self, from: ProcessId, peer: &Weak<PeerConnection>) {
        let mut routes = self.routes.lock();
        if let Some(Route::Direct(current)) = routes.get(&from)
            && Arc::as_ptr(current) == peer.as_ptr()
        {
            routes.remove(&from);
        }
    }

    // --- connection attempts -----------------------------------------------------------------------------------------

    /// Looks for a route to the process. Without one, `event` is queued until a connection attempt ends.
    pub(super) fn reach(&self, to: ProcessId, endpoints: &Endpoints, event: impl FnOnce() -> DeferredEvent) -> Reach {
        let mut deferred_events = self.deferred_events.lock();
        if let Some(waiting) = deferred_events.get_mut(&to) {
            waiting.push(event());
            return Reach::Queued;
        }
        if self.routes.lock().contains_key(&to) {
            return Reach::Ready;
        }
        let is_connected = self.connect_beside(to, endpoints.socket.as_deref());
        if is_connected {
            return Reach::Ready;
        }
        let address = match &endpoints.address {
            Some(address) if !self.remote.lock().is_unreachable(self.now(), to.node) => address.clone(),
            _ => {
                self.routes.lock().entry(to).or_insert(Route::Relayed);
                return Reach::Ready;
            }
        };
        if self.arbiter.get().is_none() {
            // No connection attempt can run yet. `route_to` chooses the route when the first message is sent.
            return Reach::Ready;
        }
        deferred_events.insert(to, vec![event()]);
        Reach::Connect(address)
    }

    /// A connection attempt begins. Returns its number, and the closed connections to report in the handshake.
    pub(super) fn on_attempt(&self, to: ProcessId) -> (u32, Vec<ConnectionId>) {
        self.remote.lock().on_call(to)
    }

    /// Records that the workers of the node do not answer connection attempts. A firewall probably admits only the node's port.
    pub(super) fn on_unreachable(&self, node: NodeId) {
        self.remote.lock().on_unreachable(self.now(), node);
    }

    /// Whether the nodes relay the messages to the process `to`.
    pub(super) fn is_relayed(&self, to: ProcessId) -> bool {
        matches!(self.routes.lock().get(&to), Some(Route::Relayed))
    }

    /// Whether calls to the process `to` must wait because it reads more slowly than this process sends.
    pub(super) fn is_crowded(&self, to: ProcessId) -> bool {
        matches!(self.routes.lock().get(&to), Some(Route::Direct(peer)) if peer.is_crowded())
    }

    /// A connection attempt has ended, with `peer` if it succeeded. Returns the queued events; `None` if the process has ended.
    pub(super) fn on_attempt_ended(
        &self,
        to: ProcessId,
        peer: Option<Arc<PeerConnection>>,
    ) -> Option<Vec<DeferredEvent>> {
        let Some(waiting) = self.deferred_events.lock().remove(&to) else {
            if let Some(peer) = peer {
                peer.shut();
            }
            return None;
        };
        let route = peer.map_or(Route::Relayed, Route::Direct);
        self.routes.lock().entry(to).or_insert(route);
        Some(waiting)
    }

    /// Queues the recall of a lease behind its grant, if the grant waits for a connection attempt. Returns whether it was queued.
    pub(super) fn defer_recall(&self, lease: LeaseId) -> bool {
        let is_its_grant =
            |event: &DeferredEvent| matches!(event, DeferredEvent::Granted { lease: granted, .. } if *granted == lease);
        let mut deferred_events = self.deferred_events.lock();
        for waiting in deferred_events.values_mut() {
            if waiting.iter().any(is_its_grant) {
                waiting.push(DeferredEvent::Recalled(lease));
                return true;
            }
        }
        false
    }

    /// Drops queued events that a newer status of the actor replaces.
    pub(super) fn forget_status(&self, actor: ActorId) {
        for waiting in self.deferred_events.lock().values_mut() {
            waiting.retain(|event| !matches!(event, DeferredEvent::Actor(id, _) if *id == actor));
        }
    }

    // --- connections to other nodes ----------------------------------------------------------------------------------

    /// Registers a connection to a process of another node. That process has closed `closed_connections` earlier. The returned flag
    /// tells whether earlier messages are lost.
    pub(super) fn add_remote(
        &self,
        other: ProcessId,
        name: ConnectionId,
        closed_connections: &[ConnectionId],
        channel: Channel,
    ) -> io::Result<(Arc<PeerConnection>, bool)> {
        let mut are_messages_lost = false;
        let mut to_shut = Vec::new();
        // The lock is held until the connection is registered, so that replies to its first messages use this connection and not one
        // that has ended.
        let mut routes = self.routes.lock();
        let peer = self.poller.add(channel, |peer| {
            // The connection is registered before its end can be reported.
            self.sessions.lock().on_opened(other, name, peer.clone());
            let mut remote = self.remote.lock();
            let given_up = remote.on_given_up(other, closed_connections);
            let follows_loss = remote.on_connection(other, name, peer.clone());
            are_messages_lost = follows_loss || given_up.is_some();
            to_shut = given_up.unwrap_or_default();
            self.register(other, peer)
        })?;
        if are_messages_lost {
            routes.insert(other, Route::Direct(peer.clone()));
            drop(routes);
            for old_peer in to_shut.iter().filter_map(Weak::upgrade) {
                old_peer.shut();
            }
        } else if name.caller == other {
            routes.entry(other).or_insert_with(|| Route::Direct(peer.clone()));
        }
        Ok((peer, are_messages_lost))
    }

    /// The other process has closed these connections. Returns whether messages are lost.
    pub(super) fn on_closed_by(&self, from: ProcessId, names: &[ConnectionId]) -> bool {
        let Some(gone) = self.remote.lock().on_given_up(from, names) else { return false };
        for peer in gone.iter().filter_map(Weak::upgrade) {
            peer.shut();
        }
        true
    }

    /// A connection has ended. The process may have ended, too.
    pub(super) fn on_remote_closed(
        &self,
        process: ProcessId,
        peer: &Weak<PeerConnection>,
    ) -> ConnectionEnd<Weak<PeerConnection>> {
        self.sessions.lock().on_ended(process, peer);
        self.remote.lock().on_ended(self.now(), process, |other| other.ptr_eq(peer))
    }

    /// The processes that count as alive although connections to them have ended.
    pub(super) fn due(&self) -> Vec<ProcessId> {
        self.remote.lock().due(self.now())
    }

    /// Continues after the loss of connections to a live process, over a new connection if that process has opened one. `relay` sends
    /// through the nodes. On both routes, the first message reports which connections are closed.
    pub(super) fn reconnect(&self, process: ProcessId, relay: impl FnOnce(&WorkerToWorker)) {
        let remote = self.remote.lock();
        let new_connection = remote.connections(process).find_map(Weak::upgrade);
        let closed_connections = WorkerToWorker::ConnectionsClosed(remote.closed_connections(process));
        drop(remote);
        relay(&closed_connections);
        let mut routes = self.routes.lock();
        if let Some(peer) = new_connection {
            let at_once = true;
            let _ = peer.send(&closed_connections, at_once);
            routes.insert(process, Route::Direct(peer));
        } else {
            routes.remove(&process);
        }
    }

    // --- ends --------------------------------------------------------------------------------------------------------

    /// The node reports that a process has ended, or that its node was lost. Returns the reason if there is no open connection to the
    /// process. Otherwise [`PeerConnections::on_read_to_end`] returns it.
    pub(super) fn on_end_reported(&self, process: ProcessId, reason: String, is_node_lost: bool) -> Option<String> {
        let open = match self.ends.lock().on_ended(process, reason) {
            ProcessEnd::Now(reason) => return Some(reason),
            ProcessEnd::AfterClosing(open) => open,
        };
        // Over a network, the last data may still arrive. On one machine the data has arrived, but a child of the process can hold the
        // socket open. If the node is lost, only the link may have failed, and the process may still be alive.
        let may_arrive =
            |peer: &Arc<PeerConnection>| !is_node_lost && peer.session().is_some_and(|session| session.is_direct());
        let (awaited, complete): (Vec<_>, Vec<_>) = open.iter().filter_map(Weak::upgrade).partition(may_arrive);
        for peer in &complete {
            peer.shut();
        }
        if !awaited.is_empty() {
            self.spawn(async move {
                tokio::time::sleep(Duration::from_millis(GONE_MS_MAX)).await;
                for peer in &awaited {
                    peer.shut();
                }
            });
        }
        None
    }

    /// A connection is read to its end. Returns the reason if the end of the process must be handled now.
    pub(super) fn on_read_to_end(&self, process: ProcessId, peer: &Weak<PeerConnection>) -> Option<String> {
        self.ends.lock().on_closed(process, |other| other.ptr_eq(peer))
    }

    /// Locks the record of ended processes, which also holds the statuses of actors that wait for those ends.
    pub(super) fn ends(&self) -> MutexGuard<'_, ProcessEndsCore<Weak<PeerConnection>>> {
        self.ends.lock()
    }

    /// Forgets a process whose end has been handled, after all its messages.
    pub(super) fn on_process_died(&self, process: ProcessId) {
        self.deferred_events.lock().remove(&process);
        self.remote.lock().on_process_died(process);
        self.routes.lock().remove(&process);
    }

    /// Handles the loss of a node. Returns its processes to which this process is connected or is connecting.
    pub(super) fn on_node_died(&self, node: NodeId) -> Vec<ProcessId> {
        self.remote.lock().on_node_died(node);
        let mut processes = self.processes();
        processes.extend(self.deferred_events.lock().keys());
        processes.retain(|process| process.node == node);
        processes
    }

    /// Injects a fault: closes the connections to processes of other machines. Their sessions continue.
    pub fn break_connections(&self) {
        self.poller().break_connections();
    }

    /// Tells the node that this worker can run tasks.
    pub fn ready(&self) {
        self.link.send(&WorkerToNode::Ready { address: self.address() });
    }

    /// Sends to another process, together with the next messages.
    pub(super) fn send(&self, to: ProcessId, frame: &WorkerToWorker) -> Result<(), SendError> {
        self.send_soon(to, frame, false)
    }

    /// Sends to another process. `at_once` is for messages that the receiver probably waits for.
    pub(super) fn send_soon(&self, to: ProcessId, frame: &WorkerToWorker, at_once: bool) -> Result<(), SendError> {
        if to.is_manager() {
            // A managing node counts no references to actors.
            return Ok(());
        }
        let sent = match self.route_to(to) {
            Route::Direct(peer) => peer.send(frame, at_once),
            Route::Relayed => self.link.relay(to, frame),
        };
        if sent.is_err()
            && let Some(port) = self.port.upgrade()
        {
            port.on_not_sent(to, frame);
        }
        sent
    }
}
