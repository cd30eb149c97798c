//! The trainer: shards, reports, checkpoints, errors, and changes of the cluster.

use std::{ops::ControlFlow, time::Instant};

use actinic::{
    cluster::Cluster,
    collective::{CollectiveError, ReduceOp},
    prelude::*,
    util::Queue,
    TaskErrorKind,
};
use actinic_train::{register, Checkpoint, Failure, Report, TrainError, TrainLoop, Trainer, Worker};
use serde::{Deserialize, Serialize};

const SAMPLES: usize = 17;
const EPOCHS: u64 = 8;
/// What `Count` returns if it has seen each sample once in each epoch.
const EXPECTED: [u64; SAMPLES] = [EPOCHS * (EPOCHS + 1) / 2; SAMPLES];

/// What the last rank does in the third epoch.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Fault {
    None,
    Error,
    Panic,
    Return,
    OtherCall,
    Hang,
    Exit,
}

/// Adds the number of the epoch to the count of each sample.
#[derive(Clone, Serialize, Deserialize)]
struct Count(Fault);

impl TrainLoop for Count {
    type Output = Vec<u64>;

    fn run(&self, worker: &mut Worker) -> Result<Vec<u64>, Failure> {
        let (done, mut counts) = worker.restore()?.unwrap_or((0, vec![0; SAMPLES]));
        for epoch in done + 1..=EPOCHS {
            match self.0 {
                _ if epoch != 3 || worker.rank() + 1 != worker.size() => {}
                Fault::None => {}
                Fault::Error => return Err("a label is missing".into()),
                Fault::Panic => panic!("a label is missing"),
                Fault::Return => return Ok(counts),
                Fault::OtherCall => worker.barrier()?,
                Fault::Hang => until(actinic::is_cancelled),
                Fault::Exit => std::process::exit(1),
            }
            // The last step has one sample.
            for batch in worker.batches(SAMPLES, 8, epoch) {
                let mut seen = Tensor::<u64>::zeros([SAMPLES]);
                for at in batch.samples.iter().filter(|_| batch.weight > 0.0) {
                    seen.make_mut()[*at] += epoch;
                }
                // A panic that follows from the failure of another rank is not the error of the run.
                worker.allreduce(&mut seen, ReduceOp::Sum).unwrap();
                for (count, seen) in counts.iter_mut().zip(seen.as_slice()) {
                    *count += seen;
                }
                assert!((worker.sum(batch.weight.into())? - 1.0).abs() < 1e-6 && !batch.samples.is_empty());
            }
            let shards = worker.sum(worker.shard(SAMPLES).map(|at| f64::from(1 << at)).sum())?;
            assert_eq!(shards, f64::from((1 << SAMPLES) - 1));
            worker.save(epoch, &[("first", counts[0] as f64)], &(epoch, counts.clone()))?;
        }
        Ok(counts)
    }
}
register!(Count);

/// Returns the GPUs of all ranks, and a number of the last.
#[derive(Clone, Serialize, Deserialize)]
struct Devices;

impl TrainLoop for Devices {
    type Output = (Vec<u32>, u64);

    fn run(&self, worker: &mut Worker) -> Result<Self::Output, Failure> {
        let gpus = worker.all_gather(&Tensor::from(actinic::gpu_ids()))?;
        let mut number = Tensor::from(vec![worker.rank() as u64 + 10]);
        worker.broadcast(&mut number, worker.size() - 1)?;
        Ok((gpus.iter().flat_map(Tensor::to_vec).collect(), number.as_slice()[0]))
    }
}
register!(Devices);

pub(crate) fn until(mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(100), "the condition was not met in time");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub(crate) fn embedded_and_on_a_cluster(check: impl Fn(&Runtime)) {
    check(&Runtime::builder().num_cpus(2).num_gpus(2).init().unwrap());
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 2.0)], &[("CPU", 1.0)]]).unwrap();
    check(&Runtime::builder().address(cluster.address()).init().unwrap());
}

