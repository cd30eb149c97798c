//! `Store`: shows and changes the stored states, messages and reminders of a namespace.
//!
//! Invariant: a `Store` writes only while it holds the namespace in the same way as an embedded runtime, and with epochs of its own.

mod copy;
mod export;
mod fill;
mod import;
mod lines;
pub(super) mod order;
mod records;
mod repair;
mod runs;
pub(crate) mod schema;
mod states;

use std::{ops::Range, sync::Arc};

use actinic_actors::entities::{
    core::ledger::FailureRecord,
    export::{json::Parser, values},
};
use actinic_actors::{error::TaskError, sorted::SortedMap};
use serde::Serialize;
use serde_json::Value;

pub(super) use self::{fill::fill, runs::state_of_run};
pub use self::{
    import::{ImportError, Imported},
    records::{StoredCall, StoredEntity, StoredMessage, StoredReminder},
    runs::{StoredRun, StoredStep},
};
use super::{
    class::EntityClass,
    record::{
        address::Address,
        json::{json, readable_json},
        key_text,
        rows::{self, starting_with, FAILURES, LOG, OUTBOX, PARTITIONS, REMINDER, STATE},
        wire::{from_stored, to_stored_key},
    },
};
use crate::{
    error::Result,
    storage::{first_pages, successor, Page, Role, Row, Storage, StorageError, StorageUrl},
};

const PAGE_LEN: usize = 256;
const FIRST_PAGE_LEN: usize = 4;
/// The tables in which a key has the address of an entity right after the table's prefix.
const TABLES_OF_ENTITIES: [&[u8]; 3] = [STATE, REMINDER, LOG];

