//! Trials that are distributed trainings.

use actinic::collective::ReduceOp;
use actinic_train::{Checkpoint, Failure, TrainError, TrainLoop, Trainer, Weights, Worker};
use actinic_tune::{reporting, Reporter};
use serde::{Deserialize, Serialize};

use super::*;

const EPOCHS: u64 = 12;
const POINTS: usize = 40;

/// A point of the line y = 3x − 1.
fn point(index: usize) -> (f32, f32) {
    let x = 4.0 * index as f32 / POINTS as f32 - 2.0;
    (x, 3.0 * x - 1.0)
}

fn loss_of(line: &[f32]) -> f64 {
    (0..POINTS).map(point).map(|(x, y)| f64::from(line[0] * x + line[1] - y).powi(2)).sum::<f64>() / POINTS as f64
}

/// Fits a line by gradient descent. Each rank has a part of the points.
#[derive(Clone, Serialize, Deserialize)]
struct Fit {
    rate: f32,
}

impl TrainLoop for Fit {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        let (done, mut line) = match worker.restore::<(u64, Weights)>()? {
            Some((done, weights)) => (done, weights.get::<f32>("line")?.as_slice().to_vec()),
            None => (0, vec![0.0; 2]),
        };
        for epoch in done + 1..=EPOCHS {
            let errors = worker.shard(POINTS).map(point).map(|(x, y)| (x, line[0] * x + line[1] - y));
            let sums = errors.fold([0.0; 2], |sums, (x, error)| [sums[0] + error * x, sums[1] + error]);
            let mut slope = Tensor::from(sums.to_vec());
            worker.allreduce(&mut slope, ReduceOp::Sum)?;
            for (value, sum) in line.iter_mut().zip(slope.as_slice()) {
                *value -= self.rate * sum / POINTS as f32;
            }
            let mut weights = Weights::new();
            weights.insert("line", &Tensor::from(line.clone()));
            worker.report(epoch, &[("not a step", 0.0)])?;
            worker.save(epoch, &[("loss", loss_of(&line)), ("epoch", epoch as f64)], &(epoch, weights))?;
        }
        Ok(())
    }
}
actinic_train::register!(Fit);

/// The task takes a CPU, and each of its two workers takes half of all.
#[remote]
fn fit(config: Config, mut reporter: Reporter, cpus: f64) -> Result<(), TrainError> {
    reporter.train(Trainer::new(2).num_cpus(cpus / 2.0), &Fit { rate: config.float("rate") as f32 })
}

fn search(rt: &Runtime, tuner: &Tuner) -> Results {
    let cpus = rt.cluster_resources().of("CPU").units();
    let results = tuner.run(reporting("loss", |config, reporter| fit.remote(config, reporter, cpus))).unwrap();
    let (epoch, weights): (u64, Weights) =
        Checkpoint::from_bytes(results.best_state().unwrap()).unwrap().state().unwrap();
    assert_eq!((epoch, loss_of(weights.get::<f32>("line").unwrap().as_slice())), (EPOCHS, best(&results)));
    assert!(best(&results) < 1e-4, "{results}");
    for trial in &results.trials {
        let epochs = results.metrics(trial).iter().map(|metrics| metrics["epoch"] as usize);
        assert!(!matches!(trial.status, Status::Failed(_)) && epochs.eq(1..=trial.scores.len()), "{results}");
    }
    wait_until_idle(rt);
    results
}

// Guarantee: A search over trainings does not deadlock.
#[test]
fn a_search_over_trainings_needs_no_spare_cpus() {
    let run = |rt: Runtime| {
        // One training fits at a time. The worst rate starts last, when a better one has ended.
        let rates = Space::new().choice("rate", [0.6, 0.03, 0.02, 0.01, 0.001]);
        let tuner = Tuner::minimize(rates).search(Search::Grid);
        let asha = tuner.clone().scheduler(Scheduler::Asha { grace: 2, reduction: 5 });
        let results = search(&rt, &asha.concurrency(4));
        assert_eq!((&results.trials[4].status, results.trials[4].scores.len()), (&Status::Stopped, 2), "{results}");
        search(&rt, &tuner.scheduler(Scheduler::Pbt { interval: 7 }).trials(2).concurrency(2));
    };
    run(Runtime::builder().num_cpus(2).init().unwrap());
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    run(Runtime::builder().address(cluster.address()).init().unwrap());
}

#[remote]
fn fit_in(folder: std::path::PathBuf, mut reporter: Reporter) -> Result<(), TrainError> {
    reporter.train(Trainer::new(1).folder(folder), &Fit { rate: 0.1 })
}

#[test]
fn trials_do_not_resume_from_the_folder_of_a_trainer() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let tuner = Tuner::minimize(Space::new().choice("rate", [0.1])).trials(1);
    let path = folder.path().to_owned();
    let results = tuner.run(reporting("loss", |_, reporter| fit_in.remote(path.clone(), reporter))).unwrap();
    assert!(matches!(&results.trials[0].status, Status::Failed(why) if why.contains("to the `Tuner`")), "{results}");
}

const SCRIPT: &str = "
import os, pathlib, signal
from actinic import worker

