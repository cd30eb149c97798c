//! Table 3: an actor in a worker process evaluates batches of states. It is called directly, or through an HTTP service.

use std::{net::TcpListener, time::Instant};

use actinic::prelude::*;
use actinic_bench_harness::cluster::Connected;
use actinic_plot::short;
use actinic_rl::Rng;
use actinic_train::nn::{argmax, Activation, Mlp};
use actix_web::{error, web, App, HttpServer};
use ndarray::ArrayView2;

use crate::{page::Block, Options, Outcome};

const BATCH: usize = 64;

#[remote]
struct Server {
    network: Mlp,
    parameters: Vec<f32>,
}

#[remote]
impl Server {
    fn new(width: usize) -> Self {
        let network = Mlp::new(width, &[64], 4, Activation::Relu);
        Self { parameters: network.initialize(1.0, &mut Rng::with_seed(0)), network }
    }

    fn act(&self, states: Tensor<f32>) -> Result<Vec<usize>, ndarray::ShapeError> {
        let states = ArrayView2::from_shape((BATCH, states.len() / BATCH), states.as_slice())?;
        let pass = self.network.forward(&self.parameters, states);
        Ok(pass.output().rows().into_iter().map(argmax).collect())
    }
}

async fn respond(
    server: web::Data<ServerHandle>,
    form: web::Path<String>,
    body: web::Bytes,
) -> actix_web::Result<String> {
    let states = if form.as_str() == "json" {
        let numbers: Vec<f32> = serde_json::from_slice(&body)?;
        Tensor::from(numbers)
    } else {
        Tensor::from_bytes([body.len() / size_of::<f32>()], body).map_err(error::ErrorBadRequest)?
    };
    let actions = server.act(states).await.map_err(error::ErrorInternalServerError)?;
    Ok(serde_json::to_string(&actions)?)
}

/// Sends one batch to the actor, and returns the actions.
type Evaluate<'a> = &'a dyn Fn() -> Outcome<Vec<usize>>;

/// The states per second. Each answer must equal `expected`.
fn rate(evaluate: Evaluate<'_>, expected: &[usize], duration: Duration) -> Outcome<f64> {
    let began = Instant::now();
    let mut batches = 0;
    while began.elapsed() < duration {
        let actions = evaluate()?;
        if actions != expected {
            return Err("the answers differ".into());
        }
        batches += 1;
    }
    Ok((batches * BATCH) as f64 / began.elapsed().as_secs_f64())
}

/// The states per second for one client: directly, with bytes over HTTP, and with JSON over HTTP.
fn rates(width: usize, duration: Duration) -> Outcome<Vec<f64>> {
    let server = web::Data::new(Server::remote(width));
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let shared = server.clone();
    let app = move || {
        App::new()
            .app_data(shared.clone())
            .app_data(web::PayloadConfig::new(64 << 20))
            .route("/{form}", web::post().to(respond))
    };
    let running = HttpServer::new(app).workers(1).disable_signals().listen(listener)?.run();
    let service = running.handle();
    std::thread::spawn(move || actix_web::rt::System::new().block_on(running));

    let mut rng = Rng::with_seed(1);
    let states: Tensor<f32> = (0..BATCH * width).map(|_| rng.f32()).collect();
    let client: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let post = |form: &str, body: &[u8]| -> Outcome<Vec<usize>> {
        let mut response = client.post(format!("http://{address}/{form}")).send(body)?;
        let answer = response.body_mut().read_to_vec()?;
        Ok(serde_json::from_slice(&answer)?)
    };
    let directly: Evaluate<'_> = &|| Ok(server.act(states.clone()).get()?);
    let with_bytes: Evaluate<'_> = &|| post("bytes", &states.to_bytes());
    let with_json: Evaluate<'_> = &|| {
        let body = serde_json::to_vec(states.as_slice())?;
        post("json", &body)
    };
    let expected = directly()?;
    let rates =
        [directly, with_bytes, with_json].into_iter().map(|evaluate| rate(evaluate, &expected, duration)).collect();
    actix_web::rt::System::new().block_on(service.stop(false));
    rates
}

pub(crate) fn table(options: &Options) -> Outcome {
    let _cluster = Connected::local(1)?;
    let mut rows = Vec::new();
    for (bytes, name) in [(4_000, "4 KB"), (100_000, "100 KB")] {
        let width = bytes / size_of::<f32>();
        let rates = rates(width, Duration::from_millis(options.size(20, 3_000)))?;
        let mut row = vec![name.to_owned()];
        row.extend(rates.into_iter().map(short));
        rows.push(row);
    }
    Ok(vec![
        Block::table(&["state", "actor call", "HTTP with bytes", "HTTP with JSON"], rows),
        Block::text(
            "States a second, with one batch of 64 at a time. The network has one hidden layer of 64, so it is smaller than the \
             paper's. The HTTP service is Actix-web in front of the same actor, in place of Clipper.",
        ),
    ])
}
