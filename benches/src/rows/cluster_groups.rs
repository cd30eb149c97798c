//! Placement groups on two nodes, and actors in worker processes: many actors in a few processes, and one process per actor.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use actinic::prelude::*;

use super::cluster::kept;
use super::node::get_all;
use crate::floors::{process, rate, socket};
use crate::row::{Ctx, Goal, Outcome, Row, Unit, WORKERS};

const GROUPS: usize = 1_000;
const ACTORS: usize = 10_000;
/// This number of processes fits into the memory of a small machine.
const ACTORS_APART: usize = process::PROCESSES;
/// The number of nodes in these rows.
const NODES: usize = 2;

pub(super) fn rows() -> Vec<Row> {
    let ray = Goal { text: "20 x Ray's 287/s", figure: Some(20.0 * 287.0), ..Goal::NONE };
    let actors = Goal { text: "50 k/s", figure: Some(5e4), ..Goal::NONE };
    let processes = Goal { text: "half of bare processes", ratio: Some(0.5), ..Goal::NONE };
    let row = |name, goal, measure, floor| Row { name, unit: Unit::PerSecond, goal, measure, references: vec![floor] };
    vec![
        row("placement groups made and removed on two nodes", ray, groups, &socket::TCP_CALLS),
        row(
            "actors made and alive at once, in at most four worker processes",
            actors,
            made_together,
            &socket::UNIX_CALLS,
        ),
        row("actors made, each in a worker process of its own", processes, made_apart, &process::STARTED),
        row("actors made with the default budget of processes", Goal::NONE, made_by_default, &socket::UNIX_CALLS),
    ]
}

/// The placement groups per second. All groups are requested, awaited and removed. Then both nodes are reserved as a whole, which is
/// possible only after the last group is removed.
///
/// The floor is one call to another node. A group needs two such calls (it is prepared on both nodes, then committed), a request from its
/// driver with the answer, and three rows in the control store. Its removal needs as much again.
fn groups(ctx: &mut Ctx) -> Outcome<f64> {
    let count = ctx.size(GROUPS);
    let runtime = kept(ctx)?;
    let bundles = |units: f64| vec![ResourceSet::new().with("CPU", units); NODES];
    rate(count, || {
        let mut groups = Vec::new();
        for _ in 0..count {
            let group = runtime.placement_group(bundles(0.001), PlacementStrategy::StrictSpread)?;
            groups.push(group);
        }
        for group in &groups {
            runtime.get(&group.ready())?;
        }
        for group in &groups {
            runtime.remove_placement_group(group);
        }
        let whole = runtime.placement_group(bundles(WORKERS as f64), PlacementStrategy::StrictSpread)?;
        runtime.get(&whole.ready())?;
        runtime.remove_placement_group(&whole);
        Ok(())
    })
}

/// An actor that reports the process id of its worker.
#[remote]
struct Placed;

#[remote]
impl Placed {
    fn new() -> Self {
        Self
    }

    fn host(&self) -> u32 {
        std::process::id()
    }
}

/// The actors created per second. Each actor is called once, and all stay alive until the last one has answered. The actors share
/// processes, so there are no more processes than CPUs.
///
/// The floor is one call to another process. An actor needs several calls: besides the method call itself, its managing node places the
/// actor, records its creation, location and start, and asks the worker process to create it.
fn made_together(ctx: &mut Ctx) -> Outcome<f64> {
    let actors = ctx.size(ACTORS);
    let runtime = kept(ctx)?;
    creation_rate(runtime, actors, 1..=NODES * WORKERS, || Placed::options().share_process(true).try_remote())
}

/// Like `made_together`, but with the default options: the first actors of each node have their own processes.
fn made_by_default(ctx: &mut Ctx) -> Outcome<f64> {
    let actors = ctx.size(ACTORS);
    let runtime = kept(ctx)?;
    creation_rate(runtime, actors, 1..=actors, || Placed::options().try_remote())
}

/// Like `made_together`, but each actor requests a part of a CPU, and therefore has its own process.
fn made_apart(ctx: &mut Ctx) -> Outcome<f64> {
    let actors = ctx.size(ACTORS_APART);
    let runtime = kept(ctx)?;
    let actors_a_second =
        creation_rate(runtime, actors, actors..=actors, || Placed::options().num_cpus(0.01).try_remote())?;
    // This loop lets the actors' processes end here, and not during the next run.
    for _ in 0..10 {
        let object = runtime.put(())?;
        get_all(runtime, &[object])?;
    }
    Ok(actors_a_second)
}

/// The actors created per second. Fails if the number of their worker processes is outside `hosts`.
fn creation_rate(
    runtime: &Runtime,
    actors: usize,
    hosts: RangeInclusive<usize>,
    make: impl Fn() -> Result<PlacedHandle, actinic::Error>,
) -> Outcome<f64> {
    let mut alive = Vec::new();
    let mut hosted_by = BTreeSet::new();
    let actors_a_second = rate(actors, || {
        alive = (0..actors).map(|_| make()).collect::<Result<Vec<_>, _>>()?;
        let refs: Vec<ObjectRef<u32>> = alive.iter().map(PlacedHandle::host).collect();
        hosted_by = runtime.get(&refs)?.into_iter().collect();
        Ok(())
    });
    for actor in &alive {
        actor.kill();
    }
    // A failed run is reported only now, so that its actors end too.
    let actors_a_second = actors_a_second?;
    let processes = hosted_by.len();
    if !hosts.contains(&processes) {
        return Err(format!("{processes} processes hosted the actors, not {hosts:?} as the row says").into());
    }
    Ok(actors_a_second)
}
