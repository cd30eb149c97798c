//! `Runtime`: starts the runtime, waits for objects, and reports its state.

pub(crate) mod accepted_work;
pub(crate) mod cancel_on_drop;
mod control_store;
pub(crate) mod drain_watchers;
pub(crate) mod group;
mod refs;
pub(crate) mod services;
pub(crate) mod simulator;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    marker::PhantomData,
    sync::{atomic::Ordering, Arc},
    time::Duration,
};

use actinic_actors::{
    core_worker::CoreWorker,
    protocol::{CancelMode, NodeStatus},
    report,
    runtime::{
        blocking,
        context::{self, Entered},
        counters::RuntimeStats,
        engine::Engine,
        explain::explain,
        last_calls,
        slot::Stored,
        start::RunningEngine,
        task::Object,
        task_graph::{graph_of, TaskGraph},
        wait::WaitKind,
    },
    store::StoreStats,
    supervision::DeadLetter,
};
use actinic_gcs::{resources::GPU, spec::Lifetime, NodeId, ResourceSet};
use parking_lot::RwLock;
use tokio::runtime::RuntimeFlavor;

pub use self::refs::{Cancel, Get};
use self::services::Services;
use crate::{
    data::Data,
    error::{Result, TaskError},
    object_ref::as_completed::AsCompleted,
    object_ref::borrowed,
    object_ref::{seal, ObjectCell, ObjectRef},
};

/// Runs the tasks and actors of a program, and stores their results.
///
/// Start one at the top of `main`, and keep the value. From then on, any thread can start tasks and call actors. Each call returns an
/// [`ObjectRef`] at once, and [`get`](Self::get) waits for its value.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// fn square(n: u64) -> u64 {
///     n * n
/// }
///
/// fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     let nine = square.remote(3);
///     assert_eq!(rt.get(nine)?, 9);
///     Ok(())
/// }
/// ```
///
/// The runtime has threads of its own, so it also works beside Actix or Tokio. In `async` code, await a reference instead:
///
/// ```
/// # use actinic::prelude::*;
/// # #[remote]
/// # fn square(n: u64) -> u64 { n * n }
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     assert_eq!(square.remote(3).await?, 9);
///     assert!(rt.drain_async(Duration::from_secs(30)).await); // finishes the accepted work
///     Ok(())
/// }
/// ```
///
/// | to | use |
/// |---|---|
/// | start | [`init`](Self::init), or [`builder`](Self::builder) for settings |
/// | wait for results | [`get`](Self::get), [`get_timeout`](Self::get_timeout), [`wait`](Self::wait), [`as_completed`](Self::as_completed) |
/// | share a large value | [`put`](Self::put) |
/// | end tasks | [`cancel`](Self::cancel), [`interrupt`](Self::interrupt), [`force_cancel`](Self::force_cancel) |
/// | find and supervise [actors](crate::actor) | [`get_actor`](Self::get_actor), [`supervisor`](Self::supervisor) |
/// | see what runs | [`state`](Self::state), [`explain`](Self::explain), [`stats`](Self::stats) |
/// | end | [`drain`](Self::drain), [`drain_async`](Self::drain_async), [`shutdown`](Self::shutdown) |
///
/// # How long it runs
///
/// The runtime ends when the last clone of the value from [`Runtime::init`] is dropped. So write `let _rt = Runtime::init()?;`, since
/// `let _ =` drops it at once. A value from [`Runtime::current`] does not keep it running.
#[derive(Clone)]
pub struct Runtime {
    pub(crate) engine: Arc<Engine>,
    _owner: Option<Arc<Owner>>,
}

/// Keeps the current thread in a runtime until it is dropped. [`Runtime::enter`] returns it.
#[must_use = "the thread leaves the runtime when this is dropped"]
pub struct EnterGuard<'a> {
    _entered: Entered,
    _runtime: PhantomData<&'a Runtime>,
}

