//! Finds tasks that wait for another task while they keep a resource that the other task needs, such as the only GPU.
//!
//! An embedded runtime has fixed resources, so the [search for deadlocks](super::wait_chain) ends such a wait. A cluster may get
//! another node, so on a cluster the runtime only [warns](super::long_waits).

use actinic_actors_base::{options::SchedulingStrategy, sorted::SortedMap};
use actinic_gcs::{resources::CPU, Quantity, ResourceSet, TaskId};

use super::{
    context::{self, Frame},
    engine::Engine,
    task::{Task, TaskKind},
};

/// A task or call on a waiting thread, with the resources that it does not lend.
#[derive(Clone)]
pub(super) struct Holder {
    pub(super) task: TaskId,
    /// The owner of the resources: the task itself, or the actor of the call.
    owner: TaskId,
    resources: ResourceSet,
}

fn without_cpus(mut resources: ResourceSet) -> ResourceSet {
    resources.set(CPU, Quantity::of(0.0));
    resources
}

/// The holders on this thread.
pub(super) fn here() -> Vec<Holder> {
    context::map_frames(holder_of)
}

fn holder_of(frame: &Frame) -> Option<Holder> {
    let task = frame.task.as_ref()?;
    let head = task.head();
    let (owner, demand) = if head.kind() == TaskKind::Function {
        let options = head.options.as_ref()?;
        let demand = options.demand.clone()?;
        (frame.id, demand)
    } else {
        let actor = task.local_actor()?;
        (TaskId(head.actor().0), actor.options().demand.clone())
    };
    let resources = without_cpus(demand);
    if resources.is_empty() {
        return None;
    }
    Some(Holder { task: frame.id, owner, resources })
}

/// The resources besides CPUs that an unstarted task needs. Empty if the task's placement group has reserved them.
fn needs_of(task: &dyn Task) -> ResourceSet {
    let head = task.head();
    if let Some(options) = &head.options
        && head.kind() == TaskKind::Function
        && !matches!(options.strategy, SchedulingStrategy::PlacementGroup { .. })
    {
        without_cpus(options.resources())
    } else {
        ResourceSet::default()
    }
}

/// The waiting holders that block `task`, and the name of the resource that it lacks. One of the holders must end before `task` can start.
pub(super) fn blocking(engine: &Engine, task: &dyn Task) -> Option<(Vec<TaskId>, String)> {
    let needs = needs_of(task);
    if needs.is_empty() {
        return None;
    }
    let holders: SortedMap<TaskId, Holder> = {
        let graph = engine.waits.lock();
        let all_holders = graph.all().flat_map(|(_, wait)| &wait.holders);
        all_holders.map(|holder| (holder.owner, holder.clone())).collect()
    };
    let mut needed_and_held = needs.clone();
    for holder in holders.values() {
        needed_and_held.add(&holder.resources);
    }
    let total = &engine.config.resources;
    let (lacking, _) = needs.iter().find(|(name, _)| needed_and_held.of(name) > total.of(name))?;
    let blockers = holders.values().filter(|holder| !holder.resources.of(lacking).is_zero());
    Some((blockers.map(|holder| holder.task).collect(), lacking.to_owned()))
}
