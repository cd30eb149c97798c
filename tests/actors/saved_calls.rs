//! An actor that saves each call restarts with all answered calls, or not at all.

use actinic::prelude::*;
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use crate::{both, cluster, result};

const LARGE: usize = 40 << 20;

fn unless_13<S: Serializer>(steps: &u8, serializer: S) -> Result<S::Ok, S::Error> {
    match steps {
        13 => Err(serde::ser::Error::custom("an unlucky number")),
        _ => serializer.serialize_u8(*steps),
    }
}

#[remote(max_restarts = -1, checkpoint_every = 1)]
#[derive(Serialize, Deserialize)]
struct Learner {
    #[serde(serialize_with = "unless_13")]
    steps: u8,
    weights: Bytes,
}

#[remote]
impl Learner {
    fn new(steps: u8) -> Self {
        Self { steps, weights: Bytes::new() }
    }

    /// Returns the last weight and the number of weights before this step.
    #[remote(max_task_retries = -1)]
    fn step(&mut self, len: usize) -> (Option<u8>, usize) {
        self.steps += 1;
        let before = std::mem::replace(&mut self.weights, vec![self.steps; len].into());
        (before.last().copied(), before.len())
    }

    fn crash(&mut self, exits: bool) {
        assert!(exits, "a crash");
        std::process::exit(1);
    }
}

#[test]
fn a_large_state_survives_its_node() {
    let (mut cluster, _rt) = cluster(&[&[("CPU", 1.0)], &[("seat", 1.0)]]);
    let learner = Learner::options().resource("seat", 1).remote(0);
    result([(); 4].map(|()| learner.step(LARGE).0)).unwrap();
    cluster.nodes()[1].kill().unwrap();
    cluster.add_node(&[("seat", 1.0)]).unwrap();
    assert_eq!(result(learner.step(1_usize)), Ok((Some(4), LARGE)));
}

fn check_unsaved(exits: bool) {
    let [unsaved, saved_again] = [11, 12].map(|steps| {
        let learner = Learner::remote(steps);
        result((learner.step(1_usize), learner.step(1_usize))).unwrap();
        result(learner.crash(exits)).unwrap_err();
        result(learner.step(1_usize))
    });
    let error = unsaved.unwrap_err().to_string();
    assert!(error.contains("would lose answered calls") && error.contains("an unlucky number"), "{error}");
    assert_eq!(saved_again, Ok((Some(14), 1)));
}

both! {
    fn a_panic_ends_an_actor_with_an_unsaved_state(_rt: Runtime) {
        check_unsaved(false);
    }
}

#[test]
fn a_lost_worker_ends_an_actor_with_an_unsaved_state() {
    let (_cluster, _rt) = cluster(&[&[("CPU", 1.0)]]);
    check_unsaved(true);
}
