//! Tests of `ActorPool` with actors that are lost or broken.

use crate::control_tables::Tables;
use actinic::{cluster::Cluster, prelude::*, util::ActorPool, Handle};

use crate::{
    both,
    processes::{connect, wait_until},
};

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

#[remote]
struct Doubler;

#[remote]
impl Doubler {
    fn new(has_weights: bool) -> Result<Self, String> {
        // The pool has its inputs before a constructor ends.
        std::thread::sleep(Duration::from_millis(50));
        has_weights.then_some(Self).ok_or_else(|| "no weights".to_owned())
    }

    fn double(&self, number: u64) -> u64 {
        2 * number
    }
}

both! {
    fn an_actor_whose_constructor_fails_takes_no_input(_rt: Runtime) {
        let mut pool = ActorPool::new(vec![Doubler::remote(false), Doubler::remote(true)]);
        let doubled: Result<Vec<u64>, _> = pool.map(0..4, |actor, number| actor.double(number)).collect();
        assert_eq!(doubled.unwrap(), [0, 2, 4, 6]);
    }
}
