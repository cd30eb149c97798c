//! `Definition`: a workflow of this program, without its types.

use std::{fmt::Display, future::Future};

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{entity::RunEntity, queue::RunQueue, Steps};
use crate::{
    entity::{
        class::{EntityClass, UsedClass},
        from_stored, stored,
    },
    Data, TaskError, TaskErrorKind,
};

type Started = Result<BoxFuture<'static, Result<Bytes, String>>, TaskError>;

/// A workflow of this program, collected at link time.
pub struct Definition {
    /// Its name in the storage.
    pub name: &'static str,
    /// The limit of its concurrent runs.
    pub max_running: fn() -> Option<usize>,
    /// Calls its function with the stored input.
    pub start: fn(Steps, &[u8]) -> Started,
}

inventory::collect!(Definition);

impl Definition {
    /// The class of all runs.
    pub const CLASS: UsedClass = UsedClass(RunEntity::entity_type);

    /// The class that applies `max_running`.
    pub const QUEUE: UsedClass = UsedClass(RunQueue::entity_type);

    /// Calls `function`, and encodes its result.
    ///
    /// # Errors
    /// If the input does not fit.
    pub fn call<I: Data, T: Data, E: Display, F>(function: fn(Steps, I) -> F, steps: Steps, input: &[u8]) -> Started
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let future = function(steps, from_stored(input)?);
        Ok(Box::pin(async move {
            stored(&future.await.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
        }))
    }

    pub(super) fn named(name: &str) -> Result<&'static Self, TaskError> {
        let mut found = inventory::iter::<Self>.into_iter().filter(|definition| definition.name == name);
        let reason = match (found.next(), found.next()) {
            (Some(only), None) if (only.max_running)() == Some(0) => "its `max_running` must be at least 1",
            (Some(only), None) => return Ok(only),
            (None, _) => "this build has no such workflow; keep its stored name with `name = \"..\"`",
            _ => "two workflows have this name; set `name = \"..\"` on one",
        };
        Err(TaskErrorKind::codec(name, reason.to_owned()))
    }
}
