//! Tests of objects that are computed again after the loss of all nodes with a copy.

use std::{path::PathBuf, time::Duration};

use crate::{
    nodes::{note, runs, two_nodes},
    processes::connect,
};
use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};

const NUMBERS: usize = 100_000;

#[remote]
fn first(folder: PathBuf, value: u64) -> Vec<u64> {
    note(&folder, "first");
    vec![value; NUMBERS]
}

#[remote]
fn next(folder: PathBuf, before: Vec<u64>) -> Vec<u64> {
    note(&folder, "next");
    before.into_iter().map(|number| number + 1).collect()
}

#[remote]
fn total(all: Vec<u64>) -> u64 {
    all.into_iter().sum()
}

#[remote]
fn total_in(inner: Vec<ObjectRef<Vec<u64>>>) -> u64 {
    inner.iter().map(|all| all.get().unwrap().into_iter().sum::<u64>()).sum()
}

// Guarantee on a cluster: If all nodes with a copy of a task's large result are lost, the task runs again when the result is read. Its
// inputs are computed again first, if they were lost or freed. Each task runs once for all readers, and before queued tasks.
// Also tested by `a_task_for_which_others_wait_comes_before_them`, `a_lost_object_is_recovered_for_tasks_that_need_it`,
// `a_task_runs_once_for_all_that_need_it`, `random_losses_leave_nothing`.
#[test]
fn lost_objects_are_computed_again_with_their_freed_inputs() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_owned();
    let mut last = first.options().scheduling_strategy(there.clone()).remote(path.clone(), 7);
    for _ in 0..3 {
        last = next.options().scheduling_strategy(there.clone()).remote(path.clone(), last);
    }
    rt.wait(std::slice::from_ref(&last), 1, None).unwrap();
    assert_eq!((runs(&path, "first"), runs(&path, "next")), (1, 3));
    cluster.nodes()[1].kill().unwrap();
    assert_eq!(rt.get(&last).unwrap(), vec![10; NUMBERS]);
    assert_eq!((runs(&path, "first"), runs(&path, "next")), (2, 6), "each task ran once more");
    assert_eq!(rt.get(&last).unwrap()[0], 10);
    assert_eq!((runs(&path, "first"), runs(&path, "next")), (2, 6));
}

#[remote]
fn slow_next(folder: PathBuf, before: Vec<u64>) -> Vec<u64> {
    std::thread::sleep(Duration::from_millis(70));
    next.call(folder, before)
}

#[test]
fn a_long_chain_runs_again_only_from_its_anchor() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_owned();
    let begin = first.options().scheduling_strategy(there.clone()).remote(path.clone(), 7);
    let last = (0..32)
        .fold(begin, |before, _| slow_next.options().scheduling_strategy(there.clone()).remote(path.clone(), before));
    rt.wait(std::slice::from_ref(&last), 1, None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    assert_eq!(rt.get(&last).unwrap(), vec![39; NUMBERS]);
    assert_eq!(runs(&path, "first"), 1);
    assert!(runs(&path, "next") <= 32 + 18, "at most from the anchor before the last");
    drop(last);
    crate::processes::wait_until("the anchors are freed", || {
        rt.state().snapshot().unwrap().nodes.iter().all(|node| node.store_used_bytes == 0)
    });
}

#[test]
fn a_freed_input_of_many_lost_objects_is_computed_once() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_owned();
    let input = first.options().scheduling_strategy(there.clone()).remote(path.clone(), 7);
    let all: Vec<_> =
        (0..8).map(|_| next.options().scheduling_strategy(there.clone()).remote(path.clone(), &input)).collect();
    drop(input);
    rt.wait(&all, all.len(), None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    for lost in &all {
        assert_eq!(rt.get(lost).unwrap()[0], 8);
    }
    assert_eq!((runs(&path, "first"), runs(&path, "next")), (2, 16));
}

