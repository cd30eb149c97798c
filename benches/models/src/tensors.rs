//! Tensors between Python actors: their types, results that stay on their device, and the time for 1 GiB of weights.

use std::time::Instant;

use actinic::{cluster::Cluster, prelude::*};
use actinic_bench_harness::stats::median;
use actinic_python::{Error, Python, PythonActor, PythonActorHandle, Value};
use anyhow::{ensure, Result};
use half::bf16;
use serde::de::DeserializeOwned;

use crate::section::{figures_of, Section, Settings};

pub(crate) const SECTIONS: &[Section] = &[
    Section { name: "check/tensor-types", run: check_types },
    Section { name: "check/kept-results", run: check_kept_results },
    Section { name: "check/device-errors", run: check_device_errors },
    Section { name: "bench/weights", run: bench_weights },
];

/// With this width, a layer has 8 MiB.
const WIDTH: usize = 2_048;
const LAYER_BYTES: usize = 2 * WIDTH * WIDTH;

fn get<T: DeserializeOwned + 'static>(result: ObjectRef<Value>) -> Result<T> {
    Ok(result.get()?.decode()?)
}

/// A node with the processors and GPUs of this machine, and its driver.
fn start_cluster(settings: &Settings) -> Result<(Runtime, Cluster)> {
    let cpus = std::thread::available_parallelism()?.get() as f64;
    let cluster = Cluster::with_resources(&[&[("CPU", cpus), ("GPU", f64::from(settings.is_on_gpu()))]])?;
    Ok((Runtime::builder().address(cluster.address()).init()?, cluster))
}

fn start(settings: &Settings, python: Python) -> PythonActorHandle {
    PythonActor::options().num_gpus(if settings.is_on_gpu() { 0.25 } else { 0.0 }).remote(python)
}

fn weights(settings: &Settings, layers: usize) -> Python {
    settings.python("tensors", "Weights").args((settings.device.clone(), layers, WIDTH))
}

fn check_types(settings: &Settings) -> Result<()> {
    let _rt = Runtime::init()?;
    let samples = || start(settings, settings.python("tensors", "Samples").args((settings.device.clone(),)));
    let writer = samples();
    let reader = samples();
    let ways =
        [(writer.call("all", ()), "cpu".to_owned()), (writer.call_on_device("all", ()), settings.device.clone())];
    for (all, device) in ways {
        let differences: Vec<String> = get(reader.call("differences", (all, device)))?;
        ensure!(differences.is_empty(), "these tensors have changed: {differences:?}");
    }
    for small in [writer.call("small", ()), writer.call_on_device("small", ())] {
        let (numbers, truths): (Tensor<bf16>, Vec<bool>) = get(small)?;
        ensure!(numbers == Tensor::from_vec([1, 2], vec![bf16::from_f32(1.5), bf16::from_f32(-2.0)])?);
        ensure!(truths == [true, false]);
    }
    Ok(())
}

fn check_kept_results(settings: &Settings) -> Result<()> {
    const LAYERS: usize = 4;
    let (_rt, _cluster) = start_cluster(settings)?;
    // CUDA's IPC cannot export the memory of this allocator, so its readers use the store, as those of another machine do.
    let unexported = weights(settings, LAYERS).env_var("PYTORCH_CUDA_ALLOC_CONF", "expandable_segments:True");
    let writers = [start(settings, weights(settings, LAYERS)), start(settings, unexported)];
    let reader = start(settings, weights(settings, LAYERS));
    for writer in &writers {
        let allocated = || get::<usize>(writer.call("allocated_bytes", ()));
        writer.call("step", ());
        let before = allocated()?;
        let kept = writer.call_on_device("state_dict", ());
        writer.call("step", (true,));
        ensure!(allocated()? == before + LAYERS * LAYER_BYTES);
        for actor in [&reader, writer] {
            ensure!(get::<Vec<String>>(actor.call("devices_of", (kept.clone(),)))? == [settings.device.clone()]);
            actor.call("load", (kept.clone(),)).get()?;
            ensure!(get::<Vec<f64>>(actor.call("steps", ()))? == [1.0], "a later step has changed the result");
        }
        drop(kept);
        let began = Instant::now();
        while allocated()? != before {
            ensure!(began.elapsed() < Duration::from_secs(60), "the result was not freed");
        }
    }

    let [writer, _] = writers;
    let lost = writer.call_on_device("state_dict", ());
    lost.get()?;
    writer.restart();
    writer.call("wait", ()).get()?;
    let error = reader.call("load", (lost,)).get().err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(error.contains("has restarted"), "the result of an ended process gave: {error}");
    ensure!(get::<Vec<f64>>(reader.call("steps", ()))? == [1.0]);
    Ok(())
}

