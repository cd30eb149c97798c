//! The options of tasks and actors: resources, retries, restarts, names and placement.
//!
//! [`FunctionOptions`] lists the options of a remote function, and [`ClassOptions`] those of an actor. An option in the attribute, as in
//! `#[remote(max_retries = 5)]`, applies to all calls. An option in `options()` applies to one call. Options from Ray keep their names.
//!
//! # Resources
//!
//! By default, a task demands one CPU, and an actor demands nothing. Each starts when its whole demand is free. An actor keeps its
//! resources for its life. A task lends its CPU to other tasks while it waits for a reference, but keeps its other resources.
//!
//! ```
//! use actinic::{prelude::*, TaskErrorKind};
//!
//! #[remote(num_gpus = 0.5)]
//! fn device() -> Vec<u32> {
//!     actinic::gpu_ids()
//! }
//!
//! let rt = Runtime::builder().num_gpus(1).init()?;
//! assert_eq!(rt.get(device.remote())?, [0]);
//!
//! let error = rt.get(device.options().num_gpus(2).remote()).unwrap_err();
//! assert!(matches!(error.kind(), TaskErrorKind::Infeasible { .. }));
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! In an embedded runtime, a demand beyond the runtime's resources fails at once. On a cluster, such a demand causes a warning, and waits
//! for a suitable node.
//!
//! Resources are normally only counted. Only a node that was started with `--cgroup` also enforces CPUs and memory.

pub use actinic_gcs::spec::{LabelMatch, LabelSelector};

pub use actinic_actors::options::{
    ActorOptions, Lifetime, OverflowPolicy, SchedulingStrategy, TaskOptions, RESTARTS_UNLIMITED,
};
use actinic_actors::runtime::supervisor::restart_limit;

/// A quantity of a resource: any number, with a precision of 1/10,000.
pub trait Units {
    /// The quantity.
    fn units(self) -> f64;
}

macro_rules! units {
    ($($number:ty)*) => {
        $(impl Units for $number {
            fn units(self) -> f64 {
                self as f64
            }
        })*
    };
}

units!(i8 i16 i32 i64 isize u8 u16 u32 u64 usize f32 f64);

/// Adds a selector to the fallbacks of a strategy.
#[doc(hidden)]
pub fn add_fallback(strategy: &mut SchedulingStrategy, labels: &[(&str, &str)]) {
    let mut selector = LabelSelector::default();
    for (key, text) in labels {
        selector = selector.with(key, text);
    }
    match strategy {
        SchedulingStrategy::LabelFallback(fallbacks) => fallbacks.push(selector),
        _ => *strategy = SchedulingStrategy::LabelFallback(vec![selector]),
    }
}

/// Converts a number of retries, as in Ray: -1 means no limit.
#[doc(hidden)]
pub fn retry_limit(times: impl Into<i64>) -> u32 {
    restart_limit(times.into()).unwrap_or(u32::MAX)
}

// The names of the parameters end with an underscore. A remote function is a constant, so a parameter with the same name would be a
// pattern that matches this constant.

