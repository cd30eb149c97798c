//! Hooks and Actix handlers use the resources of their actor as methods do.

use actinic::{cluster::Cluster, prelude::*, spawn_actor, spawn_remote_actor, ActorRef, SpawnOptions};
use actix::{Actor, Context, Handler, Message, ResponseFuture, Supervised};
use futures::executor::block_on;
use serde::{Deserialize, Serialize};

use crate::{both, processes::PATIENCE, Notes, NotesHandle};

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
    // Guarantee: The hook `stopping` and the `Drop` of a state lend the actor's CPUs while they wait. So does a task that blocks on
    // `ActorRef::send`, but not on an `Addr` or a `Recipient`.
    // Also tested by `a_task_lends_its_cpu_while_it_asks_a_plain_actor`.
    fn a_stopping_actor_lends_its_cpus(rt: Runtime) {
        let cpus = rt.cluster_resources().of("CPU").units() as usize;
        let all: Vec<_> = (0..cpus).map(|_| Flusher::options().num_cpus(1).remote()).collect();
        for actor in &all {
            actor.ping().get_timeout(PATIENCE).unwrap();
        }
        all[0].stop().get_timeout(PATIENCE).unwrap();
    }
}

// Guarantee: `gpu_ids` works in the handlers, response futures and context of a plain Actix actor, but not in spawned threads or tokio
// tasks.
#[test]
fn a_plain_actor_knows_its_gpus() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 1.0)]]).unwrap();
    for rt in [crate::on_cluster(&cluster), Runtime::builder().num_gpus(1.0).storage("control-store").init().unwrap()] {
        let _entered = rt.enter();
        let actor = spawn_remote_actor(SpawnOptions::new().num_gpus(1), Plain).unwrap();
        assert_eq!(block_on(actor.send(Gpus)).unwrap(), [[0], [0]]);
    }
}

#[test]
fn a_task_lends_its_cpu_while_it_asks_a_plain_actor() {
    let _rt = Runtime::builder().num_cpus(1).storage("control-store").init().unwrap();
    ask.remote(spawn_actor(|| Plain).unwrap()).get_timeout(PATIENCE).unwrap();
}

#[remote]
struct Waiter;

#[remote]
impl Waiter {
    fn new(notes: NotesHandle, awaited: Vec<ObjectRef<()>>) -> Self {
        Self.wait(notes, awaited);
        Self
    }

    fn wait(&self, notes: NotesHandle, awaited: Vec<ObjectRef<()>>) {
        for object in awaited {
            notes.add("waits").get().unwrap();
            let is_cancelled = object.get().is_err_and(|error| error.is_cancelled());
            notes.add(format!("cancelled: {is_cancelled}")).get().unwrap();
        }
    }

    async fn never(&self) {
        std::future::pending().await
    }
}

#[test]
fn a_killed_actor_that_waits_in_get_frees_its_gpu() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 1.0)]]).unwrap();
    for rt in [crate::on_cluster(&cluster), Runtime::builder().num_gpus(1.0).storage("control-store").init().unwrap()] {
        let _entered = rt.enter();
        let nothing = Vec::<ObjectRef<()>>::new();
        let source = Waiter::remote(Notes::remote(), nothing.clone());
        let never = vec![source.never()];
        for in_constructor in [&nothing, &never] {
            let notes = Notes::remote();
            let actor = Waiter::options().num_gpus(1).remote(&notes, in_constructor.clone());
            actor.wait(&notes, never.clone());
            notes.wait_for(1);
            actor.kill();
            flush.options().num_gpus(1).remote().get_timeout(PATIENCE).unwrap();
        }
        source.kill();
    }
}

both! {
    fn the_get_of_a_killed_actor_is_cancelled(_rt: Runtime) {
        let (notes, nothing) = (Notes::remote(), Vec::<ObjectRef<()>>::new());
        let [source, actor] = [false, true].map(|is_here| Waiter::options().in_process(is_here).remote(&notes, nothing.clone()));
        actor.wait(&notes, vec![source.never()]);
        notes.wait_for(1);
        actor.kill();
        assert_eq!(notes.wait_for(2)[1], "cancelled: true");
        source.kill();
    }
}
