//! Python as a step of a dataset. `ACTINIC_PANDAS_SEEDS=0..200` runs more generated tables.

use actinic_data::{BatchFormat, Output, PythonStep};
use actinic_python::{Python, PythonProcess, Value};

use super::*;

pub(super) fn has_python() -> bool {
    let has_python = std::env::var_os("ACTINIC_PYTHON").is_some_and(|path| !path.is_empty());
    if !has_python {
        skips::skip("pandas is not installed; see scripts/python.sh");
    }
    has_python
}

/// A step with one process, which returns this expression of `df`.
fn step(expression: &str) -> PythonStep {
    let source = format!("import os, numpy as np, pandas as pd\ndef step(df):\n    return {expression}");
    PythonStep::new(Python::source(source, "step")).actors(1)
}

fn csv(text: &str) -> (Dataset, tempfile::TempDir) {
    let folder = folder_of([("input.csv", text)]);
    (Dataset::read_csv(folder.path().join("input.csv")), folder)
}

/// Each row is a block.
pub(super) fn counted(rows: i64) -> Dataset {
    from_rows(&numbers(rows)).select(["value"]).repartition(rows as u64)
}

fn compare(seeds: std::ops::Range<u64>) {
    let generated = |name| Python::source(include_str!("python_steps/generated.py"), name);
    let mut cases = PythonProcess::start(&generated("Cases")).unwrap();
    for seed in seeds {
        let mut random = fastrand::Rng::with_seed(seed);
        let folder = tempfile::tempdir().unwrap();
        let case = (folder.path().to_owned(), seed);
        cases.call::<()>("create", case.clone()).unwrap();
        let input = Dataset::read_parquet(folder.path().join("input.parquet")).repartition(random.u64(1..8));
        for (function, format, output) in
            [("step", BatchFormat::Pandas, "pandas"), ("unchanged", BatchFormat::NumPy, "numpy")]
        {
            let step = PythonStep::new(generated(function).args((seed,))).format(format).actors(1);
            let mapped = input.clone().map_python(step).batch_rows(random.usize(1..12));
            mapped.write_parquet(folder.path().join(output)).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
        cases.call::<()>("compare", case).unwrap();
    }
}

#[test]
fn generated_steps_give_the_result_of_the_whole_table() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let seeds = std::env::var("ACTINIC_PANDAS_SEEDS").unwrap_or("0..8".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    if has_python() {
        compare(first.parse().unwrap()..end.parse().unwrap());
    }
}

#[test]
fn generated_steps_give_the_same_result_on_a_cluster() {
    let (_cluster, _rt) = modes::cluster(MODES.nodes);
    if has_python() {
        compare(8..10);
    }
}

#[test]
fn ordinary_results_of_pandas_keep_their_columns() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !has_python() {
        return;
    }
    let (rows, _folder) = csv("user,t,x\n1234567890123456789,a,1\n,b,2\n3,,3\n");
    let all = [
        ("df.assign(p=0.5)[['user', 'p']]", "user:Int64 p:Float64 | 1234567890123456789 0.5 | null 0.5 | 3 0.5"),
        ("df.dropna()", "user:Int64 t:Utf8 x:Int64 | 1234567890123456789 a 1"),
        (
            "{'x': df.x, 'pair': np.ones((len(df), 2), 'int8')}",
            "x:Int64 pair:FixedSizeList(2 x Int8) | 1 [1, 1] | 2 [1, 1] | 3 [1, 1]",
        ),
        ("df.groupby('t')[['x']].sum()", "t:Utf8 x:Int64 | a 1 | b 2"),
    ];
    for (expression, expected) in all {
        assert_eq!(shown(&rows.clone().map_python(step(expression)).batch_rows(1)), expected, "{expression}");
    }
    let arrow = rows.clone().map_python(step("df.select(['t'])").format(BatchFormat::Arrow));
    assert_eq!(shown(&arrow), "t:Utf8 | a | b | null");
    assert_eq!(rows.clone().map_python(step("df")).union(rows).distinct().count().unwrap(), 3);
}

#[test]
fn a_wrong_result_names_its_column_or_its_line() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !has_python() {
        return;
    }
    let all = [
        ("df.assign(p='a' if df.value[0] else 1)", "the column `p` has the type Int64 in one batch, and Utf8"),
        ("df.assign(p=0.5 if df.value[0] else 2**53 + 1)", "the column `p`: an integer has too many digits"),
        ("pd.get_dummies(df.value, prefix='is')", "some batches have the column `is_1`"),
        ("df.assign(p=[object()])", "the column `p` of the result has no type of Arrow"),
        ("df.dropna(inplace=True)", "and not NoneType"),
        ("df.missing", "line 3, in step"),
        ("os._exit(1)", "Python process"),
    ];
    for (expression, expected) in all {
        assert_fails(&counted(2).map_python(step(expression)), &[expected]);
    }
    assert_fails(&counted(2).map_python(Python::module("no_such_package", "step")), &["needs the Python module"]);
    assert_fails(&counted(2).map_python(step("df").actors(0)), &["choose 1 to 4096"]);
}

