//! The messages between Rust and one thread of Python. `actinic_channel.py` has the other end.
//!
//! A message is a value of the engine's codec. Its *head* lies in an in-memory file that both processes have open. The file has no name, so
//! nothing is left after a kill. The sender then writes a *notice* to a socket: the offset and the size of the head. All numbers have 64
//! bits, in the machine's byte order.
//!
//! ```text
//! head: number of buffers, number of ended loans, 0 | each buffer: source, offset, size, loan | ended loans | MessagePack
//! ```
//!
//! The source 0 is the channel's file, where small buffers lie before the head. Large buffers lie in the object store:
//!
//! - **To Python.** The sources from 1 on are the files that come with the notice. Python maps a buffer that has a [loan](crate::loans).
//! - **From Python.** A head whose third number is not 0 requests a [`Draft`] of that size. The answer is a notice with the draft's offset
//!   and its file, or without a file if the store has no room. The source 1 of the next message is that draft.
//!
//! Invariants:
//! - Requests and answers alternate, so only one process uses the file at a time, and a write to the socket never blocks.
//! - Neither process maps the channel's file. So no array refers to the file's memory, and the next message can overwrite that memory.

use std::{
    fs::File,
    io::{self, ErrorKind, IoSlice, Read},
    mem::MaybeUninit,
    net::Shutdown,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::{fs::FileExt, net::UnixStream},
    },
    path::PathBuf,
    time::Duration,
};

use actinic::library::{
    codec::{Encoded, Parts},
    Draft, Place,
};
use rustix::net::{sendmsg, SendAncillaryBuffer, SendAncillaryMessage, SendFlags};

use crate::loans::{Loans, LENT_BYTES_MIN, NO_LOAN};

const NUMBER_BYTES: usize = size_of::<u64>();
const IN_CHANNEL: u64 = 0;
/// The most files that come with a notice.
const FILES_MAX: usize = 16;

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

/// Removes numbers from the front of `bytes`.
fn take_numbers<const N: usize>(bytes: &mut &[u8]) -> io::Result<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        let (first, rest) = bytes.split_first_chunk().ok_or_else(damaged)?;
        *number = u64::from_ne_bytes(*first);
        *bytes = rest;
    }
    Ok(numbers)
}

fn push_numbers(bytes: &mut Vec<u8>, numbers: &[u64]) {
    bytes.extend(numbers.iter().flat_map(|number| number.to_ne_bytes()));
}

/// Writes numbers to a socket, together with open files.
pub(crate) fn send_with_files(socket: &UnixStream, numbers: &[u64], files: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut bytes = Vec::new();
    push_numbers(&mut bytes, numbers);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FILES_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !files.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(files));
    }
    rustix::io::retry_on_intr(|| sendmsg(socket, &[IoSlice::new(&bytes)], &mut control, NO_SIGNAL))?;
    Ok(())
}

/// On Apple's systems, the sockets of `std` suppress `SIGPIPE` by an option.
#[cfg(target_vendor = "apple")]
const NO_SIGNAL: SendFlags = SendFlags::empty();
#[cfg(not(target_vendor = "apple"))]
const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;

/// The position of a head in the channel's file.
#[derive(Clone, Copy)]
pub(crate) struct Notice {
    offset: u64,
    size: u64,
}

/// A message that Python can read once it has the notice.
pub(crate) struct Stored {
    notice: Notice,
    files: Vec<(PathBuf, File)>,
}

impl Stored {
    /// The source and the offset of bytes in the object store. `None` for other bytes, and if their store has closed.
    fn position_of(&mut self, bytes: &[u8]) -> Option<(u64, u64)> {
        let Place { file: path, offset } = Place::of(bytes)?;
        let index = match self.files.iter().position(|(known, _)| *known == path) {
            Some(index) => index,
            None if self.files.len() == FILES_MAX => return None,
            None => {
                let file = File::open(&path).ok()?;
                self.files.push((path, file));
                self.files.len() - 1
            }
        };
        Some((1 + index as u64, offset))
    }
}

pub(crate) enum Loaded {
    Message(Parts),
    /// Python requests a draft with this many bytes.
    DraftRequest(usize),
}

pub(crate) struct Channel {
    socket: UnixStream,
    memory: File,
}

/// Python's end of a channel.
pub(crate) struct OtherEnd {
    pub(crate) socket: UnixStream,
    pub(crate) memory: File,
}

impl Channel {
    pub(crate) fn open() -> io::Result<(Self, OtherEnd)> {
        let (socket, other_socket) = UnixStream::pair()?;
        socket.set_read_timeout(Some(WAIT_MAX))?;
        let memory = anonymous_file()?;
        let other_end = OtherEnd { socket: other_socket, memory: memory.try_clone()? };
        Ok((Self { socket, memory }, other_end))
    }

