//! Simulation and reinforcement learning: Table 4, Figures 14a and 14b, and the goals of `actinic-rl`.

use std::time::Instant;

use actinic::{cluster::Cluster, prelude::*};
use actinic_bench_harness::{cluster::connect, machine, stats::median};
use actinic_plot::{short, Line, Plot};
use actinic_rl::{
    dqn::{Dqn, DqnSettings},
    env::{Spaces, VectorEnv},
    es::{Es, EsSettings},
    ppo::{Ppo, PpoOptions, PpoSettings},
    simulation::{steps_per_second, Schedule},
    Algorithm, Curve, Point, Rng, Training,
};

use crate::{page::Block, programs::NOT_MEASURED, Options, Outcome};

const ENVS: [&str; 5] = ["CartPole-v1", "Pendulum-v1", "Acrobot-v1", "MountainCar-v0", "Crane-v0"];
// The indexes of the environments in `ENVS` and `TARGETS`.
const CART_POLE: usize = 0;
const PENDULUM: usize = 1;
const ACROBOT: usize = 2;
const MOUNTAIN_CAR: usize = 3;
const CRANE: usize = 4;
/// The mean return at which each of `ENVS` counts as solved here.
const TARGETS: [f32; 5] = [475.0, -200.0, -100.0, -130.0, -15.0];
const HUMANOID: &str = "gymnasium:Humanoid-v5";
const SOLVED_HEADER: [&str; 6] = ["", "target", "seeds that reach it", "median seconds", "longest", "median steps"];

/// 1, 2, 4, … up to the cores of this machine.
fn cpu_counts() -> impl Iterator<Item = usize> {
    let cores = machine::cores();
    let powers_of_two = (0..usize::BITS).map(|power| 1_usize << power);
    powers_of_two.take_while(move |cpus| *cpus <= cores)
}

pub(crate) fn environments(options: &Options) -> Outcome {
    let names = ENVS.map(str::to_owned);
    // Gymnasium has all environments but the last one, Crane.
    let gymnasium_names = &names[..CRANE];
    let peer_rates: Option<Vec<f64>> = options.python(include_str!("../peers/gymnasium_side.py"), gymnasium_names)?;
    let mut rows = Vec::new();
    for (at, name) in ENVS.into_iter().enumerate() {
        let instances = if at == CRANE { 4 } else { 1_024 };
        let mut envs = VectorEnv::new(name, instances, 0)?;
        let mut rng = Rng::with_seed(1);
        let actions: Vec<f32> = (0..64 * instances).map(|_| envs.spec().actions.sample(&mut rng)).collect();
        let began = Instant::now();
        let mut steps = 0;
        while began.elapsed() < Duration::from_millis(options.size(1, 1_000)) {
            for actions_of_step in actions.chunks(instances) {
                envs.step(actions_of_step);
            }
            steps += actions.len();
        }
        let rate = steps as f64 / began.elapsed().as_secs_f64();
        let peer = match &peer_rates {
            Some(rates) => rates.get(at).copied().map(short).unwrap_or_default(),
            None => NOT_MEASURED.to_owned(),
        };
        rows.push(vec![name.to_owned(), short(rate), peer]);
    }
    Ok(vec![
        Block::table(&["", "Actinic", "Gymnasium"], rows),
        Block::text(
            "Steps a second on one core, with random actions that are drawn before, and with resets. Gymnasium has only CartPole as \
             arrays. Goal: 100 M for CartPole.",
        ),
    ])
}

/// The steps per second: the median of three runs.
fn simulation_rate(instances: usize, rounds: usize, schedule: Schedule) -> Outcome<f64> {
    let mut rates = Vec::new();
    for _ in 0..3 {
        let rate = steps_per_second("Pendulum-v1", instances, rounds, schedule)?;
        rates.push(rate);
    }
    Ok(median(rates))
}

