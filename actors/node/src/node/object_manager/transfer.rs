//! Transfers chunks of objects between nodes, over separate connections so that messages never wait behind large data.
//!
//! ```text
//! client ── object (node 16 bytes, serial 8), offset 8, length 8 ──►      all little-endian
//!        ◄── 0 and the bytes, or 1: not found, or 2: too long ── source
//! ```
//!
//! A node has [`STREAMS`] connections to each node from which it fetches objects.
//!
//! Invariants:
//! - Bytes go from shared memory to the socket and back to shared memory without a copy in between. Between machines, TLS ensures
//!   their integrity.
//! - A connection without progress for [`STALL`] is closed.
//! - Each request has one answer, of at most one chunk.
//! - When a source is lost, the requests to it fail at once.

use std::{
    io,
    ops::Range,
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc, OnceLock,
    },
    time::Duration,
};

use actinic_actors_base::{
    sorted::{Entry, SortedMap},
    spawn,
    store::{Part, SealedObject, SharedView},
};
use actinic_actors_wire::{
    net::{frame::Purpose, handshake, stream::Stream, Membership},
    protocol::StoredId,
};
use actinic_gcs::NodeId;
use actix::{Arbiter, ArbiterHandle};
use parking_lot::RwLock;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{mpsc, watch, Mutex},
    time::timeout,
};

use super::pull::core::{Chunk, CHUNK_BYTES};

/// Connections to one source.
pub const STREAMS: usize = 4;
/// A connection without progress is closed after this time.
pub const STALL: Duration = Duration::from_secs(10);
/// A connection without requests is closed after this time.
const IDLE: Duration = Duration::from_secs(60);
/// Timeout for connecting.
const CALL_MAX: Duration = Duration::from_secs(3);
/// Pause after a chunk that could not be fetched.
const PAUSE: Duration = Duration::from_millis(100);
/// The size of an encoded request.
pub const ASK_BYTES: usize = 40;
/// The first byte of an answer if the requested bytes follow.
const HERE: u8 = 0;
/// The answer if the object or the range does not exist here.
const NOT_HERE: u8 = 1;
/// The answer if the range is longer than a chunk.
const TOO_MUCH: u8 = 2;
/// Bytes that must be transferred within [`STALL`].
const STEP_BYTES: usize = 1 << 20;

/// The objects that this node can send, shared by all connections.
#[derive(Default)]
pub struct Served {
    /// Sealed objects.
    pub sealed: RwLock<SortedMap<StoredId, Arc<SealedObject>>>,
    pub sent_bytes: AtomicU64,
    pub fetched_bytes: AtomicU64,
    /// Called for a requested object with a missing or damaged file.
    pub on_file_lost: OnceLock<Box<dyn Fn(StoredId) + Send + Sync>>,
}

/// A request to fetch a chunk.
pub struct Job {
    pub chunk: Chunk,
    /// The destination of the bytes.
    pub part: Part,
    /// Called with whether the chunk has arrived.
    pub then: Box<dyn FnOnce(Chunk, bool) + Send>,
}

/// The number of threads that send and receive objects. One thread encrypts about 9 Gbit/s, so a link of 25 Gbit/s needs three.
fn stream_threads() -> usize {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    cpus.clamp(2, STREAMS)
}

/// The connections over which nodes transfer objects, and their threads.
#[derive(Default)]
pub struct TransferConnections {
    threads: Vec<Arbiter>,
    clients: SortedMap<NodeId, TransferClient>,
}

impl TransferConnections {
    /// Starts the threads.
    pub fn start(&mut self) {
        self.threads = (0..stream_threads()).map(|_| Arbiter::new()).collect();
    }

    pub fn stop(&self) {
        for thread in &self.threads {
            thread.stop();
        }
    }

    /// Sends objects over a connection that another node has opened.
    pub fn serve(&self, stream: Stream, served: &Arc<Served>) {
        let served = served.clone();
        // Each connection holds a clone of `served`, so the number of clones counts the connections.
        let turn = Arc::strong_count(&served) % self.threads.len().max(1);
        let Some(thread) = self.threads.get(turn) else { return };
        thread.spawn_fn(move || match stream.arrive() {
            Ok(stream) => {
                spawn::local(serve(stream, served));
            }
            Err(error) => tracing::error!(%error, "cannot move a connection to its thread"),
        });
    }

