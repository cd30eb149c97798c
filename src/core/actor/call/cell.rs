//! The part of a call that is compiled for each signature: its allocation, and methods that forward to the untyped code.

use std::{any::Any, sync::Arc};

use actinic_actors::{
    error::TaskError,
    protocol::RunTask,
    runtime::{
        actor::{cell::StateRef, AnyActor, AnyState, Call, MethodInfo, Ran},
        context::NewCall,
        engine::Engine,
        task::{CallsBefore, Change, Object, RemoteStream, Task, TaskEncoder, TaskHead, TaskKind},
        WireForm,
    },
};
use actinic_gcs::{ActorId, TaskId};
use futures::future::BoxFuture;

use super::{submit, Envelope, Route};
use crate::{
    actor::{method::MethodEntry, place::Referent},
    task::arg::ArgSet,
    task::output::{AnyOutput, Output},
    task::task_cell::{
        args::{AnyArgs, ArgSlot},
        common_task_methods,
        life::AnyCell,
        TaskCell, OWN_TYPE,
    },
};

/// A call of any method.
pub(crate) trait AnyCall: AnyCell + Call {
    fn envelope(&self) -> &Envelope;
}

/// A call that has no route yet.
pub(crate) trait Draft {
    fn method(&self) -> &'static MethodEntry;
    /// Whether a reference is among the arguments.
    fn has_refs(&self) -> bool {
        false
    }
    /// Passes the arguments to the encoder of a rehearsal.
    fn export(&self, _encoder: &dyn TaskEncoder) {}
    /// Allocates the call.
    fn create(&mut self, ids: &NewCall, actor: ActorId, route: Route) -> Arc<dyn AnyCall>;
    /// Takes the arguments back from a call that `create` has allocated, so that the draft can try another route.
    fn take_back(&mut self, _args: &dyn AnyArgs) {}
}

#[inline(always)] // Built in place.
fn head_of(method: &'static MethodEntry, ids: &NewCall, actor: ActorId) -> TaskHead {
    TaskHead::new(ids.id, ids.parent, &method.info.name, TaskKind::Method(actor), None, None)
}

/// The draft of a call that runs a message to an entity. The route of such a call holds the arguments.
impl Draft for &'static MethodEntry {
    fn method(&self) -> &'static MethodEntry {
        self
    }

    fn create(&mut self, ids: &NewCall, actor: ActorId, route: Route) -> Arc<dyn AnyCall> {
        let head = head_of(self, ids, actor);
        let envelope = Envelope { method: self, caller: ids.caller, link: ids.link, route };
        (self.signature.create)(head, envelope)
    }
}

/// The draft of a call through a handle. The draft lies on the stack of the caller.
pub(crate) struct TypedDraft<A, O: Output> {
    method: &'static MethodEntry,
    args: Option<A>,
    refs: Option<O::Refs>,
}

impl<A, O: Output> TypedDraft<A, O> {
    #[inline]
    pub(crate) fn new(method: &'static MethodEntry, args: A) -> Self {
        Self { method, args: Some(args), refs: None }
    }
}

impl<A: ArgSet, O: Output> Draft for TypedDraft<A, O> {
    fn method(&self) -> &'static MethodEntry {
        self.method
    }

    fn has_refs(&self) -> bool {
        matches!(&self.args, Some(args) if !args.all_values())
    }

    fn export(&self, encoder: &dyn TaskEncoder) {
        if let Some(args) = &self.args {
            drop(args.export(encoder));
        }
    }

    fn create(&mut self, ids: &NewCall, actor: ActorId, route: Route) -> Arc<dyn AnyCall> {
        let may_pile_up = self.args.as_ref().is_some_and(A::may_be_large) && route.runs_here();
        let envelope = Envelope { method: self.method, caller: ids.caller, link: ids.link, route };
        let cell = CallCell::<A, O>::new(head_of(self.method, ids, actor), envelope, self.args.take());
        if may_pile_up {
            <dyn AnyArgs>::promote_if_behind(&cell.args, &cell.head, &|| Arc::<CallCell<A, O>>::downgrade(&cell));
        }
        self.refs = Some(O::refs(&cell));
        cell
    }

    fn take_back(&mut self, args: &dyn AnyArgs) {
        let slot = (args as &dyn Any).downcast_ref::<ArgSlot<A>>().expect(OWN_TYPE);
        self.args = slot.take();
    }
}

