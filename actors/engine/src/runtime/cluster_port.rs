//! The interface of the engine to a cluster, which the core worker implements.
//!
//! An engine without a cluster never calls it, so tasks of an embedded runtime do not pay for it.

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::error::KnownCause;
use actinic_actors_base::{
    data::codec::Parts,
    error::{TaskError, TaskErrorKind},
    supervision::Exit,
};
use actinic_actors_wire::{
    protocol::{waits::WaitPoint, ExitReport, LeaseId, LeftWork, ProcessId, StateUpdate, SupervisorCommand},
    state::Batch,
};
use actinic_gcs::{ActorId, ObjectId, Quantity, ResourceSet, TaskId};
use bytes::Bytes;

use super::{
    actor::AnyActor, engine::Engine, references::BorrowedRef, slot::Latch, task::Task, threads::leader::PollerState,
    wait_chain::core::Chains,
};

/// The poller of a process's connections. The monitor and threads without work use it.
pub trait ConnectionPoller: Send + Sync {
    /// Sends what waits to be sent.
    fn flush(&self);

    /// Called at each tick of the monitor.
    fn tick(&self) -> PollerState;

    /// Wakes the thread that polls.
    fn wake_poller(&self);

    /// Closes all connections.
    fn close(&self);

    /// Polls until the latch is reached or the deadline passes. `received` runs after each batch. Returns whether the latch was reached.
    fn wait(&self, latch: &Arc<Latch>, deadline: Option<Instant>, received: &dyn Fn()) -> bool;

    /// Polls on a thread without work. Returns `false` if another thread already polls.
    ///
    /// `asleep` is called before the thread sleeps, and returns whether the thread may sleep. `awake` is called afterwards.
    fn poll_idle(&self, for_at_most: Duration, asleep: &mut dyn FnMut() -> bool, awake: &mut dyn FnMut()) -> bool;
}

/// The cluster of this process.
pub trait ClusterPort: ConnectionPoller + Any + std::fmt::Debug {
    /// This process.
    fn me(&self) -> ProcessId;

    fn cluster_id(&self) -> u128;

    /// Whether this process is a driver.
    fn is_driver(&self) -> bool;

    /// Starts to receive messages on the current arbiter.
    fn attach(self: Arc<Self>, engine: &Arc<Engine>);

    /// Called when the shutdown begins. Asks the hosts of actors to drop the unstarted calls of this process.
    fn withdraw_calls(self: Arc<Self>);

    /// In a driver: ends its actors, waits for them until the deadline, and prints the last output of its workers.
    fn finish_job(&self, until: Instant);

    /// In a driver: records that its job has failed.
    fn fail_job(&self, message: String);

    /// In a driver that returns: blocks while the busy workers of its job complete their work. Returns the work left undone.
    fn left_in_workers(&self, time_left: std::time::Duration) -> Vec<LeftWork>;

    /// Whether an actor of another process outlives this job.
    fn outlives_job(&self, actor: ActorId) -> bool;

    /// Whether the connection to the node has ended for good.
    fn has_lost_node(&self) -> bool;

    /// Submits a task to the workers of the cluster.
    fn submit(self: Arc<Self>, task: Arc<dyn Task>);

    /// Called when a worker thread has found no work. Returns whether there is work now: a task that this process has submitted.
    fn help(&self, engine: &Arc<Engine>) -> bool;

    /// Called before this thread waits. Passes the messages that it is handling to other threads, and sends its outgoing messages.
    fn before_wait(&self);

    /// Asks the other processes of this job whether they still have work. Returns `None` if one has, and otherwise the number of submitted
    /// tasks. The job is over if two calls in a row return the same number.
    fn work_elsewhere(self: Arc<Self>) -> Option<u64>;

    /// Requests the value of a reference from its owner.
    fn fetch(self: Arc<Self>, wanted: &Arc<BorrowedRef>);

    /// Reports that the last reference of this process to an object was dropped.
    fn dropped(self: Arc<Self>, object: ObjectId);

    /// Why a task has not started, as far as its owner knows.
    fn explain(&self, task: &dyn Task) -> Option<String>;

