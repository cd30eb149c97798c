//! Direct connections to and from processes of other nodes.
//!
//! A worker listens on TCP if its node does. Its address is part of each lease and of each actor's status. The process that receives
//! the address connects before it uses the lease or the actor; events about the worker are queued meanwhile. If the connection fails,
//! the nodes relay the messages.
//!
//! A connection is a [`PeerSession`]. If its socket breaks, the process that has opened it connects again.
//!
//! Invariant: a connection is accepted only with the cluster's token. If the cluster uses encryption, the connection must be encrypted.

pub mod core;

use std::{
    io,
    net::{TcpListener as BoundListener, ToSocketAddrs},
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_actors_base::{recent::Recent, sorted::SortedMap, spawn};
use actinic_actors_wire::{
    net::{
        frame::{Purpose, Refusal},
        handshake::{self, FirstMessage},
        pending_handshakes::PendingHandshakes,
        rejection_log::RejectionLog,
        session::core::{is_opening, RESET},
        stream::Stream,
        Membership, NetError,
    },
    protocol::{ActorStatus, ClassId, ConnectionId, Endpoints, LeaseId, ProcessId, WorkerToNode},
};
use actinic_gcs::ActorId;
use parking_lot::Mutex;
use tokio::{net::TcpListener, sync::Semaphore, time::timeout};

use self::core::{ConnectionEnd, GONE_MS_MAX};
use super::{
    peer_connections::{PeerConnections, Reach},
    poller::{channel::Channel, connection::PeerConnection, session::PeerSession, tcp::TcpChannel},
};

/// Time limit for the handshake of an inbound connection.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Time limit for an outbound connection attempt. If it passes, the nodes relay the messages.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Limit of inbound connections.
const CALLERS_MAX: usize = 4_096;
/// Pause after a failed `accept`.
const ACCEPT_AGAIN: Duration = Duration::from_millis(20);
/// Pause before the first attempt to connect a session again. It doubles after each failure.
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(50);
const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The sessions of this process. Connections and relayed segments find their session here by its id.
#[derive(Default)]
pub(super) struct PeerSessions {
    open: SortedMap<ProcessId, Vec<(ConnectionId, Weak<PeerConnection>)>>,
    /// The latest sessions that have ended. They must not open again: the other process would repeat messages that were handled.
    ended: Recent<ConnectionId, (), CALLERS_MAX>,
}

impl PeerSessions {
    pub(super) fn on_opened(&mut self, other: ProcessId, name: ConnectionId, peer: Weak<PeerConnection>) {
        self.open.entry(other).or_default().push((name, peer));
    }

    pub(super) fn on_ended(&mut self, other: ProcessId, peer: &Weak<PeerConnection>) {
        let Some(open) = self.open.get_mut(&other) else { return };
        for (name, _) in open.extract_if(.., |(_, connection)| connection.ptr_eq(peer)) {
            self.ended.insert(name, ());
        }
        if open.is_empty() {
            self.open.remove(&other);
        }
    }

    fn find(&self, other: ProcessId, name: ConnectionId) -> Option<Arc<PeerConnection>> {
        let sessions = self.open.get(&other)?;
        let (_, peer) = sessions.iter().find(|(id, _)| *id == name)?;
        peer.upgrade()
    }
}

/// An event about a remote process, queued until the connection attempt to it finishes.
pub(super) enum DeferredEvent {
    Granted { class: ClassId, lease: LeaseId, gpus: Vec<u32> },
    Recalled(LeaseId),
    Actor(ActorId, ActorStatus),
}

/// The TCP listener of this process for processes of other nodes.
#[derive(Default)]
pub(super) struct RemoteListener {
    address: Option<String>,
    /// The socket, until [`RemoteListener::take`] returns it.
    socket: Mutex<Option<BoundListener>>,
}

impl RemoteListener {
    /// Opens the listener. If that fails, other nodes' processes send through the nodes.
    pub(super) fn bind(host: &str) -> Self {
        Self::try_bind(host).unwrap_or_else(|error| {
            tracing::warn!(host, %error, "cannot listen for processes of other nodes");
            Self::default()
        })
    }

    fn try_bind(host: &str) -> io::Result<Self> {
        let mut addresses = (host, 0).to_socket_addrs()?;
        let address = addresses.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let listener = BoundListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?.to_string();
        Ok(Self { address: Some(address), socket: Mutex::new(Some(listener)) })
    }

    pub(super) fn address(&self) -> Option<String> {
        self.address.clone()
    }

    /// Takes the socket. `None` after the first call.
    pub(super) fn take(&self) -> Option<BoundListener> {
        self.socket.lock().take()
    }
}

impl PeerConnections {
    /// Accepts processes of other nodes, on the current arbiter.
    pub(super) fn open_listener(self: &Arc<Self>) {
        let Some(listener) = self.take_listener() else { return };
        let opened = TcpListener::from_std(listener).and_then(|listener| {
            let membership = self.link.hello.membership().map_err(io::Error::other)?;
            Ok((listener, Arc::new(membership)))
        });
        let (listener, membership) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                tracing::warn!(%error, "cannot listen for processes of other nodes");
                return;
            }
        };
        let peers = self.clone();
        spawn::local(async move {
            let mut pending_handshakes = PendingHandshakes::new();
            let places = Arc::new(Semaphore::new(CALLERS_MAX));
            let rejections = Arc::new(RejectionLog::default());
            loop {
                let Ok((socket, caller)) = listener.accept().await else {
                    tokio::time::sleep(ACCEPT_AGAIN).await;
                    continue;
                };
                let peers = peers.clone();
                let membership = membership.clone();
                let places = places.clone();
                let caller_rejections = rejections.clone();
                let displaced = pending_handshakes.admit(caller, async move {
                    let greeting = greet(peers, membership, places, socket);
                    let Ok(outcome) = timeout(HANDSHAKE_MAX, greeting).await else {
                        caller_rejections.note(caller, "the handshake took too long");
                        return;
                    };
                    match outcome {
                        Ok(None) => {}
                        Ok(Some(refusal)) => caller_rejections.note(caller, &refusal.to_string()),
                        Err(error) => {
                            tracing::debug!(%caller, %error, "connection closed during the handshake")
                        }
                    }
                });
                if let Some(oldest) = displaced {
                    rejections.note(oldest, "too many pending handshakes, and this one was the oldest");
                }
            }
        });
    }

    /// Returns true if there is a route to the process. Otherwise a connection attempt is in progress, and the event from `later` is
    /// queued until the attempt ends.
    pub(super) fn reach_or_connect(
        self: &Arc<Self>,
        to: ProcessId,
        endpoints: &Endpoints,
        later: impl FnOnce() -> DeferredEvent,
    ) -> bool {
        match self.reach(to, endpoints, later) {
            Reach::Ready => true,
            Reach::Queued => false,
            Reach::Connect(address) => {
                let peers = self.clone();
                self.spawn(async move { peers.connect_remote(to, &address).await });
                false
            }
        }
    }

    /// A connection has ended. Returns false if the connection did not go to another node, or if the process has ended. Otherwise
    /// nothing is sent to the process until its state, alive or ended, is known.
    pub(super) fn remote_connection_ended(
        self: &Arc<Self>,
        process: ProcessId,
        peer: &Weak<PeerConnection>,
        reason: &str,
    ) -> bool {
        let connections = match self.on_remote_closed(process, peer) {
            ConnectionEnd::NotOurs => return false,
            ConnectionEnd::Known => return true,
            ConnectionEnd::First(connections) => connections,
        };
        for peer in connections.iter().filter_map(Weak::upgrade) {
            peer.shut();
        }
        let peers = Arc::downgrade(self);
        let reason = reason.to_owned();
        self.spawn(async move {
            tokio::time::sleep(Duration::from_millis(GONE_MS_MAX)).await;
            let Some(peers) = peers.upgrade() else { return };
            for due_process in peers.due() {
                peers.report_loss(due_process, &reason);
            }
        });
        true
    }

    async fn connect_remote(self: Arc<Self>, to: ProcessId, address: &str) {
        let (number, closed_connections) = self.on_attempt(to);
        let name = ConnectionId { caller: self.link.me(), number };
        let attempt = async {
            let membership = self.link.hello.membership().map_err(|error| error.to_string())?;
            let called =
                handshake::call(address, &membership, purpose(to, name, &closed_connections), ANSWER_MAX).await;
            if matches!(called, Err(NetError::Silent { .. })) {
                self.on_unreachable(to.node);
            }
            let (stream, _) = called.map_err(|error| error.to_string())?;
            let peer = self.session_with(to, name, &[]).map_err(|error| error.to_string())?;
            use_socket(&peer, stream);
            spawn::local(reconnect(peer.clone(), address.to_owned(), membership, purpose(to, name, &[])));
            Ok::<_, String>(peer)
        };
        let peer = attempt.await.inspect_err(|error| {
            tracing::info!(%to, address, error, "cannot connect to a process of another node; the nodes relay the messages");
        });
        let Some(waiting) = self.on_attempt_ended(to, peer.ok()) else { return };
        if let Some(port) = self.port.upgrade() {
            for event in waiting {
                port.on_reached(to, event);
            }
        }
        self.poller().flush();
    }

    /// Finds a session, or opens it. Runs on the arbiter only, so no session opens twice.
    fn session_with(
        &self,
        other: ProcessId,
        name: ConnectionId,
        closed_connections: &[ConnectionId],
    ) -> io::Result<Arc<PeerConnection>> {
        let sessions = self.sessions.lock();
        if let Some(peer) = sessions.find(other, name) {
            return Ok(peer);
        }
        if sessions.ended.contains(&name) {
            return Err(io::Error::other("the session has ended"));
        }
        drop(sessions);
        let node = self.link.sender().clone();
        let relay = move |segment| {
            // The result is ignored: a segment always fits into a frame.
            let _ = node.send(&WorkerToNode::Segment { to: other, session: name, segment });
        };
        let channel = Channel::Session(Arc::new(PeerSession::new(relay)));
        let (peer, are_messages_lost) = self.add_remote(other, name, closed_connections, channel)?;
        if are_messages_lost {
            self.report_loss(other, "the other process has connected again");
        }
        Ok(peer)
    }

    /// The nodes have relayed a segment, a piece of a session's traffic. A segment can open the session here: if a network cut has
    /// interrupted the handshake, only the other process has the session so far.
    pub(super) fn on_segment(&self, from: ProcessId, session: ConnectionId, segment: &[u8]) {
        let peer = if is_opening(segment) {
            self.session_with(from, session, &[]).ok()
        } else {
            self.sessions.lock().find(from, session)
        };
        match peer {
            Some(peer) => peer.on_relayed(segment),
            None if segment == RESET => {}
            None => self.link.send(&WorkerToNode::Segment { to: from, session, segment: RESET.into() }),
        }
    }

    fn report_loss(&self, process: ProcessId, reason: &str) {
        if let Some(port) = self.port.upgrade() {
            port.on_connection_lost(process, reason);
        }
    }

    /// The other process has closed these connections.
    pub(super) fn on_connections_closed(&self, from: ProcessId, names: &[ConnectionId]) {
        if self.on_closed_by(from, names) {
            self.report_loss(from, "the other process has closed its connections");
        }
    }
}

