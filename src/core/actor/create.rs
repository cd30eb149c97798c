//! Creates actors in this process.
//!
//! If an actor cannot be created, the calls of its handle return the error, or `try_remote` returns it at once.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::CoreWorker,
    data::codec,
    error::{sentence, TaskError, TaskErrorKind},
    gcs::client::GcsError,
    options::{ActorOptions, GroupContext, Lifetime, RunSettings, SchedulingStrategy},
    report,
    runtime::{
        actor::{
            cell::{ActorParts, OnChildDeath},
            ActorCell, AnyActor, CheckpointFns, Extras, Factory, StateCodec,
        },
        context::{self, group, ThreadState},
        counters::Count,
        engine::Engine,
        resource_scheduler::invalid_demand,
        task::{TaskHead, TaskKind},
    },
    supervision::{Exit, RestartPolicy, SupervisorId},
};
use actinic_gcs::{
    spec::{self, ActorSpec, Limit},
    tables::{IfExists, TableError},
    ActorId, TaskId,
};
use serde::{de::DeserializeOwned, Serialize};

use super::{
    class::{erased, ClassEntry},
    remote, ActorClass, ActorHandle, AnyHandle, Handle,
};
use crate::{
    error::{Error, Result},
    runtime::{
        running,
        services::{Services, StopBy},
    },
    task::task_cell::args::{AnyArgs, ArgSlot},
    work::rehearsal,
};

/// The options of an actor of class `A`, with the functions that save its state.
pub struct Creation<A> {
    /// The options.
    pub options: ActorOptions,
    /// The functions that save and load the state, if checkpoints are enabled.
    pub checkpoints: Option<CheckpointFns<A>>,
    /// Whether the actor lives in this process, also on a cluster.
    pub is_in_process: bool,
}

impl<A> Default for Creation<A> {
    fn default() -> Self {
        Self { options: ActorOptions::default(), checkpoints: None, is_in_process: false }
    }
}

/// Saves and loads a state like the value of an object.
#[must_use]
pub fn checkpoint_fns<A: Serialize + DeserializeOwned + 'static>(every: u64) -> CheckpointFns<A> {
    CheckpointFns {
        every,
        save: |state| codec::encode(state).map(Into::into).map_err(|error| sentence(&error)),
        load: |parts| codec::decode(parts).map_err(|error| sentence(&error)),
        replay: super::replay::replay,
    }
}

/// Creates an actor. If that fails, the calls of its handle return the error.
pub fn create<A: ActorClass>(args: A::Args, creation: Creation<A>) -> A::Handle {
    match try_create(args, creation) {
        Ok(handle) => handle,
        Err(error) => A::Handle::from_raw(failed(A::NAME, error).cast()),
    }
}

fn failed(class: &str, error: Error) -> AnyHandle {
    let error: TaskError = match error {
        Error::Task(error) => error,
        other => {
            TaskErrorKind::ActorDied { actor: class.to_owned(), method: "new".to_owned(), reason: other.to_string() }
                .into()
        }
    };
    AnyHandle::nowhere(error)
}

/// Creates an actor.
///
/// # Errors
/// If the name is taken, the demand can never be met, an option is invalid, or no runtime is running.
pub fn try_create<A: ActorClass>(args: A::Args, creation: Creation<A>) -> Result<A::Handle> {
    let Creation { options, checkpoints, is_in_process } = creation;
    let creation = AnyCreation { options, checkpoints: erased(checkpoints), is_in_process };
    let handle = create_as(const { ClassEntry::of::<A>() }, Box::new(ArgSlot::new(Some(args))), creation)?;
    Ok(A::Handle::from_raw(handle.cast()))
}

/// A [`Creation`] of any class.
pub(super) struct AnyCreation {
    pub(super) options: ActorOptions,
    pub(super) checkpoints: Option<Box<dyn StateCodec>>,
    is_in_process: bool,
}

