//! Sections about a model in Python behind HTTP.

mod load;

use std::{
    io::{BufRead, BufReader},
    net::TcpListener,
    process::{Child, Stdio},
    sync::{
        atomic::{AtomicU32, Ordering},
        Arc, Mutex,
    },
};

use actinic::prelude::*;
use actinic_bench_harness::{
    stats::median,
    table::{print_header, print_row},
};
use actinic_python::{Error, Python, PythonProcess, Value};
use actinic_serve::{Api, Deployment, Version};
use actix_web::{dev::ServerHandle, rt::System};
use anyhow::{ensure, Context};

use self::load::{post, Load};
use crate::{
    inference::{gpus, rate_cell, ray_script, size, start_node},
    section::{Section, Settings},
};

pub(crate) const SECTIONS: &[Section] =
    &[Section { name: "check/serving", run: check }, Section { name: "bench/serving", run: bench }];

const BATCH: usize = 64;
const CLIENTS: [usize; 2] = [1, 256];
/// It lies beyond each embedding table.
const BAD_TOKEN: i64 = 1 << 20;

/// The next batch reaches Python while one is computed.
#[remote(max_concurrency = 2)]
struct Replica(PythonProcess);

#[remote]
impl Replica {
    fn new(python: Python) -> Result<Self, Error> {
        PythonProcess::start(&python).map(Self)
    }

    /// All texts of these sections have the same length.
    fn predict(&self, texts: Vec<Vec<i64>>) -> Result<Vec<Vec<f32>>, Error> {
        let tokens = Tensor::from_vec([texts.len(), texts[0].len()], texts.concat())
            .map_err(|error| Error::Value { what: "a batch".to_owned(), reason: error.to_string() })?;
        let scores: Tensor<f32> = self.0.call_shared("predict", (tokens,))?;
        Ok((0..texts.len()).map(|row| scores.row(row).to_vec()).collect())
    }

    fn ask(&self, method: String, args: Value) -> Result<Value, Error> {
        self.0.call_shared(&method, args)
    }
}

/// A deployment with one replica, and its server.
struct Service {
    url: String,
    server: ServerHandle,
    /// All replicas so far.
    replicas: Arc<Mutex<Vec<ReplicaHandle>>>,
    /// The calls with `BAD_TOKEN`.
    bad_calls: Arc<AtomicU32>,
}

impl Service {
    fn start(settings: &Settings, rt: &Runtime, size: &'static str) -> anyhow::Result<Self> {
        let python = settings.python("inference_models", "Served").args((size, settings.device.clone()));
        let gpus = gpus(settings);
        let replicas = Arc::new(Mutex::new(Vec::new()));
        let created = replicas.clone();
        let create = move || {
            let replica = Replica::options().num_gpus(gpus).remote(python.clone());
            created.lock().expect("invariant: no holder panics").push(replica.clone());
            replica
        };
        let bad_calls = Arc::new(AtomicU32::new(0));
        let counted = bad_calls.clone();
        let version = Version::batched(BATCH, create, move |replica, texts: Vec<Vec<i64>>| {
            if texts.iter().any(|text| text.first() == Some(&BAD_TOKEN)) {
                counted.fetch_add(1, Ordering::Relaxed);
            }
            replica.predict(texts)
        });
        let deployment = Deployment::builder("encoder", version).start()?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let url = format!("http://{}/", listener.local_addr()?);
        let server = Api::new("Encoder", "1").post("/", &deployment).server(rt, listener)?;
        let handle = server.handle();
        std::thread::spawn(|| System::new().block_on(server));
        Ok(Self { url, server: handle, replicas, bad_calls })
    }

    fn replicas(&self) -> Vec<ReplicaHandle> {
        self.replicas.lock().expect("invariant: no holder panics").clone()
    }

    /// Calls a method of the latest replica's Python object.
    fn ask(&self, method: &str, args: impl serde::Serialize + 'static) -> anyhow::Result<Value> {
        let replica = self.replicas().pop().context("no replica has started")?;
        Ok(replica.ask(method, Value::of(args)?).get()?)
    }

    fn load(&self) -> anyhow::Result<Load> {
        let texts: Vec<Vec<i64>> = self.ask("requests", ())?.decode()?;
        Load::new(&texts, self.ask("expected", ())?.decode()?)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let is_graceful = false;
        futures::executor::block_on(self.server.stop(is_graceful));
    }
}