fn purpose(to: ProcessId, name: ConnectionId, closed_connections: &[ConnectionId]) -> Purpose {
    let parts = |closed: &ConnectionId| (closed.caller.node, closed.caller.worker, closed.number);
    Purpose::Process {
        from: (name.caller.node, name.caller.worker),
        to: (to.node, to.worker),
        call: name.number,
        closed_connections: closed_connections.iter().map(parts).collect(),
    }
}

/// The reverse of [`purpose`], at the process `me`. Returns the name of the connection, and the connections that its caller has closed.
fn connections_in(purpose: Purpose, me: ProcessId) -> Result<(ConnectionId, Vec<ConnectionId>), Refusal> {
    let Purpose::Process { from: (node, worker), to, call, closed_connections } = purpose else {
        return Err(Refusal::OtherProcess);
    };
    if to != (me.node, me.worker) {
        return Err(Refusal::OtherProcess);
    }
    let name = ConnectionId { caller: ProcessId { node, worker }, number: call };
    let closed_connections = closed_connections
        .into_iter()
        .map(|(node, worker, number)| ConnectionId { caller: ProcessId { node, worker }, number })
        .collect();
    Ok((name, closed_connections))
}

fn use_socket(peer: &Arc<PeerConnection>, stream: Stream) {
    let channel = stream.into_parts().and_then(|(socket, tls, place)| TcpChannel::new(socket, tls, place));
    if let Err(error) = channel.and_then(|channel| peer.on_connected(channel)) {
        tracing::warn!(%error, "cannot poll a connection; the nodes relay its messages");
    }
}

