//! Actors in other processes of a cluster: creation, lookup and hosting. A constructor is sent once all its arguments are ready.

use std::{
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::{actor_client::RemoteActor, Classes, CoreWorker},
    data::codec::Parts,
    error::{TaskError, TaskErrorKind},
    gcs::client::{GcsError, GcsPort},
    options::{ActorOptions, GroupContext, Lifetime, OverflowPolicy, RestartOptions, SchedulingStrategy},
    panics::{self, Contained},
    protocol::{HostActor, NewActor, ProcessId, WireActor, WireArg},
    runtime::{
        actor::{cell::ActorParts, is_dropping_here, ActorCell, AnyActor, Extras, Factory, StateCodec},
        cluster_port::disconnected,
        context::{self, ThreadState},
        counters::Count,
        received::ReceivedArgs,
        slot::{Dependent, Waiter},
        task::{Grant, TaskEncoder, TaskHead, TaskKind},
    },
};
use actinic_gcs::{
    spec::{self, ActorInfo, ActorLocation},
    tables::{ActorWrite, IfExists, Reply, TableError},
    ActorId, FunctionId, ObjectId, ResourceSet, TaskId,
};
use parking_lot::Mutex;

use super::{all_methods, built_in, RegisteredClass};
use crate::actor::{
    class::ClassEntry,
    create::{factory, is_built_once, spec_of, AnyCreation, NAME_PATIENCE},
    entity_port::{entities, noting_timers},
    stop::{self, Stop},
    ActorClass, ActorHandle, AnyHandle,
};
use crate::{
    actor::method::Method,
    error::{Error, Result},
    runtime::running,
    task::task_cell::args::{dropped, AnyArgs},
};

/// The ids of all classes and methods of this executable.
#[must_use]
pub fn registered_ids() -> Vec<FunctionId> {
    let classes = classes();
    classes.actors.into_keys().chain(classes.methods.into_keys()).collect()
}

/// All classes of this executable.
pub(crate) fn classes() -> Classes {
    let mut classes = Classes::default();
    let built_in_classes = built_in().map(|(class, _)| class);
    for class in inventory::iter::<RegisteredClass>.into_iter().chain(built_in_classes) {
        classes.actors.insert((class.id)(), class.import);
    }
    let methods = all_methods().flat_map(|block| block.methods);
    classes.methods.extend(methods.map(|method| ((method.id)(), method.import)));
    classes.methods.insert(Stop::id(), stop::import);
    classes.direct = (entities().direct)();
    classes
}

// --- creating --------------------------------------------------------------------------------------------------------

/// Creates an actor in the cluster.
pub(in crate::actor) fn create(
    class: &'static ClassEntry,
    core: &Arc<CoreWorker>,
    thread: &ThreadState,
    (parent, task): (TaskId, TaskId),
    args: Box<dyn AnyArgs>,
    creation: &AnyCreation,
) -> Result<AnyHandle> {
    if core.link.is_gone() {
        return Err(disconnected().into());
    }
    let engine = thread.engine();
    let mut options = creation.options.clone();
    options.namespace.get_or_insert_with(|| engine.config.namespace.clone());
    let checkpoint_every = creation.checkpoints.as_ref().map(|fns| fns.every());
    let id = ActorId::of_creation(task);
    // A supervised actor is never detached, since it ends with the process of its supervisor.
    let is_detached = options.lifetime == Lifetime::Detached && options.supervisor.is_none();
    let owner = core.link.owner_of_new(is_detached);
    let mut spec = spec_of(class, engine, id, task, &options, checkpoint_every);
    if !is_detached {
        spec.lifetime = spec::Lifetime::Job(engine.config.job);
    }
    spec.owner = Some(ActorLocation { node: owner.node, worker: owner.worker });
    if options.name.is_some() {
        let register_within = |patience| register(class, core, &engine.gcs, &spec, options.get_if_exists, patience);
        // The task keeps its CPU during a first, brief wait. Otherwise many tasks that want the same name would all start, although only
        // one of them can continue.
        let registered = match register_within(BRIEF_PATIENCE) {
            Err(Error::NameTaken { .. }) => {
                let patience = if options.get_if_exists { ENDING_PATIENCE } else { NAME_PATIENCE };
                actinic_actors::runtime::blocking::blocked(engine, || register_within(patience))
            }
            other => other,
        };
        if let Some(existing) = registered? {
            return Ok(existing);
        }
    }
    let wire = wire_of(class, &spec);
    let is_movable = codec_for_move(class).is_some();
    let actor = core.actors.declare(NewActor { spec, owner, parent, options, is_movable }, wire);
    thread.counters.add(Count::ActorsCreated, 1);
    // The arguments of a detached actor are sent with the request, because it outlives this process.
    if !actor.wire().detached {
        args.promote(thread);
    }
    construct_when_ready(core, &actor, args);
    Ok(ActorHandle::there(actor))
}

