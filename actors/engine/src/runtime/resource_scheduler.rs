//! `ResourceScheduler`: the Actix actor that grants the resources of one process to its tasks and actors.
//!
//! All decisions are in [`core`]. Ordinary tasks bypass the scheduler: it lends CPUs to the [run queue](crate::runtime::run_queue), and
//! reclaims them when a task with any other demand needs them.

pub mod core;
mod turns;
mod waiting;

use std::{
    sync::{
        atomic::{AtomicI64, Ordering},
        Arc, OnceLock,
    },
    time::{Duration, Instant},
};

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    event_queue::{Doorbell, EventQueue},
    options::{ActorOptions, RunSettings, SchedulingStrategy, TaskOptions},
    placement::{check_demand, GroupError, GroupRequest, NodeResources},
    reply::{self, ReplySender},
    sorted::SortedMap,
};
use actinic_gcs::{spec::LabelSelector, Millis, PlacementGroupId, ResourceSet, TaskId};
use actix::prelude::*;
use parking_lot::Mutex;

use self::{
    core::{Role, SchedulerCore, SchedulerEffect},
    turns::Turns,
};
use crate::runtime::{
    context::{self, Cpu},
    engine::Engine,
    run_queue::Turn,
    task::{Grant, Task, TaskKind, TaskState},
};

/// Called when a placement group is placed for the first time, or with an error if it will never be placed.
pub type OnPlaced = Box<dyn FnOnce(Result<(), TaskError>) + Send>;

enum SchedulerEvent {
    Submit(Arc<dyn Task>),
    Help(Arc<dyn Task>, Option<u64>, ReplySender<Option<Grant>>),
    Cancelled,
    Finished(u64),
    Blocked(u64),
    Unblocked(u64),
    PermitsReturned(u32),
    CreateGroup(GroupRequest, OnPlaced, ReplySender<Result<(), GroupError>>),
    RemoveGroup(PlacementGroupId),
    Explain(TaskId, ReplySender<Option<String>>),
    Free(ReplySender<ResourceSet>),
    Room(ReplySender<ResourceSet>),
}

/// The port to the `ResourceScheduler`.
#[derive(Default)]
pub struct SchedulerPort {
    events: EventQueue<SchedulerEvent>,
    total: OnceLock<NodeResources>,
    groups: Mutex<SortedMap<PlacementGroupId, Vec<ResourceSet>>>,
    /// The number of threads that run tasks under a grant of another process, and do not wait.
    running_elsewhere: AtomicI64,
}

impl SchedulerPort {
    /// The number of threads that run tasks under a grant of another process, and do not wait.
    #[must_use]
    pub fn running_elsewhere(&self) -> i64 {
        self.running_elsewhere.load(Ordering::Acquire)
    }

    /// Submits a task that needs anything other than one CPU.
    pub fn submit(&self, task: Arc<dyn Task>) {
        self.events.push(SchedulerEvent::Submit(task));
    }

    /// Takes a submitted task out of its queue, for a thread that waits for it. See [`SchedulerCore::on_help`].
    #[must_use]
    pub fn grant_to_helper(&self, task: Arc<dyn Task>, holder: Option<u64>) -> Option<Grant> {
        let (reply, answer) = reply::channel();
        self.events.push(SchedulerEvent::Help(task, holder, reply));
        answer.recv().unwrap_or_default()
    }

    /// Reports that a submitted task has ended before it got its resources.
    pub fn cancelled(&self) {
        self.events.push(SchedulerEvent::Cancelled);
    }

    /// Returns the resources of a grant.
    pub fn finished(&self, grant: u64) {
        self.events.push(SchedulerEvent::Finished(grant));
    }

    /// Reports that the task of a grant blocks, so that others may use its CPU.
    pub fn blocked(&self, grant: u64) {
        if grant == Grant::ELSEWHERE {
            self.running_elsewhere.fetch_sub(1, Ordering::AcqRel);
            return;
        }
        self.events.push(SchedulerEvent::Blocked(grant));
    }

    /// Reports that the task of a grant continues.
    pub fn unblocked(&self, grant: u64) {
        if grant == Grant::ELSEWHERE {
            self.running_elsewhere.fetch_add(1, Ordering::AcqRel);
            return;
        }
        self.events.push(SchedulerEvent::Unblocked(grant));
    }

