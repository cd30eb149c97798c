//! S3, GCS, Azure and HTTP, through `object_store`. It repeats throttled and failed requests, and continues cut downloads.
//!
//! Each process takes credentials from its own environment. Only explicit options travel with tasks.

use std::{
    collections::HashMap,
    fmt,
    future::Future,
    io::{self, Read},
    ops::Range,
    sync::{mpsc, Arc, LazyLock},
};

use bytes::{Buf, Bytes};
use futures::{StreamExt, TryStreamExt};
use object_store::{
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    http::HttpBuilder,
    path::Path,
    ClientConfigKey, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use url::{Position, Url};

use super::{Entry, Location, Stamp, StoreOptions};
use crate::{Error, Result};

/// The most that one request reads. The client allows it 30 seconds.
const REQUEST_BYTES_MAX: u64 = 8 << 20;
/// How often a listing continues after the same key, if its connection is cut.
const LIST_RETRIES_MAX: u32 = 10;

type Store = Arc<dyn ObjectStore>;
type StoreResult<T> = object_store::Result<T>;

/// A bucket, or a web server.
#[derive(PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
struct Bucket {
    url: String,
    options: StoreOptions,
}

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Object {
    bucket: Arc<Bucket>,
    pub(super) key: String,
}

impl Bucket {
    fn connect(&self) -> StoreResult<Store> {
        // The HTTP client needs a default. One that the program has installed stays.
        let _ = rustls::crypto::ring::default_provider().install_default();
        macro_rules! configured {
            ($builder:expr) => {{
                let mut builder = $builder.with_url(&self.url);
                for (name, value) in &self.options {
                    builder = builder.with_config(name.to_ascii_lowercase().parse()?, value);
                }
                builder
            }};
        }
        Ok(match self.url.split(':').next() {
            Some("s3" | "s3a") => {
                let builder = configured!(AmazonS3Builder::from_env());
                let endpoints = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint];
                let mut endpoints = endpoints.iter().filter_map(|key| builder.get_config_value(key));
                match endpoints.any(|endpoint| endpoint.starts_with("http://")) {
                    true => Arc::new(builder.with_allow_http(true).build()?),
                    false => Arc::new(builder.build()?),
                }
            }
            Some("gs") => Arc::new(configured!(GoogleCloudStorageBuilder::from_env()).build()?),
            Some("http" | "https") => {
                let allows_http = self.url.starts_with("http:").to_string();
                Arc::new(configured!(HttpBuilder::new().with_config(ClientConfigKey::AllowHttp, allows_http)).build()?)
            }
            _ => Arc::new(configured!(MicrosoftAzureBuilder::from_env()).build()?),
        })
    }
}

impl Object {
    /// `rest` follows the colon of the scheme. As in the tools of the clouds, the key in a bucket has no escapes.
    pub(super) fn parse(scheme: &str, rest: &str, options: &StoreOptions) -> Result<Self, String> {
        let (url, key) = match scheme {
            "http" | "https" => {
                let mut url = Url::parse(&format!("{scheme}:{rest}")).map_err(|error| error.to_string())?;
                let key = Path::from_url_path(url.path()).map_err(|error| error.to_string())?;
                url.set_path("");
                url.set_fragment(None);
                (url.into(), key.into())
            }
            "s3" | "s3a" | "gs" | "az" | "adl" | "azure" | "abfs" | "abfss" => {
                let rest = rest.trim_start_matches('/');
                let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
                if bucket.contains(':') || bucket.is_empty() {
                    return Err(format!("write it as {scheme}://bucket/path, with the credentials in variables"));
                }
                (format!("{scheme}://{bucket}"), key.trim_matches('/').to_owned())
            }
            _ => return Err(format!("the scheme `{scheme}` is not supported; use s3, gs, az, abfss, https or a path")),
        };
        Ok(Self { bucket: Arc::new(Bucket { url, options: options.clone() }), key })
    }

    pub(crate) fn is_http(&self) -> bool {
        self.bucket.url.starts_with("http")
    }

    pub(super) fn with_key(&self, key: &str) -> Self {
        Self { bucket: self.bucket.clone(), key: key.trim_matches('/').to_owned() }
    }

    pub(super) fn join(&self, name: &str) -> Self {
        self.with_key(&format!("{}/{name}", self.key))
    }

    fn error(&self, reason: impl ToString) -> Error {
        let mut reason = reason.to_string();
        // The client's errors have the whole URL, and its query can be a signature.
        if let Some((_, query)) = self.bucket.url.split_once('?').filter(|(_, query)| !query.is_empty()) {
            reason = reason.replace(query, "…");
        }
        Error::File { path: self.to_string().into(), reason }
    }

