//! Tests of actors in clusters: placement, direct and ordered calls, and handles in other processes.

use crate::control_tables::Tables;
use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use crate::{
    leftovers::{fail_in_every_way, Observer},
    processes::{self, connect, has_ended, here, let_go, parent_of, signal, wait_until},
};
use actinic::{cluster::Cluster, options::Lifetime, prelude::*, PlacementGroup, TaskErrorKind};
use actinic_gcs::spec::ActorState;

#[remote]
#[derive(serde::Serialize, serde::Deserialize)]
struct Counter {
    value: i64,
    seen: Vec<i64>,
}

#[remote]
impl Counter {
    fn new(start: i64) -> Self {
        Self { value: start, seen: Vec::new() }
    }

    fn add(&mut self, by: i64) -> i64 {
        self.value += by;
        self.seen.push(by);
        self.value
    }

    fn value(&self) -> i64 {
        self.value
    }

    fn seen(&self) -> Vec<i64> {
        self.seen.clone()
    }

    fn successor(&self, n: i64) -> i64 {
        n + 1
    }

    fn pid(&self) -> u32 {
        std::process::id()
    }

    fn panic(&mut self) -> i64 {
        panic!("on purpose");
    }

    fn hold(&self, folder: PathBuf) -> u32 {
        processes::hold(&folder)
    }

    fn abort(&mut self) -> i64 {
        std::process::abort()
    }

    fn abort_once(&mut self, marker: String) -> i64 {
        if fs::OpenOptions::new().write(true).create_new(true).open(marker).is_ok() {
            std::process::abort();
        }
        self.value += 1;
        self.value
    }

    async fn later(&self, millis: u64) -> u64 {
        tokio::time::sleep(Duration::from_millis(millis)).await;
        millis
    }
}

/// Contains a handle to another actor.
#[remote]
struct Relay {
    to: CounterHandle,
}

#[remote]
impl Relay {
    fn new(to: CounterHandle) -> Self {
        Self { to }
    }

    fn add(&mut self, by: i64) -> i64 {
        self.to.add(by).get().unwrap()
    }

    fn to(&self) -> CounterHandle {
        self.to.clone()
    }
}

#[remote]
fn add_through(counter: CounterHandle, by: i64) -> i64 {
    counter.add(by).get().unwrap()
}

#[remote]
fn make(start: i64) -> CounterHandle {
    Counter::remote(start)
}

#[remote]
fn twice(n: i64) -> i64 {
    2 * n
}

// Guarantee on a cluster: Actors are spread over the nodes' workers. Calls of one process run in order.
// Also tested by `actors_are_spread_over_the_nodes`, `calls_queue_until_the_actor_has_started_and_keep_their_order`.
#[test]
fn an_actor_lives_in_a_worker_and_its_calls_run_in_order() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::remote(10);
    let calls: Vec<_> = (1..=100).map(|by| counter.add(by)).collect();
    let values = rt.get(&calls).unwrap();
    assert_eq!(values[99], 10 + 5050);
    assert!(values.windows(2).all(|pair| pair[0] < pair[1]));
    assert_eq!(rt.get(&counter.seen()).unwrap(), (1..=100).collect::<Vec<i64>>());
    assert_ne!(rt.get(&counter.pid()).unwrap(), std::process::id());
    assert_eq!(rt.get(&counter.later(3)).unwrap(), 3);
}

#[test]
fn references_are_arguments_of_constructors_and_calls() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::remote(twice.remote(21));
    let first = counter.add(twice.remote(twice.remote(1)));
    let second = counter.add(1);
    assert_eq!(rt.get(&first).unwrap(), 46);
    assert_eq!(rt.get(&second).unwrap(), 47);
}

