//! Stores a description of the durable classes, and refuses a build that would misread their rows.

pub(crate) mod trial_load;

use std::sync::Arc;

use actinic_actors::entities::core::schema::{Affects, Classes, Conflict, Schema};

use super::{Store, StoredCall};
use crate::{
    entity::{
        class,
        record::{
            rows::SCHEMA,
            wire::{from_stored, stored_record},
        },
        warning::warn,
    },
    storage::{successor, Batch, Storage, StorageError, StorageUrl},
};

fn own_classes() -> Classes {
    let own = class::of_program().filter(|class| !class.is_built_in());
    own.filter_map(|class| Some((class.name.to_owned(), class.schema()?))).collect()
}

fn read(storage: &dyn Storage, url: &StorageUrl) -> Result<Schema, StorageError> {
    let row = storage.scan(0, SCHEMA..&successor(SCHEMA), 1)?.rows.pop();
    row.map_or(Ok(Schema::default()), |(_, schema)| from_stored(&schema).map_err(|error| StorageError::new(url, error)))
}

/// `epoch` is that of partition 0.
pub(crate) fn record(storage: &dyn Storage, url: &StorageUrl, epoch: u64) -> Result<(), StorageError> {
    let mut schema = read(storage, url)?;
    let is_new = trial_load::executable().is_some_and(|own| schema.add_executable(own));
    if schema.adopt(own_classes()) || is_new {
        let value = stored_record(&schema).map_err(|error| StorageError::new(url, error))?;
        storage.commit(&[Batch {
            partition: 0,
            epoch,
            deletes: Vec::new(),
            puts: vec![(SCHEMA.to_vec(), value.into())],
        }])?;
    }
    Ok(())
}

/// It only reads. `is_rolling`: another job runs, and replaces its events by snapshots when its entities move.
pub(crate) fn check(storage: &Arc<dyn Storage>, url: &StorageUrl, is_rolling: bool) -> Result<(), StorageError> {
    let schema = read(&**storage, url)?;
    let classes = own_classes();
    let store = Store::reading(storage.clone());
    for conflict in schema.conflicts(&classes) {
        let Some(rows) = affected_rows(&store, &conflict).map_err(|error| StorageError::new(url, error))? else {
            continue;
        };
        let error = StorageError::new(url, format!("it has {rows} of `{}`, but {}", conflict.class, conflict.text));
        let keeps_events = class::named(&conflict.class).is_some_and(|class| class.settings().keeps_events);
        // A refusal must not keep a service from its rollback.
        if !(schema.knows(&classes) || (is_rolling && rows == EVENTS && !keeps_events)) {
            return Err(error);
        }
        warn(false, || error.to_string());
    }
    match trial_load::executable().filter(|own| !schema.has_run(*own)) {
        Some(_) => trial_load::check(&store).map_err(|why| StorageError::new(url, why)),
        None => Ok(()),
    }
}

const EVENTS: &str = "events";

fn any<T>(mut records: impl Iterator<Item = crate::Result<T>>, is_match: impl Fn(&T) -> bool) -> crate::Result<bool> {
    Ok(records.find(|record| record.as_ref().map_or(true, &is_match)).transpose()?.is_some())
}

/// The kind of stored rows that the conflict affects, if there are any.
fn affected_rows(store: &Store, Conflict { class, affects, .. }: &Conflict) -> crate::Result<Option<&'static str>> {
    let (method, in_events, in_messages) = match affects {
        Affects::States => return Ok(any(store.entities(Some(class)), |_| true)?.then_some("states")),
        Affects::Calls { method, in_events, in_messages } => (method, in_events, in_messages),
    };
    let is_match = |of: &String, call: &StoredCall| of == class && call.method == *method;
    if *in_messages && any(store.reminders(), |reminder| is_match(&reminder.class, &reminder.call))? {
        return Ok(Some("reminders"));
    }
    if *in_messages && any(store.messages(), |message| message.call.iter().any(|call| is_match(&message.class, call)))?
    {
        return Ok(Some("messages"));
    }
    let has_events = *in_events
        && any(store.entities(Some(class)), |entity| entity.events.iter().any(|call| is_match(class, call)))?;
    Ok(has_events.then_some(EVENTS))
}
