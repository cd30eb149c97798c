//! The limits that Ray publishes for one node: arguments, returns, references, queued tasks and actors.

use std::iter::repeat_with;

use actinic::prelude::*;

use super::node::{get_all, runtime, wait_one_by_one};
use super::remote::{count_values, create_object_containing_ref, empty, many, small_value, Actor, Small};
use crate::floors::{self, rate, repeat};
use crate::row::{Ctx, Goal, Measure, Outcome, Reference, Row, Unit};

const ARGUMENTS: usize = 10_000;
const RETURNS: usize = 3_000;
const OBJECTS: usize = 10_000;
const WAITED: usize = 1_000;
const QUEUED: usize = 5_000;
const CREATED: usize = 20;

/// The number of repetitions in one run, for operations that are too short to time singly.
const REPEATS: usize = 20;

// Rows at ten times their size. A repetition counts as ten operations, so the figures match the normal rows if the cost is linear.
static TENFOLD_WAIT: Reference = tenfold("tenths of a wait on 10,000", wait_thousand::<10>);
static TENFOLD_COMPLETED: Reference = tenfold("tenths of as_completed of 10,000", as_completed::<10>);
static TENFOLD_ARGUMENTS: Reference = tenfold("tenths of 100,000 arguments", arguments::<10>);
static TENFOLD_GET: Reference = tenfold("tenths of a get of 100,000", get_objects::<10>);

const fn tenfold(name: &'static str, measure: Measure) -> Reference {
    Reference { name, unit: Unit::PerSecond, measure }
}

/// The limits as rows with goals.
pub(super) fn rows() -> Vec<Row> {
    let linear = |name, measure, floor, larger: &'static Reference| Row {
        goal: Goal { text: "linear: the second reference is near the row", ..Goal::NONE },
        references: vec![floor, larger],
        ..row(name, measure)
    };
    vec![
        linear("wait on 1,000 refs, one by one", wait_thousand::<1>, &floors::many::JOIN_SET, &TENFOLD_WAIT),
        linear("as_completed of 1,000 refs", as_completed::<1>, &floors::many::JOIN_SET, &TENFOLD_COMPLETED),
        row("get of an object of 10,000 refs", get_object_of_refs),
        linear("10,000 arguments to one task", arguments::<1>, &floors::many::CREATE_AND_READ, &TENFOLD_ARGUMENTS),
        row("3,000 returns of one task", returns),
        linear("get of 10,000 objects at once", get_objects::<1>, &floors::many::READ, &TENFOLD_GET),
    ]
}

/// The same work, under the row names of the script that measures Ray.
pub(super) fn beside_ray() -> Vec<Row> {
    vec![
        row("10000 arguments to one task", arguments::<1>),
        row("3000 returns of one task", returns),
        row("get of 10000 objects", get_objects::<1>),
        row("actor creation", create_actors),
        row("queued tasks, submit all then get all", queued),
    ]
}

fn row(name: &'static str, measure: Measure) -> Row {
    Row { name, unit: Unit::PerSecond, goal: Goal::NONE, measure, references: Vec::new() }
}

/// Waits for `TIMES` thousand tasks, one reference at a time.
pub(super) fn wait_thousand<const TIMES: usize>(ctx: &mut Ctx) -> Outcome<f64> {
    let waited = TIMES * ctx.size(WAITED);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    rate(TIMES * repeats, || {
        repeat(repeats, || {
            let pending: Vec<ObjectRef<Small>> = (0..waited).map(|_| small_value.remote()).collect();
            wait_one_by_one(runtime, pending)
        })
    })
}

fn as_completed<const TIMES: usize>(ctx: &mut Ctx) -> Outcome<f64> {
    let waited = TIMES * ctx.size(WAITED);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    rate(TIMES * repeats, || {
        repeat(repeats, || {
            let pending: Vec<ObjectRef<Small>> = (0..waited).map(|_| small_value.remote()).collect();
            check_count(runtime.as_completed(&pending).count(), waited)
        })
    })
}

/// Reads an object with ten thousand references, repeatedly.
pub(super) fn get_object_of_refs(ctx: &mut Ctx) -> Outcome<f64> {
    let objects = ctx.size(OBJECTS);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    let object = create_object_containing_ref.remote(objects as u64);
    let get_and_check = || {
        let refs = runtime.get(&object)?;
        check_count(refs.len(), objects)
    };
    get_and_check()?;
    rate(repeats, || repeat(repeats, get_and_check))
}

fn arguments<const TIMES: usize>(ctx: &mut Ctx) -> Outcome<f64> {
    let arguments = TIMES * ctx.size(ARGUMENTS);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    rate(TIMES * repeats, || {
        for _ in 0..repeats {
            let refs = (0..arguments as u64).map(|value| runtime.put(value)).collect::<Result<Vec<_>, TaskError>>()?;
            let counted = runtime.get(&count_values.remote(refs))?;
            check_count(counted, arguments)?;
        }
        Ok(())
    })
}

fn returns(ctx: &mut Ctx) -> Outcome<f64> {
    let returns = ctx.size(RETURNS);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    rate(repeats, || {
        for _ in 0..repeats {
            let refs: Vec<ObjectRef<u64>> = many.options().num_returns(returns).remote(returns as u64);
            let values = get_all(runtime, &refs)?;
            check_count(values.len(), returns)?;
        }
        Ok(())
    })
}

fn get_objects<const TIMES: usize>(ctx: &mut Ctx) -> Outcome<f64> {
    let objects = TIMES * ctx.size(OBJECTS);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    let refs = (0..objects as u64).map(|value| runtime.put(value)).collect::<Result<Vec<_>, TaskError>>()?;
    rate(TIMES * repeats, || {
        repeat(repeats, || {
            let values = get_all(runtime, &refs)?;
            check_count(values.len(), objects)
        })
    })
}

fn create_actors(ctx: &mut Ctx) -> Outcome<f64> {
    let created = ctx.size(CREATED);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    rate(created * repeats, || {
        for _ in 0..repeats {
            let actors: Vec<_> = repeat_with(Actor::remote).take(created).collect();
            let answers: Vec<ObjectRef<Small>> = actors.iter().map(|actor| actor.small_value()).collect();
            get_all(runtime, &answers)?;
        }
        Ok(())
    })
}

fn queued(ctx: &mut Ctx) -> Outcome<f64> {
    let queued = ctx.size(QUEUED);
    let repeats = ctx.size(REPEATS);
    let runtime = runtime(ctx)?;
    rate(queued * repeats, || {
        repeat(repeats, || {
            let refs: Vec<ObjectRef<()>> = (0..queued).map(|_| empty.remote()).collect();
            get_all(runtime, &refs)
        })
    })
}

/// Checks the number of results, so that a row cannot gain speed by losing results.
fn check_count(came: usize, asked: usize) -> Outcome<()> {
    if came == asked {
        Ok(())
    } else {
        Err(format!("{came} values came in place of {asked}").into())
    }
}
