//! Actors: a call with its answer, and the memory of an idle actor.

use actinic::prelude::*;
use actinic_actors::runtime::context;

use super::node::{get_all, runtime};
use super::remote::{Actor, ActorHandle, Small};
use crate::floors::{each, kameo, ractor, repeat, resident_each};
use crate::row::{Ctx, Goal, Outcome, Row, Unit};

const CALLS_ONE_BY_ONE: usize = 100_000;
const ACTORS_ALIVE: usize = 1_000_000;
const ACTORS_AT_ONCE: usize = 1_000;

pub(super) fn rows() -> Vec<Row> {
    let answer = Goal { text: "ahead of kameo and ractor", ratio: Some(1.0), ..Goal::NONE };
    vec![
        Row {
            name: "actor calls, one at a time",
            unit: Unit::Seconds,
            goal: answer,
            measure: ask,
            references: vec![&kameo::ASK, &ractor::CALL],
        },
        Row {
            name: "memory of an idle actor, 1 M alive",
            unit: Unit::Bytes,
            goal: Goal { text: "under 2 kB", figure: Some(2e3), ..Goal::NONE },
            measure: idle_bytes,
            references: vec![&kameo::ACTOR_BYTES, &ractor::ACTOR_BYTES],
        },
    ]
}

fn ask(ctx: &mut Ctx) -> Outcome<f64> {
    let calls = ctx.size(CALLS_ONE_BY_ONE);
    let runtime = runtime(ctx)?;
    let actor = Actor::remote();
    each(calls, || repeat(calls, || runtime.get(&actor.small_value())))
}

/// Creates actors and waits for an answer from each, so that they are known to be alive.
fn create_actors(runtime: &Runtime, count: usize) -> Outcome<Vec<ActorHandle>> {
    let actors: Vec<ActorHandle> = (0..count).map(|_| Actor::remote()).collect();
    let answers: Vec<ObjectRef<Small>> = actors.iter().map(|actor| actor.small_value()).collect();
    get_all(runtime, &answers)?;
    Ok(actors)
}

/// The bytes per idle actor. Each actor has answered a call, and has its row in the control store. The actors are created in batches,
/// so each batch reuses the memory of the previous batch's calls and writes.
fn idle_bytes(ctx: &mut Ctx) -> Outcome<f64> {
    let count = ctx.size(ACTORS_ALIVE);
    let runtime = runtime(ctx)?;
    resident_each(count, || {
        let mut actors = Vec::with_capacity(count);
        while actors.len() < count {
            let batch = create_actors(runtime, ACTORS_AT_ONCE.min(count - actors.len()))?;
            actors.extend(batch);
            let node = context::with_thread(|thread| thread.node.clone())?;
            node.gcs.flush()?;
        }
        Ok(actors)
    })
}