/// Holds the dashboard, which ends with its runtime.
#[cfg(feature = "dashboard")]
type ServerSlot = std::sync::OnceLock<Box<dyn std::any::Any + Send + Sync>>;

/// Ends the runtime when the last owning clone of `Runtime` is dropped. Running tasks may still use the runtime's threads meanwhile.
struct Owner {
    running: Arc<RunningEngine>,
    #[cfg(feature = "dashboard")]
    server: ServerSlot,
}

impl Drop for Owner {
    fn drop(&mut self) {
        last_calls::on_return(self.running.engine());
        Services::end(self.running.engine(), || self.running.shut_down());
    }
}

/// The engines that run in this process, with their threads.
static RUNNING: RwLock<Vec<std::sync::Weak<RunningEngine>>> = RwLock::new(Vec::new());

pub(crate) fn running(engine: &Engine) -> Option<Arc<RunningEngine>> {
    RUNNING.read().iter().filter_map(std::sync::Weak::upgrade).find(|running| running.engine().tag == engine.tag)
}

/// The free resources of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FreeResources {
    /// All resources that are not in use.
    pub sum: ResourceSet,
    /// The most that one task or actor could get. Free fractions of several GPUs do not add up.
    pub largest_demand: ResourceSet,
}

/// The result of [`Runtime::wait`]: the references that are ready, and the others, each in their original order.
pub type Waited<T> = (Vec<ObjectRef<T>>, Vec<ObjectRef<T>>);

impl Runtime {
    /// Converts this clone into one that does not keep the runtime running.
    pub(crate) fn disown(&mut self) {
        self._owner = None;
    }

    /// The slot of the dashboard. `None` for a value from [`Runtime::current`].
    #[cfg(feature = "dashboard")]
    pub(crate) fn server(&self) -> Option<&ServerSlot> {
        self._owner.as_ref().map(|owner| &owner.server)
    }

    pub(crate) fn own(running: Arc<RunningEngine>) -> Self {
        let mut engines = RUNNING.write();
        engines.retain(|engine| engine.strong_count() > 0);
        engines.push(Arc::downgrade(&running));
        let engine = running.engine().clone();
        let owner = Owner {
            running,
            #[cfg(feature = "dashboard")]
            server: ServerSlot::new(),
        };
        Self { engine, _owner: Some(Arc::new(owner)) }
    }

    /// Returns the runtime of this thread, for code that has no [`Runtime`] at hand, such as a task or a request handler.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// fn namespace_of_task() -> Result<String, TaskError> {
    ///     Ok(Runtime::current()?.namespace().to_owned())
    /// }
    ///
    /// let rt = Runtime::builder().namespace("shop").init()?;
    /// assert_eq!(rt.get(namespace_of_task.remote())?, "shop");
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # Errors
    /// `NoRuntime` if no runtime is running.
    ///
    /// # Several runtimes in one process
    /// The first of these applies:
    ///
    /// 1. The runtime of the current task.
    /// 2. The runtime that this thread has started or [entered](Self::enter).
    /// 3. The latest runtime that was started within the Tokio runtime of this thread.
    /// 4. On Linux, the latest runtime of the thread from which this thread descends.
    /// 5. The latest runtime of the process.
    pub fn current() -> Result<Self, TaskError> {
        context::with_thread(|thread| Self { engine: thread.engine().clone(), _owner: None })
    }

