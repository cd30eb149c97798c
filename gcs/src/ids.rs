//! Ids of tasks, objects, actors, nodes, jobs, functions and placement groups.
//!
//! Ids are deterministic: the same program creates the same ids. A task's id is a hash of its parent's id and the parent's call
//! counter (as in Ray). An object's id is its task's id and an index. Only ids of jobs and nodes must be unique between runs; the
//! process that starts a job or a node chooses its id.

use std::fmt;

use serde::{de, Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_128;

/// Human-readable formats get the id as text, since neither `serde_json::Value` nor the content of a tagged enum can hold a `u128`.
fn serialize_wide<S: Serializer>(id: &u128, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        serializer.collect_str(&format_args!("{id:032x}"))
    } else {
        serializer.serialize_u128(*id)
    }
}

fn deserialize_wide<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
    if deserializer.is_human_readable() {
        deserializer.deserialize_any(WideVisitor)
    } else {
        u128::deserialize(deserializer)
    }
}

struct WideVisitor;

impl de::Visitor<'_> for WideVisitor {
    type Value = u128;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an id of 32 hexadecimal digits")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u128, E> {
        match u128::from_str_radix(text, 16) {
            Ok(id) if text.len() == 32 => Ok(id),
            _ => Err(E::invalid_value(de::Unexpected::Str(text), &self)),
        }
    }

    /// MessagePack encodes a `u128` as bytes. Stored states can contain an id in this form.
    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<u128, E> {
        bytes.try_into().map(u128::from_be_bytes).map_err(|_| E::invalid_length(bytes.len(), &self))
    }
}

/// Defines an id of 128 bits, printed as 32 hexadecimal digits.
macro_rules! wide_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(#[serde(serialize_with = "serialize_wide", deserialize_with = "deserialize_wide")] pub u128);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:08x}…)"), self.0 >> 96)
            }
        }

        impl std::str::FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                u128::from_str_radix(text, 16).map(Self)
            }
        }
    };
}

wide_id! {
    /// The id of one execution of a remote function, an actor's method or an actor's constructor.
    TaskId
}
wide_id! {
    /// The id of an actor, through all its restarts. It is derived from the task that creates the actor.
    ActorId
}
wide_id! {
    /// The id of a node, for one life of its process.
    NodeId
}
wide_id! {
    /// The id of a placement group.
    PlacementGroupId
}
wide_id! {
    /// The id of a remote function or actor class: a hash of its stable name and signature.
    FunctionId
}

/// An [`ActorId`] without its alignment of 16 bytes, for tables with an entry for each actor.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PackedActorId([u64; 2]);

impl From<ActorId> for PackedActorId {
    #[inline]
    fn from(id: ActorId) -> Self {
        Self([id.0 as u64, (id.0 >> 64) as u64])
    }
}

impl From<PackedActorId> for ActorId {
    #[inline]
    fn from(PackedActorId([low, high]): PackedActorId) -> Self {
        Self(u128::from(high) << 64 | u128::from(low))
    }
}

impl NodeId {
    /// The first eight digits, which name the node in logs and errors.
    #[must_use]
    pub fn short(self) -> String {
        format!("{:08x}", self.0 >> 96)
    }
}

/// The id of one run of a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub u32);

impl JobId {
    /// The bit that is set in the job id of a worker with a detached actor. Such a worker outlives the job that has created the actor.
    pub const DETACHED: u32 = 1 << 31;

    /// This id without the `DETACHED` bit: the job that has a driver.
    #[must_use]
    pub fn origin(self) -> Self {
        Self(self.0 & !Self::DETACHED)
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The id of a worker on its node: a thread of an embedded runtime, or a process in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WorkerId(pub u32);

/// The id of an immutable object: the `index`-th output of `task`, or its `index`-th `put`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// The task that returned or put the object.
    pub task: TaskId,
    /// The index among the task's returns. For a `put`, [`ObjectId::PUT`] plus the number of the put.
    pub index: u32,
}

impl ObjectId {
    /// The bit that marks the index of an object from `put`.
    pub const PUT: u32 = 1 << 31;

    /// The id of the `index`-th return value of `task`.
    #[must_use]
    pub fn of_return(task: TaskId, index: u32) -> Self {
        Self { task, index }
    }

