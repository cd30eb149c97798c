//! Tests of options on the attribute, and of the accepted types for options and arguments.

use std::collections::HashSet;

use actinic::prelude::*;

use super::{
    add,
    kit::{failure, test, wait_for_start, Gate},
    runtime, sum,
};

#[remote(num_cpus = 2, max_retries = 5, retry_exceptions = |_| true, name = "ticket office")]
fn fails_often(tries: Gate) -> Result<f64, String> {
    tries.arrive();
    match tries.arrived() {
        6 => Ok(Runtime::current().map_err(|error| error.to_string())?.available_resources().of("CPU").units()),
        tries => Err(format!("try {tries}")),
    }
}

#[remote(resource("licence", 1), resource("seat", 0.5))]
fn licensed() -> i64 {
    1
}

// Guarantee: Options on the attribute, such as `#[remote(num_cpus = 2)]`, apply to every call that does not override them.
#[test]
fn options_of_the_attribute_are_the_defaults_of_each_call() {
    test(|| {
        let rt = runtime(3);
        assert_eq!(rt.get(&fails_often.remote(Gate::new())).unwrap(), 1.0);
        assert_eq!(rt.get(&fails_often.options().num_cpus(3).remote(Gate::new())).unwrap(), 0.0);
        let error = failure(rt.get(&fails_often.options().max_retries(1).remote(Gate::new())));
        assert!(error.to_string().contains("`ticket office` failed") && error.to_string().contains("try 2"), "{error}");
        let error = failure(rt.get(&licensed.remote()));
        assert!(error.to_string().contains("licence"), "{error}");
    });
}

#[test]
fn options_take_numbers_and_texts_of_any_type() {
    test(|| {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let rt = Runtime::builder().num_cpus(cpus.max(2)).resource("seat", 2u8).init().unwrap();
        let file = 7;
        let call = |units: u64| add.options().num_cpus(units).resource("seat", 0.5f32).name(format!("load {file}"));
        assert_eq!(rt.get(&call(1).remote(1, 2)).unwrap(), 3);
        let gate = Gate::new();
        let waits = super::pass.options().num_cpus(2i64).name(format!("load {file}")).remote(gate);
        assert!(rt.graph().tasks.iter().any(|task| task.name == "load 7"));
        gate.open();
        rt.get(&waits).unwrap();
    });
}

#[remote(max_retries = -1, retry_exceptions = |_| true)]
fn answers_the_tenth_try(tries: Gate) -> Result<usize, String> {
    tries.arrive();
    Some(tries.arrived()).filter(|tries| *tries == 10).ok_or_else(|| "busy".to_owned())
}

#[test]
fn retries_of_minus_one_are_unlimited() {
    test(|| {
        let rt = runtime(2);
        assert_eq!(rt.get(answers_the_tenth_try.remote(Gate::new())).unwrap(), 10);
        let set_again = answers_the_tenth_try.options().max_retries(2).max_retries(-1);
        assert_eq!(rt.get(set_again.remote(Gate::new())).unwrap(), 10);
    });
}

#[test]
fn an_object_store_without_memory_is_refused_at_startup() {
    let refused = Runtime::builder().object_store_memory(0).init().map(drop).unwrap_err().to_string();
    assert!(refused.contains("object_store_memory is 0 bytes"), "{refused}");
}

#[test]
#[allow(clippy::needless_borrows_for_generic_args, reason = "the test is about borrowed arguments")]
fn arguments_are_taken_from_borrows_slices_and_arrays() {
    test(|| {
        let rt = runtime(2);
        let values = vec![1, 2, 3];
        let one = 1;
        let refs = [rt.put(1).unwrap(), rt.put(2).unwrap()];
        assert_eq!(rt.get(&sum.remote(&values)).unwrap(), 6);
        assert_eq!(rt.get(&sum.remote(&values[1..])).unwrap(), 5);
        assert_eq!(rt.get(&sum.remote([1, 2])).unwrap(), 3);
        assert_eq!(rt.get(&sum.remote(&[1, 2])).unwrap(), 3);
        assert_eq!(rt.get(&sum.remote(&refs)).unwrap(), 3);
        assert_eq!(rt.get(&sum.remote(refs)).unwrap(), 3);
        assert_eq!(rt.get(&add.remote(&one, &one)).unwrap(), 2);
    });
}

#[remote(max_restarts = 1, max_concurrency = 2)]
struct Counter {
    value: i64,
}

#[remote]
impl Counter {
    fn new() -> Self {
        Self { value: 1 }
    }

    /// Hides the method of the handle.
    fn id(&mut self) -> i64 {
        self.value += 1;
        self.value
    }

    fn fall(&self) -> i64 {
        panic!("on purpose")
    }

    #[remote(num_returns = 1)]
    fn both(&self) -> (i64, i64) {
        (self.value, -self.value)
    }
}

#[test]
fn actor_types_set_options_and_handles_compare() {
    test(|| {
        let rt = runtime(2);
        let one = Counter::remote();
        let other = Counter::options().max_restarts(0).remote();
        assert_eq!(HashSet::from([one.clone(), one.clone(), other.clone()]).len(), 2);
        assert_eq!(rt.get(&one.id()).unwrap(), 2);
        assert_eq!(rt.get(&one.both()).unwrap(), (2, -2));
        assert_ne!(one.raw().id().unwrap(), other.raw().id().unwrap());
        failure(rt.get(&one.fall()));
        failure(rt.get(&other.fall()));
        assert_eq!(rt.get(&one.id()).unwrap(), 2, "it was restarted");
        assert!(rt.get(&other.id()).is_err());
    });
}

#[test]
fn errors_contain_the_name_of_the_call() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let named = |cpus: u64| super::pass.options().num_cpus(cpus).name("load 7").remote(gate);
        let infeasible = failure(rt.get(&named(9)));
        assert!(infeasible.to_string().contains("task `load 7` needs"), "{infeasible}");
        let holder = super::pass.remote(gate);
        wait_for_start(&rt, &holder, gate, 1);
        let queued = named(1);
        assert!(rt.cancel(&queued));
        assert_eq!(failure(rt.get(&queued)).to_string(), "task `load 7` was cancelled");
        gate.open();
        rt.get(&holder).unwrap();
    });
}