/// The longest wait for the end of an actor that cannot be shared, because it has no handle left.
const ENDING_PATIENCE: Duration = Duration::from_secs(10);

/// The longest wait for a name during which the task keeps its CPU.
const BRIEF_PATIENCE: Duration = Duration::from_millis(100);

/// Registers a named actor. With `get_if_exists`, returns the actor that already has the name.
fn register(
    class: &'static ClassEntry,
    core: &Arc<CoreWorker>,
    gcs: &GcsPort,
    spec: &spec::ActorSpec,
    get_if_exists: bool,
    patience: Duration,
) -> Result<Option<AnyHandle>> {
    let if_exists = if get_if_exists { IfExists::Get } else { IfExists::Fail };
    let may_extend_wait = patience > BRIEF_PATIENCE;
    let mut began = Instant::now();
    let mut until = began + patience;
    let mut last_holder = None;
    loop {
        let holder = match gcs.write(ActorWrite::Register { spec: Box::new(spec.clone()), if_exists }) {
            Ok(Reply::Registered { actor, created: false }) if actor != spec.id => {
                let info = if core.actors.has_ended(actor) { None } else { gcs.actor(actor)? };
                if let Some(info) = info {
                    let existing = found(class, core, info)?;
                    if existing.is_some() {
                        return Ok(existing);
                    }
                }
                actor
            }
            Ok(_) => return Ok(None),
            Err(GcsError::Refused(TableError::NameTaken { holder, .. })) => holder,
            Err(error) => return Err(Error::Gcs(error)),
        };
        // The wait starts again for each new holder, because a new holder shows that the name was free in between.
        if get_if_exists && last_holder != Some(holder) {
            last_holder = Some(holder);
            began = Instant::now();
            until = began + patience;
        }
        // Extend the wait while the holder is starting, since the start of a worker can take longer than a call.
        if may_extend_wait && began.elapsed() < ENDING_PATIENCE && core.actors.is_starting_unheld(holder) {
            until = Instant::now() + patience;
        }
        if !core.actors.has_ended(holder) {
            let is_overdue = Instant::now() >= until;
            // Wait for the holder's `Drop`, which may save what the next actor loads. As in an embedded runtime, this wait is limited.
            let waits_for_drop = began.elapsed() < ENDING_PATIENCE && !is_dropping_here(holder);
            if !waits_for_drop {
                let has_freed_name = core.host.free_name_during_drop(gcs, holder)?;
                if has_freed_name {
                    continue;
                }
            }
            if is_overdue {
                let must_wait_longer = waits_for_drop && may_extend_wait && is_dropping(core, gcs, holder)?;
                if !must_wait_longer {
                    core.actors.check_actor(gcs, holder)?;
                    let name = spec.name.as_deref().unwrap_or_default().to_owned();
                    return Err(Error::NameTaken { name, namespace: spec.namespace.to_string() });
                }
                until = began + ENDING_PATIENCE;
            }
            // Another process may be ending the actor.
            std::thread::park_timeout(Duration::from_millis(5));
        }
        // This does nothing unless this process has ended the holder.
        core.actors.free_name(gcs, holder)?;
    }
}

fn is_dropping(core: &Arc<CoreWorker>, gcs: &GcsPort, actor: ActorId) -> Result<bool> {
    let info = gcs.actor(actor)?;
    Ok(info.is_some_and(|info| core.host.has_ended_in_host(&info)))
}

