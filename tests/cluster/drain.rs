//! Tests of the drain of a node.

use crate::control_tables::Tables;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use actinic::{
    cluster::{drain_node, Caller, Cluster, DrainError},
    prelude::*,
};
use actinic_actors::{core_worker::connect::ask, core_worker::connect::node_of};
use serde::{Deserialize, Serialize};

use crate::{
    nodes::nothing_is_left,
    processes::{connect, here, holds, let_go, parent_of, wait_until, PATIENCE},
};

const BRIEF: Duration = Duration::from_secs(1);

#[remote]
#[derive(Serialize, Deserialize)]
struct Tally(u64);

#[remote]
impl Tally {
    fn new() -> Self {
        Self(0)
    }

    fn count(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    fn node(&self) -> u32 {
        parent_of(std::process::id())
    }

    fn crash(&mut self) {
        panic!("on purpose");
    }
}

#[remote]
struct Opaque;

#[remote]
impl Opaque {
    fn new() -> Self {
        Self
    }

    fn ping(&self) {}
}

#[remote(max_retries = 0)]
fn filled(value: u64) -> Vec<u64> {
    vec![value; 200_000]
}

#[remote(max_retries = 0)]
fn count_often(tally: TallyHandle, calls: usize) -> Result<Vec<u64>, TaskError> {
    (0..calls).map(|_| tally.count().get()).collect()
}

/// Three nodes. Only the last one has the resource `x`, and only the head has `head`.
fn cluster() -> Cluster {
    Cluster::with_resources(&[&[("CPU", 2.0), ("head", 4.0)], &[("CPU", 2.0)], &[("CPU", 2.0), ("x", 8.0)]]).unwrap()
}

fn blocked(result: Result<(), DrainError>) -> String {
    assert!(matches!(result, Err(DrainError::Blocked(_))), "{result:?}");
    result.unwrap_err().to_string()
}

// Guarantee: An actor moves with its state if that implements `Serialize` and `Deserialize`; it needs no checkpoints. No call fails, is
// lost or runs twice, and the move is no restart.
// Also tested by `a_detached_actor_moves_again_after_a_takeover`, `an_actor_moves_with_an_object_of_its_constructor`.
#[test]
fn actors_move_with_their_state_while_they_are_called() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let on_x = || Tally::options().resource("x", 1.0);
    let tallies = [
        on_x().max_restarts(1).remote(),
        on_x().checkpoint_every(7).remote(),
        on_x().lifetime(Lifetime::Detached).name("t").remote(),
    ];
    for tally in &tallies {
        assert_eq!(rt.get(tally.node()).unwrap(), cluster.pids()[2]);
    }
    let next = cluster.add_node_apart(&[("CPU", 2.0), ("x", 8.0)]).unwrap().pid();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for tally in &tallies {
            scope.spawn(|| {
                let _entered = rt.enter();
                let mut counts = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let other = count_often.options().resource("head", 1.0).remote(tally.clone(), 20);
                    counts.extend(rt.get((0..50).map(|_| tally.count()).collect::<Vec<_>>()).unwrap());
                    counts.extend(other.get().unwrap());
                }
                counts.sort_unstable();
                assert_eq!(counts, (1..=counts.len() as u64).collect::<Vec<_>>());
            });
        }
        let drained = cluster.nodes()[2].drain(PATIENCE);
        is_over.store(true, Ordering::Relaxed);
        drained.unwrap();
    });
    for tally in &tallies {
        assert_eq!(rt.get(tally.node()).unwrap(), next);
    }
    assert_eq!(rt.actor_restarts(), 0);
    rt.get(tallies[0].crash()).unwrap_err();
    assert_eq!(rt.get(tallies[0].count()).unwrap(), 1, "a restart without checkpoints runs the constructor");
}

// Guarantee: Other nodes keep the objects that had no other copy, so no task runs again.
// Also tested by `a_node_stays_until_a_lasting_node_has_its_objects`.
#[test]
fn objects_without_lineage_survive_two_drains() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let objects: Vec<_> = (0..20).map(|value| filled.options().resource("x", 1.0).remote(value)).collect();
    rt.wait(&objects, objects.len(), None).unwrap();
    for _ in 0..2 {
        cluster.add_node(&[("CPU", 1.0)]).unwrap();
    }
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    cluster.nodes()[1].drain(PATIENCE).unwrap();
    for (value, object) in (0..).zip(objects) {
        assert_eq!(rt.get(object).unwrap(), vec![value; 200_000]);
    }
    for node in [0, 3, 4] {
        nothing_is_left(&cluster.nodes()[node].card);
    }
}

