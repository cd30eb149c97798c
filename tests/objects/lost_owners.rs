//! Tests of objects that are recovered after the loss of their owner.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
};

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};

use crate::{
    nodes::{note, runs, two_nodes},
    processes::{connect, has_ended, signal, wait_until, PATIENCE},
};

type Chunks = Vec<ObjectRef<Vec<u64>>>;

const SMALL: usize = 3;
const LARGE: usize = 100_000;

#[remote]
fn filled(value: u64, length: usize) -> Vec<u64> {
    vec![value; length]
}

/// Records a run, and the worker that owns what it creates.
fn own(folder: &Path) {
    note(folder, "parent");
    fs::write(folder.join("owner"), std::process::id().to_string()).unwrap();
}

fn kill_owner(folder: &Path) {
    let owner = fs::read_to_string(folder.join("owner")).unwrap().parse().unwrap();
    signal("-KILL", owner);
    wait_until("the owner has ended", || has_ended(owner));
}

/// Chunks of 0, 1, 2 and 3. The last one is stored with `put`.
#[remote]
fn split(folder: PathBuf, length: usize) -> Chunks {
    own(&folder);
    (0..3).map(|value| filled.remote(value, length)).chain(actinic::put(vec![3; length])).collect()
}

#[remote]
fn head(chunk: Vec<u64>) -> u64 {
    chunk[0]
}

#[remote]
fn heads(chunks: Chunks) -> Result<Vec<u64>, TaskError> {
    chunks.iter().map(|chunk| Ok(chunk.get()?[0])).collect()
}

fn one_node() -> (Cluster, Runtime, tempfile::TempDir) {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    (cluster, rt, tempfile::tempdir().unwrap())
}

/// The work runs on another node than the driver.
fn node_apart() -> (Cluster, Runtime, tempfile::TempDir) {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 0.0)]]).unwrap();
    cluster.add_node_apart(&[("CPU", 2.0)]).unwrap();
    let rt = connect(cluster.address());
    (cluster, rt, tempfile::tempdir().unwrap())
}

fn replace_node(cluster: &mut Cluster) {
    cluster.nodes().last_mut().unwrap().kill().unwrap();
    cluster.add_node_apart(&[("CPU", 2.0)]).unwrap();
}

fn heads_here(rt: &Runtime, chunks: &Chunks) -> Vec<u64> {
    rt.get_timeout(chunks, PATIENCE).unwrap().into_iter().map(|chunk| chunk[0]).collect()
}

// Guarantee on a cluster: If a worker is lost, a task that has returned references to its objects runs again when one of them is read:
// once for all of them, and at most `max_retries` times. This covers results of its children and values of `put`, also within other
// objects.
// Also tested by `ready_objects_of_a_lost_node_are_recovered_for_tasks`, `references_within_objects_of_a_lost_worker_are_recovered`,
// `a_task_runs_again_for_lost_owners_within_its_retries`, `other_results_of_a_task_may_differ_between_its_runs`,
// `two_stages_of_references_survive_two_losses`.
#[test]
fn objects_of_a_lost_worker_are_recovered_by_one_run() {
    for length in [SMALL, LARGE] {
        let (_cluster, rt, folder) = one_node();
        let chunks = rt.get(split.remote(folder.path().to_owned(), length)).unwrap();
        kill_owner(folder.path());
        assert_eq!(rt.get_timeout(heads.remote(chunks.clone()), PATIENCE).unwrap(), [0, 1, 2, 3]);
        assert_eq!(heads_here(&rt, &chunks), [0, 1, 2, 3]);
        // A large child that ends just before the kill may not be claimed yet.
        assert!(runs(folder.path(), "parent") <= if length == SMALL { 1 } else { 2 });
        drop(chunks);
        wait_until("nothing is kept", || rt.stats().lineage_bytes == 0);
    }
}

#[test]
fn ready_objects_of_a_lost_node_are_recovered_for_tasks() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let chunks = rt.get(split.options().scheduling_strategy(there).remote(folder.path().to_owned(), LARGE)).unwrap();
    // The driver has their locators from now on.
    rt.wait(&chunks, chunks.len(), None).unwrap();
    cluster.nodes()[1].kill().unwrap();
    let firsts: Vec<_> = chunks.iter().map(|chunk| head.remote(chunk)).collect();
    assert_eq!(rt.get_timeout(&firsts, PATIENCE).unwrap(), [0, 1, 2, 3]);
    assert_eq!(runs(folder.path(), "parent"), 2);
}

