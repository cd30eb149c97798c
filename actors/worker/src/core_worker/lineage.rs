//! Lineage: how the large results of this process's tasks can be computed again (Wang et al., *Ownership*, NSDI 2021).
//!
//! A large result is in the memory of the nodes that have a copy, and can be lost with them. Its owner then runs the task again.
//!
//! ```text
//!  reader                                         owner
//!    │ cannot read the object                       │
//!    │ ───────────────── Recover ──────────────────►│ all copies are lost:
//!    │                                              │ runs the task again, after lost and freed inputs
//!    │◄──────────────── Recovered ───────────────── │
//!    │ reads the new copy                           │
//! ```
//!
//! - A *recipe* has everything that the task needs to run again: small arguments as they were encoded, and the ids of large ones. It
//!   does not keep large arguments alive if tasks of this process have computed them, since these can run again, too. It keeps the
//!   others, such as values of `put`.
//! - The same applies to the objects of references within arguments ([`inner_refs`]).
//! - The [`core`] decides what runs, and in which order. [`Recomputation`] is the task that runs.
//! - Items of streams ([`items`]) and results of methods ([`calls`]) are computed again only for a reader, so recipes keep them.
//! - A returned object outlives its owner at its heir ([`inheritance`]). If the heir has lost it, too, the task that has returned it
//!   runs again ([`orphans`]). A worker on a drained node makes heirs of all that have references from it ([`handover`]).
//!
//! Invariant: no value is dropped and no callback runs while the lock is held, since both can free other results.
//!
//! # Heirs
//!
//! | the object | the heir has |
//! |---|---|
//! | is small | its value |
//! | is large | a hold on its bytes, which stay on their node |
//! | is the result of an unfinished function | the call, which it submits at the first read |
//!
//! A `Queue` copies each item before it accepts it, and inherits the ready objects within it.
//!
//! If the bytes are lost together with the owner, the function that has returned the reference runs again. A new object replaces an old
//! one only if their 64-bit hashes match; otherwise the read gives `OwnerDied`. The hash covers the function and all its arguments, or
//! all bytes of a `put`.

mod calls;
pub mod core;
mod handover;
mod inheritance;
mod inner_refs;
mod items;
mod lost_arguments;
mod orphans;
mod recipe;
mod recomputation;
mod resubmission;

use std::{
    cell::RefCell,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
};

use actinic_gcs::{NodeId, ObjectId, TaskId};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use self::{
    calls::RepeatableCall,
    core::{Effects, LineageCore, LineageEffect},
    handover::Takeovers,
    inheritance::Inheritance,
    orphans::{loss_of_owner, NewRefs, OnRerun, Orphans},
    recipe::{Draft, Recipe},
    recomputation::Recomputation,
};
use super::{
    disconnected, node_link::NodeLink, peer_connections::PeerConnections, placement_groups::PlacementGroups,
    ports::Reruns, queries::Queries, serialize::Values, user_code::RunsUserCode, ObjectClient,
};
use crate::{
    error::{TaskError, TaskErrorKind},
    options::RunSettings,
    protocol::{Locator, ProcessId, StoredId, WireValue, WorkerToWorker},
    runtime::{
        remote_object::OnRecovered,
        task::{Task, TaskKind, TaskState},
        RemoteObject, WireForm,
    },
    sorted::SortedMap,
};

pub(super) use self::recomputation::first_run_of;

/// Default size limit of all recipes of a process, with the large arguments that they keep.
pub const LINEAGE_BYTES_MAX: u64 = 1 << 30;

/// Why a task does not run again. A new run would undo the cancel.
const CANCELLED: &str = "its task, or a child of that, was cancelled";

type Core = LineageCore<Arc<Recipe>, WireForm>;

/// An existing result.
struct Existing {
    object: Weak<RemoteObject>,
    /// The function of its task.
    task: &'static str,
    /// Whether it is an item of a stream or the result of a method.
    is_on_demand: bool,
    /// For an item of a repeatable stream: the hash that it must have in another run.
    item_hash: Option<u64>,
}

type Results = FxHashMap<ObjectId, Existing>;

/// An object of another owner that this process could not read.
struct Requested {
    object: ObjectId,
    owner: ProcessId,
    waiting: Vec<OnRecovered>,
}

/// A lost object, the node where it was, and the callback of its reader.
type Reader = ((ObjectId, NodeId), OnRecovered);

