//! The part of a runtime's state that belongs to this crate: entities, watches, and what a drain needs.

use std::{
    any::{Any, TypeId},
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        Arc, OnceLock, Weak,
    },
    time::Instant,
};

use actinic_actors::{
    core_worker::CoreWorker,
    protocol::DrainStep,
    runtime::{
        cancel, context,
        drain::core::DrainPhase,
        engine::Engine,
        services,
        shutdown::wait_until,
        task::{Task, TaskKind},
        wait_chain::Replicas,
    },
    sorted::{OrderBy, SortedMap, SortedSet},
    state::rows::EntityRow,
    supervision::Exit,
};
use actinic_gcs::{ActorId, ObjectId};
use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::watch;

use crate::{
    object_ref::ObjectRef,
    runtime::{accepted_work::AcceptedCounts, drain_watchers::DrainWatchers, group::GroupsOfTasks},
};

/// Stops an actor, and returns its watch. `None` if the actor has no handle left, and so ends by itself.
pub(crate) type Stopper = Arc<dyn Fn() -> Option<ObjectRef<Exit>> + Send + Sync>;

/// How a drain stops an actor.
pub(crate) enum StopBy {
    Itself(Stopper),
    /// Together with all plain actors of the type with this name.
    Type(&'static str),
}

/// The middle between now and a deadline.
pub(crate) fn half_of(until: Option<Instant>) -> Option<Instant> {
    let now = Instant::now();
    until.map(|until| now + until.saturating_duration_since(now) / 2)
}

struct Stop {
    /// The position of the actor in the order of creation.
    number: u64,
    /// The actor that has created this actor.
    parent: Option<ActorId>,
    is_supervised: bool,
    by: StopBy,
    /// The strong count is zero once the actor is dead.
    life: Weak<()>,
}

/// Renumbers the actors so that each parent stops just before the actors that it has created. On a cluster, those actors also end
/// with their parent.
fn number_by_families(stops: &mut SortedMap<ActorId, Stop>) {
    let mut children: SortedMap<Option<ActorId>, SortedMap<u64, ActorId>> = SortedMap::new();
    for (id, stop) in &*stops {
        let parent = stop.parent.filter(|parent| stops.contains_key(parent));
        children.entry(parent).or_default().insert(stop.number, *id);
    }
    let mut take_children = |parent| children.remove(&parent).unwrap_or_default().into_values();
    let mut to_visit: Vec<_> = take_children(None).collect();
    // The numbers count down, since a drain stops the actor with the highest number first.
    let mut number = u64::MAX;
    while let Some(id) = to_visit.pop() {
        if let Some(stop) = stops.get_mut(&id) {
            stop.number = number;
        }
        number -= 1;
        to_visit.extend(take_children(Some(id)));
    }
}

impl Stop {
    /// Stops the actor. Returns whether it has ended by `until`.
    fn run(&self, stopper: &Stopper, until: Option<Instant>) -> bool {
        match stopper() {
            Some(exit) => exit.get_until(until).is_ok(),
            // The actor has no handle left. An actor that stopped earlier may have held the last one. The drain still waits for
            // this actor, since its hook can call the next actors.
            None => wait_until(until, || self.life.strong_count() == 0),
        }
    }
}

/// The entities of a runtime.
pub(crate) trait Entities: Any + Send + Sync {
    fn begin_drain(&self, engine: &Arc<Engine>, until: Option<Instant>);
    /// Returns whether messages are under way, or whether the step still has entities to passivate.
    fn on_drain_step(&self, step: DrainStep) -> bool;
    /// Whether any call is unanswered, including calls that wait for their arguments.
    fn has_calls(&self) -> bool;
    /// Passivates the entities, and waits for the calls of their hooks. Returns whether that is done by `until`.
    fn passivate(&self, engine: &Engine, until: Option<Instant>) -> bool;
    /// Passivates the entities, and ends their hosts on a cluster. Returns whether that is done by `until`.
    fn drain(&self, engine: &Arc<Engine>, until: Option<Instant>) -> bool;
    fn on_drain_timeout(&self);
    fn shut_down(&self, services: &Services, until: Instant);
    fn as_replicas(&self) -> Option<&dyn Replicas>;
    fn each(&self, engine: &Arc<Engine>, visit: &mut dyn FnMut(EntityRow));
}

/// The plain Actix actors and the recipients of a runtime. The engine does not see their messages.
pub(crate) trait Messages: Any + Send + Sync {
    /// Refuses further messages from the threads of the program.
    fn begin_drain(&self);
    /// Waits until the present messages of recipients have become calls. Returns whether that has happened by `until`.
    fn wait_for_recipients(&self, until: Option<Instant>) -> bool;
    /// Drops `guard` when the present messages of the recipients of `actor` have become calls.
    fn flush(&self, actor: Option<ActorId>, guard: Arc<dyn Send + Sync>);
    /// Waits until the plain actors, the recipients and all tasks are idle at the same time, but not after `until`.
    fn settle(&self, engine: &Engine, until: Option<Instant>);
    /// Waits up to half of the time for an idle runtime. Then closes the sessions that keep the runtime busy.
    fn close_restless(&self, engine: &Engine, until: Option<Instant>);
    /// Stops the actors that stop with this type. Returns whether all have stopped without being cut off.
    fn stop_type(&self, type_name: &str, until: Option<Instant>) -> bool;
    /// A type that has actors which still have to be stopped.
    fn type_left(&self) -> Option<&'static str>;
    /// Stops the plain actor of `proxy` after its accepted messages. Returns whether such an actor exists.
    fn close(&self, proxy: ActorId) -> bool;
    /// The number of messages from an `ActorRef` that wait for the plain actor of `proxy`.
    fn waiting(&self, proxy: ActorId) -> usize;
}

/// The dependencies by their type. Each value wraps an `Arc` of its dependency, so that the dependency can be a trait object.
pub(crate) type Dependencies = SortedMap<TypeId, Arc<dyn Any + Send + Sync>>;

/// Whether this process has started a `Cluster`, as a test does.
#[cfg(feature = "cluster")]
pub(crate) static HAS_OWN_CLUSTER: AtomicBool = AtomicBool::new(false);

pub(crate) struct Services {
    engine: Weak<Engine>,
    /// `entities` and `messages` are each set at their first use.
    pub(crate) entities: OnceLock<Box<dyn Entities>>,
    pub(crate) messages: OnceLock<Box<dyn Messages>>,
    /// The actors that run the components of entities. They start with the first component.
    #[cfg(feature = "entities")]
    pub(crate) components: OnceLock<std::io::Result<actinic_actors::entities::component::Components>>,
    /// Set if the builder has named the namespace, even as `default`.
    #[cfg(feature = "entities")]
    pub(crate) named_namespace: OnceLock<()>,
    /// A function that makes a report just before the runtime ends, while the control store is still available.
    pub(crate) last_report: OnceLock<LastReport>,
    /// The watches of living actors.
    pub(crate) watches: Mutex<SortedMap<ActorId, ObjectRef<Exit>>>,
    pub(crate) dependencies: Mutex<Dependencies>,
    pub(crate) groups: GroupsOfTasks,
    /// The actors that a drain stops one by one.
    stoppers: Mutex<SortedMap<ActorId, Stop>>,
    next_stopper: AtomicU64,
    /// Calls that wait for events indefinitely. A drain cancels them.
    pub(crate) polls: Mutex<Slab<Weak<dyn Task>>>,
    pub(crate) accepted: AcceptedCounts,
    /// Whether a drain has gone on without an actor that has not stopped in time.
    pub(super) has_cut_off: AtomicBool,
    pub(crate) drain_watchers: DrainWatchers,
    /// On a cluster, held while the name of an in-process actor is checked and taken.
    pub(crate) local_names: Mutex<()>,
    /// Whether a drain has begun, or the runtime has ended.
    pub(crate) is_closing: watch::Sender<bool>,
    /// Whether the runtime has ended.
    pub(crate) has_ended: watch::Sender<bool>,
}

impl Services {
    /// The services of an engine. The first call creates them.
    #[inline]
    pub(crate) fn of(engine: &Arc<Engine>) -> &Self {
        let services = engine.actors.port.services.get_or_init(|| {
            Arc::new(Self {
                engine: Arc::downgrade(engine),
                entities: OnceLock::new(),
                messages: OnceLock::new(),
                #[cfg(feature = "entities")]
                components: OnceLock::new(),
                #[cfg(feature = "entities")]
                named_namespace: OnceLock::new(),
                last_report: OnceLock::new(),
                watches: Mutex::default(),
                dependencies: Mutex::default(),
                groups: GroupsOfTasks::default(),
                stoppers: Mutex::default(),
                next_stopper: AtomicU64::new(0),
                polls: Mutex::default(),
                accepted: AcceptedCounts::default(),
                has_cut_off: AtomicBool::new(false),
                drain_watchers: DrainWatchers::default(),
                local_names: Mutex::default(),
                is_closing: watch::Sender::new(false),
                has_ended: watch::Sender::new(false),
            })
        });
        let services: &dyn Any = &**services;
        services.downcast_ref().expect("invariant: only this function sets the services")
    }

