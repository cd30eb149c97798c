//! Figure 8a of the paper: tasks that need an object on one of two nodes, placed by locality or blindly.
//!
//! Two nodes run as real processes, joined by a link of 1 Gbit/s in each direction. The link is a forwarder in this process that carries
//! all connections between the nodes (see `throttle`). The connections are encrypted, since an unencrypted handshake refuses a
//! forwarder. Each object is on a random node, chosen with a fixed seed. An object is used once, so it is never cached.
//!
//! - *By locality* is the default behaviour of the scheduler.
//! - *Blindly* binds each task to a random node, through a resource that only this node has.
//!
//! The floor of the blind rows is the time for sending the misplaced objects through the same link. The rows by locality are
//! compared with the blind ones, and with the row for 1 MB, because the size should not matter if no object is sent.
//!
//! The smallest object is larger than the limit for inline values (100 KiB), but below the size at which tasks are grouped
//! by location (512 KiB, `HOME_BYTES_MIN`). Fetching such an object takes less time than separate leases, so its row has no goal.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;

use actinic::cluster::{LocalNode, NodeSettings, NodeTls, WorkerLimits, IDLE_WORKER_TIMEOUT};
use actinic::prelude::*;
use actinic_bench_harness::machine::free_address;

use crate::floors::each;
use crate::row::{Ctx, Goal, Measure, Outcome, Reference, Row, Unit, WORKERS};
use crate::throttle::Link;

/// 1 Gbit/s.
const LINK_BYTES_A_SECOND: f64 = 125e6;
/// The resources by which objects and blind tasks are bound to a node.
const HERE: &str = "here";
const THERE: &str = "there";
/// The maximum size of an object with `--quick`.
const QUICK_BYTES: usize = 1_000_000;

// The two placements, as the second parameter of `tasks`.
const BY_LOCALITY: bool = true;
const BLINDLY: bool = false;

const KIB_128: usize = 128 << 10;
const MB_1: usize = 1_000_000;
const MB_10: usize = 10_000_000;
const MB_100: usize = 100_000_000;

static LINK_128_KIB: Reference = link::<KIB_128>("128 KiB through the link, as often as needed");
static LINK_1_MB: Reference = link::<MB_1>("1 MB through the link, as often as needed");
static LINK_10_MB: Reference = link::<MB_10>("10 MB through the link, as often as needed");
static LINK_100_MB: Reference = link::<MB_100>("100 MB through the link, as often as needed");

static BLIND_128_KIB: Reference = reference("such a task on 128 KiB, blindly", tasks::<KIB_128, BLINDLY>);
static BLIND_1_MB: Reference = reference("such a task on 1 MB, blindly", tasks::<MB_1, BLINDLY>);
static BLIND_10_MB: Reference = reference("such a task on 10 MB, blindly", tasks::<MB_10, BLINDLY>);
static BLIND_100_MB: Reference = reference("such a task on 100 MB, blindly", tasks::<MB_100, BLINDLY>);
static LOCAL_1_MB: Reference = reference("such a task on 1 MB, by locality", tasks::<MB_1, BY_LOCALITY>);

const fn link<const BYTES: usize>(name: &'static str) -> Reference {
    reference(name, through_link::<BYTES>)
}

const fn reference(name: &'static str, measure: Measure) -> Reference {
    Reference { name, unit: Unit::Seconds, measure }
}

pub(super) fn rows() -> Vec<Row> {
    let row = |name, goal, measure, references| Row { name, unit: Unit::Seconds, goal, measure, references };
    let no_goal = |text| Goal { text, ..Goal::NONE };
    let small = no_goal("none: too small to look where it is");
    let half = Goal { text: "half of a blind one's time", ratio: Some(2.0), ..Goal::NONE };
    let flat = Goal {
        text: "at most twice 1 MB's: the size does not matter",
        ratio: Some(0.5),
        of: Some(LOCAL_1_MB.name),
        ..Goal::NONE
    };
    let latency = no_goal("none: what a task takes by itself counts as much");
    let link = Goal { text: "80 % of the link", ratio: Some(0.8), ..Goal::NONE };
    vec![
        row(
            "a task on 128 KiB of one of two nodes, by locality",
            small,
            tasks::<KIB_128, BY_LOCALITY>,
            vec![&BLIND_128_KIB],
        ),
        row("a task on 128 KiB of one of two nodes, blindly", latency, tasks::<KIB_128, BLINDLY>, vec![&LINK_128_KIB]),
        row("a task on 1 MB of one of two nodes, by locality", half, tasks::<MB_1, BY_LOCALITY>, vec![&BLIND_1_MB]),
        row("a task on 1 MB of one of two nodes, blindly", link, tasks::<MB_1, BLINDLY>, vec![&LINK_1_MB]),
        row(
            "a task on 10 MB of one of two nodes, by locality",
            flat,
            tasks::<MB_10, BY_LOCALITY>,
            vec![&BLIND_10_MB, &LOCAL_1_MB],
        ),
        row("a task on 10 MB of one of two nodes, blindly", link, tasks::<MB_10, BLINDLY>, vec![&LINK_10_MB]),
        row(
            "a task on 100 MB of one of two nodes, by locality",
            flat,
            tasks::<MB_100, BY_LOCALITY>,
            vec![&BLIND_100_MB, &LOCAL_1_MB],
        ),
        row("a task on 100 MB of one of two nodes, blindly", link, tasks::<MB_100, BLINDLY>, vec![&LINK_100_MB]),
    ]
}

