//! Lets a returned or queued object outlive its owner. The process that receives the reference is its *heir*.
//!
//! | the object | the heir keeps |
//! |---|---|
//! | is small | its value |
//! | is large | a hold on its bytes, which stay on their node |
//! | is not ready | its [call](super::resubmission), until the owner sends the value |
//!
//! The same applies to the objects that an inherited object refers to. While the owner lives, the owner runs the task and directs the
//! readers. After the owner's loss, the heir does both ([`orphans`](super::orphans)).
//!
//! Invariants:
//!
//! - A [`Bequest`] arrives before the value that contains the reference, so a reader of that value can rely on the bequest.
//! - An entry exists as long as this process awaits the reference, holds it, or has lent it.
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
    /// The sender of the bequest, until the reference has arrived from that sender.
    awaited_from: Option<ProcessId>,
    /// Whether the value depends on no other process or node ([`handover`](super::handover)).
    is_taken_over: bool,
}

#[derive(Default)]
pub(super) struct Inheritance(Mutex<SortedMap<ObjectId, Inherited>>);

impl Inheritance {
    /// Whether the object is inherited. If `task` is set, the object must have been inherited through the result of that task.
    pub(super) fn contains(&self, object: ObjectId, task: Option<TaskId>) -> bool {
        self.0.lock().get(&object).is_some_and(|entry| task.is_none() || entry.returned_by == task)
    }

    pub(super) fn value(&self, object: ObjectId) -> Option<Result<WireForm, TaskError>> {
        self.0.lock().get(&object)?.value.clone()
    }

    pub(super) fn call(&self, object: ObjectId) -> Option<Arc<InheritedCall>> {
        self.0.lock().get(&object)?.call.clone()
    }

    /// Sets the value, unless the object already has a value. Drops the inherited call, which would otherwise keep its inputs alive.
    pub(super) fn set_value(&self, object: ObjectId, value: &Result<WireForm, TaskError>) {
        let mut all = self.0.lock();
        let Some(entry) = all.get_mut(&object) else { return };
        entry.value.get_or_insert_with(|| value.clone());
        let call = entry.call.take();
        drop(all);
        drop(call);
    }

    /// Replaces the value by a value that depends on no other process. The caller must hold a reference.
    pub(super) fn take_over(&self, object: ObjectId, value: Result<WireForm, TaskError>) {
        let mut all = self.0.lock();
        let entry = all.entry(object).or_default();
        entry.is_taken_over = true;
        let former_value = entry.value.replace(value);
        let former_call = entry.call.take();
        drop(all);
        drop(former_value);
        drop(former_call);
    }

    pub(super) fn is_taken_over(&self, object: ObjectId) -> bool {
        self.0.lock().get(&object).is_some_and(|entry| entry.is_taken_over)
    }

    fn set_call(&self, task: TaskId, call: &Arc<InheritedCall>) {
        let mut all = self.0.lock();
        // In the order of ids, the results of a task precede the objects that the task has put.
        let results = all.range_mut(ObjectId::of_return(task, 0)..ObjectId::of_put(task, 0));
        for (_, entry) in results.filter(|(_, entry)| entry.value.is_none()) {
            entry.call.get_or_insert_with(|| call.clone());
        }
    }
}

/// The references within a received value to objects of other processes.
pub(super) fn borrowed_in(value: &WireForm) -> Vec<WireRef> {
    refs_of(&[value]).filter_map(|inner| inner.downcast_ref::<BorrowedRef>()).map(|borrowed| borrowed.wire()).collect()
}

