//! Connections between machines: handshake, encryption, frames and limits.
//!
//! ```text
//! caller ── TCP ──► listener ── at most 256 pending handshakes ── TLS 1.3 ── preamble, Handshake ── at most 1,024 connections
//! ```
//!
//! All connections between machines open with the same `handshake`: those of replicas, clients, nodes, workers and operators. The
//! handshake states the [`Purpose`](frame::Purpose) of the connection. The result is a [`Stream`](stream::Stream), encrypted or not,
//! which can move to another thread.
//!
//! A cluster that other machines can reach is encrypted ([`tls`]). By default all nodes present one certificate, and the join token
//! names its fingerprint. Within the connection, both ends prove that they have the token ([`proof`]).
//!
//! Invariants:
//! - Lengths, queues, connections, and the time for each remote operation have limits.
//! - Invalid input never causes a panic, and every refusal has a reason.
//! - Beyond loopback everything is encrypted, and a caller needs a token or a certificate. There is no setting to change this.
//! - The token is never sent.
//!
//! # Limits
//!
//! | connections | limit |
//! |---|---|
//! | pending handshakes of a listener | 256; a new one replaces the oldest of the busiest host (IPv6: /64 network) |
//! | duration of a handshake | 5 s |
//! | frame of a handshake | 64 KiB |
//! | certificate and key of a join token | 16 KiB |
//! | connections of a node | 1,024 to 65,536, by the limit of open files (`NetLimits::connections_max`) |
//! | connections of a worker | 4,096 |
//! | silence before a session reconnects | 3 s, with a keepalive each second |
//! | unacknowledged data of a session | 16 MiB each way |
//! | frame | 32 MiB, or 544 MiB to and from a node; allocated as data arrives |
//! | duration of a frame to the control store | 10 s, plus 1 s for each 64 KiB |
//! | memory of a decoded frame | 8 MiB plus 128 times its length |
//! | unsent data for a process or node | calls wait from 64 MiB; tasks and calls fail from 256 MiB; replies are still sent |
//! | unsent data for a replica | 16 MiB |
//! | unsent data for a client of the control store | 64 MiB of changes, 1 GiB of replies |
//! | log lines about refused connections | 20 a minute; further ones are counted |

#[cfg(feature = "cluster")]
pub mod blocking;
#[cfg(feature = "cluster")]
pub mod connection;
#[cfg(feature = "tls")]
mod error;
#[cfg(feature = "cluster")]
mod fetch_identity;
pub mod foreign_socket;
pub mod frame;
#[cfg(feature = "tls")]
pub mod frame_reader;
#[cfg(feature = "tls")]
pub mod frame_writer;
#[cfg(feature = "tls")]
pub mod handshake;
#[cfg(feature = "tls")]
mod membership;
pub mod own_address;
#[cfg(feature = "tls")]
pub mod pending_handshakes;
#[cfg(feature = "tls")]
pub mod proof;
#[cfg(feature = "cluster")]
pub mod rejection_log;
#[cfg(feature = "cluster")]
pub mod session;
#[cfg(feature = "tls")]
pub mod stream;
#[cfg(feature = "tls")]
pub mod tls;

use std::time::Duration;

pub use self::frame::{Refusal, Token};
#[cfg(feature = "tls")]
pub use self::{
    error::{NetError, ServerError},
    handshake::is_beyond_loopback,
    membership::Membership,
};
#[cfg(feature = "cluster")]
pub use self::{
    fetch_identity::{ask_identity, connect},
    rejection_log::RejectedCaller,
};

/// The limits of a process that serves shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetLimits {
    /// Simultaneous connections.
    pub connections_max: usize,
    /// Unsent changes for one client, in bytes; beyond this limit the connection is closed. For replies, the limit is 16 times as
    /// high.
    pub outgoing_bytes_max: usize,
    /// Time limit for the handshake.
    pub handshake_max: Duration,
    /// How long the other end can leave data unread.
    pub stall_max: Duration,
    /// How long the other end may stay silent.
    pub idle_max: Duration,
}

impl Default for NetLimits {
    fn default() -> Self {
        Self {
            connections_max: 1_024,
            outgoing_bytes_max: 64 << 20,
            handshake_max: Duration::from_secs(5),
            stall_max: Duration::from_secs(10),
            idle_max: Duration::from_secs(10),
        }
    }
}
