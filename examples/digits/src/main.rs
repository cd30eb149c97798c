//! Trains a neural network to read handwritten digits, with tasks that share a parameter server.
//!
//! The weights are in an **actor**, the parameter server. **Tasks** read them, compute a gradient for a few images and send it
//! back. Many tasks run at the same time without waiting for each other: asynchronous SGD with a parameter server (Li et al., OSDI
//! 2014). The images are in the **object store**, where tasks read them in place.
//!
//! The program starts a cluster of three nodes on this machine, each a process with worker processes. After half of the steps it
//! kills the node with the parameter server and with the only copy of some images. The lost steps run again on other nodes, the
//! images are computed again, and the parameter server restarts from its last checkpoint. A second actor records which node started
//! which step. With `--embedded` the same code runs in this process. With `ACTINIC_ADDRESS` it runs on an existing cluster.
//!
//! `cargo run --release -p digits` (or `make digits`)

mod data;
mod model;
mod progress;
mod random;
mod report;

use std::{
    collections::BTreeMap,
    error::Error,
    time::{Duration, Instant},
};

use actinic::{cluster::Cluster, prelude::*};
use indicatif::{HumanBytes, HumanCount};
use owo_colors::Style;
use serde::{Deserialize, Serialize};

use self::{data::Digits, model::Model, progress::Progress, random::Random};

const SEED: u64 = 42;
const HELD_OUT: usize = 360;
const SHARDS: usize = 4;
const BATCH: usize = 64;
const EPOCHS: usize = 60;
const MOMENTUM: f32 = 0.9;
/// The learning rate of the first step. The rate falls linearly to zero.
const LEARNING_RATE: f32 = 0.05;
const IN_FLIGHT: usize = 8;
/// The number of nodes, including the head.
const NODES: usize = 3;
/// The number of pushes between two checkpoints of the parameter server.
const CHECKPOINT_EVERY: u64 = 100;
/// How often a call to the parameter server is retried if its answer was lost.
const CALL_RETRIES: u32 = 10;
/// The maximum number of repeated steps in the report.
const AGAIN_SHOWN: usize = 4;

/// Contains the weights, and updates them with the received gradients.
#[remote]
#[derive(Serialize, Deserialize)]
struct ParameterServer {
    weights: Model,
    velocity: Model,
    pushes: usize,
    pushes_planned: usize,
}

#[remote]
impl ParameterServer {
    fn new(weights: Model, pushes_planned: usize) -> Self {
        Self { weights, velocity: Model::zeros(), pushes: 0, pushes_planned }
    }

    fn weights(&self) -> Model {
        self.weights.clone() // shares the numbers; the next update copies them
    }

    fn push(&mut self, gradient: Model) {
        // A push is repeated if its answer was lost, so there may be more pushes than planned.
        let share_left = (1.0 - self.pushes as f32 / self.pushes_planned as f32).max(0.0);
        self.pushes += 1;
        self.velocity.blend(MOMENTUM, &gradient, 1.0);
        self.weights.blend(1.0, &self.velocity, -LEARNING_RATE * share_left);
    }

    /// Returns the node of the parameter server and its number of pushes.
    fn place(&self) -> Result<Place, TaskError> {
        let node = Runtime::current()?.node_id().to_string();
        Ok(Place { node, pushes: self.pushes })
    }
}

/// The state of the parameter server.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) node: String,
    /// The number of pushes that it has processed.
    pub(crate) pushes: usize,
}

/// A repeated step: its number, its first node, and its second node.
type Again = (usize, String, String);

/// Records which node started which step, and which nodes made each shard.
#[remote]
#[derive(Default)]
struct Register {
    begun: BTreeMap<usize, String>,
    again: Vec<Again>,
    makers: BTreeMap<usize, Vec<String>>,
}

#[remote]
impl Register {
    fn new() -> Self {
        Self::default()
    }

    fn begins(&mut self, step: usize, node: String) {
        if let Some(before) = self.begun.insert(step, node.clone()) {
            self.again.push((step, before, node));
        }
    }

    fn again(&self) -> Vec<Again> {
        self.again.clone()
    }

    fn makes(&mut self, shard: usize, node: String) {
        self.makers.entry(shard).or_default().push(node);
    }

    fn makers(&self) -> BTreeMap<usize, Vec<String>> {
        self.makers.clone()
    }
}