#[test]
fn actors_are_spread_over_the_nodes() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    let counters: Vec<_> = (0..8).map(Counter::remote).collect();
    let pids: BTreeSet<u32> = counters.iter().map(|counter| rt.get(&counter.pid()).unwrap()).collect();
    let nodes: BTreeSet<u32> = pids.iter().map(|pid| parent_of(*pid)).collect();
    assert_eq!(nodes, cluster.pids().into_iter().collect());
    for (start, counter) in counters.iter().enumerate() {
        assert_eq!(rt.get(&counter.value()).unwrap(), start as i64);
    }
}

// Guarantee on a cluster: Handles can be passed to any process. An actor ends when the last handle in any process is dropped. If an
// actor could not be created, its handle keeps the reason in every process.
// Also tested by `a_handle_without_an_actor_keeps_its_reason_on_a_cluster`, `an_actor_without_handles_answers_its_calls_and_ends`.
#[test]
fn handles_pass_through_tasks_actors_and_objects() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::remote(0);
    assert_eq!(rt.get(&add_through.remote(counter.clone(), 1)).unwrap(), 1);
    let relay = Relay::remote(counter.clone());
    assert_eq!(rt.get(&relay.add(2)).unwrap(), 3);
    let back = rt.get(&relay.to()).unwrap();
    assert_eq!(rt.get(&back.add(3)).unwrap(), 6);
    assert_eq!(back.id().unwrap(), counter.id().unwrap());
    let object = rt.put(counter.clone()).unwrap();
    assert_eq!(rt.get(&add_through.remote(&object, 4)).unwrap(), 10);
}

#[test]
fn an_actor_created_by_a_task_ends_with_its_owner_or_last_handle() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = rt.get(&make.remote(5)).unwrap();
    assert_eq!(rt.get(&counter.add(1)).unwrap(), 6);
    let died = counter.watch();
    let pid = rt.get(&counter.pid()).unwrap();
    assert!(pid > 0);
    drop(counter);
    assert_eq!(rt.get(&died).unwrap(), actinic::supervision::Exit::Normal);
}

#[test]
fn an_actor_without_handles_answers_its_calls_and_ends() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::remote(0);
    let died = counter.watch();
    let last = counter.add(7);
    drop(counter);
    assert_eq!(rt.get(&last).unwrap(), 7);
    assert_eq!(rt.get(&died).unwrap(), actinic::supervision::Exit::Normal);
}

#[test]
fn a_panic_reaches_the_caller_and_the_actor_restarts() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::options().max_restarts(1).remote(3);
    assert_eq!(rt.get(&counter.add(1)).unwrap(), 4);
    let error = rt.get(&counter.panic()).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::Panicked { .. }), "{error}");
    assert_eq!(rt.get(&counter.value()).unwrap(), 3);
    wait_until("the control store has the restart", || rt.actor_restarts() == 1);
}

// Guarantee on a cluster: When a worker is lost, its actors restart from their last checkpoint. Calls under way give
// `ActorUnavailable`, or are retried with `max_task_retries`.
// Also tested by `a_checkpointed_state_outlives_its_worker`, `calls_with_retries_are_repeated_after_a_crash`.
#[test]
fn an_actor_restarts_in_another_worker_after_an_abort() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::options().max_restarts(1).remote(3);
    let before = rt.get(&counter.pid()).unwrap();
    let error = rt.get(&counter.abort()).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. }), "{error}");
    assert_eq!(rt.get(&counter.value()).unwrap(), 3);
    assert_ne!(rt.get(&counter.pid()).unwrap(), before);
    let error = rt.get(&counter.abort()).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. }), "{error}");
    let error = rt.get(&counter.value()).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ActorDied { .. }), "{error}");
    assert!(error.to_string().contains("SIGABRT"), "{error}");
}

#[test]
fn calls_with_retries_are_repeated_after_a_crash() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let marker = folder.path().join("aborted").to_string_lossy().into_owned();
    let counter = Counter::options().max_restarts(1).max_task_retries(1).remote(0);
    let calls = (counter.abort_once(marker), counter.add(10));
    assert_eq!(rt.get(&calls.0).unwrap(), 1);
    assert_eq!(rt.get(&calls.1).unwrap(), 11);
}

