//! An unfinished task that its [heir](super::inheritance) submits after the loss of its owner.
//!
//! Invariant: the task is submitted once, for the first reader of any of its results, and never after a cancel.

use std::{
    cell::RefCell,
    sync::{Arc, Weak},
};

use actinic_actors_base::{
    data::codec::{AnyRef, Parts},
    error::{TaskError, TaskErrorKind},
    options::TaskOptions,
};
use actinic_actors_engine::runtime::{
    cancel, dependencies,
    engine::Engine,
    references::{BorrowedRef, OnFetched, OwnedRef},
    slot::{ResultSlot, Stored, Waiter, WaiterKey},
    task::{Object, Task, TaskEncoder, TaskHead, TaskKind, ATTEMPTS_OF_HEIR},
    task_registry, RemoteObject, WireForm,
};
use actinic_actors_wire::protocol::{BequeathedCall, ProcessId, RunTask, WireArg, WireValue};
use actinic_gcs::ObjectId;
use bytes::Bytes;
use parking_lot::Mutex;

use super::Lineage;
use crate::core_worker::{disconnected, task_class::class_of, user_code::RunsUserCode};

type CallResults = Result<Vec<WireForm>, TaskError>;

pub(super) struct InheritedCall {
    /// The call without the values of its arguments.
    wire: BequeathedCall,
    values: Vec<WireForm>,
    progress: Mutex<CallProgress>,
}

#[derive(Default)]
struct CallProgress {
    task: Option<Weak<dyn Task>>,
    /// The waiting readers, each with the index of the result that it reads.
    readers: Vec<(u32, OnFetched)>,
    results: Option<CallResults>,
}

/// Collects the values and the data edges of a task. A data edge is an argument that refers to an object on which the task depends.
#[derive(Default)]
struct EdgeEncoder(RefCell<Vec<WireForm>>);

impl TaskEncoder for EdgeEncoder {
    fn value(&self, value: WireForm) -> Result<WireValue, TaskError> {
        self.0.borrow_mut().push(value);
        Ok(WireValue::default())
    }

    fn dependency(&self, object: &Arc<dyn Object>) -> Option<Result<WireValue, TaskError>> {
        // The reference is only sent, so it needs no type.
        let reference: AnyRef = Arc::new(OwnedRef { object: object.clone(), typed: Arc::new(()) });
        let edge = Parts { meta: Bytes::new(), buffers: Vec::new(), refs: [reference].into() };
        Some(self.value(edge.into()))
    }
}

impl InheritedCall {
    /// Records the call of a task. Encoding the arguments runs user code.
    /// Returns `None` if the task must not run again, or if it needs a placement group that ends with this process.
    pub(super) fn of(lineage: &Lineage, task: &dyn Task) -> Option<Arc<Self>> {
        let head = task.head();
        let class = class_of(head.options.as_deref());
        let is_in_own_group = class.strategy.group().is_some_and(|group| lineage.groups.owns_group(group));
        if head.kind() != TaskKind::Function || head.is_cancelled() || !class.retriable || is_in_own_group {
            return None;
        }
        let encoder = EdgeEncoder::default();
        let exported = task.export(&encoder)?;
        let mut run = *exported.ok()?;
        run.name = Some(head.name().into());
        let max_retries = head.options.as_ref().and_then(|options| options.max_retries);
        let wire = BequeathedCall { run, class, max_retries };
        Some(Arc::new(Self { wire, values: encoder.0.take(), progress: Mutex::default() }))
    }

    /// `None` if the call has ended, or an argument cannot leave this process.
    pub(super) fn export(&self, lineage: &Arc<Lineage>, heir: ProcessId) -> Option<BequeathedCall> {
        if self.progress.lock().results.is_some() {
            return None;
        }
        let values = self.values.iter().cloned().map(Ok);
        let has_fingerprints = true;
        let run = lineage.values.export_with(heir, has_fingerprints, |encoder| self.encode(values, encoder)).ok()?;
        Some(BequeathedCall { run, ..self.wire.clone() })
    }

