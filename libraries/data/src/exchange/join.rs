//! The tasks of a join. No task reads much more than a block from each side, or produces much more than a block.
//!
//! A task [counts](cut_join) the result of two blocks before they are joined, and a large result is divided. If the rows of one key
//! exceed a block, each left block is joined with each right block. Rows without a match are then found by a separate join, in which the
//! other side is reduced to one row for each key.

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

/// The share of a result that is not divided: share number 0 of 1.
const ONLY_SHARE: (u64, u64) = (0, 1);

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

/// One meeting for each pair of a left run and a right run.
fn each_pair(lefts: &[Vec<BlockRef>], rights: &[Vec<BlockRef>], rows: JoinRows) -> Vec<Meeting> {
    let mut meetings = Vec::new();
    for left in lefts {
        for right in rights {
            meetings.push(Meeting { left: left.clone(), right: right.clone(), rows });
        }
    }
    meetings
}

impl Join {
    fn step(&self, right: &[BlockRef], rows: JoinRows, share: (u64, u64)) -> Step {
        Step::Join(Op::JoinPart(self.keys.clone(), self.kind, rows, share), right.to_vec())
    }

    /// For each run, a block with the first row of each key.
    fn first_rows(&self, runs: Vec<Vec<BlockRef>>) -> Result<Vec<BlockRef>> {
        let step = Step::Op(Op::DistinctOn(self.keys.clone()));
        let inputs = runs.into_iter().map(move |run| Ok(Input::of(run).then(step.clone())));
        let plan = Plan::new(Box::new(inputs), self.limits, "", None);
        let needs_digest = false;
        let blocks = Blocks::new(plan, self.limits, Order::AsCompleted, needs_digest)?;
        blocks.all(Ok).map(references)
    }

    /// One row for each key.
    fn representatives(&self, runs: &[Vec<BlockRef>]) -> Result<Vec<BlockRef>> {
        let of_each_run = self.first_rows(runs.to_vec())?;
        self.first_rows(vec![of_each_run])
    }

    fn meetings(&self, Partition { blocks, right, .. }: Partition) -> Result<Vec<Meeting>> {
        let lefts: Vec<_> = runs(blocks, self.limits.block_bytes).into_iter().map(references).collect();
        let mut rights: Vec<_> = runs(right, self.limits.block_bytes).into_iter().map(references).collect();
        if self.kind.is_filter() && rights.len() > 1 {
            let right_keys = self.representatives(&rights)?;
            rights = vec![right_keys];
        }
        let left_runs_are_independent = lefts.len() == 1 || !self.kind.keeps_right();
        if rights.len() == 1 && left_runs_are_independent {
            return Ok(each_pair(&lefts, &rights, JoinRows::All));
        }
        let mut meetings = each_pair(&lefts, &rights, JoinRows::Pairs);
        if self.kind.keeps_left() {
            let right_keys = self.representatives(&rights)?;
            meetings.extend(each_pair(&lefts, &[right_keys], JoinRows::OnlyLeft));
        }
        if self.kind.keeps_right() {
            let left_keys = self.representatives(&lefts)?;
            meetings.extend(each_pair(&[left_keys], &rights, JoinRows::OnlyRight));
        }
        Ok(meetings)
    }

    /// Starts the task that finds the cuts for this meeting. `None` if the join only selects rows of one side, and so cannot multiply them.
    fn start_counting(&self, Meeting { left, right, rows }: &Meeting) -> Option<ObjectRef<Vec<JoinCut>>> {
        let gives_pairs = matches!(rows, JoinRows::All | JoinRows::Pairs) && !self.kind.is_filter();
        if !gives_pairs {
            return None;
        }
        let options = cut_join.options().num_cpus(self.limits.task_cpus());
        Some(options.remote(left.clone(), right.clone(), self.keys.clone(), self.limits.block_bytes))
    }

    fn inputs(&self, Meeting { left, right, rows }: Meeting, cuts: &[JoinCut]) -> Vec<Input> {
        if cuts.is_empty() {
            return vec![Input::of(left.clone()).then(self.step(&right, rows, ONLY_SHARE))];
        }
        let rows_of_cut = if rows == JoinRows::All { JoinRows::OfLeft } else { rows };
        let mut inputs = Vec::new();
        for cut in cuts {
            for index in 0..cut.shares {
                let slice = Input::of(left.clone()).then(Step::Op(Op::Slice(cut.rows.clone())));
                inputs.push(slice.then(self.step(&right, rows_of_cut, (index, cut.shares))));
            }
        }
        if rows == JoinRows::All && self.kind.keeps_right() {
            let left_keys = Input::of(left.clone()).then(Step::Op(Op::DistinctOn(self.keys.clone())));
            inputs.push(left_keys.then(self.step(&right, JoinRows::OnlyRight, ONLY_SHARE)));
        }
        inputs
    }

    /// Waits for the cuts of a meeting, if a task counts its result, and returns the meeting's inputs.
    fn counted_inputs(&self, meeting: Meeting, cuts: Option<ObjectRef<Vec<JoinCut>>>) -> Result<Vec<Input>> {
        let cuts = match cuts {
            Some(cuts) => cuts.get()?,
            None => Vec::new(),
        };
        Ok(self.inputs(meeting, &cuts))
    }

    /// The inputs of the meetings, in order. The results of several meetings are counted at a time.
    fn divided(self, mut meetings: impl Iterator<Item = Result<Meeting>> + Send + 'static) -> Result<Inputs> {
        let rt = Runtime::current()?;
        let started_max = self.limits.blocks_max(&rt).div_ceil(2);
        let mut started = VecDeque::new();
        let next = move || {
            for meeting in meetings.by_ref().take(started_max - started.len()) {
                let counting = meeting.map(|meeting| (self.start_counting(&meeting), meeting));
                started.push_back(counting);
            }
            let oldest = started.pop_front()?;
            Some(oldest.and_then(|(cuts, meeting)| self.counted_inputs(meeting, cuts)))
        };
        Ok(Box::new(std::iter::from_fn(next).flat_map(flattened)))
    }

    /// Joins each left block, as it arrives, with all right blocks. The right blocks must fit into one task.
    pub(crate) fn of_stream(self, left: Blocks, right: Vec<BlockRef>) -> Result<Inputs> {
        let meeting =
            move |block: Block| Meeting { left: vec![block.batch], right: right.clone(), rows: JoinRows::All };
        self.divided(left.map(move |block| block.map(&meeting)))
    }

    pub(crate) fn of_partitions(self, mut exchange: Exchange) -> Result<Inputs> {
        let join = self.clone();
        let partitions = std::iter::from_fn(move || exchange.next_partition());
        let meetings = partitions.flat_map(move |partition| match partition {
            Ok(partition) => flattened(join.meetings(partition)),
            Err(error) => vec![Err(error)],
        });
        self.divided(meetings)
    }
}

fn flattened<T>(items: Result<Vec<T>>) -> Vec<Result<T>> {
    match items {
        Ok(items) => items.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }
}
