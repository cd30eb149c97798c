//! The connection of this process to its node.

use std::{
    future::Future,
    io,
    os::unix::net::UnixStream as BlockingStream,
    path::PathBuf,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, OnceLock, Weak,
    },
    time::Duration,
};

use actinic_actors_engine::runtime::engine::Engine;
use actinic_actors_wire::{
    net::{
        connection::{unix_halves, Connection, FrameHandler, FrameSender, SendError},
        frame::FRAME_BYTES_MAX,
        session::DELAY_MS_MAX,
    },
    protocol::{
        relay_bytes_max, ActorRequest, Caller, ClusterStatus, ExecutableHash, HelloReply, ProcessId, WorkerToNode,
        WorkerToWorker,
    },
    state::Want,
};
use actinic_gcs::{ActorId, JobId, NodeId};
use parking_lot::Mutex;
use tokio::{
    net::UnixStream,
    time::{sleep, sleep_until, Instant},
};

use super::{
    connect::{self, ConnectError},
    log_output::LogOutput,
};

/// Within this time, a message arrives from any process, or the node reports a suspended session.
const DELIVERY_MAX: Duration = Duration::from_secs(5);

const FLUSH_WAIT_MAX: Duration = Duration::from_millis(500);

/// Sends to the node, and remembers whether the node has ended.
pub struct NodeLink {
    /// The node's reply to the handshake: the id of this process, and its settings.
    pub hello: HelloReply,
    pub(super) is_driver: bool,
    pub(super) engine: OnceLock<Weak<Engine>>,
    pub(super) log_output: LogOutput,

    /// The path of the node's socket.
    pub(super) socket: PathBuf,
    sender: FrameSender,
    /// The accepted connection, until [`NodeLink::open`] takes it.
    stream: Mutex<Option<BlockingStream>>,
    /// The node that manages new detached actors.
    head: Mutex<NodeId>,
    is_gone: AtomicBool,
    /// Why the node has ended, if it did so before this process left it.
    pub(super) loss: tokio::sync::watch::Sender<Option<String>>,
    /// When the node has last reported a suspended session.
    suspended_at: Arc<Mutex<Option<Instant>>>,
}

impl NodeLink {
    pub(super) fn new(stream: BlockingStream, socket: PathBuf, hello: HelloReply, is_driver: bool) -> Self {
        let stream = Mutex::new(Some(stream));
        Self {
            socket,
            sender: FrameSender::new(),
            stream,
            head: Mutex::new(hello.head),
            hello,
            is_driver,
            engine: OnceLock::new(),
            log_output: LogOutput::default(),
            is_gone: AtomicBool::new(false),
            loss: tokio::sync::watch::Sender::new(None),
            suspended_at: Arc::default(),
        }
    }

    /// The sending side, for the object store's client.
    pub(super) fn sender(&self) -> &FrameSender {
        &self.sender
    }

    /// Starts to send, and to receive on the current arbiter. Returns false if it was called before.
    ///
    /// # Errors
    /// The connection cannot be registered with the arbiter.
    pub(super) fn open(&self, handler: impl FrameHandler) -> io::Result<bool> {
        let Some(stream) = self.stream.lock().take() else { return Ok(false) };
        if let Ok(duplicate) = stream.try_clone() {
            self.sender.write_to(duplicate);
        }
        let stream = UnixStream::from_std(stream)?;
        Connection::start_on(unix_halves(stream), self.sender.clone(), handler);
        Ok(true)
    }

    pub(super) fn send(&self, frame: &WorkerToNode) {
        if let Err(error) = self.sender.send_now(frame) {
            tracing::warn!(%error, "cannot send to the node");
        }
    }

