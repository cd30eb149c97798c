//! The address of an entity, and the reference that its handles contain.

use std::{
    any::TypeId,
    cell::Cell,
    fmt,
    sync::{atomic::Ordering, Arc, OnceLock, Weak},
    time::Duration,
};

use actinic_actors::{
    entities::actor_cache::ActorCache,
    error::{TaskError, TaskErrorKind},
    log,
    runtime::{
        actor::{
            timer::{self, Tick, TimerOwner, TimerTarget},
            AnyActor, TimerHandle,
        },
        context::{self, ThreadState},
        engine::Engine,
    },
    supervision::Exit,
};
use actinic_gcs::ActorId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_128, xxh3_64};

use super::{
    activation::Activation,
    class::{self, EntityType},
    direct, key_text, own_timer,
    remote_call::Target,
    request_key::HandleKey,
    rows::PARTITIONS,
    system,
    wire::{to_stored_key, Action, Input, Message, WATCH},
};
use crate::{
    actor::{
        call::cell::Draft,
        entity_port::{AnyEntity, EntityLookup, SharedEntity, HAS_ENCODED_TIMERS},
        Watcher,
    },
    object_ref::{opaque::Opaque, ObjectCell, ObjectRef},
};

/// The maximum size of an encoded key.
const KEY_BYTES_MAX: usize = 512;

/// The class and the key of an entity, as [stored](super::rows).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Address(Bytes);

thread_local! {
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Address {
    /// Runs user code.
    pub(crate) fn of_key(class: &EntityType, key: &impl Serialize) -> Result<Self, TaskError> {
        Self::new(class.name, |bytes| to_stored_key(key, bytes))
    }

    /// `append_key` appends the encoded key.
    #[inline]
    pub(super) fn new(
        class: &str,
        append_key: impl FnOnce(&mut Vec<u8>) -> Result<(), TaskError>,
    ) -> Result<Self, TaskError> {
        // Taken, since the encoding of a key can create another address.
        let mut bytes = BUFFER.try_with(Cell::take).unwrap_or_default();
        bytes.clear();
        bytes.push(class.len() as u8);
        bytes.extend_from_slice(class.as_bytes());
        bytes.extend_from_slice(&[0; 2]);
        let start = bytes.len();
        append_key(&mut bytes)?;
        let key_len = bytes.len() - start;
        if key_len > KEY_BYTES_MAX {
            let what = format!("the encoded key of a {class} has {key_len} bytes");
            return Err(TaskErrorKind::LimitExceeded { what, limit: KEY_BYTES_MAX }.into());
        }
        bytes[start - 2..start].copy_from_slice(&(key_len as u16).to_be_bytes());
        let address = Self::from_bytes(&bytes);
        let _ = BUFFER.try_with(|buffer| buffer.set(bytes));
        Ok(address)
    }

    /// The address with these [bytes](Address::as_bytes).
    #[inline]
    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }

    /// The address at the start of `bytes`, and the rest.
    pub(super) fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let class_end = 1 + usize::from(*bytes.first()?);
        let key_len = u16::from_be_bytes(*bytes.get(class_end..)?.first_chunk()?);
        let (own, rest) = bytes.split_at_checked(class_end + 2 + usize::from(key_len))?;
        Some((Self::from_bytes(own), rest))
    }

    /// An address that leads a request to the ledger of a partition.
    pub(super) fn within(partition: u16) -> Option<Self> {
        static OF_PARTITIONS: std::sync::LazyLock<Vec<Option<Address>>> = std::sync::LazyLock::new(|| {
            let all = || {
                (0..u16::MAX).filter_map(|key| Address::new("actinic.Ledger", |bytes| to_stored_key(&key, bytes)).ok())
            };
            (0..super::rows::PARTITIONS)
                .map(|partition| all().find(|address| address.partition() == partition))
                .collect()
        });
        OF_PARTITIONS.get(usize::from(partition))?.clone()
    }

    fn class_end(&self) -> usize {
        self.0.first().map_or(0, |len| 1 + usize::from(*len))
    }

    pub(crate) fn class_name(&self) -> &str {
        self.0.get(1..self.class_end()).and_then(|name| std::str::from_utf8(name).ok()).unwrap_or_default()
    }

    pub(super) fn is_durable(&self) -> bool {
        class::named(self.class_name()).is_some_and(EntityType::is_durable)
    }

    /// The encoded key.
    pub(crate) fn key(&self) -> &[u8] {
        self.0.get(self.class_end() + 2..).unwrap_or_default()
    }

    /// The [readable form](key_text) of the key. Runs user code.
    pub(crate) fn key_text(&self) -> String {
        let typed = class::named(self.class_name()).and_then(|class| class.readable_key(self.key()));
        typed
            .or_else(|| key_text::without_type(self.key()).map(key_text::unquoted))
            .unwrap_or_else(|| key_text::of_releases(self.key()))
    }

    #[inline]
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

    /// Names the entity in the marks of its [stored answers](actinic_actors::entities::core::answers).
    pub(super) fn owner(&self) -> u64 {
        self.id().0 as u64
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
        match key_text::without_type(self.key()) {
            Some(key) => write!(f, "{}({key})", self.class_name()),
            None => write!(f, "{}({:02x?})", self.class_name(), self.key()),
        }
    }
}

