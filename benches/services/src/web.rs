//! A counter behind an Actix-web handler, as an actor and behind a `Mutex`, under the load of `wrk`.

use std::{net::TcpListener, process::Command, sync::Mutex};

use actinic::{
    prelude::*,
    web::{self, Actor, Named, Requests},
};
use actix_web::{
    web::{get, scope, Data, Json},
    App, HttpServer,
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

pub(crate) fn handlers(scale: Scale) -> Outcome {
    if Command::new("wrk").arg("--version").output().is_err() {
        println!("web handlers are skipped: wrk is not installed");
        return Ok(());
    }
    let rt = Runtime::builder().storage("control-store").init()?;
    let (hits, requests, mutex) =
        (Hits::options().name("hits").remote(), Requests::new(&rt), Data::new(Mutex::new(0_u64)));
    // The floors have no middleware. A path parameter costs Actix-web a regular expression, so that row has a floor of its own.
    let app = move || {
        let actors = scope("/actor")
            .wrap(requests.clone().timeout(Duration::from_secs(10)))
            .route("/inline", get().to(|hits: Actor<HitsHandle>| web::json(hits.inline())))
            .route("/queued", get().to(|hits: Actor<HitsHandle>| web::json(hits.queued())))
            .route("/named/{name}", get().to(|hits: Named<HitsHandle>| web::json(hits.inline())));
        let floor = scope("/floor").route("/mutex", get().to(locked)).route("/named/{name}", get().to(locked));
        App::new().app_data(hits.clone()).app_data(mutex.clone()).service(floor).service(actors)
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(|| {
        actix_web::rt::System::new().block_on(async { HttpServer::new(app).workers(1).listen(listener)?.run().await })
    });
    let of = |path: &str| wrk(&format!("http://{address}/{path}"));
    let [inline, floor, queued, named, named_floor] = scale.in_rounds(
        ROUNDS,
        [
            &mut || of("actor/inline"),
            &mut || of("floor/mutex"),
            &mut || of("actor/queued"),
            &mut || of("actor/named/hits"),
            &mut || of("floor/named/hits"),
        ],
    )?;
    compare("requests to an actor, inline method", inline, "a Mutex", floor);
    compare("requests to an actor by name, inline method", named, "a Mutex", named_floor);
    compare("requests to an actor, ordinary method", queued, "a Mutex", floor);
    Ok(())
}
