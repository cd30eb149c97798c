//! Translates a dataset into a [`Plan`], in two phases.
//!
//! [Preparing](Dataset::prepare) opens the files, and applies each step to a table without rows. So a wrong name or type fails before any
//! task starts, unless a user function precedes the faulty step. Starting then runs everything that precedes a step on all rows.

mod join;
mod rows;

use std::sync::Arc;

use arrow::datatypes::Schema;

use crate::{
    dataset::{Source, Stage},
    exchange::{total, Exchange, Purpose},
    execute::{Block, BlockRef, Blocks, Input, Inputs, Keepers, Limits, Map, Order, Plan, Step},
    op::Op,
    read::{Condition, Opened},
    table::{columns_of, Needed},
    types::{unpack, wider},
    unite::BlockColumns,
    Dataset, Error, Result, Table,
};

/// The minimum number of batches per actor of a pool. With several batches each, a fast actor can take more than a slow one.
const BATCHES_PER_ACTOR: u64 = 4;
/// The seed of an exchange for which the program gives no seed.
const DEFAULT_SEED: u64 = 0;

/// What the consumer of a dataset requires.
#[derive(Clone)]
pub(crate) struct Demand {
    pub(crate) limits: Limits,
    pub(crate) needed: Needed,
    /// Whether the plan gets a valid signature.
    pub(crate) is_signed: bool,
    /// Whether rows are chosen by their position. If so, the order of the rows must not depend on `needed`.
    pub(crate) keeps_order: bool,
    /// Collects the actor handles that are needed to recompute lost blocks. The consumer holds the handles as long as it needs the blocks.
    pub(crate) keepers: Keepers,
}

impl Demand {
    fn of(&self, needed: Needed) -> Self {
        Self { needed, ..self.clone() }
    }

    /// A demand for all columns. The input is then always read in the same way, and so always has the same order.
    fn of_all(&self) -> Self {
        Self { needed: Needed::All, keeps_order: false, ..self.clone() }
    }
}

pub(crate) struct Prepared {
    /// An empty table with the columns, if they are known. A column that is not needed can lack its type.
    pub(crate) empty: Option<Table>,
    pub(crate) start: Box<dyn FnOnce() -> Result<Plan>>,
}

impl Prepared {
    pub(crate) fn new(empty: Option<Table>, start: impl FnOnce() -> Result<Plan> + 'static) -> Self {
        Self { empty, start: Box::new(start) }
    }

    /// An empty table with the columns after `op`, if the columns are known. `op` must have no right side.
    fn checked(&self, op: &Op) -> Result<Option<Table>> {
        let Some(empty) = &self.empty else { return Ok(None) };
        let result = op.apply(empty, empty)?;
        Ok(Some(result.slice(0, 0)))
    }

    /// Runs the plan. Returns all blocks, converted to one schema, and their signature.
    pub(crate) fn run(self, demand: &Demand) -> Result<(Vec<Block>, String)> {
        let plan = (self.start)()?;
        let blocks = Blocks::new(plan, demand.limits, Order::AsCompleted, demand.is_signed)?.all(Ok)?;
        let signature = signature_of(&blocks);
        let blocks = with_one_schema(blocks, demand.limits)?;
        Ok((blocks, signature))
    }
}

/// Applies one step to each of these blocks.
fn transformed(steps: Vec<(BlockRef, Op)>, limits: Limits) -> Result<Vec<Block>> {
    let inputs = steps.into_iter().map(|(block, op)| Ok(Input::of(vec![block]).then(Step::Op(op))));
    let plan = Plan::new(Box::new(inputs), limits, "", None);
    let needs_digest = false;
    Blocks::new(plan, limits, Order::AsCompleted, needs_digest)?.all(Ok)
}

pub(crate) fn columns_of_all(blocks: &[Block]) -> Result<Option<BlockColumns>> {
    BlockColumns::of_all(blocks.iter().filter_map(|block| block.stats.columns.clone()))
}