    /// Makes this the runtime of the current thread until the guard is dropped. Tasks and actors that the thread creates belong to this
    /// runtime. Only a process with several runtimes needs this method, for a thread that would [find](Self::current) another runtime.
    ///
    /// # Examples
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// fn square(n: u64) -> u64 { n * n }
    ///
    /// let first = Runtime::init()?;
    /// let _second = Runtime::init()?;
    /// let nine = std::thread::scope(|scope| {
    ///     let thread = scope.spawn(|| {
    ///         let _entered = first.enter();
    ///         square.remote(3)
    ///     });
    ///     thread.join().unwrap()
    /// });
    /// assert_eq!(first.get(&nine)?, 9);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    pub fn enter(&self) -> EnterGuard<'_> {
        EnterGuard { _entered: context::enter(&self.engine), _runtime: PhantomData }
    }

    /// Blocks until one or several results are ready, and returns their values.
    ///
    /// It takes a reference, a list of references, or a tuple of them: see [`Get`]. In `async` code, await the reference instead.
    ///
    /// ```
    /// use actinic::prelude::*;
    ///
    /// #[remote]
    /// fn square(n: u64) -> u64 {
    ///     n * n
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// assert_eq!(rt.get(square.remote(3))?, 9);
    /// assert_eq!(rt.get([square.remote(1), square.remote(2)])?, [1, 4]);
    ///
    /// // Borrow a reference to use it again.
    /// let four = square.remote(2);
    /// assert_eq!(rt.get(&four)?, 4);
    /// assert_eq!(rt.get(square.remote(&four))?, 16);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # Errors
    /// The error of a reference, as soon as any reference fails. `Deadlock` if the wait is part of a cycle. `Cancelled` if the waiting
    /// task is [interrupted](crate::is_cancelled).
    ///
    /// # Panics
    /// If the value's `Clone` or `Deserialize` panics.
    ///
    /// # The caller may run the task
    /// If a task has not started, `get` can run it on the calling thread. [`get_timeout`](Self::get_timeout) never does.
    ///
    /// - Do not keep state in thread-local variables across a `get`.
    /// - Within the `block_on` of a Tokio runtime, such a task fails if it starts a Tokio runtime itself.
    /// - In a recursion, and once 64 threads wait, the caller runs the tasks of a list one after the other. It then notices a failure
    ///   only between two tasks. If these tasks wait for each other, use `get_timeout`.
    ///
    /// # Deadlocks
    /// The runtime detects a cycle of up to 10,000 tasks. Through `await` or across processes, the search takes about a second, and
    /// follows up to 1,024 tasks in each of 64 steps.
    pub fn get<G: Get>(&self, refs: G) -> Result<G::Value, TaskError> {
        refs.get_until(None)
    }

    /// As [`Runtime::get`], but waits at most `timeout`. `Duration::MAX` means no limit.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// async fn never() {
    ///     std::future::pending().await
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let result = never.remote();
    /// let error = rt.get_timeout(&result, Duration::from_millis(10)).unwrap_err();
    /// assert!(error.is_timeout());
    /// assert!(rt.cancel(&result)); // the timeout has not ended the task
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// The caller runs no tasks, since that could take longer than the timeout.
    ///
    /// # Errors
    /// As [`Runtime::get`], and `TimedOut`. The tasks continue then.
    pub fn get_timeout<G: Get>(&self, refs: G, timeout: Duration) -> Result<G::Value, TaskError> {
        // Reports the whole timeout, since the error of one reference names only the time that was left for that reference.
        refs.get_until(blocking::deadline_after(timeout)).map_err(|error| match error.kind() {
            crate::TaskErrorKind::TimedOut { .. } => crate::TaskErrorKind::TimedOut { waited: timeout }.into(),
            _ => error,
        })
    }

    /// Blocks until `count` of the references are ready. Returns the ready references and the others. A failed reference counts as ready.
    ///
    /// After `timeout`, it returns with fewer ready references; `None` means no limit. Both lists keep the order of `refs`, and the first
    /// has at most `count` references. This is Ray's `wait` (OSDI 2018, Table 1).
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// async fn ask_mirror(delay_secs: u64) -> u64 {
    ///     tokio::time::sleep(Duration::from_secs(delay_secs)).await;
    ///     delay_secs
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let answers = vec![ask_mirror.remote(3_600), ask_mirror.remote(0)];
    /// let (ready, pending) = rt.wait(answers, 1, None)?;
    /// assert_eq!(rt.get(ready)?, [0]);
    /// rt.cancel(&pending);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # Errors
    /// `NoRuntime` if no runtime is running, `Cancelled` if the waiting task is [interrupted](crate::is_cancelled).
    ///
    /// # Costs and limits
    /// A reference that occurs twice counts twice, whereas Ray refuses duplicates. Borrowed references are cloned into the result. So in
    /// a loop, pass the vector of the pending references by value, or use [`Runtime::as_completed`].
    ///
    /// Unlike [`Runtime::get`], the caller runs no tasks. So a task that calls this method or `get_timeout` blocks a thread while
    /// it waits. Nesting with `get` or `await` is limited only by memory. Nesting with `wait` or `get_timeout` is limited by the
    /// number of threads ([`worker_threads_max`](crate::RuntimeBuilder::worker_threads_max)).
    pub fn wait<'a, T: Data>(
        &self,
        refs: impl Into<Cow<'a, [ObjectRef<T>]>>,
        count: usize,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<Waited<T>, TaskError> {
        let deadline = timeout.into().and_then(blocking::deadline_after);
        let mut refs = refs.into().into_owned();
        let count = count.min(refs.len());
        let ready_count = refs.iter().filter(|object| object.has_come()).take(count).count();
        if ready_count < count {
            let objects: Vec<Arc<dyn Object>> = refs.iter().map(ObjectRef::as_object).collect();
            blocking::sleep_for(&self.engine, WaitKind::Some, &objects, count, deadline)?;
            // With a short timeout the state of other processes' objects may still be unknown.
            borrowed::catch_up(&objects);
        }
        let ready = refs.extract_if(.., |object| object.has_come()).take(count).collect();
        Ok((ready, refs))
    }

    /// As [`Runtime::wait`], for references of different types. Returns for each of them whether it is ready.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// let rt = Runtime::init()?;
    /// let number = rt.put(1)?;
    /// let text = rt.put("one".to_owned())?;
    /// assert_eq!(rt.wait_any((&number, &text), 1, None)?, [true, true]);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Runtime::wait`].
    pub fn wait_any(
        &self,
        refs: impl Get,
        count: usize,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<Vec<bool>, TaskError> {
        // A reference that already has a value is listed as `None`.
        let mut objects = Vec::new();
        refs.each_open(&mut |object| objects.push(object));
        let open: Vec<_> = objects.iter().flatten().cloned().collect();
        let succeeded_count = objects.len() - open.len();
        let missing_count = count.min(objects.len()).saturating_sub(succeeded_count);
        let deadline = timeout.into().and_then(blocking::deadline_after);
        blocking::sleep_for(&self.engine, WaitKind::Some, &open, missing_count, deadline)?;
        borrowed::catch_up(&open);
        let are_ready = objects.iter().map(|object| match object {
            Some(object) => object.is_ready(),
            None => true,
        });
        Ok(are_ready.collect())
    }

    /// Returns the references in the order in which their values or errors become ready: as an iterator that blocks, and as a
    /// `Stream` for `async` code. The total cost is linear in their number.
    ///
    /// ```
    /// use actinic::prelude::*;
    ///
    /// #[remote]
    /// fn square(x: u64) -> u64 { x * x }
    ///
    /// let rt = Runtime::init()?;
    /// let all: Vec<_> = (0..100).map(|x| square.remote(x)).collect();
    /// let mut sum = 0;
    /// for done in rt.as_completed(&all) {
    ///     sum += rt.get(&done)?;
    /// }
    /// assert_eq!(sum, 328_350);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    #[must_use]
    pub fn as_completed<T: Data>(&self, refs: &[ObjectRef<T>]) -> AsCompleted<T> {
        let mut completed = AsCompleted::new();
        for object in refs {
            completed.push(object.clone());
        }
        completed
    }

    /// Stores a value once, and returns a reference that any number of tasks can take as an argument.
    ///
    /// Use it for a large value that many tasks read. The [`data`](crate::data) module explains how values are stored.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// fn row_sum(table: Tensor<f32>, row: usize) -> f32 {
    ///     table.row(row).iter().sum()
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let table = rt.put(Tensor::<f32>::ones([100, 1_000]))?;
    /// let sums = [row_sum.remote(&table, 0), row_sum.remote(&table, 99)];
    /// assert_eq!(rt.get(sums)?, [1_000.0, 1_000.0]);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # Errors
    /// If the value cannot be encoded, or the store and its disk are full. Other objects are not affected.
    #[track_caller]
    pub fn put<T: Data>(&self, value: T) -> Result<ObjectRef<T>, TaskError> {
        let place = std::panic::Location::caller();
        if self.engine.is_down() {
            return Err(crate::TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() }.into());
        }
        let _entered = context::enter_if_other(&self.engine);
        context::with_thread(|thread| {
            let (_, id) = context::next_put(thread.engine());
            let stored = seal(thread.engine(), id, value)?;
            if !matches!(stored, Stored::Live(_)) {
                thread.engine().observer.on_object_made(id, format!("put at {}:{}", place.file(), place.line()));
            }
            Ok(ObjectRef::of(ObjectCell::filled(id, Ok(stored))))
        })?
    }

    /// Cancels tasks, with all tasks that they have submitted. Returns whether there was a task to cancel.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// async fn never() {
    ///     std::future::pending().await
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let result = never.remote();
    /// assert!(rt.cancel(&result));
    /// assert!(rt.get(result).unwrap_err().is_cancelled());
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// | the task | its code | its result |
    /// |---|---|---|
    /// | has not started | never runs | `Cancelled` |
    /// | is a running function | is interrupted | `Cancelled`, at once |
    /// | is a running method on `&self` | is interrupted | what it returns |
    /// | is a running method on `&mut self` | runs on, and sees `is_cancelled` | what it returns, since it may have changed its actor |
    ///
    /// In *interrupted* code, waits fail with `Cancelled`, and [`is_cancelled`](crate::is_cancelled) is true. Call that function in long
    /// loops. `async` code ends at its next `await`. A method on `&mut self` is interrupted only if it streams, takes a `Reply`, or is
    /// durable and therefore undone.
    ///
    /// # What a cancel reaches
    /// The *children* of a task are the tasks that it submits. Its calls to actors still run unless the task waits for them, so use such
    /// calls to clean up. A task that is submitted from `tokio::spawn` or another thread is not a child; cancel it through its own
    /// reference.
    ///
    /// For a task that has ended, this method returns `false` even if it cancels the task's children. A cancelled task or call keeps under
    /// 1 KiB of memory until the argument or call that it waits for has ended.
    ///
    /// After the loss of an owner, a cancel does not reach a recovery that has begun, or the children of that recovery. If another process
    /// has cancelled a child, that cancel is lost with the owner.
    pub fn cancel<C: Cancel>(&self, refs: C) -> bool {
        refs.cancel()
    }

    /// Cancels tasks that may be stuck. On a cluster, a function that still runs after half a second is killed with its worker.
    ///
    /// The same holds for its children. Other tasks of that worker run again. In all other respects, this is [`Runtime::cancel`]. An
    /// embedded runtime cannot stop code that neither waits nor checks [`is_cancelled`](crate::is_cancelled).
    ///
    /// A running method gets the result `Cancelled`. If it still runs after half a second, its actor is restarted, from its last checkpoint
    /// if it has one. An actor without restarts ends.
    pub fn force_cancel<C: Cancel>(&self, refs: C) -> bool {
        refs.cancel_as(CancelMode::Force)
    }

    /// Asks tasks to end early, and keeps what they return.
    ///
    /// As [`Runtime::cancel`], but the result of a running function is its return value. Use it to get the best value that a search has
    /// found so far, or to wait until a task has cleaned up.
    ///
    /// ```
    /// use std::sync::mpsc::{channel, Sender};
    ///
    /// use actinic::prelude::*;
    ///
    /// #[remote]
    /// fn search(started: Local<Sender<()>>) -> u64 {
    ///     let mut rounds = 1;
    ///     started.send(()).unwrap();
    ///     while !actinic::is_cancelled() {
    ///         rounds += 1;
    ///     }
    ///     rounds
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let (sender, receiver) = channel();
    /// let result = search.remote(Local::new(sender));
    /// receiver.recv().unwrap(); // a task that has not started would give `Cancelled`
    /// rt.interrupt(&result);
    /// assert!(rt.get(result)? >= 1);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    pub fn interrupt<C: Cancel>(&self, refs: C) -> bool {
        refs.cancel_as(CancelMode::Interrupt)
    }

    /// The dynamic task graph: all living tasks, or all tasks of the whole run if
    /// [`record_graph`](crate::RuntimeBuilder::record_graph) is set.
    #[must_use]
    pub fn graph(&self) -> TaskGraph {
        graph_of(&self.engine)
    }

    /// Explains in one sentence why `object` has no value yet. Use it when a result does not come.
    #[must_use]
    pub fn explain<T: Data>(&self, object: &ObjectRef<T>) -> String {
        let object = object.as_object();
        borrowed::explain(&object).unwrap_or_else(|| explain(&self.engine, &object))
    }

    /// The namespace for the names of this program's actors: the value of [`RuntimeBuilder::namespace`](crate::RuntimeBuilder::namespace),
    /// or its default.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.engine.config.namespace
    }

    /// Counters of the tasks, calls and objects of this process since the start.
    #[must_use]
    pub fn stats(&self) -> RuntimeStats {
        let lineage_bytes = CoreWorker::of(&self.engine).map_or(0, |core| core.lineage.bytes());
        RuntimeStats { lineage_bytes, ..self.engine.stats() }
    }

    /// Statistics of the embedded object store. `None` before the store's first use, and on a cluster. There each node has its own store,
    /// which `actinic status` shows.
    #[must_use]
    pub fn store_stats(&self) -> Option<StoreStats> {
        self.engine.store_if_open().map(|store| store.stats())
    }

    /// The id of this process's node. An embedded runtime counts as a node of its own.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        match &self.engine.config.cluster {
            Some(cluster) => cluster.me().node,
            None => self.engine.id,
        }
    }

    /// The total resources of all living nodes, or of the embedded runtime. Empty if this process's node in the cluster does not answer.
    #[must_use]
    pub fn cluster_resources(&self) -> ResourceSet {
        match CoreWorker::of(&self.engine) {
            None => self.engine.config.resources.clone(),
            Some(cluster) => self.sum_over_nodes(&cluster, |node| Some(&node.spec.resources)),
        }
    }

    /// The free resources, as far as this node knows them. Drained nodes are not counted.
    /// In an embedded runtime, the CPUs of ordinary tasks count as free.
    #[must_use]
    pub fn available_resources(&self) -> ResourceSet {
        match CoreWorker::of(&self.engine) {
            None => self.engine.scheduler.free().unwrap_or_default(),
            Some(cluster) => self.sum_over_nodes(&cluster, |node| match node.load.draining {
                Some(_) => None,
                None => Some(&node.load.free),
            }),
        }
    }

    /// As [`Runtime::available_resources`], for each node.
    #[must_use]
    pub fn available_resources_per_node(&self) -> BTreeMap<NodeId, FreeResources> {
        let mut per_node = BTreeMap::new();
        let Some(cluster) = CoreWorker::of(&self.engine) else {
            if let Some(sum) = self.engine.scheduler.free()
                && let Some(largest_demand) = self.engine.scheduler.room()
            {
                per_node.insert(self.engine.id, FreeResources { sum, largest_demand });
            }
            return per_node;
        };
        let status = blocking::briefly_blocked(&self.engine, || cluster.link.status());
        for NodeStatus { spec, load } in status.unwrap_or_default().nodes {
            if load.draining.is_some() {
                continue;
            }
            let mut largest_demand = load.free.clone();
            if let Some(largest) = load.gpus_max {
                largest_demand.set(GPU, largest);
            }
            per_node.insert(spec.id, FreeResources { sum: load.free, largest_demand });
        }
        per_node
    }

    fn sum_over_nodes(
        &self,
        cluster: &Arc<CoreWorker>,
        resources_of: impl Fn(&NodeStatus) -> Option<&ResourceSet>,
    ) -> ResourceSet {
        let status = blocking::briefly_blocked(&self.engine, || cluster.link.status());
        let mut sum = ResourceSet::new();
        for resources in status.unwrap_or_default().nodes.iter().filter_map(resources_of) {
            sum.add(resources);
        }
        sum
    }

    /// The latest calls that could not be delivered, and the total number of such calls.
    ///
    /// On a cluster, a call that fails in another process is not among the dead letters of its caller.
    #[must_use]
    pub fn dead_letters(&self) -> (Vec<DeadLetter>, u64) {
        self.engine.supervisor.dead_letters()
    }

    /// The number of restarts of actors. On a cluster, it counts the actors that end with this job, as far as the control store knows them.
    #[must_use]
    pub fn actor_restarts(&self) -> u64 {
        if self.engine.config.cluster.is_none() {
            return self.engine.supervisor.restarts();
        }
        let lifetime = Lifetime::Job(self.engine.config.job);
        let actors = self.ask(|| self.engine.gcs.actors()).unwrap_or_default();
        actors.iter().filter(|actor| actor.spec.lifetime == lifetime).map(|actor| u64::from(actor.incarnation)).sum()
    }

    /// Whether [`Runtime::drain`] or a shutdown has begun.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.engine.actors.port.is_draining() || self.engine.actors.port.is_ending() || self.engine.is_down()
    }

    /// Whether the runtime was shut down, or has lost its cluster for good.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.engine.is_down() || CoreWorker::of(&self.engine).is_some_and(|core| core.link.is_gone())
    }

    /// Ends the runtime now, without running the work that waits. [`Runtime::drain`] finishes that work first.
    ///
    /// Dropping the last clone, as at the end of `main`, first waits up to ten seconds for the tasks and calls that were submitted, and
    /// reports those that are left. This method reports only calls to durable entities, detached actors and named actors of other jobs.
    ///
    /// Running tasks and calls have two seconds to end, together with the tasks that they have submitted or wait for. After that
    /// their error is `WorkerLost` or `ActorUnavailable`, since they may have run in part. Tasks and calls that have not started
    /// never run; their error is `NoRuntime` or `ActorDied`. [`TaskError::is_safe_to_retry`] distinguishes the two cases.
    /// So every `get` returns.
    ///
    /// On a cluster, a shutdown does not wait for `stopping` hooks. Use [`Runtime::drain`] if the hooks must complete.
    ///
    /// On a cluster, values over 100 KiB end with the job. Read them before the shutdown.
    pub fn shutdown(self) {
        if let Some(running) = running(&self.engine) {
            last_calls::on_shutdown(&self.engine);
            Services::end(&self.engine, || running.shut_down());
        }
    }

    /// Finishes all accepted work, and then ends the runtime. Call it at the end of `main`.
    ///
    /// Returns `false` if `timeout` did not suffice; the runtime then ends like [`Runtime::shutdown`].
    ///
    /// ```
    /// use std::sync::atomic::{AtomicU32, Ordering};
    ///
    /// use actinic::prelude::*;
    ///
    /// static SENT: AtomicU32 = AtomicU32::new(0); // an embedded runtime runs all tasks in this process
    ///
    /// #[remote]
    /// fn send_mail() {
    ///     SENT.fetch_add(1, Ordering::SeqCst);
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// for _ in 0..100 {
    ///     let _ = send_mail.remote();
    /// }
    /// assert!(rt.drain(Duration::from_secs(30)));
    /// assert_eq!(SENT.load(Ordering::SeqCst), 100);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// It blocks the calling thread, and so the timers and sockets of that thread. In `async` code, use [`Runtime::drain_async`].
    ///
    /// # The steps of a drain
    ///
    /// 1. New tasks and calls from the threads of the program are refused with `NoRuntime`, and web requests with status 503.
    ///    Repeating timers and reminders stop. Running tasks, calls and requests can still submit what they need.
    ///    Subscriptions to topics end, and the Actix actors that read them can make their last calls in `stopping`.
    /// 2. All tasks, calls and accepted requests end. A streaming task ends only when its stream is read to the end or dropped.
    ///    Plain Actix actors get half of the remaining time to become idle, since an `Addr` or a `Recipient` is never refused here.
    /// 3. Entities are passivated, and the calls of their hooks run.
    /// 4. Supervised actors, actors with the hook `stopping`, and plain Actix actors [stop](crate::ActorHandle::stop) one after the
    ///    other. Supervised actors stop in reverse order of the tree. The others stop between them, the latest first. So a hook can still
    ///    call the actors that were created earlier. A parent stops just before its children, so a child's hook cannot call its parent.
    ///    Actors of [`start`](crate::start), `create` and `restartable` without a supervisor stop together with all actors of their type.
    ///    If such an actor still makes calls after half of `timeout`, it stops at that time. If it cannot stop in time, it is cut off,
    ///    with its hooks.
    ///    On a cluster, this step covers only the actors that the driver has created.
    /// 5. Entities that these hooks have activated are passivated again. On a cluster, other jobs of the namespace take over all entities.
    ///
    /// Actors without a handle end meanwhile, and calls from their `Drop` run. The remaining actors end with the runtime, when no call can
    /// run any more.
    ///
    /// On a cluster, values over 100 KiB end with the job. Read them before the drain.
    ///
    /// On a cluster, a drain does not stop detached actors, and workers learn of the drain a moment after it begins.
    pub fn drain(self, timeout: Duration) -> bool {
        let has_ended_in_time = match running(&self.engine) {
            Some(running) => running.drain(timeout),
            None => true,
        };
        let is_drained = has_ended_in_time && !Services::of(&self.engine).has_cut_off.load(Ordering::Relaxed);
        if !is_drained && is_only_thread_of_executor() {
            report::warn(
                "a drain has timed out while it blocked the timers and sockets of its thread; \
                 in `async` code, use `drain_async(..).await`",
            );
        }
        is_drained
    }

    /// As [`Runtime::drain`], for an `async` main. The calling thread keeps running, so hooks and actors can still use timers and
    /// connections of that thread. Once the future was polled, the drain continues even if the future is dropped.
    ///
    /// ```
    /// #[actix::main]
    /// async fn main() -> actinic::Result<()> {
    ///     let rt = actinic::Runtime::init()?;
    ///     assert!(rt.drain_async(std::time::Duration::from_secs(30)).await);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Panics
    /// Outside of a Tokio or Actix runtime.
    pub async fn drain_async(self, timeout: Duration) -> bool {
        tokio::task::spawn_blocking(move || self.drain(timeout)).await.unwrap_or(false)
    }
}

/// Whether this thread drives the timers and sockets of an Actix arbiter, or of the `block_on` of a Tokio runtime with one thread.
fn is_only_thread_of_executor() -> bool {
    let flavor = tokio::runtime::Handle::try_current().map(|executor| executor.runtime_flavor());
    let is_in_block_on = matches!(flavor, Ok(RuntimeFlavor::CurrentThread)) && tokio::task::try_id().is_none();
    is_in_block_on || actix::Arbiter::try_current().is_some()
}