fn stop_at(step: u64) -> impl FnMut(&Report) -> ControlFlow<()> {
    move |report| if report.step == step { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// The steps that a run reports on its way to the expected result.
fn steps_of(trainer: &Trainer) -> Vec<u64> {
    let mut steps = Vec::new();
    let finished = trainer.run_with(&Count(Fault::None), |report| {
        assert_eq!(report.metrics["first"], (report.step * (report.step + 1) / 2) as f64);
        steps.push(report.step);
        ControlFlow::Continue(())
    });
    assert_eq!(finished.unwrap().output.unwrap(), EXPECTED);
    steps
}

#[test]
fn each_sample_counts_once_in_a_group_of_any_size() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    for workers in [1, 2, 3, 9] {
        assert_eq!(steps_of(&Trainer::new(workers)), [1, 2, 3, 4, 5, 6, 7, 8]);
    }
}

// Guarantee: The fault of one rank is the error of the run.
#[test]
fn a_fault_of_one_rank_is_the_error_of_the_run() {
    embedded_and_on_a_cluster(|_| {
        let error = |fault| Trainer::new(3).run(&Count(fault)).unwrap_err();
        for fault in [Fault::Error, Fault::Panic] {
            let TrainError::Failed { rank: 2, source } = error(fault) else { panic!("{}", error(fault)) };
            assert!(source.to_string().contains("a label is missing"), "{source}");
            let is_panic =
                matches!(source.kind(), TaskErrorKind::Panicked { location, .. } if location.contains("tests/train"));
            assert_eq!(is_panic, fault == Fault::Panic, "{source}");
        }
        assert!(matches!(error(Fault::Return), TrainError::Uneven { ended: 2, .. }));
        assert!(matches!(error(Fault::OtherCall), TrainError::Collective(CollectiveError::Mismatch { .. })));
    });
}

#[test]
fn a_hung_rank_ends_the_run_after_the_timeout() {
    let _rt = Runtime::init().unwrap();
    let start = Checkpoint::new(2, &(2, vec![0; SAMPLES])).unwrap();
    let trainer = Trainer::new(2).resume_from(start).timeout(Duration::from_millis(200));
    let error = trainer.run(&Count(Fault::Hang)).unwrap_err();
    assert!(matches!(&error, TrainError::Collective(CollectiveError::TimedOut { missing, .. }) if missing == &[1]));
}

#[test]
fn a_loop_that_always_crashes_ends_after_its_failures() {
    let cluster = Cluster::local(1).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let error = Trainer::new(2).max_failures(1).run(&Count(Fault::Exit)).unwrap_err();
    assert!(matches!(&error, TrainError::Lost { groups: 2, reason } if reason.contains("rank 1")), "{error}");
}

// Guarantee: The folder of a trainer resumes, or is refused unchanged.
// Also tested by `a_used_or_damaged_folder_is_refused`.
#[test]
fn a_stopped_run_frees_its_resources_and_resumes() {
    embedded_and_on_a_cluster(|_| {
        let folder = tempfile::tempdir().unwrap();
        let trainer = Trainer::new(2).num_cpus(1).folder(folder.path());
        let stopped = trainer.run_with(&Count(Fault::None), stop_at(5)).unwrap();
        assert_eq!(stopped.output, None);
        assert_eq!(steps_of(&Trainer::new(3).resume_from(stopped.checkpoint.unwrap())), [6, 7, 8]);
        assert_eq!(steps_of(&trainer), [6, 7, 8]);
        assert_eq!(steps_of(&trainer), [0; 0]);
    });
}

#[test]
fn a_used_or_damaged_folder_is_refused() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let trainer = Trainer::new(1).folder(folder.path());
    let error = || trainer.run(&Count(Fault::None)).unwrap_err().to_string();
    let second_run = |_: &Report| {
        assert!(error().contains("another training"));
        ControlFlow::Break(())
    };
    trainer.run_with(&Count(Fault::None), second_run).unwrap();
    let file = folder.path().join("checkpoint.bin");
    let saved = std::fs::read(&file).unwrap();
    // Format 2, which later releases must read.
    let manifest =
        r#"{"step":1,"encoding":"value","per_rank":false,"parts":[{"bytes":22,"checksum":1779221724}],"files":[]}"#;
    let trailer = [102, 0, 0, 0, 163, 73, 73, 125];
    assert_eq!(saved, [&[2, 0x92, 1, 0xdc, 0, 17][..], &[1; 17], manifest.as_bytes(), &trailer].concat());
    for at in 0..saved.len() {
        let mut changed = saved.clone();
        changed[at] ^= 4;
        for bytes in [&saved[..at], &changed[..]] {
            std::fs::write(&file, bytes).unwrap();
            assert!(error().contains("checkpoint.bin"));
            assert_eq!(std::fs::read(&file).unwrap(), bytes);
        }
    }
    std::fs::write(&file, [3]).unwrap();
    assert!(error().contains("it has format 3"));
    std::fs::write(&file, Checkpoint::new(1, &"text".to_owned()).unwrap().to_bytes()).unwrap();
    assert!(error().contains("another training?"), "{}", error());
}

