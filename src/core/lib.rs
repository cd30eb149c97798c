//! Runs functions in parallel as tasks, and keeps state in supervised actors: the core of Actinic, for one process.
//!
//! A *task* is one run of a function. An *actor* is a value with state, which runs the calls of its methods. Both return references to
//! their results at once, and accept such references as arguments.
//!
//! Give this crate the name `actinic` in your manifest, since its macros refer to that name:
//!
//! ```toml
//! actinic = { package = "actinic-core", path = "../actinic/src/core" }
//! ```
//!
//! ```
//! use actinic::prelude::*;
//!
//! #[remote]
//! fn square(n: u64) -> u64 {
//!     n * n
//! }
//!
//! #[remote]
//! struct Counter {
//!     value: u64,
//! }
//!
//! #[remote]
//! impl Counter {
//!     fn new(start: u64) -> Self {
//!         Self { value: start }
//!     }
//!
//!     fn add(&mut self, by: u64) -> u64 {
//!         self.value += by;
//!         self.value
//!     }
//! }
//!
//! fn main() -> actinic::Result<()> {
//!     let rt = Runtime::init()?; // runs tasks and actors on the threads of this process
//!     let nine = square.remote(3); // starts a task, and returns an `ObjectRef<u64>` at once
//!     let counter = Counter::remote(1); // creates an actor
//!     let ten = counter.add(&nine); // the call runs when its argument is ready
//!     assert_eq!(rt.get(&ten)?, 10); // in `async` code, write `ten.await?`
//!     Ok(())
//! }
//! ```
//!
//! Read [`#[remote]`](macro@remote) next: it has an example and the options for each kind of item. Then read [`Runtime`].
//!
//! # What to use for what
//!
//! | to | use |
//! |---|---|
//! | start, configure and drain the runtime | [`Runtime`], [`RuntimeBuilder`] |
//! | run a function in parallel | [`#[remote]`](macro@remote) on the function, and its [`options`] |
//! | wait for results | `await` on an [`ObjectRef`], [`Runtime::get`], [`Runtime::wait`] |
//! | read results while a task produces them | [`stream`] |
//! | keep state between calls | [`#[remote]`](macro@remote) on a type; [`actor`] has handles, names and timers |
//! | restart actors after a panic | the option `max_restarts`, and [`supervision`] for groups |
//! | supervise the Actix actors that you have | [`message`] |
//! | pass large values, or values without serde | [`data`], [`Local`] |
//! | give a pool, settings or a mock to actors | [`RuntimeBuilder::provide`], [`dependency()`] |
//! | handle failures | [`TaskError`] for a task or a call, [`error`] for the others |
//! | use a pool of actors, a queue, or allreduce | [`util`], [`collective`] |
//! | see what runs | [`state`], [`metrics`] |
//!
//! # Cargo features
//!
//! No feature is on by default.
//!
//! | feature | adds |
//! |---|---|
//! | `entities` | one actor for each key, with durable state: [`entity`], [`storage`], and [`service`] for replicas |
//! | `sqlite` | durable state in a local folder. It compiles SQLite (C) |
//! | `postgres` | durable state in PostgreSQL |
//! | `calendar` | reminders by patterns of cron, with time zones |
//! | `topics` | publish and subscribe: [`topic`] |
//! | `web` | a middleware, extractors and streams for Actix-web: [`web`]. It enables `topics` |
//! | `workflows` | functions that continue after a crash: [`workflow`] |
//! | `simulation` | tests of a service with faults, in virtual time: [`simulation`]. For `[dev-dependencies]` |
//! | `cluster` | tasks and actors on several machines: [`cluster`]. It enables `nvml` and `tls-ring` |
//! | `rocksdb` | control stores on disk. It enables `cluster`, and compiles RocksDB (C++) |
//! | `dashboard` | a web page, an HTTP API and `/metrics`: [`dashboard`]. It enables `cluster` and `entities` |
//! | `node-log` | a log for each node that this executable starts. It enables `cluster` |
//! | `tls-ring` | the TLS that replicas, `postgres` and `opentelemetry` need, with the provider `ring` |
//! | `tls` | the same, with the provider that your program installs in rustls before `Runtime::init` |
//! | `opentelemetry` | traces that continue through tasks and actors: [`telemetry`] |
//! | `nvml` | detection and metrics of NVIDIA's GPUs |
//! | `chaos` | fault injection for your tests: [`chaos`] |
//! | `arrow` | Arrow record batches as objects |
//! | `half` | tensors of `half::f16` and `half::bf16` |
//!
//! Each feature from `sqlite` to `simulation` enables `entities`. The crate `actinic-service` is this crate with `entities`, and the crate
//! `actinic` also has `cluster`. So a program switches between the three crates by changing one line of its manifest.
//!
//! Keep `panic = "unwind"`, the default of Cargo: the runtime catches the panics of tasks and actors, and reports them to their callers.
#![deny(missing_docs)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(test, allow(clippy::unwrap_used))]
#![cfg_attr(
    not(all(feature = "cluster", feature = "entities")),
    allow(dead_code, reason = "only the cluster or the entities call some functions of the other modules")
)]

