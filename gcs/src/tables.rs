//! The tables of the control store: typed operations over any [`Store`](crate::store::Store).
//!
//! Invariants:
//! - Applying a write is deterministic: the same rows, write and `now` give the same rows and reply on every replica.
//! - A refused write ([`TableError`]) changes nothing.
//! - A write changes rows of one shard only. Tables that must be consistent across keys (nodes, jobs, the actor directory with its
//!   names, placement groups) have one key hash, [`DIRECTORY`]. Tables with many rows (tasks, objects, call logs, functions, user
//!   values, events) are distributed. An object is in the shard of the task that creates it.
//! - Everything has a bound ([`limits`]), including the work for one operation.

mod actors;
mod detached;
mod error;
mod events;
mod functions;
mod groups;
mod history;
mod jobs;
mod key_value;
pub mod keys;
pub mod limits;
mod nodes;
mod objects;
mod operation;
mod parts;
mod reply;
mod tasks;
mod txn;
mod update;

pub use actors::{ActorRead, ActorStep, ActorWrite, IfExists};
pub use detached::{DetachedActor, RecordChange};
pub use error::{ApplyError, Bound, TableError};
pub use events::{EventRead, EventWrite};
pub use functions::{FunctionRead, FunctionWrite};
pub use groups::{GroupRead, GroupWrite};
pub use history::{HistoryRead, HistoryWrite};
pub use jobs::{JobRead, JobWrite};
pub use key_value::{KeyValueRead, KeyValueWrite};
pub use keys::DIRECTORY;
pub use nodes::{Lease, NodeRead, NodeWrite};
pub use objects::{ObjectRead, ObjectWrite};
pub use operation::{Read, Route, Write};
pub use parts::ReadPart;
pub use reply::{Page, PageRequest, Reply};
pub use tasks::{TaskRead, TaskWrite};
pub use txn::Txn;
pub use update::{Table, Update};
#[cfg(any(test, feature = "suite"))]
pub(crate) use {actors::Holder, events::EventBounds, jobs::LastJob};

/// The result of an operation.
pub type Applied = Result<Reply, ApplyError>;

/// Applies `write` within `txn` at time `now`. After an error, the caller must discard the changes that the write has made in `txn`.
///
/// # Errors
/// [`ApplyError::Rejected`] if the write is refused, which is a regular outcome. Any other error is a failure of the store.
pub fn apply(write: &Write, now: crate::Millis, txn: &mut Txn<'_>) -> Applied {
    match write {
        Write::Node(write) => write.apply(now, txn),
        Write::Job(write) => write.apply(now, txn),
        Write::Function(write) => write.apply(txn),
        Write::Actor(write) => write.apply(now, txn),
        Write::History(write) => write.apply(now, txn),
        Write::Task(write) => write.apply(txn),
        Write::Object(write) => write.apply(txn),
        Write::Group(write) => write.apply(now, txn),
        Write::KeyValue(write) => write.apply(txn),
        Write::Event(write) => write.apply(txn),
    }
}

/// Answers `read` from `txn`.
///
/// # Errors
/// As [`apply`].
pub fn read(read: &Read, txn: &Txn<'_>) -> Applied {
    match read {
        Read::Node(read) => read.answer(txn),
        Read::Job(read) => read.answer(txn),
        Read::Function(read) => read.answer(txn),
        Read::Actor(read) => read.answer(txn),
        Read::History(read) => read.answer(txn),
        Read::Task(read) => read.answer(txn),
        Read::Object(read) => read.answer(txn),
        Read::Group(read) => read.answer(txn),
        Read::KeyValue(read) => read.answer(txn),
        Read::Event(read) => read.answer(txn),
    }
}
