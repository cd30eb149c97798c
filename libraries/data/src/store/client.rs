//! The object store clients of a process, and the threads on which their requests run.
//!
//! A request fails when it makes no progress, not when it takes long. A client cannot observe the progress of an upload, so uploads use
//! separate clients, with a long timeout for each part.

use std::{
    collections::HashMap,
    future::Future,
    io,
    sync::{mpsc, Arc, LazyLock},
};

use object_store::{
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    azure::MicrosoftAzureBuilder,
    client::{HttpClient, HttpConnector, ReqwestConnector},
    gcp::GoogleCloudStorageBuilder,
    ClientConfigKey, ClientOptions, ObjectStore, Result,
};
use parking_lot::Mutex;

use super::{aws_profile, StoreOptions};

pub(super) type Store = Arc<dyn ObjectStore>;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Traffic {
    /// Downloads and small requests.
    Ordinary,
    Upload,
}

/// Whether the options, or the environment variables of any cloud, have this setting. The names in `options` must be in lower case.
fn is_set(options: &StoreOptions, setting: &str) -> bool {
    ["", "aws_", "azure_", "google_"].into_iter().any(|cloud| {
        let name = format!("{cloud}{setting}");
        // The environment is not searched for a name without an underscore, such as `TIMEOUT`.
        options.contains_key(&name) || (name.contains('_') && std::env::var_os(name.to_ascii_uppercase()).is_some())
    })
}

/// The program's options, with a default for each time limit that the program has not set.
fn with_timeouts(options: &StoreOptions, traffic: Traffic) -> StoreOptions {
    let mut settings: StoreOptions =
        options.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.clone())).collect();
    if is_set(&settings, "timeout") {
        return settings;
    }
    let limits: &[_] = match traffic {
        Traffic::Ordinary => &[("timeout", "1day"), ("read_timeout", "30s")],
        Traffic::Upload => &[("timeout", "10m")],
    };
    for &(name, limit) in limits {
        if !is_set(&settings, name) {
            settings.insert(name.to_owned(), limit.to_owned());
        }
    }
    settings
}

/// The HTTP client needs a default crypto provider. If the program has installed a provider, that provider stays.
fn install_crypto_provider() {
    #[allow(deprecated, reason = "the other provider of rustls, aws-lc, is a large build in C")]
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// Builds a client. If that fails for plain HTTP, retries without root certificates, which the machine may lack. `build` gets the value
/// of `NoSystemCertificates`.
fn with_or_without_roots<T>(is_plain: bool, build: impl Fn(Option<&str>) -> Result<T>) -> Result<T> {
    install_crypto_provider();
    match build(None) {
        Err(_) if is_plain => build(Some("true")),
        built => built,
    }
}

fn connect(url: &str, options: &StoreOptions) -> Result<Store> {
    macro_rules! configured {
        ($builder:expr) => {{
            let mut builder = $builder.with_url(url);
            for (name, value) in options {
                let key = name.parse()?;
                builder = builder.with_config(key, value);
            }
            builder
        }};
    }
    match url.split(':').next() {
        Some("s3" | "s3a") => {
            let builder = aws_profile::apply(configured!(AmazonS3Builder::from_env()))
                .map_err(|reason| object_store::Error::Generic { store: "S3", source: reason.into() })?;
            let endpoint_keys = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint];
            let is_plain = endpoint_keys
                .iter()
                .filter_map(|key| builder.get_config_value(key))
                .any(|endpoint| endpoint.starts_with("http://"));
            let builder = if is_plain { builder.with_allow_http(true) } else { builder };
            let no_roots_key = AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates);
            with_or_without_roots(is_plain, |no_roots| {
                let mut builder = builder.clone();
                if let Some(no_roots) = no_roots {
                    builder = builder.with_config(no_roots_key, no_roots);
                }
                let store = builder.build()?;
                Ok(Arc::new(store) as Store)
            })
        }
        Some("gs") => {
            install_crypto_provider();
            let store = configured!(GoogleCloudStorageBuilder::from_env()).build()?;
            Ok(Arc::new(store))
        }
        _ => {
            install_crypto_provider();
            let store = configured!(MicrosoftAzureBuilder::from_env()).build()?;
            Ok(Arc::new(store))
        }
    }
}

/// The client for the bucket with this URL.
pub(super) fn of_bucket(url: &str, options: &StoreOptions, traffic: Traffic) -> Result<Store> {
    type Key = (String, StoreOptions, Traffic);
    static STORES: LazyLock<Mutex<HashMap<Key, Store>>> = LazyLock::new(Mutex::default);
    let key = (url.to_owned(), options.clone(), traffic);
    let mut stores = STORES.lock();
    if !stores.contains_key(&key) {
        let store = connect(url, &with_timeouts(options, traffic))?;
        stores.insert(key.clone(), store);
    }
    Ok(stores[&key].clone())
}

/// The client for web servers. `is_plain` says that their URLs begin with `http:`.
pub(super) fn of_web(is_plain: bool, options: &StoreOptions) -> Result<HttpClient> {
    static CLIENTS: LazyLock<Mutex<HashMap<(bool, StoreOptions), HttpClient>>> = LazyLock::new(Mutex::default);
    let key = (is_plain, options.clone());
    let mut clients = CLIENTS.lock();
    if !clients.contains_key(&key) {
        let mut settings = ClientOptions::new().with_allow_http(is_plain);
        for (name, value) in with_timeouts(options, Traffic::Ordinary) {
            let name = name.parse()?;
            settings = settings.with_config(name, value);
        }
        let client = with_or_without_roots(is_plain, |no_roots| {
            let mut settings = settings.clone();
            if let Some(no_roots) = no_roots {
                settings = settings.with_config(ClientConfigKey::NoSystemCertificates, no_roots);
            }
            ReqwestConnector::default().connect(&settings)
        })?;
        clients.insert(key.clone(), client);
    }
    Ok(clients[&key].clone())
}

/// Runs a request on the threads of the clients, and waits for it.
pub(super) fn run<T: Send + 'static>(request: impl Future<Output = T> + Send + 'static) -> Result<T, String> {
    static THREADS: LazyLock<io::Result<tokio::runtime::Runtime>> = LazyLock::new(|| {
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).thread_name("data-store").enable_all().build()
    });
    let (sender, receiver) = mpsc::channel();
    let threads = THREADS.as_ref().map_err(ToString::to_string)?;
    threads.spawn(async move {
        let answer = request.await;
        let _ = sender.send(answer);
    });
    receiver.recv().map_err(|_| "the client has panicked".to_owned())
}
