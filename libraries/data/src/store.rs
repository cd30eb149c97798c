//! `Location`: a file or a folder, on the local file system or in an object store.

mod aws_profile;
mod client;
mod local;
mod remote;
mod web;

use std::{
    collections::BTreeMap,
    fmt,
    io::Read,
    ops::Range,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::remote::Object;
use crate::{Error, Result};

/// The maximum number of concurrent requests with which the driver inspects files.
const REQUESTS_MAX: usize = 16;

/// Settings of `object_store` by their names.
pub(crate) type StoreOptions = BTreeMap<String, String>;

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Location {
    Local(PathBuf),
    Remote(Object),
}

/// One version of a file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) location: Location,
    pub(crate) bytes: u64,
    /// The time of the file's last change, or the file's ETag.
    version: String,
}

/// The version of an object that a conditional put replaces.
#[derive(Clone)]
pub(crate) struct Revision(object_store::UpdateVersion);

impl Revision {
    /// A revision that no object has. It is a number, as Google Cloud Storage demands.
    pub(crate) fn unknown() -> Self {
        Self(object_store::UpdateVersion { e_tag: Some("\"1\"".to_owned()), version: Some("1".to_owned()) })
    }
}

/// The outcome of a conditional put.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conditional {
    Written,
    Refused,
    Unsupported,
}

/// A file below a folder.
#[derive(Clone)]
pub(crate) struct Entry {
    /// The path from that folder, with `/` between its parts.
    pub(crate) name: String,
    pub(crate) stamp: Stamp,
}

/// Splits a URL into its scheme and the rest, by the syntax of RFC 3986, section 3.1.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (scheme, _) = text.split_once(":/")?;
    let rest = &text[scheme.len() + ":".len()..];
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.".contains(letter));
    is_scheme.then_some((scheme, rest))
}

impl Location {
    /// Parses a path or a URL. A local path is made absolute, since workers have a different working folder.
    pub(crate) fn parse(path: &Path, options: &StoreOptions) -> Result<Self> {
        let text = path.to_string_lossy();
        let Some((scheme, rest)) = split_scheme(&text) else {
            return std::path::absolute(path).map(Self::Local).map_err(Error::of_file(path));
        };
        // The error shows only the scheme, since the rest of the URL can contain a password.
        let invalid = |reason: String| Error::File { path: format!("{scheme}://…").into(), reason };
        if !scheme.eq_ignore_ascii_case("file") {
            return Object::parse(&scheme.to_ascii_lowercase(), rest, options).map(Self::Remote).map_err(invalid);
        }
        let file_path = url::Url::parse(&text).ok().and_then(|url| url.to_file_path().ok());
        file_path.map(Self::Local).ok_or_else(|| invalid("write it as file:///absolute/path".to_owned()))
    }

    /// An error about this location.
    pub(crate) fn error(&self, reason: impl ToString) -> Error {
        Error::File { path: self.to_path(), reason: reason.to_string() }
    }

    pub(crate) fn to_path(&self) -> PathBuf {
        match self {
            Self::Local(path) => path.clone(),
            Self::Remote(object) => object.to_string().into(),
        }
    }

    pub(crate) fn join(&self, name: &str) -> Self {
        match self {
            Self::Local(path) => Self::Local(path.join(name)),
            Self::Remote(object) => Self::Remote(object.join(name)),
        }
    }

    /// The parent folder, and the name of this location within that folder.
    pub(crate) fn split_name(&self) -> Option<(Self, &str)> {
        match self {
            Self::Local(path) => {
                let folder = path.parent()?;
                let name = path.file_name()?.to_str()?;
                Some((Self::Local(folder.to_owned()), name))
            }
            Self::Remote(object) if object.key.is_empty() => None,
            Self::Remote(object) => {
                let (folder, name) = object.key.rsplit_once('/').unwrap_or(("", &object.key));
                Some((Self::Remote(object.with_key(folder)), name))
            }
        }
    }

    /// The same location with symbolic links resolved. A path that does not exist stays unchanged.
    pub(crate) fn resolved(&self) -> Self {
        match self {
            Self::Local(path) => Self::Local(path.canonicalize().unwrap_or_else(|_| path.clone())),
            Self::Remote(_) => self.clone(),
        }
    }

    /// Splits a path with wildcards into a folder and a pattern. The pattern starts at the first component that has a wildcard.
    pub(crate) fn split_pattern(&self) -> Option<(Self, String)> {
        let text = match self {
            Self::Local(path) if !path.exists() => path.to_str()?,
            Self::Remote(object) if !object.is_http() => &object.key,
            _ => return None,
        };
        let wildcard = text.find(['*', '?', '[', '{'])?;
        let start = text[..wildcard].rfind('/').map_or(0, |slash| slash + 1);
        let (base, pattern) = text.split_at(start);
        let base = match self {
            Self::Local(_) => Self::Local(base.into()),
            Self::Remote(object) => Self::Remote(object.with_key(base)),
        };
        Some((base, pattern.trim_end_matches('/').to_owned()))
    }