    /// The demand of an actor that this process has created, until a node has granted it.
    fn unmet_demand(&self, actor: ActorId) -> Option<ResourceSet>;

    /// The `max_concurrency` of an actor of another process.
    fn max_concurrency(&self, actor: ActorId) -> Option<usize>;

    /// The CPUs of an actor that this process hosts for a node. The CPUs belong to the actor's lease, and are missing from its options.
    fn cpus_of_hosted(&self, actor: ActorId) -> Option<Quantity>;

    /// The process to which this process has sent `task`.
    fn runner_of(&self, task: &dyn Task) -> Option<ProcessId>;
    /// A task or call of another process that has no answer yet.
    fn received(&self, task: TaskId) -> Option<Arc<dyn Task>>;
    /// Asks the process of `point` what that task or object waits for there. Blocks, and returns `None` if no answer arrives.
    fn chains_at(self: Arc<Self>, point: WaitPoint) -> Option<Chains>;
    /// Called when a hosted actor was killed. Ends this process if the actor's code does not end.
    fn end_if_stuck(&self, actor: &Arc<dyn AnyActor>);
    /// Sends task events and counts to the history of the node. Returns `false` if the node reads too slowly to take them.
    fn send_batch(&self, batch: &Batch) -> bool;

    /// Whether this process hosts an actor for the cluster.
    fn hosts(&self, actor: ActorId) -> bool;

    /// Reports that a hosted actor has started.
    fn hosted_up(&self, actor: ActorId);

    /// Reports that the constructor of a hosted actor has failed. The constructor may run again.
    fn hosted_constructor_failed(&self, actor: ActorId, reason: &str);

    /// Reports that a hosted actor restarts.
    fn hosted_restarting(&self, actor: ActorId);

    /// Reports that a hosted actor refuses further calls. The actor ends after the calls that it has accepted.
    fn hosted_stopping(&self, actor: ActorId);

    /// Reports that the present life of a hosted actor has ended.
    fn hosted_exited(&self, actor: ActorId, exit: ExitReport);

    /// Sends a decision of a supervisor of this process to the manager of its child.
    fn supervise(&self, actor: ActorId, command: SupervisorCommand);

    /// Encodes the state of a hosted actor for its managing node. This may run user code. The result must be passed to
    /// [`ClusterPort::hosted_checkpoint`] or [`ClusterPort::discard_checkpoint`], since its references are counted.
    ///
    /// # Errors
    /// The state is too large to be sent to another worker, or contains a stream.
    fn export_checkpoint(self: Arc<Self>, actor: ActorId, state: &Parts) -> Result<Bytes, String>;

    /// Discards an exported checkpoint that will not be sent.
    fn discard_checkpoint(self: Arc<Self>, checkpoint: &Bytes);

    /// Records the state of a hosted actor after `calls` calls.
    fn hosted_checkpoint(&self, actor: ActorId, calls: u64, update: StateUpdate);

    /// Reports the end of a call of a hosted actor with checkpoints. `checkpoint` is the number of the checkpoint that is taken now, if
    /// any. The answer of the call waits for that checkpoint.
    fn hosted_call_ended(&self, actor: ActorId, call: TaskId, checkpoint: Option<u64>);

    /// Called before a hosted actor leaves the directory of this process. Later calls fail with `reason`. Returns the actor's lease.
    fn hosted_ends(&self, actor: ActorId, reason: &str, cause: Option<KnownCause>) -> Option<LeaseId>;

    /// Reports that the actor under this lease has ended and its calls are answered. The actor may be hosted again, under another lease.
    fn hosted_down(&self, actor: ActorId, lease: LeaseId, reason: &str, exit: Exit);
}

/// The error of an operation that needs the node after the node or the runtime has ended.
#[must_use]
pub fn disconnected() -> TaskError {
    let hint =
        "it was shut down, or the node that this process was connected to has ended; in that case, start the program \
                again once the cluster runs";
    TaskErrorKind::NoRuntime { hint: hint.to_owned() }.into()
}