#[test]
fn a_task_runs_again_for_lost_owners_within_its_retries() {
    #[remote(max_retries = 2)]
    fn puts() -> Chunks {
        (0..3).map(|value| actinic::put(vec![value; LARGE]).unwrap()).collect()
    }

    let (mut cluster, rt, _) = node_apart();
    let chunks = rt.get(puts.remote()).unwrap();
    for (value, chunk) in (0..2).zip(&chunks) {
        replace_node(&mut cluster);
        assert_eq!(rt.get_timeout(chunk, PATIENCE).unwrap()[0], value);
    }
    replace_node(&mut cluster);
    let error = rt.get_timeout(&chunks[2], PATIENCE).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::OwnerDied { .. }), "{error}");
    assert!(error.to_string().contains("max_retries(2)"), "{error}");
}

#[remote]
fn split_twice(folder: PathBuf) -> Vec<ObjectRef<Chunks>> {
    own(&folder);
    vec![actinic::put((0..4).map(|value| actinic::put(vec![value; LARGE]).unwrap()).collect::<Chunks>()).unwrap()]
}

#[test]
fn references_within_objects_of_a_lost_worker_are_recovered() {
    let (mut cluster, rt, folder) = node_apart();
    let chunks = rt.get(&rt.get(split_twice.remote(folder.path().to_owned())).unwrap()[0]).unwrap();
    replace_node(&mut cluster);
    assert_eq!(heads_here(&rt, &chunks), [0, 1, 2, 3]);
}

#[remote]
fn split_by_key(folder: PathBuf) -> HashMap<u64, ObjectRef<Vec<u64>>> {
    own(&folder);
    (0..20).map(|value| (value, filled.remote(value, SMALL))).collect()
}

// Guarantee on a cluster: A reference is replaced by one to the same function with the same arguments, even in another order. If the
// new run has none, readers get `OwnerDied` with the task and the reason.
// Also tested by `objects_of_equal_size_are_not_swapped_by_a_recovery`, `hash_maps_and_hash_sets_are_recovered`,
// `the_result_of_a_method_is_not_replaced_by_a_guess`, `a_parent_with_other_children_gives_an_error`,
// `objects_of_a_task_without_retries_are_not_recovered`.
#[test]
fn children_in_another_order_are_recovered_correctly() {
    let (_cluster, rt, folder) = one_node();
    let chunks = rt.get(split_by_key.remote(folder.path().to_owned())).unwrap();
    kill_owner(folder.path());
    for (value, chunk) in &chunks {
        assert_eq!(rt.get_timeout(chunk, PATIENCE).unwrap()[0], *value);
    }
}

#[remote]
fn split_by_chance(folder: PathBuf) -> Chunks {
    own(&folder);
    vec![actinic::put(vec![u64::from(std::process::id()); LARGE]).unwrap()]
}

#[test]
fn a_parent_with_other_children_gives_an_error() {
    let (mut cluster, rt, folder) = node_apart();
    let chunks = rt.get(split_by_chance.remote(folder.path().to_owned())).unwrap();
    replace_node(&mut cluster);
    let error = rt.get_timeout(&chunks, PATIENCE).unwrap_err().to_string();
    assert!(error.contains("::split_by_chance`") && error.contains("not deterministic"), "{error}");
}

#[test]
fn objects_of_a_task_without_retries_are_not_recovered() {
    let (mut cluster, rt, folder) = node_apart();
    let chunks = rt.get(split.options().max_retries(0).remote(folder.path().to_owned(), LARGE)).unwrap();
    replace_node(&mut cluster);
    let error = rt.get_timeout(heads.remote(chunks), PATIENCE).unwrap_err().to_string();
    assert!(error.contains("a task with retries"), "{error}");
    assert_eq!(runs(folder.path(), "parent"), 1);
}

/// The first result differs in each run, and the arguments of the children are not ready when it returns.
#[remote]
fn with_process(folder: PathBuf) -> (u32, Vec<ObjectRef<u64>>) {
    own(&folder);
    (std::process::id(), (0..3).map(|value| head.remote(filled.remote(value, SMALL))).collect())
}

