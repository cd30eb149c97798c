//! What has failed is listed as failed, and what is stuck as stuck, embedded and on a cluster.

use actinic::{cluster::Cluster, prelude::*, state::*};
use actinic_actors::state::{archive::ArchiveWriter, Batch, History, Want};
use actinic_gcs::JobId;

use crate::{
    processes::{connect, wait_until},
    program::{fails, on_both, rows, square, wait_for_counts},
};

#[remote]
pub(crate) struct Scale;

#[remote]
impl Scale {
    fn new() -> Self {
        Self
    }

    pub(crate) fn weigh(&self, grams: u64) -> u64 {
        grams
    }

    pub(crate) fn tip(&mut self, why: String) {
        panic!("{why}");
    }
}

/// Fails if `n` is below 1,000,000.
#[remote]
fn checks(n: u64) -> Result<u64, String> {
    n.checked_sub(1_000_000).ok_or_else(|| format!("{n} is too small"))
}

#[remote]
fn passes_on() -> Result<u64, TaskError> {
    fails.remote().get()
}

// Guarantee: an attempt that inherits an error or passes it on names the function in which the error has begun.
#[test]
fn only_an_inherited_error_has_an_origin() {
    on_both(Runtime::builder(), |rt| {
        let scale = Scale::remote();
        let first = checks.remote(1);
        let dependents = [checks.remote(&first), square.remote(&first), scale.weigh(&first), passes_on.remote()];
        assert!(dependents.iter().all(|dependent| dependent.get().is_err()));
        // This argument is sound, so the error begins in the task.
        let own = checks.remote(rt.put(2).unwrap());
        own.get().unwrap_err();
        let state = rt.state();
        wait_until("all are listed", || rows::<TaskRow>(&state, "state=failed").len() == 7);
        let origin_of = |result: &ObjectRef<u64>| {
            let row = rows::<TaskRow>(&state, &format!("id={}", result.id().task)).remove(0);
            assert_eq!(row.is_retried, Some(false));
            row.origin.map(|path| path.rsplit("::").next().unwrap().to_owned())
        };
        assert_eq!([&first, &own].map(origin_of), [None, None]);
        assert_eq!(dependents.each_ref().map(|one| origin_of(one).unwrap()), ["checks", "checks", "checks", "fails"]);
        assert_eq!(rows::<TaskRow>(&state, "state=failed origin=null").len(), 3);
    });
}

// Guarantee: the first error of each function stays listed, however many events follow or precede it.
#[test]
fn first_errors_outlast_the_budget_and_the_history() {
    on_both(Runtime::builder().task_events(8), |rt| {
        for n in 0..100 {
            checks.remote(n).get().unwrap_err();
        }
        fails.remote().get().unwrap_err();
        let state = rt.state();
        let latest = || state.list::<TaskRow>(&StateQuery::new().filter("name=square")).unwrap();
        wait_until("newer events have filled a history", || {
            square.remote(1).get().unwrap();
            latest().total >= 8
        });
        assert!(latest().dropped > 0);
        let first = |name: &str| {
            let query = StateQuery::new().filter(format!("name={name}")).sort("started_at_us");
            state.list::<TaskRow>(&query).unwrap().rows.remove(0).detail.unwrap()
        };
        assert!(first("checks").ends_with(": 0 is too small"), "{}", first("checks"));
        assert!(first("fails").contains("on purpose"));
    });
}

#[test]
fn a_history_keeps_first_errors_through_its_rotations() {
    let rt = Runtime::init().unwrap();
    fails.remote().get().unwrap_err();
    let first = rows::<TaskRow>(&rt.state(), "state=failed").remove(0);
    let folder = tempfile::tempdir().unwrap();
    let mut writer = ArchiveWriter::create(folder.path(), first.node, first.node).unwrap();
    let mut history = History::new(1);
    let large = "x".repeat(1 << 20);
    for attempt in 0..30 {
        let started_at_us = first.started_at_us.map(|at_us| at_us + u64::from(attempt));
        let row = TaskRow { attempt, started_at_us, detail: Some(large.clone()), ..first.clone() };
        let batch = Batch { tasks: vec![row], ..Batch::default() };
        writer.append(&batch, &history).unwrap();
        history.add(batch);
    }
    let page = State::open(folder.path()).unwrap().list::<TaskRow>(&StateQuery::new().sort("attempt")).unwrap();
    assert!(page.rows[0].attempt == 0 && page.rows[1].attempt > 1);
    assert_eq!(page.total + page.dropped, 30);
}

#[test]
fn a_history_names_the_jobs_that_have_lost_counts() {
    let mut history = History::new(1);
    let functions = (1..=10_002).map(|job| FunctionRow::empty(JobId(job), "square")).collect();
    history.add(Batch { functions, ..Batch::default() });
    assert_eq!(history.report(&Want::Usage).forgotten.through_job, Some(JobId(2)));
}

