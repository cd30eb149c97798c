//! *Direct calls*: calls to entities on a cluster that bypass the mailbox of the [host's actor](super::member).
//!
//! A request is a call to the host's actor, which then calls the entity. A direct call uses the same connection, but the receiving thread
//! adds the call straight to the entity's mailbox. The results return like the results of any actor call.
//!
//! Invariants:
//! - A direct call needs no receipt and no object: its class is not durable, and its arguments are small.
//! - Its method has no `Reply`, so the call has certainly ended when its activation is gone.
//! - It is sent once. If the host rejects it, the [client](super::client) continues it as a request.

use std::sync::Arc;

use actinic_actors::{
    data::codec::{Encoded, Parts},
    error::{KnownCause, TaskError, TaskErrorKind},
    protocol::{CancelMode, Payload, RunTask, WireArg, PAYLOAD_INLINE_BYTES},
    runtime::{
        context,
        engine::Engine,
        received::{EncodedArg, ReceivedArg, ReceivedArgs, ReceivedTask},
        task::{RunMark, TaskHead},
        WireForm,
    },
};
use actinic_gcs::{ActorId, FunctionId};
use bytes::Buf;

use super::{member::Member, system::EntitySystem};
use crate::{
    actor::{
        call::{entity_routes::ParkedRoute, submit, Route},
        method::MethodEntry,
    },
    entity::{
        host::{activation::Activation, Partition},
        record::{
            address::Address,
            wire::{Delivery, Outcome, Urgency},
        },
    },
};

/// The function of all direct calls. The header names class and method, since the host may run another version of the program.
#[inline]
pub(crate) fn function() -> FunctionId {
    static ID: std::sync::LazyLock<FunctionId> =
        std::sync::LazyLock::new(|| FunctionId::of("actinic::entity::direct", ""));
    *ID
}

/// The answer that stands for [`Outcome::Rejected`].
pub(super) fn rejection() -> TaskError {
    let reason = "another host has its partition".to_owned();
    KnownCause::OtherHost.of(TaskErrorKind::ActorDied {
        actor: "an entity".to_owned(),
        method: "a call".to_owned(),
        reason,
    })
}

/// The start of the payload of a direct call: the generation, the origin, two lengths, the method's name, and the address. The encoded
/// parameters follow the header. Parameters with buffers or references travel as the task's only argument instead.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DirectHeader<'a> {
    pub(super) generation: u64,
    /// See [`Urgency::origin`].
    pub(crate) origin: Option<u16>,
    pub(crate) method: &'a [u8],
    pub(crate) to: &'a [u8],
}

/// The size of the generation, the origin and the two lengths.
const FIXED_BYTES: usize = 14;

impl<'a> DirectHeader<'a> {
    /// The bytes are written in place, since a `SmallVec::extend` for each part takes three times as long.
    fn encode(&self, params: &[u8], bytes: &mut Payload) {
        let len = FIXED_BYTES + self.method.len() + self.to.len() + params.len();
        *bytes = if len <= PAYLOAD_INLINE_BYTES {
            Payload::inline_with_length([0; PAYLOAD_INLINE_BYTES], len)
        } else {
            vec![0; len].into()
        };
        // Zero stands for no origin.
        let origin = self.origin.map_or(0, |partition| partition + 1);
        let (fixed, rest) = bytes.split_at_mut(FIXED_BYTES);
        fixed[..8].copy_from_slice(&self.generation.to_be_bytes());
        fixed[8..10].copy_from_slice(&origin.to_be_bytes());
        fixed[10..12].copy_from_slice(&(self.method.len() as u16).to_be_bytes());
        fixed[12..].copy_from_slice(&(self.to.len() as u16).to_be_bytes());
        let (method, rest) = rest.split_at_mut(self.method.len());
        let (to, rest) = rest.split_at_mut(self.to.len());
        method.copy_from_slice(self.method);
        to.copy_from_slice(self.to);
        if !params.is_empty() {
            rest.copy_from_slice(params);
        }
    }

    /// Returns the header and the parameters.
    #[inline]
    fn decode(mut bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let generation = bytes.try_get_u64().ok()?;
        let origin = bytes.try_get_u16().ok()?;
        // Zero stands for no origin.
        let origin = origin.checked_sub(1);
        let method_len = bytes.try_get_u16().ok()?;
        let to_len = bytes.try_get_u16().ok()?;
        let (method, rest) = bytes.split_at_checked(method_len.into())?;
        let (to, params) = rest.split_at_checked(to_len.into())?;
        Some((Self { generation, origin, method, to }, params))
    }
}

// --- at the caller ---------------------------------------------------------------------------------------------------

/// The encoded parameters of a direct call. This type is a third of the size of [`Encoded`].
pub(crate) enum DirectArgs {
    /// Without buffers and references. Empty if the method has no parameters.
    Plain(Vec<u8>),
    Full(Box<Encoded>),
}

impl Default for DirectArgs {
    fn default() -> Self {
        Self::Plain(Vec::new())
    }
}

impl DirectArgs {
    #[inline]
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Plain(params) => params.len(),
            Self::Full(args) => args.size_bytes(),
        }
    }
}

