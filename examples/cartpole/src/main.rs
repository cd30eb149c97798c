//! Simulation, training and serving in one program, on a cluster that loses a node.
//!
//! 1. Three node processes start on this machine.
//! 2. PPO learns to balance a pole, from simulation actors on all nodes. One node is killed on the way. That node also has the only
//!    copy of a baseline, which is computed again when it is needed.
//! 3. An actor serves the policy, behind an Actix-web service.
//! 4. The terminal plays an episode, and asks that service for each action.
//!
//! `make demo`, or `cargo run --release -p cartpole`. With `--serve` the service keeps running after the episode.

mod service;
mod show;

use std::{error::Error, time::Instant};

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{ActorRow, StateQuery},
};
use actinic_rl::{
    env::VectorEnv,
    ppo::{Ppo, PpoSettings},
    Policy, Rng, Training,
};

use self::show::Screen;

const ENV: &str = "CartPole-v1";
const TARGET_RETURN: f32 = 475.0;
/// The length of a full episode. Each step has a reward of 1.
const STEPS_MAX: u16 = 500;
const NODES: usize = 3;
const SIMULATORS: usize = 6;
/// A node is killed after this number of evaluations.
const EVALUATIONS_BEFORE_LOSS: usize = 2;
/// The number of evaluations in a row that must reach the target.
const STREAK: usize = 3;

/// The returns of episodes with random actions, and the node that has played them. The result is large, so it stays on that node.
#[remote(num_returns = 1)]
fn baseline() -> actinic_rl::Result<(String, Tensor<f32>)> {
    let mut envs = VectorEnv::new(ENV, 256, 0)?;
    let mut rng = Rng::with_seed(0);
    let mut returns = Vec::new();
    while returns.len() < 50_000 {
        let actions: [_; 256] = std::array::from_fn(|_| envs.spec().actions.sample(&mut rng));
        envs.step(&actions);
        returns.extend(envs.episodes().iter().map(|episode| episode.total_reward));
    }
    let node = Runtime::current()?.node_id();
    Ok((node.to_string(), returns.into()))
}

fn main() -> Result<(), Box<dyn Error>> {
    let keeps_serving = match std::env::args().nth(1).as_deref() {
        None => false,
        Some("--serve") => true,
        Some(other) => return Err(format!("unknown argument {other}; the only option is --serve").into()),
    };
    let one_cpu: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[one_cpu; NODES])?;
    let rt = Runtime::builder().address(cluster.address()).init()?;
    println!("1. A cluster of {NODES} nodes runs on this machine, as processes {:?}.\n", cluster.pids());

    println!("2. PPO learns {ENV} from {SIMULATORS} simulation actors, until a mean return of {TARGET_RETURN} in 100 episodes, {STREAK} times in a row.");
    let last_node = cluster.nodes()[NODES - 1].card.node.clone();
    let last_node_id = last_node.parse()?;
    let on_last_node = SchedulingStrategy::NodeAffinity { node: last_node_id, soft: true };
    let random_play = baseline.options().scheduling_strategy(on_last_node).remote();
    rt.wait(std::slice::from_ref(&random_play), 1, None)?;
    let policy = train(&rt, &mut cluster)?;
    let (node, returns) = rt.get(&random_play)?;
    println!("   Random actions reach {:.0}, in {} episodes.", returns.sum() / returns.len() as f32, returns.len());
    if node != last_node {
        println!("   These episodes were lost with node {last_node:.8}, and computed again on node {node:.8}.");
    }

    let url = service::start(&rt, policy)?;
    println!("\n3. An actor serves the policy:\n   curl {url} -d '[0, 0, 0.1, 0.5]'\n");

    println!("4. One episode, with a request for each action:");
    play(&url)?;
    if keeps_serving {
        println!("\nThe service keeps running. Press Enter to end it.");
        std::io::stdin().read_line(&mut String::new())?;
    }
    rt.shutdown();
    Ok(())
}

fn train(rt: &Runtime, cluster: &mut Cluster) -> Result<Policy, Box<dyn Error>> {
    let settings = PpoSettings { actors: SIMULATORS, envs: 8, ..PpoSettings::for_env(ENV) };
    let training = Training { evaluate_every: 2_000, streak: STREAK, ..Training::until(TARGET_RETURN) };
    let mut ppo = Ppo::new(settings)?;
    let mut evaluations = 0;
    let mut kill_result = None;
    let outcome = training.run(&mut ppo, |point| {
        println!("{point}  {}", show::bar(point.mean_return / f32::from(STEPS_MAX)));
        evaluations += 1;
        if evaluations == EVALUATIONS_BEFORE_LOSS {
            let node = &mut cluster.nodes()[NODES - 1];
            println!("   kill -9 {}: a node is lost, with its simulation actors", node.pid());
            kill_result = Some(node.kill());
        }
    })?;
    if let Some(Err(error)) = kill_result {
        return Err(error.into());
    }
    let last = match outcome.curve.points.last() {
        Some(last) if outcome.is_solved => last,
        _ => return Err("the target was not reached".into()),
    };
    let restarted = rt.state().list::<ActorRow>(&StateQuery::new().filter("restarts!=0"))?.total;
    println!("   Solved in {:.1} s. {restarted} actors have restarted on other nodes.", last.seconds);
    Ok(outcome.policy)
}

fn play(url: &str) -> Result<(), Box<dyn Error>> {
    let client: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let mut env = VectorEnv::new(ENV, 1, 0)?;
    let mut screen = Screen::default();
    let mut waited = Duration::ZERO;
    while env.episodes().is_empty() {
        let observation = env.observations().row(0).to_vec();
        let began = Instant::now();
        let body = serde_json::to_vec(&observation)?;
        let mut response = client.post(url).send(body)?;
        let answer = response.body_mut().read_to_vec()?;
        waited += began.elapsed();
        let action: Vec<f32> = serde_json::from_slice(&answer)?;
        screen.draw(&observation, action[0]);
        env.step(&action);
    }
    let steps = env.episodes()[0].steps;
    println!("   The pole stayed up for {steps} of 500 steps. A request took {:.2?} on average.", waited / steps);
    Ok(())
}
