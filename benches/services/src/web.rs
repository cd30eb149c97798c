//! A counter behind an Actix-web handler, as an actor and behind a `Mutex`, under the load of `wrk`.

use std::{net::TcpListener, process::Command, sync::Mutex};

use actinic::{
    prelude::*,
    web::{self, Actor, Named, Requests},
};
use actix_web::{
    web::{get, Data, Json},
    App, HttpServer, Route,
};

use crate::{compare, Outcome, Scale};

/// On a shared machine, one run of `wrk` can differ from the next by a third.
const ROUNDS: usize = 21;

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

async fn locked(hits: Data<Mutex<u64>>) -> Json<u64> {
    let mut hits = hits.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    *hits += 1;
    Json(*hits)
}

/// Requests per second. An error if any has failed.
fn wrk(url: &str) -> Outcome<f64> {
    let output = Command::new("wrk").args(["-t1", "-c64", "-d1", url]).output()?;
    let text = String::from_utf8(output.stdout)?;
    let rate = text.lines().find_map(|line| line.strip_prefix("Requests/sec:")).filter(|_| !text.contains("Non-2xx"));
    Ok(rate.ok_or(text.clone())?.trim().parse()?)
}

/// Starts a server with one worker, and returns its address. Each row has its own, since a later route costs more than the first.
macro_rules! serve {
    ($app:expr) => {
        TcpListener::bind("127.0.0.1:0").and_then(|listener| {
            let address = listener.local_addr();
            std::thread::spawn(move || {
                let server = async { HttpServer::new(move || $app).workers(1).listen(listener)?.run().await };
                actix_web::rt::System::new().block_on(server)
            });
            address
        })
    };
}

pub(crate) fn handlers(scale: Scale) -> Outcome {
    if Command::new("wrk").arg("--version").output().is_err() {
        println!("web handlers are skipped: wrk is not installed");
        return Ok(());
    }
    let rt = Runtime::builder().storage("control-store").init()?;
    let (hits, requests) = (Hits::options().name("hits").remote(), Requests::new(&rt).timeout(Duration::from_secs(10)));
    let with_actor = |path: &'static str, route: fn() -> Route| {
        let (hits, requests) = (hits.clone(), requests.clone());
        serve!(App::new().app_data(hits.clone()).wrap(requests.clone()).route(path, route()))
    };
    // The floors have no middleware. A path parameter costs Actix-web a regular expression, so that row has a floor of its own.
    let with_mutex =
        |path: &'static str| serve!(App::new().app_data(Data::new(Mutex::new(0_u64))).route(path, get().to(locked)));
    let mut loads = [
        with_actor("/hits", || get().to(|hits: Actor<HitsHandle>| web::json(hits.inline())))?,
        with_mutex("/hits")?,
        with_actor("/hits", || get().to(|hits: Actor<HitsHandle>| web::json(hits.queued())))?,
        with_actor("/{name}", || get().to(|hits: Named<HitsHandle>| web::json(hits.inline())))?,
        with_mutex("/{name}")?,
    ]
    .map(|address| move || wrk(&format!("http://{address}/hits")));
    let [inline, floor, queued, named, named_floor] =
        scale.in_rounds(ROUNDS, loads.each_mut().map(|load| load as _))?;
    compare("requests to an actor, inline method", inline, "a Mutex", floor);
    compare("requests to an actor by name, inline method", named, "a Mutex", named_floor);
    compare("requests to an actor, ordinary method", queued, "a Mutex", floor);
    Ok(())
}
