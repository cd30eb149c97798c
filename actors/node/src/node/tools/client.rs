//! The tool's side of a connection: sends one request to a node on this or another machine.

use std::{
    io::{self, BufWriter, Read, Write},
    os::unix::net::UnixStream,
    time::Duration,
};

use actinic_actors_base::sorted::OrderBy;
use actinic_actors_wire::{
    net::{
        blocking::{BlockingStream, STALL_MAX},
        connection::read_frame,
        frame::{Purpose, Refusal},
        tls::{HandshakeError, TlsFiles},
        Membership, NetError,
    },
    protocol::run_dir::Found,
};
use parking_lot::Mutex;

use super::{send, write_frame, ToolReply, ToolRequest, SOCKET};
use crate::node::{address::each_of, credentials, members, NodeError};

const FRAME_BYTES: usize = 1 << 20;
/// The time limit for a reply, except for the reply to an upload. A node gathers a report within ten seconds.
const REPLY_MAX: Duration = Duration::from_secs(15);

trait Duplex: Read + Write {}
impl<T: Read + Write> Duplex for T {}

/// A connection for one request.
pub struct ToolConnection(Box<dyn Duplex>);

struct UploadWriter<'a>(&'a mut dyn Write);

impl Write for UploadWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(FRAME_BYTES)];
        if !bytes.is_empty() {
            write_frame(self.0, bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Writes an upload.
pub type WriteUpload<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

fn time_limit(request: &ToolRequest) -> Duration {
    if matches!(request, ToolRequest::Submit(_)) {
        STALL_MAX
    } else {
        REPLY_MAX
    }
}

impl ToolConnection {
    /// Connects to a node of this machine.
    ///
    /// # Errors
    /// If the node has ended, or runs a release that has no socket for tools.
    pub fn local(node: &Found, request: &ToolRequest) -> io::Result<Self> {
        let stream = UnixStream::connect(node.path.join(SOCKET))?;
        stream.set_read_timeout(Some(time_limit(request)))?;
        stream.set_write_timeout(Some(time_limit(request)))?;
        Ok(Self(Box::new(stream)))
    }

    /// # Errors
    /// If the connection or `upload` fails. The request may have taken effect.
    pub fn exchange(mut self, request: &ToolRequest, upload: Option<WriteUpload<'_>>) -> io::Result<ToolReply> {
        send(&mut self.0, request)?;
        if let Some(upload) = upload {
            let mut frames = BufWriter::with_capacity(FRAME_BYTES, UploadWriter(&mut self.0));
            upload(&mut frames)?;
            frames.flush()?;
            drop(frames);
            write_frame(&mut self.0, &[])?;
            self.0.flush()?;
        }
        read_frame(&mut self.0)
    }
}

/// The nodes of a cluster, as a tool of another machine reaches them.
pub struct RemoteNodes {
    membership: Membership,
    /// The given addresses, then those of the replicas. The address that answered most recently is moved to the front.
    addresses: Mutex<Vec<String>>,
}

impl RemoteNodes {
    /// `nodes` are addresses, separated by commas.
    ///
    /// # Errors
    /// If none of them accepts the credentials.
    pub fn discover(nodes: &str, token: Option<String>, files: Option<&TlsFiles>) -> Result<Self, NodeError> {
        let credentials = credentials::of_caller(token, files)?;
        let (cluster, shards) = members::discover(nodes, &credentials)?;
        let mut addresses: Vec<String> = each_of(nodes).map(str::to_owned).collect();
        for replica in shards.concat() {
            let is_given = each_of(nodes).any(|given| given == replica);
            if !is_given {
                addresses.push(replica);
            }
        }
        Ok(Self { membership: Membership { cluster, ..credentials }, addresses: Mutex::new(addresses) })
    }

    /// The id of the cluster.
    #[must_use]
    pub fn cluster(&self) -> u128 {
        self.membership.cluster
    }

    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.addresses.lock().clone()
    }

    /// Moves the address of a node that has answered to the front, so that it is tried first.
    pub fn prefer(&self, address: &str) {
        // The sort is stable, and `false` comes before `true`.
        self.addresses.lock().order_by_key(|other| other != address);
    }

    /// # Errors
    /// If the node cannot be reached, or refuses. The kind is `PermissionDenied` after a rotation of the token or a restore of the cluster.
    pub fn connect(&self, address: &str, request: &ToolRequest) -> io::Result<ToolConnection> {
        let stream = BlockingStream::call(address, &self.membership, Purpose::Tool).map_err(|error| match error {
            // `1..` excludes the cluster id 0, with which a head answers while it waits for its cluster.
            NetError::Tls { source: HandshakeError::Fingerprint, .. }
            | NetError::Refused { refusal: Refusal::Token | Refusal::Cluster { here: 1.., .. }, .. } => {
                io::Error::new(io::ErrorKind::PermissionDenied, error)
            }
            _ => io::Error::other(error),
        })?;
        Ok(ToolConnection(Box::new(stream.with_patience(time_limit(request)))))
    }
}
