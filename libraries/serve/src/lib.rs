//! Model serving on Actinic, after Ray Serve: replicated actors behind one handle, and behind Actix-web.
//!
//! A [`Deployment`] keeps *replicas* of an ordinary actor class running, and sends each request to one of them. A [`Version`] says how a
//! replica is created and called. An [`Api`] serves deployments over HTTP. A [`Detached`] deployment outlives its program.
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_serve::{Deployment, Version};
//!
//! #[remote]
//! struct Scaler(f64);
//!
//! #[remote]
//! impl Scaler {
//!     fn new(factor: f64) -> Self {
//!         Self(factor)
//!     }
//!
//!     fn scale(&self, x: f64) -> f64 {
//!         self.0 * x
//!     }
//! }
//!
//! let _rt = Runtime::init()?;
//! let version = |factor: f64| Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x));
//! let scaler = Deployment::builder("scaler", version(2.0)).replicas(2).start()?;
//! assert_eq!(scaler.call_blocking(4.0)?, 8.0); // in async code: scaler.call(4.0).await
//! scaler.update(version(3.0))?;
//! assert_eq!(scaler.call_blocking(4.0)?, 12.0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Where to go on
//!
//! | you want to | use |
//! |---|---|
//! | answer many requests in one call, as a GPU needs it | [`Version::batched`] |
//! | let the number of replicas follow the load | [`Autoscaling`] |
//! | replace a model while requests continue | [`Deployment::update`], [`Deployment::canary`] |
//! | stream an answer, as a language model does | [`Version::streaming`], [`Api::stream`] |
//! | serve many models from few replicas | [`DeploymentBuilder::multiplex`], [`ModelCache`] |
//! | answer over HTTP | [`Api`] |
//! | keep a deployment after its program ends | [`Detached`] |
//!
//! # Metrics
//!
//! These metrics appear at `/metrics` of the dashboard. A gauge also has the label `worker`, and a counter or histogram has the label
//! `node`.
//!
//! | metric | labels | meaning |
//! |---|---|---|
//! | `serve_replicas`, `serve_target_replicas` | `deployment` | running and intended replicas |
//! | `serve_queued_requests`, `serve_ongoing_requests` | `deployment` | requests that wait for a replica, and requests at a replica |
//! | `serve_requests_total`, `serve_errors_total` | `deployment` | requests with an answer or an error; those that have failed or were refused |
//! | `serve_latency_seconds` | `deployment` | a histogram of the time until an answer, or until the first item of a stream |
#![deny(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod cache;
mod controller;
mod core;
mod deployment;
mod detached;
mod http;
mod metrics;
mod neighbours;
mod router;
mod stream;
mod version;

use std::time::Duration;

pub use self::{
    cache::ModelCache,
    deployment::{Deployment, DeploymentBuilder},
    detached::{Detached, StreamingDetached},
    http::Api,
    stream::{Sink, Streamed, StreamingDeployment},
    version::Version,
};

/// For [`recipe!`] only.
#[doc(hidden)]
pub mod __private {
    pub use inventory;

    pub use crate::detached::recipe::{start, Recipe, Started};
}

/// Why a deployment was not started, found or changed. The error of a request is a [`TaskError`](actinic::TaskError).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid.
    #[error("invalid deployment: {0}")]
    Invalid(String),
    /// The replicas of a version do not start.
    #[error("the replicas of deployment `{deployment}` have not started: {reason}")]
    Start {
        /// The name of the deployment.
        deployment: String,
        /// The last failure.
        reason: String,
    },
    /// The change is not possible at present.
    #[error("cannot change deployment `{deployment}`: {reason}")]
    Conflict {
        /// The name of the deployment.
        deployment: String,
        /// What is in the way.
        reason: &'static str,
    },
    /// There is no [`Detached`] deployment with this name.
    #[error("there is no detached deployment `{0}`")]
    NotFound(String),
    /// The cluster has not answered a request about a [`Detached`] deployment.
    #[error(transparent)]
    Cluster(Box<dyn std::error::Error + Send + Sync>),
    /// This thread has no runtime, or the host of a [`Detached`] deployment was lost.
    #[error(transparent)]
    Runtime(#[from] actinic::TaskError),
    /// The operating system refuses the thread of the deployment.
    #[error("cannot start the thread of a deployment: {0}")]
    Io(#[from] std::io::Error),
}

/// Prints the same text as `Display`, since `main` prints a returned error with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Lets the number of replicas follow the load.
///
/// The intended number of replicas is the number of requests that wait or run, divided by `target_requests`, within the bounds. While a
/// full queue refuses requests, one more replica is needed.
///
/// ```
/// use std::time::Duration;
///
/// use actinic_serve::Autoscaling;
///
/// // One replica for every 32 requests. The last replica ends after five idle minutes.
/// let scaling = Autoscaling {
///     target_requests: 32.0,
///     downscale_delay: Duration::from_secs(300),
///     ..Autoscaling::between(0, 8)
/// };
/// assert_eq!(scaling.upscale_delay, Duration::from_secs(1));
/// ```
///
/// Pass it to [`DeploymentBuilder::autoscaling`], or to [`Deployment::scale`] for a deployment that runs.
#[derive(Clone, Debug, PartialEq)]
pub struct Autoscaling {
    /// The fewest replicas. With 0, an idle deployment has no replica, and the next request waits for the start of one.
    /// [`DeploymentBuilder::start`] starts one all the same.
    pub min_replicas: usize,
    /// The most replicas. An update or a canary can add further ones.
    pub max_replicas: usize,
    /// The intended mean number of requests for each replica. With batches, set it to the batch size or more. With long requests, keep it
    /// within `max_ongoing_calls`.
    pub target_requests: f64,
    /// How long more replicas must be needed before they start.
    pub upscale_delay: Duration,
    /// How long fewer replicas must suffice before the surplus replicas end.
    pub downscale_delay: Duration,
}

impl Autoscaling {
    /// Scales between these numbers of replicas. It aims at 4 requests for each replica, with delays of 1 s up and 30 s down.
    #[must_use]
    pub fn between(min_replicas: usize, max_replicas: usize) -> Self {
        let upscale_delay = Duration::from_secs(1);
        let downscale_delay = Duration::from_secs(30);
        Self { min_replicas, max_replicas, target_requests: 4.0, upscale_delay, downscale_delay }
    }

    /// Keeps this number of replicas at any load.
    #[must_use]
    pub fn fixed(replicas: usize) -> Self {
        Self::between(replicas, replicas)
    }
}

/// The numbers of replicas and requests of a deployment at one moment, from [`Deployment::status`].
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// The intended number of replicas, without those of the canary.
    pub target_replicas: usize,
    /// The replicas that get requests, of any version.
    pub running_replicas: usize,
    /// The running replicas of the canary.
    pub canary_replicas: usize,
    /// The replicas that wait for resources, or run their constructor.
    pub starting_replicas: usize,
    /// The replicas that get no further request, and are about to end.
    pub stopping_replicas: usize,
    /// Requests at replicas.
    pub ongoing_requests: usize,
    /// Requests that wait for a replica.
    pub queued_requests: usize,
    /// The share of the requests for the canary, from 0 to 1. `None` without a canary.
    pub canary_share: Option<f64>,
    /// The reason for the latest failure of a replica.
    pub last_failure: Option<String>,
    /// Whether requests cannot expect an answer: no replica runs, and a start has failed or has taken longer than the `timeout` of a
    /// request. It is `false` for a deployment that is scaled to zero.
    #[serde(default)]
    pub is_down: bool,
}