/// Converts the blocks that lack the [united](crate::unite) columns.
pub(crate) fn with_one_schema(mut blocks: Vec<Block>, limits: Limits) -> Result<Vec<Block>> {
    let Some(united) = columns_of_all(&blocks)? else { return Ok(blocks) };
    let differs =
        |block: &&mut Block| block.stats.columns.as_ref().is_some_and(|columns| columns.differs_from(&united));
    let differing: Vec<&mut Block> = blocks.iter_mut().filter(differs).collect();
    if differing.is_empty() {
        return Ok(blocks);
    }
    let conform = Op::Conform(united.empty().clone().into());
    let steps = differing.iter().map(|block| (block.batch.clone(), conform.clone())).collect();
    let converted = transformed(steps, limits)?;
    for (block, converted) in differing.into_iter().zip(converted) {
        *block = converted;
    }
    Ok(blocks)
}

pub(crate) fn signature_of(blocks: &[Block]) -> String {
    blocks.iter().map(|block| format!("{:x} ", block.stats.digest)).collect()
}

impl Plan {
    pub(crate) fn new(inputs: Inputs, limits: Limits, signature: &str, blocks: Option<u64>) -> Self {
        let signature = format!("{} {signature}", limits.block_bytes);
        Self { inputs, signature, functions: Vec::new(), growth: Some(1), blocks }
    }

    fn then(mut self, steps: Vec<Step>) -> Self {
        for step in &steps {
            match step {
                Step::Op(op) | Step::Join(op, _) => self.signature += &format!(" {op:?}"),
                Step::Map(map, ..) => self.signature += &format!(" map{}", map.signature),
            }
            if let Step::Map(map, ..) = step {
                self.functions.push(map.clone());
            }
            if !matches!(step, Step::Op(_)) {
                self.growth = None;
            }
        }
        let inputs = self.inputs.map(move |input| {
            let mut input = input?;
            input.steps.extend(steps.iter().cloned());
            Ok(input)
        });
        Self { inputs: Box::new(inputs), ..self }
    }
}

/// The conditions of all filters before the first step that changes a column.
fn conditions(stages: &[Stage]) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for stage in stages {
        match stage {
            Stage::Op(Op::Filter(condition)) => conditions.push(Condition::Expr(condition.clone())),
            Stage::Hint(condition) => conditions.push(condition.clone()),
            Stage::Op(Op::Select(_) | Op::Drop(_)) | Stage::NeedsAll => {}
            _ => break,
        }
    }
    conditions
}

fn of_files(opened: Arc<Opened>, conditions: Vec<Condition>, Demand { limits, needed, .. }: Demand) -> Prepared {
    Prepared::new(Some(opened.empty.clone()), move || {
        // The splits also depend on the needed columns and on the conditions, which follow from the steps.
        let signature = opened.signature();
        let blocks = opened.blocks(limits.block_bytes);
        let bad_rows = opened.bad_rows();
        let splits = opened.splits(&needed, &conditions, limits.block_bytes)?;
        let inputs = splits.map(move |split| {
            let split = split?;
            Ok(Input { split: Some((split, bad_rows.clone())), ..Input::default() })
        });
        Ok(Plan::new(Box::new(inputs), limits, &signature, Some(blocks)))
    })
}

/// A plan with one input for each of these blocks. `count` becomes the plan's estimate of the number of inputs.
fn plan_of_blocks(blocks: Vec<BlockRef>, limits: Limits, signature: &str, count: Option<u64>) -> Plan {
    let inputs = blocks.into_iter().map(|block| Ok(Input::of(vec![block])));
    Plan::new(Box::new(inputs), limits, signature, count)
}

fn of_blocks(blocks: Vec<BlockRef>, empty: Option<Table>, may_divide: bool, demand: &Demand) -> Prepared {
    let count = if may_divide { Some(blocks.len() as u64) } else { None };
    let Demand { limits, is_signed, .. } = *demand;
    Prepared::new(empty, move || {
        if !is_signed {
            return Ok(plan_of_blocks(blocks, limits, "", count));
        }
        let unsigned = plan_of_blocks(blocks.clone(), limits, "", count);
        let needs_digest = true;
        let measured = Blocks::new(unsigned, limits, Order::AsCompleted, needs_digest)?.all(Ok)?;
        Ok(plan_of_blocks(blocks, limits, &signature_of(&measured), count))
    })
}