// Guarantee: A node that is drained lets its running tasks end. It starts only work that is bound to it or to its bundles.
#[test]
fn a_drain_waits_for_running_tasks_and_starts_no_others() {
    let mut cluster = cluster();
    let folder = tempfile::tempdir().unwrap();
    let rt = connect(cluster.address());
    let running = holds.options().resource("x", 1.0).max_retries(0).remote(folder.path().to_owned());
    wait_until("it runs", || !here(folder.path()).is_empty());
    wait_until("it is reported", || blocked(cluster.nodes()[2].drain(BRIEF)).contains("are running"));
    let head = node_of(cluster.address()).unwrap();
    wait_until("no task counts as waiting", || ask(&head, Caller::Status).unwrap().unschedulable.is_empty());
    let spread = || Tally::options().scheduling_strategy(SchedulingStrategy::Spread).remote();
    let tallies: Vec<_> = (0..6).map(|_| spread()).collect();
    assert!(tallies.iter().all(|tally| rt.get(tally.node()).unwrap() != cluster.pids()[2]));
    let_go(folder.path());
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    rt.get(running).unwrap();
}

// Guarantee: A draining node accepts no new driver. The driver takes another node of its machine.
#[test]
fn a_new_driver_avoids_a_draining_node() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let opaque = Opaque::options().resource("x", 1.0).remote();
    rt.get(opaque.ping()).unwrap();
    let node = &mut cluster.nodes()[2];
    wait_until("it drains", || blocked(node.drain(BRIEF)).contains("actor"));
    let newcomer = connect(&node.card.address);
    opaque.kill();
    node.drain(PATIENCE).unwrap();
    assert!(newcomer.kv_put("outlives", "the node", true).unwrap());
}

// Guarantee: If the node crashes or is stopped before its drain is complete, the drain fails with `DrainError::Interrupted`.
#[test]
fn a_drain_succeeds_only_if_its_node_has_completed_it() {
    for (via, is_killed) in [(0, true), (2, true), (0, false)] {
        let mut cluster = cluster();
        let rt = connect(cluster.address());
        let opaque = Opaque::options().resource("x", 1.0).remote();
        rt.get(opaque.ping()).unwrap();
        let [via, own] = [via, 2].map(|index| node_of(&cluster.nodes()[index].card.address).unwrap());
        let node = ask(&own, Caller::Status).unwrap().nodes[0].spec.id;
        let drained = drain_node(&via, node, PATIENCE, |_| match is_killed {
            true => drop(cluster.nodes()[2].kill()),
            false => opaque.kill(),
        });
        assert!(matches!((is_killed, &drained), (true, Err(DrainError::Interrupted)) | (false, Ok(()))), "{drained:?}");
    }
}

// Guarantee: The node does not end while something would be lost, and reports what that is. A drain can be cancelled.
// Also tested by `an_actor_stays_if_its_state_cannot_be_decoded`, `an_actor_stays_while_a_move_would_lose_its_callbacks`,
// `the_only_replica_of_the_control_store_is_not_drained`, `a_node_is_drained_by_the_beginning_of_its_id`.
#[test]
fn a_drain_names_what_would_be_lost_and_can_be_cancelled() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let opaque = Opaque::options().resource("x", 1.0).name("cache").remote();
    rt.get(opaque.ping()).unwrap();
    wait_until("it is reported", || blocked(cluster.nodes()[2].drain(BRIEF)).contains("which no other node has"));
    cluster.add_node(&[("CPU", 1.0), ("x", 1.0), ("y", 1.0)]).unwrap();
    wait_until("it is reported", || blocked(cluster.nodes()[2].drain(BRIEF)).contains("Opaque 'cache' cannot move"));
    wait_until("it is reported", || blocked(cluster.nodes()[0].drain(BRIEF)).contains("the driver of job"));
    let head = node_of(cluster.address()).unwrap();
    for node in ask(&head, Caller::Status).unwrap().nodes {
        ask(&head, Caller::Drain { node: node.spec.id, is_on: false }).unwrap();
    }
    rt.get_timeout(filled.options().resource("x", 2.0).remote(1), PATIENCE).unwrap();
    rt.get(opaque.ping()).unwrap();
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Guardian;

