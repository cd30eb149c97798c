//! Random histories of sends, streams, timers, stops, dropped addresses and panics, on bare Actix and on this crate.
#![allow(clippy::unwrap_used)]

mod compare;
mod player;
mod script;

use self::{compare::compare, script::Range};

/// Otherwise each panic is reported on the error output.
fn silence_warnings() {
    log::set_max_level(log::LevelFilter::Error);
}

// Guarantee: Until its first panic, an actor of `start` or `create` has the hooks and answers that it has in Actix.
// Also tested by `create_has_the_histories_of_actix_under_a_runtime`.
#[test]
fn create_has_the_histories_of_actix() {
    silence_warnings();
    let counts = compare(10_000, Range::All, actinic_supervise::create);
    assert!(counts.panics >= counts.histories / 20 && counts.restarts == 0);
}

#[test]
fn restartable_has_the_histories_of_actix() {
    silence_warnings();
    let counts = compare(10_000, Range::Orderly, actinic_supervise::restartable);
    assert!(counts.restarts >= counts.histories / 20);
}
