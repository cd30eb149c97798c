//! The messages between Rust and Python. `actinic_runner.py` has the other end.
//!
//! A message is a value of the engine's codec, stored in an in-memory file that both processes have open. The file has no name, so nothing
//! is left after a kill. After writing a message, the sender writes the size of the message's head to a socket. All numbers have 64 bits,
//! in the machine's byte order.
//!
//! ```text
//! head: number of buffers, size of each buffer, MessagePack | buffer 0 | buffer 1 | ..
//! ```
//!
//! Invariants:
//! - Requests and answers alternate, so only one process uses the file at a time, and a write to the socket never blocks.
//! - Neither process maps the file. So no array refers to the file's memory, and the next message can overwrite that memory.

use std::{
    fs::File,
    io::{self, ErrorKind, IoSlice, Read, Write},
    mem::MaybeUninit,
    net::Shutdown,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::{fs::FileExt, net::UnixStream},
    },
    time::Duration,
};

use actinic::library::codec::{Encoded, Parts};
use rustix::net::{sendmsg, SendAncillaryBuffer, SendAncillaryMessage, SendFlags};

/// The size of each number in a head, and on the socket.
const NUMBER_BYTES: usize = size_of::<u64>();

/// After a message larger than this, the file is truncated to free its memory.
const KEPT_BYTES_MAX: u64 = 64 << 20;

/// The longest single wait for an answer. The runtime has no event for the interruption of a task, so the caller checks for an
/// interruption between waits.
const WAIT_MAX: Duration = Duration::from_millis(50);

#[cfg(target_os = "linux")]
fn anonymous_file() -> io::Result<File> {
    let descriptor = rustix::fs::memfd_create("actinic-python", rustix::fs::MemfdFlags::CLOEXEC)?;
    Ok(File::from(descriptor))
}

#[cfg(not(target_os = "linux"))]
fn anonymous_file() -> io::Result<File> {
    tempfile::tempfile()
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the answer in shared memory is damaged")
}

/// Removes a number from the front of `bytes`.
fn take_number(bytes: &mut &[u8]) -> io::Result<u64> {
    let (number, rest) = bytes.split_first_chunk().ok_or_else(damaged)?;
    *bytes = rest;
    Ok(u64::from_ne_bytes(*number))
}

pub(crate) struct Channel {
    socket: UnixStream,
    memory: File,
}

impl Channel {
    /// Opens a channel, and also returns the child's end of the socket. The first message on the socket carries the descriptors of the file
    /// and of `lifeline`.
    pub(crate) fn open(lifeline: BorrowedFd<'_>) -> io::Result<(Self, UnixStream)> {
        let (socket, child_socket) = UnixStream::pair()?;
        socket.set_read_timeout(Some(WAIT_MAX))?;
        let memory = anonymous_file()?;
        let files = [memory.as_fd(), lifeline];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        Ok((Self { socket, memory }, child_socket))
    }

    /// Returns a function that ends each wait for an answer. The exit of Python is not enough for that, since a process that Python has
    /// started may keep the other end of the socket open.
    pub(crate) fn closer(&self) -> io::Result<impl FnOnce() + Send + 'static + use<>> {
        let socket = self.socket.try_clone()?;
        Ok(move || {
            let _ = socket.shutdown(Shutdown::Both);
        })
    }

    /// Shuts down the socket for writing. Python exits when it reads the end of the stream.
    pub(crate) fn close(&self) {
        let _ = self.socket.shutdown(Shutdown::Write);
    }

    /// Writes a request into the file. Returns the size of its head.
    pub(crate) fn store(&self, message: &Encoded) -> io::Result<u64> {
        let number_count = 1 + message.buffers.len();
        let mut head = Vec::with_capacity(NUMBER_BYTES * number_count + message.meta.len());
        head.extend_from_slice(&(message.buffers.len() as u64).to_ne_bytes());
        for buffer in &message.buffers {
            head.extend_from_slice(&(buffer.len() as u64).to_ne_bytes());
        }
        head.extend_from_slice(&message.meta);
        self.memory.write_all_at(&head, 0)?;
        let mut offset = head.len() as u64;
        for buffer in &message.buffers {
            self.memory.write_all_at(buffer, offset)?;
            offset += buffer.len() as u64;
        }
        Ok(head.len() as u64)
    }

    /// Tells Python that a request is in the file.
    pub(crate) fn notify(&self, head_bytes: u64) -> io::Result<()> {
        (&self.socket).write_all(&head_bytes.to_ne_bytes())
    }

    /// Waits a short time for the answer, and returns the size of its head. An error means that no answer can come.
    pub(crate) fn wait(&self) -> io::Result<Option<u64>> {
        let mut head_bytes = [0; NUMBER_BYTES];
        match (&self.socket).read(&mut head_bytes) {
            Ok(NUMBER_BYTES) => Ok(Some(u64::from_ne_bytes(head_bytes))),
            Ok(_) => Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Copies the answer out of the file. A large file is then truncated.
    pub(crate) fn load(&self, head_bytes: u64) -> io::Result<Parts> {
        let file_bytes = self.memory.metadata()?.len();
        let mut offset = 0;
        let mut read_next = |size: u64| -> io::Result<Vec<u8>> {
            if size > file_bytes - offset {
                return Err(damaged());
            }
            let length = usize::try_from(size).map_err(|_| damaged())?;
            let mut bytes = vec![0; length];
            self.memory.read_exact_at(&mut bytes, offset)?;
            offset += size;
            Ok(bytes)
        };
        let head = read_next(head_bytes)?;
        let mut rest_of_head = &head[..];
        let buffer_count = take_number(&mut rest_of_head)?;
        let mut buffers = Vec::new();
        for _ in 0..buffer_count {
            let size = take_number(&mut rest_of_head)?;
            let buffer = read_next(size)?;
            buffers.push(buffer.into());
        }
        if file_bytes > KEPT_BYTES_MAX {
            self.memory.set_len(0)?;
        }
        Ok(Encoded { meta: rest_of_head.to_vec(), buffers, refs: Vec::new() }.into())
    }
}
