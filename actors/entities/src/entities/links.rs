//! Links between the replicas of a service: ordered packets in both directions, until the link closes.
//!
//! A link is a connection with the [handshake](actinic_actors_wire::net) of a cluster. Each replica has its own certificate, which the
//! replica's entry in the directory names. Both ends prove that they have the secret of the service. A link does not resume: the receipts
//! of calls cover a loss.
//!
//! Invariants:
//! - The events of a link are `Opened`, its packets, and `Closed`. A link that never opens has only `Closed`.
//! - A link that carries nothing, not even a keepalive, closes after [`SILENCE_MAX`].

#[cfg(feature = "tls")]
mod tcp;

use std::{sync::Arc, time::Duration};

use actinic_actors_wire::net::frame::NODE_FRAME_BYTES_MAX;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[cfg(feature = "tls")]
pub use self::tcp::TcpNetwork;

/// The size limit of a packet.
pub const PACKET_BYTES_MAX: usize = NODE_FRAME_BYTES_MAX;
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The id of a link is never zero.
pub type LinkId = u64;

/// Where a replica accepts links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub address: String,
    /// The fingerprint of the replica's certificate.
    pub fingerprint: String,
}

#[derive(Debug)]
pub enum LinkEvent {
    Opened,
    Packet(Bytes),
    Closed(String),
}

/// Receives the events of all links of a replica. It must not block.
pub type OnLinkEvent = Arc<dyn Fn(LinkId, LinkEvent) + Send + Sync>;

/// No method blocks, and no method reports an event before it returns.
pub trait Network: Send + Sync {
    fn endpoint(&self) -> Endpoint;
    fn dial(&self, to: &Endpoint) -> LinkId;
    /// A packet for a closed link is dropped. A packet must not be empty or larger than [`PACKET_BYTES_MAX`].
    fn send(&self, link: LinkId, packet: Bytes);
    fn close(&self, link: LinkId);
}
