//! Gives a new call its route, and its place in the order of its caller's calls.

use std::sync::Arc;

use actinic_actors::{
    core_worker::actor_client::RemoteActor,
    error::{TaskError, TaskErrorKind},
    options::TaskOptions,
    protocol::RunTask,
    runtime::{
        actor::{timer, ActorCell, AnyActor},
        backlog,
        context::{self, ParentLink, ThreadState},
        counters::Count,
        dependencies::MissingArgs,
        engine::Engine,
        received::{ReceivedArgs, ReceivedTask},
        services::refusal_of,
        slot::{Dependent, Waiter},
        task::TaskKind,
    },
};
use actinic_gcs::ActorId;

use super::{
    cell::{AnyCall, Draft},
    Envelope, Route,
};
use crate::{
    actor::{method::MethodEntry, place::Referent, Place},
    task::task_cell::life::imported_head,
    work::rehearsal,
};

/// Creates a call from `draft`, and sends it to the actor or entity `to`.
///
/// # Errors
/// The reason why no call was created.
pub(super) fn submit(to: &Referent, draft: &mut dyn Draft) -> Result<(), TaskError> {
    if rehearsal::is_on() {
        return Err(rehearsal::record(draft.method().info.name, &|encoder| draft.export(encoder)));
    }
    let place = to.place()?;
    let thread = context::running_state()?;
    match place {
        Place::Here(actor) => to_mailbox(&thread, actor, draft),
        Place::There(actor) => to_process(&thread, actor, draft),
        Place::Entity(entity) => return entity.call(&thread, draft),
    }
    Ok(())
}

/// Creates a call from the current task. Also returns whether a mailbox may accept the call without registering it with the engine.
#[inline(always)]
pub(crate) fn create(
    thread: &ThreadState,
    actor: ActorId,
    route: Route,
    draft: &mut dyn Draft,
) -> (Arc<dyn AnyCall>, bool) {
    let ids = context::next_call(thread);
    let has_refs = draft.has_refs();
    let may_share_args = matches!(route, Route::Process { .. }) && thread.engine().config.cluster.is_some();
    let runs_here = route.runs_here();
    let call = draft.create(&ids, actor, route);
    if may_share_args {
        // Large arguments move to the node's shared memory, and the call gets references to them.
        call.args().promote(thread);
        backlog::report(call.head());
    }
    call.cell().on_created(has_refs || may_share_args, !runs_here);
    if runs_here {
        call.cell().keep_span();
    }
    timer::on_call(ids.parent, actor, || Arc::<dyn AnyCall>::downgrade(&call));
    let is_essential = thread.is_essential(ids.parent);
    if is_essential {
        call.head().mark_essential();
    }
    let may_stay_unlisted = ids.link != ParentLink::AtOnce && !has_refs && !is_essential;
    (call, may_stay_unlisted)
}

/// Calls an actor of this process.
#[inline(always)]
pub(crate) fn to_mailbox(thread: &ThreadState, actor: &Arc<ActorCell>, draft: &mut dyn Draft) {
    if let Err(call) = post(thread, actor, draft) {
        offer(thread, actor, call);
    }
}

/// Creates a call to an actor of this process. See [`ActorCell::post`].
///
/// # Errors
/// The call, if it needs [`offer`].
#[inline(always)]
pub(crate) fn post(
    thread: &ThreadState,
    actor: &Arc<ActorCell>,
    draft: &mut dyn Draft,
) -> Result<(), Arc<dyn AnyCall>> {
    let method = draft.method();
    let (call, may_stay_unlisted) = create(thread, actor.id(), Route::to_mailbox(actor.clone()), draft);
    if !may_stay_unlisted {
        return Err(call);
    }
    actor.post(call, method.info, method.is_inline, thread).map_err(|call| (method.signature.downcast)(call))
}

/// Registers a new call. If a drain refuses the call, fails it and returns `false`.
pub(crate) fn register(thread: &ThreadState, engine: &Engine, call: &Arc<dyn AnyCall>) -> bool {
    let head = call.head();
    engine.register_weak(head, Arc::<dyn AnyCall>::downgrade(call), thread);
    thread.counters.add(Count::ActorCalls, 1);
    let is_refused = thread.is_refused_by(engine, head.parent) && !call.envelope().method.is_stop;
    if is_refused {
        call.fail(refusal_of(head.function()));
    }
    !is_refused
}

