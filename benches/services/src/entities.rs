//! Entities in memory, beside actors.

use std::time::Instant;

use actinic::{cluster::Cluster, prelude::*};

use crate::{compare, compare_rounds, resident_bytes, Outcome, Scale};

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
    let (began, rounds) = (Instant::now(), count.div_ceil(window));
    for _ in 0..rounds {
        match window {
            1 => drop(call().get()?),
            _ => drop(actinic::get((0..window).map(|_| call()).collect::<Vec<_>>())?),
        }
    }
    Ok((rounds * window) as f64 / began.elapsed().as_secs_f64())
}

pub(crate) fn activations(scale: Scale) -> Outcome {
    let (_rt, count, mut ids) = (Runtime::builder().storage("control-store").init()?, scale.of(100_000), 0..);
    let (before, mut actors) = (resident_bytes(), Vec::new());
    let entities = rate(count, 500, || Device::of(ids.next().unwrap_or_default()).add())?;
    let bytes = resident_bytes().saturating_sub(before) / count;
    let floor = rate(count, 500, || {
        actors.push(Counter::remote());
        actors[actors.len() - 1].add()
    })?;
    compare(&format!("activate {count} entities, {bytes} bytes each"), entities, "create and call actors", floor);
    Ok(())
}

pub(crate) fn calls(scale: Scale) -> Outcome {
    let cluster = Cluster::local(1)?;
    for (place, count) in [("embedded", 50_000), ("cluster", 10_000)] {
        let builder = Runtime::builder().storage("control-store");
        let _rt = if place == "cluster" { builder.address(cluster.address()) } else { builder }.init()?;
        let (device, counter, count) = (Device::of(1), Counter::remote(), scale.of(count));
        actinic::get([device.add(), counter.add()])?;
        for window in [1, 1_000] {
            let [kept, by_key, floor, with_args, floor_with_args] = scale.in_rounds(
                61,
                [
                    &mut || rate(count, window, || device.add()),
                    &mut || rate(count, window, || Device::of(1).add()),
                    &mut || rate(count, window, || counter.add()),
                    &mut || rate(count, window, || device.record("temperature", 21_u64)),
                    &mut || rate(count, window, || counter.record("temperature", 21_u64)),
                ],
            )?;
            compare_rounds(&format!("call an entity, {place}, {window} at a time"), &kept, "an actor", &floor);
            compare_rounds("  with `of(key)` for each call", &by_key, "an actor", &floor);
            compare_rounds("  with two arguments", &with_args, "an actor", &floor_with_args);
        }
    }
    Ok(())
}
