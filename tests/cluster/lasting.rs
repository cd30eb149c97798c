//! Tests of long-lived state and of faults of single nodes: idle workers with needed objects, nodes that cannot start a
//! job's workers, demands with affinity, and the names of dead actors.

use crate::control_tables::Tables;
use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, time::Duration};

use actinic::{cluster::Cluster, options::Lifetime, prelude::*};
use actinic_actors::{core_worker::node_of, protocol::run_dir::find};

use serde::{Deserialize, Serialize};

use crate::{
    nodes::id_of,
    processes::{connect, has_ended, here, holds, let_go, parent_of, wait_until},
};

/// The time after which an idle worker ends.
const IDLE: Duration = Duration::from_millis(300);

#[remote]
fn pid() -> u32 {
    std::process::id()
}

#[remote]
fn slow_pid() -> u32 {
    std::thread::sleep(Duration::from_millis(200));
    std::process::id()
}

#[remote]
fn twice(n: i64) -> i64 {
    2 * n
}

#[remote]
struct Counter(i64);

#[remote]
impl Counter {
    fn new(first: i64) -> Self {
        Self(first)
    }

    fn add(&mut self, n: i64) -> i64 {
        self.0 += n;
        self.0
    }
}

/// The values that one worker has created.
#[derive(Clone, Serialize, Deserialize)]
struct Made {
    worker: u32,
    put: Vec<ObjectRef<i64>>,
    large: ObjectRef<Tensor<u64>>,
    results: Vec<ObjectRef<i64>>,
    counter: CounterHandle,
}

#[remote]
fn make() -> Made {
    Made {
        worker: std::process::id(),
        put: vec![actinic::put(1_i64).unwrap(), actinic::put(2_i64).unwrap()],
        large: actinic::put(Tensor::full([1 << 17], 7_u64)).unwrap(),
        results: vec![twice.remote(21)],
        counter: Counter::options().resource("near", 1.0).remote(40),
    }
}

