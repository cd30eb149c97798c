//! Answers the requests of tools: on a Unix socket for tools of this machine, and on the node's port for any tool with the token.
//!
//! A connection has one request and its reply, and a thread of its own. An upload follows its request in frames, and an empty
//! frame ends it.

pub mod client;

use std::{
    io::{self, Read, Write},
    sync::Arc,
};

use actinic_actors_base::{error::sentence, spawn};
use actinic_actors_wire::{
    net::{
        blocking::{BlockingStream, STALL_MAX},
        connection::read_frame,
        stream::Stream,
    },
    protocol::{ClusterStatus, DrainMessage},
    state::submission::{LogPart, LogStart, Submission, SubmissionRequest},
};
use actinic_gcs::NodeId;
use bytes::Bytes;
use futures::executor::block_on;
use serde::{Deserialize, Serialize};
use tokio::net::UnixListener;

use super::{
    local_listener,
    submissions::{intake, package::UPLOAD_BYTES_MAX, table},
    NodeShared,
};

/// The name of the socket in the node's folder.
const SOCKET: &str = "tool.sock";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToolRequest {
    Status,
    /// Begins or cancels the drain of any node.
    Drain {
        node: NodeId,
        is_on: bool,
    },
    /// An encoded [`Want`](actinic_actors_wire::state::Want).
    State(Bytes),
    Submit(Box<SubmissionRequest>),
    /// One submission, or all.
    Submissions(Option<u64>),
    Stop(u64),
    Log(u64, LogStart),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToolReply {
    Done,
    Status(Box<ClusterStatus>),
    /// An encoded [`Report`](actinic_actors_wire::state::Report).
    State(Bytes),
    Submissions(Vec<Submission>),
    Log(LogPart),
    Refused(String),
}

fn write_frame(to: &mut dyn Write, body: &[u8]) -> io::Result<()> {
    let length = (body.len() as u32).to_le_bytes();
    to.write_all(&[&length[..], body].concat())
}

fn send(to: &mut dyn Write, message: &impl Serialize) -> io::Result<()> {
    let body = actinic_gcs::msgpack::to_vec(message).map_err(io::Error::other)?;
    write_frame(to, &body)?;
    to.flush()
}

/// Reads the frames of an upload. A connection that ends before the empty frame is an error.
struct UploadReader<'a> {
    from: &'a mut dyn Read,
    /// The number of unread bytes in the present frame: 0 between two frames, and `None` after the end of the upload.
    left: Option<usize>,
}

impl Read for UploadReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.left == Some(0) {
            let mut length = [0; 4];
            self.from.read_exact(&mut length)?;
            let length = u32::from_le_bytes(length) as usize;
            self.left = if length == 0 { None } else { Some(length) };
        }
        let Some(left) = self.left else { return Ok(0) };
        let bytes = left.min(into.len());
        self.from.read_exact(&mut into[..bytes])?;
        self.left = Some(left - bytes);
        Ok(bytes)
    }
}

/// Opens the socket for tools of this machine.
pub(super) fn open(shared: Arc<NodeShared>) -> io::Result<()> {
    let listener = UnixListener::bind(shared.folder.path().join(SOCKET))?;
    spawn::local(async move {
        loop {
            match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
                Ok(stream) => serve_in_thread(shared.clone(), move || {
                    stream.set_nonblocking(false)?;
                    stream.set_read_timeout(Some(STALL_MAX))?;
                    stream.set_write_timeout(Some(STALL_MAX))?;
                    Ok(stream)
                }),
                Err(_) => tokio::time::sleep(local_listener::ACCEPT_AGAIN).await,
            }
        }
    });
    Ok(())
}

pub(super) fn serve_remote(shared: Arc<NodeShared>, stream: Stream) {
    serve_in_thread(shared, move || BlockingStream::accept(stream));
}

fn serve_in_thread<S: Read + Write>(shared: Arc<NodeShared>, open: impl FnOnce() -> io::Result<S> + Send + 'static) {
    let serve = move || {
        let mut stream = open()?;
        let request = read_frame(&mut stream)?;
        let reply = answer(&shared, request, &mut stream)?;
        send(&mut stream, &reply)
    };
    let serve_and_log =
        move || serve().inspect_err(|error| tracing::debug!(%error, "the connection to a tool has failed"));
    if let Err(error) = std::thread::Builder::new().name("actinic-tool".to_owned()).spawn(serve_and_log) {
        tracing::warn!(%error, "cannot answer a tool");
    }
}

/// An error closes the connection, so that the tool tries another node.
fn answer(shared: &NodeShared, request: ToolRequest, stream: &mut dyn Read) -> io::Result<ToolReply> {
    Ok(match request {
        ToolRequest::Status => ToolReply::Status(Box::new(block_on(local_listener::status(shared)))),
        ToolRequest::Drain { node, is_on } => {
            shared.to_drainer(node, DrainMessage::Request(is_on));
            ToolReply::Done
        }
        ToolRequest::State(want) => {
            let report = block_on(shared.addresses.report(want)).ok_or(io::ErrorKind::BrokenPipe)?;
            ToolReply::State(report)
        }
        ToolRequest::Submit(request) => {
            // The limit is doubled, since the stream also has the headers of the files.
            let mut upload = UploadReader { from: stream, left: Some(0) }.take(2 * UPLOAD_BYTES_MAX);
            let submitted = intake::submit(shared, &request, &mut upload);
            // The tool reads a refusal only after it has sent everything.
            io::copy(&mut upload, &mut io::sink())?;
            match submitted {
                Ok(submission) => ToolReply::Submissions(vec![submission]),
                Err(why) => ToolReply::Refused(sentence(&why)),
            }
        }
        ToolRequest::Submissions(id) => ToolReply::Submissions(table::list(&shared.gcs, id)?),
        ToolRequest::Stop(id) => {
            intake::stop(shared, id)?;
            ToolReply::Done
        }
        ToolRequest::Log(id, from) => ToolReply::Log(table::read_log(&shared.gcs, id, from)?),
    })
}
