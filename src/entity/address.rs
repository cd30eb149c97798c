//! The address of an entity, and the reference that its handles contain.

use std::{
    any::{Any, TypeId},
    cell::Cell,
    fmt,
    ops::RangeInclusive,
    sync::{atomic::Ordering, Arc, OnceLock, Weak},
    time::Duration,
};

use actinic_actors::{
    core_worker::actor_timers,
    error::{TaskError, TaskErrorKind},
    panics::Panic,
    runtime::{
        actor::{
            timer::{Tick, Timed, Timers},
            AnyActor, TimerHandle,
        },
        context,
    },
    supervision::Exit,
};
use actinic_gcs::{ActorId, TaskId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_128, xxh3_64};

use super::{
    activation::Activation,
    class::{self, EntityType},
    own_timer,
    remote_call::Target,
    rows::PARTITIONS,
    system,
    wire::{to_stored, Action, Message},
};
use crate::object_ref::ObjectRef;

/// The maximum size of an encoded key.
const KEY_BYTES_MAX: usize = 512;
/// Room for the lengths and a short key, so that most addresses need no second allocation.
const KEY_BYTES_USUAL: usize = 24;

/// The class and the key of an entity, as [stored](super::rows).
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Address(Bytes);

impl Address {
    /// Runs user code.
    pub(crate) fn of_key(class: &EntityType, key: &impl Serialize) -> Result<Self, TaskError> {
        Self::new(class, |bytes| to_stored(key, bytes))
    }

    /// `append_key` appends the encoded key.
    #[inline]
    fn new(
        class: &EntityType,
        append_key: impl FnOnce(&mut Vec<u8>) -> Result<(), TaskError>,
    ) -> Result<Self, TaskError> {
        let mut bytes = Vec::with_capacity(class.name.len() + KEY_BYTES_USUAL);
        bytes.push(class.name.len() as u8);
        bytes.extend_from_slice(class.name.as_bytes());
        bytes.extend_from_slice(&[0; 2]);
        let start = bytes.len();
        append_key(&mut bytes)?;
        let key_len = bytes.len() - start;
        if key_len > KEY_BYTES_MAX {
            let what = format!("the encoded key of a {} has {key_len} bytes", class.name);
            return Err(TaskErrorKind::LimitExceeded { what, limit: KEY_BYTES_MAX }.into());
        }
        bytes[start - 2..start].copy_from_slice(&(key_len as u16).to_be_bytes());
        Ok(Self(bytes.into()))
    }

    /// The address with these [bytes](Address::as_bytes).
    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }

    fn class_end(&self) -> usize {
        self.0.first().map_or(0, |len| 1 + usize::from(*len))
    }

    pub(crate) fn class_name(&self) -> &str {
        self.0.get(1..self.class_end()).and_then(|name| std::str::from_utf8(name).ok()).unwrap_or_default()
    }

    /// The encoded key.
    pub(crate) fn key(&self) -> Bytes {
        self.0.slice((self.class_end() + 2).min(self.0.len())..)
    }

    /// The key as JSON, and a text without its quotes.
    pub(crate) fn key_text(&self) -> String {
        match rmp_serde::from_slice(&self.key()) {
            Ok(serde_json::Value::String(text)) => text,
            Ok(key) => key.to_string(),
            Err(_) => format!("{:02x?}", &self.key()[..]),
        }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn partition(&self) -> u16 {
        Self::partition_of(&self.0)
    }

    /// The partition of the address with these [bytes](Address::as_bytes).
    pub(super) fn partition_of(bytes: &[u8]) -> u16 {
        (xxh3_64(bytes) % u64::from(PARTITIONS)) as u16
    }

    /// An id that all activations of the entity share.
    pub(crate) fn id(&self) -> ActorId {
        ActorId(xxh3_128(&self.0))
    }

    /// The error of a call that has certainly not run.
    pub(crate) fn not_run(&self, method: &str, reason: impl fmt::Display) -> TaskError {
        TaskErrorKind::ActorDied { actor: self.to_string(), method: method.to_owned(), reason: reason.to_string() }
            .into()
    }

    /// The error of a call that may have taken effect.
    pub(crate) fn unavailable(&self, method: &str, reason: impl fmt::Display) -> TaskError {
        let (actor, method, reason) = (self.to_string(), method.to_owned(), reason.to_string());
        TaskErrorKind::ActorUnavailable { actor, method, reason }.into()
    }
}

