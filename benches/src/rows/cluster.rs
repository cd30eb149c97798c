//! Tasks and actors in worker processes: on the driver's node over Unix sockets, and on another node over TCP.
//!
//! The nodes and their workers are processes of this program. A node that is started *apart* treats other nodes of its machine as
//! if they were on other machines, so connections to it use TCP.

use std::{
    io::{BufRead, BufReader, Lines, Write},
    process::{Child, ChildStdout, Command, Stdio},
};

use actinic::cluster::{Cluster, NodeTls};
use actinic::prelude::*;
use actinic_bench_harness::cluster::Connected;

use super::node::get_all;
use super::remote::empty;
use crate::floors::{each, rate, repeat, socket, tls};
use crate::row::{Ctx, Goal, Outcome, Row, Unit, WORKERS};

const TASKS: usize = 200_000;
const DRIVERS: usize = 4;
const TASKS_ONE_BY_ONE: usize = 5_000;
/// A resource that only the other node has.
pub(super) const FAR: &str = "far";

pub(super) fn rows() -> Vec<Row> {
    let near_one = Goal { text: "3 µs", figure: Some(3e-6), ..Goal::NONE };
    let far_many = Goal { text: "200 k/s", figure: Some(2e5), ..Goal::NONE };
    let far_one = Goal { text: "under 2.5 x the round trip", ratio: Some(0.4), ..Goal::NONE };
    let row = |name, unit, goal, measure, references| Row { name, unit, goal, measure, references };
    vec![
        row(
            "tasks through worker processes",
            Unit::PerSecond,
            Goal::NONE,
            |ctx| many_tasks(ctx, Near),
            vec![&socket::UNIX_CALLS],
        ),
        row(
            "one task through a worker process",
            Unit::Seconds,
            near_one,
            |ctx| one_task(ctx, Near),
            vec![&socket::UNIX],
        ),
        row("tasks on another node", Unit::PerSecond, far_many, |ctx| many_tasks(ctx, Far), vec![&socket::TCP_CALLS]),
        row("one task on another node", Unit::Seconds, far_one, |ctx| one_task(ctx, Far), vec![&socket::TCP]),
        row(
            "actor calls into a worker process",
            Unit::PerSecond,
            Goal::NONE,
            |ctx| many_calls(ctx, Near),
            vec![&socket::UNIX_CALLS],
        ),
        row(
            "one actor call into a worker process",
            Unit::Seconds,
            near_one,
            |ctx| one_call(ctx, Near),
            vec![&socket::UNIX],
        ),
        row(
            "actor calls to another node",
            Unit::PerSecond,
            far_many,
            |ctx| many_calls(ctx, Far),
            vec![&socket::TCP_CALLS],
        ),
        row("one actor call to another node", Unit::Seconds, far_one, |ctx| one_call(ctx, Far), vec![&socket::TCP]),
        row(
            "tasks on another node, encrypted",
            Unit::PerSecond,
            Goal { text: "200 k/s; its floor is not encrypted", ..far_many },
            |ctx| many_tasks(ctx, Encrypted),
            vec![&socket::TCP_CALLS],
        ),
        row(
            "one task on another node, encrypted",
            Unit::Seconds,
            Goal { text: "under 2.5 x the encrypted round trip", of: Some(tls::ROUND_TRIP.name), ..far_one },
            |ctx| one_task(ctx, Encrypted),
            vec![&tls::ROUND_TRIP, &socket::TCP],
        ),
        row("tasks of four drivers at once", Unit::PerSecond, Goal::NONE, four_drivers, vec![&socket::UNIX_CALLS_FOUR]),
    ]
}

/// The cluster of the current rows. There is only one at a time, because a program's calls use the most recently started runtime.
#[derive(Default)]
struct Kept {
    on: Option<Where>,
    running: Option<Connected>,
}

/// Starts a cluster. For work near the driver, the cluster has only one node: tasks would spill to a second node on the same machine,
/// and use the CPUs of the measurement.
fn start(on: Where) -> Outcome<Connected> {
    let tls = NodeTls { always: on == Encrypted, files: None };
    let mut cluster = Cluster::builder().tls(tls).start(&[&[("CPU", WORKERS as f64)]])?;
    if on != Near {
        cluster.add_node_apart(&[("CPU", WORKERS as f64), (FAR, WORKERS as f64)])?;
    }
    let connected = Connected::to(cluster)?;
    // Waits until every worker has started.
    for _ in 0..100 {
        get_all(&connected.runtime, &[near_task(), near_task(), near_task()])?;
        if on != Near {
            get_all(&connected.runtime, &[far_task(), far_task(), far_task()])?;
        }
    }
    Ok(connected)
}

/// Returns the driver of the cluster for `on`. A kept cluster of another kind is stopped first.
fn runtime_for(ctx: &mut Ctx, on: Where) -> Outcome<&Runtime> {
    let kept = ctx.kept(|_| Ok(Kept::default()))?;
    if kept.on != Some(on) {
        kept.running = None;
        let running = start(on)?;
        kept.running = Some(running);
        kept.on = Some(on);
    }
    let running = kept.running.as_ref().ok_or("no cluster")?;
    Ok(&running.runtime)
}