    /// Runs code of an actor on the actor's CPUs. Meanwhile a worker does not lend the CPUs of its lease, unless the code blocks.
    #[inline]
    pub(crate) fn run_on<R>(&self, cpu: Cpu, code: impl FnOnce() -> R) -> R {
        struct Counted<'a>(&'a SchedulerPort);
        impl Drop for Counted<'_> {
            fn drop(&mut self) {
                self.0.blocked(Grant::ELSEWHERE);
            }
        }
        let begins_lease = is_leased(cpu) && !is_leased(context::cpu());
        // With `Grant::ELSEWHERE`, `unblocked` and `blocked` only count this thread into and out of `running_elsewhere`.
        let _counted = if begins_lease {
            self.unblocked(Grant::ELSEWHERE);
            Some(Counted(self))
        } else {
            None
        };
        context::with_cpu(cpu, code)
    }

    /// Reports that the run queue has returned CPU permits.
    pub fn permits_returned(&self, count: u32) {
        self.events.push(SchedulerEvent::PermitsReturned(count));
    }

    /// The error for a task with an infeasible demand. Checked before the task is queued.
    #[must_use]
    pub fn refusal(&self, task: &str, options: &TaskOptions) -> Option<TaskError> {
        let TaskOptions { strategy, labels, .. } = options;
        let demand = options.resources();
        if let Some(error) = self.refusal_of(task, &demand, strategy, labels) {
            return Some(error);
        }
        let is_actor = false;
        self.child_refusal(task, &demand, strategy, labels, is_actor)
    }

    /// As [`SchedulerPort::refusal`], for an actor.
    #[must_use]
    pub fn actor_refusal(&self, class: &str, options: &ActorOptions) -> Option<TaskError> {
        let ActorOptions { demand, strategy, labels, .. } = options;
        if let Some(error) = self.refusal_of(class, demand, strategy, labels) {
            return Some(error);
        }
        let is_actor = true;
        self.child_refusal(class, demand, strategy, labels, is_actor)
    }

    fn child_refusal(
        &self,
        task: &str,
        demand: &ResourceSet,
        strategy: &SchedulingStrategy,
        labels: &LabelSelector,
        is_actor: bool,
    ) -> Option<TaskError> {
        let SchedulingStrategy::PlacementGroup { group, bundle } = strategy else { return None };
        let settings = RunSettings::of(labels);
        let groups = self.groups.lock();
        let bundles = groups.get(group)?;
        let reason = settings.group_refusal(bundles.iter(), *bundle, demand, is_actor)?;
        drop(groups);
        Some(TaskErrorKind::Infeasible { task: task.to_owned(), demand: demand.to_string(), reason }.into())
    }

    /// As [`SchedulerPort::refusal`], for a demand.
    #[must_use]
    pub fn refusal_of(
        &self,
        task: &str,
        demand: &ResourceSet,
        strategy: &SchedulingStrategy,
        labels: &LabelSelector,
    ) -> Option<TaskError> {
        if let Some(error) = invalid_demand(task, demand) {
            return Some(error);
        }
        let reason = self.why_infeasible(demand, strategy, labels)?;
        Some(TaskErrorKind::Infeasible { task: task.to_owned(), demand: demand.to_string(), reason }.into())
    }

    fn why_infeasible(
        &self,
        demand: &ResourceSet,
        strategy: &SchedulingStrategy,
        labels: &LabelSelector,
    ) -> Option<String> {
        let has_fitting_fallback = match strategy {
            SchedulingStrategy::LabelFallback(fallbacks) => fallbacks.iter().any(fits_embedded_node),
            _ => false,
        };
        if !fits_embedded_node(labels) && !has_fitting_fallback {
            return label_refusal(&RunSettings::conditions(labels));
        }
        match strategy {
            SchedulingStrategy::NodeLabel { hard, .. } if !fits_embedded_node(hard) => label_refusal(hard),
            SchedulingStrategy::PlacementGroup { group, bundle } => self.group_refusal(*group, *bundle, demand),
            _ => {
                let total = self.total.get()?;
                total.can_ever_fit(demand).err().map(|why| why.to_string())
            }
        }
    }

    fn group_refusal(&self, group: PlacementGroupId, bundle: Option<u32>, demand: &ResourceSet) -> Option<String> {
        let groups = self.groups.lock();
        let Some(bundles) = groups.get(&group) else { return Some(format!("there is no placement group {group}")) };
        match bundle {
            None if bundles.iter().any(|bundle| bundle.covers(demand)) => None,
            None => Some("no bundle of its placement group is large enough".to_owned()),
            Some(index) => match bundles.get(index as usize) {
                None => Some(format!("its placement group has {} bundles and none of index {index}", bundles.len())),
                Some(bundle) if !bundle.covers(demand) => Some(format!("bundle {index} has {bundle} only")),
                Some(_) => None,
            },
        }
    }

    /// Creates a placement group. `on_placed` is called once the bundles are reserved, or when the group is removed before that.
    ///
    /// Returns an error if the group can never be placed, and `None` after the shutdown.
    #[must_use]
    pub fn create_group(&self, request: GroupRequest, on_placed: OnPlaced) -> Option<Result<(), GroupError>> {
        let (reply, answer) = reply::channel();
        let id = request.id;
        let bundles = request.bundles.clone();
        self.groups.lock().insert(id, bundles);
        self.events.push(SchedulerEvent::CreateGroup(request, on_placed, reply));
        let result = answer.recv().ok();
        if result != Some(Ok(())) {
            self.groups.lock().remove(&id);
        }
        result
    }

    /// Removes a placement group. Its resources are free once its tasks have ended.
    pub fn remove_group(&self, group: PlacementGroupId) {
        self.groups.lock().remove(&group);
        self.events.push(SchedulerEvent::RemoveGroup(group));
    }

    /// Explains why a submitted task has not started. `None` if the task is not here.
    #[must_use]
    pub fn explain(&self, task: TaskId) -> Option<String> {
        let (reply, answer) = reply::channel();
        self.events.push(SchedulerEvent::Explain(task, reply));
        answer.recv().unwrap_or_default()
    }

    /// The free resources. CPUs that are lent to the run queue count as free.
    #[must_use]
    pub fn free(&self) -> Option<ResourceSet> {
        let (reply, answer) = reply::channel();
        self.events.push(SchedulerEvent::Free(reply));
        answer.recv().ok()
    }

    /// The largest demand that could be served now. `None` after the shutdown.
    #[must_use]
    pub fn room(&self) -> Option<ResourceSet> {
        let (reply, answer) = reply::channel();
        self.events.push(SchedulerEvent::Room(reply));
        answer.recv().ok()
    }

    pub(crate) fn disconnect(&self) {
        self.events.disconnect();
        self.events.drop_all();
    }
}

