//! Tests of large objects in clusters of real processes: shared within a node, and transferred in chunks between nodes.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use crate::{
    nodes::{figures, nothing_is_left},
    processes::{connect, here, hold, report_here, signal, wait_until},
};
use actinic::{
    cluster::{Caller, Cluster, LocalNode, NodeCard, ObjectFigures},
    prelude::*,
    TaskErrorKind,
};
use actinic_actors::{core_worker::connect::ask, protocol::run_dir::find};
use serde::{Deserialize, Serialize};

const MIB: usize = 1 << 20;

/// Different numbers, so that misplaced bytes are detected.
fn numbers(mib: usize, first: u64) -> Vec<u64> {
    (0..(mib * MIB / 8) as u64).map(|at| first.wrapping_add(at.wrapping_mul(0x9E37_79B9_7F4A_7C15))).collect()
}

#[remote]
fn make(mib: usize, first: u64) -> Tensor<u64> {
    Tensor::from_vec([mib * MIB / 8], numbers(mib, first)).unwrap()
}

#[remote]
fn sum(x: Tensor<u64>) -> u64 {
    x.as_slice().iter().fold(0, |all: u64, number| all.wrapping_add(*number))
}

#[remote]
fn sum_all(all: Vec<Tensor<u64>>) -> u64 {
    all.iter().flat_map(|x| x.as_slice()).fold(0, |all: u64, number| all.wrapping_add(*number))
}

#[remote]
fn lengths(all: Vec<Vec<f32>>, text: String) -> (Vec<usize>, usize) {
    (all.iter().map(Vec::len).collect(), text.len())
}

#[remote]
fn sum_in(inner: Vec<ObjectRef<Tensor<u64>>>) -> u64 {
    inner.iter().map(|x| sum_of(&x.get().unwrap())).fold(0, u64::wrapping_add)
}

fn sum_of(x: &Tensor<u64>) -> u64 {
    x.as_slice().iter().fold(0, |all: u64, number| all.wrapping_add(*number))
}

/// The location of the numbers: the mapped file, and the offset in it.
fn place_of(x: &Tensor<u64>) -> (String, usize) {
    let address = x.as_slice().as_ptr() as usize;
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let hex = |text: &str| usize::from_str_radix(text, 16).unwrap();
    for line in maps.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (start, end) = fields[0].split_once('-').unwrap();
        if (hex(start)..hex(end)).contains(&address) {
            return (fields.get(5).unwrap_or(&"").to_string(), address - hex(start) + hex(fields[2]));
        }
    }
    panic!("no mapping at {address:x}");
}

/// The location at which a worker has read an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Seen {
    worker: u32,
    file: String,
    offset: usize,
}

/// Reports the location of the numbers in this worker. Ends once this number of workers has reported.
#[remote]
fn place(x: Tensor<u64>, folder: PathBuf, others: usize) -> Seen {
    let me = report_here(&folder);
    wait_until("the others run as well", || here(&folder).len() >= others);
    let (file, offset) = place_of(&x);
    Seen { worker: me, file, offset }
}

/// Reads an object, reports it, and continues to read until the test releases it.
#[remote]
fn reads(x: Tensor<u64>, folder: PathBuf) -> u64 {
    hold(&folder);
    x.as_slice()[0]
}

/// Reports its process, and creates an object that takes long to write.
#[remote]
fn slow_to_write(folder: PathBuf, mib: usize) -> Tensor<u64> {
    let made = Tensor::full([mib * MIB / 8], 7);
    report_here(&folder);
    made
}

/// The free CPUs of a node.
fn free_cpus(card: &NodeCard) -> f64 {
    let found = find().unwrap().into_iter().find(|found| found.card.node == card.node).unwrap();
    ask(&found, Caller::Status).unwrap().nodes[0].load.free.of("CPU").units()
}

fn cards(cluster: &mut Cluster) -> Vec<NodeCard> {
    cluster.nodes().iter().map(|node| node.card.clone()).collect()
}

