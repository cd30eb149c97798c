//! Trials that report from their own loop.

use std::path::PathBuf;

use actinic_tune::{reporting, Reporter};

use super::*;

const EPOCHS: usize = 9;

/// The loop of a climber. If the file `abort` exists, the process removes it and ends in the fifth epoch.
#[remote]
fn climb_loop(config: Config, mut reporter: Reporter, resumes: bool, abort: Option<PathBuf>) -> Result<(), TaskError> {
    let (done, state) = if resumes { reporter.resume()?.unwrap_or_default() } else { Default::default() };
    let mut height = height_in(&state);
    for epoch in done + 1..=EPOCHS {
        if epoch == 5 && abort.as_ref().is_some_and(|file| std::fs::remove_file(file).is_ok()) {
            std::process::exit(1);
        }
        height = climb(&config, height);
        let metrics = [("height", height), ("epoch", epoch as f64), ("undefined", f64::NAN)];
        // It is too large to be sent within a message.
        reporter.report(metrics, height.to_le_bytes().repeat(20_000))?;
    }
    Ok(())
}

fn unbounded(scheduler: Scheduler, trials: usize) -> Tuner {
    Tuner::maximize(Space::new().uniform("gain", 0.0, 1.0)).scheduler(scheduler).trials(trials)
}

fn as_loops(tuner: &Tuner) -> Results {
    tuner.run(reporting("height", |config, reporter| climb_loop.remote(config, reporter, true, None))).unwrap()
}

#[test]
fn loops_give_the_results_of_steps_with_each_scheduler() {
    let run = |rt: Runtime| {
        let asha = Scheduler::Asha { grace: 2, reduction: 2 };
        for (scheduler, concurrency) in [(Scheduler::Fifo, 3), (asha, 1), (Scheduler::Pbt { interval: 4 }, 3)] {
            let tuner = unbounded(scheduler, 5).concurrency(concurrency);
            let results = as_loops(&tuner);
            assert_eq!(results.trials, as_tasks(&tuner.steps(EPOCHS)).trials, "{scheduler:?}");
            assert_eq!(results.trials.iter().any(|trial| trial.status == Status::Stopped), scheduler == asha);
            assert_has_winners_state(&results);
            for trial in &results.trials {
                let epochs = results.metrics(trial).iter().map(|metrics| metrics["epoch"] as usize);
                assert!(epochs.eq(1..=trial.scores.len()), "{}", results.json());
                assert_eq!(
                    (results.metric(trial, "height"), results.metric(trial, "undefined").map(f64::is_nan)),
                    (trial.score(), Some(true))
                );
            }
        }
        wait_until_idle(&rt);
    };
    run(Runtime::builder().num_cpus(1).init().unwrap());
    let cluster = Cluster::local(2).unwrap();
    run(Runtime::builder().address(cluster.address()).init().unwrap());
}

#[test]
fn a_loop_that_loses_its_process_reports_each_step_once() {
    let cluster = Cluster::local(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let tuner = unbounded(Scheduler::Fifo, 1).checkpoint_every(3);
    let expected = as_tasks(&tuner.clone().steps(EPOCHS)).trials;
    // The runtime or the search starts the task again.
    for (retries, resumes) in [(1, true), (1, false), (0, true), (0, false)] {
        let abort = folder.path().join("abort");
        std::fs::write(&abort, "").unwrap();
        let submit = |config, reporter| {
            climb_loop.options().max_retries(retries).remote(config, reporter, resumes, Some(abort.clone()))
        };
        let results = tuner.run(reporting("height", submit)).unwrap();
        assert_eq!((&results.trials, abort.exists()), (&expected, false), "{retries}, {resumes}");
        assert_eq!(results.metrics(&results.trials[0]).len(), EPOCHS);
        assert_has_winners_state(&results);
    }
}

#[test]
fn metrics_survive_a_resume_within_a_loop() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let tuner = unbounded(Scheduler::Pbt { interval: 3 }, 4).steps(7).concurrency(1);
    let saved = tuner.clone().folder(folder.path());
    // It ends in the last round, after one trial.
    let mut starts_left = 9_u32;
    let failing = reporting("height", |config, reporter| {
        starts_left = starts_left.checked_sub(1).expect("on purpose");
        climb_loop.remote(config, reporter, true, None)
    });
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| saved.run(failing))).unwrap_err();
    let resumed = as_loops(&saved);
    assert_eq!(resumed.json(), as_loops(&tuner).json());
    assert!(resumed.csv().starts_with("trial,status,steps,score,gain,epoch,height,undefined,error\n0,finished,7,"));
    assert_has_winners_state(&resumed);
}

#[remote]
fn faulty_loop(config: Config, mut reporter: Reporter) -> Result<(), TaskError> {
    match config.int("fault") {
        0 => Ok(()),
        1 => reporter.report([("other", 1.0)], Bytes::new()),
        2 => reporter.report([("loss", f64::INFINITY)], Bytes::new()),
        3 => reporter.report((0..300).map(|at| (at.to_string(), 1.0)), Bytes::new()),
        _ => reporter.report([("loss", 1.0)], Bytes::new()).map(|()| panic!("on purpose")),
    }
}

#[test]
fn faulty_loops_fail_with_their_reason() {
    let _rt = Runtime::init().unwrap();
    let tuner = Tuner::minimize(Space::new().int("fault", 0, 4)).search(Search::Grid);
    let results = tuner.run(reporting("loss", |config, reporter| faulty_loop.remote(config, reporter))).unwrap();
    let reasons = ["without a report", "lacks the metric `loss`", "its score is inf", "the limit is 256", "on purpose"];
    for (trial, reason) in results.trials.iter().zip(reasons) {
        assert!(matches!(&trial.status, Status::Failed(error) if error.contains(reason)), "{trial:?}");
    }
    assert!(matches!(results.best_state(), Err(Error::NoState(_))));
}
