//! Hooks and Actix handlers use the resources of their actor as methods do.

use actinic::{cluster::Cluster, prelude::*, spawn_actor, spawn_remote_actor, ActorRef, SpawnOptions};
use actix::{Actor, Context, Handler, Message, ResponseFuture, Supervised};
use futures::executor::block_on;
use serde::{Deserialize, Serialize};

use crate::{both, processes::PATIENCE};

#[remote]
fn flush() {}

#[remote]
struct Flusher;

#[remote]
impl Flusher {
    fn new() -> Self {
        Self
    }

    fn ping(&self) {}

    #[hook]
    fn stopping(&mut self) {
        flush.remote().get().unwrap();
    }
}

#[derive(Serialize, Deserialize)]
struct Plain;

impl Actor for Plain {
    type Context = Context<Self>;
}

impl Supervised for Plain {}

/// Asks for the GPUs before and after a task.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "[Vec<u32>; 2]")]
struct Gpus;

#[remote_message]
impl Handler<Gpus> for Plain {
    type Result = ResponseFuture<[Vec<u32>; 2]>;

    fn handle(&mut self, _: Gpus, _ctx: &mut Context<Self>) -> Self::Result {
        let before = actinic::gpu_ids();
        Box::pin(async move {
            flush.remote().await.unwrap();
            [before, actinic::gpu_ids()]
        })
    }
}

#[remote]
fn ask(actor: ActorRef<Plain>) {
    block_on(actor.send(Gpus)).unwrap();
}

both! {
    fn a_stopping_actor_lends_its_cpus(rt: Runtime) {
        let cpus = rt.cluster_resources().of("CPU").units() as usize;
        let all: Vec<_> = (0..cpus).map(|_| Flusher::options().num_cpus(1).remote()).collect();
        all.iter().for_each(|actor| actor.ping().get_timeout(PATIENCE).unwrap());
        all[0].stop().get_timeout(PATIENCE).unwrap();
    }
}

#[test]
fn a_plain_actor_knows_its_gpus() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 1.0)]]).unwrap();
    for rt in [crate::on_cluster(&cluster), Runtime::builder().num_gpus(1.0).init().unwrap()] {
        let _entered = rt.enter();
        let actor = spawn_remote_actor(SpawnOptions::new().num_gpus(1), Plain).unwrap();
        assert_eq!(block_on(actor.send(Gpus)).unwrap(), [[0], [0]]);
    }
}

#[test]
fn a_task_lends_its_cpu_while_it_asks_a_plain_actor() {
    let _rt = Runtime::builder().num_cpus(1).init().unwrap();
    ask.remote(spawn_actor(|| Plain).unwrap()).get_timeout(PATIENCE).unwrap();
}