// Guarantee: each restart of an actor is an event with its cause. An actor that was ended on purpose is no failure.
#[test]
fn each_restart_has_its_cause_and_a_kill_is_no_failure() {
    on_both(Runtime::builder(), |rt| {
        let scale = Scale::options().max_restarts(2).remote();
        for why in ["too heavy", "too light"] {
            scale.tip(why.to_owned()).get().unwrap_err();
            scale.weigh(1).get().unwrap();
        }
        let state = rt.state();
        wait_until("both are counted", || rows::<ActorRow>(&state, "restarts=2").len() == 1);
        let restarts = rows::<EventRow>(&state, "label=actor_restarted");
        let [second, first] = &restarts[..] else { panic!("{restarts:?}") };
        assert!(
            first.message.contains("Scale: restart number 1: ") && first.message.contains("too heavy"),
            "{first:?}"
        );
        assert!(second.message.contains("restart number 2: ") && second.message.contains("too light"), "{second:?}");

        let broken = Scale::remote();
        broken.tip("for good".to_owned()).get().unwrap_err();
        scale.kill();
        wait_until("both are dead", || rows::<ActorRow>(&state, "state=dead").len() == 2);
        let [failed] = &rows::<ActorRow>(&state, "has_failed=yes")[..] else { panic!() };
        assert!(failed.detail.as_ref().unwrap().contains("for good"), "{failed:?}");
        assert_eq!(rows::<EventRow>(&state, "severity=error").len(), 1);
    });
}

// Guarantee: once the events of restarts are dropped, the list says how many causes are unknown.
#[test]
fn dropped_restarts_are_listed_as_unknown() {
    let rt = Runtime::init().unwrap();
    let scales: Vec<_> = (0..1_001).map(|_| Scale::options().max_restarts(1).remote()).collect();
    for scale in &scales {
        scale.weigh(1).get().unwrap();
        scale.raw().restart();
    }
    let state = rt.state();
    wait_until("all have restarted", || rt.actor_restarts() == 1_001);
    wait_until("one is dropped", || state.list::<EventRow>(&StateQuery::new()).unwrap().dropped == 1);
    let unknown = rows::<EventRow>(&state, "label=actor_restarted message~unknown");
    let [unknown] = &unknown[..] else { panic!("{unknown:?}") };
    assert!(unknown.message.contains("the causes of 1 of its 1 restarts are unknown"), "{unknown:?}");
}

/// An actor holds the only GPU, and a task waits for it.
fn a_wait_for_a_held_gpu_makes_a_job_stuck(rt: &Runtime) {
    let holder = Scale::options().num_gpus(1).remote();
    holder.weigh(1).get().unwrap();
    let waiting = square.options().num_gpus(1).remote(3);
    let state = rt.state();
    wait_until("the job is stuck", || {
        // The runtime looks for such waits only every ten seconds.
        std::thread::sleep(std::time::Duration::from_millis(200));
        !rows::<JobRow>(&state, "state=running is_stuck=true detail~square detail~GPU").is_empty()
    });
    assert!(state.snapshot().unwrap().stuck_jobs()[0].contains("End one of the holders"));
    holder.kill();
    assert_eq!(waiting.get().unwrap(), 9);
    assert_eq!(rows::<JobRow>(&state, "is_stuck=false detail=null").len(), 1);
}

// Guarantee: a job is listed as stuck, with the reason, for as long as a wait lasts of which the runtime warns.
#[test]
fn an_embedded_job_is_stuck_until_its_wait_ends() {
    a_wait_for_a_held_gpu_makes_a_job_stuck(&Runtime::builder().num_gpus(1.0).init().unwrap());
}

#[test]
fn a_job_of_a_cluster_is_stuck_until_its_wait_ends() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0), ("GPU", 1.0)]]).unwrap();
    a_wait_for_a_held_gpu_makes_a_job_stuck(&connect(cluster.address()));
}

#[test]
fn a_placement_group_that_fits_nowhere_makes_its_job_stuck() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let _group = rt.placement_group(vec![ResourceSet::new().with("unicorn", 1.0)], PlacementStrategy::Pack).unwrap();
    wait_until("the job is stuck", || rows::<JobRow>(&rt.state(), "is_stuck=true detail~unicorn").len() == 1);
}

#[test]
fn filters_accept_names_and_numbers_as_tables_show_them() {
    let rt = Runtime::init().unwrap();
    square.remote(2).get().unwrap();
    let _large = rt.put(Bytes::from(vec![1; 2 << 20])).unwrap();
    let state = rt.state();
    wait_for_counts(&state, [0, 0, 0, 1, 0, 0]);
    let tasks = |filter: &str| state.list::<TaskRow>(&StateQuery::new().filter(filter)).map(|page| page.total);
    let filters = ["Name=square", "DURATION < 1 h", "duration>1d", "started>1,000", "is retried=null"];
    assert_eq!(filters.map(|filter| tasks(filter).unwrap()), [1, 1, 0, 1, 1]);
    assert!(["duration>1MiB", "job=1,3", "attempt>1s"].iter().all(|filter| tasks(filter).is_err()));
    assert_eq!(["size>1.5MiB", "size>3MiB"].map(|filter| rows::<ObjectRow>(&state, filter).len()), [1, 0]);
}

#[remote]
fn gives_up(started: std::path::PathBuf) -> Result<(), String> {
    std::fs::write(started, "").unwrap();
    wait_until("it is cancelled", actinic::is_cancelled);
    Err("saw the cancel".to_owned())
}

#[test]
fn a_task_that_fails_for_its_cancel_is_listed_as_cancelled() {
    on_both(Runtime::builder(), |rt| {
        let folder = tempfile::tempdir().unwrap();
        let started = folder.path().join("started");
        let task = gives_up.remote(started.clone());
        wait_until("it runs", || started.exists());
        assert!(rt.cancel(&task));
        let state = rt.state();
        wait_until("it is listed", || rows::<TaskRow>(&state, "state=cancelled").len() == 1);
        assert!(rows::<TaskRow>(&state, "state=failed").is_empty());
    });
}
