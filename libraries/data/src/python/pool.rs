//! The pool of a Python step: *workers* with one Python process each, and an actor that starts and replaces them.
//!
//! A task carries each batch to a worker. So the runtime can compute a lost result again, even after the run of the pipeline has ended.
//! A dataset with such results keeps the pool alive. After the run, the pool holds no resources.
//!
//! Invariants:
//! - A closed pool has workers only while a task has borrowed one.
//! - A task borrows a worker that still waits for resources only if all workers still wait for resources.

use std::{error::Error, sync::Arc};

use actinic::{prelude::*, TaskErrorKind};
use actinic_python::PythonProcess;
use parking_lot::Mutex;

use super::{input::Input, PythonStep};
use crate::{execute::BlockRef, types::unpack, RecordBatch};

/// The maximum number of times that a batch runs again after the loss of its worker.
const RETRIES_MAX: u32 = 3;

#[remote]
struct PythonWorker {
    step: PythonStep,
    /// The process starts in the first call, so that this call gets the whole error of a failed start.
    process: Mutex<Option<Arc<PythonProcess>>>,
}

impl PythonWorker {
    fn process(&self) -> Result<Arc<PythonProcess>, actinic_python::Error> {
        let mut process = self.process.lock();
        if let Some(running) = &*process {
            return Ok(running.clone());
        }
        let started = PythonProcess::start(&self.step.python)?;
        Ok(process.insert(Arc::new(started)).clone())
    }
}

#[remote(id = "actinic_data::python::pool::PythonWorker")]
impl PythonWorker {
    fn new(step: PythonStep) -> Self {
        Self { step, process: Mutex::default() }
    }

