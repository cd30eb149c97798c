//! A client of the Hugging Face hub. It shares its cache and its environment variables with the Python library `huggingface_hub`.
//!
//! The crate `hf-hub` 1.0 is not used: it always depends on Xet and on `aws-lc`, a second provider of cryptography for rustls, and it
//! has no timeout for a stalled download.
//!
//! - All files of a [`Snapshot`] belong to one commit.
//! - A file appears in the cache only when it has the size and the hash that the hub states. One process downloads it, and the others wait.
//! - A download that is cut or stalls continues where it has stopped, also in a later run.
//! - The token goes only to the host of the endpoint.

use std::{
    env,
    fs::{self, File},
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use actinic::library::{replace_file, Readers};
use sha2::Digest;
use ureq::{
    config::{ConfigBuilder, RedirectAuthHeaders},
    http::{
        header::{AUTHORIZATION, CONTENT_RANGE, RANGE},
        Uri,
    },
    tls::{Certificate, TlsConfig},
    typestate::{AgentScope, WithoutBody},
    Agent, RequestBuilder,
};

use crate::Outcome;

#[cfg(test)]
mod tests;

const REDIRECTS_MAX: u32 = 8;
/// A download is given up after this many attempts in a row that fail without a new byte.
const FAILURES_MAX: u32 = 3;
/// The default time limit for a response to begin, or to continue.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Hub {
    endpoint: String,
    cache: PathBuf,
    token: Option<String>,
    is_offline: bool,
    agent: Agent,
}

