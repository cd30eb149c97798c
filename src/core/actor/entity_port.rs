//! The interface between a handle and the entity that it refers to. The module `entity` implements this interface.

use std::{
    any::{Any, TypeId},
    cell::Cell,
    fmt,
    sync::Arc,
    time::Duration,
};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    runtime::{
        actor::{timer::Tick, AnyActor, TimerHandle},
        context::ThreadState,
        received::DirectImporter,
    },
    supervision::Exit,
};
use actinic_gcs::{ActorId, FunctionId};
use bytes::Bytes;

use super::{call::cell::Draft, method::MethodEntry};
use crate::{object_ref::ObjectRef, task::task_cell::args::AnyArgs};

pub(crate) trait AnyEntity: Any + fmt::Display + Send + Sync {
    fn id(&self) -> ActorId;
    /// # Errors
    /// The reason why no call was created.
    fn call(&self, thread: &ThreadState, draft: &mut dyn Draft) -> Result<(), TaskError>;
    /// The key, for an encoded handle.
    fn encoded(&self) -> Bytes;
    /// A reference that keeps no timer alive, for the callback of a timer.
    fn without_timers(&self) -> SharedEntity;
    /// `schedule` is the period, and whether the timer repeats.
    fn start_timer(&self, schedule: (Duration, bool), tick: Tick) -> TimerHandle;
    /// The numbers of waiting and of running calls of the entity, if it is active in this process.
    fn load(&self) -> (usize, usize);
    fn max_pending_calls(&self) -> usize;
    fn passivate(&self) -> ObjectRef<Exit>;
    fn watch(&self) -> Result<ObjectRef<Exit>, TaskError>;
    fn unsupported(&self, what: &str) -> TaskError;
}

pub(crate) type SharedEntity = Arc<dyn AnyEntity>;

/// The functions that find an entity without a handle.
pub(crate) struct EntityLookup {
    /// The entity that this actor is an activation of.
    pub(crate) of_cell: fn(&dyn AnyActor) -> Option<SharedEntity>,
    /// The entity of this class, if this thread replays its events without an activation.
    pub(crate) offline: fn(TypeId) -> Option<SharedEntity>,
    /// The entity of a decoded handle, by the type and the name of its class, and by its key.
    pub(crate) decoded: fn(TypeId, &'static str, &[u8]) -> Result<SharedEntity, TaskError>,
    /// Whether this thread replays events without an activation.
    pub(crate) is_offline: fn() -> bool,
    /// The function by which other processes call entities directly.
    pub(crate) direct: fn() -> Option<(FunctionId, DirectImporter)>,
}

inventory::collect!(EntityLookup);

/// The lookup of a program without the feature `entities`.
const NO_ENTITIES: EntityLookup = EntityLookup {
    of_cell: |_| None,
    offline: |_| None,
    decoded: |_, class, _| Err(TaskErrorKind::codec(class, "this program has no entities".to_owned())),
    is_offline: || false,
    direct: || None,
};

pub(crate) fn entities() -> &'static EntityLookup {
    inventory::iter::<EntityLookup>.into_iter().next().unwrap_or(&NO_ENTITIES)
}

/// Stores a call as a message to an entity.
#[doc(hidden)]
pub struct Sender(pub(crate) Box<SendCall>);

type SendCall = dyn FnOnce(&MethodEntry, &dyn AnyArgs) -> ObjectRef<()> + Send + Sync;

thread_local! {
    /// Whether this thread has encoded a handle with timers.
    pub(crate) static HAS_ENCODED_TIMERS: Cell<bool> = const { Cell::new(false) };
}

/// Runs `encode`. Also returns whether a handle with timers was encoded; the decoded handle lacks those timers.
pub(crate) fn noting_timers<R>(encode: impl FnOnce() -> R) -> (R, bool) {
    HAS_ENCODED_TIMERS.set(false);
    let encoded = encode();
    (encoded, HAS_ENCODED_TIMERS.get())
}
