//! `Version`: how the replicas of a deployment are created and called.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use actinic::{actor::ActorClass, library, supervision::Exit, Data, Handle, ObjectRef, Runtime, TaskError};
use futures::{future::BoxFuture, FutureExt};
use parking_lot::Mutex;

use crate::{
    core::{Intake, Placement},
    stream::{Pulse, Streaming},
};

/// The result of a call, without its type.
pub(crate) trait Answer<R>: Send + Sync {
    fn get(&self) -> BoxFuture<'static, Result<Vec<R>, TaskError>>;
    /// Cancels the call, since its callers have left.
    fn cancel(&self, rt: &Runtime);
    fn call(&self) -> Option<library::Call>;
}

/// The result of a call, paired with the function that converts it into the answers of the requests.
impl<T: Data, R: Data, F: FnOnce(T) -> Vec<R> + Copy + Send + Sync + 'static> Answer<R> for (ObjectRef<T>, F) {
    fn get(&self) -> BoxFuture<'static, Result<Vec<R>, TaskError>> {
        let (result, convert) = self;
        let convert = *convert;
        result.clone().map(move |outcome| outcome.map(convert)).boxed()
    }

    fn cancel(&self, rt: &Runtime) {
        if let Some(call) = &self.call() {
            call.mark_caller_left();
        }
        let (result, _) = self;
        rt.cancel(result);
    }

    fn call(&self) -> Option<library::Call> {
        let (result, _) = self;
        library::call_of(result)
    }
}

/// A replica without the type of its handle.
pub(crate) trait Replica<Q, R>: Send + Sync {
    /// Runs user code.
    fn call(&self, requests: Vec<Q>) -> Box<dyn Answer<R>>;
    /// `None` if the version has no health check. Runs user code.
    fn check(&self) -> Option<ObjectRef<()>>;
    /// How many calls like that of `answer` the replica runs at a time. `None` unless that call is running.
    fn concurrency(&self, answer: &dyn Answer<R>) -> Option<usize>;
    /// The pulses of the replica's open streams.
    fn pulses(&self) -> Vec<Pulse>;
    fn is_alive(&self) -> bool;
    fn is_dead(&self) -> bool;
    /// For a replica that has started: whether it moves to another node, or restarts.
    fn is_moving(&self) -> bool {
        !self.is_alive() && !self.is_dead()
    }

    /// Whether a call has reached the actor, and has no answer.
    fn is_busy(&self) -> bool;
    fn placement(&self) -> Placement;
    fn class(&self) -> &'static str;
    fn watch(&self) -> ObjectRef<Exit>;
    fn stop(&self) -> ObjectRef<Exit>;
    fn kill(&self);
    fn killed_at(&self) -> Option<Instant>;
}

type Call<H, Q, R> = Arc<dyn Fn(&H, Vec<Q>) -> Box<dyn Answer<R>> + Send + Sync>;
type Check<H> = Arc<dyn Fn(&H) -> ObjectRef<()> + Send + Sync>;

struct Typed<H, Q, R> {
    handle: H,
    killed_at: OnceLock<Instant>,
    exit: OnceLock<ObjectRef<Exit>>,
    call: Call<H, Q, R>,
    check: Option<Check<H>>,
    streaming: Option<Streaming<Q>>,
    pulses: Mutex<Vec<Pulse>>,
}

impl<H: Handle, Q, R> Replica<Q, R> for Typed<H, Q, R> {
    fn call(&self, requests: Vec<Q>) -> Box<dyn Answer<R>> {
        if let Some(streaming) = &self.streaming {
            let mut pulses = self.pulses.lock();
            pulses.retain(Pulse::is_open);
            pulses.extend(requests.iter().map(streaming.pulse));
        }
        (self.call)(&self.handle, requests)
    }

    fn concurrency(&self, answer: &dyn Answer<R>) -> Option<usize> {
        let call = answer.call()?;
        let replica = self.handle.raw().id().ok()?;
        if call.actor() != Some(replica) {
            // The answer comes from work outside this replica, and the concurrency of that work is unknown.
            return Some(usize::MAX);
        }
        call.concurrency()
    }

    fn pulses(&self) -> Vec<Pulse> {
        self.pulses.lock().iter().filter(|pulse| pulse.is_open()).cloned().collect()
    }

    fn check(&self) -> Option<ObjectRef<()>> {
        self.check.as_ref().map(|check| check(&self.handle))
    }

    fn is_alive(&self) -> bool {
        self.handle.raw().is_alive()
    }

    fn is_dead(&self) -> bool {
        self.handle.raw().is_dead()
    }

    fn is_busy(&self) -> bool {
        self.handle.raw().load().is_ok_and(|(_, running)| running > 0)
    }