/// Two nodes with a link each. The fields are dropped in order: the driver first, and the links last.
struct Linked {
    runtime: Runtime,
    _joined: LocalNode,
    _head: LocalNode,
    _links: [Link; 2],
}

fn start_node(name: &str, head: Option<&LocalNode>) -> Outcome<(LocalNode, Link)> {
    let listen = free_address()?;
    let link = Link::open(listen, LINK_BYTES_A_SECOND)?;
    let is_head = head.is_none();
    let settings = NodeSettings {
        join: head.map(|head| head.card.address.clone()),
        token: head.map(|head| head.card.token.clone()),
        tls: NodeTls { always: is_head, files: None },
        listen,
        advertise: Some(link.address().to_string()),
        resources: [("CPU".to_owned(), WORKERS as f64), (name.to_owned(), WORKERS as f64)].into(),
        labels: Default::default(),
        gcs_folder: None,
        history_folder: None,
        dashboard: None,
        cluster: Default::default(),
        limits: WorkerLimits::NONE,
        idle_worker_timeout: IDLE_WORKER_TIMEOUT,
        attached: true,
        apart: true,
    };
    let node = actinic::cluster::NodeBuilder::from(settings).spawn()?;
    Ok((node, link))
}

fn linked(ctx: &mut Ctx) -> Outcome<&Runtime> {
    let linked = ctx.kept(|_| {
        let (head, head_link) = start_node(HERE, None)?;
        let (joined, joined_link) = start_node(THERE, Some(&head))?;
        let runtime = Runtime::builder().address(&head.card.address).init()?;
        Ok(Linked { runtime, _joined: joined, _head: head, _links: [head_link, joined_link] })
    })?;
    Ok(&linked.runtime)
}

#[remote]
fn bytes_of(size: usize) -> Tensor<u8> {
    Tensor::full([size], 7)
}

#[remote]
fn last(x: Tensor<u8>) -> u8 {
    x.as_slice()[x.as_slice().len() - 1]
}

/// The number of tasks, and the bytes of each object. There are few large objects, since each is used once.
fn sizes(quick: bool, bytes: usize) -> (usize, usize) {
    if quick {
        return (4, bytes.min(QUICK_BYTES));
    }
    let tasks = match bytes {
        MB_100 => 4,
        MB_10 => 20,
        _ => 100,
    };
    (tasks, bytes)
}

/// For each task, the node of its object and the node for blind placement. Both are random, but the same in each run.
fn places(tasks: usize) -> Vec<(&'static str, &'static str)> {
    const SEED: u64 = 10;
    let mut random = fastrand::Rng::with_seed(SEED);
    let mut draw_node = || if random.bool() { HERE } else { THERE };
    (0..tasks).map(|_| (draw_node(), draw_node())).collect()
}

/// The number of blindly placed tasks whose object is on the other node.
fn misplaced(tasks: usize) -> usize {
    places(tasks).into_iter().filter(|(object, bound)| object != bound).count()
}

/// The seconds per task, with one task at a time.
fn tasks<const BYTES: usize, const IS_BY_LOCALITY: bool>(ctx: &mut Ctx) -> Outcome<f64> {
    let (tasks, bytes) = sizes(ctx.quick, BYTES);
    let runtime = linked(ctx)?;
    let places = places(tasks);
    let make = |on: &str| bytes_of.options().num_cpus(0.0).resource(on, 1.0).remote(bytes);
    let objects: Vec<ObjectRef<Tensor<u8>>> = places.iter().map(|(on, _)| make(on)).collect();
    runtime.wait(&objects, tasks, std::time::Duration::from_secs(60))?;
    each(tasks, || {
        for (object, (_, bound_to)) in objects.iter().zip(&places) {
            let result = if IS_BY_LOCALITY {
                last.remote(object)
            } else {
                last.options().num_cpus(0.0).resource(bound_to, 1.0).remote(object)
            };
            runtime.get(&result)?;
        }
        Ok(())
    })
}

/// The time to send the misplaced objects through a link in one stream, in seconds per task.
fn through_link<const BYTES: usize>(ctx: &mut Ctx) -> Outcome<f64> {
    let (tasks, bytes) = sizes(ctx.quick, BYTES);
    let objects = misplaced(tasks);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let to: SocketAddr = listener.local_addr()?;
    let link = Link::open(to, LINK_BYTES_A_SECOND)?;
    let sender = thread::spawn(move || -> std::io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        let object = vec![7; bytes];
        let mut asked = [0];
        // The first message sets up the connection, which a real task also finds ready. Then one message requests each object.
        stream.read_exact(&mut asked)?;
        stream.write_all(&asked)?;
        for _ in 0..objects {
            stream.read_exact(&mut asked)?;
            stream.write_all(&object)?;
        }
        Ok(())
    });
    let mut stream = TcpStream::connect(link.address())?;
    stream.set_nodelay(true)?;
    let mut object = vec![0; bytes];
    stream.write_all(&[1])?;
    stream.read_exact(&mut object[..1])?;
    let seconds = each(tasks, || {
        for _ in 0..objects {
            stream.write_all(&[1])?;
            stream.read_exact(&mut object)?;
        }
        Ok(())
    });
    let sent = sender.join().map_err(|_| "the sending thread panicked")?;
    sent?;
    seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_random_placement_is_right_for_some_tasks() {
        for tasks in [4, 20, 100] {
            let wrong = misplaced(tasks);
            assert!((tasks / 4..=tasks * 3 / 4).contains(&wrong), "{wrong} of {tasks}");
            assert_eq!(places(tasks), places(tasks));
        }
    }
}
