//! Stores for the state, the messages and the reminders of [entities](crate::entity). Needs the feature `entities`, which the crates
//! `actinic` and `actinic-service` always have.
//!
//! [`RuntimeBuilder::storage`](crate::RuntimeBuilder::storage) or the variable `ACTINIC_STORAGE` chooses the store by a URL. Most
//! programs need nothing else from this module: its types are for a store of your own.
//!
//! ```no_run
//! let rt = actinic::Runtime::builder().storage("postgres://shop@db.example.com/shop?sslmode=verify-full").init()?;
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! | URL | store | most bytes that one call writes | feature |
//! |---|---|---|---|
//! | `folder:PATH` | an SQLite database in a folder, synced at each commit | 64 MiB | `sqlite` |
//! | `postgres://USER:PASSWORD@HOST/DATABASE` | two tables in PostgreSQL, which the first start creates | 64 MiB | `postgres` |
//! | `control-store` | the control store of the runtime | 1 MiB | |
//! | `SCHEME:…` | your own [`Storage`] | [your choice](Storage::write_bytes_max) | |
//!
//! The default of an embedded runtime is `folder:actinic-data`. On a cluster, it is `control-store`. The control store is in memory unless
//! it has a folder (`gcs_folder`, or `--gcs-folder` for a node), so in an embedded runtime it suits tests.
//!
//! - A program with a durable class opens its storage when its runtime starts.
//! - The data of different [namespaces](crate::RuntimeBuilder::namespace) is separate. One embedded runtime at a time can use a
//!   namespace of a folder or a database. To share a namespace, run the processes as [replicas](crate::service).
//! - A folder serves one machine. On a cluster, that is the machine of the driver.
//! - [`Store`](crate::entity::Store) reads, repairs and copies what is stored.
//!
//! # Parameters of a PostgreSQL URL
//!
//! | parameter | meaning |
//! |---|---|
//! | `sslmode=verify-full` | encrypts, and checks the authority and the host name. The default if the URL has `sslrootcert` |
//! | `sslmode=require` | encrypts, and checks the authority only with `sslrootcert` |
//! | `sslmode=prefer` | encrypts if the server can. The default for a server on this machine; for another one, the URL must name a mode |
//! | `sslmode=disable` | never encrypts |
//! | `sslrootcert` | a PEM file of authorities. Without it, `verify-full` uses the system's authorities |
//! | `sslcert`, `sslkey` | PEM files with a certificate of the client |
//! | `pool_size` | the maximum number of connections of one host, 3 by default. A replica needs the same number again for its lease |
//!
//! The other parameters mean what they mean to `psql`, such as several hosts, `connect_timeout` and `target_session_attrs`. What the URL
//! leaves out comes from `PGPASSWORD`, `PGSSLMODE` and the other variables, `~/.pgpass`, `~/.pg_service.conf` and `~/.postgresql`.
//!
//! A certificate that is checked needs X.509 version 3. On a cluster, the files need the same absolute paths on each node.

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

