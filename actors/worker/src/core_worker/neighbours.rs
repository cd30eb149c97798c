//! Byte streams between the neighbours in a ring of processes, for collective operations.
//!
//! The thread of a rank reads and writes the sockets itself. Only the handshakes and long waits run on the arbiter.
//!
//! Invariant: a stream is accepted only with the cluster's token, and only encrypted if the cluster uses encryption.

use std::{
    future::poll_fn,
    io::{self, ErrorKind},
    net::TcpListener as BoundListener,
    sync::Arc,
    task::Poll,
};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::oneshot,
    time::timeout,
};

use super::{
    node_link::NodeLink, peer_connections::PeerConnections, poller::tcp::TcpChannel, remote_connections::RemoteListener,
};
use crate::net::{
    frame::Purpose,
    handshake::{self, FirstMessage},
    stream::Stream,
    Membership, NetLimits,
};

/// The port to which the previous process of a ring connects.
pub struct RingListener {
    pub address: String,
    socket: BoundListener,
    peers: Arc<PeerConnections>,
}

impl RingListener {
    /// `None` if this process accepts no connections from other nodes.
    #[must_use]
    pub fn bind(link: &NodeLink, peers: &Arc<PeerConnections>) -> Option<Self> {
        let listener = RemoteListener::bind(link.hello.host.as_deref().filter(|_| !link.is_driver)?);
        Some(Self { address: listener.address()?, socket: listener.take()?, peers: peers.clone() })
    }

    /// Connects to the `next` process and accepts the previous one, within the time limit of a handshake.
    pub fn connect(self, next: String, then: Box<dyn FnOnce(io::Result<Neighbours>) + Send>) {
        let Self { address, socket, peers } = self;
        let limit = NetLimits::default().handshake_max;
        let arbiter = peers.clone();
        let connected = async move {
            let membership = peers.link.hello.membership().map_err(io::Error::other)?;
            let call = async {
                let called = handshake::call(&next, &membership, Purpose::Ring(next.clone()), limit).await;
                channel(called.map_err(io::Error::other)?.0)
            };
            let accepted = async { timeout(limit, accept(socket, &membership, Purpose::Ring(address))).await? };
            let (next, previous) = tokio::try_join!(call, accepted)?;
            Ok(Neighbours { previous, next, peers })
        };
        arbiter.spawn(async move { then(connected.await) });
    }
}

fn channel(stream: Stream) -> io::Result<TcpChannel> {
    let (socket, tls, place) = stream.into_parts()?;
    TcpChannel::new(socket, tls, place)
}

async fn accept(socket: BoundListener, membership: &Membership, purpose: Purpose) -> io::Result<TcpChannel> {
    let listener = TcpListener::from_std(socket)?;
    loop {
        if let Ok((caller, FirstMessage::Hello(hello))) =
            handshake::receive(listener.accept().await?.0, membership).await
        {
            if hello.purpose == purpose && membership.admit(&hello).is_ok() {
                return channel(caller.accept(Vec::new()).await?);
            }
        }
    }
}

/// The stream from the previous process of a ring, and that to the next one. No method blocks.
pub struct Neighbours {
    previous: TcpChannel,
    next: TcpChannel,
    peers: Arc<PeerConnections>,
}

fn unless_blocked<T: Default>(outcome: io::Result<T>) -> io::Result<T> {
    match outcome {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(T::default()),
        outcome => outcome,
    }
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
        match self.previous.read(into) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            read => unless_blocked(read),
        }
    }

    /// Writes what fits, which may be nothing.
    ///
    /// # Errors
    /// The stream has ended.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        unless_blocked(self.next.write(bytes))
    }

    /// Returns whether all written bytes have left this process.
    ///
    /// # Errors
    /// The stream has ended.
    pub fn flush(&mut self) -> io::Result<bool> {
        unless_blocked(self.next.flush().map(|()| true))
    }

    /// Drops `signal` once one of the chosen directions can continue, or once the result is dropped.
    ///
    /// # Errors
    /// The process has too many open files.
    pub fn watch(&self, receives: bool, sends: bool, signal: Box<dyn Send>) -> io::Result<oneshot::Receiver<()>> {
        let previous = self.previous.duplicate()?;
        let next = self.next.duplicate()?;
        let (mut watcher, watch) = oneshot::channel();
        self.peers.spawn(async move {
            let _signal = signal;
            let Ok(previous) = TcpStream::from_std(previous) else { return };
            let Ok(next) = TcpStream::from_std(next) else { return };
            let is_due = poll_fn(|cx| {
                match (receives && previous.poll_read_ready(cx).is_ready())
                    || (sends && next.poll_write_ready(cx).is_ready())
                {
                    true => Poll::Ready(()),
                    false => watcher.poll_closed(cx),
                }
            });
            is_due.await;
        });
        Ok(watch)
    }
}
