//! Time, waits and components for entities. They come from the machine, or from the simulation if one runs on this thread.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use actinic_actors::{
    entities::{
        component::{Bell, Component, Components},
        core::ledger::UnixMs,
    },
    error::{TaskError, TaskErrorKind},
    runtime::{blocking, engine::Engine, shutdown},
    sorted::OrderBy,
};
use rustix::time::{clock_gettime, ClockId};

use crate::runtime::services::Services;
pub(crate) use crate::runtime::simulator::simulator;

pub(crate) fn wall() -> SystemTime {
    match simulator() {
        Some(simulator) => simulator.wall(),
        None => SystemTime::now(),
    }
}

pub(crate) fn unix_ms(time: SystemTime) -> UnixMs {
    let Ok(since) = time.duration_since(SystemTime::UNIX_EPOCH) else { return 0 };
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn now_ms() -> UnixMs {
    unix_ms(wall())
}

/// The monotonic clock. In a simulation this is Tokio's clock, which the simulation advances.
pub(crate) fn instant() -> Instant {
    if simulator().is_some() {
        tokio::time::Instant::now().into_std()
    } else {
        Instant::now()
    }
}

/// The monotonic time of leases and moves. On Linux this is the coarse clock, since each call of an entity reads the time.
/// The coarse clock lags by up to 10 ms.
#[inline]
pub(crate) fn lease_time() -> Duration {
    if let Some(simulator) = simulator() {
        return simulator.lease_time();
    }
    #[cfg(target_os = "linux")]
    let now = clock_gettime(ClockId::MonotonicCoarse);
    #[cfg(not(target_os = "linux"))]
    let now = clock_gettime(ClockId::Monotonic);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// A pause of up to `longest` that differs with `seed`, so that contenders do not collide again.
pub(super) fn jitter(seed: u128, longest: Duration) -> Duration {
    let hash = xxhash_rust::xxh3::xxh3_64_with_seed(&seed.to_be_bytes(), lease_time().as_nanos() as u64);
    let longest_ms = longest.as_millis() as u64;
    Duration::from_millis(1 + hash % longest_ms)
}

/// Random bits from the operating system, or from the seed of a simulation.
pub(crate) fn random_bits() -> u128 {
    let half = || match simulator() {
        Some(simulator) => simulator.random_bits(),
        None => getrandom::u64().expect("the operating system gives no random numbers"),
    };
    let high = u128::from(half());
    let low = u128::from(half());
    high << 64 | low
}

/// Blocks until `holds` returns true. Outside of a simulation, `wait` does the blocking.
pub(super) fn block(mut holds: impl FnMut() -> bool, wait: impl FnOnce()) {
    match simulator() {
        Some(simulator) => {
            simulator.block(None, &mut holds);
        }
        None => wait(),
    }
}

/// Blocks until `holds` returns true, and lends the CPU meanwhile.
pub(super) fn poll_until(engine: &Arc<Engine>, mut holds: impl FnMut() -> bool) {
    if let Some(simulator) = simulator() {
        simulator.block(Some(Duration::from_millis(100)), &mut holds);
    } else {
        blocking::blocked(engine, || shutdown::wait_until(None, holds));
    }
}

/// Blocks for a time. Returns `false` if the caller cannot wait.
pub(super) fn pause(time: Duration) -> bool {
    let until = instant() + time;
    match simulator() {
        Some(simulator) => simulator.block(Some(time), &mut || instant() >= until),
        None => {
            let never = || false;
            shutdown::wait_until(Some(until), never);
            true
        }
    }
}

pub(super) fn start(
    engine: &Arc<Engine>,
    name: &str,
    bell: &Arc<Bell>,
    component: impl Component,
) -> Result<(), TaskError> {
    match simulator() {
        Some(simulator) => simulator.start(engine, bell.clone(), Box::new(component)),
        None => {
            let components = components(engine)?;
            components.add(engine, name, bell.clone(), Box::new(component)).map_err(no_thread)?;
        }
    }
    Ok(())
}

pub(super) fn components(engine: &Arc<Engine>) -> Result<&Components, TaskError> {
    Services::of(engine).components.get_or_init(Components::start).as_ref().map_err(no_thread)
}

pub(super) fn no_thread(error: impl std::fmt::Display) -> TaskError {
    TaskErrorKind::NoRuntime { hint: format!("a thread cannot be started: {error}") }.into()
}

/// In a simulation, sorts the items, so that a seed is reproducible.
pub(super) fn ordered<T>(mut items: Vec<T>, key: impl Fn(&T) -> &[u8]) -> Vec<T> {
    if simulator().is_some() {
        items.order_by(|one, other| key(one).cmp(key(other)));
    }
    items
}