impl Lineage {
    /// Sends `heir` a bequest for each object that is reachable from `result`, if this process owns or has inherited the object.
    pub(in crate::core_worker) fn bequeath(self: &Arc<Self>, heir: ProcessId, returned_by: TaskId, result: &WireValue) {
        let inheritance = &self.inheritance;
        let mut reached: VecDeque<WireRef> = result.refs.iter().copied().collect();
        let mut seen_objects = SortedSet::new();
        let mut tasks_with_sent_call = SortedSet::new();
        let mut bequests = Vec::new();
        while let Some(WireRef { id: object, owner, .. }) = reached.pop_front() {
            let owned_object = self.values.references.object(object);
            if owner == heir {
                continue;
            }
            let is_owned_or_inherited = owned_object.is_some() || inheritance.contains(object, None);
            if !is_owned_or_inherited {
                continue;
            }
            let is_new = seen_objects.insert(object);
            if !is_new {
                continue;
            }
            // The call is read before the value. A task sets its value before it drops its arguments, so if the task ends meanwhile,
            // the value is found.
            let call = if tasks_with_sent_call.contains(&object.task) {
                None
            } else {
                match &owned_object {
                    Some(owned) if owned.is_ready() => None,
                    Some(owned) => owned.clone().producer().and_then(|task| InheritedCall::of(self, &*task)),
                    None => inheritance.call(object),
                }
            };
            let value = match owned_object {
                Some(owned) => owned.encoded(),
                None => inheritance.value(object),
            };
            let value = value.map(|outcome| {
                let form = outcome?;
                self.values.give(form.latest(), heir)
            });
            let call = match call {
                Some(call) if value.is_none() => call.export(self, heir),
                _ => None,
            };
            if call.is_some() {
                tasks_with_sent_call.insert(object.task);
            }
            let bequest = Bequest { object, returned_by, value, call };
            reached.extend(bequest.values().flat_map(|value| &value.refs));
            bequests.push(bequest);
        }
        for bequest in bequests.into_iter().rev() {
            // If the bequest is not sent, the object depends on its origin.
            let _ = self.peers.send(heir, &WorkerToWorker::Bequest(Box::new(bequest)));
        }
    }

    pub(in crate::core_worker) fn on_bequest(self: &Arc<Self>, from: ProcessId, bequest: Bequest) {
        let Bequest { object, returned_by, value, call } = bequest;
        let inheritance = &self.inheritance;
        let mut all = inheritance.0.lock();
        let entry =
            all.entry(object).or_insert_with(|| Inherited { returned_by: Some(returned_by), ..Inherited::default() });
        entry.awaited_from = Some(from);
        drop(all);
        if let Some(value) = value {
            let value = value.map(|value| self.held(self.values.import(from, value)));
            inheritance.set_value(object, &value);
        }
        if let Some(call) = call {
            let call = InheritedCall::import(self, from, call);
            inheritance.set_call(object.task, &call);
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
        let mut all = self.inheritance.0.lock();
        let Some(entry) = all.get_mut(&wire.id) else { return };
        if entry.awaited_from != Some(from) {
            return;
        }
        entry.awaited_from = None;
        let lacks_value = entry.value.is_none();
        drop(all);
        if lacks_value {
            let _ = self.peers.send(wire.owner, &WorkerToWorker::Fetch(wire.id));
        }
    }

    /// Makes this process the heir of an object without a bequest. The caller must hold a reference.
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
        let lacks_value = inheritance.0.lock().get(&object).is_some_and(|entry| entry.value.is_none());
        if !lacks_value {
            return;
        }
        match value {
            Ok(value) => {
                for inner in borrowed_in(value) {
                    if inner.owner == owner {
                        self.request_inheritance(inner);
                    }
                }
            }
            Err(error) if loss_of_owner(error).is_some() => return,
            Err(_) => {}
        }
        let held = value.clone().map(|value| self.held(value));
        inheritance.set_value(object, &held);
    }

