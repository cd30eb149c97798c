//! `Activation`: one stay of an entity in memory, as an actor of its class.
//!
//! Invariants:
//! - An activation starts only when the earlier activations of its entity are gone, and their changes are decided.
//! - The state of a durable entity equals its rows with its queued changes applied. A call that cannot be stored restarts the actor,
//!   which loads the rows again.
//! - An answer leaves only when the changes that it may reveal are written.

mod attempt;
mod event_checks;
mod moving;
#[cfg(feature = "workflows")]
mod of_runs;

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
        Arc, Weak,
    },
    task::Waker,
};

use actinic_actors::{
    entities::core::passivation::Cause,
    error::{KnownCause, TaskError, TaskErrorKind},
    report::warn_once_for,
    runtime::{
        actor::{
            cell::{ActorParts, Companion},
            ActorCell, AnyActor, Extras,
        },
        context::{self, ThreadState},
        engine::Engine,
        slot::Stored,
        task::{Object, Task, TaskHead, TaskKind},
    },
    sorted::SortedMap,
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

pub(super) use self::attempt::{Attempt, Repetition, Start};
use self::event_checks::EventChecks;
use super::{
    refusal::{Link, NotStored, WriteChain, Written},
    tenure::{Tenure, Transaction},
    Host,
};
use crate::{
    entity::{
        class::{Durability, EntityType, Unknown},
        record::{
            address::Address,
            identity::CallId,
            rows::{self, Change, STATE},
            wire::Message,
        },
        warning::warn,
    },
    object_ref::ObjectCell,
    storage::{each_row, Row, StorageError},
};

/// Set in `Activation::callers` once no further call is accepted.
const CLOSED: usize = 1 << (usize::BITS - 1);
/// No call has this number, so the next check for idleness treats the activation as used.
const IN_USE: u64 = u64::MAX;
/// Events are replaced by a snapshot when their total size exceeds both the last snapshot and this size.
const EVENT_BYTES_MIN: usize = 4 << 10;
/// A passivation warns if it rewrites a snapshot of at least this size, while the events total less than a sixteenth of the snapshot.
const LARGE_SNAPSHOT_BYTES: usize = 256 << 10;
/// An activation remembers the positions of at most this many subscribers.
const ACKS_MAX: usize = 1_024;

/// For each pair of a durable topic's name and a subscriber's name, the offset after the acknowledged messages.
type Acks = SortedMap<(String, String), u64>;

/// Runs when the changes before an answer are decided. The error tells why these changes were not written, or might not have been.
type OnStored = Box<dyn FnOnce(&Arc<Engine>, Result<(), NotStored>) + Send>;

/// How a call stores its state, if that differs from what its method declares.
#[cfg_attr(not(feature = "workflows"), allow(dead_code))]
pub(crate) enum StateWrite {
    Snapshot,
    /// Appends this row of an event, regardless of the size of the earlier events.
    Event(Vec<u8>),
    /// The call has reset the state itself, so the entity does not restart.
    Delete,
}

/// What a running call has requested besides changes of the state.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) messages: Vec<Message>,
    pub(crate) changes: Vec<Change>,
    pub(crate) acks: Acks,
    pub(crate) deletes_state: bool,
    pub(crate) write: Option<StateWrite>,
    pub(crate) id: Option<CallId>,
    /// The answers that last as long as the running step can run again. `None` outside of the attempt of a step.
    pub(crate) lasting_answers: Option<std::collections::BTreeSet<actinic_actors::entities::core::run::LastingAnswer>>,
    /// Why the call must not take effect, such as a message that cannot be stored.
    pub(crate) failure: Option<TaskError>,
    /// The [owners](actinic_actors::entities::core::answers) of further entities that the call's stored answer concerns.
    pub(crate) concerns: Vec<u64>,
    pub(crate) inner_calls: Option<Arc<dyn InnerCalls>>,
}