#[test]
fn a_large_value_is_read_in_place_by_all_processes_of_a_node() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 4.0)]]).unwrap();
    let card = cards(&mut cluster).remove(0);
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let x = make.remote(64, 1);
    let places: Vec<_> = (0..3).map(|_| place.remote(&x, folder.path().to_owned(), 3)).collect();
    let places = rt.get(&places).unwrap();
    let workers: BTreeSet<u32> = places.iter().map(|seen| seen.worker).collect();
    assert_eq!(workers.len(), 3);
    let mine = rt.get(&x).unwrap();
    let (file, offset) = place_of(&mine);
    assert!(file.starts_with("/dev/shm/actinic-"), "{file}");
    assert!(places.iter().all(|seen| seen.file == file && seen.offset == offset), "{places:?} and {file} {offset}");
    assert_eq!(mine.as_slice(), numbers(64, 1));
    let held = figures(&card);
    assert!((64 * MIB as u64..65 * MIB as u64).contains(&held.used_bytes), "it is stored once: {held:?}");
    assert!(held.pinned_bytes >= 64 * MIB as u64, "{held:?}");
    drop((x, mine));
    nothing_is_left(&card);
}

// Guarantee on a cluster: Values of any size and number can be passed anywhere. All processes of a node read a large value in place.
// Also tested by `many_small_values_may_exceed_a_message_together`, `a_large_value_is_read_in_place_by_all_processes_of_a_node`.
#[test]
fn values_of_any_size_go_everywhere() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let card = cards(&mut cluster).remove(0);
    let rt = connect(cluster.address());
    let local = Tensor::from_vec([40 * MIB / 8], numbers(40, 5)).unwrap();
    let expected = sum_of(&local);
    // As a value, as a reference to a put object, within a vector, and as a reference within a value.
    assert_eq!(rt.get(&sum.remote(local.clone())).unwrap(), expected);
    let put = rt.put(local).unwrap();
    assert_eq!(rt.get(&sum.remote(&put)).unwrap(), expected);
    let made = make.remote(40, 5);
    let all = vec![put.clone(), made.clone(), rt.put(Tensor::full([2], 1)).unwrap()];
    assert_eq!(rt.get(&sum_all.remote(all)).unwrap(), expected.wrapping_mul(2).wrapping_add(2));
    assert_eq!(rt.get(&sum_in.remote(vec![put.clone(), made.clone()])).unwrap(), expected.wrapping_mul(2));
    let vectors: Vec<_> = [9 * MIB, 3].map(|n| rt.put(vec![0.5_f32; n]).unwrap()).into();
    let long = rt.put(vectors.len()).unwrap();
    let text = "x".repeat(MIB);
    let (of_vectors, of_text) = lengths.remote(vectors, text);
    assert_eq!((rt.get(&of_vectors).unwrap(), rt.get(&of_text).unwrap()), (vec![9 * MIB, 3], MIB));
    assert_eq!(rt.get(&long).unwrap(), 2);
    drop((put, made, long));
    nothing_is_left(&card);
}

/// So many values of 90 KiB exceed a message together. Each alone is too small for the object store.
const SMALL_ONES: usize = 400;

fn small_one(number: usize) -> Vec<u8> {
    vec![number as u8; 90 << 10]
}

#[remote]
fn small_ones() -> Vec<Vec<u8>> {
    (0..SMALL_ONES).map(small_one).collect()
}

/// The first byte and the length of each vector.
#[remote]
fn measure(all: Vec<Vec<u8>>) -> Vec<(u8, usize)> {
    all.iter().map(|one| (one[0], one.len())).collect()
}

#[test]
fn many_small_values_may_exceed_a_message_together() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let card = cards(&mut cluster).remove(0);
    let rt = connect(cluster.address());
    let expected: Vec<_> = (0..SMALL_ONES).map(|number| (number as u8, 90 << 10)).collect();
    let put: Vec<_> = (0..SMALL_ONES).map(|number| rt.put(small_one(number)).unwrap()).collect();
    assert_eq!(rt.get(&measure.remote(&put)).unwrap(), expected);
    let results = small_ones.options().num_returns(SMALL_ONES).remote();
    assert_eq!(rt.get(&measure.remote(&results)).unwrap(), expected);
    assert!(rt.get(&results).unwrap().into_iter().eq((0..SMALL_ONES).map(small_one)));
    drop((put, results));
    nothing_is_left(&card);
}