struct State {
    core: Core,
    results: Results,
    /// Readers of the results of tasks that run again, with the lost object and the node where it was.
    waiting: SortedMap<TaskId, Vec<Reader>>,
    /// Callbacks for all results of tasks that run again for their orphans.
    reruns: SortedMap<TaskId, Vec<OnRerun>>,
}

/// Reports a failed recovery. It runs without the lock.
type Failure = Box<dyn FnOnce()>;

/// The lineage of this process's objects.
pub struct Lineage {
    link: Arc<NodeLink>,
    peers: Arc<PeerConnections>,
    values: Arc<Values>,
    queries: Arc<Queries>,
    groups: Arc<PlacementGroups>,
    port: Weak<dyn Reruns>,
    state: Mutex<State>,
    requested: Mutex<SortedMap<StoredId, Requested>>,
    orphans: Orphans,
    inheritance: Inheritance,
    takeovers: Takeovers,
    /// Whether lost objects of this process are never computed again.
    is_off: AtomicBool,
    /// Whether a node was lost since the last search for lost results.
    has_new_loss: AtomicBool,
    /// Whether a node was ever lost.
    has_had_loss: AtomicBool,
}

impl RunsUserCode for Lineage {
    fn link(&self) -> &NodeLink {
        &self.link
    }
}

impl Lineage {
    pub(super) fn new(
        values: Arc<Values>,
        queries: Arc<Queries>,
        groups: Arc<PlacementGroups>,
        port: Weak<dyn Reruns>,
    ) -> Arc<Self> {
        let (core, results) = (LineageCore::new(LINEAGE_BYTES_MAX), Results::default());
        let state = Mutex::new(State { core, results, waiting: SortedMap::new(), reruns: SortedMap::new() });
        Arc::new(Self {
            state,
            link: values.link.clone(),
            peers: values.peers.clone(),
            values,
            queries,
            groups,
            port,
            requested: Mutex::default(),
            orphans: Orphans::default(),
            inheritance: Inheritance::default(),
            takeovers: Takeovers::default(),
            is_off: AtomicBool::new(false),
            has_new_loss: AtomicBool::new(false),
            has_had_loss: AtomicBool::new(false),
        })
    }

    /// A node was lost, and the directory of objects no longer lists it.
    pub(super) fn on_node_died(&self) {
        self.has_new_loss.store(true, Ordering::Release);
        self.has_had_loss.store(true, Ordering::Release);
    }

    /// Enters the large results of a task.
    fn enter(self: &Arc<Self>, task: &dyn Task, results: &[&Arc<RemoteObject>]) {
        let mut state = self.state.lock();
        results.iter().for_each(|result| state.count(self, result, task));
    }

    /// A result was freed.
    fn on_released(&self, object: ObjectId) {
        let (mut effects, mut state) = (Effects::new(), self.state.lock());
        if state.results.get(&object).is_some_and(|result| result.object.strong_count() == 0) {
            state.results.remove(&object);
        }
        state.core.on_released(object.task, &mut effects);
        let failed = state.take_failed(&effects);
        drop(state);
        // These only drop something.
        drop(effects);
        failed.into_iter().for_each(|report| report());
    }
}

impl State {
    /// Counts an existing result until it is freed.
    fn count(&mut self, lineage: &Arc<Lineage>, result: &Arc<RemoteObject>, task: &dyn Task) {
        let object = result.locator().object;
        if result.keep_until_freed(|| Box::new(CountedResult { lineage: Arc::downgrade(lineage), object })) {
            self.core.on_stored(object.task);
            let is_on_demand = task.stream().is_some() || task.head().kind() != TaskKind::Function;
            let existing = Existing {
                object: Arc::downgrade(result),
                task: task.head().function(),
                is_on_demand,
                item_hash: None,
            };
            self.results.insert(object, existing);
        }
    }

    /// The error for an object that cannot be recovered.
    fn lost(&self, (object, node): (ObjectId, NodeId), reason: &str) -> TaskError {
        let result = self.results.get(&object);
        let task = result.map_or("(unknown)", |result| result.task).to_owned();
        TaskErrorKind::ObjectLost { object: object.to_string(), task, node: node.short(), reason: reason.to_owned() }
            .into()
    }

