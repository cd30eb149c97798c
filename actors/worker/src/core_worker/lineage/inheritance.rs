//! Lets a returned or queued object outlive its owner. The process that receives the reference is its *heir*.
//!
//! | the object | the heir keeps |
//! |---|---|
//! | is small | its value |
//! | is large | a hold on its bytes, which stay on their node |
//! | is not ready | its [call](super::resubmission), until the owner sends the value |
//!
//! The same applies to the objects to which these refer. While the owner lives, it runs the task and directs the readers. After its
//! loss, the heir does ([`orphans`](super::orphans)).
//!
//! Invariants:
//!
//! - A [`Bequest`] arrives before the value with its reference, so a reader of that value can rely on it.
//! - An entry exists as long as this process awaits, has or has lent the reference.
//! - No value is dropped while the lock is held.

use std::{collections::VecDeque, sync::Arc};

use actinic_actors_base::{
    error::TaskError,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_engine::runtime::{recursion, references::BorrowedRef, task::Object, WireForm};
use actinic_actors_wire::protocol::{Bequest, Locator, ProcessId, Query, WireRef, WireValue, WorkerToWorker};
use actinic_gcs::{ObjectId, TaskId};
use parking_lot::Mutex;

use super::{orphans::loss_of_owner, resubmission::InheritedCall, Lineage};
use crate::core_worker::{disconnected, fingerprints::refs_of, serialize, user_code::RunsUserCode};

#[derive(Default)]
struct Inherited {
    value: Option<Result<WireForm, TaskError>>,
    call: Option<Arc<InheritedCall>>,
    returned_by: Option<TaskId>,
    /// The sender of the bequest, until its reference has arrived.
    awaited_from: Option<ProcessId>,
    /// Whether the value depends on no other process or node ([`handover`](super::handover)).
    is_taken_over: bool,
}

#[derive(Default)]
pub(super) struct Inheritance(Mutex<SortedMap<ObjectId, Inherited>>);

impl Inheritance {
    /// Whether the object is inherited; with a `task`, from the result of that one.
    pub(super) fn contains(&self, object: ObjectId, task: Option<TaskId>) -> bool {
        self.0.lock().get(&object).is_some_and(|entry| task.is_none() || entry.returned_by == task)
    }

    pub(super) fn value(&self, object: ObjectId) -> Option<Result<WireForm, TaskError>> {
        self.0.lock().get(&object)?.value.clone()
    }

    pub(super) fn call(&self, object: ObjectId) -> Option<Arc<InheritedCall>> {
        self.0.lock().get(&object)?.call.clone()
    }

    /// Sets the value, unless the object has one. Drops the inherited call, which would keep its inputs alive.
    pub(super) fn set_value(&self, object: ObjectId, value: &Result<WireForm, TaskError>) {
        let call = self.0.lock().get_mut(&object).and_then(|entry| {
            entry.value.get_or_insert_with(|| value.clone());
            entry.call.take()
        });
        drop(call);
    }

    /// Replaces the value by one that depends on no other process. The caller has a reference.
    pub(super) fn take_over(&self, object: ObjectId, value: Result<WireForm, TaskError>) {
        let mut all = self.0.lock();
        let entry = all.entry(object).or_default();
        entry.is_taken_over = true;
        let former = (entry.value.replace(value), entry.call.take());
        drop(all);
        drop(former);
    }

    pub(super) fn is_taken_over(&self, object: ObjectId) -> bool {
        self.0.lock().get(&object).is_some_and(|entry| entry.is_taken_over)
    }

    fn set_call(&self, task: TaskId, call: &Arc<InheritedCall>) {
        let mut all = self.0.lock();
        let results = all.range_mut(ObjectId::of_return(task, 0)..ObjectId::of_put(task, 0));
        for (_, entry) in results.filter(|(_, entry)| entry.value.is_none()) {
            entry.call.get_or_insert_with(|| call.clone());
        }
    }
}

/// The references within a received value to objects of other processes.
pub(super) fn borrowed_in(value: &WireForm) -> Vec<WireRef> {
    refs_of(&[value]).filter_map(|inner| Some(inner.downcast_ref::<BorrowedRef>()?.wire())).collect()
}

impl Lineage {
    /// Sends the objects that this process owns or has inherited, as far as the result of a task of `heir` reaches them.
    pub(in crate::core_worker) fn bequeath(self: &Arc<Self>, heir: ProcessId, returned_by: TaskId, result: &WireValue) {
        let inheritance = &self.inheritance;
        let mut reached: VecDeque<WireRef> = result.refs.iter().copied().collect();
        let mut objects = SortedSet::new();
        let mut tasks = SortedSet::new();
        let mut bequests = Vec::new();
        while let Some(WireRef { id: object, owner, .. }) = reached.pop_front() {
            let own = self.values.references.object(object);
            if owner == heir || !(own.is_some() || inheritance.contains(object, None)) || !objects.insert(object) {
                continue;
            }
            // The call first: a task that ends meanwhile has its value before it drops its arguments.
            let call = match &own {
                _ if tasks.contains(&object.task) => None,
                Some(own) if own.is_ready() => None,
                Some(own) => own.clone().producer().and_then(|task| InheritedCall::of(self, &*task)),
                None => inheritance.call(object),
            };
            let value = own.map_or_else(|| inheritance.value(object), |own| own.encoded());
            let value = value.map(|value| self.values.give(value?.latest(), heir));
            let call = call.filter(|_| value.is_none()).and_then(|call| call.export(self, heir));
            tasks.extend(call.is_some().then_some(object.task));
            let bequest = Bequest { object, returned_by, value, call };
            reached.extend(bequest.values().flat_map(|value| &value.refs));
            bequests.push(bequest);
        }
        for bequest in bequests.into_iter().rev() {
            // Without it, the object depends on its origin.
            let _ = self.peers.send(heir, &WorkerToWorker::Bequest(Box::new(bequest)));
        }
    }

    pub(in crate::core_worker) fn on_bequest(self: &Arc<Self>, from: ProcessId, bequest: Bequest) {
        let Bequest { object, returned_by, value, call } = bequest;
        let inheritance = &self.inheritance;
        let new = || Inherited { returned_by: Some(returned_by), ..Inherited::default() };
        inheritance.0.lock().entry(object).or_insert_with(new).awaited_from = Some(from);
        if let Some(value) = value {
            inheritance.set_value(object, &value.map(|value| self.held(self.values.import(from, value))));
        }
        if let Some(call) = call {
            inheritance.set_call(object.task, &InheritedCall::import(self, from, call));
        }
    }

    /// The value in a form that does not depend on its sender.
    fn held(&self, value: WireForm) -> WireForm {
        match value {
            WireForm::Remote(remote) if !remote.is_held() => {
                let locator = Locator { owner: self.link.me(), given: true, ..remote.locator().clone() };
                self.values.objects.arrived(locator, remote.refs().clone(), self.link.me()).into()
            }
            other => other,
        }
    }

    /// Requests the value of an inherited object that was not ready.
    pub(in crate::core_worker) fn on_reference_received(&self, from: ProcessId, wire: WireRef) {
        let is_due = |entry: &mut Inherited| {
            entry.awaited_from.take_if(|sender| *sender == from).is_some() && entry.value.is_none()
        };
        if self.inheritance.0.lock().get_mut(&wire.id).is_some_and(is_due) {
            let _ = self.peers.send(wire.owner, &WorkerToWorker::Fetch(wire.id));
        }
    }

    /// Makes this process the heir of an object without a bequest. The caller has a reference.
    fn request_inheritance(&self, wire: WireRef) {
        let inheritance = &self.inheritance;
        if !inheritance.contains(wire.id, None) {
            inheritance.0.lock().entry(wire.id).or_default();
            let _ = self.peers.send(wire.owner, &WorkerToWorker::Fetch(wire.id));
        }
    }

    /// An owner has sent a value, which this process may inherit.
    pub(super) fn on_inherited_value(&self, owner: ProcessId, object: ObjectId, value: &Result<WireForm, TaskError>) {
        let inheritance = &self.inheritance;
        let is_due = inheritance.0.lock().get(&object).is_some_and(|entry| entry.value.is_none());
        if is_due && value.as_ref().err().and_then(loss_of_owner).is_none() {
            let inner = value.iter().flat_map(borrowed_in).filter(|inner| inner.owner == owner);
            for inner in inner {
                self.request_inheritance(inner);
            }
            inheritance.set_value(object, &value.clone().map(|value| self.held(value)));
        }
    }

    /// Inherits the objects that a received value reaches. Waits for the values of those that are ready.
    pub fn inherit(&self, value: &WireForm) {
        let mut seen = SortedSet::new();
        let mut reached = borrowed_in(value);
        while !reached.is_empty() {
            for wire in &reached {
                self.request_inheritance(*wire);
            }
            let owners: SortedSet<ProcessId> = reached.iter().map(|wire| wire.owner).collect();
            self.queries.query(&owners.into_iter().map(|owner| (owner, Query::Ready)).collect::<Vec<_>>());
            let values = reached.iter().filter_map(|wire| self.inheritance.value(wire.id)?.ok());
            reached = values.flat_map(|value| borrowed_in(&value)).filter(|wire| seen.insert(wire.id)).collect();
        }
    }

    /// The children of an ended task were cancelled.
    pub(in crate::core_worker) fn cancel_inherited_from(&self, task: TaskId) {
        let call = |entry: &Inherited| entry.call.clone().filter(|_| entry.returned_by == Some(task));
        let calls: Vec<_> = self.inheritance.0.lock().values().filter_map(call).collect();
        for call in &calls {
            call.cancel();
        }
    }

    /// This process has no reference to an object of another one any more.
    pub(in crate::core_worker) fn on_forgotten(self: &Arc<Self>, object: ObjectId) {
        let mut all = self.inheritance.0.lock();
        let is_needed = |entry: &Inherited| entry.awaited_from.is_some() || self.values.references.has_entry(object);
        if all.get(&object).is_some_and(is_needed) {
            return;
        }
        let entry = all.remove(&object);
        drop(all);
        self.orphans.forget(object);
        if let Some(entry) = entry {
            // It can refer to inherited objects, in a chain of any length.
            self.run_user_code(move |_| recursion::bounded(move || drop(entry)));
        }
    }

    /// A process has ended, perhaps between its bequests and their result.
    pub(in crate::core_worker) fn forget_unreceived(self: &Arc<Self>, process: ProcessId) {
        let mut unreceived = Vec::new();
        for (object, entry) in self.inheritance.0.lock().iter_mut() {
            unreceived.extend(entry.awaited_from.take_if(|sender| *sender == process).map(|_| *object));
        }
        for object in unreceived {
            self.on_forgotten(object);
        }
    }

    /// Requests a value from its owner.
    pub(crate) fn fetch(&self, wanted: &Arc<BorrowedRef>) {
        let wire = wanted.wire();
        let is_first = self.values.references.await_value(wanted);
        // Read before the value, which a takeover replaces.
        let is_taken_over = self.inheritance.is_taken_over(wire.id);
        if self.link.is_gone() {
            // Checked after the insertion: `node_died` fails only the references that were inserted before it.
            self.values.references.on_value(wire.id, &Err(disconnected()));
        } else if let Some(value) =
            self.inherited_value(wire.id).filter(|value| is_taken_over || !matches!(value, Ok(WireForm::Remote(_))))
        {
            self.values.references.on_value(wire.id, &value);
        } else if is_first && let Err(error) = self.peers.send(wire.owner, &WorkerToWorker::Fetch(wire.id)) {
            self.values.references.on_value(wire.id, &Err(serialize::not_sent("fetch", error)));
        }
    }

    /// Encodes the result of another process's task. That process owns the result and holds it from now on.
    /// If the task is a `function`, that process also inherits the objects to which the result refers.
    pub(in crate::core_worker) fn outcome(
        self: &Arc<Self>,
        object: &Arc<dyn Object>,
        to: ProcessId,
        function: Option<TaskId>,
    ) -> Result<WireValue, TaskError> {
        let value = self.values.give(object.encoded().unwrap_or_else(|| Err(super::disconnected()))?, to)?;
        if let Some(task) = function.filter(|_| value.refs.len() > value.actors.len()) {
            self.bequeath(to, task, &value);
        }
        Ok(value)
    }
}
