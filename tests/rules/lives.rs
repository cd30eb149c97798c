//! The life of each kind of actor.

use std::{
    path::{Path, PathBuf},
    rc::Rc,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
};

use actinic::{
    prelude::*,
    spawn_actor, spawn_actor_with, spawn_remote_actor,
    supervision::{Backoff, Exit},
    ActorRef, AskError, SpawnOptions,
};
use actix::{Actor, Addr, AsyncContext, Context, Handler, Message, Recipient, ResponseFuture, Supervised};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use self::table::{answer, events, record, wait, Answer, Count, Kind, Lasting, Subject, PERIOD};
use crate::processes::{wait_until, PATIENCE};

mod table;

table::class!(on_workers: max_restarts = 1);
table::class!(on_arbiter: arbiter, max_restarts = 1);
table::class!(entity: entity);
table::class!(entity_on_arbiter: entity, arbiter, entity_name = "LifeOnArbiter");

/// Its hook `started` panics while its folder has the file `broken`.
#[derive(Default, Serialize, Deserialize)]
struct Plain {
    folder: PathBuf,
    count: u64,
    #[serde(skip)]
    ticks: Arc<Notify>,
}

fn plain(folder: &Path) -> Plain {
    Plain { folder: folder.to_owned(), ..Plain::default() }
}

impl Actor for Plain {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        assert!(!self.folder.join("broken").exists(), "no database");
        record(&self.folder, "started");
        ctx.run_interval(PERIOD, |this, _| {
            if this.folder.join("go").exists() {
                this.ticks.notify_waiters();
            }
        });
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        record(&self.folder, "stopped");
    }
}

impl Supervised for Plain {
    fn restarting(&mut self, _ctx: &mut Context<Self>) {
        let _ = std::fs::write(self.folder.join("restarting"), "");
    }
}

#[remote_message]
impl Handler<Count> for Plain {
    type Result = u64;

    fn handle(&mut self, Count: Count, _ctx: &mut Context<Self>) -> u64 {
        self.count += 1;
        self.count
    }
}

#[derive(Message, PartialEq, Serialize, Deserialize)]
#[rtype(result = "()")]
enum Command {
    Crash,
    AwaitTick,
}

#[remote_message]
impl Handler<Command> for Plain {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, command: Command, _ctx: &mut Context<Self>) -> Self::Result {
        assert!(command != Command::Crash, "on purpose");
        let ticks = self.ticks.clone();
        Box::pin(async move { ticks.notified().await })
    }
}

impl Subject for ActorRef<Plain> {
    fn count(&self) -> Answer<u64> {
        answer(self.send(Count))
    }

    fn crash(&self) -> Answer<()> {
        answer(self.send(Command::Crash))
    }

    fn await_tick(&self) -> Answer<()> {
        answer(self.send(Command::AwaitTick))
    }

    fn counter(&self) -> Recipient<Count> {
        self.recipient().unwrap()
    }

    fn request_stop(&self) -> ObjectRef<Exit> {
        self.stop()
    }

    fn request_kill(&self) {
        self.handle().kill();
    }

    fn request_restart(&self) {
        wait_until("the proxy has started", || self.handle().is_alive());
        self.handle().restart();
    }

    fn exit(&self) -> ObjectRef<Exit> {
        self.handle().watch()
    }
}

const KINDS: [Kind; 6] = [
    Kind { name: "class", lasting: Lasting::Nothing, start: |folder| Box::new(on_workers::Life::remote(folder)) },
    Kind { name: "arbiter", lasting: Lasting::Nothing, start: |folder| Box::new(on_arbiter::Life::remote(folder)) },
    Kind {
        name: "factory",
        lasting: Lasting::Nothing,
        start: |folder| Box::new(spawn_actor(move || plain(&folder)).unwrap()),
    },
    Kind {
        name: "value",
        lasting: Lasting::Nothing,
        start: |folder| Box::new(spawn_remote_actor(SpawnOptions::new(), plain(&folder)).unwrap()),
    },
    Kind { name: "entity", lasting: Lasting::Key, start: |key| Box::new(entity::Life::of(key)) },
    Kind {
        name: "entity on an arbiter",
        lasting: Lasting::Key,
        start: |key| Box::new(entity_on_arbiter::Life::of(key)),
    },
];

#[remote(arbiter, max_restarts = 1)]
struct Gateway(Addr<Plain>);

#[remote]
impl Gateway {
    fn new(folder: PathBuf) -> Self {
        Self(plain(&folder).start())
    }

    /// Its future is not `Send`, like those of an HTTP client of Actix.
    async fn count(&self) -> u64 {
        let child = Rc::new(self.0.clone());
        actix::spawn(actix::clock::sleep(PERIOD)).await.unwrap();
        actix::spawn(async move { child.send(Count).await.unwrap() }).await.unwrap()
    }

    /// Serves a page on loopback, and requests it.
    async fn request(&self) -> Vec<u8> {
        let app = || actix_web::App::new().default_service(actix_web::web::to(|| async { "a page" }));
        let server = actix_web::HttpServer::new(app).workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", server.addrs()[0]);
        actix::spawn(server.run());
        awc::Client::default().get(url).timeout(PATIENCE).send().await.unwrap().body().await.unwrap().to_vec()
    }