// Guarantee on a cluster: A killed reader or writer leaves no memory allocated. A node that ends leaves no shared memory.
// Also tested by `no_shared_memory_outlives_its_node`.
#[test]
fn a_killed_reader_or_writer_leaves_no_object() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let card = cards(&mut cluster).remove(0);
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let x = make.remote(16, 1);
    let held = reads.options().max_retries(0).remote(&x, folder.path().to_owned());
    wait_until("it reads", || !here(folder.path()).is_empty());
    drop(x);
    assert!(figures(&card).pinned_bytes >= 16 * MIB as u64);
    signal("-9", *here(folder.path()).first().unwrap());
    assert!(matches!(rt.get(&held).unwrap_err().kind(), TaskErrorKind::WorkerLost { .. }));
    drop(held);
    nothing_is_left(&card);

    let folder = tempfile::tempdir().unwrap();
    let slow = slow_to_write.options().max_retries(0).remote(folder.path().to_owned(), 512);
    wait_until("it has room", || figures(&card).objects > 0);
    signal("-9", *here(folder.path()).first().unwrap());
    let _ = rt.get(&slow);
    drop(slow);
    nothing_is_left(&card);
}

#[test]
fn the_objects_of_a_driver_end_with_it() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let card = cards(&mut cluster).remove(0);
    let rt = connect(cluster.address());
    let kept = (rt.put(Tensor::<u64>::full([MIB], 1)).unwrap(), make.remote(8, 1));
    rt.get(&kept.1).unwrap();
    assert!(figures(&card).used_bytes >= 16 * MIB as u64);
    drop(rt);
    nothing_is_left(&card);
    drop(kept);
}

#[test]
fn objects_beyond_the_memory_are_on_disk() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("object_store_memory", 40.0 * MIB as f64)]]).unwrap();
    let card = cards(&mut cluster).remove(0);
    let rt = connect(cluster.address());
    let all: Vec<_> =
        (0..5).map(|n| rt.put(Tensor::from_vec([12 * MIB / 8], numbers(12, n)).unwrap()).unwrap()).collect();
    let figures = figures(&card);
    assert!(figures.spilled_bytes >= 12 * MIB as u64 && figures.used_bytes <= 40 * MIB as u64, "{figures:?}");
    for (first, object) in (0..).zip(&all) {
        assert_eq!(rt.get(object).unwrap().as_slice(), numbers(12, first));
    }
    // An object that is being read cannot be spilled, so the next ones are written to the disk. So is one that exceeds the memory.
    let read: Vec<_> = all[..3].iter().map(|object| rt.get(object).unwrap()).collect();
    let next = rt.put(Tensor::from_vec([12 * MIB / 8], numbers(12, 9)).unwrap()).unwrap();
    let large = rt.put(Tensor::<u64>::full([6 * MIB], 1)).unwrap();
    assert_eq!(rt.get(&next).unwrap().as_slice(), numbers(12, 9));
    assert_eq!(rt.get(&large).unwrap().as_slice().iter().sum::<u64>(), 6 * MIB as u64);
    drop((read, next, large));
    drop(all);
    nothing_is_left(&card);
}

#[test]
fn remote_objects_beyond_the_memory_are_fetched_to_disk() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("object_store_memory", 20.0 * MIB as f64)]]).unwrap();
    cluster.add_node_apart(&[("CPU", 1.0), ("b", 1.0)]).unwrap();
    let cards = cards(&mut cluster);
    let rt = connect(cluster.address());
    let sizes = [8, 8, 8, 8, 30];
    let all: Vec<_> = (0..).zip(sizes).map(|(n, mib)| make.options().resource("b", 1.0).remote(mib, n)).collect();
    let read = rt.get_timeout(&all, Duration::from_secs(60)).unwrap();
    assert!((0..).zip(sizes).zip(&read).all(|((n, mib), tensor)| tensor.as_slice() == numbers(mib, n)));
    drop((read, all));
    cards.iter().for_each(nothing_is_left);
}

