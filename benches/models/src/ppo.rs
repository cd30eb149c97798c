//! PPO with a module of PyTorch: CartPole through faults, its objective, and Pong beside a single process.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use actinic::{cluster::Cluster, prelude::*};
use actinic_bench_harness::{
    machine::cores,
    table::{print_header, print_row},
};
use actinic_python::Python;
use actinic_rl::{
    env::{Envs, Observations},
    network::{ArrayView2, NetworkKind, NetworkRequest},
    ppo::{Decay, Ppo, PpoOptions, PpoSettings},
    register_network, with_settings, Algorithm, Failure, Policy, Training,
};
use actinic_serve::{Deployment, Version};
use anyhow::{ensure, Context};
use futures::{executor::block_on, future::try_join_all};
use rustix::process::{kill_process, Pid, Signal};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::section::{figures_of, Section, Settings};

pub(crate) const SECTIONS: &[Section] = &[
    Section { name: "check/ppo-faults", run: check_faults },
    Section { name: "check/ppo-objective", run: check_objective },
    Section { name: "bench/ppo", run: bench },
];

const PONG: &str = "ALE/Pong-v5";
const PONG_ENTROPY: f32 = 0.01;

/// The settings of the network `models`: a class of `ppo_networks.py`, and its further arguments.
#[derive(Serialize, Deserialize)]
struct Network {
    sources: PathBuf,
    class: String,
    args: Vec<PathBuf>,
}

fn describe(request: &NetworkRequest) -> Result<Python, Failure> {
    let Network { sources, class, args } = request.settings()?;
    Ok(Python::module("ppo_networks", class).import_path(sources).args(args))
}

register_network!(NetworkKind::torch("models", describe));

fn gpus(settings: &Settings) -> f64 {
    f64::from(settings.is_on_gpu())
}

fn options(settings: &Settings, class: &str, args: Vec<PathBuf>) -> anyhow::Result<PpoOptions> {
    let network = Network { sources: settings.sources.clone(), class: class.to_owned(), args };
    Ok(PpoOptions::default().network(with_settings("models", &network)?).num_gpus(gpus(settings)))
}

/// The processes that have taken a gradient step. Each must have done so on the chosen device.
fn learners(settings: &Settings, journal: &Path) -> anyhow::Result<Vec<Pid>> {
    let mut learners = Vec::new();
    for line in fs::read_to_string(journal)?.lines() {
        let (pid, device) = line.split_once(' ').context("a line of the journal has two words")?;
        ensure!(device == settings.device, "the module has learned on {device}");
        learners.push(Pid::from_raw(pid.parse()?).context("a process has an id above 0")?);
    }
    Ok(learners)
}

#[remote]
struct Player(Policy);

#[remote]
impl Player {
    fn new(path: PathBuf) -> actinic_rl::Result<Self> {
        Policy::load(path).map(Self)
    }

    fn act(&self, observations: Vec<[f32; 4]>) -> Vec<f32> {
        self.0.act(ArrayView2::from(&observations[..]))
    }
}

/// The mean return of the first episode in each of eight instances of CartPole, with the actions of a deployment.
fn served_return(settings: &Settings, path: PathBuf) -> anyhow::Result<f32> {
    let gpus = gpus(settings);
    let create = move || Player::options().num_gpus(gpus).remote(path.clone());
    let version = Version::batched(8, create, |player, observations: Vec<[f32; 4]>| player.act(observations));
    let deployment = Deployment::builder("policy", version).start()?;
    let mut envs = Envs::new("CartPole-v1", 8, 1)?;
    let mut returns = [None; 8];
    while returns.contains(&None) {
        let Observations::Floats(numbers) = envs.observations() else { anyhow::bail!("CartPole has floats") };
        let (observations, _) = numbers.as_chunks();
        let actions = block_on(try_join_all(observations.iter().map(|observation| deployment.call(*observation))))?;
        envs.step(&actions)?;
        for episode in envs.episodes() {
            returns[episode.index].get_or_insert(episode.total_reward);
        }
    }
    Ok(returns.iter().flatten().sum::<f32>() / 8.0)
}

