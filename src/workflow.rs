//! Durable steps: a function that continues after a crash, and can wait for days. Needs the feature `workflows`.
//!
//! `#[remote(workflow)]` on `async fn order(mut steps: Steps, input: I) -> Result<T, E>` generates `order(id)`, which returns the
//! [`Run`] with this id. The option `name = "…"` keeps the stored name when the function gets another one.
//!
//! A run is a durable [entity](crate::entity). After each step, its function starts again, and [`Steps`] returns the stored results.
//! So all effects, times and random numbers belong within steps. `docs/guide/outside-calls.md` is the guide.

mod core;
mod entity;
mod made_up;
mod rehearsal;
mod steps;

use std::{marker::PhantomData, time::Duration};

use actinic_actors::runtime::context;
use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use self::entity::Definition;
use self::entity::{RunEntity, RunEntityHandle};
pub use self::steps::{StepError, Steps};
use crate::{
    entity::{fail_message, from_stored, stored},
    Data, Entity, ObjectRef, TaskError, TaskErrorKind,
};

/// The first and the longest time between two reads of [`Run::result`].
const POLL: (Duration, Duration) = (Duration::from_millis(2), Duration::from_secs(1));

/// How far a run has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Status<T> {
    /// It has not begun, or was deleted. A start takes effect a moment after it is stored.
    #[default]
    NotStarted,
    /// It has begun.
    Running {
        /// The name of its latest step, sleep or signal.
        step: String,
        /// The last error of that step, if it is tried again.
        error: Option<String>,
    },
    /// Its function has returned this value.
    Done(T),
    /// Its function has returned an error with this text.
    Failed(String),
}

/// A handle to one run of a workflow.
///
/// `start`, `signal` and `delete` are [messages](Entity::tell). Their references are ready when they are stored. Within a durable
/// method, they are part of its write.
pub struct Run<I, T> {
    name: &'static str,
    entity: RunEntityHandle,
    types: PhantomData<fn(I) -> T>,
}

impl<I: Data, T: Data> Run<I, T> {
    #[doc(hidden)]
    #[must_use]
    pub fn __new(name: &'static str, id: String) -> Self {
        Self { name, entity: RunEntity::of((name.to_owned(), id)), types: PhantomData }
    }

    /// Starts the run. It has no effect if a run with this id exists, also one that has ended.
    pub fn start(&self, input: I) -> ObjectRef<()> {
        Definition::named(self.name)
            .and_then(|_| stored(&input))
            .map_or_else(fail_message, |input| self.entity.tell().start(input))
    }

    /// Sends a value to [`Steps::signal`]. It is kept until the run waits for it. If the run ends first or has ended, a warning names it.
    pub fn signal<S: Data>(&self, name: &str, value: S) -> ObjectRef<()> {
        stored(&value).map_or_else(fail_message, |value| self.entity.tell().signal(name, value))
    }

    /// Continues a run that has failed. If its last step had no attempt left, that gets them all again, with the same key.
    pub fn retry(&self) -> ObjectRef<()> {
        self.entity.retry()
    }

    /// Ends the run after its current step, and deletes its state. Its id can then be used again.
    pub fn delete(&self) -> ObjectRef<()> {
        self.entity.tell().delete()
    }

    /// The status after the attempt of a step that is under way.
    ///
    /// # Errors
    /// If the entity of the run is not available, or its result does not fit `T`.
    pub async fn status(&self) -> Result<Status<T>, TaskError> {
        Ok(match self.entity.status().await? {
            Status::NotStarted => Status::NotStarted,
            Status::Running { step, error } => Status::Running { step, error },
            Status::Done(value) => Status::Done(from_stored(&value)?),
            Status::Failed(error) => Status::Failed(error),
        })
    }

    /// Waits for the start and the end of the run. It works in any executor, and its drop does not affect the run.
    ///
    /// # Errors
    /// `Failed` with the text of the function's error, or those of [`Run::status`].
    pub async fn result(&self) -> Result<T, TaskError> {
        let (engine, mut pause) = (context::with_thread(|thread| thread.node.clone())?, POLL.0);
        loop {
            match self.status().await? {
                Status::Done(value) => return Ok(value),
                Status::Failed(message) => {
                    let (task, node) = (self.name.to_owned(), engine.name.clone());
                    return Err(TaskErrorKind::Failed { task, node, message, causes: Vec::new() }.into());
                }
                Status::NotStarted | Status::Running { .. } => {}
            }
            // A kept `Reply` would keep a drain from ending.
            let _ = engine.io.spawn(async move { tokio::time::sleep(pause).await }).await;
            pause = (pause * 3 / 2).min(POLL.1);
        }
    }
}