// Guarantee on a cluster: If the large arguments of several tasks do not fit into a node's memory together, the tasks run one after
// another.
// Also tested by `gathers_that_fit_only_one_after_the_other_all_complete`, `a_read_of_a_running_task_does_not_complete_a_gather`.
#[test]
fn tasks_run_in_turn_if_their_arguments_exceed_the_memory() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    cluster.add_node_apart(&[("CPU", 5.0), ("b", 5.0), ("object_store_memory", 40.0 * MIB as f64)]).unwrap();
    let rt = connect(cluster.address());
    let put = |first| rt.put(Tensor::from_vec([MIB], numbers(8, first)).unwrap()).unwrap();
    // Each takes 24 MiB of the 40, and one takes 48.
    let inputs: Vec<Vec<_>> = (0..4).map(|task| (0..3).map(|part| put(10 * task + part)).collect()).collect();
    let too_much: Vec<_> = inputs[..2].concat();
    let refused = sum_all.options().resource("b", 1.0).remote(too_much);
    let tasks: Vec<_> =
        inputs.iter().map(|inputs| sum_all.options().resource("b", 1.0).remote(inputs.clone())).collect();
    let sum_of_task = |task: u64| {
        let all = (0..3).flat_map(|part| numbers(8, 10 * task + part));
        all.fold(0, u64::wrapping_add)
    };
    let expected: Vec<u64> = (0..4).map(sum_of_task).collect();
    assert_eq!(rt.get_timeout(&tasks, Duration::from_secs(100)).unwrap(), expected);
    let refused = rt.get_timeout(&refused, Duration::from_secs(60)).unwrap_err();
    assert!(matches!(refused.kind(), TaskErrorKind::ObjectStore { .. }), "{refused}");
}

/// The segments with a lock or memory of one of these processes.
fn segments_of(pids: &[u32]) -> Vec<String> {
    let names = fs::read_dir("/dev/shm").unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let of = |name: &String| pids.iter().any(|pid| name.contains(&format!("-{pid:x}-")));
    names.filter(of).collect()
}

#[test]
fn no_shared_memory_outlives_its_node() {
    for killed in [false, true] {
        let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
        let pids = cluster.pids();
        let rt = connect(cluster.address());
        let x = make.remote(8, 1);
        let mine = rt.get(&x).unwrap();
        assert_eq!(segments_of(&pids).len(), 2, "the segment and its lock");
        if killed {
            cluster.nodes()[0].kill().unwrap();
        } else {
            drop(cluster);
        }
        wait_until("its memory is gone", || segments_of(&pids).is_empty());
        assert_eq!(mine.as_slice().len(), MIB, "an object that is being read stays");
        assert!(rt.get_timeout(&sum.remote(&x), Duration::from_secs(20)).is_err());
    }
}

// Guarantee on a cluster: Nodes of one machine read each other's large objects in place, without a copy.
// Also tested by `an_object_is_transferred_to_a_machine_once`, `inputs_on_a_node_of_the_same_machine_are_near`.
#[test]
fn nodes_of_one_machine_read_each_other_s_objects_in_place() {
    let one = |name| [("CPU", 1.0), (name, 1.0)];
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &one("b"), &one("c")]).unwrap();
    let cards = cards(&mut cluster);
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let x = make.options().resource("b", 1.0).remote(64, 3);
    let seen = |name| place.options().resource(name, 1.0).remote(&x, folder.path().to_owned(), 0);
    let [local, beside] = [seen("b"), seen("c")].map(|seen| rt.get(&seen).unwrap());
    let mine = rt.get(&x).unwrap();
    let of_b = format!("-{:x}-", cards[1].pid);
    assert!(local.file.contains(&of_b), "{local:?}");
    assert_eq!((&beside.file, beside.offset), (&local.file, local.offset));
    assert_eq!(place_of(&mine), (local.file, local.offset));
    assert_eq!(mine.as_slice(), numbers(64, 3));
    for (card, bytes) in cards.iter().zip([0, 64 * MIB as u64, 0]) {
        let figures = figures(card);
        assert!((bytes..=bytes + 4_096).contains(&figures.used_bytes), "{figures:?}");
        assert_eq!((figures.sent_bytes, figures.fetched_bytes), (0, 0), "nothing is sent");
    }
    drop(x);
    assert!(
        figures(&cards[1]).pinned_bytes >= 64 * MIB as u64,
        "an object that is being read stays without references"
    );
    drop(mine);
    cards.iter().for_each(nothing_is_left);
}