impl std::borrow::Borrow<[u8]> for Address {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match rmp_serde::from_slice::<serde_json::Value>(&self.key()) {
            Ok(key) => write!(f, "{}({key})", self.class_name()),
            Err(_) => write!(f, "{}({:02x?})", self.class_name(), &self.key()[..]),
        }
    }
}

/// The content of a handle to an entity.
pub(crate) struct EntityRef {
    pub(crate) class: &'static EntityType,
    pub(crate) address: Address,
    /// The activation that the first call has found, in an embedded runtime. While it lives, a call needs no lookup.
    pub(super) cached: OnceLock<Arc<Activation>>,
    /// On a cluster: the client, id and partition that the first call has found.
    pub(super) target: OnceLock<Arc<Target>>,
    timers: TimerOwner,
}

/// What the timers of a handle end with.
enum TimerOwner {
    /// The activation in which the handle was made.
    Activation(Weak<Activation>),
    /// The last clone of the handle.
    Handle(OnceLock<Arc<HandleTimers>>),
}

struct HandleTimers {
    timers: Arc<Timers>,
    entity: Address,
}

thread_local! {
    /// Whether this thread has encoded a handle with timers.
    static HAS_ENCODED_TIMERS: Cell<bool> = const { Cell::new(false) };
}

/// Runs `encode`. Also returns whether it has encoded a handle with timers, which the decoded handle lacks.
pub(crate) fn noting_timers<R>(encode: impl FnOnce() -> R) -> (R, bool) {
    HAS_ENCODED_TIMERS.set(false);
    (encode(), HAS_ENCODED_TIMERS.get())
}

/// The activation of an entity, if it is in this process.
fn local_activation(entity: &Address) -> Option<Arc<Activation>> {
    context::with_thread(|thread| system::local_host(&thread.node)?.find(entity)).ok().flatten()
}

impl Timed for HandleTimers {
    fn is_dead(&self) -> bool {
        false
    }

    fn latest_call(&self) -> u64 {
        local_activation(&self.entity).map_or(0, |activation| activation.cell.latest_call())
    }

    fn has_waiting(&self, caller: TaskId, places: &RangeInclusive<u64>) -> bool {
        local_activation(&self.entity).is_some_and(|activation| activation.cell.has_waiting(caller, places))
    }

    fn callback_panicked(self: Arc<Self>, panic: &Panic) {
        tracing::warn!(at = %panic.location, message = %panic.message, "the callback of an entity's timer panicked");
    }
}

impl Drop for HandleTimers {
    fn drop(&mut self) {
        actinic_actors::panics::contain_drop(self.timers.end_all());
    }
}

impl EntityRef {
    pub(crate) fn new(class: &'static EntityType, address: Address) -> Arc<Self> {
        let timers = TimerOwner::Handle(OnceLock::new());
        Arc::new(Self { class, address, cached: OnceLock::new(), target: OnceLock::new(), timers })
    }