/// The methods of a remote function's options.
#[doc(hidden)]
#[macro_export]
macro_rules! __task_options {
    ($name:ident) => {
        #[allow(dead_code, unreachable_pub)]
        impl $name {
            /// The number of CPUs that the task needs while it runs. The default is 1.
            pub fn num_cpus(mut self, units_: impl $crate::options::Units) -> Self {
                self.options.set_resource("CPU", units_.units());
                self
            }
            /// The number of GPUs that the task needs while it runs: a fraction of one, or a whole number. See `actinic::gpu_ids`.
            ///
            /// Within a placement group, the GPU ids are still the node's ids.
            pub fn num_gpus(mut self, units_: impl $crate::options::Units) -> Self {
                self.options.set_resource("GPU", units_.units());
                self
            }
            /// The memory in bytes that the task needs while it runs. Only a node with `--cgroup` enforces it.
            pub fn memory(mut self, bytes_: u64) -> Self {
                self.options.set_resource("memory", bytes_ as f64);
                self
            }
            /// The quantity of a custom resource that the task needs while it runs.
            pub fn resource(mut self, name_: &str, units_: impl $crate::options::Units) -> Self {
                self.options.set_resource(name_, units_.units());
                self
            }
            /// The name of the task in graphs and messages.
            pub fn name(mut self, name_: impl AsRef<str>) -> Self {
                self.options.name = Some(name_.as_ref().into());
                self
            }
            /// How often the task may run again. The default is 3, and -1 means no limit. The task runs again after the loss of its
            /// worker. After an error of the function, it runs again only with `retry_exceptions`.
            ///
            /// Each recovery of a lost result gets the full number of retries, and a `get` after `ObjectLost` tries again. But for
            /// the objects that the task creates, all losses of the worker that owns them count against one limit. That worker
            /// also runs other tasks. If those tasks crash often, return values instead of references, or set -1.
            ///
            /// A child that demands one CPU or nothing can run in the process of its waiting parent. If the child crashes there, the
            /// parent runs again, and its children run elsewhere. If the parent or the child has `max_retries = 0`, they do not share
            /// a process, except in a recursion in which both have 0.
            pub fn max_retries(mut self, times_: impl Into<i64>) -> Self {
                self.options.max_retries = Some($crate::__private::retry_limit(times_));
                self
            }
            /// Runs the task again after an `Err` or a panic of the function, if `decide_` returns `true`. On a cluster, `decide_` runs
            /// in the process of the caller. There, `downcast_ref` finds a `std::io::Error` and errors with serde.
            pub fn retry_exceptions(
                mut self,
                decide_: impl Fn(&$crate::TaskError) -> bool + Send + Sync + 'static,
            ) -> Self {
                self.options.retry_exceptions = Some(::std::sync::Arc::new(decide_));
                self
            }
            /// The constraint on the node of the task.
            pub fn scheduling_strategy(mut self, strategy_: $crate::options::SchedulingStrategy) -> Self {
                self.options.strategy = strategy_;
                self
            }
            /// Runs the task on a node where the label `key_` matches `text_`: `value`, `!value`, `in(a, b)` or `!in(a, b)`.
            pub fn label_selector(mut self, key_: &str, text_: &str) -> Self {
                self.options.labels = ::std::mem::take(&mut self.options.labels).with(key_, text_);
                self
            }
            /// Labels that apply if no node has the task's resources and matches `label_selector` or an earlier fallback (Ray's
            /// `fallback_strategy`). `&[]` allows any node. A busy node causes no fallback. This replaces the scheduling strategy,
            /// and a later strategy replaces the fallbacks.
            pub fn fallback(mut self, labels_: &[(&str, &str)]) -> Self {
                $crate::options::add_fallback(&mut self.options.strategy, labels_);
                self
            }
            /// Runs the task in a placement group: in one bundle, or with `None` in any.
            pub fn placement_group(mut self, group_: &$crate::PlacementGroup, bundle_: impl Into<Option<u32>>) -> Self {
                self.options.strategy = group_.strategy(bundle_.into());
                self
            }
            /// Sets an environment variable of the task's process. Its children inherit the variable. This option needs a cluster,
            /// since the threads of an embedded runtime share one environment. All variables together have at most 64 KiB.
            pub fn env_var(mut self, name_: impl Into<String>, value_: impl Into<String>) -> Self {
                $crate::__private::RunSettings::change(&mut self.options.labels, |settings_| {
                    settings_.variables.insert(name_.into(), value_.into());
                });
                self
            }

            /// Runs the direct and indirect children of the task in its placement group. Children with another scheduling
            /// strategy than `Default` stay outside, and so do named and detached actors.
            pub fn capture_child_tasks(mut self, captures_: bool) -> Self {
                $crate::__private::RunSettings::change(&mut self.options.labels, |settings_| {
                    settings_.captures = captures_;
                });
                self
            }

            /// On a cluster, the task's process is new, and ends after at most this many tasks. That frees leaked memory.
            /// The default, 0, means no limit. This option has no effect in an embedded runtime.
            pub fn max_calls(mut self, calls_: u32) -> Self {
                $crate::__private::RunSettings::change(&mut self.options.labels, |settings_| {
                    settings_.max_calls = ::std::num::NonZeroU32::new(calls_);
                });
                self
            }

            /// If an attempt runs longer than this limit, the result is `LimitExceeded`, and the task ends as by `Runtime::force_cancel`.
            /// The task is not retried. The time in the queue does not count.
            pub fn time_limit(mut self, limit_: ::std::time::Duration) -> Self {
                $crate::__private::RunSettings::change(&mut self.options.labels, |settings_| {
                    settings_.time_limit = Some(limit_);
                });
                self
            }

            /// Waiting tasks with different keys take turns, so that one tenant's flood does not delay another tenant.
            /// All tasks without a key share one turn. The task's children, calls, messages and runs inherit the key.
            pub fn fairness_key(mut self, key_: impl AsRef<str>) -> Self {
                self.options.fairness_key = Some(key_.as_ref().into());
                self
            }

            /// For a streaming task: whether a retry must yield the items that the reader has, in the same order. By default it must, or
            /// the stream ends with an error. The comparison ignores references, and the order within maps and `HashSet`s.
            ///
            /// Pass `false` if the items can differ, as timestamps do. A retry then skips as many items as the reader has.
            pub fn repeatable(mut self, repeats_: bool) -> Self {
                $crate::__private::RunSettings::change(&mut self.options.labels, |settings_| {
                    settings_.items_may_differ = !repeats_;
                });
                self
            }

            /// For a streaming task: how many items it may be ahead of its reader before it pauses. The default is 64.
            pub fn backpressure(mut self, objects_: usize) -> Self {
                self.options.backpressure = Some(objects_);
                self
            }
        }
    };
}