/// Fills the free memory of a node with 64 MiB several times, while 24 MiB are in use.
fn overwrite_free_memory(rt: &Runtime, card: &NodeCard) {
    let filled = |first| rt.put(Tensor::from_vec([12 * MIB / 8], numbers(12, first)).unwrap()).unwrap();
    for round in 0..3 {
        let all: Vec<_> = (0..3).map(|n| filled(1_000 + 10 * round + n)).collect();
        assert!(rt.get(&all[0]).unwrap().as_slice() == numbers(12, 1_000 + 10 * round));
        let written = |figures: ObjectFigures| figures.used_bytes + figures.spilled_bytes >= 60 * MIB as u64;
        wait_until("all objects are in memory or spilled", || written(figures(card)));
        drop(all);
        // Otherwise the next put would spill the dropped objects.
        wait_until("it is dropped", || figures(card).used_bytes < 36 * MIB as u64);
    }
}

#[test]
fn a_tensor_does_not_change_after_the_shutdown_of_its_driver() {
    let node = [("CPU", 1.0), ("object_store_memory", 64.0 * MIB as f64)];
    let mut cluster = Cluster::with_resources(&[&node]).unwrap();
    let card = cards(&mut cluster).remove(0);
    let rt = connect(&card.address);
    let x = make.remote(24, 3);
    let mine = rt.get(&x).unwrap();
    drop(x);
    rt.shutdown();
    let other = connect(&card.address);
    overwrite_free_memory(&other, &card);
    assert!(mine.as_slice() == numbers(24, 3));
    drop(mine);
    nothing_is_left(&card);
}

// Guarantee on a cluster: An object that is being read stays readable and unchanged when the reader's node, the node that holds it, or
// their connection is lost.
// Also tested by `no_shared_memory_outlives_its_node`, `mappings_are_held_while_read_and_released_after_any_events`.
#[test]
fn a_mapped_object_stays_readable_after_the_loss_of_the_reader_s_node() {
    let lender = [("CPU", 1.0), ("b", 1.0), ("object_store_memory", 64.0 * MIB as f64)];
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &lender, &[("CPU", 1.0), ("c", 1.0)]]).unwrap();
    let cards = cards(&mut cluster);
    let rt = connect(&cards[2].address);
    let x = make.options().resource("b", 1.0).remote(24, 3);
    let mine = rt.get(&x).unwrap();
    assert!(place_of(&mine).0.contains(&format!("-{:x}-", cards[1].pid)));
    // For the other node, the object's owner has ended with its node. But the reading process is alive.
    cluster.nodes()[2].kill().unwrap();
    let other = connect(&cards[1].address);
    wait_until("the other node considers the reader's node lost", || figures(&cards[1]).objects == 0);
    overwrite_free_memory(&other, &cards[1]);
    assert!(mine.as_slice() == numbers(24, 3), "the object has not changed");
    drop(mine);
    nothing_is_left(&cards[1]);
    drop((x, rt));
}

// Guarantee on a cluster: A large argument is transferred once, directly from a node that has it. Receivers send it on to others.
// Also tested by `a_broadcast_is_forwarded_by_nodes_with_a_copy`.
#[test]
fn a_large_value_is_sent_directly_to_the_node_that_needs_it() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    cluster.add_node_apart(&[("CPU", 1.0), ("b", 1.0)]).unwrap();
    cluster.add_node_apart(&[("CPU", 1.0), ("c", 1.0)]).unwrap();
    let cards = cards(&mut cluster);
    let rt = connect(cluster.address());
    let x = make.options().resource("b", 1.0).remote(256, 3);
    let there = sum.options().resource("c", 1.0).remote(&x);
    let expected = numbers(256, 3).iter().fold(0_u64, |all: u64, number| all.wrapping_add(*number));
    assert_eq!(rt.get(&there).unwrap(), expected);
    let [a, b, c] = [0, 1, 2].map(|node| figures(&cards[node]));
    assert_eq!((a.fetched_bytes, a.used_bytes), (0, 0), "the owner's node has not stored it");
    assert_eq!((b.sent_bytes, c.fetched_bytes), (c.fetched_bytes, b.sent_bytes));
    assert!((256 * MIB as u64..257 * MIB as u64).contains(&b.sent_bytes), "once: {b:?}");
    assert_eq!(sum_of(&rt.get(&x).unwrap()), expected);
    drop(x);
    cards.iter().for_each(nothing_is_left);
}

