//! The sources that choose rows by their position: shards, slices, and blocks of equal size.

use std::{collections::VecDeque, ops::Range};

use super::{Demand, Prepared};
use crate::{
    exchange::total,
    execute::{Blocks, Input, Inputs, Limits, Order, Plan, Step},
    op::Op,
    Error, Result,
};

/// Takes the input at `index` from each round of `count` inputs. If the last round has fewer inputs, several shards share the rows of one
/// input.
fn shard_of(mut inputs: Inputs, index: u64, count: u64) -> Inputs {
    Box::new(std::iter::from_fn(move || {
        let round = inputs.by_ref().take(count as usize).collect::<Result<Vec<_>>>();
        let mut round = match round {
            Ok(round) => round,
            Err(error) => return Some(Err(error)),
        };
        if round.is_empty() {
            return None;
        }
        let inputs_in_round = round.len() as u64;
        let position = index % inputs_in_round;
        let mut input = round.swap_remove(position as usize);
        // The shards `position`, `position + inputs_in_round` and so on all get this input.
        let sharing_shards = (count - position).div_ceil(inputs_in_round);
        if sharing_shards > 1 {
            let share = Op::Share(index / inputs_in_round, sharing_shards);
            // The share is taken after steps that need the whole block, such as a merge, but before a function, which is expensive.
            let first_function = input.steps.iter().position(|step| matches!(step, Step::Map(..)));
            let at = first_function.unwrap_or(input.steps.len());
            input.steps.insert(at, Step::Op(share));
        }
        Some(Ok(input))
    }))
}

pub(super) fn shard(all: Prepared, index: u64, count: u64) -> Result<Prepared> {
    if index >= count {
        return Err(Error::Invalid(format!("there is no shard {index} of {count}")));
    }
    Ok(Prepared::new(all.empty, move || {
        let plan = (all.start)()?;
        let signature = format!("{} shard {index} of {count}", plan.signature);
        let blocks = plan.blocks.map(|blocks| blocks.div_ceil(count));
        Ok(Plan { inputs: shard_of(plan.inputs, index, count), signature, blocks, ..plan })
    }))
}

/// Keeps the rows in `range`, and reads no further than the range's end. An empty block is produced only if no block has rows.
pub(super) fn slice(all: Prepared, range: Range<u64>, limits: Limits) -> Prepared {
    Prepared::new(all.empty, move || {
        let plan = (all.start)()?;
        let signature = format!("{} blocks with the rows {range:?}", plan.signature);
        let functions = plan.functions.clone();
        let is_open_ended = range.end == u64::MAX;
        let estimated_blocks = if is_open_ended { plan.blocks } else { Some(1) };
        let needs_digest = false;
        let mut blocks = Some(Blocks::new(plan, limits, Order::OfInputs, needs_digest)?);
        let mut passed_rows = 0;
        let mut has_given_rows = false;
        let mut empty_input = None;
        let inputs = std::iter::from_fn(move || loop {
            let block = match blocks.as_mut().and_then(Iterator::next) {
                Some(Ok(block)) => block,
                Some(Err(error)) => return Some(Err(error)),
                None if has_given_rows => {
                    // The empty input is not needed, so its block is released.
                    empty_input = None;
                    return None;
                }
                None => return empty_input.take().map(Ok),
            };
            let start = range.start.saturating_sub(passed_rows);
            let end = range.end.saturating_sub(passed_rows);
            let has_rows = start < end.min(block.stats.rows);
            passed_rows += block.stats.rows;
            if passed_rows >= range.end {
                blocks = None;
            }
            let input = Input::of(vec![block.batch]).then(Step::Op(Op::Slice(start..end)));
            if has_rows {
                has_given_rows = true;
                return Some(Ok(input));
            }
            empty_input = Some(input);
        });
        Ok(Plan { inputs: Box::new(inputs), signature, functions, growth: Some(1), blocks: estimated_blocks })
    })
}

pub(super) fn repartition(all: Prepared, count: u64, demand: Demand) -> Result<Prepared> {
    if !(1..=1_000_000).contains(&count) {
        return Err(Error::Invalid(format!("`repartition` needs from 1 to 1,000,000 blocks, and not {count}")));
    }
    Ok(Prepared::new(all.empty.clone(), move || {
        let (blocks, signature) = all.run(&demand)?;
        let rows = u128::from(total(&blocks, |stats| stats.rows));
        let start_of = move |index: u64| (rows * u128::from(index) / u128::from(count)) as u64;
        let mut blocks = VecDeque::from(blocks);
        let mut passed_rows = 0_u64;
        let inputs = (0..count).map(move |index| {
            // The blocks that end before this input are dropped. The last block always stays.
            while blocks.len() > 1 && passed_rows + blocks[0].stats.rows <= start_of(index) {
                passed_rows += blocks[0].stats.rows;
                blocks.pop_front();
            }
            let start = start_of(index) - passed_rows;
            let end = start_of(index + 1) - passed_rows;
            let mut needed = Vec::new();
            let mut needed_rows = 0;
            for block in &blocks {
                // Even an input without rows needs one block, for its columns.
                if needed_rows >= end.max(1) {
                    break;
                }
                needed.push(block.batch.clone());
                needed_rows += block.stats.rows;
            }
            Ok(Input::of(needed).then(Step::Op(Op::Slice(start..end))))
        });
        let plan = Plan::new(Box::new(inputs), demand.limits, &format!("{signature} in {count}"), None);
        Ok(Plan { growth: None, ..plan })
    }))
}