/// The hub's description of a file.
struct Entry {
    url: String,
    commit: String,
    etag: String,
    bytes: Option<u64>,
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// The path in a variable. As in Python, it can begin with `~`.
fn path_in(name: &str) -> Option<PathBuf> {
    let home = || env::home_dir()?.into_os_string().into_string().ok();
    Some(shellexpand::tilde_with_context(&variable(name)?, home).into_owned().into())
}

/// The default of `HF_HOME`.
fn default_home() -> Option<PathBuf> {
    let caches = match path_in("XDG_CACHE_HOME") {
        Some(folder) => folder,
        None => env::home_dir()?.join(".cache"),
    };
    Some(caches.join("huggingface"))
}

fn config(timeout: Duration) -> ConfigBuilder<AgentScope> {
    let roots = rustls_native_certs::load_native_certs().certs;
    #[allow(deprecated, reason = "the other provider of rustls, aws-lc, is a large build in C")]
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .root_certs(roots.iter().map(|der| Certificate::from_der(der).to_owned()).into());
    Agent::config_builder()
        .tls_config(tls.build())
        .http_status_as_error(false)
        .max_redirects(REDIRECTS_MAX)
        .redirect_auth_headers(RedirectAuthHeaders::SameHost)
        .timeout_connect(Some(timeout))
        .timeout_recv_response(Some(timeout))
        .timeout_per_read(Some(timeout))
}

/// Whether a text is a relative path that stays within its folder, and needs no escapes in a URL.
pub(crate) fn is_plain_path(path: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    path.split('/').all(|part| !part.is_empty() && !part.starts_with('.') && part.chars().all(is_plain))
}

/// Whether a text is a valid commit or etag. Both are used as file names.
fn is_hash(text: &str) -> bool {
    (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The commit or the etag in a header of the response for `url`.
fn hash_in(header: Option<&str>, url: &str) -> Outcome<String> {
    let hash = header.unwrap_or_default().trim_start_matches("W/").trim_matches('"');
    if !is_hash(hash) {
        return Err(format!("{url} is no file of a hub").into());
    }
    Ok(hash.to_owned())
}

/// Creates the folder of a file.
fn make_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(folder) => fs::create_dir_all(folder),
        None => Ok(()),
    }
}

fn hash_of<D: Digest>(prefix: &str, path: &Path) -> io::Result<String> {
    let mut hasher = D::new_with_prefix(prefix);
    let mut reader = BufReader::with_capacity(1 << 20, File::open(path)?);
    while let bytes @ [_, ..] = reader.fill_buf()? {
        hasher.update(bytes);
        let length = bytes.len();
        reader.consume(length);
    }
    Ok(hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
}

impl Entry {
    /// Checks a download. The etag of a large file is its SHA-256, and that of a small file is its id in Git.
    fn check(&self, path: &Path, file: &File) -> Outcome {
        let bytes = file.metadata()?.len();
        if let Some(expected) = self.bytes.filter(|expected| bytes < *expected) {
            return Err(format!("the response has ended after {bytes} of {expected} bytes").into());
        }
        let hash = match self.etag.len() {
            64 => hash_of::<sha2::Sha256>("", path)?,
            40 => hash_of::<sha1::Sha1>(&format!("blob {bytes}\0"), path)?,
            _ => return Ok(()),
        };
        if hash != self.etag {
            file.set_len(0)?;
            return Err("its content does not have the hash that the hub states".into());
        }
        Ok(())
    }
}

impl Hub {
    /// Reads `HF_ENDPOINT`, `HF_HOME`, `HF_HUB_CACHE`, `HF_TOKEN`, `HF_TOKEN_PATH`, `HF_HUB_OFFLINE` and `HF_HUB_DOWNLOAD_TIMEOUT`.
    pub(crate) fn from_env() -> Outcome<Self> {
        let home = match path_in("HF_HOME") {
            Some(folder) => folder,
            None => default_home().ok_or("this user has no home folder; set HF_HOME")?,
        };
        let token_path = path_in("HF_TOKEN_PATH").unwrap_or_else(|| home.join("token"));
        let token = variable("HF_TOKEN").or_else(|| fs::read_to_string(token_path).ok());
        let timeout = match variable("HF_HUB_DOWNLOAD_TIMEOUT") {
            Some(text) => {
                let seconds: u32 =
                    text.parse().map_err(|_| "HF_HUB_DOWNLOAD_TIMEOUT must be a whole number of seconds")?;
                Duration::from_secs(seconds.into())
            }
            None => TIMEOUT,
        };
        let offline = variable("HF_HUB_OFFLINE").unwrap_or_default().to_lowercase();
        Ok(Self {
            endpoint: variable("HF_ENDPOINT").unwrap_or_else(|| "https://huggingface.co".to_owned()),
            cache: path_in("HF_HUB_CACHE").unwrap_or_else(|| home.join("hub")),
            token: token.map(|token| token.trim().to_owned()),
            is_offline: matches!(offline.as_str(), "1" | "on" | "true" | "yes"),
            agent: config(timeout).build().into(),
        })
    }

    /// The newest commit of a model. If the hub does not answer, the cached commit is used.
    pub(crate) fn snapshot(mut self, model: &str) -> Outcome<Snapshot> {
        if !is_plain_path(model) || model.split('/').count() > 2 {
            return Err(format!("`{model}` is neither a folder nor a name of the form OWNER/MODEL").into());
        }
        let repository = format!("models--{}", model.replace('/', "--"));
        let reference = self.cache.join(&repository).join("refs/main");
        let cached = fs::read_to_string(&reference).ok().filter(|commit| is_hash(commit));
        let newest = if self.is_offline {
            Err("HF_HUB_OFFLINE is set".into())
        } else {
            self.entry(model, "main", "config.json")
        };
        let commit = match newest {
            Ok(Some(entry)) => entry.commit,
            Ok(None) => return Err(format!("`{model}` is neither a folder nor a model of the hub").into()),
            Err(error) => {
                self.is_offline = true;
                cached.clone().ok_or_else(|| format!("the model `{model}` is not in the cache, and {error}"))?
            }
        };
        let snapshot = Snapshot { hub: self, model: model.to_owned(), repository, commit };
        if cached.as_ref() != Some(&snapshot.commit) {
            let store_commit = || -> io::Result<()> {
                make_parent(&reference)?;
                replace_file(&reference, Readers::ByUmask, &mut |file| file.write_all(snapshot.commit.as_bytes()))
            };
            store_commit().map_err(|error| format!("cannot write {}: {error}", reference.display()))?;
        }
        Ok(snapshot)
    }

    fn authorized(&self, request: RequestBuilder<WithoutBody>) -> RequestBuilder<WithoutBody> {
        match &self.token {
            Some(token) => request.header(AUTHORIZATION, format!("Bearer {token}")),
            None => request,
        }
    }

    /// Appends the bytes that a file lacks.
    fn fetch_rest(&self, url: &str, file: &mut File) -> Outcome {
        let len = file.metadata()?.len();
        let mut request = self.authorized(self.agent.get(url));
        if len > 0 {
            request = request.header(RANGE, format!("bytes={len}-"));
        }
        let response = request.call()?;
        let range = response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok()).unwrap_or_default();
        match response.status().as_u16() {
            // The response has the whole file, so it replaces the bytes that are stored.
            200 => file.set_len(0)?,
            206 if range.starts_with(&format!("bytes {len}-")) => {}
            // The next attempt starts from the beginning.
            206 | 416 => {
                file.set_len(0)?;
                return Err("the server refuses to continue".into());
            }
            status => return Err(format!("status {status}").into()),
        }
        io::copy(&mut response.into_body().into_reader(), file)?;
        Ok(())
    }

    /// Downloads a file to `path`, with retries. The caller holds a lock for the file.
    fn download(&self, entry: &Entry, path: &Path) -> Outcome {
        make_parent(path)?;
        let unfinished = path.with_extension("incomplete");
        let mut file = File::options().append(true).create(true).open(&unfinished)?;
        let mut len_reached = 0;
        let mut failures = 0;
        while let Err(error) = self.fetch_rest(&entry.url, &mut file).and_then(|()| entry.check(&unfinished, &file)) {
            let len = file.metadata()?.len();
            if len > len_reached {
                len_reached = len;
                failures = 0;
            } else {
                failures += 1;
            }
            if failures == FAILURES_MAX {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(300) * failures);
        }
        file.sync_all()?;
        Ok(fs::rename(unfinished, path)?)
    }

    /// Requests the description of a file, and follows redirects within the hub. A redirect to the store of large files is not followed,
    /// since the headers of that redirect describe the file.
    fn entry(&self, model: &str, revision: &str, file: &str) -> Outcome<Option<Entry>> {
        let mut url = format!("{}/{model}/resolve/{revision}/{file}", self.endpoint.trim_end_matches('/'));
        for _ in 0..=REDIRECTS_MAX {
            let request = self.authorized(self.agent.head(&url).config().max_redirects(0).build());
            let response = request.call().map_err(|error| format!("the request for {url} has failed: {error}"))?;
            let header = |name: &str| response.headers().get(name)?.to_str().ok();
            match (response.status().as_u16(), header("location")) {
                (300..=399, Some(path)) if path.starts_with('/') => {
                    let mut parts = url.parse::<Uri>()?.into_parts();
                    parts.path_and_query = Some(path.parse()?);
                    url = Uri::from_parts(parts)?.to_string();
                }
                (200..=399, _) => {
                    let commit = hash_in(header("x-repo-commit"), &url)?;
                    let etag = hash_in(header("x-linked-etag").or(header("etag")), &url)?;
                    let own_length = header("content-length").filter(|_| response.status() == 200);
                    let bytes = header("x-linked-size").or(own_length).and_then(|bytes| bytes.parse().ok());
                    return Ok(Some(Entry { url, commit, etag, bytes }));
                }
                (404, _) => return Ok(None),
                (401 | 403, _) => return Err(format!("the hub refuses {url}; check the name, and HF_TOKEN").into()),
                (status, _) => return Err(format!("the request for {url} has failed with status {status}").into()),
            }
        }
        Err(format!("{url} has too many redirects").into())
    }
}

/// The files of a model at one commit.
pub(crate) struct Snapshot {
    hub: Hub,
    model: String,
    /// The name of the model's folder in the cache.
    repository: String,
    commit: String,
}

impl Snapshot {
    /// Keeps other processes from storing the file `name`, until the returned lock is dropped.
    fn lock(&self, name: &str) -> io::Result<File> {
        let path = self.hub.cache.join(format!(".locks/{}/{name}.lock", self.repository));
        make_parent(&path)?;
        let file = File::create(path)?;
        file.lock()?;
        Ok(file)
    }

