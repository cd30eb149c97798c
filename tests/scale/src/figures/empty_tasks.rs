//! Figure 8b: empty tasks for each second over the number of nodes, with a driver on each.
//!
//! Two bounds are checked: throughput within 5 % of linear, and a constant cost for each task. The cost is the
//! processor time of the cores, and the number and bytes of messages. Drivers start once the workers of their nodes are
//! ready, as in the paper.

use std::{error::Error, time::Duration};

use super::Options;
use crate::{
    meter::{Began, Core, Meter},
    model::MS,
    plan::Plan,
    show::{self, Line, Plot},
    world::{LoadTo, Settings, World},
};

/// The start of the drivers, when the workers that are started ahead of demand are ready.
const BEGIN_NS: u64 = 300 * MS;
/// The number of tasks of each driver.
const TASKS: u32 = 10_000;
/// Limit of the tasks of all drivers, which must fit into the memory of this process.
const ALL_TASKS_MAX: u32 = 10_000_000;
/// The number of tasks of all drivers for the comparison of costs.
const EQUAL_TASKS: u32 = 1_000_000;
/// The number of runs for the mean, because processor time is real.
const EQUAL_RUNS: u32 = 3;
/// The virtual time for which one of several single-node clusters runs before the next one: about the duration of one
/// event.
const TURN_NS: u64 = 500;
/// The maximum cost of a task relative to the same number of single-node clusters. The margin is for other programs on
/// this machine.
const COST_TIMES_MAX: f64 = 1.5;
/// The cores with measured time.
const CORES: [Core; 4] = [Core::Submit, Core::Local, Core::Global, Core::Pool];
/// The time limit of a run.
const END_NS: u64 = 60_000 * MS;

/// The result of one run.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// The number of nodes.
    pub(crate) nodes: u32,
    /// Tasks for each second of virtual time.
    pub(crate) tasks_per_s: f64,
    /// The processor time of each kind of core, in nanoseconds for each task.
    pub(crate) core_ns: [f64; 4],
    /// The processor time of all cores together, with the same total number of tasks for any number of nodes: in one
    /// cluster, and in the same number of single-node clusters.
    pub(crate) equal_ns: [f64; 2],
    /// The messages about tasks, for each task.
    pub(crate) data_frames: f64,
    /// The bytes about tasks, for each task.
    pub(crate) data_bytes: f64,
    /// All other messages, for a thousand tasks.
    pub(crate) control_frames: f64,
    /// The load reports that a node receives for each second.
    pub(crate) loads_per_node_s: f64,
    /// The messages that the head receives from other nodes for each second.
    pub(crate) head_frames_s: f64,
    /// The share of one processor that the head's global scheduler uses.
    pub(crate) head_share: f64,
}

/// Runs `tasks` empty tasks on each of `nodes` nodes.
///
/// # Errors
/// If they do not end.
pub(crate) fn measure(nodes: u32, tasks: u32, load_to: LoadTo, seed: u64) -> Result<Row, String> {
    let mut world = World::new(Settings { load_to, ..Settings::nodes(nodes, seed) });
    let drivers: Vec<u32> = (0..nodes).map(|node| world.driver(node, Plan::equal(tasks, 0), BEGIN_NS)).collect();
    world.run(BEGIN_NS - 1, |_| false);
    world.meter.reset();
    let began = Began::now();
    if !world.run(END_NS, |world| world.open() == 0) {
        return Err(format!("after {} s of virtual time: {}", END_NS / MS / 1_000, world.left_of(drivers[0])));
    }
    let took = (world.now - BEGIN_NS) as f64 / 1e9;
    let all = f64::from(nodes) * f64::from(tasks);
    // The time of the cores is elapsed time, in which this thread had a processor only for a part.
    let share = Meter::share(&began);
    let each = |spent: Duration| spent.as_nanos() as f64 * share / all;
    let mut data_frames = 0.0;
    let mut data_bytes = 0.0;
    let mut control = 0.0;
    for (kind, count) in world.meter.kinds() {
        if kind.starts_with("run") || kind.starts_with("done") {
            data_frames += count.frames as f64;
            data_bytes += count.bytes as f64;
        } else {
            control += count.frames as f64;
        }
    }
    Ok(Row {
        nodes,
        tasks_per_s: all / took,
        core_ns: CORES.map(|core| each(world.meter.spent(core))),
        equal_ns: [0.0; 2],
        data_frames: data_frames / all,
        data_bytes: data_bytes / all,
        control_frames: control / all * 1_000.0,
        loads_per_node_s: world.meter.of("load").frames as f64 / f64::from(nodes) / took,
        head_frames_s: world.meter.at_head.frames as f64 / took,
        head_share: world.meter.spent(Core::Global).as_secs_f64() * share / took,
    })
}

