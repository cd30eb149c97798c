//! Sections about training: scripts of PyTorch in the trainer, beside `torchrun` and `torch.distributed.checkpoint`.

use std::{path::Path, process::Command};

use actinic::prelude::*;
use actinic_train::{Checkpoint, PythonLoop, Trainer};
use anyhow::{ensure, Context};
use serde::{de::DeserializeOwned, Deserialize};
use serde_json::{json, Value};

use crate::section::{figures_of, Section, Settings};

pub(crate) const SECTIONS: &[Section] = &[
    Section { name: "check/killed-rank", run: killed_rank },
    Section { name: "check/fsdp", run: fsdp },
    Section { name: "check/large-state", run: large_state },
    Section { name: "bench/steps", run: steps },
    Section { name: "bench/checkpoint", run: checkpoint },
];

const LOOPS: &str = "training_loops";

struct Trained<T> {
    output: T,
    restarts: u32,
    checkpoint: Checkpoint,
}

/// Runs a function of `training_loops.py` in the trainer.
fn train<T: DeserializeOwned + 'static>(
    settings: &Settings,
    trainer: &Trainer,
    function: &str,
    arguments: &Value,
) -> anyhow::Result<Trained<T>> {
    let python = settings.python(LOOPS, function).args(arguments.clone());
    let finished = trainer.run(&PythonLoop::new(python))?;
    Ok(Trained {
        output: finished.output.context("the run was stopped")?.decode()?,
        restarts: finished.restarts,
        checkpoint: finished.checkpoint.context("the loop has saved nothing")?,
    })
}

/// The command that runs a function of `training_loops.py` under `torchrun`.
fn torchrun(settings: &Settings, ranks: usize, function: &str, arguments: &Value) -> Command {
    let script = settings.script(&format!("{LOOPS}.py"));
    let mut command = Command::new(script.get_program());
    command.args(["-m", "torch.distributed.run", "--standalone", "--local-addr", "127.0.0.1"]);
    command.arg(format!("--nproc-per-node={ranks}")).args(script.get_args());
    command.args([function, &arguments.to_string()]);
    // The trainer gives the same to several ranks on a machine. Without it, `torchrun` warns.
    if ranks > 1 {
        command.env("OMP_NUM_THREADS", "1");
    }
    command
}

/// On a GPU, the ranks share one.
fn trainer(settings: &Settings, ranks: usize, folder: &Path) -> Trainer {
    let trainer = Trainer::new(ranks).folder(folder);
    if settings.is_on_gpu() {
        trainer.num_gpus(1.0 / ranks as f64)
    } else {
        trainer
    }
}

/// The key of the model in `ENCODERS`.
fn encoder(settings: &Settings) -> &str {
    if settings.quick {
        "tiny"
    } else {
        &settings.device
    }
}

fn killed_rank(settings: &Settings) -> anyhow::Result<()> {
    let _rt = Runtime::init()?;
    let run = |is_killed: bool| {
        let folder = tempfile::tempdir()?;
        let arguments = json!({"device": settings.device, "is_killed": is_killed});
        train::<String>(settings, &trainer(settings, 2, folder.path()), "survive", &arguments)
    };
    let calm = run(false)?;
    let disturbed = run(true)?;
    ensure!((calm.restarts, disturbed.restarts) == (0, 1), "{} and {} restarts", calm.restarts, disturbed.restarts);
    ensure!(calm.output == disturbed.output, "the kill has changed the weights");
    println!("rank 0 was killed during a save, and the last weights have the same bits as without a kill");
    Ok(())
}

/// One GPU allows only one rank of FSDP, so two ranks always run on the CPU.
fn fsdp(settings: &Settings) -> anyhow::Result<()> {
    let _rt = Runtime::init()?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("checkpoint.bin");
    let up_to = |step: u64, device: &str| json!({"device": device, "last_step": step, "file": file});

    let mut done = 0;
    if !settings.is_on_gpu() {
        let mut command = torchrun(settings, 2, "sharded", &up_to(2, "cpu"));
        let modules = settings.sources.join("../../libraries/train/src/python");
        command.env("ACTINIC_CHECKPOINT", &file).env("PYTHONPATH", modules).env("PYTHONDONTWRITEBYTECODE", "1");
        ensure!(figures_of::<u64>(&mut command)? == 0);
        done = 2;
    }
    let two = train::<u64>(settings, &Trainer::new(2).folder(folder.path()), "sharded", &up_to(4, "cpu"))?;
    ensure!((two.output, two.checkpoint.ranks()) == (done, 2), "two ranks have resumed after step {}", two.output);
    let one = train::<u64>(settings, &trainer(settings, 1, folder.path()), "sharded", &up_to(6, &settings.device))?;
    ensure!(one.output == 4, "one rank has resumed after step {}", one.output);
    println!("one rank on {} has resumed from the shards of two, with the weights of plain PyTorch", settings.device);
    Ok(())
}