pub mod actor;
mod async_hooks;
mod builder;
#[cfg(feature = "chaos")]
pub mod chaos;
#[cfg(feature = "cluster")]
pub mod cluster;
pub mod collective;
#[cfg(feature = "dashboard")]
pub mod dashboard;
pub mod data;
mod dependency;
#[cfg(feature = "entities")]
pub mod entity;
pub mod error;
pub mod library;
pub mod message;
pub mod metrics;
pub mod object_ref;
pub mod options;
mod runtime;
#[cfg(feature = "entities")]
pub mod service;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod state;
#[cfg(feature = "entities")]
pub mod storage;
pub mod stream;
mod task;
#[cfg(feature = "opentelemetry")]
pub mod telemetry;
#[cfg(feature = "topics")]
pub mod topic;
pub mod util;
#[cfg(feature = "web")]
pub mod web;
mod work;
#[cfg(feature = "workflows")]
pub mod workflow;

use actinic_actors::runtime::{blocking, context, wait};

// Generated code refers to `::actinic`, also within this crate.
extern crate self as actinic;

/// Turns a function into a task or a workflow, and a type into a class of actors or entities.
///
/// | item | is called as | section |
/// |---|---|---|
/// | `#[remote] fn f` | `f.remote(..)` | [Functions](#functions), [`async`](#async-functions), [Streams](#streams) |
/// | `#[remote] struct S`, `#[remote] impl S` | `S::remote(..).method(..)` | [Actor classes](#actor-classes), [Methods](#methods), [Hooks](#hooks) |
/// | `#[remote(entity)] struct S` | `S::of(key).method(..)` | [Entities](#entities) |
/// | `#[remote(durable)] struct S` | the same | [Durable entities](#durable-entities) |
/// | `#[remote(workflow)] async fn f` | `f(id).start(input)` | [Workflows](#workflows) |
/// | `#[remote] impl Trait for S` | `handle.method(..)` | [Traits](#traits-and-further-blocks) |
/// | a generic function or type | `f::<T>().remote(..)`, `S::<T>::remote(..)` | [Generics](#generics) |
///
/// A function or a method takes at most ten arguments. Arguments and results are owned values with `Clone` and serde: see [`Data`]. For
/// each argument, the caller passes a value or an [`ObjectRef`] to one.
///
/// In the tables below, `DURATION` is an expression such as `Duration::from_secs(30)`. An option that is shown with a value needs one, as
/// in `in_process = true`. The types in these values must be in scope.
///
/// # Functions
///
/// `f.remote(..)` starts a task, and returns a reference to its result at once. An option in the attribute applies to all calls. An option
/// after `f.options()` applies to one call.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote(max_retries = 5)]
/// fn parse(text: String) -> Result<u64, std::num::ParseIntError> {
///     text.parse()
/// }
///
/// #[remote]
/// fn add(left: u64, right: u64) -> u64 {
///     left + right
/// }
///
/// let rt = Runtime::init()?;
/// let forty = parse.remote("40");
/// let sum = add.options().num_cpus(0.5).remote(&forty, 2); // runs when `forty` is ready
/// assert_eq!(rt.get(&sum)?, 42);
/// assert!(rt.get(parse.remote("many")).is_err());
/// assert_eq!(add.call(1, 2), 3); // a direct call, without a task
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | the function returns | `f.remote(..)` returns |
/// |---|---|
/// | `T` | an [`ObjectRef<T>`](ObjectRef) |
/// | `Result<T, E>` | the same. An `Err` becomes a [`TaskError`], and its `downcast_ref` returns the original value |
/// | a tuple of two to six values | a tuple of references |
/// | `Vec<T>` | one reference. `f.options().num_returns(n).remote(..)` returns one for each of the `n` elements |
/// | `impl Iterator<Item = T>`, `impl Stream<Item = T>` | an [`ObjectRefStream<T>`](ObjectRefStream) |
///
/// | option | meaning |
/// |---|---|
/// | `num_cpus = 2`, `num_gpus = 0.5`, `memory = BYTES`, `resource("licence", 1)` | what the task needs while it runs. The default is one CPU |
/// | `name = "load"` | the name of the task in graphs and messages |
/// | `max_retries = 5` | how often the task runs again after the loss of its worker. The default is 3, and -1 means no limit |
/// | `retry_exceptions = PREDICATE` | also retries after an `Err` or a panic, if this function of a `&TaskError` returns `true` |
/// | `time_limit = DURATION` | an attempt that runs longer fails with `LimitExceeded`, and is not retried |
/// | `num_returns = 1` | returns one reference to a whole tuple |
/// | `fallible` | treats the return type as a `Result`, for an alias with another name. Otherwise the caller gets the whole `Result` as the value |
/// | `scheduling_strategy = STRATEGY` | chooses the node by a [`SchedulingStrategy`](options::SchedulingStrategy) |
/// | `label_selector("zone", "a")` | runs the task on a node with this label |
/// | `fallback(&[("zone", "b")])` | the labels that apply if no node has the resources and meets `label_selector` |
/// | `capture_child_tasks = true` | runs the children of the task in its placement group |
/// | `env_var("NAME", "value")` | sets a variable in the process of the task. It needs a cluster |
/// | `max_calls = 1` | on a cluster, the process of the task ends after at most this many tasks |
/// | `backpressure`, `repeatable` | see [Streams](#streams) |
/// | `for_types` | see [Generics](#generics) |
///
/// [`FunctionOptions`](options::FunctionOptions) has the details, and `placement_group`, which only `f.options()` can set. For many short
/// calls, `f.map(inputs)` returns a [`Map`].
///
/// The name of a remote function is a constant, so no variable or parameter in its scope can have that name: `let add = add.remote(1, 2)`
/// does not compile. Put other attributes that rewrite a function, such as `#[tracing::instrument]`, above `#[remote]`.
///
/// # Async functions
///
/// An `async` function has the same options and the same calls. It can await the results of other tasks.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// fn square(n: u64) -> u64 {
///     n * n
/// }
///
/// #[remote]
/// async fn sum_of_squares(left: u64, right: u64) -> Result<u64, TaskError> {
///     let first = square.remote(left);
///     let second = square.remote(right); // both tasks are submitted before the first `await`
///     Ok(first.await? + second.await?)
/// }
///
/// let rt = Runtime::init()?;
/// assert_eq!(rt.get(sum_of_squares.remote(3, 4))?, 25);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// # Streams
///
/// If a function returns `impl Iterator` or `impl Stream`, its caller can read each item as soon as the task has produced it.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote(backpressure = 2)]
/// fn countdown(from: u32) -> impl Iterator<Item = u32> {
///     (1..=from).rev()
/// }
///
/// let rt = Runtime::init()?;
/// let mut numbers = Vec::new();
/// for number in countdown.remote(3) {
///     numbers.push(rt.get(&number)?);
/// }
/// assert_eq!(numbers, [3, 2, 1]);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | option, besides those of a function | meaning |
/// |---|---|
/// | `backpressure = 2` | the task pauses when it is this many items ahead of its reader |
/// | `repeatable = false` | a retry may yield other items than those that the reader has, such as timestamps. By default that is an error |
///
/// An item that is an `Err` is an ordinary value, and causes no retry. A method can stream, too, unless it belongs to an entity.
///
/// # Actor classes
///
/// Put the attribute on a struct or an enum `S`, and on its `impl` block. `fn new` is the constructor, and returns `Self` or
/// `Result<Self, E>`. `S::remote(..)` takes the constructor's arguments, creates an actor, and returns an `SHandle`. That [`Handle`] has a
/// method for each method of the block. The calls of one caller run in order.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote(max_restarts = 3)]
/// struct Stock {
///     left: u32,
/// }
///
/// #[remote]
/// impl Stock {
///     fn new(left: u32) -> Self {
///         Self { left }
///     }
///
///     fn take(&mut self, count: u32) -> u32 {
///         assert!(count <= self.left, "out of stock");
///         self.left -= count;
///         self.left
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let stock: StockHandle = Stock::options().name("stock").remote(10);
/// assert_eq!(rt.get(stock.take(4))?, 6);
/// assert!(rt.get(stock.take(100)).is_err()); // the panic restarts the actor
/// assert_eq!(rt.get(stock.take(1))?, 9); // the constructor has run again
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | option on the type | meaning |
/// |---|---|
/// | `max_restarts = 3` | how often the actor restarts after a crash. The default is 0, and -1 means no limit |
/// | `restart_window = DURATION` | counts only the restarts within this time |
/// | `restart_policy = POLICY` | the kinds of end that cause a restart: a [`RestartPolicy`](supervision::RestartPolicy) |
/// | `backoff = BACKOFF` | the wait before a restart: a [`Backoff`](supervision::Backoff) |
/// | `max_task_retries = 2` | how often a call that has crashed the actor is retried. The default is 0, and -1 means no limit |
/// | `checkpoint_every = 100` | saves the state after this many calls, and restarts from it. The type needs serde |
/// | `replay_calls = true` | a restart also runs the calls since the last checkpoint again |
/// | `name = "stock"`, `namespace = "shop"` | the name by which [`Runtime::get_actor`] finds the actor, and the scope of that name |
/// | `get_if_exists = true` | returns the existing actor if the name is taken |
/// | `lifetime = Lifetime::Detached` | the actor outlives its job: see [`Lifetime`](options::Lifetime) |
/// | `max_concurrency = 8` | how many calls run at once. The default is 1, or 1,000 for `async` methods on `&self` |
/// | `concurrency_group("io", 4)` | the same for the methods of one group |
/// | `max_pending_calls = 100` | how many calls can wait in the mailbox |
/// | `overflow = POLICY` | what happens to a call if the mailbox is full: an [`OverflowPolicy`](options::OverflowPolicy). By default it fails |
/// | `num_cpus`, `num_gpus`, `memory`, `resource` | as for a function, but reserved for the life of the actor. The default is nothing |
/// | `scheduling_strategy`, `label_selector`, `fallback`, `capture_child_tasks`, `env_var` | as for a function |
/// | `in_process = true` | keeps the actor in the process of its creator, also on a cluster |
/// | `share_process = true` | on a cluster, an actor that reserves nothing can share its process with others |
/// | `arbiter` | gives each actor a thread on which `actix::spawn`, `Actor::start` and futures without `Send` work |
/// | `movable` | a drain moves the actor although its fields that serde skips begin with their defaults. A class with `started` needs no option |
///
/// `S::options()` sets these options for one actor, except for `arbiter` and `movable`. [`ClassOptions`](options::ClassOptions) has the details, and
/// `supervisor` and `placement_group`, which the attribute cannot set.
///
/// # Methods
///
/// A remote method takes `&self` or `&mut self`, and has the same kinds of result as a function. It can be `async`. A method on `&mut self`
/// runs alone, also while it awaits.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// struct Range {
///     low: i64,
///     high: i64,
/// }
///
/// #[remote]
/// impl Range {
///     fn new(first: i64) -> Self {
///         Self { low: first, high: first }
///     }
///
///     fn include(&mut self, value: i64) {
///         if !self.contains(&value) {
///             self.low = self.low.min(value);
///             self.high = self.high.max(value);
///         }
///     }
///
///     #[remote(num_returns = 1)]
///     fn bounds(&self) -> (i64, i64) {
///         (self.low, self.high)
///     }
///
///     /// A helper. The handle lacks it, so it can take a borrow.
///     #[local]
///     fn contains(&self, value: &i64) -> bool {
///         (self.low..=self.high).contains(value)
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let range = Range::remote(5);
/// range.include(9); // the call runs, although its result is dropped
/// assert_eq!(rt.get(range.bounds())?, (5, 9));
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | on a method | meaning |
/// |---|---|
/// | `#[local]` | leaves the method out of the handle |
/// | `#[remote(num_returns = 1)]`, `#[remote(fallible)]` | as for a function |
/// | `#[remote(concurrency_group = "io")]` | adds the method to a concurrency group. `#[concurrency_group("io")]` does the same |
/// | `#[remote(max_task_retries = 2)]` | replaces the limit of the class for this method. Not for an entity |
/// | `#[remote(max_task_retries = 2, retry_exceptions = PREDICATE)]` | also retries after an `Err`, if this function of a `&TaskError` returns `true`. The changes of the failed attempt stay |
/// | `#[remote(inline)]` | runs a call on the thread of its caller, if the actor is idle and in that process. The method must not block |
/// | a last parameter [`Reply<T>`](Reply) | the method answers later, through that value. It is not `async`, and has no return type |
///
/// A method has at most one `#[remote(..)]`, with commas between its options. An `inline` method cannot be `async`, stream, or have
/// `max_task_retries`. On a durable entity, `inline` has no effect, and methods have [further options](#durable-entities).
///
/// A method of the class hides the method of the handle with the same name, such as `kill` or `after`. To call the hidden one, write
/// `handle.raw().kill()` or `Handle::after(&handle, ..)`.
///
/// # Hooks
///
/// The runtime calls the methods that are marked `#[hook]`. They belong in the `impl` block that has the constructor.
///
/// ```
/// use std::sync::mpsc::{channel, Sender};
///
/// use actinic::prelude::*;
///
/// #[remote]
/// struct Session {
///     log: Local<Sender<&'static str>>,
/// }
///
/// #[remote]
/// impl Session {
///     fn new(log: Local<Sender<&'static str>>) -> Self {
///         Self { log }
///     }
///
///     #[hook]
///     fn started(&mut self) {
///         self.log.send("started").unwrap();
///     }
///
///     fn work(&mut self) {
///         self.log.send("work").unwrap();
///     }
///
///     #[hook]
///     fn stopping(&mut self) {
///         self.log.send("stopping").unwrap();
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let (sender, log) = channel();
/// let session = Session::remote(Local::new(sender)); // `Local` carries a value without serde
/// rt.get(session.work())?;
/// rt.get(session.stop())?;
/// assert_eq!(log.try_iter().collect::<Vec<_>>(), ["started", "work", "stopping"]);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | `#[hook] fn` | runs |
/// |---|---|
/// | `started(&mut self)` | before the first call, and again after each restart |
/// | `stopping(&mut self)` | before the state is dropped, unless the actor has crashed or moved |
/// | `on_child_death(&mut self, child: ActorId, exit: Exit)` | after the death of a child that the actor created in its current process |
///
/// `handle.restart()` counts as a crash, but a supervisor's restart for a sibling does not. `ActorId` is in [`ids`], and `Exit` in
/// [`supervision`]. [`Handle::current`] gives an actor its own handle, except in `stopping`.
///
/// `new`, `started` and `stopping` can be `async`, except with the option `arbiter`. Each occupies a thread while it waits. In a
/// simulation, they must not wait.
///
/// # Entities
///
/// An entity is an actor with a key, and needs the feature `entities`. `S::of(key)` returns its handle, and the first call starts it. The
/// constructor takes the key and nothing else.
///
/// ```rust,standalone_crate
/// use actinic::prelude::*;
///
/// #[remote(entity, idle_timeout = Duration::from_secs(600))]
/// struct Page {
///     views: u64,
/// }
///
/// #[remote]
/// impl Page {
///     fn new(_path: String) -> Self {
///         Self { views: 0 }
///     }
///
///     fn view(&mut self) -> u64 {
///         self.views += 1;
///         self.views
///     }
/// }
///
/// let rt = Runtime::init()?;
/// assert_eq!(rt.get(Page::of("/home").view())?, 1);
/// assert_eq!(rt.get(Page::of("/home").view())?, 2);
/// assert_eq!(rt.get(Page::of("/about").view())?, 1);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | option on the type | meaning |
/// |---|---|
/// | `entity` | the state is in memory. It is lost at a stop, an idle timeout, a panic or the loss of its process |
/// | `idle_timeout = DURATION` | the entity leaves the memory after this time without calls. By default it stays |
/// | `entity_name = "Page"` | the name of the class in the storage. The default is the name of the type, without its module |
/// | `movable` | a move to another process carries the state, even if the type has `stopping`, `Drop` or skipped fields. It needs serde |
/// | `max_concurrency`, `concurrency_group`, `max_pending_calls`, `arbiter` | as for an actor class. No other actor option applies |
///
/// # Durable entities
///
/// A durable entity stores each change of its state before it answers. Its type needs `Serialize` and `Deserialize`. The module [`entity`]
/// explains its messages and reminders, and [`storage`] its stores.
///
/// ```rust,standalone_crate
/// use actinic::prelude::*;
/// use serde::{Deserialize, Serialize};
///
/// #[remote(durable)]
/// #[derive(Serialize, Deserialize)]
/// struct Account {
///     cents: i64,
/// }
///
/// #[remote]
/// impl Account {
///     fn new(_name: String) -> Self {
///         Self { cents: 0 }
///     }
///
///     #[remote(event)]
///     fn deposit(&mut self, cents: i64) {
///         self.cents += cents;
///     }
///
///     fn withdraw(&mut self, cents: i64) -> Result<i64, String> {
///         self.cents -= cents;
///         if self.cents < 0 {
///             return Err("insufficient funds".to_owned()); // this undoes the change
///         }
///         Ok(self.cents)
///     }
/// }
///
/// let rt = Runtime::builder().storage("control-store").init()?; // in memory, for tests
/// rt.get(Account::of("ada").deposit(100))?;
/// rt.get(Account::of("ada").stop())?; // the next call loads the stored state
/// assert!(rt.get(Account::of("ada").withdraw(500)).is_err());
/// assert_eq!(rt.get(Account::of("ada").withdraw(30))?, 70);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// | option on the type | meaning |
/// |---|---|
/// | `durable` | the state is in the storage |
/// | `atomic = false` | a call that returns `Err` is stored like any other, as for a counter of wrong PINs. By default it is undone |
/// | `idle_timeout = DURATION` | as for an entity, but the default is two minutes |
/// | `version = 2` | the version of the stored state and events. The default is 1 |
/// | `upcast = f`, `upcast_event = g` | functions that read the state and the events of an earlier version: see [`Stored`](entity::Stored) |
/// | `table = TABLE` | keeps a row for each entity in an SQL [`Table`](entity::Table) |
/// | `keep_events` | an entity that leaves the memory keeps its events, and does not rewrite its state. Raise `version` when you change an event |
/// | `set_aside_retention = DURATION` | deletes a message to the class when it has been set aside for this time. By default it stays |
/// | `entity_name`, `max_concurrency`, `concurrency_group`, `max_pending_calls`, `arbiter` | as for an entity |
///
/// | option on a method | meaning |
/// |---|---|
/// | `event` | stores the arguments in place of the state. The method runs again at a load, so it must be deterministic |
/// | `max_attempts = 10` | a message that returns `Err` or panics is sent again. After this many failures, 20 by default, it is set aside |
/// | `backoff = DURATION` | the pause after the first failure of a message, 50 ms by default. It doubles ten times at most |
/// | `ordered = false` | later messages overtake one that has failed. By default they wait until it has succeeded, or is set aside |
/// | `time_limit = DURATION` | a call that runs longer is undone, and fails with `LimitExceeded`. The method must be `async` |
///
/// An `event` takes `&mut self`. It cannot be `async` or have a `Reply`.
///
/// # Workflows
///
/// A workflow stores the result of each step, and continues after a crash. It needs the feature `workflows`, and the module [`workflow`]
/// explains it. The function is `async`, takes `Steps` and one input, and returns a `Result`. The caller names each run by an id.
///
/// ```rust,standalone_crate
/// # #[cfg(feature = "workflows")] {
/// use actinic::{
///     prelude::*,
///     workflow::{StepError, Steps},
/// };
///
/// /// Your client of a provider. `key` is the same in each attempt of a step.
/// async fn charge(_key: String, cents: u64) -> Result<String, String> {
///     Ok(format!("paid {cents}"))
/// }
///
/// #[remote(workflow, version = 1)]
/// async fn order(steps: Steps, cents: u64) -> Result<String, StepError> {
///     steps.run("charge", |key| charge(key, cents)).await
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let _rt = Runtime::builder().storage("control-store").init()?;
///     order("A-17").start(500).await?;
///     assert_eq!(order("A-17").result().await?, "paid 500");
///     Ok(())
/// }
/// # main().unwrap();
/// # }
/// ```
///
/// | option | meaning |
/// |---|---|
/// | `workflow` | makes the function a workflow. The options of other functions do not apply |
/// | `name = "order"` | the name in the storage. The default is the name of the function |
/// | `version = 2` | the version for new runs, from 1. A run keeps its version, and reads it with `steps.version()` |
/// | `max_running = 10` | how many runs of this workflow are in progress at once, in the whole service. Further runs are queued |
/// | `retention = DURATION` | deletes a run this long after its end. By default it stays |
///
/// # Traits and further blocks
///
/// `#[remote] impl Trait for S` adds the methods of that block to the handle, but not the default methods of the trait. A further block of
/// the type itself needs `#[remote(extends)]`. Both kinds of block stand in the module of the type.
///
/// ```
/// use actinic::prelude::*;
///
/// trait Shape {
///     fn area(&self) -> u32;
/// }
///
/// #[remote]
/// struct Square {
///     side: u32,
/// }
///
/// #[remote]
/// impl Square {
///     fn new(side: u32) -> Self {
///         Self { side }
///     }
/// }
///
/// #[remote]
/// impl Shape for Square {
///     fn area(&self) -> u32 {
///         self.side * self.side
///     }
/// }
///
/// #[remote(extends)]
/// impl Square {
///     fn grow(&mut self) {
///         self.side += 1;
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let square = Square::remote(2);
/// square.grow();
/// assert_eq!(rt.get(square.area())?, 9);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// # Generics
///
/// A generic function or `impl` block lists its types with `for_types`, since a worker finds each instance by its name. For several type
/// parameters, list tuples: `for_types((u32, String), (u64, String))`.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote(for_types(u32, String))]
/// fn sorted<T: Ord>(mut values: Vec<T>) -> Vec<T> {
///     values.sort();
///     values
/// }
///
/// #[remote]
/// struct Stack<T> {
///     items: Vec<T>,
/// }
///
/// #[remote(for_types(u32, String))]
/// impl<T> Stack<T> {
///     fn new() -> Self {
///         Self { items: Vec::new() }
///     }
///
///     fn push(&mut self, item: T) -> usize {
///         self.items.push(item);
///         self.items.len()
///     }
/// }
///
/// let rt = Runtime::init()?;
/// assert_eq!(rt.get(sorted::<u32>().remote(vec![3, 1, 2]))?, [1, 2, 3]);
/// let stack = Stack::<String>::remote();
/// assert_eq!(rt.get(stack.push("plate"))?, 1);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// In the body of a generic function, `T` is an alias of a listed type. So import the traits of its bounds, and write `<T as Trait>::Item`.
/// Methods, entities and workflows cannot have type parameters. No item can have lifetime or `const` parameters.
///
#[doc(inline)]
pub use actinic_macros::remote;