    fn placement(&self) -> Placement {
        let raw = self.handle.raw();
        Placement {
            demand: raw.demand(),
            is_waiting: raw.waits_for_resources(),
            node: raw.node_id(),
            gpus: raw.gpu_ids(),
            delays_drain: raw.delays_drain(),
        }
    }

    fn class(&self) -> &'static str {
        H::Actor::NAME
    }

    fn watch(&self) -> ObjectRef<Exit> {
        self.exit.get_or_init(|| self.handle.raw().watch()).clone()
    }

    fn stop(&self) -> ObjectRef<Exit> {
        self.handle.raw().stop()
    }

    fn kill(&self) {
        // Records the time of the first kill only.
        self.killed_at.get_or_init(Instant::now);
        self.handle.raw().kill();
    }

    fn killed_at(&self) -> Option<Instant> {
        self.killed_at.get().copied()
    }
}

/// Creates a replica. Runs user code.
pub(crate) type Factory<Q, R> = Arc<dyn Fn() -> Arc<dyn Replica<Q, R>> + Send + Sync>;

/// Says how a deployment creates a replica, and which method of the replica answers a request.
///
/// `H` is the handle of the actor class, `Q` the request and `R` the answer.
///
/// ```
/// use actinic::prelude::*;
/// use actinic_serve::{Deployment, Version};
///
/// #[remote]
/// struct Splitter(char);
///
/// #[remote]
/// impl Splitter {
///     fn new(separator: char) -> Self {
///         Self(separator)
///     }
///
///     fn count(&self, text: String) -> usize {
///         text.split(self.0).count()
///     }
/// }
///
/// let _rt = Runtime::init()?;
/// let version: Version<SplitterHandle, String, usize> = Version::new(
///     || Splitter::remote(','),            // creates a replica
///     |replica, text| replica.count(text), // passes a request to it
/// );
/// let fields = Deployment::builder("fields", version).start()?;
/// assert_eq!(fields.call_blocking("a,b,c".to_owned())?, 3);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// The closures of a version run in this process. Resources, labels and concurrency are options of the actor class. Leave `max_restarts`
/// at zero, since the deployment replaces a dead replica.
///
/// A closure should make one call to its replica. If an argument comes from an interrupted call of the same class, the replica counts
/// as lost.
#[must_use]
pub struct Version<H, Q, R> {
    create: Arc<dyn Fn() -> H + Send + Sync>,
    call: Call<H, Q, R>,
    check: Option<Check<H>>,
    pub(crate) intake: Intake,
    pub(crate) streaming: Option<Streaming<Q>>,
}

impl<H: Handle, Q: Data, R: Data> Version<H, Q, R> {
    /// Creates a version whose `call` takes a list of requests. `batch_max` is `None` without batches.
    pub(crate) fn of(
        batch_max: Option<usize>,
        create: impl Fn() -> H + Send + Sync + 'static,
        call: impl Fn(&H, Vec<Q>) -> Box<dyn Answer<R>> + Send + Sync + 'static,
    ) -> Self {
        let intake = Intake {
            ongoing_max: if batch_max.is_some() { 2 } else { 8 },
            is_fixed: false,
            concurrency: 1,
            batch_max: batch_max.unwrap_or(1),
            batch_wait: Duration::ZERO,
        };
        Self { create: Arc::new(create), call: Arc::new(call), check: None, intake, streaming: None }
    }

    /// Creates a version in which each request is one call.
    ///
    /// `create` makes a replica, and must give a new actor each time. `call` passes a request to a method of that replica.
    pub fn new(
        create: impl Fn() -> H + Send + Sync + 'static,
        call: impl Fn(&H, Q) -> ObjectRef<R> + Send + Sync + 'static,
    ) -> Self {
        Self::of(None, create, move |replica, mut requests| {
            // Without batches, a call has exactly one request.
            let request = requests.swap_remove(0);
            let result = call(replica, request);
            let into_answers = |answer: R| vec![answer];
            Box::new((result, into_answers))
        })
    }

