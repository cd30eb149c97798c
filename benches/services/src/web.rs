//! A counter behind an Actix-web handler, as an actor and behind a `Mutex`, under the load of `wrk`.
//!
//! On a shared machine, one second of `wrk` can differ from the next by a third. So a server and its floor each have a `wrk` of their own,
//! and they take short turns. A paused server blocks its thread, and its `wrk` waits.
//! The placement of a server on the cores can last for seconds, so each block of turns has new servers.

use std::{
    net::TcpListener,
    process::{Child, Command, Stdio},
    sync::{mpsc, Arc, Mutex, MutexGuard},
    time::Instant,
};

use actinic::{
    prelude::*,
    web::{self, Actor, Named, Requests},
};
use actix_web::{
    dev::ServerHandle,
    web::{get, Data, Json},
    App, HttpServer, Route,
};

use crate::{Outcome, Scale, PAIRS};

const TURN: Duration = Duration::from_millis(60);
/// The part of a turn that is not measured. Threads of the previous turn still run in it.
const WARM_UP: Duration = Duration::from_millis(15);

#[remote]
struct Hits(u64);

#[remote]
impl Hits {
    fn new() -> Self {
        Self(0)
    }

    fn queued(&mut self) -> u64 {
        self.inline()
    }

    #[remote(inline)]
    fn inline(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

fn increment(hits: &Mutex<u64>) -> u64 {
    let mut hits = lock(hits);
    *hits += 1;
    *hits
}

async fn locked(hits: Data<Mutex<u64>>) -> Json<u64> {
    Json(increment(&hits))
}

/// The peer: a plain Actix actor on a thread of its own.
struct ActixHits(Data<Mutex<u64>>);

impl actix::Actor for ActixHits {
    type Context = actix::Context<Self>;
}

struct Hit;

impl actix::Message for Hit {
    type Result = u64;
}

impl actix::Handler<Hit> for ActixHits {
    type Result = u64;

    fn handle(&mut self, _: Hit, _: &mut Self::Context) -> u64 {
        increment(&self.0)
    }
}

fn start_actix_hits(hits: Data<Mutex<u64>>) -> Outcome<Data<actix::Addr<ActixHits>>> {
    let (started, address) = mpsc::channel();
    std::thread::spawn(move || {
        let system = actix::System::new();
        system.block_on(async { drop(started.send(actix::Actor::start(ActixHits(hits)))) });
        system.run()
    });
    Ok(Data::new(address.recv()?))
}

async fn sent(hits: Data<actix::Addr<ActixHits>>) -> Option<Json<u64>> {
    hits.send(Hit).await.ok().map(Json)
}

/// Each message starts a turn, and carries the channel for its end.
type Turns = mpsc::Receiver<mpsc::Sender<()>>;

/// Blocks the thread of a server between its turns. After the last one, the server runs freely.
async fn take_turns(turns: Arc<Mutex<Turns>>) {
    let next = || lock(&turns).recv();
    while let Ok(ended) = next() {
        actix_web::rt::time::sleep(TURN).await;
        let _ = ended.send(());
    }
}

/// A server with one worker, and its load. Each row has its own, since a later route costs more than the first.
struct Loaded {
    turns: mpsc::Sender<mpsc::Sender<()>>,
    wrk: Child,
    server: ServerHandle,
}

macro_rules! serve {
    ($seconds:expr, $app:expr) => {
        TcpListener::bind("127.0.0.1:0").and_then(|listener| {
            let (url, (turns, of_server)) = (format!("http://{}/hits", listener.local_addr()?), mpsc::channel());
            let of_server = Arc::new(Mutex::new(of_server));
            let app = move || {
                actix_web::rt::spawn(take_turns(of_server.clone()));
                $app
            };
            let server = HttpServer::new(app).workers(1).disable_signals().listen(listener)?.run();
            let handle = server.handle();
            std::thread::spawn(move || actix_web::rt::System::new().block_on(server));
            let mut wrk = Command::new("wrk");
            wrk.args(["-t1", "-c64", &format!("-d{}", $seconds), &url]).stdout(Stdio::piped());
            Ok(Loaded { turns, wrk: wrk.spawn()?, server: handle })
        })
    };
}

impl Loaded {
    /// The requests per second of one turn. `count` reads the counter of the handler.
    fn turn(&self, count: &dyn Fn() -> Outcome<u64>) -> Outcome<f64> {
        let (ended, end) = mpsc::channel();
        self.turns.send(ended)?;
        std::thread::sleep(WARM_UP);
        let (before, began) = (count()?, Instant::now());
        end.recv()?;
        let seconds = began.elapsed().as_secs_f64();
        Ok((count()? - before) as f64 / seconds)
    }

    /// Waits for the end of `wrk`. An error if a request has failed.
    fn finish(self) -> Outcome {
        drop(self.turns);
        let text = String::from_utf8(self.wrk.wait_with_output()?.stdout)?;
        drop(self.server.stop(false));
        Ok((text.contains("Requests/sec:") && !text.contains("Non-2xx")).then_some(()).ok_or(text)?)
    }
}

pub(crate) fn handlers(scale: Scale) -> Outcome {
    if Command::new("wrk").arg("--version").output().is_err() {
        println!("web handlers are skipped: wrk is not installed");
        return Ok(());
    }
    let rt = Runtime::builder().storage("control-store").init()?;
    let (hits, requests) = (Hits::options().name("hits").remote(), Requests::new(&rt).timeout(Duration::from_secs(10)));
    let mutex = Data::new(Mutex::new(0_u64));
    // A turn lasts a little longer than its timer.
    let seconds = (TURN * 2 * scale.of(PAIRS) as u32).mul_f64(1.1).as_secs() + 1;
    let with_actor = |path: &'static str, route: fn() -> Route| {
        let (hits, requests) = (hits.clone(), requests.clone());
        serve!(seconds, App::new().app_data(hits.clone()).wrap(requests.clone()).route(path, route()))
    };
    // The floors have no middleware. A path parameter costs Actix-web a regular expression, so that row has a floor of its own.
    let with_mutex = |path: &'static str| {
        let mutex = mutex.clone();
        serve!(seconds, App::new().app_data(mutex.clone()).route(path, get().to(locked)))
    };
    let peer = start_actix_hits(mutex.clone())?;
    let count = || Ok(hits.inline().get()? + *lock(&mutex));
    let compare = |row: &str, floor_path: &'static str, start: &dyn Fn() -> std::io::Result<Loaded>| {
        scale.compare_blocks(row, "a Mutex", || {
            let (server, floor) = (start()?, with_mutex(floor_path)?);
            let block = scale.block([&|| server.turn(&count), &|| floor.turn(&count)])?;
            [server, floor].into_iter().try_for_each(Loaded::finish).map(|()| block)
        })
    };
    compare("requests to an actor, inline method", "/hits", &|| {
        with_actor("/hits", || get().to(|hits: Actor<HitsHandle>| web::json(hits.inline())))
    })?;
    compare("requests to an actor by name, inline method", "/{name}", &|| {
        with_actor("/{name}", || get().to(|hits: Named<HitsHandle>| web::json(hits.inline())))
    })?;
    compare("requests to an actor, ordinary method", "/hits", &|| {
        with_actor("/hits", || get().to(|hits: Actor<HitsHandle>| web::json(hits.queued())))
    })?;
    compare("requests to a plain Actix actor, without Actinic", "/hits", &|| {
        let peer = peer.clone();
        serve!(seconds, App::new().app_data(peer.clone()).route("/hits", get().to(sent)))
    })?;
    compare("control: requests to another Mutex", "/hits", &|| with_mutex("/hits"))
}