/// Lets an [`ActorRef`] send a message to a plain Actix actor. Put it on each `impl Handler<M> for A`.
///
/// The actors of [`spawn_actor`] and [`spawn_remote_actor`] need this attribute. The `Addr` of [`restartable`] and its relatives does not.
/// The attribute catches a panic of the handler, so the sender gets the panic's text. It also registers the handler for other processes.
///
/// ```
/// use actinic::{remote_message, spawn_actor, AskError, Runtime};
/// use actix::prelude::*;
///
/// struct Divider;
///
/// impl Actor for Divider {
///     type Context = Context<Self>;
/// }
///
/// impl Supervised for Divider {}
///
/// #[derive(Message)]
/// #[rtype(result = "u32")]
/// struct Divide(u32, u32);
///
/// #[remote_message]
/// impl Handler<Divide> for Divider {
///     type Result = u32;
///
///     fn handle(&mut self, Divide(whole, parts): Divide, _ctx: &mut Context<Self>) -> u32 {
///         whole / parts
///     }
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let _rt = Runtime::init()?;
///     let divider = spawn_actor(|| Divider)?;
///     assert!(matches!(divider.send(Divide(6, 0)).await, Err(AskError::Panicked { .. })));
///     assert_eq!(divider.send(Divide(6, 2)).await?, 3); // the actor has restarted
///     Ok(())
/// }
/// ```
///
/// The attribute has no options. The actor needs a `Context` and `Supervised`, and the `impl` cannot have type parameters. For
/// [`spawn_remote_actor`], the actor, the message and its result also need `Serialize` and `Deserialize`.
///
#[doc(inline)]
pub use actinic_macros::remote_message;

