//! Remote functions: how a call becomes a task.

mod run;

use std::{
    hash::Hash,
    rc::Rc,
    sync::{Arc, OnceLock},
};

use actinic_actors::{
    core_worker::FingerprintHasher,
    data::codec::in_key_order,
    error::{TaskError, TaskErrorKind},
    options::{GroupContext, RunSettings, SchedulingStrategy, TaskOptions},
    panics,
    protocol::{RunTask, Surroundings},
    runtime::{
        backlog, cancel,
        context::{self, group, ThreadState},
        engine::Engine,
        received::{Importer, ReceivedArgs, ReceivedTask},
        resource_scheduler::invalid_demand,
        task::{Grant, Task, TaskHead, TaskKind},
    },
    sorted::SortedMap,
};
use actinic_gcs::FunctionId;

use self::run::FunctionCell;
use crate::task::{
    arg::ArgSet,
    map::chunk::ChunkRunner,
    output::Output,
    task_cell::{
        args::{AnyArgs, Params},
        life::{imported_head, AnyCell},
        AnyValue, Body,
    },
};
use crate::work::rehearsal;

/// A remote function. Implemented by `#[remote]`.
pub trait Function: Send + Sync + 'static {
    /// The arguments, each by value or by reference.
    type Args: ArgSet;
    /// The results.
    type Out: Output;
    /// The name of the function with its module path.
    const NAME: &'static str;
    /// The types of the arguments and the result, as text. The worker must have the same text.
    const SIGNATURE: &'static str;
    /// The place in the source code. Functions inside of other functions can have the same name and signature.
    const PLACE: &'static str;
    /// Whether this is the variant of a function that splits the returned vector into separate objects.
    const SPLITS: bool = false;
    /// Whether `async` code computes the results. The items of an iterator come from synchronous code.
    const IS_ASYNC: bool;
    /// Runs a chunk of `map`, if the function supports `map`.
    const RUN_CHUNK: Option<ChunkRunner> = None;
    /// The id. The macro computes it once.
    fn id() -> FunctionId
    where
        Self: Sized,
    {
        function_id::<Self>()
    }
    /// Runs the function.
    fn run(params: <Self::Args as ArgSet>::Params) -> Body<<Self::Out as Output>::Value>;
}

/// A remote function of this program, collected at link time.
pub struct RegisteredFunction {
    /// [`Function::NAME`].
    pub name: &'static str,
    /// [`Function::SIGNATURE`].
    pub signature: &'static str,
    /// The id of the function.
    pub id: fn() -> FunctionId,
    /// Converts a call from another process into a task of this process.
    pub import: Importer,
}

inventory::collect!(RegisteredFunction);

/// All remote functions of this executable.
pub(crate) fn functions() -> SortedMap<FunctionId, Importer> {
    inventory::iter::<RegisteredFunction>.into_iter().map(|function| ((function.id)(), function.import)).collect()
}

/// Generated code uses a [`Function`] implementation only through this type, so that an invalid type causes only one error.
pub struct RemoteFunction<A, R> {
    /// Submits a call of the function.
    pub submit: fn(A, Option<Arc<TaskOptions>>) -> R,
    /// The entry by which workers find the function.
    pub registered: RegisteredFunction,
}

impl<A, R> RemoteFunction<A, R> {
    /// Creates the entry of `F`.
    #[must_use]
    pub const fn of<F: Function<Args = A>>() -> Self
    where
        F::Out: Output<Refs = R>,
    {
        let registered =
            RegisteredFunction { name: F::NAME, signature: F::SIGNATURE, id: function_id::<F>, import: import::<F> };
        Self { submit: submit::<F>, registered }
    }
}