fn check_device_errors(settings: &Settings) -> Result<()> {
    let (_rt, _cluster) = start_cluster(settings)?;
    let actor = start(settings, weights(settings, 1));
    actor.call("step", ());
    ensure!(actor.call("allocate", (1_u64 << 50,)).get().is_err());
    ensure!(get::<Vec<f64>>(actor.call("steps", ()))? == [1.0], "a lack of memory has ended the process");

    let Err(error) = actor.call("look_up", (WIDTH,)).get() else { anyhow::bail!("a token beyond the table was found") };
    let is_permanent = matches!(error.downcast_ref(), Some(Error::Device { .. }));
    ensure!(is_permanent == settings.is_on_gpu(), "{error}");
    let steps = if is_permanent { 0.0 } else { 1.0 };
    ensure!(get::<f64>(actor.call("look_up", (0,)))? == steps * WIDTH as f64);
    Ok(())
}

/// The median of the rounds after the first, which also warms up memory.
fn median_ms(seconds: Vec<f64>) -> f64 {
    1e3 * median(seconds[1..].to_vec())
}

fn bench_weights(settings: &Settings) -> Result<()> {
    const ROUNDS: usize = 6;
    let layers = if settings.quick { 4 } else { 128 };
    let (rt, cluster) = start_cluster(settings)?;
    let writer = start(settings, weights(settings, layers));
    let reader = start(settings, weights(settings, layers));
    reader.call("wait", ()).get()?;
    let measure = |send: &dyn Fn() -> ObjectRef<Value>| -> Result<f64> {
        let mut seconds = Vec::new();
        for _ in 0..ROUNDS {
            writer.call("step", ()).get()?;
            let began = Instant::now();
            reader.call("load", (send(),)).get()?;
            seconds.push(began.elapsed().as_secs_f64());
            ensure!(get::<Vec<f64>>(reader.call("steps", ()))? == get::<Vec<f64>>(writer.call("steps", ()))?);
        }
        Ok(median_ms(seconds))
    };
    let through_store = measure(&|| writer.call("state_dict", ()))?;
    let on_device = measure(&|| writer.call_on_device("state_dict", ()))?;
    drop((writer, reader, rt, cluster));

    let peer = |mut command: std::process::Command, name: &str| -> Result<f64> {
        command.args([name, &settings.device]).args([layers, WIDTH, ROUNDS].map(|number| number.to_string()));
        figures_of(&mut command).map(median_ms)
    };
    println!(
        "{} MiB of bf16 in {layers} tensors, from one process into the layers of another:",
        (layers * LAYER_BYTES) >> 20
    );
    println!("  Actinic, `call`: {through_store:.1} ms");
    println!("  Actinic, `call_on_device`: {on_device:.1} ms");
    let ours = if settings.is_on_gpu() { on_device } else { through_store };
    let report =
        |name: &str, theirs: f64| println!("  {name}: {theirs:.1} ms; Actinic takes {:.3} times that", ours / theirs);
    report("torch.multiprocessing, new tensors", peer(settings.script("tensors_peers.py"), "new")?);
    report("torch.multiprocessing, tensors that stay shared", peer(settings.script("tensors_peers.py"), "shared")?);
    if !settings.without_ray {
        let mut ray = settings.script("../local_ray.py");
        ray.arg(settings.sources.join("tensors_peers.py"));
        report("Ray's object store", peer(ray, "ray")?);
    }
    Ok(())
}