#[test]
fn a_finished_remote_call_with_retries_keeps_no_arguments() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::options().max_restarts(1).max_task_retries(1).remote(0);
    // If each result kept its predecessor, the drop of the last one would overflow the stack.
    let mut last = counter.successor(0);
    for _ in 1..20_000 {
        last = counter.successor(&last);
    }
    assert_eq!(rt.get(&last).unwrap(), 20_000);
    drop(last);
    assert_eq!(rt.get(&counter.successor(1)).unwrap(), 2);
}

#[test]
fn a_checkpointed_state_outlives_its_worker() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::options().max_restarts(1).checkpoint_every(1).remote(0);
    for by in 1..=4 {
        rt.get(&counter.add(by)).unwrap();
    }
    rt.get(&counter.abort()).unwrap_err();
    assert_eq!(rt.get(&counter.value()).unwrap(), 10);
}

#[test]
fn each_call_counts_once_while_workers_are_killed() {
    const CALLS: i64 = 400;
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    let options = Counter::options().num_cpus(1).max_restarts(-1).max_task_retries(-1).checkpoint_every(1);
    let counter = options.remote(0);
    for round in 0..4 {
        let worker = rt.get(&counter.pid()).unwrap();
        let calls: Vec<_> = (0..CALLS).map(|_| counter.add(1)).collect();
        // Some calls are answered then, some have run, and some are on their way.
        rt.wait(&calls, 1 + 50 * round as usize, None).unwrap();
        signal("-KILL", worker);
        let first = round * CALLS + 1;
        assert_eq!(rt.get(&calls).unwrap(), (first..first + CALLS).collect::<Vec<_>>());
    }
}

// Guarantee on a cluster: A named actor can be found from any driver. A detached actor outlives its driver.
// Also tested by `a_detached_actor_outlives_its_driver`.
#[test]
fn a_named_actor_is_found_and_shared_and_its_name_freed() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::options().name("hits").remote(1);
    let found: CounterHandle = rt.get_actor("hits").unwrap();
    assert_eq!(rt.get(&found.add(1)).unwrap(), 2);
    assert_eq!(rt.actor_names("tests"), ["hits"]);
    let taken = Counter::options().name("hits").try_remote(5).unwrap_err();
    assert!(taken.to_string().contains("already"), "{taken}");
    let shared = Counter::options().name("hits").get_if_exists(true).remote(5);
    assert_eq!(rt.get(&shared.add(1)).unwrap(), 3);
    let wrong = rt.get_actor::<RelayHandle>("hits").unwrap_err();
    assert!(wrong.to_string().contains("class"), "{wrong}");
    counter.kill();
    let gone = counter.watch();
    rt.get(&gone).unwrap();
    wait_until("the name is free", || rt.get_actor::<CounterHandle>("hits").is_err());
}

#[test]
fn a_detached_actor_outlives_its_driver() {
    let cluster = Cluster::local(2).unwrap();
    {
        let rt = connect(cluster.address());
        let counter = Counter::options().name("counter").lifetime(Lifetime::Detached).max_restarts(1).remote(40);
        assert_eq!(rt.get(&counter.add(1)).unwrap(), 41);
        rt.shutdown();
    }
    let rt = connect(cluster.address());
    let counter: CounterHandle = rt.get_actor("counter").unwrap();
    assert_eq!(rt.get(&counter.add(1)).unwrap(), 42);
    rt.get(&counter.abort()).unwrap_err();
    assert_eq!(rt.get(&counter.value()).unwrap(), 40);
    counter.kill();
    let error = rt.get(&counter.value()).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ActorDied { .. }), "{error}");
}

