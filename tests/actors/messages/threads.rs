//! Tests of the threads of message-style actors: their own threads, and blocked shared ones.

use actinic::{prelude::*, spawn_actor, spawn_actor_with, ActorRef, SpawnOptions};
use actix::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    eventually, in_system,
    kit::{test, Gate, PATIENCE},
    sum, Add, Block, Sum,
};

/// Starts actors with their own threads in its handler.
struct Parent(Vec<ActorRef<Sum>>);

impl Actor for Parent {
    type Context = Context<Self>;
}

impl Supervised for Parent {}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "usize")]
struct Spawn;

#[remote_message]
impl Handler<Spawn> for Parent {
    type Result = usize;

    fn handle(&mut self, _: Spawn, _ctx: &mut Context<Self>) -> usize {
        let child = || spawn_actor_with(SpawnOptions::new().own_thread(), sum).unwrap();
        self.0.extend((0..4).map(|_| child()));
        self.0.len()
    }
}

#[test]
fn a_handler_may_start_actors_with_their_own_threads() {
    test(|| {
        let _rt = Runtime::builder().num_cpus(1).init().unwrap();
        let parents: Vec<_> = (0..4).map(|_| spawn_actor(|| Parent(Vec::new())).unwrap()).collect();
        in_system(async {
            for parent in &parents {
                assert_eq!(parent.send(Spawn).await.unwrap(), 4);
            }
        });
    });
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
struct Thread;

#[remote_message]
impl Handler<Thread> for Sum {
    type Result = u64;

    fn handle(&mut self, _: Thread, _ctx: &mut Context<Self>) -> u64 {
        let task = std::fs::read_link("/proc/thread-self").unwrap();
        task.file_name().unwrap().to_str().unwrap().parse().unwrap()
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_thread_of_an_actor_ends_with_it() {
    test(|| {
        let _rt = Runtime::builder().num_cpus(1).init().unwrap();
        for _ in 0..3 {
            let actor = spawn_actor_with(SpawnOptions::new().own_thread(), sum).unwrap();
            let thread = in_system(actor.send(Thread)).unwrap();
            let thread = std::path::PathBuf::from(format!("/proc/self/task/{thread}"));
            assert!(thread.exists());
            drop(actor);
            eventually("the thread has ended", || !thread.exists());
        }
    });
}

#[remote]
struct Phoenix;

#[remote]
impl Phoenix {
    fn new() -> Self {
        Self
    }

    fn fall(&mut self) -> u32 {
        panic!("it falls")
    }

    fn rise(&mut self) -> u32 {
        1
    }
}

// Guarantee: Message-style actors that block delay no restart of others.
#[test]
fn blocked_message_style_actors_delay_no_restart() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).init().unwrap();
        let gate = Gate::new();
        let blocked: Vec<_> = (0..8).map(|_| spawn_actor(sum).unwrap()).collect();
        for actor in &blocked {
            actor.do_send(Block(gate));
        }
        gate.wait_for(2);
        let actors: Vec<_> = (0..4).map(|_| Phoenix::options().max_restarts(-1).remote()).collect();
        for actor in &actors {
            assert!(rt.get_timeout(&actor.fall(), PATIENCE).is_err());
            assert_eq!(rt.get_timeout(&actor.rise(), PATIENCE).unwrap(), 1);
        }
        gate.open();
        in_system(async { assert_eq!(blocked[0].send(Add(1)).await.unwrap(), 101) });
    });
}

/// Takes some time for each message, and records its drop.
struct Flushing(std::sync::Arc<std::sync::atomic::AtomicBool>);

impl Actor for Flushing {
    type Context = Context<Self>;
}

impl Supervised for Flushing {}

impl Drop for Flushing {
    fn drop(&mut self) {
        self.0.store(true, std::sync::atomic::Ordering::SeqCst);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Work(std::sync::mpsc::Sender<()>);

impl Handler<Work> for Flushing {
    type Result = ();

    fn handle(&mut self, Work(started): Work, _ctx: &mut Context<Self>) {
        started.send(()).unwrap();
        std::thread::sleep(Duration::from_millis(150));
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct StopSystem;

impl Handler<StopSystem> for Flushing {
    type Result = ();

    fn handle(&mut self, _: StopSystem, _ctx: &mut Context<Self>) {
        System::current().stop();
    }
}

#[test]
fn a_shutdown_waits_for_a_handler_and_drops_its_state() {
    for options in [SpawnOptions::new(), SpawnOptions::new().own_thread()] {
        let rt = Runtime::init().unwrap();
        let is_dropped = std::sync::Arc::default();
        let (started, has_started) = std::sync::mpsc::channel();
        let flag = std::sync::Arc::clone(&is_dropped);
        let actor = spawn_actor_with(options, move || Flushing(std::sync::Arc::clone(&flag))).unwrap();
        actor.address().unwrap().do_send(Work(started));
        has_started.recv().unwrap();
        rt.shutdown();
        assert!(is_dropped.load(std::sync::atomic::Ordering::SeqCst));
    }
}

#[remote]
fn seven() -> u64 {
    7
}

// Guarantee: A handler that stops its Actix system ends only message-style actors.
#[test]
fn a_handler_that_stops_its_system_ends_no_other_part() {
    let rt = Runtime::builder().num_cpus(2).init().unwrap();
    let stopping = spawn_actor(|| Flushing(std::sync::Arc::default())).unwrap();
    stopping.address().unwrap().do_send(StopSystem);
    eventually("the actor has ended", || !stopping.address().unwrap().connected());
    // The scheduler is an Actix actor, too.
    assert_eq!(rt.get_timeout(seven.options().num_cpus(2).remote(), Duration::from_secs(20)).unwrap(), 7);
    eventually("a new actor answers", || {
        let sum = spawn_actor(|| Sum { value: 0, restarted: 0 }).unwrap();
        futures::executor::block_on(sum.address().unwrap().send(Add(2))).is_ok()
    });
}
