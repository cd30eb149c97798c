//! Runs the steps that bring the runtime into a certain situation, such as a full mailbox.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    thread,
};

use actinic::prelude::*;

use super::{account, check, object, runtime_ends, wrong, Env, Value, PATIENCE};
use crate::{
    library::{bursts, situations},
    model,
    program::{Burst, Expect, Step, Wait},
};

/// How long to wait for an object that may never be ready.
fn patience_for(expect: &Expect) -> Duration {
    match expect {
        Expect::Any | Expect::NotReady => Duration::from_millis(1),
        _ => PATIENCE,
    }
}

/// Ends the runtime while threads wait. Each wait must end with an error.
fn shut_down(waits: &[Wait]) -> Result<(), String> {
    let rt = Runtime::current().map_err(|error| error.to_string())?;
    let threads: Vec<_> = waits.iter().map(|wait| (wait, (wait.item().run)())).collect();
    if !waits.is_empty() {
        thread::sleep(Duration::from_millis(5));
    }
    runtime_ends();
    rt.shutdown();
    for (wait, thread) in threads {
        if !matches!(thread.join(), Ok(Err(_))) {
            return Err(format!("a thread that waits for {wait:?} gets no error from the shutdown"));
        }
    }
    Ok(())
}

pub(super) fn bring_about(step: &Step, env: &mut Env) -> Result<(), String> {
    match step {
        Step::GetAll { out, of, how, expect } => {
            let all: Vec<_> = of.iter().filter_map(|var| object(env, *var)).collect();
            env.insert(*out, Value::Number(check(*out, (how.item().run)(&all), expect)));
        }
        Step::Readers { of, calls } => {
            if let Some(Value::Account(account)) = env.get(of) {
                account::start_readers(account, *of, *calls);
            }
        }
        Step::Flood { calls, limit, drops_oldest } => match situations::flood(*calls, *limit, *drops_oldest) {
            Ok(found) if found == model::accepted(*calls, *limit, *drops_oldest).collect::<Vec<_>>() => {}
            other => wrong(&format!("a full mailbox accepts {other:?}")),
        },
        Step::Burst(Burst::PausedReader { items, item_bytes, read_first, awaits_change }) => {
            bursts::paused_reader(*items, *item_bytes, *read_first, *awaits_change)?;
        }
        Step::Burst(Burst::LateWatch { others, is_killed }) => bursts::late_watch(*others, *is_killed)?,
        Step::Burst(Burst::CountedCalls { calls, answer_bytes, crash_at, pauses }) => {
            bursts::counted_calls(*calls, *answer_bytes, *crash_at, *pauses)?;
        }
        Step::TakenName => {
            static NAMES: AtomicU32 = AtomicU32::new(0);
            let name = format!("taken-{}-{}", std::process::id(), NAMES.fetch_add(1, Ordering::SeqCst));
            match situations::error_of_taken_name(&name) {
                Ok(error) if error.contains(&name) => {}
                other => wrong(&format!("the error for the taken name {name} is {other:?}")),
            }
        }
        Step::Ending { ending, expect } => {
            let found = situations::ending(ending.attempts, ending.exits, ending.retries, ending.is_method);
            check(0, found, expect);
        }
        Step::Group { out, bundles } => {
            let seat = ResourceSet::new().with("seat", 1.0);
            let rt = Runtime::current().map_err(|error| error.to_string())?;
            let group = rt.placement_group(vec![seat; *bundles as usize], PlacementStrategy::Pack);
            env.insert(*out, Value::Group(group.map_err(|error| error.to_string())?));
        }
        Step::RemoveGroup { of } => {
            if let (Some(Value::Group(group)), Ok(rt)) = (env.get(of), Runtime::current()) {
                let [_, after] = situations::remove_group(&rt, group);
                if let Ok(ran) = after.get_timeout(PATIENCE) {
                    wrong(&format!("a call after the removal of the actor's placement group returned {ran}"));
                }
            }
        }
        Step::InGroup { of, bundle, takes_seat, is_actor, expect } => {
            let Some(Value::Group(group)) = env.get(of) else { return Ok(()) };
            let object = situations::in_group(group, *bundle, *takes_seat, *is_actor);
            check(*of, object.get_timeout(patience_for(expect)), expect);
            Runtime::current().map_err(|error| error.to_string())?.cancel(&object);
        }
        Step::GroupReady { of, expect } => {
            let Some(Value::Group(group)) = env.get(of) else { return Ok(()) };
            check(*of, group.ready().get_timeout(patience_for(expect)).map(|()| 1), expect);
        }
        Step::Shutdown { waits } => shut_down(waits)?,
        other => unreachable!("{other:?} has its own code"),
    }
    Ok(())
}
