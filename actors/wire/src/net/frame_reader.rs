//! Reads frames from a connection, and returns all complete frames at once.
//!
//! Invariants:
//!
//! - The buffer grows with the received data, not with an announced length.
//! - A cancelled read loses nothing.
//! - If the time without data is limited, the time that one frame takes to arrive is limited too.

use std::{io, time::Duration};

use bytes::{Bytes, BytesMut};
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::{timeout, Instant},
};

use super::{
    frame::{frame_bytes, take_frame, FrameError},
    NetError,
};

/// Buffer size for one read.
const READ_BYTES: usize = 64 << 10;
/// Buffer size for one read while a long frame arrives.
const READ_BYTES_MAX: usize = 1 << 20;
/// Limit of the frames that are returned at once.
const FRAMES_MAX: usize = 512;

/// The minimum data rate of a frame. The time limit of a frame grows by one second for this many bytes. Even a slow network exceeds this
/// rate, but a peer that sends single bytes to keep the connection open does not.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;

/// Why no more frames can be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The data is not a valid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// Nothing has arrived for this time.
    #[error("it sent nothing for {0:?}")]
    Silent(Duration),
    /// A frame arrives too slowly.
    #[error("only {got} bytes of a frame arrived in {took:?}")]
    Slow {
        /// The bytes received so far.
        got: usize,
        /// The time they took.
        took: Duration,
    },
}

impl ReadError {
    /// The error of a connection to `address`.
    pub fn at(self, address: String) -> NetError {
        match self {
            Self::Io(source) => NetError::of(&address, source),
            Self::Frame(source) => NetError::Garbled { address, source },
            Self::Silent(waited) => NetError::Silent { address, waited },
            Self::Slow { took, .. } => NetError::Silent { address, waited: took },
        }
    }
}

/// The reading side of a connection.
pub struct FrameReader<S> {
    socket: S,
    bytes: BytesMut,
    frame_bytes_max: usize,
    /// When the first bytes of an incomplete frame arrived.
    began: Option<Instant>,
}

impl<S: AsyncRead + Unpin> FrameReader<S> {
    /// A reader for frames of at most `frame_bytes_max` bytes.
    pub fn new(socket: S, frame_bytes_max: usize) -> Self {
        Self { socket, bytes: BytesMut::new(), frame_bytes_max, began: None }
    }

    /// All frames that have arrived, at least one. Returns `None` once the other end has closed the connection.
    pub async fn frames(&mut self) -> Result<Option<Vec<Bytes>>, ReadError> {
        self.next(None).await
    }

    /// As [`FrameReader::frames`], with a limit for the time without data.
    pub async fn frames_within(&mut self, silence: Duration) -> Result<Option<Vec<Bytes>>, ReadError> {
        self.next(Some(silence)).await
    }

    async fn next(&mut self, silence: Option<Duration>) -> Result<Option<Vec<Bytes>>, ReadError> {
        loop {
            let mut frames = Vec::new();
            while frames.len() < FRAMES_MAX {
                let Some(frame) = take_frame(&mut self.bytes, self.frame_bytes_max)? else { break };
                frames.push(frame);
            }
            if !frames.is_empty() {
                self.began = None;
                return Ok(Some(frames));
            }
            if let Some(silence) = silence {
                self.check_data_rate(silence)?;
            }
            let announced = frame_bytes(&self.bytes, self.frame_bytes_max)?;
            let missing = announced.map_or(0, |total| total.saturating_sub(self.bytes.len()));
            self.bytes.reserve(missing.clamp(READ_BYTES, READ_BYTES_MAX));
            let read = self.socket.read_buf(&mut self.bytes);
            let outcome = match silence {
                None => read.await,
                Some(silence) => timeout(silence, read).await.map_err(|_| ReadError::Silent(silence))?,
            };
            let bytes_read = outcome?;
            if bytes_read == 0 {
                return Ok(None);
            }
        }
    }

    fn check_data_rate(&mut self, silence: Duration) -> Result<(), ReadError> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        let got = self.bytes.len();
        let took = self.began.get_or_insert_with(Instant::now).elapsed();
        if took > frame_time_limit(got, silence) {
            return Err(ReadError::Slow { got, took });
        }
        Ok(())
    }
}

/// The time limit for a frame of which `got` bytes have arrived.
fn frame_time_limit(got: usize, silence: Duration) -> Duration {
    silence + Duration::from_secs_f64(got as f64 / BYTES_PER_SECOND_MIN as f64)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    const SILENCE: Duration = Duration::from_millis(20);

    #[actix::test]
    async fn a_frame_sent_byte_by_byte_times_out() {
        let (mut local, remote) = tokio::io::duplex(64);
        let mut incoming = FrameReader::new(remote, 1 << 20);
        let dribbling = async {
            local.write_all(&(1_u32 << 20).to_le_bytes()).await.unwrap();
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
                local.write_all(&[0]).await.unwrap();
            }
        };
        tokio::select! {
            ended = incoming.frames_within(SILENCE) => {
                assert!(matches!(ended, Err(ReadError::Slow { .. } | ReadError::Silent(_))), "{ended:?}");
            }
            () = dribbling => {}
        }
    }

    #[test]
    fn a_slow_frame_has_a_longer_timeout_than_silence() {
        let silence = Duration::from_secs(5);
        assert_eq!(frame_time_limit(10, silence).as_secs(), 5);
        assert!(frame_time_limit(32 << 20, silence) > Duration::from_secs(500), "32 MiB over half a megabit a second");
    }

    #[actix::test]
    async fn a_silent_connection_times_out() {
        let (_local, remote) = tokio::io::duplex(64);
        let ended = FrameReader::new(remote, 16).frames_within(SILENCE).await;
        assert!(matches!(ended, Err(ReadError::Silent(SILENCE))), "{ended:?}");
    }
}
