//! Runs a call of an inline method as a [lazy call](lazy_call), and creates its task on demand.

use std::{
    any::Any,
    marker::PhantomData,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
};

use actinic_actors::{
    error::TaskError,
    panics::{self, Panic},
    runtime::{
        actor::{cell::Crash, ActorCell, AnyActor},
        context::{
            self,
            lazy_call::{self, LazyCall},
            ThreadState,
        },
        task::{RunMark, Task, TaskHead, TaskKind},
        task_registry,
    },
};

use super::{Method, MethodCall};
use crate::{
    task::arg::ArgSet,
    task::output::Output,
    task::task_cell::{Body, TaskCell},
};

type Refs<M> = <<M as Method>::Out as Output>::Refs;
type Value<M> = <<M as Method>::Out as Output>::Value;

/// The part of a call that needs its task.
enum Rest<M: Method> {
    Body(Body<Value<M>>),
    Failed(TaskError),
}

/// Runs the call on this thread.
///
/// # Errors
/// The arguments, if the call must wait, or needs its task from the start.
#[inline]
pub(crate) fn try_call<M: Method>(
    thread: &ThreadState,
    actor: &Arc<ActorCell<M::Actor>>,
    args: M::Args,
) -> Result<Refs<M>, M::Args> {
    #[cfg(feature = "opentelemetry")]
    if crate::telemetry::current().is_some() {
        return Err(args);
    }
    let Some(seal) = M::Out::SEAL.filter(|_| args.dependencies().is_none()) else { return Err(args) };
    actor.try_lazy_call(thread, M::INFO, create_task::<M>, args, |id, state, args| {
        let ran = panics::catch(|| {
            let params = args.resolve().map_err(Rest::Failed)?;
            let body = || M::run(state, params);
            #[cfg(feature = "chaos")]
            let body = || crate::chaos::inject::around_body(M::INFO.name, false, body);
            match body() {
                Body::Now(Ok(value)) if !lazy_call::has_task() => seal(thread, id, value).map_err(Rest::Failed),
                body => Err(Rest::Body(body)),
            }
        });
        match ran {
            Ok(Ok(refs)) if !lazy_call::has_task() => {
                actor.node().observer.on_lazy_end(thread, M::INFO.name);
                (refs, None)
            }
            ran => end_as_task::<M>(ran),
        }
    })
}

fn create_task<M: Method>(call: LazyCall, actor: Arc<dyn AnyActor>) -> Arc<dyn Task> {
    let LazyCall { id, parent, sequence, .. } = call;
    let head = TaskHead::new(id, parent, &M::INFO.name, TaskKind::Method(actor.id()), None, None);
    head.sequence.store(sequence, Ordering::Relaxed);
    head.claim_new();
    head.set_run_mark(RunMark::Untimed);
    let actor: Arc<ActorCell<M::Actor>> =
        actor.into_any().downcast().expect("invariant: `try_call` passes an actor of this class");
    let engine = actor.node().tag;
    // The call never waits in the mailbox, so its caller does not matter.
    let kind = MethodCall::<M> { actor, caller: parent, holds_actor: AtomicBool::new(false), method: PhantomData };
    let cell = TaskCell::without_args(head, kind);
    task_registry::enter(engine, cell.head.live(), Arc::downgrade(&cell) as Weak<dyn Task>);
    cell
}

/// Ends a lazy call like any other call. It runs in the frame of the call.
#[cold]
fn end_as_task<M: Method>(ran: Result<Result<Refs<M>, Rest<M>>, Panic>) -> (Refs<M>, Option<Crash<M::Actor>>) {
    let task = context::current_task().and_then(|task| (task as Arc<dyn Any + Send + Sync>).downcast().ok());
    let cell: Arc<TaskCell<MethodCall<M>>> = task.expect("invariant: the frame has the task of `create_task`");
    let node = cell.kind.actor.node();
    let panic = match ran {
        // The task was created while the value was stored.
        Ok(Ok(refs)) => {
            cell.end(node, Ok(()));
            return (refs, None);
        }
        Ok(Err(Rest::Failed(error))) => {
            cell.end(node, Err(error));
            None
        }
        Ok(Err(Rest::Body(body))) => cell.end_body(node, || body).err(),
        Err(panic) => Some(panic),
    };
    (M::Out::refs(&cell), panic.map(|panic| Box::new((cell as _, panic))))
}
