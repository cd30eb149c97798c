//! Placement groups: bundles of resources that are reserved together.

mod directory;

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

pub use actinic_actors::placement::{GroupError, PlacementStrategy};
use actinic_actors::{
    core_worker::CoreWorker,
    options::SchedulingStrategy,
    placement::{GroupRequest, GROUP_REMOVED},
    runtime::{
        actor::cell::life_of,
        context,
        engine::Engine,
        slot::Stored,
        task::{Object, TaskHead, TaskKind},
    },
    sorted::{SortedMap, SortedSet},
    supervision::Exit,
};
use actinic_gcs::{spec, ActorId, PlacementGroupId, ResourceSet, TaskId};
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    error::{Result, TaskError, TaskErrorKind},
    object_ref::{ObjectCell, ObjectRef},
    remote,
    runtime::services::Services,
    runtime::Runtime,
};

/// Resources that are reserved together, all or none, for tasks and actors that must run at the same time.
///
/// A group consists of *bundles*. Each bundle is on one node, and the [`PlacementStrategy`] says how the bundles spread over nodes.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// fn train(rank: u32) -> u32 {
///     rank
/// }
///
/// let rt = Runtime::builder().num_cpus(2).init()?;
/// let bundle = ResourceSet::new().with("CPU", 1.0);
/// let group = rt.placement_group(vec![bundle; 2], PlacementStrategy::Pack)?;
/// rt.get(group.ready())?;
///
/// let first = train.options().placement_group(&group, 0).remote(0);
/// let second = train.options().placement_group(&group, 1).remote(1);
/// assert_eq!(rt.get([first, second])?, [0, 1]);
/// rt.remove_placement_group(&group);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// The children of a task or actor are in its group only with the option `capture_child_tasks(true)`.
///
/// # How long it lasts
///
/// A group exists until [`Runtime::remove_placement_group`]; dropping this value does not remove it.
/// [`Runtime::named_placement_group`] gives a group a name, and [`Runtime::detached_placement_group`] lets it outlive its job.
///
/// Unless it is detached, a group also ends when the process that created it ends, or when the function that created it fails.
/// A constructor or method that runs again replaces its earlier groups. So a retry finds their resources free.
///
/// An actor loses its groups if it is killed or fails for good. The groups remain if only a method fails or is cancelled, and after
/// the actor ends normally: remove them in `stopping`, or in the `Drop` of a guard.
///
/// # Use in other tasks
///
/// This value can be an argument or a result. Each process of the cluster can use the group, wait for it and remove it.
///
/// A child task in its parent's group does not wait for the CPUs that actors hold: each bundle lends them to one such task at a time.
/// No other resource is lent. So a captured child fails with `Infeasible` if it can never fit beside the actors among its ancestors,
/// as when it needs their GPU.
#[derive(Clone)]
pub struct PlacementGroup {
    id: PlacementGroupId,
    ready: OnceLock<ObjectRef<()>>,
    bundles: OnceLock<Arc<[ResourceSet]>>,
}

impl Serialize for PlacementGroup {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.id, self.bundles.get()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PlacementGroup {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (id, bundles): (_, Option<Arc<[ResourceSet]>>) = Deserialize::deserialize(deserializer)?;
        Ok(Self { bundles: bundles.map(OnceLock::from).unwrap_or_default(), ..Self::of_id(id) })
    }
}

impl fmt::Debug for PlacementGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlacementGroup({})", self.id)
    }
}

/// An empty task. Like any task in a group, it starts once the group is placed, and fails if the group is removed.
#[remote(id = "actinic::runtime::group::placement_group_ready")]
fn placement_group_ready() {}

impl PlacementGroup {
    /// A handle for a group of any process. Creating it sends no message.
    pub(crate) fn of_id(id: PlacementGroupId) -> Self {
        Self { id, ready: OnceLock::new(), bundles: OnceLock::new() }
    }

    /// The id of the group.
    #[must_use]
    pub fn id(&self) -> PlacementGroupId {
        self.id
    }

    /// The resources of each bundle.
    ///
    /// A handle from `current_placement_group` reads the bundles from the control store. The list is empty if that read fails.
    #[must_use]
    pub fn bundles(&self) -> &[ResourceSet] {
        if let Some(known) = self.bundles.get() {
            return known;
        }
        let Some(stored) = directory::bundles_of(self.id) else { return &[] };
        self.bundles.get_or_init(|| stored.into())
    }