/// Replaces each broken socket of a session, until the session ends.
async fn reconnect(peer: Arc<PeerConnection>, address: String, membership: Membership, purpose: Purpose) {
    let Some(session) = peer.session() else { return };
    let mut pause = RECONNECT_PAUSE_MIN;
    while session.needs_connection().await {
        // If the other process has ended, its node reports that during this pause.
        tokio::time::sleep(pause).await;
        if !session.needs_connection().await {
            return;
        }
        match handshake::call(&address, &membership, purpose.clone(), ANSWER_MAX).await {
            Ok((stream, _)) => {
                use_socket(&peer, stream);
                pause = RECONNECT_PAUSE_MIN;
            }
            Err(error) => {
                tracing::debug!(%error, "cannot connect to a process again; the nodes relay the messages");
                pause = (pause * 2).min(RECONNECT_PAUSE_MAX);
            }
        }
    }
}

/// The handshake of an inbound connection. Returns the refusal, if there is one.
async fn greet(
    peers: Arc<PeerConnections>,
    membership: Arc<Membership>,
    places: Arc<Semaphore>,
    socket: tokio::net::TcpStream,
) -> io::Result<Option<Refusal>> {
    let (mut caller, received) = handshake::receive(socket, &membership).await?;
    let me = peers.link.me();
    let judged = match received {
        FirstMessage::Foreign | FirstMessage::Encrypted => return Ok(None),
        FirstMessage::TlsFailed(error) => {
            caller.linger().await?;
            return Err(error);
        }
        FirstMessage::Refuse(refusal) => Err(refusal),
        FirstMessage::Hello(hello) => membership.admit(&hello).and_then(|()| connections_in(hello.purpose, me)),
    };
    let admitted = judged.and_then(|(name, closed_connections)| {
        let place = places.try_acquire_owned().map_err(|_| Refusal::Full { max: CALLERS_MAX })?;
        Ok((name, closed_connections, place))
    });
    let (name, closed_connections, place) = match admitted {
        Ok(admitted) => admitted,
        Err(refusal) => {
            let _ = caller.refuse(refusal.clone()).await;
            return Ok(Some(refusal));
        }
    };
    caller.stream.take_place(place);
    let stream = caller.accept(Vec::new()).await?;
    let peer = peers.session_with(name.caller, name, &closed_connections)?;
    use_socket(&peer, stream);
    Ok(None)
}