/// Creates the training data of one shard: all images, and their copies shifted by one pixel in all directions.
#[remote]
fn shift(register: RegisterHandle, all: Digits, shard: usize) -> Result<Digits, TaskError> {
    let node = Runtime::current()?.node_id().to_string();
    register.makes(shard, node).get()?;
    let rows = (0..all.len()).filter(|row| row % SHARDS == shard);
    let mut random = Random::new(SEED + shard as u64);
    Ok(all.select(rows).shifted(&mut random))
}

/// The result of a step.
#[derive(Clone, Serialize, Deserialize)]
struct Step {
    loss: f32,
    node: String,
}

/// One step: pushes the gradient for one batch, and returns the loss and the node that ran the step.
#[remote]
fn learn(
    server: ParameterServerHandle,
    register: RegisterHandle,
    shard: Digits,
    step: usize,
) -> Result<Step, TaskError> {
    let node = Runtime::current()?.node_id().to_string();
    let _ = register.begins(step, node.clone());
    let weights = server.weights().get()?;
    let batches = shard.len() / BATCH;
    let batch = (step / SHARDS) % batches;
    let first = batch * BATCH;
    let (gradient, loss) = weights.gradient(&shard.select(first..first + BATCH));
    let _ = server.push(gradient);
    Ok(Step { loss, node })
}

/// Returns the digit that the network reads in each image.
#[remote]
fn classify(weights: Model, test: Digits) -> Vec<u8> {
    weights.predict(&test.images)
}

fn main() -> Result<(), Box<dyn Error>> {
    let started = Instant::now();
    let embedded = std::env::args().any(|arg| arg == "--embedded");
    let has_address = std::env::var("ACTINIC_ADDRESS").is_ok_and(|address| !address.is_empty());
    // Each node has one CPU, so that no node gets all tasks.
    let one_cpu: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = None;
    if !embedded && !has_address {
        let local = Cluster::builder().gcs_replicas(3).start(&[one_cpu; NODES])?;
        cluster = Some(local);
    }
    let mut builder = Runtime::builder().record_graph(100_000);
    if let Some(cluster) = &cluster {
        builder = builder.address(cluster.address());
    }
    let rt = builder.init()?;

    let random = &mut Random::new(SEED);
    let (train, test) = Digits::load()?.split(HELD_OUT, random);
    let initial = Model::random(random);
    println!("{}", report::paint("Learning to read handwritten digits", Style::new().bold()));
    println!(
        "   {} images to learn from, each also moved by a pixel in 8 directions; {HELD_OUT} held out",
        train.len()
    );
    println!("   {} weights in a parameter server, {IN_FLIGHT} steps at a time", HumanCount(initial.len() as u64));
    if let Some(cluster) = &cluster {
        println!(
            "   a cluster of {NODES} nodes on this machine, as processes {:?}; the last, which has the parameter server, is \
             killed half-way",
            cluster.pids()
        );
    }
    println!();

    let steps = EPOCHS * (train.len() * data::SHIFTS / BATCH);
    let train = rt.put(train)?;
    let test = rt.put(test)?; // stored in the object store once
    let nodes: Vec<String> = match &mut cluster {
        Some(cluster) => cluster.nodes().iter().map(|node| node.card.node.clone()).collect(),
        None => Vec::new(),
    };
    let mut options =
        ParameterServer::options().max_restarts(3).max_task_retries(CALL_RETRIES).checkpoint_every(CHECKPOINT_EVERY);
    if let Some(last) = nodes.last() {
        // Prefers the last node, so that the parameter server is lost with it, and restarts on another one.
        let node = last.parse()?;
        options = options.scheduling_strategy(SchedulingStrategy::NodeAffinity { node, soft: true });
    }
    let here = SchedulingStrategy::NodeAffinity { node: rt.node_id(), soft: false };
    let server = options.remote(initial, steps);
    let register = Register::options().scheduling_strategy(here).remote();
    // Each node has the only copy of some shards. The shards of the killed node are computed again.
    let mut shards: Vec<ObjectRef<Digits>> = Vec::new();
    for shard in 0..SHARDS {
        let mut options = shift.options();
        if let Some(node) = nodes.iter().rev().nth(shard % NODES) {
            let node = node.parse()?;
            options = options.scheduling_strategy(SchedulingStrategy::NodeAffinity { node, soft: true });
        }
        shards.push(options.remote(&register, &train, shard));
    }
    let mut training = Training {
        rt: &rt,
        server: &server,
        register: &register,
        progress: Progress::new(steps, &nodes),
        done: BTreeMap::new(),
        node_loss: None,
    };
    let losses = training.run(&shards, &test, steps, cluster.as_mut())?;
    let Training { progress, done, node_loss, .. } = training;
    progress.finish();

    let answers = rt.get(&classify.remote(server.weights(), &test))?;
    let test = rt.get(&test)?;
    println!("   loss {} from {:.3} to {:.3}", report::bars(&losses), losses[0], losses[losses.len() - 1]);
    report::confusion(test.labels.as_slice(), &answers);
    let wrong = report::mistakes(&test, &answers);
    let accuracy = 1.0 - wrong as f64 / test.len() as f64;
    let again = rt.get(&register.again())?;
    summary(&rt, accuracy, started);
    if let Some(loss) = &node_loss {
        report::recovery(loss, &again, AGAIN_SHOWN);
        let makers = rt.get(&register.makers())?;
        report::computed_again(&makers);
    }
    rt.shutdown();
    let finished: usize = done.values().map(|of_node| of_node.before + of_node.after).sum();
    check(finished == steps, || format!("only {finished} of {steps} steps have ended"))?;
    check(accuracy >= 0.95, || format!("it should read 95 % of the digits, but reads {:.1} %", accuracy * 100.0))?;
    if cluster.is_some() {
        check_recovery(&nodes, &done, node_loss.as_ref())?;
    }
    Ok(())
}

