//! `Store`: shows the stored states, messages and reminders of a namespace.

mod copy;
mod records;

use std::{ops::Range, sync::Arc};

use actinic_actors::error::TaskError;
use serde::Serialize;

pub(super) use self::records::json;
pub use self::records::{StoredCall, StoredEntity, StoredMessage, StoredReminder};
use super::{
    address::Address,
    class::EntityClass,
    rows::{self, FAILURES, OUTBOX, PARTITIONS, REMINDER, STATE},
    system,
    wire::{from_stored, to_stored_key, Action, Message},
};
use crate::{
    error::Result,
    runtime::services::Services,
    storage::{successor, Role, Row, Storage, StorageError, StorageUrl},
    ObjectRef, Runtime,
};

const PAGE_LEN: usize = 256;

/// Reads the storage of entities, also while a service runs. Its methods block.
///
/// A list has no order, and is read page by page. So it can miss what changes meanwhile.
pub struct Store {
    pub(super) storage: Arc<dyn Storage>,
}

/// The keys that begin with `prefix`, the last byte of which is not 255.
fn starting_with(prefix: &[u8]) -> Range<Vec<u8>> {
    let mut end = prefix.to_vec();
    end.last_mut().into_iter().for_each(|last| *last += 1);
    prefix.to_vec()..end
}

/// The start of the keys of a class's states.
fn states_of(class: &str) -> Vec<u8> {
    [STATE, &[u8::try_from(class.len()).unwrap_or(u8::MAX)], class.as_bytes()].concat()
}

fn damaged(partition: u16, key: &[u8]) -> crate::Error {
    StorageError::new(format!("partition {partition}"), format!("the row {key:02x?} is damaged")).into()
}

impl Store {
    /// The storage of a runtime.
    ///
    /// # Errors
    /// If it cannot be opened.
    pub fn of(rt: &Runtime) -> Result<Self> {
        Ok(Self { storage: Services::of(&rt.node).entities.url(&rt.node).open(&rt.node, Role::Reader)?.into() })
    }

    /// A namespace of the [storage](crate::storage) with this URL. It needs no runtime.
    ///
    /// # Errors
    /// If it cannot be opened, has a newer format, or is the control store.
    pub fn open(url: &str, namespace: &str) -> Result<Self> {
        Self::open_as(url, namespace, Role::Reader)
    }

    fn open_as(url: &str, namespace: &str, role: Role) -> Result<Self> {
        let url = StorageUrl::from(url.to_owned());
        let storage = url.open_namespace(None, namespace, role)?;
        rows::check_format(&*storage, &url)?;
        Ok(Self { storage: storage.into() })
    }

