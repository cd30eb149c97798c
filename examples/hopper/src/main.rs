//! Tunes, trains and serves a policy for a MuJoCo robot, on a cluster that loses a node.
//!
//! 1. Three node processes start on this machine.
//! 2. A search compares settings of PPO in short trials.
//! 3. PPO trains with the best settings, from Python simulators on all nodes. One node is killed on the way.
//! 4. A deployment serves the exported policy. The program plays an episode, and asks the service for each action.
//!
//! `make hopper`, or `cargo run --profile demo -p hopper` with `ACTINIC_PYTHON` set to an interpreter that has `gymnasium[mujoco]`.

mod search;
mod service;

use std::{
    error::Error,
    path::{Path, PathBuf},
};

use actinic::{cluster::Cluster, prelude::*};
use actinic_rl::{
    env::Spaces,
    ppo::{Ppo, PpoOptions, PpoSettings},
    Point, Policy, Training,
};
use clap::Parser;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const NODES: usize = 3;

/// Tunes, trains and serves a policy, on a cluster that loses a node
#[derive(Parser)]
struct Arguments {
    /// The environment, such as gymnasium:HalfCheetah-v5
    #[arg(long, default_value = "gymnasium:Hopper-v5")]
    env: String,
    /// The steps of the training
    #[arg(long, default_value_t = 1_000_000, default_value_if("quick", "true", "8000"))]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    steps: u64,
    /// The seed of the search and of the training
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Tiny sizes: shows that all runs, and learns little
    #[arg(long)]
    quick: bool,
    /// Trains in this process with the standard settings: no search, cluster or service
    #[arg(long, conflicts_with = "serve")]
    train_only: bool,
    /// Keeps serving after the episode
    #[arg(long)]
    serve: bool,
    /// The folder of the results, from which a run resumes. The default is below actinic-data
    #[arg(long)]
    out: Option<PathBuf>,
}

impl Arguments {
    fn folder(&self) -> PathBuf {
        let Self { env, steps, seed, .. } = self;
        let env = env.replace(|letter: char| !letter.is_alphanumeric() && letter != '.', "-");
        let kind = if self.train_only { "standard" } else { "tuned" };
        self.out.clone().unwrap_or_else(|| format!("actinic-data/{env}-{kind}-{steps}-steps-seed-{seed}").into())
    }
}

fn main() -> Outcome {
    let arguments = Arguments::parse();
    let folder = arguments.folder();
    let settings = PpoSettings { seed: arguments.seed, ..PpoSettings::for_control(&arguments.env) };
    if arguments.train_only {
        let _rt = Runtime::init()?;
        return train(settings, arguments.steps, &folder, |_| ());
    }

    let one_cpu: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[one_cpu; NODES])?;
    let rt = Runtime::builder().address(cluster.address()).init()?;
    println!("1. A cluster of {NODES} nodes runs on this machine, as processes {:?}.", cluster.pids());
    let spaces = Spaces::of(&arguments.env)?;
    println!("   An observation of {} has the shape {:?}.\n", arguments.env, spaces.shape);

    println!("2. A search compares learning rates and values of lambda.");
    let settings = search::best_settings(settings, arguments.quick, &folder.join("search"))?;

    println!("\n3. PPO trains for {} steps, with a simulation actor on each node.", arguments.steps);
    let settings = PpoSettings { actors: NODES, rollouts: NODES, envs: 6, ..settings };
    let mut kill_result = None;
    train(settings, arguments.steps, &folder, |point| {
        let is_midway = (arguments.steps / 4..arguments.steps).contains(&point.steps);
        if kill_result.is_none() && is_midway {
            let node = &mut cluster.nodes()[NODES - 1];
            println!("   kill -9 {}: a node is lost, with its simulator", node.pid());
            kill_result = Some(node.kill());
        }
    })?;
    if let Some(Err(error)) = kill_result {
        return Err(error.into());
    }

    let policy = Policy::load(folder.join("policy.safetensors"))?;
    let example = serde_json::to_string(&vec![0; policy.observation_width()])?;
    let url = service::start(&rt, policy)?;
    println!("\n4. Two replicas serve the best policy:\n   curl {url} --json '{example}'");
    service::play(&url, &arguments.env, arguments.seed)?;
    if arguments.serve {
        println!("\nThe service keeps running. Press Enter to end it.");
        std::io::stdin().read_line(&mut String::new())?;
    }
    rt.shutdown();
    Ok(())
}

/// The mean return with exploration, as text.
fn training_return_text(point: &Point) -> String {
    match point.training_return {
        Some(mean) => format!("{mean:.1}"),
        None => "none".to_owned(),
    }
}

fn train(settings: PpoSettings, steps: u64, folder: &Path, mut on_point: impl FnMut(&Point)) -> Outcome {
    // The target return is infinite, so only `steps_max` ends the training.
    let training = Training {
        steps_max: steps,
        evaluate_every: steps / 20,
        episodes: 4,
        folder: Some(folder.to_owned()),
        ..Training::until(f32::INFINITY)
    };
    let mut ppo = Ppo::with_options(settings, PpoOptions::for_control(steps))?;
    let outcome = training.run(&mut ppo, |point| {
        println!("{point}   with exploration {:>8}", training_return_text(point));
        on_point(point);
    })?;
    let last = outcome.curve.points.last().ok_or("the curve is empty")?;
    let best = outcome.curve.points.iter().map(|point| point.mean_return).fold(f32::MIN, f32::max);
    println!(
        "   After {} steps, the return with exploration is {}. The best policy has {best:.1}.",
        last.steps,
        training_return_text(last)
    );
    println!("   The learning curve is {}.", folder.join("curve.svg").display());
    Ok(())
}
