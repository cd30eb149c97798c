//! Large objects in a cluster: read in place on one machine, and fetched by other nodes.

use std::hint::black_box;

use actinic::cluster::Cluster;
use actinic::prelude::*;
use actinic_bench_harness::cluster::Connected;

use super::cluster::{kept, kept_encrypted, FAR};
use super::node::PATIENCE;
use crate::floors::{each, memory, rate, socket, tls};
use crate::row::{Ctx, Goal, Outcome, Row, Unit};

/// The size of a large object on one node.
const OBJECT_BYTES: usize = memory::READ_BYTES;
/// The size of an object that is sent to other nodes.
const MOVED_BYTES: usize = 256 << 20;
/// A resource for each of the nodes in a broadcast.
const RECEIVERS: [&str; 3] = ["first", "second", "third"];
/// The number of large objects that are read in turn, each once. All fit into the smallest store.
const OBJECTS: usize = 4;

#[remote]
fn filled(numbers: usize) -> Tensor<i64> {
    Tensor::full([numbers], 7)
}

/// Reads one number.
#[remote]
fn first(x: Tensor<i64>) -> i64 {
    x.as_slice()[0]
}

/// Reads every number.
#[remote]
fn all(x: Tensor<i64>) -> i64 {
    memory::sum(x.as_slice())
}

pub(super) fn rows() -> Vec<Row> {
    let put = Goal {
        text: "80 % of a warm copy by as many threads",
        ratio: Some(0.8),
        of: Some(memory::COPY_WARM_THREADS.name),
        ..Goal::NONE
    };
    let get = Goal { text: "under 1 ms: no copy; one number is touched", figure: Some(1e-3), ..Goal::NONE };
    let moved = Goal { text: "80 % of one stream", ratio: Some(0.8), of: Some(socket::TCP_STREAM.name), ..Goal::NONE };
    let encrypted =
        Goal { text: "90 % of one encrypted stream", ratio: Some(0.9), of: Some(tls::STREAM.name), ..Goal::NONE };
    let spread = Goal {
        text: "the three together: 80 % of three streams at once",
        ratio: Some(0.8),
        of: Some(socket::TCP_THREE_STREAMS.name),
        ..Goal::NONE
    };
    let read = Goal { text: "80 % of a bare read", ratio: Some(0.8), ..Goal::NONE };
    let bare_read = || vec![&memory::READ_100_MB];
    let row = |name, unit, goal, measure, references| Row { name, unit, goal, measure, references };
    vec![
        row(
            "put 100 MB for workers",
            Unit::BytesPerSecond,
            put,
            put_shared,
            vec![&memory::COPY_WARM_THREADS, &memory::COPY_WARM],
        ),
        row("get a worker's 100 MB", Unit::Seconds, get, |ctx| get_shared(ctx, touch), vec![&socket::UNIX]),
        row(
            "get a worker's 100 MB and read it all",
            Unit::Seconds,
            read,
            |ctx| get_shared(ctx, memory::sum),
            bare_read(),
        ),
        row(
            "a task on another node of the machine touches 100 MB",
            Unit::Seconds,
            get,
            |ctx| on_same_machine(ctx, touch_far),
            vec![&socket::UNIX],
        ),
        row(
            "a task on another node of the machine reads all of 100 MB",
            Unit::Seconds,
            read,
            |ctx| on_same_machine(ctx, read_all_far),
            bare_read(),
        ),
        row(
            "256 MiB to another node",
            Unit::BytesPerSecond,
            moved,
            |ctx| to_another(ctx, kept),
            vec![&socket::TCP_STREAM, &socket::TCP_STREAMS],
        ),
        row(
            "256 MiB to another node, encrypted",
            Unit::BytesPerSecond,
            encrypted,
            |ctx| to_another(ctx, kept_encrypted),
            vec![&tls::STREAM, &socket::TCP_STREAM],
        ),
        row(
            "256 MiB to three nodes",
            Unit::BytesPerSecond,
            spread,
            to_three,
            vec![&socket::TCP_THREE_STREAMS, &socket::TCP_THREE_COPIES],
        ),
    ]
}

/// The bytes per second at which the driver puts an object into its node's memory.
fn put_shared(ctx: &mut Ctx) -> Outcome<f64> {
    let numbers = ctx.size(OBJECT_BYTES / 8);
    let tensor = Tensor::<i64>::full([numbers], 7);
    let runtime = kept(ctx)?;
    // Touches the memory, so that it is warm for the measured put.
    runtime.put(tensor.clone())?;
    rate(numbers * 8, || {
        let object = runtime.put(tensor.clone())?;
        black_box(object);
        Ok(())
    })
}

