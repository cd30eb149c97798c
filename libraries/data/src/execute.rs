//! Runs a plan: each input passes through a chain of tasks. The reader of the blocks starts the chains, so a slow reader slows the source.
//!
//! The number of chains thus bounds the memory of all steps, and block numbers make a write resumable. A slow block
//! delays later ones.

use std::{collections::VecDeque, sync::Arc};

use actinic::{resources::CPU, ObjectRef, Runtime, TaskError, TaskErrorKind};

use crate::{
    dataset::Limits,
    read::Split,
    tasks::{measure, transform, Job, Op, Stats},
    window::Window,
    RecordBatch, Result, Table,
};

/// How often a chain starts again after the loss of a block.
const RESTARTS_MAX: u32 = 3;

pub(crate) type BlockRef = ObjectRef<RecordBatch>;
/// Submits a function of the program for the block with this number.
pub(crate) type Map = Arc<dyn Fn(u64, BlockRef) -> BlockRef + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Step {
    Op(Op),
    /// A join with these right blocks.
    Join(Op, Vec<BlockRef>),
    Map(Map),
}

/// The arguments of the next task of a chain.
#[derive(Clone, Default)]
pub(crate) struct Input {
    pub(crate) split: Option<Split>,
    pub(crate) blocks: Vec<BlockRef>,
    pub(crate) right: Vec<BlockRef>,
    pub(crate) ops: Vec<Op>,
}

pub(crate) type Inputs = Box<dyn Iterator<Item = Result<Input>> + Send>;

pub(crate) struct Plan {
    pub(crate) inputs: Inputs,
    pub(crate) steps: Vec<Step>,
    /// Gives a last step to the block with this number. A block without one is skipped.
    pub(crate) last: Option<Box<dyn Fn(u64) -> Option<Op> + Send>>,
    /// Equal for two runs only if their blocks have the same rows, given deterministic functions.
    pub(crate) signature: String,
}

#[derive(Clone)]
pub(crate) struct Block {
    pub(crate) batch: BlockRef,
    pub(crate) stats: Stats,
}

struct Chain {
    batch: BlockRef,
    /// Of each task, in their order.
    stats: Vec<ObjectRef<Stats>>,
    /// The results of the program's functions. Unlike `batch`, none is a block of the source, which others may need.
    mapped: Vec<BlockRef>,
    /// The arguments of [`Blocks::start`].
    origin: (u64, Input, Option<Op>),
}

/// The blocks of a plan in their order. It ends after an error, and its drop cancels the started ones.
pub(crate) struct Blocks {
    rt: Runtime,
    plan: Plan,
    window: Window,
    started: VecDeque<Result<Chain>>,
    next_index: u64,
    needs_digest: bool,
}

impl Limits {
    pub(crate) fn blocks_max(&self, rt: &Runtime) -> usize {
        self.parallelism.unwrap_or_else(|| (2.0 * rt.cluster_resources().of(CPU).units()) as usize).max(1)
    }
}

impl Input {
    /// Submits the task, and makes its result the input of the next one.
    fn submit(&mut self, stats: &mut Vec<ObjectRef<Stats>>, needs_digest: bool) -> BlockRef {
        let Self { split, mut blocks, right, ops } = std::mem::take(self);
        let (batch, measured) = if split.is_none() && ops.is_empty() && blocks.len() == 1 {
            let measured = measure.remote(&blocks[0], needs_digest);
            (blocks.swap_remove(0), measured)
        } else {
            transform.remote(Job { split, ops, needs_digest }, blocks, right)
        };
        stats.push(measured);
        batch
    }
}

impl Blocks {
    pub(crate) fn new(plan: Plan, limits: Limits, needs_digest: bool) -> Result<Self> {
        let rt = Runtime::current()?;
        // A function of the program or a join can make a block of any size.
        let is_predictable = plan.steps.iter().all(|step| matches!(step, Step::Op(_)));
        let window = Window::new(
            limits.memory_bytes,
            limits.blocks_max(&rt),
            is_predictable.then_some(limits.block_bytes.saturating_mul(3)),
        );
        Ok(Self { rt, plan, window, started: VecDeque::new(), next_index: 0, needs_digest })
    }

