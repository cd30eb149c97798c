//! Will a flight from New York arrive late? `make flights` runs it, and `make flights ARGS=--cluster` loses one of two nodes.

use std::{net::TcpListener, path::Path};

use actinic::{cluster::Cluster, prelude::*};
use actinic_data::{Dataset, JoinKind, Output};
use actinic_python::{Python, PythonProcess, Value};
use actinic_serve::{Api, Deployment, Version};
use actinic_train::{Checkpoint, Failure, PythonLoop, Samples, TrainError, Trainer};
use actinic_tune::{reporting, Config, Reporter, Search, Space, Tuner};

fn python(name: &str) -> Python {
    Python::source(include_str!("flights.py"), name)
}

#[remote]
fn trial(config: Config, mut reporter: Reporter, train: Samples, check: Samples) -> Result<(), TrainError> {
    let fit = PythonLoop::new(python("fit").args(config.to_json())).dataset("train", train).dataset("check", check);
    reporter.train(Trainer::new(2), &fit)
}

#[remote]
struct Replica(PythonProcess);

#[remote]
impl Replica {
    fn new(model: Python) -> Result<Self, actinic_python::Error> {
        PythonProcess::start(&model).map(Self)
    }

    fn predict(&mut self, flight: Value) -> Result<f64, actinic_python::Error> {
        self.0.call("predict", (flight,))
    }
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, data, out, flags @ ..] = &arguments[..] else { return Err("usage: flights DATA OUT [--cluster]".into()) };
    let mut cluster = None;
    if flags == ["--cluster"] {
        let one_cpu: &[(&str, f64)] = &[("CPU", 1.0)];
        let two_nodes = Cluster::builder().gcs_replicas(1).start(&[one_cpu; 2])?;
        cluster = Some(two_nodes);
    }
    let rt = match &cluster {
        Some(cluster) => Runtime::builder().address(cluster.address()).init()?,
        None => Runtime::init()?,
    };

    // 1. Prepare the rows, once for all trials.
    let read = |name| Dataset::read_csv(Path::new(data).join(name));
    let weather = read("weather.csv").select(["origin", "time_hour", "wind_speed", "visib"]);
    let flights = read("flights.csv").join(weather, ["origin", "time_hour"], JoinKind::Inner);
    let (known, test) = flights.map_python(python("prepare")).split(0.8)?;
    let (train, check) = known.split(0.75)?;
    let train = train.samples()?;
    let check = check.samples()?;

    // 2. Tune. Each trial trains on two ranks.
    let space = Space::new().choice("penalty", [0.1, 0.01, 0.001, 0.0001]);
    let tuner = Tuner::minimize(space).search(Search::Grid).best_step();
    let results = tuner.run(reporting("loss", |config, reporter| {
        // A cluster loses a node half-way, when the third trial starts.
        if let Some(cluster) = &mut cluster
            && config.float("penalty") == 0.001
        {
            let killed = cluster.nodes()[1].kill();
            println!("a node is killed: {killed:?}");
        }
        trial.remote(config, reporter, train.clone(), check.clone())
    }))?;
    println!("{results}");

    // 3. Predict in batches.
    let best = results.best_state()?;
    let weights: Bytes = Checkpoint::from_bytes(best)?.state()?;
    let model = python("Model").args((weights,));
    let written = test.map_python(model.clone()).write(Output::parquet(out).overwrite())?;
    println!("{} flights predicted", written.rows);

    // 4. Serve the winner, and ask it once.
    let version =
        Version::new(move || Replica::remote(model.clone()), |replica, flight: Value| replica.predict(flight));
    let late = Deployment::builder("late", version).start()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let url = format!("http://{address}/late");
    let server = Api::new("Flights", "1").post("/late", &late).server(&rt, listener)?;
    std::thread::spawn(|| actix_web::rt::System::new().block_on(server));
    let flight = r#"{"dep_delay": 20, "distance": 1400, "hour": 17, "wind_speed": 15, "visib": 4}"#;
    let request = ureq::post(url).config().proxy(None).build().content_type("application/json");
    let mut response = request.send(flight)?;
    let chance = response.body_mut().read_to_string()?;
    println!("{flight} is late with the chance {chance}");
    Ok(())
}
