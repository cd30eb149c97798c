//! A framed connection between two processes of a cluster, as an Actix actor: over a Unix socket or a [`session`](super::session).
//!
//! The actor passes received frames in batches to a [`FrameHandler`], on the arbiter where it was started. Any thread can send
//! through a [`FrameSender`].
//!
//! Invariants:
//!
//! - Sending never blocks. The queue of unsent frames is bounded, except for messages that another process waits for.
//! - The end of the connection is reported once.

use std::{io, path::Path, sync::Arc, time::Duration};

use actix::prelude::*;
use bytes::Bytes;
use serde::{de::DeserializeOwned, Serialize};
use tokio::{io::AsyncRead, net::UnixStream, time::timeout};

use crate::net::{
    frame::{decode, FrameError, Refusal, FRAME_BYTES_MAX, NODE_FRAME_BYTES_MAX, PROTOCOL_VERSION},
    frame_reader::FrameReader,
    frame_writer::{FrameWriter, WriteError},
};

/// Time limit for the first message of a caller.
const GREETING_MAX: Duration = Duration::from_secs(5);

pub use crate::net::{
    frame::{read_frame, OUTGOING_BYTES_MAX},
    stream::{Reading, Writing},
};

/// The sending side of a connection, for any thread.
#[derive(Clone)]
pub struct FrameSender(Arc<FrameWriter>);

impl std::fmt::Debug for FrameSender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FrameSender").field("waiting_bytes", &self.0.len()).finish()
    }
}

/// Why a frame was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The other end does not read.
    #[error("the other side reads nothing, and {} MiB are queued", OUTGOING_BYTES_MAX >> 20)]
    Full,
    /// The message is larger than a frame can be.
    #[error("the message has {bytes} bytes, more than the limit of {} MiB", FRAME_BYTES_MAX >> 20)]
    TooLong {
        /// Its encoded size.
        bytes: usize,
    },
    /// The message cannot be encoded.
    #[error("the message cannot be encoded")]
    Unencodable,
}

impl FrameSender {
    /// A sender without a connection. Frames wait until [`Connection::start_on`] is called with it.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::new(FrameWriter::with_frames_up_to(OUTGOING_BYTES_MAX, NODE_FRAME_BYTES_MAX)))
    }

    /// Queues a frame, regardless of how many bytes are unsent.
    ///
    /// # Errors
    /// [`SendError`]; then nothing was sent.
    pub fn send(&self, frame: &impl Serialize) -> Result<(), SendError> {
        self.send_within(usize::MAX, frame)
    }

    /// Queues a frame, unless more than `bytes_max` bytes are unsent.
    ///
    /// # Errors
    /// [`SendError`]; then nothing was sent.
    pub fn send_within(&self, bytes_max: usize, frame: &impl Serialize) -> Result<(), SendError> {
        Ok(self.0.push_within(bytes_max, frame)?)
    }

    /// The number of unsent bytes.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.0.len()
    }

    /// Sends a frame from the calling thread if no other frame is queued. Otherwise queues the frame, without a limit for the queue.
    ///
    /// # Errors
    /// [`SendError`]; then nothing was sent.
    pub fn send_now(&self, frame: &impl Serialize) -> Result<(), SendError> {
        Ok(self.0.push_now(frame)?)
    }

    /// Sets the socket of the connection, to which [`FrameSender::send_now`] writes.
    pub fn write_to(&self, stream: std::os::unix::net::UnixStream) {
        use std::io::Write;
        self.0.write_by(Box::new(move |bytes| (&stream).write(bytes)));
    }
}

impl From<WriteError> for SendError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Full => Self::Full,
            WriteError::TooLong { bytes } => Self::TooLong { bytes },
            WriteError::Unencodable => Self::Unencodable,
        }
    }
}

impl Default for FrameSender {
    fn default() -> Self {
        Self::new()
    }
}

/// Receives the frames of a connection, on its arbiter.
pub trait FrameHandler: 'static {
    /// Handles received frames. None of them is empty.
    ///
    /// # Errors
    /// An invalid frame; the connection is then closed.
    fn frames(&mut self, frames: Vec<Bytes>) -> Result<(), FrameError>;
    /// The connection has ended.
    fn closed(&mut self, reason: &str);
}

