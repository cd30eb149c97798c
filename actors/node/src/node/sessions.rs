//! The [sessions](actinic_actors_wire::net::session) of this node with other nodes.
//!
//! If a connection breaks, its session is *suspended*: messages wait, and the node with the smaller id connects again. The other
//! components treat only the end of a session as the loss of the node. A session ends in these cases:
//!
//! - The control store has declared the other node dead.
//! - The other machine refuses connections to the node's port, so the process has ended.
//! - The other node sends a reset or invalid data.
//! - The session was suspended for [`SUSPENDED_MS_MAX`] (or for the lease, if that is longer) while this node reached the control store.
//!
//! Unless the [topology](super::topology) keeps two nodes connected, an idle session between them is *dormant*: it has no connection.
//! The node with the next message connects. If that fails, the hubs notify the other node, so that both suspend the session.
//!
//! Invariant: all received messages are handled before the end of their session.

mod core;

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::{
    sorted::{SortedMap, SortedSet},
    spawn,
};
use actinic_actors_wire::{
    net::{
        frame::{NodeSessionRequest, Purpose},
        handshake,
        session::{
            core::{PathHealth, SessionCore, PAYLOAD_BYTES_MAX, RESET},
            SUSPENDED_MS_MAX,
        },
        stream::{Stream, Writing},
        NetError,
    },
    protocol::{NodeToNode, NodeToWorker},
};
use actinic_gcs::{spec::NodeSpec, NodeId};
use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf},
    sync::mpsc,
    time::{interval, sleep, timeout, MissedTickBehavior},
};

use self::core::{ConnectionUse, NodeSessionsCore};
use super::{
    dispatch::{self, RemoteNodeHandler},
    fence, NodeShared,
};

/// Time limit for connecting to another node.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Pause after the first attempt to resume a session. It doubles after each further attempt.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);
const TICK: Duration = Duration::from_secs(1);
/// The number of the first session with a node.
const FIRST_SESSION: u64 = 0;
/// A node counts as reaching the control store if it has renewed its lease within this time.
const RENEWED_MS_MAX: u64 = 3_000;
/// Once a suspension has lasted this long, the node with the larger id also connects, if the other end may be dormant.
const BOTH_CONNECT_AFTER: Duration = Duration::from_secs(3);

/// What a session does next.
enum SessionStep {
    Use(Stream),
    /// The connection has broken, for this reason.
    Suspend(String),
    /// Wait for a message or a connection.
    Sleep,
    /// Connect, because a dormant session is needed.
    Wake,
    End(String),
}

struct OpenSession {
    steps: mpsc::UnboundedSender<SessionStep>,
    is_connected: bool,
    is_dormant: bool,
    end_reason: Option<String>,
    /// Whether the other node was stopped gracefully.
    has_left: bool,
}

#[derive(Default)]
struct SessionTable {
    core: NodeSessionsCore,
    open: SortedMap<NodeId, OpenSession>,
    /// Nodes to which the first connection of a session is being opened.
    connecting: SortedSet<NodeId>,
}

impl SessionTable {
    fn insert(&mut self, node: NodeId, is_connected: bool) -> mpsc::UnboundedReceiver<SessionStep> {
        let (steps, received) = mpsc::unbounded_channel();
        self.open.insert(
            node,
            OpenSession { steps, is_connected, is_dormant: !is_connected, end_reason: None, has_left: false },
        );
        received
    }

    fn send(&self, node: NodeId, step: SessionStep) {
        if let Some(session) = self.open.get(&node) {
            // Fails if the session is ending.
            let _ = session.steps.send(step);
        }
    }
}

#[derive(Default)]
pub(super) struct NodeSessions(Mutex<SessionTable>);

impl NodeSessions {
    /// The nodes with a session that is not suspended.
    pub(super) fn connected(&self) -> Vec<NodeId> {
        self.0.lock().open.iter().filter(|(_, session)| session.is_connected).map(|(node, _)| *node).collect()
    }