#[test]
fn a_task_runs_on_the_node_of_its_large_argument() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    cluster.add_node_apart(&[("CPU", 2.0), ("b", 1.0)]).unwrap();
    let cards = cards(&mut cluster);
    let rt = connect(cluster.address());
    let fetched_bytes = |_| {
        let x = make.options().resource("b", 1.0).remote(128, 3);
        // Its workers have started, since that can take longer than the transfer.
        let folder = tempfile::tempdir().unwrap();
        let there = || place.options().resource("b", 0.5).remote(&x, folder.path().to_owned(), 2);
        rt.get(&[there(), there()]).unwrap();
        wait_until("they are free", || free_cpus(&cards[1]) == 2.0 && free_cpus(&cards[0]) == 2.0);
        let before = figures(&cards[0]).fetched_bytes;
        rt.get(&sum.remote(&x)).unwrap();
        figures(&cards[0]).fetched_bytes - before
    };
    // On a busy machine, the other node can take longer than the 100 ms that a task waits for it.
    assert!(
        (0..3).map(fetched_bytes).any(|bytes| bytes == 0),
        "the task runs on the object's node, without a transfer"
    );
}

// Guarantee on a cluster: If the sending node is lost, another copy replaces it, and received chunks are kept.
// Also tested by `lost_chunks_and_lost_nodes_are_recovered`, `cancelled_and_repeated_pulls_leave_nothing_behind`.
#[test]
fn a_node_lost_while_it_sends_is_replaced_by_another_copy() {
    another_copy_serves_where_the_sender(|node| node.kill().unwrap());
}

/// As if its machine were isolated: only its silence shows the failure.
#[test]
fn a_node_that_stops_while_it_sends_is_replaced_by_another_copy() {
    another_copy_serves_where_the_sender(|node| signal("-STOP", node.pid()));
}

fn another_copy_serves_where_the_sender(is_lost: fn(&mut LocalNode)) {
    let mut cluster = crate::processes::with_short_leases(&[&[("CPU", 1.0)]]);
    for name in ["b", "c", "d"] {
        cluster.add_node_apart(&[("CPU", 1.0), (name, 1.0)]).unwrap();
    }
    let cards = cards(&mut cluster);
    let rt = connect(cluster.address());
    let x = make.options().resource("b", 1.0).remote(256, 9);
    let copied = rt.get(&sum.options().resource("c", 1.0).remote(&x)).unwrap();
    let before = [1, 2].map(|node| figures(&cards[node]).sent_bytes);
    let again = sum.options().resource("d", 1.0).remote(&x);
    let mut sender = None;
    wait_until("a node sends", || {
        sender = [1, 2].into_iter().find(|node| figures(&cards[*node]).sent_bytes > before[node - 1] + 32 * MIB as u64);
        sender.is_some()
    });
    let sender = sender.unwrap();
    let part = figures(&cards[3]).fetched_bytes;
    is_lost(&mut cluster.nodes()[sender]);
    assert_eq!(rt.get(&again).unwrap(), copied);
    let other = figures(&cards[3 - sender]);
    let sent = other.sent_bytes - before[2 - sender];
    println!("{} of 256 MiB had arrived when the sender was lost; the other copy sent {}", part >> 20, sent >> 20);
    assert!(sent + part <= 257 * MIB as u64, "the transfer continued where it had stopped");
}

#[test]
fn a_broadcast_is_forwarded_by_nodes_with_a_copy() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    for name in ["b", "c", "d", "e"] {
        cluster.add_node_apart(&[("CPU", 1.0), (name, 1.0)]).unwrap();
    }
    let cards = cards(&mut cluster);
    let rt = connect(cluster.address());
    let x = rt.put(Tensor::from_vec([64 * MIB / 8], numbers(64, 2)).unwrap()).unwrap();
    let sums: Vec<_> = ["b", "c", "d", "e"].map(|name| sum.options().resource(name, 1.0).remote(&x)).into();
    let sums = rt.get(&sums).unwrap();
    assert!(sums.iter().all(|found| *found == sums[0]));
    let sent: Vec<u64> = cards.iter().map(|card| figures(card).sent_bytes).collect();
    println!("MiB sent by each node: {:?}", sent.iter().map(|bytes| bytes >> 20).collect::<Vec<_>>());
    let all = sent.iter().sum::<u64>();
    assert!((4 * 64 * MIB as u64..4 * 65 * MIB as u64).contains(&all), "each node received it once: {sent:?}");
    assert!(sent[0] < 4 * 64 * MIB as u64, "not all nodes received it from the first one: {sent:?}");
    drop(x);
    cards.iter().for_each(nothing_is_left);
}
