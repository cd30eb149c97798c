//! A model that doubles a number, with two replicas: through its handle, and over HTTP under the load of `wrk`.

use std::{
    io::{BufRead, BufReader},
    net::TcpListener,
    process::{Command, Stdio},
};

use actinic::{prelude::*, web::Requests};
use actinic_bench_harness::{
    cluster::Connected,
    figures::record,
    machine::free_address,
    peers::is_installed,
    stats::upper_median,
    timing::{self, in_turns},
};
use actinic_serve::{Api, Autoscaling, Deployment, Version};
use actix_web::{
    web::{post, Json},
    App, HttpServer,
};
use futures::{executor::block_on, stream, StreamExt, TryStreamExt};

use crate::{arrivals, script, Options, Outcome};

const CONNECTIONS: u32 = 64;
/// On a shared machine, one run of `wrk` can differ from the next by a third.
const ROUNDS: usize = 9;
/// The delay with which `wrk` sends at full load.
const NO_DELAY: u32 = 0;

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
    let output = Command::new("wrk").args(arguments.split(' ')).arg(lua.path()).output()?;
    let output = String::from_utf8(output.stdout)?;
    let result = output.rsplit("RESULT").next().unwrap_or_default();
    let figures: Vec<f64> = result.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    match figures[..] {
        // The last figure counts the failed requests.
        [rate, p99_ms, 0.0] => Ok((rate, p99_ms)),
        _ => Err(format!("requests to {url} have failed: {output}").into()),
    }
}

/// The figures of one run on a route.
struct RouteRun {
    /// The requests per second at full load.
    full_rate: f64,
    /// The 99th percentile of the latency at half that rate, with random arrivals.
    random_ms: f64,
    /// As `random_ms`, but with the bursts of `wrk`.
    bursts_ms: f64,
}

fn rate_and_latencies(url: &str, seconds: u32) -> Outcome<RouteRun> {
    let (full_rate, _) = wrk(url, CONNECTIONS, NO_DELAY, seconds)?;
    let half_rate = full_rate / 2.0;
    let random_ms = arrivals::p99_ms(url, half_rate, CONNECTIONS, Duration::from_secs(seconds.into()))?;
    // `wrk` cannot keep a rate, so a trial run finds the number of connections that gives about half the full rate.
    let delay_ms = (1e3 * f64::from(CONNECTIONS) / half_rate).ceil() as u32;
    let (trial_rate, _) = wrk(url, CONNECTIONS, delay_ms, seconds)?;
    let connections = f64::from(CONNECTIONS) * half_rate / trial_rate;
    let (_, bursts_ms) = wrk(url, connections.clamp(1.0, 500.0) as u32, delay_ms, seconds)?;
    Ok(RouteRun { full_rate, random_ms, bursts_ms })
}

fn record_route(row: &str, rate: f64, p99_ms: f64) -> Outcome {
    record(row, rate, "1/s")?;
    record(&format!("{row}, p99"), p99_ms / 1e3, "s")
}

/// Measures the URLs of the rows in turn, and prints the medians. Each run takes `seconds`.
fn over_http(rows: &[(String, String)], rounds: usize, seconds: u32, options: &Options) -> Outcome {
    if options.is_quick {
        let quick_rate = 200.0;
        let quick_connections = 4;
        for (row, url) in rows {
            let p99_ms = arrivals::p99_ms(url, quick_rate, quick_connections, Duration::from_millis(200))?;
            let (rate, _) = wrk(url, CONNECTIONS, NO_DELAY, 1)?;
            println!("{row:<44} {rate:>9.0}/s");
            record_route(row, rate, p99_ms)?;
        }
        return Ok(());
    }
    let runs_by_row = in_turns(rounds, rows.len(), |index| {
        let (_, url) = &rows[index];
        rate_and_latencies(url, seconds)
    })?;
    for ((row, _), runs) in rows.iter().zip(runs_by_row) {
        let full_rate = upper_median(runs.iter().map(|run| run.full_rate).collect());
        let random_ms = upper_median(runs.iter().map(|run| run.random_ms).collect());
        let bursts_ms = upper_median(runs.iter().map(|run| run.bursts_ms).collect());
        let worst_ms = runs.iter().map(|run| run.random_ms).fold(0.0, f64::max);
        let latency = format!("p99 {random_ms:.2} ms ({worst_ms:.2} in the worst round), {bursts_ms:.2} ms in bursts");
        println!("{row:<44} {full_rate:>9.0}/s   at half: {latency}");
        record_route(row, full_rate, random_ms)?;
    }
    Ok(())
}

