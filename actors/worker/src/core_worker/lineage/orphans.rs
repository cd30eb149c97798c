//! Recovers *orphans*: objects of an owner that has ended.
//!
//! The [heir](super::inheritance) of an orphan has its value or its call. That is not enough if the bytes were lost with their node.
//! So the heir also remembers the *origin* of each reference: the task that returned it. As a last resort, the heir runs that task
//! again. In the new result, it finds the reference with the orphan's fingerprint, and reads the orphan through that reference.
//!
//! ```text
//!  reader              lender               owner of the task
//!    │ ── FetchOrphan ──►│ ── FetchOrphan ──────►│ runs the task again, once for all its orphans
//!    │                   │                       │ fetches the value of the new child
//!    │◄───── Orphan ──── │◄──────── Orphan ───── │
//! ```
//!
//! A request retraces the path of the reference. Each process on that path still has the reference, since it has lent it to the next.
//!
//! A task does not run again after it or one of its children was cancelled, since a new run submits all children again.
//!
//! Invariants:
//!
//! - An origin keeps the recipe of its task, and exists as long as this process needs or has lent one of its references.
//! - Each request is answered once.
//! - No value is dropped and no callback runs while a lock is held.

use std::sync::Arc;

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    options::MAX_RETRIES_DEFAULT,
    recent::Recent,
    sorted::SortedMap,
};
use actinic_actors_engine::runtime::{
    recursion,
    references::{BorrowedRef, OnFetched},
    remote_object::OnRecovered,
    task::{TaskHead, TaskKind},
    RemoteObject, WireForm,
};
use actinic_actors_wire::protocol::{ProcessId, StoredId, WireArg, WireOutcome, WorkerToWorker};
use actinic_gcs::{ObjectId, TaskId};
use parking_lot::Mutex;
use rustc_hash::{FxHashMap, FxHashSet};

use super::{inheritance::borrowed_in, CountedResult, Lineage};
use crate::core_worker::{
    disconnected,
    fingerprints::{
        outline_of,
        pairing::{pair, ValueOutline},
        refs_of,
    },
    user_code::RunsUserCode,
};

/// A reference has an origin only if it is nested in at most this many objects.
const DEPTH_MAX: u32 = 32;

/// The number of objects whose senders are remembered.
const SENDERS_MAX: usize = 65_536;

/// Why an orphan without an origin cannot be recovered.
const NO_ORIGIN: &str =
    "it is computed again only if a task with retries has returned its reference, not a driver, an actor or a stream";

const NOT_DETERMINISTIC: &str = "its new run has no object that is provably the same: it is not deterministic, \
    or the object depends on an actor or a stream; a list that is collected from a `HashMap` or `HashSet` \
    must be sorted";

/// Called with the values of a new run, or with the reason why there is none.
pub(super) type OnRerun = Box<dyn FnOnce(Result<Vec<WireForm>, String>) + Send>;

/// The references that replace those of an origin, by position.
type Replacements = Result<Arc<[Option<Arc<BorrowedRef>>]>, String>;

type OnReplaced = Box<dyn FnOnce(Replacements) + Send>;

/// The value in which references have reached this process.
struct Origin {
    source: OriginSource,
    /// The name of the task's function.
    name: &'static str,
    depth: u32,
    outline: ValueOutline,
    rerun: Mutex<Rerun>,
}

enum OriginSource {
    /// The results of a task of this process.
    Task { task: TaskId, retries_max: u32, _counted: CountedResult },
    /// The value of an object that has an origin itself.
    Object(RefOrigin),
}

enum Rerun {
    NotNeeded,
    UnderWay(Vec<OnReplaced>),
    Done(Replacements),
}

/// One reference of an origin.
#[derive(Clone)]
struct RefOrigin {
    origin: Arc<Origin>,
    position: usize,
}

#[derive(Default)]
pub(super) struct Orphans {
    origins: Mutex<FxHashMap<ObjectId, RefOrigin>>,
    /// Orphans that were requested from their lenders.
    requested: Mutex<SortedMap<(ProcessId, ObjectId), Vec<OnFetched>>>,
    /// The senders of recent large replacements and of constructor arguments. No reference of this process names them as lenders.
    senders: Mutex<Recent<ObjectId, ProcessId, SENDERS_MAX>>,
}

/// Objects that are new to this process, among those to which received values refer.
#[derive(Default)]
pub(in crate::core_worker) struct NewRefs(FxHashSet<ObjectId>);