def train(rate, hidden):
    done, x = worker.restore((0, 1.0))
    for epoch in range(done + 1, 6):
        mark = pathlib.Path(os.environ['MARK'])
        if (rate, epoch, worker.rank) == (0.5, 3, 1) and not mark.exists():
            mark.touch()
            os.kill(os.getpid(), signal.SIGKILL)
        x -= rate * worker.allreduce(x, 'mean')
        worker.save(epoch, {'loss': x * sum(hidden)}, (epoch, x))
";

#[remote]
fn fit_in_python(config: Config, mut reporter: Reporter, mark: String) -> Result<(), TrainError> {
    let python = actinic_python::Python::source(SCRIPT, "train").args(config.to_json()).env_var("MARK", mark);
    reporter.train(Trainer::new(2), &actinic_train::PythonLoop::new(python))
}

#[test]
fn a_search_over_a_python_loop_passes_lists_and_outlasts_a_killed_process() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mark = folder.path().join("mark");
    let tuner =
        Tuner::minimize(Space::new().choice("rate", [0.1, 0.5]).choice("hidden", [vec![64, 32]])).search(Search::Grid);
    let results = tuner
        .run(reporting("loss", |config, reporter| fit_in_python.remote(config, reporter, mark.to_str().unwrap())))
        .unwrap();
    assert_eq!(results.best().unwrap().scores, [48.0, 24.0, 12.0, 6.0, 3.0], "{results}");
    assert!(mark.exists() && Checkpoint::from_bytes(results.best_state().unwrap()).unwrap().step() == 5);
}

#[derive(Clone, Serialize, Deserialize)]
struct Pause;

impl TrainLoop for Pause {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        std::thread::sleep(Duration::from_millis(400));
        Ok(worker.save(1, &[("loss", 1.0)], &())?)
    }
}
actinic_train::register!(Pause);

#[remote]
fn pause_on_the_gpu(mut reporter: Reporter) -> Result<(), TrainError> {
    reporter.train(Trainer::new(1).num_gpus(1), &Pause)
}

#[test]
fn the_wait_of_a_training_for_its_workers_does_not_count() {
    let _rt = Runtime::builder().num_cpus(12).num_gpus(1).init().unwrap();
    let tuner = Tuner::minimize(bowl_space()).trials(12).trial_time_limit(Duration::from_secs(3));
    let results = tuner.run(reporting("loss", |_, reporter| pause_on_the_gpu.remote(reporter))).unwrap();
    assert!(results.trials.iter().all(|trial| trial.status == Status::Finished), "{results}");
}

/// Its loss is lowest in the epoch `best`, and its state is the epoch. `style` is how it reports them.
#[derive(Clone, Serialize, Deserialize)]
struct Overfit {
    best: i64,
    style: String,
}

impl TrainLoop for Overfit {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        for epoch in worker.restore()?.unwrap_or(0) + 1..=5_u64 {
            let loss = ((epoch as i64 - self.best).pow(2) * 10 + self.best) as f64;
            worker.report(epoch, &[("loss", loss), ("epoch", epoch as f64)])?;
            if self.style == "saves" {
                worker.save(epoch, &[], &epoch)?;
            }
        }
        Ok(())
    }
}
actinic_train::register!(Overfit);

#[remote]
fn overfit(config: Config, mut reporter: Reporter, style: String) -> Result<(), TrainError> {
    reporter.train(Trainer::new(1), &Overfit { best: config.int("best"), style })
}

#[test]
fn the_best_epoch_can_win_and_a_reported_score_counts() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let tuner = Tuner::minimize(Space::new().choice("best", [5, 2, 3])).search(Search::Grid);
    let run = |tuner: &Tuner, style| {
        tuner.run(reporting("loss", |config, reporter| overfit.remote(config, reporter, style))).unwrap()
    };
    let saved_epoch = |results: &Results| Checkpoint::from_bytes(results.best_state().unwrap()).unwrap().step();

    let by_last = run(&tuner, "saves");
    assert_eq!((by_last.counted_step(by_last.best().unwrap()), saved_epoch(&by_last)), (Some((5, 5.0)), 5));

    let folder = tempfile::tempdir().unwrap();
    let by_best = tuner.best_step();
    let stopping =
        by_best.clone().scheduler(Scheduler::Asha { grace: 3, reduction: 2 }).checkpoint_every(1).folder(folder.path());
    // The last search only resumes.
    for tuner in [&by_best, &stopping, &stopping] {
        let results = run(tuner, "saves");
        let winner = results.best().unwrap();
        assert_eq!((results.counted_step(winner), saved_epoch(&results)), (Some((2, 2.0)), 2), "{results}");
        assert_eq!(results.metric(winner, "epoch"), Some(2.0));
    }

    let reported = run(&by_best, "only reports");
    assert_eq!(reported.best().unwrap().scores, [12.0, 2.0, 12.0, 42.0, 92.0], "{reported}");
}

#[test]
fn a_folder_at_a_url_is_refused() {
    let _rt = Runtime::init().unwrap();
    let of_search = Tuner::minimize(bowl_space()).folder("s3://models/run").run(function(|config| bowl.remote(config)));
    let of_training = Trainer::new(1).folder("s3://models/run").run(&Fit { rate: 0.1 });
    for error in [of_search.unwrap_err().to_string(), of_training.unwrap_err().to_string()] {
        assert!(error.contains("s3://models/run") && error.contains("it is a URL"), "{error}");
    }
    assert!(!Path::new("s3:").exists());
}