/// The cost of a task in all cores: in one cluster with this number of nodes, and in the same number of single-node
/// clusters that alternate in this process. The total number of tasks is always the same.
fn cost_of_equal_work(nodes: u32, seed: u64) -> Result<[f64; 2], String> {
    let mut costs = [0.0, 0.0];
    for _ in 0..EQUAL_RUNS {
        let row = measure(nodes, EQUAL_TASKS / nodes, LoadTo::Scheduler, seed)?;
        costs[0] += row.core_ns.iter().sum::<f64>() / f64::from(EQUAL_RUNS);
        costs[1] += cost_apart(nodes, EQUAL_TASKS / nodes, seed)? / f64::from(EQUAL_RUNS);
    }
    Ok(costs)
}

/// The cost of a task in single-node clusters that alternate after [`TURN_NS`] each.
fn cost_apart(clusters: u32, tasks: u32, seed: u64) -> Result<f64, String> {
    let of_one = |at: u32| {
        let mut world = World::new(Settings::nodes(1, seed + u64::from(at)));
        world.driver(0, Plan::equal(tasks, 0), BEGIN_NS);
        world.run(BEGIN_NS - 1, |_| false);
        world.meter.reset();
        world
    };
    let mut worlds: Vec<World> = (0..clusters).map(of_one).collect();
    let began = Began::now();
    let mut at = BEGIN_NS;
    while worlds.iter().any(|world| world.open() > 0) {
        at += TURN_NS;
        if at > END_NS {
            return Err(format!("{clusters} clusters of one node are not done after {} s", END_NS / MS / 1_000));
        }
        for world in &mut worlds {
            world.run(at, |_| false);
        }
    }
    let share = Meter::share(&began);
    let spent = |world: &World| CORES.iter().map(|core| world.meter.spent(*core)).sum::<Duration>();
    let all: Duration = worlds.iter().map(spent).sum();
    Ok(all.as_nanos() as f64 * share / f64::from(clusters) / f64::from(tasks))
}

/// The numbers of nodes up to `most`: 1, 10, 100, 1,000.
pub(crate) fn sizes(most: u32) -> Vec<u32> {
    let usual = [1, 10, 100, 1_000, 10_000].into_iter().filter(|nodes| *nodes < most);
    usual.chain([most]).collect()
}