    /// Runs `shut_down`, and then panics if the last report has a complaint.
    pub(super) fn end(engine: &Arc<Engine>, shut_down: impl FnOnce()) {
        let complaint = Self::of(engine).last_report.get().and_then(|report| report(engine));
        shut_down();
        if let Some(complaint) = complaint
            && !std::thread::panicking()
        {
            panic!("{complaint}");
        }
    }

    /// Registers an actor, so that a drain stops it in its turn. Returns the callback for the actor's death.
    pub(crate) fn stop_in_order(
        engine: &Arc<Engine>,
        actor: ActorId,
        is_supervised: bool,
        by: StopBy,
    ) -> impl FnOnce(Exit) + Send + use<> {
        let services = Self::of(engine);
        let number = services.next_stopper.fetch_add(1, Ordering::Relaxed);
        let parent = context::current_task().and_then(|task| match task.head().kind() {
            TaskKind::Method(parent) | TaskKind::Creation(parent) => Some(parent),
            TaskKind::Function => None,
        });
        let life = Arc::new(());
        let stop = Stop { number, parent, is_supervised, by, life: Arc::downgrade(&life) };
        services.stoppers.lock().insert(actor, stop);
        let engine = Arc::downgrade(engine);
        move |_| {
            if let Some(engine) = engine.upgrade() {
                let stop = Self::of(&engine).stoppers.lock().remove(&actor);
                drop(engine);
                drop(stop);
            }
            // `Stop::run` sees the death of the actor through this drop.
            drop(life);
        }
    }

