//! The queue of outgoing frames of a connection, and the task that writes them.
//!
//! Frames that are queued during a write go out together in the next write.
//!
//! Invariants:
//!
//! - Queueing never blocks.
//! - The queue exceeds its limit by one frame at most, except for frames with a limit of their own.
//! - A peer that reads nothing for too long is an error.

use std::{io, sync::OnceLock, time::Duration};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    sync::Notify,
    time::timeout,
};

use super::frame::{FRAME_BYTES_MAX, LENGTH_BYTES};

/// Size limit of one write.
const WRITE_BYTES_MAX: usize = 1 << 20;

/// Why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteError {
    /// The queue is full: the other end does not read.
    Full,
    /// The message is larger than a frame can be.
    TooLong { bytes: usize },
    /// The message cannot be encoded.
    Unencodable,
}

#[derive(Default)]
struct Queue {
    waiting: BytesMut,
    /// The number of bytes that are being written.
    writing: usize,
}

/// Writes to a socket without blocking.
pub(crate) type WriteNow = Box<dyn Fn(&[u8]) -> io::Result<usize> + Send + Sync>;

pub struct FrameWriter {
    queue: Mutex<Queue>,
    bytes_max: usize,
    frame_bytes_max: usize,
    filled: Notify,
    drained: Notify,
    write_now: OnceLock<WriteNow>,
}

impl FrameWriter {
    /// An empty queue that accepts frames up to `bytes_max` bytes in total.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self::with_frames_up_to(bytes_max, FRAME_BYTES_MAX)
    }

    pub fn with_frames_up_to(bytes_max: usize, frame_bytes_max: usize) -> Self {
        Self {
            queue: Mutex::default(),
            bytes_max,
            frame_bytes_max,
            filled: Notify::new(),
            drained: Notify::new(),
            write_now: OnceLock::new(),
        }
    }

    /// Queues a frame.
    pub fn push(&self, body: &impl Serialize) -> Result<(), WriteError> {
        self.push_within(self.bytes_max, body)
    }

    /// Queues a frame, unless more than `bytes_max` bytes are unwritten. This limit replaces the queue's own limit.
    pub(crate) fn push_within(&self, bytes_max: usize, body: &impl Serialize) -> Result<(), WriteError> {
        self.push_with(bytes_max, |bytes| encode_body(bytes, body))
    }

    /// Queues a frame with this body. A frame with an empty body is a keepalive.
    pub fn push_bytes(&self, body: &[u8]) -> Result<(), WriteError> {
        self.push_with(self.bytes_max, |bytes| {
            bytes.put_slice(body);
            Ok(())
        })
    }

    /// Sets the function by which [`FrameWriter::push_now`] writes.
    pub(crate) fn write_by(&self, write_now: WriteNow) {
        let _ = self.write_now.set(write_now);
    }

    /// Writes a frame from the calling thread if no other frame is queued, so that the receiver need not wait for the writing task
    /// to wake up. Otherwise the frame is queued, regardless of the queue's limit.
    pub(crate) fn push_now(&self, body: &impl Serialize) -> Result<(), WriteError> {
        let mut queue = self.queue.lock();
        let is_idle = queue.waiting.is_empty() && queue.writing == 0;
        let write_now = match self.write_now.get() {
            Some(write_now) if is_idle => write_now,
            _ => {
                drop(queue);
                return self.push_within(usize::MAX, body);
            }
        };
        encode_frame(&mut queue.waiting, self.frame_bytes_max, |bytes| encode_body(bytes, body))?;
        // The reader and the writing task will notice any error of the socket.
        if let Ok(written) = write_now(&queue.waiting) {
            queue.waiting.advance(written);
        }
        if !queue.waiting.is_empty() {
            self.filled.notify_one();
        }
        Ok(())
    }

    fn push_with(
        &self,
        bytes_max: usize,
        encode: impl FnOnce(&mut BytesMut) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let mut queue = self.queue.lock();
        if queue.waiting.len() + queue.writing > bytes_max {
            return Err(WriteError::Full);
        }
        // The writing task sleeps only after it has found the queue empty.
        let was_empty = queue.waiting.is_empty();
        encode_frame(&mut queue.waiting, self.frame_bytes_max, encode)?;
        if was_empty {
            self.filled.notify_one();
        }
        Ok(())
    }

    /// The number of unwritten bytes.
    pub(crate) fn len(&self) -> usize {
        let queue = self.queue.lock();
        queue.waiting.len() + queue.writing
    }

    /// Drops all queued frames.
    pub(crate) fn clear(&self) {
        *self.queue.lock() = Queue::default();
        self.drained.notify_one();
    }

    /// Waits until at most `bytes` are unwritten. Only one task can wait at a time.
    pub(crate) async fn at_most(&self, bytes: usize) {
        while self.len() > bytes {
            self.drained.notified().await;
        }
    }

    /// Takes the bytes for the next write. If there are none, frees a large buffer and returns `None`.
    fn take(&self) -> Option<Bytes> {
        let mut queue = self.queue.lock();
        let bytes = queue.waiting.len().min(WRITE_BYTES_MAX);
        queue.writing = bytes;
        if bytes == 0 {
            if queue.waiting.capacity() > WRITE_BYTES_MAX {
                queue.waiting = BytesMut::new();
            }
            return None;
        }
        Some(queue.waiting.split_to(bytes).freeze())
    }

    fn on_written(&self, bytes: usize) {
        let mut queue = self.queue.lock();
        queue.writing = queue.writing.saturating_sub(bytes);
        drop(queue);
        self.drained.notify_one();
    }

    /// Writes queued frames until the connection fails. Sends a keepalive after `idle` without frames. Fails if the peer reads
    /// nothing for `stall`.
    pub async fn write_to(
        &self,
        socket: &mut (impl AsyncWrite + Unpin),
        idle: Option<Duration>,
        stall: Duration,
    ) -> io::Error {
        loop {
            let Some(mut bytes) = self.take() else {
                // TLS may have buffered data.
                match timeout(stall, socket.flush()).await {
                    Err(_) => return io::Error::new(io::ErrorKind::TimedOut, "the other side reads nothing"),
                    Ok(Err(error)) => return error,
                    Ok(Ok(())) => {}
                }
                let filled = self.filled.notified();
                match idle {
                    None => filled.await,
                    Some(idle) => {
                        let needs_keepalive = timeout(idle, filled).await.is_err();
                        if needs_keepalive {
                            let _ = self.push_bytes(&[]);
                        }
                    }
                }
                continue;
            };
            while !bytes.is_empty() {
                match timeout(stall, socket.write_buf(&mut bytes)).await {
                    Err(_) => return io::Error::new(io::ErrorKind::TimedOut, "the other side reads nothing"),
                    Ok(Err(error)) => return error,
                    Ok(Ok(0)) => return io::ErrorKind::WriteZero.into(),
                    Ok(Ok(written)) => self.on_written(written),
                }
            }
        }
    }
}

