//! `Definition`: a workflow of this program, without its types.

use std::{any::type_name, fmt::Display, future::Future};

use actinic_actors::error::PublicErrorType;
use bytes::Bytes;
use futures::future::BoxFuture;

use super::{entity::RunEntity, queue::RunQueue, StepError, Steps};
use crate::{
    actor::stored::from_stored_whole,
    entity::{
        class::{EntityClass, UsedClass},
        stored,
    },
    Data, TaskError, TaskErrorKind,
};

type Started = Result<BoxFuture<'static, Result<Bytes, ErrorText>>, TaskError>;

/// What a run keeps of an error.
pub struct ErrorText {
    pub(super) text: String,
    /// Whether the text is not for web clients; see [`TaskError::is_public`].
    pub(super) is_opaque: bool,
}

impl ErrorText {
    /// The name of the type decides, since the trait bounds of `E` allow no other test. A `StepError` is as public as the errors of the steps.
    pub(super) fn is_opaque<E>() -> bool {
        !PublicErrorType::includes::<E>() && type_name::<E>() != type_name::<StepError>()
    }

    pub(super) fn of<E: Display>(error: E) -> Self {
        // Only the alternate form of these errors has their causes.
        let hides_causes = matches!(type_name::<E>(), "anyhow::Error" | "eyre::Report");
        let text = if hides_causes { format!("{error:#}") } else { error.to_string() };
        Self { text, is_opaque: Self::is_opaque::<E>() }
    }
}

/// A workflow of this program, collected at link time.
pub struct Definition {
    /// Its name in the storage.
    pub name: &'static str,
    /// The limit of its concurrent runs.
    pub max_running: fn() -> Option<usize>,
    /// The version that it declares, or zero.
    pub version: u32,
    /// Calls its function with the stored input.
    pub start: fn(Steps, &Bytes) -> Started,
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
    pub fn call<I: Data, T: Data, E: Display, F>(function: fn(Steps, I) -> F, steps: Steps, input: &Bytes) -> Started
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        steps.on_value::<I>(input);
        let input = from_stored_whole(input)?;
        let future = function(steps, input);
        Ok(Box::pin(async move {
            let value = future.await.map_err(ErrorText::of)?;
            stored(&value).map_err(ErrorText::of)
        }))
    }

    pub(super) fn named(name: &str) -> Result<&'static Self, TaskError> {
        let mut found = inventory::iter::<Self>.into_iter().filter(|definition| definition.name == name);
        let refusal = |reason: &str| TaskErrorKind::codec(name, reason.to_owned());
        let Some(definition) = found.next() else {
            return Err(refusal("this build has no such workflow; keep its stored name with `name = \"..\"`"));
        };
        let has_namesake = found.next().is_some();
        if has_namesake {
            return Err(refusal("two workflows have this name; set `name = \"..\"` on one"));
        }
        if (definition.max_running)() == Some(0) {
            return Err(refusal("its `max_running` must be at least 1"));
        }
        Ok(definition)
    }
}