// Guarantee on a cluster: Objects of an idle worker stay available while any process can reach them.
// Also tested by `a_worker_with_needed_objects_or_new_tasks_stays`, `random_faults_lose_no_task_and_no_lease`.
#[test]
fn objects_of_an_idle_worker_live_as_long_as_their_references() {
    let nodes = Cluster::builder().idle_worker_timeout(IDLE);
    let cluster = nodes.start(&[&[("CPU", 1.0), ("near", 1.0)], &[("CPU", 2.0), ("far", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let held = holds.options().resource("far", 1.0).remote(folder.path().to_owned());
    wait_until("the first worker is busy", || !here(folder.path()).is_empty());
    let made = rt.get(&make.options().resource("far", 1.0).remote()).unwrap();
    // The worker with the objects becomes idle first, so its node checks it no later than the other one.
    let_go(folder.path());
    let without_objects = rt.get(&held).unwrap();
    wait_until("the idle worker without objects ends", || has_ended(without_objects));
    assert!(!has_ended(made.worker), "its objects are needed");
    assert_eq!(rt.get(&made.put).unwrap(), [1, 2]);
    assert_eq!(rt.get(&made.large).unwrap().as_slice()[9], 7);
    assert_eq!(rt.get(&made.results).unwrap(), [42]);
    assert_eq!(rt.get(&made.counter.add(2)).unwrap(), 42);
    let worker = made.worker;
    drop(made);
    wait_until("the worker ends after its objects", || has_ended(worker));
}

// Guarantee on a cluster: A task with hard affinity to a node waits while the node is busy, and for ten seconds while it is
// disconnected or has not connected yet. It fails at once if the node is dead or can never meet the demand. With soft affinity it then
// runs elsewhere.
// Also tested by `infeasible_hard_affinity_fails_and_soft_affinity_moves`, `hard_affinity_waits_for_a_node_that_has_just_joined`,
// `an_affinity_demand_is_renewed_and_moves_if_its_node_is_lost`.
#[test]
fn a_task_with_affinity_to_the_driver_s_node_waits_for_it() {
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::with_resources(&[one, one]).unwrap();
    let pids = cluster.pids();
    let own = id_of(&mut cluster, 0);
    let rt = connect(cluster.address());
    for soft in [false, true] {
        let there = || slow_pid.options().scheduling_strategy(SchedulingStrategy::NodeAffinity { node: own, soft });
        let ran: Vec<_> = (0..6).map(|_| there().remote()).collect();
        let ran = rt.get(&ran).unwrap();
        assert!(ran.iter().all(|worker| parent_of(*worker) == pids[0]), "{ran:?} and {pids:?}");
    }
    let never = pid.options().scheduling_strategy(SchedulingStrategy::NodeAffinity { node: own, soft: false });
    let error = rt.get(&never.num_cpus(2.0).remote()).unwrap_err().to_string();
    assert!(error.contains("CPU"), "{error}");
}

// Guarantee on a cluster: A node that cannot start a job's workers (full disk, other architecture, missing library) leaves its tasks to
// other nodes and tries again after half a minute. If no node can, the tasks fail with the reason.
// Also tested by `the_error_for_an_unusable_executable_names_a_remedy`, `a_demand_moves_or_fails_if_its_workers_cannot_start`.
#[test]
fn tasks_avoid_a_node_that_cannot_start_their_workers() {
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster =
        Cluster::with_resources(&[one, &[("CPU", 1.0), ("b", 1.0)], &[("CPU", 1.0), ("b", 1.0)]]).unwrap();
    let pids = cluster.pids();
    let sick = id_of(&mut cluster, 1);
    // No file can be created at the destination of the executable.
    let exes = exes_of(&mut cluster, 1);
    fs::remove_dir_all(&exes).unwrap();
    fs::write(&exes, "in the way").unwrap();
    let rt = connect(cluster.address());
    let both: Vec<_> = (0..8).map(|_| slow_pid.options().resource("b", 0.5).remote()).collect();
    let ran = rt.get_timeout(&both, Duration::from_secs(60)).unwrap();
    assert!(ran.iter().all(|worker| parent_of(*worker) == pids[2]), "{ran:?} and {pids:?}");
    let bound = SchedulingStrategy::NodeAffinity { node: sick, soft: false };
    let error = rt.get(&pid.options().scheduling_strategy(bound).remote()).unwrap_err().to_string();
    assert!(error.contains("executable could not be brought to the node"), "{error}");
    let status = actinic_actors::core_worker::ask(
        &node_of(cluster.address()).unwrap(),
        actinic_actors::protocol::Caller::Status,
    );
    let waiting = status.unwrap().waiting;
    assert!(waiting.iter().any(|line| line.contains("starts no workers of job")), "{waiting:?}");
}

/// The folder of executables of a node.
fn exes_of(cluster: &mut Cluster, node: usize) -> PathBuf {
    let found = find().unwrap().into_iter().find(|found| found.card.node == cluster.nodes()[node].card.node).unwrap();
    found.socket().parent().unwrap().join("exe")
}

#[test]
fn the_error_for_an_unusable_executable_names_a_remedy() {
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::with_resources(&[one, one, one]).unwrap();
    let rt = connect(cluster.address());
    let own = exes_of(&mut cluster, 0);
    let hash = fs::read_dir(&own).unwrap().next().unwrap().unwrap();
    let mut head = fs::read(hash.path()).unwrap();
    head.truncate(4_096);
    // As if the file were truncated on one node, and for another architecture on the other.
    let other: u8 = if cfg!(target_arch = "aarch64") { 62 } else { 183 };
    for (node, machine) in [(1, head[18]), (2, other)] {
        head[18] = machine;
        let file = exes_of(&mut cluster, node).join(hash.file_name());
        fs::write(&file, &head).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o700)).unwrap();
        let bound = SchedulingStrategy::NodeAffinity { node: id_of(&mut cluster, node), soft: false };
        let error = rt.get(&pid.options().scheduling_strategy(bound).remote()).unwrap_err().to_string();
        let expected = if node == 1 { "ended before they were ready" } else { "start the driver on a machine like" };
        assert!(error.contains(expected), "{error}");
    }
    // A task without affinity runs on a working node.
    let ran = rt.get(&(0..4).map(|_| slow_pid.remote()).collect::<Vec<_>>()).unwrap();
    let head_node = cluster.pids()[0];
    assert!(ran.iter().all(|worker| parent_of(*worker) == head_node), "{ran:?}");
}

// Guarantee on a cluster: An actor's name is free when the actor or its managing node is dead. Jobs without a namespace do not share
// names.
// Also tested by `jobs_without_a_namespace_have_separate_actor_names`.
#[test]
fn a_name_is_free_after_the_death_of_its_managing_node() {
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::with_resources(&[one, one]).unwrap();
    let first = cluster.nodes()[1].card.address.clone();
    let second = cluster.address().to_owned();
    let rt = connect(&first);
    let counter = Counter::options().name("hits").remote(1);
    assert_eq!(rt.get(&counter.add(1)).unwrap(), 2);
    cluster.nodes()[1].kill().unwrap();
    drop((counter, rt));
    let rt = connect(&second);
    wait_until("the node is declared dead", || rt.list_nodes().unwrap().iter().any(|node| !node.is_alive()));
    assert!(rt.get_actor::<CounterHandle>("hits").is_err());
    let again = Counter::options().name("hits").remote(10);
    assert_eq!(rt.get(&again.add(1)).unwrap(), 11);
    assert_eq!(rt.get(&rt.get_actor::<CounterHandle>("hits").unwrap().add(1)).unwrap(), 12);
}

#[test]
fn jobs_without_a_namespace_have_separate_actor_names() {
    let cluster = Cluster::local(1).unwrap();
    let connect = || Runtime::builder().address(cluster.address()).init().unwrap();
    let named = |first| Counter::options().name("one").lifetime(Lifetime::Detached).remote(first);
    let rt = connect();
    assert_eq!(rt.get(&named(10).add(1)).unwrap(), 11);
    rt.kv_put("of", "both", true).unwrap();
    rt.shutdown();
    let rt = connect();
    assert!(rt.get_actor::<CounterHandle>("one").is_err());
    assert_eq!(rt.get(&named(20).add(1)).unwrap(), 21);
    assert_eq!(rt.kv_get("of").unwrap().as_deref(), Some(&b"both"[..]));
    // A job with the namespace of an ended one finds its actors.
    let of_name = rt.list_actors().unwrap().into_iter().filter(|info| info.spec.name.as_deref() == Some("one"));
    let found: Vec<CounterHandle> = of_name.map(|info| rt.get_actor_in(&info.spec.namespace, "one").unwrap()).collect();
    let mut values = rt.get(&found.iter().map(|counter| counter.add(0)).collect::<Vec<_>>()).unwrap();
    values.sort_unstable();
    assert_eq!(values, [11, 21]);
    for counter in &found {
        counter.kill();
    }
}

/// Passes a number of times from task to task, none of which waits for the next one. The last creates the file.
#[remote]
fn pass_on(file: PathBuf, times: u32) {
    match times {
        0 => fs::write(file, "").unwrap(),
        _ => drop(pass_on.remote(file, times - 1)),
    }
}

// Guarantee: At a shutdown, running tasks, their children and the task for which each blocks in `get` have two seconds to end. A
// streaming task that waits for its consumer does not count as running. `drain` waits for all submitted tasks, and for those that they
// submit.
// Also tested by `after_a_shutdown_every_get_ends_with_no_runtime`,
// `a_running_task_keeps_the_tasks_that_it_waits_for_and_their_inputs`, `a_stream_that_waits_for_its_consumer_does_not_run`.
#[test]
fn drain_waits_for_the_tasks_of_tasks_on_a_cluster() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("done");
    let rt = connect(cluster.address());
    drop(pass_on.remote(file.clone(), 200));
    assert!(rt.drain(Duration::from_secs(60)));
    assert!(file.exists());
}

#[test]
fn an_object_of_an_ended_runtime_is_an_error_on_a_cluster() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let object = rt.put(vec![1_u64; 100_000]).unwrap();
    drop(rt);
    let next = connect(cluster.address());
    let error = next.get_timeout(&object, Duration::from_secs(20)).unwrap_err();
    assert!(error.to_string().contains("it was shut down"), "{error}");
}