/// The process of `serving_ray.py`.
struct RayServe(Child);

impl RayServe {
    fn spawn(settings: &Settings) -> anyhow::Result<Self> {
        let mut command = ray_script(settings, "serving_ray.py");
        command.args([BATCH.to_string(), CLIENTS[1].to_string()]);
        Ok(Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?))
    }

    /// Waits until the server runs.
    fn url(&mut self) -> anyhow::Result<String> {
        let output = self.0.stdout.as_mut().context("Ray Serve has no output")?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        lines.find(|line| line.starts_with("http://")).context("Ray Serve has not started")
    }
}

impl Drop for RayServe {
    fn drop(&mut self) {
        // `wait` closes the input, which ends the script.
        let _ = self.0.wait();
    }
}

/// The requests a second of one round.
struct Round {
    alone: f64,
    /// Those of Actinic, and then those of Ray.
    served: Vec<f64>,
}

fn print_rounds(clients: usize, rounds: &[Round]) {
    let median_of = |figure: &dyn Fn(&Round) -> f64| median(rounds.iter().map(figure).collect());
    let mut cells = vec![format!("{:.0}", median_of(&|round| round.alone))];
    let systems = rounds[0].served.len();
    for at in 0..systems {
        cells.push(rate_cell(median_of(&|round| round.served[at]), median_of(&|round| round.served[at] / round.alone)));
    }
    if systems > 1 {
        cells.push(format!("{:.2}", median_of(&|round| round.served[0] / round.served[1])));
    }
    print_row(&format!("clients: {clients}"), &cells);
}

fn bench(settings: &Settings) -> anyhow::Result<()> {
    let (rounds, seconds) = match size(settings) {
        "tiny" => (1, 0.2),
        "small" => (3, 3.0),
        _ => (3, 1.0),
    };
    let mut ray = if settings.without_ray { None } else { Some(RayServe::spawn(settings)?) };
    let node = start_node(settings)?;
    let service = Service::start(settings, &node.runtime, size(settings))?;
    let load = service.load()?;
    let mut urls = vec![service.url.clone()];
    if let Some(ray) = &mut ray {
        urls.push(ray.url()?);
    }
    print_header("serving, requests a second", &["the model alone", "Actinic", "Ray Serve", "Actinic / Ray"]);
    for clients in CLIENTS {
        let round = || {
            let alone = service.ask("measure", (clients.min(BATCH), seconds / 2.0))?.decode()?;
            let rates = urls.iter().map(|url| load.rate(url, clients, Duration::from_secs_f64(seconds)));
            anyhow::Ok(Round { alone, served: rates.collect::<Result<_, _>>()? })
        };
        let rounds: Vec<_> = std::iter::repeat_with(round).take(rounds).collect::<Result<_, _>>()?;
        print_rounds(clients, &rounds);
    }
    Ok(())
}

fn check(settings: &Settings) -> anyhow::Result<()> {
    let node = start_node(settings)?;
    let service = Service::start(settings, &node.runtime, "tiny")?;
    let load = service.load()?;
    load.rate(&service.url, CLIENTS[1], Duration::ZERO)?;

    let texts: Vec<Vec<i64>> = service.ask("requests", ())?.decode()?;
    let bad_text = serde_json::to_vec(&vec![BAD_TOKEN; texts[0].len()])?;
    let sent = async { post(&load::client(), &service.url, bad_text.into()).await };
    let (status, _) = System::new().block_on(sent)?;
    // On the CPU, PyTorch raises an `IndexError`, and the replica continues.
    let (expected_status, expected_replicas) = if settings.is_on_gpu() { (500, 2) } else { (422, 1) };
    ensure!(status == expected_status, "a token beyond the table has got status {status}");

    load.rate(&service.url, CLIENTS[1], Duration::ZERO)?;
    let bad_calls = service.bad_calls.load(Ordering::Relaxed);
    ensure!(bad_calls == 1, "the bad request has run {bad_calls} times");
    let replicas = service.replicas().len();
    ensure!(replicas == expected_replicas, "{replicas} replicas have started");
    println!("a token beyond the table has got status {status} after one call, and later answers are right");
    Ok(())
}
