//! Ray's pattern "tree of actors": a supervisor actor creates trainer actors and trains through them.
//!
//! The driver calls two supervisors, one for each learning rate, and has no handles to their trainers. When the last handle to a
//! supervisor is dropped, its trainers end, too.
//!
//! `cargo run --release --example tree_of_actors`

use actinic::prelude::*;

const ROUNDS: usize = 50;

/// Fits `y = weight * x` to one part of the data.
#[remote]
struct Trainer {
    points: Vec<(f64, f64)>,
}

#[remote]
impl Trainer {
    fn new(points: Vec<(f64, f64)>) -> Self {
        Self { points }
    }

    /// The derivative of the mean squared error.
    fn slope(&self, weight: f64) -> f64 {
        let sum: f64 = self.points.iter().map(|(x, y)| 2.0 * (weight * x - y) * x).sum();
        sum / self.points.len() as f64
    }
}

/// Trains with one learning rate. Each part of the data has its own trainer.
#[remote]
struct Supervisor {
    learning_rate: f64,
    trainers: Vec<TrainerHandle>,
}

#[remote]
impl Supervisor {
    fn new(learning_rate: f64, parts: Vec<Vec<(f64, f64)>>) -> Self {
        Self { learning_rate, trainers: parts.into_iter().map(Trainer::remote).collect() }
    }

    fn fit(&mut self) -> Result<f64, TaskError> {
        let mut weight = 0.0;
        for _ in 0..ROUNDS {
            let slopes: Vec<_> = self.trainers.iter().map(|trainer| trainer.slope(weight)).collect();
            let slopes = actinic::get(&slopes)?; // the trainers run concurrently
            weight -= self.learning_rate * slopes.iter().sum::<f64>() / slopes.len() as f64;
        }
        Ok(weight)
    }
}

/// One of three parts of the points on the line `y = 7 * x`.
fn load_part(part: u32) -> Vec<(f64, f64)> {
    let xs = (0..1_000).map(|at| f64::from(part + 3 * at) / 3_000.0);
    xs.map(|x| (x, 7.0 * x)).collect()
}

fn main() -> actinic::Result<()> {
    let rt = Runtime::init()?;
    let parts: Vec<_> = (0..3).map(load_part).collect();
    let parts = rt.put(parts)?; // both supervisors read the same object

    let rates = [0.05, 0.5];
    let supervisors = rates.map(|rate| Supervisor::remote(rate, &parts));
    let weights: Vec<_> = supervisors.iter().map(|supervisor| supervisor.fit()).collect(); // both train at the same time
    let weights = rt.get(&weights)?;

    println!("driver");
    for (rate, weight) in rates.iter().zip(&weights) {
        println!("├── supervisor, learning rate {rate}: weight {weight:.4} (7 is right)");
        println!("│   ├── trainer\n│   ├── trainer\n│   └── trainer");
    }
    let slow_error = (weights[0] - 7.0).abs();
    let fast_error = (weights[1] - 7.0).abs();
    assert!(fast_error < 0.01 && slow_error > fast_error);
    Ok(())
}
