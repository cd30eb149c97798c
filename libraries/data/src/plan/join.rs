//! Chooses how a join runs: within the tasks of its left side, after those tasks, or after an exchange of both sides.

use actinic::Runtime;
use arrow::datatypes::DataType;

use super::{exchange, transformed, Demand, Prepared, DEFAULT_SEED};
use crate::{
    asc,
    compute::Matches,
    exchange::{references, total, Exchange, Join, Purpose},
    execute::{Block, BlockRef, Blocks, Limits, Order, Plan, Step},
    op::Op,
    table::Needed,
    tasks::measure_keys,
    types::fixed_bytes,
    Dataset, Error, JoinKind, Result,
};

/// If a join can grow a block by at most this factor, it runs without a task that counts its result first.
const GROWTH_MAX: u64 = 5;
/// The assumed size of a text.
const TEXT_BYTES: u64 = 16;
/// The assumed size of a row after a function.
const UNKNOWN_ROW_BYTES: u64 = 256;
/// The size of an empty text in its column.
const OFFSET_BYTES: u64 = 4;
// The names of the temporary columns that number the rows of the two sides. A join uses them to restore the order of the rows.
const LEFT_ROW_NUMBER: &str = "\0left row";
const RIGHT_ROW_NUMBER: &str = "\0right row";

fn row_bytes(left: &Prepared, needed: &Needed) -> u64 {
    let Some(empty) = &left.empty else { return UNKNOWN_ROW_BYTES };
    let fields = empty.schema_ref().fields().iter().filter(|field| needed.has(field.name()));
    let bytes = fields.map(|field| match fixed_bytes(field.data_type()) {
        // A type without a fixed size counts as a text.
        0 => TEXT_BYTES,
        bytes => bytes,
    });
    bytes.sum()
}

/// The size of a left row in which all texts are empty. `None` if the left columns are not known.
fn row_bytes_min(left: &Prepared, needed: &Needed) -> Option<u64> {
    let empty = left.empty.as_ref()?;
    let fields = empty.schema_ref().fields().iter().filter(|field| needed.has(field.name()));
    let bytes = fields.map(|field| match field.data_type() {
        DataType::Utf8 => OFFSET_BYTES,
        other => fixed_bytes(other),
    });
    let bytes: u64 = bytes.sum();
    if bytes > 0 {
        Some(bytes)
    } else {
        None
    }
}

/// Plans a join whose right side fits into one block. Each left block is joined with the whole right side.
fn streamed(left: Prepared, right: Vec<BlockRef>, join: Join, needed: &Needed) -> Result<Plan> {
    let Join { keys, kind, limits } = join.clone();
    let left_row_bytes = row_bytes(&left, needed).max(TEXT_BYTES);
    let left_row_bytes_min = row_bytes_min(&left, needed);
    let plan = (left.start)()?;
    let most_matches = if kind.is_filter() {
        Matches::default()
    } else {
        measure_keys.options().num_cpus(limits.task_cpus()).remote(right.clone(), keys.clone()).get()?
    };
    if most_matches.result_bytes(left_row_bytes) <= GROWTH_MAX * left_row_bytes {
        // The smallest rows grow by the largest factor. Since that factor bounds the growth, the first block need not run alone.
        let growth_of_join = left_row_bytes_min.map(|bytes| most_matches.result_bytes(bytes).div_ceil(bytes));
        let growth = match (plan.growth, growth_of_join) {
            (Some(before), Some(of_join)) => Some(before.saturating_mul(of_join)),
            _ => None,
        };
        let joined = plan.then(vec![Step::Join(Op::Join(keys, kind), right)]);
        return Ok(Plan { growth, ..joined });
    }
    let signature = format!("{} {:?} divided", plan.signature, Op::Join(keys, kind));
    let functions = plan.functions.clone();
    let blocks = plan.blocks;
    // The left side gets a third of the memory limit, since the joined blocks are larger.
    let rt = Runtime::current()?;
    let left_limits = Limits { memory_bytes: Some(limits.memory_bytes(&rt) / 3), ..limits };
    let needs_digest = false;
    let left_blocks = Blocks::new(plan, left_limits, Order::OfInputs, needs_digest)?;
    let inputs = join.of_stream(left_blocks, right)?;
    Ok(Plan { inputs, signature, functions, growth: None, blocks })
}

