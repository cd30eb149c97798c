//! Runs a plan: each input passes through a [chain] of tasks. The reader of the blocks starts the chains, so a slow reader slows the source.
//!
//! The number of running chains bounds the memory of all steps. If several chains fail, the error of the earliest input is returned.

mod chain;
mod limits;
mod pool;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actinic::{ObjectRef, Runtime, TaskError, TaskErrorKind};

use self::{
    chain::{Chain, Shared},
    pool::Pools,
};
pub(crate) use self::{
    limits::Limits,
    pool::{Actors, Batching, Keepers, Map},
};
use crate::{
    op::Op,
    progress::Progress,
    read::{BadRows, Split},
    tasks::Stats,
    window::Window,
    write::Part,
    Error, RecordBatch, Result, Table,
};

/// The maximum number of times that a chain starts again after the loss of a block.
const RESTARTS_MAX: u32 = 3;
/// The interval at which pools are polled for actors that have got their resources. Polling is needed since no object signals that event.
const PLACEMENT_INTERVAL: Duration = Duration::from_millis(20);
/// The estimated memory for processing a block, as a multiple of the block's size.
const MEMORY_PER_BLOCK_BYTE: u64 = 3;

pub(crate) type BlockRef = ObjectRef<RecordBatch>;

#[derive(Clone)]
pub(crate) enum Step {
    Op(Op),
    /// A join with these right blocks.
    Join(Op, Vec<BlockRef>),
    /// A function, its batching options, and the default number of batches per block.
    Map(Map, Batching, u64),
}

/// The source of one block, and the steps that are applied to the block.
#[derive(Clone, Default)]
pub(crate) struct Input {
    pub(crate) split: Option<(Split, Option<BadRows>)>,
    pub(crate) blocks: Vec<BlockRef>,
    pub(crate) steps: Vec<Step>,
    pub(crate) part: Option<Part>,
}

impl Input {
    pub(crate) fn of(blocks: Vec<BlockRef>) -> Self {
        Self { blocks, ..Self::default() }
    }

    pub(crate) fn then(mut self, step: Step) -> Self {
        self.steps.push(step);
        self
    }
}

pub(crate) type Inputs = Box<dyn Iterator<Item = Result<Input>> + Send>;

pub(crate) struct Plan {
    pub(crate) inputs: Inputs,
    /// Equal for two runs only if their blocks have the same rows, given deterministic functions.
    pub(crate) signature: String,
    /// The user functions whose results the signature does not cover.
    pub(crate) functions: Vec<Map>,
    /// How many times larger than its source a block can be. `None` if the factor is unknown until the tasks have run.
    pub(crate) growth: Option<u64>,
    /// An estimate of the number of inputs. `None` if a function must get each block whole.
    pub(crate) blocks: Option<u64>,
}

#[derive(Clone)]
pub(crate) struct Block {
    pub(crate) batch: BlockRef,
    pub(crate) stats: Stats,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// In the order of the inputs. A slow block delays later blocks.
    OfInputs,
    AsCompleted,
}

/// An iterator over the blocks of a plan. It ends after an error. Dropping it cancels the blocks that have started.
pub(crate) struct Blocks {
    shared: Shared,
    inputs: Inputs,
    order: Order,
    window: Window,
    /// The started chains, by the number of their input.
    chains: BTreeMap<u64, Chain>,
    next_index: u64,
    /// The error of the earliest input that has failed. It is returned after the blocks of all earlier inputs.
    failure: Option<Error>,
    keepers: Keepers,
}

impl Blocks {
    pub(crate) fn new(plan: Plan, limits: Limits, order: Order, needs_digest: bool) -> Result<Self> {
        let rt = Runtime::current()?;
        let estimate =
            plan.growth.map(|growth| limits.block_bytes.saturating_mul(MEMORY_PER_BLOCK_BYTE).saturating_mul(growth));
        let window = Window::new(limits.memory_bytes(&rt), limits.blocks_max(&rt), estimate);
        let progress = Progress::new(limits.shows_progress, plan.blocks);
        let shared = Shared { rt, limits, needs_digest, pools: Pools::default(), progress };
        Ok(Self {
            shared,
            inputs: plan.inputs,
            order,
            window,
            chains: BTreeMap::new(),
            next_index: 0,
            failure: None,
            keepers: Keepers::default(),
        })
    }

    /// Holds these actor handles as long as the iterator lives, for an iterator that outlives the `Demand` of its plan.
    pub(crate) fn keeping(mut self, keepers: Keepers) -> Self {
        self.keepers = keepers;
        self
    }

    fn fill(&mut self) {
        while self.failure.is_none() && self.window.may_start(self.chains.len()) {
            let Some(input) = self.inputs.next() else {
                // Drops the exhausted iterator, since the steps that it holds would keep Python pools alive.
                self.inputs = Box::new(std::iter::empty());
                return;
            };
            match input {
                Ok(input) => {
                    let restarts = 0;
                    let chain = Chain::start(Arc::new(input), restarts, &self.shared);
                    self.chains.insert(self.next_index, chain);
                }
                Err(error) => self.failure = Some(error),
            }
            self.next_index += 1;
        }
        if self.window.lacks_memory(self.chains.len()) {
            self.shared.progress.on_held_back(self.chains.len());
        }
    }