/// The methods of an actor class's options.
///
/// `$given` is the name of an optional field of the options. `restart_policy` and `backoff` also record their values in that field.
#[doc(hidden)]
#[macro_export]
macro_rules! __actor_options {
    ([$($generics:tt)*] $name:ty, $class:ty, [$($bounds:tt)*] $(, $given:ident)?) => {
        #[allow(dead_code, unreachable_pub)]
        impl $($generics)* $name $($bounds)* {
            /// Keeps the actor in this process, also on a cluster, so that its calls can take and return `Local` values. Its handle
            /// and its name are then valid only in this process.
            ///
            /// An actor of another process can have the same name.
            pub fn in_process(mut self, stays_: bool) -> Self {
                self.creation.is_in_process = stays_;
                self
            }
            /// The number of CPUs that the actor reserves for its life. The default is none.
            pub fn num_cpus(mut self, units_: impl $crate::options::Units) -> Self {
                self.creation.options.set_resource("CPU", units_.units());
                self
            }
            /// The number of GPUs that the actor reserves for its life. See `actinic::gpu_ids`.
            pub fn num_gpus(mut self, units_: impl $crate::options::Units) -> Self {
                self.creation.options.set_resource("GPU", units_.units());
                self
            }
            /// The memory in bytes that the actor reserves. Only a node with `--cgroup` enforces it.
            pub fn memory(mut self, bytes_: u64) -> Self {
                self.creation.options.set_resource("memory", bytes_ as f64);
                self
            }
            /// The quantity of a custom resource that the actor reserves.
            pub fn resource(mut self, name_: &str, units_: impl $crate::options::Units) -> Self {
                self.creation.options.set_resource(name_, units_.units());
                self
            }
            /// The name by which the actor can be found.
            ///
            /// The creation blocks until the control store has registered the name. On a cluster, `NameTaken` is reported only
            /// after about a second, since another process may be ending the actor with that name.
            ///
            /// To reuse a name, wait for the result of `stop`. Otherwise the new actor waits up to ten seconds for the stopped
            /// actor's calls. After that, it gets `NameTaken` in an embedded runtime; on a cluster, it may get the name.
            pub fn name(mut self, name_: impl Into<String>) -> Self {
                self.creation.options.name = Some(name_.into());
                self
            }
            /// The namespace of the name.
            pub fn namespace(mut self, namespace_: impl Into<String>) -> Self {
                self.creation.options.namespace = Some(namespace_.into());
                self
            }
            /// Returns the existing actor if there is one with this name.
            ///
            /// A parent that restarts needs this for its named children, since the children of its former life may still run calls.
            pub fn get_if_exists(mut self, share_: bool) -> Self {
                self.creation.options.get_if_exists = share_;
                self
            }
            /// How long the actor lives.
            ///
            /// On a cluster, the constructor of a detached actor takes values only, since references end with their
            /// owner. The actor's checkpoint keeps no object or other actor alive while the actor's worker is lost.
            pub fn lifetime(mut self, lifetime_: $crate::options::Lifetime) -> Self {
                self.creation.options.lifetime = lifetime_;
                self
            }
            /// The maximum number of restarts after a crash. The default is 0. -1 means no limit.
            ///
            /// After a restart, `on_child_death` can report a child of the former life, so compare the ids. After the loss of
            /// the worker, the hook reports no former child: replace or watch those children in `started`. The hook never reports
            /// a child that could not be created, as after `NameTaken`.
            ///
            /// Each further restart in a row waits longer, from 1 ms up to 30 s. A failed constructor counts as a crash.
            pub fn max_restarts(mut self, times_: impl Into<i64>) -> Self {
                self.creation.options.restarts.max = $crate::__private::restart_limit(times_.into());
                self
            }
            /// Counts only the restarts within this time.
            pub fn restart_window(mut self, window_: ::std::time::Duration) -> Self {
                self.creation.options.restarts.window = Some(window_);
                self
            }
            /// After which kinds of end the actor restarts: never, or after a failure. Only `supervise` accepts `Always`.
            pub fn restart_policy(mut self, policy_: $crate::supervision::RestartPolicy) -> Self {
                self.creation.options.restarts.policy = policy_;
                $(self.$given.policy = Some(policy_);)?
                self
            }
            /// The wait before a restart.
            pub fn backoff(mut self, backoff_: $crate::supervision::Backoff) -> Self {
                self.creation.options.restarts.backoff = backoff_;
                $(self.$given.backoff = Some(backoff_);)?
                self
            }
            /// How often a call that crashed the actor is retried. The default is 0. -1 means no limit.
            ///
            /// On a cluster, the limit also applies to calls that are lost with the actor's worker.
            /// A method with `#[remote(max_task_retries = n)]` has its own limit instead.
            ///
            /// A retried call waits for the restart, and so for the actor's resources. A call whose `Reply` the actor has kept is
            /// retried after the loss of the worker, but not after any other kind of restart.
            pub fn max_task_retries(mut self, times_: impl Into<i64>) -> Self {
                self.creation.options.max_task_retries = $crate::__private::retry_limit(times_);
                self
            }
            /// The maximum number of concurrent calls. The default is 1, or 1,000 for `async` methods on `&self`.
            pub fn max_concurrency(mut self, calls_: usize) -> Self {
                self.creation.options.max_concurrency = Some(calls_);
                self
            }
            /// The maximum number of concurrent calls for the methods in a concurrency group. Set a limit for all groups of the class
            /// or for none. Without a limit, these methods belong to the default group.
            pub fn concurrency_group(mut self, group_: &str, calls_: usize) -> Self {
                self.creation.options.concurrency_groups.push((group_.to_owned(), calls_));
                self
            }
            /// The maximum number of waiting calls, at least 1. Calls that run do not count.
            ///
            /// Without a limit, the runtime reports a mailbox that reaches 50,000 calls.
            pub fn max_pending_calls(mut self, calls_: usize) -> Self {
                self.creation.options.max_pending_calls = calls_;
                self
            }
            /// What happens to a call if the mailbox is full: `OverflowPolicy::Fail` (the default), `DropOldest`, or `Block(longest_wait)`.
            ///
            /// With `Block`, a method that fills its own actor's mailbox gets `Deadlock` if no other call can start before that
            /// method ends.
            ///
            /// In `async` code on Tokio, the wait for room is part of the call's `await`, and blocks no thread. But a thread that never
            /// awaits must be slowed down, too. Such a thread blocks after 16 waiting calls with dropped results, or after 1,024 calls
            /// in one `join_all`.
            pub fn overflow(mut self, policy_: $crate::options::OverflowPolicy) -> Self {
                self.creation.options.overflow = policy_;
                self
            }
            /// The supervisor of the actor.
            pub fn supervisor(mut self, supervisor_: &$crate::Supervisor) -> Self {
                self.creation.options.supervisor = Some(supervisor_.id());
                self
            }
            /// The constraint on the node of the actor.
            pub fn scheduling_strategy(mut self, strategy_: $crate::options::SchedulingStrategy) -> Self {
                self.creation.options.strategy = strategy_;
                self
            }
            /// Places the actor on a node where the label `key_` matches `text_`: `value`, `!value`, `in(a, b)` or `!in(a, b)`.
            pub fn label_selector(mut self, key_: &str, text_: &str) -> Self {
                self.creation.options.labels = ::std::mem::take(&mut self.creation.options.labels).with(key_, text_);
                self
            }
            /// Labels that apply if no node has the actor's resources and matches `label_selector` or an earlier fallback (Ray's
            /// `fallback_strategy`). `&[]` allows any node. A busy node causes no fallback. This replaces the scheduling strategy,
            /// and a later strategy replaces the fallbacks.
            pub fn fallback(mut self, labels_: &[(&str, &str)]) -> Self {
                $crate::options::add_fallback(&mut self.creation.options.strategy, labels_);
                self
            }
            /// Places the actor in a placement group: in one bundle, or with `None` in any.
            pub fn placement_group(mut self, group_: &$crate::PlacementGroup, bundle_: impl Into<Option<u32>>) -> Self {
                self.creation.options.strategy = group_.strategy(bundle_.into());
                self
            }
            /// Sets an environment variable of the actor's process. Its children inherit the variable. This option needs a cluster,
            /// since the threads of an embedded runtime share one environment. All variables together have at most 64 KiB.
            pub fn env_var(mut self, name_: impl Into<String>, value_: impl Into<String>) -> Self {
                $crate::__private::RunSettings::change(&mut self.creation.options.labels, |settings_| {
                    settings_.variables.insert(name_.into(), value_.into());
                });
                self
            }

            /// Runs the direct and indirect children of the actor in its placement group. Children with another scheduling
            /// strategy than `Default` stay outside, and so do named and detached actors.
            pub fn capture_child_tasks(mut self, captures_: bool) -> Self {
                $crate::__private::RunSettings::change(&mut self.creation.options.labels, |settings_| {
                    settings_.captures = captures_;
                });
                self
            }

            /// On a cluster, lets an actor without a resource demand share its process with other actors. The actor starts faster and
            /// needs less memory. But an abort ends all actors of the process, and `kill` and `restart` cannot end a stuck method.
            pub fn share_process(mut self, shares_: bool) -> Self {
                $crate::__private::RunSettings::change(&mut self.creation.options.labels, |settings_| {
                    settings_.shares_process = shares_;
                });
                self
            }

            /// Saves the state after every `calls_` calls. A restart continues from the last saved state. The state can contain
            /// references and handles.
            ///
            /// If a checkpoint cannot be stored, its call fails, and the previous checkpoint stays. Each later call on `&mut self` fails,
            /// too, until a checkpoint is stored. The changes of these calls remain in memory until a restart. Changes by `stopping`
            /// are never saved.
            ///
            /// On a cluster, a saved or logged call is answered once its record has reached the managing node, or the control
            /// store if the actor is detached. A state can have 512 MiB on a cluster. Timers that the constructor has set do not
            /// survive the loss of the worker; set them in `started`.
            ///
            /// The objects that the actor has created are lost with its worker. A checkpoint restores an object if it was ready, has
            /// at most 100 KiB and contains no references. The actor and the arguments of its tasks can use the restored object.
            /// Other objects give `OwnerDied`.
            pub fn checkpoint_every(mut self, calls_: u64) -> Self
            where
                for<'any> $class: $crate::__private::Serialize + $crate::__private::DeserializeOwned,
            {
                self.creation.checkpoints = Some($crate::__private::checkpoint_fns(calls_));
                self
            }
            /// Logs the calls between two checkpoints, so that a restart runs them again and loses none. It needs `checkpoint_every`.
            ///
            /// Methods must be deterministic. Their effects outside of the state are repeated, unless they check
            /// `actinic::is_replaying`.
            ///
            /// A panic during the replay ends the actor. The hook `started` runs after the replay, so a checkpoint follows the
            /// first call of each life. If the class also has fields that serde skips, a checkpoint follows each call. While
            /// checkpoints fail, the log continues up to 1 MiB, or up to a call that cannot be logged.
            pub fn replay_calls(mut self, replays_: bool) -> Self {
                self.creation.options.replay_calls = replays_;
                self
            }
        }
    };
}