// Guarantee on a cluster: A detached actor restarts on any node, even if the node of its creator is lost.
// Also tested by `the_managing_node_fetches_a_detached_actor_s_executable_early`.
/// The nodes of its creator and of the actor itself are lost. The node where it restarts has never run this program.
#[test]
fn a_detached_actor_restarts_with_an_executable_of_a_third_node() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let creators = cluster.add_node(&[("CPU", 0.0)]).unwrap().card.address.clone();
    cluster.add_node(&[("CPU", 0.0), ("place", 1.0)]).unwrap();
    {
        let rt = connect(&creators);
        let options = Counter::options().name("counter").lifetime(Lifetime::Detached).max_restarts(1);
        let counter = options.resource("place", 1.0).remote(40);
        assert_eq!(rt.get(&counter.add(1)).unwrap(), 41);
        // The head has run a task of this program.
        let there = Counter::options().num_cpus(1).remote(1);
        rt.get(&there.value()).unwrap();
        rt.shutdown();
    }
    cluster.nodes()[1].kill().unwrap();
    cluster.nodes()[2].kill().unwrap();
    cluster.add_node(&[("CPU", 0.0), ("place", 1.0)]).unwrap();
    let rt = connect(cluster.address());
    let counter: CounterHandle = rt.get_actor("counter").unwrap();
    wait_until("it has restarted", || rt.get(&counter.value()).is_ok());
    assert_eq!(rt.get(&counter.value()).unwrap(), 40);
    counter.kill();
}

// Guarantee on a cluster: An actor with a resource demand has its own worker.
#[test]
fn an_actor_with_a_cpu_has_its_own_worker() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let heavy: Vec<_> = (0..2).map(|start| Counter::options().num_cpus(1).remote(start)).collect();
    let light: Vec<_> = (0..4).map(|start| Counter::options().share_process(true).remote(start)).collect();
    let pid = |counter: &CounterHandle| rt.get(&counter.pid()).unwrap();
    let heavy_pids: BTreeSet<u32> = heavy.iter().map(pid).collect();
    let light_pids: BTreeSet<u32> = light.iter().map(pid).collect();
    assert_eq!(heavy_pids.len(), 2);
    assert!(light_pids.is_disjoint(&heavy_pids));
    assert!(light_pids.len() <= 2);
    // A third actor waits until one of the two has ended.
    let third = Counter::options().num_cpus(1).remote(2);
    heavy[0].kill();
    assert_eq!(rt.get(&third.value()).unwrap(), 2);
}

#[test]
fn the_error_of_a_constructor_reaches_the_actor_s_callers() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let fails = Fails::remote();
    let error = rt.get(&fails.call()).unwrap_err();
    assert!(error.to_string().contains("no good"), "{error}");
}

#[remote]
struct Fails;

#[remote]
impl Fails {
    fn new() -> Result<Self, std::io::Error> {
        Err(std::io::Error::other("no good"))
    }

    fn call(&self) -> u32 {
        0
    }
}

#[test]
fn many_actors_answer_many_calls_at_once() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    let counters: Vec<_> = (0..20).map(|_| Counter::remote(0)).collect();
    let all: Vec<_> = counters.iter().flat_map(|counter| (0..50).map(|by| counter.add(by))).collect();
    let sum: i64 = rt.get(&all).unwrap().into_iter().max().unwrap();
    assert_eq!(sum, 49 * 50 / 2);
}

/// Two nodes with one CPU each, and one bundle on each.
fn two_bundles(rt: &Runtime) -> PlacementGroup {
    let cpu = || ResourceSet::new().with("CPU", 1.0);
    let group = rt.placement_group(vec![cpu(), cpu()], PlacementStrategy::StrictSpread).unwrap();
    assert!(group.wait(Duration::from_secs(30)).unwrap());
    group
}