#[cfg(feature = "simulation")]
pub use actinic_macros::simulated_test as test;

#[cfg(feature = "entities")]
pub use self::entity::{
    handle::chance::{new_id, now, random},
    Entity,
};
pub use self::{
    actor::supervisor::Supervisor,
    actor::{ActorHandle, Handle, WeakHandle},
    builder::RuntimeBuilder,
    data::local::{Local, LocalOnce},
    data::{Bytes, Data, Tensor},
    dependency::{dependency, dependency_or_else},
    error::{Error, Result, TaskError, TaskErrorKind},
    message::{
        catch_panic, create, restartable, spawn_actor, spawn_actor_with, spawn_remote_actor, start, stop_at_drain,
        supervise, supervise_with, system_service, ActorRef, AskError, Caught, SpawnOptions,
    },
    object_ref::as_completed::AsCompleted,
    object_ref::ObjectRef,
    runtime::accepted_work::AcceptedWork,
    runtime::cancel_on_drop::CancelOnDrop,
    runtime::group::{GroupError, PlacementGroup, PlacementStrategy},
    runtime::{Cancel, EnterGuard, FreeResources, Get, Runtime, Waited},
    stream::ObjectRefStream,
    task::map::Map,
    task::reply::Reply,
};
pub use actinic_actors::runtime::{actor::timer::TimerHandle, counters::RuntimeStats, task_graph::TaskGraph};
pub use actinic_gcs::{ids, resources, NodeId, ResourceSet};