/// The content of a handle to an entity.
pub(crate) struct EntityRef {
    /// Only set in an embedded runtime, for a class that is not durable.
    pub(super) actor: ActorCache,
    pub(crate) class: &'static EntityType,
    pub(crate) address: Address,
    /// It is boxed, since few handles have one.
    pub(super) idempotency_key: Option<Box<HandleKey>>,
    /// On a cluster: the client, id and partition that the first call has found.
    pub(super) target: OnceLock<Arc<Target>>,
    /// The activation in which the handle was made.
    made_in: Option<Weak<Activation>>,
    /// The timers that were set from outside of the entity. They end with the last clone of the handle.
    timers: OnceLock<Arc<HandleTimers>>,
}

actinic_actors::thread_safe!(EntityRef { actor, class, address, idempotency_key, target, made_in, timers });

/// The engines that have such timers.
#[derive(Default)]
struct HandleTimers(parking_lot::Mutex<Vec<Weak<Engine>>>);

/// The activation of an entity, if it is in this process.
fn local_activation(entity: &Address) -> Option<Arc<Activation>> {
    context::with_thread(|thread| system::local_host(&thread.node)?.find(entity)).ok().flatten()
}

impl HandleTimers {
    fn owner(&self) -> TimerOwner {
        TimerOwner::Local(std::ptr::from_ref(self).addr())
    }

    fn engines(&self) -> Vec<Arc<Engine>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn target(&self, engine: &Arc<Engine>, entity: &EntityRef) -> TimerTarget {
        if !self.engines().iter().any(|known| Arc::ptr_eq(known, engine)) {
            self.0.lock().push(Arc::downgrade(engine));
        }
        let address = entity.address.clone();
        TimerTarget {
            owner: self.owner(),
            has_id: Box::new(move |id| {
                id == address.id() || local_activation(&address).is_some_and(|own| own.cell.id() == id)
            }),
            remote_concurrency: system::is_routed(engine).then(|| entity.class.concurrency()),
            crash: Box::new(|reason| log!(warn, "{reason}")),
        }
    }
}

impl Drop for HandleTimers {
    fn drop(&mut self) {
        self.engines().iter().for_each(|engine| engine.actors.timers.end(self.owner()));
    }
}

impl EntityRef {
    #[inline]
    pub(crate) fn new(class: &'static EntityType, address: Address) -> Self {
        Self {
            actor: ActorCache::default(),
            class,
            address,
            idempotency_key: None,
            target: OnceLock::new(),
            made_in: None,
            timers: OnceLock::new(),
        }
    }

    pub(super) fn with_idempotency_key(&self, key: HandleKey) -> Result<Self, TaskError> {
        let other = || TaskErrorKind::codec(self.class.name, "only a durable entity has idempotent calls".to_owned());
        let key = self.class.is_durable().then(|| Box::new(key)).ok_or_else(other)?;
        Ok(Self { idempotency_key: Some(key), ..Self::new(self.class, self.address.clone()) })
    }

    fn decoded(class: TypeId, name: &'static str, key: &[u8]) -> Result<SharedEntity, TaskError> {
        let other = || TaskErrorKind::codec(name, "it is no class of entities".to_owned());
        let class = class::of_type(class).ok_or_else(other)?;
        let append_key = |bytes: &mut Vec<u8>| {
            bytes.extend_from_slice(key);
            Ok(())
        };
        Ok(Arc::new(Self::new(class, Address::new(class.name, append_key)?)))
    }

    fn of_cell(cell: &dyn AnyActor) -> Option<SharedEntity> {
        let activation = Activation::of_cell(cell)?;
        let made_in = Some(Arc::downgrade(&activation));
        Some(Arc::new(Self { made_in, ..Self::new(activation.class, activation.address.clone()) }))
    }

