//! Utilities known from Ray: [`ActorPool`], [`Queue`], [`map`] and [`map_unordered`].

pub(crate) mod map;
mod pool;
pub(crate) mod presence;
mod queue;
mod under_way;

#[doc(hidden)]
pub use actinic_actors::{data::codec::stored, file_lock::FileLock, format::FormatVersion};

pub use self::{
    map::{map, map_unordered, Progress},
    pool::ActorPool,
    queue::{Queue, QueueError},
};
