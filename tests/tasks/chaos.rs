//! Tests of `actinic::chaos`: each fault has the effect that its documentation describes.

use std::time::Instant;

use actinic::{
    chaos::{Chaos, Fault},
    cluster::Cluster,
    message::AskError,
    prelude::*,
    spawn_actor, RuntimeBuilder, TaskErrorKind,
};
use actix::prelude::*;
use serde::{Deserialize, Serialize};

use crate::processes::{has_ended, parent_of, wait_until, PATIENCE};

#[remote]
fn worker() -> u32 {
    std::process::id()
}

#[remote]
async fn nothing_later() {}

#[remote]
struct Clicker(u64);

#[remote]
impl Clicker {
    fn new() -> Self {
        Self(0)
    }

    fn click(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    async fn read(&self) -> u64 {
        self.0
    }
}

fn on_cluster(cluster: &Cluster, plan: &Chaos) -> Runtime {
    Runtime::builder().address(cluster.address()).chaos(plan).init().unwrap()
}

#[test]
fn a_rule_without_a_call_is_reported() {
    let plan = Chaos::with_seed(0).at_call("worker", 9, Fault::Panic).at_call("wroker", 1, Fault::Panic);
    let rt = Runtime::builder().chaos(&plan).init().unwrap();
    rt.get(worker.remote()).unwrap();
    assert_eq!(plan.unmatched(&rt).unwrap(), ["wroker"]);
}

fn numbers(plan: &Chaos, rt: &Runtime) -> Vec<u64> {
    plan.injected(rt).unwrap().into_iter().map(|injection| injection.number).collect()
}

// Guarantee: The calls of a rule are numbered across all processes. The same seed gives the same numbers a fault, embedded and on a
// cluster.
// Also tested by `calls_are_counted_across_lost_workers`.
#[test]
fn panics_and_delays_hit_the_same_calls_on_both_runtimes() {
    let delay = Duration::from_millis(200);
    let run = |builder: RuntimeBuilder| {
        let plan = Chaos::with_seed(3)
            .with_probability("worker", 0.3, Fault::Panic)
            .at_call("nothing_later", 1, Fault::Delay(delay))
            .at_call("Clicker.read", 2, Fault::Panic);
        let rt = builder.chaos(&plan).init().unwrap();
        let failed: Vec<u64> = (1..=30).filter(|_| worker.remote().get().is_err()).collect();
        let began = Instant::now();
        nothing_later.remote().get().unwrap();
        assert!(began.elapsed() >= delay);
        let clicker = Clicker::remote();
        assert_eq!(clicker.read().get().unwrap(), 0);
        assert!(clicker.read().get().unwrap_err().to_string().contains("actinic::chaos"));
        assert_eq!(numbers(&plan, &rt), [&failed[..], &[1, 2]].concat());
        failed
    };
    let cluster = Cluster::local(1).unwrap();
    let failed = run(Runtime::builder());
    assert!(!failed.is_empty() && failed == run(Runtime::builder().address(cluster.address())));
}

#[test]
fn calls_are_counted_across_lost_workers() {
    let cluster = Cluster::local(1).unwrap();
    let plan = Chaos::with_seed(0);
    let plan = plan.every("worker", 2, Fault::LoseWorker).at_call("Clicker.click", 3, Fault::LoseResult);
    let rt = on_cluster(&cluster, &plan);
    let once = || worker.options().max_retries(0).remote().get();
    assert!(once().is_ok());
    assert!(matches!(once().unwrap_err().kind(), TaskErrorKind::WorkerLost { .. }));
    assert!(once().is_ok() && worker.remote().get().is_ok());
    let clicker = Clicker::options().max_restarts(1).max_task_retries(1).remote();
    assert_eq!([(); 3].map(|()| clicker.click().get().unwrap()), [1, 2, 1], "the third call runs on a new state");
    assert_eq!(numbers(&plan, &rt), [2, 4, 3]);
}

// Guarantee: A call can lose its worker, its result, its node or its connections. A message can be dropped before or after its handler.
// Also tested by `lost_connections_lose_and_repeat_no_call`, `a_dropped_message_does_not_run_and_a_dropped_answer_does`.
#[test]
fn a_call_loses_its_node_and_runs_on_another() {
    let cluster = Cluster::with_resources(&[&[("CPU", 0.0)], &[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = on_cluster(&cluster, &Chaos::with_seed(0).at_call("worker", 1, Fault::LoseNode));
    let survivor = parent_of(rt.get_timeout(worker.remote(), PATIENCE).unwrap());
    let is_lost = |node: &u32| *node != survivor && *node != cluster.pids()[0];
    wait_until("the other node has ended", || cluster.pids().into_iter().filter(is_lost).all(has_ended));
}

#[test]
fn lost_connections_lose_and_repeat_no_call() {
    let mut cluster = Cluster::local(1).unwrap();
    cluster.add_node_apart(&[("far", 1.0)]).unwrap();
    let plan = Chaos::with_seed(0).every("Clicker.click", 20, Fault::LoseConnections);
    let rt = on_cluster(&cluster, &plan);
    let clicker = Clicker::options().resource("far", 1.0).remote();
    let clicks: Vec<_> = (0..200).map(|_| clicker.click()).collect();
    assert_eq!(rt.get_timeout(&clicks, PATIENCE).unwrap(), (1..=200).collect::<Vec<u64>>());
    assert_eq!(numbers(&plan, &rt).len(), 10);
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
struct Knock;

struct Door(u64);

impl Actor for Door {
    type Context = Context<Self>;
}

impl Supervised for Door {}

#[remote_message]
impl Handler<Knock> for Door {
    type Result = u64;

    fn handle(&mut self, _: Knock, _: &mut Context<Self>) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[test]
fn a_dropped_message_does_not_run_and_a_dropped_answer_does() {
    let plan = Chaos::with_seed(0).at_call("Knock", 1, Fault::DropMessage).at_call("Knock", 2, Fault::DropAnswer);
    let _rt = Runtime::builder().chaos(&plan).init().unwrap();
    let door = spawn_actor(|| Door(0)).unwrap();
    let answers = [(); 3].map(|()| System::new().block_on(door.send(Knock)));
    assert!(matches!(answers, [Err(AskError::Lost { .. }), Err(AskError::Lost { .. }), Ok(2)]), "{answers:?}");
}

// Guarantee: Chaos reaches a plain actor through its `Addr`, and reports a rule without a call.
// Also tested by `a_rule_without_a_call_is_reported`.
#[actix::test]
async fn faults_reach_an_actor_through_its_addr() {
    type Start = fn() -> Addr<Door>;
    let starts: [(Start, _); 3] = [
        (|| actinic::start(Door(0)), None),
        (|| actinic::restartable(|_| Door(0)), Some(1)),
        (|| actinic::supervise(|_| Door(0)).unwrap(), Some(1)),
    ];
    for (start, after_panic) in starts {
        let plan = Chaos::with_seed(0).at_call("Door", 2, Fault::DropMessage).at_call("*", 4, Fault::Panic);
        let rt = Runtime::builder().chaos(&plan).init().unwrap();
        let door = start();
        let mut answers = Vec::new();
        for _ in 0..5 {
            answers.push(door.send(Knock).await.ok());
        }
        assert_eq!(answers, [Some(1), None, Some(2), None, after_panic]);
        assert_eq!(numbers(&plan, &rt), [2, 4]);
    }
}

#[actix::test]
async fn a_message_has_one_number_on_either_way() {
    let plan = Chaos::with_seed(0).every("*", 1, Fault::Delay(Duration::ZERO));
    let rt = Runtime::builder().chaos(&plan).init().unwrap();
    let door = spawn_actor(|| Door(0)).unwrap();
    door.send(Knock).await.unwrap();
    door.address().unwrap().send(Knock).await.unwrap();
    let calls: Vec<String> = plan.injected(&rt).unwrap().into_iter().map(|injection| injection.call).collect();
    assert!(matches!(&calls[..], [first, second] if first.ends_with("Knock") && second.ends_with("Door")), "{calls:?}");
}

// Guarantee: A plan that needs processes is refused by an embedded runtime.
#[test]
fn a_plan_without_a_possible_effect_is_refused() {
    let refusal = |plan: Chaos| Runtime::builder().chaos(&plan).init().err().unwrap().to_string();
    assert!(refusal(Chaos::with_seed(0).at_call("worker", 1, Fault::LoseWorker)).contains("needs a cluster"));
    assert!(refusal(Chaos::with_seed(0).every("worker", 0, Fault::Panic)).contains("start at 1"));
    assert!(refusal(Chaos::with_seed(0).with_probability("*", f64::NAN, Fault::Panic)).contains("between 0 and 1"));
}