fn owner_died(object: ObjectId, reason: String) -> TaskError {
    TaskErrorKind::OwnerDied { object: object.to_string(), reason }.into()
}

/// The reason why the owner was lost, if the error is `OwnerDied`.
pub(super) fn loss_of_owner(error: &TaskError) -> Option<String> {
    match error.kind() {
        TaskErrorKind::OwnerDied { reason, .. } => Some(reason.clone()),
        _ => None,
    }
}

impl Orphans {
    fn insert(&self, source: OriginSource, name: &'static str, depth: u32, values: &[&WireForm], new: &NewRefs) {
        let outline = outline_of(values);
        let rerun = Mutex::new(Rerun::NotNeeded);
        let origin = Arc::new(Origin { source, name, depth, outline, rerun });
        let mut origins = self.origins.lock();
        for (position, inner) in refs_of(values).enumerate() {
            let Some(borrowed) = inner.downcast_ref::<BorrowedRef>() else { continue };
            let object = borrowed.wire().id;
            if new.0.contains(&object) {
                origins.entry(object).or_insert_with(|| RefOrigin { origin: origin.clone(), position });
            }
        }
    }

    /// Enters the value of an object as the origin of new references.
    fn insert_nested(&self, object: ObjectId, value: &WireForm, new: &NewRefs) {
        let outer = self.origins.lock().get(&object).cloned();
        if let Some(outer) = outer
            && !new.0.is_empty()
            && outer.origin.depth < DEPTH_MAX
        {
            let name = outer.origin.name;
            let depth = outer.origin.depth + 1;
            self.insert(OriginSource::Object(outer), name, depth, &[value], new);
        }
    }

    /// This process has no reference to the object any more.
    pub(super) fn forget(&self, object: ObjectId) {
        let origin = self.origins.lock().remove(&object);
        if let Some(origin) = origin {
            // The origin's recipe can keep objects that have origins too, in a chain of any length.
            recursion::bounded(move || drop(origin));
        }
    }
}

impl Lineage {
    /// Finds the new references in these outcomes. Call this before the values are imported. References that a task only passes on from
    /// its arguments are not new: the task cannot recover their objects.
    pub(in crate::core_worker) fn new_refs(&self, outcomes: &[WireOutcome], task: Option<TaskId>) -> NewRefs {
        let mut new = NewRefs::default();
        for value in outcomes.iter().flatten() {
            let refers_to_objects = value.refs.len() > value.actors.len();
            if !refers_to_objects {
                continue;
            }
            for wire in value.refs.iter().filter(|wire| wire.owner != self.link.me()) {
                let is_new = !self.values.references.has_entry(wire.id) || self.inheritance.contains(wire.id, task);
                if is_new {
                    new.0.insert(wire.id);
                }
            }
        }
        new
    }

    /// Enters the results of a task as the origin of new references. Returns whether an origin was entered.
    pub(super) fn enter_origin(
        self: &Arc<Self>,
        head: &TaskHead,
        outcomes: &[Result<WireForm, TaskError>],
        new: &NewRefs,
    ) -> bool {
        if new.0.is_empty() || head.kind() != TaskKind::Function {
            return false;
        }
        let retries_max = head.options.as_ref().and_then(|options| options.max_retries).unwrap_or(MAX_RETRIES_DEFAULT);
        let values: Result<Vec<&WireForm>, _> = outcomes.iter().map(Result::as_ref).collect();
        let Ok(values) = values else { return false };
        if retries_max == 0 {
            return false;
        }

        self.state.lock().core.on_stored(head.id);
        let counted = CountedResult { lineage: Arc::downgrade(self), object: ObjectId::of_return(head.id, 0) };
        let source = OriginSource::Task { task: head.id, retries_max, _counted: counted };
        let depth = 1;
        self.orphans.insert(source, head.function(), depth, &values, new);
        true
    }

    /// The owner of an object has sent its value.
    pub(in crate::core_worker) fn on_object(&self, from: ProcessId, object: ObjectId, outcome: WireOutcome) {
        let new = self.new_refs(std::slice::from_ref(&outcome), None);
        let outcome = outcome.map(|value| self.values.import(from, value));
        if let Ok(value) = &outcome {
            self.orphans.insert_nested(object, value, &new);
        }
        self.on_inherited_value(from, object, &outcome);
        self.values.references.on_value(object, &outcome);
    }

