//! Tasks that wait for another task while they keep a resource that it needs, such as the only GPU.
//!
//! An embedded runtime has fixed resources, so the [search for deadlocks](super::wait_chain) ends such a wait. A cluster may get
//! another node, as for any demand that no node meets. So there the wait continues, with a warning.

use std::{
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use actinic_gcs::{
    resources::{CPU, GPU},
    Quantity, ResourceSet, TaskId,
};

use super::{
    context::{self, Frame},
    engine::Engine,
    task::{Task, TaskKind, TaskState},
    wait::Wait,
};
use crate::{log_rate::LogRateLimit, options::SchedulingStrategy, sorted::SortedMap};

/// A task or call on a waiting thread, with the resources that it does not lend.
#[derive(Clone)]
pub(super) struct Holder {
    pub(super) task: TaskId,
    pub(super) name: &'static str,
    /// The task, or the actor of the call.
    owner: TaskId,
    resources: ResourceSet,
}

fn without_cpus(mut resources: ResourceSet) -> ResourceSet {
    resources.set(CPU, Quantity::of(0.0));
    resources
}

/// The holders on this thread.
pub(super) fn here() -> Vec<Holder> {
    let holder = |frame: &Frame| {
        let task = frame.task.as_ref()?;
        let (owner, demand) = match task.head().kind() {
            TaskKind::Function => (frame.id, task.head().options.as_ref().and_then(|options| options.demand.clone())),
            _ => (TaskId(task.head().actor().0), task.local_actor().map(|actor| actor.options().demand.clone())),
        };
        // A task of another process has only its GPUs here.
        let gpus = || Some(ResourceSet::new().with(GPU, frame.gpus.as_ref()?.len() as f64));
        let resources = without_cpus(demand.or_else(gpus)?);
        (!resources.is_empty()).then_some(Holder { task: frame.id, name: frame.name, owner, resources })
    };
    context::map_frames(holder)
}

/// What an unstarted task needs besides CPUs. Nothing if its placement group has reserved that.
fn needs_of(task: &dyn Task) -> ResourceSet {
    let options = task.head().options.as_ref().filter(|_| task.head().kind() == TaskKind::Function);
    let options = options.filter(|options| !matches!(options.strategy, SchedulingStrategy::PlacementGroup { .. }));
    options.map(|options| without_cpus(options.resources())).unwrap_or_default()
}

/// The waiting holders of which one must end before this task can start, and the resource. Only for an embedded runtime.
pub(super) fn blocking(engine: &Engine, task: &dyn Task) -> Option<(Vec<TaskId>, String)> {
    let needs = Some(needs_of(task)).filter(|needs| !needs.is_empty() && engine.config.cluster.is_none())?;
    let holders: SortedMap<TaskId, Holder> = {
        let graph = engine.waits.lock();
        graph.all().flat_map(|(_, wait)| &wait.holders).map(|holder| (holder.owner, holder.clone())).collect()
    };
    let mut needed = needs.clone();
    holders.values().for_each(|holder| needed.add(&holder.resources));
    let (lacking, _) = needs.iter().find(|(name, _)| needed.of(name) > engine.config.resources.of(name))?;
    let of_lacking = holders.values().filter(|holder| !holder.resources.of(lacking).is_zero());
    Some((of_lacking.map(|holder| holder.task).collect(), lacking.to_owned()))
}

/// On a cluster: reports a long wait for a task that has no worker yet, and needs a resource of the waiting one.
pub(super) fn warn(engine: &Engine, wait: &Arc<Wait>) {
    static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(1, Duration::from_secs(60)));
    let Some(cluster) = &engine.config.cluster else { return };
    let children = wait.objects.iter().filter_map(|object| object.clone().producer());
    for child in
        children.filter(|child| child.head().state() == TaskState::Queued && cluster.runner_of(&**child).is_none())
    {
        let needs = needs_of(&*child);
        let shared = needs.iter().find_map(|(name, _)| {
            wait.holders.iter().find(|holder| !holder.resources.of(name).is_zero()).map(|holder| (holder.name, name))
        });
        let Some((parent, resource)) = shared.filter(|_| LINES.on_event(Instant::now()).is_some()) else { continue };
        let text = format!(
            "`{parent}` keeps its {resource} while it waits for `{}`, which has not started and needs {resource}, too. If all \
             of it is kept so, the wait lasts until another node joins; let `{parent}` return the reference instead",
            child.head().name()
        );
        crate::log!(warn, "{text}");
        // The events of a worker have no subscriber, but its error output appears at the driver.
        if !tracing::dispatcher::has_been_set() {
            eprintln!("actinic: {text}");
        }
    }
}
