//! Entities in memory, compared with actors.

use std::{collections::HashMap, sync::RwLock};

use actinic::{cluster::Cluster, prelude::*, RuntimeBuilder};
use actinic_bench_harness::timing;

use crate::{compare, record, record_rates, resident_bytes, Outcome, Scale};

const RECEIVERS: u64 = 4;

/// Calls the receiver with this index.
type Call<'a> = dyn Fn(usize) -> ObjectRef<u64> + 'a;

#[remote(entity)]
struct Device(u64);

#[remote]
impl Device {
    fn new(_id: u64) -> Self {
        Self(0)
    }

    fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    fn record(&mut self, sensor: String, value: u64) -> u64 {
        self.0 += sensor.len() as u64 + value;
        self.0
    }
}

#[remote]
struct Counter(u64);

#[remote]
impl Counter {
    fn new() -> Self {
        Self(0)
    }

    fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    fn record(&mut self, sensor: String, value: u64) -> u64 {
        self.0 += sensor.len() as u64 + value;
        self.0
    }
}

/// Calls per second, with `window` calls at a time.
fn rate(count: u64, window: u64, mut call: impl FnMut() -> ObjectRef<u64>) -> Outcome<f64> {
    let rounds = count.div_ceil(window);
    timing::rate(rounds * window, || {
        for _ in 0..rounds {
            if window == 1 {
                call().get()?;
            } else {
                let calls: Vec<_> = (0..window).map(|_| call()).collect();
                actinic::get(calls)?;
            }
        }
        Ok(())
    })
}

pub(crate) fn activations(scale: Scale) -> Outcome {
    let _rt = Runtime::builder().storage("control-store").init()?;
    let count = scale.of(100_000);
    let mut next_id: u64 = 0;
    let before = resident_bytes();
    let mut actors = Vec::new();
    let entity_rate = rate(count, 500, || {
        let id = next_id;
        next_id += 1;
        Device::of(id).add()
    })?;
    let bytes = resident_bytes().saturating_sub(before) / count;
    let floor = rate(count, 500, || {
        actors.push(Counter::remote());
        actors[actors.len() - 1].add()
    })?;
    compare(&format!("activate {count} entities, {bytes} bytes each"), entity_rate, "create and call actors", floor);
    record_rates("activate entities", entity_rate, floor)?;
    record("memory of an entity", bytes as f64, "B")
}

/// Calls to receivers that are picked at random from a large set. Most receivers are not in the processor's cache.
pub(crate) fn crowd(scale: Scale) -> Outcome {
    crowd_in(Runtime::builder(), "embedded", scale.of(100_000), scale)
}

/// Like [`crowd`], but on a cluster. It has fewer receivers, since each actor of a cluster takes several writes to the control store.
pub(crate) fn remote_crowd(scale: Scale) -> Outcome {
    let cluster = Cluster::local(1)?;
    crowd_in(Runtime::builder().address(cluster.address()), "cluster", scale.of(20_000), scale)
}

/// Compares the rates of two kinds of calls, each to a random one of `receivers`.
fn compare_any(
    scale: Scale,
    row: &str,
    floor_name: &str,
    receivers: usize,
    call: &Call<'_>,
    floor: &Call<'_>,
) -> Outcome {
    let measure = |measured: &Call<'_>| rate(scale.of(5_000), 1, || measured(fastrand::usize(..receivers)));
    scale.compare_blocks(row, floor_name, || scale.block([&|| measure(call), &|| measure(floor)]))
}

fn crowd_in(builder: RuntimeBuilder, place: &str, count: u64, scale: Scale) -> Outcome {
    let _rt = builder.storage("control-store").init()?;
    let mut devices = Vec::new();
    let mut counters = Vec::new();
    for id in 0..count {
        // Each receiver starts right after its handle is made, so entities and actors are equally far from their handles in memory.
        let device = Device::of(id);
        actinic::get([device.add(), device.add()])?;
        let counter = Counter::remote();
        actinic::get([counter.add(), counter.add()])?;
        devices.push(device);
        counters.push(counter);
    }
    let counters_by_index: HashMap<_, _> = counters.iter().cloned().enumerate().collect();
    let table = RwLock::new(counters_by_index);
    let look_up = |at: usize| table.read().unwrap_or_else(|poisoned| poisoned.into_inner())[&at].clone();
    let receivers = devices.len();
    let row = format!("call any of {count} entities, {place}");
    compare_any(scale, &row, "an actor", receivers, &|at| devices[at].add(), &|at| counters[at].add())?;
    let row = "  with `of(key)` for each call";
    let by_key = |at: usize| Device::of(at as u64).add();
    compare_any(scale, row, "an actor in a locked table", receivers, &by_key, &|at| look_up(at).add())?;
    for (device, counter) in devices.iter().zip(&mut counters) {
        device.raw().stop().get()?;
        actinic::get([device.add(), device.add()])?;
        *counter = Counter::remote();
        actinic::get([counter.add(), counter.add()])?;
    }
    let row = "  through handles that have outlived a passivation";
    compare_any(scale, row, "an actor", receivers, &|at| devices[at].add(), &|at| counters[at].add())
}

/// The rate of `count` calls to one randomly picked receiver, after a warm-up of one window of calls.
fn rate_of_one(count: u64, window: u64, call: &Call<'_>) -> Outcome<f64> {
    let at = fastrand::usize(..RECEIVERS as usize);
    rate(window, window, || call(at))?;
    rate(count, window, || call(at))
}

pub(crate) fn calls(scale: Scale) -> Outcome {
    let cluster = Cluster::local(1)?;
    for (place, count) in [("embedded", 10_000), ("cluster", 3_000)] {
        let mut builder = Runtime::builder().storage("control-store");
        if place == "cluster" {
            builder = builder.address(cluster.address());
        }
        let _rt = builder.init()?;
        let count = scale.of(count);
        // The measurements use several receivers of each kind, since a receiver's place in memory can change its rate by a few percent.
        let devices: Vec<_> = (0..RECEIVERS).map(Device::of).collect();
        let counters: Vec<_> = (0..RECEIVERS).map(|_| Counter::remote()).collect();
        let controls: Vec<_> = (0..RECEIVERS).map(|_| Counter::remote()).collect();
        for window in [1, 1_000] {
            let compare = |row: &str, call: &Call<'_>, floor: &Call<'_>| {
                let of_call = || rate_of_one(count, window, call);
                let of_floor = || rate_of_one(count, window, floor);
                scale.compare_blocks(row, "an actor", || scale.block([&of_call, &of_floor]))
            };
            let floor = |at: usize| counters[at].add();
            compare(&format!("call an entity, {place}, {window} at a time"), &|at| devices[at].add(), &floor)?;
            compare("  with `of(key)` for each call", &|at| Device::of(at as u64).add(), &floor)?;
            let with_args = |at: usize| counters[at].record("temperature", 21_u64);
            compare("  with two arguments", &|at| devices[at].record("temperature", 21_u64), &with_args)?;
            compare("  control: another actor", &|at| controls[at].add(), &floor)?;
        }
    }
    Ok(())
}