    /// The id of the `number`-th object that `task` put.
    #[must_use]
    pub fn of_put(task: TaskId, number: u32) -> Self {
        Self { task, index: Self::PUT | number }
    }

    /// Whether the object comes from `put`.
    #[must_use]
    pub fn is_put(&self) -> bool {
        self.index & Self::PUT != 0
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:08x}", self.task, self.index)
    }
}

impl fmt::Debug for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ObjectId({:08x}…:{:x})", self.task.0 >> 96, self.index)
    }
}

/// Domain separators of the hashes, so that equal inputs of different kinds give different ids.
const KIND_DRIVER: u8 = 0;
const KIND_TASK: u8 = 1;
const KIND_ACTOR: u8 = 2;
const KIND_GROUP: u8 = 3;
const KIND_ATTEMPT: u8 = 4;

#[inline]
fn derive(kind: u8, parent: u128, number: u64) -> u128 {
    // Only whole words are written, since a read that spans two recent writes would stall the processor.
    let mut bytes = [0_u8; 32];
    bytes[..16].copy_from_slice(&parent.to_le_bytes());
    bytes[16..24].copy_from_slice(&number.to_le_bytes());
    bytes[24..].copy_from_slice(&u64::from(kind).to_le_bytes());
    xxh3_128(&bytes)
}

impl TaskId {
    /// The task that represents a job's driver: the root of its task graph.
    #[must_use]
    pub fn driver(job: JobId) -> Self {
        Self(derive(KIND_DRIVER, 0, u64::from(job.0)))
    }

    /// The `number`-th task that `self` submits.
    #[must_use]
    #[inline]
    pub fn child(self, number: u64) -> Self {
        Self(derive(KIND_TASK, self.0, number))
    }

    /// The id from which an attempt derives the ids of its children, objects and groups. Each attempt needs a different id, since two
    /// attempts can exist at the same time and would otherwise derive equal ids. The first attempt has number 0.
    #[must_use]
    #[inline]
    pub fn attempt(self, number: u32) -> Self {
        match number {
            0 => self,
            _ => Self(derive(KIND_ATTEMPT, self.0, u64::from(number))),
        }
    }
}

impl ActorId {
    /// The actor that `task` constructs.
    #[must_use]
    pub fn of_creation(task: TaskId) -> Self {
        Self(derive(KIND_ACTOR, task.0, 0))
    }
}

impl PlacementGroupId {
    /// The `number`-th placement group that `task` creates.
    #[must_use]
    pub fn of_task(task: TaskId, number: u64) -> Self {
        Self(derive(KIND_GROUP, task.0, number))
    }
}

impl FunctionId {
    /// The id of a function or class. `signature` is any text that changes when the arguments do.
    #[must_use]
    pub fn of(name: &str, signature: &str) -> Self {
        let mut bytes = SmallVec::<u8, 256>::new();
        bytes.extend(name.as_bytes());
        bytes.push(0);
        bytes.extend(signature.as_bytes());
        Self(xxh3_128(&bytes))
    }
}

/// The id of a replica of a shard. An id is never zero, and belongs to one store: a replica that has lost its store returns under a new
/// id. The exception is a learner that has never answered, since no vote and no acknowledged entry depends on that learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReplicaId(pub u64);

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Guarantee: Two runs of the same program give their tasks and objects the same ids.
    #[test]
    fn the_same_program_makes_the_same_ids() {
        let run = || {
            let driver = TaskId::driver(JobId(1));
            (0..100).map(|n| driver.child(n).child(n + 1)).collect::<Vec<_>>()
        };
        assert_eq!(run(), run());
    }

    #[test]
    fn ids_of_different_kinds_and_numbers_differ() {
        let driver = TaskId::driver(JobId(1));
        let mut all = vec![driver.0, ActorId::of_creation(driver).0, PlacementGroupId::of_task(driver, 0).0];
        all.extend((0..1_000).map(|n| driver.child(n).0));
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 1_003);
    }

    #[test]
    fn an_id_reads_back_what_it_prints() {
        let id = TaskId::driver(JobId(7)).child(3);
        assert_eq!(id.to_string().parse::<TaskId>(), Ok(id));
        assert!("not hexadecimal".parse::<TaskId>().is_err());
    }
}
