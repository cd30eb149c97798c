//! Tests of competing and infeasible demands.

use std::sync::atomic::{AtomicU32, Ordering};

use super::*;

#[remote]
fn tree(depth: u32) -> u32 {
    if depth == 0 {
        return 1;
    }
    let plain = tree.remote(depth - 1);
    let other = tree.options().memory(1 << 20).remote(depth - 1);
    plain.get().unwrap() + other.get().unwrap() + 1
}

#[remote]
fn tree_with_gpu(depth: u32) -> u32 {
    if depth == 0 {
        return 1;
    }
    let plain = tree.remote(depth - 1);
    let other = tree_with_gpu.options().num_gpus(0.1).remote(depth - 1);
    plain.get().unwrap() + other.get().unwrap() + 1
}

/// Returns how many of these tasks run in this process.
#[remote]
fn uses_gpu() -> u32 {
    static RUNNING: AtomicU32 = AtomicU32::new(0);
    let running = RUNNING.fetch_add(1, Ordering::SeqCst) + 1;
    // Long enough for another one to start.
    for _ in 0..200 {
        std::thread::yield_now();
    }
    RUNNING.fetch_sub(1, Ordering::SeqCst);
    running
}

// Guarantee: A GPU serves one task at a time, or several that demand parts of it.
// Also tested by `whole_gpus_are_distinct_and_fractions_share_one`.
#[test]
fn a_gpu_serves_one_task_at_a_time() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0), ("GPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let tasks: Vec<_> = (0..500).map(|_| uses_gpu.options().num_gpus(1).remote()).collect();
    assert!(rt.get(&tasks).unwrap().iter().all(|running| *running == 1));
}

#[test]
fn trees_of_mixed_demands_do_not_deadlock() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0), ("GPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    for _ in 0..15 {
        assert_eq!(rt.get_timeout(&tree.remote(3), Duration::from_secs(100)).unwrap(), 15);
    }
    for _ in 0..3 {
        assert_eq!(rt.get_timeout(&tree_with_gpu.remote(3), Duration::from_secs(100)).unwrap(), 15);
    }
}

// Guarantee on a cluster: A demand that no node could ever meet, such as 1.5 GPUs, fails at once.
#[test]
fn a_demand_that_no_node_can_ever_meet_fails_at_once() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let refused = rt.get(&pid.options().num_gpus(1.5).remote()).unwrap_err();
    assert!(refused.to_string().contains("whole number"), "{refused}");
    let bundle = vec![ResourceSet::new().with("GPU", 1.5)];
    let refused = rt.placement_group(bundle, PlacementStrategy::Pack).err().unwrap().to_string();
    assert!(refused.contains("whole number"), "{refused}");
}

#[remote]
fn block(mib: usize) -> Tensor<u8> {
    Tensor::ones([mib << 20])
}

#[remote]
fn gather(all: Vec<Tensor<u8>>) -> usize {
    all.iter().map(|one| one.as_slice().len()).sum()
}

#[remote]
fn length(one: Tensor<u8>) -> usize {
    one.as_slice().len()
}

#[test]
fn a_task_with_arguments_larger_than_the_memory_is_refused() {
    let store = ("object_store_memory", 64.0 * 1048576.0);
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0), store], &[("CPU", 2.0), store]]).unwrap();
    let rt = connect(&cluster);
    let many: Vec<_> = (0..20).map(|_| block.remote(10)).collect();
    assert_eq!(rt.wait(&many, many.len(), None).unwrap().0.len(), many.len());
    let refused = rt.get_timeout(&gather.remote(&many), Duration::from_secs(100)).unwrap_err().to_string();
    assert!(refused.contains("must be in memory at once"), "{refused}");
    assert_eq!(rt.get(&gather.remote(&many[..3])).unwrap(), 30 << 20);
    assert_eq!(rt.get(&length.remote(block.remote(30))).unwrap(), 30 << 20);
}

// Guarantee on a cluster: When the driver's node has ended, every wait and every new task, call, actor and placement group fails.
#[test]
fn once_the_driver_s_node_has_ended_every_wait_ends_with_an_error() {
    let mut cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let counter = Queue::<u32>::new(3);
    counter.put(1).unwrap();
    let watched = counter.clone();
    let references = rt.get(&boxed.remote(1)).unwrap();
    let never = rt.placement_group(vec![ResourceSet::new().with("tpu", 1.0)], PlacementStrategy::Pack).unwrap();
    let waits = std::thread::spawn(move || watched.get().and_then(|_| watched.get()));
    cluster.nodes()[0].kill().unwrap();
    let ended = |what: &str, error: &str| assert!(error.contains("has ended"), "{what}: {error}");
    ended("a group", &rt.get_timeout(&never.ready(), Duration::from_secs(60)).unwrap_err().to_string());
    ended("a call under way", &waits.join().unwrap().unwrap_err().to_string());
    ended("a new call", &counter.len().unwrap_err().to_string());
    ended("a new actor", &Queue::<u32>::new(3).len().unwrap_err().to_string());
    ended("a task", &rt.get(&pid.remote()).unwrap_err().to_string());
    ended("a reference", &references[1].get().unwrap_err().to_string());
    let late = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack).unwrap();
    ended("a new group", &rt.get(&late.ready()).unwrap_err().to_string());
}