    fn end_polls(&self) {
        let polls: Vec<_> = self.polls.lock().iter().filter_map(|(_, poll)| poll.upgrade()).collect();
        for poll in &polls {
            cancel::cancel(poll);
        }
    }

    /// Ends the sources of new work, and waits for the work that they have accepted.
    fn end_requests(&self, engine: &Arc<Engine>, until: Option<Instant>) -> bool {
        self.is_closing.send_replace(true);
        if let Some(messages) = self.messages.get() {
            messages.begin_drain();
        }
        self.end_polls();
        if let Some(entities) = self.entities.get() {
            entities.begin_drain(engine, until);
        }
        let have_watchers_stopped = self.drain_watchers.wait(until);
        if !have_watchers_stopped {
            self.has_cut_off.store(true, Ordering::Relaxed);
        }
        let are_recipients_flushed = self.messages.get().is_none_or(|messages| messages.wait_for_recipients(until));
        if !are_recipients_flushed {
            return false;
        }
        let has_accepted_work_ended = wait_until(until, || self.accepted.are_zero());
        if !has_accepted_work_ended {
            return false;
        }
        if let Some(messages) = self.messages.get() {
            let _entered = context::enter(engine);
            messages.close_restless(engine, until);
        }
        true
    }

    fn stop_actors(&self, engine: &Engine, until: Option<Instant>) -> bool {
        let mut stopped_types = SortedSet::new();
        for stop in self.stop_order(engine) {
            match &stop.by {
                StopBy::Itself(stopper) => {
                    let has_ended = stop.run(stopper, until);
                    if !has_ended {
                        return false;
                    }
                }
                StopBy::Type(type_name) => {
                    let is_first_of_type = stopped_types.insert(*type_name);
                    if is_first_of_type {
                        self.stop_type(type_name, until);
                    }
                }
            }
        }
        // Each check of this wait stops one further type, until no type is left.
        wait_until(until, || {
            let has_found_type = self.stop_next_type(until);
            !has_found_type
        })
    }

    /// Stops one of the types that still have actors. Returns `false` if no type is left.
    fn stop_next_type(&self, until: Option<Instant>) -> bool {
        let Some(messages) = self.messages.get() else { return false };
        let Some(type_name) = messages.type_left() else { return false };
        self.stop_type(type_name, until);
        true
    }