/// The actor of one connection.
pub struct Connection {
    halves: Option<(Reading, Writing)>,
    sender: FrameSender,
    handler: Option<Box<dyn FrameHandler>>,
}

impl Connection {
    /// Starts a connection on the current arbiter. Frames that wait in `sender` are sent at once.
    pub fn start_on(
        (reading, writing): (Reading, Writing),
        sender: FrameSender,
        handler: impl FrameHandler,
    ) -> Addr<Self> {
        let handler: Box<dyn FrameHandler> = Box::new(handler);
        Self { halves: Some((reading, writing)), sender, handler: Some(handler) }.start()
    }
}

impl Actor for Connection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let Some((reading, mut writing)) = self.halves.take() else {
            ctx.stop();
            return;
        };
        let Some(mut handler) = self.handler.take() else {
            ctx.stop();
            return;
        };
        let outgoing = self.sender.0.clone();
        let conversation = async move {
            let sending = async {
                // A stopped process reads everything when it continues, so there is no time limit.
                outgoing.write_to(&mut writing, None, Duration::MAX).await;
                // The other process has ended. Reading continues until everything that it had sent is consumed.
                std::future::pending().await
            };
            let reason = tokio::select! {
                reason = read_until_closed(reading, &mut *handler) => reason,
                never = sending => never,
            };
            // Frames that are queued from now on will not be sent.
            outgoing.clear();
            handler.closed(&reason);
        };
        ctx.spawn(conversation.into_actor(self).map(|(), _, ctx| ctx.stop()));
    }
}

/// Returns why the connection has ended.
async fn read_until_closed(reading: Reading, handler: &mut dyn FrameHandler) -> String {
    let mut incoming = FrameReader::new(reading, NODE_FRAME_BYTES_MAX);
    loop {
        let mut frames = match incoming.frames().await {
            Ok(Some(frames)) => frames,
            Ok(None) => return "its connection was closed".to_owned(),
            Err(error) => return error.to_string(),
        };
        frames.retain(|frame| !frame.is_empty());
        if let Err(error) = handler.frames(frames) {
            return error.to_string();
        }
    }
}

#[must_use]
pub fn unix_halves(stream: UnixStream) -> (Reading, Writing) {
    let (reading, writing) = stream.into_split();
    (Box::new(reading), Box::new(writing))
}

/// Connects to a Unix socket and sends the first message.
///
/// # Errors
/// The system's error.
pub fn connect_unix(socket: &Path, hello: &impl Serialize) -> io::Result<std::os::unix::net::UnixStream> {
    use io::Write;
    let mut stream = std::os::unix::net::UnixStream::connect(socket)?;
    let body = actinic_gcs::msgpack::to_vec(hello).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let mut bytes = length.to_le_bytes().to_vec();
    bytes.extend(body);
    stream.write_all(&bytes)?;
    Ok(stream)
}

/// Reads the first message of a caller, and no bytes beyond that message.
///
/// # Errors
/// An invalid message, or none within the time limit.
pub async fn read_hello<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> Result<T, String> {
    use tokio::io::AsyncReadExt;
    let received = async {
        let mut length = [0; 4];
        stream.read_exact(&mut length).await?;
        let bytes = u32::from_le_bytes(length) as usize;
        if bytes > GREETING_BYTES_MAX {
            return Err(io::Error::other(FrameError::TooLong { bytes, max: GREETING_BYTES_MAX }));
        }
        let mut body = vec![0; bytes];
        stream.read_exact(&mut body).await?;
        Ok(body)
    };
    let Ok(body) = timeout(GREETING_MAX, received).await else {
        return Err("no handshake arrived in time".to_owned());
    };
    let body = body.map_err(|error| error.to_string())?;
    decode_hello(&body)
}

/// Checks the version before decoding the rest, since a message of another version may not be decodable.
fn decode_hello<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let mut fields = body;
    rmp::decode::read_array_len(&mut fields).map_err(|error| error.to_string())?;
    let caller = rmp::decode::read_int(&mut fields).map_err(|error| error.to_string())?;
    if caller != PROTOCOL_VERSION {
        return Err(Refusal::Version { caller, listener: PROTOCOL_VERSION }.to_string());
    }
    decode(body).map_err(|error| error.to_string())
}

/// Size limit of the first message. The first message of a driver contains the environment of its workers.
const GREETING_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests;
