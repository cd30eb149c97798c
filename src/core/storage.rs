//! Stores for the state, the messages and the reminders of [entities](crate::entity).
//!
//! [`RuntimeBuilder::storage`](crate::RuntimeBuilder::storage) or the variable `ACTINIC_STORAGE` chooses the store by a URL:
//!
//! | URL | store | feature |
//! |---|---|---|
//! | `folder:PATH` | an SQLite database in a folder. The default of an embedded runtime is `folder:actinic-data` | `sqlite` (default) |
//! | `control-store` | the control store: the default on a cluster. It survives what the control store survives; embedded without `gcs_folder` it is in memory | |
//! | `postgres://USER:PASSWORD@HOST/DATABASE` | two tables in PostgreSQL; see `docs/how-to/postgres.md` | `postgres` |
//! | `SCHEME:…` | a [`Storage`] of the program: see [`register_storage`](crate::register_storage) | |
//!
//! The data of different [namespaces](crate::RuntimeBuilder::namespace) is separate. One embedded runtime at a time can use a namespace
//! of a folder or a database. On a cluster, a folder serves only the nodes of the driver's machine.

mod control_store;
#[cfg(feature = "sqlite")]
mod folder;
pub(crate) mod inbox;
#[cfg(feature = "postgres")]
mod postgres;
pub(crate) mod tables;

use std::{fmt, ops::Range, sync::Arc};

pub use crate::error::families::StorageError;
use actinic_actors::runtime::engine::Engine;
use serde::{Deserialize, Serialize};

/// A key with its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// Changes of one partition that take effect together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The partition.
    pub partition: u16,
    /// The result of the writer's [`Storage::claim`].
    pub epoch: u64,
    /// Ranges of keys that are deleted first.
    pub deletes: Vec<Range<Vec<u8>>>,
    /// Rows that are then added or replaced. Each key occurs once.
    pub puts: Vec<Row>,
}

/// An ordered key-value store with partitions and fencing tokens (Kleppmann, *Designing Data-Intensive Applications*, chapter 8).
///
/// Keys have up to 1 KiB, and are ordered as bytes. All methods block, and several threads call them at the same time.
/// Entities use the partitions 0 to 127. [Replicas](crate::service) also use 128 and 129, and several of them commit with one epoch there.
pub trait Storage: Send + Sync + 'static {
    /// Increments the epoch of each partition durably, and returns the new ones in the same order. The first epoch is 1. No batch
    /// with an older epoch may take effect afterwards.
    ///
    /// # Errors
    /// If the store cannot be reached or written.
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError>;

    /// Writes each batch durably if its epoch is the current one of its partition. Returns for each whether it was. A partition occurs
    /// once.
    ///
    /// # Errors
    /// If the outcome is unknown. The runtime then repeats the call. The failed attempt must not take effect after the next one.
    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError>;

    /// The first rows of a partition in the range, in the order of their keys: at most `limit`, and none only if there are none.
    ///
    /// # Errors
    /// If the store cannot be reached or read.
    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError>;

    /// One page for each scan, read in their order or at one moment.
    /// A store behind a network should answer all in one round trip: a host makes hundreds when it starts.
    ///
    /// # Errors
    /// As [`Storage::scan`].
    fn scan_many(&self, scans: &[Scan]) -> Result<Vec<Page>, StorageError> {
        scans
            .iter()
            .map(|Scan { partition, keys, limit }| self.scan(*partition, &keys.start[..]..&keys.end[..], *limit))
            .collect()
    }

    /// Creates or extends an SQL table. Returns `false` if the store has none.
    #[doc(hidden)]
    fn prepare_table(&self, _table: &tables::TableShape) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// As [`Storage::commit`], for batches that can change SQL tables. After a refusal, none is written.
    #[doc(hidden)]
    fn commit_with_tables(&self, batches: &[Batch]) -> Result<Result<Vec<bool>, tables::Refusal>, StorageError> {
        self.commit(batches).map(Ok)
    }

    /// The way in which a process without a claim reaches the hosts, if the store has one.
    #[doc(hidden)]
    fn inbox(&self) -> Option<&dyn inbox::Inbox> {
        None
    }

    /// The maximum number of bytes that one call of an entity may write.
    fn write_bytes_max(&self) -> usize {
        64 << 20
    }

    /// Why a claim is void, if the store has noticed that by itself. The runtime then claims and loads the partition again.
    /// It asks at least once a second, so this method must not block.
    fn revocation(&self, _partition: u16, _epoch: u64) -> Option<StorageError> {
        None
    }
}

