//! Remote functions: how a call becomes a task.

use std::{marker::PhantomData, sync::Arc};

use actinic_actors::{
    core_worker::CoreWorker,
    core_worker::{Importer, ReceivedArgs, ReceivedTask},
    error::{TaskError, TaskErrorKind},
    options::{GroupContext, RunSettings, SchedulingStrategy, TaskOptions},
    protocol::{RunTask, Surroundings},
    runtime::{
        blocking, cancel,
        context::{self, group},
        engine::Engine,
        resource_scheduler::invalid_demand,
        task::{Grant, Object, Task, TaskHead, TaskKind},
    },
};
use actinic_gcs::FunctionId;

use crate::{
    task::arg::ArgSet,
    task::map::chunk::ChunkRunner,
    task::output::Output,
    task::task_cell::{Body, Invoke, TaskCell},
};

/// A remote function. Implemented by `#[remote]`.
pub trait Function: Send + Sync + 'static {
    /// The arguments, each by value or by reference.
    type Args: ArgSet;
    /// The results.
    type Out: Output;
    /// The name of the function with its module path.
    const NAME: &'static str;
    /// The types of arguments and result as text. It must be equal in the worker.
    const SIGNATURE: &'static str;
    /// The place in the source code. Functions inside of other functions can have the same name and signature.
    const PLACE: &'static str;
    /// Whether this is the variant of another function that splits its vector.
    const SPLITS: bool = false;
    /// Whether `async` code computes the results. The items of an iterator come from synchronous code.
    const IS_ASYNC: bool;
    /// Runs a chunk of `map`, if the function has one.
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

/// The only use of a [`Function`] implementation by generated code, so that an invalid type causes only one error.
pub struct RemoteFunction<A, R> {
    /// [`submit`].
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

/// [`Invoke`] for functions.
pub struct FunctionCall<F>(PhantomData<fn() -> F>);

impl<F: Function> Invoke for FunctionCall<F> {
    type Args = F::Args;
    type Out = F::Out;
    const CAN_LEAVE: bool = true;
    const IS_ASYNC: bool = F::IS_ASYNC;

    fn execute(cell: Arc<TaskCell<Self>>, node: &Arc<Engine>) {
        if let Some(inflight) = cell.future() {
            return inflight.poll_claimed();
        }
        let may_lack_arguments = cell.head.dependencies().is_some() && node.config.cluster.is_some();
        if may_lack_arguments && !fetch_arguments(cell.clone(), node) {
            cell.release_args();
            return cell.end_without_retry(node, cell.head.cancelled_error());
        }
        let params = match cell.params() {
            Some(Ok(params)) => params,
            // Another attempt would have the same arguments.
            Some(Err(error)) => return cell.end_without_retry(node, error),
            None => return,
        };
        let gpus = cell.head.grant().map(|grant| grant.gpus.clone());
        let task: Arc<dyn Task> = cell.clone();
        if cell.head.options.is_some() {
            cancel::limit_time(node, &task);
        }
        node.observer.on_start(&cell.head);
        context::begin_task(task, gpus);
        match cell.run_body(node, || F::run(params)) {
            Ok(None) => context::end_task(),
            Ok(Some(future)) => {
                let Some(frame) = context::pop_frame() else { return };
                let future = cell.clone().settle_later(node.clone(), future);
                cell.fly(node, frame, Box::pin(future));
            }
            Err(panic) => {
                context::end_task();
                let error = cell.panicked(panic);
                cell.end(node, Err(error));
            }
        }
    }

    fn function() -> Option<FunctionId> {
        Some(F::id())
    }

    fn can_leave(cell: &TaskCell<Self>) -> bool {
        // Only a lease can meet another demand than the default one.
        !cell.stream().is_some_and(|stream| stream.is_local())
            || cell.head.options.as_ref().is_some_and(|options| !options.is_plain())
    }

    fn help(cell: Arc<TaskCell<Self>>, node: &Arc<Engine>) -> bool {
        // A stream would fill its queue before the caller gets the first item.
        if cell.head.is_suspect() || F::Out::IS_STREAM {
            return false;
        }
        // The driver of a cluster runs no tasks itself, so a task that kills its process cannot end the driver.
        if node.config.cluster.as_ref().is_some_and(|cluster| cluster.is_driver()) {
            return false;
        }
        // A crash here would end the parent, and its retry would run this task again.
        let runs_once = || cell.head.options.as_ref().is_some_and(|options| options.max_retries == Some(0));
        let is_retry = || context::current_task().is_some_and(|parent| parent.head().attempts() > 0);
        if node.config.cluster.is_some() && (runs_once() || is_retry()) {
            // A recursion without retries repeats nothing, and would need a process for each call that waits.
            let is_step = |task: &TaskHead| *task.function() == F::NAME && surroundings(task).runs_once;
            let is_recursion =
                is_step(&cell.head) && context::current_task().is_some_and(|parent| is_step(parent.head()));
            return is_recursion && blocking::help_here(node, cell);
        }
        // An embedded runtime starts a task without a demand at once.
        let needs_nothing = |options: &TaskOptions| node.config.cluster.is_some() && options.needs_nothing();
        // The children of a task or actor without a CPU need a lease. Otherwise they would exceed the node's CPUs and the share of their job.
        let needs_lease = |core: Arc<CoreWorker>| match core.idle.hosts_actors() {
            true => !matches!(context::cpu(), context::Cpu::Permit),
            false => !core.idle.has_cpu() && !cell.head.options.as_deref().is_some_and(needs_nothing),
        };
        if node.config.cluster.is_some() && CoreWorker::of(node).is_some_and(needs_lease) {
            return false;
        }
        match cell.head.options.as_ref().is_none_or(|options| options.is_plain() || needs_nothing(options)) {
            true => blocking::help_here(node, cell),
            false => !F::IS_ASYNC && blocking::help_with_grant(node, cell),
        }
    }

