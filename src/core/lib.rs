//! Tasks, actors and objects in one dynamic task graph, on the threads of one process: the core of Actinic.
//!
//! A program calls this crate `actinic`, so that one line of its manifest moves it to `actinic-service` or to a cluster later:
//!
//! ```toml
//! actinic = { package = "actinic-core", version = "0.1" }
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
//! let rt = Runtime::init()?; // embedded in this process
//! let nine = square.remote(3); // returns an ObjectRef<u64> at once
//! let counter = Counter::remote(1);
//! let ten = counter.add(&nine); // a reference instead of a value: a data edge
//! assert_eq!(rt.get(&ten)?, 10);
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! # What `#[remote]` generates
//!
//! | item | generated |
//! |---|---|
//! | `fn f(a: A) -> T` | a value `f`: `f.remote(a)` returns an [`ObjectRef<T>`](ObjectRef) at once, `f.call(a)` is a direct call |
//! | `fn f() -> Result<T, E>` | the same; an `Err` becomes a [`TaskError`], and `downcast_ref` returns the original value |
//! | `fn f() -> (A, B)`, also a method | a call returns a tuple of references; with `#[remote(num_returns = 1)]` one reference |
//! | `fn f() -> Vec<T>` | `f.remote()` returns one reference; `f.options().num_returns(n).remote()` returns `n` |
//! | `fn f() -> impl Iterator<Item = T>` or `impl Stream<..>` | `f.remote()` returns an [`ObjectRefStream<T>`](ObjectRefStream) |
//! | `struct S`, with `#[remote] impl S` | `S::remote(..)`, `S::options()`, and `SHandle` with a method for each method of `S` |
//!
//! `#[remote(entity)]` and `#[remote(durable)]` on a type make a class of [entities](entity).
//! `#[remote(arbiter)]` gives each actor a thread on which `actix::spawn`, `Actor::start` and futures without `Send` work.
//! [`remote`] describes traits and generics, and `docs/how-to/hooks-and-timers.md` hooks and [`Reply`].
//!
//! Put other attributes that rewrite a function, such as `#[tracing::instrument]`, above `#[remote]`.
//!
//! A variable cannot have the name of a remote function: write `let sum = add.remote(1, 2)`, not `let add = ..`.
//!
//! In an `impl` block, `fn new` is the constructor. `#[local]` excludes a method from the handle.
//! `#[remote(concurrency_group = "io")]` adds a method to a concurrency group. A method of the class hides the method of the
//! handle with the same name, such as `kill` or `after`. To call the hidden one, write `handle.raw().kill()` or
//! `Handle::after(&handle, ..)`.
//!
//! Options are given in the attribute for all calls, or in `options()` for one:
//!
//! ```
//! # use actinic::prelude::*;
//! #[remote(num_cpus = 2, max_retries = 5, resource("licence", 1))]
//! fn simulate(seed: u64) -> f64 {
//!     seed as f64
//! }
//!
//! #[remote(max_restarts = 3)]
//! struct Counter {
//!     value: u64,
//! }
//! # #[remote]
//! # impl Counter {
//! #     fn new() -> Self { Self { value: 0 } }
//! #     fn value(&self) -> u64 { self.value }
//! # }
//! # let rt = Runtime::builder().num_cpus(2).resource("licence", 1).init()?;
//! # assert_eq!(rt.get(&simulate.options().num_cpus(1).remote(1))?, 1.0);
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! [`FunctionOptions`](options::FunctionOptions) and [`ClassOptions`](options::ClassOptions) list all options.
//!
//! The name of a remote function is a constant. So no variable or parameter in its scope can have the same name, parameters of
//! methods included: `let add = add.remote(1, 2)` does not compile. For a direct call write `add.call(1, 2)`.
//!
//! `docs/reference/` has the rules and limits of the runtime, `docs/ARCHITECTURE.md` its structure.
#![deny(missing_docs)]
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
#[cfg(feature = "workflows")]
pub mod workflow;

use actinic_actors::runtime::{blocking, context, wait};

// Generated code refers to `::actinic`, also within this crate.
extern crate self as actinic;

pub use actinic_macros::{remote, remote_message};

#[cfg(feature = "simulation")]
pub use actinic_macros::simulated_test as test;

// The plumbing of macros, under its released paths. The comparison of APIs sets `api_listing`, so that it sees them.
// They are hidden only from rustdoc, since rustc would print their whole paths in errors.
#[cfg_attr(all(doc, not(api_listing)), doc(hidden))]
pub use self::task::{arg, function, output, task_cell};

/// Methods of actors, for generated code.
#[cfg_attr(all(doc, not(api_listing)), doc(hidden))]
pub mod method {
    pub use crate::actor::method::*;
}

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

/// Supervision: policies, strategies and exits.
pub mod supervision {
    pub use crate::actor::supervisor::{
        Backoff, DeadLetter, DeadLetterReason, Exit, RestartLimit, RestartPolicy, Strategy, Supervisor,
        SupervisorBuilder, SupervisorFailure,
    };
}

/// The most common items.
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

/// Whether the current task is *interrupted*: it was cancelled, its actor was killed or restarted, or its stream was dropped.
/// Its waits then fail with `Cancelled`. Unless its actor has ended, it can still wait for calls that it makes to clean up.
///
/// It is also true in a method on `&mut self` after its caller has left, as by a [timeout](ObjectRef::timeout), unless that method is
/// durable. Such a method is not interrupted, so it can end where its state is in order.
#[must_use]
pub fn is_cancelled() -> bool {
    context::current_task().is_some_and(|task| wait::is_interrupted(&*task) || wait::has_lost_caller(&*task))
}

/// As [`is_cancelled`], but not for a caller that has left.
pub(crate) fn is_interrupted() -> bool {
    context::current_task().is_some_and(|task| wait::is_interrupted(&*task))
}

/// The id of the current task or call. It is the same in each attempt. `None` outside of tasks.
#[must_use]
pub fn task_id() -> Option<ids::TaskId> {
    Some(context::current_task()?.head().id)
}

/// The number of earlier attempts of the current task or call. In a constructor: the number of earlier lives.
///
/// Each computation of a lost result counts as a further attempt.
#[must_use]
pub fn attempt() -> u32 {
    use actinic_actors::runtime::{actor::cell::life_of, task::runs_before};
    context::current_task().map_or(0, |task| runs_before(life_of(task.head())))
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
    actinic_actors::runtime::actor::is_replaying() || (actor::entity_port::entities().is_offline)()
}

/// The indices of the GPUs that are assigned to the current task or actor, among those of its node.
///
/// On a cluster, `CUDA_VISIBLE_DEVICES` hides all others from the process, so CUDA numbers these from 0. A job or task that sets
/// this variable with `env_var` keeps its value.
#[must_use]
pub fn gpu_ids() -> Vec<u32> {
    context::current_gpus().to_vec()
}

/// Runs `f`, which waits for something that is no object: a channel, a lock, a request. The CPU of the current task is free for
/// other tasks meanwhile. Outside of tasks, this only calls `f`.
///
/// A task that blocks in any other way keeps its CPU. So it must not wait for other tasks then: if all CPUs are taken, they cannot
/// start. `get`, `wait` and `await` need no `block_in_place`.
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
#[doc(hidden)]
pub mod __private {
    pub use actinic_actors::{
        call_policy::CallPolicy,
        error::{BoxesAnyError, ErrorBoxer, ErrorCodec, ErrorOf, ErrorProbe, Portable, RegisteredError, TextOnly},
        exported_path,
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
        actor::method::{method_id, Method, RemoteMethod},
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
        task::arg::{Arg, ArgSet, IntoArg},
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
