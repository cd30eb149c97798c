//! *Direct calls*: calls to entities on a cluster that bypass the mailbox of the [host's actor](super::member).
//!
//! A request is a call of that actor, which then calls the entity. A direct call uses the same connection, but the thread that receives it
//! adds it to the entity's mailbox. Its results return like those of any actor.
//!
//! Invariants:
//! - A direct call needs no receipt and no object: its class is not durable, and its arguments are small.
//! - Its method has no `Reply`, so it has ended when its activation is gone.
//! - It is sent once. If the host rejects it, the [client](super::client) continues it as a request.

use std::{
    any::TypeId,
    marker::PhantomData,
    sync::{Arc, Weak},
};

use actinic_actors::{
    core_worker::{EncodedArg, ReceivedArg, ReceivedArgs, ReceivedTask},
    data::codec::{Encoded, Parts},
    error::{TaskError, TaskErrorKind},
    protocol::{Payload, RunTask, TraceParent, WireArg},
    runtime::{
        actor::AnyActor,
        context,
        engine::Engine,
        task::{RunMark, Task, TaskEncoder, TaskHead, TaskKind},
        WireForm,
    },
};
use actinic_gcs::{ActorId, FunctionId};
use bytes::{Buf, Bytes};

use super::{
    activation::Activation,
    address::Address,
    class::DirectMethod,
    host::Partition,
    member::Member,
    wire::{Delivery, Outcome, Urgency},
};
use crate::{
    method::Method,
    opaque::Opaque,
    output::Output,
    services::Services,
    task_cell::{Invoke, TaskCell},
};

/// The function of all direct calls. The header names class and method, since the host may run another version of the program.
pub(crate) fn function() -> FunctionId {
    static ID: std::sync::LazyLock<FunctionId> =
        std::sync::LazyLock::new(|| FunctionId::of("actinic::entity::direct", ""));
    *ID
}

/// The answer that stands for [`Outcome::Rejected`]. No actor has an empty name.
pub(super) fn rejection() -> TaskError {
    TaskErrorKind::ActorDied { actor: String::new(), method: String::new(), reason: String::new() }.into()
}

pub(super) fn is_rejection(error: &TaskError) -> bool {
    matches!(error.kind(), TaskErrorKind::ActorDied { actor, .. } if actor.is_empty())
}

/// Whether a method has no parameters. The arguments of its calls are then not encoded.
pub(super) fn has_no_params<M: Method>() -> bool {
    TypeId::of::<M::Args>() == TypeId::of::<()>()
}

/// The arguments for a request. That needs an encoded value, also if there are no parameters.
pub(super) fn opaque_args(mut args: Parts) -> Opaque {
    /// `()` in MessagePack.
    const NIL: &[u8] = &[0xc0];
    if args.meta.is_empty() {
        args.meta = Bytes::from_static(NIL);
    }
    Opaque(args)
}

/// The start of the payload of a direct call: the generation, the origin, two lengths, the method's name, and the address. The encoded parameters
/// follow. If they have buffers or references, they are the only argument instead.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DirectHeader<'a> {
    pub(super) generation: u64,
    /// See [`Urgency::origin`].
    pub(super) origin: Option<u16>,
    pub(super) method: &'a [u8],
    pub(super) to: &'a [u8],
}

impl<'a> DirectHeader<'a> {
    fn encode(&self, params: &[u8]) -> Payload {
        let mut fixed = [0; 14];
        fixed[..8].copy_from_slice(&self.generation.to_be_bytes());
        fixed[8..10].copy_from_slice(&self.origin.map_or(0, |partition| partition + 1).to_be_bytes());
        fixed[10..12].copy_from_slice(&(self.method.len() as u16).to_be_bytes());
        fixed[12..].copy_from_slice(&(self.to.len() as u16).to_be_bytes());
        let parts = [&fixed, self.method, self.to, params];
        let mut bytes = Payload::with_capacity(parts.iter().map(|part| part.len()).sum());
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        bytes
    }

    /// Returns the header and the parameters.
    fn decode(mut bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (generation, origin) = (bytes.try_get_u64().ok()?, bytes.try_get_u16().ok()?.checked_sub(1));
        let (method_len, to_len) = (bytes.try_get_u16().ok()?, bytes.try_get_u16().ok()?);
        let (method, rest) = bytes.split_at_checked(method_len.into())?;
        let (to, params) = rest.split_at_checked(to_len.into())?;
        Some((Self { generation, origin, method, to }, params))
    }
}

// --- at the caller ---------------------------------------------------------------------------------------------------

/// A direct call without an answer. The caller's task keeps it.
#[derive(Clone)]
pub(super) struct DirectCall {
    pub(super) host: ActorId,
    pub(super) generation: u64,
    pub(super) origin: Option<u16>,
    pub(super) args: DirectArgs,
}

/// The encoded parameters of a direct call, in a third of the size of [`Encoded`].
#[derive(Clone)]
pub(super) enum DirectArgs {
    /// Without buffers and references. Empty if the method has no parameters.
    Plain(Vec<u8>),
    Full(Box<Encoded>),
}

impl From<Encoded> for DirectArgs {
    #[inline]
    fn from(args: Encoded) -> Self {
        match args.buffers.is_empty() && args.refs.is_empty() {
            true => Self::Plain(args.meta),
            false => Self::Full(Box::new(args)),
        }
    }
}

impl From<DirectArgs> for Encoded {
    #[inline]
    fn from(args: DirectArgs) -> Self {
        match args {
            DirectArgs::Plain(meta) => Self { meta, ..Self::default() },
            DirectArgs::Full(args) => *args,
        }
    }
}

