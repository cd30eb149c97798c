//! `Exchange`: regroups all rows, for a shuffle, a group or a join. It is the partitioning of the Grace hash join (Kitsuregawa et al., 1983).
//!
//! The blocks wait in the object store, which spills to disk. A partition that is larger than a block is divided into at most [`FAN_OUT_MAX`],
//! and these again. So the number of objects grows with the data and not with its square, and no task needs much more than a block.

use std::collections::VecDeque;

use actinic::{ObjectRef, Runtime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    dataset::Limits,
    execute::{Block, BlockRef, Input},
    tasks::{measure, partition_rows, Op, Stats},
    window::Window,
    Result,
};

const FAN_OUT_MAX: u64 = 32;
/// A partition is used as it is after so many divisions that have not made it smaller: its rows have one key.
const STALLS_MAX: u32 = 2;

pub(crate) enum Purpose {
    Shuffle,
    /// The keys, and the steps that merge partial results.
    Group(Vec<String>, Vec<Op>),
    Join(Vec<String>, Op),
}

struct Partition {
    blocks: Vec<Block>,
    /// Of a join.
    right: Vec<Block>,
    seed: u64,
    stalls: u32,
}

pub(crate) struct Exchange {
    purpose: Purpose,
    limits: Limits,
    /// The next one last.
    partitions: Vec<Partition>,
    ready: VecDeque<Input>,
}

pub(crate) fn total(blocks: &[Block], of: impl Fn(&Stats) -> u64) -> u64 {
    blocks.iter().map(|block| of(&block.stats)).sum()
}

pub(crate) fn references(blocks: Vec<Block>) -> Vec<BlockRef> {
    blocks.into_iter().map(|block| block.batch).collect()
}

fn derive(seed: u64, number: usize) -> u64 {
    xxh3_64_with_seed(&(number as u64).to_le_bytes(), seed)
}

/// Joins neighbouring blocks up to the size of one.
fn runs(blocks: Vec<Block>, block_bytes: u64) -> Vec<Vec<Block>> {
    let (mut runs, mut bytes) = (Vec::<Vec<Block>>::new(), 0);
    for block in blocks {
        bytes += block.stats.bytes;
        match runs.last_mut().filter(|_| bytes <= block_bytes) {
            Some(run) => run.push(block),
            None => {
                bytes = block.stats.bytes;
                runs.push(vec![block]);
            }
        }
    }
    runs
}

impl Exchange {
    pub(crate) fn new(purpose: Purpose, (blocks, right): (Vec<Block>, Vec<Block>), seed: u64, limits: Limits) -> Self {
        Self { purpose, limits, partitions: vec![Partition { blocks, right, seed, stalls: 0 }], ready: VecDeque::new() }
    }

    /// The blocks that one task must have at once.
    fn indivisible<'a>(&self, partition: &'a Partition) -> &'a [Block] {
        if matches!(self.purpose, Purpose::Join(..)) {
            &partition.right
        } else {
            &partition.blocks
        }
    }

    fn divide(&mut self, whole: Partition) -> Result<()> {
        let (rows, bytes) =
            (total(self.indivisible(&whole), |stats| stats.rows), total(self.indivisible(&whole), |stats| stats.bytes));
        // A margin, since the parts differ in size.
        let count = (bytes + bytes / 4).div_ceil(self.limits.block_bytes).clamp(2, FAN_OUT_MAX) as usize;
        let (blocks, right) =
            (self.scatter(whole.blocks, whole.seed, count)?, self.scatter(whole.right, whole.seed, count)?);
        for (number, (blocks, right)) in blocks.into_iter().zip(right).enumerate().rev() {
            let mut part = Partition { blocks, right, seed: derive(whole.seed, number), stalls: 0 };
            if total(self.indivisible(&part), |stats| stats.rows) > rows - rows / 16 - 1 {
                part.stalls = whole.stalls + 1;
            }
            self.partitions.push(part);
        }
        Ok(())
    }

    /// Divides each run of blocks into `count` pieces, and returns the pieces of each part.
    fn scatter(&self, blocks: Vec<Block>, seed: u64, count: usize) -> Result<Vec<Vec<Block>>> {
        let rt = Runtime::current()?;
        let keys = match &self.purpose {
            Purpose::Shuffle => Vec::new(),
            Purpose::Group(keys, _) | Purpose::Join(keys, _) => keys.clone(),
        };
        let runs = runs(blocks, self.limits.block_bytes);
        let largest = runs.iter().map(|run| total(run, |stats| stats.bytes)).max();
        let window = Window::new(self.limits.memory_bytes, self.limits.blocks_max(&rt), largest.map(|bytes| 5 * bytes));
        let (mut runs, mut parts) = (runs.into_iter().enumerate(), vec![Vec::new(); count]);
        let mut started: VecDeque<(Vec<BlockRef>, Vec<ObjectRef<Stats>>)> = VecDeque::new();
        loop {
            while let Some((number, run)) = window.may_start(started.len()).then(|| runs.next()).flatten() {
                let seed = if keys.is_empty() { derive(!seed, number) } else { seed };
                let pieces =
                    partition_rows.options().num_returns(count).remote(references(run), keys.clone(), seed, count);
                let stats = pieces.iter().map(|piece| measure.remote(piece, false)).collect();
                started.push_back((pieces, stats));
            }
            let Some((pieces, stats)) = started.pop_front() else { return Ok(parts) };
            for ((batch, stats), part) in pieces.into_iter().zip(rt.get(stats)?).zip(&mut parts) {
                // An empty piece is needed only for its columns.
                if stats.rows > 0 || part.is_empty() {
                    part.push(Block { batch, stats });
                }
            }
        }
    }

    fn emit(&mut self, Partition { blocks, right, seed, .. }: Partition) {
        let right = references(right);
        let (runs, ops) = match &self.purpose {
            Purpose::Shuffle => (vec![blocks], vec![Op::Permute(seed)]),
            Purpose::Group(_, merge) => (vec![blocks], merge.clone()),
            Purpose::Join(_, join) => (runs(blocks, self.limits.block_bytes), vec![join.clone()]),
        };
        self.ready.extend(runs.into_iter().map(|run| Input {
            split: None,
            blocks: references(run),
            right: right.clone(),
            ops: ops.clone(),
        }));
    }
}

impl Iterator for Exchange {
    type Item = Result<Input>;

    fn next(&mut self) -> Option<Result<Input>> {
        while self.ready.is_empty() {
            let next = self.partitions.pop()?;
            let (rows, bytes) = (
                total(self.indivisible(&next), |stats| stats.rows),
                total(self.indivisible(&next), |stats| stats.bytes),
            );
            let has_one_group = matches!(&self.purpose, Purpose::Group(keys, _) if keys.is_empty());
            if bytes <= self.limits.block_bytes || rows <= 1 || next.stalls >= STALLS_MAX || has_one_group {
                self.emit(next);
            } else if let Err(error) = self.divide(next) {
                return Some(Err(error));
            }
        }
        self.ready.pop_front().map(Ok)
    }
}
