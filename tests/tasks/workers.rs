//! The processes of tasks and actors: isolation, force, variables.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};

use crate::{
    both, cluster,
    processes::{has_ended, here, hold, holds, let_go, report_here, wait_until},
    result,
};

const NODE: &[&[(&str, f64)]] = &[&[("CPU", 2.0)]];

#[remote]
struct Counter {
    count: u32,
}

#[remote]
impl Counter {
    fn new() -> Self {
        Self { count: 0 }
    }

    fn add(&mut self) -> u32 {
        self.count += 1;
        self.count
    }

    fn process(&self) -> u32 {
        std::process::id()
    }

    fn read(&self, name: String) -> Option<String> {
        variable.call(name)
    }

    fn exit(&self) {
        std::process::exit(1);
    }

    fn stick(&mut self, folder: PathBuf) -> u32 {
        hold(&folder)
    }
}

#[remote]
fn pid() -> u32 {
    std::process::id()
}

#[remote]
fn variable(name: String) -> Option<String> {
    std::env::var(name).ok()
}

#[remote]
fn variable_of_child(name: String) -> Result<Option<String>, TaskError> {
    variable.remote(name).get()
}

#[remote]
fn exits(folder: PathBuf) {
    report_here(&folder);
    std::process::exit(1);
}

#[remote]
fn survives_its_child(folder: PathBuf, retries: u32) -> String {
    exits.options().max_retries(retries).remote(folder).get().unwrap_err().to_string()
}

#[remote]
fn parent_of_stuck(folder: PathBuf) -> Result<u32, TaskError> {
    holds.options().num_cpus(0.5).remote(folder).get()
}

fn process_in(folder: &Path) -> u32 {
    wait_until("it runs", || !here(folder).is_empty());
    here(folder).pop_first().unwrap()
}

fn processes_of(actors: &[CounterHandle]) -> Vec<u32> {
    result(actors.iter().map(CounterHandle::process).collect::<Vec<_>>()).unwrap()
}

// Guarantee on a cluster: A crash concerns one actor or task, unless actors share a process.
// Also tested by `a_parent_gets_the_crash_of_its_child`, `actors_share_processes_on_request_and_beyond_the_budget`.
#[test]
fn the_crash_of_an_actor_spares_the_others() {
    let (_cluster, _rt) = cluster(NODE);
    let all: Vec<_> = (0..10).map(|_| Counter::remote()).collect();
    for counter in &all {
        assert_eq!(result(counter.add()), Ok(1));
    }
    assert!(result(all[0].exit()).is_err());
    for counter in &all[1..] {
        assert_eq!(result(counter.add()), Ok(2));
    }
}

#[test]
fn actors_share_processes_on_request_and_beyond_the_budget() {
    let cluster = Cluster::builder().actor_processes(3).start(NODE).unwrap();
    // A host of entities would take a place in the budget.
    let _rt = Runtime::builder().address(cluster.address()).host_entities(false).init().unwrap();
    let sharing: Vec<_> = (0..20).map(|_| Counter::options().share_process(true).remote()).collect();
    let mut shared = BTreeSet::from_iter(processes_of(&sharing));
    let first: Vec<_> = (0..3).map(|_| Counter::remote()).collect();
    let own = BTreeSet::from_iter(processes_of(&first));
    let further: Vec<_> = (0..500).map(|_| Counter::remote()).collect();
    shared.extend(processes_of(&further));
    assert!(own.len() == 3 && shared.len() <= 2 && own.is_disjoint(&shared), "{own:?} {shared:?}");
}

#[test]
fn actors_in_turn_reuse_their_processes() {
    let (_cluster, _rt) = cluster(NODE);
    let used: BTreeSet<_> = (0..100).map(|_| result(Counter::remote().process()).unwrap()).collect();
    assert!(used.len() <= 20, "{used:?}");
}

#[test]
fn a_restart_and_a_kill_end_a_stuck_method() {
    let (_cluster, _rt) = cluster(NODE);
    for cpus in [0, 1] {
        let counter = Counter::options().num_cpus(cpus).max_restarts(1).remote();
        assert_eq!(result(counter.add()), Ok(1));
        let folder = tempfile::tempdir().unwrap();
        let stuck = counter.stick(folder.path().to_owned());
        let process = process_in(folder.path());
        let queued = counter.add();
        counter.raw().restart();
        assert_eq!(result([queued, counter.add()]).unwrap(), [1, 2], "it counts as one restart, and loses no call");
        assert!(result(stuck).is_err() && has_ended(process));

        let folder = tempfile::tempdir().unwrap();
        drop(counter.stick(folder.path().to_owned()));
        let process = process_in(folder.path());
        counter.kill();
        let next = Counter::remote();
        assert_eq!(result(next.add()), Ok(1));
        wait_until("its process ends", || has_ended(process));
        assert_eq!(result(next.add()), Ok(2));
    }
}

