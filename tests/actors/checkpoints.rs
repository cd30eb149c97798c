//! Tests of checkpoints that contain references and handles.

use actinic::{cluster::Cluster, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{
    modes::on_both,
    nodes::{figures, nothing_is_left},
    processes::{connect, signal, wait_until, PATIENCE},
};

const NUMBERS: usize = 100_000;

#[remote]
struct Clerk(u64);

#[remote]
impl Clerk {
    fn new() -> Self {
        Self(0)
    }

    fn count(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[remote(max_restarts = -1, checkpoint_every = 1)]
#[derive(Default, Serialize, Deserialize)]
struct Shelf {
    objects: Vec<ObjectRef<Vec<u64>>>,
    clerk: Option<ClerkHandle>,
    #[serde(skip)]
    unsaved: Vec<ObjectRef<Vec<u64>>>,
}

#[remote]
impl Shelf {
    fn new() -> Self {
        Self::default()
    }

    fn keep(&mut self, objects: Vec<ObjectRef<Vec<u64>>>, clerk: Option<ClerkHandle>) -> u32 {
        *self = Self { objects, clerk, unsaved: Vec::new() };
        std::process::id()
    }

    fn hold(&mut self, objects: Vec<ObjectRef<Vec<u64>>>) {
        self.unsaved = objects;
    }

    fn put_large(&mut self) {
        self.objects.push(actinic::put(vec![7; NUMBERS]).unwrap());
    }

    /// Replaces the last object by a small one with its first number.
    fn shrink(&mut self) -> Result<u32, TaskError> {
        let first = self.objects.pop().unwrap().get()?[0];
        self.put_own(first);
        Ok(std::process::id())
    }

    fn put_own(&mut self, number: u64) {
        self.objects.push(actinic::put(vec![number]).unwrap());
    }

    /// The first number of each object, the count of the clerk, and the process.
    #[remote(num_returns = 1)]
    fn read(&self) -> Result<(Vec<u64>, u64, u32), TaskError> {
        let firsts = actinic::get(&self.objects)?.iter().map(|numbers| numbers[0]).collect();
        Ok((firsts, self.clerk.as_ref().map_or(Ok(0), |clerk| clerk.count().get())?, std::process::id()))
    }

    fn crash(&mut self) {
        *self = Self::default();
        panic!("on purpose");
    }
}

// Guarantee: A checkpoint can contain references and handles. It keeps their objects and actors alive until the next checkpoint, also
// after the loss of the worker. Actors that this worker has created end with it, unless they are detached.
// Also tested by `references_in_a_checkpoint_survive_the_loss_of_the_worker`, `references_in_a_checkpoint_outlast_a_late_restart`.
#[test]
fn a_checkpoint_keeps_objects_and_actors_until_the_next_one() {
    on_both(|rt, _| {
        let shelf = Shelf::remote();
        let clerk = Clerk::remote();
        let end = clerk.raw().watch();
        drop((shelf.keep(vec![rt.put(vec![1; NUMBERS]).unwrap()], Some(clerk)), shelf.put_own(2)));
        for count in 1..=2 {
            rt.get(shelf.crash()).unwrap_err();
            let (firsts, counted, _) = rt.get(shelf.read()).unwrap();
            assert_eq!((firsts, counted), (vec![1, 2], count));
        }
        drop(shelf.keep(Vec::<ObjectRef<Vec<u64>>>::new(), None));
        end.get_timeout(PATIENCE).unwrap();
    });
}

#[test]
fn references_in_a_checkpoint_survive_the_loss_of_the_worker() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0), ("far", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let shelf = Shelf::options().resource("far", 1.0).max_task_retries(-1).remote();
    let clerk = Clerk::options().num_cpus(1).remote();
    let end = clerk.raw().watch();
    let mut host = rt.get(shelf.keep(vec![rt.put(vec![1; NUMBERS]).unwrap()], Some(clerk))).unwrap();
    rt.get(shelf.put_own(2)).unwrap();
    for count in 1..=3 {
        signal("-KILL", host);
        let (firsts, counted, next) = rt.get_timeout(shelf.read(), PATIENCE).unwrap();
        assert_eq!((firsts, counted), (vec![1, 2], count));
        host = next;
    }
    drop(shelf);
    end.get_timeout(PATIENCE).unwrap();
    for node in cluster.nodes().iter() {
        nothing_is_left(&node.card);
    }
}

#[test]
fn references_in_a_checkpoint_outlast_a_late_restart() {
    let far = [("CPU", 2.0), ("far", 1.0)];
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &far]).unwrap();
    let rt = connect(cluster.address());
    let head = cluster.nodes()[0].card.clone();
    let shelf = Shelf::options().resource("far", 1.0).max_task_retries(-1).remote();
    rt.get(shelf.keep(vec![rt.put(vec![1; NUMBERS]).unwrap()], None)).unwrap();
    rt.get(shelf.hold(vec![rt.put(vec![2; NUMBERS]).unwrap()])).unwrap();
    cluster.nodes()[1].kill().unwrap();
    wait_until("the references of the lost host count no more", || figures(&head).objects == 1);
    cluster.add_node(&far).unwrap();
    assert_eq!(rt.get_timeout(shelf.read(), PATIENCE).unwrap().0, [1]);
}

#[test]
fn a_call_that_may_read_a_lost_object_is_not_replayed() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let shelf = Shelf::options().num_cpus(1).max_task_retries(-1).checkpoint_every(2).replay_calls(true).remote();
    drop((shelf.put_own(1), shelf.put_large()));
    signal("-KILL", rt.get(shelf.shrink()).unwrap());
    assert_eq!(rt.get_timeout(shelf.read(), PATIENCE).unwrap().0, [1, 7]);
}