fn create_as(class: &'static ClassEntry, args: Box<dyn AnyArgs>, mut creation: AnyCreation) -> Result<AnyHandle> {
    check(class, &creation)?;
    if rehearsal::is_on() {
        return Err(rehearsal::record(class.name, &|encoder| drop(args.export(encoder))).into());
    }
    context::with_thread(|thread| {
        let engine = thread.engine();
        if let Some(id) = creation.options.supervisor
            && !SupervisorId(id).is_in_range(engine.supervisor_range())
        {
            let hint = "it belongs to another runtime; call `enter` on that runtime first".to_owned();
            return Err(Error::Setting { name: "supervisor", value: id.to_string(), hint });
        }
        let is_local = creation.is_in_process || class.is_in_process;
        let ActorOptions { strategy, labels, name, lifetime, get_if_exists, .. } = &mut creation.options;
        let runs_in_worker = engine.config.cluster.is_some() && !is_local;
        // An actor that several creators share inherits from none of them.
        if runs_in_worker && !*get_if_exists && context::variables::are_inherited(engine) {
            context::variables::inherit(labels);
        }
        if let Some(hint) = RunSettings::of(labels).refusal(runs_in_worker) {
            return Err(Error::Setting { name: "env_var", value: class.name.to_owned(), hint });
        }
        let can_join_group = !is_local && name.is_none() && *lifetime == Lifetime::Job;
        if let Some(parent_group) = group::of_child(strategy)
            && can_join_group
        {
            group::adopt(parent_group, strategy, labels);
        }
        // An actor of this process is found without the control store.
        if creation.options.get_if_exists
            && let Some(name) = &creation.options.name
        {
            let namespace = creation.options.namespace.as_ref().unwrap_or(&engine.config.namespace);
            if let Some(cell) = engine.actors.find(namespace, name) {
                let found = typed(class, engine, cell, name)?;
                if let Some(found) = found {
                    return Ok(found);
                }
            }
        }
        let is_supervised = creation.options.supervisor.is_some();
        let ends_with_job = creation.options.lifetime == Lifetime::Job || engine.config.cluster.is_none();
        let stops_in_order = ends_with_job && (is_supervised || class.hooks.stopping.is_some());
        let (parent, task) = context::next_child(engine);
        let core = if is_local { None } else { CoreWorker::of(engine) };
        let handle = match core {
            Some(core) => remote::create(class, &core, thread, (parent, task), args, &creation)?,
            None => create_here(class, thread, (parent, task), args, creation)?,
        };
        let id = ActorId::of_creation(task);
        let is_child = parent != engine.driver.id();
        // With `get_if_exists`, the handle can refer to an existing actor, which has another id.
        if (stops_in_order || is_child) && handle.id() == Ok(id) {
            on_created(engine, id, &handle, stops_in_order, is_supervised);
        }
        Ok(handle)
    })?
}

/// Refuses invalid options.
fn check(class: &'static ClassEntry, creation: &AnyCreation) -> Result<()> {
    if class.is_entity {
        return Err(Error::Unsupported(format!(
            "{} is a class of entities; use `of(key)`, not `remote(..)`",
            class.name
        )));
    }
    if let Some(error) = invalid_demand(class.name, &creation.options.demand) {
        return Err(error.into());
    }
    if creation.options.max_pending_calls == 0 {
        let hint = "a call waits in the mailbox until it starts, so the limit must be at least 1".to_owned();
        return Err(Error::Setting { name: "max_pending_calls", value: "0".to_owned(), hint });
    }
    if creation.options.replay_calls && creation.checkpoints.is_none() {
        let hint = "a checkpoint ends the log, so set checkpoint_every, too".to_owned();
        return Err(Error::Setting { name: "replay_calls", value: "true".to_owned(), hint });
    }
    if creation.options.restarts.policy == RestartPolicy::Always {
        let hint = "an actor that is stopped does not restart; call `restart()` instead of `stop()`, \
                    or start an Actix actor with `actinic::supervise`";
        return Err(Error::Setting { name: "restart_policy", value: "Always".to_owned(), hint: hint.to_owned() });
    }
    warn_of_missing_restarts(class.name, &creation.options);
    check_groups(class, &creation.options)
}

