//! `Exchange`: regroups all rows for a shuffle, a sort, a group or a join. It uses Grace hash partitioning (Kitsuregawa et al., 1983).
//!
//! The blocks wait in the object store, which spills to disk. A partition that is larger than a block is divided recursively, into at most
//! [`FAN_OUT_MAX`] parts at a time. So the number of objects grows with the data and not with its square, and no task needs much more than
//! a block.

mod join;

use std::collections::VecDeque;

use actinic::{ObjectRef, Runtime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::join::Join;
use crate::{
    execute::{Block, BlockRef, Input, Inputs, Limits, Step},
    op::Op,
    progress::Progress,
    tasks::{measure_piece, partition_rows, sort_keys, Rule, Stats},
    window::Window,
    JoinKind, Result, SortKey,
};

const FAN_OUT_MAX: u64 = 32;
/// A stall is a division that hardly shrinks a partition. After this many stalls in a row, the partition is assumed to have one key.
const STALLS_MAX: u32 = 2;
/// The number of sampled keys for each part of a sort.
const SAMPLES_PER_PART: u64 = 64;
/// The estimated memory for dividing a run of blocks, as a multiple of the run's size.
const MEMORY_PER_RUN_BYTE: u64 = 5;

pub(crate) enum Purpose {
    Shuffle,
    Sort(Vec<SortKey>),
    /// The key columns, or `None` for all columns.
    Group(Option<Vec<String>>),
    Join(Vec<String>, JoinKind),
}

struct Partition {
    blocks: Vec<Block>,
    /// The blocks of a join's right side. Empty for other purposes.
    right: Vec<Block>,
    seed: u64,
    stalls: u32,
}

pub(crate) struct Exchange {
    purpose: Purpose,
    limits: Limits,
    /// A stack of the remaining partitions: the last one is processed next.
    partitions: Vec<Partition>,
}

pub(crate) fn total(blocks: &[Block], measure: impl Fn(&Stats) -> u64) -> u64 {
    blocks.iter().map(|block| measure(&block.stats)).sum()
}

pub(crate) fn references(blocks: Vec<Block>) -> Vec<BlockRef> {
    blocks.into_iter().map(|block| block.batch).collect()
}

fn derive_seed(seed: u64, number: usize) -> u64 {
    xxh3_64_with_seed(&(number as u64).to_le_bytes(), seed)
}

/// Groups neighbouring blocks into runs of up to `block_bytes`.
fn runs(blocks: Vec<Block>, block_bytes: u64) -> Vec<Vec<Block>> {
    let mut runs = Vec::<Vec<Block>>::new();
    let mut bytes = 0;
    for block in blocks {
        let extended_bytes = bytes + block.stats.bytes;
        if extended_bytes <= block_bytes
            && let Some(run) = runs.last_mut()
        {
            bytes = extended_bytes;
            run.push(block);
        } else {
            bytes = block.stats.bytes;
            runs.push(vec![block]);
        }
    }
    runs
}

impl Exchange {
    pub(crate) fn new(purpose: Purpose, (blocks, right): (Vec<Block>, Vec<Block>), seed: u64, limits: Limits) -> Self {
        Self { purpose, limits, partitions: vec![Partition { blocks, right, seed, stalls: 0 }] }
    }

    /// The number of rows and of bytes that a task for this partition must hold at once.
    fn held_size(&self, partition: &Partition) -> (u64, u64) {
        let streams_left = matches!(self.purpose, Purpose::Join(_, kind) if !kind.keeps_right());
        let left: &[Block] = if streams_left { &[] } else { &partition.blocks };
        let rows = total(left, |stats| stats.rows) + total(&partition.right, |stats| stats.rows);
        let bytes = total(left, |stats| stats.bytes) + total(&partition.right, |stats| stats.bytes);
        (rows, bytes)
    }

    fn divide(&mut self, whole: Partition) -> Result<()> {
        let (rows, bytes) = self.held_size(&whole);
        // A margin, since the parts differ in size.
        let bytes_with_margin = bytes + bytes / 4;
        let count = bytes_with_margin.div_ceil(self.limits.block_bytes).clamp(2, FAN_OUT_MAX) as usize;
        let blocks = self.scatter(whole.blocks, whole.seed, count)?;
        let right = self.scatter(whole.right, whole.seed, count)?;
        for (number, (blocks, right)) in blocks.into_iter().zip(right).enumerate().rev() {
            let mut part = Partition { blocks, right, seed: derive_seed(whole.seed, number), stalls: 0 };
            let (part_rows, _) = self.held_size(&part);
            let is_hardly_smaller = part_rows >= rows - rows / 16;
            if is_hardly_smaller {
                part.stalls = whole.stalls + 1;
            }
            self.partitions.push(part);
        }
        Ok(())
    }

    /// For each run, the rule that assigns its rows to the `count` parts.
    fn rules(&self, runs: &[Vec<Block>], seed: u64, count: usize) -> Result<Vec<Rule>> {
        match &self.purpose {
            // With `!seed`, the seeds of the runs differ from the seeds that `divide` derives for the parts.
            Purpose::Shuffle => Ok((0..runs.len()).map(|number| Rule::Random(derive_seed(!seed, number))).collect()),
            Purpose::Group(keys) => Ok(vec![Rule::Hash(keys.clone(), seed); runs.len()]),
            Purpose::Join(keys, _) => Ok(vec![Rule::Join(keys.clone(), seed); runs.len()]),
            Purpose::Sort(keys) => self.range_rules(runs, keys, count),
        }
    }

    /// The rules for a sort. The bounds between the parts come from a sample of the keys.
    fn range_rules(&self, runs: &[Vec<Block>], keys: &[SortKey], count: usize) -> Result<Vec<Rule>> {
        let rows: Vec<u64> = runs.iter().map(|run| total(run, |stats| stats.rows)).collect();
        let rows_per_sample = rows.iter().sum::<u64>() / (SAMPLES_PER_PART * count as u64);
        let mut first_rows = Vec::with_capacity(runs.len());
        let mut samples = Vec::with_capacity(runs.len());
        let mut rows_before = 0;
        for (run, run_rows) in runs.iter().zip(rows) {
            // The step is capped, so that each run with rows gives at least one sample.
            let step = rows_per_sample.min(run_rows).max(1) as usize;
            let options = sort_keys.options().num_cpus(self.limits.task_cpus());
            samples.push(options.remote(references(run.clone()), keys.to_vec(), rows_before, step));
            first_rows.push(rows_before);
            rows_before += run_rows;
        }
        let mut samples = actinic::get(samples)?.concat();
        samples.sort();
        // `get` gives `None` only if there are no samples.
        let bounds: Vec<_> = (1..count).filter_map(|part| samples.get(samples.len() * part / count).cloned()).collect();
        Ok(first_rows.into_iter().map(|first_row| Rule::Range(keys.to_vec(), first_row, bounds.clone())).collect())
    }

    /// Divides each run of blocks into `count` pieces, and returns the pieces of each part.
    fn scatter(&self, blocks: Vec<Block>, seed: u64, count: usize) -> Result<Vec<Vec<Block>>> {
        let rt = Runtime::current()?;
        let runs = runs(blocks, self.limits.block_bytes);
        let largest_run_bytes = runs.iter().map(|run| total(run, |stats| stats.bytes)).max();
        let memory_per_run = largest_run_bytes.map(|bytes| MEMORY_PER_RUN_BYTE * bytes);
        let window = Window::new(self.limits.memory_bytes(&rt), self.limits.blocks_max(&rt), memory_per_run);
        let mut progress = Progress::new(self.limits.shows_progress, Some(runs.len() as u64));
        let rules = self.rules(&runs, seed, count)?;
        let mut waiting = rules.into_iter().zip(runs);
        let mut parts = vec![Vec::new(); count];
        let mut started: VecDeque<(Vec<BlockRef>, Vec<ObjectRef<Stats>>)> = VecDeque::new();
        let cpus = self.limits.task_cpus();
        loop {
            while window.may_start(started.len())
                && let Some((rule, run)) = waiting.next()
            {
                let pieces =
                    partition_rows.options().num_cpus(cpus).num_returns(count).remote(references(run), rule, count);
                let stats = pieces.iter().map(|piece| measure_piece.options().num_cpus(cpus).remote(piece)).collect();
                started.push_back((pieces, stats));
            }
            let Some((pieces, stats)) = started.pop_front() else { return Ok(parts) };
            let stats = rt.get(stats)?;
            progress.on_rows("exchange", stats.iter().map(|stats| stats.rows).sum());
            progress.on_block();
            for ((batch, stats), part) in pieces.into_iter().zip(stats).zip(&mut parts) {
                // An empty piece is needed only for its columns.
                if stats.rows > 0 || part.is_empty() {
                    part.push(Block { batch, stats });
                }
            }
        }
    }

    /// The next partition that fits into one task or cannot be made smaller. A larger partition is divided first.
    fn next_partition(&mut self) -> Option<Result<Partition>> {
        loop {
            let next = self.partitions.pop()?;
            let (rows, bytes) = self.held_size(&next);
            let has_one_group = matches!(&self.purpose, Purpose::Group(Some(keys)) if keys.is_empty());
            let fits_one_task = bytes <= self.limits.block_bytes;
            let is_indivisible = rows <= 1 || next.stalls >= STALLS_MAX || has_one_group;
            if fits_one_task || is_indivisible {
                return Some(Ok(next));
            }
            if let Err(error) = self.divide(next) {
                return Some(Err(error));
            }
        }
    }

    /// One input for each partition. `last_op` builds the input's step from the seed of the partition.
    pub(crate) fn inputs(mut self, last_op: impl Fn(u64) -> Op + Send + 'static) -> Inputs {
        let input = move |partition: Partition| {
            let blocks = references(partition.blocks);
            Input::of(blocks).then(Step::Op(last_op(partition.seed)))
        };
        let partitions = std::iter::from_fn(move || self.next_partition());
        Box::new(partitions.map(move |partition| partition.map(&input)))
    }
}
