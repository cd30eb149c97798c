//! The wire format: the messages of the handshake, and frames.
//!
//! ```text
//! preamble   8 bytes of magic, then the protocol version (u16, little-endian): the same in every version
//! frame      length (u32, little-endian), then so many bytes; an empty frame is a keepalive
//!
//! caller ── preamble, frame of a nonce ──►                     the handshake: frames of at most HELLO_BYTES_MAX
//!        ◄── preamble, frame of HandshakeReply::Challenge ── listener
//!        ── frame: proof of the token, Handshake ──►
//!        ◄── frame: proof of the token, HandshakeReply ──
//!        ◄═════════ frames ══════════►                         at most FRAME_BYTES_MAX each
//! ```
//!
//! [`super::proof`] describes the proofs. The token itself is never sent.
//!
//! Invariants:
//!
//! - Every length is checked against its limit before it is used.
//! - Invalid input never causes a panic.
//! - A refusal states its reason. A caller without the token learns nothing else.

use std::{fmt, io};

use actinic_gcs::{ids::ReplicaId, shard::ClientId};
use bytes::{Buf, Bytes, BytesMut};
use serde::{de::DeserializeOwned, Deserialize, Serialize};
use thiserror::Error;

/// The first bytes of every connection.
pub const MAGIC: [u8; 8] = *b"ACTGCS\r\n";
/// All processes of a cluster or a service have the same version. Raise it in a release that changes any message between them.
/// It is never 36, which a node of version 35 would accept.
pub const PROTOCOL_VERSION: u16 = 38;
pub const PREAMBLE_BYTES: usize = MAGIC.len() + 2;
/// Size limit of a frame during the handshake.
pub const HELLO_BYTES_MAX: usize = 64 << 10;
/// Size limit of any other frame.
pub const FRAME_BYTES_MAX: usize = 32 << 20;
/// Size limit of an actor's saved state.
pub const STATE_BYTES_MAX: usize = 512 << 20;
/// Size limit of a frame to or from a node. It has room for an actor's saved state and the arguments of its constructor.
pub const NODE_FRAME_BYTES_MAX: usize = STATE_BYTES_MAX + FRAME_BYTES_MAX;
/// The size of a frame's length field.
pub const LENGTH_BYTES: usize = 4;
/// Limit of the unsent bytes of a connection.
pub const OUTGOING_BYTES_MAX: usize = 256 << 20;

/// Random bytes that one end generates for one connection.
pub type Nonce = [u8; 32];

/// The secret that all processes of a cluster share. It is neither printed nor sent: [`super::proof`] proves it.
#[derive(Clone)]
pub struct Token(String);

