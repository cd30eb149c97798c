//! `Deployment`: the handle to a group of replicas, and its settings.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::pin,
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
    time::{Duration, Instant},
};

use actinic::{Data, Handle, Runtime, TaskError};
use futures::{channel::oneshot, future::Shared, FutureExt};
use parking_lot::Mutex;

use crate::{
    controller,
    core::{Intake, Limits, RouterCore, VersionId},
    router::{Effects, ModelOf, Router, Settings, State},
    stream::Streaming,
    version::Factory,
    Autoscaling, Error, Result, Status, Version,
};

/// A drain of the runtime accepts calls from threads with this prefix, so accepted requests can complete.
const THREAD_NAME: &str = "actinic-serve";

const CHECK_TIMEOUT_MIN: Duration = Duration::from_secs(30);

static NEXT_VERSION: AtomicU64 = AtomicU64::new(0);

/// The settings of a deployment, from [`Deployment::builder`].
///
/// Each setting has a default. Here `times` makes a [`Version`], as in the example of [`Deployment`].
///
/// ```
/// # use actinic::prelude::*;
/// # use actinic_serve::{Deployment, Version};
/// # #[remote]
/// # struct Scaler(f64);
/// # #[remote]
/// # impl Scaler {
/// #     fn new(factor: f64) -> Self { Self(factor) }
/// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
/// # }
/// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
/// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
/// # }
/// # let _rt = Runtime::init()?;
/// let scaler = Deployment::builder("scaler", times(2.0))
///     .replicas(3)
///     .timeout(Duration::from_secs(5))
///     .max_queued_requests(100)
///     .start()?;
/// assert_eq!(scaler.status().running_replicas, 3);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub struct DeploymentBuilder<Q, R> {
    settings: Settings,
    limits: Limits,
    model_of: Option<ModelOf<Q>>,
    /// `None` for the default.
    check_timeout: Option<Duration>,
    first_version: (Intake, Factory<Q, R>),
    pub(crate) streaming: Option<Streaming<Q>>,
}

/// Receives the outcome of a start or a change. The error is the last failure of a replica.
pub(crate) type Settled = oneshot::Receiver<Result<(), String>>;

pub(crate) async fn outcome(settled: Settled) -> Result<(), String> {
    settled.await.unwrap_or_else(|_| Err("the deployment has ended".to_owned()))
}

fn require(holds: bool, rule: &str) -> Result<()> {
    if holds {
        Ok(())
    } else {
        Err(Error::Invalid(rule.to_owned()))
    }
}

/// Checks the intake of a new version, and assigns the next id to that version.
fn identify_version(intake: Intake) -> Result<(VersionId, Intake)> {
    require(intake.ongoing_max > 0, "max_ongoing_calls must be 1 or more")?;
    require(intake.batch_max > 0, "max_batch_size must be 1 or more")?;
    let number = NEXT_VERSION.fetch_add(1, Ordering::Relaxed);
    Ok((VersionId(number), intake))
}

fn check_scaling(scaling: &Autoscaling) -> Result<()> {
    require(
        (1..=100_000).contains(&scaling.max_replicas),
        "the greatest number of replicas must be from 1 to 100,000",
    )?;
    require(scaling.min_replicas <= scaling.max_replicas, "min_replicas must not exceed max_replicas")?;
    require(scaling.target_requests > 0.0, "target_requests must be above 0")
}

/// Blocks until the future is ready. It works on any thread, also within an executor. A task releases its CPU during the wait.
pub(crate) fn wait_for<F: Future>(future: F) -> F::Output {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    // Within a task of tokio, an exhausted budget would defer the wake-up until that task yields.
    let mut future = pin!(tokio::task::unconstrained(future));
    let unpark = Arc::new(Unpark(std::thread::current()));
    let waker = std::task::Waker::from(unpark);
    loop {
        match future.as_mut().poll(&mut std::task::Context::from_waker(&waker)) {
            std::task::Poll::Ready(value) => return value,
            std::task::Poll::Pending => actinic::block_in_place(std::thread::park),
        }
    }
}

