//! Sends and receives on one connection of a link, until the connection ends. Frames are read no faster than the link handles them.

use std::{io::ErrorKind, time::Duration};

use actix::{Message, WeakAddr};

use super::{core::SILENCE_MS_MAX, ShardLink};
use crate::{
    gcs::client::messages::AnswerFrame,
    net::{
        frame::FRAME_BYTES_MAX,
        frame_reader::{FrameReader, ReadError},
        frame_writer::FrameWriter,
        stream::Stream,
        NetError,
    },
};

/// The connection ends if the shard reads nothing for this time.
const STALL_MAX: Duration = Duration::from_millis(SILENCE_MS_MAX);

/// A connection is open. The replica has sent these addresses of the shard's replicas.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Connected {
    pub(super) attempt: u64,
    pub(super) addresses: Vec<String>,
}

/// Received frames; empty if only a keepalive has arrived.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReceivedFrames {
    pub(super) attempt: u64,
    pub(super) frames: Vec<AnswerFrame>,
}

/// Writes the frames of `outgoing` and passes received frames to `link`, until the connection ends. Returns the reason for the end.
pub(super) async fn converse(
    stream: Stream,
    outgoing: &FrameWriter,
    attempt: u64,
    link: &WeakAddr<ShardLink>,
    address: String,
) -> NetError {
    let (reader, mut writer) = stream.split();
    let mut incoming = FrameReader::new(reader, FRAME_BYTES_MAX);
    let reading = async {
        loop {
            let bodies = match incoming.frames().await {
                Ok(Some(bodies)) => bodies,
                Ok(None) => return ReadError::Io(ErrorKind::ConnectionAborted.into()),
                Err(error) => return error,
            };
            let mut frames = Vec::with_capacity(bodies.len());
            for body in bodies.into_iter().filter(|body| !body.is_empty()) {
                match crate::net::frame::decode(&body) {
                    Ok(frame) => frames.push(frame),
                    Err(error) => return error.into(),
                }
            }
            let Some(link) = link.upgrade() else { return ReadError::Io(ErrorKind::ConnectionAborted.into()) };
            // Waits until the link has handled the frames.
            let _ = link.send(ReceivedFrames { attempt, frames }).await;
        }
    };
    let error = tokio::select! {
        error = reading => error,
        error = outgoing.write_to(&mut writer, None, STALL_MAX) => error.into(),
    };
    error.at(address)
}