/// A cluster solves CartPole, although it loses a node with a simulator and the learner's process. A deployment then plays the result.
fn check_faults(settings: &Settings) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let journal = folder.path().join("journal");
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", gpus(settings))], &[("CPU", 1.0)]])?;
    let _rt = Runtime::builder().address(cluster.address()).init()?;
    let ppo_settings = PpoSettings { actors: 4, ..PpoSettings::for_env("CartPole-v1") };
    let mut ppo = Ppo::with_options(ppo_settings, options(settings, "Perceptrons", vec![journal.clone()])?)?;
    ppo.iterate()?;
    cluster.nodes()[1].kill()?;
    ppo.iterate()?;
    ppo.iterate()?;
    let killed = *learners(settings, &journal)?.last().context("no process has learned")?;
    kill_process(killed, Signal::KILL)?;

    let training =
        Training { steps_max: 300_000, episodes: 12, folder: Some(folder.path().to_owned()), ..Training::until(495.0) };
    let outcome = training.run(&mut ppo, |point| println!("{point}"))?;
    ensure!(outcome.is_solved, "CartPole is not solved");
    ensure!(learners(settings, &journal)?.last() != Some(&killed), "the learner was not replaced");
    drop(ppo);
    let served = served_return(settings, folder.path().join("policy.safetensors"))?;
    println!("the served policy has the mean return {served}");
    ensure!(served >= 400.0, "the served policy plays badly");
    Ok(())
}

/// Python computes the same probabilities as the simulators, and a restored learner continues with the state of Adam.
fn check_objective(settings: &Settings) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let _rt = Runtime::builder().num_gpus(gpus(settings)).init()?;
    let options = options(settings, "Perceptrons", vec![folder.path().join("journal")])?;
    let options = options.age_max(0).normalize_observations(false).entropy(0.01, Decay::None);
    // Continuous actions with truncated episodes, and discrete actions with masks. Taxi has six actions, and allows four at most.
    let normal_entropy = 1.419 - 0.5;
    for (env, entropies) in [
        ("Pendulum-v1", normal_entropy - 0.02..normal_entropy + 0.02),
        (r#"gymnasium:Taxi-v4{"action_masks":true}"#, 0.7..1.4),
    ] {
        // With one gradient step in each update, all ratios are 1.
        let ppo_settings = PpoSettings { epochs: 1, horizon: 80, minibatch: 1 << 20, ..PpoSettings::for_env(env) };
        let rate = ppo_settings.learning_rate;
        let mut ppo = Ppo::with_options(ppo_settings, options.clone())?;
        // The median change of the parameters that an update changes, in units of the learning rate.
        let update = |ppo: &mut Ppo| -> anyhow::Result<f32> {
            let before = ppo.policy().parameters.to_vec();
            ppo.iterate()?;
            let metrics = ppo.metrics();
            ensure!(metrics["kl"].abs() < 1e-6 && metrics["clip_fraction"] == 0.0, "{env}: {metrics:?}");
            ensure!(entropies.contains(&metrics["entropy"]), "{env}: {metrics:?}");
            let changes = before.iter().zip(ppo.policy().parameters.as_slice()).map(|(old, new)| (old - new).abs());
            let mut changes: Vec<f32> = changes.filter(|change| *change > 0.0).collect();
            changes.sort_by(f32::total_cmp);
            Ok(changes.get(changes.len() / 2).context("no parameter has changed")? / rate)
        };
        // Adam's first step moves each parameter by the learning rate. Later steps are shorter, as gradients differ.
        let first = update(&mut ppo)?;
        update(&mut ppo)?;
        update(&mut ppo)?;
        let state = ppo.save();
        ppo.restore(state);
        let restored = update(&mut ppo)?;
        println!("{env}: all ratios are 1; Adam's steps are {first:.3} at first, and {restored:.3} after a restore");
        ensure!((first - 1.0).abs() < 0.01 && restored < 0.97, "the steps of Adam are wrong");
    }
    Ok(())
}

/// A vector environment of `ppo_peer.py`.
#[derive(Clone, Copy, Serialize)]
struct Peer {
    /// A class of Gymnasium, or `AtariVectorEnv` of ale-py, which runs in C++.
    class: &'static str,
    envs: usize,
    updates: usize,
    /// Whether `malloc` keeps freed memory, as it does in Actinic's learner on the CPU. Such peers come last.
    keeps_memory: bool,
}