    /// Calls overlap, so that Python converts one batch while it computes another.
    fn run(&self, batch: RecordBatch) -> Result<RecordBatch, Box<dyn Error + Send + Sync>> {
        let args = (self.step.format, self.step.has_gpu(), Input::new(&batch, self.step.format)?);
        match self.process().and_then(|process| process.call_shared("__call__", args)) {
            Ok(result) => Ok(result),
            // The cancelled task no longer reads this result, and any other kind of error would be logged as unread.
            Err(actinic_python::Error::Cancelled { call }) => {
                Err(TaskError::from(TaskErrorKind::Cancelled { task: call }).into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

struct Member {
    /// Workers are numbered in the order in which they start.
    number: u64,
    handle: PythonWorkerHandle,
    borrowers: usize,
}

/// How well a worker suits a task. The least value is the best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The worker is in the task's slot, and has its resources.
    InSlot,
    /// The worker is in another slot, and has its resources.
    Substitute { borrowers: usize },
    /// The worker waits for its resources.
    Waiting { number: u64 },
}

impl Member {
    fn is_placed(&self) -> bool {
        !self.handle.raw().waits_for_resources()
    }

    fn rank(&self, number_in_slot: u64) -> Rank {
        if !self.is_placed() {
            Rank::Waiting { number: self.number }
        } else if self.number == number_in_slot {
            Rank::InSlot
        } else {
            Rank::Substitute { borrowers: self.borrowers }
        }
    }
}

#[remote]
struct PythonPool {
    step: PythonStep,
    slots: Vec<Option<Member>>,
    started: u64,
    is_open: bool,
}

impl PythonPool {
    fn members(&mut self) -> impl Iterator<Item = &mut Member> {
        self.slots.iter_mut().flatten()
    }

    /// Starts a worker in the slot, unless the slot already has one.
    fn fill(&mut self, slot: usize) -> &mut Member {
        self.slots[slot].get_or_insert_with(|| {
            let mut options = PythonWorker::options()
                .max_concurrency(self.step.concurrency())
                .scheduling_strategy(SchedulingStrategy::Spread);
            for (name, quantity) in self.step.demand.iter() {
                options = options.resource(name, quantity.units());
            }
            self.started += 1;
            Member { number: self.started, handle: options.remote(self.step.clone()), borrowers: 0 }
        })
    }

    /// Stops the idle workers, so that Python exits normally, and waits until they have returned their resources. Kills the others.
    fn end_workers(&mut self) {
        let mut exits = Vec::new();
        for slot in &mut self.slots {
            let Some(member) = slot.take() else { continue };
            if member.is_placed() && member.borrowers == 0 {
                exits.push(member.handle.raw().stop());
            } else {
                member.handle.raw().kill();
            }
        }
        drop(actinic::get(exits));
    }
}

#[remote(id = "actinic_data::python::pool::PythonPool")]
impl PythonPool {
    fn new(step: PythonStep, size: usize) -> Self {
        Self { step, slots: (0..size).map(|_| None).collect(), started: 0, is_open: true }
    }

    /// Whether the slot's worker has its resources. Starts a worker if the slot is empty.
    fn is_placed(&mut self, slot: usize) -> bool {
        self.fill(slot).is_placed()
    }

    /// Lends the slot's worker if it has its resources, and otherwise the worker that can answer first. Also returns the worker's number.
    fn borrow_worker(&mut self, slot: usize) -> (u64, PythonWorkerHandle) {
        for occupant in &mut self.slots {
            occupant.take_if(|member| member.handle.raw().is_dead());
        }
        let number_in_slot = self.fill(slot).number;
        let best = self.members().min_by_key(|member| member.rank(number_in_slot));
        let member = best.expect("invariant: the slot has a worker");
        member.borrowers += 1;
        (member.number, member.handle.clone())
    }

    fn return_worker(&mut self, number: u64, is_lost: bool) {
        if is_lost {
            for slot in &mut self.slots {
                slot.take_if(|member| member.number == number);
            }
        }
        if let Some(member) = self.members().find(|member| member.number == number) {
            member.borrowers = member.borrowers.saturating_sub(1);
        }
        if !self.is_open && self.members().all(|member| member.borrowers == 0) {
            self.end_workers();
        }
    }

    fn close(&mut self) {
        self.is_open = false;
        self.end_workers();
    }
}

fn is_loss(error: &TaskError) -> bool {
    use TaskErrorKind::{ActorDied, ActorUnavailable, ObjectLost, WorkerLost};
    matches!(error.kind(), ActorDied { .. } | ActorUnavailable { .. } | WorkerLost { .. } | ObjectLost { .. })
}

/// Runs one batch on a worker of the pool. The error type is a box, so that the worker's `TaskError` keeps its kind.
///
/// The worker gets `batch` by its reference, since passing the value on would copy it. `_rows` is that value: it makes this task wait for
/// the batch, and run near it.
#[remote(id = "actinic_data::python::pool::map_python")]
fn map_python(
    pool: PythonPoolHandle,
    slot: usize,
    batch: ObjectRef<RecordBatch>,
    _rows: RecordBatch,
) -> Result<RecordBatch, Box<dyn Error + Send + Sync>> {
    let mut retries = 0;
    loop {
        let (number, worker) = actinic::get(pool.borrow_worker(slot))?;
        let result = worker.run(&batch).get();
        let is_lost = result.as_ref().is_err_and(is_loss);
        pool.return_worker(number, is_lost).get()?;
        if !is_lost || retries == RETRIES_MAX || actinic::is_cancelled() {
            let output = result?;
            let output = unpack(&output)?;
            return Ok(output.into());
        }
        retries += 1;
    }
}

/// The pool of one run. Dropping this value ends the workers.
pub(super) struct OpenPool {
    pool: PythonPoolHandle,
    has_demand: bool,
}

impl OpenPool {
    pub(super) fn new(rt: &Runtime, step: PythonStep, size: usize) -> Self {
        // The pipeline does not survive the loss of its own node, so a pool there adds no risk.
        let here = SchedulingStrategy::NodeAffinity { node: rt.node_id(), soft: true };
        let options = PythonPool::options().share_process(true).scheduling_strategy(here);
        let has_demand = !step.demand.is_empty();
        Self { pool: options.max_restarts(3).max_task_retries(3).remote(step, size), has_demand }
    }

    /// A handle that keeps the pool's actor alive.
    pub(super) fn handle(&self) -> impl std::any::Any + Send + use<> {
        self.pool.clone()
    }

    /// A pool that has failed counts as placed, so that the next task reports its error.
    pub(super) fn is_placed(&self, slot: usize) -> bool {
        !self.has_demand || self.pool.is_placed(slot).get().unwrap_or(true)
    }

    pub(super) fn submit(&self, slot: usize, batch: BlockRef) -> BlockRef {
        map_python.options().num_cpus(0).remote(self.pool.clone(), slot, &batch, &batch)
    }
}

impl Drop for OpenPool {
    fn drop(&mut self) {
        drop(self.pool.close().get());
    }
}