    /// The path of a file, after its download if needed.
    /// `None` if the model lacks the file, or if the hub is offline and the cache lacks it.
    pub(crate) fn file(&self, file: &str) -> Outcome<Option<PathBuf>> {
        let folder = self.hub.cache.join(&self.repository);
        let link = folder.join("snapshots").join(&self.commit).join(file);
        if link.exists() {
            return Ok(Some(link));
        }
        if self.hub.is_offline {
            return Ok(None);
        }
        let Some(entry) = self.hub.entry(&self.model, &self.commit, file)? else { return Ok(None) };
        let Entry { url, etag, .. } = &entry;
        let download = || -> Outcome {
            let _lock = self.lock(etag)?;
            let blob = folder.join("blobs").join(etag);
            if !blob.exists() {
                eprintln!("downloading {file} of {}", self.model);
                self.hub.download(&entry, &blob)?;
            }
            if !link.is_symlink() {
                make_parent(&link)?;
                // The link is below `snapshots`, the commit, and the folders in `file`.
                let file_folders = file.matches('/').count();
                let to_repository = "../".repeat(2 + file_folders);
                std::os::unix::fs::symlink(format!("{to_repository}blobs/{etag}"), &link)?;
            }
            Ok(())
        };
        download().map_err(|error| format!("cannot download {url} into {}: {error}", folder.display()))?;
        Ok(Some(link))
    }
}