/// Starts a server with one worker, and returns its URL and its handle.
macro_rules! serve {
    ($app:expr) => {{
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let url = format!("http://{address}/double");
        let server = HttpServer::new(move || $app).workers(1).tcp_nodelay(true).disable_signals();
        let server = server.listen(listener)?.run();
        let handle = server.handle();
        std::thread::spawn(|| actix_web::rt::System::new().block_on(server));
        Outcome::Ok((url, handle))
    }};
}

fn through_handle(row: &str, deployment: &Deployment<u64, u64>, options: &Options) -> Outcome {
    let count = if options.is_quick { 1_000 } else { 200_000 };
    let rate = timing::rate(count, || {
        let answers =
            stream::iter(0..count).map(|number| deployment.call(number)).buffer_unordered(CONNECTIONS as usize);
        let sum = block_on(answers.try_fold(0, |sum, answer| async move { Ok(sum + answer) }))?;
        let sum_of_doubles = count * (count - 1);
        if sum != sum_of_doubles {
            return Err("the answers are wrong".into());
        }
        Ok(())
    })?;
    println!("{row:<44} {rate:>9.0}/s");
    record(row, rate, "1/s")
}

fn measure(place: &str, rt: &Runtime, options: &Options) -> Outcome {
    let single_calls = Deployment::builder("single", single()).replicas(2).start()?;
    let batches = Deployment::builder("batched", batched()).replicas(2).start()?;
    through_handle(&format!("{place}, handle, 64 at a time"), &single_calls, options)?;
    through_handle(&format!("{place}, handle, in batches"), &batches, options)?;
    if !is_installed("wrk") {
        println!("HTTP is skipped: wrk is not installed");
        return Ok(());
    }
    // Each row has its own server, since a later route costs more than the first.
    let with_api = |deployment: &Deployment<u64, u64>| {
        let api = Api::new("bench", "1").post("/double", deployment);
        let requests = Requests::new(rt);
        serve!(App::new().wrap(requests.clone()).configure(|config| api.configure(config)))
    };
    let double = |Json(number): Json<u64>| async move { Json(2 * number) };
    let (alone_url, alone_server) = serve!(App::new().route("/double", post().to(double)))?;
    let (single_url, single_server) = with_api(&single_calls)?;
    let (batched_url, batched_server) = with_api(&batches)?;
    let mut rows = Vec::new();
    if place == "embedded" {
        rows.push(("Actix-web alone".to_owned(), alone_url));
    }
    rows.push((format!("{place}, HTTP"), single_url));
    rows.push((format!("{place}, HTTP, in batches"), batched_url.clone()));
    let rounds = options.rounds.map_or(ROUNDS, usize::from);
    let seconds = 1;
    over_http(&rows, rounds, seconds, options)?;
    std::thread::scope(|scope| {
        let load = scope.spawn(|| wrk(&batched_url, CONNECTIONS, NO_DELAY, seconds).map_err(|error| error.to_string()));
        let mut updates = 0;
        while !load.is_finished() {
            batches.scale(Autoscaling::fixed(1 + updates % 3))?;
            batches.update(batched())?;
            updates += 1;
        }
        let measured = load.join().map_err(|_| "the load has panicked")?;
        let (rate, _) = measured?;
        println!("{:<44} {rate:>9.0}/s   none has failed", format!("  during {updates} updates and scalings"));
        record(&format!("{place}, HTTP, during updates"), rate, "1/s")
    })?;
    for server in [alone_server, single_server, batched_server] {
        block_on(server.stop(false));
    }
    Ok(())
}

pub(crate) fn run(options: &Options) -> Outcome {
    let rt = Runtime::init()?;
    measure("embedded", &rt, options)?;
    drop(rt);
    let cluster = Connected::local(1)?;
    measure("cluster", &cluster.runtime, options)?;
    drop(cluster);
    let Some(peers) = &options.peers else { return Ok(()) };
    if options.is_without_ray {
        return Ok(());
    }
    let address = free_address()?;
    let mut ray = script(peers, "ray_serve.py")
        .arg(address.port().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let stdout = ray.stdout.take().ok_or("no output")?;
    let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
    // The loop borrows the reader, so the pipe stays open while Ray runs.
    for line in lines.by_ref() {
        if line == "READY" {
            break;
        }
        if line.starts_with("Ray Serve") {
            println!("{line}");
        }
    }
    let routes = [("Ray Serve, HTTP", "single"), ("Ray Serve, HTTP, in batches", "batched")];
    let rows = routes.map(|(row, path)| (row.to_owned(), format!("http://{address}/{path}")));
    let rounds = 3;
    let seconds = 3;
    over_http(&rows, rounds, seconds, options)?;
    // `wait` closes the input of the script, which then ends.
    ray.wait()?;
    Ok(())
}
