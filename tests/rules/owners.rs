//! Ownership and recovery of objects.

use actinic::{cluster::Cluster, prelude::*};

use crate::processes::{has_ended, signal, wait_until, PATIENCE};

mod calls;
mod heirs;
mod streams;

/// So many numbers are stored in the memory of a node.
const LARGE: usize = 50_000;
const WORKERS: &[(&str, f64)] = &[("CPU", 2.0), ("GPU", 1.0)];

/// A driver on a node without CPUs, and a node for the work.
fn apart() -> (Cluster, Runtime) {
    let (mut cluster, rt) = crate::cluster(&[&[("CPU", 0.0)]]);
    cluster.add_node_apart(WORKERS).unwrap();
    (cluster, rt)
}

fn replace_node(cluster: &mut Cluster) {
    cluster.nodes().last_mut().unwrap().kill().unwrap();
    cluster.add_node_apart(WORKERS).unwrap();
}

fn kill(process: u32) {
    signal("-KILL", process);
    wait_until("the process has ended", || has_ended(process));
}

fn read<T: actinic::Data>(object: &ObjectRef<T>) -> T {
    object.get_timeout(PATIENCE).unwrap()
}

#[remote]
fn incremented(block: Vec<u64>) -> Vec<u64> {
    block.into_iter().map(|number| number + 1).collect()
}