    /// The reports to the readers of results that cannot be recovered.
    fn take_failed(&mut self, effects: &Effects<Arc<Recipe>, WireForm>) -> Vec<Failure> {
        let mut failed: Vec<Failure> = Vec::new();
        for effect in effects {
            let LineageEffect::Fail { task, reason } = effect else { continue };
            for (lost, then) in self.waiting.remove(task).into_iter().flatten() {
                let error = self.lost(lost, reason);
                failed.push(Box::new(move || then(Err(error))));
            }
            for then in self.reruns.remove(task).into_iter().flatten() {
                let reason = reason.to_string();
                failed.push(Box::new(move || then(Err(reason))));
            }
        }
        failed
    }
}

/// Counts a result. It is dropped with the result.
struct CountedResult {
    lineage: Weak<Lineage>,
    object: ObjectId,
}

impl Drop for CountedResult {
    fn drop(&mut self) {
        self.lineage.upgrade().inspect(|lineage| lineage.on_released(self.object));
    }
}

/// The large results of a task that this process owns. None if the task has failed.
fn results_of(me: ProcessId, outcomes: &[Result<WireForm, TaskError>]) -> Vec<&Arc<RemoteObject>> {
    let mut results = Vec::new();
    for outcome in outcomes {
        match outcome {
            Ok(WireForm::Remote(remote)) if remote.is_held() && remote.locator().owner == me => results.push(remote),
            Ok(_) => {}
            Err(_) => return Vec::new(),
        }
    }
    results
}

/// Finds existing objects. Dropping one can free it, which must wait until the lineage is unlocked.
struct Finder<'a> {
    objects: &'a ObjectClient,
    unused: RefCell<Vec<WireForm>>,
}

impl Finder<'_> {
    /// The object, if a copy of it exists.
    fn find(&self, results: &Results, object: ObjectId) -> Option<WireForm> {
        let result = results.get(&object)?.object.upgrade()?;
        let latest = result.latest();
        self.unused.borrow_mut().push(WireForm::Remote(result));
        if matches!(&latest, WireForm::Remote(remote) if self.objects.is_lost(remote.locator().stored)) {
            self.unused.borrow_mut().push(latest);
            return None;
        }
        Some(latest)
    }
}