impl From<Encoded> for DirectArgs {
    #[inline]
    fn from(args: Encoded) -> Self {
        if args.buffers.is_empty() && args.refs.is_empty() {
            Self::Plain(args.meta)
        } else {
            Self::Full(Box::new(args))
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

impl DirectHeader<'_> {
    /// The message for the task with this head. The parameters are either in `params` or in `args`.
    pub(crate) fn export(&self, head: &TaskHead, params: &[u8], args: Vec<WireArg>) -> Box<RunTask> {
        let mut run = Box::new(RunTask {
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
            trace: head.trace_context().cloned().map(Box::new),
            surroundings: None,
            payload: Payload::new(),
        });
        self.encode(params, &mut run.payload);
        run
    }
}

// --- at the host -----------------------------------------------------------------------------------------------------

/// Admits a direct call. It runs no user code, and does not block.
pub(crate) fn import(mut args: ReceivedArgs<'_>, host: ActorId, run: &RunTask) -> Result<ReceivedTask, TaskError> {
    let invalid = || TaskErrorKind::codec("a call to an entity", "its header is invalid".to_owned());
    let (header, params) = DirectHeader::decode(&run.payload).ok_or_else(invalid)?;
    let full = match args.next() {
        None => None,
        Some(ReceivedArg::Value(WireForm::Inline(parts))) => Some(Arc::new(parts)),
        Some(_) => return Err(invalid()),
    };
    let call = ReceivedCall { header, params, full, run };
    context::with_thread(|thread| {
        let entities = EntitySystem::of(thread.engine());
        if let Some(first) = entities.first_member.get()
            && first.actor == host
            && !first.has_ended()
        {
            return first.admit_direct(thread, &call);
        }
        let latest = entities.member.lock().upgrade();
        match latest {
            Some(member) if member.actor == host => member.admit_direct(thread, &call),
            _ => Err(rejection()),
        }
    })?
}

/// A direct call at its host.
pub(super) struct ReceivedCall<'a> {
    pub(crate) header: DirectHeader<'a>,
    params: &'a [u8],
    /// The parameters, if they have buffers or references.
    full: Option<Arc<Parts>>,
    pub(crate) run: &'a RunTask,
}

impl ReceivedCall<'_> {
    #[inline]
    pub(crate) fn args(&self) -> EncodedArg {
        match &self.full {
            Some(parts) => EncodedArg::Parts(parts.clone()),
            None => EncodedArg::Plain(self.params.into()),
        }
    }
}

/// The activation and the method of the latest direct call to a partition. Calls often come in bursts, and this cache saves their lookups.
#[derive(Default)]
pub(super) struct LatestTarget(Option<(Arc<Activation>, &'static MethodEntry)>);

impl LatestTarget {
    /// The latest activation of the entity, which may be closed, and the method. Both are cached for the next call.
    /// `None` if one of them does not exist, or the class is durable.
    #[inline]
    pub(crate) fn find(
        &mut self,
        partition: &Partition,
        header: &DirectHeader<'_>,
    ) -> Option<&(Arc<Activation>, &'static MethodEntry)> {
        // A cached activation that is open is still the latest, since an entity has at most one activation that is not closed.
        let is_target = |(activation, method): &(Arc<Activation>, &'static MethodEntry)| {
            method.own_name().as_bytes() == header.method
                && activation.address.as_bytes() == header.to
                && !activation.is_closed()
        };
        let is_cached = self.0.as_ref().is_some_and(is_target);
        if !is_cached {
            let activation = partition.find(header.to)?;
            if activation.class.is_durable() {
                return None;
            }
            self.0 = activation.class.direct_method(header.method).map(|method| (activation, method));
        }
        self.0.as_ref()
    }
}

/// The content of [`Route::Parked`]: a direct call that has arrived during a move. It waits for the outcome of a parked request.
pub(crate) struct Parked {
    member: Arc<Member>,
    partition: u16,
}

/// Returns the task of a direct call that is parked, and the delivery that ends this task.
pub(super) fn park(
    method: &'static MethodEntry,
    engine: &Arc<Engine>,
    member: &Arc<Member>,
    to: Address,
    origin: Option<u16>,
    run: &RunTask,
) -> (ReceivedTask, Arc<Delivery>) {
    let partition = to.partition();
    let call = submit::receive(
        method,
        run,
        member.actor,
        Route::Parked(Box::new(Parked { member: member.clone(), partition })),
    );
    call.cell().on_imported(run);
    call.head().set_run_mark(RunMark::Elsewhere);
    // No mailbox runs this task, so it moves from `Waiting` through `Queued` to `Running` here.
    let is_queued = call.head().mark_queued();
    if is_queued {
        let _ = call.head().claim();
    }
    let received = ReceivedTask { objects: call.clone().objects(), task: call.clone() };
    let engine = engine.clone();
    let id = Member::id_of_direct(call.head().id);
    let urgency = Urgency { is_essential: call.head().is_essential(), origin, is_suspect: false };
    let delivery = member.open_request((partition, id), None, urgency, move |outcome| match outcome {
        Outcome::Rejected => call.settle(&engine, vec![Err(rejection())]),
        outcome => call.settle(&engine, outcome.into_results(&to, method.info.name)),
    });
    delivery.set_waiter(Arc::downgrade(&received.task));
    (received, delivery)
}

impl ParkedRoute for Parked {
    fn on_cancel(&self, call: &TaskHead) {
        let mode = if call.is_forced() { CancelMode::Force } else { CancelMode::Settle };
        self.member.cancel(self.partition, Member::id_of_direct(call.id), mode);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_decoded_and_a_truncated_one_is_refused() {
        let header = DirectHeader { generation: 7, origin: Some(0), method: b"add", to: b"key" };
        let mut bytes = Payload::new();
        header.encode(b"one", &mut bytes);
        assert_eq!(DirectHeader::decode(&bytes), Some((header, &b"one"[..])));
        let header_len = bytes.len() - b"one".len();
        assert!((0..header_len).all(|len| DirectHeader::decode(&bytes[..len]).is_none()));
    }
}