    /// The connections to a node. If there are none yet, `start` opens them on the transfer threads.
    pub fn client_of(
        &mut self,
        node: NodeId,
        start: impl FnOnce(&[ArbiterHandle]) -> Option<TransferClient>,
    ) -> Option<&TransferClient> {
        if let Entry::Vacant(vacant) = self.clients.entry(node) {
            let threads: Vec<ArbiterHandle> = self.threads.iter().map(Arbiter::handle).collect();
            let client = start(&threads)?;
            vacant.insert(client);
        }
        self.clients.get(&node)
    }

    pub fn on_node_died(&mut self, node: NodeId) {
        self.clients.remove(&node);
    }
}

/// The connections to one source. Dropping the client closes them.
pub struct TransferClient {
    jobs: mpsc::UnboundedSender<Job>,
    /// Dropping this sender closes the connections, even during a transfer.
    _open: watch::Sender<()>,
}

impl TransferClient {
    /// Starts the connections on these arbiters. Each connects at its first request.
    pub fn start(
        arbiters: &[actix::ArbiterHandle],
        me: NodeId,
        address: &str,
        membership: &Membership,
        served: &Arc<Served>,
    ) -> Self {
        // Bounded by the number of chunks that `PullCore` fetches at the same time.
        let (jobs, queue) = mpsc::unbounded_channel();
        let queue = Arc::new(Mutex::new(queue));
        let (open, is_open) = watch::channel(());
        for index in 0..STREAMS {
            let Some(arbiter) = arbiters.get(index % arbiters.len().max(1)) else { break };
            let stream = TransferStream { me, address: address.to_owned(), membership: membership.clone(), open: None };
            let queue = queue.clone();
            let served = served.clone();
            let is_open = is_open.clone();
            arbiter.spawn_fn(move || {
                spawn::local(stream.run(queue, served, is_open));
            });
        }
        Self { jobs, _open: open }
    }

    pub fn fetch(&self, job: Job) {
        if let Err(mpsc::error::SendError(job)) = self.jobs.send(job) {
            finish(job, false);
        }
    }
}

fn finish(job: Job, came: bool) {
    let Job { chunk, part, then } = job;
    // Drop the part first: the callback may seal the object at once.
    drop(part);
    then(chunk, came);
}

/// One connection to a source.
struct TransferStream {
    me: NodeId,
    address: String,
    membership: Membership,
    open: Option<actinic_actors_wire::net::stream::Stream>,
}

impl TransferStream {
    async fn run(
        mut self,
        queue: Arc<Mutex<mpsc::UnboundedReceiver<Job>>>,
        served: Arc<Served>,
        mut is_open: watch::Receiver<()>,
    ) {
        loop {
            let job = queue.lock().await.recv().await;
            let Some(mut job) = job else { return };
            let fetched = tokio::select! {
                biased;
                _ = is_open.changed() => Err(io::Error::new(io::ErrorKind::NotConnected, "the source was lost")),
                fetched = self.fetch(&mut job) => fetched,
            };
            match &fetched {
                Ok(()) => {
                    served.fetched_bytes.fetch_add(job.chunk.bytes, Ordering::Relaxed);
                }
                Err(error) => {
                    tracing::info!(source = self.address, %error, "cannot fetch a chunk of an object");
                    // Pause, because the source may be busy or may have ended, and the number of attempts is limited.
                    let is_still_open = is_open.has_changed().is_ok();
                    if is_still_open {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
            finish(job, fetched.is_ok());
        }
    }

    async fn fetch(&mut self, job: &mut Job) -> io::Result<()> {
        let reused = self.open.is_some();
        match self.fetch_once(job).await {
            // The source may have closed an idle connection.
            Err(_) if reused => self.fetch_once(job).await,
            result => result,
        }
    }

    async fn fetch_once(&mut self, job: &mut Job) -> io::Result<()> {
        let mut stream = match self.open.take() {
            Some(stream) => stream,
            None => {
                let purpose = Purpose::Objects(self.me);
                let called = handshake::call(&self.address, &self.membership, purpose, CALL_MAX).await;
                let (stream, _) = called.map_err(io::Error::other)?;
                stream
            }
        };
        fetch_by(&mut stream, &job.chunk, job.part.bytes_mut()).await?;
        self.open = Some(stream);
        Ok(())
    }
}

/// A request for a range of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkRequest {
    stored: StoredId,
    offset: u64,
    bytes: u64,
}

impl ChunkRequest {
    pub fn encoded(self) -> [u8; ASK_BYTES] {
        let mut ask = [0; ASK_BYTES];
        ask[..16].copy_from_slice(&self.stored.node.0.to_le_bytes());
        ask[16..24].copy_from_slice(&self.stored.serial.to_le_bytes());
        ask[24..32].copy_from_slice(&self.offset.to_le_bytes());
        ask[32..].copy_from_slice(&self.bytes.to_le_bytes());
        ask
    }

    pub fn decoded(ask: &[u8; ASK_BYTES]) -> Self {
        let u64_at = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&ask[at..at + 8]);
            u64::from_le_bytes(bytes)
        };
        let mut node = [0; 16];
        node.copy_from_slice(&ask[..16]);
        let stored = StoredId { node: NodeId(u128::from_le_bytes(node)), serial: u64_at(16) };
        Self { stored, offset: u64_at(24), bytes: u64_at(32) }
    }

