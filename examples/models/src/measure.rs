//! The throughput of the embedding service beside that of its model alone, in alternating rounds.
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
/// The texts that the clients have sent at a time: a batch that runs, and two that follow.
const ONGOING: usize = 3 * BATCH_MAX;
/// The texts in a request for each row. 0 is the model alone.
const ROWS: [(&str, usize); 3] =
    [("the model alone", 0), ("the service, 32 texts a request", BATCH_MAX), ("the service, 1 text a request", 1)];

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

fn cpu_seconds(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0
}

/// Sends all texts, in requests of `size`. Returns the CPU seconds of the clients.
fn send(url: &str, model: &str, texts: &[String], size: usize) -> Outcome<f64> {
    let next = AtomicUsize::new(0);
    let client = || -> Outcome<f64> {
        let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
        while let Some(input) = texts.chunks(size).nth(next.fetch_add(1, Ordering::Relaxed)) {
            let body = json!({ "model": model, "input": input, "encoding_format": "base64" }).to_string();
            agent.post(url).content_type("application/json").send(body)?.body_mut().read_to_vec()?;
        }
        Ok(cpu_seconds(ClockId::ThreadCPUTime))
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..ONGOING / size).map(|_| scope.spawn(client)).collect();
        clients.into_iter().map(|client| client.join().map_err(|_| "a client has panicked")?).sum()
    })
}

pub(crate) fn run(Settings { model, texts, rounds }: Settings) -> Outcome {
    let rt = Runtime::init()?;
    let bare = Embedder::new(model.clone())?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/v1/embeddings", listener.local_addr()?);
    let server = api::server(&rt, listener, &model, Backend::Embed(embedder::deploy(&Replicas::new(&model, 1)?)?))?;
    let handle = server.handle();
    let serving = std::thread::spawn(|| actix_web::rt::System::new().block_on(server));

    let clauses = PROSE.split(['.', ',', ';']).map(|clause| clause.split_whitespace().collect::<Vec<_>>());
    let clauses = clauses.filter(|words| words.len() > 4).map(|words| words.join(" "));
    let texts: Vec<String> = clauses.cycle().take(texts as usize).collect();
    // The seconds, and the CPU seconds without those of the clients.
    let measure = |texts: &[String], size: usize| -> Outcome<[f64; 2]> {
        let began = Instant::now();
        let mut cpu_other = cpu_seconds(ClockId::ProcessCPUTime);
        if size == 0 {
            texts.chunks(BATCH_MAX).try_for_each(|batch| bare.embed(batch.to_vec()).map(drop))?;
        } else {
            cpu_other += send(&url, &model, texts, size)?;
        }
        Ok([began.elapsed().as_secs_f64(), cpu_seconds(ClockId::ProcessCPUTime) - cpu_other])
    };
    for (_, size) in ROWS {
        measure(&texts[..texts.len().min(BATCH_MAX)], size)?;
    }
    let round = |_| ROWS.iter().map(|(_, size)| measure(&texts, *size)).collect::<Outcome<Vec<_>>>();
    let rounds = (0..rounds).map(round).collect::<Outcome<Vec<_>>>()?;

    println!("{model}: {} texts, the median of {} rounds", texts.len(), rounds.len());
    println!("{:32}{:>9}{:>14}{:>13}{:>14}", "", "texts/s", "of the model", "CPU seconds", "of the model");
    for (row, (name, _)) in ROWS.iter().enumerate() {
        let [seconds, cpu] = [0, 1].map(|at| median(rounds.iter().map(|round| round[row][at]).collect()));
        let [share, cpu_share] =
            [0, 1].map(|at| 100.0 * median(rounds.iter().map(|round| round[0][at] / round[row][at]).collect()));
        println!("{name:32}{:9.1}{share:12.1} %{cpu:13.2}{cpu_share:12.1} %", texts.len() as f64 / seconds);
    }
    actix_web::rt::System::new().block_on(handle.stop(false));
    Ok(serving.join().map_err(|_| "the server has panicked")??)
}
