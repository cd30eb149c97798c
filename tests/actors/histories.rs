//! The random histories of `actinic-supervise`, with actors under a runtime.

#[path = "../../actors/supervise/tests/histories/compare.rs"]
mod compare;
#[path = "../../actors/supervise/tests/histories/player.rs"]
mod player;
#[path = "../../actors/supervise/tests/histories/script.rs"]
mod script;

use actinic::Runtime;

use self::{compare::compare, script::Range};

#[test]
fn create_has_the_histories_of_actix_under_a_runtime() {
    let _rt = Runtime::init().unwrap();
    let counts = compare(2_000, Range::All, actinic::create);
    assert!(counts.panics >= counts.histories / 20 && counts.restarts == 0);
}

#[test]
fn restartable_has_the_histories_of_actix_under_a_runtime() {
    let _rt = Runtime::init().unwrap();
    let counts = compare(2_000, Range::Orderly, actinic::restartable);
    assert!(counts.restarts >= counts.histories / 20);
}
