//! Compares histories up to their first panic, and checks the rest.
//!
//! `ACTINIC_SIM_SEEDS` sets their number, and `ACTINIC_SIM_SEED` replays one.

use std::time::Duration;

use actix::{Actor, Addr};

use super::{
    player::{play, Event, Factory, Subject},
    script::{generate, Range, Script, Step},
};

type Entry = (Duration, Event);

fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    match number("ACTINIC_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("ACTINIC_SIM_SEEDS").unwrap_or(count),
    }
}

/// The entries before the first panic, and the others.
fn split_at_panic(history: &[Entry]) -> (&[Entry], &[Entry]) {
    let panic = history.iter().position(|(_, event)| *event == Event::Panic);
    history.split_at(panic.unwrap_or(history.len()))
}

/// Sorts the errors that different callers get at the same time.
fn sort_errors(history: &mut [Entry]) {
    let step_of_error = |(time, event): &Entry| match event {
        Event::Answer(step, Err(_)) => Some((*time, *step)),
        _ => None,
    };
    for errors in history.split_mut(|entry| step_of_error(entry).is_none()) {
        errors.sort_by_key(step_of_error);
    }
}

/// Whatever has happened: each state has run its hooks in their order, and was dropped before the next one was created.
fn check_lives(history: &[Entry]) -> Result<usize, String> {
    let mut lives = 0;
    let mut last = &Event::Dropped;
    for (_, event) in history {
        let is_in_order = match event {
            Event::Created => *last == Event::Dropped,
            Event::Started => *last == Event::Created,
            Event::Stopped => *last == Event::Started,
            Event::Dropped => *last == Event::Stopped,
            _ => continue,
        };
        // Actix runs no hook after a `terminate` and a panic in one callback, and `started` again after a `terminate` and a wait.
        if !is_in_order && !history.iter().any(|(_, event)| *event == Event::Terminate) {
            return Err(format!("{event:?} follows {last:?}"));
        }
        lives += usize::from(*event == Event::Created);
        last = event;
    }
    (*last == Event::Dropped).then_some(lives).ok_or_else(|| "the last state is not dropped".to_owned())
}

fn check_answers(script: &Script, history: &[Entry]) -> Result<(), String> {
    let has = |wanted: &dyn Fn(&Event) -> bool| history.iter().any(|(_, event)| wanted(event));
    for (number, step) in script.steps.iter().enumerate() {
        let is_sent = matches!(step, Step::Send(..)) && has(&|event| *event == Event::Sent(number));
        if is_sent && !has(&|event| matches!(event, Event::Answer(step, _) if *step == number)) {
            return Err(format!("step {number} has no answer"));
        }
    }
    Ok(())
}

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) histories: u64,
    pub(crate) panics: u64,
    pub(crate) restarts: u64,
}

/// Plays so many scripts with an actor of `start`, and with one of `Actor::create`.
pub(crate) fn compare(count: u64, range: Range, start: fn(Factory) -> Addr<Subject>) -> Counts {
    let mut counts = Counts::default();
    for seed in seeds(count) {
        let script = generate(seed, range);
        let mut expected = play(&script, Subject::create);
        let mut found = play(&script, start);
        if range == Range::Orderly {
            sort_errors(&mut expected);
            sort_errors(&mut found);
        }
        let (before, after) = split_at_panic(&found);
        assert_eq!(before, split_at_panic(&expected).0, "seed {seed}: {script:?}");
        let checked = check_answers(&script, &found).and_then(|()| check_lives(&found));
        let lives = checked.unwrap_or_else(|fault| panic!("seed {seed}: {fault}: {script:?}: {found:?}"));
        counts.histories += 1;
        counts.panics += u64::from(!after.is_empty());
        counts.restarts += lives as u64 - 1;
    }
    println!("{} histories agree; {} have a panic, and {} a restart", counts.histories, counts.panics, counts.restarts);
    counts
}