pub(crate) fn simulation(options: &Options) -> Outcome {
    let mut rows = Vec::new();
    for (instances, rounds) in [(1, 2_000), (1_024, 200)] {
        for cpus in cpu_counts() {
            let _rt = Runtime::builder().num_cpus(cpus).init()?;
            let rounds = options.size(2, rounds);
            let synchronous_rate = simulation_rate(instances, rounds, Schedule::BulkSynchronous)?;
            let asynchronous_rate = simulation_rate(instances, rounds, Schedule::Asynchronous)?;
            rows.push(vec![
                instances.to_string(),
                cpus.to_string(),
                short(synchronous_rate),
                short(asynchronous_rate),
                format!("{:.2}", asynchronous_rate / synchronous_rate),
            ]);
        }
    }
    Ok(vec![
        Block::table(&["instances in a rollout", "CPUs", "bulk-synchronous", "asynchronous", "ratio"], rows),
        Block::text("Steps a second, embedded, for rollouts of 10 to 1,000 steps. Both forms are tasks of Actinic."),
    ])
}

fn training(options: &Options, env: usize) -> Training {
    Training {
        steps_max: options.size(2_000, 20_000_000),
        episodes: options.size(2, 100),
        ..Training::until(TARGETS[env])
    }
}

/// Trains with each seed. The time includes the start of the actors, and all evaluations.
fn curves<A: Algorithm>(
    options: &Options,
    training: &Training,
    create: impl Fn(u64) -> actinic_rl::Result<A>,
) -> Outcome<Vec<Curve>> {
    let mut curves = Vec::new();
    for seed in 1..=options.size(1, 5) {
        let began = Instant::now();
        let mut algorithm = create(seed)?;
        let setup = began.elapsed();
        let mut curve = training.run(&mut algorithm, |_| ())?.curve;
        for point in &mut curve.points {
            point.seconds += setup.as_secs_f64();
        }
        curves.push(curve);
    }
    Ok(curves)
}

fn solved_row(name: String, target: f32, curves: &[Curve]) -> Vec<String> {
    let last_points: Vec<&Point> = curves.iter().filter_map(|curve| curve.points.last()).collect();
    let solved = last_points.iter().filter(|point| point.mean_return >= target).count();
    let seconds: Vec<f64> = last_points.iter().map(|point| point.seconds).collect();
    let longest = seconds.iter().copied().fold(0.0, f64::max);
    let steps: Vec<f64> = last_points.iter().map(|point| point.steps as f64).collect();
    vec![
        name,
        target.to_string(),
        format!("{solved} of {}", last_points.len()),
        short(median(seconds)),
        short(longest),
        short(median(steps)),
    ]
}

fn line(name: String, curve: &Curve) -> Line {
    Line { name, points: curve.points.iter().map(|point| (point.seconds, point.mean_return.into())).collect() }
}

pub(crate) fn ppo(options: &Options) -> Outcome {
    let _rt = Runtime::builder().init()?;
    let mut rows = Vec::new();
    let mut plots = Vec::new();
    for env in [CART_POLE, PENDULUM] {
        let name = ENVS[env];
        let curves = curves(options, &training(options, env), |seed| {
            Ppo::new(PpoSettings { seed, ..PpoSettings::for_env(name) })
        })?;
        rows.push(solved_row(format!("PPO on {name}"), TARGETS[env], &curves));
        let lines = curves.iter().zip(1..).map(|(curve, seed)| line(format!("seed {seed}"), curve)).collect();
        let title = format!("PPO on {name}");
        let plot = Block::plot(&Plot { title: &title, x: "seconds", y: "mean return", lines, log: false })?;
        plots.push(plot);
    }
    let seconds = (1..=5).map(|seed| seconds_with_exploration(options, seed)).collect::<Outcome<_>>()?;
    let exploring = median(seconds);
    let text = format!(
        "Smaller problems than the paper's, embedded, without an MPI implementation beside them. The mean return is that of the \
         deterministic policy, in 100 new episodes if it reaches the target. The last 100 training episodes of CartPole, with exploration, reach the target \
         after a median of {exploring:.2} seconds. Goal for CartPole: under 2 seconds."
    );
    let mut blocks = vec![Block::table(&SOLVED_HEADER, rows), Block::text(text)];
    blocks.extend(plots);
    Ok(blocks)
}

