//! Reaches the stored entities and messages through a running runtime.

use std::sync::Arc;

use actinic_actors::{error::TaskError, runtime::engine::Engine};

use crate::{
    entity::{
        class,
        record::{
            address::Address,
            wire::{Action, Message},
        },
        route::system::{self, EntitySystem},
        store::{invalid_id, parse_id, Store},
    },
    error::Result,
    storage::Role,
    ObjectRef, Runtime,
};

impl Store {
    /// The storage of a runtime.
    ///
    /// # Errors
    /// If it cannot be opened.
    pub fn of(rt: &Runtime) -> Result<Self> {
        Self::of_engine(&rt.engine)
    }

    fn of_engine(engine: &Arc<Engine>) -> Result<Self> {
        Ok(Self::reading(EntitySystem::of(engine).url(engine).open(engine, Role::Reader)?.into()))
    }

    /// As [`Store::of`]. `None` if a program without durable classes has not created a storage.
    pub(crate) fn if_used(engine: &Arc<Engine>) -> Result<Option<Self>> {
        let is_needed = class::of_program().any(|class| class.is_durable());
        Self::of_engine(engine).map(Some).or_else(|error| if is_needed { Err(error) } else { Ok(None) })
    }
}

/// Gives a message that was set aside all its attempts again. The result is `false` if no such message has this [id](crate::entity::StoredMessage::id).
pub fn retry_message(id: &str) -> ObjectRef<bool> {
    resolve(id, true).unwrap_or_else(ObjectRef::failed)
}

/// Deletes a message that was set aside. The result is `false` if no such message has this [id](crate::entity::StoredMessage::id).
pub fn drop_message(id: &str) -> ObjectRef<bool> {
    resolve(id, false).unwrap_or_else(ObjectRef::failed)
}

fn resolve(id: &str, retries: bool) -> Result<ObjectRef<bool>, TaskError> {
    let parsed = parse_id(id).and_then(|(partition, number)| Some((Address::within(partition)?, number)));
    let (to, number) = parsed.ok_or_else(invalid_id)?;
    let request = Message { to, action: Action::Resolve { number, retries } };
    Ok(system::request_with(request, "a message", |found| {
        found.first().is_some_and(|found| found.decode() == Ok(true))
    }))
}