    fn stop_type(&self, type_name: &str, until: Option<Instant>) {
        let Some(messages) = self.messages.get() else { return };
        let have_all_stopped = messages.stop_type(type_name, until);
        if !have_all_stopped {
            self.has_cut_off.store(true, Ordering::Relaxed);
        }
    }

    /// The order of the stops: supervised actors in reverse order of the tree, with the other actors placed between them by
    /// their time of creation.
    fn stop_order(&self, engine: &Engine) -> Vec<Stop> {
        let mut stops = std::mem::take(&mut *self.stoppers.lock());
        number_by_families(&mut stops);
        let mut tree = engine.supervisor.start_order();
        tree.retain(|id| stops.get(id).is_some_and(|stop| stop.is_supervised));
        let supervised: Vec<_> = tree.iter().filter_map(|id| stops.remove(id)).collect();
        let mut others: Vec<_> = stops.into_values().collect();
        others.order_by_key(|stop| stop.number);
        let mut order = Vec::with_capacity(supervised.len() + others.len());
        for stop in supervised.into_iter().rev() {
            while let Some(later) = others.pop_if(|other| other.number > stop.number) {
                order.push(later);
            }
            order.push(stop);
        }
        order.extend(others.into_iter().rev());
        order
    }
}

impl services::Services for Services {
    fn drain(&self, phase: DrainPhase, until: Option<Instant>) -> bool {
        let Some(engine) = self.engine.upgrade() else { return true };
        let _entered = if phase == DrainPhase::Requests { None } else { Some(context::enter(&engine)) };
        match phase {
            DrainPhase::Requests => self.end_requests(&engine, until),
            DrainPhase::Messages => {
                if let Some(messages) = self.messages.get() {
                    messages.settle(&engine, until);
                }
                true
            }
            DrainPhase::Entities => self.entities.get().is_none_or(|entities| entities.passivate(&engine, until)),
            DrainPhase::Actors => self.stop_actors(&engine, until),
            DrainPhase::Hosts => self.entities.get().is_none_or(|entities| entities.drain(&engine, until)),
            DrainPhase::Tasks | DrainPhase::LastTasks => true,
        }
    }

    fn on_drain_step(&self, step: DrainStep) -> bool {
        if let Some(engine) = self.engine.upgrade() {
            let has_polls = !self.polls.lock().is_empty();
            if has_polls {
                engine.call_back("the end of subscriptions", |engine| Self::of(engine).end_polls());
            }
        }
        self.entities.get().is_some_and(|entities| entities.on_drain_step(step))
    }

    fn on_drain_timeout(&self) {
        if let Some(entities) = self.entities.get() {
            entities.on_drain_timeout();
        }
    }

    fn flush_recipients(&self) {
        if let Some(messages) = self.messages.get() {
            messages.wait_for_recipients(None);
        }
    }

    fn has_entity_calls(&self) -> bool {
        self.entities.get().is_some_and(|entities| entities.has_calls())
    }

    fn each_entity(&self, visit: &mut dyn FnMut(EntityRow)) {
        if let Some(entities) = self.entities.get()
            && let Some(engine) = self.engine.upgrade()
        {
            entities.each(&engine, visit);
        }
    }

    fn unheld_watches(&self) -> SortedSet<ObjectId> {
        let Some(core) = self.engine.upgrade().and_then(|engine| CoreWorker::of(&engine)) else {
            return SortedSet::new();
        };
        let watch_ids: Vec<_> = self.watches.lock().iter().map(|(actor, watch)| (*actor, watch.id())).collect();
        let unheld = watch_ids.into_iter().filter(|(actor, _)| core.actors.is_watched_unheld(*actor));
        unheld.map(|(_, watch_id)| watch_id).collect()
    }

    fn replicas(&self) -> Option<&dyn Replicas> {
        self.entities.get()?.as_replicas()
    }

    fn shut_down(&self, until: Instant) {
        self.is_closing.send_replace(true);
        self.has_ended.send_replace(true);
        if let Some(entities) = self.entities.get() {
            entities.shut_down(self, until);
        }
        let stoppers = std::mem::take(&mut *self.stoppers.lock());
        let dependencies = std::mem::take(&mut *self.dependencies.lock());
        actinic_actors::panics::contain_drop((stoppers, dependencies));
    }
}

/// Runs before a runtime ends. Returns why its test must fail.
type LastReport = fn(&Arc<Engine>) -> Option<String>;
