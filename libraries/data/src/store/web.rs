//! One file on a web server. Each request is a `GET` of the exact URL, since a signature can cover the method.
//!
//! If the server does not support range requests, each process that needs the file downloads it once, into a temporary file.

use std::{collections::VecDeque, fs::File, io::Write, ops::Range, sync::Arc, time::Duration};

use actinic::library::sentence;
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpRequestBody, HttpResponse};
use parking_lot::Mutex;

use super::{client, local, remote::REQUEST_BYTES_MAX, Location, Object, Stamp};
use crate::{tasks::Hasher, Result};

const ATTEMPTS_MAX: u32 = 8;
/// The pause after the first failure. It doubles after each further failure.
const PAUSE: Duration = Duration::from_millis(50);
/// Limits on the number and the total size of the downloads that a process keeps. The latest download is always kept.
const DOWNLOADS_MAX: usize = 64;
const DOWNLOADS_BYTES_MAX: u64 = 4 << 30;
/// A file that is downloaded whole has this prefix in its version. A hash of the file's content follows the prefix.
const WHOLE_PREFIX: &str = "whole ";

static DOWNLOADS: Mutex<VecDeque<(Stamp, Arc<File>)>> = Mutex::new(VecDeque::new());

enum Body {
    Range(Bytes),
    Whole(Arc<File>),
}

struct Answer {
    body: Body,
    /// The size of the whole file.
    bytes: u64,
    version: String,
}

enum Failure {
    Temporary(String),
    Permanent(String),
    /// The server cannot send this range.
    NoRange,
    NoFile,
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        Self::Temporary(sentence(&error))
    }
}

async fn download(response: HttpResponse) -> Result<Answer, Failure> {
    let not_stored = |error| Failure::Permanent(format!("its download cannot be stored in a temporary file: {error}"));
    let mut file = tempfile::tempfile().map_err(not_stored)?;
    let mut hasher = Hasher::default();
    let mut bytes = 0;
    let mut chunks = response.into_body().bytes_stream();
    while let Some(chunk) = chunks.try_next().await? {
        file.write_all(&chunk).map_err(not_stored)?;
        hasher.write_all(&chunk).map_err(not_stored)?;
        bytes += chunk.len() as u64;
    }
    Ok(Answer { body: Body::Whole(Arc::new(file)), bytes, version: format!("{WHOLE_PREFIX}{:x}", hasher.digest()) })
}

async fn attempt(client: &HttpClient, url: &str, range: Option<&Range<u64>>) -> Result<Answer, Failure> {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.uri_mut() = url.parse().map_err(|_| Failure::Permanent("it is no valid URL".to_owned()))?;
    if let Some(range) = range
        && let Ok(value) = format!("bytes={}-{}", range.start, range.end - 1).parse()
    {
        request.headers_mut().insert("range", value);
    }
    let response = client.execute(request).await?;
    let header = |name: &str| response.headers().get(name)?.to_str().ok();
    let refusal = format!("the server answers {}", response.status());
    match (response.status().as_u16(), range) {
        (200 | 204, _) => download(response).await,
        (206, Some(range)) => {
            let expected_range = format!("bytes {}-{}/", range.start, range.end - 1);
            let content_range = header("content-range").ok_or(Failure::NoRange)?;
            let size = content_range.strip_prefix(&expected_range).ok_or(Failure::NoRange)?;
            let bytes = size.parse().map_err(|_| Failure::NoRange)?;
            let tag = header("etag").or(header("last-modified")).unwrap_or_default();
            let version = tag.trim_matches('"').to_owned();
            let body = response.into_body().bytes().await?;
            if body.len() as u64 != range.end - range.start {
                return Err(Failure::Temporary("the server has sent only a part of a range".to_owned()));
            }
            Ok(Answer { body: Body::Range(body), bytes, version })
        }
        (416, Some(_)) => Err(Failure::NoRange),
        (404 | 410, _) => Err(Failure::NoFile),
        (408 | 429 | 500.., _) => Err(Failure::Temporary(refusal)),
        _ => Err(Failure::Permanent(refusal)),
    }
}

async fn get(client: HttpClient, url: String, mut range: Option<Range<u64>>) -> Result<Answer, String> {
    let mut failures = 0;
    loop {
        match attempt(&client, &url, range.as_ref()).await {
            Ok(answer) => return Ok(answer),
            Err(Failure::NoRange) => range = None,
            Err(Failure::NoFile) => return Err("the server has no such file".to_owned()),
            Err(Failure::Temporary(_)) if failures + 1 < ATTEMPTS_MAX => {
                tokio::time::sleep(PAUSE * (1 << failures)).await;
                failures += 1;
            }
            Err(Failure::Temporary(reason) | Failure::Permanent(reason)) => return Err(reason),
        }
    }
}

/// Keeps a download, and drops the oldest ones beyond the limits.
fn keep(stamp: &Stamp, file: &Arc<File>) {
    let mut kept = DOWNLOADS.lock();
    kept.retain(|(other, _)| other != stamp);
    while !kept.is_empty() {
        let kept_bytes: u64 = kept.iter().map(|(other, _)| other.bytes).sum();
        let has_room = kept.len() < DOWNLOADS_MAX && kept_bytes + stamp.bytes <= DOWNLOADS_BYTES_MAX;
        if has_room {
            break;
        }
        kept.pop_front();
    }
    kept.push_back((stamp.clone(), file.clone()));
}

fn request(object: &Object, range: Option<Range<u64>>) -> Result<(Stamp, Body)> {
    let (url, options) = object.url_and_options();
    let client = client::of_web(url.starts_with("http:"), options).map_err(|error| object.error(sentence(&error)))?;
    let answer = client::run(get(client, url.to_owned(), range)).flatten();
    let Answer { body, bytes, version } = answer.map_err(|reason| object.error(reason))?;
    let stamp = Stamp { location: Location::Remote(object.clone()), bytes, version };
    if let Body::Whole(file) = &body {
        keep(&stamp, file);
    }
    Ok((stamp, body))
}

pub(super) fn stamp(object: &Object) -> Result<Stamp> {
    let first_byte = 0..1;
    let (stamp, _) = request(object, Some(first_byte))?;
    Ok(stamp)
}

pub(super) fn read(object: &Object, stamp: &Stamp, range: &Range<u64>) -> Result<Bytes> {
    let read_from = |file: &File| local::read(file, range).map_err(|error| stamp.error(error));
    let kept = DOWNLOADS.lock().iter().find(|(other, _)| other == stamp).map(|(_, file)| file.clone());
    if let Some(file) = kept {
        return read_from(&file);
    }
    let mut parts = Vec::new();
    for start in range.clone().step_by(REQUEST_BYTES_MAX as usize) {
        let end = range.end.min(start + REQUEST_BYTES_MAX);
        let asked = if stamp.version.starts_with(WHOLE_PREFIX) { None } else { Some(start..end) };
        let (found, body) = request(object, asked)?;
        if found != *stamp {
            return Err(stamp.changed());
        }
        match body {
            Body::Range(part) => parts.push(part),
            Body::Whole(file) => return read_from(&file),
        }
    }
    Ok(parts.concat().into())
}