#[test]
fn each_rank_gets_its_own_gpu() {
    embedded_and_on_a_cluster(|_| {
        let (mut gpus, number) = Trainer::new(4).min_workers(1).num_gpus(0.6).run(&Devices).unwrap().output.unwrap();
        gpus.sort_unstable();
        assert_eq!((gpus, number), (vec![0, 1], 11));
        let error = Trainer::new(3).num_gpus(1).timeout(Duration::from_millis(1)).run(&Devices).unwrap_err();
        assert!(matches!(error, TrainError::Resources { needed: 3, possible: 2 }), "{error}");
    });
}

#[test]
fn invalid_settings_are_refused() {
    let _rt = Runtime::init().unwrap();
    let two = || Trainer::new(2);
    let all = [
        Trainer::new(0),
        Trainer::new(usize::MAX),
        two().min_workers(0),
        two().min_workers(3),
        two().num_cpus(-1),
        two().num_gpus(f64::NAN),
        two().timeout(Duration::ZERO),
    ];
    for trainer in all {
        assert!(matches!(trainer.run(&Devices), Err(TrainError::Settings(_))), "{trainer:?}");
    }
}

#[remote]
fn train_in_a_task(trainer: Trainer) -> Vec<u64> {
    steps_of(&trainer)
}

#[remote]
struct Coach;

#[remote]
impl Coach {
    fn new() -> Self {
        Self
    }

    fn train(&self, trainer: Trainer) -> Vec<u64> {
        steps_of(&trainer)
    }
}

#[test]
fn runs_in_tasks_and_actors_take_turns_on_all_cpus() {
    embedded_and_on_a_cluster(|rt| {
        let trainer = Trainer::new(2).num_cpus(1);
        let runs =
            [train_in_a_task.remote(&trainer), train_in_a_task.remote(&trainer), Coach::remote().train(&trainer)];
        assert!(rt.get(runs).unwrap().iter().all(|steps| steps.len() == 8));
    });
}

#[remote]
fn hang_in_a_task(started: Queue<()>, is_late: bool) -> Result<(), TrainError> {
    if is_late {
        started.put(()).ok();
        until(actinic::is_cancelled);
    }
    let progress = |_: &Report| {
        started.put(()).ok();
        ControlFlow::Continue(())
    };
    Trainer::new(2).num_gpus(u8::from(!is_late)).run_with(&Count(Fault::Hang), progress).map(drop)
}

#[test]
fn a_cancelled_caller_ends_its_workers() {
    embedded_and_on_a_cluster(|rt| {
        for is_late in [false, true] {
            let started = Queue::new(2);
            let run = hang_in_a_task.remote(started.clone(), is_late);
            started.get().unwrap();
            rt.interrupt(&run);
            let error = run.get().unwrap_err();
            assert!(error.to_string().contains("cancelled"), "{error}");
        }
        assert_eq!(Trainer::new(2).num_gpus(1).run(&Devices).unwrap().output.unwrap().1, 11);
    });
}

#[test]
fn a_group_shrinks_to_the_resources_that_are_free() {
    let rt = Runtime::builder().num_cpus(3).init().unwrap();
    let other = Coach::options().num_cpus(1).remote();
    rt.get(other.train(Trainer::new(1))).unwrap();
    assert_eq!(Trainer::new(3).min_workers(1).num_cpus(1).run(&Devices).unwrap().output.unwrap().1, 11);
}