    /// Creates a version in which one call takes up to `max_batch_size` waiting requests, and returns their answers in the same order.
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_serve::{Deployment, Version};
    /// use futures::{executor::block_on, future::try_join_all};
    ///
    /// #[remote]
    /// struct Squarer;
    ///
    /// #[remote]
    /// impl Squarer {
    ///     fn new() -> Self {
    ///         Self
    ///     }
    ///
    ///     fn square(&self, numbers: Vec<u64>) -> Vec<u64> {
    ///         numbers.iter().map(|number| number * number).collect()
    ///     }
    /// }
    ///
    /// let _rt = Runtime::init()?;
    /// let version = Version::batched(32, || Squarer::remote(), |replica, numbers: Vec<u64>| replica.square(numbers));
    /// let squarer = Deployment::builder("squarer", version).start()?;
    ///
    /// // Each caller sends one request, and gets one answer.
    /// let calls = [squarer.call(2), squarer.call(3), squarer.call(4)];
    /// let squares = block_on(try_join_all(calls))?;
    /// assert_eq!(squares, [4, 9, 16]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// If the call returns an `Err`, its requests are sent again in two halves. After a panic, each request is sent again alone. So only a
    /// bad request fails, but finding it costs about ten calls in a batch of 32. If bad requests are common, make each answer a `Result`
    /// instead.
    /// A panic also ends the replica, which costs its other running calls one of their `max_retries`.
    ///
    /// After a permanent error of CUDA in a Python process, all requests that the process has at that moment can fail. None of those is
    /// sent again, since the search for the bad request would end one replica after the other. So check the range of tokens, for example,
    /// before they reach the GPU.
    pub fn batched(
        max_batch_size: usize,
        create: impl Fn() -> H + Send + Sync + 'static,
        call: impl Fn(&H, Vec<Q>) -> ObjectRef<Vec<R>> + Send + Sync + 'static,
    ) -> Self {
        Self::of(Some(max_batch_size), create, move |replica, requests| {
            let result = call(replica, requests);
            let into_answers = |answers: Vec<R>| answers;
            Box::new((result, into_answers))
        })
    }

    /// How long a request waits for its batch to fill, rounded up to milliseconds. With the default of zero, batches grow only while the
    /// replicas are busy.
    pub fn batch_wait(mut self, wait: Duration) -> Self {
        self.intake.batch_wait = wait;
        self
    }

    /// The number of calls that one replica has at a time, including calls that wait in its mailbox. Further requests wait in the
    /// deployment.
    ///
    /// By default, a replica gets as many calls as it runs at a time, up to 8, or up to 2 for batches. A synchronous method without a
    /// `Reply` runs one call at a time, unless the class sets `max_concurrency`. While its calls take less than 10 ms on average, any
    /// replica gets the full 8 or 2 calls.
    ///
    /// Set 1 for an `async` method that computes without an `await`.
    ///
    /// After a backlog of short calls, a rare slow call can delay up to seven other calls; a limit of 1 prevents that, too. The 10 ms
    /// include the round trip, so set this option for tiny calls over a slow network. The limits of concurrency groups count towards the
    /// calls that a replica runs at a time. A `max_concurrency` of 1,000 or more counts only for `async` methods.
    pub fn max_ongoing_calls(mut self, calls: usize) -> Self {
        self.intake = Intake { ongoing_max: calls, is_fixed: true, ..self.intake };
        self
    }

    /// A call that each replica gets periodically. A replica that fails it, or shows no sign of life in time, is killed and replaced. See
    /// [`DeploymentBuilder::health_check_times`](crate::DeploymentBuilder::health_check_times).
    ///
    /// A new replica gets requests only after its first check. So a check also keeps a bad version out:
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_serve::{Deployment, Error, Version};
    ///
    /// #[remote]
    /// struct Model(f64);
    ///
    /// #[remote]
    /// impl Model {
    ///     fn new(weight: f64) -> Self {
    ///         Self(weight)
    ///     }
    ///
    ///     fn predict(&self, x: f64) -> f64 {
    ///         self.0 * x
    ///     }
    ///
    ///     fn check(&self) -> Result<(), String> {
    ///         if self.0.is_nan() {
    ///             return Err("the weight is not a number".to_owned());
    ///         }
    ///         Ok(())
    ///     }
    /// }
    ///
    /// fn version(weight: f64) -> Version<ModelHandle, f64, f64> {
    ///     Version::new(move || Model::remote(weight), |replica, x: f64| replica.predict(x)).health_check(|replica| replica.check())
    /// }
    ///
    /// let _rt = Runtime::init()?;
    /// let model = Deployment::builder("model", version(2.0)).start()?;
    ///
    /// let updated = model.update(version(f64::NAN));
    /// assert!(matches!(updated, Err(Error::Start { .. })));
    /// assert_eq!(model.call_blocking(4.0)?, 8.0); // the former version still serves
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn health_check(mut self, check: impl Fn(&H) -> ObjectRef<()> + Send + Sync + 'static) -> Self {
        self.check = Some(Arc::new(check));
        self
    }

    pub(crate) fn into_factory(self) -> Factory<Q, R> {
        let Self { create, call, check, streaming, .. } = self;
        Arc::new(move || {
            Arc::new(Typed {
                handle: create(),
                killed_at: OnceLock::new(),
                exit: OnceLock::new(),
                call: call.clone(),
                check: check.clone(),
                streaming,
                pulses: Mutex::default(),
            })
        })
    }
}