// Guarantee on a cluster: Actors run in the bundles that their options name. If a bundle is placed on another node, its actors restart
// there (`max_restarts`).
// Also tested by `an_actor_follows_its_bundle_after_the_loss_of_a_node`.
#[test]
fn actors_run_in_their_bundles_and_end_with_their_group() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let group = two_bundles(&rt);
    let inside = |bundle| Counter::options().num_cpus(1).max_restarts(3).placement_group(&group, bundle).remote(0);
    let first = inside(0);
    let second = inside(1);
    let nodes = [&first, &second].map(|counter| parent_of(rt.get(&counter.pid()).unwrap()));
    assert_eq!(BTreeSet::from(nodes), cluster.pids().into_iter().collect());
    // The bundle is full: a third actor waits for the end of the first.
    let third = inside(0);
    let waits = third.pid();
    assert!(rt.get_timeout(&waits, Duration::from_millis(300)).unwrap_err().is_timeout());
    first.kill();
    assert_eq!(parent_of(rt.get(&waits).unwrap()), nodes[0]);
    let workers = [&second, &third].map(|counter| rt.get(&counter.pid()).unwrap());
    rt.remove_placement_group(&group);
    for counter in [&second, &third] {
        let error = rt.get(&counter.value()).unwrap_err();
        assert!(matches!(error.kind(), TaskErrorKind::ActorDied { .. }), "{error}");
        assert!(error.to_string().contains("its placement group was removed"), "{error}");
    }
    wait_until("their workers have ended", || workers.iter().all(|worker| has_ended(*worker)));
    // Their resources are free again.
    two_bundles(&rt);
    let late = inside(1);
    let error = rt.get(&late.value()).unwrap_err();
    assert!(error.to_string().contains("its placement group was removed"), "{error}");
}

#[test]
fn an_actor_follows_its_bundle_after_the_loss_of_a_node() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let group = two_bundles(&rt);
    let inside = |bundle| Counter::options().num_cpus(1).max_restarts(3).placement_group(&group, bundle).remote(7);
    let counters = [inside(0), inside(1)];
    let node_of = |counter: &CounterHandle| parent_of(rt.get(&counter.pid()).unwrap());
    let lost = cluster.pids()[1];
    let (moves, stays) = if node_of(&counters[0]) == lost { (0, 1) } else { (1, 0) };
    assert_eq!(rt.get(&counters[stays].add(1)).unwrap(), 8);
    cluster.nodes()[1].kill().unwrap();
    let new = cluster.add_node(&[("CPU", 1.0)]).unwrap().pid();
    wait_until("it has restarted", || rt.get(&counters[moves].value()).is_ok());
    assert_eq!(node_of(&counters[moves]), new);
    assert_eq!(rt.get(&counters[stays].value()).unwrap(), 8, "the other actor was not affected");
}

#[test]
fn an_actor_that_waits_for_a_task_lends_it_the_only_cpu() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    crate::lending::an_actor_lends_the_only_cpu_to_its_task(&connect(cluster.address()));
    crate::lending::a_task_that_joins_many_others_lends_the_only_cpu(&connect(cluster.address()));
}

#[remote]
fn add_to_shared(by: i64) -> Result<i64, TaskError> {
    let shared = Counter::options().name("shared").get_if_exists(true).remote(0);
    shared.add(by).get()?;
    shared.add(by).get()
}

#[test]
fn an_actor_found_by_name_lives_as_long_as_its_handle() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    // Each task drops its handle at its end, which is often the last one.
    let all: Vec<_> = (0..200).map(|_| add_to_shared.remote(1)).collect();
    for sum in all {
        assert!(rt.get_timeout(&sum, Duration::from_secs(60)).unwrap() >= 2);
    }
}

#[test]
fn a_name_is_free_for_other_processes_after_a_kill() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    for round in 0..20 {
        let name = format!("counter {round}");
        let counter = Counter::options().name(name.clone()).remote(0);
        rt.get(&counter.add(1)).unwrap();
        counter.kill();
        assert_eq!(rt.get_timeout(&add_to_named.remote(name), Duration::from_secs(60)).unwrap(), 5, "round {round}");
    }
}