    /// The value of an inherited object, for a reader. Also enters that value as the origin of the inherited references in it.
    pub(in crate::core_worker) fn inherited_value(&self, object: ObjectId) -> Option<Result<WireForm, TaskError>> {
        let outcome = self.inheritance.value(object)?;
        if let Ok(value) = &outcome {
            let referenced = borrowed_in(value).into_iter().map(|wire| wire.id);
            let new = NewRefs(referenced.filter(|id| self.inheritance.contains(*id, None)).collect());
            self.orphans.insert_nested(object, value, &new);
        }
        Some(outcome)
    }

    /// The task that produces another owner's `object` was cancelled. Its origin must not run again, since that would resubmit the task.
    pub fn cancel_origin(self: &Arc<Self>, object: ObjectId) {
        if let Some(call) = self.inheritance.call(object) {
            call.cancel();
        }
        let Some(innermost) = self.orphans.origins.lock().get(&object).cloned() else { return };
        let mut origin = &innermost.origin;
        loop {
            match &origin.source {
                OriginSource::Object(outer) => origin = &outer.origin,
                OriginSource::Task { task, .. } => {
                    self.cancel_lineage(*task);
                    return;
                }
            }
        }
    }

    /// The arguments of a constructor come from an actor manager, but only the actor's `owner` can recover their objects.
    pub(in crate::core_worker) fn on_constructor_args(&self, owner: ProcessId, args: &[WireArg]) {
        let mut senders = self.orphans.senders.lock();
        for value in args.iter().flat_map(WireArg::values) {
            for wire in &value.refs {
                senders.insert(wire.id, owner);
            }
            if let Some(large) = &value.remote {
                senders.insert(large.object, owner);
            }
        }
    }

    /// Recovers the value of an orphan. `sender` is the process that sent the orphan's locator, and `loss` says why the owner has ended.
    pub(in crate::core_worker) fn recover_orphan(
        self: &Arc<Self>,
        object: ObjectId,
        sender: Option<ProcessId>,
        loss: String,
        then: OnFetched,
    ) {
        self.run_user_code(move |lineage| {
            let Some(outcome) = lineage.inherited_value(object) else {
                lineage.recover_from_lender(object, sender, loss, then);
                return;
            };
            match outcome.map(|value| value.latest()) {
                Ok(WireForm::Remote(lost)) if lineage.values.objects.is_lost(lost.locator().stored) => {
                    lineage.replace_inherited(object, lost, then);
                }
                latest => then(latest),
            }
        });
    }

    /// A reader could not read the copy `stored` of an inherited object.
    pub(super) fn recover_inherited(
        self: &Arc<Self>,
        object: ObjectId,
        inherited: &Arc<RemoteObject>,
        stored: StoredId,
        then: OnRecovered,
    ) {
        match inherited.latest() {
            // Replace the copy even if its node is alive: the owner may have ended before this process's claim reached that node.
            WireForm::Remote(lost) if lost.is_held() && lost.locator().stored == stored => {
                self.replace_inherited(object, lost, Box::new(move |value| then(value.map(Some))));
            }
            latest => then(Ok(Some(latest))),
        }
    }

    fn replace_inherited(self: &Arc<Self>, object: ObjectId, lost: Arc<RemoteObject>, then: OnFetched) {
        let loss = format!("it has ended, and the copy on node {} cannot be read", lost.locator().stored.node.short());
        let then: OnFetched = Box::new(move |outcome| {
            if let Ok(value) = &outcome {
                lost.replace_once(value);
            }
            then(outcome);
        });
        if self.orphans.origins.lock().contains_key(&object) {
            self.recover_from_origin(object, &loss, disconnected(), then);
        } else {
            self.recover_from_lender(object, None, loss, then);
        }
    }

