//! Tasks: many at once, one at a time, and the memory of a queued task.

use actinic::prelude::*;

use super::node::{get_all, runtime};
use super::remote::{empty, hold, set_gate};
use crate::floors::{each, rate, repeat, resident_each, spawn};
use crate::row::{Ctx, Goal, Outcome, Row, Unit, WORKERS};

const TASKS: usize = 1_000_000;
const QUEUED: usize = 10_000_000;
const TASKS_ONE_BY_ONE: usize = 100_000;

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row {
            name: "empty tasks, batches of 10k",
            unit: Unit::PerSecond,
            goal: Goal { text: "1.3 × tokio", ratio: Some(1.3), ..Goal::NONE },
            measure: batches,
            references: vec![&spawn::TOKIO_BATCHES],
        },
        Row {
            name: "one task, submit then get",
            unit: Unit::Seconds,
            goal: Goal { text: "under 2 µs", figure: Some(2e-6), ..Goal::NONE },
            measure: submit_get,
            references: vec![&spawn::TOKIO_FROM_OUTSIDE],
        },
        Row {
            name: "memory of a queued task, 10 M queued",
            unit: Unit::Bytes,
            goal: Goal { text: "as a tokio task", ratio: Some(1.0), ..Goal::NONE },
            measure: queued_bytes,
            references: vec![&spawn::TOKIO_TASK_BYTES],
        },
    ]
}

/// The same work as in the floor: few tasks exist at a time, so they stay in the cache.
fn batches(ctx: &mut Ctx) -> Outcome<f64> {
    let batches = ctx.size(TASKS).div_ceil(spawn::BATCH);
    let runtime = runtime(ctx)?;
    rate(batches * spawn::BATCH, || {
        repeat(batches, || {
            let refs: Vec<ObjectRef<()>> = (0..spawn::BATCH).map(|_| empty.remote()).collect();
            get_all(runtime, &refs)
        })
    })
}

fn submit_get(ctx: &mut Ctx) -> Outcome<f64> {
    let tasks = ctx.size(TASKS_ONE_BY_ONE);
    let runtime = runtime(ctx)?;
    each(tasks, || repeat(tasks, || runtime.get(&empty.remote())))
}

/// The bytes per queued task. A gate blocks the workers, so that every task stays queued until the memory is measured.
fn queued_bytes(ctx: &mut Ctx) -> Outcome<f64> {
    let tasks = ctx.size(QUEUED);
    let runtime = runtime(ctx)?;
    set_gate(false);
    let held: Vec<ObjectRef<()>> = (0..WORKERS).map(|_| hold.remote()).collect();
    let mut refs: Vec<ObjectRef<()>> = Vec::new();
    let bytes = resident_each(tasks, || {
        refs.extend((0..tasks).map(|_| empty.remote()));
        Ok(())
    });
    set_gate(true);
    get_all(runtime, &held)?;
    get_all(runtime, &refs)?;
    bytes
}