pub(in crate::actor) fn call_as<A: ArgSet, O: Output>(to: &Referent, method: &'static MethodEntry, args: A) -> O::Refs {
    let mut draft = TypedDraft::<A, O>::new(method, args);
    match submit::submit(to, &mut draft) {
        Ok(()) => draft.refs.expect("invariant: a call was created"),
        Err(error) => O::failed(error, None),
    }
}

type CallCell<A, O> = TaskCell<Envelope, A, O>;

pub(crate) fn create<A: ArgSet, O: Output>(head: TaskHead, envelope: Envelope) -> Arc<dyn AnyCall> {
    CallCell::<A, O>::new(head, envelope, None)
}

pub(crate) fn downcast<A: ArgSet, O: Output>(call: Arc<dyn Any + Send + Sync>) -> Arc<dyn AnyCall> {
    let Ok(call) = call.downcast::<CallCell<A, O>>() else { unreachable!("{OWN_TYPE}") };
    call
}

impl<A: ArgSet, O: Output> AnyCall for CallCell<A, O> {
    fn envelope(&self) -> &Envelope {
        &self.kind
    }
}

impl<A: ArgSet, O: Output> AnyCell for CallCell<A, O> {
    fn args(&self) -> &dyn AnyArgs {
        &self.args
    }

    fn output(&self) -> &dyn AnyOutput {
        &self.out
    }

    fn objects(self: Arc<Self>) -> Vec<Arc<dyn Object>> {
        O::objects(&self)
    }

    fn on_error(&self, error: &TaskError) {
        self.kind.on_error(error);
    }

    fn on_aborted(&self) {
        <dyn AnyCall>::leave_order(self);
    }
}

impl<A: ArgSet, O: Output> Call for CallCell<A, O> {
    fn method(&self) -> &'static MethodInfo {
        self.kind.method.info
    }

    fn caller(&self) -> TaskId {
        self.kind.caller
    }

    fn run(&self, this: &Arc<dyn Call>, state: StateRef<'_>) -> Ran {
        <dyn AnyCall>::run_now(self, &self.head, &self.kind, this, state)
    }

    fn start(self: Arc<Self>, state: Arc<dyn AnyState>) -> BoxFuture<'static, ()> {
        <dyn AnyCall>::run_later(self, state)
    }
}

impl<A: ArgSet, O: Output> Task for CallCell<A, O> {
    common_task_methods!();

    fn execute(self: Arc<Self>, _engine: &Arc<Engine>) {
        // A method runs in a turn of its actor, so a call is never in a queue of tasks.
    }

    fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
        <dyn AnyCall>::help_actor(&*self)
    }

    fn pass_to_actor(self: Arc<Self>) {
        submit::pass_to_actor(self);
    }

    fn calls_before(&self) -> CallsBefore {
        <dyn AnyCall>::blockers(self)
    }

    fn nudge(self: Arc<Self>) {
        <dyn AnyCall>::on_cancel(self);
    }

    fn export(&self, exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        <dyn AnyCall>::to_wire(self, exporter)
    }

    fn settle(self: Arc<Self>, engine: &Arc<Engine>, outcomes: Vec<Result<WireForm, TaskError>>) {
        <dyn AnyCall>::on_answer(self, engine, outcomes);
    }

    fn on_unanswered(self: Arc<Self>, error: TaskError) {
        <dyn AnyCall>::on_no_answer(self, error);
    }

    fn on_withdrawn(&self) {
        <dyn AnyCall>::withdraw(self);
    }

    fn forwarded_to(&self) -> Option<ActorId> {
        self.kind.forwarded_to()
    }

    fn local_actor(&self) -> Option<Arc<dyn AnyActor>> {
        self.kind.local_actor()
    }

    fn unlinked_caller(&self) -> Option<Arc<dyn AnyActor>> {
        self.kind.unlinked_caller()
    }

    fn max_task_retries(&self) -> u32 {
        self.kind.max_task_retries()
    }

    fn change(&self) -> Change {
        <dyn AnyCall>::change_of_state(self)
    }

    fn can_leave(&self) -> bool {
        self.kind.can_leave()
    }

    fn has_reply(&self) -> bool {
        self.kind.method.has_reply
    }

    fn is_durable_call(&self) -> bool {
        self.kind.is_durable_call()
    }

    fn is_abandoned(&self) -> bool {
        self.kind.is_abandoned() || self.out.is_over()
    }

    fn is_async(&self) -> bool {
        self.kind.is_async()
    }

    fn is_exclusive(&self) -> bool {
        matches!(self.kind.route, Route::Process { .. }) && self.kind.method.info.exclusive
    }
}