/// The arguments of one [`Storage::scan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The partition.
    pub partition: u16,
    /// The range.
    pub keys: Range<Vec<u8>>,
    /// The most rows.
    pub limit: usize,
}

/// The result of [`Storage::scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows.
    pub rows: Vec<Row>,
    /// Whether the range may have further rows.
    pub has_more: bool,
}

/// Which store to open.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Location<'a> {
    /// The whole URL.
    pub url: &'a str,
    /// The namespace of the runtime. The store must keep the data of different namespaces apart.
    pub namespace: &'a str,
    /// The role of this process.
    pub role: Role,
}

/// The role of a process that opens a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// An embedded runtime. No other runtime should use the namespace at the same time.
    Embedded,
    /// The driver of a cluster or a replica of a service, which creates the store and checks it.
    Driver,
    /// One of the processes that host the entities of a cluster or of replicas.
    Host,
    /// A [`Store`](crate::entity::Store), which only scans. A runtime may use the namespace at the same time.
    Reader,
}

/// Opens a store.
pub type OpenStorage = fn(Location<'_>) -> Result<Box<dyn Storage>, StorageError>;

/// A scheme from [`register_storage`](crate::register_storage).
#[doc(hidden)]
pub struct RegisteredStorage(pub &'static str, pub OpenStorage);

inventory::collect!(RegisteredStorage);

/// Registers an [`OpenStorage`] function for URLs that begin with `SCHEME:`. Use it outside of functions, as in
/// `register_storage!("redis", open_redis);`. On a cluster, the function runs in each process that hosts entities.
#[macro_export]
macro_rules! register_storage {
    ($scheme:literal, $open:expr) => {
        $crate::__private::inventory::submit! { $crate::storage::RegisteredStorage($scheme, $open) }
    };
}

/// The URL of a store. It is displayed without its password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StorageUrl(String);

#[cfg(any(feature = "sqlite", feature = "postgres"))]
const IN_USE: &str =
    "another runtime uses it; stop that one first. To run together, copies of one service each need `ACTINIC_LISTEN`, and another \
    service needs its own `namespace`";

/// The replicas of a service share a namespace like the processes of a cluster with this id.
const REPLICAS: u128 = 1;

/// The folder of an embedded runtime without a setting.
pub(crate) const DEFAULT_FOLDER: &str = "actinic-data";

impl StorageUrl {
    pub(crate) fn of_environment() -> Option<Self> {
        let url = actinic_actors::environment::variable("ACTINIC_STORAGE")?.into_string().ok()?;
        (!url.is_empty()).then_some(Self(url))
    }

    /// The URL of a runtime. A relative folder becomes absolute, since workers have other working directories.
    pub(crate) fn resolved(url: Option<Self>, is_on_cluster: bool) -> Self {
        let default = || if is_on_cluster { "control-store".to_owned() } else { format!("folder:{DEFAULT_FOLDER}") };
        let url = url.map_or_else(default, |url| url.0);
        let folder = url.strip_prefix("folder:").and_then(|folder| std::path::absolute(folder).ok());
        Self(folder.map_or(url, |folder| format!("folder:{}", folder.display())))
    }

    pub(crate) fn open(&self, engine: &Arc<Engine>, role: Role) -> Result<Box<dyn Storage>, StorageError> {
        self.open_namespace(Some(engine), &engine.config.kv_namespace, role)
    }

    pub(crate) fn open_namespace(
        &self,
        engine: Option<&Arc<Engine>>,
        namespace: &str,
        role: Role,
    ) -> Result<Box<dyn Storage>, StorageError> {
        let location = Location { url: &self.0, namespace, role };
        let scheme = self.0.split(':').next().unwrap_or_default();
        if let Some(own) = inventory::iter::<RegisteredStorage>.into_iter().find(|own| own.0 == scheme) {
            let opened = actinic_actors::panics::catch(|| (own.1)(location));
            return opened.unwrap_or_else(|panic| Err(StorageError::new(self, panic.message)));
        }
        #[allow(unused_variables)]
        let needs = |feature: &str| {
            Err::<Box<dyn Storage>, _>(StorageError::new(
                self,
                format!("enable the feature `{feature}` of actinic, or set another `storage`"),
            ))
        };
        #[allow(unused_variables)]
        let cluster = (engine.and_then(|engine| engine.config.cluster.as_ref()).map(|cluster| cluster.cluster_id()))
            .or((role != Role::Embedded).then_some(REPLICAS));
        match scheme {
            "control-store" => {
                let engine =
                    engine.ok_or_else(|| StorageError::new(self, "only a runtime can open it; use `Store::of`"))?;
                Ok(Box::new(control_store::ControlStore::new(engine)))
            }
            #[cfg(feature = "sqlite")]
            "folder" => Ok(Box::new(folder::Folder::open(location, cluster)?)),
            #[cfg(not(feature = "sqlite"))]
            "folder" => needs("sqlite"),
            #[cfg(feature = "postgres")]
            "postgres" | "postgresql" => Ok(Box::new(postgres::Postgres::open(location, self.to_string(), cluster)?)),
            #[cfg(not(feature = "postgres"))]
            "postgres" | "postgresql" => needs("postgres"),
            _ => Err(StorageError::new(self, "unknown scheme; use `folder:PATH`, `control-store` or `postgres://…`")),
        }
    }
}

impl From<String> for StorageUrl {
    fn from(url: String) -> Self {
        Self(url)
    }
}

impl fmt::Display for StorageUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.split_once("://") {
            // Without the user information and the query, which can both contain a password.
            Some((scheme, rest)) => {
                let rest = rest.rsplit('@').next().unwrap_or_default();
                write!(f, "{scheme}://{}", rest.split('?').next().unwrap_or_default())
            }
            None if self.0.starts_with("folder:") => f.write_str(&self.0),
            None => f.write_str(self.0.split([':', ' ', '=']).next().unwrap_or_default()),
        }
    }
}

