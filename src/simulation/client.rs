//! A client that repeats its request until it has an answer.

use std::{fmt, time::Duration};

use tokio::time::sleep;

use super::{faults, world::World, Crashed, RETRY};

const ATTEMPTS_MAX: u32 = 1_000;
/// An absence ends early after so many steps, since days of a frequent timer would take minutes.
const ABSENCE_STEPS_MAX: u64 = 20_000;

pub(super) async fn until_ok<T, E: fmt::Display>(
    world: &World,
    mut request: impl AsyncFnMut() -> Result<Result<T, E>, Crashed>,
) -> T {
    let mut error = String::new();
    for _ in 0..ATTEMPTS_MAX {
        if let Some(absence) = faults::absence_of_client(world) {
            stay_away(world, Duration::from_millis(absence)).await;
        }
        error = match request().await {
            Ok(Ok(_)) if faults::loses_answer_to_client(world) => "its answer is lost".to_owned(),
            Ok(Ok(value)) => {
                world.on_answer();
                return value;
            }
            Ok(Err(error)) => error.to_string(),
            Err(crashed) => crashed.to_string(),
        };
        world.note(format!("a request is repeated: {error}"));
        sleep(RETRY).await;
    }
    panic!("a request has failed {ATTEMPTS_MAX} times: {error}")
}

async fn stay_away(world: &World, time: Duration) {
    let steps_max = world.limits.steps() + ABSENCE_STEPS_MAX;
    let mut passed = Duration::ZERO;
    while passed < time {
        if world.limits.steps() > steps_max {
            return world.note("the client returns early, since the timers of the program are busy".to_owned());
        }
        let piece = (passed + Duration::from_secs(1)).min(time.saturating_sub(passed));
        sleep(piece).await;
        passed += piece;
    }
}