/// Submits a task that reads one number on the other node.
fn touch_far(object: &ObjectRef<Tensor<i64>>) -> ObjectRef<i64> {
    first.options().num_cpus(0.0).resource(FAR, 1.0).remote(object)
}

/// Submits a task that reads every number on the other node.
fn read_all_far(object: &ObjectRef<Tensor<i64>>) -> ObjectRef<i64> {
    all.options().num_cpus(0.0).resource(FAR, 1.0).remote(object)
}

fn touch(numbers: &[i64]) -> i64 {
    numbers[0]
}

/// The seconds that the driver needs to get a worker's object and pass it to `read`. Each repetition uses a different object.
fn get_shared(ctx: &mut Ctx, read: fn(&[i64]) -> i64) -> Outcome<f64> {
    let numbers = ctx.size(OBJECT_BYTES / 8);
    let runtime = kept(ctx)?;
    let mut made: Vec<ObjectRef<Tensor<i64>>> = Vec::new();
    for n in 0..OBJECTS {
        // The tasks run one at a time, so that every object is created on the driver's node.
        made.push(filled.remote(numbers));
        let (ready, _) = runtime.wait(&made[n..], 1, PATIENCE)?;
        if ready.is_empty() {
            return Err("the objects were not made in time".into());
        }
    }
    each(OBJECTS, || {
        for object in &made {
            let view = runtime.get(object)?;
            black_box(read(view.as_slice()));
        }
        Ok(())
    })
}

/// The bytes per second at which an object reaches a task on another node.
fn to_another(ctx: &mut Ctx, runtime_of: fn(&mut Ctx) -> Outcome<&Runtime>) -> Outcome<f64> {
    let numbers = ctx.size(MOVED_BYTES / 8);
    let runtime = runtime_of(ctx)?;
    // A first transfer sets up the connections and touches the memory.
    let warm_up = runtime.put(Tensor::full([numbers], 7))?;
    runtime.get(&touch_far(&warm_up))?;
    drop(warm_up);
    let object = runtime.put(Tensor::full([numbers], 7))?;
    rate(numbers * 8, || {
        runtime.get(&touch_far(&object))?;
        Ok(())
    })
}

/// The seconds of a task that runs on another node of the machine and takes an object from the driver's node. Each task takes a
/// different object.
fn on_same_machine(ctx: &mut Ctx, submit: fn(&ObjectRef<Tensor<i64>>) -> ObjectRef<i64>) -> Outcome<f64> {
    let numbers = ctx.size(OBJECT_BYTES / 8);
    let Connected { runtime, .. } = ctx.kept(|_| {
        let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0), (FAR, 1.0)]])?;
        Ok(Connected::to(cluster)?)
    })?;
    let objects = (0..OBJECTS).map(|_| runtime.put(Tensor::full([numbers], 7))).collect::<Result<Vec<_>, _>>()?;
    // A first task starts the worker and maps the memory.
    let warm_up = runtime.put(Tensor::full([numbers], 7))?;
    runtime.get(&submit(&warm_up))?;
    drop(warm_up);
    each(OBJECTS, || {
        for object in &objects {
            runtime.get(&submit(object))?;
        }
        Ok(())
    })
}

/// The total bytes per second that arrive when three nodes need an object at the same time. The nodes are processes of
/// one machine without separate network cards. So the limit is the throughput of three concurrent streams.
fn to_three(ctx: &mut Ctx) -> Outcome<f64> {
    let numbers = ctx.size(MOVED_BYTES / 8);
    let Connected { runtime, .. } = ctx.kept(|_| {
        let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]])?;
        for name in RECEIVERS {
            cluster.add_node_apart(&[("CPU", 1.0), (name, 1.0)])?;
        }
        Ok(Connected::to(cluster)?)
    })?;
    let touch_everywhere = |x: &ObjectRef<Tensor<i64>>| -> Vec<ObjectRef<i64>> {
        RECEIVERS.iter().map(|name| first.options().num_cpus(0.0).resource(name, 1.0).remote(x)).collect()
    };
    let warm_up = runtime.put(Tensor::full([numbers], 7))?;
    runtime.get(&touch_everywhere(&warm_up))?;
    drop(warm_up);
    let object = runtime.put(Tensor::full([numbers], 7))?;
    rate(RECEIVERS.len() * numbers * 8, || {
        runtime.get(&touch_everywhere(&object))?;
        Ok(())
    })
}
