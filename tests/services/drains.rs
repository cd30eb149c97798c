//! Actors that flush their items to an earlier actor when a drain stops them.

use std::path::PathBuf;

use actinic::{prelude::*, spawn_remote_actor, supervision::Backoff, ActorRef, SpawnOptions};
use actix::{Actor, Context, Handler, Message, Supervised};
use serde::{Deserialize, Serialize};

use crate::{append, both, lines, processes::PATIENCE, Notes};

const ITEMS: u64 = 1_000;

#[remote]
#[derive(Serialize, Deserialize)]
struct Stage {
    items: u64,
    next: Option<StageHandle>,
    file: PathBuf,
}

#[remote]
impl Stage {
    fn new(items: u64, next: Option<StageHandle>, file: PathBuf) -> Self {
        Self { items, next, file }
    }

    fn add(&mut self) {
        self.items += 1;
    }

    fn add_slowly(&mut self) {
        append(&self.file, "began");
        std::thread::sleep(Duration::from_millis(500));
        self.items += 1;
    }

    /// A restart has no effect here, and must not prevent `stopping`.
    #[hook]
    fn started(&mut self) {
        StageHandle::current().unwrap().restart();
    }

    #[hook]
    fn stopping(&mut self) {
        match &self.next {
            Some(next) => {
                for _ in 0..self.items {
                    drop(next.add());
                }
            }
            None => append(&self.file, &self.items.to_string()),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct PlainStage {
    items: u64,
    work: Duration,
    next: Option<ActorRef<PlainStage>>,
    file: PathBuf,
}

impl Actor for PlainStage {
    type Context = Context<Self>;

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        match self.next.as_ref().map(|next| next.recipient().unwrap()) {
            Some(next) => {
                for _ in 0..self.items {
                    next.do_send(Item);
                }
            }
            None => append(&self.file, &self.items.to_string()),
        }
    }
}

impl Supervised for PlainStage {}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Item;

#[remote_message]
impl Handler<Item> for PlainStage {
    type Result = ();

    fn handle(&mut self, Item: Item, _ctx: &mut Context<Self>) {
        std::thread::sleep(self.work);
        self.items += 1;
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct WriteLater;

#[remote_message]
impl Handler<WriteLater> for PlainStage {
    type Result = actix::ResponseFuture<()>;

    fn handle(&mut self, WriteLater: WriteLater, _ctx: &mut Context<Self>) -> Self::Result {
        let work = self.work;
        let file = self.file.clone();
        Box::pin(async move {
            actix::clock::sleep(work).await;
            append(&file, "written");
        })
    }
}

/// The work for one item at a slow stage. All items take longer than any fixed wait of a drain.
const SLOW_WORK: Duration = Duration::from_millis(7_000 / ITEMS);

fn drain_plain_stages(rt: Runtime, work: Duration, options: fn() -> SpawnOptions) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut stages = Vec::new();
    for _ in 0..2 {
        let stage = PlainStage { items: ITEMS, work, next: stages.last().cloned(), file: file.path().to_owned() };
        stages.push(spawn_remote_actor(options(), stage).unwrap());
    }
    assert!(rt.drain(PATIENCE));
    assert_eq!(lines(file.path()), [(2 * ITEMS).to_string()]);
}

#[test]
fn an_actor_that_loses_its_last_handle_during_a_move_stops_once() {
    let mut cluster = actinic::cluster::Cluster::local(1).unwrap();
    let rt = crate::on_cluster(&cluster);
    let seat = [("seat", 1.0)];
    cluster.add_node(&seat).unwrap();
    for node in 1..6 {
        let file = tempfile::NamedTempFile::new().unwrap();
        let stage = Stage::options().resource("seat", 1).remote(0_u64, None, file.path().to_owned());
        stage.add().get().unwrap();
        cluster.add_node(&seat).unwrap();
        let exit = stage.watch();
        drop((stage.add_slowly(), stage));
        cluster.nodes()[node].drain(PATIENCE).unwrap();
        rt.get_timeout(exit, PATIENCE).unwrap();
        assert_eq!(lines(file.path()), ["began", "2"]);
    }
}

#[test]
fn an_embedded_drain_stops_detached_actors_in_order() {
    let rt = crate::embedded();
    let file = tempfile::NamedTempFile::new().unwrap();
    let last = Stage::remote(0_u64, None, file.path().to_owned());
    let detached = Stage::options().name("first").lifetime(actinic::options::Lifetime::Detached);
    drop(detached.remote(ITEMS, Some(last), file.path().to_owned()));
    assert!(rt.drain(PATIENCE));
    assert_eq!(lines(file.path()), [ITEMS.to_string()]);
}

both! {
    fn a_drain_does_not_wait_for_a_standby(rt: Runtime) {
        let (file, cpus) = (tempfile::NamedTempFile::new().unwrap(), rt.cluster_resources().of("CPU").units() as usize);
        // An actor can lend its CPU while it starts, and the standby could take that. Memory is never lent.
        let memory = rt.cluster_resources().of("memory").units() as u64 / cpus as u64;
        let stage = || Stage::options().num_cpus(1).memory(memory).remote(0_u64, None, file.path().to_owned());
        let active: Vec<_> = (0..cpus).map(|_| stage()).collect();
        for stage in &active {
            stage.add().get().unwrap();
        }
        let _standby = stage();
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()), vec!["1"; cpus]);
    }

    fn a_drain_waits_for_a_running_callback(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (stage, path) = (Stage::remote(0_u64, None, file.path().to_owned()), file.path().to_owned());
        stage.after(Duration::ZERO, move |stage| {
            append(&path, "began");
            std::thread::sleep(Duration::from_millis(300));
            drop(stage.add());
        });
        crate::wait_until("the callback runs", || !lines(file.path()).is_empty());
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()), ["began", "1"]);
    }

    fn a_callback_can_drain_its_runtime(rt: Runtime) {
        let (file, (sender, drained)) = (tempfile::NamedTempFile::new().unwrap(), std::sync::mpsc::channel());
        let (stage, own) = (Stage::remote(0_u64, None, file.path().to_owned()), rt.clone());
        stage.on_death(move |_| sender.send(own.drain(PATIENCE)).unwrap());
        stage.kill();
        assert_eq!(drained.recv(), Ok(true));
    }

    fn a_drain_waits_for_the_response_of_an_actor_without_a_reference(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (path, work) = (file.path().to_owned(), Duration::from_millis(300));
        let stage = move || PlainStage { items: 0, work, next: None, file: path.clone() };
        actinic::spawn_actor(stage).unwrap().do_send(WriteLater);
        assert!(rt.drain(PATIENCE));
        assert!(lines(file.path()).contains(&"written".to_owned()));
    }

    fn the_stop_of_a_supervisor_lets_a_call_and_the_hook_end(rt: Runtime) {
        let (file, supervisor) = (tempfile::NamedTempFile::new().unwrap(), rt.supervisor().start().unwrap());
        let stage = Stage::options().num_cpus(0.1).supervisor(&supervisor).remote(0_u64, None, file.path().to_owned());
        let (exit, call) = (stage.watch(), stage.add_slowly());
        crate::wait_until("the call runs", || !lines(file.path()).is_empty());
        supervisor.stop();
        assert_eq!(exit.get_timeout(PATIENCE), Ok(actinic::supervision::Exit::Normal));
        assert_eq!(lines(file.path()), ["began", "1"]);
        assert_eq!(call.get(), Ok(()));
    }

    fn a_drain_waits_for_a_slow_receiver_of_a_hook(rt: Runtime) {
        drain_plain_stages(rt, SLOW_WORK, || SpawnOptions::new().own_thread().max_pending_calls(4));
    }

    // Guarantee: In a drain, the calls and messages of `stopping` and `stopped` reach the actors that stop later. If their receiver
    // passes work on to another actor, the hook must wait for that.
    // Also tested by `a_drain_delivers_what_stopped_sends_to_a_recipient`, `a_drain_waits_for_a_slow_receiver_of_a_hook`.
    fn a_drain_delivers_the_calls_of_a_hook(rt: Runtime) {
        let (file, mut stages) = (tempfile::NamedTempFile::new().unwrap(), Vec::<StageHandle>::new());
        for _ in 0..5 {
            stages.push(Stage::remote(ITEMS, stages.last().cloned(), file.path().to_owned()));
        }
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()), [(5 * ITEMS).to_string()]);
    }

    fn a_drain_delivers_what_stopped_sends_to_a_recipient(rt: Runtime) {
        drain_plain_stages(rt, Duration::ZERO, SpawnOptions::new);
    }
}

