//! Random faults: programs with dependent and nested tasks on a cluster with random delays, lost processes and nodes,
//! and broken connections. Each run follows from one seed. Half of the clusters with four or more nodes have hubs.
//!
//! After each event the invariants of the affected cores are checked. In every second seed, programs pass references in
//! arguments, results and objects: no object may be freed early, and none may remain ([`crate::world`] defines this for
//! lost processes). In every fourth seed, processes of different nodes have direct connections, which break while both
//! ends are alive. After the last fault, every task of a living driver must end exactly once. After the end of the
//! drivers all CPUs must be free, and no demands and no workers may remain.

use std::error::Error;

use actinic_actors::{options::SchedulingStrategy, protocol::ClassSpec};
use actinic_gcs::{resources::CPU, NodeId, ResourceSet};

use super::Options;
use crate::{
    model::MS,
    plan::{plain, Plan, Step, Tasks},
    rng::Rng,
    show,
    world::{Fault, Settings, World},
};

/// Faults happen before this time.
const FAULTS_NS: u64 = 3_000 * MS;
/// All tasks must have ended before this time.
const END_NS: u64 = 90_000 * MS;
/// After the end of the drivers, everything must be free within this time.
const FREE_NS: u64 = 20_000 * MS;
/// Within this time all messages have arrived and all losses are detected, including timeouts of five seconds and slow
/// messages.
const LATE_NS: u64 = 10_000 * MS;

/// The result of one seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The number of tasks that ended.
    pub(crate) tasks: u64,
    /// The number of tasks that failed, because their workers were lost too often.
    pub(crate) failed: u64,
    /// The number of faults.
    pub(crate) faults: u64,
    /// The number of events.
    pub(crate) events: u64,
    /// The number of references that were sent.
    pub(crate) refs: u64,
    /// The number of lost connections to living processes, counted at each end.
    pub(crate) connections_lost: u64,
    /// A digest of all events.
    pub(crate) digest: u64,
}

/// Runs a seed.
///
/// # Errors
/// The violated condition.
///
/// # Panics
/// If a core violates its own invariant.
pub(crate) fn one(seed: u64) -> Result<Outcome, String> {
    let mut rng = Rng::new(seed);
    let nodes = 1 + rng.below(6) as u32;
    let mut settings = Settings { has_hubs: nodes > 3 && seed % 8 < 4, ..Settings::nodes(nodes, rng.number()) };
    settings.cpus = 1.0 + rng.below(4) as f64;
    settings.model.jitter = [0, 1, 5, 50, 200][rng.below(5) as usize];
    settings.check = true;
    settings.globals = nodes;
    // Two processes that are disconnected consider each other lost, and also their objects. So a seed has either
    // references or broken connections.
    settings.refs = rng.one_in(2);
    let refs = settings.refs;
    settings.peer_connections = !refs && seed % 4 < 2;
    let peer_connections = settings.peer_connections;
    let cpus = settings.cpus;
    let mut world = World::new(settings);
    world.keep_connected();
    let drivers: Vec<u32> = (0..1 + rng.below(4))
        .map(|_| {
            let plan = program(&mut rng, nodes, cpus);
            let node = rng.below(u64::from(nodes)) as u32;
            let at = rng.below(500) * MS;
            world.driver(node, plan, at)
        })
        .collect();
    let faults = rng.below(6);
    for _ in 0..faults {
        let fault = fault(&mut rng, nodes, &drivers);
        if refs && matches!(fault, Fault::Cut(..)) {
            continue;
        }
        world.plan_fault(rng.below(FAULTS_NS), fault);
    }
    let cuts = if peer_connections { rng.below(8) } else { 0 };
    for _ in 0..cuts {
        world.plan_fault(rng.below(FAULTS_NS), Fault::PeerConnection(rng.number()));
    }
    let living = |world: &World| drivers.iter().copied().filter(|d| world.is_alive(*d)).collect::<Vec<u32>>();
    world.run(FAULTS_NS, |_| false);
    if !world.run(END_NS, |world| living(world).into_iter().all(|driver| world.is_over(driver))) {
        let left: Vec<u32> = living(&world).into_iter().filter(|driver| !world.is_over(*driver)).collect();
        return Err(left.into_iter().map(|driver| world.left_of(driver)).collect::<Vec<_>>().join("; "));
    }
    let mut outcome =
        Outcome { faults: faults + cuts, connections_lost: world.meter.connections_lost, ..Outcome::default() };
    if refs {
        world.run(world.now + LATE_NS, |_| false);
        world.drop_all_refs();
        world.run(world.now + LATE_NS, |_| false);
        let (wrong, sent) = world.refs_left();
        outcome.refs = sent;
        if !wrong.is_empty() {
            return Err(wrong.join("; "));
        }
    }
    for driver in &drivers {
        let (done, failed) = world.outcome(*driver);
        outcome.tasks += u64::from(done);
        outcome.failed += u64::from(failed);
        world.end_driver(*driver);
    }
    world.run(world.now + FREE_NS, |_| false);
    let leaks = world.leaks();
    if !leaks.is_empty() {
        return Err(leaks.join("; "));
    }
    outcome.events = world.happened();
    outcome.digest = world.digest();
    Ok(outcome)
}

