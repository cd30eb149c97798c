//! The fields of a [`TaskHead`](super::task::TaskHead). Those that an ordinary task lacks are allocated on demand.

use std::sync::{
    atomic::{AtomicBool, AtomicU32, AtomicU64},
    Arc, Weak,
};

use actinic_actors_base::options::GroupContext;
use actinic_actors_wire::protocol::TraceContext;
use actinic_gcs::{ActorId, ObjectId};
use once_cell::race::OnceBox;
use parking_lot::Mutex;

use super::{actor::inflight::Inflight, task::Task, task_registry::Children};

/// The fields that an ordinary task lacks. No state transition depends on them, so they are not model-checked.
#[derive(Default)]
pub(crate) struct RareTaskFields {
    pub dependencies: Option<Box<[ObjectId]>>,
    pub children: Children,
    /// A retry gets a new grant.
    pub grant: Mutex<Option<Arc<Grant>>>,
    /// Set with the first grant, so that the calls of an actor without resources need not lock `grant`.
    pub(crate) was_granted: AtomicBool,
    pub(crate) inflight: Mutex<Option<Arc<Inflight>>>,
    /// The fields of `RunMark::Timed`.
    pub(crate) timed: AtomicU64,
    /// The argument of the latest call of `TaskHead::set_attempts`.
    pub(crate) attempts_set: AtomicU32,
    pub call_hash: AtomicU64,
    pub(crate) rarest: OnceBox<RarestTaskFields>,
}

/// The least used fields. Their separate allocation keeps `RareTaskFields` within 120 bytes, which glibc frees without a lock.
#[derive(Default)]
pub(crate) struct RarestTaskFields {
    pub trace: Option<Box<TraceContext>>,
    pub(crate) span: Mutex<Option<tracing::Span>>,
    pub group: OnceBox<GroupContext>,
    /// A copy of the task's children. The results keep this copy, since they outlive the task.
    pub(crate) final_children: OnceBox<Arc<Children>>,
    pub(crate) stand_in: Mutex<Option<Weak<dyn Task>>>,
    /// The number of attempts that were lost by the planned end of a node.
    pub(crate) evictions: AtomicU32,
    /// Whether the program has cancelled this call, which runs on since it changes its actor.
    pub(crate) is_asked_to_end: AtomicBool,
    pub(crate) time_limit: Mutex<Option<TimeLimitTimer>>,
}

/// Ends the timer of a time limit when it is dropped.
pub(crate) struct TimeLimitTimer(pub(crate) tokio::task::AbortHandle);

impl Drop for TimeLimitTimer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The resources that were granted to a task.
#[derive(Debug, PartialEq, Eq)]
pub struct Grant {
    pub id: u64,
    /// The indices of the assigned GPUs.
    pub gpus: Arc<[u32]>,
}

impl Grant {
    /// The number of a grant that the scheduler of another process has made.
    pub const ELSEWHERE: u64 = u64::MAX;

    /// The grant of a task that runs beside other tasks of its worker and takes no CPU permit.
    #[must_use]
    pub fn beside_others() -> Arc<Self> {
        Arc::new(Self { id: Self::ELSEWHERE, gpus: Arc::from([]) })
    }
}

/// The kind of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskKind {
    /// A remote function.
    Function,
    /// The constructor of an actor.
    Creation(ActorId),
    /// A method of an actor.
    Method(ActorId),
}

/// Whether the current attempt of a task has started in this process, for the state API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunMark {
    NotStarted,
    /// The attempt has started, and gets no event.
    Untimed,
    /// Another process reports the attempt.
    Elsewhere,
    /// The attempt has started at this Unix time. Twelve bits of the thread's number are kept.
    Timed {
        at_us: u64,
        thread: u16,
    },
}
