//! The tasks of a join. No task gets much more than a block from each side, or gives much more than one.
//!
//! A task [counts](cut_join) the result of two blocks before they are joined, and a large result is divided. If the rows of one key
//! exceed a block, each left block meets each right one. Rows without a match are then found against one row for each key.

use std::collections::VecDeque;

use actinic::{ObjectRef, Runtime};

use super::{references, runs, Exchange, Partition};
use crate::{
    compute::{JoinCut, JoinRows},
    execute::{Block, BlockRef, Blocks, Input, Inputs, Limits, Order, Plan, Step},
    op::Op,
    tasks::cut_join,
    JoinKind, Result,
};

#[derive(Clone)]
pub(crate) struct Join {
    pub(crate) keys: Vec<String>,
    pub(crate) kind: JoinKind,
    pub(crate) limits: Limits,
}

/// Blocks of both sides, and the rows of their join that are wanted.
struct Meeting {
    left: Vec<BlockRef>,
    right: Vec<BlockRef>,
    rows: JoinRows,
}

impl Join {
    fn step(&self, right: &[BlockRef], rows: JoinRows, share: (u64, u64)) -> Step {
        Step::Join(Op::JoinPart(self.keys.clone(), self.kind, rows, share), right.to_vec())
    }

    /// One row for each key.
    fn representatives(&self, runs: &[Vec<BlockRef>]) -> Result<Vec<BlockRef>> {
        let first_rows = |runs: Vec<Vec<BlockRef>>| {
            let step = Step::Op(Op::DistinctOn(self.keys.clone()));
            let inputs = runs.into_iter().map(move |run| Ok(Input::of(run).then(step.clone())));
            let plan = Plan::new(Box::new(inputs), self.limits, "", None);
            Blocks::new(plan, self.limits, Order::AsCompleted, false)?.all(Ok).map(references)
        };
        first_rows(vec![first_rows(runs.to_vec())?])
    }

    fn meetings(&self, Partition { blocks, right, .. }: Partition) -> Result<Vec<Meeting>> {
        let [lefts, mut rights] = [blocks, right].map(|side: Vec<Block>| -> Vec<_> {
            runs(side, self.limits.block_bytes).into_iter().map(references).collect()
        });
        if self.kind.is_filter() && rights.len() > 1 {
            rights = vec![self.representatives(&rights)?];
        }
        let each = |lefts: &[Vec<BlockRef>], rights: &[Vec<BlockRef>], rows: JoinRows| -> Vec<Meeting> {
            let meeting =
                |left: &Vec<BlockRef>, right: &Vec<_>| Meeting { left: left.clone(), right: right.clone(), rows };
            lefts.iter().flat_map(|left| rights.iter().map(move |right| meeting(left, right))).collect()
        };
        if rights.len() == 1 && (lefts.len() == 1 || !self.kind.keeps_right()) {
            return Ok(each(&lefts, &rights, JoinRows::All));
        }
        let mut meetings = each(&lefts, &rights, JoinRows::Pairs);
        if self.kind.keeps_left() {
            meetings.extend(each(&lefts, &[self.representatives(&rights)?], JoinRows::OnlyLeft));
        }
        if self.kind.keeps_right() {
            meetings.extend(each(&[self.representatives(&lefts)?], &rights, JoinRows::OnlyRight));
        }
        Ok(meetings)
    }

    /// Starts the task that finds the cuts for this meeting. `None` if the join only selects rows of one side, and so cannot multiply them.
    fn count(&self, Meeting { left, right, rows }: &Meeting) -> Option<ObjectRef<Vec<JoinCut>>> {
        (matches!(rows, JoinRows::All | JoinRows::Pairs) && !self.kind.is_filter()).then(|| {
            let options = cut_join.options().num_cpus(self.limits.task_cpus());
            options.remote(left.clone(), right.clone(), self.keys.clone(), self.limits.block_bytes)
        })
    }

    fn inputs(&self, Meeting { left, right, rows }: Meeting, cuts: &[JoinCut]) -> Vec<Input> {
        let after = |op: Op| Input::of(left.clone()).then(Step::Op(op));
        if cuts.is_empty() {
            return vec![Input::of(left.clone()).then(self.step(&right, rows, (0, 1)))];
        }
        let of_left = if rows == JoinRows::All { JoinRows::OfLeft } else { rows };
        let shares = cuts.iter().flat_map(|cut| (0..cut.shares).map(move |index| (cut, index)));
        let slices = shares.map(|(cut, index)| {
            after(Op::Slice(cut.rows.clone())).then(self.step(&right, of_left, (index, cut.shares)))
        });
        let rest = (rows == JoinRows::All && self.kind.keeps_right())
            .then(|| after(Op::DistinctOn(self.keys.clone())).then(self.step(&right, JoinRows::OnlyRight, (0, 1))));
        slices.chain(rest).collect()
    }

    /// The inputs of the meetings, in their order. Several are counted at a time.
    fn divided(self, mut meetings: impl Iterator<Item = Result<Meeting>> + Send + 'static) -> Result<Inputs> {
        let counted_max = self.limits.blocks_max(&Runtime::current()?).div_ceil(2);
        let mut counted = VecDeque::new();
        let next = move || {
            let started = meetings.by_ref().take(counted_max - counted.len());
            counted.extend(started.map(|meeting| meeting.map(|meeting| (self.count(&meeting), meeting))));
            Some(counted.pop_front()?.and_then(|(cuts, meeting)| {
                let cuts = cuts.map(|cuts| cuts.get()).transpose()?;
                Ok(self.inputs(meeting, &cuts.unwrap_or_default()))
            }))
        };
        Ok(Box::new(std::iter::from_fn(next).flat_map(flattened)))
    }

    /// The left blocks stream past the right ones, which fit into one task.
    pub(crate) fn of_stream(self, left: Blocks, right: Vec<BlockRef>) -> Result<Inputs> {
        let meeting =
            move |block: Block| Meeting { left: vec![block.batch], right: right.clone(), rows: JoinRows::All };
        self.divided(left.map(move |block| block.map(&meeting)))
    }

    pub(crate) fn of_partitions(self, mut exchange: Exchange) -> Result<Inputs> {
        let join = self.clone();
        let partitions = std::iter::from_fn(move || exchange.next_partition());
        self.divided(partitions.flat_map(move |partition| flattened(partition.and_then(|of| join.meetings(of)))))
    }
}

fn flattened<T>(items: Result<Vec<T>>) -> Vec<Result<T>> {
    items.map_or_else(|error| vec![Err(error)], |items| items.into_iter().map(Ok).collect())
}