    fn may_retry(cell: &TaskCell<Self>, error: Option<&TaskError>) -> bool {
        cell.head.options.as_ref().is_some_and(|options| options.retries(cell.head.retries(), error))
    }
}

/// Waits until the large arguments of a task that runs at its owner are on this machine. The recovery of a lost one can take any time.
/// Returns `false` if the task is cancelled meanwhile.
fn fetch_arguments(task: Arc<dyn Task>, node: &Arc<Engine>) -> bool {
    let mut fetches: Vec<Arc<dyn Object>> = Vec::new();
    task.each_dependency(&mut |object| fetches.extend(object.remote().map(|remote| remote.fetch() as _)));
    // In the frame of the task, so that its cancel ends the wait. It finds other errors when it reads the arguments.
    context::begin_task(task.clone(), None);
    let _ = blocking::wait_all(node, &fetches, None);
    context::end_task();
    !task.head().is_cancelled()
}

/// Whether the worker of a task may run the task's children under its lease. The crash of a child then costs the parent an attempt,
/// so the parent needs a retry, in which its children run elsewhere. Children must not see its variables, either.
pub(super) fn hosts_children(task: &TaskHead) -> bool {
    let allows = |options: &TaskOptions| {
        options.has_cpu() && options.max_retries != Some(0) && RunSettings::of(&options.labels).variables.is_empty()
    };
    task.attempts() == 0 && task.options.as_deref().is_none_or(allows)
}

pub(super) fn surroundings(task: &TaskHead) -> Surroundings {
    let runs_once = task.options.as_ref().is_some_and(|options| options.max_retries == Some(0) && options.is_plain());
    Surroundings { group: task.group(), runs_once }
}

/// The error of a task that can never run with these options.
fn refusal(node: &Engine, function: &str, options: &TaskOptions) -> Option<TaskError> {
    let name = options.name.as_deref().unwrap_or(function);
    match (RunSettings::of(&options.labels).refusal(node.config.cluster.is_some()), &node.config.cluster) {
        (Some(reason), _) => {
            Some(TaskErrorKind::Infeasible { task: name.to_owned(), demand: "variables".to_owned(), reason }.into())
        }
        (None, None) => node.scheduler.refusal(name, options),
        (None, Some(_)) => invalid_demand(name, &options.resources()),
    }
}

/// Submits a call of `F`.
pub fn submit<F: Function>(args: F::Args, mut options: Option<Arc<TaskOptions>>) -> <F::Out as Output>::Refs {
    if let Some(own) =
        group::of_child(options.as_ref().map_or(&SchedulingStrategy::Default, |options| &options.strategy))
    {
        let TaskOptions { strategy, labels, .. } = Arc::make_mut(options.get_or_insert_default());
        group::adopt(own, strategy, labels);
    }
    let num_returns = options.as_ref().and_then(|options| options.num_returns);
    let submitted = context::with_thread(|thread| {
        let refused = options
            .as_deref()
            .filter(|options| !options.is_plain())
            .and_then(|options| refusal(&thread.node, F::NAME, options));
        let cell = TaskCell::<FunctionCall<F>>::new(thread, &F::NAME, TaskKind::Function, args, options, |_| {
            FunctionCall(PhantomData)
        });
        group::enter(
            &cell.head,
            cell.head.options.as_ref().and_then(|options| GroupContext::of(&options.strategy, &options.labels)),
        );
        let refs = F::Out::refs(&cell);
        let task: Arc<dyn Task> = cell;
        match refused {
            // A cancelled task must not leave others behind.
            None if context::is_cancelled() => task.fail(task.head().cancelled_error()),
            None => {
                let child = (context::depth() > 0).then(|| task.clone());
                thread.node.submit(task, thread);
                // A cancellation may have listed the children just before this one was added.
                if let Some(task) = child.filter(|_| context::is_cancelled()) {
                    cancel::cancel(&task);
                }
            }
            Some(error) => task.fail(error),
        }
        refs
    });
    submitted.unwrap_or_else(|error| F::Out::failed(error, num_returns))
}

/// The id of `F`, by which a worker finds it.
#[must_use]
pub fn function_id<F: Function>() -> FunctionId {
    let name = format!("{} at {}", F::NAME, F::PLACE);
    FunctionId(FunctionId::of(&name, F::SIGNATURE).0 ^ u128::from(F::SPLITS))
}

/// Converts a call of `F` from another process into a task of this process.
///
/// # Errors
/// If the number of arguments is wrong.
pub fn import<F: Function>(args: ReceivedArgs<'_>, mut run: RunTask) -> Result<ReceivedTask, TaskError> {
    let (num_returns, gpus, name) = (run.num_returns, std::mem::take(&mut run.gpus), run.name.take());
    let args = F::Args::import(args)?;
    let Surroundings { group, runs_once } = run.surroundings();
    let max_retries = runs_once.then_some(0);
    let options = (num_returns != 1 || name.is_some() || runs_once).then(|| {
        Arc::new(TaskOptions { num_returns: Some(num_returns as usize), name, max_retries, ..TaskOptions::default() })
    });
    let kind = TaskKind::Function;
    let cell = TaskCell::<FunctionCall<F>>::imported(&run, (&F::NAME, kind), Some(args), options, || {
        FunctionCall(PhantomData)
    });
    group::enter(&cell.head, group);
    if !gpus.is_empty() {
        cell.head.set_grant(Arc::new(Grant { id: Grant::ELSEWHERE, gpus: gpus.into() }));
    }
    let objects = F::Out::objects(&cell);
    Ok(ReceivedTask { task: cell, objects })
}
