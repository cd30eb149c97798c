//! Checks that a real GPU is detected and measured, and that it reaches its next user with its memory free.

use std::{
    process::Command,
    sync::Mutex,
    time::{Duration, Instant},
};

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{GpuRow, GpuWorkerRow, NodeRow, StateQuery},
};
use actinic_python::{Python, PythonProcess};
use anyhow::{ensure, Context};
use rustix::process::{kill_process, Pid, Signal};

use crate::section::{Section, Settings};

pub(crate) const SECTIONS: &[Section] = &[
    Section { name: "check/gpu-detection", run: |settings| on_gpu(settings, detection) },
    Section { name: "check/gpu-preset", run: |settings| on_gpu(settings, preset) },
    Section { name: "check/gpu-after-task", run: |settings| on_gpu(settings, after_task) },
    Section { name: "check/gpu-after-kill", run: |settings| on_gpu(settings, after_kill) },
];

/// Two users with this part of the memory do not fit together.
const PART: f64 = 0.6;
const PATIENCE: Duration = Duration::from_secs(60);

fn on_gpu(settings: &Settings, check: fn(&Settings) -> anyhow::Result<()>) -> anyhow::Result<()> {
    if !settings.is_on_gpu() {
        println!("skipped: it needs a GPU");
        return Ok(());
    }
    check(settings)
}

fn holder(settings: &Settings) -> Python {
    settings.python("resources", "Holder")
}

#[remote]
struct Model(PythonProcess);

#[remote]
impl Model {
    fn new(python: Python) -> Result<Self, actinic_python::Error> {
        PythonProcess::start(&python).map(Self)
    }

    fn devices(&mut self) -> Result<Vec<(String, String)>, actinic_python::Error> {
        self.0.call("devices", ())
    }

    fn take(&mut self, part: f64) -> Result<u64, actinic_python::Error> {
        self.0.call("take", (part,))
    }

    fn worker(&self) -> u32 {
        std::process::id()
    }
}

/// Takes memory, and keeps it after its end as a caching allocator does. The worker owns the returned object.
#[remote]
fn take_and_keep(python: Python) -> Result<ObjectRef<Bytes>, anyhow::Error> {
    static KEPT: Mutex<Option<PythonProcess>> = Mutex::new(None);
    let mut process = PythonProcess::start(&python)?;
    process.call::<u64>("take", (PART,))?;
    *KEPT.lock().expect("no thread panics with this lock") = Some(process);
    Ok(actinic::put(Bytes::from(vec![7; 1 << 20]))?)
}

fn start_cluster(resources: &[(&str, f64)]) -> anyhow::Result<(Cluster, Runtime)> {
    let cluster = Cluster::with_resources(&[resources])?;
    let rt = Runtime::builder().address(cluster.address()).init()?;
    Ok((cluster, rt))
}

/// The number of GPUs that an embedded runtime detects.
fn embedded_gpus() -> anyhow::Result<f64> {
    let began = Instant::now();
    let rt = Runtime::builder().init()?;
    let gpus = rt.cluster_resources().of("GPU").units();
    println!("an embedded runtime has {gpus} GPUs, and has started in {:.0?}", began.elapsed());
    Ok(gpus)
}

