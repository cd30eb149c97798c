//! Time limits. The steps that must end in time need no other process.

use actinic_tune::{reporting, Reporter};

use super::*;

const LIMIT: Duration = Duration::from_secs(2);

/// Neither waits for an object nor checks for a cancel.
fn hang() -> ! {
    loop {
        std::thread::park();
    }
}

#[remote]
fn stuck_function() -> f64 {
    hang()
}

#[remote]
fn stuck_loop(_reporter: Reporter) {
    hang()
}

#[remote(num_cpus = 1)]
struct Stuck;

#[remote]
impl Stuck {
    fn new() -> Self {
        Self
    }

    fn ping(&self) {}

    fn step(&self) -> f64 {
        hang()
    }

    fn save(&self) -> Bytes {
        hang()
    }
}

#[test]
fn stuck_trials_end_at_their_limit_and_free_their_cpus() {
    let cluster = Cluster::local(1).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let tuner = Tuner::minimize(bowl_space()).trials(1).trial_time_limit(LIMIT);
    let check = |results: Results| {
        let status = &results.trials[0].status;
        assert!(matches!(status, Status::Failed(error) if error.contains("time limit of 2s")), "{status:?}");
        wait_until_idle(&rt);
    };
    check(tuner.run(function(|_| stuck_function.remote())).unwrap());
    check(tuner.run(reporting("loss", |_, reporter| stuck_loop.remote(reporter))).unwrap());
    for step in [StuckHandle::step, |_: &StuckHandle| actinic::put(1.0).unwrap()] {
        let actor = Stuck::remote();
        actor.ping().get().unwrap();
        check(tuner.run(actors(|_, _| actor.clone(), step, StuckHandle::save)).unwrap());
    }
}

#[remote]
async fn never() -> (f64, Bytes) {
    std::future::pending().await
}

/// A climb in which no step above this height ends. Also returns the number of steps that have ended.
fn climb_up_to(tuner: &Tuner, height_max: f64) -> (Results, usize) {
    let mut steps = 0;
    let step = |config: Config, state: ObjectRef<Bytes>| {
        let height = climb(&config, height_in(&state.get().unwrap()));
        if height > height_max {
            return never.remote();
        }
        steps += 1;
        (actinic::put(height).unwrap(), actinic::put(Bytes::copy_from_slice(&height.to_le_bytes())).unwrap())
    };
    (tuner.run(stepwise(step)).unwrap(), steps)
}

fn three_climbers() -> Tuner {
    Tuner::maximize(Space::new().choice("gain", [0.6, 0.7, 0.8])).search(Search::Grid).steps(27)
}

#[test]
fn a_trial_that_wins_at_its_time_limit_has_its_state() {
    let _rt = Runtime::init().unwrap();
    let (results, _) = climb_up_to(&three_climbers().concurrency(3).trial_time_limit(LIMIT), 3.0);
    assert!(results.trials.iter().all(|trial| trial.status == Status::Stopped), "{results}");
    assert_has_winners_state(&results);
}

#[test]
fn a_search_ends_at_its_time_limit_and_resumes() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let tuner = three_climbers().concurrency(2).folder(folder.path());
    let (cut, steps_before) = climb_up_to(&tuner.clone().time_limit(LIMIT), 3.0);
    assert_eq!(cut.trials.iter().map(|trial| &trial.status).collect::<Vec<_>>(), [&Status::Running; 2]);
    assert_has_winners_state(&cut);
    assert_eq!(std::fs::read(cut.best_state_file().unwrap()).unwrap(), cut.best_state().unwrap()[..]);

    let (resumed, steps) = climb_up_to(&tuner, f64::INFINITY);
    // In each run, one call only shows the arguments.
    assert_eq!((&resumed.trials, steps_before + steps - 2), (&as_tasks(&three_climbers()).trials, 3 * 27));
    assert_has_winners_state(&resumed);
}

#[remote(num_gpus = 1)]
fn on_the_gpu() -> f64 {
    std::thread::sleep(LIMIT / 5);
    1.0
}

// Guarantee: A time limit loses no good trial.
// Also tested by `a_trial_at_its_time_limit_beats_a_worse_finished_one_also_after_a_resume`.
#[test]
fn the_wait_for_the_gpu_of_another_trial_does_not_count() {
    let cluster = Cluster::with_resources(&[&[("CPU", 12.0), ("GPU", 1.0)]]).unwrap();
    for builder in [Runtime::builder().num_cpus(12).num_gpus(1), Runtime::builder().address(cluster.address())] {
        let _rt = builder.init().unwrap();
        // The start of a process would count.
        on_the_gpu.remote().get().unwrap();
        let tuner = Tuner::minimize(bowl_space()).trials(12).trial_time_limit(LIMIT);
        let results = tuner.run(function(|_| on_the_gpu.remote())).unwrap();
        assert!(results.trials.iter().all(|trial| trial.status == Status::Finished), "{results}");
    }
}

#[test]
fn a_trial_at_its_time_limit_beats_a_worse_finished_one_also_after_a_resume() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let tuner = Tuner::maximize(Space::new().choice("gain", [0.5, 0.9])).search(Search::Grid).steps(27);
    for _ in 0..2 {
        let step = |config: Config, state: ObjectRef<Bytes>| match height_in(&state.get().unwrap())
            + config.float("gain").powi(8)
        {
            1.0.. => never.remote(),
            height => {
                (actinic::put(height).unwrap(), actinic::put(Bytes::copy_from_slice(&height.to_le_bytes())).unwrap())
            }
        };
        let results =
            tuner.clone().concurrency(1).trial_time_limit(LIMIT).folder(folder.path()).run(stepwise(step)).unwrap();
        assert_eq!((&results.trials[0].status, &results.best().unwrap().status), (&Status::Finished, &Status::Stopped));
        assert_has_winners_state(&results);
    }
}