#[remote]
impl Guardian {
    fn new(tally: TallyHandle, has_timer: bool) -> Self {
        match has_timer {
            true => tally.start_interval("beat", BRIEF, |tally| tally.count()),
            false => tally.raw().on_death(drop),
        }
        Self
    }

    fn ping(&self) {}
}

#[test]
fn an_actor_stays_while_a_move_would_lose_its_callbacks() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let tally = Tally::options().resource("head", 1.0).remote();
    let guardians =
        [true, false].map(|has_timer| Guardian::options().resource("x", 1.0).remote(tally.clone(), has_timer));
    rt.get(guardians.each_ref().map(|guardian| guardian.ping())).unwrap();
    cluster.add_node(&[("CPU", 1.0), ("x", 2.0)]).unwrap();
    for reason in ["has set timers", "on_death"] {
        wait_until(reason, || blocked(cluster.nodes()[2].drain(BRIEF)).contains(reason));
    }
    tally.kill();
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    rt.get(guardians.each_ref().map(|guardian| guardian.ping())).unwrap();
}

/// Counts the ticks of its own timer, in its state and in another actor.
#[remote]
#[derive(Serialize, Deserialize)]
struct Metronome(u64, TallyHandle);

#[remote]
impl Metronome {
    fn new(tally: TallyHandle) -> Self {
        Self(0, tally)
    }

    #[hook]
    fn started(&mut self) {
        MetronomeHandle::current().unwrap().start_interval("tick", Duration::from_millis(1), |own| own.tick().0);
    }

    fn tick(&mut self) -> (u64, u64) {
        self.0 += 1;
        (self.0, self.1.count().get().unwrap())
    }
}

// Guarantee: The timers that `started` has set pause while the state is saved, and `started` sets them again on the new node.
// Also tested by `the_host_resumes_its_timers_after_a_late_state`.
#[test]
fn an_actor_moves_with_the_timers_of_started() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let metronome = Metronome::options().resource("x", 1.0).remote(Tally::options().resource("head", 1.0).remote());
    rt.get(metronome.tick()).unwrap();
    cluster.add_node(&[("CPU", 1.0), ("x", 1.0)]).unwrap();
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    let mut last = rt.get(metronome.tick()).unwrap().0;
    wait_until("the timer ticks on the new node", || {
        let (own, seen) = rt.get(metronome.tick()).unwrap();
        assert_eq!(own, seen);
        own > std::mem::replace(&mut last, own) + 1
    });
}

/// Its encoding lacks a field that its decoding needs.
#[remote]
#[derive(Serialize, Deserialize)]
struct Forgetful {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
}

#[remote]
impl Forgetful {
    fn new() -> Self {
        Self { tags: Vec::new() }
    }

    fn count(&self) -> usize {
        self.tags.len()
    }
}

#[test]
fn an_actor_stays_if_its_state_cannot_be_decoded() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let actor = Forgetful::options().resource("x", 1.0).remote();
    rt.get(actor.count()).unwrap();
    cluster.add_node(&[("CPU", 1.0), ("x", 1.0)]).unwrap();
    wait_until("it is reported", || blocked(cluster.nodes()[2].drain(BRIEF)).contains("cannot be decoded"));
    assert_eq!(rt.get(actor.count()).unwrap(), 0);
}

