//! Options of tasks and actors, with Ray's names.

mod ancestors;
mod run_settings;

use std::{sync::Arc, time::Duration};

pub use actinic_gcs::spec::{OverflowPolicy, SchedulingStrategy};
use actinic_gcs::{
    resources::{CPU, GPU},
    spec::LabelSelector,
    Quantity, ResourceSet,
};
use serde::{Deserialize, Serialize};

pub use self::{
    ancestors::Ancestors,
    run_settings::{GroupContext, RunSettings, Variables},
};
use crate::{
    error::TaskError,
    supervision::{ActorSpec, Backoff, RestartLimit, RestartPolicy, Role},
};

/// Retries of a task after the loss of its worker, unless its options set another number (as in Ray).
pub const MAX_RETRIES_DEFAULT: u32 = 3;

/// Decides whether a task that failed with this error runs again.
pub type RetryPredicate = Arc<dyn Fn(&TaskError) -> bool + Send + Sync>;

/// The options of a task that differ from the default.
#[derive(Clone, Default)]
pub struct TaskOptions {
    /// The resources that the task needs while it runs. `None` means one CPU.
    pub demand: Option<ResourceSet>,
    /// The constraint on the node.
    pub strategy: SchedulingStrategy,
    /// Conditions on the labels of the node.
    pub labels: LabelSelector,
    /// The name to display instead of the function's name.
    pub name: Option<Arc<str>>,
    /// How often the task may run again after a failure. `None` for the default.
    pub max_retries: Option<u32>,
    /// Which errors of the function are a reason to run it again.
    pub retry_exceptions: Option<RetryPredicate>,
    /// The maximum number of objects by which a streaming task is ahead of its consumer.
    pub backpressure: Option<usize>,
    /// The number of objects into which the `Vec` result is split.
    pub num_returns: Option<usize>,
    /// The key that replaces the fairness key of the caller.
    pub fairness_key: Option<Arc<str>>,
}

impl TaskOptions {
    /// Whether a task runs again after it has failed with `error` and was retried `retries_done` times. If `error` is `None`, returns
    /// whether any error could cause a retry. Runs user code.
    #[must_use]
    pub fn retries(&self, retries_done: u32, error: Option<&TaskError>) -> bool {
        let Some(predicate) = &self.retry_exceptions else { return false };
        if retries_done >= self.max_retries.unwrap_or(MAX_RETRIES_DEFAULT) {
            return false;
        }
        let Some(error) = error else { return true };
        let is_worker_lost = matches!(error.kind(), crate::error::TaskErrorKind::WorkerLost { .. });
        is_worker_lost || (error.is_exception() && predicate(error))
    }

    /// The demand of the task: the given one, or one CPU.
    #[must_use]
    pub fn resources(&self) -> ResourceSet {
        self.demand.clone().unwrap_or_else(default_demand)
    }

    /// The CPUs of the task, rounded up, and at least one.
    #[must_use]
    pub fn whole_cpus(&self) -> u32 {
        let Some(demand) = &self.demand else { return 1 };
        let cpus = demand.of(CPU).units().ceil() as u32;
        cpus.max(1)
    }

    /// Whether the demand includes a CPU or a part of one.
    #[must_use]
    pub fn has_cpu(&self) -> bool {
        match &self.demand {
            Some(demand) => !demand.of(CPU).is_zero(),
            // The default demand is one CPU.
            None => true,
        }
    }

    /// Whether the demand includes a GPU or a part of one.
    #[must_use]
    pub fn has_gpu(&self) -> bool {
        self.demand.as_ref().is_some_and(|demand| !demand.of(GPU).is_zero())
    }

    /// Sets one resource. The other resources keep their values; the default demand is one CPU.
    pub fn set_resource(&mut self, name: &str, units: f64) {
        let demand = self.demand.take().unwrap_or_else(default_demand);
        self.demand = Some(demand.with(name, units));
    }

    /// Whether the task needs one CPU and has no constraint on its node.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        let one_cpu = [(CPU, Quantity::ONE)];
        self.runs_anywhere() && self.demand.as_ref().is_none_or(|demand| demand.iter().eq(one_cpu))
    }

    /// Whether the task needs no resource and has no constraint on its node.
    #[must_use]
    pub fn needs_nothing(&self) -> bool {
        self.runs_anywhere() && self.demand.as_ref().is_some_and(ResourceSet::is_empty)
    }

    fn runs_anywhere(&self) -> bool {
        self.strategy == SchedulingStrategy::Default && self.labels.is_empty()
    }
}

fn default_demand() -> ResourceSet {
    ResourceSet::new().with(CPU, 1.0)
}