fn warn_of_missing_restarts(class: &str, options: &ActorOptions) {
    let restarts = &options.restarts;
    if options.supervisor.is_some() && restarts.max == Some(0) && restarts.policy != RestartPolicy::Never {
        report::warn_once(&format!(
            "`{class}` has a supervisor, but its first panic ends it; set `max_restarts`, which is 0 by default"
        ));
    }
}

/// Connects a new actor to its parent's hook `on_child_death`, and registers it to be stopped in a drain.
fn on_created(engine: &Arc<Engine>, id: ActorId, handle: &AnyHandle, stops_in_order: bool, is_supervised: bool) {
    let kind = context::current_task().map(|task| task.head().kind());
    if let Some(TaskKind::Method(parent) | TaskKind::Creation(parent)) = kind
        && let Some(on_child_death) = engine.actors.get(parent).and_then(AnyActor::child_watcher)
    {
        handle.on_death(move |exit| on_child_death(id, exit));
    }
    if stops_in_order {
        let weak = handle.downgrade();
        let stop = StopBy::Itself(Arc::new(move || weak.upgrade().map(|handle| handle.stop_for_drain())));
        handle.after_death(Services::stop_in_order(engine, id, is_supervised, stop));
    }
}

/// Creates the callback that calls the hook `on_child_death` of `parent`.
pub fn child_watcher<A: ActorClass>(parent: Arc<dyn AnyActor>, call: fn(&A::Handle, ActorId, Exit)) -> OnChildDeath {
    let parent = Arc::downgrade(&parent.into_cell());
    Box::new(move |child, exit| {
        if let Some(handle) = AnyHandle::unless_ending(&parent) {
            context::with_essential_calls(|| call(&A::Handle::from_raw(handle.cast()), child, exit));
        }
    })
}

fn create_here(
    class: &'static ClassEntry,
    thread: &ThreadState,
    (parent, task): (TaskId, TaskId),
    args: Box<dyn AnyArgs>,
    AnyCreation { mut options, checkpoints, .. }: AnyCreation,
) -> Result<AnyHandle> {
    let engine = thread.engine();
    let namespace = options.namespace.clone().unwrap_or_else(|| engine.config.namespace.clone());
    let name = options.name.clone();
    let is_on_cluster = engine.config.cluster.is_some();
    if is_on_cluster && has_demand_or_placement(&options) {
        let why = "it lives in the process that creates it, so on a cluster it can have no resources and no placement";
        return Err(Error::Unsupported(format!("{} is an in-process actor: {why}", class.name)));
    }
    if let Some(error) = engine.scheduler.actor_refusal(class.name, &options) {
        return Err(error.into());
    }
    let id = ActorId::of_creation(task);
    let dependencies = args.objects();
    let head =
        TaskHead::new(task, parent, &class.name, TaskKind::Creation(id), args.dependencies(), demand_options(&options));
    group::enter(&head, GroupContext::of_actor(&options));
    options.namespace = Some(namespace.clone());
    // On a cluster, the name of an in-process actor is known only in its process.
    let _names_guard =
        if is_on_cluster && name.is_some() { Some(Services::of(engine).local_names.lock()) } else { None };
    let found = if !is_on_cluster {
        let checkpoint_every = checkpoints.as_ref().map(|fns| fns.every());
        register(class, engine, id, task, &options, checkpoint_every)?
    } else if let Some(name) = &name {
        holder_of(class, engine, &namespace, name, options.get_if_exists)?
    } else {
        None
    };
    if let Some(found) = found {
        return Ok(found);
    }
    let factory = factory(class, args, is_built_once(&options));
    let has_async_readers = (class.methods)().has_async_readers;
    let extras = Extras::of(&class.hooks, class.has_arbiter, None);
    let parts = ActorParts {
        head,
        options,
        factory,
        dependencies,
        checkpoints,
        state: (class.empty_state)(),
        has_async_readers,
        extras,
    };
    let cell = ActorCell::new(engine, parts);
    let handle = ActorHandle::here(cell.clone());
    if let Some(name) = &name {
        engine.actors.name(&namespace, name, id);
    }
    thread.counters.add(Count::ActorsCreated, 1);
    let Some(running) = running(engine) else {
        let error: TaskError = TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() }.into();
        return Err(error.into());
    };
    running.start_actor(cell, thread);
    running.pace_creator(id);
    Ok(handle)
}