/// The number, the label and the figures of the GPUs agree with what PyTorch sees.
fn detection(settings: &Settings) -> anyhow::Result<()> {
    let gpus = embedded_gpus()?;
    ensure!(gpus >= 1.0, "no GPU is detected; does the loader find libnvidia-ml.so.1?");
    let (_cluster, rt) = start_cluster(&[("CPU", 2.0)])?;
    let state = rt.state();
    let node = state.list::<NodeRow>(&StateQuery::new())?.rows.remove(0);
    ensure!(node.resources.of("GPU").units() == gpus, "the node has {}", node.resources);
    let label = node.labels.get("gpu").context("the node has no label `gpu`")?;
    let model = Model::options().num_gpus(1).label_selector("gpu", label).remote(holder(settings));
    let devices = rt.get_timeout(model.devices(), PATIENCE)?;
    let [(name, uuid)] = &devices[..] else { anyhow::bail!("an actor with one GPU sees {devices:?}") };
    ensure!(name.replace(' ', "-") == *label, "the label of {name} is {label}");

    let taken = rt.get_timeout(model.take(0.1), PATIENCE)?;
    let rows = state.list::<GpuRow>(&StateQuery::new())?.rows;
    println!("{rows:?}");
    let gpu = rows.iter().find(|row| row.gpu == 0).context("the first GPU has no row")?;
    ensure!(gpu.uuid == *uuid, "PyTorch computes on {uuid}");
    let is_plausible = |bytes: Option<u64>| bytes.is_some_and(|bytes| (taken..2 * taken).contains(&bytes));
    ensure!(is_plausible(gpu.memory_used_bytes), "PyTorch has taken {taken} bytes");
    ensure!(state.prometheus()?.contains("actinic_gpu_memory_used_bytes{"), "the metrics lack the memory");
    match &state.list::<GpuWorkerRow>(&StateQuery::new())?.rows[..] {
        [] => println!("not checked: the memory of the actor, since the driver reports no process of this container"),
        [user] if is_plausible(user.memory_bytes) => println!("{user:?}"),
        users => anyhow::bail!("one actor has taken {taken} bytes, but the users are {users:?}"),
    }
    Ok(())
}

/// A variable that names one GPU too many adds no GPU. The section runs itself again with that variable.
fn preset(settings: &Settings) -> anyhow::Result<()> {
    const EXPECTED: &str = "EXPECTED_GPUS";
    let gpus = embedded_gpus()? as usize;
    if let Ok(expected) = std::env::var(EXPECTED) {
        ensure!(gpus.to_string() == expected, "the machine has {expected}");
        return Ok(());
    }
    ensure!(gpus > 0, "no GPU is detected");
    let names: Vec<String> = (0..=gpus).map(|index| index.to_string()).collect();
    println!("with CUDA_VISIBLE_DEVICES={}:", names.join(","));
    let mut again = Command::new(std::env::current_exe()?);
    again.arg("check/gpu-preset").args(settings.as_arguments());
    again.env("CUDA_VISIBLE_DEVICES", names.join(",")).env(EXPECTED, gpus.to_string());
    ensure!(again.status()?.success(), "the variable is believed");
    Ok(())
}

/// Starts an actor that takes most of the memory.
fn next_user(rt: &Runtime, settings: &Settings, after: &str) -> anyhow::Result<ModelHandle> {
    let began = Instant::now();
    let model = Model::options().num_gpus(1).remote(holder(settings));
    let taken = rt.get_timeout(model.take(PART), PATIENCE).with_context(|| format!("no room after {after}"))?;
    println!("{:.1?} after {after}, an actor has taken {} GiB", began.elapsed(), taken >> 30);
    Ok(model)
}

fn after_task(settings: &Settings) -> anyhow::Result<()> {
    let (_cluster, rt) = start_cluster(&[("CPU", 2.0), ("GPU", 1.0)])?;
    let object = rt.get_timeout(take_and_keep.options().num_gpus(1).remote(holder(settings)), PATIENCE)?;
    let _model = next_user(&rt, settings, "a task")?;
    ensure!(rt.get_timeout(&object, PATIENCE)?[..] == [7; 1 << 20], "the task's object has changed");
    Ok(())
}

fn after_kill(settings: &Settings) -> anyhow::Result<()> {
    let (_cluster, rt) = start_cluster(&[("CPU", 2.0), ("GPU", 1.0)])?;
    let first = next_user(&rt, settings, "the start")?;
    first.kill();
    let second = next_user(&rt, settings, "the kill of an actor")?;
    let worker = rt.get_timeout(second.worker(), PATIENCE)?;
    kill_process(Pid::from_raw(worker.try_into()?).context("the worker has no id")?, Signal::KILL)?;
    next_user(&rt, settings, "SIGKILL for an actor's worker")?;
    Ok(())
}
