//! An Actix-web server with an embedded runtime. Its handler awaits the answer of an actor, and refuses requests under overload.
//!
//! `POST /predict` with numbers such as `1.5 2 3` calls the model, an actor that handles one call at a time. At most eight calls
//! may wait for it. Further requests get `503 Service Unavailable` with `Retry-After` at once. At the end the server stops
//! gracefully: it answers all accepted requests first.
//!
//! - `cargo run --release --example actix_web_service` sends a small load to itself, then stops.
//! - `cargo run --release --example actix_web_service -- --serve 8080` runs until Ctrl-C. Try
//!   `curl -d '1.5 2 3' http://127.0.0.1:8080/predict`.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    thread,
};

use actinic::{error::TaskErrorKind, prelude::*};
use actix_web::{http::header::RETRY_AFTER, rt::System, web, App, HttpResponse, HttpServer};

const WAITING_MAX: usize = 8;

/// A model that takes 20 ms for each call.
#[remote]
struct Predictor {
    weights: Vec<f64>,
    answered: u64,
}

#[remote]
impl Predictor {
    fn new(weights: Vec<f64>) -> Self {
        Self { weights, answered: 0 }
    }

    fn predict(&mut self, features: Vec<f64>) -> Result<f64, String> {
        if features.len() != self.weights.len() {
            return Err(format!("{} numbers are needed, not {}", self.weights.len(), features.len()));
        }
        thread::sleep(Duration::from_millis(20));
        self.answered += 1;
        Ok(self.weights.iter().zip(&features).map(|(weight, feature)| weight * feature).sum())
    }

    fn answered(&self) -> u64 {
        self.answered
    }
}

/// The handler awaits an `ObjectRef`, which blocks no thread.
async fn predict(model: web::Data<PredictorHandle>, body: String) -> HttpResponse {
    let Ok(features) = body.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>() else {
        return HttpResponse::BadRequest().body("numbers, please\n");
    };
    match model.predict(features).await {
        Ok(value) => HttpResponse::Ok().body(format!("{value}\n")),
        Err(error) => match error.kind() {
            TaskErrorKind::PendingCallsLimitExceeded { .. } => {
                HttpResponse::ServiceUnavailable().insert_header((RETRY_AFTER, "1")).body("busy, try again\n")
            }
            TaskErrorKind::Failed { message, .. } => HttpResponse::UnprocessableEntity().body(format!("{message}\n")),
            _ => HttpResponse::InternalServerError().body(format!("{error}\n")),
        },
    }
}

/// Sends one request over a new connection. Returns the status, and whether the answer has a `Retry-After` header.
fn request(server: SocketAddr, body: &str) -> std::io::Result<(u16, bool)> {
    let mut connection = TcpStream::connect(server)?;
    let length = body.len();
    write!(
        connection,
        "POST /predict HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.ok_or_else(|| std::io::Error::other(format!("not an answer: {answer:?}")))?;
    Ok((status, answer.to_lowercase().contains("retry-after: 1")))
}

/// Sends `rounds` requests from each of `clients` threads at the same time. Returns the number of answers for each status.
fn load(server: SocketAddr, clients: usize, rounds: usize) -> std::io::Result<BTreeMap<u16, u64>> {
    let client = move || (0..rounds).map(|_| request(server, "1 2 3")).collect::<std::io::Result<Vec<_>>>();
    let threads: Vec<_> = (0..clients).map(|_| thread::spawn(client)).collect();
    let mut counts = BTreeMap::new();
    for handle in threads {
        let answers = handle.join().expect("a client does not panic")?;
        for (status, has_retry_after) in answers {
            assert_eq!(has_retry_after, status == 503, "503, and nothing else, says when to try again");
            *counts.entry(status).or_default() += 1;
        }
    }
    Ok(counts)
}

fn show(what: &str, counts: &BTreeMap<u16, u64>) {
    let counts: Vec<_> = counts.iter().map(|(status, count)| format!("{count} × {status}")).collect();
    println!("{what:<32} {}", counts.join(", "));
}

/// Sends the load, and stops the server while requests are waiting. Returns the number of answers with status 200.
fn drive(server: SocketAddr, stop: impl FnOnce()) -> std::io::Result<u64> {
    let calm = load(server, 4, 10)?;
    show("4 clients at a time", &calm);
    let rush = load(server, 32, 5)?;
    show("32 clients at a time", &rush);
    let (status_of_too_few, _) = request(server, "1 2")?;
    println!("{:<32} {status_of_too_few}", "too few numbers");

    let last_load = thread::spawn(move || load(server, 6, 1));
    thread::sleep(Duration::from_millis(30)); // by now the requests are accepted, and most still wait for the model
    stop();
    let last = last_load.join().expect("the load does not panic")?;
    show("6 accepted before the stop", &last);

    let count = |counts: &BTreeMap<u16, u64>, status| counts.get(&status).copied().unwrap_or(0);
    assert_eq!(count(&calm, 200), 40);
    assert_eq!(status_of_too_few, 422);
    assert_eq!(count(&last, 200), 6);
    assert!(count(&rush, 200) > 0 && count(&rush, 503) > 0, "part of the requests should succeed");
    Ok(count(&calm, 200) + count(&rush, 200) + count(&last, 200))
}

fn main() -> actinic::Result<()> {
    let serve_port: Option<u16> = match std::env::args().nth(1).as_deref() {
        Some("--serve") => {
            let port = std::env::args().nth(2).and_then(|port| port.parse().ok());
            Some(port.unwrap_or(8080))
        }
        _ => None,
    };
    let rt = Runtime::init()?;
    let model = Predictor::options().max_pending_calls(WAITING_MAX).remote(vec![0.5, -1.0, 2.0]);
    let shared = model.clone();

    let answered = System::new().block_on(async move {
        let server = HttpServer::new(move || {
            App::new().app_data(web::Data::new(shared.clone())).route("/predict", web::post().to(predict))
        });
        let server = server.workers(2).shutdown_timeout(10).bind(("127.0.0.1", serve_port.unwrap_or(0)))?;
        let address = server.addrs()[0];
        println!("listening on http://{address}/predict");
        if serve_port.is_some() {
            server.run().await?;
            return Ok(None);
        }
        let server = server.disable_signals().run();
        let handle = server.handle();
        let driver = thread::spawn(move || {
            drive(address, move || {
                drop(handle.stop(true)); // the command is sent at once; the server answers the accepted requests before it stops
            })
        });
        server.await?;
        driver.join().expect("the driver does not panic").map(Some)
    })?;

    let answered_by_model = rt.get(&model.answered())?;
    println!("the server has stopped; the model answered {answered_by_model}");
    if let Some(answered) = answered {
        assert_eq!(answered_by_model, answered);
    }
    Ok(())
}
