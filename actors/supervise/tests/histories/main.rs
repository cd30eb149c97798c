//! Random histories of sends, streams, timers, stops, dropped addresses and panics, on bare Actix and on this crate.
//!
//! Both must agree up to the first panic. `ACTINIC_SIM_SEEDS` sets the number of histories, and `ACTINIC_SIM_SEED` replays one.
#![allow(clippy::unwrap_used)]

mod player;
mod script;

use std::time::Duration;

use actix::{Actor, Addr};

use self::{
    player::{play, Event, Factory, Subject},
    script::{generate, Range, Script, Step},
};

type Entry = (Duration, Event);

fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    match number("ACTINIC_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("ACTINIC_SIM_SEEDS").unwrap_or(10_000),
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
struct Counts {
    panics: u64,
    restarts: u64,
}

fn compare(range: Range, start: fn(Factory) -> Addr<Subject>) -> Counts {
    // Otherwise each panic is reported on the error output.
    log::set_max_level(log::LevelFilter::Error);
    let mut counts = Counts::default();
    for seed in seeds() {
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
        counts.panics += u64::from(!after.is_empty());
        counts.restarts += lives as u64 - 1;
    }
    println!("{} histories agree; {} have a panic, and {} a restart", seeds().count(), counts.panics, counts.restarts);
    counts
}

#[test]
fn create_has_the_histories_of_actix() {
    let counts = compare(Range::All, actinic_supervise::create);
    assert!(counts.panics >= seeds().count() as u64 / 20 && counts.restarts == 0);
}

#[test]
fn restartable_has_the_histories_of_actix() {
    let counts = compare(Range::Orderly, actinic_supervise::restartable);
    assert!(counts.restarts >= seeds().count() as u64 / 20);
}
