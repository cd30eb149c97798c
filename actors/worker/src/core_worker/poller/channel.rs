//! The transport of a peer connection. No method blocks.

use std::{
    io::{self, Read, Write},
    net::Shutdown,
    os::{fd::AsRawFd, unix::net::UnixStream},
    sync::Arc,
};

use mio::{unix::SourceFd, Interest, Registry, Token};

use super::{ring_channel::RingChannel, session::PeerSession};

/// A transport that any thread can use.
pub enum Channel {
    /// Shared memory, to a process of the same machine.
    Ring(RingChannel),
    /// A socket to a process of the same machine, if the system provides no shared memory.
    Unix(UnixStream),
    /// A session with a process of another machine.
    Session(Arc<PeerSession>),
}

impl Channel {
    /// # Errors
    /// The system's error.
    pub fn unix(stream: UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self::Unix(stream))
    }

    /// Does nothing for a session, which registers each new socket itself.
    pub(super) fn register(&self, registry: &Registry, token: Token) -> io::Result<()> {
        let socket = match self {
            Self::Ring(ring) => &ring.socket,
            Self::Unix(socket) => socket,
            Self::Session(_) => return Ok(()),
        };
        registry.register(&mut SourceFd(&socket.as_raw_fd()), token, Interest::READABLE)
    }

    /// Sets whether the poll also reports that the socket is writable. It is off by default: a Unix socket reports this each time
    /// the other end has read something, and would wake the leader for nothing.
    pub(super) fn watch_room(&self, registry: &Registry, token: Token, watched: bool) -> io::Result<()> {
        let Self::Unix(socket) = self else { return Ok(()) };
        let interest = if watched { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
        registry.reregister(&mut SourceFd(&socket.as_raw_fd()), token, interest)
    }

    /// Whether a read that does not fill the buffer means that the channel is empty, as it does for a stream socket (epoll(7)).
    pub(super) fn is_drained_by_a_short_read(&self) -> bool {
        matches!(self, Self::Ring(_) | Self::Unix(_))
    }

    pub(super) fn read(&self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Ring(ring) => ring.read(bytes),
            Self::Unix(socket) => (&*socket).read(bytes),
            Self::Session(session) => session.read(bytes),
        }
    }

    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Ring(ring) => ring.write(bytes),
            Self::Unix(socket) => (&*socket).write(bytes),
            Self::Session(session) => session.write(bytes),
        }
    }

    /// Closes the channel. Data that has arrived can still be read.
    pub(super) fn shut(&self) {
        match self {
            // An error means that the socket is already closed.
            Self::Unix(socket) | Self::Ring(RingChannel { socket, .. }) => {
                let _ = socket.shutdown(Shutdown::Both);
            }
            Self::Session(session) => session.shut(),
        }
    }
}