/// Restarts of actors: a [`Supervisor`] for a group, the policies and limits, and the reasons for the end of an actor.
pub mod supervision {
    pub use crate::actor::supervisor::{
        Backoff, DeadLetter, DeadLetterReason, Exit, RestartLimit, RestartPolicy, Strategy, Supervisor,
        SupervisorBuilder, SupervisorFailure,
    };
}

/// The items that most programs need: write `use actinic::prelude::*;`.
pub mod prelude {
    pub use crate::options::{Lifetime, OverflowPolicy, SchedulingStrategy};
    #[cfg(feature = "entities")]
    pub use crate::Entity;
    pub use crate::{
        remote, remote_message, Bytes, Data, Handle, Local, LocalOnce, ObjectRef, ObjectRefStream, PlacementStrategy,
        Reply, ResourceSet, Runtime, TaskError, Tensor,
    };
    pub use std::time::Duration;
}

/// Whether the current task or call should end early, since its result is not needed. Check it in a long loop.
///
/// ```
/// use std::sync::mpsc::{channel, Sender};
///
/// use actinic::prelude::*;
///
/// #[remote]
/// fn search(has_begun: Local<Sender<()>>) -> String {
///     has_begun.send(()).unwrap();
///     while !actinic::is_cancelled() {
///         std::thread::yield_now(); // stands for one round of the search
///     }
///     "the best so far".to_owned()
/// }
///
/// let rt = Runtime::init()?;
/// let (sender, has_begun) = channel();
/// let best = search.remote(Local::new(sender));
/// has_begun.recv().unwrap();
/// rt.interrupt(&best);
/// assert_eq!(rt.get(&best)?, "the best so far");
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// It is true in a task that is *interrupted*: the task was cancelled, its actor was killed or restarted, or its stream was dropped.
/// The waits of that task fail with `Cancelled`. Unless its actor has ended, the task can still make calls to clean up, and wait for them.
///
/// It is also true in a method on `&mut self` that was cancelled, or whose caller has stopped waiting, unless the
/// method is durable. Such a method is not interrupted, so it can return at a point where the actor's state is consistent.
#[must_use]
pub fn is_cancelled() -> bool {
    context::current_task().is_some_and(|task| wait::is_interrupted(&*task) || wait::has_lost_caller(&*task))
}

