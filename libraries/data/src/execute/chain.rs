//! `Chain`: the tasks of one block.
//!
//! A chain submits its tasks at once, up to the next function that must wait for a free actor or for the division of the block. The results
//! of the batches are combined into one block again, so the files of a write do not depend on the batching.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use actinic::{ids::ObjectId, options::SchedulingStrategy, ObjectRef, Runtime, TaskError};

use super::{
    pool::{Batching, Map, Pools},
    Block, BlockRef, Input, Limits, Step,
};
use crate::{
    op::Op,
    progress::Progress,
    read::Skipped,
    tasks::{cut_rows, measure, transform, Job, Stats},
};

/// The most batches that one task cuts from a block.
const CUTS_MAX: usize = 256;
/// A batch with fewer rows is not worth a task. Only an explicit `batch_rows` gives smaller batches.
const TASK_ROWS_MIN: u64 = 1_000;

/// What the chains of a plan have in common.
pub(super) struct Shared {
    pub(super) rt: Runtime,
    pub(super) limits: Limits,
    pub(super) needs_digest: bool,
    pub(super) pools: Pools,
    pub(super) progress: Progress,
}

impl Shared {
    fn measure(&self, block: &BlockRef, needs_digest: bool) -> ObjectRef<Stats> {
        measure.options().num_cpus(self.limits.task_cpus()).remote(block, needs_digest)
    }
}

enum State {
    New,
    /// A function waits for the size of its block.
    Measuring {
        map: Map,
        batching: Batching,
        batch_count: u64,
        block: BlockRef,
    },
    /// A function runs on batches. `waiting` has the batches that wait for a free actor, and `results` has one block per submitted batch.
    Mapping {
        map: Map,
        waiting: VecDeque<BlockRef>,
        results: Vec<BlockRef>,
    },
    /// All tasks are submitted. The last task gives this block.
    Finishing(BlockRef),
}

pub(super) struct Chain {
    pub(super) input: Arc<Input>,
    pub(super) restarts: u32,
    /// The number of steps that are submitted.
    submitted: usize,
    state: State,
    /// The pending `Stats` of the submitted tasks, in the order of submission, each with the names of the task's steps.
    open: VecDeque<(ObjectRef<Stats>, String)>,
    /// The results of user functions. They are cancelled with the chain. An input block that a function returns unchanged is left out,
    /// since other readers may need that block.
    mapped: Vec<BlockRef>,
    /// The stats of the last task that has ended.
    stats: Stats,
    footprint: u64,
    skipped: Skipped,
}

/// The arguments of the next task.
#[derive(Default)]
struct Next {
    job: Job,
    blocks: Vec<BlockRef>,
    right: Vec<BlockRef>,
    /// The label of the function that produced `blocks`.
    after: Option<String>,
}

/// The label of the last function among the first `step_count` steps.
fn label_of(step_count: usize, input: &Input) -> String {
    let count = input.steps[..step_count].iter().filter(|step| matches!(step, Step::Map(..))).count();
    format!("map_batches {count}")
}

impl Chain {
    pub(super) fn start(input: Arc<Input>, restarts: u32, shared: &Shared) -> Self {
        let job = Job { split: input.split.clone().map(|(split, _)| split), ..Job::default() };
        let next = Next { job, blocks: input.blocks.clone(), ..Next::default() };
        let mut chain = Self {
            input,
            restarts,
            submitted: 0,
            state: State::New,
            open: VecDeque::new(),
            mapped: Vec::new(),
            stats: Stats::default(),
            footprint: 0,
            skipped: Skipped::default(),
        };
        chain.proceed(next, shared);
        chain
    }

    /// Submits the task, and returns its block.
    fn submit(&mut self, Next { job, mut blocks, right, after }: Next, shared: &Shared) -> BlockRef {
        let mut steps: Vec<&str> = Vec::new();
        if let Some(function) = &after {
            steps.push(function);
        }
        if job.split.is_some() {
            steps.push("read");
        }
        steps.extend(job.ops.iter().filter_map(|op| op.label()));
        if job.part.is_some() {
            steps.push("write");
        }
        steps.dedup();
        let label = steps.join(", ");
        let has_no_work = job.split.is_none() && job.ops.is_empty() && job.part.is_none();
        if has_no_work && blocks.len() == 1 {
            self.open.push_back((shared.measure(&blocks[0], job.needs_digest), label));
            return blocks.swap_remove(0);
        }
        let mut options = transform.options().num_cpus(shared.limits.task_cpus());
        // Tasks without a CPU demand are spread, since otherwise they would all fit on the driver's node.
        if job.split.is_some() && shared.limits.task_cpus() == 0.0 {
            options = options.scheduling_strategy(SchedulingStrategy::Spread);
        }
        let (block, stats) = options.remote(job, blocks, right);
        self.open.push_back((stats, label));
        block
    }

