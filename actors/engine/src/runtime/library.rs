//! Information about tasks and actors for libraries. The module `library` of the public crate exports it.

use std::sync::{
    atomic::{AtomicU32, Ordering},
    Arc, Weak,
};

use actinic_actors_base::gpus;
use actinic_gcs::{resources::CPU, ActorId};

use super::{
    actor::{cell::life_of, AnyActor},
    context, long_waits,
    task::{Task, TaskKind, TaskState},
    wait,
};

/// The least default concurrency of a class with `async` methods on `&self`. Its synchronous methods still run one at a time.
const LIMIT_OF_ASYNC_CLASSES: usize = 1_000;

/// Whether the program has asked the current task to end: by a cancel, a time limit, or the end of its actor.
///
/// Unlike `is_cancelled`, this returns `false` if the caller has only left or timed out, or has dropped the stream. Any client of a service
/// can leave, so check this function before you interrupt code that may not survive an interruption.
#[must_use]
pub fn must_end() -> bool {
    let Some(task) = context::current_task() else { return false };
    let head = task.head();
    let has_caller_left = head.is_withdrawn() || (task.stream().is_some() && !head.is_cancelled());
    if head.is_asked_to_end() {
        return true;
    }
    if !wait::is_interrupted(&*task) {
        return false;
    }
    if !has_caller_left || head.is_forced() {
        return true;
    }
    task.local_actor().is_some_and(|actor| actor.is_taken_down())
}

/// The CPUs of this worker's lease, rounded up. They are kept here because a task from another process arrives without its demand.
static LEASED_CPUS: AtomicU32 = AtomicU32::new(1);

/// Records that a task with `cpus` CPUs has arrived at this worker.
pub fn on_leased_task(cpus: u32) {
    LEASED_CPUS.store(cpus, Ordering::Relaxed);
}

/// The CPUs of the current task or actor, rounded up. `None` outside of tasks, and for an actor that reserves none.
#[must_use]
pub fn num_cpus() -> Option<u32> {
    let task = context::current_task()?;
    if task.head().kind() == TaskKind::Function {
        let demanded = task.head().options.as_ref().map_or(1, |options| options.whole_cpus());
        return Some(demanded.max(LEASED_CPUS.load(Ordering::Relaxed)));
    }
    let actor = task.local_actor()?;
    let leased = if let Some(engine) = context::engine_of(task.head())
        && let Some(cluster) = &engine.config.cluster
    {
        cluster.cpus_of_hosted(actor.id())
    } else {
        None
    };
    let cpus = leased.unwrap_or_else(|| actor.options().demand.of(CPU));
    let whole_cpus = cpus.units().ceil() as u32;
    if whole_cpus == 0 {
        None
    } else {
        Some(whole_cpus)
    }
}

/// The option `max_concurrency` of the current actor. `None` outside of actors, and if the option is not set.
#[must_use]
pub fn max_concurrency() -> Option<usize> {
    context::current_task()?.local_actor()?.options().max_concurrency
}

/// The value of `CUDA_VISIBLE_DEVICES` for a process that the current task or actor starts. `None` if the task or actor has no real GPU.
#[must_use]
pub fn visible_gpus() -> Option<String> {
    let ids = context::current_gpus();
    if ids.is_empty() {
        return None;
    }
    let is_in_cluster = context::with_thread(|thread| thread.engine().config.cluster.is_some()).ok()?;
    if is_in_cluster {
        std::env::var(gpus::VISIBLE_DEVICES).ok()
    } else {
        gpus::visible(&ids, &gpus::DEVICES)
    }
}

/// Runs `f` so that `gpu_ids` returns `ids` within it. This is for threads outside of tasks.
pub fn with_gpus<R>(ids: Vec<u32>, f: impl FnOnce() -> R) -> R {
    context::with_gpus(Some(ids.into()), f)
}

/// One life of an actor, from its constructor to its crash or its end. It does not keep the actor alive.
#[derive(Clone)]
pub struct ActorLife {
    actor: Weak<dyn AnyActor>,
    number: u32,
}

fn life_number(actor: &Arc<dyn AnyActor>) -> u32 {
    life_of(actor.clone().creation().head())
}

impl ActorLife {
    /// The life in which the current method, constructor or hook `started` runs.
    #[must_use]
    pub fn current() -> Option<Self> {
        let actor = context::current_task()?.local_actor()?;
        Some(Self { number: life_number(&actor), actor: Arc::downgrade(&actor) })
    }

    /// Ends this life like a panic, from any thread. It has no effect on a later life, or before the constructor has returned.
    pub fn crash(&self, reason: &str) {
        if let Some(actor) = self.actor.upgrade()
            && life_number(&actor) == self.number
        {
            actor.crash(reason.to_owned());
        }
    }
}

/// A task or call that this process has submitted.
pub struct Call(Arc<dyn Task>);

impl Call {
    #[doc(hidden)]
    #[must_use]
    pub fn of_task(task: Arc<dyn Task>) -> Self {
        Self(task)
    }

    /// The called actor. `None` for a function.
    #[must_use]
    pub fn actor(&self) -> Option<ActorId> {
        let TaskKind::Method(actor) = self.0.head().kind() else { return None };
        Some(actor)
    }

    /// Whether the task has its arguments, and waits for its own resources or for the resources of its actor.
    #[must_use]
    pub fn waits_for_resources(&self) -> bool {
        let Some(engine) = context::engine_of(self.0.head()) else { return false };
        let creation = self.0.local_actor().map(AnyActor::creation);
        let needy_task = match &creation {
            Some(creation) if !self.0.head().has_begun() => creation,
            _ => &self.0,
        };
        long_waits::lacking(&engine, &**needy_task).is_some_and(|demand| !demand.is_empty())
    }

    /// Makes a later cancel count as the departure of the caller: see [`must_end`].
    pub fn mark_caller_left(&self) {
        self.0.head().mark_withdrawn();
    }

    /// How many calls of this kind the actor runs at a time. `None` unless this call is running or has a `Reply`.
    #[must_use]
    pub fn concurrency(&self) -> Option<usize> {
        let call = &self.0;
        let head = self.0.head();
        if call.has_reply() {
            return Some(usize::MAX);
        }
        if !head.has_begun() {
            return None;
        }
        let (is_alone, is_async, limit) = match call.local_actor() {
            Some(actor) => {
                let is_async = head.is_inflight();
                let limits = actor.options().concurrency_limits(is_async);
                let total_limit = limits.into_iter().fold(0, usize::saturating_add);
                let unnamed_frame = (head.id, "");
                let is_alone = actor.runs_alone_in(&[unnamed_frame]).is_some();
                (is_alone, is_async, total_limit)
            }
            None => {
                let engine = context::engine_of(head)?;
                let cluster = engine.config.cluster.as_ref()?;
                let actor = self.actor()?;
                let limit = cluster.max_concurrency(actor)?;
                (call.is_exclusive(), call.is_async(), limit)
            }
        };
        if head.state() == TaskState::Done {
            return None;
        }
        let is_serial = is_alone || (!is_async && limit >= LIMIT_OF_ASYNC_CLASSES);
        Some(if is_serial { 1 } else { limit })
    }
}