impl Token {
    /// A token with this secret.
    ///
    /// # Errors
    /// [`EmptyToken`].
    pub fn new(secret: impl Into<String>) -> Result<Self, EmptyToken> {
        let secret = secret.into();
        if secret.is_empty() {
            return Err(EmptyToken);
        }
        Ok(Self(secret))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// An empty token, which would protect nothing.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("the cluster's token is empty; give one of some length, the same everywhere")]
pub struct EmptyToken;

/// What a connection is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// A replica sends messages to another one of its group, in one direction.
    Peer {
        /// The shard.
        shard: usize,
        /// The caller.
        from: ReplicaId,
        /// The intended receiver.
        to: ReplicaId,
        /// The caller's own address. A replica that has just joined does not know the others' addresses, and needs this one to answer.
        address: Option<String>,
    },
    /// A client sends requests to one shard.
    Client {
        /// The shard.
        shard: usize,
        /// The caller.
        client: ClientId,
    },
    /// Administration, by an operator's command.
    Admin,
    /// Opens or resumes a session between nodes.
    Node(Box<NodeSessionRequest>),
    /// A node fetches objects.
    Objects(actinic_gcs::NodeId),
    /// A joining node requests the cluster's certificate and key.
    Identity,
    /// A process connects to a worker of another node.
    Process {
        /// The caller: its node, and its number there.
        from: (actinic_gcs::NodeId, actinic_gcs::WorkerId),
        /// The intended receiver.
        to: (actinic_gcs::NodeId, actinic_gcs::WorkerId),
        /// The number of the session among the caller's sessions. If the listener knows the number, that session is resumed.
        call: u32,
        /// Connections between the two processes that the caller has closed: the node and number of the process that opened each
        /// one, and the number of the attempt.
        closed_connections: Vec<(actinic_gcs::NodeId, actinic_gcs::WorkerId, u32)>,
    },
    /// A tool requests a backup from the node that leads the control store.
    Backup,
    /// A replica of a service calls the entities of another replica.
    Entities,
    /// A tool of another machine sends one request.
    Tool,
    /// A rank of a collective group connects to the previous rank, which listens on this address.
    Ring(String),
    /// The node that writes a backup requests the rows of this shard from its leader. Only clusters with several shards use it.
    BackupShard(usize),
}

/// Names a session between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSessionRequest {
    pub from: actinic_gcs::spec::NodeSpec,
    /// The intended receiver. Another node may have its address by now.
    pub to: actinic_gcs::NodeId,
    /// The number of earlier sessions between the two nodes.
    pub number: u64,
}

/// The caller's request. It follows a proof of the token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Handshake {
    /// The cluster that the caller expects.
    pub cluster: u128,
    pub purpose: Purpose,
}

/// The listener's replies during the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandshakeReply {
    /// The caller has to prove the token for this nonce.
    Challenge(Nonce),
    /// The connection is open.
    Accepted {
        /// The addresses of the shard's replicas, as far as the listener knows them. The caller's list may be outdated.
        addresses: Vec<String>,
    },
    /// The listener closes the connection.
    Refused(Refusal),
}

/// Why a connection is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The protocol versions differ.
    #[error(
        "the caller speaks version {caller} of Actinic's protocol, the listener version {listener}; build all programs and the \
         command with one release of Actinic, stop all nodes and replicas of the other release, and start the new ones on the \
         same data"
    )]
    Version {
        /// The caller's version.
        caller: u16,
        /// The listener's version.
        listener: u16,
    },
    /// The caller has no token, or a wrong one.
    #[error("the cluster's token is missing or wrong; give the one that the whole cluster was started with")]
    Token,
    /// The listener belongs to another cluster.
    #[error("the caller expects cluster {asked:032x}, but this is cluster {here:032x}; check the address and the cluster's id")]
    Cluster {
        /// The expected cluster.
        asked: u128,
        /// The listener's cluster.
        here: u128,
    },
    /// The process has no replica of the shard.
    #[error("there is no replica of shard {0} here")]
    Shard(usize),
    /// The process has another replica of the shard.
    #[error("{asked} of shard {shard} is not here: this is {here}")]
    Replica {
        /// The shard.
        shard: usize,
        /// The requested replica.
        asked: ReplicaId,
        /// The replica of this process.
        here: ReplicaId,
    },
    /// The port now belongs to another worker.
    #[error("another process of the cluster now uses this address")]
    OtherProcess,
    /// The process serves only the control store.
    #[error("this process serves the control store only: it is no node")]
    NoNode,
    /// The caller does not use TLS, and the listener requires it.
    #[error(
        "the listener speaks TLS and the caller does not; give the whole join token, as `actinic token` prints it on a node \
         of the cluster"
    )]
    Plaintext,
    /// The cluster uses the operator's certificates, so it has none to hand out.
    #[error(
        "this cluster has no certificate of its own to hand out; give this node one: --tls-ca, --tls-cert, --tls-key"
    )]
    NoIdentity,
    /// Too many connections are open.
    #[error("{max} connections are open, which is the limit")]
    Full {
        /// The limit.
        max: usize,
    },
    /// The caller's message is invalid.
    #[error("the caller's handshake is invalid")]
    Garbled,
}