impl<Q: Data, R: Data> DeploymentBuilder<Q, R> {
    /// Sets a fixed number of replicas. The default is 1.
    pub fn replicas(self, count: usize) -> Self {
        self.autoscaling(Autoscaling::fixed(count))
    }

    /// Lets the number of replicas follow the load.
    pub fn autoscaling(mut self, scaling: Autoscaling) -> Self {
        self.limits.scaling = scaling;
        self
    }

    /// The most requests that can wait for a replica or for their batch; further requests fail at once. The limit is at least 1, and
    /// 10,000 by default.
    ///
    /// If most calls time out for some rounds, the youngest requests go first, and synchronous replicas get fewer calls at a time. The
    /// usual order is tried again after 30 s or more. Many clients with too short a deadline have the same effect. A reader that leaves
    /// after its first item is no sign of an overload. To refuse early instead, choose this limit so that all queued work fits into the
    /// `timeout`.
    pub fn max_queued_requests(mut self, requests: usize) -> Self {
        self.limits.queued_max = requests;
        self.settings.queued_max = requests;
        self
    }

    /// The longest time for a request, or for each item of a stream, with its wait in the queue. The default is a minute.
    /// A stream also fails if its method waits this long for the reader.
    ///
    /// A call that runs on for this time after its caller has left counts as hung, and its replica is replaced. The limit for a hung call
    /// is at least a second. After each such replacement, that limit doubles for an hour, up to the `start_timeout`.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self.limits.timeout = timeout;
        self
    }

    /// How many times a request that may have run at a lost replica is sent again. The default is 3. If a request must not run twice, set 0
    /// and use no batches. A request that has certainly not run is always sent again.
    pub fn max_retries(mut self, times: u32) -> Self {
        self.settings.retries_max = times;
        self
    }

    /// The most additional replicas during an update. The default is 1. With 0, an old replica ends before each new one starts; this suits
    /// replicas that take all GPUs. With 1 or more, old replicas that only complete their requests do not count towards the limit.
    ///
    /// With 0 and one replica, requests wait during an update. With `min_replicas` of two or more, one replica always stays.
    pub fn max_surge(mut self, replicas: usize) -> Self {
        self.limits.surge_max = replicas;
        self
    }

    /// The time that a replica has to get its resources and to run its constructor. The default is ten minutes. It begins anew while
    /// an old replica completes its requests. The load of a [model](DeploymentBuilder::multiplex) gets this time, too.
    pub fn start_timeout(mut self, timeout: Duration) -> Self {
        self.limits.start_timeout = timeout;
        self
    }

    /// The time between two [health checks](Version::health_check), and how long a replica may stay silent while a check waits. A check can
    /// wait behind a call, so each answer and each item of a stream ends a silence. A new replica gets requests after its first check.
    ///
    /// The default `period` is 10 s. The default `timeout` is the deployment's `timeout`, but at most the `start_timeout` and at least
    /// 30 s. The allowed silence doubles in the same way as the time for a [hung call](DeploymentBuilder::timeout).
    pub fn health_check_times(mut self, period: Duration, timeout: Duration) -> Self {
        self.settings.check_period = period;
        self.check_timeout = Some(timeout);
        self
    }

    /// Serves many models from the same replicas.
    ///
    /// Each request names one of many models, and a replica keeps `models_per_replica` of them in a [`ModelCache`](crate::ModelCache).
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_serve::{Deployment, ModelCache, Version};
    ///
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct Request {
    ///     language: String,
    ///     name: String,
    /// }
    ///
    /// /// Stands for the load of a large model.
    /// fn load(language: &str) -> Result<String, String> {
    ///     match language {
    ///         "en" => Ok("Hello".to_owned()),
    ///         "fr" => Ok("Bonjour".to_owned()),
    ///         other => Err(format!("there is no model for `{other}`")),
    ///     }
    /// }
    ///
    /// #[remote]
    /// struct Greeter(ModelCache<String>);
    ///
    /// #[remote]
    /// impl Greeter {
    ///     fn new() -> Self {
    ///         Self(ModelCache::new(2))
    ///     }
    ///
    ///     fn greet(&self, request: Request) -> Result<String, String> {
    ///         let greeting = self.0.get_or_load(&request.language, || load(&request.language))?;
    ///         Ok(format!("{greeting}, {}", request.name))
    ///     }
    /// }
    ///
    /// let _rt = Runtime::init()?;
    /// let version = Version::new(|| Greeter::remote(), |replica, request: Request| replica.greet(request));
    /// let greeter = Deployment::builder("greeter", version).replicas(2).multiplex(2, |request| request.language.clone()).start()?;
    ///
    /// let request = Request { language: "fr".to_owned(), name: "Ada".to_owned() };
    /// assert_eq!(greeter.call_blocking(request)?, "Bonjour, Ada");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A request goes to a replica that has its model. If those replicas have no room for 20 ms, the request goes to the replica with the
    /// fewest models. If that would evict a model that was used in the last second, the request waits up to 5 s, or a quarter of the
    /// `timeout`. It does not wait if the queue is half full, or no replica has the model.
    ///
    /// One load serves the requests that wait for its model, ahead of other requests that are up to a second older.
    /// A batch has requests for one model only. The call that brings a model to a replica is not cancelled when its caller leaves.
    ///
    /// So if the call that loads a model hangs, only a health check finds the hang before the `start_timeout`. A model is evicted before
    /// the next model loads, even if that load fails. So validate the model names that clients send.
    pub fn multiplex(
        mut self,
        models_per_replica: usize,
        model_of: impl Fn(&Q) -> String + Send + Sync + 'static,
    ) -> Self {
        self.limits.models_max = models_per_replica;
        self.model_of = Some(Arc::new(model_of));
        self
    }

    /// Starts the deployment in the runtime of this thread, and blocks until its first replicas run.
    ///
    /// # Errors
    /// If a setting is invalid, there is no runtime, or replicas fail to start three times in a row.
    pub fn start(self) -> Result<Deployment<Q, R>> {
        let (deployment, settled) = self.spawn()?;
        deployment.wait_until_settled(settled)?;
        Ok(deployment)
    }

    pub(crate) fn name(&self) -> &str {
        &self.settings.name
    }

    /// Checks the settings, and assigns an id to the first version.
    pub(crate) fn check(&self) -> Result<(VersionId, Intake)> {
        check_scaling(&self.limits.scaling)?;
        require(self.limits.queued_max > 0, "max_queued_requests must be 1 or more")?;
        require(self.limits.models_max > 0, "models_per_replica must be 1 or more")?;
        let (intake, _) = self.first_version;
        identify_version(intake)
    }

    /// Starts the deployment without waiting for its replicas.
    pub(crate) fn spawn(self) -> Result<(Deployment<Q, R>, Settled)> {
        let (version, intake) = self.check()?;
        let rt = Runtime::current()?;
        let (on_settled, settled) = oneshot::channel();
        let Self { mut settings, limits, model_of, check_timeout, first_version: (_, factory), .. } = self;
        // A check can wait behind a call that takes the whole timeout.
        let default_check_timeout = limits.timeout.min(limits.start_timeout).max(CHECK_TIMEOUT_MIN);
        settings.check_timeout = check_timeout.unwrap_or(default_check_timeout);
        let state = Mutex::new(State {
            core: RouterCore::new(limits, (version, intake)),
            replicas: BTreeMap::new(),
            factories: BTreeMap::from([(version, factory)]),
            on_settled: Some(on_settled),
            ended: Default::default(),
        });
        let executor = tokio::runtime::Builder::new_current_thread().thread_name(THREAD_NAME).enable_time().build()?;
        let (controller, commands) = tokio::sync::mpsc::unbounded_channel();
        let (on_end, ended) = oneshot::channel::<()>();
        let timers = executor.handle().clone();
        let router = Arc::new(Router {
            settings,
            state,
            model_of,
            controller,
            timers,
            rt,
            began: Instant::now(),
            calls: Mutex::default(),
            requests: Mutex::default(),
            suspects: tokio::sync::Mutex::default(),
            open: Arc::default(),
        });
        let router_of_thread = router.clone();
        std::thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(move || {
            let _entered = router_of_thread.rt.enter();
            executor.block_on(controller::run(router_of_thread.clone(), commands));
            executor.shutdown_background();
            drop(on_end);
        })?;
        let owner = Arc::new(Owner { router, ended: ended.shared() });
        Ok((Deployment { owner }, settled))
    }
}

