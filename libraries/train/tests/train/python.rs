//! Loops in Python. `make models` runs one with PyTorch.

#[path = "../../../../tests/support/skips.rs"]
mod skips;

use std::{ops::ControlFlow, path::Path, process::Command};

use actinic::{cluster::Cluster, prelude::*};
use actinic_python::{Python, PythonProcess, Value};
use actinic_train::{Checkpoint, Finished, PythonLoop, TrainError, Trainer};

use super::{
    parts::parts_in,
    trainer::{embedded_and_on_a_cluster, until},
};

fn has_numpy(test: &str) -> bool {
    let has_numpy = PythonProcess::start(&Python::module("numpy", "random.default_rng")).is_ok();
    if !has_numpy {
        skips::passed_over(
            &format!("python::{test}"),
            "NumPy is not installed; set ACTINIC_PYTHON to the output of scripts/python.sh",
        );
    }
    has_numpy
}

fn fit(fault: &'static str, mark: Option<&Path>) -> PythonLoop {
    PythonLoop::new(Python::source(include_str!("loops.py"), "fit").args((fault, mark.map(Path::to_owned))))
}

#[track_caller]
fn assert_has_fitted(finished: Finished<Value>, restarts: u32) {
    assert_eq!(
        (finished.output.unwrap().decode::<Vec<f64>>().unwrap(), finished.restarts),
        (vec![3.0, -1.0], restarts)
    );
}