#[remote]
fn add_to_named(name: String) -> Result<i64, TaskError> {
    Counter::options().name(name).get_if_exists(true).remote(0).add(5).get()
}

#[remote]
struct Seeker;

#[remote]
impl Seeker {
    fn new() -> Self {
        Self
    }

    /// Another process looks for this actor while the call runs.
    fn is_found(&self) -> Result<bool, TaskError> {
        find_seeker.remote().get()
    }
}

#[remote]
fn find_seeker() -> bool {
    Runtime::current().is_ok_and(|rt| rt.get_actor::<SeekerHandle>("seeker").is_ok())
}

#[test]
fn an_actor_is_found_by_name_during_its_last_call() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    // The handle is dropped here: only the call keeps the actor alive.
    let found = Seeker::options().name("seeker").remote().is_found();
    assert!(rt.get_timeout(&found, Duration::from_secs(60)).unwrap());
}

#[test]
fn a_worker_that_waits_lends_all_cpus() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    crate::lending::waiting_calls_lend_all_cpus(&connect(cluster.address()));
}

#[test]
fn ordinary_tasks_run_on_a_cluster_while_a_wide_one_waits_for_an_actor() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    crate::lending::ordinary_tasks_run_while_a_wide_one_waits_for_an_actor(&connect(cluster.address()));
}

// Guarantee on a cluster: Timers and weak handles live as long as a handle in any process.
// Also tested by `a_weak_handle_is_upgraded_in_a_process_without_a_handle`.
#[test]
fn timers_and_weak_handles_on_a_cluster_live_as_long_as_the_last_handle() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
    crate::handles::timers_and_weak_handles_live_as_long_as_the_last_handle(&connect(cluster.address()));
}

#[test]
fn a_panic_of_a_timers_callback_restarts_a_remote_actor() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    crate::handles::a_panic_of_a_timers_callback_restarts_its_actor(&connect(cluster.address()));
}

#[test]
fn a_kill_releases_the_callers_of_a_running_remote_method() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    for cpus in [0.0, 1.0] {
        let folder = tempfile::tempdir().unwrap();
        let counter = Counter::options().num_cpus(cpus).remote(0);
        let running = counter.hold(folder.path().to_owned());
        wait_until("the method runs", || !here(folder.path()).is_empty());
        counter.kill();
        // After five seconds, the caller would give up by itself.
        assert!(rt.get_timeout(&running, Duration::from_secs(4)).is_err_and(|error| !error.is_timeout()));
        let_go(folder.path());
    }
}

#[test]
fn the_calls_of_a_dead_actor_fail_when_its_worker_ends() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let counter = Counter::remote(0);
    let worker = rt.get(counter.pid()).unwrap();
    let death = counter.watch();
    signal("-STOP", worker);
    let folder = tempfile::tempdir().unwrap();
    let unanswered = counter.hold(folder.path().to_owned());
    counter.kill();
    rt.get(death).unwrap();
    signal("-KILL", worker);
    // After five seconds, the caller would give up by itself.
    assert!(rt.get_timeout(&unanswered, Duration::from_secs(4)).is_err_and(|error| !error.is_timeout()));
}

// Guarantee: A stopped actor restarts only to complete its accepted calls. It ends if its worker is lost, or if its constructor fails.
// Also tested by `a_stopped_actor_ends_if_its_constructor_fails`.
#[test]
fn a_stopped_actor_does_not_restart_in_another_worker() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    for retries in [0, 3] {
        for is_lost_first in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let counter = Counter::options().max_restarts(3).max_task_retries(retries).remote(0);
            let worker = rt.get(counter.pid()).unwrap();
            if is_lost_first {
                signal("-KILL", worker);
            } else {
                drop(counter.hold(folder.path().to_owned()));
            }
            let exit = counter.stop();
            assert!(counter.is_dead());
            if !is_lost_first {
                assert!(rt.get(counter.add(1)).unwrap_err().to_string().contains("stopped"));
                signal("-KILL", worker);
            }
            rt.get_timeout(exit, Duration::from_secs(30)).unwrap();
            assert!(rt.get(counter.add(1)).is_err());
        }
    }
}