/// Whether the selector accepts the node of an embedded runtime, which has no labels.
fn fits_embedded_node(wanted: &LabelSelector) -> bool {
    wanted.fits(&Default::default())
}

fn label_refusal(wanted: &LabelSelector) -> Option<String> {
    if fits_embedded_node(wanted) {
        return None;
    }
    Some(format!("it needs a node where {wanted}, but the node of an embedded runtime has no labels"))
}

/// The error for a demand that no node can ever meet: an invalid quantity, or more than one GPU but not a whole number.
#[must_use]
pub fn invalid_demand(task: &str, demand: &ResourceSet) -> Option<TaskError> {
    let reason = if let Err(invalid) = demand.check() {
        invalid.to_string()
    } else if let Err(invalid) = check_demand(demand) {
        invalid.to_string()
    } else {
        return None;
    };
    let task = task.to_owned();
    let demand = demand.to_string();
    Some(TaskErrorKind::Infeasible { task, demand, reason }.into())
}

/// Whether the scheduler of another process has granted `cpu`.
#[inline]
fn is_leased(cpu: Cpu) -> bool {
    matches!(cpu, Cpu::Granted(Grant::ELSEWHERE))
}

fn role_of(task: &dyn Task) -> Role {
    let head = task.head();
    if matches!(head.kind(), TaskKind::Creation(_)) {
        return Role::Actor;
    }
    match &head.options {
        Some(options) if RunSettings::of(&options.labels).ancestors.is_some() => Role::Child,
        _ => Role::Task,
    }
}

