//! Finds the host of an entity, and moves partitions between hosts. [`system`] starts the parts that a process needs.
//!
//! # Moves and drains
//!
//! - A move parks new calls, except calls from moving entities, since a running call or hook may wait for such calls. The move is
//!   abandoned if running calls do not end, since a forced move would make those calls fail.
//! - A state that is not durable moves through the storage. The epochs of the storage keep an old state from returning, on a cluster and
//!   among replicas.
//! - An entity stays open until there is room for its hook `stopping`. Otherwise waiting hooks would take all threads, and closed
//!   entities would block their calls.
//! - A drain passivates entities before and after it stops actors: a call activates an entity again, but a stopped actor refuses calls.
//! - Only partitions with a kept `Reply` fire reminders during a drain. A reply may need a reminder, but firing all reminders would keep
//!   the drain from ending.
//! - If several jobs drain together, the last job keeps its hosts for the hooks. It closes these hosts to clients, since clients would
//!   activate entities without end.
//!
//! # Replicas
//!
//! | | cluster | replicas | simulation |
//! |---|---|---|---|
//! | the directory is in | the control store | the storage | rows in memory |
//! | a dead host is found by | the control store | counts in the storage | the same counts |
//! | requests travel by | calls to an actor | links | delayed packets |
//!
//! All three use the same cores for the directory, the lease, moves, routes and the ledger (`actors/entities/src/entities/core.rs`).
//!
//! - The directory is changed with a claim, a read and a commit, so any `Storage` supports replicas without a further method.
//! - A replica renews its lease through a connection of its own. If renewals waited behind the commits of a busy host, the replica would
//!   look dead.
//! - A replica announces the length of its lease, which follows the latency of the storage. A lease of fixed length would expire before
//!   a slow renewal.
//! - A transaction in PostgreSQL is sent whole, so a frozen replica holds no lock.
//! - A link has the handshake and the encryption of a cluster, but does not resume like a session. Receipts already cover a lost
//!   connection.
//! - A call to the replica's own host is encoded like any other, so no behaviour depends on where an entity is.

pub(crate) mod client;
pub(crate) mod direct;
pub(crate) mod directory;
mod host_actor;
pub(crate) mod keeper;
pub(crate) mod member;
mod mover;
#[cfg(feature = "web")]
mod probe;
pub(crate) mod remote_call;
pub(crate) mod replica;
mod router;
pub(crate) mod system;
