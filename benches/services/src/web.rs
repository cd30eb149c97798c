//! A counter behind an Actix-web handler, as an actor and behind a `Mutex`, under the load of `wrk`.
//!
//! On a shared machine, one second of `wrk` can differ from the next by a third. So a server and its floor each have their own `wrk`, and
//! the two servers take short turns. A paused server blocks its thread, and its `wrk` waits.
//! A server can keep its placement on the cores for seconds, so each block of turns starts new servers.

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
use actinic_bench_harness::peers::is_installed;
use actix_web::{
    dev::ServerHandle,
    rt::time::sleep,
    web::{get, Data, Json},
    App, HttpServer, Route,
};

use crate::{Outcome, Scale, PAIRS};

const TURN: Duration = Duration::from_millis(60);
/// The start of a turn, which is not measured because threads of the previous turn are still running.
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
    let (address_sender, address_receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let system = actix::System::new();
        system.block_on(async {
            let address = actix::Actor::start(ActixHits(hits));
            let _ = address_sender.send(address);
        });
        system.run()
    });
    let address = address_receiver.recv()?;
    Ok(Data::new(address))
}

async fn sent(hits: Data<actix::Addr<ActixHits>>) -> Option<Json<u64>> {
    hits.send(Hit).await.ok().map(Json)
}

/// Reads the sum of the actor's counter and the `Mutex`'s counter. In a turn only one server runs, so the growth is that server's.
type Count = Arc<dyn Fn() -> Result<u64, TaskError> + Send + Sync>;

/// One turn of a server. The server reads the counter itself: another thread would take the server's core, and contend for the counter.
struct Turn {
    count: Count,
    rate: mpsc::Sender<Result<f64, TaskError>>,
}

impl Turn {
    /// The requests per second.
    async fn measure(&self) -> Result<f64, TaskError> {
        sleep(WARM_UP).await;
        let before = (self.count)()?;
        let began = Instant::now();
        sleep(TURN - WARM_UP).await;
        let after = (self.count)()?;
        Ok((after - before) as f64 / began.elapsed().as_secs_f64())
    }
}

/// Blocks the thread of a server between its turns. After the last turn, the server runs freely.
async fn take_turns(turns: Option<mpsc::Receiver<Turn>>) {
    let Some(turns) = turns else { return };
    for turn in turns {
        let rate = turn.measure().await;
        let _ = turn.rate.send(rate);
    }
}

/// What a server and its floor have in common.
#[derive(Clone, Copy)]
struct Shape {
    /// A parameter in the path makes Actix-web match a regular expression.
    path: &'static str,
    threads: usize,
}

/// A server and its load. Each row has its own server, since a later route costs more than the first.
struct Loaded {
    /// One for each thread of the server.
    turns: Vec<mpsc::Sender<Turn>>,
    wrk: Child,
    server: ServerHandle,
}

macro_rules! serve {
    ($seconds:expr, $threads:expr, $app:expr) => {
        TcpListener::bind("127.0.0.1:0").and_then(|listener| {
            let address = listener.local_addr()?;
            let url = format!("http://{address}/hits");
            let (turns, receivers): (_, Vec<_>) = (0..$threads).map(|_| mpsc::channel()).unzip();
            let receivers = Arc::new(Mutex::new(receivers));
            let app = move || {
                let receiver = lock(&receivers).pop();
                actix_web::rt::spawn(take_turns(receiver));
                $app
            };
            let server = HttpServer::new(app).workers($threads).disable_signals().listen(listener)?.run();
            let handle = server.handle();
            std::thread::spawn(move || actix_web::rt::System::new().block_on(server));
            let mut wrk = Command::new("wrk");
            wrk.args(["-t1", "-c64", &format!("-d{}", $seconds), &url]).stdout(Stdio::piped());
            let wrk = wrk.spawn()?;
            Ok(Loaded { turns, wrk, server: handle })
        })
    };
}