/// The driver of a cluster with two nodes: the driver's own node, and a node that is started apart.
pub(super) fn kept(ctx: &mut Ctx) -> Outcome<&Runtime> {
    runtime_for(ctx, Far)
}

/// Like `kept`, but with encrypted connections between the nodes.
pub(super) fn kept_encrypted(ctx: &mut Ctx) -> Outcome<&Runtime> {
    runtime_for(ctx, Encrypted)
}

fn near_task() -> ObjectRef<()> {
    empty.remote()
}

fn far_task() -> ObjectRef<()> {
    empty.options().num_cpus(0.0).resource(FAR, 1.0).remote()
}

fn task(on: Where) -> ObjectRef<()> {
    match on {
        Near => near_task(),
        Far | Encrypted => far_task(),
    }
}

fn many_tasks(ctx: &mut Ctx, on: Where) -> Outcome<f64> {
    let tasks = ctx.size(TASKS);
    let runtime = runtime_for(ctx, on)?;
    rate(tasks, || {
        let refs: Vec<ObjectRef<()>> = (0..tasks).map(|_| task(on)).collect();
        get_all(runtime, &refs)?;
        Ok(())
    })
}

fn one_task(ctx: &mut Ctx, on: Where) -> Outcome<f64> {
    let tasks = ctx.size(TASKS_ONE_BY_ONE);
    let runtime = runtime_for(ctx, on)?;
    each(tasks, || repeat(tasks, || runtime.get(&task(on))))
}

/// Where a task or an actor runs: on the driver's node, on another node, or on another node with encrypted connections (TLS 1.3).
#[derive(Clone, Copy, PartialEq)]
enum Where {
    Near,
    Far,
    Encrypted,
}
use Where::{Encrypted, Far, Near};

/// Does nothing.
#[remote]
struct Idle;

#[remote]
impl Idle {
    fn new() -> Self {
        Self
    }

    fn nothing(&self) {}
}

fn idle(runtime: &Runtime, on: Where) -> Outcome<IdleHandle> {
    let options = match on {
        // An actor that requests a CPU is placed on the driver's node, if that node has a CPU.
        Near => Idle::options().num_cpus(0.01),
        Far | Encrypted => Idle::options().resource(FAR, 0.01),
    };
    let actor = options.try_remote()?;
    runtime.get(&actor.nothing())?;
    Ok(actor)
}

fn many_calls(ctx: &mut Ctx, on: Where) -> Outcome<f64> {
    let calls = ctx.size(TASKS);
    let runtime = runtime_for(ctx, on)?;
    let actor = idle(runtime, on)?;
    rate(calls, || {
        let refs: Vec<ObjectRef<()>> = (0..calls).map(|_| actor.nothing()).collect();
        get_all(runtime, &refs)?;
        Ok(())
    })
}

fn one_call(ctx: &mut Ctx, on: Where) -> Outcome<f64> {
    let calls = ctx.size(TASKS_ONE_BY_ONE);
    let runtime = runtime_for(ctx, on)?;
    let actor = idle(runtime, on)?;
    each(calls, || repeat(calls, || runtime.get(&actor.nothing())))
}

/// A driver in a separate process. It ends when its input is closed.
struct Driver {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Driver {
    fn start(address: &str, tasks: usize) -> Outcome<Self> {
        let program = std::env::current_exe()?;
        let mut child = Command::new(program)
            .args(["--driver", address, &tasks.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let stdout = child.stdout.take().ok_or("a driver without output")?;
        let output = BufReader::new(stdout).lines();
        let mut driver = Self { child, output };
        driver.wait_for_line()?;
        Ok(driver)
    }

    fn wait_for_line(&mut self) -> Outcome<()> {
        let line = self.output.next().ok_or("a driver has ended")?;
        line?;
        Ok(())
    }

    fn go(&mut self) -> Outcome<()> {
        let stdin = self.child.stdin.as_mut().ok_or("a driver without input")?;
        Ok(stdin.write_all(b"go\n")?)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

fn four_drivers(ctx: &mut Ctx) -> Outcome<f64> {
    let tasks = ctx.size(TASKS) / DRIVERS;
    let cluster = Cluster::with_resources(&[&[("CPU", WORKERS as f64)]])?;
    let mut drivers = (0..DRIVERS).map(|_| Driver::start(cluster.address(), tasks)).collect::<Outcome<Vec<_>>>()?;
    rate(tasks * DRIVERS, || {
        for driver in &mut drivers {
            driver.go()?;
        }
        for driver in &mut drivers {
            driver.wait_for_line()?;
        }
        Ok(())
    })
}

/// Runs in the process of a `Driver`: prints a line when it is ready, and another line when its tasks are done.
pub(crate) fn drive(address: &str, tasks: usize) -> Outcome<()> {
    let runtime = Runtime::builder().address(address).init()?;
    for _ in 0..100 {
        get_all(&runtime, &[near_task(), near_task()])?;
    }
    println!("ready");
    for line in std::io::stdin().lines() {
        line?;
        let refs: Vec<ObjectRef<()>> = (0..tasks).map(|_| near_task()).collect();
        get_all(&runtime, &refs)?;
        println!("done");
    }
    Ok(())
}
