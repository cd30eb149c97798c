//! A client that repeats its request until it has an answer.

use std::{fmt, time::Duration};

use tokio::time::sleep;

use super::{faults, world::World, Crashed, RETRY};

const ATTEMPTS_MAX: u32 = 1_000;
/// The replicas [doze](World::is_dozing) once a client has been away for this many steps. Otherwise days of a frequent timer would take
/// minutes to simulate.
const STEPS_BEFORE_DOZE: u64 = 5_000;
/// After this many steps, the absence of a client ends early.
const ABSENCE_STEPS_MAX: u64 = 30_000;
/// The longest virtual time between two checks of the step count during an absence.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

pub(super) async fn until_ok<T, E: fmt::Display>(
    world: &World,
    mut request: impl AsyncFnMut() -> Result<Result<T, E>, Crashed>,
) -> T {
    let mut last_error = String::new();
    for _ in 0..ATTEMPTS_MAX {
        if let Some(absence) = faults::absence_of_client(world) {
            stay_away(world, Duration::from_millis(absence)).await;
        }
        last_error = match request().await {
            Ok(Ok(_)) if faults::loses_answer_to_client(world) => "its answer is lost".to_owned(),
            Ok(Ok(value)) => {
                world.on_answer();
                return value;
            }
            Ok(Err(error)) => error.to_string(),
            Err(crashed) => crashed.to_string(),
        };
        world.note(format!("a request is repeated: {last_error}"));
        sleep(RETRY).await;
    }
    panic!("a request has failed {ATTEMPTS_MAX} times: {last_error}")
}

/// Lets the replicas doze while this value exists.
struct Doze<'a>(&'a World);

impl<'a> Doze<'a> {
    fn new(world: &'a World) -> Self {
        world.dozes.set(world.dozes.get() + 1);
        Self(world)
    }
}

impl Drop for Doze<'_> {
    fn drop(&mut self) {
        self.0.end_doze();
        self.0.dozes.set(self.0.dozes.get() - 1);
    }
}

async fn stay_away(world: &World, time: Duration) {
    let first_step = world.limits.steps();
    let mut passed = Duration::ZERO;
    let mut doze = None;
    while passed < time {
        let steps = world.limits.steps() - first_step;
        if steps > ABSENCE_STEPS_MAX {
            world.note("the client returns early, since the replicas stay busy".to_owned());
            return;
        }
        if steps > STEPS_BEFORE_DOZE && doze.is_none() {
            doze = Some(Doze::new(world));
        }
        let left = time.saturating_sub(passed);
        // The interval doubles with each check, up to its maximum.
        let interval = (passed + Duration::from_secs(1)).min(CHECK_INTERVAL_MAX);
        let pause = interval.min(left);
        sleep(pause).await;
        passed += pause;
    }
}
