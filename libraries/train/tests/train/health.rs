//! Runs that go on without being healthy.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use actinic::prelude::*;
use actinic_train::{register, Checkpoint, Failure, TrainError, TrainLoop, Trainer, Worker};
use serde::{Deserialize, Serialize};

use super::trainer::{embedded_and_on_a_cluster, until};

const SPIN: &str = "while :; do :; done";

#[remote]
fn compute(time: Duration) {
    let began = std::time::Instant::now();
    while began.elapsed() < time {}
}

fn first_cpu() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap();
    allowed.trim().chars().take_while(char::is_ascii_digit).collect()
}

/// All ranks are silent after their first step.
#[derive(Clone, Serialize, Deserialize)]
enum Silent {
    Hang,
    Compute(Duration),
    /// Computes with a small share of a processor, as on a crowded machine.
    Starve(Duration),
    AwaitTask(Duration),
}

impl TrainLoop for Silent {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        worker.report(1, &[])?;
        let began = std::time::Instant::now();
        match self {
            Self::Hang => until(actinic::is_cancelled),
            Self::Compute(time) => while began.elapsed() < *time {},
            Self::Starve(time) => {
                let mut child = Command::new("nice");
                child.args(["-n", "14", "taskset", "-c", &first_cpu(), "sh", "-c", SPIN]);
                let mut child = child.spawn()?;
                until(|| began.elapsed() >= *time || actinic::is_cancelled());
                child.kill().and_then(|()| child.wait())?;
            }
            Self::AwaitTask(time) => compute.remote(*time).get()?,
        }
        Ok(())
    }
}
register!(Silent);

// Guarantee: A training neither hangs in silence nor loses its last finite checkpoint.
// Also tested by `the_last_finite_checkpoint_stays_until_the_training_recovers`.
#[cfg(target_os = "linux")]
#[test]
fn ranks_that_all_hang_end_the_run_and_a_long_step_does_not() {
    embedded_and_on_a_cluster(|_| {
        let timeout = Duration::from_secs(2);
        let error = Trainer::new(2).timeout(timeout).run(&Silent::Hang).unwrap_err();
        assert!(matches!(error, TrainError::Stalled { .. }), "{error}");
        Trainer::new(1).timeout(timeout).run(&Silent::Compute(2 * timeout)).unwrap();
    });
}

#[cfg(target_os = "linux")]
#[test]
fn a_rank_that_waits_for_a_processor_or_a_task_does_not_hang() {
    let cluster = actinic::cluster::Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let timeout = Duration::from_secs(2);
    let trainer = Trainer::new(1).timeout(timeout);
    trainer.run(&Silent::AwaitTask(2 * timeout)).unwrap();

    // It is no descendant of the rank, so its time does not count.
    let mut crowd = Command::new("taskset").args(["-c", &first_cpu(), "sh", "-c", SPIN]).spawn().unwrap();
    let finished = trainer.run(&Silent::Starve(2 * timeout));
    crowd.kill().and_then(|()| crowd.wait()).unwrap();
    finished.unwrap();
}

#[remote]
struct Holder;

#[remote]
impl Holder {
    fn new() -> Self {
        Self
    }

    fn ping(&self) {}
}

/// The actor holds the only CPU until the standard input ends.
fn train_beside_an_idle_actor() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    let holder = Holder::options().num_cpus(1).remote();
    holder.ping().get().unwrap();
    std::thread::spawn(move || {
        std::io::stdin().read_line(&mut String::new()).unwrap();
        drop(holder);
    });
    Trainer::new(1).num_cpus(1).run(&Silent::Compute(Duration::ZERO)).unwrap();
}

#[test]
fn a_waiting_training_names_the_idle_holder() {
    const CHILD: &str = "ACTINIC_TEST_CHILD";
    if std::env::var_os(CHILD).is_some() {
        return train_beside_an_idle_actor();
    }
    let mut program = Command::new(std::env::current_exe().unwrap());
    program.args(["a_waiting_training_names", "--nocapture"]).env(CHILD, "yes");
    let mut child = program.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let warning = log.find(|line| line.contains("a training waits")).unwrap();
    assert!(warning.contains("Holder"), "{warning}");
    // `wait` closes the standard input.
    assert!(child.wait().unwrap().success());
}

/// Saves after each of these losses. Its state is the step.
#[derive(Clone, Serialize, Deserialize)]
struct Losses(Vec<f64>);

impl TrainLoop for Losses {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        for (step, loss) in (1_u64..).zip(&self.0).skip(worker.restore()?.unwrap_or(0)) {
            worker.report(step, &[("loss", *loss)])?;
            worker.save(step, &[], &step)?;
        }
        Ok(())
    }
}
register!(Losses);

#[test]
fn the_last_finite_checkpoint_stays_until_the_training_recovers() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let losses = [3.0, 2.0, f64::NAN, f64::INFINITY, f64::NAN, 1.0];
    for (steps, finite) in [(4, Some(2)), (5, Some(2)), (6, None)] {
        let finished =
            Trainer::new(1).folder(folder.path()).resume_unchecked().run(&Losses(losses[..steps].to_vec())).unwrap();
        let file = std::fs::read(folder.path().join("finite-checkpoint.bin"))
            .ok()
            .map(|bytes| Checkpoint::from_bytes(bytes).unwrap());
        assert_eq!(file, finished.finite_checkpoint);
        assert_eq!(
            (finished.checkpoint.unwrap().step(), file.map(|finite| finite.state::<u64>().unwrap())),
            (steps as u64, finite)
        );
    }
}