/// The error for a placement group that can never be placed.
#[must_use]
pub fn group_refused(group: PlacementGroupId, why: &str) -> TaskError {
    let task = format!("placement group {group}");
    let demand = "its bundles".to_owned();
    TaskErrorKind::Infeasible { task, demand, reason: why.to_owned() }.into()
}

/// A turn of the run queue that runs a task with its granted resources.
pub struct GrantedTurn {
    task: Arc<dyn Task>,
    grant: u64,
}

impl GrantedTurn {
    /// The turn in which `task` runs or is polled with its grant.
    #[must_use]
    pub fn of(task: Arc<dyn Task>, grant: &Grant) -> Arc<Self> {
        Arc::new(Self { task, grant: grant.id })
    }
}

impl Turn for GrantedTurn {
    fn run(self: Arc<Self>, engine: &Arc<Engine>) {
        if self.task.head().claim() {
            // With `Grant::ELSEWHERE`, `unblocked` and `blocked` only count this thread into and out of `running_elsewhere`.
            let is_elsewhere = self.grant == Grant::ELSEWHERE;
            if is_elsewhere {
                engine.scheduler.unblocked(self.grant);
            }
            context::with_cpu(Cpu::Granted(self.grant), || self.task.clone().execute(engine));
            if is_elsewhere {
                engine.scheduler.blocked(self.grant);
            }
        } else if self.task.head().is_cancelled() {
            // The task was cancelled between grant and start.
            engine.scheduler.finished(self.grant);
        }
    }
}

pub struct ResourceScheduler {
    engine: Arc<Engine>,
    core: SchedulerCore<Arc<dyn Task>>,
    turns: Turns,
    /// The callbacks of the groups that are not placed yet.
    on_placed: SortedMap<PlacementGroupId, OnPlaced>,
    effects: Vec<SchedulerEffect<Arc<dyn Task>>>,
    began: Instant,
    is_tick_scheduled: bool,
}

/// The interval of the ticks while tasks or groups wait.
const TICK: Duration = Duration::from_millis(40);

impl ResourceScheduler {
    /// Creates the scheduler of `engine`. The run queue has all whole CPUs at first.
    #[must_use]
    pub fn new(engine: Arc<Engine>) -> Self {
        let resources = NodeResources::new(engine.config.resources.clone());
        let _ = engine.scheduler.total.set(resources.clone());
        // On a cluster, task options name the node of the process, so the core gets the node's id instead of the engine's id.
        let id = engine.config.cluster.as_ref().map_or(engine.id, |cluster| cluster.me().node);
        let core = SchedulerCore::new(id, resources);
        Self {
            engine,
            core,
            turns: Turns::default(),
            on_placed: SortedMap::new(),
            effects: Vec::new(),
            began: Instant::now(),
            is_tick_scheduled: false,
        }
    }

    fn submit(&mut self, task: Arc<dyn Task>) {
        let (demand, strategy) = turns::demand_of(&*task);
        self.core.on_submit_as(role_of(&*task), task, demand, strategy, &mut self.effects);
    }

    /// Gives the core the task that has waited behind `task`. Returns whether there is one.
    fn submit_next(&mut self, task: &dyn Task) -> bool {
        let Some(next) = self.turns.on_left(task) else { return false };
        self.submit(next);
        true
    }