/// How long an actor lives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// Until its last handle is dropped, or its job ends.
    #[default]
    Job,
    /// Until it is killed.
    Detached,
}

/// When an actor restarts.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestartOptions {
    /// The maximum number of restarts. `None` means no limit.
    pub max: Option<u32>,
    /// The time window in which restarts are counted. `None` means the actor's whole life.
    pub window: Option<Duration>,
    /// The kinds of exit after which the actor restarts.
    pub policy: RestartPolicy,
    /// The wait before a restart.
    pub backoff: Backoff,
}

impl RestartOptions {
    #[doc(hidden)]
    pub fn spec(&self, role: Role) -> ActorSpec {
        let limit = RestartLimit { max_restarts: self.max, window: self.window };
        ActorSpec { policy: self.policy, limit, backoff: self.backoff, trap_exits: false, role }
    }
}

impl Default for RestartOptions {
    fn default() -> Self {
        Self { max: Some(0), window: None, policy: RestartPolicy::OnFailure, backoff: Backoff::default() }
    }
}

/// The options of an actor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActorOptions {
    /// The resources that the actor reserves for its life. Empty by default.
    pub demand: ResourceSet,
    /// The constraint on the node.
    pub strategy: SchedulingStrategy,
    /// Conditions on the labels of the node.
    pub labels: LabelSelector,
    /// The name by which the actor can be found.
    pub name: Option<String>,
    /// The namespace of the name.
    pub namespace: Option<String>,
    /// Whether to return an existing actor with this name instead of an error.
    pub get_if_exists: bool,
    /// How long the actor lives.
    pub lifetime: Lifetime,
    /// When the actor restarts.
    pub restarts: RestartOptions,
    /// How often a call that crashed the actor is retried.
    pub max_task_retries: u32,
    /// The maximum number of concurrent calls. `None` means one, or 1,000 for an actor with `async` methods.
    pub max_concurrency: Option<usize>,
    /// The limits of concurrent calls for named groups of methods.
    pub concurrency_groups: Vec<(String, usize)>,
    /// The maximum number of waiting calls, at least 1.
    pub max_pending_calls: usize,
    /// What happens to calls beyond `max_pending_calls`.
    pub overflow: OverflowPolicy,
    /// The supervisor. `None` means the root.
    pub supervisor: Option<u64>,
    /// Whether a restart replays the calls since the last checkpoint.
    #[serde(default)]
    pub replay_calls: bool,
}

/// The limit of concurrent calls for an actor with `async` methods and no explicit limit (as in Ray).
const ASYNC_CONCURRENCY_DEFAULT: usize = 1_000;

/// The default maximum of waiting calls.
pub const MAX_PENDING_CALLS_DEFAULT: usize = 10_000_000;

impl Default for ActorOptions {
    fn default() -> Self {
        Self {
            demand: ResourceSet::new(),
            strategy: SchedulingStrategy::Default,
            labels: LabelSelector::default(),
            name: None,
            namespace: None,
            get_if_exists: false,
            lifetime: Lifetime::Job,
            restarts: RestartOptions::default(),
            max_task_retries: 0,
            max_concurrency: None,
            concurrency_groups: Vec::new(),
            max_pending_calls: MAX_PENDING_CALLS_DEFAULT,
            overflow: OverflowPolicy::Fail,
            supervisor: None,
            replay_calls: false,
        }
    }
}

impl ActorOptions {
    /// The limits of concurrent calls: first the limit for methods without a concurrency group, then one limit for each group.
    #[must_use]
    pub fn concurrency_limits(&self, has_async_readers: bool) -> Vec<usize> {
        let default = if has_async_readers { ASYNC_CONCURRENCY_DEFAULT } else { 1 };
        let ungrouped = self.max_concurrency.unwrap_or(default);
        let groups = self.concurrency_groups.iter().map(|(_, limit)| *limit);
        std::iter::once(ungrouped).chain(groups).collect()
    }

    /// Whether synchronous methods without a concurrency group run one at a time, although `async` ones run concurrently. `false` for an
    /// actor without groups, because its mailbox already ensures this for all methods.
    #[must_use]
    pub fn separates_synchronous(&self, has_async_readers: bool) -> bool {
        has_async_readers && self.max_concurrency.is_none() && !self.concurrency_groups.is_empty()
    }

    /// Sets one resource that the actor reserves.
    pub fn set_resource(&mut self, name: &str, units: f64) {
        let demand = std::mem::take(&mut self.demand);
        self.demand = demand.with(name, units);
    }
}

/// The value of `max_restarts` without a limit (as in Ray).
pub const RESTARTS_UNLIMITED: i64 = -1;