/// The calls that a repeatable call has made to other durable entities. Its repetition gets their first answers.
pub(crate) trait InnerCalls: Any + Send + Sync {
    /// Whether two calls to one entity may have taken effect. The second may have undone the first, as a refund undoes a debit.
    fn has_changed_an_entity_twice(&self) -> bool;
}

impl Effects {
    /// Whether the call must not be repeated after an `Err`, since the repetition would rely on a change that it may have taken back.
    pub(super) fn is_failure_final(&self) -> bool {
        self.inner_calls.as_ref().is_some_and(|calls| calls.has_changed_an_entity_twice())
    }
}

/// The rows of a durable entity, including those that are not written yet.
#[derive(Default)]
struct Saved {
    tenure: Option<Arc<Tenure>>,
    /// The ticket of the last change.
    ticket: u64,
    /// Set if the class has a table.
    chain: Option<Arc<WriteChain>>,
    /// The size and the hash of the snapshot. `None` if there is none of the current version.
    snapshot: Option<(usize, u128)>,
    /// Whether `snapshot` is from an encoding of the state in memory, and no event or hook has changed that state since.
    is_exact: bool,
    /// The fields of the snapshot that a newer build has written.
    unknown: Unknown,
    events: u64,
    event_bytes: usize,
    checks: EventChecks,
    effects: Vec<(TaskId, Effects)>,
    /// The acknowledgements of committed calls. The topics may not have received them yet.
    acks: Acks,
    /// `Some` while a call changes the state. Holds the deferred answers that were sent during that call.
    held: Option<Vec<OnStored>>,
    /// Whether the state may contain changes of a call that was not stored.
    is_spoiled: bool,
    /// The call that must learn when a move waits for it.
    watches_move: Option<Waker>,
    /// Whether the constructor or the hook `started` has set a reminder.
    has_reminded: bool,
    /// The ids of the idempotent calls that may not be written yet, each with its ticket.
    unwritten: Vec<(u128, u64)>,
}

impl Saved {
    /// All writes so far.
    fn written(&self) -> Option<Written> {
        let tenure = self.tenure.clone()?;
        Some(Written { tenure, ticket: self.ticket, chain: self.chain.clone(), is_own: false })
    }

    fn link(&self, needs_row: bool) -> Option<Link> {
        let chain = self.chain.clone()?;
        Some(Link { chain, needs_row })
    }
}

pub(crate) struct Activation {
    pub(crate) class: &'static EntityType,
    pub(crate) address: Address,
    pub(crate) host: Arc<Host>,
    pub(crate) cell: Arc<ActorCell>,
    /// The number of threads that are adding a call, and [`CLOSED`].
    callers: AtomicUsize,
    /// The number that the latest call had at the last check for idleness, or [`IN_USE`].
    checked_call: AtomicU64,
    /// Whether a stop was requested.
    pub(crate) must_stop: AtomicBool,
    /// Whether the next activation continues with the state of this activation.
    is_carried: AtomicBool,
    /// Ready when the actor is gone and its changes are decided.
    pub(crate) gone: Arc<ObjectCell<()>>,
    /// The earlier activations that were not gone at the start of this one.
    earlier: Mutex<Vec<Arc<Activation>>>,
    saved: Mutex<Saved>,
}

actinic_actors::thread_safe!(Activation {
    class,
    address,
    host,
    cell,
    callers,
    checked_call,
    must_stop,
    is_carried,
    gone,
    earlier,
    saved
});

/// While this guard exists, the activation accepts calls.
pub(crate) struct Entered<'a>(&'a Activation);

impl Drop for Entered<'_> {
    #[inline]
    fn drop(&mut self) {
        let Self(activation) = self;
        let callers_before = activation.callers.fetch_sub(1, Ordering::AcqRel);
        let is_last_after_close = callers_before == CLOSED + 1;
        if is_last_after_close {
            activation.cell.clone().stop();
        }
    }
}

