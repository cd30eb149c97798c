//! A new executable decodes the stored rows before it hosts entities. This check covers each type, however it is nested or parsed.
//!
//! Invariant: a service still starts if it has rows that no build can read, or rows of a later `version`.

use std::{
    any::Any,
    io::Read,
    sync::LazyLock,
    time::{Duration, Instant},
};

use actinic_actors::{entities::core::ledger::reminders, environment::variable, panics};
use serde::de::IgnoredAny;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::entity::{
    class::{self, offline::EntityRows, EntityType},
    record::{
        rows::{self, PARTITIONS, REMINDER, STATE},
        wire::{from_stored, Action, Input, Message},
    },
    store::Store,
    warning::warn,
};

/// The environment variable with the time limit of the check. Zero skips the check.
const SECONDS_VARIABLE: &str = "ACTINIC_CHECK_SECONDS";
const SECONDS_DEFAULT: u32 = 20;

/// The name of a built-in class whose states contain values of the program, and the check for those states.
pub(crate) struct StateCheck(pub(crate) &'static str, pub(crate) fn(&dyn Any) -> Result<(), String>);

inventory::collect!(StateCheck);

/// The results of trial loads. The outer error comes from the storage.
type Loads<'a> = Box<dyn Iterator<Item = crate::Result<Result<(), String>>> + 'a>;

fn classes() -> impl Iterator<Item = &'static EntityType> {
    class::of_program().filter(|class| class.is_durable())
}

/// A hash that tells executables apart. Zero if the running executable cannot be read.
pub(crate) fn file_hash() -> u64 {
    /// The head of the file contains the linker's hash of the whole file, and the sizes of the segments.
    const HEAD_BYTES: u64 = 64 << 10;
    static OF_FILE: LazyLock<std::io::Result<u64>> = LazyLock::new(|| {
        let file = match std::fs::File::open("/proc/self/exe") {
            Ok(file) => file,
            Err(_) => {
                let path = std::env::current_exe()?;
                std::fs::File::open(path)?
            }
        };
        let mut head = Vec::new();
        (&file).take(HEAD_BYTES).read_to_end(&mut head)?;
        let metadata = file.metadata()?;
        Ok(xxh3_64_with_seed(&head, metadata.len()))
    });
    OF_FILE.as_ref().copied().unwrap_or(0)
}

/// A hash that tells builds apart. `None` if this build has no durable class.
pub(super) fn executable() -> Option<u64> {
    let seed = file_hash();
    classes()
        .map(|class| xxh3_64_with_seed([class.name, class.type_name()].concat().as_bytes(), seed))
        .reduce(u64::wrapping_add)
}

fn is_damaged(value: &[u8]) -> bool {
    from_stored::<IgnoredAny>(value).is_err()
}

/// Decodes the arguments of a stored call.
///
/// A call of a removed method is skipped, since the comparison of schemas covers that case. A call of another version is skipped, since
/// `upcast_event` reads such a call.
fn load_call(class: &EntityType, version: u32, method: &str, arguments: &[u8]) -> Result<(), String> {
    let Some(declared) = class.method(method) else { return Ok(()) };
    if version != class.version() {
        return Ok(());
    }
    match panics::catch(|| declared.codec().load(arguments).map(drop)) {
        Ok(Err(error)) if !is_damaged(arguments) => {
            Err(format!("the arguments of `{method}`: {error}; raise `version`, and give `upcast_event`"))
        }
        _ => Ok(()),
    }
}

fn load_entity(class: &EntityType, entity: &EntityRows) -> Result<(), String> {
    let Some((version, state)) = entity.snapshot.split_first_chunk() else { return Ok(()) };
    let Some(durability) = &class.settings().durability else { return Ok(()) };
    let loaded = entity.run(|| {
        for StateCheck(class_name, check) in inventory::iter::<StateCheck> {
            if *class_name == class.name {
                let state = entity.state(class)?;
                return check(&*state);
            }
        }
        class.params_of(entity.address.key()).map_err(|error| format!("its key: {error}"))?;
        class.load_snapshot(durability, &entity.snapshot)?;
        for event in &entity.events {
            if let Some((version, method, arguments)) = rows::split_event(event) {
                load_call(class, version, &String::from_utf8_lossy(method), arguments)?;
            }
        }
        Ok(())
    });
    let Err(why) = loaded else { return Ok(()) };
    let is_of_later_version = u32::from_be_bytes(*version) > class.version();
    if is_of_later_version || is_damaged(state) {
        return Ok(());
    }
    Err(format!("{}: {why}", entity.address))
}

fn load_reminder(row: &[u8]) -> Result<(), String> {
    let Some((_, message)) = reminders::split_row(row) else { return Ok(()) };
    let Ok(Message { to, action }) = from_stored(message) else { return Ok(()) };
    let Action::Call { method, input: Input::Stored(arguments), version, .. } = action else { return Ok(()) };
    let Some(class) = class::named(to.class_name()) else { return Ok(()) };
    load_call(class, version, &method, &arguments).map_err(|why| format!("a reminder of {to}: {why}"))
}

/// Loads the stored states and reminders until the time limit. This runs user code.
pub(super) fn check(store: &Store) -> Result<(), String> {
    let seconds = match variable(SECONDS_VARIABLE) {
        Some(value) => value.to_str().and_then(|text| text.parse().ok()),
        None => Some(SECONDS_DEFAULT),
    };
    let seconds = seconds.ok_or(format!("`{SECONDS_VARIABLE}` must be a whole number"))?;
    let limit = Duration::from_secs(seconds.into());
    // Each class costs one scan for each partition, also if it has no entities.
    let occupied = store.partitions_with(&rows::starting_with(STATE)).map_err(|error| error.to_string())?;
    let mut lists: Vec<Loads<'_>> = Vec::new();
    for class in classes() {
        let entity_loads = store.entity_rows(class.name, occupied.clone()).map(move |entity| {
            let entity = entity?;
            Ok(load_entity(class, &entity))
        });
        lists.push(Box::new(entity_loads));
    }
    let reminder_loads = store.rows(0..PARTITIONS, rows::starting_with(REMINDER)).map(|row| {
        let (_, (_, reminder)) = row?;
        Ok(load_reminder(&reminder))
    });
    lists.push(Box::new(reminder_loads));
    let began = Instant::now();
    let mut count = 0;
    // The lists take turns, so that a large class leaves time for the others.
    while !lists.is_empty() && began.elapsed() < limit {
        let at = count % lists.len();
        let Some(next) = lists[at].next() else {
            drop(lists.swap_remove(at));
            continue;
        };
        let loaded = next.map_err(|error| error.to_string())?;
        if let Err(why) = loaded {
            return Err(format!("this build cannot load {why}. `{SECONDS_VARIABLE}=0` starts it without this check"));
        }
        count += 1;
    }
    if !lists.is_empty() {
        warn(|| {
            format!("this build was checked against only {count} stored states and reminders; `{SECONDS_VARIABLE}` gives it more time")
        });
    }
    Ok(())
}
