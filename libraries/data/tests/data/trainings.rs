//! Datasets in a trainer.

use std::{collections::BTreeSet, ops::ControlFlow};

use actinic_python::Python;
use actinic_train::{register, Failure, PythonLoop, Samples, TrainLoop, Trainer, Worker};
use serde::{Deserialize, Serialize};

use super::*;

/// Returns the values of each step, from all ranks. With `hangs_at`, the last rank of a whole group waits in that step.
#[derive(Clone, Serialize, Deserialize)]
struct Steps {
    samples: Samples,
    batch: usize,
    seed: u64,
    hangs_at: Option<usize>,
}

impl TrainLoop for Steps {
    type Output = Vec<Vec<i64>>;

    fn run(&self, worker: &mut Worker) -> Result<Self::Output, Failure> {
        let mut steps: Vec<Vec<i64>> = worker.restore()?.unwrap_or_default();
        for batch in worker.epoch(&self.samples, self.batch, self.seed).skip(steps.len()) {
            let batch = batch?;
            if self.hangs_at == Some(steps.len()) && worker.rank() == 1 {
                wait_until("the group has ended", actinic::is_cancelled);
            }
            assert!(batch.rows.num_rows() > 0 && (worker.sum(batch.weight.into())? - 1.0).abs() < 1e-6);
            let mut own = batch.rows["value"].as_primitive::<Int64Type>().values().to_vec();
            own.retain(|_| batch.weight > 0.0);
            let all = worker.all_gather(&Tensor::from(own))?;
            steps.push(all.iter().flat_map(|values| values.as_slice().to_vec()).collect());
            if self.hangs_at.is_some() {
                worker.save(steps.len() as u64, &[], &steps)?;
            }
        }
        Ok(steps)
    }
}
register!(Steps);

fn steps(workers: usize, samples: &Samples, batch: usize, seed: u64) -> Vec<Vec<i64>> {
    let program = Steps { samples: samples.clone(), batch, seed, hangs_at: None };
    Trainer::new(workers).run(&program).unwrap().output.unwrap()
}

#[remote]
fn count_calls(batch: RecordBatch, calls: Queue<usize>) -> RecordBatch {
    calls.put(batch.num_rows()).unwrap();
    batch
}

both! {
    fn each_epoch_has_each_row_once_for_any_size_of_the_group(_rt: Runtime) {
        for (rows, batch) in [(1, 4), (70, 23), (5_001, 250)] {
            let calls = Queue::new(999);
            let counted = calls.clone();
            let samples = from_rows(&numbers(rows)).map_batches(move |batch| count_calls.remote(batch, counted.clone())).samples().unwrap();
            let epoch = steps(3, &samples, batch, 1);
            assert_eq!(epoch.len(), (rows as usize).div_ceil(batch));
            assert_eq!(epoch.concat().into_iter().collect::<BTreeSet<_>>(), (0..rows).collect());
            assert_eq!(epoch.concat().len() as i64, rows);
            assert_eq!(epoch, steps(1, &samples, batch, 1));
            assert!(rows == 1 || epoch != steps(1, &samples, batch, 2));
            let prepared: usize = (0..calls.len().unwrap()).map(|_| calls.get().unwrap()).sum();
            assert_eq!(prepared as i64, rows, "the rows are prepared once");
        }
        assert!(from_rows(&[]).samples().unwrap_err().to_string().contains("has none"));
    }
}

#[test]
fn a_step_mixes_the_rows_of_a_sorted_table() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let samples = Dataset::from_blocks([actinic::put(batch_of(&numbers(20_000))).unwrap()]).samples().unwrap();
    for step in steps(1, &samples, 32, 5) {
        let early = step.iter().filter(|value| **value < 10_000).count();
        assert!((6..=26).contains(&early), "{step:?}");
    }
}

