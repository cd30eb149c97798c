//! Tests of `ActorPool` after the loss of a node.

use crate::control_tables::Tables;
use actinic::{cluster::Cluster, prelude::*, util::ActorPool, Handle};

use crate::processes::{connect, wait_until};

#[remote]
struct Stepper;

#[remote]
impl Stepper {
    fn new() -> Self {
        Self
    }

    fn successor(&self, n: i64) -> i64 {
        n + 1
    }
}

// Guarantee: An `ActorPool` skips an actor that it has seen fail, until its restart.
#[test]
fn a_pool_skips_an_actor_that_cannot_restart() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let actors = [(); 2].map(|()| Stepper::options().num_cpus(1).max_restarts(3).remote());
    rt.get(actors.each_ref().map(|actor| actor.successor(0))).unwrap();
    let mut pool = ActorPool::new(actors.to_vec());
    cluster.nodes()[1].kill().unwrap();
    wait_until("the loss is known", || actors.iter().any(|actor| actor.raw().node_id().is_none()));
    // The news of the node's death makes this process request the status again.
    wait_until("the node is dead", || rt.list_nodes().unwrap().iter().any(|node| !node.is_alive()));
    let map = std::thread::spawn(move || pool.map(0..10, |actor, n| actor.successor(n)).flatten().sum::<i64>());
    wait_until("the map has ended", || map.is_finished());
    assert_eq!(map.join().unwrap(), 55);
}