/// Returns the steps a second from which PPO has learned, over `updates` updates.
fn steps_per_second(settings: &Settings, pong: &PpoSettings, updates: usize) -> anyhow::Result<f64> {
    let _rt = Runtime::builder().num_gpus(gpus(settings)).init()?;
    let options = options(settings, "NatureCnn", Vec::new())?.entropy(PONG_ENTROPY, Decay::None);
    let mut ppo = Ppo::with_options(pong.clone(), options)?;
    // After these updates, as many rollouts are under way as at the end.
    for _ in 0..pong.actors.div_ceil(pong.rollouts) {
        ppo.iterate()?;
    }
    let began = Instant::now();
    for _ in 0..updates {
        ppo.iterate()?;
    }
    let seconds = began.elapsed().as_secs_f64();
    let metrics = ppo.metrics();
    println!("the last update of Actinic: {metrics:?}");
    let is_sound = metrics["epochs"] == pong.epochs as f32 && metrics["kl"] < 0.1 && metrics["value_loss"].is_finite();
    ensure!(is_sound && metrics["entropy"] > 1.0, "the training has gone wrong");
    Ok((updates * pong.rollouts * pong.envs * pong.horizon) as f64 / seconds)
}

fn bench(settings: &Settings) -> anyhow::Result<()> {
    let env_settings = json!({
        "frameskip": 1, "repeat_action_probability": 0.0, "obs_type": "grayscale",
        "wrappers": [["AtariPreprocessing", {}], ["FrameStackObservation", {"stack_size": 4}]],
    });
    // The hyperparameters of Schulman et al. (2017) for Atari, with the four epochs that are usual today.
    let usual = PpoSettings {
        actors: 4,
        envs: 4,
        rollouts: 2,
        horizon: 128,
        epochs: 4,
        minibatch: 256,
        learning_rate: 2.5e-4,
        lambda: 0.95,
        clip: 0.1,
        reward_scale: 1.0,
        ..PpoSettings::for_env(&with_settings(&format!("gymnasium:{PONG}"), &env_settings)?)
    };
    let (pong, updates, peer_updates) = match (settings.quick, settings.is_on_gpu()) {
        (true, _) => (PpoSettings { envs: 1, horizon: 8, minibatch: 8, ..usual }, 2, 1),
        (false, false) => (usual, 6, 3),
        (false, true) => {
            (PpoSettings { actors: 2 * cores(), envs: 8, rollouts: cores(), minibatch: 2_048, ..usual }, 6, 2)
        }
    };
    let ours = steps_per_second(settings, &pong, updates)?;

    let envs = pong.rollouts * pong.envs;
    let peer = |class, envs| Peer { class, envs, updates: peer_updates, keeps_memory: false };
    // One thread steps all instances of the synchronous environment, so further instances would only make its start longer.
    let mut peers =
        vec![peer("AsyncVectorEnv", envs), peer("SyncVectorEnv", envs.min(16)), peer("AtariVectorEnv", envs)];
    if !settings.is_on_gpu() {
        peers.extend([peers[0], peers[1]].map(|peer| Peer { keeps_memory: true, ..peer }));
    }
    let plan = json!({
        "device": settings.device, "env_id": PONG, "env_settings": env_settings, "settings": pong, "entropy": PONG_ENTROPY, "peers": peers,
    });
    let theirs: Vec<f64> = figures_of(settings.script("ppo_peer.py").arg(plan.to_string()))?;

    let title = format!("PPO on Pong, {} cores, {}", cores(), settings.device);
    print_header(&title, &["instances", "steps a second", "Actinic has"]);
    print_row("Actinic", &[(pong.actors * pong.envs).to_string(), format!("{ours:.0}"), String::new()]);
    for (peer, rate) in peers.iter().zip(&theirs) {
        let name =
            format!("{}{}", peer.class, if peer.keeps_memory { ", with `malloc` set as in Actinic" } else { "" });
        print_row(&name, &[peer.envs.to_string(), format!("{rate:.0}"), format!("{:.2} ×", ours / rate)]);
    }
    let gymnasium = theirs[0].max(theirs[1]);
    let goal = if settings.is_on_gpu() { 2.0 } else { 1.2 };
    println!("\n{:.2} × the faster of the first two, which are Gymnasium's; the goal is {goal} ×", ours / gymnasium);
    Ok(())
}
