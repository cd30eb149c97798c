//! A workload to look at: a pipeline of tasks that sometimes fail, a slow actor with a full mailbox, supervised actors, large objects
//! and metrics of its own.
//!
//! ```sh
//! ACTINIC_DASHBOARD=127.0.0.1:8265 cargo run --release --example dashboard
//! actinic run --nodes 3 --dashboard -- target/release/examples/dashboard 600
//! ```
//!
//! The argument is the run time in seconds. Without it, the program runs until Ctrl-C if `ACTINIC_DASHBOARD` is set, else for a second.

use std::{collections::VecDeque, thread::sleep, time::Instant};

use actinic::{
    metrics::{Counter, Histogram},
    prelude::*,
    state::{FunctionRow, StateQuery},
    supervision::Strategy,
};

const SHARDS: u64 = 4;

/// Sleeps for `millis`, plus a pseudo-random time below `millis`.
fn work(millis: u64, seed: u64) {
    let jitter_millis = seed.wrapping_mul(2_654_435_761) % millis;
    sleep(Duration::from_millis(millis + jitter_millis));
}

#[remote]
fn load(shard: u64) -> Tensor<f32> {
    work(20, shard);
    Tensor::full([512, 1_024], shard as f32)
}

#[remote]
fn extract(shard: u64, images: Tensor<f32>, weights: Tensor<f32>) -> Result<f32, String> {
    let began = Instant::now();
    work(45, shard);
    if shard % 53 == 22 {
        eprintln!("shard {shard} has a wrong checksum");
        return Err(format!("shard {shard} is damaged"));
    }
    Counter::new("images_total", "Images with extracted features.").add(512.0);
    Histogram::new("extract_seconds", "The time for one shard.", &[0.05, 0.1]).observe(began.elapsed().as_secs_f64());
    Ok(images.as_slice()[0] * weights.as_slice()[0])
}

#[remote]
fn merge(round: u64, features: Vec<f32>) -> f32 {
    work(10, round);
    println!("round {round}: merged {} shards", features.len());
    features.iter().sum()
}

#[remote]
struct Index {
    sum: f32,
}

#[remote]
impl Index {
    fn new() -> Self {
        Self { sum: 0.0 }
    }

    fn insert(&mut self, feature: f32) -> f32 {
        work(8, feature as u64);
        self.sum += feature;
        self.sum
    }
}

#[remote]
struct Mailer;

#[remote]
impl Mailer {
    fn new() -> Self {
        Self
    }

    async fn notify(&mut self) {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

fn main() -> actinic::Result<()> {
    let has_dashboard = std::env::var_os("ACTINIC_DASHBOARD").is_some_and(|address| !address.is_empty());
    let default_seconds = if has_dashboard { u64::MAX } else { 1 };
    let seconds = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(default_seconds);
    let rt = Runtime::init()?;
    let weights = rt.put(Tensor::<f32>::ones([2_048, 2_048]))?;
    let bundle = ResourceSet::new().with("memory", 256.0 * 1_048_576.0);
    let _reserved = rt.placement_group(vec![bundle; 2], PlacementStrategy::Spread)?;
    let service = rt.supervisor().start()?;
    let replicas = service.child().strategy(Strategy::RestForOne).start()?;
    let mailer = Mailer::options().max_restarts(3).name("mailer").supervisor(&service).max_pending_calls(200).remote();
    let indices = ["eu", "us"].map(|name| Index::options().name(name).supervisor(&replicas).max_restarts(-1).remote());
    let began = Instant::now();
    let mut in_flight = VecDeque::new();
    for round in (0..).take_while(|_| began.elapsed().as_secs() < seconds) {
        let first_shard = round * SHARDS;
        let shards = first_shard..first_shard + SHARDS;
        let features: Vec<_> = shards.map(|shard| extract.remote(shard, load.remote(shard), &weights)).collect();
        let merged = merge.remote(round, features);
        let inserted = indices[round as usize % 2].insert(merged);
        in_flight.push_back(inserted);
        drop(mailer.notify());
        if round % 100 == 40 {
            indices[1].raw().restart();
        }
        // The number of rounds in flight rises and falls.
        let phase = (round / 6) % 8;
        let in_flight_max = 2 + phase.abs_diff(4);
        while in_flight.len() as u64 > in_flight_max
            && let Some(oldest) = in_flight.pop_front()
        {
            let _ = oldest.get();
        }
    }
    let functions = rt.state().list::<FunctionRow>(&StateQuery::new().sort("name"))?;
    for row in functions.rows {
        println!("{}: {} finished, {} failed", row.name, row.finished, row.failed);
    }
    mailer.raw().kill();
    Ok(())
}