fn check(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Box<dyn Error>> {
    if holds {
        Ok(())
    } else {
        Err(otherwise().into())
    }
}

/// Checks that all nodes took part, that one was lost with the parameter server, and that the others continued.
fn check_recovery(nodes: &[String], done: &BTreeMap<String, Done>, loss: Option<&Loss>) -> Result<(), Box<dyn Error>> {
    let steps_of = |node: &String| done.get(node).cloned().unwrap_or_default();
    check(nodes.len() == NODES, || format!("there were {} nodes, not {NODES}", nodes.len()))?;
    for node in nodes {
        check(steps_of(node).before > 0, || format!("node {node:.8} took no step before one was killed"))?;
    }
    let loss = loss.ok_or("no node was killed")?;
    for node in nodes.iter().filter(|node| **node != loss.node) {
        check(steps_of(node).after > 0, || format!("node {node:.8} took no step after another was killed"))?;
    }
    let place = loss.server_after.as_ref().ok_or("the parameter server was not restarted")?;
    check(loss.server_before.node == loss.node, || {
        "the parameter server was not on the node that was killed".to_owned()
    })?;
    check(place.node != loss.node, || "the parameter server is on the node that was killed".to_owned())
}

/// The number of steps of a node, before and after a node was killed.
#[derive(Clone, Default)]
struct Done {
    before: usize,
    after: usize,
}

/// The lost node and the parameter server that was on it.
pub(crate) struct Loss {
    /// The id of the killed node.
    pub(crate) node: String,
    /// The id of its process.
    pub(crate) pid: u32,
    /// The state of the parameter server shortly before the kill.
    pub(crate) server_before: Place,
    /// The state of the restarted parameter server.
    pub(crate) server_after: Option<Place>,
    /// The time until the parameter server was restarted.
    pub(crate) server_back: Duration,
    /// The number of steps that were running.
    pub(crate) under_way: usize,
}

/// The state of the training in the driver.
struct Training<'a> {
    rt: &'a Runtime,
    server: &'a ParameterServerHandle,
    register: &'a RegisterHandle,
    progress: Progress,
    done: BTreeMap<String, Done>,
    node_loss: Option<Loss>,
}

