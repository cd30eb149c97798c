//! S3, GCS and Azure, through `object_store`. That crate retries throttled and failed requests, and resumes interrupted downloads.
//!
//! Each process takes credentials from its own environment. Only explicit options travel with tasks.

use std::{
    fmt,
    future::Future,
    io::{self, Read},
    ops::Range,
    sync::Arc,
};

use actinic::library::sentence;
use bytes::{Buf, Bytes};
use futures::{StreamExt, TryStreamExt};
use object_store::{path::Path, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use serde::{Deserialize, Serialize};
use url::{Position, Url};

use super::{
    client::{self, Store, Traffic},
    web, Conditional, Entry, Location, Revision, Stamp, StoreOptions,
};
use crate::{Error, Result};

/// The most bytes that one request reads. It is also the usual size of a part of an upload.
pub(super) const REQUEST_BYTES_MAX: u64 = 8 << 20;
/// The number of parts of one upload or download that are transferred at a time.
const CONCURRENT_PARTS: usize = 4;
/// The most parts that S3 allows in one upload.
const PARTS_MAX: usize = 10_000;
/// A put up to this size finishes within the timeout of an ordinary request, even on a slow link.
const SMALL_PUT_BYTES: usize = 16 << 10;
/// The maximum number of retries after a cut connection. For a listing, the count restarts with each key that arrives.
const CUTS_MAX: u32 = 10;

type StoreResult<T> = object_store::Result<T>;

/// A bucket, or one file on a web server.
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

impl Object {
    /// `rest` is the text after the scheme's colon. As in the clouds' own tools, a key in a bucket is not percent-decoded.
    pub(super) fn parse(scheme: &str, rest: &str, options: &StoreOptions) -> Result<Self, String> {
        let (url, key) = match scheme {
            "http" | "https" => {
                let mut url = Url::parse(&format!("{scheme}:{rest}")).map_err(|error| error.to_string())?;
                let key = percent_encoding::percent_decode_str(url.path().trim_matches('/')).decode_utf8_lossy();
                let key = key.into_owned();
                url.set_fragment(None);
                (url.into(), key)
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

    pub(super) fn url_and_options(&self) -> (&str, &StoreOptions) {
        (&self.bucket.url, &self.bucket.options)
    }

    pub(super) fn error(&self, reason: impl ToString) -> Error {
        let mut reason = reason.to_string();
        // The client's errors include the whole URL. Its query is hidden here, since a query can be a signature.
        if let Some((_, query)) = self.bucket.url.split_once('?')
            && !query.is_empty()
        {
            reason = reason.replace(query, "…");
        }
        Error::File { path: self.to_string().into(), reason }
    }

    /// Runs a request, and retries it if the response body is cut. `object_store` does not retry if the cut body belongs to an error
    /// response, such as the one for a missing object.
    fn request<T: Send + 'static, F: Future<Output = StoreResult<T>> + Send + 'static>(
        &self,
        traffic: Traffic,
        request: impl FnOnce(Store, Path) -> F + Clone,
    ) -> Result<T> {
        if self.is_http() {
            return Err(self.error("HTTP has no folders, and cannot be written"));
        }
        let failed = |error: object_store::Error| self.error(sentence(&error));
        let store = client::of_bucket(&self.bucket.url, &self.bucket.options, traffic).map_err(failed)?;
        let path = Path::parse(&self.key).map_err(|error| self.error(error))?;
        let mut cuts = 0;
        loop {
            let send = request.clone();
            let answer = client::run(send(store.clone(), path.clone())).map_err(|reason| self.error(reason))?;
            match answer {
                Err(error) if cuts < CUTS_MAX && is_cut(&error) => cuts += 1,
                answer => return answer.map_err(failed),
            }
        }
    }

    fn stamp_of(&self, meta: &ObjectMeta) -> Stamp {
        let location = Location::Remote(self.with_key(meta.location.as_ref()));
        Stamp { location, bytes: meta.size, version: version_of(meta) }
    }

    pub(super) fn stamp(&self) -> Result<Option<Stamp>> {
        if self.is_http() {
            return web::stamp(self).map(Some);
        }
        if self.key.is_empty() {
            return Ok(None);
        }
        let meta =
            self.request(Traffic::Ordinary, |store, path| async move { unless_missing(store.head(&path).await) })?;
        Ok(meta.map(|meta| self.stamp_of(&meta)))
    }

    /// All three clouds list keys in sorted order, so an interrupted listing can continue after the last key received.
    pub(super) fn list(&self) -> Result<Vec<Entry>> {
        let objects = self.request(Traffic::Ordinary, |store, path| async move {
            let mut listed = Vec::<ObjectMeta>::new();
            let mut retries = 0;
            let mut listing = store.list(Some(&path));
            loop {
                match listing.try_next().await {
                    Ok(None) => return Ok(listed),
                    Ok(Some(meta)) => {
                        listed.push(meta);
                        retries = 0;
                    }
                    Err(error) if retries < CUTS_MAX && is_cut(&error) => {
                        retries += 1;
                        listing = match listed.last() {
                            Some(last) => store.list_with_offset(Some(&path), &last.location),
                            None => store.list(Some(&path)),
                        };
                    }
                    Err(error) => return Err(error),
                }
            }
        })?;
        let mut entries = Vec::new();
        for meta in &objects {
            let Some(below_folder) = meta.location.as_ref().strip_prefix(&self.key) else { continue };
            let name = below_folder.trim_start_matches('/');
            if !name.is_empty() {
                entries.push(Entry { name: name.to_owned(), stamp: self.stamp_of(meta) });
            }
        }
        Ok(entries)
    }

    pub(super) fn read_ranges(&self, stamp: &Stamp, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        if self.is_http() {
            return super::concurrently(ranges, |range| web::read(self, stamp, range));
        }
        let ranges = ranges.to_vec();
        let expected = stamp.clone();
        let contents = self.request(Traffic::Ordinary, |store, path| async move {
            let fetch_range = |range| fetch(store.clone(), path.clone(), expected.clone(), range);
            let gap_max = object_store::OBJECT_STORE_COALESCE_DEFAULT;
            match object_store::coalesce_ranges(&ranges, fetch_range, gap_max).await {
                Err(object_store::Error::Precondition { .. }) => Ok(None),
                fetched => fetched.map(Some),
            }
        })?;
        contents.ok_or_else(|| stamp.changed())
    }

    pub(super) fn read_latest(&self) -> Result<Option<(Bytes, Revision)>> {
        self.request(Traffic::Ordinary, |store, path| async move {
            let Some(found) = unless_missing(store.get(&path).await)? else { return Ok(None) };
            let version = UpdateVersion { e_tag: found.meta.e_tag.clone(), version: found.meta.version.clone() };
            let content = found.bytes().await?;
            Ok(Some((content, Revision(version))))
        })
    }

    pub(super) fn put(&self, content: Bytes) -> Result<()> {
        self.request(traffic_of(&content), |store, path| async move {
            if content.len() as u64 > REQUEST_BYTES_MAX {
                put_in_parts(&*store, &path, content).await
            } else {
                store.put(&path, content.into()).await.map(drop)
            }
        })
    }

    pub(super) fn put_if(&self, content: Bytes, expected: Option<&Revision>) -> Result<Conditional> {
        use object_store::Error::{AlreadyExists, NotImplemented, NotSupported, Precondition};
        let mode = match expected {
            Some(Revision(version)) => PutMode::Update(version.clone()),
            None => PutMode::Create,
        };
        self.request(traffic_of(&content), |store, path| async move {
            match store.put_opts(&path, content.into(), mode.into()).await {
                Ok(_) => Ok(Conditional::Written),
                Err(AlreadyExists { .. } | Precondition { .. }) => Ok(Conditional::Refused),
                Err(NotImplemented { .. } | NotSupported { .. }) => Ok(Conditional::Unsupported),
                // The client has no error variant for this status.
                Err(error) if error.to_string().contains("501 Not Implemented") => Ok(Conditional::Unsupported),
                Err(error) => Err(error),
            }
        })
    }

    pub(super) fn remove(&self) -> Result<()> {
        self.request(
            Traffic::Ordinary,
            |store, path| async move { unless_missing(store.delete(&path).await).map(drop) },
        )
    }
}

/// Whether the connection was cut within a response body. `object_store` has no error variant for that.
fn is_cut(error: &object_store::Error) -> bool {
    error.to_string().contains("response body")
}

fn traffic_of(content: &[u8]) -> Traffic {
    if content.len() > SMALL_PUT_BYTES {
        Traffic::Upload
    } else {
        Traffic::Ordinary
    }
}

/// Uploads the content in parts, so that a failed request repeats only its own part.
async fn put_in_parts(store: &dyn ObjectStore, path: &Path, content: Bytes) -> StoreResult<()> {
    let part_bytes = (REQUEST_BYTES_MAX as usize).max(content.len().div_ceil(PARTS_MAX));
    let mut upload = store.put_multipart(path).await?;
    let mut parts = Vec::new();
    for start in (0..content.len()).step_by(part_bytes) {
        let end = content.len().min(start + part_bytes);
        parts.push(upload.put_part(content.slice(start..end).into()));
    }
    let sent = match futures::stream::iter(parts).buffered(CONCURRENT_PARTS).try_collect::<()>().await {
        Ok(()) => upload.complete().await.map(drop),
        Err(error) => Err(error),
    };
    if sent.is_err() {
        // Without an abort, the store would keep the uploaded parts.
        let _ = upload.abort().await;
    }
    sent
}

fn unless_missing<T>(result: StoreResult<T>) -> StoreResult<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// The ETag without its quotes, or else the time of the last change. Azure quotes an ETag in headers, but not in listings.
fn version_of(meta: &ObjectMeta) -> String {
    match &meta.e_tag {
        Some(tag) => tag.trim_matches('"').to_owned(),
        None => meta.last_modified.to_string(),
    }
}

/// Fails with `Precondition` if the object has changed.
async fn fetch(store: Store, path: Path, expected: Stamp, range: Range<u64>) -> StoreResult<Bytes> {
    let get = |start: u64| {
        let store = store.clone();
        let path = path.clone();
        let expected = expected.clone();
        let end = range.end.min(start + REQUEST_BYTES_MAX);
        let options = GetOptions::new().with_range(Some(start..end));
        async move {
            let found = store.get_opts(&path, options).await?;
            if found.meta.size != expected.bytes || version_of(&found.meta) != expected.version {
                return Err(object_store::Error::Precondition { path: path.into(), source: "it has changed".into() });
            }
            found.bytes().await
        }
    };
    let requests: Vec<_> = range.clone().step_by(REQUEST_BYTES_MAX as usize).map(get).collect();
    let mut parts: Vec<Bytes> = futures::stream::iter(requests).buffered(CONCURRENT_PARTS).try_collect().await?;
    Ok(if parts.len() == 1 { parts.swap_remove(0) } else { parts.concat().into() })
}

/// Prints the URL without its password, its query and the options.
impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_http()
            && let Ok(url) = Url::parse(&self.bucket.url)
        {
            let host_and_port = &url[Position::BeforeHost..Position::AfterPort];
            return write!(f, "{}://{host_and_port}/{}", url.scheme(), self.key);
        }
        write!(f, "{}/{}", self.bucket.url, self.key)
    }
}

/// Reads an object in ranges of growing size. A single long response would time out while its reader pauses.
pub(super) struct Stream {
    stamp: Stamp,
    fetched: u64,
    unread: Bytes,
}

impl Stream {
    const RANGE_BYTES_MIN: u64 = 256 << 10;
    const RANGE_BYTES_MAX: u64 = CONCURRENT_PARTS as u64 * REQUEST_BYTES_MAX;
    /// The size of the next range, as a multiple of the bytes that were already fetched.
    const RANGE_GROWTH: u64 = 8;

    pub(super) fn new(stamp: Stamp) -> Self {
        Self { stamp, fetched: 0, unread: Bytes::new() }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && self.fetched < self.stamp.bytes {
            let length = (Self::RANGE_GROWTH * self.fetched).clamp(Self::RANGE_BYTES_MIN, Self::RANGE_BYTES_MAX);
            let end = self.stamp.bytes.min(self.fetched + length);
            self.unread = self.stamp.read(self.fetched..end).map_err(io::Error::other)?;
            self.fetched = end;
        }
        (&mut self.unread).reader().read(buffer)
    }
}