#[test]
fn a_lost_object_is_recovered_for_tasks_that_need_it() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_owned();
    let lost = first.options().scheduling_strategy(there).remote(path.clone(), 7);
    rt.wait(std::slice::from_ref(&lost), 1, None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    let sums = [total.remote(&lost), total_in.remote(vec![lost.clone()]), total.remote(&lost)];
    assert_eq!(rt.get(&sums).unwrap(), [7 * NUMBERS as u64; 3]);
    assert_eq!(runs(&path, "first"), 2, "it ran once more for all readers");
}

// Guarantee on a cluster: A lost object that cannot be computed again gives `ObjectLost`, with its task, its node and the reason.
// Also tested by `a_failure_reaches_all_that_wait`, `the_oldest_recipes_are_dropped`.
#[test]
fn a_lost_object_without_retries_is_an_error_that_says_why() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let options = first.options().scheduling_strategy(there).max_retries(0);
    let lost = options.remote(folder.path().to_owned(), 7);
    rt.wait(std::slice::from_ref(&lost), 1, None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    let error = rt.get(&lost).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ObjectLost { .. }), "{error}");
    assert!(error.to_string().contains("::first`") && error.to_string().contains("max_retries(0)"), "{error}");
    assert_eq!(runs(folder.path(), "first"), 1);
}

/// One link of a chain: all numbers grow by one.
#[remote]
fn grow(before: Vec<u64>) -> Vec<u64> {
    before.into_iter().map(|number| number + 1).collect()
}

#[remote]
fn start(value: u64) -> Vec<u64> {
    vec![value; NUMBERS]
}

/// Chains of eleven objects across nodes, of which one after another is killed and replaced. `ACTINIC_CHAOS_KILLS` sets how many.
#[test]
fn chains_across_nodes_survive_the_loss_of_each_of_them() {
    const LINKS: u64 = 10;
    const CHAINS: u64 = 8;
    let kills = std::env::var("ACTINIC_CHAOS_KILLS").map_or(4, |kills| kills.parse().unwrap());
    let one: &[(&str, f64)] = &[("CPU", 1.0)];
    let mut cluster = Cluster::with_resources(&[one]).unwrap();
    for _ in 0..2 {
        cluster.add_node_apart(one).unwrap();
    }
    let rt = connect(cluster.address());
    let chain = |value| {
        let begin = start.options().scheduling_strategy(SchedulingStrategy::Spread).max_retries(-1).remote(value);
        let link = || grow.options().scheduling_strategy(SchedulingStrategy::Spread).max_retries(-1);
        (0..LINKS).fold(begin, |before, _| link().remote(before))
    };
    let mut former: Vec<ObjectRef<Vec<u64>>> = Vec::new();
    for kill in 0..kills {
        let chains: Vec<_> = (0..CHAINS).map(|number| chain(kill * CHAINS + number)).collect();
        // Then some chains are complete, some are half-way, and the former ones have copies on some nodes only.
        rt.wait(&chains, 1 + kill as usize % 4, None).unwrap();
        // The oldest node that lives, except that of the driver.
        cluster.nodes()[1 + kill as usize].kill().unwrap();
        cluster.add_node_apart(one).unwrap();
        for (number, all) in (kill.saturating_sub(1) * CHAINS..).zip(former.iter().chain(&chains)) {
            assert_eq!(rt.get_timeout(all, Duration::from_secs(60)).unwrap(), vec![number + LINKS; NUMBERS]);
        }
        former = chains;
    }
}