impl Training<'_> {
    /// Runs all steps, a few at a time, and kills a node after half of them. Returns the mean loss of each epoch.
    fn run(
        &mut self,
        shards: &[ObjectRef<Digits>],
        test: &ObjectRef<Digits>,
        steps: usize,
        mut cluster: Option<&mut Cluster>,
    ) -> Result<Vec<f32>, Box<dyn Error>> {
        let rt = self.rt;
        let steps_per_epoch = steps / EPOCHS;
        let labels = rt.get(test)?.labels;
        let mut running = Vec::new();
        let mut submitted = 0;
        let mut finished = 0;
        let mut losses = Vec::new();
        let mut loss_sum = 0.0;
        let mut awaited_restart = None;
        while finished < steps {
            while running.len() < IN_FLIGHT && submitted < steps {
                let server = self.server.clone();
                let register = self.register.clone();
                // Spreads the steps over all nodes. By default each would run on the driver's node, where the images are.
                let spread = learn.options().scheduling_strategy(SchedulingStrategy::Spread);
                running.push(spread.remote(server, register, &shards[submitted % SHARDS], submitted));
                submitted += 1;
            }
            if finished >= steps / 2
                && let Some(cluster) = cluster.take()
            {
                let since = Instant::now();
                let place = self.lose_a_node(cluster, running.len())?;
                awaited_restart = Some((place, since));
            }
            let (ready, others) = rt.wait(&running, 1, None)?; // the first one that is ready
            running = others;
            for step in ready {
                let Step { loss, node } = rt.get(&step)?;
                let done = self.done.entry(node.clone()).or_default();
                if self.node_loss.is_some() {
                    done.after += 1;
                } else {
                    done.before += 1;
                }
                self.progress.step(&node);
                loss_sum += loss;
                finished += 1;
                if finished % steps_per_epoch == 0 {
                    let mean_loss = loss_sum / steps_per_epoch as f32;
                    losses.push(mean_loss);
                    loss_sum = 0.0;
                    let answers = rt.get(&classify.remote(self.server.weights(), test))?;
                    let right = answers.iter().zip(labels.as_slice()).filter(|(answer, label)| answer == label).count();
                    self.progress.learned(mean_loss, right as f64 / labels.len() as f64);
                }
            }
            if let Some((place, since)) = &awaited_restart
                && place.is_ready()
            {
                let place = rt.get(place)?;
                awaited_restart = self.report_restart_or_ask_again(&place, *since);
            }
        }
        while let Some((place, since)) = awaited_restart {
            let place = rt.get(&place)?;
            awaited_restart = self.report_restart_or_ask_again(&place, since);
        }
        Ok(losses)
    }

    /// Kills the last node. Returns a reference to the state of the parameter server after its restart.
    fn lose_a_node(&mut self, cluster: &mut Cluster, under_way: usize) -> Result<ObjectRef<Place>, Box<dyn Error>> {
        let server_before = self.rt.get(&self.server.place())?;
        let victim = cluster.nodes().last_mut().ok_or("a cluster has nodes")?;
        victim.kill()?;
        let pid = victim.pid();
        let node = victim.card.node.clone();
        let name = self.progress.name(&node);
        self.progress.say(&format!(
            "   killed {name}, process {pid}, with the parameter server after {} pushes",
            server_before.pushes
        ));
        self.progress.note(&node, "killed");
        self.node_loss =
            Some(Loss { node, pid, server_before, server_after: None, server_back: Duration::ZERO, under_way });
        Ok(self.server.place())
    }

    /// Reports the restarted parameter server, and returns `None`.
    ///
    /// The worker of a killed node may still answer before it ends. After such an answer, this method returns a new request.
    fn report_restart_or_ask_again(&mut self, place: &Place, since: Instant) -> Option<(ObjectRef<Place>, Instant)> {
        let loss = self.node_loss.as_mut()?;
        if place.node == loss.node {
            return Some((self.server.place(), since));
        }
        loss.server_after = Some(place.clone());
        loss.server_back = since.elapsed();
        let name = self.progress.name(&place.node);
        let after = since.elapsed().as_millis();
        self.progress
            .say(&format!("      restarted the parameter server on {name} after {after} ms, from its checkpoint"));
        None
    }
}

fn summary(rt: &Runtime, accuracy: f64, started: Instant) {
    let stats = rt.stats();
    let graph = rt.graph();
    let elapsed = started.elapsed();
    let percent = report::paint(format!("{:.1} %", accuracy * 100.0), Style::new().green().bold());
    report::heading("Summary");
    println!("   reads      {percent} of the {HELD_OUT} digits it has never seen");
    println!(
        "   ran        {} tasks and {} actor calls",
        HumanCount(stats.tasks_submitted - stats.actor_calls),
        HumanCount(stats.actor_calls)
    );
    println!("   made       {} objects of {} in all", HumanCount(stats.objects), HumanBytes(stats.object_bytes));
    println!(
        "   graph      {} nodes; {} control, {} data and {} stateful edges",
        HumanCount(graph.tasks.len() as u64),
        HumanCount(graph.control_edges().len() as u64),
        HumanCount(graph.data_edges().len() as u64),
        HumanCount(graph.stateful_edges().len() as u64),
    );
    println!("   took       {:.1} s on {} CPUs", elapsed.as_secs_f64(), rt.cluster_resources().of("CPU").units());
}