/// Ends the deployment when its last handle is dropped.
struct Owner<Q: Data, R: Data> {
    router: Arc<Router<Q, R>>,
    ended: Shared<oneshot::Receiver<()>>,
}

impl<Q: Data, R: Data> Drop for Owner<Q, R> {
    fn drop(&mut self) {
        self.router.decide(|state, now, effects| state.core.on_close(now, effects));
    }
}

/// A group of equal actors, the *replicas*, behind one handle. It answers a request `Q` with an `R`.
///
/// Each request goes to the least busy replica, and lost or hung replicas are replaced. Start one with [`Deployment::builder`].
/// Clones of the handle share one queue.
///
/// ```
/// use actinic::prelude::*;
/// use actinic_serve::{Deployment, Version};
///
/// #[remote]
/// struct Scaler(f64);
///
/// #[remote]
/// impl Scaler {
///     fn new(factor: f64) -> Self {
///         Self(factor)
///     }
///
///     fn scale(&self, x: f64) -> f64 {
///         self.0 * x
///     }
/// }
///
/// /// A version that multiplies by `factor`. The examples of the methods use it, too.
/// fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
///     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
/// }
///
/// let _rt = Runtime::init()?;
/// let scaler = Deployment::builder("scaler", times(2.0)).replicas(2).start()?;
/// assert_eq!(scaler.call_blocking(4.0)?, 8.0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// The deployment belongs to the process that has started it, and ends with its last handle. Its replicas run on any node. A
/// [`Detached`](crate::Detached) one outlives that process. The handle cannot be sent to another process. To chain models, call one
/// deployment after the other in your handler.
///
/// By default, a synchronous method runs one call at a time in each replica. Only a cluster can kill such a method if it hangs.
///
/// # Scarce resources
///
/// The deployments of one process share scarce resources. Each keeps `min_replicas`, or one if that is 0, and one replica of its
/// canary. Its other replicas are *spare*. If a deployment has waited a second for its minimum, an update or a canary, spare replicas
/// complete their requests and end.
///
/// - The replicas that end are chosen on one node and on the same GPUs. Labels, placement groups and the GPU fractions of other actors
///   are not considered.
/// - Room is made for one replica every two seconds. If a long request delays the end of a replica for three seconds, another replica
///   gives way. This happens for up to two replicas in each deployment.
/// - During an update, a deployment's spare replicas give way to the minimum of any deployment. They give way to another update only
///   after their own update has lacked resources for five seconds.
/// - Resources beyond the minimums go to the deployment that asks first. Replicas within a minimum are not moved to combine free GPU
///   fractions.
///
/// # Drains
///
/// The drain of a node moves a replica if its state has serde. A moving replica counts as starting, so new requests wait unless another
/// replica runs. A replica that cannot move within a second is replaced, and serves until its successor runs. If the successor lacks
/// resources, the drain waits. Only a spare replica then ends without a successor, after five seconds.
///
/// The drain of the runtime accepts the calls and streams that an accepted handler creates. It refuses calls and streams from
/// `web::block` or from the body of a response.
///
/// # Limits
///
/// - On a cluster, requests and answers travel through serde. So a field that is skipped, or renamed in one direction, arrives only
///   in an embedded runtime.
/// - An update succeeds once its replicas run, whatever they answer. To test their answers, use a health check or a canary.
/// - A full batch must take less than the `timeout`. Otherwise an overload leaves no answers.
/// - In an embedded runtime, a request that hangs is sent again after a health check, and can hang all replicas in turn. Use
///   `max_retries(0)` or a cluster.
/// - Replicas without resources can share a process. Give `num_cpus` or `num_gpus` to a replica that can abort its process.
pub struct Deployment<Q: Data, R: Data> {
    owner: Arc<Owner<Q, R>>,
}