// Guarantee on a cluster: A task does not hold the resources that the recomputation of its lost argument needs.
// Also tested by `a_recomputation_holds_no_gpu_after_a_second_loss`.
#[test]
fn a_task_does_not_hold_the_gpu_that_its_lost_argument_needs() {
    let gpu: &[(&str, f64)] = &[("CPU", 2.0), ("GPU", 1.0)];
    let mut cluster = Cluster::with_resources(&[&[("CPU", 0.0)], gpu]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let made = first.options().num_gpus(1).remote(folder.path().to_owned(), 7);
    rt.wait(std::slice::from_ref(&made), 1, None).unwrap();
    for (lost, gpus) in [(1, 1.0), (2, 0.5)] {
        cluster.nodes()[lost].kill().unwrap();
        let sum = total.options().num_gpus(gpus).remote(&made);
        cluster.add_node(gpu).unwrap();
        assert_eq!(rt.get_timeout(sum, Duration::from_secs(60)).unwrap(), 7 * NUMBERS as u64);
    }
    assert_eq!(runs(folder.path(), "first"), 3);
}

#[test]
fn a_recomputation_holds_no_gpu_after_a_second_loss() {
    /// The fourth run waits for the loss of its node.
    #[remote(num_gpus = 1)]
    fn part(folder: PathBuf) -> Vec<u64> {
        note(&folder, "part");
        while runs(&folder, "part") == 4 {
            std::thread::park();
        }
        vec![1; NUMBERS]
    }

    #[remote(num_gpus = 1)]
    fn join(left: Vec<u64>, right: Vec<u64>) -> Vec<u64> {
        [left, right].concat()
    }

    let gpu: &[(&str, f64)] = &[("CPU", 2.0), ("GPU", 1.0)];
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    cluster.add_node_apart(gpu).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let joined = join.remote(part.remote(folder.path().to_owned()), part.remote(folder.path().to_owned()));
    rt.wait(std::slice::from_ref(&joined), 1, None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    cluster.add_node_apart(gpu).unwrap();
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| rt.get_timeout(&joined, Duration::from_secs(60)));
        crate::processes::wait_until("one part is recovered", || runs(folder.path(), "part") == 4);
        cluster.nodes()[2].kill().unwrap();
        cluster.add_node_apart(gpu).unwrap();
        assert_eq!(reader.join().unwrap().unwrap().len(), 2 * NUMBERS);
    });
}

#[remote]
fn fails_in_its_second_run(folder: PathBuf) -> Result<Vec<u64>, String> {
    note(&folder, "run");
    (runs(&folder, "run") != 2).then(|| vec![7; NUMBERS]).ok_or("on purpose".to_owned())
}

#[test]
fn a_recomputation_is_retried_after_an_exception() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let options = fails_in_its_second_run.options().scheduling_strategy(there).retry_exceptions(|_| true);
    let lost = options.remote(folder.path().to_owned());
    rt.wait(std::slice::from_ref(&lost), 1, None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    assert_eq!((rt.get(&lost).unwrap()[0], runs(folder.path(), "run")), (7, 3));
}

#[remote]
fn each_of(all: Vec<u64>) -> impl Iterator<Item = u64> {
    all.into_iter()
}

#[test]
fn a_task_is_cancelled_while_its_argument_is_lost() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0), ("x", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let lost = first.options().resource("x", 1.0).remote(folder.path().to_owned(), 7);
    rt.wait(std::slice::from_ref(&lost), 1, None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    let sum = total.remote(&lost);
    let mut items = each_of.remote(&lost);
    assert!(sum.get_timeout(Duration::from_secs(1)).unwrap_err().is_timeout());
    assert!(rt.cancel(&sum) && items.cancel());
    assert!(sum.get_timeout(crate::processes::PATIENCE).unwrap_err().is_cancelled());
    assert!(items.next().unwrap().get().unwrap_err().is_cancelled());
}

#[remote]
struct Dial;

#[remote]
impl Dial {
    fn new() -> Self {
        Self
    }

    fn value(&self) -> u64 {
        7
    }
}

#[remote]
fn from_dial(folder: PathBuf, dial: DialHandle) -> Vec<u64> {
    note(&folder, "dial");
    vec![dial.value().get().unwrap(); NUMBERS]
}

#[test]
fn a_task_with_a_handle_as_its_argument_runs_again() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let here = SchedulingStrategy::NodeAffinity { node: rt.node_id(), soft: false };
    let dial = Dial::options().scheduling_strategy(here).remote();
    let numbers = from_dial.options().scheduling_strategy(there).remote(folder.path().to_owned(), dial.clone());
    rt.wait(std::slice::from_ref(&numbers), 1, None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    assert_eq!(rt.get(&numbers).unwrap(), vec![7; NUMBERS]);
    assert_eq!(runs(folder.path(), "dial"), 2);
}
