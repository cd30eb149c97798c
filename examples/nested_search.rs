//! Tasks that submit tasks: a search in which each experiment runs many simulations and cancels the slow ones.
//!
//! At which angle does a ball fly farthest in gusty wind? Each experiment simulates one angle in 40 winds, uses the first 30
//! results that `wait` returns, and cancels the rest. A cancelled task that has not started never runs. A running one checks
//! `is_cancelled`.
//!
//! `cargo run --release --example nested_search`

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use actinic::prelude::*;

const SIMULATIONS: u64 = 40;
const ENOUGH: usize = 30;

static STOPPED: AtomicUsize = AtomicUsize::new(0);

/// The distance in metres. One wind in ten is simulated with steps that are 100 times as fine, which is slow.
#[remote]
fn simulate(angle_deg: f64, wind: u64) -> Result<f64, String> {
    let step_s = if wind % 10 == 7 { 1e-6 } else { 1e-4 };
    let mut x = 0.0;
    let mut y = 0.0;
    let mut vx = 30.0 * angle_deg.to_radians().cos();
    let mut vy = 30.0 * angle_deg.to_radians().sin();
    let gust = (wind as f64 * 2.4).sin() * 6.0;
    for step in 0_u64.. {
        if step % 65_536 == 0 && actinic::is_cancelled() {
            STOPPED.fetch_add(1, Ordering::Relaxed);
            return Err("its result is no longer needed".to_owned());
        }
        let air_vx = vx - gust;
        let drag = 0.012 * (air_vx * air_vx + vy * vy).sqrt();
        vx -= drag * air_vx * step_s;
        vy -= (9.81 + drag * vy) * step_s;
        x += vx * step_s;
        y += vy * step_s;
        if y < 0.0 {
            break;
        }
    }
    Ok(x)
}

/// Simulates one angle in many winds. Returns the mean distance of the fast simulations, and the number of cancelled ones.
#[remote]
fn experiment(angle_deg: f64) -> Result<(f64, usize), TaskError> {
    let flights: Vec<_> = (0..SIMULATIONS).map(|wind| simulate.remote(angle_deg, wind)).collect();
    let (soon, late) = actinic::wait(&flights, ENOUGH, Duration::from_secs(10))?;
    let rt = Runtime::current()?;
    let mut cancelled = 0;
    for flight in &late {
        if rt.cancel(flight) {
            cancelled += 1;
        }
    }
    let distances = actinic::get(&soon)?;
    let mean_distance = distances.iter().sum::<f64>() / distances.len() as f64;
    Ok((mean_distance, cancelled))
}

fn main() -> actinic::Result<()> {
    let rt = Runtime::init()?;
    let started = Instant::now();
    let angles: Vec<f64> = (0..12).map(|at| 5.0 + 7.0 * f64::from(at)).collect();
    println!("{} experiments of {SIMULATIONS} simulations each, the first {ENOUGH} count", angles.len());

    let experiments: Vec<_> = angles.iter().map(|&angle| experiment.remote(angle)).collect();
    let mut best_angle = 0.0;
    let mut best_distance = 0.0;
    let mut cancelled = 0;
    for (angle, (mean, _)) in angles.iter().zip(&experiments) {
        let distance = rt.get(mean)?;
        if distance > best_distance {
            best_angle = *angle;
            best_distance = distance;
        }
        println!("{angle:>5.0}°  {distance:>5.1} m  {}", "▇".repeat((distance / 1.5) as usize));
    }
    for (_, cancelled_in_experiment) in &experiments {
        cancelled += rt.get(cancelled_in_experiment)?;
    }
    println!("farthest at {best_angle:.0}°: {best_distance:.1} m");
    println!(
        "{cancelled} simulations cancelled, {} of them while they ran; {:.2?} in all",
        STOPPED.load(Ordering::Relaxed),
        started.elapsed()
    );
    assert!((33.0..=54.0).contains(&best_angle), "the best angle lies below 45° or there about");
    assert!(cancelled > 0, "the slow simulations were not waited for");
    Ok(())
}