    /// Submits steps until one has to wait.
    fn proceed(&mut self, mut next: Next, shared: &Shared) {
        let input = self.input.clone();
        for step in &input.steps[self.submitted..] {
            self.submitted += 1;
            match step {
                Step::Op(op) => next.job.ops.push(op.clone()),
                Step::Join(op, right) => {
                    // A task has only one right side, so a second join starts a new task.
                    if !next.right.is_empty() {
                        let block = self.submit(next, shared);
                        next = Next { blocks: vec![block], ..Next::default() };
                    }
                    next.right.clone_from(right);
                    next.job.ops.push(op.clone());
                }
                Step::Map(map, batching, batch_count) => {
                    let block = self.submit(next, shared);
                    let needs_size =
                        map.actors.is_some() || batching.rows.is_some() || !batching.takes_empty || *batch_count > 1;
                    if needs_size {
                        self.state = State::Measuring {
                            map: map.clone(),
                            batching: *batching,
                            batch_count: *batch_count,
                            block,
                        };
                        return;
                    }
                    let result = (map.call)(0, block.clone());
                    if result.id() != block.id() {
                        self.mapped.push(result.clone());
                    }
                    let label = label_of(self.submitted, &input);
                    next = Next { blocks: vec![result], after: Some(label), ..Next::default() };
                }
            }
        }
        next.job.part = input.part.clone();
        next.job.needs_digest = shared.needs_digest;
        let block = self.submit(next, shared);
        self.state = State::Finishing(block);
    }

    fn batches(
        &self,
        map: &Map,
        batching: Batching,
        count: u64,
        block: &BlockRef,
        shared: &Shared,
    ) -> VecDeque<BlockRef> {
        let rows = self.stats.rows;
        let rows_min = if map.actors.is_some() { 1 } else { TASK_ROWS_MIN };
        let count = count.min(rows / rows_min).max(1);
        let size = batching.rows.unwrap_or(rows.div_ceil(count));
        if rows <= size {
            return [block.clone()].into();
        }
        // The last range can end after the last row. `cut_rows` shortens it.
        let ranges: Vec<_> = (0..rows).step_by(size as usize).map(|start| start..start + size).collect();
        let mut batches = VecDeque::new();
        for ranges_of_task in ranges.chunks(CUTS_MAX) {
            let options = cut_rows.options().num_cpus(shared.limits.task_cpus()).num_returns(ranges_of_task.len());
            batches.extend(options.remote(block, ranges_of_task.to_vec()));
        }
        batches
    }

    /// The result that [`Chain::advance`] needs next.
    pub(super) fn awaited(&self) -> Option<&ObjectRef<Stats>> {
        self.open.front().map(|(stats, _)| stats)
    }

    pub(super) fn advance(&mut self, ready: &HashSet<ObjectId>, shared: &mut Shared) -> Result<(), TaskError> {
        while let Some((stats, label)) = self.open.pop_front_if(|(stats, _)| ready.contains(&stats.id())) {
            self.stats = stats.get()?;
            self.footprint += self.stats.footprint;
            self.skipped.add(&self.stats.skipped);
            if !label.is_empty() {
                shared.progress.on_rows(&label, self.stats.rows);
            }
        }
        if self.open.is_empty()
            && let State::Measuring { map, batching, batch_count, block } = &self.state
        {
            if !batching.takes_empty && self.stats.rows == 0 {
                let job = Job { ops: vec![Op::Blank], ..Job::default() };
                self.proceed(Next { job, blocks: vec![block.clone()], ..Next::default() }, shared);
                return Ok(());
            }
            let waiting = self.batches(map, *batching, *batch_count, block, shared);
            self.state = State::Mapping { map: map.clone(), waiting, results: Vec::new() };
        }
        let State::Mapping { map, waiting, results } = &mut self.state else { return Ok(()) };
        let cpus = shared.limits.task_cpus();
        let needs_digest = false;
        while let Some(batch) = waiting.front() {
            let measure_result = |result: &BlockRef| measure.options().num_cpus(cpus).remote(result, needs_digest);
            let Some((result, stats)) = shared.pools.submit(map, batch, measure_result) else { return Ok(()) };
            if result.id() != batch.id() {
                self.mapped.push(result.clone());
            }
            self.open.push_back((stats, label_of(self.submitted, &self.input)));
            results.push(result);
            waiting.pop_front();
        }
        let blocks = std::mem::take(results);
        self.proceed(Next { blocks, ..Next::default() }, shared);
        Ok(())
    }

    /// The result, once all tasks have ended.
    pub(super) fn block(&self) -> Option<Block> {
        if !self.open.is_empty() {
            return None;
        }
        let State::Finishing(batch) = &self.state else { return None };
        Some(Block { batch: batch.clone(), stats: self.stats.clone() })
    }

    /// Reports the skipped rows, after the reader has taken the block. Returns the memory that the chain's tasks have needed.
    pub(super) fn finish(self) -> u64 {
        if let Some((_, Some(bad_rows))) = &self.input.split {
            bad_rows.add(&self.skipped);
        }
        self.footprint
    }

    pub(super) fn cancel(&self, rt: &Runtime) {
        rt.cancel(&self.mapped);
        for (stats, _) in &self.open {
            rt.interrupt(stats);
            // The pipeline returns only its first error. Reading the result keeps another batch's error from being reported as unread.
            drop(stats.try_get());
        }
    }

    pub(super) fn wait_for_write(&self) {
        if self.input.part.is_some()
            && let State::Finishing(last) = &self.state
        {
            drop(last.get());
        }
    }
}