/// The number of batches per block that gives work to all actors of the function, or to `tasks` tasks if the function has no actors.
fn batches_per_block(map: &Map, tasks: u64, blocks: Option<u64>) -> u64 {
    let Some(blocks) = blocks else { return 1 };
    let calls = match map.actors.as_ref().map(|actors| actors.count) {
        None => tasks,
        Some(1) => 1,
        Some(actors) => BATCHES_PER_ACTOR * actors as u64,
    };
    calls.div_ceil(blocks.max(1))
}

/// Prepares an exchange of all rows. `last_op` builds the step for each partition from the partition's seed.
fn exchange(
    input: Prepared,
    demand: Demand,
    (purpose, seed): (Purpose, u64),
    last_op: impl Fn(u64) -> Op + Send + 'static,
    name: String,
) -> Result<Prepared> {
    let empty = input.checked(&last_op(DEFAULT_SEED))?;
    Ok(Prepared::new(empty, move || {
        let (blocks, signature) = input.run(&demand)?;
        let count = total(&blocks, |stats| stats.bytes).div_ceil(demand.limits.block_bytes);
        // A plan without a count keeps its blocks whole. A function after a `group_by` may rely on getting a small result whole.
        let count = if matches!(purpose, Purpose::Group(..)) { None } else { Some(count) };
        let inputs = Exchange::new(purpose, (blocks, Vec::new()), seed, demand.limits).inputs(last_op);
        Ok(Plan::new(inputs, demand.limits, &format!("{signature} {name}"), count))
    }))
}

/// An empty table with the columns of both tables, matched by name.
fn both_columns(first: &Table, second: &Table, needed: &Needed) -> Result<Table> {
    let first = unpack(first)?;
    let second = unpack(second)?;
    let mut fields: Vec<_> = columns_of(&first).into_iter().map(|(field, _)| field).collect();
    for (other, _) in columns_of(&second) {
        let Some(field) = fields.iter_mut().find(|field| field.name() == other.name()) else {
            fields.push(other);
            continue;
        };
        match wider(field.data_type(), other.data_type()) {
            Some(both) => field.set_data_type(both),
            None if !needed.has(field.name()) => {}
            None => {
                let name = field.name();
                let a = field.data_type();
                let b = other.data_type();
                return Err(Error::Invalid(format!(
                    "the column `{name}` of a union has the types {a} and {b}; `cast` one"
                )));
            }
        }
    }
    Ok(Table::new_empty(Arc::new(Schema::new(fields))))
}

fn union(sides: &[Dataset; 2], demand: &Demand) -> Result<Prepared> {
    let mut first = sides[0].prepare(demand)?;
    let mut second = sides[1].prepare(demand)?;
    let united = match (&first.empty, &second.empty) {
        (Some(first), Some(second)) => {
            let united = both_columns(first, second, &demand.needed)?;
            Some(united)
        }
        _ => None,
    };
    let mut steps = Vec::new();
    if let Some(united) = &united {
        let is_needed = |at: &usize| demand.needed.has(united.schema_ref().field(*at).name());
        let positions: Vec<_> = (0..united.num_columns()).filter(is_needed).collect();
        let empty = united.project(&positions)?;
        steps.push(Step::Op(Op::Conform(empty.into())));
    } else if demand.needed != Needed::All {
        // The blocks of both sides must have the same columns, so all columns are read.
        let demand = demand.of(Needed::All);
        first = sides[0].prepare(&demand)?;
        second = sides[1].prepare(&demand)?;
    }
    Ok(Prepared::new(united, move || {
        let first = (first.start)()?;
        let second = (second.start)()?;
        let growth = match (first.growth, second.growth) {
            (Some(first), Some(second)) => Some(first.max(second)),
            _ => None,
        };
        let blocks = match (first.blocks, second.blocks) {
            (Some(first), Some(second)) => Some(first + second),
            _ => None,
        };
        let plan = Plan {
            inputs: Box::new(first.inputs.chain(second.inputs)),
            signature: format!("({}) union ({})", first.signature, second.signature),
            functions: [first.functions, second.functions].concat(),
            growth,
            blocks,
        };
        Ok(plan.then(steps))
    }))
}

impl Dataset {
    pub(crate) fn demand(&self, needed: Needed) -> Demand {
        Demand { limits: self.limits, needed, is_signed: false, keeps_order: false, keepers: Keepers::default() }
    }