#[remote]
#[derive(serde::Serialize, serde::Deserialize)]
struct Batcher {
    total: u64,
    #[serde(skip)]
    waiting: Vec<Reply<u64>>,
}

#[remote]
impl Batcher {
    fn new() -> Self {
        Self { total: 0, waiting: Vec::new() }
    }

    fn deposit(&mut self, amount: u64, reply: Reply<u64>) {
        self.total += amount;
        self.waiting.push(reply);
    }

    fn total_and_worker(&mut self) -> (u64, u32) {
        (self.total, std::process::id())
    }
}

// Guarantee: If the worker is lost after a checkpoint that contains a call with a kept `Reply`, that call fails and does not run again.
#[test]
fn a_call_with_a_kept_reply_is_not_repeated_after_its_checkpoint() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    for every in [1, 100] {
        let options = Batcher::options().max_restarts(1).max_task_retries(3);
        let batcher = options.checkpoint_every(every).replay_calls(every > 1).remote();
        let deposits = [(); 3].map(|()| batcher.deposit(10));
        signal("-KILL", rt.get(batcher.total_and_worker().1).unwrap());
        for deposit in deposits {
            let error = rt.get_timeout(deposit, Duration::from_secs(30)).unwrap_err();
            assert!(error.to_string().contains("`Reply` was lost"), "{error}");
        }
        assert_eq!(rt.get(batcher.total_and_worker().0).unwrap(), 30);
    }
}

#[test]
fn the_actors_of_a_remote_constructor_are_new_after_each_restart() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
    crate::handles::the_actors_of_a_constructor_are_new_after_each_restart(&connect(cluster.address()), true);
}

/// Has a weak handle to another actor.
#[remote]
struct Child {
    parent: CounterHandle,
}

#[remote]
impl Child {
    fn new(parent: CounterHandle) -> Self {
        Self { parent }
    }

    /// Drops its handle and keeps a weak one. Returns whether the weak one can be upgraded until the parent is killed.
    fn upgrades(&mut self, other: CounterHandle) -> bool {
        let weak = std::mem::replace(&mut self.parent, other).raw().downgrade();
        let parent = weak.upgrade().map(CounterHandle::from_raw);
        let value = parent.as_ref().map(|parent| parent.add(1).get().unwrap());
        if let Some(parent) = &parent {
            parent.raw().kill();
        }
        value == Some(8) && weak.upgrade().is_none()
    }
}

#[test]
fn a_weak_handle_is_upgraded_in_a_process_without_a_handle() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let parent = Counter::remote(7);
    let other = Counter::remote(0);
    let child = Child::options().num_cpus(1).remote(parent.clone());
    assert!(rt.get_timeout(&child.upgrades(other.clone()), Duration::from_secs(60)).unwrap());
}

#[test]
fn the_name_of_an_ended_actor_is_free_at_once_on_a_cluster() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    let named = || Counter::options().name("hits").try_remote(0).unwrap();
    for _ in 0..10 {
        let killed = named();
        killed.kill();
        assert!(rt.get_actor::<CounterHandle>("hits").is_err());
        let shared = Counter::options().name("hits").get_if_exists(true).remote(0);
        assert_ne!(shared, killed);
        assert_eq!(rt.get(&shared.add(1)).unwrap(), 1);
        drop(shared);
        assert_eq!(rt.get(&named().add(2)).unwrap(), 2);
    }
}