/// Finds an actor by its name. `None` if there is none, or it is ending.
pub(in crate::actor) fn find(
    class: &'static ClassEntry,
    core: &Arc<CoreWorker>,
    gcs: &GcsPort,
    namespace: &str,
    name: &str,
) -> Result<Option<AnyHandle>> {
    let until = Instant::now() + NAME_PATIENCE;
    loop {
        let Some(info) = gcs.find_actor(namespace, name)? else { return Ok(None) };
        // The actor's managing node may not have recorded the death yet.
        if core.actors.has_ended(info.spec.id) {
            return Ok(None);
        }
        let handle = found(class, core, info)?;
        if handle.is_some() || Instant::now() >= until {
            return Ok(handle);
        }
        // The actor's owner may still be creating it.
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

fn wire_of(class: &'static ClassEntry, spec: &spec::ActorSpec) -> WireActor {
    let as_number = |limit: spec::Limit| match limit {
        spec::Limit::AtMost(max) => max,
        spec::Limit::Unlimited => u32::MAX,
    };
    let label = match &spec.name {
        Some(name) => format!("{} '{name}'", spec.class_name),
        None => spec.class_name.to_string(),
    };
    WireActor {
        id: spec.id,
        type_name: class.type_name().to_owned(),
        label,
        is_named: spec.name.is_some(),
        detached: spec.lifetime == spec::Lifetime::Detached,
        max_pending_calls: as_number(spec.max_pending_calls) as usize,
        max_concurrency: spec.max_concurrency as usize,
        overflow: spec.overflow,
        max_task_retries: as_number(spec.max_task_retries),
    }
}

/// A handle to an actor from the control store. `None` if it is ending.
pub(crate) fn found(class: &'static ClassEntry, core: &Arc<CoreWorker>, info: ActorInfo) -> Result<Option<AnyHandle>> {
    let name = || info.spec.name.as_deref().unwrap_or_default().to_owned();
    if &*info.spec.class_name != class.name {
        return Err(Error::WrongClass { name: name(), class: class.name });
    }
    let Some(owner) = info.spec.owner else {
        let why = format!("the actor '{}' is in its driver's process, and cannot be called from others", name());
        return Err(Error::Unsupported(why));
    };
    let owner = ProcessId { node: owner.node, worker: owner.worker };
    if info.state == spec::ActorState::Dead || core.host.has_ended_in_host(&info) {
        return Ok(None);
    }
    let wire = wire_of(class, &info.spec);
    Ok(core.actors.found(wire, owner).map(ActorHandle::there))
}

/// Waits for the arguments of a constructor.
struct Constructor {
    core: Arc<CoreWorker>,
    actor: Arc<RemoteActor>,
    args: Mutex<Option<Box<dyn AnyArgs>>>,
    missing: AtomicUsize,
}

impl Dependent for Constructor {
    fn dependency_ready(self: Arc<Self>) {
        let missing_before = self.missing.fetch_sub(1, Ordering::AcqRel);
        if missing_before != 1 {
            return;
        }
        let Some(args) = self.args.lock().take() else { return };
        let args = Arc::new(Contained::new(args));
        // Encoding runs user code.
        let export = |exporter: &dyn TaskEncoder| match panics::catch(|| args.export(exporter)) {
            Ok(Some(exported)) => exported,
            Ok(None) => Err(dropped()),
            Err(panic) => Err(TaskErrorKind::codec("an argument", panic.message)),
        };
        self.core.actors.construct(&self.actor, export, args.clone());
    }
}

fn construct_when_ready(core: &Arc<CoreWorker>, actor: &Arc<RemoteActor>, args: Box<dyn AnyArgs>) {
    let dependencies = args.objects();
    // The extra count keeps the constructor from being sent before the last line of this function.
    let missing = AtomicUsize::new(dependencies.len() + 1);
    let core = core.clone();
    let actor = actor.clone();
    let args = Mutex::new(Some(args));
    let constructor = Arc::new(Constructor { core, actor, args, missing });
    for object in dependencies {
        let is_ready = object.register(Waiter::Dependent(constructor.clone())).is_none();
        if is_ready {
            constructor.clone().dependency_ready();
        }
    }
    constructor.dependency_ready();
}

// --- hosting ---------------------------------------------------------------------------------------------------------

/// Creates and starts an actor in this process, on request of its managing node.
///
/// # Errors
/// If the number of arguments is wrong.
pub fn import_actor<A: ActorClass>(core: &Arc<CoreWorker>, host: HostActor) -> Result<(), TaskError> {
    import_as(ClassEntry::of::<A>(), |actor| save_for_move(ClassEntry::of::<A>(), actor), core, host)
}

fn import_as(
    class: &'static ClassEntry,
    save: fn(Arc<dyn AnyActor>) -> Result<Parts, String>,
    core: &Arc<CoreWorker>,
    host: HostActor,
) -> Result<(), TaskError> {
    let HostActor { new, managing_node, args, restarts_left, incarnation, gpus, checkpoint, log, .. } = host;
    let NewActor { spec, parent, options, owner, .. } = new;
    let cpus = options.demand.of(crate::resources::CPU);
    core.host.describe_hosted(wire_of(class, &spec), owner, save, cpus);
    let refs = args.iter().flat_map(WireArg::values).flat_map(|value| &value.refs);
    let objects: Vec<ObjectId> = refs.map(|wire| wire.id).collect();
    let received = ReceivedArgs::of(&*core.values, ProcessId::manager(managing_node), args);
    let args = (class.empty_args)();
    args.import(received)?;
    core.values.take_over(managing_node, &objects);
    // Large arguments may still be on their way to this node.
    let dependencies = args.objects();
    let kind = TaskKind::Creation(spec.id);
    let head = TaskHead::new(spec.creation_task, parent, &class.name, kind, args.dependencies(), None);
    head.set_attempts(incarnation);
    context::group::enter(&head, GroupContext::of_actor(&options));
    if !gpus.is_empty() || !cpus.is_zero() {
        head.set_grant(Arc::new(Grant { id: Grant::ELSEWHERE, gpus: gpus.into() }));
    }
    let checkpoints = spec.checkpoint_every.map(u64::from).and_then(class.checkpoints);
    let options = hosted_options(&spec, options, restarts_left);
    let mut checkpoint = match checkpoint {
        Some(bytes) => Some(core.host.import_checkpoint(managing_node, &bytes)?),
        None => None,
    };
    let mut factory = factory(class, args, is_built_once(&options));
    if checkpoints.is_none() {
        // An actor without checkpoints gets a `checkpoint` only when it moves. That value is its moved state.
        let moved = checkpoint.take();
        if let Some(moved) = moved {
            factory = factory_after_move(class, moved, factory);
        }
    }
    let parts = ActorParts {
        head,
        options,
        factory,
        dependencies,
        checkpoints,
        state: (class.empty_state)(),
        has_async_readers: (class.methods)().has_async_readers,
        extras: Extras::of(&class.hooks, class.has_arbiter, None),
    };
    context::with_thread(|thread| {
        let cell = ActorCell::new(thread.engine(), parts);
        cell.begin_with(checkpoint, log);
        let Some(running) = running(thread.engine()) else {
            return Err(TaskErrorKind::NoRuntime { hint: "the worker is ending".to_owned() }.into());
        };
        running.start_actor(cell, thread);
        thread.engine().run_queue.flush(&thread.lifo_slot);
        Ok(())
    })?
}

/// The functions that save and load the state of an actor that moves. `None` if the state cannot be encoded.
fn codec_for_move(class: &ClassEntry) -> Option<Box<dyn StateCodec>> {
    let unused_interval = 0;
    (class.checkpoints)(unused_interval)
}

fn save_for_move(class: &'static ClassEntry, actor: Arc<dyn AnyActor>) -> Result<Parts, String> {
    let fns = codec_for_move(class).ok_or("it cannot be encoded")?;
    if !class.hooks.allow_move() {
        const WHY: &str =
            "a move would reset its fields that serde skips; set them in the hook `started`, or give its \
                           type the option `movable`";
        return Err(WHY.to_owned());
    }
    let (saved, has_timers) = noting_timers(|| actor.into_cell().save_for_move(&*fns));
    if has_timers {
        return Err("it has set timers for an entity, which end with its handle".to_owned());
    }
    let state = saved?;
    // Check that the state can be decoded, since the next host has no other copy of it.
    let loaded = panics::catch(|| fns.load(&state).map(drop)).unwrap_or_else(|panic| Err(panic.message));
    loaded.map_err(|error| format!("its encoded state cannot be decoded: {error}"))?;
    Ok(state)
}

/// A factory for a moved actor without checkpoints: the first start loads the `moved` state, and restarts use `for_restarts`.
fn factory_after_move(class: &'static ClassEntry, moved: Parts, for_restarts: Factory) -> Factory {
    let moved = Mutex::new(Some(moved));
    Box::new(move || {
        let moved = moved.lock().take();
        if let Some(state) = moved
            && let Some(fns) = codec_for_move(class)
        {
            return fns.load(&state).map_err(|message| TaskErrorKind::codec(class.name, message));
        }
        for_restarts()
    })
}

/// The options for a hosted actor: its resources belong to its lease, and its managing node counts the handles.
fn hosted_options(spec: &spec::ActorSpec, options: ActorOptions, restarts_left: Option<u32>) -> ActorOptions {
    // With `Block`, the caller's process limits the calls, since the hosting process cannot make a remote caller wait.
    let (max_pending_calls, overflow) = match options.overflow {
        OverflowPolicy::Block(_) => (usize::MAX, OverflowPolicy::Fail),
        other => (options.max_pending_calls, other),
    };
    ActorOptions {
        demand: ResourceSet::new(),
        strategy: SchedulingStrategy::Default,
        labels: Default::default(),
        namespace: Some(spec.namespace.to_string()),
        get_if_exists: false,
        lifetime: Lifetime::Detached,
        restarts: RestartOptions { max: restarts_left, ..options.restarts },
        max_pending_calls,
        overflow,
        ..options
    }
}