/// A [`Function`] without its types.
struct FunctionEntry {
    name: &'static str,
    is_async: bool,
    id: fn() -> FunctionId,
    run: fn(Params<'_>) -> Body<AnyValue>,
    /// Allocates a task without arguments.
    create: fn(TaskHead, &'static Self) -> Arc<dyn AnyCell>,
}

impl FunctionEntry {
    const fn of<F: Function>() -> &'static Self {
        fn create<A: ArgSet, O: Output>(head: TaskHead, function: &'static FunctionEntry) -> Arc<dyn AnyCell> {
            FunctionCell::<A, O>::new(head, function, None)
        }
        fn run<F: Function>(params: Params<'_>) -> Body<AnyValue> {
            match params.take::<F::Args>() {
                Ok(params) => F::run(params).erased(),
                Err(error) => Body::Now(Err(error.into())),
            }
        }
        &Self { name: F::NAME, is_async: F::IS_ASYNC, id: F::id, run: run::<F>, create: create::<F::Args, F::Out> }
    }
}

/// Whether the worker of a task may run the task's children under its lease.
///
/// The crash of such a child costs the parent an attempt. So the parent must have a retry left, in which its children run elsewhere.
/// The parent must also have no environment variables of its own, since its children need workers with those variables.
pub(super) fn hosts_children(task: &TaskHead) -> bool {
    let allows_hosting = |options: &TaskOptions| {
        let may_retry = options.max_retries != Some(0);
        options.has_cpu() && may_retry && RunSettings::of(&options.labels).variables.is_empty()
    };
    task.attempts() == 0 && task.options.as_deref().is_none_or(allows_hosting)
}

pub(super) fn surroundings(task: &TaskHead) -> Surroundings {
    let runs_once = task.options.as_ref().is_some_and(|options| options.max_retries == Some(0) && options.is_plain());
    let whole_cpus = task.options.as_ref().map_or(1, |options| options.whole_cpus());
    let cpus = if whole_cpus > 1 { Some(whole_cpus) } else { None };
    Surroundings { group: task.group(), runs_once, cpus }
}

/// The error of a task that can never run with these options.
fn refusal(engine: &Engine, function: &str, options: &TaskOptions) -> Option<TaskError> {
    let name = options.name.as_deref().unwrap_or(function);
    let is_on_cluster = engine.config.cluster.is_some();
    if let Some(reason) = RunSettings::of(&options.labels).refusal(is_on_cluster) {
        return Some(
            TaskErrorKind::Infeasible { task: name.to_owned(), demand: "variables".to_owned(), reason }.into(),
        );
    }
    if is_on_cluster {
        invalid_demand(name, &options.resources())
    } else {
        engine.scheduler.refusal(name, options)
    }
}

/// Submits a call of `F`.
pub(super) fn submit<F: Function>(args: F::Args, options: Option<Arc<TaskOptions>>) -> <F::Out as Output>::Refs {
    submit_as::<F::Args, F::Out>(const { FunctionEntry::of::<F>() }, args, options)
}

fn submit_as<A: ArgSet, O: Output>(
    function: &'static FunctionEntry,
    args: A,
    options: Option<Arc<TaskOptions>>,
) -> O::Refs {
    let thread = match context::running_state() {
        Ok(thread) => thread,
        Err(error) => return O::failed(error, options.and_then(|options| options.num_returns)),
    };
    let has_refs = !args.all_values();
    let may_pile_up = args.may_be_large() && thread.engine().config.cluster.is_none();
    let cell = FunctionCell::<A, O>::new(new_head(&thread, function, options), function, Some(args));
    if may_pile_up {
        <dyn AnyArgs>::promote_if_behind(&cell.args, &cell.head, &|| Arc::<FunctionCell<A, O>>::downgrade(&cell));
    }
    prepare(&*cell, &thread, function, has_refs);
    let refs = O::refs(&cell);
    start(cell, thread);
    refs
}

fn new_head(thread: &ThreadState, function: &'static FunctionEntry, mut options: Option<Arc<TaskOptions>>) -> TaskHead {
    let strategy = match &options {
        Some(options) => &options.strategy,
        None => &SchedulingStrategy::Default,
    };
    if let Some(child_group) = group::of_child(strategy) {
        let TaskOptions { strategy, labels, .. } = Arc::make_mut(options.get_or_insert_default());
        group::adopt(child_group, strategy, labels);
    }
    if context::variables::are_inherited(thread.engine()) {
        context::variables::inherit(&mut Arc::make_mut(options.get_or_insert_default()).labels);
    }
    let (parent, id) = context::next_child(thread.engine());
    TaskHead::new(id, parent, &function.name, TaskKind::Function, None, options)
}

/// Finishes setting up a task before other threads can reach it.
fn prepare(cell: &dyn AnyCell, thread: &ThreadState, function: &FunctionEntry, has_refs: bool) {
    // A rehearsal needs the arguments as the caller has passed them.
    let is_on_cluster = thread.engine().config.cluster.is_some() && !rehearsal::is_on();
    let is_hashed = FingerprintHasher::is_needed(thread.engine());
    if is_on_cluster {
        in_key_order(is_hashed, || cell.args().promote(thread));
        backlog::report(cell.head());
    }
    cell.on_created(has_refs || is_on_cluster, is_on_cluster);
    // A driver runs no task itself.
    if !thread.engine().config.cluster.as_ref().is_some_and(|cluster| cluster.is_driver()) {
        cell.keep_span();
    }
    let head = cell.head();
    if is_hashed {
        let mut hasher = FingerprintHasher::default();
        let num_returns = head.options.as_ref().and_then(|options| options.num_returns);
        ((function.id)(), num_returns).hash(&mut hasher);
        // If the encoding fails or panics, the task gets the error when it is sent.
        let added = panics::catch(|| in_key_order(true, || cell.args().add_to(&mut hasher)));
        if let Ok(Some(())) = added {
            head.set_call_hash(hasher.into_hash().get());
        }
    }
    let own_group = head.options.as_ref().and_then(|options| GroupContext::of(&options.strategy, &options.labels));
    group::enter(head, own_group);
}

fn start(task: Arc<dyn AnyCell>, thread: Rc<ThreadState>) {
    if rehearsal::is_on() {
        task.fail(rehearsal::record(task.head().function(), &|encoder| drop(task.args().export(encoder))));
        return;
    }
    let task: Arc<dyn Task> = task;
    let head = task.head();
    if let Some(options) = head.options.as_deref()
        && !options.is_plain()
        && let Some(error) = refusal(thread.engine(), head.function(), options)
    {
        task.fail(error);
        return;
    }
    // A cancelled task must not start children that would outlive it.
    if context::is_cancelled() {
        task.fail(head.cancelled_error());
        return;
    }
    let is_child = context::depth() > 0;
    let child = if is_child { Some(task.clone()) } else { None };
    #[cfg(feature = "workflows")]
    if is_child {
        super::attempt_tasks::on_submitted(&task);
    }
    thread.engine().submit(task, &thread);
    // A cancellation may have listed the parent's children just before this child was added, and so missed it.
    if let Some(child) = child
        && context::is_cancelled()
    {
        cancel::cancel(&child);
    }
}

/// The id of `F`, by which a worker finds it.
#[must_use]
pub fn function_id<F: Function>() -> FunctionId {
    fn id(name: &str, place: &str, signature: &str, splits: bool) -> FunctionId {
        let FunctionId(hash) = FunctionId::of(&format!("{name} at {place}"), signature);
        // The variant that splits its vector differs in the lowest bit.
        FunctionId(if splits { hash ^ 1 } else { hash })
    }
    id(F::NAME, F::PLACE, F::SIGNATURE, F::SPLITS)
}

/// Computes an id once. For generated code.
#[doc(hidden)]
pub fn cached_id(cache: &OnceLock<FunctionId>, compute: fn() -> FunctionId) -> FunctionId {
    *cache.get_or_init(compute)
}

/// Converts a call of `F` from another process into a task of this process.
///
/// # Errors
/// If the number of arguments is wrong.
fn import<F: Function>(args: ReceivedArgs<'_>, run: RunTask) -> Result<ReceivedTask, TaskError> {
    import_as(const { FunctionEntry::of::<F>() }, args, run)
}

fn import_as(
    function: &'static FunctionEntry,
    args: ReceivedArgs<'_>,
    mut run: RunTask,
) -> Result<ReceivedTask, TaskError> {
    let name = run.name.take();
    let Surroundings { group, runs_once, cpus } = run.surroundings.take().map(|boxed| *boxed).unwrap_or_default();
    actinic_actors::runtime::library::on_leased_task(cpus.unwrap_or(1));
    let needs_options = run.num_returns != 1 || name.is_some() || runs_once;
    let options = if needs_options {
        let max_retries = if runs_once { Some(0) } else { None };
        Some(TaskOptions { num_returns: Some(run.num_returns as usize), name, max_retries, ..TaskOptions::default() })
    } else {
        None
    };
    let head = imported_head(&run, &function.name, TaskKind::Function, options);
    let cell = (function.create)(head, function);
    cell.import(&run, args)?;
    group::enter(cell.head(), group);
    if !run.gpus.is_empty() {
        cell.head().set_grant(Arc::new(Grant { id: Grant::ELSEWHERE, gpus: run.gpus.into() }));
    }
    Ok(ReceivedTask { objects: cell.clone().objects(), task: cell })
}
