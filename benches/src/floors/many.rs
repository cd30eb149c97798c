//! Floors of operations on many references: the same work with bare `Arc`s and with the handles of tokio.

use std::hint::black_box;
use std::sync::Arc;

use super::rate;
use crate::row::{Ctx, Outcome, Reference, Unit};

const VALUES: usize = 10_000;
const TASKS: usize = 1_000;
const REPEATS: usize = 20;

pub(crate) static READ: Reference = Reference { name: "read 10,000 Arcs", unit: Unit::PerSecond, measure: read };

pub(crate) static CREATE_AND_READ: Reference =
    Reference { name: "create, read and drop 10,000 Arcs", unit: Unit::PerSecond, measure: create_and_read };

pub(crate) static JOIN_SET: Reference =
    Reference { name: "tokio JoinSet of 1,000, one by one", unit: Unit::PerSecond, measure: join_set };

fn created(count: usize) -> Vec<Arc<usize>> {
    (0..count).map(Arc::new).collect()
}

fn read_all(arcs: &[Arc<usize>]) {
    let values: Vec<usize> = black_box(arcs).iter().map(|value| **value).collect();
    black_box(values);
}

fn read(ctx: &mut Ctx) -> Outcome<f64> {
    let arcs = created(ctx.size(VALUES));
    rate(REPEATS, || {
        for _ in 0..REPEATS {
            read_all(&arcs);
        }
        Ok(())
    })
}

fn create_and_read(ctx: &mut Ctx) -> Outcome<f64> {
    rate(REPEATS, || {
        for _ in 0..REPEATS {
            read_all(&created(ctx.size(VALUES)));
        }
        Ok(())
    })
}

fn join_set(ctx: &mut Ctx) -> Outcome<f64> {
    let tasks = ctx.size(TASKS);
    let work = async move {
        for _ in 0..REPEATS {
            // Collecting into a `JoinSet` spawns each future.
            let mut pending: tokio::task::JoinSet<()> = (0..tasks).map(|_| async {}).collect();
            while let Some(joined) = pending.join_next().await {
                joined?;
            }
        }
        Ok(())
    };
    // This starts the runtime before the measurement.
    ctx.tokio()?;
    rate(REPEATS, || ctx.within_tokio(work))
}
