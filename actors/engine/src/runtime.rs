//! The runtime of one process: tasks, run queue, threads and local actors. It works without a cluster.
//!
//! A driver without a cluster runs all its tasks here. In a cluster, each driver and worker has such a runtime, and the core
//! worker connects them through [`cluster_port`].
//!
//! # The life of a task
//!
//! 1. `f.remote(a, &b)` derives the task's id from its parent's id and call counter. One allocation holds the task's head
//!    (identity, state, edges), its arguments and its [result slot](slot). The returned `ObjectRef` points to that allocation.
//! 2. The task is entered into the [registry](task_registry), which answers questions about the task graph.
//! 3. The task is [registered](dependencies) with each argument that is not ready. The thread that completes the last argument queues
//!    the task in that thread's own LIFO slot, so a chain of tasks stays on one worker thread.
//! 4. A task that needs one CPU goes to the [run queue](run_queue). Any other demand goes to the [resource
//!    scheduler](resource_scheduler), which returns the task with a grant.
//! 5. A worker thread, or the caller that [waits](blocking) for the result, claims the task and runs it. An `async` function holds
//!    a CPU only while it is polled.
//! 6. The result fills the slot and wakes its waiters. After an error, the task runs again if its options say so. Otherwise the error
//!    becomes the value of all results, and passes on to dependent tasks.
//! 7. The task is dropped with the last reference to it, and leaves the registry.
//!
//! An ordinary task (one CPU, no constraints) needs no message, no global lock and no request to the control store.
//!
//! # The life of an actor's call
//!
//! 1. `handle.method(..)` offers the call to the [mailbox](actor::mailbox), which assigns its place in the order of calls. The call
//!    is refused if the mailbox is full or the actor is dead.
//! 2. If the call can start and the actor has no queued or active turn, a *turn* is queued.
//! 3. A worker thread, or the caller that waits for the result, runs the turn: up to 256 calls. An actor has at most one active turn. A
//!    turn needs no CPU permit, since the actor's resources were granted for its life.
//! 4. A panic ends the actor's current life. The supervision core decides whether the actor restarts.

// For `super::sync` in the files that `interleavings.rs` compiles a second time.
use actinic_actors_base::sync;

pub mod actor;
pub mod await_streak;
pub mod backlog;
pub mod blocking;
mod callback;
pub mod cancel;
pub mod chunking;
pub mod cluster_port;
pub mod context;
pub mod counters;
pub mod dependencies;
pub mod drain;
pub mod driver_task;
pub mod engine;
pub mod explain;
pub mod feed;
mod held_resources;
pub mod last_calls;
pub mod library;
pub mod log_label;
mod long_waits;
pub mod observer;
pub mod own_tasks;
pub mod polling;
pub mod portable;
pub mod received;
pub mod recursion;
pub mod references;
mod registration;
pub mod remote_object;
pub mod resource_scheduler;
mod resumed;
pub mod run_queue;
pub mod services;
pub mod shutdown;
pub mod slot;
pub mod start;
pub mod supervisor;
pub mod task;
pub(crate) mod task_fields;
pub mod task_graph;
mod task_head;
pub mod task_registry;
pub mod thread_origin;
pub mod threads;
pub mod wait;
pub mod wait_chain;
pub mod wait_graph;

pub use self::{portable::WireForm, remote_object::RemoteObject};