    async fn fail(&mut self) {
        panic!("on purpose");
    }
}

#[remote]
struct Unbound;

#[remote]
impl Unbound {
    fn new() -> Self {
        Self
    }

    async fn spawn(&self) {
        actix::spawn(async {}).await.unwrap();
    }

    /// Each call of the timer takes longer than its period.
    fn overlap(&self) {
        UnboundHandle::current().unwrap().every(PERIOD, |me| drop(me.pause()));
    }

    async fn pause(&self) {
        tokio::time::sleep(10 * PERIOD).await;
    }
}

/// Checks that `send` fails with the panic of `started`, also after the first failure.
fn broken_actors(options: &SpawnOptions) -> [(ActorRef<Plain>, tempfile::TempDir); 2] {
    [false, true].map(|is_from_value| {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_owned();
        std::fs::write(path.join("broken"), "").unwrap();
        let actor = match is_from_value {
            true => spawn_remote_actor(options.clone(), plain(&path)).unwrap(),
            false => spawn_actor_with(options.clone(), move || plain(&path)).unwrap(),
        };
        actor.do_send(Count);
        for answer in (0..2).flat_map(|_| [(); 30].map(|()| actor.send(Count))) {
            let error = wait(answer).unwrap_err();
            assert!(matches!(error, AskError::NotStarted { .. }) && error.is_safe_to_retry(), "{error}");
            assert!(["lives.rs:", "no database"].iter().all(|part| error.to_string().contains(part)), "{error}");
        }
        (actor, folder)
    })
}

crate::both! {
    // Guarantee: Order, stop, kill, restart, watch, timers and drain follow one table for every kind of actor.
    fn each_kind_of_actor_has_the_same_life(rt: Runtime) {
        table::run(rt, &KINDS);
    }

    // Guarantee: What an actor has spawned on its arbiter ends with its life.
    fn what_an_actor_spawns_ends_with_its_life(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let gateway = Gateway::remote(folder.path().to_owned());
        assert_eq!(gateway.count().get_timeout(PATIENCE), Ok(1));
        gateway.fail().get_timeout(PATIENCE).unwrap_err();
        assert_eq!(gateway.count().get(), Ok(1));
        gateway.stop().get_timeout(PATIENCE).unwrap();
        assert_eq!(events(folder.path()), ["started", "stopped"].repeat(2));

        let error = Unbound::remote().spawn().get_timeout(PATIENCE).unwrap_err();
        assert!(error.to_string().contains("#[remote(arbiter)]"), "{error}");
    }

    fn a_method_on_an_arbiter_can_use_awc(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(crate::result(Gateway::remote(folder.path().to_owned()).request()).unwrap(), b"a page");
    }

    // Guarantee: When its last handle is dropped, an actor completes its remaining calls and then ends. Its own timers continue while
    // such a call runs. A detached actor stays.
    // Also tested by `a_crashed_actor_ends_with_its_last_handle`, `an_actor_without_handles_answers_queued_calls_and_ends`,
    // `a_detached_actor_outlives_its_handles`.
    fn own_timers_do_not_keep_an_ending_actor(_rt: Runtime) {
        for is_stopped in [true, false] {
            let actor = Unbound::remote();
            drop((actor.overlap(), actor.pause()));
            let exit = if is_stopped { actor.stop() } else { actor.watch() };
            drop(actor);
            assert_eq!(exit.get_timeout(PATIENCE), Ok(Exit::Normal));
        }
    }

    // Guarantee: A panic in `started` reaches a `send`, and names its place under any panic hook.
    // Also tested by `an_error_names_its_place_after_set_hook`.
    fn a_send_gets_the_panic_of_started(_rt: Runtime) {
        let every = |pause| SpawnOptions::new().backoff(Backoff { first: pause, max: pause, ..Backoff::NONE });
        broken_actors(&SpawnOptions::new().max_restarts(0));
        broken_actors(&every(2 * PATIENCE));
        for (actor, folder) in broken_actors(&every(PERIOD)) {
            std::fs::remove_file(folder.path().join("broken")).unwrap();
            wait_until("the actor starts", || !events(folder.path()).is_empty());
            assert_eq!(wait(actor.count()), Ok(2), "only the message of `do_send` has waited");
            assert!(folder.path().join("restarting").exists());
        }
    }
}

#[test]
fn a_shutdown_ends_an_actor_on_its_arbiter() {
    let rt = crate::embedded().init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::remote(folder.path().to_owned());
    gateway.count().get_timeout(PATIENCE).unwrap();
    rt.shutdown();
    assert_eq!(events(folder.path()), ["started", "stopped"]);
}

#[test]
fn an_error_names_its_place_after_set_hook() {
    static HAS_RUN: AtomicBool = AtomicBool::new(false);
    let _rt = crate::embedded().init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        std::panic::set_hook(Box::new(|panic| {
            HAS_RUN.store(true, Ordering::SeqCst);
            eprintln!("{panic}");
        }));
        let error = Gateway::remote(folder.path().to_owned()).fail().get_timeout(PATIENCE).unwrap_err();
        assert!(error.to_string().contains("lives.rs:") && HAS_RUN.swap(false, Ordering::SeqCst), "{error}");
    }
}
