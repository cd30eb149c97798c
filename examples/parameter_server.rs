//! A parameter server: an actor contains the weights, and tasks compute gradients on shards of the data.
//!
//! The program trains twice: synchronously (one update with all gradients of a round), and asynchronously (one update for each
//! gradient that `wait` returns). The driver only passes references, and never reads weights or gradients.
//!
//! `cargo run --release --example parameter_server`

use std::time::Instant;

use actinic::prelude::*;

const FEATURES: usize = 64;
const ROWS: usize = 8_192;
const WORKERS: usize = 4;
const ROUNDS: usize = 60;
/// A gradient that has missed more updates than this is left out: it would push the weights past their goal.
const STALENESS_MAX: usize = 2 * WORKERS;

#[remote]
struct ParameterServer {
    weights: Tensor<f64>,
}

#[remote]
impl ParameterServer {
    fn new() -> Self {
        Self { weights: Tensor::zeros([FEATURES]) }
    }

    fn weights(&self) -> Tensor<f64> {
        self.weights.clone() // shares the numbers until the next update
    }

    /// Updates the weights with `gradients`, one from each worker, and returns the new weights.
    fn apply(&mut self, gradients: Vec<Tensor<f64>>) -> Tensor<f64> {
        for gradient in gradients {
            self.weights -= &(gradient * (0.2 / WORKERS as f64));
        }
        self.weights.clone()
    }
}

/// The expected weights: 0, 0.1, 0.2 and so on, repeated.
fn truth() -> Tensor<f64> {
    Tensor::from_fn([FEATURES], |at| (at[0] % 10) as f64 / 10.0)
}

/// Advances a linear congruential generator, and returns a number from -1 to 1.
fn next_random(state: &mut u64) -> f64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    let upper_24_bits = *state >> 40;
    upper_24_bits as f64 / f64::from(1 << 23) - 1.0
}

/// The rows of one worker, and the target value of each row.
#[remote]
fn load_shard(worker: u64) -> (Tensor<f64>, Tensor<f64>) {
    let mut state = worker + 1;
    let rows = Tensor::from_fn([ROWS, FEATURES], |_| next_random(&mut state));
    let values = rows.dot(&truth());
    (rows, values)
}

/// The gradient of the mean squared error on a shard.
#[remote]
fn compute_gradient(weights: Tensor<f64>, rows: Tensor<f64>, values: Tensor<f64>) -> Tensor<f64> {
    let errors = rows.dot(&weights) - &values;
    errors.dot(&rows) * (2.0 / ROWS as f64)
}

fn distance_from_truth(weights: &Tensor<f64>) -> f64 {
    let difference = weights - &truth();
    difference.dot(&difference).sum().sqrt()
}

fn main() -> actinic::Result<()> {
    let rt = Runtime::init()?;
    let shards: Vec<_> = (0..WORKERS as u64).map(|worker| load_shard.remote(worker)).collect();
    // Waits for the shards, so that the measured times do not include their loading.
    for (rows, _) in &shards {
        rows.get()?;
    }
    println!("{WORKERS} shards of {ROWS} rows and {FEATURES} features in the object store");

    let started = Instant::now();
    let server = ParameterServer::remote();
    let mut weights = server.weights();
    for _ in 0..ROUNDS {
        let gradients: Vec<_> =
            shards.iter().map(|(rows, values)| compute_gradient.remote(&weights, rows, values)).collect();
        weights = server.apply(gradients); // starts when the last gradient is ready
    }
    let trained = rt.get(&weights)?;
    let synchronous = distance_from_truth(&trained);
    println!(
        "synchronous    {ROUNDS} steps of {WORKERS} gradients   off by {synchronous:.1e}   {:.2?}",
        started.elapsed()
    );

    let started = Instant::now();
    let server = ParameterServer::remote();
    let mut weights = server.weights();
    let step = |weights: &_, worker: usize| {
        let (rows, values) = &shards[worker];
        compute_gradient.remote(weights, rows, values)
    };
    let mut gradients: Vec<_> = (0..WORKERS).map(|worker| step(&weights, worker)).collect();
    let mut updates = 0;
    // How many updates the weights had from which each worker computes.
    let mut based_on = [0; WORKERS];
    while updates < ROUNDS * WORKERS {
        let (ready, _) = rt.wait(&gradients, 1, None)?; // the fastest worker does not wait for the others
        let worker = gradients.iter().position(|gradient| *gradient == ready[0]).expect("it is one of them");
        if updates - based_on[worker] <= STALENESS_MAX {
            weights = server.apply(ready);
            updates += 1;
        }
        gradients[worker] = step(&weights, worker);
        based_on[worker] = updates;
    }
    let trained = rt.get(&weights)?;
    let asynchronous = distance_from_truth(&trained);
    println!(
        "asynchronous   {} steps of 1 gradient    off by {asynchronous:.1e}   {:.2?}",
        ROUNDS * WORKERS,
        started.elapsed()
    );

    assert!(synchronous < 0.01 && asynchronous < 0.01, "both should be close to the expected weights");
    Ok(())
}
