//! The living actors of a process, by id and by name.
//!
//! The directory holds the only permanent address of each [`UserActor`], which therefore ends when its entry is removed. The control store
//! ensures that names are unique.

use std::{
    sync::{atomic::AtomicUsize, Arc, OnceLock},
    time::Duration,
};

use actinic_actors_base::{
    event_queue::Due,
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{ActorId, PackedActorId, PlacementGroupId};
use actix::{Addr, ArbiterHandle};
use parking_lot::{Condvar, Mutex};
use rustc_hash::FxHashMap;

use super::{cell::AnyActor, timer::TimerTable, user_actor::UserActor};
use crate::runtime::{engine::Engine, services::ServicePort};

struct Entry {
    cell: Arc<dyn AnyActor>,
    /// The address of the actor's `UserActor`. `None` until the next tick of the monitor, or the first message.
    address: Option<Addr<UserActor>>,
}

#[derive(Default)]
struct Tables {
    /// The entries are boxed to save memory, since a hash table can be less than half full.
    by_id: FxHashMap<PackedActorId, Box<Entry>>,
    by_name: SortedMap<(String, String), ActorId>,
    by_group: SortedSet<(PlacementGroupId, ActorId)>,
    /// The number of dead actors that are still dropping their state, by namespace and name.
    dropping: SortedMap<Option<(String, String)>, usize>,
}

impl Tables {
    fn cell(&self, id: ActorId) -> Option<Arc<dyn AnyActor>> {
        self.by_id.get(&id.into()).map(|entry| entry.cell.clone())
    }
}

#[derive(Default)]
pub struct Directory {
    tables: Mutex<Tables>,
    /// The arbiter of all `UserActor`s, which run no user code.
    pub(in crate::runtime) arbiter: OnceLock<ArbiterHandle>,
    /// The new actors, for which [`Directory::start_user_actors`] is due.
    new: Mutex<Vec<ActorId>>,
    /// Notified when an actor was added or removed.
    changed: Condvar,
    /// The number of [open watches](super::open_watch) of each actor that has some.
    pub(super) open_watches: Mutex<FxHashMap<ActorId, usize>>,
    /// The actors that were stopped since the last check for [long waits](crate::runtime::long_waits).
    pub(in crate::runtime) stopped: Mutex<Vec<ActorId>>,
    /// The number of actors that hold CPUs and are dropping their state.
    pub drops_with_cpus: AtomicUsize,
    /// The number of `stopping` hooks that have ended.
    pub(crate) ended_hooks: AtomicUsize,
    /// The services that build on the actors.
    pub port: ServicePort,
    pub timers: TimerTable,
}

impl Directory {
    /// Adds an actor.
    pub fn insert(&self, cell: Arc<dyn AnyActor>, due: Due) {
        let id = cell.id();
        let mut tables = self.tables.lock();
        if let Some(group) = cell.options().strategy.group() {
            tables.by_group.insert((group, cell.id()));
        }
        tables.by_id.insert(cell.id().into(), Box::new(Entry { cell, address: None }));
        drop(tables);
        self.changed.notify_all();
        match due {
            Due::Now => {
                // The first request for the address starts the `UserActor`.
                let _ = self.address(id);
            }
            Due::Soon => self.new.lock().push(id),
        }
    }

    /// Starts the `UserActor`s of the new actors, with one message to their arbiter.
    pub(in crate::runtime) fn start_user_actors(&self, engine: &Arc<Engine>) {
        let new = std::mem::take(&mut *self.new.lock());
        let Some(arbiter) = self.arbiter.get() else { return };
        if new.is_empty() {
            return;
        }
        let engine = engine.clone();
        arbiter.spawn_fn(move || {
            let started: Vec<_> = new.into_iter().map(|id| (id, UserActor::start_here(id, &engine))).collect();
            let mut tables = engine.actors.tables.lock();
            for (id, address) in started {
                // If the actor is gone or already has a `UserActor`, `address` is dropped here. That ends the new `UserActor`.
                if let Some(entry) = tables.by_id.get_mut(&id.into()) {
                    entry.address.get_or_insert(address);
                }
            }
        });
    }

    /// Adds the name of an actor.
    pub fn name(&self, namespace: &str, name: &str, id: ActorId) {
        self.tables.lock().by_name.insert((namespace.to_owned(), name.to_owned()), id);
    }

    /// The living actor with this name.
    #[must_use]
    pub fn find(&self, namespace: &str, name: &str) -> Option<Arc<dyn AnyActor>> {
        let tables = self.tables.lock();
        let id = tables.by_name.get(&(namespace.to_owned(), name.to_owned()))?;
        tables.cell(*id)
    }

    #[must_use]
    pub fn names(&self, namespace: &str) -> Vec<String> {
        let tables = self.tables.lock();
        let named = tables.by_name.iter().filter(|((its_namespace, _), _)| its_namespace == namespace);
        let actors: Vec<_> = named.map(|((_, name), id)| (name.clone(), tables.cell(*id))).collect();
        drop(tables);
        let mut names = Vec::new();
        for (name, cell) in actors {
            // An actor without a cell is being created.
            let is_ending = cell.is_some_and(|cell| cell.is_ending());
            if !is_ending {
                names.push(name);
            }
        }
        names
    }

    /// The living actor with this id.
    #[must_use]
    pub fn get(&self, id: ActorId) -> Option<Arc<dyn AnyActor>> {
        self.tables.lock().cell(id)
    }

    /// The address of the `UserActor` of a living actor.
    #[must_use]
    pub fn address(&self, id: ActorId) -> Option<Addr<UserActor>> {
        let arbiter = self.arbiter.get()?;
        let mut tables = self.tables.lock();
        let entry = tables.by_id.get_mut(&id.into())?;
        let start = || UserActor::start(id, entry.cell.clone().into_cell().engine(), arbiter);
        let address = entry.address.get_or_insert_with(start);
        Some(address.clone())
    }

    /// Waits until the actor is present in the directory (`added` is `true`) or absent from it. Returns `false` after `timeout`.
    #[must_use]
    pub fn wait_until(&self, id: ActorId, added: bool, timeout: Duration) -> bool {
        let is_pending = |tables: &mut Tables| tables.by_id.contains_key(&id.into()) != added;
        let waited = self.changed.wait_while_for(&mut self.tables.lock(), is_pending, timeout);
        !waited.timed_out()
    }

    /// All living actors.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<dyn AnyActor>> {
        self.tables.lock().by_id.values().map(|entry| entry.cell.clone()).collect()
    }

    /// The living actors of a placement group.
    #[must_use]
    pub fn in_group(&self, group: PlacementGroupId) -> Vec<Arc<dyn AnyActor>> {
        let tables = self.tables.lock();
        let members = tables.by_group.range((group, ActorId(0))..=(group, ActorId(u128::MAX)));
        members.filter_map(|(_, id)| tables.cell(*id)).collect()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.tables.lock().by_id.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether an actor is dropping its state, or is about to. Such a drop can submit further work.
    #[must_use]
    pub fn has_ending(&self) -> bool {
        // The living actors are checked before `dropping`, since an ending actor moves from the former to the latter.
        let is_about_to_drop = self.all().iter().any(|actor| !actor.is_held() || actor.is_ending());
        is_about_to_drop || !self.tables.lock().dropping.is_empty()
    }

    /// Counts a dead actor as dropping its state, until [`Directory::on_dropped`] is called.
    pub fn on_dropping(&self, name: Option<(String, String)>) {
        *self.tables.lock().dropping.entry(name).or_default() += 1;
    }

    pub fn on_dropped(&self, name: Option<(String, String)>) {
        if let actinic_actors_base::sorted::Entry::Occupied(mut count) = self.tables.lock().dropping.entry(name) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Whether a dead actor with this name still drops its state.
    #[must_use]
    pub fn is_dropping(&self, namespace: &str, name: &str) -> bool {
        self.tables.lock().dropping.contains_key(&Some((namespace.to_owned(), name.to_owned())))
    }

    /// Removes a dead actor.
    pub fn remove(&self, id: ActorId, name: Option<(&str, &str)>) {
        let removed = {
            let mut tables = self.tables.lock();
            if let Some((namespace, name)) = name {
                let key = (namespace.to_owned(), name.to_owned());
                // A new actor may have the name already.
                if tables.by_name.get(&key) == Some(&id) {
                    tables.by_name.remove(&key);
                }
            }
            let removed = tables.by_id.remove(&id.into());
            if let Some(group) = removed.as_ref().and_then(|entry| entry.cell.options().strategy.group()) {
                tables.by_group.remove(&(group, id));
            }
            removed
        };
        self.changed.notify_all();
        // The drop may run user code, so the lock must be released before.
        drop(removed);
    }
}