/// Creates the figure.
///
/// # Errors
/// As [`measure`], if a bound is violated, and if the plot cannot be written.
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut rows = Vec::new();
    for nodes in sizes(options.nodes) {
        let mut row = measure(nodes, TASKS.min(ALL_TASKS_MAX / options.nodes), LoadTo::Scheduler, options.seed)?;
        row.equal_ns = cost_of_equal_work(nodes, options.seed)?;
        rows.push(row);
    }
    show_rows(&rows);
    let line = |name: &str, of: fn(&Row) -> f64| Line {
        name: name.to_owned(),
        points: rows.iter().map(|row| (f64::from(row.nodes), of(row))).collect(),
    };
    let one = rows[0].tasks_per_s;
    let linear = rows.iter().map(|row| (f64::from(row.nodes), one * f64::from(row.nodes))).collect();
    let lines = vec![line("simulated", |row| row.tasks_per_s), Line { name: "linear".to_owned(), points: linear }];
    let title = "Empty tasks, a driver on each node (Figure 8b)";
    let y = "tasks a second";
    show::write(&options.plots.join("sim-scale-8b.svg"), &Plot { title, x: "nodes", y, lines, log: true })?;
    let lines = vec![
        line("submit core", |row| row.core_ns[0]),
        line("local core", |row| row.core_ns[1]),
        line("global core", |row| row.core_ns[2].max(0.1)),
        line("pool core", |row| row.core_ns[3].max(0.1)),
        line("all cores, equal work", |row| row.equal_ns[0]),
        line("as many clusters of one", |row| row.equal_ns[1]),
    ];
    let title = "Processor time inside the cores";
    let y = "nanoseconds a task";
    show::write(&options.plots.join("sim-scale-cost.svg"), &Plot { title, x: "nodes", y, lines, log: true })?;
    linear_within(&rows, 0.05)?;
    Ok(flat_within(&rows, COST_TIMES_MAX)?)
}

/// Checks that the cost of a task in the cores does not grow with the number of nodes: it may exceed the cost in the
/// same number of single-node clusters only by this factor. Both costs grow, because the state of a thousand nodes in
/// one process does not fit into the caches of its processor.
///
/// # Errors
/// The row with a higher cost.
pub(crate) fn flat_within(rows: &[Row], times: f64) -> Result<(), String> {
    match rows.iter().find(|row| row.nodes >= 10 && row.equal_ns[0] > times * row.equal_ns[1]) {
        Some(Row { nodes, equal_ns: [one, apart], .. }) => {
            Err(format!("{nodes} nodes: {one:.0} ns a task inside the cores, {apart:.0} in as many clusters of one"))
        }
        None => Ok(()),
    }
}

/// Checks that throughput grows linearly with the number of nodes, with a tolerance of `part`.
///
/// # Errors
/// The row outside of the tolerance.
pub(crate) fn linear_within(rows: &[Row], part: f64) -> Result<(), String> {
    let one = rows[0].tasks_per_s / f64::from(rows[0].nodes);
    for row in rows {
        let ratio = row.tasks_per_s / f64::from(row.nodes) / one;
        if (ratio - 1.0).abs() > part {
            return Err(format!("{} nodes: {ratio:.3} of linear, more than {part} away", row.nodes));
        }
    }
    Ok(())
}

fn show_rows(rows: &[Row]) {
    let one = rows[0].tasks_per_s / f64::from(rows[0].nodes);
    let cells = rows.iter().map(|row| {
        let [submit, local, global, pool] = row.core_ns;
        let ns = |value: f64| format!("{value:.1}");
        vec![
            row.nodes.to_string(),
            show::short(row.tasks_per_s),
            format!("{:.3}", row.tasks_per_s / f64::from(row.nodes) / one),
            ns(submit),
            ns(local),
            ns(global),
            ns(pool),
            ns(row.equal_ns[0]),
            ns(row.equal_ns[1]),
            format!("{:.2}", row.data_frames),
            format!("{:.0}", row.data_bytes),
            format!("{:.2}", row.control_frames),
            show::short(row.loads_per_node_s),
            show::short(row.head_frames_s),
            format!("{:.1} %", row.head_share * 100.0),
        ]
    });
    let head = [
        "nodes",
        "tasks/s",
        "of linear",
        "submit ns",
        "local ns",
        "global ns",
        "pool ns",
        "equal work",
        "clusters of one",
        "frames/task",
        "bytes/task",
        "control/1000",
        "load/node/s",
        "head receives/s",
        "head's core",
    ];
    show::table("Empty tasks, a driver on each node (Figure 8b)", &head, &cells.collect::<Vec<_>>());
}