    /// The range, unless it overflows.
    pub fn range(self) -> Option<Range<usize>> {
        let end = self.offset.checked_add(self.bytes)?;
        let start = usize::try_from(self.offset).ok()?;
        let end = usize::try_from(end).ok()?;
        Some(start..end)
    }
}

/// Fetches one chunk.
async fn fetch_by(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    chunk: &Chunk,
    into: &mut [u8],
) -> io::Result<()> {
    let ask = ChunkRequest { stored: chunk.stored, offset: chunk.offset, bytes: chunk.bytes };
    in_time(stream.write_all(&ask.encoded())).await?;
    in_time(stream.flush()).await?;
    let mut answer = [0];
    in_time(stream.read_exact(&mut answer)).await?;
    match answer[0] {
        HERE => {}
        TOO_MUCH => {
            let refused =
                format!("the source sends at most {CHUNK_BYTES} bytes at once, but {} were requested", ask.bytes);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, refused));
        }
        _ => return Err(io::Error::new(io::ErrorKind::NotFound, "the source no longer has the object")),
    }
    for step in into.chunks_mut(STEP_BYTES) {
        in_time(stream.read_exact(step)).await?;
    }
    Ok(())
}

/// Answers requests until the peer closes the connection or sends an invalid request.
pub async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, served: Arc<Served>) {
    loop {
        let mut ask = [0; ASK_BYTES];
        match timeout(IDLE, stream.read_exact(&mut ask)).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(_) => return,
        }
        if let Err(error) = answer(&mut stream, &ask, &served).await {
            tracing::debug!(%error, "a node that fetches objects closed its connection");
            return;
        }
    }
}

async fn answer(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ask: &[u8; ASK_BYTES],
    served: &Served,
) -> io::Result<()> {
    let ask = ChunkRequest::decoded(ask);
    if ask.bytes > CHUNK_BYTES {
        // The request is refused before the object is pinned.
        in_time(stream.write_all(&[TOO_MUCH])).await?;
        return in_time(stream.flush()).await;
    }
    let sealed = served.sealed.read().get(&ask.stored).cloned();
    let view = match sealed {
        Some(sealed) => view_of(sealed, ask, served).await,
        None => None,
    };
    let part = if let Some(view) = &view
        && let Some(range) = ask.range()
    {
        view.as_ref().get(range)
    } else {
        None
    };
    let Some(part) = part else {
        in_time(stream.write_all(&[NOT_HERE])).await?;
        return in_time(stream.flush()).await;
    };
    in_time(stream.write_all(&[HERE])).await?;
    for step in part.chunks(STEP_BYTES) {
        in_time(stream.write_all(step)).await?;
        served.sent_bytes.fetch_add(step.len() as u64, Ordering::Relaxed);
    }
    in_time(stream.flush()).await
}

/// Pins the object while a chunk is sent. A spilled object is sent from its file, since restoring it for each chunk would spill
/// other objects.
async fn view_of(sealed: Arc<SealedObject>, ask: ChunkRequest, served: &Served) -> Option<SharedView> {
    if let Some(view) = sealed.view_now() {
        return Some(view);
    }
    let range = ask.range();
    let loading = spawn::blocking(move || {
        let viewed = sealed.view_in_place();
        if let Ok(view) = &viewed
            && let Some(range) = range
        {
            view.load(range);
        }
        viewed
    });
    let viewed = loading.await.ok()?;
    match viewed {
        Ok(view) => Some(view),
        Err(error) => {
            if error.is_lost_file()
                && let Some(report) = served.on_file_lost.get()
            {
                report(ask.stored);
            }
            tracing::warn!(%error, "cannot read an object that another node requested");
            None
        }
    }
}

async fn in_time<T>(what: impl std::future::Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(STALL, what).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests;