    fn encode(
        &self,
        values: impl Iterator<Item = Result<WireForm, TaskError>>,
        encoder: &dyn TaskEncoder,
    ) -> Result<RunTask, TaskError> {
        let mut run = self.wire.run.clone();
        let places = run.args.iter_mut().flat_map(WireArg::values_mut);
        for (place, value) in places.zip(values) {
            let value = value?;
            *place = encoder.value(value)?;
        }
        Ok(run)
    }

    pub(super) fn import(lineage: &Arc<Lineage>, from: ProcessId, mut wire: BequeathedCall) -> Arc<Self> {
        wire.run.attempt = wire.run.attempt.wrapping_add(ATTEMPTS_OF_HEIR);
        let values = wire.run.args.iter_mut().flat_map(WireArg::values_mut);
        let values = values.map(|value| lineage.values.import(from, std::mem::take(value))).collect();
        Arc::new(Self { wire, values, progress: Mutex::default() })
    }

    /// Passes the result with this index to `then`. The first reader starts the task.
    pub(super) fn result(self: Arc<Self>, lineage: &Arc<Lineage>, index: u32, then: OnFetched) {
        let mut progress = self.progress.lock();
        progress.readers.push((index, then));
        let is_first_reader = progress.readers.len() == 1;
        let results = progress.results.clone();
        drop(progress);
        match results {
            // The call has already ended, so `end` only answers the new reader.
            Some(results) => self.end(&results),
            // Start on another stack, since the chain of the call's inputs can have any length.
            None if is_first_reader => lineage.on_worker_thread(move |lineage| Resubmission::start(lineage, self)),
            None => {}
        }
    }

    pub(super) fn cancel(&self) {
        let task = self.wire.run.name.as_deref().unwrap_or_default().to_owned();
        self.end(&Err(TaskErrorKind::Cancelled { task }.into()));
        let running = self.progress.lock().task.as_ref().and_then(Weak::upgrade);
        if let Some(task) = running {
            let _ = cancel::cancel(&task);
        }
    }

    /// Answers the readers. If the call has ended before, they get the results of that first end.
    fn end(&self, results: &CallResults) {
        let mut progress = self.progress.lock();
        let results = progress.results.get_or_insert_with(|| results.clone()).clone();
        let readers = std::mem::take(&mut progress.readers);
        drop(progress);
        for (index, then) in readers {
            let result = match &results {
                Ok(values) => values.get(index as usize).cloned().ok_or_else(disconnected),
                Err(error) => Err(error.clone()),
            };
            then(result);
        }
    }
}

/// An input of the task that another process owns.
struct BorrowedInput {
    id: ObjectId,
    slot: Arc<ResultSlot<WireForm>>,
    _reference: Arc<BorrowedRef>,
}

/// The object that the value stands for, if the value is a data edge. Starts to fetch that object if another process owns it.
fn fetch_input(value: &WireForm) -> Option<Arc<dyn Object>> {
    let WireForm::Inline(Parts { meta, refs, .. }) = value else { return None };
    if !meta.is_empty() {
        return None;
    }
    let reference = refs.first()?;
    match reference.clone().downcast::<BorrowedRef>() {
        Ok(borrowed) => {
            let slot = Arc::new(ResultSlot::default());
            let filled = slot.clone();
            borrowed.fetch(Box::new(move |value| {
                let _ = filled.fill(value.map(Stored::Live));
            }));
            Some(Arc::new(BorrowedInput { id: borrowed.wire().id, slot, _reference: borrowed }))
        }
        Err(other) => {
            let owned = other.downcast_ref::<OwnedRef>()?;
            Some(owned.object.clone())
        }
    }
}

impl Object for BorrowedInput {
    fn id(&self) -> ObjectId {
        self.id
    }

    fn is_ready(&self) -> bool {
        self.slot.outcome().is_some()
    }

    fn error(&self) -> Option<TaskError> {
        self.encoded()?.err()
    }

    fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        self.slot.register(waiter)
    }

    fn unregister(&self, key: WaiterKey) {
        self.slot.unregister(key);
    }

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        None
    }

    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        let outcome = self.slot.outcome()?;
        match outcome {
            Ok(Stored::Live(value)) => Some(Ok(value.clone())),
            Ok(_) => None,
            Err(error) => Some(Err(error.clone())),
        }
    }

    fn remote(&self) -> Option<Arc<RemoteObject>> {
        let outcome = self.encoded()?;
        let Ok(WireForm::Remote(remote)) = outcome else { return None };
        Some(remote)
    }
}

/// The task of an inherited call.
struct Resubmission {
    head: TaskHead,
    lineage: Weak<Lineage>,
    call: Arc<InheritedCall>,
    /// For each value of the call, its object if it is a data edge.
    inputs: Vec<Option<Arc<dyn Object>>>,
}

impl Resubmission {
    fn start(lineage: &Arc<Lineage>, call: Arc<InheritedCall>) {
        let Some(engine) = lineage.link.engine() else {
            call.end(&Err(disconnected()));
            return;
        };
        let BequeathedCall { run, class, max_retries } = call.wire.clone();
        let options = TaskOptions {
            demand: Some(class.demand),
            strategy: class.strategy,
            labels: class.labels,
            name: run.name,
            max_retries,
            ..TaskOptions::default()
        };
        let inputs: Vec<_> = call.values.iter().map(fetch_input).collect();
        let edges = Some(inputs.iter().flatten().map(|input| input.id()).collect());
        let head =
            TaskHead::new(run.id, run.parent, &"an inherited task", TaskKind::Function, edges, Some(Arc::new(options)));
        // As a suspect, the task never runs in this process, which has only its encoded form.
        head.mark_suspect();
        // The task must wait for its inputs, and only a claimed task can return to the waiting state.
        if head.claim() {
            let _ = head.wait_again();
        }
        let task: Arc<dyn Task> = Arc::new(Self { head, lineage: Arc::downgrade(lineage), call: call.clone(), inputs });
        // A shutdown fails the tasks in the registry.
        task_registry::enter(engine.tag, task.head().live(), Arc::downgrade(&task));
        call.progress.lock().task = Some(Arc::downgrade(&task));
        if engine.is_down() || call.progress.lock().results.is_some() {
            task.fail(disconnected());
        } else if dependencies::arm(&engine, &task) {
            engine.ready(task, None);
        }
    }
}

impl Task for Resubmission {
    fn head(&self) -> &TaskHead {
        &self.head
    }

    fn execute(self: Arc<Self>, engine: &Arc<Engine>) {
        self.head.unclaim();
        engine.enqueue(self, None);
    }

    fn fail(&self, error: TaskError) {
        self.head.finish();
        self.call.end(&Err(error));
    }

    fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        for object in self.inputs.iter().flatten().cloned() {
            visit(object);
        }
    }

    fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
        false
    }

    fn nudge(self: Arc<Self>) {
        if let Some(lineage) = self.lineage.upgrade()
            && let Some(port) = lineage.port.upgrade()
        {
            port.cancel_again(&self.head);
        }
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn can_leave(&self) -> bool {
        true
    }

    fn export(&self, encoder: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        let values = self.inputs.iter().zip(&self.call.values).map(|(input, value)| match input {
            Some(input) => input.encoded().unwrap_or_else(|| Err(disconnected())),
            None => Ok(value.clone()),
        });
        let run = self.call.encode(values, encoder);
        Some(run.map(|mut run| {
            run.attempt = run.attempt.wrapping_add(self.head.attempts());
            Box::new(run)
        }))
    }

    fn settle(self: Arc<Self>, _engine: &Arc<Engine>, outcomes: Vec<Result<WireForm, TaskError>>) {
        self.head.finish();
        if let Some(lineage) = self.lineage.upgrade()
            && !self.head.is_cancelled()
        {
            for (index, outcome) in (0..).zip(&outcomes) {
                if outcome.is_ok() {
                    lineage.inheritance.set_value(ObjectId::of_return(self.head.id, index), outcome);
                }
            }
        }
        self.call.end(&outcomes.into_iter().collect());
    }
}
