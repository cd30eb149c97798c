//! Real models on Actinic, with candle: embeddings and chat behind OpenAI's API, and the training of a convolutional network.
//!
//! `make chat`, or `cargo run --profile demo -p actinic-models -- --help`. With `ACTINIC_ADDRESS`, the replicas run on a cluster.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod answer;
mod api;
mod chat;
mod convnet;
mod embedder;
mod files;
mod hub;
#[cfg(feature = "data")]
mod index;
mod measure;
mod refusal;

use std::{io::Write, net::TcpListener, path::Path, process::ExitCode};

use actinic::prelude::*;
use actinic_serve::{Deployment, Version};
use clap::Parser;

use self::{
    api::Backend,
    chat::{Message, Piece, Prompt},
};

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Outcome<T = ()> = Result<T, Failure>;

/// The start of a replica can include a download.
const START_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The same timeout as in OpenAI's clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Real models on Actinic, with candle.
#[derive(Parser)]
enum Command {
    /// Serve a model of sentence-transformers at /v1/embeddings.
    Embed {
        /// A name at the Hugging Face hub, or a folder.
        #[arg(long, default_value = embedder::MODEL)]
        model: String,
        #[command(flatten)]
        service: Service,
    },
    /// Serve a Llama model at /v1/chat/completions, or answer one question.
    Chat {
        /// A name at the Hugging Face hub, or a folder.
        #[arg(long, default_value = chat::MODEL)]
        model: String,
        #[command(flatten)]
        service: Service,
        /// Print the answer to this, and end.
        #[arg(conflicts_with_all = ["listen", "replicas"])]
        question: Option<String>,
    },
    /// Train a convolutional network on a local cluster that loses a node.
    Convnet(convnet::Settings),
    /// Embed each line of text files with a pool of models, and write Parquet. After a crash, it resumes.
    #[cfg(feature = "data")]
    Index(index::Settings),
    /// Measure the embedding service beside its model alone.
    Measure(measure::Settings),
}

#[derive(clap::Args)]
struct Service {
    /// The address of the server, which has no authentication.
    #[arg(long, default_value = "127.0.0.1:8000")]
    listen: String,
    /// The copies of the model. One uses all cores of its machine.
    #[arg(long, default_value_t = 1)]
    replicas: usize,
}

/// The model that a deployment loads, and the number of its replicas.
struct Replicas {
    /// A name at the hub, or a path. The path is absolute, since the workers of a cluster have another working folder.
    model: String,
    count: usize,
}

impl Replicas {
    fn new(model: &str, count: usize) -> Outcome<Self> {
        let path = Path::new(model);
        let model = if path.is_dir() { std::path::absolute(path)?.display().to_string() } else { model.to_owned() };
        Ok(Self { model, count })
    }

    fn start<H: Handle, Q: Data, R: Data>(&self, name: &str, version: Version<H, Q, R>) -> Outcome<Deployment<Q, R>> {
        let builder = Deployment::builder(name, version).replicas(self.count);
        Ok(builder.start_timeout(START_TIMEOUT).timeout(REQUEST_TIMEOUT).start()?)
    }
}

/// Serves until `SIGINT` or `SIGTERM`, and then completes the accepted requests.
fn serve(model: &str, service: &Service, deploy: impl FnOnce(&Replicas) -> Outcome<Backend>) -> Outcome {
    let listener = TcpListener::bind(&service.listen);
    let listener = listener.map_err(|error| format!("cannot listen at {}: {error}; use --listen", service.listen))?;
    let url = format!("http://{}/v1", listener.local_addr()?);
    let rt = Runtime::init()?;
    let replicas = Replicas::new(model, service.replicas)?;
    let backend = deploy(&replicas)?;
    let server = api::server(&rt, listener, model, backend)?;
    actix_web::rt::System::new().block_on(async {
        let stop = actinic::web::termination();
        println!("serving {model} at {url}");
        actinic::web::serve(server, rt, stop, DRAIN_TIMEOUT).await
    })?;
    Ok(())
}

/// Prints the likeliest answer piece by piece, as the model generates it.
fn ask(model: &str, question: String) -> Outcome {
    let _rt = Runtime::init()?;
    let replicas = Replicas::new(model, 1)?;
    let deployment = chat::deploy(&replicas)?;
    let prompt = Prompt { messages: vec![Message { role: "user".to_owned(), content: question }], ..Prompt::default() };
    let mut output = std::io::stdout();
    for item in futures::executor::block_on_stream(deployment.stream(prompt)) {
        let piece_or_refusal = item?;
        match piece_or_refusal? {
            Piece::Text(text) => write!(output, "{text}")?,
            Piece::End(_) => writeln!(output)?,
        }
        output.flush()?;
    }
    Ok(())
}

fn main() -> ExitCode {
    let command = Command::parse();
    // Each worker of a training has one CPU, and inherits `RAYON_NUM_THREADS`.
    let threads = if matches!(command, Command::Convnet(_)) { 1 } else { candle_core::utils::get_num_threads() };
    // Without this variable, candle reads the number of cores from a file for each product of matrices.
    // SAFETY: no other thread runs yet.
    #[allow(unsafe_code)]
    unsafe {
        std::env::set_var("RAYON_NUM_THREADS", threads.to_string());
    }
    let outcome = match command {
        Command::Embed { model, service } => {
            serve(&model, &service, |replicas| embedder::deploy(replicas).map(Backend::Embed))
        }
        Command::Chat { model, question: Some(question), .. } => ask(&model, question),
        Command::Chat { model, service, .. } => {
            serve(&model, &service, |replicas| chat::deploy(replicas).map(Backend::Chat))
        }
        Command::Convnet(settings) => convnet::run(&settings),
        #[cfg(feature = "data")]
        Command::Index(settings) => index::run(&settings),
        Command::Measure(settings) => measure::run(settings),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