// Guarantee on a cluster: Stuck code ends by a forced cancel, a time limit, a kill or a restart.
// Also tested by `a_time_limit_ends_a_task`, `a_restart_and_a_kill_end_a_stuck_method`.
#[test]
fn a_forced_cancel_ends_stuck_tasks_and_children() {
    let (_cluster, rt) = cluster(&[&[("CPU", 1.0)]]);
    for is_child in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_owned();
        let task = if is_child { parent_of_stuck.remote(path) } else { holds.remote(path) };
        let process = process_in(folder.path());
        let next = pid.remote();
        assert!(rt.force_cancel(&task));
        assert!(result(task).unwrap_err().is_cancelled());
        wait_until("its process ends", || has_ended(process));
        assert_ne!(result(next).unwrap(), process);
        assert_eq!(here(folder.path()).len(), 1, "it does not run again");
    }
}

#[remote]
fn stalls(folder: PathBuf) -> impl Iterator<Item = u32> {
    std::iter::once_with(move || hold(&folder))
}

#[remote]
fn leaves_stuck(folder: PathBuf) -> Vec<ObjectRef<u32>> {
    vec![holds.options().num_cpus(0.5).remote(folder)]
}

/// Unlike `wait_until`, this fails before the stuck code gives up.
fn assert_ends(process: u32) {
    let began = std::time::Instant::now();
    wait_until("its process ends", || has_ended(process) || began.elapsed() > crate::processes::PATIENCE / 4);
    assert!(has_ended(process));
}

#[test]
fn force_reaches_streams_and_the_children_of_ended_tasks() {
    let (_cluster, rt) = cluster(NODE);
    for is_cancelled_first in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let stream = stalls.remote(folder.path().to_owned());
        let process = process_in(folder.path());
        is_cancelled_first.then(|| stream.cancel());
        rt.force_cancel(&stream);
        assert_ends(process);

        let folder = tempfile::tempdir().unwrap();
        let parent = leaves_stuck.remote(folder.path().to_owned());
        let _child = result(&parent).unwrap();
        let process = process_in(folder.path());
        is_cancelled_first.then(|| rt.cancel(&parent));
        rt.force_cancel(&parent);
        assert_ends(process);
    }
}

#[remote]
fn lends() -> Result<Vec<ObjectRef<u32>>, TaskError> {
    Ok(vec![actinic::put(std::process::id())?])
}

#[remote(max_retries = 0)]
fn abandons_stuck(folder: PathBuf) {
    let _child = holds.options().resource("far", 1).remote(folder.clone());
    actinic::block_in_place(|| process_in(&folder));
    std::process::exit(1);
}

#[test]
fn force_reaches_the_child_of_a_crashed_task() {
    let (_cluster, rt) = cluster(&[&[("CPU", 1.0), ("near", 1.0)], &[("CPU", 1.0), ("far", 1.0)]]);
    // A worker that owns an object outlives the owner of its task.
    let _lent = result(lends.options().resource("far", 1).remote()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let parent = abandons_stuck.options().resource("near", 1).remote(folder.path().to_owned());
    assert!(result(&parent).is_err());
    rt.force_cancel(&parent);
    assert_ends(process_in(folder.path()));
}

both! {
    fn a_time_limit_ends_a_task(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        assert!(result(pid.options().time_limit(Duration::MAX).remote()).is_ok());
        let task = holds.options().time_limit(Duration::from_millis(300)).remote(folder.path().to_owned());
        let error = result(task).unwrap_err();
        assert!(matches!(error.kind(), TaskErrorKind::LimitExceeded { limit: 300, .. }), "{error}");
        let is_over = |process| process == std::process::id() || has_ended(process);
        wait_until("its worker ends", || here(folder.path()).into_iter().all(is_over));
        let_go(folder.path());
    }
}

#[test]
fn a_parent_gets_the_crash_of_its_child() {
    let (_cluster, _rt) = cluster(NODE);
    for (of_parent, of_child) in [(3, 0), (0, 0), (0, 1), (3, 1)] {
        let folder = tempfile::tempdir().unwrap();
        let error =
            result(survives_its_child.options().max_retries(of_parent).remote(folder.path().to_owned(), of_child))
                .unwrap();
        assert!(error.contains("exits") && error.contains("was lost"), "{error}");
        assert!(of_child > 0 || here(folder.path()).len() == 1, "a task without retries runs once");
    }
}

#[remote]
fn leaves_children(folder: PathBuf) -> (u32, Vec<ObjectRef<u32>>) {
    (std::process::id(), (0..3).map(|_| holds.remote(folder.clone())).collect())
}

#[test]
fn captured_children_outlive_the_worker_of_their_parent() {
    let (_cluster, rt) = cluster(NODE);
    let folder = tempfile::tempdir().unwrap();
    let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack).unwrap();
    let parent = leaves_children.options().max_retries(0).placement_group(&group, None).capture_child_tasks(true);
    let (worker, children) = result(parent.remote(folder.path().to_owned())).unwrap();
    assert!(Command::new("sh").args(["-c", &format!("kill -9 {worker}")]).status().unwrap().success());
    wait_until("the worker ends", || has_ended(worker));
    let_go(folder.path());
    assert!(!result(children).unwrap().contains(&worker));
}