    /// Cancels the chains of input `index` and of all later inputs.
    fn cancel_from(&mut self, index: u64) {
        self.inputs = Box::new(std::iter::empty());
        let chains = self.chains.split_off(&index);
        for chain in chains.values() {
            chain.cancel(&self.shared.rt);
        }
        // Waits for the writes, so that no file is written after the run has returned.
        for chain in chains.values() {
            chain.wait_for_write();
        }
    }

    pub(crate) fn cancel(&mut self) {
        self.cancel_from(0);
        self.failure = None;
    }

    /// Restarts the chain if an object was lost, since the runtime cannot recompute an actor's result. Any other error fails the run, as
    /// does a loss after `RESTARTS_MAX` restarts.
    fn on_error(&mut self, index: u64, chain: Chain, error: TaskError) {
        chain.cancel(&self.shared.rt);
        chain.wait_for_write();
        if matches!(error.kind(), TaskErrorKind::ObjectLost { .. }) && chain.restarts < RESTARTS_MAX {
            self.chains.insert(index, Chain::start(chain.input, chain.restarts + 1, &self.shared));
        } else {
            self.cancel_from(index);
            self.failure = Some(error.into());
        }
    }

    /// Takes the results that are ready, and submits the tasks that waited for them. With `waits`, it first waits for one result.
    fn advance(&mut self, waits: bool) -> Result<()> {
        let of_chains = self.chains.values().filter_map(Chain::awaited);
        let awaited: Vec<_> = of_chains.chain(self.shared.pools.calls()).cloned().collect();
        let timeout = if self.shared.pools.lacks_actors() { Some(PLACEMENT_INTERVAL) } else { None };
        // `wait_any` returns at once for an empty list, so the sleep prevents a busy loop.
        if waits && awaited.is_empty() {
            actinic::block_in_place(|| std::thread::sleep(PLACEMENT_INTERVAL));
        }
        let needed = if waits { 1 } else { 0 };
        let is_ready = self.shared.rt.wait_any(&awaited, needed, timeout)?;
        let ready_stats = awaited.iter().zip(is_ready).filter(|(_, is_ready)| *is_ready);
        let ready = ready_stats.map(|(stats, _)| stats.id()).collect();
        self.shared.pools.on_ready(&ready);
        let indices: Vec<_> = self.chains.keys().copied().collect();
        for index in indices {
            // The failure of an earlier chain in this loop can have removed this chain.
            let Some(chain) = self.chains.get_mut(&index) else { continue };
            let Err(error) = chain.advance(&ready, &mut self.shared) else { continue };
            if let Some(chain) = self.chains.remove(&index) {
                self.on_error(index, chain, error);
            }
        }
        Ok(())
    }

    /// Gives further batches to the actors, without waiting. This keeps them busy while the reader still has rows to consume.
    pub(crate) fn keep_busy(&mut self) -> Result<()> {
        if self.shared.limits.actors == 0 {
            return Ok(());
        }
        let rt = self.shared.rt.clone();
        let _entered = rt.enter();
        let waits = false;
        self.advance(waits)
    }

    /// Removes the first finished chain that the order permits. Returns the number of the chain's input, its block, and the chain.
    fn take_finished(&mut self) -> Option<(u64, Block, Chain)> {
        let candidates = match self.order {
            Order::OfInputs => 1,
            Order::AsCompleted => self.chains.len(),
        };
        let (index, block) = self.chains.iter().take(candidates).find_map(|(index, chain)| {
            let block = chain.block()?;
            Some((*index, block))
        })?;
        let chain = self.chains.remove(&index)?;
        Some((index, block, chain))
    }

    /// The next block, converted by `read`, with the number of its input.
    fn next_with<T>(&mut self, read: impl Fn(Block) -> Result<T, TaskError>) -> Option<Result<(u64, T)>> {
        let rt = self.shared.rt.clone();
        let _entered = rt.enter();
        loop {
            self.fill();
            if self.chains.is_empty() {
                return self.failure.take().map(Err);
            }
            let Some((index, block, chain)) = self.take_finished() else {
                let waits = true;
                if let Err(error) = self.advance(waits) {
                    self.cancel();
                    return Some(Err(error));
                }
                continue;
            };
            match read(block) {
                Ok(value) => {
                    let footprint = chain.finish();
                    self.window.on_block(footprint);
                    self.shared.progress.on_block();
                    // The next blocks run while the reader works.
                    self.fill();
                    return Some(Ok((index, value)));
                }
                Err(error) => self.on_error(index, chain, error),
            }
        }
    }

    /// The rows of the next block, in this process.
    pub(crate) fn next_table(&mut self) -> Option<Result<Table>> {
        let next = self.next_with(table_of)?;
        Some(next.map(|(_, table)| table))
    }

    /// All blocks, converted by `read`, in the order of their inputs.
    pub(crate) fn all<T>(mut self, read: impl Fn(Block) -> Result<T, TaskError>) -> Result<Vec<T>> {
        let by_input = std::iter::from_fn(|| self.next_with(&read)).collect::<Result<BTreeMap<_, _>>>()?;
        Ok(by_input.into_values().collect())
    }
}

pub(crate) fn table_of(block: Block) -> Result<Table, TaskError> {
    let batch = block.batch.get()?;
    Ok(batch.into_inner())
}

impl Iterator for Blocks {
    type Item = Result<Block>;

    fn next(&mut self) -> Option<Result<Block>> {
        let next = self.next_with(Ok)?;
        Some(next.map(|(_, block)| block))
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        self.cancel();
    }
}