    /// It ends after an error.
    fn rows(&self, mut partitions: Range<u16>, keys: Range<Vec<u8>>) -> impl Iterator<Item = Result<(u16, Row)>> + '_ {
        let mut start = keys.start.clone();
        let pages = std::iter::from_fn(move || {
            let partition = partitions.clone().next()?;
            let page = match self.storage.scan(partition, &start[..]..&keys.end[..], PAGE_LEN) {
                Ok(page) => page,
                Err(error) => {
                    partitions = 0..0;
                    return Some(vec![Err(error.into())]);
                }
            };
            (partitions.start, start) = match page.rows.last().filter(|_| page.has_more) {
                Some((last, _)) => (partition, successor(last)),
                None => (partition + 1, keys.start.clone()),
            };
            Some(page.rows.into_iter().map(|row| Ok((partition, row))).collect())
        });
        pages.flatten()
    }

    /// The keys of the entities of a class that have a stored state.
    pub fn keys<A: EntityClass>(&self) -> impl Iterator<Item = Result<A::Key>> + '_ {
        let rows = self.rows(0..PARTITIONS, starting_with(&states_of(A::entity_type().name)));
        rows.filter(|row| !is_event(row)).map(|row| {
            let (partition, (key, _)) = row?;
            let (address, _) = Address::split(&key[STATE.len()..]).ok_or_else(|| damaged(partition, &key))?;
            Ok(from_stored(address.key())?)
        })
    }

    /// The entities of the class with this `entity_name`, or of all classes.
    pub fn entities(&self, class: Option<&str>) -> impl Iterator<Item = Result<StoredEntity>> + '_ {
        self.entities_in(0..PARTITIONS, starting_with(&class.map_or(STATE.to_vec(), states_of)))
    }

    /// One entity, if it has a stored state.
    ///
    /// # Errors
    /// If the key cannot be encoded, or the storage cannot be read.
    pub fn entity(&self, class: &str, key: &impl Serialize) -> Result<Option<StoredEntity>> {
        let address = Address::new(class, |bytes| to_stored_key(key, bytes))?;
        let (partition, keys) = (address.partition(), rows::range(STATE, address.as_bytes(), 0..u64::MAX));
        self.entities_in(partition..partition + 1, keys).next().transpose()
    }

    fn entities_in(
        &self,
        partitions: Range<u16>,
        keys: Range<Vec<u8>>,
    ) -> impl Iterator<Item = Result<StoredEntity>> + '_ {
        let mut rows = self.rows(partitions, keys).peekable();
        std::iter::from_fn(move || {
            Some(rows.next()?.and_then(|(partition, (key, snapshot))| {
                let events = std::iter::from_fn(|| rows.next_if(|row| row.is_err() || is_event(row)));
                let events = events.map(|row| row.map(|(_, (_, event))| event)).collect::<Result<Vec<_>>>()?;
                StoredEntity::of(&key[STATE.len()..], &snapshot, &events).ok_or_else(|| damaged(partition, &key))
            }))
        })
    }

    /// The messages that have not taken effect, with their failures.
    pub fn messages(&self) -> impl Iterator<Item = Result<StoredMessage>> + '_ {
        self.rows(0..PARTITIONS, starting_with(OUTBOX)).map(|row| {
            let (partition, (key, value)) = row?;
            let number = rows::number_of(&key).ok_or_else(|| damaged(partition, &key))?;
            let failures = self
                .rows(partition..partition + 1, rows::range(FAILURES, &[], number..number + 1))
                .next()
                .transpose()?;
            let failures = failures.map(|(_, (_, record))| from_stored(&record)).transpose()?.unwrap_or_default();
            StoredMessage::of(format!("{partition}-{number}"), &value, failures).ok_or_else(|| damaged(partition, &key))
        })
    }

    /// The reminders that have not fired, or repeat.
    pub fn reminders(&self) -> impl Iterator<Item = Result<StoredReminder>> + '_ {
        self.rows(0..PARTITIONS, starting_with(REMINDER)).map(|row| {
            let (partition, (key, value)) = row?;
            StoredReminder::of(&key[REMINDER.len()..], &value).ok_or_else(|| damaged(partition, &key))
        })
    }
}

fn is_event(row: &Result<(u16, Row)>) -> bool {
    row.as_ref().is_ok_and(|(_, (key, _))| rows::number_of(key) != Some(0))
}

/// Gives a message that was set aside all its attempts again. The result is `false` if no such message has this [id](StoredMessage::id).
pub fn retry_message(id: &str) -> ObjectRef<bool> {
    resolve(id, true).unwrap_or_else(ObjectRef::failed)
}

/// Deletes a message that was set aside. The result is `false` if no such message has this [id](StoredMessage::id).
pub fn drop_message(id: &str) -> ObjectRef<bool> {
    resolve(id, false).unwrap_or_else(ObjectRef::failed)
}

fn resolve(id: &str, retries: bool) -> Result<ObjectRef<bool>, TaskError> {
    let parsed = id
        .split_once('-')
        .and_then(|(partition, number)| Some((Address::within(partition.parse().ok()?)?, number.parse().ok()?)));
    let invalid =
        || crate::TaskErrorKind::codec("the id of a message", "it has a form such as 17-1099511627776".to_owned());
    let (to, number) = parsed.ok_or_else(invalid)?;
    let request = Message { to, action: Action::Resolve { number, retries } };
    Ok(system::request_with(request, "a message", |found| {
        found.first().is_some_and(|found| found.decode() == Ok(true))
    }))
}