impl Lineage {
    /// The size of what this process keeps to compute lost objects again, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state.lock().core.bytes()
    }

    /// Sets the size limit of all recipes of this process, with the large arguments that they keep.
    pub fn set_limit(self: &Arc<Self>, bytes_max: u64) {
        self.is_off.store(bytes_max == 0, Ordering::Relaxed);
        self.with_lineage(|state, _, effects| state.core.on_limit(bytes_max, effects));
    }

    /// The results of a task have arrived. Returns whether [`Lineage::encode_recipe`] must follow.
    pub(super) fn enter_lineage(
        self: &Arc<Self>,
        task: &dyn Task,
        outcomes: &[Result<WireForm, TaskError>],
        new_refs: &NewRefs,
    ) -> bool {
        if self.is_off.load(Ordering::Relaxed) {
            return false;
        }
        let head = task.head();
        let is_origin = self.enter_origin(head, outcomes, new_refs);
        let results = results_of(self.link.me(), outcomes);
        // A recomputation keeps its arguments from the start, and is entered already.
        if head.keeps_args() || (results.is_empty() && !is_origin) {
            return false;
        }
        let needs_recipe = self.enter_results(task, &results);
        if needs_recipe {
            head.keep_args();
        }
        needs_recipe
    }

    /// An entered task has ended. If it continues a long chain, its inputs are copied to this node.
    pub(super) fn anchor_inputs(self: &Arc<Self>, task: &dyn Task, ran_us: u64) {
        let id = task.head().id;
        let inputs = task.head().dependencies().unwrap_or_default();
        let mut state = self.state.lock();
        if !state.core.on_ran(id, ran_us, inputs) {
            return;
        }
        let existing = |input: &ObjectId| Some((*input, WireForm::Remote(state.results.get(input)?.object.upgrade()?)));
        let objects: Vec<_> = inputs.iter().filter_map(existing).collect();
        drop(state);
        let locator = |(_, object): &(ObjectId, WireForm)| match object.latest() {
            WireForm::Remote(latest) => Some(latest.locator().clone()),
            WireForm::Inline(_) => None,
        };
        let locators: Vec<Locator> = objects.iter().filter_map(locator).collect();
        if locators.iter().all(|locator| locator.stored.node == self.link.me().node) {
            return;
        }
        let bytes = locators.iter().map(|locator| locator.bytes).sum();
        let mut is_anchored = false;
        self.with_lineage(|state, _, effects| is_anchored = state.core.anchor(id, &objects, bytes, effects));
        if is_anchored {
            locators.iter().for_each(|locator| self.values.objects.keep_copy_here(locator));
        }
    }

    /// As [`Lineage::enter_lineage`], for an item of a stream.
    pub(super) fn enter_item(self: &Arc<Self>, task: &dyn Task, item: &WireForm, hash: u64) -> bool {
        let WireForm::Remote(item) = item else { return false };
        let is_entered = item.is_held() && !task.head().keeps_args() && !self.is_off.load(Ordering::Relaxed);
        if !is_entered || !self.enter_results(task, &[item]) {
            return false;
        }
        let may_differ =
            task.head().options.as_ref().is_some_and(|options| RunSettings::of(&options.labels).items_may_differ);
        let mut state = self.state.lock();
        if !may_differ && let Some(existing) = state.results.get_mut(&item.locator().object) {
            existing.item_hash = Some(hash);
        }
        state.core.awaits_recipe(task.head().id)
    }

    /// Returns whether the task can run again.
    fn enter_results(self: &Arc<Self>, task: &dyn Task, results: &[&Arc<RemoteObject>]) -> bool {
        self.enter(task, results);
        let head = task.head();
        let has_retries =
            |actor| task.max_task_retries() > 0 && self.port.upgrade().and_then(|port| port.actor(actor)).is_some();
        let refused = match (head.kind(), head.options.as_ref().and_then(|options| options.max_retries)) {
            (_, Some(0)) => "its task has `max_retries(0)`",
            _ if head.is_cancelled() => CANCELLED,
            (TaskKind::Function, _) => return true,
            _ if task.stream().is_some() => "a streaming method does not run again for its items",
            (TaskKind::Method(actor), _) if has_retries(actor) => return true,
            _ => "a call runs again only with `max_task_retries`, while its caller has a handle",
        };
        self.with_lineage(|state, _, effects| state.core.drop_recipe(head.id, refused, effects));
        false
    }

    /// Children of an ended task were cancelled.
    pub(super) fn cancel_lineage(self: &Arc<Self>, task: TaskId) {
        self.with_lineage(|state, _, effects| state.core.drop_recipe(task, CANCELLED, effects));
    }

    /// Encodes what a task needs to run again, which has run at `worker`. This runs user code.
    pub(super) fn encode_recipe(self: &Arc<Self>, task: &Arc<dyn Task>, worker: ProcessId) {
        let head = task.head();
        let draft = if task.stream().is_some() {
            Draft::of(task, None, &self.inheritance)
        } else if head.state() == TaskState::Done {
            let draft = Draft::of(task, RepeatableCall::of(self, &**task, worker), &self.inheritance);
            task.release_args();
            draft
        } else {
            Err("its results were not complete".to_owned())
        };
        self.with_lineage(|State { core, results, .. }, finder, effects| {
            let (recipe, unused) = match draft {
                Ok(draft) => {
                    let (recipe, unused) = draft.complete(|object| {
                        core.can_run_again(object.task)
                            && results.get(&object).is_none_or(|result| !result.is_on_demand)
                    });
                    (Ok(recipe), Some(unused))
                }
                Err(reason) => (Err(reason), None),
            };
            core.on_recipe(head.id, recipe, &|object| finder.find(results, object), effects);
            unused
        });
    }

    /// A reader could not read an object. Passes on the object if it was recovered, or nothing if a copy exists.
    pub(super) fn recover(self: &Arc<Self>, lost: &Locator, sender: Option<ProcessId>, then: OnRecovered) {
        if lost.owner == self.link.me() {
            let (object, stored) = (lost.object, lost.stored);
            return self.run_user_code(move |lineage| lineage.recover_own(object, stored, then));
        }
        let (lineage, object, sender) = (self.clone(), lost.object, sender.filter(|sender| *sender != lost.owner));
        let then = Box::new(move |recovered: Result<Option<WireForm>, TaskError>| {
            match recovered.as_ref().err().and_then(loss_of_owner) {
                Some(loss) => {
                    lineage.recover_orphan(object, sender, loss, Box::new(move |value| then(value.map(Some))))
                }
                None => then(recovered),
            }
        });
        let mut requested = self.requested.lock();
        let is_first = !requested.contains_key(&lost.stored);
        let new = || Requested { object: lost.object, owner: lost.owner, waiting: Vec::new() };
        requested.entry(lost.stored).or_insert_with(new).waiting.push(then);
        drop(requested);
        let request = WorkerToWorker::Recover { stored: lost.stored, object: lost.object };
        // Checked after the insertion: `fail_recoveries` fails only what was inserted before it.
        if self.link.is_gone() || (is_first && self.peers.send_soon(lost.owner, &request, true).is_err()) {
            self.recovered(lost.stored, &Err(disconnected()));
        }
    }

    fn recover_own(self: &Arc<Self>, object: ObjectId, stored: StoredId, then: OnRecovered) {
        if let Some(Ok(WireForm::Remote(inherited))) = self.inherited_value(object) {
            return self.recover_inherited(object, &inherited, stored, then);
        }
        let current = self.state.lock().results.get(&object).and_then(|result| result.object.upgrade());
        match current.as_ref().map(RemoteObject::latest) {
            // It was recovered already.
            Some(WireForm::Inline(parts)) => return then(Ok(Some(WireForm::Inline(parts)))),
            Some(WireForm::Remote(latest)) if latest.locator().stored != stored => {
                return then(Ok(Some(WireForm::Remote(latest))));
            }
            _ if !self.values.objects.is_lost(stored) => return then(Ok(None)),
            _ => {}
        }
        let mut then = Some(then);
        self.with_lineage(|State { core, results, waiting, .. }, finder, effects| {
            if core.on_lost(object.task, &|object| finder.find(results, object), effects) {
                waiting.entry(object.task).or_default().extend(then.take().map(|then| ((object, stored.node), then)));
            }
            // All at once. One after the other, each of them would compute the freed inputs that they share.
            if self.has_new_loss.swap(false, Ordering::AcqRel) {
                let find = |object| finder.find(results, object);
                for (object, result) in &*results {
                    if !result.is_on_demand && result.object.strong_count() > 0 && find(*object).is_none() {
                        let _ = core.on_lost(object.task, &find, effects);
                    }
                }
            }
        });
        if let Some(then) = then {
            let error = self.state.lock().lost(
                (object, stored.node),
                "its owner has no lineage for it: it was stored with put, or max_lineage_bytes is 0",
            );
            then(Err(error));
        }
    }

    /// Runs a task again because its results refer to orphans.
    fn rerun_task(self: &Arc<Self>, task: TaskId, retries_max: u32, then: OnRerun) {
        let mut then = Some(then);
        self.with_lineage(|State { core, results, reruns, .. }, finder, effects| {
            if core.on_owner_lost(task, retries_max, &|object| finder.find(results, object), effects) {
                reruns.entry(task).or_default().extend(then.take());
            }
        });
        if let Some(then) = then {
            then(Err(format!("no retry is left of `max_retries({retries_max})`")));
        }
    }

    /// Another process could not read an object of this one. This can run user code.
    pub(super) fn recover_for(self: &Arc<Self>, from: ProcessId, object: ObjectId, stored: StoredId) {
        let lineage = self.clone();
        let then = Box::new(move |recovered: Result<Option<WireForm>, TaskError>| {
            let encode = |form| lineage.values.export_value(from, form);
            let outcome = recovered.and_then(|form| form.map(encode).transpose());
            let _ = lineage.peers.send_soon(from, &WorkerToWorker::Recovered { stored, outcome }, true);
        });
        self.recover_own(object, stored, then);
    }

    /// The owner of an object has answered.
    pub(super) fn on_recovered(
        &self,
        from: ProcessId,
        stored: StoredId,
        outcome: Result<Option<WireValue>, TaskError>,
    ) {
        let outcome = outcome.map(|value| value.map(|value| self.values.import(from, value)));
        self.recovered(stored, &outcome);
    }

    /// The connection to a living owner was replaced, and requests or answers may be lost.
    pub(super) fn repeat_recoveries(&self, owner: ProcessId) {
        let requested = self.requested.lock();
        let of_owner = requested.iter().filter(|(_, requested)| requested.owner == owner);
        let all: Vec<(StoredId, ObjectId)> = of_owner.map(|(stored, requested)| (*stored, requested.object)).collect();
        drop(requested);
        for (stored, object) in all {
            let _ = self.peers.send(owner, &WorkerToWorker::Recover { stored, object });
        }
        self.repeat_orphan_requests(owner);
    }

    /// Nothing runs again any more.
    pub(super) fn fail_own_recoveries(&self, error: &TaskError) {
        let waiting = std::mem::take(&mut self.state.lock().waiting);
        waiting.into_values().flatten().for_each(|(_, then)| then(Err(error.clone())));
        let reruns = std::mem::take(&mut self.state.lock().reruns);
        reruns.into_values().flatten().for_each(|then| then(Err(error.to_string())));
    }

    fn recovered(&self, stored: StoredId, outcome: &Result<Option<WireForm>, TaskError>) {
        let requested = self.requested.lock().remove(&stored);
        for then in requested.into_iter().flat_map(|requested| requested.waiting) {
            then(outcome.clone());
        }
    }

    /// No owner for which `is_lost` holds can answer any more.
    pub(super) fn fail_recoveries(&self, is_lost: impl Fn(ProcessId) -> bool, error: impl Fn(ObjectId) -> TaskError) {
        let requested = self.requested.lock();
        let lost = requested.iter().filter(|(_, requested)| is_lost(requested.owner));
        let lost: Vec<(StoredId, ObjectId)> = lost.map(|(stored, requested)| (*stored, requested.object)).collect();
        drop(requested);
        for (stored, object) in lost {
            self.recovered(stored, &Err(error(object)));
        }
        self.fail_orphan_requests(is_lost, error);
    }

    /// A task has run again.
    fn on_recomputed(self: &Arc<Self>, task: &dyn Task, results: &[(ObjectId, WireForm)]) {
        let id = first_run_of(task);
        let (mut waiting, mut reruns) = (Vec::new(), Vec::new());
        self.with_lineage(|state, finder, effects| {
            let mut replaced = Vec::new();
            for (object, form) in results {
                let former = state.results.get(object).and_then(|result| result.object.upgrade());
                match (former, form) {
                    // The others were not lost.
                    (Some(former), _) if finder.find(&state.results, *object).is_none() => {
                        replaced.push((former.replace(form.clone()), former));
                    }
                    (Some(former), _) => replaced.push((None, former)),
                    // It is needed for another result only.
                    (None, WireForm::Remote(remote)) => state.count(self, remote, task),
                    (None, WireForm::Inline(_)) => {}
                }
            }
            state.core.on_recomputed(id, results, effects);
            waiting = state.waiting.remove(&id).unwrap_or_default();
            reruns = state.reruns.remove(&id).unwrap_or_default();
            replaced
        });
        reruns.into_iter().for_each(|then| then(Ok(results.iter().map(|(_, form)| form.clone()).collect())));
        for ((object, _), then) in waiting {
            let result = results.iter().find(|(result, _)| *result == object);
            let current = || self.state.lock().results.get(&object)?.object.upgrade();
            match (result, current().map(|current| current.latest())) {
                (Some((_, form)), _) => then(Ok(Some(form.clone()))),
                // An item that was lost during this run.
                (None, Some(WireForm::Remote(lost))) if task.stream().is_some() => {
                    self.recover_own(object, lost.locator().stored, then);
                }
                (None, _) => then(Ok(None)),
            }
        }
    }

    /// A task could not run again.
    fn on_recomputation_failed(self: &Arc<Self>, task: TaskId, reason: &str) {
        self.with_lineage(|state, _, effects| state.core.on_failed(task, reason, effects));
    }

    /// Changes the lineage, and carries out the effects. What `change` returns is dropped without the lock.
    fn with_lineage<T>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut State, &Finder<'_>, &mut Effects<Arc<Recipe>, WireForm>) -> T,
    ) {
        let (mut effects, finder) =
            (Effects::new(), Finder { objects: &self.values.objects, unused: RefCell::default() });
        let mut state = self.state.lock();
        let unused = change(&mut state, &finder, &mut effects);
        let failed = state.take_failed(&effects);
        drop(state);
        drop((unused, finder));
        failed.into_iter().for_each(|report| report());
        for effect in effects {
            if let LineageEffect::Run { task, recipe, inputs } = effect {
                Recomputation::start(self, task, recipe, inputs);
            }
        }
    }
}
