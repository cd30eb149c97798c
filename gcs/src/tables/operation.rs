//! The operations of all tables, and the shards that they go to.

use serde::{Deserialize, Serialize};

use super::{
    ActorRead, ActorWrite, EventRead, EventWrite, FunctionRead, FunctionWrite, GroupRead, GroupWrite, HistoryRead,
    HistoryWrite, JobRead, JobWrite, KeyValueRead, KeyValueWrite, NodeRead, NodeWrite, ObjectRead, ObjectWrite,
    TaskRead, TaskWrite, DIRECTORY,
};
use crate::shard::shard_of;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Write {
    Node(NodeWrite),
    Job(JobWrite),
    Function(FunctionWrite),
    Actor(ActorWrite),
    History(HistoryWrite),
    Task(TaskWrite),
    Object(ObjectWrite),
    Group(GroupWrite),
    KeyValue(KeyValueWrite),
    Event(EventWrite),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Read {
    Node(NodeRead),
    Job(JobRead),
    Function(FunctionRead),
    Actor(ActorRead),
    History(HistoryRead),
    Task(TaskRead),
    Object(ObjectRead),
    Group(GroupRead),
    KeyValue(KeyValueRead),
    Event(EventRead),
}

/// The shards that answer a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The shard of this key hash.
    Key(u64),
    /// All shards. The client merges the answers.
    Every,
}

/// Implements `From` for the operations of each table.
macro_rules! from_operations {
    ($($sum:ident :: $variant:ident ( $operation:ty )),+ $(,)?) => {
        $(impl From<$operation> for $sum {
            fn from(operation: $operation) -> Self {
                Self::$variant(operation)
            }
        })+
    };
}

from_operations! {
    Write::Node(NodeWrite), Write::Job(JobWrite), Write::Function(FunctionWrite), Write::Actor(ActorWrite),
    Write::History(HistoryWrite), Write::Task(TaskWrite), Write::Object(ObjectWrite), Write::Group(GroupWrite),
    Write::KeyValue(KeyValueWrite), Write::Event(EventWrite),
    Read::Node(NodeRead), Read::Job(JobRead), Read::Function(FunctionRead), Read::Actor(ActorRead),
    Read::History(HistoryRead), Read::Task(TaskRead), Read::Object(ObjectRead), Read::Group(GroupRead),
    Read::KeyValue(KeyValueRead), Read::Event(EventRead),
}

crate::record::records! { Write = "write", Read = "read" }

impl Write {
    /// The key hash that determines the write's shard. For a batch that may span shards ([`TaskWrite`]), it is the hash of the
    /// first item, so call [`Write::split`] first.
    #[must_use]
    pub fn key_hash(&self) -> u64 {
        match self {
            Self::Node(_) | Self::Job(_) | Self::Actor(_) | Self::Group(_) => DIRECTORY,
            Self::Function(write) => write.key_hash(),
            Self::History(write) => write.key_hash(),
            Self::Task(write) => write.key_hash(),
            Self::Object(write) => write.key_hash(),
            Self::KeyValue(write) => write.key_hash(),
            Self::Event(write) => write.key_hash(),
        }
    }

    /// Splits the write by shard, in the order of the shards.
    ///
    /// # Panics
    /// If `shards` is zero.
    #[must_use]
    pub fn split(self, shards: usize) -> Vec<(usize, Self)> {
        match self {
            Self::Task(write) => {
                write.split(shards).into_iter().map(|(shard, part)| (shard, Self::Task(part))).collect()
            }
            write => vec![(shard_of(write.key_hash(), shards), write)],
        }
    }
}

impl Read {
    /// The shards that answer the read. A read of several ids goes to the shard of the first id, so call [`Read::split`] first.
    #[must_use]
    pub fn route(&self) -> Route {
        match self {
            Self::Node(_) | Self::Job(_) | Self::Actor(_) | Self::Group(_) => Route::Key(DIRECTORY),
            Self::Function(read) => read.route(),
            Self::History(read) => read.route(),
            Self::Task(read) => read.route(),
            Self::Object(read) => read.route(),
            Self::KeyValue(read) => read.route(),
            Self::Event(EventRead::List(_)) => Route::Every,
        }
    }
}
