//! Utilities known from Ray: [`ActorPool`], [`Queue`], [`map`] and [`map_unordered`].

mod map;
mod pool;
pub(crate) mod presence;
mod queue;
mod under_way;

pub use self::{
    map::{map, map_unordered, Progress},
    pool::ActorPool,
    queue::{Queue, QueueError},
};
