//! Replies of the tables. A reply to a write must be small, because the shard stores it for retries.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    spec::{
        ActorInfo, CallEntry, CallLogHead, Checkpoint, Event, FunctionInfo, JobInfo, NodeInfo, ObjectInfo,
        PlacementGroupInfo, TaskSpec,
    },
    ActorId, JobId,
};

/// The requested part of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// [`Page::next`] of the previous page. `None` for the first page.
    pub after: Option<Bytes>,
    /// The maximum number of items, limited to the range from one to [`super::limits::PAGE_LEN_MAX`].
    pub limit: u32,
}

impl Default for PageRequest {
    fn default() -> Self {
        Self { after: None, limit: super::limits::PAGE_LEN_MAX as u32 }
    }
}

/// Part of a listing, ordered by key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The key after which the next page starts. `None` for the last page.
    pub next: Option<Bytes>,
}

/// The reply to an operation that was not refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    Done,
    /// Whether a value was stored.
    Stored(bool),
    /// Whether there was a row to delete.
    Deleted(bool),
    JobId(JobId),
    /// The registered actor, and whether this request registered it.
    Registered {
        actor: ActorId,
        created: bool,
    },
    Incarnation(u32),
    CallLogHead(CallLogHead),
    Node(Option<Box<NodeInfo>>),
    Nodes(Page<NodeInfo>),
    Job(Option<Box<JobInfo>>),
    Jobs(Page<JobInfo>),
    Function(Option<Box<FunctionInfo>>),
    Functions(Page<FunctionInfo>),
    Actor(Option<Box<ActorInfo>>),
    Actors(Page<ActorInfo>),
    Checkpoint(Option<Box<Checkpoint>>),
    /// Call log entries by position.
    CallLog(Page<(u64, CallEntry)>),
    /// Task specifications, one for each requested id.
    Tasks(Vec<Option<Box<TaskSpec>>>),
    /// Objects, one for each requested id.
    Objects(Vec<Option<Box<ObjectInfo>>>),
    ObjectPage(Page<ObjectInfo>),
    PlacementGroup(Option<Box<PlacementGroupInfo>>),
    PlacementGroups(Page<PlacementGroupInfo>),
    Value(Option<Bytes>),
    Keys(Page<Bytes>),
    /// Events by number.
    Events(Page<(u64, Event)>),
    DetachedActors(Page<super::DetachedActor>),
    /// Parts of a detached actor's record by number.
    Parts(Page<(u64, Bytes)>),
    /// Keys with their values.
    Rows(Page<(Bytes, Bytes)>),
}
