//! An actor that saves each call restarts with all answered calls. A call fails if its state cannot be saved.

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

    async fn step_later(&mut self) -> u8 {
        tokio::task::yield_now().await;
        self.steps += 1;
        self.steps
    }

    fn set_steps(&mut self, steps: u8) {
        self.steps = steps;
    }

    fn steps(&self) -> u8 {
        self.steps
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
    let refused = |error: TaskError| {
        let text = error.to_string();
        assert!(text.contains("cannot be saved") && text.contains("an unlucky number"), "{text}");
    };
    let learner = Learner::remote(11);
    result(learner.step(1_usize)).unwrap();
    refused(result(learner.step(2_usize)).unwrap_err());
    result(learner.crash(exits)).unwrap_err();
    // The restart has undone the failed call, so the same one fails again. The next state can be saved.
    refused(result(learner.step_later()).unwrap_err());
    assert_eq!(result(learner.step(3_usize)), Ok((Some(12), 1)));
    result(learner.crash(exits)).unwrap_err();
    assert_eq!(result(learner.step(1_usize)), Ok((Some(14), 3)));
}

#[derive(Serialize, Deserialize)]
struct Link {
    inner: Vec<Link>,
}

#[remote(max_restarts = -1, checkpoint_every = 1)]
#[derive(Serialize, Deserialize)]
struct Chain(Vec<Link>);

#[remote]
impl Chain {
    fn new() -> Self {
        Self(Vec::new())
    }

    /// Returns its length.
    fn grow(&mut self, links: usize) -> usize {
        for _ in 0..links {
            self.0 = vec![Link { inner: std::mem::take(&mut self.0) }];
        }
        std::iter::successors(self.0.first(), |link| link.inner.first()).count()
    }

    fn crash(&mut self) {
        panic!("a crash");
    }
}

both! {
    fn a_call_fails_if_its_state_is_too_deep_to_load(_rt: Runtime) {
        let chain = Chain::remote();
        assert_eq!(result(chain.grow(100_usize)), Ok(100));
        let error = result(chain.grow(450_usize)).unwrap_err().to_string();
        assert!(error.contains("nested 1024 levels deep"), "{error}");
        result(chain.crash()).unwrap_err();
        assert_eq!(result(chain.grow(1_usize)), Ok(101));
    }

    // Guarantee: A call fails if its checkpoint cannot be stored, and the previous one stays.
    // Also tested by `a_call_fails_if_its_state_is_too_large_for_a_cluster`.
    fn a_call_fails_if_its_state_cannot_be_saved(_rt: Runtime) {
        check_unsaved(false);
    }

    fn changes_fail_and_reads_succeed_until_a_checkpoint_is_stored(_rt: Runtime) {
        let learner = Learner::options().checkpoint_every(10).remote(0);
        let answered: Vec<_> = (0..12).map(|_| result(learner.set_steps(13)).is_ok()).collect();
        assert_eq!(answered, [[true; 9].as_slice(), &[false; 3]].concat());
        assert_eq!(result(learner.steps()), Ok(13));
        result(learner.set_steps(14)).unwrap();
        result(learner.crash(false)).unwrap_err();
        assert_eq!(result(learner.steps()), Ok(14));
    }
}

#[test]
fn a_lost_worker_leaves_the_last_state_that_was_saved() {
    let (_cluster, _rt) = cluster(&[&[("CPU", 1.0)]]);
    check_unsaved(true);
}

#[test]
fn a_call_fails_if_its_state_is_too_large_for_a_cluster() {
    let (_cluster, rt) = cluster(&[&[("CPU", 1.0)]]);
    let learner = Learner::remote(0);
    result(learner.step(1_usize)).unwrap();
    let error = rt.get(learner.step(513_usize << 20)).unwrap_err();
    assert!(error.to_string().contains("exceed the limit"), "{error}");
    result(learner.crash(true)).unwrap_err();
    assert_eq!(result(learner.step(1_usize)), Ok((Some(1), 1)));
}

#[remote(max_restarts = -1, max_task_retries = -1, checkpoint_every = 1)]
#[derive(Serialize, Deserialize)]
struct Tickets(u32);

#[remote]
impl Tickets {
    fn new() -> Self {
        Self(0)
    }

    /// The first process that comes to `last_ticket` ends there.
    fn issue(&mut self, last_ticket: u32, crashed: std::path::PathBuf) -> (u32, Bytes) {
        self.0 += 1;
        if self.0 == last_ticket && std::fs::File::create_new(crashed).is_ok() {
            std::process::abort();
        }
        (self.0, vec![0; 15_000].into())
    }
}

// Guarantee on a cluster: An actor that saves each call counts it once, however many calls and large answers are in flight.
#[test]
fn a_burst_with_large_answers_counts_once() {
    let (_cluster, _rt) = cluster(&[&[("CPU", 1.0)]]);
    let folder = tempfile::tempdir().unwrap();
    let tickets = Tickets::options().lifetime(actinic::options::Lifetime::Detached).remote();
    let numbers: Vec<_> = (0..1_800).map(|_| tickets.issue(1_500_u32, folder.path().join("crashed")).0).collect();
    assert_eq!(result(numbers), Ok((1..=1_800).collect()));
}