    /// The file's current stamp. `None` if the location is a folder, or does not exist.
    pub(crate) fn stamp(&self) -> Result<Option<Stamp>> {
        match self {
            Self::Local(path) => local::stamp(path),
            Self::Remote(object) => object.stamp(),
        }
    }

    /// The files in this folder and below it. A hidden local folder is listed as a file.
    pub(crate) fn list(&self) -> Result<Vec<Entry>> {
        match self {
            Self::Local(path) => local::list(path),
            Self::Remote(object) => object.list(),
        }
    }

    /// The content of a file, if it exists. It is safe for another process to replace the file during the read.
    pub(crate) fn read(&self) -> Result<Option<Bytes>> {
        let latest = self.read_latest()?;
        Ok(latest.map(|(content, _)| content))
    }

    pub(crate) fn read_latest(&self) -> Result<Option<(Bytes, Revision)>> {
        match self {
            Self::Local(path) => {
                let content = local::read_all(path)?;
                Ok(content.map(|content| (content, Revision::unknown())))
            }
            Self::Remote(object) => object.read_latest(),
        }
    }

    /// Replaces the object if it has the `expected` revision. With `None`, creates the object if it does not exist. Local files do not
    /// support this; their writers take a lock instead.
    pub(crate) fn put_if(&self, content: Vec<u8>, expected: Option<&Revision>) -> Result<Conditional> {
        match self {
            Self::Local(_) => Ok(Conditional::Unsupported),
            Self::Remote(object) => object.put_if(content.into(), expected),
        }
    }

    /// Creates or replaces the file as a whole.
    pub(crate) fn put(&self, content: Vec<u8>) -> Result<()> {
        match self {
            Self::Local(path) => local::put(path, &content).map_err(|error| self.error(error)),
            Self::Remote(object) => object.put(content.into()),
        }
    }

    /// Waits until the names in this folder are on disk.
    pub(crate) fn sync(&self) -> Result<()> {
        match self {
            Self::Local(path) => local::sync(path).map_err(|error| self.error(error)),
            Self::Remote(_) => Ok(()),
        }
    }

    /// Removes the file. A missing file is not an error.
    pub(crate) fn remove(&self) -> Result<()> {
        match self {
            Self::Local(path) => local::remove(path).map_err(|error| self.error(error)),
            Self::Remote(object) => object.remove(),
        }
    }
}

/// Prints the path or URL without credentials.
impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_path().fmt(f)
    }
}

impl Stamp {
    pub(crate) fn error(&self, reason: impl ToString) -> Error {
        self.location.error(reason)
    }

    fn changed(&self) -> Error {
        self.error("it has changed while the pipeline runs")
    }

    pub(crate) fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let mut contents = self.read_ranges(&[range])?;
        Ok(contents.swap_remove(0))
    }

    /// Reads the ranges. An object store gets several requests at a time.
    pub(crate) fn read_ranges(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        if ranges.iter().any(|range| range.end > self.bytes) {
            return Err(self.error("it is cut off"));
        }
        match &self.location {
            Location::Local(path) => {
                let file = local::open(self, path)?;
                ranges.iter().map(|range| local::read(&file, range).map_err(|error| self.error(error))).collect()
            }
            Location::Remote(object) => object.read_ranges(self, ranges),
        }
    }

    /// A reader for the whole file. It fetches the content only as it is read.
    pub(crate) fn stream(&self) -> Result<Box<dyn Read + Send>> {
        match &self.location {
            Location::Local(path) => {
                let file = local::open(self, path)?;
                Ok(Box::new(file))
            }
            Location::Remote(_) => Ok(Box::new(remote::Stream::new(self.clone()))),
        }
    }

    /// The open file, if it is local.
    pub(crate) fn file(&self) -> Result<Option<std::fs::File>> {
        match &self.location {
            Location::Local(path) => local::open(self, path).map(Some),
            Location::Remote(_) => Ok(None),
        }
    }
}

/// Applies `request` to each item, several at a time. The results are in the order of the items.
pub(crate) fn concurrently<T: Sync, R: Send>(items: &[T], request: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
    let request_each = |chunk: &[T]| chunk.iter().map(&request).collect::<Result<Vec<R>>>();
    if items.len() <= 1 {
        return request_each(items);
    }
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for chunk in items.chunks(items.len().div_ceil(REQUESTS_MAX)) {
            threads.push(scope.spawn(|| request_each(chunk)));
        }
        let mut results = Vec::new();
        for thread in threads {
            let outcome = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            results.extend(outcome?);
        }
        Ok(results)
    })
}