    /// The reference in a decoded handle of class `A`.
    pub(crate) fn decoded<A: 'static>(key: &[u8]) -> Result<Arc<Self>, TaskError> {
        let other = || TaskErrorKind::codec(std::any::type_name::<A>(), "it is no class of entities".to_owned());
        let class = class::of_type(TypeId::of::<A>()).ok_or_else(other)?;
        let append_key = |bytes: &mut Vec<u8>| {
            bytes.extend_from_slice(key);
            Ok(())
        };
        Ok(Self::new(class, Address::new(class, append_key)?))
    }

    /// The entity of which `cell` is an activation.
    pub(crate) fn of_cell(cell: &dyn AnyActor) -> Option<Arc<Self>> {
        let activation = (cell.companion()? as Arc<dyn Any + Send + Sync>).downcast::<Activation>().ok()?;
        let timers = TimerOwner::Activation(Arc::downgrade(&activation));
        Some(Arc::new(Self {
            class: activation.class,
            address: activation.address.clone(),
            cached: OnceLock::new(),
            target: OnceLock::new(),
            timers,
        }))
    }

    /// The key, for an encoded handle.
    pub(crate) fn encoded(&self) -> Bytes {
        if matches!(&self.timers, TimerOwner::Handle(own) if own.get().is_some_and(|own| !own.timers.is_empty())) {
            HAS_ENCODED_TIMERS.set(true);
        }
        self.address.key()
    }

    /// A reference that keeps no timer alive, for the callback of a timer.
    pub(crate) fn without_timers(&self) -> Arc<Self> {
        let timers = match &self.timers {
            TimerOwner::Activation(activation) => TimerOwner::Activation(activation.clone()),
            TimerOwner::Handle(_) => TimerOwner::Handle(OnceLock::new()),
        };
        Arc::new(Self {
            class: self.class,
            address: self.address.clone(),
            cached: OnceLock::new(),
            target: OnceLock::new(),
            timers,
        })
    }

    pub(crate) fn id(&self) -> ActorId {
        self.address.id()
    }

    /// The tick of a repeating timer. It is skipped while the entity must stop, which needs an empty mailbox. On a cluster, it is also
    /// skipped while an earlier call has no answer.
    fn repeating(&self, tick: Tick) -> Tick {
        let entity = self.address.clone();
        let must_stop = move || local_activation(&entity).is_some_and(|own| own.must_stop.load(Ordering::Relaxed));
        let tick = Box::new(move || must_stop() || tick());
        match context::with_thread(|thread| thread.node.config.cluster.is_some()) {
            Ok(true) => actor_timers::skipping(self.id(), self.class.concurrency(), tick),
            _ => tick,
        }
    }

    pub(crate) fn start_timer(&self, (period, repeat): (Duration, bool), tick: Tick) -> TimerHandle {
        let tick = if repeat { self.repeating(tick) } else { tick };
        let own = Activation::current().map(|(own, _)| own).filter(|own| own.address == self.address);
        let own = own.map(|own| TimerOwner::Activation(Arc::downgrade(&own)));
        let started = match own.as_ref().unwrap_or(&self.timers) {
            TimerOwner::Activation(activation) => activation
                .upgrade()
                .map(|own| own.cell.clone().start_timer(period, repeat, own_timer::bind(&own, tick))),
            TimerOwner::Handle(timers) => {
                let timers = timers
                    .get_or_init(|| Arc::new(HandleTimers { timers: Arc::default(), entity: self.address.clone() }));
                let owner = Arc::downgrade(timers) as Weak<dyn Timed>;
                context::with_thread(|thread| timers.timers.start(&thread.node, owner, (period, repeat), tick)).ok()
            }
        };
        started.unwrap_or_else(TimerHandle::ended)
    }

    /// The waiting and the running calls of the entity, if it is active in this process.
    pub(crate) fn load(&self) -> (usize, usize) {
        local_activation(&self.address).map_or((0, 0), |activation| activation.cell.load())
    }

    pub(crate) fn passivate(&self) -> ObjectRef<Exit> {
        system::request(Message { to: self.address.clone(), action: Action::Passivate }, "stop", Exit::Normal)
    }

    pub(crate) fn unsupported(&self, what: &str) -> TaskError {
        self.address.not_run(what, "an entity never dies, and does not support this")
    }
}

impl fmt::Display for EntityRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}