    fn recover_from_lender(
        self: &Arc<Self>,
        object: ObjectId,
        sender: Option<ProcessId>,
        loss: String,
        then: OnFetched,
    ) {
        self.run_user_code(move |lineage| {
            let mut lender = lineage.values.references.lender_of(object).or(sender);
            if lender.is_none_or(|lender| lender.is_manager()) {
                lender = lineage.orphans.senders.lock().get(&object).copied();
            }
            let other_process = lender.filter(|lender| !lender.is_manager() && *lender != lineage.link.me());
            let Some(lender) = other_process else {
                let error = owner_died(object, format!("{loss}; {NO_ORIGIN}"));
                lineage.recover_from_call(object, loss, error, then);
                return;
            };
            // Ask the lender first: the lender's task is only a part of the task that this process would run again.
            let this = lineage.clone();
            let answered = move |outcome: Result<WireForm, TaskError>| match outcome {
                Err(error) if loss_of_owner(&error).is_some() => {
                    this.run_user_code(move |lineage| lineage.recover_from_call(object, loss, error, then));
                }
                outcome => then(outcome),
            };
            lineage.request_orphan(lender, object, Box::new(answered));
        });
    }

    /// `error` is the outcome if the object has neither an inherited call nor an origin.
    fn recover_from_call(self: &Arc<Self>, object: ObjectId, loss: String, error: TaskError, then: OnFetched) {
        let Some(call) = self.inheritance.call(object) else {
            // The call may have ended meanwhile and left a value. A large value without an origin is not returned: it may be the lost one.
            let has_origin = self.orphans.origins.lock().contains_key(&object);
            let is_large = |value: &Result<WireForm, TaskError>| matches!(value, Ok(WireForm::Remote(_)));
            match self.inherited_value(object) {
                Some(value) if has_origin || !is_large(&value) => then(value),
                _ => self.recover_from_origin(object, &loss, error, then),
            }
            return;
        };
        let lineage = self.clone();
        let ended = move |outcome: Result<WireForm, TaskError>| match outcome {
            // The cause may be an input or an actor that was lost, too.
            Err(error) if !error.is_cancelled() => {
                let failure = error.clone();
                let or_failure: OnFetched = Box::new(move |value| then(value.or(Err(failure))));
                lineage.recover_from_origin(object, &loss, error, or_failure);
            }
            outcome => then(outcome),
        };
        call.result(self, object.index, Box::new(ended));
    }

    /// `error` is the outcome if the object has no origin.
    fn recover_from_origin(self: &Arc<Self>, object: ObjectId, loss: &str, error: TaskError, then: OnFetched) {
        let ref_origin = self.orphans.origins.lock().get(&object).cloned();
        let Some(ref_origin) = ref_origin else {
            then(Err(error));
            return;
        };
        let failure = format!("{loss}; task `{}` cannot compute it again", ref_origin.origin.name);
        self.with_replacement(ref_origin, move |replacement| match replacement {
            Ok(new) if new.wire().id != object => new.fetch(then),
            Ok(_) => then(Err(owner_died(object, format!("{failure}: it has returned the same reference")))),
            Err(reason) => then(Err(owner_died(object, format!("{failure}: {reason}")))),
        });
    }

    /// Finds the reference of the new run that replaces the given reference, and passes it to `then`.
    fn with_replacement(
        self: &Arc<Self>,
        RefOrigin { origin, position }: RefOrigin,
        then: impl FnOnce(Result<Arc<BorrowedRef>, String>) + Send + 'static,
    ) {
        let on_replaced: OnReplaced = Box::new(move |replacements| {
            let replacement = replacements.and_then(|all| match all.get(position) {
                Some(Some(replacement)) => Ok(replacement.clone()),
                _ => Err(NOT_DETERMINISTIC.to_owned()),
            });
            then(replacement);
        });
        let mut rerun = origin.rerun.lock();
        match &mut *rerun {
            Rerun::Done(replacements) => {
                let replacements = replacements.clone();
                drop(rerun);
                on_replaced(replacements);
                return;
            }
            Rerun::UnderWay(waiting) => {
                waiting.push(on_replaced);
                return;
            }
            Rerun::NotNeeded => *rerun = Rerun::UnderWay(vec![on_replaced]),
        }
        drop(rerun);
        self.rerun_origin(&origin);
    }

    fn rerun_origin(self: &Arc<Self>, origin: &Arc<Origin>) {
        let waiting = origin.clone();
        let done: OnRerun = Box::new(move |values| waiting.on_rerun(values));
        match &origin.source {
            OriginSource::Task { task, retries_max, .. } => self.rerun_task(*task, *retries_max, done),
            OriginSource::Object(outer) => self.with_replacement(outer.clone(), move |found| match found {
                Ok(replacement) => fetch_as_rerun(&replacement, done),
                Err(reason) => done(Err(reason)),
            }),
        }
    }

