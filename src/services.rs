//! The state of one runtime that belongs to this crate: entities, named timers, and what a drain needs.

use std::{
    any::Any,
    collections::BTreeMap,
    sync::{
        atomic::{AtomicU64, AtomicUsize, Ordering},
        Arc, Weak,
    },
    time::Instant,
};

use actinic_actors::{
    runtime::{cancel, context, engine::Engine, services, shutdown::wait_until, task::Task},
    supervision::Exit,
};
use actinic_gcs::ActorId;
use parking_lot::Mutex;
use slab::Slab;

use crate::{
    actor::timers::NamedTimers, entity::system::EntitySystem, message::reference::Forwarders, object_ref::ObjectRef,
};

/// Stops an actor, and returns its watch. `None` if it has ended.
pub(crate) type Stopper = Arc<dyn Fn() -> Option<ObjectRef<Exit>> + Send + Sync>;

pub(crate) struct Services {
    node: Weak<Engine>,
    pub(crate) entities: EntitySystem,
    pub(crate) timers: NamedTimers,
    pub(crate) forwarders: Forwarders,
    /// The actors that a drain stops one by one, each with the number of its creation.
    stoppers: Mutex<BTreeMap<ActorId, (u64, Stopper)>>,
    next_stopper: AtomicU64,
    /// Calls that wait for events without end. A drain cancels them.
    pub(crate) polls: Mutex<Slab<Weak<dyn Task>>>,
    /// The number of web requests that are being handled, for each thread of a server.
    pub(crate) requests: Mutex<Vec<Arc<AtomicUsize>>>,
    /// Held while a name of an in-process actor is checked and taken on a cluster.
    pub(crate) local_names: Mutex<()>,
}

impl Services {
    /// The services of an engine. The first call creates them.
    #[inline]
    pub(crate) fn of(node: &Arc<Engine>) -> &Self {
        let services = node.actors.port.services.get_or_init(|| {
            Arc::new(Self {
                node: Arc::downgrade(node),
                entities: EntitySystem::default(),
                timers: NamedTimers::default(),
                forwarders: Forwarders::default(),
                stoppers: Mutex::default(),
                next_stopper: AtomicU64::new(0),
                polls: Mutex::default(),
                requests: Mutex::default(),
                local_names: Mutex::default(),
            })
        });
        (&**services as &dyn Any).downcast_ref().expect("invariant: only this function sets the services")
    }

    /// A drain stops this actor in its turn. Returns the callback for its death.
    pub(crate) fn stop_in_order(node: &Arc<Engine>, actor: ActorId, stopper: Stopper) -> impl FnOnce(Exit) + Send {
        let services = Self::of(node);
        let number = services.next_stopper.fetch_add(1, Ordering::Relaxed);
        services.stoppers.lock().insert(actor, (number, stopper));
        let node = Arc::downgrade(node);
        move |_| {
            let stopper = node.upgrade().and_then(|node| Self::of(&node).stoppers.lock().remove(&actor));
            drop(stopper);
        }
    }

    /// The stoppers in reverse order of the supervision tree. Actors outside of it come first, the latest first.
    fn stop_order(&self, node: &Engine) -> Vec<Stopper> {
        let mut stoppers = std::mem::take(&mut *self.stoppers.lock());
        let mut order: Vec<_> = node.supervisor.start_order().iter().filter_map(|id| stoppers.remove(id)).collect();
        let mut others: Vec<_> = stoppers.into_values().collect();
        others.sort_by_key(|(number, _)| *number);
        // On a cluster, the tree lacks the children of the root. They take their places by the time of their creation.
        let mut merged = Vec::with_capacity(order.len() + others.len());
        while let Some((number, _)) = order.last() {
            let is_later = others.last().is_some_and(|(other, _)| other > number);
            merged.extend(if is_later { others.pop() } else { order.pop() });
        }
        merged.into_iter().chain(others.into_iter().rev()).map(|(_, stopper)| stopper).collect()
    }
}

impl services::Services for Services {
    fn on_drain(&self, until: Option<Instant>) -> bool {
        let polls: Vec<_> = self.polls.lock().iter().filter_map(|(_, poll)| poll.upgrade()).collect();
        for poll in &polls {
            cancel::cancel(poll);
        }
        let flushed = Arc::new(());
        self.forwarders.flush(None, flushed.clone());
        let has_requests = || self.requests.lock().iter().any(|open| open.load(Ordering::SeqCst) > 0);
        wait_until(until, || Arc::strong_count(&flushed) == 1 && !has_requests())
    }

    fn stop_actors(&self, until: Option<Instant>) -> bool {
        let Some(node) = self.node.upgrade() else { return true };
        let _entered = context::enter(&node);
        let has_stopped = |stopper: &Stopper| stopper().is_none_or(|exit| exit.get_until(until).is_ok());
        self.stop_order(&node).iter().all(has_stopped) && self.entities.drain(&node, until)
    }

    fn shut_down(&self, until: Instant) {
        self.entities.shut_down(until);
        let left = std::mem::take(&mut *self.stoppers.lock());
        actinic_actors::panics::contain_drop(left);
    }
}