impl fmt::Debug for StorageUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The smallest key after `key`.
pub(crate) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

const PAGE_LEN: usize = 4_096;

/// The first page of a range in each partition. They are short, since all are in memory at once.
pub(crate) fn first_pages(
    storage: &dyn Storage,
    partitions: &[u16],
    keys: &Range<Vec<u8>>,
    limit: usize,
) -> Result<Vec<Page>, StorageError> {
    let scans: Vec<_> = partitions.iter().map(|&partition| Scan { partition, keys: keys.clone(), limit }).collect();
    storage.scan_many(&scans)
}

/// Passes all rows of a range to `visit`, page by page.
pub(crate) fn each_row<E: From<StorageError>>(
    storage: &dyn Storage,
    partition: u16,
    keys: Range<Vec<u8>>,
    visit: impl FnMut(Row) -> Result<(), E>,
) -> Result<(), E> {
    each_row_from(storage.scan(partition, &keys.start[..]..&keys.end[..], PAGE_LEN)?, storage, partition, keys, visit)
}

/// As [`each_row`], after the first page was read.
pub(crate) fn each_row_from<E: From<StorageError>>(
    mut page: Page,
    storage: &dyn Storage,
    partition: u16,
    keys: Range<Vec<u8>>,
    mut visit: impl FnMut(Row) -> Result<(), E>,
) -> Result<(), E> {
    loop {
        let next = page.rows.last().filter(|_| page.has_more).map(|(key, _)| successor(key));
        page.rows.into_iter().try_for_each(&mut visit)?;
        let Some(next) = next else { return Ok(()) };
        page = storage.scan(partition, &next[..]..&keys.end[..], PAGE_LEN)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_displayed_without_its_password() {
        let shown = |url: &str| StorageUrl(url.to_owned()).to_string();
        assert_eq!(shown("postgres://ada:se@cret@db:5432/shop?password=x"), "postgres://db:5432/shop");
        assert_eq!(shown("host=db password=secret"), "host");
        assert_eq!(shown("folder:/srv/data"), "folder:/srv/data");
    }
}
