//! Searches and schedulers, embedded and on a cluster, and after `kill -9`.
#![allow(clippy::unwrap_used)]

use std::{collections::BTreeSet, path::Path, process::Command, time::Instant};

use actinic::{cluster::Cluster, prelude::*};
use actinic_tune::{
    actors, function, stepwise, Config, Error, Results, Scheduler, Search, Space, Status, Trial, Tuner,
};

#[path = "tune/limits.rs"]
mod limits;
#[path = "tune/loops.rs"]
mod loops;
#[path = "tune/reruns.rs"]
mod reruns;
#[path = "tune/spaces.rs"]
mod spaces;
#[path = "tune/states.rs"]
mod states;
#[cfg(feature = "train")]
#[path = "tune/trainings.rs"]
mod trainings;

#[remote]
fn bowl(config: Config) -> f64 {
    let penalty = if config.text("kind") == "b" { 0.0 } else { 1.0 };
    (config.float("x") - 0.3).powi(2) + (config.float("y").ln() / 5.0).powi(2) + penalty
}

fn bowl_space() -> Space {
    Space::new().uniform("x", -2.0, 2.0).log_uniform("y", 1e-4, 1e2).choice("kind", ["a", "b", "c"])
}

fn best(results: &Results) -> f64 {
    results.best().unwrap().score().unwrap()
}

/// Adds `gain` to its height in each step. The best gain falls with the height, so a fixed one is not the best.
fn climb(config: &Config, height: f64) -> f64 {
    height + 1.0 - (config.float("gain") - 1.0 / (1.0 + 0.2 * height.max(0.0))).abs() * 2.0
}

fn height_in(state: &Bytes) -> f64 {
    state.first_chunk().map_or(0.0, |bytes| f64::from_le_bytes(*bytes))
}

#[remote]
fn climb_step(config: Config, state: Bytes) -> (f64, Bytes) {
    let height = climb(&config, height_in(&state));
    (height, Bytes::copy_from_slice(&height.to_le_bytes()))
}

#[remote(num_cpus = 1)]
struct Climber {
    config: Config,
    height: f64,
}

#[remote]
impl Climber {
    fn new(config: Config, checkpoint: Bytes) -> Self {
        Self { config, height: height_in(&checkpoint) }
    }

    fn step(&mut self) -> f64 {
        self.height = climb(&self.config, self.height);
        self.height
    }

    fn save(&self) -> Bytes {
        Bytes::copy_from_slice(&self.height.to_le_bytes())
    }
}

fn climbing(scheduler: Scheduler, trials: usize) -> Tuner {
    Tuner::maximize(Space::new().uniform("gain", 0.0, 1.0)).scheduler(scheduler).trials(trials).steps(27)
}

fn as_tasks(tuner: &Tuner) -> Results {
    tuner.run(stepwise(|config, state| climb_step.remote(config, state))).unwrap()
}

/// The state of a climber is its height, and so is its score.
#[track_caller]
fn assert_has_winners_state(results: &Results) {
    assert_eq!(height_in(&results.best_state().unwrap()), best(results), "{results}");
}

