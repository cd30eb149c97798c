//! The requests of a cluster to its control store, and the heartbeats between its nodes.
//!
//! There are two kinds of heartbeats. Schedulers send each other load reports. And each connection sends a keepalive in
//! a direction that was idle for a second. A keepalive is a header of 20 bytes. The additional ninety bytes of TLS,
//! TCP and IP are not counted, as for all other messages. Direct connections between processes have their own
//! keepalives, but here messages between processes are relayed by their nodes.
//!
//! During [`RUN_NS`] of virtual time each node renews its lease and lists all nodes periodically. A driver on the head
//! creates 2,000 actors and ends each one once it runs. Another driver creates 100 placement groups, and ten more
//! connect, run tasks and leave.

use std::error::Error;

use super::{empty_tasks::sizes, Options};
use crate::{
    model::MS,
    plan::Plan,
    show::{self, Line, Plot},
    world::{Settings, World},
};

/// The start of the drivers.
const BEGIN_NS: u64 = 300 * MS;
/// The measured time.
pub(crate) const RUN_NS: u64 = 10_000 * MS;

/// The result of one run: requests and bytes for each second.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// The number of nodes.
    pub(crate) nodes: u32,
    /// Writes for each second: leases, jobs, actors and groups.
    pub(crate) writes_s: [f64; 4],
    /// Reads for each second: lists of nodes, and rows of the membership.
    pub(crate) reads_s: [f64; 2],
    /// The rows of nodes in these lists, for each second.
    pub(crate) rows_s: f64,
    /// Their bytes for each second.
    pub(crate) row_bytes_s: f64,
    /// The writes for one actor during its whole life.
    pub(crate) writes_per_actor: f64,
    /// The bytes of load reports for each second: sent by an average node, and received by the head.
    pub(crate) load_bytes_s: [f64; 2],
    /// The same as a number of messages.
    pub(crate) loads_s: [f64; 2],
    /// The keepalives for each second: sent by an average node, and received by the head.
    pub(crate) signs_s: [f64; 2],
    /// Their bytes for each second.
    pub(crate) sign_bytes_s: [f64; 2],
    /// The milliseconds for creating and ending all actors.
    pub(crate) actors_ms: u64,
}

/// The kinds of writes.
const WRITES: [&str; 4] = ["leases of nodes", "jobs", "actors", "placement groups"];
/// The kinds of reads.
const READS: [&str; 2] = ["lists of nodes", "membership"];

/// Runs all of it on this number of nodes.
///
/// # Errors
/// If something does not end.
pub(crate) fn measure(nodes: u32, actors: u32, groups: u32, seed: u64) -> Result<Row, String> {
    let mut world = World::new(Settings { actor_managers: 1, ..Settings::nodes(nodes, seed) });
    world.keep_membership();
    world.run(BEGIN_NS - 1, |_| false);
    world.meter.reset();
    world.gcs_requests.reset();
    world.start_counting_keepalives();
    let maker = world.driver(0, Plan::equal(0, 0), BEGIN_NS);
    world.script_actors(maker, actors, BEGIN_NS);
    let grouper = world.driver(0, Plan::equal(0, 0), BEGIN_NS);
    world.script_groups(grouper, groups, BEGIN_NS);
    let spread = nodes.min(10);
    let drivers: Vec<u32> = (0..10).map(|at| world.driver(at % spread, Plan::equal(100, 10 * MS), BEGIN_NS)).collect();
    let mut actors_ms = 0;
    world.run(BEGIN_NS + RUN_NS * 9 / 10, |world| {
        if actors_ms == 0 && world.script(maker).ended == actors {
            actors_ms = (world.now - BEGIN_NS) / MS;
        }
        false
    });
    let script = world.script(maker);
    if script.ended < actors || world.groups_left(grouper) > 0 {
        let left = world.groups_left(grouper);
        return Err(format!("{nodes} nodes: of {actors} actors {script:?}; {left} placement groups are left"));
    }
    if let Some(late) = drivers.iter().find(|driver| !world.is_over(**driver)) {
        return Err(format!("{nodes} nodes: {}", world.left_of(*late)));
    }
    for driver in [maker, grouper].into_iter().chain(drivers) {
        world.end_driver(driver);
    }
    world.run(BEGIN_NS + RUN_NS, |_| false);
    let leaks = world.leaks();
    if !leaks.is_empty() {
        return Err(leaks.join("; "));
    }
    let took = RUN_NS as f64 / 1e9;
    let rate = |kind: &str| world.gcs_requests.of(kind).frames as f64 / took;
    let of_nodes = |all: u64, head: u64| [all as f64 / took / f64::from(nodes), head as f64 / took];
    let load = world.meter.of("load");
    let load_at_head = world.meter.load_at_head;
    let [signs, signs_at_head] = world.keepalives_since();
    Ok(Row {
        nodes,
        writes_s: WRITES.map(rate),
        reads_s: READS.map(rate),
        rows_s: world.gcs_requests.rows as f64 / took,
        row_bytes_s: world.gcs_requests.row_bytes as f64 / took,
        writes_per_actor: world.gcs_requests.of("actors").frames as f64 / f64::from(actors.max(1)),
        load_bytes_s: of_nodes(load.bytes, load_at_head.bytes),
        loads_s: of_nodes(load.frames, load_at_head.frames),
        signs_s: of_nodes(signs.frames, signs_at_head.frames),
        sign_bytes_s: of_nodes(signs.bytes, signs_at_head.bytes),
        actors_ms,
    })
}