/// The options of a task, which `f.options()` sets for a remote function `f`.
///
/// Each function has a type of its own with these methods; this type only shows them.
///
/// ```
/// use actinic::{prelude::*, TaskErrorKind};
///
/// #[remote]
/// fn fetch() -> Result<u32, String> {
///     match actinic::attempt() {
///         0 => Err("connection reset".to_owned()),
///         attempt => Ok(attempt),
///     }
/// }
///
/// #[remote]
/// async fn never() {
///     std::future::pending().await
/// }
///
/// let rt = Runtime::init()?;
/// assert!(rt.get(fetch.remote()).is_err()); // by default, an `Err` is final
/// let retried = fetch.options().max_retries(2).retry_exceptions(|error| error.is_exception()).remote();
/// assert_eq!(rt.get(retried)?, 1);
///
/// let limited = never.options().time_limit(Duration::from_millis(10)).remote();
/// assert!(matches!(rt.get(limited).unwrap_err().kind(), TaskErrorKind::LimitExceeded { .. }));
/// # Ok::<(), actinic::Error>(())
/// ```
pub struct FunctionOptions {
    options: TaskOptions,
}

__task_options!(FunctionOptions);

/// The options of an actor, which `Class::options()` sets before its start.
///
/// Each class has a type of its own with these methods; this type only shows them. End with `remote(..)`, which takes the
/// arguments of the constructor. If the actor cannot be created, the calls of its handle return the error. `try_remote(..)` returns the
/// error at once.
///
/// ```
/// # use actinic::prelude::*;
/// #[remote]
/// struct Mail {
///     sent: u64,
/// }
///
/// #[remote]
/// impl Mail {
///     fn new() -> Self {
///         Self { sent: 0 }
///     }
///
///     fn send(&mut self, _text: String) -> u64 {
///         self.sent += 1;
///         self.sent
///     }
/// }
///
/// # let rt = Runtime::init()?;
/// let mail = Mail::options().name("mail").max_restarts(5).max_pending_calls(100).remote();
/// assert_eq!(rt.get(&mail.send("hello"))?, 1);
/// # Ok::<(), actinic::Error>(())
/// ```
pub struct ClassOptions {
    creation: crate::actor::Creation<()>,
}

__actor_options!([] ClassOptions, (), []);