impl Activation {
    /// Creates an activation that waits until `former` is gone and `erasure` has ended. Its actor is not started.
    pub(crate) fn new(
        thread: &ThreadState,
        host: &Arc<Host>,
        (class, address): (&'static EntityType, Address),
        former: Option<&Arc<Self>>,
        erasure: Option<Arc<ObjectCell<()>>>,
    ) -> Arc<Self> {
        let mut earlier = Vec::new();
        if let Some(former) = former {
            earlier = former.earlier.lock().clone();
            earlier.push(former.clone());
        }
        earlier.retain(|activation| !activation.gone.is_ready());
        let mut awaited: Vec<Arc<dyn Object>> = Vec::new();
        for activation in &earlier {
            awaited.push(activation.gone.clone());
        }
        if let Some(erasure) = erasure {
            awaited.push(erasure);
        }
        Arc::new_cyclic(|myself| {
            let cell = Self::create_cell(class, thread, myself.clone(), awaited);
            let (_, gone_id) = context::next_put(thread.engine());
            Self {
                class,
                address,
                host: host.clone(),
                cell,
                callers: AtomicUsize::new(0),
                checked_call: AtomicU64::new(IN_USE),
                must_stop: AtomicBool::new(false),
                is_carried: AtomicBool::new(false),
                gone: ObjectCell::pending(gone_id),
                earlier: Mutex::new(earlier),
                saved: Mutex::default(),
            }
        })
    }

    /// Creates the actor of an activation. The actor starts when all `dependencies` are ready.
    fn create_cell(
        class: &EntityType,
        thread: &ThreadState,
        activation: Weak<Self>,
        dependencies: Vec<Arc<dyn Object>>,
    ) -> Arc<ActorCell> {
        let actor_class = class.actor;
        let (parent, task) = context::next_child(thread.engine());
        let for_factory = activation.clone();
        let edges =
            if dependencies.is_empty() { None } else { Some(dependencies.iter().map(|object| object.id()).collect()) };
        let factory = move || match for_factory.upgrade() {
            Some(activation) => activation.build(),
            None => Err(TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() }.into()),
        };
        let parts = ActorParts {
            head: TaskHead::new(
                task,
                parent,
                &actor_class.name,
                TaskKind::Creation(ActorId::of_creation(task)),
                edges,
                None,
            ),
            options: class.settings().options.clone(),
            factory: Box::new(factory),
            dependencies,
            checkpoints: None,
            state: (actor_class.empty_state)(),
            has_async_readers: (actor_class.methods)().has_async_readers,
            extras: Extras::of(&actor_class.hooks, actor_class.has_arbiter, Some(activation)),
        };
        ActorCell::new(thread.engine(), parts)
    }

    /// The activation that is running a method on this thread, with the id of the call.
    pub(crate) fn current() -> Option<(Arc<Self>, TaskId)> {
        let task = context::current_task()?;
        if !matches!(task.head().kind(), TaskKind::Method(_)) {
            return None;
        }
        let activation = Self::of_task(&*task)?;
        Some((activation, task.head().id))
    }

    /// The activation that runs a method, a constructor or a hook `started`. Such a task can outlast its actor's entry in the directory.
    pub(crate) fn of_task(task: &dyn Task) -> Option<Arc<Self>> {
        let actor = task.local_actor()?;
        Self::of_cell(&*actor)
    }

    pub(crate) fn of_cell(cell: &dyn AnyActor) -> Option<Arc<Self>> {
        let companion: Arc<dyn Any + Send + Sync> = cell.companion()?;
        companion.downcast().ok()
    }