/// As [`is_cancelled`], but `false` if the caller has merely stopped waiting.
pub(crate) fn is_interrupted() -> bool {
    context::current_task().is_some_and(|task| wait::is_interrupted(&*task))
}

/// The id of the current task or call. It is the same in each attempt. `None` outside of tasks.
#[must_use]
pub fn task_id() -> Option<ids::TaskId> {
    context::current_task().map(|task| task.head().id)
}

/// The number of earlier attempts of the current task or call. In a constructor, it is the number of earlier lives of the actor.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote(max_retries = 2, retry_exceptions = |_error| true)]
/// fn connect() -> Result<u32, String> {
///     if actinic::attempt() < 2 {
///         return Err("not yet".to_owned());
///     }
///     Ok(actinic::attempt())
/// }
///
/// let rt = Runtime::init()?;
/// assert_eq!(rt.get(connect.remote())?, 2);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// Each computation of a lost result counts as a further attempt. Outside of tasks, the number is 0.
#[must_use]
pub fn attempt() -> u32 {
    use actinic_actors::runtime::{actor::cell::life_of, task::runs_before};
    let Some(task) = context::current_task() else { return 0 };
    runs_before(life_of(task.head()))
}

/// Whether the current method runs again to rebuild the state of its actor (option `replay_calls`). Its result is discarded then.
///
/// ```
/// # use actinic::prelude::*;
/// #[remote(max_restarts = 1, checkpoint_every = 1_000, replay_calls = true)]
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Account {
///     balance: u64,
/// }
///
/// #[remote]
/// impl Account {
///     fn new() -> Self {
///         Self { balance: 0 }
///     }
///
///     fn deposit(&mut self, amount: u64) -> u64 {
///         self.balance += amount;
///         if !actinic::is_replaying() {
///             println!("receipt for {amount}");
///         }
///         self.balance
///     }
/// }
///
/// # let rt = Runtime::init()?;
/// let account = Account::remote();
/// assert_eq!(rt.get(&account.deposit(5))?, 5);
/// account.raw().restart();
/// assert_eq!(rt.get(&account.deposit(2))?, 7);
/// # Ok::<(), actinic::Error>(())
/// ```
#[must_use]
pub fn is_replaying() -> bool {
    let replays_entity_events = || (actor::entity_port::entities().is_offline)();
    actinic_actors::runtime::actor::is_replaying() || replays_entity_events()
}

/// The indices of the GPUs that are assigned to the current task or actor, among those of its node.
///
/// On a cluster, `CUDA_VISIBLE_DEVICES` hides all other GPUs from the process, so CUDA numbers the assigned GPUs from 0. If a job or task
/// sets this variable with `env_var`, the runtime keeps that value. Work that demands no GPU has no ids, but CUDA shows it all GPUs.
#[must_use]
pub fn gpu_ids() -> Vec<u32> {
    context::current_gpus().to_vec()
}

/// Runs `f`, which waits for something other than an object, such as a channel, a lock or a request. The CPU of the current task is free
/// for other tasks meanwhile. Outside of tasks, this only calls `f`.
///
/// A task that blocks in any other way keeps its CPU. It must not wait for other tasks in that way: if all CPUs are taken, those tasks
/// cannot start. `get`, `wait` and `await` need no `block_in_place`.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// fn square(n: u64) -> u64 {
///     n * n
/// }
///
/// #[remote]
/// fn through_a_channel(n: u64) -> u64 {
///     let (sender, receiver) = std::sync::mpsc::channel();
///     tokio::spawn(async move { sender.send(square.remote(n).await.unwrap()) });
///     actinic::block_in_place(|| receiver.recv()).unwrap()
/// }
///
/// let rt = Runtime::builder().num_cpus(1).init()?;
/// assert_eq!(rt.get(&through_a_channel.remote(3))?, 9);
/// # Ok::<(), actinic::Error>(())
/// ```
pub fn block_in_place<R>(f: impl FnOnce() -> R) -> R {
    match context::with_thread(|thread| thread.engine().clone()) {
        Ok(engine) => blocking::blocked(&engine, f),
        Err(_) => f(),
    }
}

/// Waits for one or several values, on the runtime of this thread. See [`Runtime::get`].
///
/// # Errors
/// As [`Runtime::get`].
pub fn get<G: Get>(refs: G) -> Result<G::Value, TaskError> {
    refs.get_until(None)
}

/// Creates an object, on the runtime of this thread. See [`Runtime::put`].
///
/// # Errors
/// As [`Runtime::put`].
#[track_caller]
pub fn put<T: Data>(value: T) -> Result<ObjectRef<T>, TaskError> {
    Runtime::current()?.put(value)
}

/// Waits for some of several objects, on the runtime of this thread. See [`Runtime::wait`].
///
/// # Errors
/// As [`Runtime::wait`].
pub fn wait<'a, T: Data>(
    refs: impl Into<std::borrow::Cow<'a, [ObjectRef<T>]>>,
    count: usize,
    timeout: impl Into<Option<std::time::Duration>>,
) -> Result<Waited<T>, TaskError> {
    Runtime::current()?.wait(refs, count, timeout)
}

