//! Compares the throughput of the embedding service with the throughput of its model alone, in alternating rounds.
//!
//! The model alone gets full batches on this thread. The service gets the same texts over HTTP on loopback, from threads of this process.

use std::{
    net::TcpListener,
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use actinic::Runtime;
use rustix::time::{clock_gettime, ClockId};
use serde_json::json;

use crate::{
    api::{self, Backend},
    embedder::{self, Embedder, BATCH_MAX},
    Outcome, Replicas,
};

/// The texts are the clauses of this prose.
const PROSE: &str = include_str!("../../../LICENSE-APACHE");
/// The number of texts in flight: one batch that runs, and two batches that wait.
const ONGOING: usize = 3 * BATCH_MAX;
/// The rows of the printed table.
const ROWS: [(&str, Subject); 3] = [
    ("the model alone", Subject::Model),
    ("the service, 32 texts a request", Subject::Service { texts_per_request: BATCH_MAX }),
    ("the service, 1 text a request", Subject::Service { texts_per_request: 1 }),
];

/// What a row of the table measures.
#[derive(Clone, Copy)]
enum Subject {
    Model,
    Service { texts_per_request: usize },
}

#[derive(clap::Args)]
pub(crate) struct Settings {
    /// A name at the Hugging Face hub, or a folder.
    #[arg(long, default_value = embedder::MODEL)]
    model: String,
    /// The texts in a round.
    #[arg(long, default_value_t = 1_024, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    texts: u32,
    /// The figures are the medians of so many rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// The time that one row takes in one round.
struct Timing {
    seconds: f64,
    /// The CPU time of the process, without the CPU time of the clients.
    cpu_seconds: f64,
}

fn cpu_seconds(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let lower = values[(values.len() - 1) / 2];
    let upper = values[values.len() / 2];
    (lower + upper) / 2.0
}

/// Sends all texts, in requests of `size`. Returns the CPU seconds of the clients.
fn send(url: &str, model: &str, texts: &[String], size: usize) -> Outcome<f64> {
    let next = AtomicUsize::new(0);
    let run_client = || -> Outcome<f64> {
        let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
        loop {
            let request = next.fetch_add(1, Ordering::Relaxed);
            let Some(input) = texts.chunks(size).nth(request) else { break };
            let body = json!({ "model": model, "input": input, "encoding_format": "base64" }).to_string();
            let mut response = agent.post(url).content_type("application/json").send(body)?;
            response.body_mut().read_to_vec()?;
        }
        Ok(cpu_seconds(ClockId::ThreadCPUTime))
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..ONGOING / size).map(|_| scope.spawn(run_client)).collect();
        let mut total = 0.0;
        for client in clients {
            let seconds = client.join().map_err(|_| "a client has panicked")?;
            total += seconds?;
        }
        Ok(total)
    })
}

pub(crate) fn run(Settings { model, texts: text_count, rounds }: Settings) -> Outcome {
    let rt = Runtime::init()?;
    let bare = Embedder::new(model.clone())?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/v1/embeddings", listener.local_addr()?);
    let replicas = Replicas::new(&model, 1)?;
    let deployment = embedder::deploy(&replicas)?;
    let server = api::server(&rt, listener, &model, Backend::Embed(deployment))?;
    let handle = server.handle();
    let serving = std::thread::spawn(|| actix_web::rt::System::new().block_on(server));

    let clauses = PROSE.split(['.', ',', ';']).map(|clause| clause.split_whitespace().collect::<Vec<_>>());
    let clauses = clauses.filter(|words| words.len() > 4).map(|words| words.join(" "));
    let texts: Vec<String> = clauses.cycle().take(text_count as usize).collect();
    let measure = |texts: &[String], subject: Subject| -> Outcome<Timing> {
        let began = Instant::now();
        let cpu_at_start = cpu_seconds(ClockId::ProcessCPUTime);
        let cpu_of_clients = match subject {
            Subject::Model => {
                for batch in texts.chunks(BATCH_MAX) {
                    bare.embed(batch.to_vec())?;
                }
                0.0
            }
            Subject::Service { texts_per_request } => send(&url, &model, texts, texts_per_request)?,
        };
        Ok(Timing {
            seconds: began.elapsed().as_secs_f64(),
            cpu_seconds: cpu_seconds(ClockId::ProcessCPUTime) - (cpu_at_start + cpu_of_clients),
        })
    };
    let warm_up_texts = &texts[..texts.len().min(BATCH_MAX)];
    for (_, subject) in ROWS {
        measure(warm_up_texts, subject)?;
    }
    let mut timings: [Vec<Timing>; ROWS.len()] = Default::default();
    for _ in 0..rounds {
        for (row, (_, subject)) in timings.iter_mut().zip(ROWS) {
            let timing = measure(&texts, subject)?;
            row.push(timing);
        }
    }

    println!("{model}: {} texts, the median of {rounds} rounds", texts.len());
    println!("{:32}{:>9}{:>14}{:>13}{:>14}", "", "texts/s", "of the model", "CPU seconds", "of the model");
    let model_alone = &timings[0];
    for (row, (name, _)) in timings.iter().zip(ROWS) {
        let seconds = median(row.iter().map(|timing| timing.seconds).collect());
        let cpu = median(row.iter().map(|timing| timing.cpu_seconds).collect());
        let shares = model_alone.iter().zip(row).map(|(alone, timing)| alone.seconds / timing.seconds);
        let cpu_shares = model_alone.iter().zip(row).map(|(alone, timing)| alone.cpu_seconds / timing.cpu_seconds);
        let share = 100.0 * median(shares.collect());
        let cpu_share = 100.0 * median(cpu_shares.collect());
        println!("{name:32}{:9.1}{share:12.1} %{cpu:13.2}{cpu_share:12.1} %", texts.len() as f64 / seconds);
    }
    let is_graceful = false;
    actix_web::rt::System::new().block_on(handle.stop(is_graceful));
    let served = serving.join().map_err(|_| "the server has panicked")?;
    Ok(served?)
}