/// Plans a join that partitions both sides by key. The result's order depends on the sides' sizes, and so on the columns that are read.
fn exchanged((left, right): (Vec<Block>, Vec<Block>), join: Join, signature: &str) -> Result<Plan> {
    let limits = join.limits;
    let count = left.len() as u64;
    let exchange = Exchange::new(Purpose::Join(join.keys.clone(), join.kind), (left, right), DEFAULT_SEED, limits);
    let inputs = join.of_partitions(exchange)?;
    Ok(Plan::new(inputs, limits, signature, Some(count)))
}

fn numbered(blocks: Vec<Block>, column: &str, limits: Limits) -> Result<Vec<Block>> {
    let mut steps = Vec::new();
    let mut first = 0;
    for block in blocks {
        steps.push((block.batch, Op::Number(column.to_owned(), first)));
        first += block.stats.rows;
    }
    transformed(steps, limits)
}

/// As [`exchanged`], but in the order of a [streamed] join: by the left row, and then by the right row.
fn exchanged_in_order((left, mut right): (Vec<Block>, Vec<Block>), join: Join, demand: Demand) -> Result<Plan> {
    let left = numbered(left, LEFT_ROW_NUMBER, join.limits)?;
    let mut number_columns: &[&str] = &[LEFT_ROW_NUMBER];
    if !join.kind.is_filter() {
        right = numbered(right, RIGHT_ROW_NUMBER, join.limits)?;
        number_columns = &[LEFT_ROW_NUMBER, RIGHT_ROW_NUMBER];
    }
    let joined = Prepared::new(None, move || exchanged((left, right), join, ""));
    let keys: Vec<_> = number_columns.iter().map(|name| asc(name)).collect();
    let sort = Op::Sort(keys.clone(), None);
    let purpose = Purpose::Sort(keys);
    let sorted = exchange(joined, demand, (purpose, DEFAULT_SEED), move |_| sort.clone(), "in order".to_owned())?;
    let plan = (sorted.start)()?;
    let drop_numbers = Op::Drop(crate::owned(number_columns));
    Ok(plan.then(vec![Step::Op(drop_numbers)]))
}

pub(super) fn join([left, right]: &[Dataset; 2], keys: &[String], kind: JoinKind, demand: &Demand) -> Result<Prepared> {
    if keys.is_empty() {
        return Err(Error::Invalid("a join needs a key".to_owned()));
    }
    let op = Op::Join(keys.to_vec(), kind);
    let demand = demand.of(op.needs(demand.needed.clone()));
    let left = left.prepare(&demand)?;
    let right_demand = if kind.is_filter() { demand.of(Needed::only(keys.to_vec())) } else { demand.clone() };
    let right = right.prepare(&right_demand)?;
    let empty = match (&left.empty, &right.empty) {
        (Some(left), Some(right)) => {
            let joined = op.apply(left, right)?;
            Some(joined)
        }
        _ => None,
    };
    let join = Join { keys: keys.to_vec(), kind, limits: demand.limits };
    Ok(Prepared::new(empty, move || {
        let (right, right_signature) = right.run(&demand)?;
        let right_fits_block = total(&right, |stats| stats.bytes) <= demand.limits.block_bytes;
        if right_fits_block && !kind.keeps_right() {
            let mut plan = streamed(left, references(right), join, &demand.needed)?;
            plan.signature += &format!(" {right_signature}");
            return Ok(plan);
        }
        let (left, left_signature) = left.run(&demand)?;
        if demand.keeps_order {
            return exchanged_in_order((left, right), join, demand);
        }
        exchanged((left, right), join, &format!("{left_signature} {op:?} {right_signature} divided"))
    }))
}