#[test]
fn other_results_of_a_task_may_differ_between_its_runs() {
    let (_cluster, rt, folder) = one_node();
    let children = rt.get(with_process.remote(folder.path().to_owned()).1).unwrap();
    kill_owner(folder.path());
    assert_eq!(rt.get_timeout(&children, PATIENCE).unwrap(), [0, 1, 2]);
}

#[remote]
fn submits_heads(chunks: Chunks) -> Vec<ObjectRef<u64>> {
    chunks.iter().map(|chunk| head.remote(chunk)).collect()
}

#[test]
fn two_stages_of_references_survive_two_losses() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 0.0)]]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    cluster.add_node_apart(&[("CPU", 2.0)]).unwrap();
    let rt = connect(cluster.address());
    // All stand for one object. The driver keeps the small values that it has read, so each loss needs another reference.
    let chunks = vec![rt.get(split.remote(folder.path().to_owned(), LARGE)).unwrap().remove(1); 2];
    for (lost, first) in (1..).zip(rt.get(submits_heads.remote(chunks.clone())).unwrap()) {
        cluster.nodes()[lost].kill().unwrap();
        cluster.add_node_apart(&[("CPU", 2.0)]).unwrap();
        assert_eq!(rt.get_timeout(first, PATIENCE), Ok(1));
    }
}

#[remote]
fn until_cancelled(folder: PathBuf) -> Vec<u64> {
    note(&folder, "search");
    wait_until("the task is cancelled", actinic::is_cancelled);
    vec![u64::MAX; LARGE]
}

#[remote]
fn start_searches(folder: PathBuf) -> Chunks {
    own(&folder);
    (0..2).map(|_| until_cancelled.remote(folder.clone())).collect()
}

// Guarantee on a cluster: A task does not run again for a lost owner after its caller has cancelled it or one of the returned
// references. Those objects give `OwnerDied`.
#[test]
fn a_recovery_does_not_undo_a_cancel() {
    for cancels_parent in [true, false] {
        let (_cluster, rt, folder) = one_node();
        let parent = start_searches.remote(folder.path().to_owned());
        let children = parent.get().unwrap();
        let _ = if cancels_parent { rt.cancel(&parent) } else { rt.cancel(&children[0]) };
        kill_owner(folder.path());
        // A child that has seen the cancel before the kill has its result. Another run would never end.
        if let Err(error) = rt.get_timeout(&children[0], PATIENCE) {
            assert!(error.to_string().contains("was cancelled"), "{error}");
        }
        assert_eq!(runs(folder.path(), "parent"), 1);
    }
}

#[test]
fn the_lost_result_of_a_cancelled_task_is_not_computed_again() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let best = until_cancelled.options().scheduling_strategy(there).remote(folder.path().to_owned());
    wait_until("the task runs", || runs(folder.path(), "search") == 1);
    rt.interrupt(&best);
    wait_until("the task has ended", || best.is_ready());
    cluster.nodes()[1].kill().unwrap();
    let error = rt.get_timeout(&best, PATIENCE).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ObjectLost { .. }), "{error}");
}

#[remote]
struct ChunkReader(u64);

#[remote]
impl ChunkReader {
    fn new(chunk: Vec<u64>, others: Chunks) -> Result<Self, TaskError> {
        Ok(Self(chunk[0] + others[0].get()?[0]))
    }

    fn sum_and_process(&self) -> [u64; 2] {
        [self.0, std::process::id().into()]
    }
}

#[test]
fn the_arguments_of_a_constructor_are_recovered_for_a_restart() {
    let (_cluster, rt, folder) = one_node();
    let options = ChunkReader::options().num_cpus(0.1).max_restarts(1).max_task_retries(1);
    let chunks = rt.get(split.remote(folder.path().to_owned(), LARGE)).unwrap();
    let reader = options.remote(&chunks[3], vec![chunks[2].clone()]);
    let [_, host] = reader.sum_and_process().get().unwrap();
    drop(chunks);
    kill_owner(folder.path());
    if !has_ended(host as u32) {
        signal("-KILL", host as u32);
    }
    wait_until("the host has ended", || has_ended(host as u32));
    assert_eq!(reader.sum_and_process().get_timeout(PATIENCE).unwrap()[0], 5);
}

#[remote]
fn same_chunk(chunk: Vec<u64>) -> Vec<u64> {
    chunk
}

#[remote]
fn first_chunk(chunks: Chunks) -> Result<Vec<u64>, TaskError> {
    chunks[0].get()
}

