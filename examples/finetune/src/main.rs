//! Fine-tunes MiniLM with PyTorch on a cluster that loses a node, and serves the result.
//!
//! 1. Two node processes start on this machine.
//! 2. `train.py` runs on both. One node is killed in the second epoch, and the other continues from the first checkpoint.
//! 3. A deployment serves the model to a thousand clients. Every third client leaves early.
//!
//! `make finetune`, or `cargo run --profile demo -p finetune` with `ACTINIC_PYTHON` set to an interpreter that has `transformers`.

mod service;

use std::{error::Error, ops::ControlFlow, path::PathBuf};

use actinic::{cluster::Cluster, prelude::*};
use actinic_python::Python;
use actinic_train::{PythonLoop, Trainer};
use clap::Parser;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const TOPICS: &str = include_str!("topics.py");

/// Fine-tunes and serves a classifier of texts, on a cluster that loses a node
#[derive(Parser)]
struct Arguments {
    /// The passes over the texts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    epochs: u32,
    /// Kills no node, and starts no service
    #[arg(long)]
    train_only: bool,
    /// The folder for the checkpoint and TensorBoard's curves. A later run resumes from it
    #[arg(long)]
    folder: Option<PathBuf>,
}

fn main() -> Outcome {
    let Arguments { epochs, train_only, folder } = Arguments::parse();
    let one_cpu: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(1).start(&[one_cpu; 2])?;
    let rt = Runtime::builder().address(cluster.address()).init()?;
    println!("1. A cluster of two nodes runs on this machine, as processes {:?}.", cluster.pids());

    println!("2. PyTorch trains on both.");
    let script = Python::script(include_str!("train.py")).with_module("topics", TOPICS).args((epochs,));
    let mut trainer = Trainer::new(2).min_workers(1).num_cpus(1);
    if let Some(folder) = folder {
        trainer = trainer.folder(folder);
    }
    let mut has_earlier_checkpoint = false;
    let mut kill_result = None;
    let finished = trainer.run_with(&PythonLoop::new(script), |report| {
        let saved = if report.checkpoint.is_some() { ", saved" } else { "" };
        println!(
            "   step {:>3} in a group of {}: loss {:.3}{saved}",
            report.step, report.workers, report.metrics["loss"]
        );
        if has_earlier_checkpoint && kill_result.is_none() && !train_only {
            let node = &mut cluster.nodes()[1];
            println!("   kill -9 {}: a node is lost, with its rank", node.pid());
            kill_result = Some(node.kill());
        }
        has_earlier_checkpoint |= report.checkpoint.is_some();
        ControlFlow::Continue(())
    })?;
    if let Some(Err(error)) = kill_result {
        return Err(error.into());
    }

    if !train_only {
        println!("3. A deployment serves the model.");
        let checkpoint = finished.checkpoint.ok_or("the script has saved nothing")?;
        let state = checkpoint.state()?;
        service::run(&rt, state)?;
    }
    rt.shutdown();
    Ok(())
}