/// Passes its items to a child when it stops.
#[remote(entity)]
struct Batcher(StageHandle);

#[remote]
impl Batcher {
    fn new(file: PathBuf) -> Self {
        Self(Stage::remote(0_u64, None::<StageHandle>, file))
    }

    fn ping(&self) {}

    #[hook]
    fn stopping(&mut self) {
        self.0.add().get().unwrap();
        self.0.stop().get().unwrap();
    }
}

/// Adds an item to a shared actor when it stops.
#[remote(entity)]
struct Contributor(Option<StageHandle>);

#[remote]
impl Contributor {
    fn new(_number: u64) -> Self {
        Self(None)
    }

    fn join(&mut self, sink: StageHandle) {
        self.0 = Some(sink);
    }

    #[hook]
    fn stopping(&mut self) {
        if let Some(sink) = &self.0 {
            drop(sink.add());
        }
    }
}

both! {
    fn a_drain_delivers_the_hook_of_an_entity_to_an_actor(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sink = Stage::remote(0_u64, None::<StageHandle>, file.path().to_owned());
        rt.get((0..10).map(|number| Contributor::of(number).join(&sink)).collect::<Vec<_>>()).unwrap();
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()), ["10"]);
    }

    // Guarantee: A drain passivates entities before it stops actors, so their hooks reach these.
    // Also tested by `a_drain_delivers_the_hook_of_an_entity_to_an_actor`.
    fn a_drain_stops_an_entity_before_its_child(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        rt.get(Batcher::of(file.path().to_owned()).ping()).unwrap();
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()), ["1"]);
    }
}