/// The processes of a binary tree of tasks.
#[remote(max_retries = 0)]
fn tree(depth: u32) -> Result<BTreeSet<u32>, TaskError> {
    let children: Vec<_> = (0..2).filter(|_| depth > 0).map(|_| tree.remote(depth - 1)).collect();
    Ok(actinic::get(children)?.into_iter().flatten().chain([std::process::id()]).collect())
}

#[test]
fn a_recursion_without_retries_needs_few_processes() {
    let (_cluster, _rt) = cluster(NODE);
    let used = result(tree.remote(9)).unwrap();
    assert!(used.len() <= 50, "{used:?}");
}

#[test]
fn a_worker_ends_after_max_calls() {
    let (_cluster, _rt) = cluster(NODE);
    for max in [1, 3] {
        let used = result((0..8).map(|_| pid.options().max_calls(max).remote()).collect::<Vec<_>>()).unwrap();
        assert!(used.iter().all(|one| used.iter().filter(|other| *other == one).count() <= max as usize), "{used:?}");
        wait_until("the workers end", || used.iter().copied().all(has_ended));
    }
}

// Guarantee on a cluster: A process has the variables and the GPUs of its task or actor, and runs at most `max_calls` tasks.
// Also tested by `declared_gpus_are_isolated_without_nvml`, `a_worker_ends_after_max_calls`.
#[test]
fn variables_belong_to_one_task_or_actor() {
    let (_cluster, _rt) = cluster(NODE);
    let with = |value: &str| variable.options().env_var("COLOUR", value);
    let actor = Counter::options().env_var("COLOUR", "green").remote();
    let seen = result([
        with("red").remote("COLOUR"),
        with("!in(a, \"b\")=$HOME").label_selector("zone", "none").fallback(&[]).remote("COLOUR"),
        actor.read("COLOUR"),
        variable.remote("COLOUR"),
        variable_of_child.options().env_var("COLOUR", "red").remote("COLOUR"),
    ])
    .unwrap();
    assert_eq!(
        seen.iter().map(Option::as_deref).collect::<Vec<_>>(),
        [Some("red"), Some("!in(a, \"b\")=$HOME"), Some("green"), None, Some("red")]
    );
    for bad in ["\0", &"x".repeat(200_000)] {
        assert!(matches!(result(with(bad).remote("COLOUR")).unwrap_err().kind(), TaskErrorKind::Infeasible { .. }));
    }
}

#[test]
fn an_embedded_runtime_refuses_variables() {
    let _rt = Runtime::builder().init().unwrap();
    let of_task = result(pid.options().env_var("A", "b").remote());
    let of_actor = result(Counter::options().env_var("A", "b").remote().process());
    assert!([of_task, of_actor]
        .into_iter()
        .all(|refused| refused.unwrap_err().to_string().contains("needs a worker process")));
}

/// The GPUs are a mock: only the variable names them.
#[test]
fn declared_gpus_are_isolated_without_nvml() {
    const NAME: &str = "CUDA_VISIBLE_DEVICES";
    if std::env::var(NAME).as_deref() != Ok("2,3") {
        let mut program = Command::new(std::env::current_exe().unwrap());
        return assert!(program
            .arg("declared_gpus_are_isolated_without_nvml")
            .env(NAME, "2,3")
            .status()
            .unwrap()
            .success());
    }
    let (_cluster, _rt) = cluster(&[&[("CPU", 2.0), ("GPU", 2.0)]]);
    assert_eq!(result(variable.options().num_gpus(2).remote(NAME)).unwrap().unwrap(), "2,3");
    let actor = Counter::options().num_gpus(1).remote();
    let mut seen = [result(actor.read(NAME)), result(variable.options().num_gpus(1).remote(NAME))]
        .map(|seen| seen.unwrap().unwrap());
    seen.sort();
    assert_eq!(seen, ["2", "3"]);
}