impl<Q: Data, R: Data> Clone for Deployment<Q, R> {
    fn clone(&self) -> Self {
        Self { owner: self.owner.clone() }
    }
}

impl<Q: Data, R: Data> std::fmt::Debug for Deployment<Q, R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Deployment").field(&self.name()).finish()
    }
}

impl<Q: Data, R: Data> Deployment<Q, R> {
    /// Begins the settings of a deployment; [`DeploymentBuilder::start`] then starts it with this version.
    ///
    /// The name appears in errors, metrics and the OpenAPI description.
    pub fn builder<H: Handle>(name: &str, version: Version<H, Q, R>) -> DeploymentBuilder<Q, R> {
        let queued_max = 10_000;
        DeploymentBuilder {
            settings: Settings {
                name: name.to_owned(),
                timeout: Duration::from_secs(60),
                retries_max: 3,
                queued_max,
                check_period: Duration::from_secs(10),
                // A placeholder: `spawn` computes the value once all settings are known.
                check_timeout: CHECK_TIMEOUT_MIN,
            },
            limits: Limits {
                scaling: Autoscaling::fixed(1),
                queued_max,
                surge_max: 1,
                models_max: 1,
                start_timeout: Duration::from_secs(600),
                timeout: Duration::from_secs(60),
            },
            model_of: None,
            check_timeout: None,
            streaming: version.streaming,
            first_version: (version.intake, version.into_factory()),
        }
    }