fn has_demand_or_placement(options: &ActorOptions) -> bool {
    demand_options(options).is_some() || !RunSettings::conditions(&options.labels).is_empty()
}

/// Returns the in-process actor with this name if `get_if_exists` is set, and `None` if the name is free. May wait for the actor's end.
fn holder_of(
    class: &'static ClassEntry,
    engine: &Arc<Engine>,
    namespace: &str,
    name: &str,
    get_if_exists: bool,
) -> Result<Option<AnyHandle>> {
    let Some(cell) = engine.actors.find(namespace, name) else { return Ok(None) };
    if get_if_exists {
        let found = typed(class, engine, cell.clone(), name)?;
        if found.is_some() {
            return Ok(found);
        }
    }
    let has_ended = engine.wait_for_end(&*cell);
    if !has_ended {
        return Err(Error::NameTaken { name: name.to_owned(), namespace: namespace.to_owned() });
    }
    Ok(None)
}

/// Checks that the options declare the concurrency group of each method. If no group is declared, all methods use the default group.
fn check_groups(class: &'static ClassEntry, options: &ActorOptions) -> Result<()> {
    let declared: Vec<&str> = options.concurrency_groups.iter().map(|(name, _)| name.as_str()).collect();
    let used = &(class.methods)().groups;
    if !declared.is_empty()
        && let Some(group) = used.iter().find(|group| !declared.contains(group))
    {
        let hint = format!("a method belongs to the group '{group}'; correct the name, or declare this group, too");
        return Err(Error::Setting { name: "concurrency_group", value: declared.join(", "), hint });
    }
    Ok(())
}

/// The resources or the placement group that the constructor waits for. `None` if it can start at once.
fn demand_options(options: &ActorOptions) -> Option<Arc<actinic_actors::options::TaskOptions>> {
    if options.demand.is_empty() && options.strategy == SchedulingStrategy::Default {
        return None;
    }
    Some(Arc::new(actinic_actors::options::TaskOptions {
        demand: Some(options.demand.clone()),
        strategy: options.strategy.clone(),
        ..Default::default()
    }))
}

/// Whether the constructor runs only once, because the first crash ends the actor. A supervised actor never qualifies, since it may
/// restart together with its siblings.
pub(super) fn is_built_once(options: &ActorOptions) -> bool {
    options.restarts.max == Some(0) && options.supervisor.is_none()
}

/// A factory that runs the constructor with its arguments. The arguments are kept for restarts, unless `runs_once` is set.
pub(super) fn factory(class: &'static ClassEntry, args: Box<dyn AnyArgs>, runs_once: bool) -> Factory {
    let keeps_args = !runs_once;
    Box::new(move || {
        let Some(resolved) = args.resolve(keeps_args) else {
            let message = "the constructor's arguments were not kept, since the actor has no restarts";
            return Err(TaskErrorKind::codec(class.name, message.to_owned()));
        };
        let params = resolved?;
        class.build(params)
    })
}

/// The longest wait for a name that another process may be about to free.
pub(super) const NAME_PATIENCE: Duration = Duration::from_secs(1);
/// The longest wait for the control store to record the death of an actor that has ended in this process. This is longer than the
/// delay before a lost record is sent again.
const DEATH_PATIENCE: Duration = Duration::from_secs(10);