/// For generated code only.
// It is hidden only from rustdoc, since rustc prints the whole path of a hidden item in errors.
#[cfg_attr(doc, doc(hidden))]
#[allow(missing_docs)]
pub mod __private {
    pub use actinic_actors::{
        call_policy::CallPolicy,
        error::{
            BoxesAnyError, ErrorBoxer, ErrorCodec, ErrorOf, ErrorProbe, Portable, PublicErrorType, RegisteredError,
            TextOnly,
        },
        options::{ActorOptions, RunSettings, TaskOptions},
        runtime::{
            actor::arbiter::bound_to_thread,
            actor::cell::{CheckpointFns, Hooks, MethodInfo, StateLock},
            supervisor::restart_limit,
        },
        type_names::type_name,
    };
    pub use actinic_gcs::FunctionId;
    pub use actix;
    pub use futures::{future::BoxFuture, StreamExt};
    pub use inventory;
    pub use serde::{de::DeserializeOwned, Deserialize, Deserializer, Serialize, Serializer};

    pub use crate::{
        actor::class::CheckedState,
        actor::entity_port::Sender,
        actor::method::{method_id, Method, NoResult, RemoteMethod, ResultProbe},
        actor::{
            checkpoint_fns, child_watcher, create,
            remote::{
                class_id, import_actor, ClassMethods, NotSaved, Probe, RegisteredClass, RegisteredMethods, Saved,
            },
            try_create, ActorClass, ActorHandle, Creation, Handle,
        },
        async_hooks::finish_hook,
        message::{
            open_responses::track as track_response,
            proxy::{MessageProbe, NotPortable as NotPortableMessage, Portable as PortableMessage, RegisteredMessage},
            Guarded, GuardedReply,
        },
        options::retry_limit,
        stream::{StreamSource, Streaming},
        task::arg::{Arg, ArgSet, IntoArg, MessageArg},
        task::function::{cached_id, function_id, Function, RemoteFunction},
        task::map::chunk::{run_chunk, run_chunk_with, ChunkRunner, NoRunner, RegisteredMap, RunnerOf},
        task::output::{Many, Output, Pair, Quadruple, Quintuple, Sextuple, Single, Triple},
        task::task_cell::{Body, Given},
        util::map::Mapped,
    };

    #[cfg(feature = "cluster")]
    pub use crate::actor::remote::registered_ids;
    #[cfg(feature = "entities")]
    pub use crate::entity::class::carried_codec::{LacksTrait, StateProbe};
    #[cfg(feature = "entities")]
    pub use crate::entity::{
        class::{EntityClass, EntityKey, EntitySettings, EntityType, RegisteredEntity, UsedClass},
        entity_of,
    };

    pub type Submit<I, O> = Box<dyn FnMut(I) -> crate::ObjectRef<O> + Send>;
}