/// The seconds until the mean return of the last 100 training episodes, with exploration, reaches the target of CartPole.
fn seconds_with_exploration(options: &Options, seed: u64) -> Outcome<f64> {
    let began = Instant::now();
    let mut returns = Vec::new();
    let mut ppo = Ppo::new(PpoSettings { seed, ..PpoSettings::for_env(ENVS[CART_POLE]) })?;
    while began.elapsed() < Duration::from_secs(options.size(0, 60)) {
        let iteration = ppo.iterate()?;
        returns.extend(iteration.returns);
        if let Some(last) = returns.last_chunk::<100>()
            && last.iter().sum::<f32>() >= 100.0 * TARGETS[CART_POLE]
        {
            break;
        }
    }
    Ok(began.elapsed().as_secs_f64())
}

pub(crate) fn evolution(options: &Options) -> Outcome {
    let mut rows = Vec::new();
    for cpus in cpu_counts() {
        let _rt = Runtime::builder().num_cpus(cpus).init()?;
        let training =
            Training { evaluate_every: 30_000, steps_max: options.size(1, 500_000), ..training(options, CRANE) };
        let curves = curves(options, &training, |seed| {
            Es::new(EsSettings { seed, actors: cpus, ..EsSettings::for_env(ENVS[CRANE]) })
        })?;
        rows.push(solved_row(format!("ES on {}, {cpus} CPUs", ENVS[CRANE]), TARGETS[CRANE], &curves));
    }
    Ok(vec![
        Block::table(&SOLVED_HEADER, rows),
        Block::text("A smaller problem than the paper's, embedded, with one actor for each CPU."),
    ])
}

pub(crate) fn evolution_on_humanoid(options: &Options) -> Outcome {
    let steps = options.size(1, 300_000);
    on_humanoid(options, steps, |cpus| {
        let sizes =
            EsSettings { actors: cpus, pairs: options.size(2, 64), hidden: vec![32], ..EsSettings::for_env(HUMANOID) };
        Es::new(EsSettings { seed: 1, deviation: 0.02, learning_rate: 0.01, ..sizes })
    })
}

pub(crate) fn ppo_on_humanoid(options: &Options) -> Outcome {
    let steps = options.size(1, 300_000);
    on_humanoid(options, steps, |cpus| {
        let standard = PpoSettings::for_control(HUMANOID);
        // The number of samples in an update stays the same up to 16 CPUs.
        let total_envs = standard.rollouts * standard.envs;
        let envs = (total_envs / cpus).max(1);
        let horizon = options.size(4, standard.horizon);
        let settings = PpoSettings { seed: 1, actors: cpus, rollouts: cpus, envs, horizon, ..standard };
        Ppo::with_options(settings, PpoOptions::for_control(steps))
    })
}

/// Trains for `steps` steps with each number of CPUs.
fn on_humanoid<A: Algorithm>(
    options: &Options,
    steps: u64,
    create: impl Fn(usize) -> actinic_rl::Result<A>,
) -> Outcome {
    if let Err(error) = Spaces::of(HUMANOID) {
        let reason = error.to_string();
        return Ok(vec![Block::text(format!(
            "Humanoid is {NOT_MEASURED}: {}",
            reason.lines().next().unwrap_or_default()
        ))]);
    }
    let evaluate_every = steps / 10;
    let episodes = options.size(1, 8);
    let training = Training { steps_max: steps, evaluate_every, episodes, ..Training::until(f32::INFINITY) };
    let mut rows = Vec::new();
    let mut lines = Vec::new();
    let mut first_rate = None;
    let runs_max = options.size(1, usize::MAX);
    for cpus in cpu_counts().take(runs_max) {
        let _rt = Runtime::builder().num_cpus(cpus).init()?;
        let mut algorithm = create(cpus)?;
        let curve = training.run(&mut algorithm, |_| ())?.curve;
        drop(algorithm);
        let last = curve.points.last().ok_or("the curve is empty")?;
        let rate = last.steps as f64 / last.seconds;
        let best = curve.points.iter().map(|point| point.mean_return).fold(f32::MIN, f32::max);
        let baseline = *first_rate.get_or_insert(rate);
        rows.push(vec![
            cpus.to_string(),
            short(last.steps as f64),
            short(last.seconds),
            short(rate),
            short(rate / baseline),
            short(best.into()),
        ]);
        lines.push(line(format!("{cpus} CPUs"), &curve));
    }
    let title = format!("{} on Humanoid-v5", A::NAME);
    let plot = Block::plot(&Plot { title: &title, x: "seconds", y: "mean return", lines, log: false })?;
    Ok(vec![
        Block::table(&["CPUs", "steps", "seconds", "steps a second", "speed-up", "best return"], rows),
        Block::text(
            "MuJoCo's Humanoid through Gymnasium, embedded, with one Python process for each CPU, and one seed. The paper trains \
             until a return of 6,000; this is only the start of such a training.",
        ),
        plot,
    ])
}