/// Appends a body as MessagePack.
fn encode_body(bytes: &mut BytesMut, body: &impl Serialize) -> Result<(), WriteError> {
    let encoded = actinic_gcs::msgpack::to_vec(body).map_err(|_| WriteError::Unencodable)?;
    bytes.put_slice(&encoded);
    Ok(())
}

/// Appends a frame, or nothing on an error.
fn encode_frame(
    waiting: &mut BytesMut,
    bytes_max: usize,
    encode: impl FnOnce(&mut BytesMut) -> Result<(), WriteError>,
) -> Result<(), WriteError> {
    let start = waiting.len();
    // The space for the length, which `seal_frame` fills in.
    waiting.put_u32_le(0);
    let sealed = encode(waiting).and_then(|()| seal_frame(&mut waiting[start..], bytes_max));
    if sealed.is_err() {
        waiting.truncate(start);
    }
    sealed
}

/// Writes the length of a frame into the space that was left for it before the body.
pub fn seal_frame(frame: &mut [u8], bytes_max: usize) -> Result<(), WriteError> {
    let bytes = frame.len() - LENGTH_BYTES;
    if bytes > bytes_max {
        return Err(WriteError::TooLong { bytes });
    }
    let length = u32::try_from(bytes).unwrap_or(u32::MAX).to_le_bytes();
    frame[..LENGTH_BYTES].copy_from_slice(&length);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{
        frame::{decode, FRAME_BYTES_MAX},
        frame_reader::FrameReader,
    };

    #[actix::test]
    async fn queued_frames_are_sent_in_order() {
        let (mut local, remote) = tokio::io::duplex(1 << 16);
        let outgoing = FrameWriter::new(1 << 20);
        for n in 0..100_u32 {
            outgoing.push(&n).unwrap();
        }
        let mut incoming = FrameReader::new(remote, FRAME_BYTES_MAX);
        let reading = async {
            let mut seen: Vec<u32> = Vec::new();
            while seen.len() < 100 {
                let frames = incoming.frames().await.unwrap().expect("the other side is open");
                seen.extend(frames.iter().map(|frame| decode::<u32>(frame).unwrap()));
            }
            seen
        };
        tokio::select! {
            seen = reading => assert_eq!(seen, (0..100).collect::<Vec<u32>>()),
            error = outgoing.write_to(&mut local, None, Duration::from_secs(10)) => panic!("{error}"),
        }
    }

    #[actix::test]
    async fn a_peer_that_never_reads_causes_an_error() {
        let (mut local, _remote) = tokio::io::duplex(16);
        let outgoing = FrameWriter::new(1 << 20);
        outgoing.push_bytes(&[7; 100]).unwrap();
        let error = outgoing.write_to(&mut local, None, Duration::from_millis(1)).await;
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        // The pipe has taken 16 of the frame's 104 bytes.
        assert_eq!(outgoing.len(), 88);
    }

    #[test]
    fn a_full_queue_and_an_oversized_frame_refuse_the_frame() {
        let outgoing = FrameWriter::new(10);
        assert_eq!(
            outgoing.push_bytes(&vec![0; FRAME_BYTES_MAX + 1]),
            Err(WriteError::TooLong { bytes: FRAME_BYTES_MAX + 1 })
        );
        assert_eq!(outgoing.len(), 0);
        outgoing.push_bytes(&[0; 20]).unwrap();
        assert_eq!(outgoing.push_bytes(&[0]), Err(WriteError::Full));
        assert_eq!(outgoing.push_within(20, &0), Err(WriteError::Full));
        outgoing.push_within(usize::MAX, &0).unwrap();
        outgoing.clear();
        outgoing.push_bytes(&[0]).unwrap();
    }
}