/// A graph of tasks of several classes. A task may depend on earlier ones.
fn program(rng: &mut Rng, nodes: u32, cpus: f64) -> Plan {
    let affine = NodeId(u128::from(rng.below(u64::from(nodes))) + 1);
    let of = |cpus: f64, strategy| ClassSpec { demand: ResourceSet::new().with(CPU, cpus), strategy, ..plain() };
    let classes = vec![
        plain(),
        of(1.0, SchedulingStrategy::Spread),
        of(cpus, SchedulingStrategy::Default),
        of(1.0, SchedulingStrategy::NodeAffinity { node: affine, soft: true }),
        of(0.5, SchedulingStrategy::Default),
    ];
    let longest = [0, 1, 30, 300][rng.below(4) as usize] * MS;
    let count = 10 + rng.below(120);
    let step = |number: u64| Step {
        ran_ns: rng.below(longest + 1),
        after: if number > 0 && rng.one_in(3) { vec![rng.below(number) as u32] } else { Vec::new() },
        children: if rng.one_in(8) { rng.below(4) as u8 } else { 0 },
        class: if rng.one_in(2) { 0 } else { rng.below(5) as usize },
        ..Step::default()
    };
    let steps: Vec<Step> = (0..count).map(step).collect();
    Plan::of(classes, Tasks::Graph(steps))
}

fn fault(rng: &mut Rng, nodes: u32, drivers: &[u32]) -> Fault {
    let node = rng.below(u64::from(nodes)) as u32;
    match rng.below(8) {
        0 => Fault::Node(node),
        1 => Fault::Driver(drivers[rng.below(drivers.len() as u64) as usize]),
        2 | 3 => Fault::Cut(node, rng.below(u64::from(nodes)) as u32),
        _ => Fault::Process(node, rng.number()),
    }
}

/// Runs many seeds.
///
/// # Errors
/// The first violated condition.
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut all = Outcome::default();
    let mut wrong = Vec::new();
    for seed in options.seed..options.seed + options.seeds {
        match one(seed) {
            Ok(outcome) => {
                all.tasks += outcome.tasks;
                all.failed += outcome.failed;
                all.faults += outcome.faults;
                all.events += outcome.events;
                all.refs += outcome.refs;
                all.connections_lost += outcome.connections_lost;
            }
            Err(error) => wrong.push(format!("seed {seed}: {error}")),
        }
    }
    let cells = [
        options.seeds,
        all.events,
        all.faults,
        all.tasks,
        all.failed,
        all.refs,
        all.connections_lost,
        wrong.len() as u64,
    ];
    let row = cells.iter().map(u64::to_string).collect();
    let head = [
        "seeds",
        "events",
        "faults",
        "tasks ended",
        "of them failed",
        "references sent",
        "connections lost",
        "seeds that broke a rule",
    ];
    show::table("Random trouble", &head, &[row]);
    match wrong.len() {
        0 => Ok(()),
        _ => Err(wrong.into_iter().take(10).collect::<Vec<_>>().join("\n").into()),
    }
}
