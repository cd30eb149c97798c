//! A step in Python converts some batches while it computes another, and shares the memory of its columns.

use actinic_data::{when, BatchFormat, PythonStep};
use actinic_python::Python;
use arrow::array::{FixedSizeListArray, Float32Array};

use super::{
    python_steps::{counted, has_python},
    *,
};

fn python(name: &str) -> Python {
    Python::source(include_str!("python_overlap/steps.py"), name)
}

fn alone(python: Python) -> PythonStep {
    PythonStep::new(python).actors(1)
}

fn values(dataset: &Dataset, column: &str) -> Vec<i64> {
    dataset.collect().unwrap()[column].as_primitive::<Int64Type>().values().to_vec()
}

both! {
    fn the_next_batch_is_converted_during_a_batch(_rt: Runtime) {
        if has_python() {
            let watched = counted(3).repartition(1);
            let step = alone(python("Watcher").args((100,)));
            assert_eq!(values(&watched.map_python(step).batch_rows(1), "ready").iter().max(), Some(&2));
        }
    }

    fn a_step_can_change_its_batch_but_not_its_source(_rt: Runtime) {
        if !has_python() {
            return;
        }
        // Each column has more than a megabyte, so Python maps it.
        let rows = 200_000;
        let items = Float32Array::from_iter_values((0..2 * rows).map(|at| if at == 1 { f32::NAN } else { at as f32 }));
        let item = Arc::new(arrow::datatypes::Field::new("element", DataType::Float32, true));
        let pairs = Arc::new(FixedSizeListArray::new(item, 2, Arc::new(items), None)) as ArrayRef;
        let numbers = Arc::new(Int64Array::from_iter_values(0..rows)) as ArrayRef;
        let table = arrow::array::RecordBatch::try_from_iter([("pair", pairs), ("value", numbers)]).unwrap();
        let source = Dataset::from_blocks([actinic::put(RecordBatch::from(table.clone())).unwrap()]);
        let changed = source.clone().map_python(alone(python("add_one")).format(BatchFormat::NumPy));
        // The second run reads slices of the block.
        for result in [changed.collect().unwrap(), changed.batch_rows(150_000).collect().unwrap()] {
            assert!(result["value"].as_primitive::<Int64Type>().values().iter().copied().eq(1..=rows));
            assert!(result["pair"].to_data() == table["pair"].to_data());
        }
        assert!(source.collect().unwrap()["value"].to_data() == table["value"].to_data());
    }

    // Guarantee: After a permanent error of CUDA, a pipeline fails, and the batch does not run again.
    fn a_batch_that_breaks_cuda_does_not_run_again(_rt: Runtime) {
        if !has_python() {
            return;
        }
        let log = tempfile::NamedTempFile::new().unwrap();
        let torch = include_str!("../../../../tests/support/failing_cuda.py");
        let step = alone(python("embed").with_module("torch", torch).args((log.path().to_owned(),)));
        let tokens = counted(12).with_column("value", when(col("value").eq(6), lit(-1), col("value")));
        let Err(Error::Task(error)) = tokens.map_python(step).count() else { panic!("the step has not failed") };
        assert!(matches!(error.downcast_ref(), Some(actinic_python::Error::Device { .. })), "{error}");
        let log = fs::read_to_string(log.path()).unwrap();
        assert_eq!(log.lines().filter(|token| *token == "-1").count(), 1, "{log}");
    }
}

#[test]
fn a_time_limit_does_not_count_the_wait_for_a_batch() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if has_python() {
        let step = alone(python("Watcher").args((0.2,)).time_limit(Duration::from_secs(100)));
        assert_eq!(values(&counted(4).map_python(step), "ready"), [1; 4]);
    }
}

#[test]
fn a_step_can_reuse_the_buffers_of_its_result() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !has_python() {
        return;
    }
    for kind in ["array", "list", "frame", "table"] {
        let step = alone(python("Reuser").args((kind,))).format(BatchFormat::NumPy);
        assert_eq!(values(&counted(20).map_python(step), "value"), Vec::from_iter(0..20), "{kind}");
    }
}