    pub(crate) fn router(&self) -> &Arc<Router<Q, R>> {
        &self.owner.router
    }

    /// Ready once the deployment has ended with all its replicas.
    pub(crate) fn ended(&self) -> Shared<oneshot::Receiver<()>> {
        self.owner.ended.clone()
    }

    /// The name that was given to [`Deployment::builder`].
    #[must_use]
    pub fn name(&self) -> &str {
        &self.router().settings.name
    }

    /// Sends a request to a replica, and returns its answer.
    ///
    /// The future works in any executor. It starts at its first poll, and dropping it cancels the request.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Deployment, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// use futures::future::try_join_all;
    ///
    /// #[actix_web::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let _rt = Runtime::init()?;
    ///     let scaler = Deployment::builder("scaler", times(2.0)).replicas(2).start()?;
    ///
    ///     // The replicas share these three requests.
    ///     let calls = [scaler.call(1.0), scaler.call(2.0), scaler.call(3.0)];
    ///     let answers = try_join_all(calls).await?;
    ///     assert_eq!(answers, [2.0, 4.0, 6.0]);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// Those of the method. `PendingCallsLimitExceeded` if the queue is full, `TimedOut`, `ActorDied` after the end of the deployment,
    /// and `ActorUnavailable` if replicas were lost more often than `max_retries` allows.
    pub fn call(&self, request: Q) -> impl Future<Output = Result<R, TaskError>> + Send + 'static + use<Q, R> {
        self.call_within(request, self.router().settings.timeout)
    }

    /// As [`Deployment::call`], with a timeout of its own.
    ///
    /// # Errors
    /// As [`Deployment::call`].
    pub fn call_within(
        &self,
        request: Q,
        timeout: Duration,
    ) -> impl Future<Output = Result<R, TaskError>> + Send + 'static + use<Q, R> {
        let owner = self.owner.clone();
        async move { owner.router.answer(request, timeout).await }
    }

    /// Sends a request, and blocks until it has the answer. In `async` code, use [`Deployment::call`].
    ///
    /// # Errors
    /// As [`Deployment::call`].
    pub fn call_blocking(&self, request: Q) -> Result<R, TaskError> {
        wait_for(self.call(request))
    }

    /// Replaces the replicas by those of another version, one after the other, while requests continue.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Deployment, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// # let _rt = Runtime::init()?;
    /// let scaler = Deployment::builder("scaler", times(2.0)).replicas(2).start()?;
    /// scaler.update(times(3.0))?;
    /// assert_eq!(scaler.call_blocking(4.0)?, 12.0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// An old replica completes its requests. The update blocks until as many new replicas run as old ones did, or fewer if a lost node or
    /// other work took their resources. The deployment does not grow meanwhile.
    ///
    /// If the new replica lacks resources, a spare replica makes room after five seconds. A rollback does not end the last running
    /// replica: if the former version cannot start beside that replica, the new version serves until the former one can start.
    ///
    /// # Errors
    /// If the version fails to start three times in a row, or exceeds `start_timeout` once, or keeps losing replicas before all of them
    /// run. The deployment then returns to the former version. It is also an error if there is a canary, or another change runs.
    pub fn update<H: Handle>(&self, version: Version<H, Q, R>) -> Result<()> {
        let new = identify_version(version.intake)?;
        let factory = version.into_factory();
        self.change(Some((new, factory)), |core, now, effects| core.on_update(now, Some(new), effects))
    }

    /// Tries another version, the *canary*, on a share of the requests, from 0 to 1.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Deployment, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// # let _rt = Runtime::init()?;
    /// let scaler = Deployment::builder("scaler", times(2.0)).start()?;
    /// scaler.canary(times(3.0), 0.25)?;
    ///
    /// let mut answers = Vec::new();
    /// for _ in 0..4 {
    ///     let answer = scaler.call_blocking(1.0)?;
    ///     answers.push(answer);
    /// }
    /// assert_eq!(answers, [2.0, 2.0, 2.0, 3.0]);
    ///
    /// scaler.promote_canary()?; // or `remove_canary`
    /// assert_eq!(scaler.call_blocking(1.0)?, 3.0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// The canary gets additional replicas: that share of the main replicas, and one at least. This method blocks until they run. The
    /// deployment does not grow meanwhile.
    ///
    /// A canary needs resources beside `min_replicas` main replicas. It keeps one replica while the deployment is scaled to zero. In a
    /// multiplexed deployment, it loads all models.
    ///
    /// A canary that is slow or lacks resources gets less than its share. An idle main replica takes a canary's request that has waited for
    /// a second or a quarter of the `timeout`, and takes it at once if the queue is half full. While all other replicas are lost, the
    /// canary gets all requests, unless its share is 0.
    ///
    /// # Errors
    /// As [`Deployment::update`].
    pub fn canary<H: Handle>(&self, version: Version<H, Q, R>, share: f64) -> Result<()> {
        require((0.0..=1.0).contains(&share), "the share of a canary must be from 0 to 1")?;
        let new = identify_version(version.intake)?;
        let factory = version.into_factory();
        self.change(Some((new, factory)), |core, now, effects| core.on_canary(now, Some(new), share, effects))
    }

    /// Changes the share of the canary, and blocks until the canary has its replicas, or as many as there are resources for.
    ///
    /// # Errors
    /// If there is no canary, another change runs, or the canary's replicas fail to start. A failed start removes the canary.
    pub fn set_canary_share(&self, share: f64) -> Result<()> {
        require((0.0..=1.0).contains(&share), "the share of a canary must be from 0 to 1")?;
        self.change(None, |core, now, effects| core.on_canary(now, None, share, effects))
    }

    /// [Updates](Deployment::update) the deployment to the version of its canary.
    ///
    /// # Errors
    /// As [`Deployment::set_canary_share`]. After a failed start, the deployment returns to the former version.
    pub fn promote_canary(&self) -> Result<()> {
        self.change(None, |core, now, effects| core.on_update(now, None, effects))
    }

    /// Sends no further request to the canary. Its replicas complete the requests that they have.
    ///
    /// # Errors
    /// If there is no canary, or another change runs.
    pub fn remove_canary(&self) -> Result<()> {
        self.change(None, |core, now, effects| {
            core.on_canary_removed(now, effects);
            effects.push(crate::core::Effect::Settled(Ok(())));
        })
    }

    /// Passes `event` to the core, and blocks until the change has settled.
    ///
    /// A change with a new version needs a deployment without a canary. All other changes need a canary.
    fn change(
        &self,
        mut new: Option<((VersionId, Intake), Factory<Q, R>)>,
        event: impl FnOnce(&mut RouterCore<crate::router::Waiter<Q, R>>, Duration, &mut Effects<Q, R>),
    ) -> Result<()> {
        let (on_settled, settled) = oneshot::channel();
        let total = self.router().rt.cluster_resources();
        self.router().decide(|state, now, effects| {
            if state.core.is_closed() {
                return Err(self.conflict("it was shut down"));
            }
            if state.core.is_changing() {
                return Err(self.conflict("another change has not ended; wait for it"));
            }
            if new.is_some() && state.core.has_canary() {
                return Err(self.conflict("it has a canary; promote or remove that first"));
            }
            if new.is_none() && !state.core.has_canary() {
                return Err(self.conflict("it has no canary"));
            }
            if let Some(((version, _), factory)) = new.take() {
                state.factories.insert(version, factory);
            }
            state.on_settled = Some(on_settled);
            state.core.on_cluster_resources(total);
            event(&mut state.core, now, effects);
            Ok(())
        })?;
        self.wait_until_settled(settled)
    }

    fn conflict(&self, reason: &'static str) -> Error {
        Error::Conflict { deployment: self.name().to_owned(), reason }
    }

    fn wait_until_settled(&self, settled: Settled) -> Result<()> {
        wait_for(outcome(settled)).map_err(|reason| Error::Start { deployment: self.name().to_owned(), reason })
    }

    /// Changes the number of replicas, and returns at once. A replica that is no longer needed completes its requests.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Autoscaling, Deployment, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// # let _rt = Runtime::init()?;
    /// let scaler = Deployment::builder("scaler", times(2.0)).start()?;
    /// scaler.scale(Autoscaling::fixed(3))?;
    /// assert_eq!(scaler.status().target_replicas, 3); // the new ones may still be starting
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the numbers are invalid, or the deployment was shut down.
    pub fn scale(&self, scaling: Autoscaling) -> Result<()> {
        check_scaling(&scaling)?;
        self.router().decide(|state, now, effects| {
            if state.core.is_closed() {
                return Err(self.conflict("it was shut down"));
            }
            state.core.on_scaling(now, scaling, effects);
            Ok(())
        })
    }

    /// The numbers of replicas and requests at this moment.
    #[must_use]
    pub fn status(&self) -> Status {
        self.router().state.lock().core.status()
    }

    /// Refuses further requests of all handles, completes the accepted ones, and blocks until the replicas have ended. Open streams
    /// must be polled or dropped meanwhile.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Deployment, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// # let _rt = Runtime::init()?;
    /// let scaler = Deployment::builder("scaler", times(2.0)).start()?;
    /// scaler.shutdown();
    /// assert_eq!(scaler.status().running_replicas, 0);
    /// assert!(scaler.call_blocking(4.0).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A synchronous call without a caller gets the `timeout` of the deployment to end. Ten seconds later, its replica is killed.
    /// The wait for a constructor or a `Drop` also ends after ten seconds. A cluster frees the resources a moment later.
    pub fn shutdown(&self) {
        self.router().decide(|state, now, effects| state.core.on_close(now, effects));
        let _ = wait_for(self.ended());
    }
}