    fn start(&self, index: u64, mut input: Input, last: Option<Op>) -> Chain {
        let origin = (index, input.clone(), last.clone());
        let (mut stats, mut mapped) = (Vec::new(), Vec::new());
        for step in &self.plan.steps {
            match step {
                Step::Op(op) => input.ops.push(op.clone()),
                Step::Join(op, right) => {
                    if !input.right.is_empty() {
                        input.blocks = vec![input.submit(&mut stats, false)];
                    }
                    input.right.clone_from(right);
                    input.ops.push(op.clone());
                }
                Step::Map(map) => {
                    let block = input.submit(&mut stats, false);
                    input.blocks = vec![map(index, block.clone())];
                    mapped.extend(input.blocks.iter().filter(|result| result.id() != block.id()).cloned());
                }
            }
        }
        input.ops.extend(last);
        Chain { batch: input.submit(&mut stats, self.needs_digest), stats, mapped, origin }
    }

    fn fill(&mut self) {
        while self.window.may_start(self.started.len()) && self.started.back().is_none_or(Result::is_ok) {
            let Some(input) = self.plan.inputs.next() else { return };
            let index = self.next_index;
            self.next_index += 1;
            let last = match self.plan.last.as_ref().map(|last| last(index)) {
                Some(None) if input.is_ok() => continue,
                last => last.flatten(),
            };
            let chain = input.map(|input| self.start(index, input, last));
            self.started.push_back(chain);
        }
    }

    pub(crate) fn cancel(&mut self) {
        self.plan.inputs = Box::new(std::iter::empty());
        let chains: Vec<Chain> = self.started.drain(..).flatten().collect();
        for chain in &chains {
            self.rt.cancel(&chain.mapped);
            self.rt.interrupt(&chain.stats);
        }
        // No file is written after its run has returned.
        if self.plan.last.is_some() {
            chains.iter().for_each(|chain| drop(chain.batch.get()));
        }
    }

    /// Waits for a chain, and reads its block. The runtime cannot compute a lost result of an actor again, so the chain restarts then.
    fn finish<T>(&mut self, mut chain: Chain, read: impl Fn(Block) -> Result<T, TaskError>) -> Result<T> {
        let mut restarts = 0;
        loop {
            let Chain { batch, stats, mapped, origin: (index, input, last) } = chain;
            drop(mapped);
            let block = self.rt.get(stats).and_then(|stats| {
                self.window.on_block(stats.iter().map(|stats| stats.footprint).sum());
                read(Block { batch, stats: stats.last().copied().unwrap_or_default() })
            });
            if restarts == RESTARTS_MAX
                || !block.as_ref().is_err_and(|error| matches!(error.kind(), TaskErrorKind::ObjectLost { .. }))
            {
                return Ok(block?);
            }
            (chain, restarts) = (self.start(index, input, last), restarts + 1);
        }
    }

    fn next_with<T>(&mut self, read: impl Fn(Block) -> Result<T, TaskError>) -> Option<Result<T>> {
        let rt = self.rt.clone();
        let _entered = rt.enter();
        self.fill();
        let block = self.started.pop_front()?.and_then(|chain| self.finish(chain, read));
        match block {
            // The next blocks run while the reader works.
            Ok(_) => self.fill(),
            Err(_) => self.cancel(),
        }
        Some(block)
    }

    /// The rows of the next block, in this process.
    pub(crate) fn next_table(&mut self) -> Option<Result<Table>> {
        self.next_with(|block| Ok(block.batch.get()?.into_inner()))
    }
}

impl Iterator for Blocks {
    type Item = Result<Block>;

    fn next(&mut self) -> Option<Result<Block>> {
        self.next_with(Ok)
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        self.cancel();
    }
}
