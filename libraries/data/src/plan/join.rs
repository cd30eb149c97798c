//! Chooses how a join runs: within the tasks of its left side, after them, or after an exchange of both sides.

use actinic::Runtime;

use super::{Demand, Prepared};
use crate::{
    exchange::{references, total, Exchange, Join, Purpose},
    execute::{BlockRef, Blocks, Limits, Order, Plan, Step},
    op::Op,
    table::Needed,
    tasks::measure_keys,
    types::fixed_bytes,
    Dataset, Error, JoinKind, Result,
};

/// A join that cannot make a block larger than so many times is not counted first.
const GROWTH_MAX: u64 = 5;
/// The assumed size of a text, and of a row after a function.
const TEXT_BYTES: u64 = 16;
const UNKNOWN_ROW_BYTES: u64 = 256;

fn row_bytes(left: &Prepared, needed: &Needed) -> u64 {
    let Some(empty) = &left.empty else { return UNKNOWN_ROW_BYTES };
    let fields = empty.schema_ref().fields().iter().filter(|field| needed.has(field.name()));
    fields.map(|field| Some(fixed_bytes(field.data_type())).filter(|bytes| *bytes > 0).unwrap_or(TEXT_BYTES)).sum()
}

/// The right side fits into one block.
fn streamed(left: Prepared, right: Vec<BlockRef>, join: Join, needed: &Needed) -> Result<Plan> {
    let Join { keys, kind, limits } = join.clone();
    let bytes = row_bytes(&left, needed).max(TEXT_BYTES);
    let measured = || measure_keys.options().num_cpus(limits.task_cpus()).remote(right.clone(), keys.clone()).get();
    let plan = (left.start)()?;
    if kind.is_filter() || measured()?.result_bytes(bytes) <= GROWTH_MAX * bytes {
        return Ok(plan.then(vec![Step::Join(Op::Join(keys, kind), right)]));
    }
    let signature = format!("{} {:?} divided", plan.signature, Op::Join(keys, kind));
    let Plan { has_functions, blocks, .. } = plan;
    // The blocks of the join need the greater part.
    let of_left = Limits { memory_bytes: Some(limits.memory_bytes(&Runtime::current()?) / 3), ..limits };
    let inputs = join.of_stream(Blocks::new(plan, of_left, Order::OfInputs, false)?, right)?;
    Ok(Plan { inputs, signature, has_functions, may_grow: true, blocks })
}

pub(super) fn join([left, right]: &[Dataset; 2], keys: &[String], kind: JoinKind, demand: &Demand) -> Result<Prepared> {
    if keys.is_empty() {
        return Err(Error::Invalid("a join needs a key".to_owned()));
    }
    let op = Op::Join(keys.to_vec(), kind);
    let demand = demand.of(op.needs(demand.needed.clone()));
    let left = left.prepare(&demand)?;
    let right =
        right.prepare(&if kind.is_filter() { demand.of(Needed::only(keys.to_vec())) } else { demand.clone() })?;
    let empty = left.empty.as_ref().zip(right.empty.as_ref()).map(|(left, right)| op.apply(left, right)).transpose()?;
    let join = Join { keys: keys.to_vec(), kind, limits: demand.limits };
    Ok(Prepared::new(empty, move || {
        let (right, of_right) = right.run(&demand)?;
        if !kind.keeps_right() && total(&right, |stats| stats.bytes) <= demand.limits.block_bytes {
            let mut plan = streamed(left, references(right), join, &demand.needed)?;
            plan.signature += &format!(" {of_right}");
            return Ok(plan);
        }
        let (left, of_left) = left.run(&demand)?;
        let count = left.len() as u64;
        let exchange = Exchange::new(Purpose::Join(join.keys.clone(), kind), (left, right), 0, demand.limits);
        let signature = format!("{of_left} {op:?} {of_right} divided");
        Ok(Plan::new(join.of_partitions(exchange)?, demand.limits, &signature, Some(count)))
    }))
}
