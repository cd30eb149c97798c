//! A session: an ordered byte stream between two processes that outlives their TCP connections.
//!
//! A connection can be reset or fall silent while both processes live. TCP then does not tell which bytes have arrived. So a session
//! numbers its bytes, and keeps them until the other end acknowledges them (as in RFC 9293, section 3.4). On a new *path*, it sends
//! all unacknowledged bytes again, and the receiver skips duplicates. A path is a TCP connection, or a relay through the nodes.
//!
//! ```text
//! segment   length (u32)   offset (u64)   acknowledged (u64)   payload        all little-endian
//! ```
//!
//! A segment without a payload is a keepalive. The length `u32::MAX` is a *reset*: its sender has ended the session.
//!
//! [`core`] has the protocol. `node::sessions` runs it between nodes, and `core_worker::poller::session` runs it between processes.

pub mod core;

/// A session between nodes ends after this time without a connection, in milliseconds. The limit is longer than a node's default
/// lease. Time counts only while the node can reach the control store.
pub const SUSPENDED_MS_MAX: u64 = 15_000;

/// The longest time by which a session delays a message, in milliseconds. A timeout that treats a missing message as lost must be at
/// least this long.
pub const DELAY_MS_MAX: u64 = SUSPENDED_MS_MAX + 5_000;