#[test]
fn calls_that_fail_in_any_way_leave_nothing_on_a_cluster() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(cluster.address());
    fail_in_every_way(&rt, |case| {
        wait_until(&format!("nothing is left of: {case}"), || {
            let objects = rt.store_stats().map_or(0, |stats| stats.objects);
            let mut actors = rt.list_actors().unwrap().into_iter();
            rt.graph().tasks.is_empty() && objects == 0 && actors.all(|actor| actor.state == ActorState::Dead)
        });
    });
    // New actors get the workers of the former ones.
    let observers = [(); 8].map(|()| Observer::remote());
    for observer in &observers {
        wait_until("nothing is left in the workers", || rt.get(&observer.tasks_left()).unwrap().is_empty());
    }
}

/// Waits for calls to itself.
#[remote]
struct Introvert;

#[remote]
impl Introvert {
    /// Calls the actor with this name, if it is not empty.
    fn new(name: String) -> Result<Self, TaskError> {
        if !name.is_empty() {
            let this: IntrovertHandle = Runtime::current().unwrap().get_actor(&name).unwrap();
            this.answer().get()?;
        }
        Ok(Self)
    }

    fn answer(&self) -> i64 {
        1
    }

    fn answer_through(&mut self, this: IntrovertHandle) -> Result<i64, TaskError> {
        this.answer().get()
    }
}

#[test]
fn a_remote_actor_that_waits_for_its_own_call_gets_an_error() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let patience = Duration::from_secs(60);
    let idle = Introvert::remote(String::new());
    let in_method = rt.get_timeout(&idle.answer_through(idle.clone()), patience).unwrap_err().to_string();
    let eager = Introvert::options().name("eager").remote("eager".to_owned());
    let in_constructor = rt.get_timeout(&eager.answer(), patience).unwrap_err().to_string();
    for error in [in_method, in_constructor] {
        assert!(error.contains("a cycle of blocking gets"), "{error}");
    }
    assert_eq!(rt.get_timeout(&idle.answer(), patience).unwrap(), 1);
}

// Guarantee on a cluster: With the overflow policy `Block`, no call is lost because the mailbox is full. Each calling process has at
// most `max_pending_calls` unanswered calls, plus as many as can run at once. So the mailbox can hold that many calls from each
// process.
// Also tested by `callers_that_wait_for_room_count_calls_in_flight`.
#[test]
fn callers_wait_for_room_in_a_remote_mailbox_and_lose_no_call() {
    let cluster = Cluster::local(2).unwrap();
    crate::mailboxes::callers_wait_for_room_and_lose_no_call(&connect(cluster.address()));
}

#[test]
fn a_method_that_fills_its_own_remote_mailbox_gets_an_error() {
    let cluster = Cluster::local(2).unwrap();
    crate::mailboxes::a_method_that_fills_its_own_mailbox_gets_an_error(&connect(cluster.address()));
}

// Guarantee on a cluster: A call to an actor that has ended gives `ActorDied` with the cause, even if the caller's process has not been
// notified of the end yet.
// Also tested by `a_worker_answers_calls_in_flight_to_an_actor_that_has_ended`.
#[test]
fn a_call_after_the_last_crash_of_a_remote_actor_reports_its_cause() {
    let cluster = Cluster::local(2).unwrap();
    crate::mailboxes::a_call_after_the_last_crash_reports_its_cause(&connect(cluster.address()));
}

#[test]
fn a_remote_mailbox_without_room_is_an_invalid_setting() {
    let cluster = Cluster::local(1).unwrap();
    crate::mailboxes::a_mailbox_without_room_is_an_invalid_setting(&connect(cluster.address()));
}

#[test]
fn a_remote_actor_with_a_failed_argument_ends_despite_its_restarts() {
    let cluster = Cluster::local(1).unwrap();
    crate::mailboxes::an_actor_ends_if_an_argument_of_its_constructor_is_an_error(&connect(cluster.address()));
}

#[test]
fn a_handle_without_an_actor_keeps_its_reason_on_a_cluster() {
    let cluster = Cluster::local(1).unwrap();
    crate::handles::a_handle_without_an_actor_keeps_its_reason(&connect(cluster.address()));
}