pub(crate) fn algorithms(options: &Options) -> Outcome {
    let _rt = Runtime::builder().init()?;
    let mut rows = Vec::new();
    let cases = [
        ("PPO", ACROBOT),
        ("PPO", CRANE),
        ("ES", CART_POLE),
        ("ES", ACROBOT),
        ("ES", MOUNTAIN_CAR),
        ("DQN", CART_POLE),
        ("DQN", ACROBOT),
        ("DQN", MOUNTAIN_CAR),
    ];
    for (algorithm, env) in cases {
        let name = ENVS[env];
        let mut training = training(options, env);
        if algorithm != "ES" {
            training.steps_max = training.steps_max.min(500_000);
        }
        if env == CRANE {
            training.evaluate_every = 20_000;
        }
        let curves = match algorithm {
            "PPO" => curves(options, &training, |seed| Ppo::new(PpoSettings { seed, ..PpoSettings::for_env(name) })),
            "ES" => curves(options, &training, |seed| Es::new(EsSettings { seed, ..EsSettings::for_env(name) })),
            _ => curves(options, &training, |seed| Dqn::new(DqnSettings { seed, ..DqnSettings::for_env(name) })),
        }?;
        rows.push(solved_row(format!("{algorithm} on {name}"), TARGETS[env], &curves));
    }
    Ok(vec![Block::table(&SOLVED_HEADER, rows)])
}

/// PPO on three nodes. With `loses_node`, one node is killed after the fourth evaluation.
fn on_cluster(training: &Training, seed: u64, loses_node: bool) -> Outcome<Curve> {
    let mut cluster = Cluster::local(3)?;
    let _rt = connect(&cluster)?;
    let mut ppo = Ppo::new(PpoSettings { seed, actors: 3, rollouts: 3, ..PpoSettings::for_env(ENVS[PENDULUM]) })?;
    let mut evaluations = 0;
    let mut killed = Ok(());
    let outcome = training.run(&mut ppo, |_| {
        evaluations += 1;
        if loses_node && evaluations == 4 {
            killed = cluster.nodes()[2].kill();
        }
    })?;
    killed?;
    Ok(outcome.curve)
}

/// The median return of the curves at their evaluation `index`. A curve that has reached the target keeps its last value.
fn median_return(curves: &[Curve], index: usize) -> f64 {
    let mut returns = Vec::new();
    for curve in curves {
        let last = curve.points.len() - 1;
        returns.push(curve.points[index.min(last)].mean_return.into());
    }
    median(returns)
}

pub(crate) fn node_loss(options: &Options) -> Outcome {
    let training = Training { steps_max: options.size(30_000, 2_000_000), ..training(options, PENDULUM) };
    let mut rows = Vec::new();
    let mut lines = Vec::new();
    for (name, loses_node) in [("no loss", false), ("a node is killed after 24,576 steps", true)] {
        let curves = (1..=options.size(1, 5))
            .map(|seed| on_cluster(&training, seed, loses_node))
            .collect::<Outcome<Vec<_>>>()?;
        rows.push(solved_row(name.to_owned(), TARGETS[PENDULUM], &curves));
        let longest = curves.iter().max_by_key(|curve| curve.points.len()).ok_or("there is no curve")?;
        let mut points = Vec::new();
        for (index, point) in longest.points.iter().enumerate() {
            points.push((point.steps as f64, median_return(&curves, index)));
        }
        lines.push(Line { name: name.to_owned(), points });
    }
    let title = "PPO on Pendulum-v1 with three nodes, median of the seeds";
    let plot = Block::plot(&Plot { title, x: "steps", y: "mean return", lines, log: false })?;
    Ok(vec![Block::table(&SOLVED_HEADER, rows), plot])
}