/// The specification for the control store.
pub(super) fn spec_of(
    class: &'static ClassEntry,
    engine: &Engine,
    id: ActorId,
    creation_task: TaskId,
    options: &ActorOptions,
    checkpoint_every: Option<u64>,
) -> ActorSpec {
    let mut max_concurrency: u32 = 0;
    for limit in options.concurrency_limits((class.methods)().has_async_readers) {
        let limit = u32::try_from(limit.max(1)).unwrap_or(u32::MAX);
        max_concurrency = max_concurrency.saturating_add(limit);
    }
    ActorSpec {
        id,
        class: class.id(),
        class_name: class.name.into(),
        creation_task,
        name: options.name.as_deref().map(Into::into),
        namespace: options.namespace.as_deref().unwrap_or_default().into(),
        lifetime: match options.lifetime {
            Lifetime::Job => spec::Lifetime::Job(engine.config.job),
            Lifetime::Detached => spec::Lifetime::Detached,
        },
        max_restarts: match options.restarts.max {
            // A supervised actor is unlimited here, since a restart with its group does not count towards the actor's own limit.
            Some(times) if options.restarts.window.is_none() && options.supervisor.is_none() => Limit::AtMost(times),
            _ => Limit::Unlimited,
        },
        max_task_retries: match options.max_task_retries {
            u32::MAX => Limit::Unlimited,
            times => Limit::AtMost(times),
        },
        max_concurrency,
        max_pending_calls: Limit::AtMost(u32::try_from(options.max_pending_calls).unwrap_or(u32::MAX)),
        overflow: options.overflow,
        checkpoint_every: checkpoint_every.map(|calls| u32::try_from(calls).unwrap_or(u32::MAX)),
        resources: options.demand.clone(),
        owner: None,
    }
}

/// Registers the actor in the control store, which ensures that names are unique. With `get_if_exists`, returns the actor that already
/// has the name.
fn register(
    class: &'static ClassEntry,
    engine: &Arc<Engine>,
    id: ActorId,
    creation_task: TaskId,
    options: &ActorOptions,
    checkpoint_every: Option<u64>,
) -> Result<Option<AnyHandle>> {
    let spec = spec_of(class, engine, id, creation_task, options, checkpoint_every);
    if spec.name.is_none() {
        let is_restart = false;
        engine.gcs.actor_created(spec, engine.urgency_of(options, is_restart));
        return Ok(None);
    }
    let namespace = options.namespace.clone().unwrap_or_default();
    let mut until = Instant::now() + DEATH_PATIENCE;
    loop {
        let (name, holder) = match engine.gcs.register_actor(spec.clone(), IfExists::Fail) {
            Ok(_) => return Ok(None),
            Err(GcsError::Refused(TableError::NameTaken { name, holder, .. })) => (name, holder),
            Err(error) => return Err(Error::Gcs(error)),
        };
        let stays_taken = match engine.actors.get(holder) {
            Some(cell) => {
                if options.get_if_exists {
                    let found = typed(class, engine, cell.clone(), &name)?;
                    if found.is_some() {
                        return Ok(found);
                    }
                }
                let has_ended = engine.wait_for_end(&*cell);
                until = Instant::now() + DEATH_PATIENCE;
                !has_ended
            }
            // The holder has just ended, or another thread is creating it. Wait briefly for it to appear in the directory.
            None => {
                let _ = engine.actors.wait_until(holder, true, Duration::from_millis(1));
                Instant::now() >= until
            }
        };
        if stays_taken {
            return Err(Error::NameTaken { name, namespace });
        }
    }
}

/// Checks the class of a local actor that was found by name, and returns a handle to it. `None` if the actor is ending.
pub(super) fn typed(
    class: &'static ClassEntry,
    engine: &Engine,
    cell: Arc<dyn AnyActor>,
    name: &str,
) -> Result<Option<AnyHandle>> {
    if engine.has_ended(&*cell) {
        return Ok(None);
    }
    let cell = cell.into_cell();
    if cell.class() != class.state_id() {
        return Err(Error::WrongClass { name: name.to_owned(), class: class.name });
    }
    let may_revive = true;
    Ok(ActorHandle::to(&cell, may_revive))
}