    /// Returns an object that is ready when all bundles are reserved.
    ///
    /// If the handle was looked up or came from another process, this method runs an empty task without resources in the group.
    #[must_use]
    pub fn ready(&self) -> ObjectRef<()> {
        let ready =
            self.ready.get_or_init(|| placement_group_ready.options().num_cpus(0).placement_group(self, None).remote());
        ready.clone()
    }

    /// Waits until all bundles are reserved. Returns `false` after the timeout.
    ///
    /// # Errors
    /// If [`PlacementGroup::ready`] fails: the group was removed, or the runtime has ended.
    pub fn wait(&self, timeout: Duration) -> Result<bool, TaskError> {
        // A `ready` that has succeeded does not show a later removal of the group.
        if self.ready.get().is_some_and(ObjectRef::is_ready) {
            directory::check_not_removed(self.id)?;
        }
        match self.ready().get_timeout(timeout) {
            Ok(()) => Ok(true),
            Err(error) if error.is_timeout() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The strategy that places a task or actor in this group. `None` means the best-fitting bundle that has room.
    ///
    /// The strategy is valid in this cluster only. In another cluster, the task waits for ever.
    #[must_use]
    pub fn strategy(&self, bundle: Option<u32>) -> SchedulingStrategy {
        SchedulingStrategy::PlacementGroup { group: self.id, bundle }
    }
}

/// Fills the result of [`PlacementGroup::ready`]. If this value is dropped first, the result is an error: the runtime has ended.
struct Placed(Arc<ObjectCell<()>>);

impl Placed {
    fn set(&self, placed: Result<(), TaskError>) {
        self.0.fill(placed.map(Stored::Live));
    }
}

impl Drop for Placed {
    fn drop(&mut self) {
        let hint = "it was shut down before the placement group was placed".to_owned();
        self.set(Err(TaskErrorKind::NoRuntime { hint }.into()));
    }
}

impl Runtime {
    /// Reserves `bundles` together, as `strategy` requires. They may have to wait for resources: see [`PlacementGroup::ready`].
    ///
    /// A later group can be placed before an earlier one, so use groups as they become ready. The search for a placement is limited,
    /// so it can miss a tight fit of many uneven bundles. A warning or the error then says so.
    ///
    /// The processes of one node can have 4,096 groups; the `ready` of a further group gives `Infeasible`. While
    /// thousands of groups wait, each placement takes about a millisecond of that node's time.
    ///
    /// Work without a bundle index takes the bundle with the fewest unneeded kinds of resources, and among those the smallest. A task
    /// chooses among the bundles of the node that serves it. An actor chooses among the bundles of all nodes that answer within 10 s.
    ///
    /// # Errors
    /// If the request is invalid. An embedded runtime also fails if it can never satisfy the request; a cluster waits for further nodes.
    pub fn placement_group(&self, bundles: Vec<ResourceSet>, strategy: PlacementStrategy) -> Result<PlacementGroup> {
        self.create_group(None, spec::Lifetime::Job(self.engine.config.job), bundles, strategy)
    }

    /// The placement group in which the current task or actor runs.
    #[must_use]
    pub fn current_placement_group(&self) -> Option<PlacementGroup> {
        context::group::current().map(|group| PlacementGroup::of_id(group.id))
    }

    fn create_group(
        &self,
        name: Option<Arc<str>>,
        lifetime: spec::Lifetime,
        bundles: Vec<ResourceSet>,
        strategy: PlacementStrategy,
    ) -> Result<PlacementGroup> {
        let id = context::next_group(&self.engine);
        let (_, ready_id) = context::next_put(&self.engine);
        let ready = ObjectCell::<()>::pending(ready_id);
        let placement = Placed(ready.clone());

        let group_spec = spec::PlacementGroupSpec { id, name, strategy, bundles: bundles.clone(), lifetime };
        if let Some(cluster) = CoreWorker::of(&self.engine) {
            let request = GroupRequest { id, bundles: bundles.clone(), strategy, wait_for_nodes: true };
            request.check()?;
            Services::of(&self.engine).groups.forget_ended(&cluster);
            let creator = record_for_creator(&self.engine, id, &ready);
            let on_placed = move |placed| placement.set(placed);
            cluster.groups.create(group_spec, request, Box::new(on_placed));
            return Ok(finish_creation(&self.engine, id, creator, ready, bundles));
        }
        let engine = self.engine.clone();
        let nodes = vec![engine.id; bundles.len()];
        let request = GroupRequest { id, bundles: bundles.clone(), strategy, wait_for_nodes: false };
        let on_placed = move |placed: Result<(), TaskError>| {
            if placed.is_ok() {
                engine.gcs.group_placed(id, nodes);
            }
            placement.set(placed);
        };
        let creator = record_for_creator(&self.engine, id, &ready);
        self.engine.gcs.group_created(group_spec);
        let error = match self.engine.scheduler.create_group(request, Box::new(on_placed)) {
            Some(Ok(())) => return Ok(finish_creation(&self.engine, id, creator, ready, bundles)),
            Some(Err(refusal)) => refusal.into(),
            None => TaskError::from(TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() }).into(),
        };
        Services::of(&self.engine).groups.all.lock().remove(&(creator, id));
        self.engine.gcs.group_removed(id);
        Err(error)
    }

    /// Removes a group. Its actors end, and its resources are free once its tasks have ended. On a cluster, its running tasks are
    /// ended after 100 ms.
    pub fn remove_placement_group(&self, group: &PlacementGroup) {
        remove(&self.engine, group.id);
    }
}

/// Whether this process has created the group, and knows of no removal.
fn is_own(engine: &Arc<Engine>, group: PlacementGroupId) -> bool {
    match CoreWorker::of(engine) {
        Some(cluster) => cluster.groups.owns_group(group),
        None => Services::of(engine).groups.all.lock().contains_key(&(context::current_id(engine), group)),
    }
}

fn detach(engine: &Arc<Engine>, group: PlacementGroupId) {
    Services::of(engine).groups.all.lock().retain(|(_, id), _| *id != group);
    if let Some(core) = CoreWorker::of(engine) {
        core.groups.detach(group);
    }
}

fn remove(engine: &Arc<Engine>, group: PlacementGroupId) {
    Services::of(engine).groups.all.lock().retain(|(_, id), _| *id != group);
    if let Some(cluster) = CoreWorker::of(engine) {
        cluster.remove_group(group);
        return;
    }
    engine.scheduler.remove_group(group);
    engine.gcs.group_removed(group);
    for actor in &engine.actors.in_group(group) {
        actor.kill(GROUP_REMOVED);
    }
}

/// The groups that the tasks of this process have created and not removed, each with the [life](life_of) of its creator.
#[derive(Default)]
pub(crate) struct GroupsOfTasks {
    all: Mutex<SortedMap<(TaskId, PlacementGroupId), OwnGroup>>,
    /// The living actors that have created groups.
    watched: Mutex<SortedSet<ActorId>>,
}

struct OwnGroup {
    /// The number of earlier runs of the creator.
    life: u32,
    actor: Option<ActorId>,
    ready: Arc<ObjectCell<()>>,
}

impl GroupsOfTasks {
    fn created_by(&self, task: TaskId) -> Vec<PlacementGroupId> {
        let all = self.all.lock();
        let keys = (task, PlacementGroupId(0))..=(task, PlacementGroupId(u128::MAX));
        all.range(keys).map(|((_, group), _)| *group).collect()
    }