#[track_caller]
fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(100);
    while !holds() {
        assert!(Instant::now() < deadline, "still not true: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[track_caller]
fn wait_until_idle(rt: &Runtime) {
    let lives = |actor: &actinic::state::ActorRow| actor.state != actinic::state::ActorState::Dead;
    wait_until("all actors have ended", || !rt.state().snapshot().unwrap().actors.iter().any(lives));
    wait_until("all CPUs are free", || rt.available_resources().of("CPU") == rt.cluster_resources().of("CPU"));
}

#[test]
fn a_grid_has_each_combination_once() {
    let rt = Runtime::init().unwrap();
    let space = Space::new().int("n", -1, 1).choice("name", ["a,\"b", "c"]).choice("on", [true, false]);
    let sum = |name: &str, label: &str| -> f64 {
        let metrics = rt.state().prometheus().unwrap();
        let lines = metrics.lines().filter(|line| line.starts_with(name) && line.contains(label));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    };
    let score = |config: Config| {
        // Other searches of this process add to the metrics.
        assert!(sum("tune_trials", "") >= 12.0);
        rt.put(config.float("n") + f64::from(config.flag("on"))).unwrap()
    };
    let results = Tuner::maximize(space).search(Search::Grid).run(function(score)).unwrap();
    let configs: BTreeSet<String> = results.trials.iter().map(|trial| format!("{:?}", trial.config)).collect();
    assert_eq!((results.trials.len(), configs.len(), best(&results)), (12, 12, 2.0));
    assert!(sum("tune_ended_trials_total", "finished") >= 12.0);
    assert!(results
        .csv()
        .starts_with("trial,status,steps,score,n,name,on,error\n0,finished,1,0,-1,\"a,\"\"b\",true,\n"));
    assert_eq!(serde_json::from_str::<Vec<Trial>>(&results.json()).unwrap(), results.trials);
}

#[test]
fn tpe_finds_lower_losses_than_random_search() {
    let _rt = Runtime::init().unwrap();
    let sum = |search: Search| -> f64 {
        let tuner = |seed| Tuner::minimize(bowl_space()).search(search).seed(seed).concurrency(1);
        (0..20).map(|seed| best(&tuner(seed).run(function(|config| bowl.remote(config))).unwrap())).sum()
    };
    let tpe = sum(Search::Tpe);
    let random = sum(Search::Random);
    assert!(tpe < random / 5.0, "{tpe}, {random}");
}

#[test]
fn stopping_rules_save_steps_and_keep_the_best_trial() {
    let rt = Runtime::init().unwrap();
    let run = |scheduler| {
        let results = climbing(scheduler, 200).run(function(|config| rt.put(config.float("gain")).unwrap())).unwrap();
        (best(&results), results.trials.iter().map(|trial| trial.scores.len()).sum::<usize>())
    };
    let all = run(Scheduler::Fifo);
    for scheduler in [Scheduler::Asha { grace: 1, reduction: 3 }, Scheduler::Median { grace: 2 }] {
        let (best, steps) = run(scheduler);
        assert!(best == all.0 && steps < all.1 / 2, "{scheduler:?}: {best} in {steps} steps; {all:?}");
    }
}

#[test]
fn a_population_beats_fixed_settings_as_tasks_and_actors() {
    let run = |_rt: Runtime| {
        let tuner = climbing(Scheduler::Pbt { interval: 2 }, 8);
        let results = as_tasks(&tuner);
        assert!(best(&results) > best(&as_tasks(&climbing(Scheduler::Fifo, 8))), "{results}");
        // The population needs more CPUs than there are.
        assert_eq!(
            tuner.run(actors(Climber::remote, ClimberHandle::step, ClimberHandle::save)).unwrap().trials,
            results.trials
        );
        results.trials
    };
    let embedded = run(Runtime::builder().num_cpus(1).init().unwrap());
    let cluster = Cluster::local(2).unwrap();
    assert_eq!(run(Runtime::builder().address(cluster.address()).init().unwrap()), embedded);
}

#[test]
fn a_lost_actor_continues_from_its_checkpoint() {
    let _rt = Runtime::init().unwrap();
    let tuner = climbing(Scheduler::Fifo, 3).checkpoint_every(5);
    let mut steps = 0;
    let step = |climber: &ClimberHandle| {
        steps += 1;
        if steps % 31 == 0 {
            climber.kill();
        }
        climber.step()
    };
    assert_eq!(tuner.run(actors(Climber::remote, step, ClimberHandle::save)).unwrap().trials, as_tasks(&tuner).trials);
    assert!((3 * 27 + 2..=3 * 27 + 10).contains(&steps), "{steps}");
}

#[remote]
fn fragile(config: Config) -> f64 {
    [1.0, f64::NAN][config.int("n") as usize]
}

#[test]
fn failed_trials_and_invalid_spaces_are_reported() {
    let _rt = Runtime::init().unwrap();
    let run = |space: Space| Tuner::minimize(space).search(Search::Grid).run(function(|config| fragile.remote(config)));
    let results = run(Space::new().int("n", 0, 2)).unwrap();
    assert_eq!((best(&results), &results.trials[1].status), (1.0, &Status::Failed("its score is NaN".to_owned())));
    assert!(matches!(&results.trials[2].status, Status::Failed(error) if error.contains("out of bounds")));
    assert!(run(Space::new().int("other", 0, 0)).unwrap().best().is_none());
    for space in
        [Space::new().int("n", 1, 0), Space::new().uniform("n", 0.0, 1.0), Space::new().int("n", 0, 0).int("n", 0, 0)]
    {
        assert!(matches!(run(space), Err(Error::Invalid(_))));
    }
}

const KILLED_FOLDER: &str = "ACTINIC_TUNE_TEST_FOLDER";

/// Runs a search in a folder. Returns it with the number of its steps. The process is killed before the step `killed_at`.
fn search_in(folder: &Path, scheduler: Scheduler, killed_at: usize) -> (Results, usize) {
    let mut steps = 0;
    let step = |config, state| {
        steps += 1;
        if steps == killed_at {
            Command::new("sh").args(["-c", "kill -9 $PPID"]).status().unwrap();
        }
        climb_step.remote(config, state)
    };
    (climbing(scheduler, 8).checkpoint_every(3).folder(folder).run(stepwise(step)).unwrap(), steps - 1)
}

#[test]
fn a_search_resumes_after_its_process_is_killed() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let schedulers = [("fifo", Scheduler::Fifo, 100), ("pbt", Scheduler::Pbt { interval: 3 }, 108)];
    if let Some(folder) = std::env::var_os(KILLED_FOLDER) {
        let (_, scheduler, killed_at) =
            schedulers.into_iter().find(|(name, ..)| Path::new(&folder).ends_with(name)).unwrap();
        search_in(Path::new(&folder), scheduler, killed_at);
    }
    for (name, scheduler, _) in schedulers {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join(name);
        let mut child = Command::new(std::env::current_exe().unwrap());
        let killed =
            child.arg("a_search_resumes_after_its_process_is_killed").env(KILLED_FOLDER, &folder).output().unwrap();
        assert_eq!(killed.status.code(), None);
        let journal = std::fs::read_to_string(folder.join("trials.jsonl")).unwrap();
        std::fs::write(folder.join("trials.jsonl"), journal + "{\"id\":7,\"con").unwrap();

        let (resumed, steps) = search_in(&folder, scheduler, 0);
        assert_eq!(resumed.trials, as_tasks(&climbing(scheduler, 8)).trials, "{name}");
        assert!(steps <= 8 * 27 - 90, "{name}: {steps}");
        assert_eq!(std::fs::read_to_string(folder.join("results.csv")).unwrap(), resumed.csv());
        assert_has_winners_state(&resumed);
        let (again, steps) = search_in(&folder, scheduler, 0);
        assert_eq!((again.best_state().unwrap(), steps), (resumed.best_state().unwrap(), 0));
        let other = climbing(scheduler, 8).seed(1).folder(&folder).run(function(|config| bowl.remote(config)));
        assert!(other.unwrap_err().to_string().contains("other settings"));
    }
}

#[test]
fn trials_that_are_lost_beside_others_run_again_alone() {
    let _rt = Runtime::init().unwrap();
    let tuner = climbing(Scheduler::Fifo, 2).concurrency(2);
    let mut steps = 0;
    // Both are lost four times, as if they had shared a process with a trial that aborts.
    let step = |climber: &ClimberHandle| {
        steps += 1;
        if steps <= 8 {
            climber.kill();
        }
        climber.step()
    };
    assert_eq!(tuner.run(actors(Climber::remote, step, ClimberHandle::save)).unwrap().trials, as_tasks(&tuner).trials);
}

#[test]
fn the_loss_of_the_drivers_node_fails_no_trial() {
    let mut cluster = Cluster::local(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let mut started = 0;
    let trial = |config| {
        started += 1;
        if started == 5 {
            cluster.nodes()[0].kill().unwrap();
        }
        bowl.remote(config)
    };
    assert!(matches!(Tuner::minimize(bowl_space()).folder(folder.path()).run(function(trial)), Err(Error::Runtime(_))));
    assert!(!std::fs::read_to_string(folder.path().join("trials.jsonl")).unwrap().contains("runtime"));
}
