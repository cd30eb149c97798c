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

type Blocks = Vec<ObjectRef<Vec<u64>>>;

/// The sum of the first numbers, in a large value that also returns the first reference.
#[remote(num_returns = 1)]
fn sum_of_firsts(blocks: Blocks) -> Result<(Vec<u64>, Blocks), TaskError> {
    let sum = actinic::get(&blocks)?.iter().map(|block| block[0]).sum();
    // Only the new run returns it, since it would keep the object.
    Ok((vec![sum; LARGE], blocks.into_iter().take(1).filter(|_| (1..10).contains(&actinic::attempt())).collect()))
}

#[test]
fn a_lost_result_recovers_the_freed_objects_in_its_arguments() {
    let (mut cluster, rt) = apart();
    let computed = [vec![0_u64; LARGE], vec![19]].map(|block| incremented.remote(block));
    let stored = [vec![300; LARGE], vec![4_000]].map(|block| rt.put(block).unwrap());
    let sum = sum_of_firsts.remote([computed, stored].concat());
    wait_until("it has run", || sum.is_ready());
    replace_node(&mut cluster);
    let (sum, returned) = read(&sum);
    assert_eq!((sum[0], read(&returned[0])[0]), (4_321, 1));
}

#[test]
fn a_recovered_put_is_recovered_again_as_an_argument() {
    #[remote]
    fn stored() -> Blocks {
        vec![actinic::put(vec![7; LARGE]).unwrap()]
    }

    let (mut cluster, _rt) = apart();
    let block = read(&stored.remote()).remove(0);
    replace_node(&mut cluster);
    let result = incremented.remote(block);
    wait_until("it has run", || result.is_ready());
    replace_node(&mut cluster);
    assert_eq!(read(&result)[0], 8);
}