    /// Sends to another process through the nodes. A node without room returns the message.
    pub(super) fn relay(&self, to: ProcessId, frame: &WorkerToWorker) -> Result<(), SendError> {
        let body = actinic_gcs::msgpack::to_vec(frame).map_err(|_| SendError::Unencodable)?;
        if body.len() > FRAME_BYTES_MAX {
            return Err(SendError::TooLong { bytes: body.len() });
        }
        let is_refusable = frame.is_refusable();
        let relay = WorkerToNode::Relay { to, body: body.into(), is_refusable };
        self.sender.send_within(relay_bytes_max(is_refusable), &relay)
    }

    pub(super) fn on_session_suspended(&self) {
        *self.suspended_at.lock() = Some(Instant::now());
    }

    /// Waits until the messages that other processes send now have arrived, or never will.
    pub(super) fn delivery(&self) -> impl Future<Output = ()> + use<> {
        let suspended_at = self.suspended_at.clone();
        async move {
            sleep(DELIVERY_MAX).await;
            let Some(suspended_at) = *suspended_at.lock() else { return };
            sleep_until(suspended_at + Duration::from_millis(DELAY_MS_MAX)).await;
        }
    }

    /// Whether the node has ended.
    pub fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Acquire)
    }

    /// Marks the node as ended. Returns false if it was marked before.
    pub(super) fn on_gone(&self) -> bool {
        !self.is_gone.swap(true, Ordering::AcqRel)
    }

    /// The node that manages new detached actors.
    pub(super) fn head(&self) -> NodeId {
        *self.head.lock()
    }

    /// Handles the end of another node. If that node was the head, `own_node` takes its place.
    pub(super) fn on_node_died(&self, node: NodeId, own_node: NodeId) {
        let mut head = self.head.lock();
        if *head == node {
            *head = own_node;
        }
    }

    /// Waits until all processes of the job have sent their task events, for at most `FLUSH_WAIT_MAX`.
    pub(super) fn flush_history(&self, job: JobId) {
        if !self.is_gone() {
            let request = Caller::State(Want::Flush(job).encode());
            let _ = connect::exchange(&self.socket, request, FLUSH_WAIT_MAX);
        }
    }

    /// The state of the cluster, as the node sees it.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub fn status(&self) -> Result<ClusterStatus, ConnectError> {
        connect::ask_at(&self.socket, Caller::Status)
    }

    /// Completes when the node of this driver ends, and returns the reason. A shutdown of the runtime does not complete it.
    pub async fn node_lost(&self) -> String {
        let mut loss = self.loss.subscribe();
        // Neither empty text is ever returned: `self` keeps the sender alive, and the wait ends only at a `Some`.
        let Ok(reason) = loss.wait_for(Option::is_some).await else { return String::new() };
        reason.clone().unwrap_or_default()
    }

    #[must_use]
    pub fn me(&self) -> ProcessId {
        self.hello.process
    }

    /// The hash of the executable of this process's job.
    #[must_use]
    pub fn executable(&self) -> ExecutableHash {
        self.hello.code.exe
    }

    #[must_use]
    pub fn is_driver(&self) -> bool {
        self.is_driver
    }

    /// Sets whether this driver prints the output of its workers. The default is true.
    pub fn log_to_driver(&self, prints: bool) {
        self.log_output.turn(prints);
    }

    pub(crate) fn engine(&self) -> Option<Arc<Engine>> {
        self.engine.get().and_then(Weak::upgrade)
    }

    pub(crate) fn to_actor_manager(&self, managing_node: NodeId, request: ActorRequest) {
        self.send(&WorkerToNode::Actor { managing_node, request });
    }

    /// Sends a request of a caller to the node that manages the actor now.
    pub fn to_manager_of(&self, actor: ActorId, owner: ProcessId, request: ActorRequest) {
        if owner.is_manager() {
            self.send(&WorkerToNode::DetachedActor { actor, managing_node: owner.node, request });
        } else {
            self.to_actor_manager(owner.node, request);
        }
    }

    /// The owner of an actor that this process creates.
    #[must_use]
    pub fn owner_of_new(&self, detached: bool) -> ProcessId {
        if detached {
            ProcessId::manager(self.head())
        } else {
            self.me()
        }
    }
}
