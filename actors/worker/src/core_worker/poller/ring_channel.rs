//! The transport between two processes of one machine: [rings](super::ring) for the data, and a Unix socket for the rest.
//!
//! After its handshake, the caller sends one byte with the descriptor of the rings, and can write at once. If that byte has no
//! descriptor, the socket carries the data itself. Otherwise each further byte is a wake-up, and the end of the socket is that of the
//! other process.
//!
//! A ring carries the same byte stream as a socket, so frames, order and the loss of a process are handled once. A
//! library such as iceoryx2 would add its own discovery and named files.

use std::{
    fs::File,
    io::{self, ErrorKind, IoSlice, IoSliceMut, Read, Write},
    mem::MaybeUninit,
    net::Shutdown,
    os::{fd::AsFd, unix::net::UnixStream},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use rustix::net::{
    recvmsg, sendmsg, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};
use tokio::io::Interest;

use super::{
    channel::Channel,
    ring::{self, Copied, RingReader, RingWriter, Side},
};

/// The pause after which a process without a free descriptor tries again.
const RECEIVE_AGAIN: Duration = Duration::from_millis(20);
#[cfg(target_os = "linux")]
const FLAGS: (SendFlags, RecvFlags) = (SendFlags::NOSIGNAL, RecvFlags::CMSG_CLOEXEC);
#[cfg(not(target_os = "linux"))]
const FLAGS: (SendFlags, RecvFlags) = (SendFlags::empty(), RecvFlags::empty());

pub struct RingChannel {
    pub(super) socket: UnixStream,
    writer: Mutex<RingWriter>,
    pub(super) reader: Mutex<RingReader>,
    is_closed: AtomicBool,
}

/// The channel of a caller that has sent its handshake.
pub(in crate::core_worker) fn offer(mut socket: UnixStream) -> io::Result<Channel> {
    let offered = ring::create().and_then(|file| {
        let rings = ring::open(&file, Side::Caller)?;
        let (mut space, files) = ([MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))], [file.as_fd()]);
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&socket, &[IoSlice::new(&[0])], &mut control, FLAGS.0)?;
        Ok(rings)
    });
    match offered {
        Ok(rings) => channel(socket, rings),
        Err(error) => {
            tracing::debug!(%error, "cannot share memory with a process; its messages use the socket");
            socket.write_all(&[0])?;
            Channel::unix(socket)
        }
    }
}

/// The channel of a process that has read a handshake.
pub(in crate::core_worker) async fn accept(socket: tokio::net::UnixStream) -> io::Result<Channel> {
    let file = loop {
        match socket.async_io(Interest::READABLE, || peek_file(&socket)).await {
            Err(error) if error.kind() == ErrorKind::QuotaExceeded => tokio::time::sleep(RECEIVE_AGAIN).await,
            peeked => break peeked?,
        }
    };
    let mut socket = socket.into_std()?;
    socket.read_exact(&mut [0])?;
    match file {
        Some(file) => channel(socket, ring::open(&file, Side::Acceptor)?),
        None => Channel::unix(socket),
    }
}

/// Leaves the byte in the socket. If no descriptor is free, a read would discard the file, and with it the first messages.
fn peek_file(socket: impl AsFd) -> io::Result<Option<File>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, FLAGS.1 | RecvFlags::PEEK)?;
    let file = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next().map(File::from),
        _ => None,
    });
    if file.is_none() && received.flags.contains(ReturnFlags::CTRUNC) {
        return Err(ErrorKind::QuotaExceeded.into());
    }
    Ok(file)
}

fn channel(socket: UnixStream, (writer, reader): (RingWriter, RingReader)) -> io::Result<Channel> {
    socket.set_nonblocking(true)?;
    Ok(Channel::Ring(RingChannel { socket, writer: writer.into(), reader: reader.into(), is_closed: false.into() }))
}

impl RingChannel {
    pub(super) fn read(&self, bytes: &mut [u8]) -> io::Result<usize> {
        // Loaded first, so that the last bytes are read before the end.
        let is_closed = self.is_closed.load(Ordering::Acquire);
        let copied = self.reader.lock().read(bytes)?;
        if is_closed {
            return Ok(copied.bytes);
        }
        self.finish(copied)
    }

    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let copied = self.writer.lock().write(bytes);
        self.finish(copied.inspect_err(|_| drop(self.socket.shutdown(Shutdown::Both)))?)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn finish(&self, copied: Copied) -> io::Result<usize> {
        if copied.must_wake {
            // A full socket has wake-ups already, and the poll reports a closed one.
            let _ = (&self.socket).write_all(&[0]);
        }
        match copied.bytes {
            0 => Err(ErrorKind::WouldBlock.into()),
            bytes => Ok(bytes),
        }
    }

    /// The poll has reported the socket: discards its wake-ups. Only a read shows its end, since the event may belong to an earlier
    /// connection with the same token.
    pub(super) fn on_event(&self, may_have_ended: bool) {
        let mut wake_ups = [0; 64];
        loop {
            match (&self.socket).read(&mut wake_ups).map_err(|error| error.kind()) {
                Ok(read @ 1..) if read < wake_ups.len() && !may_have_ended => return,
                Ok(1..) | Err(ErrorKind::Interrupted) => {}
                Err(ErrorKind::WouldBlock) => return,
                Ok(0) | Err(_) => return self.is_closed.store(true, Ordering::Release),
            }
        }
    }
}
