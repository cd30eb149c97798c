//! Byte streams between the neighbours in a ring of processes, for collective operations.
//!
//! The thread of a rank reads and writes the sockets itself. Only the handshakes and long waits run on the arbiter.
//!
//! The receiver of a stream connects to the sender, and reports how many bytes it has received. It resumes a broken stream in the
//! same way. The sender keeps its latest bytes. The sender's arbiter resends the missing ones, since the rank may be computing by then.
//!
//! Invariants:
//! - A stream is accepted only with the cluster's token. If the cluster uses encryption, the stream must be encrypted.
//! - A stream ends only when its sender no longer listens. Until then, each byte arrives once and in order.

use std::{
    collections::VecDeque,
    future::{pending, Future},
    io::{self, ErrorKind},
    net::{TcpListener as BoundListener, TcpStream as Socket},
    sync::{Arc, Weak},
    time::Duration,
};

use actinic_actors_wire::net::{
    frame::Purpose,
    handshake::{self, FirstMessage},
    stream::Stream,
    Membership, NetError, NetLimits,
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::{TcpListener, TcpStream},
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{
    node_link::NodeLink, peer_connections::PeerConnections, poller::tcp::TcpChannel, remote_connections::RemoteListener,
};

/// Limit of the sent bytes that are kept to resume a stream. The limit exceeds what the buffers of two sockets hold.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// The pause between two attempts to resume a stream.
const RESUME_PAUSE: Duration = Duration::from_millis(100);
/// The interval of keepalive probes. A receiver never writes, so only the probes show that a firewall has dropped its connection.
const PROBE_EVERY: Duration = Duration::from_secs(2);

/// The port to which the next process of a ring connects.
pub struct RingListener {
    pub address: String,
    socket: BoundListener,
    peers: Arc<PeerConnections>,
}

impl RingListener {
    /// `None` if this process accepts no connections from other nodes.
    #[must_use]
    pub fn bind(link: &NodeLink, peers: &Arc<PeerConnections>) -> Option<Self> {
        if link.is_driver {
            return None;
        }
        let host = link.hello.host.as_deref()?;
        let listener = RemoteListener::bind(host);
        let address = listener.address()?;
        let socket = listener.take()?;
        Some(Self { address, socket, peers: peers.clone() })
    }

    /// Connects to the `previous` process and accepts the next one, within the time limit of a handshake. This process never sends
    /// more than `ahead_bytes_max` beyond what the next process has received.
    pub fn connect(
        self,
        previous: String,
        ahead_bytes_max: usize,
        then: Box<dyn FnOnce(io::Result<Neighbours>) + Send>,
    ) {
        let Self { address, socket, peers } = self;
        let spawner = peers.clone();
        let connected = async move {
            let membership = peers.link.hello.membership().map_err(io::Error::other)?;
            let source = Source { address: previous, membership: membership.clone() };
            let listener = TcpListener::from_std(socket)?;
            let acceptor = Acceptor { listener, membership, purpose: Purpose::Ring(address) };
            let accepted = async { timeout(NetLimits::default().handshake_max, acceptor.accept()).await? };
            let (incoming, (channel, _)) = tokio::try_join!(source.connect(0), accepted)?;
            let kept_bytes_max = ahead_bytes_max.min(KEPT_BYTES_MAX);
            let streams = Arc::new(Streams {
                incoming: Mutex::new(Ok(Some(incoming))),
                outgoing: Mutex::new(Outgoing { channel: Some(channel), kept_bytes_max, ..Outgoing::default() }),
                resumed: watch::Sender::new(()),
            });
            peers.spawn(until_dropped(&streams, acceptor.serve(Arc::downgrade(&streams))));
            Ok(Neighbours { streams, source, received: 0, peers })
        };
        spawner.spawn(async move { then(connected.await) });
    }
}

fn into_channel(stream: Stream) -> io::Result<TcpChannel> {
    let (socket, tls, place) = stream.into_parts()?;
    TcpChannel::new(socket, tls, place)
}

/// The listener of the previous process.
#[derive(Clone)]
struct Source {
    address: String,
    membership: Membership,
}

impl Source {
    /// Connects to the sender, and reports the number of bytes that this process has `received` so far.
    async fn connect(&self, received: u64) -> io::Result<TcpChannel> {
        let purpose = Purpose::Ring(self.address.clone());
        let limit = NetLimits::default().handshake_max;
        let greeted = handshake::call(&self.address, &self.membership, purpose, limit).await;
        let (mut stream, _) = greeted.map_err(|error| match error {
            NetError::Io { source, .. } => source,
            error => io::Error::other(error),
        })?;
        stream.write_u64(received).await?;
        stream.flush().await?;
        let channel = into_channel(stream)?;
        let socket = channel.duplicate()?;
        rustix::net::sockopt::set_socket_keepalive(&socket, true)?;
        rustix::net::sockopt::set_tcp_keepidle(&socket, PROBE_EVERY)?;
        rustix::net::sockopt::set_tcp_keepintvl(&socket, PROBE_EVERY)?;
        Ok(channel)
    }

    async fn resume(self, received: u64, streams: Weak<Streams>) {
        let outcome = loop {
            match self.connect(received).await {
                Ok(channel) => break Ok(Some(channel)),
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => break Err(ErrorKind::UnexpectedEof),
                Err(_) => sleep(RESUME_PAUSE).await,
            }
        };
        if let Some(streams) = streams.upgrade() {
            *streams.incoming.lock() = outcome;
            streams.resumed.send_replace(());
        }
    }
}

/// The listener of this process.
struct Acceptor {
    listener: TcpListener,
    membership: Membership,
    purpose: Purpose,
}

impl Acceptor {
    /// Accepts the next connection of the receiver. Returns it with the number of bytes that the receiver already has.
    async fn accept(&self) -> io::Result<(TcpChannel, u64)> {
        loop {
            let (socket, _) = self.listener.accept().await?;
            if let Ok(Ok(accepted)) = timeout(NetLimits::default().handshake_max, self.admit(socket)).await {
                return Ok(accepted);
            }
        }
    }

    async fn admit(&self, socket: TcpStream) -> io::Result<(TcpChannel, u64)> {
        match handshake::receive(socket, &self.membership).await? {
            (caller, FirstMessage::Hello(hello))
                if hello.purpose == self.purpose && self.membership.admit(&hello).is_ok() =>
            {
                let mut stream = caller.accept(Vec::new()).await?;
                let received = stream.read_u64().await?;
                let channel = into_channel(stream)?;
                Ok((channel, received))
            }
            _ => Err(ErrorKind::PermissionDenied.into()),
        }
    }

    /// Resumes the outgoing stream for each new connection. Stops listening if the missing bytes are no longer kept.
    async fn serve(self, streams: Weak<Streams>) {
        let mut accepted = self.accept().await;
        while let Ok((channel, received)) = accepted {
            let Ok(socket) = channel.duplicate() else { return };
            let Some(shared) = streams.upgrade() else { return };
            let is_resumed = shared.outgoing.lock().resume(channel, received);
            if !is_resumed {
                return;
            }
            shared.resumed.send_replace(());
            drop(shared);
            let resend = async {
                let _ = send_missing(socket, &streams).await;
                pending().await
            };
            accepted = tokio::select! {
                accepted = self.accept() => accepted,
                never = resend => never,
            };
        }
    }
}

/// Sends what the receiver lacks, until the connection has all bytes or is broken.
async fn send_missing(socket: Socket, streams: &Weak<Streams>) -> io::Result<()> {
    let socket = TcpStream::from_std(socket)?;
    let flush = || {
        let Some(streams) = streams.upgrade() else { return Ok(()) };
        let mut outgoing = streams.outgoing.lock();
        let is_flushed = outgoing.flush();
        if is_flushed || outgoing.channel.is_none() {
            Ok(())
        } else {
            Err(ErrorKind::WouldBlock.into())
        }
    };
    socket.async_io(Interest::WRITABLE, flush).await
}

/// Runs `work` as long as the streams exist.
fn until_dropped<F: Future<Output = ()>>(streams: &Streams, work: F) -> impl Future<Output = ()> + use<F> {
    let mut resumed = streams.resumed.subscribe();
    // `changed` fails once the sender is dropped with the streams.
    let streams_dropped = async move { while resumed.changed().await.is_ok() {} };
    async move {
        tokio::select! {
            () = work => {}
            () = streams_dropped => {}
        }
    }
}

/// The sending end of a stream.
#[derive(Default)]
struct Outgoing {
    /// `None` while the stream is broken.
    channel: Option<TcpChannel>,
    sent: u64,
    /// The latest bytes of the stream.
    kept: VecDeque<u8>,
    /// How many bytes at the end of `kept` the channel has not taken.
    missing: usize,
    kept_bytes_max: usize,
}

fn is_blocked(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Writes the last `missing` of the `kept` bytes, and counts down what the channel takes.
fn write_missing(channel: &mut TcpChannel, kept: &VecDeque<u8>, missing: &mut usize) -> io::Result<()> {
    while *missing > 0 {
        let (front, back) = kept.as_slices();
        let start = kept.len() - *missing;
        let rest = if start < front.len() { &front[start..] } else { &back[start - front.len()..] };
        let written = channel.write(rest)?;
        *missing -= written;
    }
    channel.flush()
}

impl Outgoing {
    /// Continues on another channel. Returns false if that is not possible.
    fn resume(&mut self, channel: TcpChannel, received: u64) -> bool {
        if let Some(missing) = self.sent.checked_sub(received)
            && missing <= self.kept.len() as u64
        {
            self.missing = missing as usize;
            self.channel = Some(channel);
            true
        } else {
            self.missing = 0;
            self.channel = None;
            false
        }
    }

    /// Returns whether all bytes have left this process.
    fn flush(&mut self) -> bool {
        let Self { channel: Some(channel), kept, missing, .. } = self else { return false };
        let flushed = write_missing(channel, kept, missing);
        if let Err(error) = &flushed
            && !is_blocked(error)
        {
            self.channel = None;
        }
        flushed.is_ok()
    }

    fn send(&mut self, bytes: &[u8]) -> usize {
        if self.missing > 0 {
            let has_caught_up = self.flush();
            if !has_caught_up {
                return 0;
            }
        }
        let Some(channel) = &mut self.channel else { return 0 };
        let outcome = channel.write(bytes);
        if let Err(error) = &outcome
            && !is_blocked(error)
        {
            self.channel = None;
        }
        let written = outcome.unwrap_or(0);
        let excess = (self.kept.len() + written).saturating_sub(self.kept_bytes_max);
        self.kept.drain(..excess.min(self.kept.len()));
        self.kept.extend(&bytes[..written]);
        self.sent += written as u64;
        written
    }
}

/// The state that the thread of a rank shares with the arbiter.
struct Streams {
    /// `Ok(None)` while the stream is being resumed, and an error once it has ended.
    incoming: Mutex<Result<Option<TcpChannel>, ErrorKind>>,
    outgoing: Mutex<Outgoing>,
    /// Notified whenever the incoming or the outgoing stream is resumed.
    resumed: watch::Sender<()>,
}

/// The stream from the previous process of a ring, and the stream to the next process. No method blocks.
pub struct Neighbours {
    streams: Arc<Streams>,
    source: Source,
    received: u64,
    peers: Arc<PeerConnections>,
}

impl Neighbours {
    /// Reads what has arrived, which may be nothing.
    ///
    /// # Errors
    /// The stream has ended.
    pub fn receive(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if into.is_empty() {
            return Ok(0);
        }
        let mut incoming = self.streams.incoming.lock();
        let channel = match &mut *incoming {
            Ok(Some(channel)) => channel,
            Ok(None) => return Ok(0),
            Err(kind) => return Err(io::Error::from(*kind)),
        };
        match channel.read(into) {
            Ok(read @ 1..) => {
                self.received += read as u64;
                return Ok(read);
            }
            Err(error) if is_blocked(&error) => {}
            Ok(0) | Err(_) => {
                *incoming = Ok(None);
                let resumption = self.source.clone().resume(self.received, Arc::downgrade(&self.streams));
                self.peers.spawn(until_dropped(&self.streams, resumption));
            }
        }
        Ok(0)
    }

    /// Writes what fits, which may be nothing.
    pub fn send(&mut self, bytes: &[u8]) -> usize {
        if bytes.is_empty() {
            return 0;
        }
        self.streams.outgoing.lock().send(bytes)
    }

    /// Returns whether all written bytes have left this process, or will when the receiver resumes the stream.
    pub fn flush(&mut self) -> bool {
        let mut outgoing = self.streams.outgoing.lock();
        let is_flushed = outgoing.flush();
        is_flushed || outgoing.channel.is_none()
    }

    /// Drops `signal` once one of the chosen directions can continue, or once the returned receiver is dropped.
    ///
    /// # Errors
    /// The process has too many open files.
    pub fn watch(&self, receives: bool, sends: bool, signal: Box<dyn Send>) -> io::Result<oneshot::Receiver<()>> {
        let mut resumed = self.streams.resumed.subscribe();
        let (mut watcher, watch) = oneshot::channel();
        let previous = match &*self.streams.incoming.lock() {
            Ok(Some(channel)) if receives => Some(channel.duplicate()?),
            // A read of an ended stream fails at once. Returning drops `signal`.
            Err(_) if receives => return Ok(watch),
            _ => None,
        };
        let next = match &self.streams.outgoing.lock().channel {
            Some(channel) if sends => Some(channel.duplicate()?),
            _ => None,
        };
        self.peers.spawn(async move {
            let _signal = signal;
            tokio::select! {
                _ = ready(previous, Interest::READABLE) => {}
                _ = ready(next, Interest::WRITABLE) => {}
                _ = resumed.changed() => {}
                () = watcher.closed() => {}
            }
        });
        Ok(watch)
    }
}

/// Waits until the socket is ready. Never completes if `socket` is `None`.
async fn ready(socket: Option<Socket>, interest: Interest) -> io::Result<()> {
    let Some(socket) = socket else { return pending().await };
    let socket = TcpStream::from_std(socket)?;
    socket.ready(interest).await?;
    Ok(())
}
