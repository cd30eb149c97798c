//! Results of ordinary model code arrive exactly, or give an error.

use serde_json::json;

use super::*;

fn evaluate<T: DeserializeOwned + 'static>(process: &mut PythonProcess, code: &str) -> Result<T, Error> {
    let code = code.replace("np.", "__import__('numpy').").replace("pd.", "__import__('pandas').");
    process.call("evaluate", (code,))
}

// Guarantee: Python's values arrive exactly, or give an error.
// Also tested by `data_frames_cross_as_arrow_with_their_labels`.
#[test]
fn arrays_of_texts_times_and_numbers_become_json() {
    let Some(mut process) = start_with_numpy("ordinary_values::arrays_of_texts_times_and_numbers_become_json") else {
        return;
    };
    let all = [
        ("np.array([['größe', 'b']])", json!([["größe", "b"]])),
        ("np.array(['a', None], dtype=object)", json!(["a", null])),
        (
            "np.array(['2024-02-29T01:02:03.000000004', 'NaT'], dtype='M8[ns]')",
            json!(["2024-02-29T01:02:03.000000004", null]),
        ),
        ("np.array([1500], dtype='m8[ms]')", json!([{"secs": 1, "nanos": 500_000_000}])),
        (
            "{'scores': np.array([[0.5, 2.0]]), 'ids': np.array([2**63 - 1])}",
            json!({"scores": [[0.5, 2.0]], "ids": [i64::MAX]}),
        ),
        ("{np.int64(0): 0.25, -1: 0.75}", json!({"0": 0.25, "-1": 0.75})),
        ("{'long': np.arange(1000)}", json!({"long": Vec::from_iter(0..1000)})),
        ("{'late': np.array([[True, False]]), 'n': np.array([1])}", json!({"late": [[true, false]], "n": [1]})),
        ("pd.Timestamp('2024-01-02 03:04:05', tz='UTC')", json!("2024-01-02T03:04:05+00:00")),
    ];
    for (code, expected) in all {
        assert_eq!(evaluate::<serde_json::Value>(&mut process, code).unwrap(), expected, "{code}");
    }
}

#[test]
fn truth_values_fit_lists_and_tensors_and_keys_keep_their_order() {
    let Some(mut process) =
        start_with_numpy("ordinary_values::truth_values_fit_lists_and_tensors_and_keys_keep_their_order")
    else {
        return;
    };
    let code = "np.array([True, False, True])[::2]";
    assert_eq!(evaluate::<Vec<bool>>(&mut process, code).unwrap(), [true, true]);
    assert_eq!(evaluate::<Vec<u8>>(&mut process, code).unwrap(), [1, 1]);
    assert_eq!(evaluate::<Tensor<u8>>(&mut process, code).unwrap().as_slice(), [1, 1]);
    let value: Value = evaluate(&mut process, code).unwrap();
    assert_eq!(process.call::<String>("evaluate", ("str(value.dtype)", value)).unwrap(), "bool");

    let house: Value = serde_json::from_str(r#"{"rooms": 3, "age": 40}"#).unwrap();
    let price = "sum(map(int.__mul__, value.values(), [100, 1]))";
    assert_eq!(process.call::<u32>("evaluate", (price, house)).unwrap(), 340);
}

#[cfg(feature = "arrow")]
#[test]
fn data_frames_cross_as_arrow_with_their_labels() {
    use actinic::data::RecordBatch;

    let Some(mut process) = start_with_numpy("ordinary_values::data_frames_cross_as_arrow_with_their_labels") else {
        return;
    };
    let mut round_trip = |code: &str| {
        let batch: RecordBatch = evaluate(&mut process, code).unwrap();
        let columns = "value.reset_index(drop=value.index.name is None).to_dict('list')";
        process.call::<serde_json::Value>("evaluate", (columns, Value::frame(batch).unwrap())).unwrap()
    };
    let mixed = "pd.DataFrame({'id': [1234567890123456789], 'score': [0.5]})";
    assert_eq!(round_trip(mixed), json!({"id": [1_234_567_890_123_456_789_u64], "score": [0.5]}));
    assert_eq!(round_trip("pd.DataFrame({'name': ['a', 'b']})"), json!({"name": ["a", "b"]}));
    let sorted = "pd.Series([2.0, 1.0], pd.Index(['x', 'y'], name='feature'), name='weight').sort_values()";
    assert_eq!(round_trip(sorted), json!({"feature": ["y", "x"], "weight": [1.0, 2.0]}));

    let rounded = evaluate::<Tensor<f64>>(&mut process, mixed).unwrap_err().to_string();
    assert!(rounded.contains("a data frame, which needs a `RecordBatch`"), "{rounded}");
    let numbers: Tensor<f64> = evaluate(&mut process, "pd.DataFrame({'a': [1], 'b': [0.5]})").unwrap();
    assert_eq!(numbers.as_slice(), [1.0, 0.5]);
}

#[test]
fn coroutines_complete_and_generators_stream() {
    let mut process = start();
    assert_eq!(process.call::<u32>("add_later", (2,)).unwrap(), 2);
    assert_eq!(process.stream("count_later", (3,)).collect::<Result<Vec<u32>, _>>().unwrap(), [2, 3, 5]);
    let items: Vec<Result<u32, _>> = process.stream("count", (2,)).collect();
    assert!(
        matches!(&items[..], [Ok(0), Ok(1), Err(Error::Exception { message, .. })] if message == "no more"),
        "{items:?}"
    );
    assert_eq!(process.stream::<u32>("count", (9,)).next().unwrap().unwrap(), 0);
    assert_eq!(process.call::<u32>("add", (0,)).unwrap(), 205, "both generators are closed");

    let _rt = Runtime::init().unwrap();
    let stream = PythonActor::remote(subject()).stream("count_later", Value::of((3,)).unwrap());
    assert_eq!(stream.map(|item| item.get().unwrap().unwrap().decode().unwrap()).collect::<Vec<u32>>(), [0, 1, 3]);
}

#[test]
fn a_source_is_a_module_that_other_processes_import() {
    assert_eq!(start().call::<Vec<u32>>("squares_in_a_pool", (3,)).unwrap(), [0, 1, 4]);
    let named = Python::module("subject", "Subject").with_module("subject", include_str!("../subject.py"));
    let pickled: Bytes =
        evaluate(&mut PythonProcess::start(&named).unwrap(), "__import__('pickle').dumps(Point(1, 2))").unwrap();
    let mut other = PythonProcess::start(&subject().import_path("tests")).unwrap();
    assert_eq!(other.call::<u8>("evaluate", ("__import__('pickle').loads(value).y", pickled)).unwrap(), 2);
}