impl Refusal {
    /// Whether a caller accepts this refusal from a listener that has not proved the token. These refusals are sent before the
    /// proof.
    pub(super) fn needs_no_proof(&self) -> bool {
        matches!(self, Self::Version { .. } | Self::Token | Self::Plaintext | Self::Garbled)
    }
}

/// Why received bytes are invalid.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum FrameError {
    /// Another protocol.
    #[error("the other side does not speak the control store's protocol")]
    Foreign,
    /// A length above its limit.
    #[error("a frame claims {bytes} bytes, and {max} are allowed")]
    TooLong {
        /// The length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// A message of the handshake that is too short for its proof.
    #[error("a message of the handshake has no proof of the cluster's token")]
    Unproven,
    /// The body cannot be decoded.
    #[error("a frame cannot be decoded")]
    Malformed(#[from] rmp_serde::decode::Error),
    /// An invalid message of a replica.
    #[cfg(feature = "cluster")]
    #[error(transparent)]
    Peer(#[from] actinic_gcs::replica::WireError),
}

/// The first bytes of a connection with this protocol version.
#[must_use]
pub fn preamble(version: u16) -> [u8; PREAMBLE_BYTES] {
    let mut bytes = [0; PREAMBLE_BYTES];
    bytes[..MAGIC.len()].copy_from_slice(&MAGIC);
    bytes[MAGIC.len()..].copy_from_slice(&version.to_le_bytes());
    bytes
}

/// The protocol version in a preamble.
///
/// # Errors
/// [`FrameError::Foreign`] if this is not a preamble.
pub fn version_of(preamble: [u8; PREAMBLE_BYTES]) -> Result<u16, FrameError> {
    match preamble {
        [magic @ .., low, high] if magic == MAGIC => Ok(u16::from_le_bytes([low, high])),
        _ => Err(FrameError::Foreign),
    }
}

/// Removes the first frame from the buffer. Returns `None` if it is not complete.
///
/// # Errors
/// [`FrameError::TooLong`].
pub fn take_frame(bytes: &mut BytesMut, max: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(total) = frame_bytes(bytes, max)? else { return Ok(None) };
    if bytes.len() < total {
        return Ok(None);
    }
    let mut frame = bytes.split_to(total);
    frame.advance(LENGTH_BYTES);
    Ok(Some(frame.freeze()))
}

/// The size of the first frame including its length field. Returns `None` if the length has not arrived.
///
/// # Errors
/// [`FrameError::TooLong`].
pub fn frame_bytes(bytes: &[u8], max: usize) -> Result<Option<usize>, FrameError> {
    let Some(length) = bytes.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
    if length > max {
        return Err(FrameError::TooLong { bytes: length, max });
    }
    Ok(Some(length + LENGTH_BYTES))
}

/// Decodes the body of a frame.
///
/// # Errors
/// [`FrameError::Malformed`].
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, FrameError> {
    Ok(actinic_gcs::msgpack::from_slice(body)?)
}

/// Reads one frame from a blocking connection.
///
/// # Errors
/// The system's error, or an invalid frame.
pub fn read_frame<T: serde::de::DeserializeOwned>(stream: &mut impl io::Read) -> io::Result<T> {
    use io::Read;
    let mut length = [0; LENGTH_BYTES];
    let mut body = Vec::new();
    // An empty frame is a keepalive, and is skipped.
    while body.is_empty() {
        stream.read_exact(&mut length)?;
        let bytes = u32::from_le_bytes(length) as usize;
        if bytes > FRAME_BYTES_MAX {
            return Err(io::Error::other(FrameError::TooLong { bytes, max: FRAME_BYTES_MAX }));
        }
        // The buffer grows with the received data, not with the announced length.
        let read = stream.by_ref().take(bytes as u64).read_to_end(&mut body)?;
        if read < bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    decode(&body).map_err(io::Error::other)
}