    /// Inherits the objects that are reachable from a received value. Waits for the values of the objects that are ready.
    pub fn inherit(&self, value: &WireForm) {
        let mut seen = SortedSet::new();
        let mut reached = borrowed_in(value);
        while !reached.is_empty() {
            for wire in &reached {
                self.request_inheritance(*wire);
            }
            let owners: SortedSet<ProcessId> = reached.iter().map(|wire| wire.owner).collect();
            let queries: Vec<_> = owners.into_iter().map(|owner| (owner, Query::Ready)).collect();
            self.queries.query(&queries);
            let mut nested = Vec::new();
            for wire in &reached {
                let Some(Ok(value)) = self.inheritance.value(wire.id) else { continue };
                for inner in borrowed_in(&value) {
                    let is_new = seen.insert(inner.id);
                    if is_new {
                        nested.push(inner);
                    }
                }
            }
            reached = nested;
        }
    }

    /// The children of an ended task were cancelled.
    pub(in crate::core_worker) fn cancel_inherited_from(&self, task: TaskId) {
        let all = self.inheritance.0.lock();
        let returned = all.values().filter(|entry| entry.returned_by == Some(task));
        let calls: Vec<_> = returned.filter_map(|entry| entry.call.clone()).collect();
        drop(all);
        for call in &calls {
            call.cancel();
        }
    }

    /// This process has dropped its last reference to an object of another process.
    pub(in crate::core_worker) fn on_forgotten(self: &Arc<Self>, object: ObjectId) {
        let mut all = self.inheritance.0.lock();
        if let Some(entry) = all.get(&object)
            && (entry.awaited_from.is_some() || self.values.references.has_entry(object))
        {
            return;
        }
        let entry = all.remove(&object);
        drop(all);
        self.orphans.forget(object);
        if let Some(entry) = entry {
            // The drop is bounded, since the entry can refer to inherited objects in a chain of any length.
            self.run_user_code(move |_| recursion::bounded(move || drop(entry)));
        }
    }

    /// A process has ended, perhaps after it sent its bequests but before it sent the result that refers to them.
    pub(in crate::core_worker) fn forget_unreceived(self: &Arc<Self>, process: ProcessId) {
        let mut unreceived = Vec::new();
        for (object, entry) in self.inheritance.0.lock().iter_mut() {
            if entry.awaited_from == Some(process) {
                entry.awaited_from = None;
                unreceived.push(*object);
            }
        }
        for object in unreceived {
            self.on_forgotten(object);
        }
    }

    /// Requests a value from its owner.
    pub(crate) fn fetch(&self, wanted: &Arc<BorrowedRef>) {
        let wire = wanted.wire();
        let is_first = self.values.references.await_value(wanted);
        // The flag is read before the value, since a takeover replaces the value.
        let is_taken_over = self.inheritance.is_taken_over(wire.id);
        if self.link.is_gone() {
            // Checked after the insertion: `node_died` fails only the references that were inserted before it.
            self.values.references.on_value(wire.id, &Err(disconnected()));
            return;
        }
        if let Some(value) = self.inherited_value(wire.id) {
            let is_large = matches!(value, Ok(WireForm::Remote(_)));
            if is_taken_over || !is_large {
                self.values.references.on_value(wire.id, &value);
                return;
            }
        }
        if is_first && let Err(error) = self.peers.send(wire.owner, &WorkerToWorker::Fetch(wire.id)) {
            self.values.references.on_value(wire.id, &Err(serialize::not_sent("fetch", error)));
        }
    }

    /// Encodes the result of another process's task. That process owns the result and holds it from now on.
    /// `function` is the task's id if the task is a function. Then that process also inherits the objects to which the result refers.
    pub(in crate::core_worker) fn outcome(
        self: &Arc<Self>,
        object: &Arc<dyn Object>,
        to: ProcessId,
        function: Option<TaskId>,
    ) -> Result<WireValue, TaskError> {
        let encoded = object.encoded().unwrap_or_else(|| Err(super::disconnected()))?;
        let value = self.values.give(encoded, to)?;
        let refers_to_objects = value.refs.len() > value.actors.len();
        if let Some(task) = function
            && refers_to_objects
        {
            self.bequeath(to, task, &value);
        }
        Ok(value)
    }
}
