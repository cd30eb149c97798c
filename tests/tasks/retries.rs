//! Which tasks and calls run again.

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{both, cluster, result};

fn crash_before(attempt: u32, exits: bool) -> u32 {
    if actinic::attempt() < attempt {
        assert!(exits, "too early");
        std::process::exit(1);
    }
    actinic::attempt()
}

#[remote(max_restarts = -1, checkpoint_every = 1)]
#[derive(Serialize, Deserialize)]
struct Till(u32);

#[remote]
impl Till {
    fn new() -> Self {
        Self(0)
    }

    #[remote(max_task_retries = 2)]
    fn twice(&mut self, attempt: u32, exits: bool) -> u32 {
        crash_before(attempt, exits)
    }

    #[remote(max_task_retries = 0)]
    fn never(&mut self, exits: bool) -> u32 {
        crash_before(1, exits)
    }

    #[remote(max_task_retries = -1)]
    fn sell(&mut self, receipt_len: usize) -> Vec<u32> {
        self.0 += 1;
        vec![self.0; receipt_len]
    }
}

fn check_limits(exits: bool) {
    for of_actor in [0, 5] {
        let till = Till::options().max_task_retries(of_actor).remote();
        assert_eq!(result(till.twice(2, exits)), Ok(2));
        assert!(result(till.twice(4, exits)).is_err());
        assert_eq!(result(till.sell(1_usize)).unwrap(), [1]);
        assert!(result(till.never(exits)).is_err());
    }
}

type Parsed<T> = Result<T, std::num::ParseIntError>;

#[remote(fallible, retry_exceptions = |_| true)]
fn parse_next(texts: Vec<String>) -> Parsed<u32> {
    texts[actinic::attempt() as usize].parse()
}

both! {
    fn an_alias_of_result_can_be_an_error(_rt: Runtime) {
        assert_eq!(result(parse_next.remote(["one", "2"].map(str::to_owned).to_vec())), Ok(2));
    }

    fn a_method_has_its_own_retries_after_a_panic(_rt: Runtime) {
        check_limits(false);
    }
}

#[test]
fn a_method_has_its_own_retries_after_an_exit() {
    let (_cluster, _rt) = cluster(&[&[("CPU", 2.0)]]);
    check_limits(true);
}

// Guarantee: With `max_task_retries` and `checkpoint_every(1)`, each completed call takes effect on the state exactly once, unless
// calls overlap. On a cluster, this also holds when workers and nodes are lost.
// Also tested by `with_retries_and_checkpoints_each_call_counts_exactly_once`, `each_call_counts_once_while_workers_are_killed`,
// `an_answer_waits_for_the_checkpoint_with_its_call`, `the_next_host_gets_the_results_of_the_latest_calls`.
#[test]
fn a_call_with_a_large_result_counts_once() {
    let (_cluster, _rt) = cluster(&[&[("CPU", 2.0)]]);
    let till = Till::remote();
    for round in 0..8 {
        // The worker ends while the last answers wait for their checkpoints.
        let sales: Vec<_> = (0..9).map(|_| till.sell(20_000_usize)).collect();
        result(till.twice(1, true)).unwrap();
        for (number, sale) in (10 * round + 1..).zip(sales) {
            match result(sale) {
                Ok(receipt) => assert_eq!(receipt[0], number),
                Err(error) => assert!(error.to_string().contains("has taken effect"), "{error}"),
            }
        }
        assert_eq!(result(till.sell(1_usize)).unwrap(), [10 * (round + 1)]);
    }
}
