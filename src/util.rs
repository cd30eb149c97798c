//! Utilities known from Ray: [`ActorPool`], [`Queue`], [`map`] and [`map_unordered`].

mod file_lock;
pub(crate) mod map;
mod pool;
pub(crate) mod presence;
mod queue;
mod under_way;

#[doc(hidden)]
pub use actinic_actors::{data::codec::stored, format::FormatVersion};

#[doc(hidden)]
pub use self::file_lock::FileLock;
pub use self::{
    map::{map, map_unordered, Progress},
    pool::ActorPool,
    queue::{Queue, QueueError},
};