impl DirectCall {
    /// The message for the task with this head.
    pub(super) fn export(
        &self,
        (head, trace): (&TaskHead, Option<Box<TraceParent>>),
        (to, method): (&Address, &str),
        exporter: &dyn TaskEncoder,
    ) -> Result<Box<RunTask>, TaskError> {
        let Self { generation, origin, .. } = *self;
        let header = DirectHeader { generation, origin, method: method.as_bytes(), to: to.as_bytes() };
        let (payload, args) = match &self.args {
            DirectArgs::Plain(params) => (header.encode(params), Vec::new()),
            DirectArgs::Full(args) => {
                let value = exporter.value(WireForm::Inline(Encoded::clone(args).into()))?;
                (header.encode(&[]), vec![WireArg::Value(value)])
            }
        };
        Ok(Box::new(RunTask {
            id: head.id,
            parent: head.parent,
            caller: None,
            attempt: 0,
            function: function(),
            num_returns: 1,
            args,
            gpus: Vec::new(),
            has_cpu: true,
            is_additional: head.is_essential(),
            name: None,
            inputs: Vec::new(),
            trace,
            payload,
        }))
    }
}

// --- at the host -----------------------------------------------------------------------------------------------------

/// Admits a direct call. It runs no user code, and does not block.
pub(crate) fn import(
    mut args: ReceivedArgs<'_>,
    host: Arc<dyn AnyActor>,
    mut run: RunTask,
) -> Result<ReceivedTask, TaskError> {
    let invalid = || TaskErrorKind::codec("a call to an entity", "its header is invalid".to_owned());
    let payload = std::mem::take(&mut run.payload);
    let (header, params) = DirectHeader::decode(&payload).ok_or_else(invalid)?;
    let args = match args.next() {
        None => EncodedArg::Plain(params.into()),
        Some(ReceivedArg::Value(WireForm::Inline(parts))) => parts.into(),
        Some(_) => return Err(invalid()),
    };
    context::with_thread(|thread| {
        let member = Services::of(&thread.node).entities.member.lock().upgrade();
        member
            .filter(|member| member.actor == host.id())
            .ok_or_else(rejection)?
            .admit_direct(thread, &header, args, run)
    })?
}

/// The activation and the method of the latest direct call to a partition. Calls often come in bursts, which then need no lookup.
#[derive(Default)]
pub(super) struct LatestTarget(Option<(Weak<Activation>, DirectMethod)>);

impl LatestTarget {
    /// The latest activation of the entity, which may be closed, and the method. `None` if one of them does not exist.
    pub(super) fn find(
        &mut self,
        partition: &Partition,
        header: &DirectHeader<'_>,
    ) -> Option<(Arc<Activation>, DirectMethod)> {
        if let Some((activation, method)) =
            self.0.as_ref().filter(|(_, method)| method.name.as_bytes() == header.method)
        {
            // An entity has at most one activation that is not closed.
            let is_target = |found: &Arc<Activation>| found.address.as_bytes() == header.to && !found.is_closed();
            if let Some(activation) = activation.upgrade().filter(is_target) {
                return Some((activation, *method));
            }
        }
        let activation = partition.find(header.to)?;
        let method = activation.class.direct_method(header.method)?;
        self.0 = Some((Arc::downgrade(&activation), method));
        Some((activation, method))
    }
}

/// [`Invoke`] for a direct call that has arrived during a move. It waits for the outcome of a parked request.
struct Parked<M: Method> {
    member: Arc<Member>,
    partition: u16,
    method: PhantomData<fn() -> M>,
}

/// Returns the task of a direct call that is parked, and the delivery that ends this task.
pub(super) fn park<M: Method>(
    node: &Arc<Engine>,
    member: &Arc<Member>,
    to: Address,
    origin: Option<u16>,
    run: RunTask,
) -> (ReceivedTask, Arc<Delivery>) {
    let (partition, name_and_kind) = (to.partition(), (&M::INFO.name, TaskKind::Method(member.actor)));
    let kind = || Parked::<M> { member: member.clone(), partition, method: PhantomData };
    let cell = TaskCell::imported(run, name_and_kind, None, None, kind);
    cell.head.keep_here();
    cell.head.set_run_mark(RunMark::Elsewhere);
    let _ = cell.head.mark_queued() && cell.head.claim();
    let (received, node) = (ReceivedTask { objects: M::Out::objects(&cell), task: cell.clone() }, node.clone());
    let id = Member::id_of_direct(cell.head.id);
    let urgency = Urgency { is_essential: cell.head.is_essential(), origin };
    let delivery = member.open_request((partition, id), None, urgency, move |outcome| match outcome {
        Outcome::Rejected => cell.settle(&node, vec![Err(rejection())]),
        outcome => cell.settle(&node, outcome.into_results(&to, M::INFO.name)),
    });
    (received, delivery)
}

impl<M: Method> Invoke for Parked<M> {
    type Args = ();
    type Out = M::Out;

    fn execute(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) {
        // Its request runs instead, so this cell is never in a queue of tasks.
    }

    fn help(_cell: Arc<TaskCell<Self>>, _node: &Arc<Engine>) -> bool {
        false
    }

    fn on_cancel(cell: &Arc<TaskCell<Self>>) -> bool {
        cell.kind.member.cancel(cell.kind.partition, Member::id_of_direct(cell.head.id));
        true
    }

    fn may_retry(_cell: &TaskCell<Self>, _error: Option<&TaskError>) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_decoded_and_a_truncated_one_is_refused() {
        let header = DirectHeader { generation: 7, origin: Some(0), method: b"add", to: b"key" };
        let bytes = header.encode(b"one");
        assert_eq!(DirectHeader::decode(&bytes), Some((header, &b"one"[..])));
        assert!((0..bytes.len() - 3).all(|len| DirectHeader::decode(&bytes[..len]).is_none()));
    }
}