#[test]
fn an_epoch_continues_after_the_loss_of_a_node() {
    let mut cluster = Cluster::builder().gcs_replicas(1).start(&[&[("CPU", 1.0)][..]; 2]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let samples = from_rows(&numbers(1_000)).shuffle(1).samples().unwrap();
    let mut reported = Vec::new();
    let program = Steps { samples: samples.clone(), batch: 100, seed: 7, hangs_at: Some(4) };
    let finished = Trainer::new(2).min_workers(1).num_cpus(1).run_with(&program, |report| {
        reported.push((report.step, report.workers));
        if report.step == 4 {
            cluster.nodes()[1].kill().unwrap();
        }
        ControlFlow::Continue(())
    });
    assert_eq!(finished.unwrap().output.unwrap(), steps(1, &samples, 100, 7));
    assert!(reported.into_iter().eq((1..=10).map(|step| (step, if step <= 4 { 2 } else { 1 }))));
}

/// Returns the number of rows.
#[derive(Clone, Serialize, Deserialize)]
struct ReadAll(Samples);

impl TrainLoop for ReadAll {
    type Output = u64;

    fn run(&self, worker: &mut Worker) -> Result<u64, Failure> {
        let mut rows = 0;
        for batch in worker.epoch(&self.0, 512, 0) {
            rows += batch?.rows.num_rows();
        }
        Ok(worker.sum(rows as f64)? as u64)
    }
}
register!(ReadAll);

/// Each row becomes 1 MiB in 256 rows.
#[remote]
fn inflate(batch: RecordBatch) -> RecordBatch {
    let rows = std::iter::repeat_n([7_u8; 4_096], 256 * batch.num_rows());
    let images = arrow::array::FixedSizeBinaryArray::try_from_iter(rows).unwrap();
    arrow::array::RecordBatch::try_from_iter([("image", Arc::new(images) as ArrayRef)]).unwrap().into()
}

#[cfg(target_os = "linux")]
#[test]
fn ten_times_the_rows_need_no_more_memory() {
    if std::env::var_os("NEXTEST").is_none() {
        return skips::skip("it measures its process, so it needs cargo-nextest");
    }
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let peak_mib = |mib: i64| {
        let images = from_rows(&numbers(mib)).repartition(mib as u64 / 2).map_batches(|batch| inflate.remote(batch));
        let finished = Trainer::new(2).run(&ReadAll(images.memory_limit(32 << 20).samples().unwrap())).unwrap();
        assert_eq!(finished.output, Some(256 * mib as u64));
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim_end_matches("kB").trim().parse::<u64>().unwrap() / 1_024
    };
    let small = peak_mib(130);
    let large = peak_mib(1_300);
    println!("peaks: {small} MiB and {large} MiB");
    // The small dataset does not fill the 128 MiB of each rank.
    assert!(large < small + 300, "{small} MiB and {large} MiB");
}

const SCRIPT: &str = "
from actinic import worker

total, steps = 0, 0
for batch in worker.epoch('numbers', 33, seed=1, skip=0):
    matrix = batch.numpy(['value', 'key'], 'int64')
    for column, dtype, reason in ('value', 'bool', 'does not fit bool'), ('valeu', 'int64', 'no column `valeu`'):
        try:
            batch.numpy(column, dtype)
            assert matrix[:, 0].max() < 2
        except (KeyError, ValueError) as error:
            assert reason in str(error)
    assert (matrix[:, 0] % 7 == batch.numpy('key')).all() and len(batch) == len(matrix) > 0
    total += int(matrix[:, 0].sum()) if batch.weight else 0
    steps += 1
assert steps == len(worker.epoch('numbers', 33)) == len(worker.epoch('numbers', 33, skip=1)) + 1 == 4
worker.save(1, {'total': worker.allreduce(total)}, {'runs': worker.restore({'runs': 0})['runs'] + 1})
";

#[test]
fn a_script_reads_its_dataset_under_the_trainer_and_alone() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !python_steps::has_python() {
        return;
    }
    let folder = folder_of([("train.py", SCRIPT)]);
    let dataset = from_rows(&numbers(100));
    let program = PythonLoop::new(Python::script(SCRIPT)).dataset("numbers", dataset.samples().unwrap());
    let mut totals = Vec::new();
    let finished = Trainer::new(2).folder(folder.path().join("run")).run_with(&program, |report| {
        totals.push(report.metrics["total"]);
        ControlFlow::Continue(())
    });
    finished.unwrap();
    assert_eq!(totals, [4_950.0]);
    let error = Trainer::new(1).run(&PythonLoop::new(Python::script(SCRIPT))).unwrap_err().to_string();
    assert!(error.contains("the loop has no dataset `numbers`"), "{error}");

    dataset.write_parquet(folder.path().join("numbers")).unwrap();
    let python = |arguments: &[&str]| {
        let mut command = Command::new(std::env::var_os("ACTINIC_PYTHON").unwrap());
        command
            .env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../train/src/python"))
            .env("PYTHONDONTWRITEBYTECODE", "1");
        command.env("ACTINIC_DATASETS", ".").env("ACTINIC_CHECKPOINT", "run/last-state.pkl");
        let output = command.current_dir(&folder).args(arguments).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert_eq!(python(&["train.py"]), "step 1: total 4950\n");
    let load = "import actinic, pickle; print(actinic.load('run/checkpoint.bin'), pickle.load(open('run/last-state.pkl', 'rb')))";
    assert_eq!(python(&["-c", load]), "{'runs': 1} {'runs': 2}\n");
}
