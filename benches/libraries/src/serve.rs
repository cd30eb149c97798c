//! A model that doubles a number, with two replicas: through its handle, and over HTTP under the load of `wrk`.

use std::{
    io::{BufRead, BufReader},
    net::TcpListener,
    process::{Command, Stdio},
    time::Instant,
};

use actinic::{cluster::Cluster, prelude::*, web::Requests};
use actinic_serve::{Api, Autoscaling, Deployment, Version};
use actix_web::{
    web::{post, scope, Json},
    App, HttpServer,
};
use futures::{executor::block_on, stream, StreamExt, TryStreamExt};

use crate::{script, Options, Outcome};

const CONNECTIONS: u32 = 64;

#[remote]
struct Doubler;

#[remote]
impl Doubler {
    fn new() -> Self {
        Self
    }

    fn double(&self, number: u64) -> u64 {
        2 * number
    }

    fn double_all(&self, numbers: Vec<u64>) -> Vec<u64> {
        numbers.iter().map(|number| 2 * number).collect()
    }
}

fn single() -> Version<DoublerHandle, u64, u64> {
    Version::new(Doubler::remote, |replica, number: u64| replica.double(number)).max_ongoing_calls(64)
}

fn batched() -> Version<DoublerHandle, u64, u64> {
    Version::batched(64, Doubler::remote, |replica, numbers: Vec<u64>| replica.double_all(numbers))
}

/// Requests per second, and the 99th percentile in milliseconds. Each connection pauses for `delay_ms` between its requests.
fn wrk(url: &str, connections: u32, delay_ms: u32, seconds: u32) -> Outcome<(f64, f64)> {
    let lua = tempfile::NamedTempFile::new()?;
    let delay = if delay_ms > 0 { format!("function delay() return {delay_ms} end") } else { String::new() };
    let report = "function done(all, latency) local e = all.errors
        print('RESULT', all.requests / all.duration * 1e6, latency:percentile(99) / 1e3, e.status + e.timeout + e.read + e.write + e.connect) end";
    std::fs::write(
        &lua,
        format!(
            "wrk.method = 'POST' wrk.body = '21' wrk.headers['Content-Type'] = 'application/json' {delay} {report}"
        ),
    )?;
    let arguments = format!("-t1 -c{connections} -d{seconds} --timeout 30 {url} -s");
    let output = String::from_utf8(Command::new("wrk").args(arguments.split(' ')).arg(lua.path()).output()?.stdout)?;
    let figures: Vec<f64> =
        output.rsplit("RESULT").next().unwrap_or_default().split_whitespace().flat_map(str::parse).collect();
    match figures[..] {
        [rate, p99_ms, 0.0] => Ok((rate, p99_ms)),
        _ => Err(format!("requests to {url} have failed: {output}").into()),
    }
}

/// Prints the median of the full rates, and the latency at about half of it.
fn over_http(row: &str, url: &str, options: &Options) -> Outcome {
    let seconds = if options.is_quick { 1 } else { 2 };
    let mut rates =
        (0..2 * seconds - 1).map(|_| Ok(wrk(url, CONNECTIONS, 0, seconds)?.0)).collect::<Outcome<Vec<_>>>()?;
    rates.sort_by(f64::total_cmp);
    let full = rates[rates.len() / 2];
    if options.is_quick {
        println!("{row:<44} {full:>9.0}/s");
        return Ok(());
    }
    // `wrk` cannot keep a rate, so a first run finds the connections that give it.
    let delay_ms = (2e3 * f64::from(CONNECTIONS) / full).ceil() as u32;
    let connections = f64::from(CONNECTIONS) * full / 2.0 / wrk(url, CONNECTIONS, delay_ms, 1)?.0;
    let (half, p99_ms) = wrk(url, connections.clamp(1.0, 500.0) as u32, delay_ms, 3)?;
    println!("{row:<44} {full:>9.0}/s   at {half:.0}/s: p99 {p99_ms:.2} ms");
    Ok(())
}

fn through_handle(row: &str, deployment: &Deployment<u64, u64>, options: &Options) -> Outcome {
    let (began, count) = (Instant::now(), if options.is_quick { 1_000 } else { 200_000 });
    let answers = stream::iter(0..count).map(|number| deployment.call(number)).buffer_unordered(CONNECTIONS as usize);
    let sum = block_on(answers.try_fold(0, |sum, answer| async move { Ok(sum + answer) }))?;
    (sum == count * (count - 1)).then_some(()).ok_or("the answers are wrong")?;
    println!("{row:<44} {:>9.0}/s", count as f64 / began.elapsed().as_secs_f64());
    Ok(())
}

fn measure(place: &str, rt: &Runtime, options: &Options) -> Outcome {
    let (single_calls, batches) = (
        Deployment::builder("single", single()).replicas(2).start()?,
        Deployment::builder("batched", batched()).replicas(2).start()?,
    );
    through_handle(&format!("{place}, handle, 64 at a time"), &single_calls, options)?;
    through_handle(&format!("{place}, handle, in batches"), &batches, options)?;
    if Command::new("wrk").arg("--version").output().is_err() {
        println!("HTTP is skipped: wrk is not installed");
        return Ok(());
    }
    let (api, requests) =
        (Api::new("bench", "1").post("/single", &single_calls).post("/batched", &batches), Requests::new(rt));
    let app = move || {
        let floor = App::new().route("/floor", post().to(|Json(number): Json<u64>| async move { Json(2 * number) }));
        floor.service(scope("").wrap(requests.clone()).configure(|config| api.configure(config)))
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let server = HttpServer::new(app).workers(1).tcp_nodelay(true).disable_signals().listen(listener)?.run();
    let (service, url) = (server.handle(), |path: &str| format!("http://{address}/{path}"));
    std::thread::spawn(|| actix_web::rt::System::new().block_on(server));
    if place == "embedded" {
        over_http("Actix-web alone", &url("floor"), options)?;
    }
    over_http(&format!("{place}, HTTP"), &url("single"), options)?;
    over_http(&format!("{place}, HTTP, in batches"), &url("batched"), options)?;
    std::thread::scope(|scope| {
        let load = scope.spawn(|| wrk(&url("batched"), CONNECTIONS, 0, 1).map_err(|error| error.to_string()));
        let mut updates = 0;
        while !load.is_finished() {
            batches.scale(Autoscaling::fixed(1 + updates % 3))?;
            batches.update(batched())?;
            updates += 1;
        }
        let (rate, _) = load.join().map_err(|_| "the load has panicked")??;
        println!("{:<44} {rate:>9.0}/s   none has failed", format!("  during {updates} updates and scalings"));
        Outcome::Ok(())
    })?;
    block_on(service.stop(false));
    Ok(())
}

pub(crate) fn run(options: &Options) -> Outcome {
    measure("embedded", &Runtime::init()?, options)?;
    let cluster = Cluster::local(1)?;
    measure("cluster", &Runtime::builder().address(cluster.address()).init()?, options)?;
    drop(cluster);
    let Some(peers) = &options.peers else { return Ok(()) };
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut ray = script(peers, "ray_serve.py")
        .arg(address.port().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(ray.stdout.take().ok_or("no output")?).lines().map_while(Result::ok);
    lines
        .by_ref()
        .take_while(|line| line != "READY")
        .filter(|line| line.starts_with("Ray Serve"))
        .for_each(|line| println!("{line}"));
    over_http("Ray Serve, HTTP", &format!("http://{address}/single"), options)?;
    over_http("Ray Serve, HTTP, in batches", &format!("http://{address}/batched"), options)?;
    // It ends when its input closes.
    ray.wait()?;
    Ok(())
}
