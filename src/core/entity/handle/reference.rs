//! `EntityRef`: the content of a handle to an entity.

use std::{
    any::TypeId,
    fmt,
    sync::{atomic::Ordering, Arc, OnceLock, Weak},
    time::Duration,
};

use actinic_actors::{
    entities::actor_cache::ActorCache,
    error::{TaskError, TaskErrorKind},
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

use super::own_timer;
use crate::entity::record::identity::CallKey;
use crate::{
    actor::{
        call::cell::Draft,
        entity_port::{AnyEntity, EntityLookup, SharedEntity, HAS_ENCODED_TIMERS},
        Watcher,
    },
    entity::{
        class::{self, offline, EntityType},
        host::activation::Activation,
        record::{
            address::Address,
            wire::{Action, Message},
        },
        route::{direct, remote_call::Target, system},
    },
    object_ref::{ObjectCell, ObjectRef},
};

/// The content of a handle to an entity.
pub(crate) struct EntityRef {
    /// Only set in an embedded runtime, for a class that is not durable.
    pub(crate) actor: ActorCache,
    pub(crate) class: &'static EntityType,
    pub(crate) address: Address,
    /// Boxed, since few handles have a key.
    pub(crate) idempotency_key: Option<Box<CallKey>>,
    /// On a cluster: the client, id and partition that the first call has found.
    pub(crate) target: OnceLock<Arc<Target>>,
    /// The activation in which the handle was made.
    made_in: Option<Weak<Activation>>,
    /// The timers that were set from outside of the entity. They end with the last clone of the handle.
    timers: OnceLock<Arc<HandleTimers>>,
}

actinic_actors::thread_safe!(EntityRef { actor, class, address, idempotency_key, target, made_in, timers });

/// The engines in which a handle has set timers from outside of its entity.
#[derive(Default)]
struct HandleTimers(parking_lot::Mutex<Vec<Weak<Engine>>>);

/// The activation of an entity, if it is in this process.
fn local_activation(entity: &Address) -> Option<Arc<Activation>> {
    let found = context::with_thread(|thread| {
        let host = system::local_host(thread.engine())?;
        host.find(entity)
    });
    found.unwrap_or(None)
}

impl HandleTimers {
    fn owner(&self) -> TimerOwner {
        TimerOwner::Local(std::ptr::from_ref(self).addr())
    }

    fn engines(&self) -> Vec<Arc<Engine>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn target(&self, engine: &Arc<Engine>, entity: &EntityRef) -> TimerTarget {
        let is_known = self.engines().iter().any(|known| Arc::ptr_eq(known, engine));
        if !is_known {
            self.0.lock().push(Arc::downgrade(engine));
        }
        let address = entity.address.clone();
        let has_id = move |id| {
            if id == address.id() {
                return true;
            }
            local_activation(&address).is_some_and(|own| own.cell.id() == id)
        };
        let remote_concurrency = if system::is_routed(engine) { Some(entity.class.concurrency()) } else { None };
        TimerTarget {
            owner: self.owner(),
            has_id: Box::new(has_id),
            remote_concurrency,
            crash: Box::new(|reason| tracing::warn!("{reason}")),
        }
    }
}

impl Drop for HandleTimers {
    fn drop(&mut self) {
        for engine in &self.engines() {
            engine.actors.timers.end(self.owner());
        }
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

    pub(crate) fn with_idempotency_key(&self, key: CallKey) -> Result<Self, TaskError> {
        if !self.class.is_durable() {
            return Err(TaskErrorKind::codec(self.class.name, "only a durable entity has idempotent calls".to_owned()));
        }
        Ok(Self { idempotency_key: Some(Box::new(key)), ..Self::new(self.class, self.address.clone()) })
    }

    fn decoded(class: TypeId, name: &'static str, key: &[u8]) -> Result<SharedEntity, TaskError> {
        let Some(class) = class::of_type(class) else {
            return Err(TaskErrorKind::codec(name, "it is no class of entities".to_owned()));
        };
        let append_key = |bytes: &mut Vec<u8>| {
            bytes.extend_from_slice(key);
            Ok(())
        };
        let address = Address::new(class.name, append_key)?;
        Ok(Arc::new(Self::new(class, address)))
    }

    fn of_cell(cell: &dyn AnyActor) -> Option<SharedEntity> {
        let activation = Activation::of_cell(cell)?;
        let made_in = Some(Arc::downgrade(&activation));
        Some(Arc::new(Self { made_in, ..Self::new(activation.class, activation.address.clone()) }))
    }

    /// The result of `current()` within an event that is replayed [offline].
    fn offline(class: TypeId) -> Option<SharedEntity> {
        let address = offline::entity()?;
        let class = class::of_type(class)?;
        if class.name != address.class_name() {
            return None;
        }
        Some(Arc::new(Self::new(class, address)))
    }

    /// The activation of this entity to which the running code belongs.
    fn own_activation(&self) -> Option<Weak<Activation>> {
        let Some(task) = context::current_task() else {
            // The running code is a callback, a spawned future or the hook `stopping`.
            if context::is_engine_thread() {
                return self.made_in.clone();
            }
            return None;
        };
        let own = Activation::of_task(&*task)?;
        if own.address != self.address {
            return None;
        }
        Some(Arc::downgrade(&own))
    }

    /// Wraps the tick of a repeating timer. While the entity must stop, a timer that was set from outside skips its ticks, since the stop
    /// needs an empty mailbox.
    fn repeating(&self, tick: Tick) -> Tick {
        let entity = self.address.clone();
        let is_set_from_outside = self.own_activation().is_none();
        Box::new(move || {
            if let Some(activation) = local_activation(&entity)
                && activation.must_stop.load(Ordering::Relaxed)
            {
                if is_set_from_outside {
                    // The timer goes on.
                    return true;
                }
                let must_end = true;
                return activation.cell.run_own_tick(must_end, &tick);
            }
            tick()
        })
    }
}

impl AnyEntity for EntityRef {
    fn call(&self, thread: &ThreadState, draft: &mut dyn Draft) -> Result<(), TaskError> {
        self.submit(thread, draft)
    }

    fn encoded(&self) -> Bytes {
        if let Some(timers) = self.timers.get() {
            let has_timers = timers.engines().iter().any(|engine| engine.actors.timers.has(timers.owner()));
            if has_timers {
                HAS_ENCODED_TIMERS.set(true);
            }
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
        if own_timer::refuse_in_durable_call() {
            return TimerHandle::ended();
        }
        let tick = if repeat { self.repeating(tick) } else { tick };
        if let Some(activation) = self.own_activation() {
            let Some(own) = activation.upgrade() else { return TimerHandle::ended() };
            let tick = own_timer::bind(&own, tick);
            return own.cell.clone().start_timer(period, repeat, tick);
        }
        let timers = self.timers.get_or_init(Arc::default);
        let started = context::with_thread(|thread| {
            let target = timers.target(thread.engine(), self);
            timer::start(thread.engine(), target, (period, repeat), tick)
        });
        started.unwrap_or_else(|_| TimerHandle::ended())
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
        let engine = context::with_thread(|thread| thread.engine().clone())?;
        let watch = Message { to: self.address.clone(), action: Action::Watch };
        let answer = system::request_with(watch, "watch", |results| results);
        let exit = async move {
            let mut results = answer.await?;
            let Some(gone) = results.pop() else { return Ok(Exit::Normal) };
            let gone: ObjectRef<()> = gone.decode()?;
            match gone.await {
                Ok(()) => Ok(Exit::Normal),
                Err(error) => Ok(Exit::Failed(format!("its host was lost: {error}"))),
            }
        };
        let (_, id) = context::next_put(&engine);
        let object = ObjectCell::pending(id);
        let watcher = Watcher(object.clone());
        actinic_actors::runtime::own_tasks::spawn(&engine.io, async move {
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
        offline: EntityRef::offline,
        decoded: EntityRef::decoded,
        is_offline: offline::is_active,
        direct: || Some((direct::function(), direct::import)),
    }
}

impl fmt::Display for EntityRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}