    fn on_event(&mut self, event: SchedulerEvent) {
        let effects = &mut self.effects;
        match event {
            SchedulerEvent::Submit(task) => {
                if let Some(task) = self.turns.admit(task) {
                    self.submit(task);
                }
            }
            SchedulerEvent::Help(task, holder, reply) => {
                let demand = task.head().options.as_ref().map(|options| options.resources()).unwrap_or_default();
                let granted = self.core.on_help(|other| Arc::ptr_eq(other, &task), &demand, holder, effects);
                if granted.is_some() {
                    self.submit_next(&*task);
                }
                // The helper holds another reference to the task, so this drop runs no user code.
                drop(task);
                let _ = reply.send(granted.map(|(id, gpus)| Grant { id, gpus: gpus.into() }));
            }
            SchedulerEvent::Cancelled => {
                self.core.on_cancelled(|task| task.head().state() == TaskState::Done, effects);
            }
            SchedulerEvent::Finished(grant) => self.core.on_finished(grant, self.engine.run_queue.has_tasks(), effects),
            SchedulerEvent::Blocked(grant) => self.core.on_blocked(grant, effects),
            SchedulerEvent::Unblocked(grant) => self.core.on_unblocked(grant),
            SchedulerEvent::PermitsReturned(count) => self.core.on_permits_returned(count, effects),
            SchedulerEvent::CreateGroup(request, on_placed, reply) => {
                let group = request.id;
                self.on_placed.insert(group, on_placed);
                let result = self.core.on_create_group(request, effects);
                if result.is_err() {
                    self.on_placed.remove(&group);
                }
                let _ = reply.send(result);
            }
            SchedulerEvent::RemoveGroup(group) => {
                self.core.on_remove_group(group, effects);
                if let Some(on_placed) = self.on_placed.remove(&group) {
                    on_placed(Err(group_refused(group, "it was removed before it was placed")));
                }
            }
            SchedulerEvent::Explain(task, reply) => {
                let _ = reply.send(self.core.explain(|other| other.head().id == task));
            }
            SchedulerEvent::Room(reply) => {
                let _ = reply.send(self.core.largest_demand());
            }
            SchedulerEvent::Free(reply) => {
                let _ = reply.send(self.core.free());
            }
        }
    }

    fn dispatch(&mut self, ctx: &mut Context<Self>) {
        loop {
            self.core.dispatch(&mut self.effects);
            let has_submitted = self.carry_out();
            if !has_submitted {
                break;
            }
        }
        if self.core.waits_for_time() && !self.is_tick_scheduled {
            self.is_tick_scheduled = true;
            ctx.run_later(TICK, |this, ctx| {
                this.is_tick_scheduled = false;
                this.core.on_time(Millis(this.began.elapsed().as_millis() as u64));
                this.dispatch(ctx);
            });
        }
    }

    /// Returns whether the core has got further tasks.
    fn carry_out(&mut self) -> bool {
        let mut has_submitted = false;
        for effect in std::mem::take(&mut self.effects) {
            let have_left = match &effect {
                SchedulerEffect::Start { task, .. } | SchedulerEffect::Fail { task, .. } => std::slice::from_ref(task),
                SchedulerEffect::Discard(tasks) => tasks,
                _ => &[],
            };
            for task in have_left {
                has_submitted |= self.submit_next(&**task);
            }
            match effect {
                SchedulerEffect::Start { task, grant, gpus } => {
                    let grant = Arc::new(Grant { id: grant, gpus: gpus.into() });
                    task.head().set_grant(grant.clone());
                    self.engine.run_queue.push_turn(GrantedTurn::of(task, &grant));
                }
                SchedulerEffect::Fail { task, reason } => {
                    let head = task.head();
                    let demand =
                        head.options.as_ref().map(|options| options.resources().to_string()).unwrap_or_default();
                    let name = head.name().to_owned();
                    let error = TaskErrorKind::Infeasible { task: name, demand, reason }.into();
                    // `fail` runs in a callback, since it drops the arguments, which runs user code.
                    self.engine.call_back("a task's end", move |_| task.fail(error));
                }
                SchedulerEffect::Discard(tasks) => {
                    self.engine.call_back("the drop of cancelled tasks", move |_| drop(tasks))
                }
                SchedulerEffect::Lend(count) => self.engine.run_queue.lend(count),
                SchedulerEffect::Reclaim(count) => {
                    self.engine.run_queue.reclaim(count);
                    self.engine.settle_permits();
                }
                SchedulerEffect::Placed(group) => {
                    if let Some(on_placed) = self.on_placed.remove(&group) {
                        on_placed(Ok(()));
                    }
                }
            }
        }
        has_submitted
    }
}

impl Actor for ResourceScheduler {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.engine.scheduler.events.connect(ctx.address().recipient());
    }
}

impl Handler<Doorbell> for ResourceScheduler {
    type Result = ();

    fn handle(&mut self, _: Doorbell, ctx: &mut Context<Self>) {
        let engine = self.engine.clone();
        engine.scheduler.events.drain(|event| self.on_event(event));
        // One dispatch serves the whole batch of events.
        self.dispatch(ctx);
    }
}
