//! Clocks, and the order of repeated measurements.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::Outcome;

/// The time that `work` takes, and its result.
pub fn timed<T>(work: impl FnOnce() -> Outcome<T>) -> Outcome<(Duration, T)> {
    let began = Instant::now();
    let result = work()?;
    Ok((began.elapsed(), result))
}

/// The operations per second, if `work` performs `count` operations.
pub fn rate(count: u64, work: impl FnOnce() -> Outcome) -> Outcome<f64> {
    let (elapsed, ()) = timed(work)?;
    Ok(count as f64 / elapsed.as_secs_f64())
}

/// Measures each system once in each round (A B C A B C ..), so a change of the machine's speed affects all of them.
///
/// `measure` gets the index of a system. The result has the runs of each system.
pub fn in_turns<T, E>(
    rounds: usize,
    systems: usize,
    mut measure: impl FnMut(usize) -> Result<T, E>,
) -> Result<Vec<Vec<T>>, E> {
    let mut runs_by_system: Vec<Vec<T>> = (0..systems).map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (system, runs) in runs_by_system.iter_mut().enumerate() {
            let run = measure(system)?;
            runs.push(run);
        }
    }
    Ok(runs_by_system)
}

/// A time that the processes of one machine can compare.
pub fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systems_take_turns() {
        let mut turns = 0..;
        let runs = in_turns(2, 3, |_| turns.next().ok_or(()));
        assert_eq!(runs, Ok(vec![vec![0, 3], vec![1, 4], vec![2, 5]]));
    }
}