    /// Whether the last session with a node has ended, or the node is dead.
    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.0.lock().core.is_lost(node)
    }

    /// Connects the session with a node if it is dormant.
    pub(super) fn wake(&self, node: NodeId) {
        let mut table = self.0.lock();
        if let Some(session) = table.open.get_mut(&node)
            && session.is_dormant
        {
            session.is_dormant = false;
            table.send(node, SessionStep::Wake);
        }
    }

    pub(super) fn on_declared_dead(&self, nodes: &SortedSet<NodeId>) {
        let mut table = self.0.lock();
        for node in nodes {
            table.core.on_declared_dead(*node);
            table.send(*node, SessionStep::End("it was declared dead".to_owned()));
        }
    }

    /// A node has ended gracefully. [`NodeSessions::on_declared_dead`] follows.
    pub(super) fn on_left(&self, node: NodeId) {
        let mut table = self.0.lock();
        if let Some(session) = table.open.get_mut(&node) {
            session.has_left = true;
        }
        table.send(node, SessionStep::End("it has left the cluster".to_owned()));
    }

    pub(super) fn has_left(&self, node: NodeId) -> bool {
        self.0.lock().open.get(&node).is_some_and(|session| session.has_left)
    }

    /// Removes a session after all its messages were handled. Returns why the session has ended, unless a message was the cause.
    pub(super) fn on_ended(&self, node: NodeId) -> Option<String> {
        let mut table = self.0.lock();
        table.core.on_ended(node);
        let session = table.open.remove(&node)?;
        session.end_reason
    }
}

/// Opens a session with a node, unless an attempt is in progress.
pub(super) async fn open(shared: Arc<NodeShared>, other: NodeSpec) {
    let node = other.id;
    let table = &shared.sessions.0;
    if shared.router.has_node(node) {
        return;
    }
    let is_only_attempt = table.lock().connecting.insert(node);
    if !is_only_attempt {
        return;
    }
    let number = table.lock().core.number(node);
    match connect(&shared, &other, number).await {
        Ok(stream) => on_connection(&shared, other, number, stream),
        Err(error) => tracing::debug!(%error, "cannot connect to a node"),
    }
    table.lock().connecting.remove(&node);
}

/// Opens the first session with a node, without a connection. The session has no buffers until its first use.
pub(super) async fn open_dormant(shared: Arc<NodeShared>, other: NodeSpec) {
    let mut steps = {
        let mut table = shared.sessions.0.lock();
        let connection_use = table.core.on_connection(other.id, FIRST_SESSION);
        if connection_use != ConnectionUse::Open {
            return;
        }
        let is_connected = false;
        table.insert(other.id, is_connected)
    };
    let first_use = shared.router.mark_unused(other.id);
    let handler = dispatch::add_node(&shared, other.clone());
    let step = tokio::select! {
        _ = first_use => SessionStep::Wake,
        step = steps.recv() => step.unwrap_or_else(closed_here),
    };
    spawn::local(NodeSession::new(shared, other, FIRST_SESSION, steps, handler).run(step));
}

/// Another node has connected.
pub(super) fn accept(shared: &Arc<NodeShared>, request: NodeSessionRequest, stream: Stream) {
    if request.to == shared.spec.id && request.from.id != shared.spec.id {
        on_connection(shared, request.from, request.number, stream);
    } else {
        reset(stream);
    }
}

async fn connect(shared: &NodeShared, other: &NodeSpec, number: u64) -> Result<Stream, NetError> {
    let purpose = Purpose::Node(Box::new(NodeSessionRequest { from: shared.spec.clone(), to: other.id, number }));
    let (stream, _) = handshake::call(&other.address, &shared.membership, purpose, CONNECT_MAX).await?;
    Ok(stream)
}

fn on_connection(shared: &Arc<NodeShared>, other: NodeSpec, number: u64, stream: Stream) {
    let mut table = shared.sessions.0.lock();
    match table.core.on_connection(other.id, number) {
        ConnectionUse::Resume => table.send(other.id, SessionStep::Use(stream)),
        ConnectionUse::EndFormer => table.send(other.id, SessionStep::End("it has opened a new session".to_owned())),
        ConnectionUse::Reset => reset(stream),
        ConnectionUse::Open => {
            let is_connected = true;
            let steps = table.insert(other.id, is_connected);
            drop(table);
            let handler = dispatch::add_node(shared, other.clone());
            let session = NodeSession::new(shared.clone(), other, number, steps, handler);
            spawn::local(session.run(SessionStep::Use(stream)));
        }
    }
}