    /// `None` if the activation is closed.
    #[inline]
    pub(crate) fn enter(&self) -> Option<Entered<'_>> {
        let add_if_open = |callers: usize| if callers & CLOSED == 0 { Some(callers + 1) } else { None };
        let is_open = self.callers.try_update(Ordering::AcqRel, Ordering::Acquire, add_if_open).is_ok();
        if is_open {
            Some(Entered(self))
        } else {
            None
        }
    }

    /// Like [`Activation::enter`], but first waits until a concurrent check for idleness has ended.
    pub(crate) fn enter_unless_closed(&self) -> Option<Entered<'_>> {
        let _no_check = self.host.partitions[usize::from(self.address.partition())].lock();
        self.enter()
    }

    /// Passivates the entity after the accepted calls. Later calls go to the next activation.
    pub(crate) fn close(&self, cause: Cause) {
        if cause == Cause::Release && !self.is_closed_for_good() {
            self.on_release();
        }
        self.report_closed(cause);
        let partition = self.host.partitions[usize::from(self.address.partition())].lock();
        let callers_before = self.callers.fetch_or(CLOSED, Ordering::AcqRel);
        drop(partition);
        if callers_before == 0 {
            self.cell.clone().stop();
        }
    }

    /// The objects that are ready when this activation and the earlier ones are gone.
    pub(super) fn ends(&self) -> Vec<Arc<ObjectCell<()>>> {
        self.earlier.lock().iter().map(|earlier| earlier.gone.clone()).chain([self.gone.clone()]).collect()
    }

    /// Warns of a timer that is dropped, and notes the close in the host's passivations. This must precede the stop of the actor.
    fn report_closed(&self, cause: Cause) {
        if cause != Cause::Forced && self.cell.has_single_timer() {
            let class = self.class.name;
            warn_once_for(&format!("timer {class}"), || {
                format!(
                    "an entity of `{class}` is passivated, moved or stopped before its timer has fired, so that timer is \
                     dropped; for a call that must follow, use `remind`"
                )
            });
        }
        if self.host.is_routed() || self.class.has_stopping_hook {
            let mut passivations = self.host.passivations.lock();
            // This check runs under the lock, so that `on_gone` removes the entry afterwards.
            if !self.gone.is_ready() {
                let cause_of_hook = if self.class.has_stopping_hook { Some(cause) } else { None };
                passivations.on_closed(self.cell.id(), self.address.clone(), cause_of_hook);
            }
        }
    }

    /// Whether this activation can be passivated now without exceeding the limit of running `stopping` hooks.
    pub(crate) fn has_room(&self, cause: Cause) -> bool {
        !self.class.has_stopping_hook || self.host.passivations.lock().has_room(cause)
    }

    /// Like [`Activation::close`], but does nothing if a call waits or runs. Returns whether the activation is closed.
    pub(crate) fn close_if_idle(&self, cause: Cause) -> bool {
        // A caller that cannot enter checks again under this lock, so it never acts on a `CLOSED` that is taken back below.
        let partition = self.host.partitions[usize::from(self.address.partition())].lock();
        if let Err(callers) = self.callers.compare_exchange(0, CLOSED, Ordering::AcqRel, Ordering::Acquire) {
            return callers & CLOSED != 0;
        }
        // The mailbox decides whether the actor is idle, since a handle that has cached the actor calls it without entering.
        let is_mailbox_closed = self.cell.close_if_idle();
        if !is_mailbox_closed {
            self.callers.store(0, Ordering::Release);
            return false;
        }
        drop(partition);
        if cause == Cause::Release {
            self.on_release();
        }
        self.report_closed(cause);
        self.cell.clone().stop();
        true
    }

    /// Whether the activation is closed. Unless the caller locks the partition, a concurrent `close_if_idle` can make this briefly true.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.callers.load(Ordering::Acquire) & CLOSED != 0
    }

    fn is_closed_for_good(&self) -> bool {
        let _no_check = self.host.partitions[usize::from(self.address.partition())].lock();
        self.is_closed()
    }

    /// Whether no call waits or runs, also in the earlier activations.
    pub(crate) fn is_idle(&self) -> bool {
        let has_no_calls = |activation: &Self| activation.cell.load() == (0, 0);
        has_no_calls(self) && self.earlier.lock().iter().all(|earlier| has_no_calls(earlier))
    }

    /// Records a check for idleness. Returns whether a call has waited or run since the previous check.
    pub(super) fn check_use(&self) -> bool {
        let latest = self.cell.latest_call();
        let is_busy = !self.is_idle();
        // A call that runs now counts as a use at the next check, since it ends later.
        let checked = if is_busy { IN_USE } else { latest };
        let checked_before = self.checked_call.swap(checked, Ordering::Relaxed);
        is_busy || checked_before != latest
    }

    pub(super) fn is_or_follows(&self, actor: ActorId) -> bool {
        self.cell.id() == actor || self.earlier.lock().iter().any(|earlier| earlier.cell.id() == actor)
    }

    /// Builds the state for a new life of the actor. Runs user code.
    pub(crate) fn build(self: &Arc<Self>) -> Result<Box<dyn Any>, TaskError> {
        /// Closes the activation if the build fails. The failure ends the actor, so later calls must not enter.
        struct CloseUnlessBuilt<'a>(Option<&'a Activation>);
        impl Drop for CloseUnlessBuilt<'_> {
            fn drop(&mut self) {
                if let Some(activation) = &self.0 {
                    activation.close(Cause::Forced);
                }
            }
        }
        let mut guard = CloseUnlessBuilt(Some(self));
        self.earlier.lock().clear();
        let has_lease = self.host.wait_for_lease();
        if !has_lease {
            return Err(self.load_error("its host has no lease"));
        }
        let state = if let Some(carried) = self.take_carried() {
            carried
        } else if let Some(durability) = &self.class.settings().durability {
            self.load(durability)?
        } else {
            self.new_state()?
        };
        guard.0 = None;
        Ok(state)
    }

    fn new_state(&self) -> Result<Box<dyn Any>, TaskError> {
        self.cell.end_constructor_timers();
        self.class.new_state(self.address.key())
    }

    fn load_error(&self, message: impl std::fmt::Display) -> TaskError {
        let task = format!("the activation of {}", self.address);
        let node = self.host.name();
        TaskErrorKind::Failed { task, node, message: message.to_string(), causes: Vec::new() }.into()
    }

    fn unloadable(&self, why: &str) -> TaskError {
        self.cell.set_cause_of_end(Some(KnownCause::UnloadableState));
        let error = self.load_error(format!("its stored state does not load: {why}"));
        warn(|| error.to_string());
        error
    }

    /// Reads the snapshot and the events, once the queued changes are decided.
    fn read_rows(&self) -> Result<(Arc<Tenure>, Vec<Row>), StorageError> {
        let ticket = self.saved.lock().ticket;
        self.host.journal.wait_for(ticket);
        let tenure = self.host.tenure(self.address.partition())?;
        let storage = tenure.storage()?;
        let keys = rows::range(STATE, self.address.as_bytes(), 0..u64::MAX);
        let mut rows = Vec::new();
        each_row(&*storage, tenure.partition, keys, |row| {
            rows.push(row);
            Ok::<(), StorageError>(())
        })?;
        Ok((tenure, rows))
    }

    fn load(self: &Arc<Self>, durability: &Durability) -> Result<Box<dyn Any>, TaskError> {
        let (tenure, rows) = self.host.patiently(|| self.read_rows()).map_err(|error| self.load_error(error))?;
        let mut former = self.saved.lock();
        let is_same_tenure =
            !tenure.is_lost() && former.tenure.as_ref().is_some_and(|old_tenure| Arc::ptr_eq(old_tenure, &tenure));
        let is_refused = former.chain.as_ref().is_some_and(|chain| chain.is_refused());
        let acks = if is_same_tenure && !is_refused { std::mem::take(&mut former.acks) } else { Acks::new() };
        drop(former);
        let has_table = self.class.settings().table.is_some();
        let chain = if has_table { Some(WriteChain::of(Arc::downgrade(self))) } else { None };
        let mut saved = Saved { tenure: Some(tenure), chain, acks, ..Saved::default() };
        let Some(((_, snapshot), events)) = rows.split_first() else {
            self.replace_saved(saved);
            let state = self.new_state()?;
            // Store the new state at once. Otherwise the constructor would run at each activation, and postpone its reminder each time.
            if self.saved.lock().has_reminded {
                self.store_snapshot(&*state)?;
                if self.class.has_started_hook {
                    // The next write must be a snapshot, too, since a replay would lack the changes of the hook.
                    let mut saved = self.saved.lock();
                    saved.snapshot = None;
                    saved.is_exact = false;
                }
            }
            return Ok(state);
        };
        let (mut state, is_current, unknown) =
            self.class.load_snapshot(durability, snapshot).map_err(|why| self.unloadable(&why))?;
        saved.unknown = unknown;
        // With a hook `started`, `saved.snapshot` stays unset, so that the first write is a snapshot.
        // A replay would lack the hook's changes.
        if is_current && !self.class.has_started_hook {
            // In a simulation, the order of a `HashMap` must not decide whether the next call writes.
            let hash = if crate::entity::pace::simulator().is_some() { 0 } else { xxh3_128(snapshot) };
            saved.snapshot = Some((snapshot.len(), hash));
        }
        if !events.is_empty() && !self.class.is_built_in() {
            saved.checks = EventChecks::begin(durability, &*state);
        }
        for (key, event) in events {
            self.class.replay(durability, &mut *state, event).map_err(|why| self.unloadable(&why))?;
            saved.checks.verify(event, durability, &*state).map_err(|why| self.unloadable(&why))?;
            // Events are numbered from 1, so the number of the last event is also their count.
            saved.events = rows::number_of(key).unwrap_or_default();
            saved.event_bytes += key.len() + event.len();
        }
        self.replace_saved(saved);
        Ok(state)
    }

    /// The effects stay, since an epilogue can run while the entity loads its rows again.
    fn replace_saved(&self, loaded: Saved) {
        let mut saved = self.saved.lock();
        let effects = std::mem::take(&mut saved.effects);
        *saved = Saved { effects, ..loaded };
    }

    /// A move has begun to wait for the calls of this entity.
    pub(crate) fn on_parked(&self) {
        let watcher = self.saved.lock().watches_move.take();
        if let Some(watcher) = watcher {
            watcher.wake();
        }
    }

    pub(crate) fn on_reminder_of_start(&self) {
        self.saved.lock().has_reminded = true;
    }

    /// Adds the changes that replace the rows by this state. Runs user code.
    fn snapshot(&self, state: &dyn Any, changes: &mut Vec<Change>) -> Result<(), TaskError> {
        let Self { class, address, saved, .. } = self;
        let Some(durability) = &class.settings().durability else { return Ok(()) };
        let mut snapshot = encode(durability, state)?;
        self.add_unknown_fields(durability, state, &mut snapshot)?;
        let size_and_hash = Some((snapshot.len(), xxh3_128(&snapshot)));
        let mut saved = saved.lock();
        if saved.events > 0 {
            changes.push(Change::Delete(rows::range(STATE, address.as_bytes(), 1..saved.events + 1)));
        }
        if saved.snapshot != size_and_hash {
            changes.push(Change::Put(rows::numbered(STATE, address.as_bytes(), 0), snapshot));
        }
        saved.snapshot = size_and_hash;
        saved.is_exact = saved.unknown.is_none();
        saved.events = 0;
        saved.event_bytes = 0;
        saved.checks = EventChecks::default();
        Ok(())
    }

    /// Whether `state` equals the last snapshot. Runs user code.
    fn equals_snapshot(&self, state: &dyn Any) -> bool {
        let Some(durability) = &self.class.settings().durability else { return false };
        let Ok(encoded) = encode(durability, state) else { return false };
        let saved = self.saved.lock();
        saved.is_exact && saved.snapshot == Some((encoded.len(), xxh3_128(&encoded)))
    }

    /// Adds the stored fields that this build lacks to `snapshot`. Runs user code.
    fn add_unknown_fields(
        &self,
        durability: &Durability,
        state: &dyn Any,
        snapshot: &mut Vec<u8>,
    ) -> Result<(), TaskError> {
        const VERSION_BYTES: usize = size_of::<u32>();
        let mut saved = self.saved.lock();
        let Some(unknown) = saved.unknown.take() else { return Ok(()) };
        let has_events = saved.events > 0;
        drop(saved);
        let encoded_state = &snapshot[VERSION_BYTES..];
        let Some((merged, unknown)) = (durability.add_unknown)(&unknown, state, encoded_state, has_events) else {
            const LOSS: &str =
                "this write would drop stored fields that this build lacks; run the build that has them, or raise \
                                `version` to drop them";
            self.saved.lock().unknown = Some(unknown);
            return Err(TaskError::opaque(self.class.name, &self.host.name(), LOSS.to_owned()));
        };
        snapshot.splice(VERSION_BYTES.., merged);
        self.saved.lock().unknown = unknown;
        Ok(())
    }

    /// Queues a snapshot outside of calls.
    fn store_snapshot(&self, state: &dyn Any) -> Result<(), TaskError> {
        let Some(tenure) = self.saved.lock().tenure.clone() else { return Ok(()) };
        let needs_row = false;
        let link = self.saved.lock().link(needs_row);
        let mut transaction = Transaction { entity: Some(self.address.clone()), link, ..Transaction::default() };
        self.snapshot(state, &mut transaction.changes)?;
        let row_change = super::table_rows::row_change(&self.host, &tenure, self.class, &self.address, Some(state))?;
        if let Some(change) = row_change {
            transaction.changes.push(change);
        }
        let ticket = tenure.commit(&self.host, transaction)?;
        self.saved.lock().ticket = ticket;
        Ok(())
    }

    /// Whether a durable call on `&mut self` runs.
    pub(crate) fn is_changing(&self) -> bool {
        self.saved.lock().held.is_some()
    }

    /// Changes the effects of a running call. `None` if the entity is not durable.
    pub(crate) fn with_effects<R>(&self, call: TaskId, change: impl FnOnce(&mut Effects) -> R) -> Option<R> {
        if !self.class.is_durable() {
            return None;
        }
        let mut saved = self.saved.lock();
        let effects = &mut saved.effects;
        let at = match effects.iter().position(|(id, _)| *id == call) {
            Some(at) => at,
            None => {
                effects.push((call, Effects::default()));
                effects.len() - 1
            }
        };
        let (_, of_call) = &mut effects[at];
        Some(change(of_call))
    }

    /// The row of an event, without its arguments.
    pub(crate) fn event_header(&self, method: &str) -> Vec<u8> {
        let version = self.class.version();
        let mut header = Vec::with_capacity(64);
        header.extend(version.to_be_bytes());
        header.push(method.len() as u8);
        header.extend(method.bytes());
        header
    }

    /// The offset up to which `call` or an earlier call has acknowledged the messages of a subscriber.
    #[cfg(feature = "topics")]
    pub(crate) fn acked(&self, call: TaskId, subscriber: &(String, String)) -> Option<u64> {
        let saved = self.saved.lock();
        if let Some((_, effects)) = saved.effects.iter().find(|(id, _)| *id == call)
            && let Some(offset) = effects.acks.get(subscriber)
        {
            return Some(*offset);
        }
        saved.acks.get(subscriber).copied()
    }

    /// The key of a row of the entity's log.
    #[cfg(feature = "topics")]
    pub(crate) fn log_key(&self, offset: u64) -> Vec<u8> {
        rows::numbered(rows::LOG, self.address.as_bytes(), offset)
    }

    /// The storage's limit on the total size of the changes of one call.
    #[cfg(any(feature = "topics", feature = "workflows"))]
    pub(crate) fn write_bytes_max(&self) -> usize {
        self.saved.lock().tenure.as_ref().map_or(usize::MAX, |tenure| tenure.write_bytes_max)
    }

    /// The first rows of the entity's log from `offset` on. Waits until the entity's queued changes are decided.
    #[cfg(feature = "topics")]
    pub(crate) fn read_log(&self, offset: u64, limit: usize) -> Result<Vec<Row>, StorageError> {
        let ticket = self.saved.lock().ticket;
        self.host.journal.wait_for(ticket);
        let tenure = self.host.tenure(self.address.partition())?;
        let keys = rows::range(rows::LOG, self.address.as_bytes(), offset..u64::MAX);
        let storage = tenure.storage()?;
        let page = storage.scan(tenure.partition, keys.start.as_slice()..keys.end.as_slice(), limit)?;
        Ok(page.rows)
    }

    /// Calls `then` when all changes of the entity so far are decided, including those of a call that still runs.
    pub(super) fn when_stored(
        &self,
        engine: &Arc<Engine>,
        then: impl FnOnce(&Arc<Engine>, Result<(), NotStored>) + Send + 'static,
    ) {
        let mut saved = self.saved.lock();
        if let Some(held) = &mut saved.held {
            held.push(Box::new(then));
            return;
        }
        let written = saved.written();
        drop(saved);
        self.host.when_stored(engine, written, then);
    }

    /// Restarts the actor of a durable entity, so that it loads its rows again.
    pub(crate) fn reload(&self, reason: &str) {
        if self.class.is_durable() {
            self.cell.crash(reason.to_owned());
        }
    }
}