/// Reads, repairs and copies the stored states, messages and reminders of a service, as the command `actinic store` does.
///
/// A `Store` reads the storage directly, and activates no entity. Its methods block.
///
/// # Examples
///
/// Look into a running service:
///
/// ```rust,standalone_crate
/// use actinic::{entity::{Store, StoredAddress}, prelude::*};
///
/// #[remote(durable)]
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Cart {
///     items: Vec<String>,
/// }
///
/// #[remote]
/// impl Cart {
///     fn new(_customer: String) -> Self {
///         Self { items: Vec::new() }
///     }
///
///     fn add(&mut self, item: String) -> usize {
///         self.items.push(item);
///         self.items.len()
///     }
/// }
///
/// # let folder = tempfile::tempdir()?;
/// # let url = format!("folder:{}", folder.path().display());
/// let rt = Runtime::builder().storage(&url).init()?;
/// rt.get(Cart::of("ada").add("tea"))?;
/// rt.get(Cart::of("ada").remind("gift", Duration::from_secs(3_600)).add("cup"))?;
///
/// // With the types of the program:
/// let store = Store::of(&rt)?;
/// let carts = store.states::<Cart>().collect::<actinic::Result<Vec<_>>>()?;
/// assert_eq!(carts[0].0, "ada");
/// assert_eq!(carts[0].1.items, ["tea"]);
///
/// // As JSON, which also works in a tool without those types:
/// let stored = store.entity("Cart", &"ada")?.expect("the cart is stored");
/// assert_eq!(stored.state["items"][0], "tea");
/// assert_eq!(store.reminders().next().expect("one reminder is set")?.name, "gift");
///
/// store.erase(&StoredAddress::new("Cart", &"ada")?)?;
/// assert_eq!(store.keys::<Cart>().count(), 0);
/// assert_eq!(store.reminders().count(), 0);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// [`Store::import`] shows the repair of a state, and a move to another storage.
///
/// # What works while the service runs
///
/// | methods | service |
/// |---|---|
/// | the lists and look-ups, [`export_class`](Store::export_class), [`export_entity`](Store::export_entity) | running or stopped |
/// | [`erase`](Store::erase), [`retry_message`](Store::retry_message), [`drop_message`](Store::drop_message) | running on SQLite or PostgreSQL, or stopped with [`open_stopped`](Store::open_stopped) |
/// | [`delete`](Store::delete), [`export`](Store::export) | stopped, with [`open_stopped`](Store::open_stopped) |
/// | [`import`](Store::import), [`copy`](Store::copy) | stopped |
///
/// A list has no order, and is read page by page. So it can miss what changes meanwhile. It ends after an error of the storage.
pub struct Store {
    storage: Arc<dyn Storage>,
    /// The URL of the storage, if the store was opened for a stopped service. Such a store keeps runtimes out of the namespace.
    stopped: Option<StorageUrl>,
}

/// Names one entity for a [`Store`], by the name of its class and its key.
///
/// # Examples
/// ```
/// use actinic::entity::StoredAddress;
///
/// let by_number = StoredAddress::new("Order", &7)?;
/// let by_text = StoredAddress::new("Order", &"7")?;
/// assert_ne!(by_number, by_text);
///
/// // What an operator types can mean both.
/// let readings = StoredAddress::readings("Order", "7");
/// assert!(readings.contains(&by_number) && readings.contains(&by_text));
/// # Ok::<(), actinic::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct StoredAddress(Address);

impl StoredAddress {
    /// The address of the entity with this key. `class` is the name of its type, or its `entity_name` if it has that option.
    ///
    /// # Errors
    /// If the key cannot be encoded.
    pub fn new(class: &str, key: &impl Serialize) -> Result<Self> {
        let address = Address::new(class, |bytes| to_stored_key(key, bytes))?;
        Ok(Self(address))
    }

    /// The addresses that a key from a command line can mean. The key can be text, JSON, a UUID, a large number or an IP address.
    ///
    /// [`Store::find`] returns the address that is stored.
    #[must_use]
    pub fn readings(class: &str, key: &str) -> Vec<Self> {
        let mut readings = Vec::new();
        if let Ok(as_text) = Self::new(class, &key) {
            readings.push(as_text);
        }
        if let Some(stored) = stored_form_of_json(key)
            && let Ok(as_json) = address_of(class, &stored)
        {
            readings.push(Self(as_json));
        }
        let as_u128 = key_text::parse_uuid(key).or(key.parse().ok());
        if let Some(number) = as_u128
            && let Ok(as_number) = Self::new(class, &bytes::Bytes::copy_from_slice(&number.to_be_bytes()))
        {
            readings.push(as_number);
        }
        if let Ok(ip) = key.parse::<std::net::IpAddr>()
            && let Ok(as_ip) = Self::new(class, &ip)
        {
            readings.push(as_ip);
        }
        readings
    }

    fn partitions(&self) -> Range<u16> {
        let partition = self.0.partition();
        partition..partition + 1
    }

    fn keys_in(&self, table: &[u8]) -> Range<Vec<u8>> {
        starting_with(&[table, self.0.as_bytes()].concat())
    }
}

impl std::fmt::Debug for StoredAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Encodes a key that is given as JSON in the form of an export. `None` if the key is not in that form.
fn stored_form_of_json(key: &str) -> Option<Vec<u8>> {
    if serde_json::from_str::<Value>(key).is_err() {
        return None;
    }
    let mut parser = Parser::new(key).ok()?;
    let depth = 0;
    let value = parser.value(depth).ok()?;
    values::to_stored(&value).ok()
}

fn all_keys() -> Range<Vec<u8>> {
    vec![0]..vec![u8::MAX]
}

/// The prefix of all keys of a class in a table.
fn of_class(table: &[u8], class: &str) -> Vec<u8> {
    let class_len = u8::try_from(class.len()).unwrap_or(u8::MAX);
    [table, &[class_len], class.as_bytes()].concat()
}

fn damaged(partition: u16, key: &[u8]) -> crate::Error {
    StorageError::new(format!("partition {partition}"), format!("the row {key:02x?} is damaged")).into()
}

impl Store {
    pub(super) fn reading(storage: Arc<dyn Storage>) -> Self {
        Self { storage, stopped: None }
    }

    /// Opens a namespace of the [storage](crate::storage) with this URL, also while a service runs. It needs no runtime.
    ///
    /// The namespace is `default` unless the service [sets one](crate::RuntimeBuilder::namespace).
    ///
    /// # Errors
    /// If the storage does not exist, cannot be opened, or has a newer format. The control store needs [`Store::of`].
    pub fn open(url: &str, namespace: &str) -> Result<Self> {
        Self::open_as(url, namespace, Role::Reader)
    }

    /// Opens the storage of a stopped service for changes. No runtime can use the namespace until the result is dropped.
    ///
    /// To guarantee this, your own [`Storage`] must refuse [`Role::Embedded`] while a runtime has the storage open.
    ///
    /// # Errors
    /// As [`Store::open`], and if a runtime or a host of a cluster uses the namespace.
    pub fn open_stopped(url: &str, namespace: &str) -> Result<Self> {
        // Open as a reader first, since any other role would create a missing storage.
        Self::open(url, namespace)?;
        Self::open_as(url, namespace, Role::Embedded)
    }

    /// The URL of the storage. Fails if the store was not opened for a stopped service.
    fn stopped_url(&self) -> Result<&StorageUrl> {
        let hint = "this needs a stopped service; open its storage with `Store::open_stopped`";
        self.stopped.as_ref().ok_or_else(|| crate::Error::Unsupported(hint.to_owned()))
    }

    fn require_stopped(&self) -> Result<()> {
        self.stopped_url()?;
        Ok(())
    }

    fn open_as(url: &str, namespace: &str, role: Role) -> Result<Self> {
        let url = StorageUrl::from(url.to_owned());
        let storage = url.open_namespace(None, namespace, role)?;
        rows::check_format(&*storage, &url)?;
        let stopped = if role == Role::Embedded { Some(url) } else { None };
        Ok(Self { storage: storage.into(), stopped })
    }

    /// The rows with these keys in these partitions. The iterator ends after an error.
    pub(super) fn rows(
        &self,
        partitions: Range<u16>,
        keys: Range<Vec<u8>>,
    ) -> impl Iterator<Item = Result<(u16, Row)>> + '_ {
        self.pages(partitions.collect(), keys).flat_map(|page| match page {
            Ok((partition, page)) => page.rows.into_iter().map(|row| Ok((partition, row))).collect(),
            Err(error) => vec![Err(error)],
        })
    }

    /// The partitions that have a row in this range.
    pub(super) fn partitions_with(&self, keys: &Range<Vec<u8>>) -> Result<Vec<u16>> {
        let partitions = Vec::from_iter(0..PARTITIONS);
        let pages = first_pages(&*self.storage, &partitions, keys, 1)?;
        let with_rows = partitions.into_iter().zip(pages).filter(|(_, page)| !page.rows.is_empty());
        Ok(with_rows.map(|(partition, _)| partition).collect())
    }

    /// The pages of rows with these keys in these partitions. The iterator ends after an error.
    fn pages(&self, partitions: Vec<u16>, keys: Range<Vec<u8>>) -> impl Iterator<Item = Result<(u16, Page)>> + '_ {
        // The first pages of all partitions are read together, when the first item is requested.
        let mut unvisited = None;
        // The partition and the key at which the previous page continues.
        let mut continuation: Option<(u16, Vec<u8>)> = None;
        let mut next_page = move || {
            let unvisited = match &mut unvisited {
                Some(unvisited) => unvisited,
                None => {
                    let pages = first_pages(&*self.storage, &partitions, &keys, FIRST_PAGE_LEN)?;
                    unvisited.insert(partitions.clone().into_iter().zip(pages))
                }
            };
            let found = match continuation.take() {
                Some((partition, start)) => {
                    let page = self.storage.scan(partition, start.as_slice()..keys.end.as_slice(), PAGE_LEN)?;
                    Some((partition, page))
                }
                None => unvisited.next(),
            };
            if let Some((partition, page)) = &found
                && page.has_more
                && let Some((last_key, _)) = page.rows.last()
            {
                continuation = Some((*partition, successor(last_key)));
            }
            Ok(found)
        };
        let mut has_failed = false;
        std::iter::from_fn(move || {
            if has_failed {
                return None;
            }
            let page: Result<_> = next_page();
            has_failed = page.is_err();
            page.transpose()
        })
    }

    /// Lists the keys of the entities of the class `A` that have a stored state.
    ///
    /// To change all entities while the service runs, call a method for each of these keys.
    pub fn keys<A: EntityClass>(&self) -> impl Iterator<Item = Result<A::Key>> + '_ {
        let rows = self.rows(0..PARTITIONS, starting_with(&of_class(STATE, A::entity_type().name)));
        rows.filter(|row| !is_event(row)).map(|row| {
            let (partition, (key, _)) = row?;
            let (address, _) = Address::split(&key[STATE.len()..]).ok_or_else(|| damaged(partition, &key))?;
            Ok(from_stored(address.key())?)
        })
    }

    /// Lists the stored entities as JSON: those of the class with this name, or those of all classes.
    ///
    /// Each entity has its last snapshot, and the events since that snapshot. [`Store::states`] applies those events.
    pub fn entities(&self, class: Option<&str>) -> impl Iterator<Item = Result<StoredEntity>> + '_ + use<'_> {
        let prefix = match class {
            Some(class) => of_class(STATE, class),
            None => STATE.to_vec(),
        };
        self.entities_in(0..PARTITIONS, starting_with(&prefix))
    }

    /// Reads one entity as JSON. Returns `None` if it has no stored state.
    ///
    /// # Errors
    /// If the key cannot be encoded, or the storage cannot be read.
    pub fn entity(&self, class: &str, key: &impl Serialize) -> Result<Option<StoredEntity>> {
        let entity = StoredAddress::new(class, key)?;
        self.entity_at(&entity)
    }

    /// Like [`Store::entity`], but for the entity with this address.
    ///
    /// # Errors
    /// If the storage cannot be read.
    pub fn entity_at(&self, entity: &StoredAddress) -> Result<Option<StoredEntity>> {
        self.entities_in(entity.partitions(), entity.keys_in(STATE)).next().transpose()
    }

    /// Finds an entity by a key from a command line. Returns `None` if no such entity has a state or a reminder.
    ///
    /// `key` is the readable form of the key, or JSON as in a list or an export.
    ///
    /// # Errors
    /// If the storage cannot be read.
    pub fn find(&self, class: &str, key: &str) -> Result<Option<StoredAddress>> {
        let json_key = serde_json::from_str::<Value>(key).ok();
        for entity in StoredAddress::readings(class, key) {
            let is_stored = self.has_rows(&entity)?;
            if is_stored {
                return Ok(Some(entity));
            }
        }
        // An array or an object is searched among all stored keys, since its stored bytes depend on its Rust type.
        let Some(json_key) = json_key.filter(|key| key.is_array() || key.is_object()) else { return Ok(None) };
        let is_meant = |address: &Address| {
            json(address.key()).as_ref() == Some(&json_key) || readable_json(address.key()).as_ref() == Some(&json_key)
        };
        for table in TABLES_OF_ENTITIES {
            for row in self.rows(0..PARTITIONS, starting_with(&of_class(table, class))) {
                let (_, (row_key, _)) = row?;
                if let Some((address, _)) = Address::split(&row_key[table.len()..])
                    && is_meant(&address)
                {
                    return Ok(Some(StoredAddress(address)));
                }
            }
        }
        Ok(None)
    }

    fn has_rows(&self, entity: &StoredAddress) -> Result<bool> {
        for table in TABLES_OF_ENTITIES {
            if let Some(row) = self.rows(entity.partitions(), entity.keys_in(table)).next() {
                row?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn entities_in(
        &self,
        partitions: Range<u16>,
        keys: Range<Vec<u8>>,
    ) -> impl Iterator<Item = Result<StoredEntity>> + '_ {
        let mut rows = self.rows(partitions, keys).peekable();
        std::iter::from_fn(move || {
            let (partition, (key, snapshot)) = match rows.next()? {
                Ok(row) => row,
                Err(error) => return Some(Err(error)),
            };
            let mut events = Vec::new();
            while let Some(row) = rows.next_if(|row| row.is_err() || is_event(row)) {
                match row {
                    Ok((_, (_, event))) => events.push(event),
                    Err(error) => return Some(Err(error)),
                }
            }
            let entity = StoredEntity::of(&key[STATE.len()..], &snapshot, &events);
            Some(entity.ok_or_else(|| damaged(partition, &key)))
        })
    }

    /// Lists the messages that have not taken effect, with their failures. [`retry_message`](crate::entity::retry_message) has an example.
    pub fn messages(&self) -> impl Iterator<Item = Result<StoredMessage>> + '_ {
        self.messages_if(|_| true)
    }

    /// Like [`Store::messages`], but with the failed messages first, for a reader that stops early.
    pub(crate) fn messages_failed_first(&self) -> impl Iterator<Item = Result<StoredMessage>> + '_ {
        self.messages_if(|has_failed| has_failed).chain(self.messages_if(|has_failed| !has_failed))
    }

    fn messages_if(&self, is_wanted: fn(has_failed: bool) -> bool) -> impl Iterator<Item = Result<StoredMessage>> + '_ {
        let mut last_partition = None;
        // The failure records of `last_partition`.
        let mut failures = SortedMap::new();
        let mut read_message = move |(partition, (key, value)): (u16, Row)| {
            if last_partition != Some(partition) {
                failures = self.failures(partition)?;
                last_partition = Some(partition);
            }
            let number = rows::number_of(&key).ok_or_else(|| damaged(partition, &key))?;
            let failure = failures.remove(&number);
            if !is_wanted(failure.is_some()) {
                return Ok(None);
            }
            let message = StoredMessage::of(format!("{partition}-{number}"), &value, failure.unwrap_or_default());
            let message = message.ok_or_else(|| damaged(partition, &key))?;
            Ok(Some(message))
        };
        let outbox = self.rows(0..PARTITIONS, starting_with(OUTBOX));
        outbox.filter_map(move |row| row.and_then(&mut read_message).transpose())
    }

    /// The failure records of a partition, by the numbers of their messages.
    fn failures(&self, partition: u16) -> Result<SortedMap<u64, FailureRecord>> {
        let rows = self.rows(partition..partition + 1, starting_with(FAILURES));
        rows.map(|row| {
            let (_, (key, record)) = row?;
            let number = rows::number_of(&key).ok_or_else(|| damaged(partition, &key))?;
            let record = from_stored(&record)?;
            Ok((number, record))
        })
        .collect()
    }

    /// Lists the reminders that have not fired, or that repeat.
    pub fn reminders(&self) -> impl Iterator<Item = Result<StoredReminder>> + '_ {
        self.rows(0..PARTITIONS, starting_with(REMINDER)).map(|row| {
            let (partition, (key, value)) = row?;
            StoredReminder::of(&key[REMINDER.len()..], &value).ok_or_else(|| damaged(partition, &key))
        })
    }
}

/// Whether a row of `STATE` is an event. The row with the number 0 is the snapshot.
fn is_event(row: &Result<(u16, Row)>) -> bool {
    row.as_ref().is_ok_and(|(_, (key, _))| rows::number_of(key) != Some(0))
}

/// The address of an entity whose key is already encoded.
fn address_of(class: &str, key: &[u8]) -> Result<Address, TaskError> {
    Address::new(class, |bytes| {
        bytes.extend(key);
        Ok(())
    })
}

/// The partition and the number of a message.
pub(super) fn parse_id(id: &str) -> Option<(u16, u64)> {
    let (partition, number) = id.split_once('-')?;
    let partition = partition.parse().ok()?;
    if partition >= PARTITIONS {
        return None;
    }
    let number = number.parse().ok()?;
    Some((partition, number))
}

pub(super) fn invalid_id() -> TaskError {
    crate::TaskErrorKind::codec("the id of a message", "it has a form such as 17-1099511627776".to_owned())
}