    fn owned_by(&self, actor: ActorId) -> Vec<PlacementGroupId> {
        let all = self.all.lock();
        all.iter().filter(|(_, own)| own.actor == Some(actor)).map(|((_, group), _)| *group).collect()
    }

    /// Forgets the groups that other processes have removed. A group that is not ready is kept, since it may still be in creation.
    fn forget_ended(&self, cluster: &CoreWorker) {
        self.all.lock().retain(|(_, group), own| !own.ready.is_ready() || cluster.groups.owns_group(*group));
    }

    /// Whether the groups of `task` are from a life other than `life`. All groups of a task are from the same life.
    fn are_stale(&self, task: TaskId, life: u32) -> bool {
        let all = self.all.lock();
        let first_key = (task, PlacementGroupId(0));
        let Some(((creator, _), own)) = all.range(first_key..).next() else { return false };
        *creator == task && own.life != life
    }
}

/// Removes the groups of a task that has failed. Otherwise its next attempt would wait for their resources.
#[cold]
pub(crate) fn remove_of_failed(engine: &Arc<Engine>, task: TaskId) {
    remove_created_by(engine, task);
}

fn remove_created_by(engine: &Arc<Engine>, task: TaskId) {
    for group in Services::of(engine).groups.created_by(task) {
        remove(engine, group);
    }
}

/// Removes the groups of the current function. A function whose stream is dropped ends before its own code can remove its groups.
#[cold]
pub(crate) fn remove_of_interrupted(engine: &Arc<Engine>) {
    if let Some(task) = context::current_task()
        && task.head().kind() == TaskKind::Function
    {
        remove_created_by(engine, task.head().id);
    }
}

/// Records a new group of the current task, and returns the id of that task.
///
/// A constructor or a call that runs again loses the groups of its last run.
fn record_for_creator(engine: &Arc<Engine>, group: PlacementGroupId, ready: &Arc<ObjectCell<()>>) -> TaskId {
    let Some(task) = context::current_task() else { return context::current_id(engine) };
    let groups = &Services::of(engine).groups;
    let creator = task.head().id;
    let life = life_of(task.head());
    if groups.are_stale(creator, life) {
        remove_created_by(engine, creator);
    }
    let actor = match task.head().kind() {
        TaskKind::Method(actor) | TaskKind::Creation(actor) => Some(actor),
        _ => None,
    };
    groups.all.lock().insert((creator, group), OwnGroup { life, actor, ready: ready.clone() });
    creator
}

/// Removes the groups of an actor once it is killed or has failed for good.
fn remove_at_failure(engine: &Arc<Engine>, actor: ActorId) {
    let is_new = Services::of(engine).groups.watched.lock().insert(actor);
    if !is_new {
        return;
    }
    let weak_engine = Arc::downgrade(engine);
    let on_death = move |exit: Exit| {
        let Some(engine) = weak_engine.upgrade() else { return };
        let groups = &Services::of(&engine).groups;
        groups.watched.lock().remove(&actor);
        if exit.is_abnormal() {
            for group in groups.owned_by(actor) {
                remove(&engine, group);
            }
        }
    };
    engine.supervisor.watch(actor, Box::new(on_death));
}

/// Ties a new group to the failure or the cancellation of its creator, and returns the handle of the group.
fn finish_creation(
    engine: &Arc<Engine>,
    id: PlacementGroupId,
    creator: TaskId,
    ready: Arc<ObjectCell<()>>,
    bundles: Vec<ResourceSet>,
) -> PlacementGroup {
    let actor = Services::of(engine).groups.all.lock().get(&(creator, id)).and_then(|own| own.actor);
    if let Some(actor) = actor {
        remove_at_failure(engine, actor);
    }
    // The task may have been cancelled before the group was recorded.
    if let Some(task) = &context::current_task() {
        cancel_unplaced(task.head());
    }
    if context::is_cancelled() && ready.error().is_some() {
        // Removes the group again, since the cancelling thread may have tried that before the group was created.
        remove(engine, id);
    }
    let ready = ObjectRef::<()>::of(ready);
    let bundles: Arc<[ResourceSet]> = bundles.into();
    PlacementGroup { id, ready: OnceLock::from(ready), bundles: OnceLock::from(bundles) }
}

/// Removes the unplaced groups of a cancelled function, so that the function does not wait for them.
pub(crate) fn cancel_unplaced(task: &TaskHead) {
    if task.kind() != TaskKind::Function || !task.is_cancelled() {
        return;
    }
    let Some(engine) = context::engine_of(task) else { return };
    let groups = &Services::of(&engine).groups;
    for group in groups.created_by(task.id) {
        let ready = groups.all.lock().get(&(task.id, group)).map(|own| own.ready.clone());
        if let Some(ready) = ready
            && !ready.is_ready()
        {
            ready.fill(Err(task.cancelled_error()));
            remove(&engine, group);
        }
    }
}