/// The row of a snapshot, without unknown fields. Runs user code.
fn encode(durability: &Durability, state: &dyn Any) -> Result<Vec<u8>, TaskError> {
    let mut snapshot = Vec::with_capacity(128);
    snapshot.extend(durability.version.to_be_bytes());
    (durability.save)(state, &mut snapshot)?;
    Ok(snapshot)
}

impl Companion for Activation {
    fn allows_stopping(&self) -> bool {
        self.host.has_lease_for_hook()
    }

    /// Replaces the events by a snapshot, so that the code of a later build does not replay them.
    fn before_stopping(&self, state: &dyn Any) {
        let saved = self.saved.lock();
        let Some((snapshot_bytes, _)) = saved.snapshot else { return };
        if saved.events == 0 || saved.is_spoiled {
            return;
        }
        let is_wasteful = snapshot_bytes >= LARGE_SNAPSHOT_BYTES && saved.event_bytes < snapshot_bytes / 16;
        drop(saved);
        let keeps_events = self.class.settings().keeps_events || self.class.has_shared_changes();
        if keeps_events || !self.is_closed() || self.host.is_closed() {
            return;
        }
        if is_wasteful && !self.class.is_built_in() {
            let class = self.class.name;
            warn_once_for(&format!("events {class}"), || {
                format!("each passivation of a `{class}` writes its large state for a few events; the option `keep_events` avoids that")
            });
        }
        if let Err(error) = self.store_snapshot(state) {
            warn(|| format!("{} keeps its events: {error}", self.address));
        }
    }

    fn after_stopping(&self, state: &dyn Any) {
        self.carry(state);
    }

    fn predecessor(&self) -> Option<ActorId> {
        self.earlier.lock().iter().find(|earlier| !earlier.gone.is_ready()).map(|earlier| earlier.cell.id())
    }

    fn on_gone(self: Arc<Self>) {
        let partition = self.host.partitions[usize::from(self.address.partition())].lock();
        self.callers.fetch_or(CLOSED, Ordering::AcqRel);
        drop(partition);
        let Some(engine) = self.host.engine() else { return };
        let ticket = self.saved.lock().ticket;
        self.host.clone().journal.after(&engine, ticket, move |_| {
            self.gone.fill(Ok(Stored::Live(())));
            let has_waiter = self.host.passivations.lock().on_gone(self.cell.id());
            if has_waiter {
                self.host.clock.wake_at(0);
            }
            self.host.remove(&self);
        });
    }
}