impl Loaded {
    /// The requests per second of one turn.
    fn turn(&self, count: &Count) -> Outcome<f64> {
        let (rate, measured) = mpsc::channel();
        for thread in &self.turns {
            thread.send(Turn { count: count.clone(), rate: rate.clone() })?;
        }
        drop(rate);
        // Each thread measures the total rate of all threads, so the result is the mean of their figures.
        let sum = measured.iter().sum::<Result<f64, _>>()?;
        Ok(sum / self.turns.len() as f64)
    }

    /// Waits for the end of `wrk`, and stops the server. Returns an error if a request has failed.
    fn finish(self) -> Outcome {
        drop(self.turns);
        let output = self.wrk.wait_with_output()?;
        let text = String::from_utf8(output.stdout)?;
        // `stop` sends its command at once. Its future only waits for the server's end.
        drop(self.server.stop(false));
        let has_succeeded = text.contains("Requests/sec:") && !text.contains("Non-2xx");
        if has_succeeded {
            Ok(())
        } else {
            Err(text.into())
        }
    }
}

pub(crate) fn handlers(scale: Scale) -> Outcome {
    if !is_installed("wrk") {
        println!("web handlers are skipped: wrk is not installed");
        return Ok(());
    }
    let rt = Runtime::builder().storage("control-store").init()?;
    let hits = Hits::options().name("hits").remote();
    let requests = Requests::new(&rt).timeout(Duration::from_secs(10));
    let mutex = Data::new(Mutex::new(0_u64));
    let all_turns = TURN * 2 * scale.of(PAIRS) as u32;
    // A turn lasts a little longer than its timer.
    let seconds = all_turns.mul_f64(1.1).as_secs() + 1;
    let with_actor = |route: fn() -> Route| {
        let hits = &hits;
        let requests = &requests;
        move |Shape { path, threads }| {
            let hits = hits.clone();
            let requests = requests.clone();
            serve!(seconds, threads, App::new().app_data(hits.clone()).wrap(requests.clone()).route(path, route()))
        }
    };
    // The floors have no middleware.
    let with_mutex = |Shape { path, threads }| {
        let mutex = mutex.clone();
        serve!(seconds, threads, App::new().app_data(mutex.clone()).route(path, get().to(locked)))
    };
    let peer = start_actix_hits(mutex.clone())?;
    let count: Count = Arc::new({
        let hits = hits.clone();
        let mutex = mutex.clone();
        move || {
            let of_actor = hits.inline().get()?;
            Ok(of_actor + *lock(&mutex))
        }
    });
    let compare = |row: &str, shape: Shape, start: &dyn Fn(Shape) -> std::io::Result<Loaded>| {
        scale.compare_blocks(row, "a Mutex", || {
            let server = start(shape)?;
            let floor = with_mutex(shape)?;
            let block = scale.block([&|| server.turn(&count), &|| floor.turn(&count)])?;
            server.finish()?;
            floor.finish()?;
            Ok(block)
        })
    };
    let inline = with_actor(|| get().to(|hits: Actor<HitsHandle>| web::json(hits.inline())));
    let named = with_actor(|| get().to(|hits: Named<HitsHandle>| web::json(hits.inline())));
    let ordinary = with_actor(|| get().to(|hits: Actor<HitsHandle>| web::json(hits.queued())));
    let plain = Shape { path: "/hits", threads: 1 };
    compare("requests to an actor, inline method", plain, &inline)?;
    compare("requests to an actor by name, inline method", Shape { path: "/{name}", ..plain }, &named)?;
    compare("requests on two threads, inline method", Shape { threads: 2, ..plain }, &inline)?;
    compare("requests to an actor, ordinary method", plain, &ordinary)?;
    compare("requests on two threads, ordinary method", Shape { threads: 2, ..plain }, &ordinary)?;
    compare("requests to a plain Actix actor, without Actinic", plain, &|Shape { path, threads }| {
        let peer = peer.clone();
        serve!(seconds, threads, App::new().app_data(peer.clone()).route(path, get().to(sent)))
    })?;
    compare("control: requests to another Mutex", plain, &with_mutex)
}