#[test]
fn a_queue_and_a_put_outlast_another_runtime_of_the_thread() {
    let [home, other] = [(); 2].map(|()| Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap());
    let rt = connect(home.address());
    let large = vec![1_u64; 100_000];
    let queue = actinic::util::Queue::new(0);
    let later = connect(other.address());
    queue.put(large.clone()).unwrap();
    let object = rt.put(large.clone()).unwrap();
    let error = length_of.remote(&object).get().unwrap_err();
    assert!(error.to_string().contains("another cluster"), "{error}");
    drop(later);
    let _entered = rt.enter();
    assert!(queue.get().unwrap() == large && object.get().unwrap() == large);
}

#[remote]
fn length_of(values: Vec<u64>) -> usize {
    values.len()
}

#[remote]
struct Resident;

#[remote]
impl Resident {
    fn new() -> Self {
        Self
    }

    fn process(&self) -> u32 {
        std::process::id()
    }
}

/// Creates a detached actor on the node with the resource `place`, and ends its job. Returns the name of its executable.
fn leave_resident(cluster: &mut Cluster, node: usize) -> std::ffi::OsString {
    let rt = connect(&cluster.nodes()[node].card.address);
    let options = Resident::options().name("resident").lifetime(Lifetime::Detached).max_restarts(-1);
    rt.get(options.resource("place", 1.0).remote().process()).unwrap();
    rt.shutdown();
    fs::read_dir(exes_of(cluster, node)).unwrap().next().unwrap().unwrap().file_name()
}