fn large_state(settings: &Settings) -> anyhow::Result<()> {
    let _rt = Runtime::init()?;
    let folder = tempfile::tempdir()?;
    let size: u64 = if settings.quick && !settings.is_on_gpu() { 20 << 20 } else { (4 << 30) + (20 << 20) };
    let arguments = json!({"device": settings.device, "size": size, "folder": folder.path()});
    let saved = train::<bool>(settings, &trainer(settings, 1, folder.path()), "large_state", &arguments)?;
    // Without a folder, the rank reads through the caller.
    let resumed = Trainer::new(1).num_gpus(u8::from(settings.is_on_gpu())).resume_from(saved.checkpoint);
    ensure!(!saved.output && train::<bool>(settings, &resumed, "large_state", &arguments)?.output);
    println!("a state with a tensor of {} MiB is restored, and `torch.load` reads it", size >> 20);
    Ok(())
}

#[derive(Deserialize)]
struct Steps {
    rate: f64,
    loss: f64,
}

fn steps(settings: &Settings) -> anyhow::Result<()> {
    let _rt = Runtime::init()?;
    let (ranks, count, rounds) = match (settings.is_on_gpu(), settings.quick) {
        (true, true) => (1, 10, 1),
        (true, false) => (1, 200, 1),
        (false, true) => (2, 10, 1),
        (false, false) => (2, 24, 2),
    };
    println!("{count} steps of {ranks} ranks with one checkpoint; the peer calls `torch.save`");
    let mut ratio_sum = 0.0;
    for _ in 0..rounds {
        let folder = tempfile::tempdir()?;
        let arguments =
            json!({"device": settings.device, "size": encoder(settings), "count": count, "folder": folder.path()});
        let ours: Steps = train(settings, &trainer(settings, ranks, folder.path()), "steps", &arguments)?.output;
        let theirs: Steps = figures_of(&mut torchrun(settings, ranks, "steps", &arguments))?;
        // Attention on a GPU is not deterministic.
        let tolerance = if settings.is_on_gpu() { 0.05 } else { 1e-6 };
        ensure!((ours.loss / theirs.loss - 1.0).abs() < tolerance, "the losses are {} and {}", ours.loss, theirs.loss);
        println!("Actinic {:.2} steps a second, torchrun {:.2}", ours.rate, theirs.rate);
        ratio_sum += ours.rate / theirs.rate;
    }
    println!("{:.0} % of the rate of torchrun", 100.0 * ratio_sum / f64::from(rounds));
    Ok(())
}

#[derive(Deserialize)]
struct Checkpoints {
    bytes: u64,
    /// Ours is first.
    ways: Vec<Way>,
}

/// Times in seconds. Except for `first`, they are medians of the later saves.
#[derive(Deserialize)]
struct Way {
    name: String,
    first: f64,
    stall: f64,
    written: f64,
}

fn checkpoint(settings: &Settings) -> anyhow::Result<()> {
    let _rt = Runtime::init()?;
    let folder = tempfile::tempdir()?;
    let rounds = if settings.is_on_gpu() || settings.quick { 3 } else { 6 };
    let arguments =
        json!({"device": settings.device, "size": encoder(settings), "rounds": rounds, "folder": folder.path()});
    let Checkpoints { bytes, ways } =
        train(settings, &trainer(settings, 1, folder.path()), "checkpoints", &arguments)?.output;
    println!("a state of {} MB; `torch.save` does not sync its file", bytes / 1_000_000);
    println!(
        "{:<30} {:>12} {:>12} {:>14} {:>16}",
        "", "first stall", "later stalls", "until written", "our stall to it"
    );
    for Way { name, first, stall, written } in &ways {
        let [first, stall_ms, written] = [first, stall, written].map(|seconds| seconds * 1e3);
        println!("{name:<30} {first:>9.0} ms {stall_ms:>9.0} ms {written:>11.0} ms {:>14.2} ×", ways[0].stall / stall);
    }
    Ok(())
}
