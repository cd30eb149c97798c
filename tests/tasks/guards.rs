//! Tests of user code that panics outside of a task's body, on both sides of a cluster.

use actinic::{cluster::Cluster, prelude::*};
use serde::{Deserialize, Serialize, Serializer};

use super::{add, connect, fails};

const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Deserialize)]
struct Trap {
    in_drop: bool,
}

impl Serialize for Trap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        assert!(self.in_drop, "a trap in Serialize");
        [self.in_drop].serialize(serializer)
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        assert!(!self.in_drop || std::thread::panicking() || !in_worker(), "a trap in Drop");
    }
}

fn in_worker() -> bool {
    std::thread::current().name().is_some_and(|name| name.starts_with("actinic"))
}

#[remote]
fn take(trap: Trap) -> bool {
    trap.in_drop
}

#[remote]
fn make(in_drop: bool) -> Trap {
    Trap { in_drop }
}

#[test]
fn user_code_that_panics_costs_no_worker_and_no_result() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let decide = |error: &TaskError| error.to_string().split('#').nth(1).expect("a number") == "busy";
    for _ in 0..3 {
        let refused = rt.get_timeout(&fails.options().retry_exceptions(decide).remote(), PATIENCE).unwrap_err();
        assert!(refused.to_string().contains("`retry_exceptions` panicked: a number"), "{refused}");
        for in_drop in [true, false] {
            let error = rt.get_timeout(&take.remote(Trap { in_drop }), PATIENCE).unwrap_err();
            assert!(error.to_string().contains("a trap in"), "{error}");
        }
        let error = rt.get_timeout(&make.remote(false), PATIENCE).map(drop).unwrap_err();
        assert!(error.to_string().contains("a trap in Serialize"), "{error}");
        drop(make.remote(true));
        assert_eq!(rt.get_timeout(&add.remote(1, 1), PATIENCE).unwrap(), 2);
    }
}

/// More than a message takes, so that the driver stores it and drops its own copy.
#[derive(Clone, Serialize, Deserialize)]
struct LargeTrap(Vec<u8>);

impl Drop for LargeTrap {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || in_worker(), "a trap in Drop");
    }
}

#[remote]
fn size_of_trap(trap: LargeTrap) -> usize {
    trap.0.len()
}

#[test]
fn a_large_argument_that_panics_in_drop_harms_no_caller() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let size = size_of_trap.remote(LargeTrap(vec![1; 300_000]));
    assert_eq!(rt.get_timeout(&size, PATIENCE).unwrap(), 300_000);
}