/// A database for durable entities. Implement it to use one that Actinic does not support.
///
/// A store keeps rows of bytes in numbered *partitions*, ordered by their keys. Before a process writes to a partition, it
/// [claims](Storage::claim) the partition, and gets a new *epoch*. The store refuses each write with an older epoch, so a process
/// that was replaced cannot change anything. This is a fencing token (Kleppmann, *Designing Data-Intensive Applications*, chapter 8).
///
/// # Examples
///
/// A store in memory shows the rules. A real one must write durably, and all its connections must see the same rows.
///
/// ```
/// use std::{collections::BTreeMap, ops::Range, sync::{LazyLock, Mutex}};
///
/// use actinic::{storage::{Batch, Location, Page, Storage, StorageError}, Runtime};
///
/// #[derive(Default)]
/// struct Partition {
///     epoch: u64,
///     rows: BTreeMap<Vec<u8>, Vec<u8>>,
/// }
///
/// /// By namespace and number.
/// static PARTITIONS: LazyLock<Mutex<BTreeMap<(String, u16), Partition>>> = LazyLock::new(Mutex::default);
///
/// struct Memory {
///     namespace: String,
/// }
///
/// impl Storage for Memory {
///     fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError> {
///         let mut all = PARTITIONS.lock().unwrap();
///         let mut epochs = Vec::new();
///         for &number in partitions {
///             let partition = all.entry((self.namespace.clone(), number)).or_default();
///             partition.epoch += 1;
///             epochs.push(partition.epoch);
///         }
///         Ok(epochs)
///     }
///
///     fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError> {
///         let mut all = PARTITIONS.lock().unwrap();
///         let mut written = Vec::new();
///         for batch in batches {
///             let partition = all.entry((self.namespace.clone(), batch.partition)).or_default();
///             let is_current = partition.epoch == batch.epoch;
///             if is_current {
///                 for keys in &batch.deletes {
///                     partition.rows.retain(|key, _| !keys.contains(key));
///                 }
///                 partition.rows.extend(batch.puts.iter().cloned());
///             }
///             written.push(is_current);
///         }
///         Ok(written)
///     }
///
///     fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError> {
///         let mut all = PARTITIONS.lock().unwrap();
///         let partition = all.entry((self.namespace.clone(), partition)).or_default();
///         let found = partition.rows.range(keys.start.to_vec()..keys.end.to_vec());
///         let rows: Vec<_> = found.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect();
///         Ok(Page { has_more: rows.len() == limit, rows })
///     }
/// }
///
/// fn open(location: Location<'_>) -> Result<Box<dyn Storage>, StorageError> {
///     Ok(Box::new(Memory { namespace: location.namespace.to_owned() }))
/// }
///
/// actinic::register_storage!("memory", open);
///
/// // After a second claim, the first writer can change nothing.
/// let store = Memory { namespace: "test".to_owned() };
/// let epoch = store.claim(&[0])?[0];
/// let batches = [Batch { partition: 0, epoch, deletes: Vec::new(), puts: vec![(b"key".to_vec(), b"value".to_vec())] }];
/// assert_eq!(store.commit(&batches)?, [true]);
/// store.claim(&[0])?;
/// assert_eq!(store.commit(&batches)?, [false]);
///
/// let _rt = Runtime::builder().storage("memory:").init()?;
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// # Rules
///
/// - Keys have up to 1 KiB, and are ordered as bytes.
/// - All methods block, and several threads call them at the same time.
/// - Entities use the partitions 0 to 127. [Replicas](crate::service) also use 128 and 129, to which several replicas commit with the
///   same epoch.
/// - Your own store does not support [`Table`](crate::entity::Table).
pub trait Storage: Send + Sync + 'static {
    /// Increments the epoch of each partition durably, and returns the new epochs in the same order. The first epoch is 1. No batch
    /// with an older epoch may take effect afterwards.
    ///
    /// # Errors
    /// If the store cannot be reached or written.
    fn claim(&self, partitions: &[u16]) -> Result<Vec<u64>, StorageError>;

    /// Writes each batch durably if its epoch is the current one of its partition. Returns for each batch whether it was written.
    /// No two batches have the same partition.
    ///
    /// # Errors
    /// If the outcome is unknown. The runtime then repeats the call. The failed attempt must not take effect after the next one.
    fn commit(&self, batches: &[Batch]) -> Result<Vec<bool>, StorageError>;

    /// Reads the first rows of a partition within `keys`, in the order of their keys.
    ///
    /// The page has at most `limit` rows. It may have fewer, but it is empty only if the range has no rows.
    ///
    /// # Errors
    /// If the store cannot be reached or read.
    fn scan(&self, partition: u16, keys: Range<&[u8]>, limit: usize) -> Result<Page, StorageError>;

    /// Reads one page for each scan, either in the order of the scans or all at one moment. The default calls [`Storage::scan`] for each.
    ///
    /// A store behind a network should answer all scans in one round trip: a host makes hundreds of scans when it starts.
    ///
    /// # Errors
    /// As [`Storage::scan`].
    fn scan_many(&self, scans: &[Scan]) -> Result<Vec<Page>, StorageError> {
        let mut pages = Vec::with_capacity(scans.len());
        for Scan { partition, keys, limit } in scans {
            let page = self.scan(*partition, keys.start.as_slice()..keys.end.as_slice(), *limit)?;
            pages.push(page);
        }
        Ok(pages)
    }

    /// Creates or extends an SQL table. Returns `false` if the store does not support SQL tables.
    #[doc(hidden)]
    fn prepare_table(&self, _table: &tables::TableShape) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// As [`Storage::commit`], for batches that can change SQL tables. After a refusal, no batch is written.
    #[doc(hidden)]
    fn commit_with_tables(&self, batches: &[Batch]) -> Result<Result<Vec<bool>, tables::Refusal>, StorageError> {
        self.commit(batches).map(Ok)
    }

    /// The inbox through which a process without a claim reaches the hosts, if the store has an inbox.
    #[doc(hidden)]
    fn inbox(&self) -> Option<&dyn inbox::Inbox> {
        None
    }

    /// The maximum number of bytes that one call of an entity may write. The default is 64 MiB.
    fn write_bytes_max(&self) -> usize {
        64 << 20
    }

    /// The reason why a claim is void, if the store has detected its loss. The runtime then claims and loads the partition again.
    /// The runtime asks at least once a second, so this method must not block.
    fn revocation(&self, _partition: u16, _epoch: u64) -> Option<StorageError> {
        None
    }
}