// Guarantee: A training continues after a lost or drained node.
// Also tested by `lost_and_drained_nodes_do_not_change_the_parameters`.
#[test]
fn a_run_follows_lost_drained_and_new_nodes() {
    let node: &[(&str, f64)] = &[("slot", 1.0)];
    let mut cluster = Cluster::with_resources(&[node; 3]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let mut groups = Vec::new();
    let trainer = Trainer::new(3).min_workers(1).resource("slot", 1);
    let finished = trainer.run_with(&Count(Fault::None), |report| {
        groups.push((report.step, report.workers));
        match report.step {
            2 => cluster.nodes()[2].kill().unwrap(),
            4 => {
                assert!(cluster.nodes()[1].drain(Duration::ZERO).is_err(), "the drain waits for its rank");
                until(|| rt.available_resources_per_node().len() == 1);
            }
            6 => {
                until(|| rt.cluster_resources().of("slot").units() == 1.0);
                cluster.add_node(node).unwrap();
                until(|| rt.available_resources().of("slot").units() >= 1.0);
                until(|| rt.available_resources_per_node().len() == 2);
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    assert_eq!(finished.unwrap().output.unwrap(), EXPECTED);
    assert_eq!(groups, [(1, 3), (2, 3), (3, 2), (4, 2), (5, 1), (6, 1), (7, 2), (8, 2)]);
}

#[test]
fn a_run_follows_its_bundle_from_a_drained_node() {
    let node: &[(&str, f64)] = &[("slot", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(1).start(&[node; 2]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let finished = Trainer::new(2).resource("slot", 1).run_with(&Count(Fault::None), |report| {
        match report.step {
            2 => {
                let nodes = || actinic::library::group_records(&rt).unwrap().remove(0).nodes;
                let before = nodes();
                cluster.add_node(node).unwrap();
                assert!(cluster.nodes()[1].drain(Duration::ZERO).is_err(), "the drain waits for its rank");
                until(|| Some(nodes()).is_some_and(|now| now != before && !now.contains(&None)));
                until(|| rt.available_resources_per_node().len() == 2);
                until(|| rt.available_resources().of("slot").is_zero());
            }
            4 => until(|| rt.cluster_resources().of("slot").units() == 2.0),
            _ => {}
        }
        ControlFlow::Continue(())
    });
    assert_eq!(finished.unwrap().output.unwrap(), EXPECTED);
}

/// Sums tensors of 16-bit floats: a small one in a message, and a large one through shared memory.
#[cfg(feature = "half")]
#[derive(Clone, Serialize, Deserialize)]
struct Halves;

#[cfg(feature = "half")]
impl TrainLoop for Halves {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        fn check<T: actinic::data::Element>(worker: &mut Worker, of: fn(f32) -> T) -> Result<(), Failure> {
            for len in [5, 60_001] {
                let tensor =
                    |factor: usize| (0..len).map(|at| of((at % 31 * factor) as f32 - 0.5)).collect::<Tensor<T>>();
                let mut sum = tensor(worker.rank());
                let mut largest = sum.clone();
                worker.allreduce(&mut sum, ReduceOp::Sum)?;
                worker.allreduce(&mut largest, ReduceOp::Max)?;
                assert!(sum == tensor(3).map(|value| value - of(1.0)) && largest == tensor(2));
            }
            Ok(())
        }
        check(worker, half::f16::from_f32)?;
        check(worker, half::bf16::from_f32)
    }
}
#[cfg(feature = "half")]
register!(Halves);

#[cfg(feature = "half")]
#[test]
fn tensors_of_f16_and_bf16_are_reduced() {
    embedded_and_on_a_cluster(|_| drop(Trainer::new(3).run(&Halves).unwrap()));
}

/// Sums its data in each of its epochs.
#[derive(Clone, Serialize, Deserialize)]
struct Sum {
    data: ObjectRef<Tensor<f32>>,
    epochs: u64,
    /// Whether each rank adds its number to the state.
    is_sharded: bool,
}

impl TrainLoop for Sum {
    type Output = f32;

    fn run(&self, worker: &mut Worker) -> Result<f32, Failure> {
        let own = if self.is_sharded { worker.rank() as f32 } else { 0.0 };
        // Each rank has these keys in another order.
        let names: std::collections::HashMap<u32, u32> = (0..50).zip(0..).collect();
        let (done, mut sum, _) = worker.restore()?.unwrap_or((0, own, names.clone()));
        for epoch in done + 1..=self.epochs {
            sum += self.data.get()?.as_slice().iter().sum::<f32>();
            worker.save(epoch, &[], &(epoch, sum, names.clone()))?;
        }
        Ok(sum)
    }
}
register!(Sum);

// Guarantee: A training resumes only if it is the same work, and no rank restores another state than its own.
#[test]
fn a_folder_resumes_only_the_same_training() {
    embedded_and_on_a_cluster(|rt| {
        let sum =
            |value: f32, epochs| Sum { data: rt.put(vec![value; 100_000].into()).unwrap(), epochs, is_sharded: false };
        let folder = tempfile::tempdir().unwrap();
        let trainer = Trainer::new(2).folder(folder.path());
        for _ in 0..2 {
            assert_eq!(trainer.run(&sum(1.0, 1)).unwrap().output, Some(100_000.0));
        }
        for (other, field) in [(sum(2.0, 1), "data"), (sum(1.0, 2), "epochs")] {
            let error = trainer.run(&other).unwrap_err().to_string();
            assert!(error.contains(&format!("differs in `{field}` of the loop. ")), "{error}");
        }
        assert_eq!(trainer.resume_unchecked().run(&sum(2.0, 2)).unwrap().output, Some(300_000.0));

        let error = Trainer::new(2).run(&Sum { is_sharded: true, ..sum(1.0, 2) }).unwrap_err().to_string();
        assert!(error.contains("different states") && error.contains("save_per_rank"), "{error}");
    });
}