/// Registers a new call, and adds it to the mailbox of its actor.
#[inline(never)]
pub(crate) fn offer(thread: &ThreadState, actor: &Arc<ActorCell>, call: Arc<dyn AnyCall>) {
    let is_accepted = register(thread, actor.engine(), &call);
    if !is_accepted {
        return;
    }
    let Envelope { method, route, .. } = call.envelope();
    if method.is_inline && matches!(route, Route::Mailbox { .. }) && call.head().dependencies().is_none() {
        actor.offer_inline(call, thread);
        return;
    }
    enqueue(call, |call, is_ready| actor.offer(call, is_ready, Some(thread)));
}

/// Queues the call with `add` before it watches the call's arguments. So the call is already queued when an argument becomes ready.
fn enqueue(call: Arc<dyn AnyCall>, add: impl FnOnce(Arc<dyn AnyCall>, bool)) {
    let is_ready = call.head().dependencies().is_none();
    let waiting = if is_ready { None } else { Some(call.clone()) };
    add(call, is_ready);
    if let Some(call) = &waiting {
        arm(call);
    }
}

/// Waits for the arguments of a call.
struct ArgumentWaiter {
    call: Arc<dyn AnyCall>,
    missing: MissingArgs,
}

impl Dependent for ArgumentWaiter {
    fn dependency_ready(self: Arc<Self>) {
        if self.missing.one_ready() {
            self.call.on_arguments_ready();
        }
    }
}

/// Registers the call as a waiter on each of its missing arguments.
pub(crate) fn arm(call: &Arc<dyn AnyCall>) {
    let waiter = Arc::new(ArgumentWaiter { call: call.clone(), missing: MissingArgs::default() });
    call.each_dependency(&mut |object| {
        waiter.missing.add_one();
        let is_ready = object.register(Waiter::Dependent(waiter.clone())).is_none();
        if is_ready {
            // This is never the last count, since `missing` starts at one.
            let _ = waiter.missing.one_ready();
        }
    });
    // Removes the initial count, which stands for no argument.
    waiter.dependency_ready();
}

#[inline(never)]
pub(crate) fn to_process(thread: &ThreadState, actor: &Arc<RemoteActor>, draft: &mut dyn Draft) {
    let method = draft.method();
    let max_retries = (method.max_task_retries)().unwrap_or(actor.wire().max_task_retries);
    let (call, _) = create(thread, actor.id(), Route::Process { actor: Arc::downgrade(actor), max_retries }, draft);
    if method.is_stop {
        // The state API omits a stop request: its answer is always an error, and an embedded runtime has no such call.
        let _ = call.head().mark_counted();
    }
    let is_accepted = match actor.engine_other_than(thread.engine()) {
        Some(engine) => register(thread, &engine, &call),
        None => register(thread, thread.engine(), &call),
    };
    if is_accepted {
        let caller = call.caller();
        enqueue(call, |call, is_ready| actor.call(call, caller, is_ready));
    }
}

/// Converts a call from another process into a call of this process. [`pass_to_actor`] is called next.
pub(crate) fn import(
    method: &'static MethodEntry,
    args: ReceivedArgs<'_>,
    actor: Arc<dyn AnyActor>,
    run: RunTask,
) -> Result<ReceivedTask, TaskError> {
    let actor = actor.into_cell();
    if actor.class() != (method.class)() {
        return Err(TaskErrorKind::codec(method.info.name, "the actor is of another class".to_owned()));
    }
    let call = receive(method, &run, actor.id(), Route::to_mailbox(actor));
    call.cell().import(&run, args)?;
    backlog::report(call.head());
    let received = ReceivedTask { objects: call.clone().objects(), task: call };
    let _ = context::with_thread(|thread| thread.engine().register(&received.task, thread));
    Ok(received)
}

/// Allocates a call from another process, without its arguments.
pub(crate) fn receive(method: &'static MethodEntry, run: &RunTask, actor: ActorId, route: Route) -> Arc<dyn AnyCall> {
    let options = if run.num_returns == 1 {
        None
    } else {
        Some(TaskOptions { num_returns: Some(run.num_returns as usize), ..TaskOptions::default() })
    };
    let head = imported_head(run, &method.info.name, TaskKind::Method(actor), options);
    head.keep_here();
    let caller = run.caller.unwrap_or(run.parent);
    (method.signature.create)(head, Envelope { method, caller, link: ParentLink::AtOnce, route })
}

/// Adds a received call to its mailbox. Its large arguments may still be on their way to this node.
pub(super) fn pass_to_actor(call: Arc<dyn AnyCall>) {
    if let Route::Mailbox { actor, .. } = &call.envelope().route {
        enqueue(call.clone(), |call, is_ready| actor.offer(call, is_ready, None));
    }
}