/// The arguments of one [`Storage::scan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The partition.
    pub partition: u16,
    /// The range of keys.
    pub keys: Range<Vec<u8>>,
    /// The maximum number of rows.
    pub limit: usize,
}

/// The result of [`Storage::scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows, in the order of their keys.
    pub rows: Vec<Row>,
    /// Whether the range may have further rows.
    pub has_more: bool,
}

/// The argument of an [`OpenStorage`] function: the store to open, and the role of the process that opens it.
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
    /// The driver of a cluster or a replica of a service. It creates the store and checks it.
    Driver,
    /// One of the processes that host the entities of a cluster or of replicas.
    Host,
    /// A [`Store`](crate::entity::Store), which only scans. A runtime may use the namespace at the same time.
    Reader,
}

/// The function that opens your own [`Storage`]. Give it to [`register_storage`](crate::register_storage).
///
/// One process can call it several times for the same URL.
pub type OpenStorage = fn(Location<'_>) -> Result<Box<dyn Storage>, StorageError>;

/// A scheme from [`register_storage`](crate::register_storage).
#[doc(hidden)]
pub struct RegisteredStorage(pub &'static str, pub OpenStorage);

inventory::collect!(RegisteredStorage);

/// Makes your own [`Storage`] available under URLs that begin with `SCHEME:`.
///
/// Write it outside of functions, as in `register_storage!("redis", open_redis);`. The second argument is an [`OpenStorage`] function.
/// On a cluster, that function runs in each process that hosts entities. [`Storage`] has an example.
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

/// The replicas of a service share a namespace like the processes of one cluster. They use this value as the id of that cluster.
const REPLICAS_CLUSTER_ID: u128 = 1;

/// It is not `ACTINIC_STORAGE`, which a worker can also inherit from its node.
const DRIVER_VARIABLE: &str = "ACTINIC_DRIVER_STORAGE";

/// The folder that an embedded runtime uses if no storage is configured.
pub(crate) const DEFAULT_FOLDER: &str = "actinic-data";

impl StorageUrl {
    pub(crate) fn of_environment() -> Option<Self> {
        Self::of_variable("ACTINIC_STORAGE")
    }

    /// In a worker, the storage of its driver.
    pub(crate) fn of_driver() -> Option<Self> {
        Self::of_variable(DRIVER_VARIABLE)
    }

    /// The variable that gives this storage to the workers of a driver.
    pub(crate) fn variable(self) -> (String, String) {
        let is_on_cluster = true;
        let Self(url) = Self::resolved(Some(self), is_on_cluster);
        (DRIVER_VARIABLE.to_owned(), url)
    }

    fn of_variable(name: &str) -> Option<Self> {
        let value = actinic_actors::environment::variable(name)?;
        let url = value.into_string().ok()?;
        if url.is_empty() {
            None
        } else {
            Some(Self(url))
        }
    }

    /// The URL of a runtime. A relative folder becomes absolute, since workers have other working directories.
    pub(crate) fn resolved(url: Option<Self>, is_on_cluster: bool) -> Self {
        let url = match url {
            Some(Self(url)) => url,
            None if is_on_cluster => "control-store".to_owned(),
            None => format!("folder:{DEFAULT_FOLDER}"),
        };
        if let Some(folder) = url.strip_prefix("folder:")
            && let Ok(folder) = std::path::absolute(folder)
        {
            return Self(format!("folder:{}", folder.display()));
        }
        Self(url)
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
        for RegisteredStorage(registered_scheme, open) in inventory::iter::<RegisteredStorage> {
            if *registered_scheme == scheme {
                return match actinic_actors::panics::catch(|| open(location)) {
                    Ok(opened) => opened,
                    Err(panic) => Err(StorageError::new(self, panic.message)),
                };
            }
        }
        #[allow(unused_variables)]
        let missing_feature = |feature: &str| -> Result<Box<dyn Storage>, StorageError> {
            let advice = format!("enable the feature `{feature}` of actinic, or set another `storage`");
            Err(StorageError::new(self, advice))
        };
        #[allow(unused_variables)]
        let cluster_id = match engine.and_then(|engine| engine.config.cluster.as_ref()) {
            Some(cluster) => Some(cluster.cluster_id()),
            None if role == Role::Embedded => None,
            None => Some(REPLICAS_CLUSTER_ID),
        };
        match scheme {
            "control-store" => {
                let engine =
                    engine.ok_or_else(|| StorageError::new(self, "only a runtime can open it; use `Store::of`"))?;
                Ok(Box::new(control_store::ControlStore::new(engine)))
            }
            #[cfg(feature = "sqlite")]
            "folder" => {
                let store = folder::Folder::open(location, cluster_id)?;
                Ok(Box::new(store))
            }
            #[cfg(not(feature = "sqlite"))]
            "folder" => missing_feature("sqlite"),
            #[cfg(feature = "postgres")]
            "postgres" | "postgresql" => {
                let store = postgres::Postgres::open(location, self.to_string(), cluster_id)?;
                Ok(Box::new(store))
            }
            #[cfg(not(feature = "postgres"))]
            "postgres" | "postgresql" => missing_feature("postgres"),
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
            // The user information and the query are left out, since both can contain a password.
            Some((scheme, rest)) => {
                let without_user = rest.rsplit('@').next().unwrap_or_default();
                let without_query = without_user.split('?').next().unwrap_or_default();
                write!(f, "{scheme}://{without_query}")
            }
            None if self.0.starts_with("folder:") => f.write_str(&self.0),
            None => {
                let first_word = self.0.split([':', ' ', '=']).next().unwrap_or_default();
                f.write_str(first_word)
            }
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

/// The first page of a range in each partition. `limit` should be small, since all pages are in memory at once.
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
    let first_page = storage.scan(partition, keys.start.as_slice()..keys.end.as_slice(), PAGE_LEN)?;
    each_row_from(first_page, storage, partition, keys, visit)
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
        let next = match page.rows.last() {
            Some((last_key, _)) if page.has_more => Some(successor(last_key)),
            _ => None,
        };
        for row in page.rows {
            visit(row)?;
        }
        let Some(next) = next else { return Ok(()) };
        page = storage.scan(partition, next.as_slice()..keys.end.as_slice(), PAGE_LEN)?;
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