#[remote]
fn with_twin(value: u64) -> (Vec<u64>, Vec<u64>) {
    (vec![value; LARGE], vec![u64::MAX; LARGE])
}

const WAYS: u64 = 7;

/// Three chunks of equal size for each way to create one. Each run has another order, as with a `HashMap`.
#[remote]
fn split_in_any_order(folder: PathBuf) -> Chunks {
    own(&folder);
    let run = runs(&folder, "parent") as u64;
    let put = |value| actinic::put(vec![value; LARGE]).unwrap();
    let awaited = |chunk: ObjectRef<Vec<u64>>| chunk.get().map(|_| chunk).unwrap();
    let chunk = |value| match value / 3 {
        0 => put(value),
        1 => same_chunk.remote(vec![value; LARGE]),
        2 => same_chunk.remote(put(value)),
        3 => first_chunk.remote(vec![put(value)]),
        4 => same_chunk.remote(filled.remote(value, LARGE)),
        5 => awaited(filled.remote(value, LARGE)),
        _ => awaited(with_twin.remote(value).0),
    };
    (0..3 * WAYS).map(|at| chunk(at / 3 * 3 + (at + run - 1) % 3)).collect()
}

#[test]
fn objects_of_equal_size_are_not_swapped_by_a_recovery() {
    let (mut cluster, rt, folder) = node_apart();
    let chunks = rt.get(split_in_any_order.remote(folder.path().to_owned())).unwrap();
    replace_node(&mut cluster);
    assert_eq!(heads_here(&rt, &chunks), (0..3 * WAYS).collect::<Vec<_>>());
}

type WordCounts = (HashMap<String, u64>, std::collections::HashSet<u64>);

fn word_counts(first: u64, len: u64) -> WordCounts {
    ((first..first + len).map(|count| (format!("word {count}"), count)).collect(), (first..first + len).collect())
}

#[remote]
fn counts_up_to(counts: WordCounts, len: u64) -> WordCounts {
    word_counts(counts.1.into_iter().min().unwrap(), len)
}

const WORDS: u64 = 15_000;

/// Large values of `put`, and large results of children that have small and large arguments.
#[remote]
fn split_into_hash_maps(folder: PathBuf) -> Vec<ObjectRef<WordCounts>> {
    own(&folder);
    let put = |first, len| actinic::put(word_counts(first, len)).unwrap();
    let awaited = |counts: ObjectRef<WordCounts>| counts.get().map(|_| counts).unwrap();
    vec![
        put(0, WORDS),
        put(1, WORDS),
        awaited(counts_up_to.remote(word_counts(2, 50), WORDS)),
        awaited(counts_up_to.remote(word_counts(3, WORDS), WORDS)),
        awaited(counts_up_to.remote(put(4, 50), WORDS)),
    ]
}

#[test]
fn hash_maps_and_hash_sets_are_recovered() {
    let (mut cluster, rt, folder) = node_apart();
    let parts = rt.get(split_into_hash_maps.remote(folder.path().to_owned())).unwrap();
    replace_node(&mut cluster);
    for (first, part) in (0..).zip(parts) {
        assert!(rt.get_timeout(part, PATIENCE).unwrap() == word_counts(first, WORDS), "part {first}");
    }
}

#[remote]
fn ask_in_any_order(folder: PathBuf, mut readers: Vec<ChunkReaderHandle>) -> Vec<ObjectRef<[u64; 2]>> {
    own(&folder);
    readers.rotate_left(runs(&folder, "parent") - 1);
    readers.iter().map(ChunkReaderHandle::sum_and_process).collect()
}

#[test]
fn the_result_of_a_method_is_not_replaced_by_a_guess() {
    let (_cluster, rt, folder) = one_node();
    let reader = |value| ChunkReader::options().num_cpus(0.1).remote(vec![value], vec![filled.remote(0, SMALL)]);
    let sums = rt.get(ask_in_any_order.remote(folder.path().to_owned(), vec![reader(1_u64), reader(2)])).unwrap();
    kill_owner(folder.path());
    match rt.get_timeout(&sums[0], PATIENCE) {
        Ok([sum, _]) => assert_eq!(sum, 1, "it has ended before the kill"),
        Err(error) => assert!(matches!(error.kind(), TaskErrorKind::OwnerDied { .. }), "{error}"),
    }
}