    /// The activation of this entity to which the running code belongs.
    fn own_activation(&self) -> Option<Weak<Activation>> {
        let Some(task) = context::current_task() else {
            // A callback, a spawned future or the hook `stopping`.
            return self.made_in.clone().filter(|_| context::is_engine_thread());
        };
        Activation::of_task(&*task).filter(|own| own.address == self.address).as_ref().map(Arc::downgrade)
    }

    /// The tick of a repeating timer. One from outside is skipped while the entity must stop, which needs an empty mailbox.
    fn repeating(&self, tick: Tick) -> Tick {
        let entity = self.address.clone();
        let is_own = self.own_activation().is_some();
        Box::new(move || match local_activation(&entity).filter(|own| own.must_stop.load(Ordering::Relaxed)) {
            Some(own) => !is_own || own.cell.run_own_tick(true, &tick),
            None => tick(),
        })
    }
}

impl AnyEntity for EntityRef {
    fn call(&self, thread: &ThreadState, draft: &mut dyn Draft) -> Result<(), TaskError> {
        self.submit(thread, draft)
    }

    fn encoded(&self) -> Bytes {
        if self.timers.get().is_some_and(|own| own.engines().iter().any(|engine| engine.actors.timers.has(own.owner())))
        {
            HAS_ENCODED_TIMERS.set(true);
        }
        Bytes::copy_from_slice(self.address.key())
    }

    fn without_timers(&self) -> SharedEntity {
        Arc::new(Self { made_in: self.own_activation(), ..Self::new(self.class, self.address.clone()) })
    }

    fn id(&self) -> ActorId {
        self.address.id()
    }

    fn start_timer(&self, (period, repeat): (Duration, bool), tick: Tick) -> TimerHandle {
        let tick = if repeat { self.repeating(tick) } else { tick };
        let started = match self.own_activation() {
            Some(activation) => activation
                .upgrade()
                .map(|own| own.cell.clone().start_timer(period, repeat, own_timer::bind(&own, tick))),
            None => {
                let timers = self.timers.get_or_init(Arc::default);
                context::with_thread(|thread| {
                    timer::start(&thread.node, timers.target(&thread.node, self), (period, repeat), tick)
                })
                .ok()
            }
        };
        started.unwrap_or_else(TimerHandle::ended)
    }

    fn load(&self) -> (usize, usize) {
        local_activation(&self.address).map_or((0, 0), |activation| activation.cell.load())
    }

    fn max_pending_calls(&self) -> usize {
        self.class.settings().options.max_pending_calls
    }

    fn passivate(&self) -> ObjectRef<Exit> {
        system::request(Message { to: self.address.clone(), action: Action::Passivate }, "stop", Exit::Normal)
    }

    /// The host answers at once with a reference to the end of the activation. So a watch delays no move and no drain.
    fn watch(&self) -> Result<ObjectRef<Exit>, TaskError> {
        let node = context::with_thread(|thread| thread.node.clone())?;
        let input = Input::Live(Opaque::of(&())?);
        let action = Action::Call {
            method: WATCH.to_owned(),
            input,
            version: 0,
            trace: None,
            key: None,
            request: None,
            first_key: None,
            rules: super::request_key::KeyRules::default(),
            schedule: None,
        };
        let answer = system::request_with(Message { to: self.address.clone(), action }, "watch", |results| results);
        let exit = async move {
            let Some(gone) = answer.await?.pop() else { return Ok(Exit::Normal) };
            let gone: ObjectRef<()> = gone.decode()?;
            Ok(gone.await.map_or_else(|error| Exit::Failed(format!("its host was lost: {error}")), |()| Exit::Normal))
        };
        let object = ObjectCell::pending(context::next_put(&node).1);
        let watcher = Watcher(object.clone());
        actinic_actors::runtime::own_tasks::spawn(&node.io, async move {
            match exit.await {
                Ok(exit) => watcher.fill(exit),
                Err(error) => watcher.0.fill(Err(error)),
            }
        });
        Ok(ObjectRef::of(object))
    }

    fn unsupported(&self, what: &str) -> TaskError {
        self.address.not_run(what, "an entity never dies, and does not support this")
    }
}

inventory::submit! {
    EntityLookup {
        of_cell: EntityRef::of_cell,
        offline: super::offline::entity,
        decoded: EntityRef::decoded,
        is_offline: super::offline::is_active,
        direct: || Some((direct::function(), direct::import)),
    }
}

impl fmt::Display for EntityRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}
