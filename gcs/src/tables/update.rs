//! Watched tables: the tables that clients can subscribe to.
//!
//! Lineage, call logs, checkpoints and leases are not watched, because they change too often.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    record::{self, RecordError},
    spec::{ActorInfo, Event, FunctionInfo, JobInfo, NodeInfo, ObjectInfo, PlacementGroupInfo},
    store::Column,
};

/// A table with subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Table {
    Nodes,
    Jobs,
    Functions,
    Actors,
    Objects,
    PlacementGroups,
    KeyValue,
    Events,
}

impl Table {
    /// Every watched table.
    pub const ALL: [Self; 8] = [
        Self::Nodes,
        Self::Jobs,
        Self::Functions,
        Self::Actors,
        Self::Objects,
        Self::PlacementGroups,
        Self::KeyValue,
        Self::Events,
    ];

    /// The column with the table's rows.
    #[must_use]
    pub fn column(self) -> Column {
        match self {
            Self::Nodes => Column::Nodes,
            Self::Jobs => Column::Jobs,
            Self::Functions => Column::Functions,
            Self::Actors => Column::Actors,
            Self::Objects => Column::Objects,
            Self::PlacementGroups => Column::PlacementGroups,
            Self::KeyValue => Column::KeyValue,
            Self::Events => Column::Events,
        }
    }
}

/// A decoded row of a watched table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    Node(Box<NodeInfo>),
    Job(Box<JobInfo>),
    Function(Box<FunctionInfo>),
    Actor(Box<ActorInfo>),
    Object(Box<ObjectInfo>),
    PlacementGroup(Box<PlacementGroupInfo>),
    Value(Bytes),
    Event(Box<Event>),
}

impl Update {
    /// Decodes a row of `table`.
    ///
    /// # Errors
    /// [`RecordError`] if the bytes are not a valid row.
    pub fn decode(table: Table, value: &Bytes) -> Result<Self, RecordError> {
        Ok(match table {
            Table::Nodes => Self::Node(record::decode(value)?),
            Table::Jobs => Self::Job(record::decode(value)?),
            Table::Functions => Self::Function(record::decode(value)?),
            Table::Actors => Self::Actor(record::decode(value)?),
            Table::Objects => Self::Object(record::decode(value)?),
            Table::PlacementGroups => Self::PlacementGroup(record::decode(value)?),
            Table::KeyValue => Self::Value(value.clone()),
            Table::Events => Self::Event(record::decode(value)?),
        })
    }
}

impl<R: record::Record> record::Record for Box<R> {
    const NAME: &'static str = R::NAME;
    const VERSION: u8 = R::VERSION;
}