    pub(crate) fn prepare(&self, demand: &Demand) -> Result<Prepared> {
        let mut needed = demand.needed.clone();
        for stage in self.stages.iter().rev() {
            match stage {
                Stage::Op(op) => needed = op.needs(needed),
                Stage::Map(_) | Stage::NeedsAll => needed = Needed::All,
                Stage::Hint(_) => {}
            }
        }
        let is_read_whole = self.stages.iter().any(|stage| matches!(stage, Stage::Map(_) | Stage::NeedsAll));
        let keeps_order = demand.keeps_order && !is_read_whole;
        let mut prepared = self.prepare_source(Demand { keeps_order, ..demand.of(needed) })?;
        for stage in &self.stages {
            match stage {
                Stage::Op(op) => prepared.empty = prepared.checked(op)?,
                Stage::Map(_) => prepared.empty = None,
                Stage::Hint(_) | Stage::NeedsAll => {}
            }
        }
        let stages = self.stages.clone();
        let limits = demand.limits;
        let keepers = demand.keepers.clone();
        Ok(Prepared::new(prepared.empty, move || {
            let plan = (prepared.start)()?;
            let rt = actinic::Runtime::current()?;
            let tasks = limits.blocks_max(&rt) as u64;
            let mut steps = Vec::new();
            for stage in stages {
                match stage {
                    Stage::Op(op) => steps.push(Step::Op(op)),
                    Stage::Hint(_) | Stage::NeedsAll => {}
                    Stage::Map(function) => {
                        let map = (function.start)(&keepers)?;
                        let batches = batches_per_block(&map, tasks, plan.blocks);
                        steps.push(Step::Map(map, function.batching, batches));
                    }
                }
            }
            Ok(plan.then(steps))
        }))
    }

    fn prepare_source(&self, demand: Demand) -> Result<Prepared> {
        let prepared = match &*self.source {
            Source::Files(files) => {
                let opened = files.open(&demand.needed)?;
                of_files(Arc::new(opened), conditions(&self.stages), demand)
            }
            Source::Opened(opened) => of_files(opened.clone(), conditions(&self.stages), demand),
            Source::Blocks { blocks, empty, may_divide, keepers } => {
                demand.keepers.keep(keepers.clone());
                of_blocks(blocks.clone(), empty.clone(), *may_divide, &demand)
            }
            Source::Shard(input, index, count) => {
                // The input is read with all columns and its own block size, since the blocks must not depend on what each reader needs.
                let limits = Limits { block_bytes: input.limits.block_bytes, ..demand.limits };
                let input = input.prepare(&Demand { limits, ..demand.of_all() })?;
                rows::shard(input, *index, *count)?
            }
            Source::Slice(input, range) => {
                let limits = demand.limits;
                let input = input.prepare(&Demand { keeps_order: true, ..demand })?;
                rows::slice(input, range.clone(), limits)
            }
            Source::Repartition(input, count) => {
                let input = input.prepare(&demand)?;
                rows::repartition(input, *count, demand)?
            }
            Source::Shuffle(input, seed) => {
                // The input is read with all columns, so that the order does not depend on later steps.
                let input = input.prepare(&demand.of_all())?;
                exchange(input, demand, (Purpose::Shuffle, *seed), Op::Permute, format!("shuffle {seed}"))?
            }
            Source::Sort(input, keys) => {
                let sort = Op::Sort(keys.clone(), None);
                let needed = sort.needs(demand.needed.clone());
                let input = input.prepare(&demand.of(needed))?;
                let name = format!("{sort:?}");
                exchange(input, demand, (Purpose::Sort(keys.clone()), DEFAULT_SEED), move |_| sort.clone(), name)?
            }
            Source::Group(partials, keys, merge) => {
                let partials = partials.prepare(&demand.of_all())?;
                let name = format!("{merge:?}");
                let merge = merge.clone();
                exchange(partials, demand, (Purpose::Group(keys.clone()), DEFAULT_SEED), move |_| merge.clone(), name)?
            }
            Source::Join(sides, keys, kind) => join::join(sides, keys, *kind, &demand)?,
            Source::Union(sides) => union(sides, &demand)?,
            Source::Sql(query) => query.prepare(demand.of_all())?,
            Source::Invalid(reason) => return Err(Error::Invalid(reason.clone())),
        };
        Ok(prepared)
    }
}