#[test]
fn no_batch_is_empty_even_if_no_row_is_left() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !has_python() {
        return;
    }
    let scored = |least: i64| counted(4).filter(col("value").ge(least)).map_python(step("df.assign(p=1 // len(df))"));
    assert_eq!(shown(&scored(3).filter(col("p").gt(0))), "value:Int64 p:Int64 | 3 1");
    assert_eq!(scored(3).schema().unwrap().field(1).data_type(), &DataType::Int64);

    let none = scored(9).filter(col("p").gt(0)).select(["p", "value"]);
    assert_eq!(shown(&none.clone().aggregate([Aggregate::count()])), "count:Int64 | 0");
    assert_eq!(none.clone().sort(["p"]).group_by(["p"], [Aggregate::sum("value")]).count().unwrap(), 0);
    let keys = counted(2).rename([("value", "p")]);
    assert_eq!(keys.clone().join(scored(9), ["p"], JoinKind::Left).count().unwrap(), 2);
    assert_eq!(scored(9).join(keys, ["p"], JoinKind::Full).count().unwrap(), 2);

    let folder = tempfile::tempdir().unwrap();
    for (least, rows) in [(9, 0), (3, 1), (9, 1)] {
        scored(least).write(Output::parquet(&folder).partition_by(["p"]).append()).unwrap();
        assert_eq!(Dataset::read_parquet(&folder).count().unwrap(), rows);
    }
}

const MODEL: &str = "
import os

class Model:
    def __init__(self, log):
        with open(log, 'a') as file:
            print(os.getpid(), file=file)

    def __call__(self, df):
        return df.assign(twice=2 * df.value)
";

fn model(log: &Path) -> PythonStep {
    PythonStep::new(Python::source(MODEL, "Model").args((log.to_owned(),)))
}

fn sum_of_twice(dataset: &Dataset) -> String {
    shown(&dataset.clone().aggregate([Aggregate::sum("twice")]))
}

both! {
    fn a_pool_loads_its_model_once_and_ends_with_the_run(rt: Runtime) {
        if !has_python() {
            return;
        }
        let log = tempfile::NamedTempFile::new().unwrap();
        // The third process never gets a CPU.
        let doubled = counted(30).map_python(model(log.path()).actors(3).num_cpus(1));
        let mut batches = doubled.batches(7).unwrap();
        assert_eq!(batches.by_ref().map(|batch| batch.unwrap().num_rows()).sum::<usize>(), 30);
        let processes = fs::read_to_string(log.path()).unwrap();
        assert!((1..=2).contains(&processes.lines().count()), "{processes}");
        wait_until("the pool has returned its CPUs", || rt.available_resources().of("CPU").units() == 2.0);
        wait_until("Python has ended", || processes.lines().all(|id| !Path::new("/proc").join(id).exists()));
    }
}

#[remote]
fn pass_on(batch: RecordBatch) -> RecordBatch {
    batch
}

#[test]
fn kept_results_are_computed_again_after_the_loss_of_a_node() {
    let (mut cluster, _rt) = modes::cluster(&[&[("CPU", 0.0)], &[("CPU", 2.0)]]);
    if !has_python() {
        return;
    }
    // Large blocks stay on the node that has computed them. The last step needs a CPU, so that is the second node.
    let rows = 400_000;
    let block = |rows: &[Row]| actinic::put(batch_of(rows)).unwrap();
    let input = Dataset::from_blocks(numbers(rows).chunks(50_000).map(block)).shuffle(1).block_bytes(1 << 20);
    let log = tempfile::NamedTempFile::new().unwrap();
    let doubled = input.map_python(model(log.path()).actors(2)).map_batches(|batch| pass_on.remote(batch));
    let (first, second) = doubled.split(0.5).unwrap();
    let loads = || fs::read_to_string(log.path()).unwrap().lines().count();
    let before = loads();
    cluster.nodes()[1].kill().unwrap();
    cluster.add_node(&[("CPU", 2.0)]).unwrap();
    assert_eq!(sum_of_twice(&first.union(second)), format!("sum_twice:Int64 | {}", rows * (rows - 1)));
    assert!(loads() > before, "no result was lost");
}

/// From the value 10 on, it waits for the file `go`.
const PAUSING: &str = "
import pathlib, time

def step(df, folder):
    while df.value[0] >= 10 and not pathlib.Path(folder, 'go').exists():
        pathlib.Path(folder, 'reached').touch()
        time.sleep(0.01)
    return df.assign(twice=2 * df.value)
";

#[test]
fn a_pool_that_loses_a_node_goes_on_with_its_other_process() {
    let (mut cluster, _rt) = modes::cluster(&[&[("CPU", 1.0), ("GPU", 1.0)][..]; 2]);
    if !has_python() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let step = PythonStep::new(Python::source(PAUSING, "step").args((folder.path().to_owned(),))).actors(2).num_gpus(1);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the pool is at work", || folder.path().join("reached").exists());
            cluster.nodes()[1].kill().unwrap();
            fs::write(folder.path().join("go"), "").unwrap();
        });
        assert_eq!(sum_of_twice(&counted(30).map_python(step)), "sum_twice:Int64 | 870");
    });
}

#[test]
fn a_frame_for_an_actor_keeps_large_integers_beside_a_null() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !has_python() {
        return;
    }
    let (rows, _folder) = csv("user,x\n5,0\n1234567890123456789,1\n,2\n");
    let source = "class Step:\n    def run(self, df): return df[df.x > 0].assign(p=0.5)";
    let mut process = PythonProcess::start(&Python::source(source, "Step")).unwrap();
    let result: RecordBatch = process.call("run", (Value::frame(rows.collect().unwrap()).unwrap(),)).unwrap();
    let result = Dataset::from_blocks([actinic::put(result).unwrap()]);
    assert_eq!(shown(&result), "user:Int64 x:Int64 p:Float64 | 1234567890123456789 1 0.5 | null 2 0.5");
}

#[test]
fn an_index_in_parquet_is_a_column() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !has_python() {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let write =
        format!("pd.DataFrame({{'id': [7], 'x': [1]}}).set_index('id').to_parquet('{}') or df", file.path().display());
    counted(1).map_python(step(&write)).count().unwrap();
    assert_eq!(
        shown(&Dataset::read_parquet(&file).map_python(step("df.assign(y=df.id)"))),
        "x:Int64 id:Int64 y:Int64 | 1 7 7"
    );
}
