//! Stores a description of the durable classes, and refuses a build that would misread their rows.

pub(crate) mod trial_load;

use std::sync::Arc;

use actinic_actors::{
    entities::core::schema::{Affects, Classes, Conflict, Schema},
    protocol::DEFAULT_NAMESPACE,
    runtime::engine::Engine,
    sorted::SortedSet,
};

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
    runtime::services::Services,
    storage::{successor, Batch, Storage, StorageError, StorageUrl},
};

fn own_classes() -> Classes {
    class::of_program()
        .filter(|class| !class.is_built_in())
        .filter_map(|class| {
            let schema = class.schema()?;
            Some((class.name.to_owned(), schema))
        })
        .collect()
}

fn own_crates() -> SortedSet<String> {
    let own = class::of_program().filter(|class| class.is_durable() && !class.is_built_in());
    own.map(|class| class.crate_name().to_owned()).collect()
}

fn read(storage: &dyn Storage, url: &StorageUrl) -> Result<Schema, StorageError> {
    let mut page = storage.scan(0, SCHEMA..&successor(SCHEMA), 1)?;
    let Some((_, schema)) = page.rows.pop() else { return Ok(Schema::default()) };
    from_stored(&schema).map_err(|error| StorageError::new(url, error))
}

/// Adds the classes and the executable of this build to the stored schema. `epoch` is the epoch of partition 0.
pub(crate) fn record(storage: &dyn Storage, url: &StorageUrl, epoch: u64) -> Result<(), StorageError> {
    let mut schema = read(storage, url)?;
    let is_new_executable = match trial_load::executable() {
        Some(executable) => schema.add_executable(executable),
        None => false,
    };
    let have_classes_changed = schema.adopt(own_classes());
    let crates = own_crates();
    let have_crates_changed = !crates.is_subset(&schema.crates);
    schema.crates.extend(crates);
    if have_classes_changed || have_crates_changed || is_new_executable {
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

/// Checks that this build can read the stored rows. The check writes nothing.
///
/// `is_rolling` means that another job is running. That job replaces events with snapshots when its entities move.
pub(crate) fn check(
    engine: &Arc<Engine>,
    storage: &Arc<dyn Storage>,
    url: &StorageUrl,
    is_rolling: bool,
) -> Result<(), StorageError> {
    let schema = read(&**storage, url)?;
    if Services::of(engine).named_namespace.get().is_none() && engine.config.kv_namespace == DEFAULT_NAMESPACE {
        check_application(&schema).map_err(|why| StorageError::new(url, why))?;
    }
    let classes = own_classes();
    let store = Store::reading(storage.clone());
    for conflict in schema.conflicts(&classes) {
        let row_kind = affected_rows(&store, &conflict).map_err(|error| StorageError::new(url, error))?;
        let Some(row_kind) = row_kind else { continue };
        let error = StorageError::new(url, format!("it has {row_kind} of `{}`, but {}", conflict.class, conflict.text));
        let keeps_events = class::named(&conflict.class).is_some_and(|class| class.settings().keeps_events);
        // A rollback to a known schema only gets a warning, since a refusal would block the rollback.
        let is_rollback = schema.knows(&classes);
        let will_be_replaced = is_rolling && row_kind == EVENTS && !keeps_events;
        let is_tolerated = is_rollback || will_be_replaced;
        if !is_tolerated {
            return Err(error);
        }
        warn(|| error.to_string());
    }
    if let Some(executable) = trial_load::executable()
        && !schema.has_run(executable)
    {
        trial_load::check(&store).map_err(|why| StorageError::new(url, why))?;
    }
    Ok(())
}

/// Refuses the data of another application, whose classes may have the same names.
fn check_application(schema: &Schema) -> Result<(), String> {
    let own = own_crates();
    let (Some(stored_crate), Some(own_crate)) = (schema.crates.first(), own.first()) else { return Ok(()) };
    if !own.is_disjoint(&schema.crates) {
        return Ok(());
    }
    Err(format!(
        "it has the entities of the crate `{stored_crate}`, and those of this program are from `{own_crate}`. Give each application \
         its own `RuntimeBuilder::namespace`. If this is the same application, set `namespace(\"default\")`"
    ))
}

const EVENTS: &str = "events";

fn any<T>(records: impl Iterator<Item = crate::Result<T>>, is_match: impl Fn(&T) -> bool) -> crate::Result<bool> {
    for record in records {
        let record = record?;
        if is_match(&record) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The kind of stored rows that the conflict affects, if there are any.
fn affected_rows(store: &Store, conflict: &Conflict) -> crate::Result<Option<&'static str>> {
    let Conflict { class, affects, .. } = conflict;
    let (method, in_events, in_messages) = match affects {
        Affects::States => {
            let first_entity = store.entities(Some(class)).next().transpose()?;
            return Ok(first_entity.map(|_| "states"));
        }
        Affects::Calls { method, in_events, in_messages } => (method, in_events, in_messages),
    };
    let is_match = |receiver: &String, call: &StoredCall| receiver == class && call.method == *method;
    if *in_messages {
        let has_reminders = any(store.reminders(), |reminder| is_match(&reminder.class, &reminder.call))?;
        if has_reminders {
            return Ok(Some("reminders"));
        }
        let has_messages = any(store.messages(), |message| match &message.call {
            Some(call) => is_match(&message.class, call),
            None => false,
        })?;
        if has_messages {
            return Ok(Some("messages"));
        }
    }
    if *in_events {
        for entity in store.entities(Some(class)) {
            let entity = entity?;
            if entity.events.iter().any(|call| is_match(class, call)) {
                return Ok(Some(EVENTS));
            }
        }
    }
    Ok(None)
}