#[test]
fn the_only_replica_of_the_control_store_is_not_drained() {
    let mut cluster = Cluster::local(2).unwrap();
    wait_until("it is reported", || blocked(cluster.nodes()[0].drain(BRIEF)).contains("control store"));
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Forwarder(TallyHandle);

#[remote]
impl Forwarder {
    fn new(tally: TallyHandle) -> Self {
        Self(tally)
    }

    fn forward(&self) -> u32 {
        drop(self.0.count());
        std::process::id()
    }
}

// Guarantee: The calls that an actor has made still run after its move, or after its last handle is dropped. A `Queue` moves while no
// operation waits in it.
// Also tested by `a_queue_moves_with_its_items`.
#[test]
fn calls_of_an_actor_outlast_its_move_and_its_end() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    // It starts only when a node with this resource joins, so the calls wait in the processes of their callers.
    let tally = Tally::options().resource("late", 1.0).remote();
    let [moved, dropped] = ["x", "head"].map(|at| Forwarder::options().resource(at, 1.0).remote(tally.clone()));
    let first_host = rt.get(moved.forward()).unwrap();
    let end = dropped.raw().watch();
    drop((dropped.forward(), dropped));
    end.get_timeout(PATIENCE).unwrap();
    cluster.add_node(&[("CPU", 1.0), ("x", 1.0)]).unwrap();
    wait_until("only its old worker is left", || blocked(cluster.nodes()[2].drain(BRIEF)).contains("workers"));
    assert_ne!(rt.get(moved.forward()).unwrap(), first_host);
    cluster.add_node(&[("CPU", 1.0), ("late", 1.0)]).unwrap();
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    let mut own = 0;
    wait_until("all three calls have run", || {
        own += 1;
        rt.get(tally.count()).unwrap() == own + 3
    });
}

#[test]
fn a_queue_moves_with_its_items() {
    let mut cluster = cluster();
    let _rt = connect(cluster.address());
    // Actors without demands are spread over the nodes.
    let queues = [(); 3].map(|()| actinic::util::Queue::<u64>::new(2));
    for queue in &queues {
        for item in 1..=2 {
            queue.put(item).unwrap();
        }
    }
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    for queue in queues {
        assert!(queue.put_timeout(3, Duration::ZERO).is_err(), "it is still full");
        assert_eq!([(); 2].map(|()| queue.get().unwrap()), [1, 2]);
    }
}

#[test]
fn a_detached_actor_moves_again_after_a_takeover() {
    let plain = [("CPU", 1.0)];
    let with_x = [("CPU", 1.0), ("x", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(5).start(&[&plain, &plain, &with_x, &plain, &plain]).unwrap();
    let rt = connect(&cluster.nodes()[1].card.address.clone());
    let tally = Tally::options().resource("x", 1.0).lifetime(Lifetime::Detached).name("t").remote();
    assert_eq!(rt.get(tally.count()).unwrap(), 1);
    cluster.nodes()[0].drain(PATIENCE).unwrap();
    let next = cluster.add_node(&with_x).unwrap().pid();
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    assert_eq!((rt.get(tally.count()).unwrap(), rt.get(tally.node()).unwrap()), (2, next));
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Holder(Option<ObjectRef<u64>>);

#[remote]
impl Holder {
    fn new() -> Result<Self, actinic::Error> {
        Ok(Self(Some(actinic::put(7)?)))
    }

    fn take(&mut self) -> Result<u64, TaskError> {
        self.0.take().map_or(Ok(0), |object| object.get())
    }
}

#[test]
fn an_actor_moves_with_an_object_of_its_constructor() {
    let mut cluster = cluster();
    let rt = connect(cluster.address());
    let holder = Holder::options().resource("x", 1.0).remote();
    let is_alive = |actor: &actinic_gcs::spec::ActorInfo| actor.state == actinic::state::ActorState::Alive;
    wait_until("its constructor has run", || rt.list_actors().unwrap().iter().any(is_alive));
    cluster.add_node(&[("CPU", 1.0), ("x", 1.0)]).unwrap();
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    assert_eq!(rt.get(holder.take()).unwrap(), 7);
}

/// Records each run of its hook `stopping` in a folder.
#[remote]
#[derive(Serialize, Deserialize)]
struct Flusher(std::path::PathBuf);

#[remote]
impl Flusher {
    fn new(folder: std::path::PathBuf) -> Self {
        Self(folder)
    }

    #[hook]
    fn stopping(&mut self) {
        crate::nodes::note(&self.0, "flush");
    }

    fn ping(&self) {}
}

#[test]
fn a_move_does_not_run_the_hook_stopping() {
    let mut cluster = cluster();
    let folder = tempfile::tempdir().unwrap();
    let rt = connect(cluster.address());
    let flusher = Flusher::options().resource("x", 1.0).remote(folder.path().to_owned());
    rt.get(flusher.ping()).unwrap();
    cluster.add_node(&[("CPU", 2.0), ("x", 8.0)]).unwrap();
    cluster.nodes()[2].drain(PATIENCE).unwrap();
    rt.get(flusher.stop()).unwrap();
    assert_eq!(crate::nodes::runs(folder.path(), "flush"), 1);
}