    /// Runs a request on the threads of the clients, and waits for it.
    fn request<T: Send + 'static, F: Future<Output = StoreResult<T>> + Send + 'static>(
        &self,
        request: impl FnOnce(Store, Path) -> F,
    ) -> Result<T> {
        static STORES: LazyLock<Mutex<HashMap<Arc<Bucket>, Store>>> = LazyLock::new(Mutex::default);
        static THREADS: LazyLock<io::Result<tokio::runtime::Runtime>> = LazyLock::new(|| {
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).thread_name("data-store").enable_all().build()
        });
        let threads = THREADS.as_ref().map_err(|error| self.error(error))?;
        let store = match STORES.lock().entry(self.bucket.clone()) {
            std::collections::hash_map::Entry::Occupied(known) => known.get().clone(),
            std::collections::hash_map::Entry::Vacant(new) => {
                new.insert(self.bucket.connect().map_err(|error| self.error(error))?).clone()
            }
        };
        let answer = request(store, Path::parse(&self.key).map_err(|error| self.error(error))?);
        let (sender, receiver) = mpsc::channel();
        threads.spawn(async move { sender.send(answer.await) });
        receiver.recv().map_err(|_| self.error("the client has panicked"))?.map_err(|error| self.error(error))
    }

    fn stamp_of(&self, meta: &ObjectMeta) -> Stamp {
        let location = Location::Remote(self.with_key(meta.location.as_ref()));
        Stamp { location, bytes: meta.size, version: version_of(meta) }
    }

    pub(super) fn stamp(&self) -> Result<Option<Stamp>> {
        if self.key.is_empty() {
            return Ok(None);
        }
        let meta = self.request(|store, path| async move { unless_missing(store.head(&path).await) })?;
        Ok(meta.map(|meta| self.stamp_of(&meta)))
    }

    /// The three clouds list keys in their order, so a listing can continue after the last one.
    pub(super) fn list(&self) -> Result<Vec<Entry>> {
        if self.is_http() {
            return Err(self.error("the server has no such file; HTTP has no folders, and cannot be written"));
        }
        let all = self.request(|store, path| async move {
            let mut all = Vec::<ObjectMeta>::new();
            let mut retries = 0;
            let mut listing = store.list(Some(&path));
            loop {
                match listing.try_next().await {
                    Ok(None) => return Ok(all),
                    Ok(Some(meta)) => {
                        all.push(meta);
                        retries = 0;
                    }
                    Err(error) if retries < LIST_RETRIES_MAX && error.to_string().contains("response body") => {
                        retries += 1;
                        listing = match all.last() {
                            Some(last) => store.list_with_offset(Some(&path), &last.location),
                            None => store.list(Some(&path)),
                        };
                    }
                    Err(error) => return Err(error),
                }
            }
        })?;
        let entry = |meta: &ObjectMeta| {
            let name = meta.location.as_ref().strip_prefix(&self.key)?.trim_start_matches('/');
            (!name.is_empty()).then(|| Entry { name: name.to_owned(), stamp: self.stamp_of(meta) })
        };
        Ok(all.iter().filter_map(entry).collect())
    }

    pub(super) fn read_ranges(&self, stamp: &Stamp, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let (ranges, expected) = (ranges.to_vec(), stamp.clone());
        let read = self.request(|store, path| async move {
            let fetch = |range| fetch(store.clone(), path.clone(), expected.clone(), range);
            match object_store::coalesce_ranges(&ranges, fetch, object_store::OBJECT_STORE_COALESCE_DEFAULT).await {
                Err(object_store::Error::Precondition { .. }) => Ok(None),
                read => read.map(Some),
            }
        });
        read?.ok_or_else(|| stamp.changed())
    }

    pub(super) fn put(&self, content: Bytes) -> Result<()> {
        self.request(|store, path| async move { store.put(&path, content.into()).await.map(drop) })
    }

    pub(super) fn remove(&self) -> Result<()> {
        self.request(|store, path| async move { unless_missing(store.delete(&path).await).map(drop) })
    }
}

fn unless_missing<T>(result: StoreResult<T>) -> StoreResult<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// Azure has the quotes only in its headers.
fn version_of(meta: &ObjectMeta) -> String {
    meta.e_tag.as_ref().map_or_else(|| meta.last_modified.to_string(), |tag| tag.trim_matches('"').to_owned())
}

/// Fails with `Precondition` if the object has changed.
async fn fetch(store: Store, path: Path, expected: Stamp, range: Range<u64>) -> StoreResult<Bytes> {
    let get = |range: Option<Range<u64>>| {
        let (store, path, expected) = (store.clone(), path.clone(), expected.clone());
        async move {
            let found = store.get_opts(&path, GetOptions::new().with_range(range)).await?;
            if found.meta.size != expected.bytes || version_of(&found.meta) != expected.version {
                return Err(object_store::Error::Precondition { path: path.into(), source: "it has changed".into() });
            }
            found.bytes().await
        }
    };
    let starts = range.clone().step_by(REQUEST_BYTES_MAX as usize);
    let parts: Vec<_> = starts.map(|start| get(Some(start..range.end.min(start + REQUEST_BYTES_MAX)))).collect();
    match futures::stream::iter(parts).buffered(4).try_collect::<Vec<_>>().await {
        Ok(mut parts) if parts.len() == 1 => Ok(parts.swap_remove(0)),
        Ok(parts) => Ok(parts.concat().into()),
        // A web server without ranges.
        Err(object_store::Error::NotSupported { .. }) => {
            let whole = get(None).await?;
            Ok(Bytes::copy_from_slice(whole.get(range.start as usize..range.end as usize).unwrap_or_default()))
        }
        Err(error) => Err(error),
    }
}

/// Without a password, a query and options.
impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Url::parse(&self.bucket.url).ok().filter(|_| self.is_http()) {
            Some(url) => {
                write!(f, "{}://{}/{}", url.scheme(), &url[Position::BeforeHost..Position::AfterPort], self.key)
            }
            None => write!(f, "{}/{}", self.bucket.url, self.key),
        }
    }
}

/// Reads an object in growing ranges. One long response would time out while its reader waits.
pub(super) struct Stream {
    stamp: Stamp,
    fetched: u64,
    unread: Bytes,
}

impl Stream {
    pub(super) fn new(stamp: Stamp) -> Self {
        Self { stamp, fetched: 0, unread: Bytes::new() }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && self.fetched < self.stamp.bytes {
            let end = self.stamp.bytes.min(self.fetched + (8 * self.fetched).clamp(256 << 10, 4 * REQUEST_BYTES_MAX));
            self.unread = self.stamp.read(self.fetched..end).map_err(io::Error::other)?;
            self.fetched = end;
        }
        (&mut self.unread).reader().read(buffer)
    }
}
