//! Values and references as they travel between processes.
//!
//! Invariant: a [`WireValue`] contains its bytes or a locator, never both.

use actinic_actors_base::options::OverflowPolicy;
use actinic_gcs::{ActorId, ObjectId, TaskId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ClassSpec, ProcessId, RunTask, WireOutcome};
use crate::{net::frame::FRAME_BYTES_MAX, protocol::Locator};

/// The maximum total size of the values in one message. The rest of the message's frame is for names and references.
pub const VALUES_BYTES_MAX: usize = FRAME_BYTES_MAX - (4 << 20);

/// A handle to an actor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WireActor {
    pub id: ActorId,
    /// The Rust type of the actor's state.
    pub type_name: String,
    /// Class and name, for messages to users.
    pub label: String,
    pub is_named: bool,
    /// Whether the actor outlives its handles.
    pub detached: bool,
    /// Bound of the queue of pending calls.
    pub max_pending_calls: usize,
    /// The number of calls that can run at once.
    pub max_concurrency: usize,
    /// What happens to a call beyond `max_pending_calls`.
    pub overflow: OverflowPolicy,
    /// How often a call is retried after the loss of its actor.
    pub max_task_retries: u32,
}

/// A reference to an object of another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WireRef {
    pub id: ObjectId,
    pub owner: ProcessId,
    /// Set by a worker that returns the reference.
    #[serde(default)]
    pub fingerprint: Fingerprint,
}

impl WireRef {
    /// A reference without a fingerprint.
    #[must_use]
    pub fn new(id: ObjectId, owner: ProcessId) -> Self {
        Self { id, owner, fingerprint: Fingerprint::default() }
    }
}

/// Identifies an object across several runs of the task that creates it. The object's id differs in each run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The upper half of a hash. The hash covers the task's function and arguments, or the value that was passed to `put`.
    pub function: u32,
    /// The lower half of the hash. Zero if the hash is unknown.
    pub arguments: u32,
}

impl Fingerprint {
    #[must_use]
    pub fn is_complete(self) -> bool {
        self.arguments != 0
    }
}

/// An encoded value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WireValue {
    /// The encoded structure, without large buffers.
    pub meta: Bytes,
    /// Large buffers, out of band.
    pub buffers: Vec<Bytes>,
    /// Object references inside the value.
    pub refs: Vec<WireRef>,
    /// Actor handles inside the value, by their index in `refs`.
    #[serde(default)]
    pub actors: Vec<(u32, WireActor)>,
    /// The location of the bytes, if they are in an object store.
    pub remote: Option<Box<Locator>>,
}

impl WireValue {
    /// Size of the bytes that travel with the message.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.meta.len() + self.buffers.iter().map(Bytes::len).sum::<usize>()
    }
}

/// One argument of a task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WireArg {
    Value(WireValue),
    /// The elements of a `Vec` argument that was passed as object references.
    Gather(Vec<WireValue>),
}

impl WireArg {
    #[must_use]
    pub fn values(&self) -> &[WireValue] {
        match self {
            Self::Value(value) => std::slice::from_ref(value),
            Self::Gather(values) => values,
        }
    }

    #[must_use]
    pub fn values_mut(&mut self) -> &mut [WireValue] {
        match self {
            Self::Value(value) => std::slice::from_mut(value),
            Self::Gather(values) => values,
        }
    }
}

/// A record that is sent before a returned reference. With it, the receiver can provide the object after the object's owner is lost.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bequest {
    pub object: ObjectId,
    /// The task that returns the reference. The receiver has submitted this task.
    pub returned_by: TaskId,
    /// `None` if the object is not ready.
    pub value: Option<WireOutcome>,
    /// The unfinished task that creates the object. A task with several results is sent only in the bequest of the last result.
    pub call: Option<BequeathedCall>,
}

/// A task that another process can submit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BequeathedCall {
    /// In this task, an argument that is an object reference appears as a value with one reference and no bytes.
    pub run: RunTask,
    pub class: ClassSpec,
    pub max_retries: Option<u32>,
}

impl Bequest {
    pub fn values(&self) -> impl Iterator<Item = &WireValue> {
        let value: &[WireValue] = match &self.value {
            Some(Ok(value)) => std::slice::from_ref(value),
            _ => &[],
        };
        let args: &[WireArg] = match &self.call {
            Some(call) => &call.run.args,
            None => &[],
        };
        value.iter().chain(args.iter().flat_map(WireArg::values))
    }
}