#[test]
fn a_killed_rank_is_replaced_and_an_error_names_its_cause() {
    if !has_numpy("a_killed_rank_is_replaced_and_an_error_names_its_cause") {
        return;
    }
    embedded_and_on_a_cluster(|_| {
        let folder = tempfile::tempdir().unwrap();
        let mut steps = Vec::new();
        let finished = Trainer::new(3).run_with(&fit("kill", Some(&folder.path().join("mark"))), |report| {
            steps.push(report.step);
            ControlFlow::Continue(())
        });
        assert_has_fitted(finished.unwrap(), 1);
        assert!(steps.into_iter().eq(1..=20));

        let error = Trainer::new(3).run(&fit("error", None)).unwrap_err();
        assert!(matches!(error, TrainError::Failed { rank: 2, .. }), "{error}");
        assert!(error.to_string().contains(r#"raise ValueError("a label is missing")"#), "{error}");
    });
}

// Guarantee: A Python loop continues after a loss, and an error names its cause.
// Also tested by `a_killed_rank_is_replaced_and_an_error_names_its_cause`.
#[test]
fn a_loop_continues_after_the_loss_of_a_node() {
    if !has_numpy("a_loop_continues_after_the_loss_of_a_node") {
        return;
    }
    let mut cluster = Cluster::builder().gcs_replicas(1).start(&[&[("CPU", 1.0)][..]; 2]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mark = folder.path().join("mark");
    let finished = std::thread::scope(|scope| {
        scope.spawn(|| {
            until(|| mark.exists());
            cluster.nodes()[1].kill().unwrap();
        });
        Trainer::new(2).min_workers(1).num_cpus(1).run(&fit("hang", Some(&mark)))
    });
    assert_has_fitted(finished.unwrap(), 1);
}

#[test]
fn allreduce_combines_numbers_and_arrays() {
    if !has_numpy("allreduce_combines_numbers_and_arrays") {
        return;
    }
    let _rt = Runtime::init().unwrap();
    let finished = Trainer::new(3).run(&PythonLoop::new(Python::source(include_str!("loops.py"), "reduce"))).unwrap();
    let arrays = "[('float32', [[6.0, 6.0]]), ('float64', [[6.0, 6.0]]), ('int64', [[6, 6]]), ('int64', [[3, 3]])]";
    assert_eq!(finished.output.unwrap().decode::<String>().unwrap(), format!("([6, 2.0, 1, 3, 6], 1, {arrays})"));
}

#[derive(serde::Serialize)]
struct Options {
    steps: [u8; 2],
    offset: f64,
    fast: bool,
    cache: bool,
    unknown: bool,
}

#[test]
fn a_script_gets_its_arguments_and_the_variables_of_torchrun() {
    let script = "import argparse, os
from actinic import worker
names = 'RANK WORLD_SIZE LOCAL_RANK LOCAL_WORLD_SIZE GROUP_RANK'.split()
if __name__ == '__main__':
    parser = argparse.ArgumentParser()
    parser.add_argument('--steps', type=int, nargs='+')
    parser.add_argument('--offset', type=float)
    parser.add_argument('--fast', action='store_true')
    parser.add_argument('--cache', action=argparse.BooleanOptionalAction, default=True)
    options = parser.parse_args()
    assert (options.offset, options.fast, options.cache) == (-1e-5, True, False)
    worker.report(sum(options.steps), {name: worker.allreduce(int(os.environ[name])) for name in names})";
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)][..]; 2]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let mut reports = Vec::new();
    let finished = Trainer::new(4).num_cpus(1).run_with(
        &PythonLoop::new(Python::script(script).args(Options {
            steps: [3, 4],
            offset: -1e-5,
            fast: true,
            cache: false,
            unknown: false,
        })),
        |report| {
            reports.push(format!("{} {:?}", report.step, report.metrics));
            ControlFlow::Continue(())
        },
    );
    finished.unwrap();
    assert_eq!(
        reports,
        [r#"7 {"GROUP_RANK": 2.0, "LOCAL_RANK": 2.0, "LOCAL_WORLD_SIZE": 8.0, "RANK": 6.0, "WORLD_SIZE": 16.0}"#]
    );
}

#[test]
fn the_ranks_of_a_node_are_consecutive() {
    let source = "import os
from actinic import worker
def main():
    names = 'RANK LOCAL_RANK GROUP_RANK GROUP_WORLD_SIZE ROLE_RANK ROLE_WORLD_SIZE TORCHELASTIC_RESTART_COUNT'
    rank, local, *others = [int(os.environ[name]) for name in names.split()]
    assert (local, others) == (rank % 2, [rank // 2, 2, rank, 4, 0]), (rank, local, others)
    return worker.allreduce(int(os.environ['TORCHELASTIC_RUN_ID'][:8], 16), 'max') == int(os.environ['TORCHELASTIC_RUN_ID'][:8], 16)";
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)][..]; 2]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    for trainer in [Trainer::new(4), Trainer::new(4).num_cpus(1)] {
        let finished = trainer.run(&PythonLoop::new(Python::source(source, "main"))).unwrap();
        assert!(finished.output.unwrap().decode::<bool>().unwrap());
    }
}

fn in_loops(function: &str) -> Python {
    Python::source(include_str!("loops.py"), function)
}

#[test]
fn a_state_is_whole_after_a_kill_during_its_save() {
    let _rt = Runtime::init().unwrap();
    for per_rank in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let mut steps = Vec::new();
        let program = PythonLoop::new(in_loops("grow").args((4, per_rank, true)));
        let finished = Trainer::new(2).folder(folder.path()).run_with(&program, |report| {
            steps.push(report.step);
            ControlFlow::Continue(())
        });
        let finished = finished.unwrap();
        assert_eq!((steps, finished.restarts), (vec![1, 2, 3, 4], 1));
        assert!([1, 2].contains(&finished.output.unwrap().decode::<u64>().unwrap()));
        assert_eq!(parts_in(folder.path()).len(), usize::from(per_rank));
        assert_eq!(folder.path().join("last-state.pkl").exists(), !per_rank);
    }
}

#[test]
fn a_state_that_was_saved_before_an_exception_is_committed() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let error = Trainer::new(1).folder(folder.path()).run(&PythonLoop::new(in_loops("fail_after_save"))).unwrap_err();
    assert!(error.to_string().contains("a label is missing"), "{error}");
    assert!(Checkpoint::open(folder.path().join("checkpoint.bin")).unwrap().state::<Bytes>().unwrap().len() > 3 << 20);
}

