//! Floors and peers: references that rows are compared with.
//!
//! A *floor* is the bare mechanism that a feature cannot do without (a spawn, a copy, a round trip). A *peer* is another library with the
//! same function. `--floors` measures only the floors and peers.

pub(crate) mod actix;
pub(crate) mod kameo;
pub(crate) mod many;
pub(crate) mod memory;
pub(crate) mod process;
pub(crate) mod ractor;
pub(crate) mod redis;
pub(crate) mod rocks;
pub(crate) mod small;
pub(crate) mod socket;
pub(crate) mod spawn;
pub(crate) mod tls;

use std::error::Error;
use std::hint::black_box;
use std::time::Instant;

use actinic_bench_harness::machine::resident_bytes;

use crate::row::{Goal, Outcome, Reference, Row};

/// The floors and peers that need no other program, in the order of the table.
const BUILT_IN: [&Reference; 38] = [
    &spawn::TOKIO_BATCHES,
    &spawn::TOKIO_ONE,
    &spawn::TOKIO_FROM_OUTSIDE,
    &spawn::RAYON_SCOPE,
    &actix::ROUND_TRIP_OTHER,
    &actix::ROUND_TRIP_SAME,
    &kameo::ASK,
    &kameo::ASK_BATCHES,
    &ractor::CALL,
    &ractor::CALL_BATCHES,
    &socket::UNIX,
    &socket::TCP,
    &socket::UNIX_CALLS,
    &socket::UNIX_CALLS_FOUR,
    &socket::TCP_CALLS,
    &socket::TCP_STREAM,
    &socket::TCP_THREE_STREAMS,
    &socket::TCP_THREE_COPIES,
    &socket::TCP_STREAMS,
    &tls::ROUND_TRIP,
    &tls::STREAM,
    &memory::COPY_FIRST_TOUCH,
    &memory::COPY_WARM,
    &memory::COPY_WARM_THREADS,
    &memory::READ_100_MB,
    &process::STARTED,
    &many::READ,
    &many::CREATE_AND_READ,
    &many::JOIN_SET,
    &small::CODEC,
    &small::MAP,
    &small::ARC_CLONE,
    &spawn::TOKIO_TASK_BYTES,
    &kameo::ACTOR_BYTES,
    &ractor::ACTOR_BYTES,
    &rocks::FSYNC,
    &rocks::BUFFERED,
    &rocks::ONE_AT_A_TIME,
];

/// Peers that are separate programs, which may not be installed.
const EXTERNAL: [&Reference; 4] = [&redis::ALWAYS, &redis::EVERY_SECOND, &redis::ONE_AT_A_TIME, &redis::READ];

/// The floors and peers as rows without goals.
pub(crate) fn rows() -> Vec<Row> {
    BUILT_IN.into_iter().chain(redis::if_installed(&EXTERNAL)).map(row).collect()
}

fn row(reference: &Reference) -> Row {
    let Reference { name, unit, measure } = *reference;
    Row { name, unit, goal: Goal::NONE, measure, references: Vec::new() }
}

/// The operations per second, if `work` performs `count` operations.
pub(crate) fn rate(count: usize, work: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
    let seconds = each(count, work)?;
    Ok(1.0 / seconds)
}

/// The seconds per operation, if `work` performs `count` operations.
pub(crate) fn each(count: usize, work: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
    crate::profile::sample(true)?;
    let start = Instant::now();
    work()?;
    let elapsed = start.elapsed();
    crate::profile::sample(false)?;
    Ok(elapsed.as_secs_f64() / count as f64)
}

/// Runs the operation `count` times. Stops at the first error.
pub(crate) fn repeat<T, E>(count: usize, mut operation: impl FnMut() -> Result<T, E>) -> Outcome<()>
where
    Box<dyn Error + Send + Sync>: From<E>,
{
    for _ in 0..count {
        let result = operation()?;
        black_box(result);
    }
    Ok(())
}

/// The memory per item, if `make` creates `count` items. The items stay alive until the memory is measured.
pub(crate) fn resident_each<T>(count: usize, make: impl FnOnce() -> Outcome<T>) -> Outcome<f64> {
    let before = resident_bytes().ok_or(NoMemoryFigure)?;
    let alive = make()?;
    let after = resident_bytes().ok_or(NoMemoryFigure)?;
    drop(alive);
    Ok(after.saturating_sub(before) as f64 / count as f64)
}

#[derive(Debug, thiserror::Error)]
#[error("this system does not say how much memory a process has")]
struct NoMemoryFigure;

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_rate_is_the_inverse_of_the_time_per_operation() {
        let pause = || {
            std::thread::sleep(Duration::from_millis(1));
            Ok(())
        };
        let seconds = each(10, pause).expect("nothing fails");
        assert!((1e-4..1e-1).contains(&seconds));
        assert!(rate(10, pause).expect("nothing fails") < 1e4);
    }

    #[test]
    fn no_two_floors_share_a_name() {
        let mut names: Vec<&str> = BUILT_IN.iter().map(|reference| reference.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), BUILT_IN.len());
    }
}