fn reset(mut stream: Stream) {
    let send_and_drain = async move {
        stream.write_all(RESET).await?;
        stream.flush().await?;
        // If the socket were closed with unread input, the system could discard the reset.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    spawn::local(timeout(CONNECT_MAX, send_and_drain));
}

/// Moves bytes between the [`Connection`](actinic_actors_wire::net::connection::Connection) actor of a session and its current socket.
struct NodeSession {
    shared: Arc<NodeShared>,
    other: NodeSpec,
    number: u64,
    core: SessionCore,
    steps: mpsc::UnboundedReceiver<SessionStep>,
    /// The bytes that the actor has written for the other node.
    written: ReadHalf<DuplexStream>,
    /// Passes the bytes from the other node to the actor.
    received: WriteHalf<DuplexStream>,
}

/// The step for a session whose actor has stopped, because a message was invalid or this node ends.
fn closed_here() -> SessionStep {
    SessionStep::End("this node has closed the session".to_owned())
}

impl NodeSession {
    fn new(
        shared: Arc<NodeShared>,
        other: NodeSpec,
        number: u64,
        steps: mpsc::UnboundedReceiver<SessionStep>,
        handler: RemoteNodeHandler,
    ) -> Self {
        let (own_end, handler_end) = tokio::io::duplex(PAYLOAD_BYTES_MAX);
        let (written, received) = tokio::io::split(own_end);
        let (reading, writing) = tokio::io::split(handler_end);
        handler.start((Box::new(reading), Box::new(writing)));
        Self { shared, other, number, core: SessionCore::default(), steps, written, received }
    }

    async fn run(mut self, mut step: SessionStep) {
        let reason = loop {
            self.update(|session| {
                session.is_connected = matches!(step, SessionStep::Use(_));
                session.is_dormant = matches!(step, SessionStep::Sleep);
            });
            step = match step {
                SessionStep::Use(stream) => {
                    self.exchange(stream).await.unwrap_or_else(|error| SessionStep::Suspend(error.to_string()))
                }
                SessionStep::Suspend(reason) => {
                    if self.core.is_nearly_idle() && may_sleep(&self.shared, &self.other) {
                        SessionStep::Sleep
                    } else {
                        self.suspend(&reason).await
                    }
                }
                SessionStep::Sleep => self.sleep().await,
                SessionStep::Wake => self.wake().await,
                SessionStep::End(reason) => break reason,
            };
            let passed = self.received.write_all(self.core.unread()).await;
            if passed.is_ok() {
                self.core.on_read(self.core.unread().len());
            }
        };
        self.update(|session| session.end_reason = Some(reason));
    }

    fn update(&self, change: impl FnOnce(&mut OpenSession)) {
        let mut table = self.shared.sessions.0.lock();
        let is_current = table.core.number(self.other.id) == self.number;
        if is_current && let Some(session) = table.open.get_mut(&self.other.id) {
            change(session);
        }
    }

    /// Sends and receives segments until the connection breaks or is replaced.
    async fn exchange(&mut self, stream: Stream) -> io::Result<SessionStep> {
        let Self { shared, other, core, steps, written, received, .. } = self;
        let (mut reading, mut writing) = stream.split();
        let mut incoming = BytesMut::new();
        let mut outgoing = BytesMut::new();
        let mut payload = vec![0; PAYLOAD_BYTES_MAX];
        let mut has_received = true;
        let mut is_sending = false;
        let mut can_send = true;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        core.on_new_path();
        loop {
            if !is_sending {
                is_sending = core.next_segment(&mut outgoing);
            }
            incoming.reserve(PAYLOAD_BYTES_MAX);
            let room = core.room_bytes().min(payload.len());
            tokio::select! {
                read = reading.read_buf(&mut incoming) => {
                    let count = read?;
                    if count == 0 {
                        return Err(io::Error::other("its connection was closed"));
                    }
                    has_received = true;
                    if let Err(error) = core.on_received(&mut incoming) {
                        return Ok(SessionStep::End(error.to_string()));
                    }
                }
                // A send error does not end the loop, so that the last messages of a node that has ended can still be read.
                sent = send(&mut writing, &mut outgoing), if is_sending && can_send => {
                    if sent.is_ok() {
                        is_sending = false;
                    } else {
                        can_send = false;
                    }
                }
                read = written.read(&mut payload[..room]), if room > 0 => match read {
                    Ok(count) if count > 0 => {
                        core.write(&payload[..count]);
                    }
                    _ => return Ok(closed_here()),
                },
                passed = received.write(core.unread()), if !core.unread().is_empty() => match passed {
                    Ok(count) => core.on_read(count),
                    Err(_) => return Ok(closed_here()),
                },
                _ = ticks.tick() => {
                    let health = core.on_tick(has_received);
                    has_received = false;
                    if health == PathHealth::Silent {
                        return Err(io::Error::other("its connection is silent"));
                    }
                    if core.is_idle() && may_sleep(shared, other) {
                        return Ok(SessionStep::Sleep);
                    }
                }
                step = steps.recv() => return Ok(step.unwrap_or_else(closed_here)),
            }
        }
    }

    async fn sleep(&mut self) -> SessionStep {
        if !self.core.is_acknowledged() {
            report_unreachable(&self.shared, &self.other);
            return SessionStep::Wake;
        }
        tokio::select! {
            first = self.written.read_u8() => match first {
                Ok(first) => {
                    self.core.write(&[first]);
                    SessionStep::Wake
                }
                Err(_) => closed_here(),
            },
            step = self.steps.recv() => step.unwrap_or_else(closed_here),
        }
    }

    /// Connects a dormant session. If both nodes connect at once, each may close the other's connection. Then the node with the smaller id
    /// retries first.
    async fn wake(&mut self) -> SessionStep {
        self.core.on_new_path();
        tokio::select! {
            stream = connect(&self.shared, &self.other, self.number) => match stream {
                Ok(stream) => SessionStep::Use(stream),
                Err(error) => SessionStep::Suspend(error.to_string()),
            },
            step = self.steps.recv() => step.unwrap_or_else(closed_here),
        }
    }

    /// Waits for the next connection.
    async fn suspend(&mut self, reason: &str) -> SessionStep {
        let Self { shared, other, number, steps, .. } = self;
        let attempts = async {
            let mut pause = PAUSE_MIN;
            let began = Instant::now();
            while !fence::has_ended(&other.address).await {
                // The pause precedes the attempt, because a node that is starting accepts connections and closes them.
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
                let has_smaller_id = shared.spec.id < other.id;
                let is_caller = has_smaller_id || (began.elapsed() > BOTH_CONNECT_AFTER && may_sleep(shared, other));
                if is_caller {
                    match connect(shared, other, *number).await {
                        Ok(stream) => return SessionStep::Use(stream),
                        Err(error) => tracing::debug!(%error, "cannot resume the session with a node"),
                    }
                }
            }
            SessionStep::End("its process has ended".to_owned())
        };
        let limit = Duration::from_millis(SUSPENDED_MS_MAX).max(shared.lifecycle.options.lease + 2 * TICK);
        let expiry = async {
            // Wait before the suspension is reported. If the other process has ended, `attempts` finds that first, and no report is sent.
            sleep(PAUSE_MAX).await;
            shared.router.to_all_processes(&NodeToWorker::SessionSuspended);
            report_unreachable(shared, other);
            let mut left = limit;
            while !left.is_zero() {
                sleep(TICK).await;
                // Time without the control store does not count: the whole node waits then, and the fence limits that wait.
                if shared.now().since(shared.lifecycle.renewed()) < RENEWED_MS_MAX {
                    left = left.saturating_sub(TICK);
                } else {
                    shared.router.to_all_processes(&NodeToWorker::SessionSuspended);
                }
            }
        };
        let step = tokio::select! {
            step = attempts => step,
            step = steps.recv() => step.unwrap_or_else(closed_here),
            () = expiry => SessionStep::End(format!("it was unreachable for {limit:?}: {reason}")),
        };
        if matches!(step, SessionStep::Use(_)) {
            tracing::info!(node = %other.id, reason, "resumed the session with a node");
        }
        step
    }
}

fn may_sleep(shared: &NodeShared, other: &NodeSpec) -> bool {
    !shared.cluster_view().topology.keeps_connected(shared.spec.id, other.id)
}

/// Tells the other node, through the hubs, that this node cannot reach it. If the session is dormant there, the other node would otherwise
/// notice neither delayed messages nor the end of the session.
fn report_unreachable(shared: &NodeShared, other: &NodeSpec) {
    let from = shared.spec.id;
    let to = other.id;
    for hub in shared.cluster_view().topology.hubs_between(from, to) {
        shared.router.to_node(*hub, &NodeToNode::Unreachable { from, to });
    }
}

/// Cancelling this future loses no bytes.
async fn send(socket: &mut Writing, outgoing: &mut BytesMut) -> io::Result<()> {
    socket.write_all_buf(outgoing).await?;
    socket.flush().await
}