    fn request_orphan(&self, lender: ProcessId, object: ObjectId, then: OnFetched) {
        let mut requested = self.orphans.requested.lock();
        let waiting = requested.entry((lender, object)).or_default();
        waiting.push(then);
        let is_first = waiting.len() == 1;
        drop(requested);
        // Checked after the insertion: `fail_orphan_requests` fails only what was inserted before it.
        if self.link.is_gone() {
            self.orphan_answered(lender, object, &Err(disconnected()));
        } else if is_first {
            let is_sent = self.peers.send_soon(lender, &WorkerToWorker::FetchOrphan(object), true).is_ok();
            if !is_sent {
                self.orphan_answered(lender, object, &Err(disconnected()));
            }
        }
    }

    /// Recovers an orphan for the process `from`, which has received its reference or locator from this process.
    pub(in crate::core_worker) fn recover_orphan_for(self: &Arc<Self>, from: ProcessId, object: ObjectId) {
        let lineage = self.clone();
        let then = Box::new(move |outcome: Result<WireForm, TaskError>| {
            let outcome = outcome.and_then(|value| lineage.values.export_value(from, value));
            let _ = lineage.peers.send_soon(from, &WorkerToWorker::Orphan { id: object, outcome }, true);
        });
        self.recover_orphan(object, None, "it has ended".to_owned(), then);
    }

    /// A lender has answered.
    pub(in crate::core_worker) fn on_orphan(&self, from: ProcessId, object: ObjectId, outcome: WireOutcome) {
        if let Ok(value) = &outcome
            && let Some(replacement) = &value.remote
        {
            self.orphans.senders.lock().insert(replacement.object, from);
        }
        let outcome = outcome.map(|value| self.values.import(from, value));
        self.orphan_answered(from, object, &outcome);
    }

    fn orphan_answered(&self, lender: ProcessId, object: ObjectId, outcome: &Result<WireForm, TaskError>) {
        let waiting = self.orphans.requested.lock().remove(&(lender, object));
        for then in waiting.unwrap_or_default() {
            then(outcome.clone());
        }
    }

    fn requested_orphans(&self, is_lender: impl Fn(ProcessId) -> bool) -> Vec<(ProcessId, ObjectId)> {
        self.orphans.requested.lock().keys().filter(|(lender, _)| is_lender(*lender)).copied().collect()
    }

    /// The connection to a living lender was replaced, and requests or answers may be lost.
    pub(super) fn repeat_orphan_requests(&self, lender: ProcessId) {
        for (_, object) in self.requested_orphans(|other| other == lender) {
            let _ = self.peers.send(lender, &WorkerToWorker::FetchOrphan(object));
        }
    }

    /// Fails the requests to the lenders for which `is_lost` is true.
    pub(super) fn fail_orphan_requests(
        &self,
        is_lost: impl Fn(ProcessId) -> bool,
        error: impl Fn(ObjectId) -> TaskError,
    ) {
        for (lender, object) in self.requested_orphans(is_lost) {
            self.orphan_answered(lender, object, &Err(error(object)));
        }
    }
}

/// Fetches the value of `replacement`, and passes it to `done` as the only value of a new run.
fn fetch_as_rerun(replacement: &Arc<BorrowedRef>, done: OnRerun) {
    replacement.fetch(Box::new(move |outcome| match outcome {
        Ok(value) => done(Ok(vec![value])),
        Err(error) => done(Err(error.to_string())),
    }));
}

impl Origin {
    /// For each reference of this origin, its replacement among the values of a new run.
    fn replacements_in(&self, values: &[WireForm]) -> Arc<[Option<Arc<BorrowedRef>>]> {
        let values: Vec<&WireForm> = values.iter().collect();
        let refs: Vec<_> = refs_of(&values).collect();
        let positions = pair(&self.outline, &outline_of(&values));
        let replacements = positions.into_iter().map(|position| {
            let position = position?;
            refs[position].clone().downcast::<BorrowedRef>().ok()
        });
        replacements.collect()
    }

    fn on_rerun(&self, values: Result<Vec<WireForm>, String>) {
        let replacements: Replacements = values.map(|values| self.replacements_in(&values));
        let before = std::mem::replace(&mut *self.rerun.lock(), Rerun::Done(replacements.clone()));
        if let Rerun::UnderWay(waiting) = before {
            for then in waiting {
                then(replacements.clone());
            }
        }
    }
}