#[test]
fn an_exception_ends_a_save_that_lacks_its_rank() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let error = Trainer::new(2).folder(folder.path()).run(&PythonLoop::new(in_loops("fail_beside_save"))).unwrap_err();
    assert!(matches!(error, TrainError::Failed { rank: 1, .. }), "{error}");
    assert!(parts_in(folder.path()).is_empty() && !folder.path().join("checkpoint.bin").exists());
}

#[test]
fn a_smaller_group_reads_the_states_of_all_ranks() {
    let _rt = Runtime::init().unwrap();
    let saved = Trainer::new(3).run(&PythonLoop::new(in_loops("grow").args((2, true)))).unwrap();
    let resumed = Trainer::new(1).resume_from(saved.checkpoint.unwrap()).run(&PythonLoop::new(in_loops("first_bytes")));
    assert_eq!(resumed.unwrap().output.unwrap().decode::<Vec<u32>>().unwrap(), [2, 3, 4]);
}

#[test]
fn a_script_resumes_from_format_1() {
    let _rt = Runtime::init().unwrap();
    // Step 9, and the pickle of the number 7 as bytes of MessagePack.
    let checked = b"\x09\0\0\0\0\0\0\0\xc4\x05\x80\x02K\x07.";
    let file = [&[1][..], &crc32c::crc32c(checked).to_le_bytes(), checked].concat();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("checkpoint.bin");
    std::fs::write(&path, file).unwrap();
    let source = "import actinic\ndef main(path): return actinic.worker.restore(), actinic.load(path)";
    let program = PythonLoop::new(Python::source(source, "main").args((path,)));
    let finished = Trainer::new(1).folder(folder.path()).run(&program).unwrap();
    assert_eq!(finished.output.unwrap().decode::<(u8, u8)>().unwrap(), (7, 7));
}

#[test]
fn a_script_saves_alone_and_the_trainer_resumes() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let alone = |file: &str, call: &str| {
        let mut command = Command::new(std::env::var_os("ACTINIC_PYTHON").unwrap_or("python3".into()));
        let modules = concat!(env!("CARGO_MANIFEST_DIR"), "/src/python:", env!("CARGO_MANIFEST_DIR"), "/tests/train");
        command.env("PYTHONPATH", modules).env("ACTINIC_CHECKPOINT", folder.path().join(file));
        command.args(["-B", "-c", &format!("import loops; {call}")]).output().unwrap().status.success()
    };
    assert!(alone("checkpoint.bin", "loops.grow(2, False)"));
    assert!(alone("checkpoint.bin", "assert loops.grow(5, True) == 2"));
    assert!(!alone("missing/checkpoint.bin", "loops.grow(1, False)"), "the failure of the last save is not silent");
    let program = PythonLoop::new(in_loops("grow").args((6, true)));
    let finished = Trainer::new(1).folder(folder.path()).run(&program).unwrap();
    assert_eq!(finished.output.unwrap().decode::<u64>().unwrap(), 5);
    let names = std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("checkpoint")).count(), 1);
}

#[test]
fn ranks_with_different_states_must_save_their_own() {
    if !has_numpy("ranks_with_different_states_must_save_their_own") {
        return;
    }
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let run = |name: &str| {
        let state = format!("{{'step': 1, '{name}': numpy.full(1_000, worker.rank)}}");
        let script = format!("import numpy\nfrom actinic import worker\nworker.save(1, {{}}, {state})");
        Trainer::new(2).run(&PythonLoop::new(Python::script(script)))
    };
    run("norm.running_mean").unwrap();
    let error = run("momentum").unwrap_err().to_string();
    assert!(error.contains("per_rank=True"), "{error}");
}
