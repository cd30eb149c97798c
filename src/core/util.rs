//! Tools for work with many tasks and actors.
//!
//! | to | use |
//! |---|---|
//! | give each input to the next idle actor | [`ActorPool`] |
//! | pass values between tasks and actors | [`Queue`] |
//! | run a call for each input, with a bounded number under way and a progress bar | [`map`](fn@map), [`map_unordered`] |

pub(crate) mod map;
mod pool;
pub(crate) mod presence;
mod queue;
mod under_way;

pub use self::{
    map::{map, map_unordered, Progress},
    pool::ActorPool,
    queue::{Queue, QueueError},
};