/// Creates the figure.
///
/// # Errors
/// As [`measure`].
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut rows = Vec::new();
    for nodes in sizes(options.nodes) {
        rows.push(measure(nodes, 2_000, 100, options.seed)?);
    }
    let cells = rows.iter().map(|row| {
        let [leases, jobs, actors, groups] = row.writes_s;
        let all: f64 = row.writes_s.iter().sum();
        let numbers = [leases, jobs, actors, groups, all, row.reads_s[0], row.reads_s[1], row.rows_s, row.row_bytes_s];
        let numbers = numbers.into_iter().map(show::short);
        let actors = [format!("{:.1}", row.writes_per_actor), format!("{} ms", row.actors_ms)];
        std::iter::once(row.nodes.to_string()).chain(numbers).chain(actors).collect()
    });
    let head = [
        "nodes",
        "leases/s",
        "jobs/s",
        "actors/s",
        "groups/s",
        "writes/s",
        "node lists/s",
        "membership/s",
        "rows/s",
        "bytes/s",
        "writes/actor",
        "2,000 actors in",
    ];
    show::table("Requests to the control store, over 10 s", &head, &cells.collect::<Vec<_>>());
    let cells = rows.iter().map(|row| {
        let numbers = [
            row.loads_s[0],
            row.load_bytes_s[0],
            row.signs_s[0],
            row.sign_bytes_s[0],
            row.load_bytes_s[0] + row.sign_bytes_s[0],
            row.loads_s[1] + row.signs_s[1],
            row.load_bytes_s[1] + row.sign_bytes_s[1],
            (row.loads_s[0] + row.signs_s[0]) * f64::from(row.nodes),
        ];
        std::iter::once(row.nodes.to_string()).chain(numbers.map(show::short)).collect()
    });
    let head = [
        "nodes",
        "a node sends: loads/s",
        "bytes/s",
        "keepalives/s",
        "bytes/s",
        "all bytes/s",
        "the head receives/s",
        "bytes/s",
        "the cluster/s",
    ];
    show::table("Heartbeats: load reports and keepalives", &head, &cells.collect::<Vec<_>>());
    plots(options, &rows)
}

/// Plots the requests to the control store and the heartbeats over the number of nodes.
fn plots(options: &Options, rows: &[Row]) -> Result<(), Box<dyn Error>> {
    // Zeros are omitted, because both axes are logarithmic.
    let line = |name: &str, of: fn(&Row) -> f64| Line {
        name: name.to_owned(),
        points: rows.iter().map(|row| (f64::from(row.nodes), of(row))).filter(|(_, y)| *y > 0.0).collect(),
    };
    let lines = vec![
        line("writes, of actors", |row| row.writes_s[2]),
        line("writes, of nodes' leases", |row| row.writes_s[0]),
        line("writes, of groups and jobs", |row| row.writes_s[1] + row.writes_s[3]),
        line("rows of nodes that are read", |row| row.rows_s),
    ];
    let title = "Requests to the control store";
    let y = "a second";
    show::write(&options.plots.join("sim-scale-gcs.svg"), &Plot { title, x: "nodes", y, lines, log: true })?;
    let lines = vec![
        line("a node: load reports", |row| row.load_bytes_s[0]),
        line("a node: keepalives", |row| row.sign_bytes_s[0]),
        line("the head receives: load reports", |row| row.load_bytes_s[1]),
        line("the head receives: keepalives", |row| row.sign_bytes_s[1]),
    ];
    let title = "Heartbeats";
    let y = "bytes a second, as frames";
    show::write(&options.plots.join("sim-scale-heartbeats.svg"), &Plot { title, x: "nodes", y, lines, log: true })
}