    /// Sends the files that a new process reads before its first message.
    pub(crate) fn hand_over(&self, files: &[BorrowedFd<'_>]) -> io::Result<()> {
        send_with_files(&self.socket, &[0], files)
    }

    /// Shuts down the socket for writing. Python's thread ends when it reads the end of the stream.
    pub(crate) fn close(&self) {
        let _ = self.socket.shutdown(Shutdown::Write);
    }

    /// Writes a message. The caller keeps it until Python has answered, since Python copies the buffers without a loan from their places.
    pub(crate) fn store(&self, message: &Encoded, loans: &Loans) -> io::Result<Stored> {
        let mut stored = Stored { notice: Notice { offset: 0, size: 0 }, files: Vec::new() };
        let mut head = Vec::with_capacity(NUMBER_BYTES * (3 + 4 * message.buffers.len()) + message.meta.len());
        push_numbers(&mut head, &[message.buffers.len() as u64, 0, 0]);
        let mut end = 0;
        for buffer in &message.buffers {
            let is_large = buffer.len() >= LENT_BYTES_MIN;
            let mut buffer = actinic::Bytes::from(buffer.clone());
            if is_large && Place::of(&buffer).is_none() {
                buffer = copy_into_store(&buffer).unwrap_or(buffer);
            }
            let size = buffer.len() as u64;
            if let Some((source, offset)) = stored.position_of(&buffer) {
                let loan = if is_large { loans.lend(buffer) } else { NO_LOAN };
                push_numbers(&mut head, &[source, offset, size, loan]);
            } else {
                self.memory.write_all_at(&buffer, end)?;
                push_numbers(&mut head, &[IN_CHANNEL, end, size, NO_LOAN]);
                end += size;
            }
        }
        head.extend_from_slice(&message.meta);
        self.memory.write_all_at(&head, end)?;
        stored.notice = Notice { offset: end, size: head.len() as u64 };
        Ok(stored)
    }

    pub(crate) fn notify(&self, Stored { notice, files }: Stored) -> io::Result<()> {
        let files: Vec<_> = files.iter().map(|(_, file)| file.as_fd()).collect();
        send_with_files(&self.socket, &[notice.offset, notice.size], &files)
    }

    /// Answers the request for a draft. Python writes into the draft until its next message, or its end.
    pub(crate) fn offer_draft(&self, bytes: usize) -> io::Result<Option<Draft>> {
        let Some((draft, file, offset)) = open_draft(bytes) else {
            send_with_files(&self.socket, &[0, 0], &[])?;
            return Ok(None);
        };
        send_with_files(&self.socket, &[offset, bytes as u64], &[file.as_fd()])?;
        Ok(Some(draft))
    }

    /// Waits a short time for Python's next notice. An error means that none can come.
    pub(crate) fn wait(&self) -> io::Result<Option<Notice>> {
        let mut bytes = [0; 2 * NUMBER_BYTES];
        match (&self.socket).read(&mut bytes) {
            Ok(read) if read == bytes.len() => {
                let [offset, size] = take_numbers(&mut &bytes[..])?;
                Ok(Some(Notice { offset, size }))
            }
            Ok(_) => Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads Python's message. Its buffers are copied out of the file, or are views of `draft`. A large file is then truncated.
    pub(crate) fn load(&self, notice: Notice, draft: Option<Draft>, loans: &Loans) -> io::Result<Loaded> {
        let file_bytes = self.memory.metadata()?.len();
        let copy = |offset: u64, size: u64| -> io::Result<Vec<u8>> {
            let mut bytes = vec![0; range_within(offset, size, file_bytes)?.len()];
            self.memory.read_exact_at(&mut bytes, offset)?;
            Ok(bytes)
        };
        let head = copy(notice.offset, notice.size)?;
        let mut rest = &head[..];
        let [buffer_count, ended_count, draft_bytes] = take_numbers(&mut rest)?;
        if draft_bytes > 0 {
            return Ok(Loaded::DraftRequest(usize::try_from(draft_bytes).map_err(|_| damaged())?));
        }
        let drafted = draft.map(Draft::into_bytes).unwrap_or_default();
        let mut buffers = Vec::new();
        for _ in 0..buffer_count {
            let [source, offset, size, _] = take_numbers(&mut rest)?;
            buffers.push(match source {
                IN_CHANNEL => copy(offset, size)?.into(),
                _ => drafted.slice(range_within(offset, size, drafted.len() as u64)?),
            });
        }
        for _ in 0..ended_count {
            let [loan] = take_numbers(&mut rest)?;
            loans.end(loan);
        }
        if file_bytes > KEPT_BYTES_MAX {
            self.memory.set_len(0)?;
        }
        Ok(Loaded::Message(Encoded { meta: rest.to_vec(), buffers, refs: Vec::new() }.into()))
    }
}

fn range_within(offset: u64, size: u64, limit: u64) -> io::Result<std::ops::Range<usize>> {
    let end = offset.checked_add(size).filter(|end| *end <= limit).ok_or_else(damaged)?;
    let end = usize::try_from(end).map_err(|_| damaged())?;
    Ok(offset as usize..end)
}

/// One copy into the store replaces two through the channel's file.
fn copy_into_store(bytes: &[u8]) -> Option<actinic::Bytes> {
    let mut draft = actinic::library::draft(bytes.len())?;
    draft.bytes_mut().copy_from_slice(bytes);
    Some(draft.into_bytes().into())
}

/// A draft, its file, and its offset there.
fn open_draft(bytes: usize) -> Option<(Draft, File, u64)> {
    let draft = actinic::library::draft(bytes)?;
    let Place { file, offset } = draft.place()?;
    let file = File::options().read(true).write(true).open(file).ok()?;
    Some((draft, file, offset))
}