const PLACE: &[(&str, f64)] = &[("CPU", 0.0), ("place", 1.0)];
const BARE: &[(&str, f64)] = &[("CPU", 0.0)];

// Guarantee on a cluster: Every node fetches the executable of a detached actor, also one that joins later.
#[test]
fn every_node_gets_the_executable_of_a_detached_actor() {
    let mut cluster = Cluster::with_resources(&[PLACE, BARE, BARE, BARE]).unwrap();
    let exe = leave_resident(&mut cluster, 0);
    for node in 0..5 {
        if node == 4 {
            cluster.add_node(BARE).unwrap();
        }
        wait_until("the node has the executable", || exes_of(&mut cluster, node).join(&exe).exists());
    }
}

// Guarantee on a cluster: If all copies of that executable are lost, the restart waits until a node or a driver brings it.
#[test]
fn a_detached_actor_restarts_once_its_executable_is_back() {
    for node_of_driver in [0, 2] {
        let mut cluster = Cluster::with_resources(&[BARE, PLACE]).unwrap();
        let exe = leave_resident(&mut cluster, 1);
        // As if the copy had not been complete.
        wait_until("the head has a copy", || fs::remove_file(exes_of(&mut cluster, 0).join(&exe)).is_ok());
        cluster.nodes()[1].kill().unwrap();
        let new = node_of(&cluster.add_node(PLACE).unwrap().card.address).unwrap();
        wait_until("the actor has a lease", || {
            let status = actinic_actors::core_worker::ask(&new, actinic_actors::protocol::Caller::Status).unwrap();
            status.nodes[0].load.free.of("place").is_zero()
        });
        let rt = connect(&cluster.nodes()[node_of_driver].card.address);
        let resident: ResidentHandle = rt.get_actor("resident").unwrap();
        let process = rt.get_timeout(resident.process(), crate::processes::PATIENCE).unwrap();
        assert_eq!(parent_of(process), cluster.nodes()[2].pid());
    }
}
