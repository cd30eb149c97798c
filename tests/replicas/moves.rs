//! An orderly move carries the states of entities that are not durable, and the messages of topics.

use std::sync::{
    atomic::{AtomicBool, AtomicU64, Ordering},
    Arc,
};

use actinic::{
    cluster::Cluster,
    prelude::*,
    service::{ReplicaId, Service},
    topic::Topic,
};
use serde::{Deserialize, Serialize};

use super::{settings, settled, start, wait_until, KEYS, PATIENCE};

#[remote(entity)]
#[derive(Serialize, Deserialize)]
struct Notes(String);

#[remote]
impl Notes {
    fn new(_key: u32) -> Self {
        Self(String::new())
    }

    #[hook]
    fn started(&mut self) {
        NotesHandle::current().unwrap().after(10 * PATIENCE, |_| ());
    }

    fn grow(&mut self, by: usize) -> usize {
        self.0 += &"x".repeat(by);
        self.0.len()
    }

    fn set_timer(&mut self) {
        NotesHandle::current().unwrap().after(10 * PATIENCE, |_| ());
    }

    async fn grow_twice(&mut self) {
        let steps = actinic::dependency::<AtomicU64>().unwrap();
        self.grow(1);
        steps.store(1, Ordering::SeqCst);
        while steps.load(Ordering::SeqCst) == 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.grow(1);
    }
}

macro_rules! flushing {
    ($name:ident, $($option:ident)?) => {
        #[remote(entity, $($option)?)]
        #[derive(Serialize, Deserialize)]
        struct $name(u64);

        #[remote]
        impl $name {
            fn new(_key: u32) -> Self {
                Self(0)
            }

            #[hook]
            fn stopping(&mut self) {
                self.0 += 100;
            }

            fn add(&mut self) -> u64 {
                self.0 += 1;
                self.0
            }
        }
    };
}

flushing!(Flushed,);
flushing!(Movable, movable);

fn grow_all(rt: &Runtime, by: usize) -> Vec<usize> {
    let _entered = rt.enter();
    rt.get((0..KEYS).map(|key| Notes::of(key).grow(by)).collect::<Vec<_>>()).unwrap()
}

#[test]
fn busy_entities_and_topics_lose_nothing_in_moves() {
    let folder = tempfile::tempdir().unwrap();
    let is_over = AtomicBool::new(false);
    let [client] = start(folder.path(), ["v1"]);
    let topics: Vec<_> = (0..16).map(|name| Topic::<usize>::new(&name.to_string()).capacity(1 << 20)).collect();
    let subscribe = || topics.iter().map(|topic| topic.subscribe().unwrap()).collect::<Vec<_>>();
    let late = subscribe();
    std::thread::scope(|scope| {
        let read = |mut subscription: actinic::topic::Subscription<usize>| {
            let _entered = client.enter();
            std::iter::repeat_with(|| subscription.recv_timeout(PATIENCE).unwrap())
                .take_while(|round| *round > 0)
                .collect::<Vec<_>>()
        };
        let prompt: Vec<_> =
            subscribe().into_iter().map(|subscription| scope.spawn(move || read(subscription))).collect();
        let load = scope.spawn(|| {
            let _entered = client.enter();
            let publish =
                |round| client.get(topics.iter().map(|topic| topic.publish(round)).collect::<Vec<_>>()).unwrap();
            let mut rounds = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                rounds.push(rounds.len() + 1);
                assert_eq!(grow_all(&client, 1), [rounds.len(); KEYS as usize]);
                publish(rounds.len());
            }
            publish(0);
            rounds
        });
        let drained = start(folder.path(), ["v1"; 2]).map(|other| other.drain(PATIENCE));
        is_over.store(true, Ordering::Relaxed);
        let rounds = load.join().unwrap();
        assert_eq!(drained, [true; 2]);
        for reader in prompt {
            assert_eq!(reader.join().unwrap(), rounds);
        }
        for subscription in late {
            assert_eq!(read(subscription), rounds);
        }
    });
}

#[test]
fn a_state_moves_only_if_no_code_relies_on_a_new_one() {
    let folder = tempfile::tempdir().unwrap();
    let [mut rt] = start(folder.path(), ["v1"]);
    let add = || actinic::get([Flushed::of(0_u32).add(), Movable::of(0_u32).add()]).unwrap();
    add();
    grow_all(&rt, 1);
    Notes::of(0_u32).set_timer().get().unwrap();
    // No call activates the entities between the two moves.
    for _ in 0..2 {
        let next = settings(folder.path(), "v1").init().unwrap();
        assert!(std::mem::replace(&mut rt, next).drain(PATIENCE));
    }
    let entered = rt.enter();
    Notes::of(1_u32).stop().get().unwrap();
    assert_eq!(add(), [1, 102]);
    assert_eq!(grow_all(&rt, 1), [&[1; 2][..], &[2; KEYS as usize - 2]].concat());
    drop(entered);
    assert!(rt.drain(PATIENCE));
    assert_eq!(
        grow_all(&start(folder.path(), ["v1"])[0], 0),
        [0; KEYS as usize],
        "a stopped service keeps no such state"
    );
}

