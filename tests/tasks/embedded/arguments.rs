//! Tests of arguments and results.

use actinic::{prelude::*, TaskErrorKind};
use serde::{Deserialize, Serialize};

use super::{
    add, count_to, divide,
    kit::{failure, test, Gate, PATIENCE},
    length, pass, runtime, sum,
};

// Guarantee: `remote` returns references at once and does not block. Arguments can be values and references in any combination.
#[test]
fn values_and_references_mix_as_arguments() {
    test(|| {
        let rt = runtime(2);
        let three = add.remote(1, 2);
        let ten = rt.put(10).unwrap();
        assert_eq!(rt.get(&add.remote(&three, 4)).unwrap(), 7);
        assert_eq!(rt.get(&add.remote(4, &ten)).unwrap(), 14);
        assert_eq!(rt.get(&add.remote(&three, ten)).unwrap(), 13);
        assert_eq!(rt.get(&add.remote(three.clone(), &three)).unwrap(), 6);
    });
}

// Guarantee: For a parameter that is a vector of values, the caller can pass a vector of references. The task receives the values.
#[test]
fn a_vector_of_references_is_passed_as_a_vector_of_values() {
    test(|| {
        let rt = runtime(2);
        let parts: Vec<ObjectRef<i64>> = (0..100).map(|n| add.remote(n, 0)).collect();
        assert_eq!(rt.get(&sum.remote(&parts)).unwrap(), 4_950);
        assert_eq!(rt.get(&sum.remote(&parts[..10])).unwrap(), 45);
        assert_eq!(rt.get(&sum.remote(parts)).unwrap(), 4_950);
        assert_eq!(rt.get(&sum.remote(vec![1, 2, 3])).unwrap(), 6);
        assert_eq!(rt.get(&sum.remote(Vec::<ObjectRef<i64>>::new())).unwrap(), 0);
    });
}

#[test]
fn a_str_is_accepted_for_a_string_argument() {
    test(|| {
        let rt = runtime(1);
        assert_eq!(rt.get(&length.remote("four")).unwrap(), 4);
    });
}

#[derive(Clone, Serialize, Deserialize)]
struct Envelope {
    label: String,
    inner: ObjectRef<i64>,
}

#[remote]
fn is_inner_ready(envelope: Envelope) -> bool {
    envelope.inner.is_ready()
}

#[remote]
fn open_envelope(envelope: Envelope) -> i64 {
    actinic::get(&envelope.inner).unwrap()
}

#[remote]
fn is_ready(object: ObjectRef<i64>) -> bool {
    object.is_ready()
}

// Guarantee: If a parameter is itself a reference, or a structure that contains one, the task receives the reference and does not wait
// for the object.
// Also tested by `a_reference_in_an_untagged_enum_stays_a_reference`.
#[test]
fn a_reference_inside_a_structure_stays_a_reference_and_is_no_data_edge() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let late = pass.remote(gate);
        gate.wait_for(0);
        let envelope = Envelope { label: "one".into(), inner: late.clone() };
        assert_eq!(envelope.label, "one");
        // If this were a data edge, neither task could start before the gate opens.
        assert!(!rt.get_timeout(&is_inner_ready.remote(envelope.clone()), PATIENCE).unwrap());
        assert!(!rt.get_timeout(&is_ready.remote(&late), PATIENCE).unwrap());
        let value = open_envelope.remote(envelope);
        gate.open();
        assert_eq!(rt.get(&value).unwrap(), 1);
    });
}

#[remote(num_returns = 1)]
fn divide_whole(a: i64, b: i64) -> (i64, i64) {
    (a / b, a % b)
}

// Guarantee: A tuple result becomes one object for each element; `num_returns` splits a vector.
// Also tested by `num_returns_splits_a_vector_into_as_many_objects`.
#[test]
fn a_tuple_gives_an_object_for_each_of_its_elements() {
    test(|| {
        let rt = runtime(2);
        let (quotient, rest) = divide.remote(17, 5);
        assert_eq!(rt.get((&quotient, &rest)).unwrap(), (3, 2));
        assert_eq!(rt.get(&divide.remote(17, 5)).unwrap(), (3, 2));
        assert_eq!(rt.get(&add.remote(&quotient, &rest)).unwrap(), 5);
        assert_eq!(rt.get(&divide_whole.remote(17, 5)).unwrap(), (3, 2));
        let (quotient, rest) = divide.remote(1, 0);
        for part in [quotient, rest] {
            assert!(matches!(failure(rt.get(&part)).kind(), TaskErrorKind::Panicked { .. }));
        }
    });
}

#[remote]
async fn count_to_async(n: i64) -> Vec<i64> {
    (0..n).collect()
}

#[test]
fn num_returns_splits_a_vector_into_as_many_objects() {
    test(|| {
        let rt = runtime(2);
        let parts = count_to.options().num_returns(5).remote(5);
        assert_eq!(parts.len(), 5);
        assert_eq!(rt.get(&parts[3]).unwrap(), 3);
        assert_eq!(rt.get(&sum.remote(&parts)).unwrap(), 10);
        assert_eq!(rt.get(&count_to_async.options().num_returns(2).remote(2)).unwrap(), [0, 1]);
        // The last name wins, and later options keep `num_returns`.
        let options = count_to.options().name("first").num_returns(3).num_cpus(2).max_retries(0).name("last");
        let error = failure(rt.get(options.remote(4))).to_string();
        assert!(error.contains("`last` failed") && error.contains("num_returns is 3"), "{error}");
        let wrong = count_to.options().num_returns(2).remote(3);
        let error = failure(rt.get(&wrong[1])).to_string();
        assert!(error.contains("::count_to` failed") && error.contains("num_returns is 2"), "{error}");
    });
}
