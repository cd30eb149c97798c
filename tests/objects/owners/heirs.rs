//! Returned and queued objects after the loss of their creator. No creator here has retries, so no second run can hide a loss.

use std::path::PathBuf;

use actinic::{cluster::Caller, util::Queue};
use actinic_actors::{core_worker::connect::ask, protocol::run_dir::find};

use super::*;
use crate::processes::{hold, let_go};

type Blocks = Vec<ObjectRef<Vec<u64>>>;

#[remote]
fn firsts(blocks: Blocks) -> Vec<u64> {
    blocks.iter().map(|block| read(block)[0]).collect()
}

#[remote(max_retries = 0)]
fn ready_blocks() -> (u32, Blocks) {
    let put = |value, length| actinic::put(vec![value; length]).unwrap();
    let blocks = vec![put(0, 1), put(1, LARGE), incremented.remote(put(1, 1)), incremented.remote(put(2, LARGE))];
    actinic::get(&blocks).unwrap();
    (std::process::id(), blocks)
}

#[test]
fn returned_values_outlive_their_worker() {
    let (_cluster, rt) = apart();
    let (worker, blocks) = ready_blocks.remote();
    let blocks = read(&blocks);
    // The driver has the locator of the creator from now on.
    rt.wait(&blocks[..2], 2, PATIENCE).unwrap();
    kill(read(&worker));
    assert_eq!(read(&firsts.remote(blocks.clone())), [0, 1, 2, 3]);
    assert_eq!(read(&incremented.remote(&blocks[1]))[0], 2);
    assert_eq!(firsts.call(blocks), [0, 1, 2, 3]);
}

#[test]
fn an_inherited_object_is_freed_with_its_last_reference() {
    let (mut cluster, _rt) = crate::cluster(&[WORKERS]);
    let node = find().unwrap().into_iter().find(|found| found.card.node == cluster.nodes()[0].card.node).unwrap();
    let stored = || ask(&node, Caller::Status).unwrap().objects.objects;
    let blocks = read(&ready_blocks.remote().1);
    wait_until("the blocks are stored", || stored() > 0);
    drop(blocks);
    wait_until("the blocks are freed", || stored() == 0);
}

#[test]
fn an_heir_passes_on_what_it_returns() {
    #[remote(max_retries = 0)]
    fn middle() -> ([u32; 2], Vec<ObjectRef<Blocks>>) {
        let (worker, blocks) = ready_blocks.options().num_gpus(1).remote();
        ([read(&worker), std::process::id()], vec![actinic::put(read(&blocks)).unwrap()])
    }

    let (_cluster, _rt) = apart();
    let (workers, nested) = middle.remote();
    read(&workers).into_iter().for_each(kill);
    assert_eq!(firsts.call(read(&read(&nested)[0])), [0, 1, 2, 3]);
}

#[remote(max_retries = 0)]
fn unfinished_blocks(folder: PathBuf, given: Blocks) -> (u32, Blocks) {
    #[remote]
    fn twins(folder: PathBuf, block: Vec<u64>) -> (Vec<u64>, Vec<u64>) {
        hold(&folder);
        (vec![block[0]], block)
    }

    #[remote]
    fn sum(blocks: Vec<Vec<u64>>) -> Vec<u64> {
        vec![blocks.iter().map(|block| block[0]).sum()]
    }

    let (small, large) = twins.remote(folder, vec![5_u64; LARGE]);
    let total = sum.remote(vec![small.clone(), given[0].clone()]);
    (std::process::id(), vec![incremented.remote(incremented.remote(large)), total, small])
}

// Guarantee on a cluster: A returned object outlives the worker that has created it.
// Also tested by `an_inherited_object_is_freed_with_its_last_reference`.
#[test]
fn unfinished_children_outlive_their_worker() {
    let (_cluster, rt) = apart();
    let folder = tempfile::tempdir().unwrap();
    let (worker, blocks) = unfinished_blocks.remote(folder.path().to_owned(), vec![rt.put(vec![10]).unwrap()]);
    kill(read(&worker));
    let_go(folder.path());
    assert_eq!(read(&firsts.remote(&blocks)), [7, 15, 5]);
    assert_eq!(firsts.call(read(&blocks)), [7, 15, 5]);
}

#[test]
fn queued_items_outlive_their_producer() {
    #[remote(max_retries = 0)]
    fn produce(large: Queue<Vec<u64>>, nested: Queue<Blocks>) -> u32 {
        large.put(vec![7; LARGE]).unwrap();
        nested.put(ready_blocks.call().1).unwrap();
        std::process::id()
    }

    let (_cluster, _rt) = apart();
    let large = Queue::new(0);
    let nested = Queue::new(0);
    kill(read(&produce.remote(&large, &nested)));
    assert_eq!(large.get_timeout(PATIENCE).unwrap(), vec![7; LARGE]);
    assert_eq!(firsts.call(nested.get_timeout(PATIENCE).unwrap()), [0, 1, 2, 3]);
}

#[remote]
struct Maker;

#[remote]
impl Maker {
    fn new() -> Self {
        Self
    }

    fn make(&mut self, value: u64, length: usize) -> (u32, Blocks) {
        (std::process::id(), vec![actinic::put(vec![value; length]).unwrap()])
    }
}

// Guarantee on a cluster: The process of an ended actor exits although other processes have references to its objects, unless these are
// larger than 64 MiB.
#[test]
fn the_process_of_a_dropped_actor_hands_its_objects_over() {
    let (_cluster, _rt) = apart();
    let mut blocks = Vec::new();
    let mut processes = Vec::new();
    for (value, length) in [(1, 1), (2, LARGE)] {
        let (process, made) = Maker::options().num_cpus(1).remote().make(value, length);
        processes.push(read(&process));
        blocks.extend(read(&made));
    }
    wait_until("the processes have ended", || processes.iter().all(|process| has_ended(*process)));
    assert_eq!(read(&firsts.remote(blocks.clone())), [1, 2]);
    assert_eq!(firsts.call(blocks), [1, 2]);
}