#[test]
fn a_carried_state_does_not_return_after_a_loss() {
    let folder = tempfile::tempdir().unwrap();
    let [old] = start(folder.path(), ["v1"]);
    grow_all(&old, 1);
    let [new] = start(folder.path(), ["v2"]);
    let id = ReplicaId::of(&new);
    assert_eq!(grow_all(&old, 1), [2; KEYS as usize]);
    let is_running = || (old.enter(), id.is_running().unwrap()).1;
    assert!(is_running());
    drop(new);
    // A call fails if it is sent before this replica has noticed the closed link.
    wait_until("the link has closed", || (old.enter(), Notes::of(0_u32).grow(0).get().is_ok()).1);
    assert_eq!((grow_all(&old, 0), is_running()), (vec![0; KEYS as usize], false));
}

#[test]
fn large_states_move_between_the_jobs_of_a_cluster() {
    let cluster = Cluster::local(1).unwrap();
    let job = || Runtime::builder().address(cluster.address()).namespace("notes").init().unwrap();
    let old = job();
    let id = ReplicaId::of(&old);
    Notes::of(0_u32).grow(3 << 20).get().unwrap();
    let before = grow_all(&old, 1);
    let new = job();
    wait_until("both jobs have their host", || settled(&Service::of(&new)).len() == 2);
    assert!(id.is_running().unwrap() && old.drain(PATIENCE));
    assert_eq!(grow_all(&new, 0), before);
    wait_until("the job has ended", || !id.is_running().unwrap());
}

#[test]
fn a_leaving_caller_interrupts_no_change_at_another_replica() {
    let folder = tempfile::tempdir().unwrap();
    let steps = Arc::new(AtomicU64::new(0));
    let [client] = start(folder.path(), ["v1"]);
    let host = settings(folder.path(), "v2").provide(steps.clone()).init().unwrap();
    settled(&Service::of(&host));
    let _entered = client.enter();
    let notes = Notes::of(0_u32);
    let change = notes.grow_twice().cancel_on_drop();
    wait_until("the change starts", || steps.load(Ordering::SeqCst) == 1);
    drop(change);
    // It follows the withdrawal on the same link.
    Notes::of(1_u32).grow(0).get().unwrap();
    steps.store(2, Ordering::SeqCst);
    assert_eq!(notes.grow(0).get(), Ok(2));
}

#[test]
fn a_stuck_call_costs_no_other_entity_its_state() {
    let folder = tempfile::tempdir().unwrap();
    let steps = Arc::new(AtomicU64::new(0));
    let old = settings(folder.path(), "v1").provide(steps.clone()).init().unwrap();
    // So many that some share the partition of the stuck entity.
    let grow = || actinic::get((1..1_000_u32).map(|key| Notes::of(key).grow(1)).collect::<Vec<_>>()).unwrap();
    grow();
    Notes::of(0_u32).grow_twice();
    wait_until("the call is stuck", || steps.load(Ordering::SeqCst) == 1);
    let new = settings(folder.path(), "v2").init().unwrap();
    wait_until("the other partitions have moved", || Service::of(&new).status().unwrap().replicas[1].partitions == 127);
    assert!(!old.drain(Duration::from_millis(100)));
    // After a failed drain, a call can still go to the ended replica and be lost, until the new one has noticed the end.
    assert_eq!(settled(&Service::of(&new)), [128]);
    let _entered = new.enter();
    assert_eq!((grow(), Notes::of(0_u32).grow(0).get()), (vec![2; 999], Ok(0)));
}

#[test]
fn replicas_that_all_drain_leave_no_state_behind() {
    let folder = tempfile::tempdir().unwrap();
    let replicas = start(folder.path(), ["v1"; 3]);
    grow_all(&replicas[0], 1);
    std::thread::scope(|scope| {
        for rt in replicas {
            drop(scope.spawn(|| assert!(rt.drain(PATIENCE))));
        }
    });
    assert_eq!(grow_all(&start(folder.path(), ["v1"])[0], 0), [0; KEYS as usize]);
}
