//! A TCP connection, encrypted or not, that can move between threads.
//!
//! Between [`Stream::leave`] and [`Stream::arrive`] nothing can be read or written. The permit of the connection is released with
//! its reading half.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
};
use tokio_rustls::TlsStream;

use super::{proof::Side, tls::plainly};

/// The reading half of any connection.
pub type Reading = Box<dyn AsyncRead + Unpin>;
/// The writing half of any connection.
pub type Writing = Box<dyn AsyncWrite + Unpin>;

/// The socket, the state of its encryption, and its permit.
pub(crate) type Parts = (std::net::TcpStream, Option<rustls::Connection>, Option<OwnedSemaphorePermit>);

/// A TCP connection, encrypted or not.
#[derive(Debug)]
pub struct Stream {
    transport: Transport,
    /// The connection's permit under the listener's limit of connections.
    place: Option<OwnedSemaphorePermit>,
}

#[derive(Debug)]
enum Transport {
    Plain(Socket),
    Tls(Box<TlsStream<Socket>>),
}

/// A socket that can move to the reactor of another thread.
#[derive(Debug)]
pub(super) enum Socket {
    /// Attached to the reactor of the current thread.
    Here(TcpStream),
    /// Detached, between `leave` and `arrive`.
    Away(std::net::TcpStream),
    /// Closed, because a move has failed.
    Lost,
}

impl Socket {
    fn here(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        match self {
            Self::Here(stream) => Ok(Pin::new(stream)),
            Self::Away(_) | Self::Lost => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Detaches a socket that is `Here`. In any other state, or on an error, the socket becomes `Lost`.
    fn leave(&mut self) -> io::Result<()> {
        if let Self::Here(stream) = std::mem::replace(self, Self::Lost) {
            let detached = stream.into_std()?;
            *self = Self::Away(detached);
        }
        Ok(())
    }

    /// Attaches a socket that is `Away`. In any other state, or on an error, the socket becomes `Lost`.
    fn arrive(&mut self) -> io::Result<()> {
        if let Self::Away(stream) = std::mem::replace(self, Self::Lost) {
            let attached = TcpStream::from_std(stream)?;
            *self = Self::Here(attached);
        }
        Ok(())
    }
}

impl Stream {
    pub(super) fn plain(stream: TcpStream) -> Self {
        Self::unencrypted(Socket::Here(stream))
    }

    pub(super) fn unencrypted(socket: Socket) -> Self {
        Self { transport: Transport::Plain(socket), place: None }
    }

    pub(super) fn encrypted(stream: TlsStream<Socket>) -> Self {
        Self { transport: Transport::Tls(Box::new(stream)), place: None }
    }

    /// Holds a permit of the connection limit until the reading half is dropped.
    pub fn take_place(&mut self, place: OwnedSemaphorePermit) {
        self.place = Some(place);
    }

    /// Whether the connection is encrypted.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        matches!(self.transport, Transport::Tls(_))
    }

    /// A value that is the same at both ends of this connection, and differs for any other connection; see [`super::proof`].
    pub(super) fn channel(&self, side: Side) -> io::Result<Vec<u8>> {
        const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
        let exported = match &self.transport {
            Transport::Plain(Socket::Here(socket)) => {
                // The address to which the caller has connected, as each end sees it.
                let at = match side {
                    Side::Caller => socket.peer_addr()?,
                    Side::Listener => socket.local_addr()?,
                };
                let canonical = SocketAddr::new(at.ip().to_canonical(), at.port());
                return Ok(canonical.to_string().into_bytes());
            }
            Transport::Plain(_) => return Err(io::ErrorKind::NotConnected.into()),
            Transport::Tls(stream) => match stream.as_ref() {
                TlsStream::Client(stream) => {
                    let (_, tls) = stream.get_ref();
                    tls.export_keying_material([0_u8; 32], LABEL, Some(&[]))
                }
                TlsStream::Server(stream) => {
                    let (_, tls) = stream.get_ref();
                    tls.export_keying_material([0_u8; 32], LABEL, Some(&[]))
                }
            },
        };
        exported.map(|bytes: [u8; 32]| bytes.to_vec()).map_err(io::Error::other)
    }

    fn socket(&mut self) -> &mut Socket {
        match &mut self.transport {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => {
                let (socket, _) = stream.get_mut();
                socket
            }
        }
    }

    /// Detaches the connection from this thread. Call [`Stream::arrive`] on the new thread.
    ///
    /// # Errors
    /// The system's error.
    pub fn leave(mut self) -> io::Result<Self> {
        self.socket().leave()?;
        Ok(self)
    }

    /// Attaches the connection to the runtime of this thread.
    ///
    /// # Errors
    /// The system's error.
    pub fn arrive(mut self) -> io::Result<Self> {
        self.socket().arrive()?;
        Ok(self)
    }

    /// The socket, the state of its encryption, and its permit.
    ///
    /// # Errors
    /// The system's error.
    pub fn into_parts(self) -> io::Result<Parts> {
        let (socket, tls) = match self.transport {
            Transport::Plain(socket) => (socket, None),
            Transport::Tls(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (socket, tls) = stream.into_inner();
                    (socket, Some(tls.into()))
                }
                TlsStream::Server(stream) => {
                    let (socket, tls) = stream.into_inner();
                    (socket, Some(tls.into()))
                }
            },
        };
        let socket = match socket {
            Socket::Here(stream) => stream.into_std()?,
            Socket::Away(stream) => stream,
            Socket::Lost => return Err(io::ErrorKind::NotConnected.into()),
        };
        Ok((socket, tls, self.place))
    }

    /// Both halves, for different tasks of this thread.
    #[must_use]
    pub fn split(self) -> (Reading, Writing) {
        let place = self.place;
        match self.transport {
            Transport::Plain(Socket::Here(stream)) => {
                let (inner, writing) = stream.into_split();
                (Box::new(Placed { inner, _place: place }), Box::new(writing))
            }
            Transport::Plain(socket) => {
                let (inner, writing) = tokio::io::split(socket);
                (Box::new(Placed { inner, _place: place }), Box::new(writing))
            }
            Transport::Tls(stream) => {
                let (inner, writing) = tokio::io::split(stream);
                (Box::new(Placed { inner, _place: place }), Box::new(writing))
            }
        }
    }
}

/// A reading half that holds a permit.
struct Placed<R> {
    inner: R,
    _place: Option<OwnedSemaphorePermit>,
}

impl<R: AsyncRead + Unpin> AsyncRead for Placed<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf).map_err(plainly)
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.here()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.here()?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here()?.poll_shutdown(cx)
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            Transport::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Transport::Tls(stream) => Pin::new(stream.as_mut()).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.transport {
            Transport::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            Transport::Tls(stream) => Pin::new(stream.as_mut()).poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            Transport::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Transport::Tls(stream) => Pin::new(stream.as_mut()).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            Transport::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Transport::Tls(stream) => Pin::new(stream.as_mut()).poll_shutdown(cx),
        }
    }
}