#[remote]
async fn beat() {
    tokio::time::sleep(Duration::from_millis(100)).await;
}

/// One of its tasks runs at any time.
#[derive(Serialize, Deserialize)]
struct Heart(PathBuf);

impl Actor for Heart {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        actix::AsyncContext::run_interval(ctx, Duration::from_millis(40), |_, _| drop(beat.remote()));
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        append(&self.0, "stopped");
    }
}

impl Supervised for Heart {}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Ping;

#[remote_message]
impl Handler<Ping> for Heart {
    type Result = ();

    fn handle(&mut self, Ping: Ping, _ctx: &mut Context<Self>) {}
}

/// Awaits ten tasks in a row, after its answer.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Chain;

#[remote_message]
impl Handler<Chain> for Heart {
    type Result = ();

    fn handle(&mut self, Chain: Chain, ctx: &mut Context<Self>) {
        let file = self.0.clone();
        let chain = async move {
            for _ in 0..10 {
                beat.remote().await.unwrap();
            }
            append(&file, "chain");
        };
        actix::AsyncContext::spawn(ctx, actix::fut::wrap_future(chain));
    }
}

#[remote]
struct Unconnected;

#[remote]
impl Unconnected {
    fn new(file: PathBuf) -> Result<Self, String> {
        append(&file, "attempt");
        Err("connection refused".to_owned())
    }

    #[hook]
    fn stopping(&mut self) {}
}

impl Actor for Unconnected {
    type Context = Context<Self>;
}

impl Supervised for Unconnected {}

both! {
    // Guarantee: A drain ends although plain Actix actors have intervals. Neither a stop nor a drain waits for the back-off of an actor
    // without calls.
    // Also tested by `a_drain_does_not_wait_for_a_back_off`.
    fn a_drain_ends_despite_the_intervals_of_actix_actors(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        let remote = spawn_remote_actor(SpawnOptions::new(), Heart(path.clone())).unwrap();
        let hearts = [remote, actinic::spawn_actor(move || Heart(path.clone())).unwrap()];
        for heart in &hearts {
            futures::executor::block_on(heart.send(Ping)).unwrap();
        }
        futures::executor::block_on(hearts[1].send(Chain)).unwrap();
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()), ["chain", "stopped", "stopped"]);
    }

    fn a_drain_does_not_wait_for_a_back_off(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
 let backoff = Backoff { first: 10 * PATIENCE, max: 10 * PATIENCE, ..Backoff::NONE };
        let class = Unconnected::options().max_restarts(-1).backoff(backoff).remote(path.clone());
        let factory = move || Unconnected::new(path.clone()).unwrap();
        let plain = actinic::spawn_actor_with(SpawnOptions::new().backoff(backoff), factory).unwrap();
        crate::wait_until("both have failed", || lines(file.path()).len() == 2);
        // The drain begins after the reports of the failures have arrived.
        beat.remote().get().unwrap();
        assert!(rt.drain(PATIENCE));
        drop((class, plain));
    }
}

struct Idle;

impl Actor for Idle {
    type Context = Context<Self>;
}

impl Supervised for Idle {}

#[remote(entity)]
struct Sensor;

#[remote]
impl Sensor {
    fn new(_number: u64) -> Self {
        Self
    }

    fn read(&mut self) {}
}

both! {
    // Guarantee: Refused calls do not delay a drain, and activate no entity.
    fn refused_calls_do_not_delay_a_drain(rt: Runtime) {
        let (sensor, calling, bystander) = (Sensor::of(1), rt.clone(), Notes::remote());
        let _idle = actinic::spawn_actor(|| Idle).unwrap();
        sensor.read().get().unwrap();
        std::thread::scope(|threads| {
            threads.spawn(|| {
                let _entered = calling.enter();
                while !calling.has_ended() {
                    drop((sensor.read().get(), bystander.add("refused").get()));
                    // Limits the rate of calls, so that other tests get a CPU.
                    std::thread::sleep(Duration::from_micros(100));
                }
            });
            let began = std::time::Instant::now();
            assert!(rt.drain(PATIENCE) && began.elapsed() < PATIENCE / 4);
        });
    }
}

#[remote]
async fn takes(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Its hook waits for a task of so many seconds.
#[remote(entity)]
struct SlowHook(PathBuf, u64);

#[remote]
impl SlowHook {
    fn new(key: (PathBuf, u64)) -> Self {
        Self(key.0, key.1)
    }

    fn ping(&self) {}

    #[hook]
    fn stopping(&mut self) {
        append(&self.0, &format!("{:?}", takes.remote(self.1).get()));
    }
}

#[test]
fn a_hook_waits_longer_while_a_drain_makes_progress() {
    let rt = crate::embedded();
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    rt.get([5, 11].map(|seconds| SlowHook::of((log.clone(), seconds)).ping())).unwrap();
    assert!(rt.drain(PATIENCE));
    assert_eq!(lines(&log), ["Ok(())"; 2]);
}
