//! Ray's pattern "same data, different models": store the data once, and train many models on it.
//!
//! Ten tasks fit polynomials of different degrees to the same 200,000 noisy points. The points are encoded once, and each task
//! reads them in place.
//!
//! `cargo run --release --example same_data_different_models`

use std::time::Instant;

use actinic::prelude::*;
use indicatif::HumanBytes;

const POINTS: usize = 200_000;

/// Advances a linear congruential generator, and returns a number from -1 to 1.
fn next_random(state: &mut u64) -> f64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    let upper_24_bits = *state >> 40;
    upper_24_bits as f64 / f64::from(1 << 23) - 1.0
}

/// A cubic polynomial with noise: rows of `x`, `y`.
fn measure() -> Tensor<f64> {
    let mut state = 7_u64;
    let mut points = Vec::with_capacity(2 * POINTS);
    for _ in 0..POINTS {
        let x = next_random(&mut state);
        let noise = 0.5 * (next_random(&mut state) + next_random(&mut state));
        let y = 0.5 - 2.0 * x + 4.0 * x * x * x + noise;
        points.extend([x, y]);
    }
    Tensor::from_vec([POINTS, 2], points).expect("two numbers a point")
}

/// Fits a polynomial to every second point by least squares. Returns the degree, the mean squared error on the other points, and
/// whether the data was read in place.
#[remote(num_returns = 1)]
fn fit(points: Tensor<f64>, degree: usize) -> (usize, f64, bool) {
    let terms = degree + 1;
    // The matrix of the normal equations. Its last column is the right-hand side.
    let mut sums = vec![vec![0.0; terms + 1]; terms];
    // Of each pair of points, the first is for the fit and the second for the test.
    let (pairs, _) = points.as_slice().as_chunks::<4>();
    for &[x, y, _, _] in pairs {
        let powers: Vec<f64> = (0..terms).map(|power| x.powi(power as i32)).collect();
        for (row, &left) in sums.iter_mut().zip(&powers) {
            for (sum, right) in row.iter_mut().zip(&powers) {
                *sum += left * right;
            }
            row[terms] += left * y;
        }
    }
    let weights = solve(sums);
    let polynomial = |x: f64| weights.iter().rev().fold(0.0, |sum, weight| sum * x + weight);
    let squared_errors = pairs.iter().map(|&[_, _, x, y]| (polynomial(x) - y).powi(2));
    let mean_squared_error = squared_errors.sum::<f64>() / (POINTS / 2) as f64;
    (degree, mean_squared_error, points.is_view())
}

/// Gaussian elimination. The last column is the right-hand side.
fn solve(mut rows: Vec<Vec<f64>>) -> Vec<f64> {
    let count = rows.len();
    for at in 0..count {
        let magnitude = |row: usize| rows[row][at].abs();
        let pivot = (at..count).max_by(|&a, &b| magnitude(a).total_cmp(&magnitude(b))).unwrap_or(at);
        rows.swap(at, pivot);
        let scaled: Vec<f64> = rows[at].iter().map(|value| value / rows[at][at]).collect();
        for (other, row) in rows.iter_mut().enumerate() {
            if other == at {
                continue;
            }
            let factor = row[at];
            for (value, subtracted) in row.iter_mut().zip(&scaled) {
                *value -= factor * subtracted;
            }
        }
        rows[at] = scaled;
    }
    rows.iter().map(|row| row[count]).collect()
}

fn main() -> actinic::Result<()> {
    let rt = Runtime::init()?;
    let started = Instant::now();
    let points = rt.put(measure())?; // stored once; every task gets a reference

    let mut running: Vec<_> = (0..10).map(|degree| fit.remote(&points, degree)).collect();
    let mut models = Vec::new();
    while !running.is_empty() {
        let (ready, others) = rt.wait(&running, 1, None)?;
        let finished = rt.get(&ready)?;
        models.extend(finished);
        running = others;
    }
    models.sort_by_key(|&(degree, _, _)| degree);
    for (degree, error, _) in &models {
        println!("degree {degree}   error {error:.4}  {}", "▇".repeat((error * 40.0) as usize));
    }
    // The simplest model with an error within 1 % of the smallest.
    let least = models.iter().map(|&(_, error, _)| error).fold(f64::MAX, f64::min);
    let simplest = models.iter().find(|(_, error, _)| *error < least * 1.01);
    let &(best, _, _) = simplest.expect("the least is within 1 % of itself");
    let bytes = rt.stats().object_bytes;
    println!(
        "degree {best} is enough; {} models, {} encoded in all, {:.2?}",
        models.len(),
        HumanBytes(bytes),
        started.elapsed()
    );

    assert_eq!(best, 3);
    assert!(models.iter().all(|&(_, _, was_in_place)| was_in_place), "every task should have read the data in place");
    let data_bytes = (POINTS * 2 * size_of::<f64>()) as u64;
    assert!(bytes < 2 * data_bytes, "the data should have been encoded once");
    Ok(())
}
