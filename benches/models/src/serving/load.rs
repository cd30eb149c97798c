//! The load generator: clients that each send their next request when they have checked the last answer.

use std::{
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use actix_web::{rt::System, web::Bytes};
use anyhow::{anyhow, ensure};
use awc::{Client, Connector};
use futures::future::try_join_all;

use crate::inference::Expected;

/// It covers the start of a replica.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The clients have one thread for this many cores.
const CORES_PER_THREAD: usize = 4;
/// The first answers of each client, on average, that are not timed.
const WARM_UP_ANSWERS: usize = 3;

pub(super) fn client() -> Client {
    let without_limit = 0;
    Client::builder().connector(Connector::new().limit(without_limit).timeout(TIMEOUT)).timeout(TIMEOUT).finish()
}

/// Returns the status and the body.
pub(super) async fn post(client: &Client, url: &str, json: Bytes) -> anyhow::Result<(u16, Bytes)> {
    let sent = client.post(url).content_type("application/json").send_body(json).await;
    let mut response = sent.map_err(|error| anyhow!("a request to {url} has failed: {error}"))?;
    Ok((response.status().as_u16(), response.body().await?))
}

/// The times of the answers of one measurement.
struct Answers {
    clients: usize,
    duration: Duration,
    times: Mutex<Vec<Instant>>,
}

impl Answers {
    fn times(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.times.lock().expect("invariant: no holder panics")
    }

    /// The rate, once the measurement is complete. Answers come in batches, so it counts a multiple of the clients.
    fn rate(&self) -> Option<f64> {
        let times = self.times();
        let first = WARM_UP_ANSWERS * self.clients;
        let count = times.len().checked_sub(first + 1)? / self.clients * self.clients;
        let elapsed = times[first + count] - times[first];
        (count > 0 && elapsed >= self.duration).then(|| count as f64 / elapsed.as_secs_f64())
    }
}

pub(super) struct Load {
    bodies: Vec<Bytes>,
    expected: Expected,
}

impl Load {
    pub(super) fn new(texts: &[Vec<i64>], expected: Expected) -> anyhow::Result<Self> {
        let bodies = texts.iter().map(|text| serde_json::to_vec(text).map(Bytes::from));
        Ok(Self { bodies: bodies.collect::<Result<_, _>>()?, expected })
    }

    /// The steady number of requests a second, over at least `duration`. Fails if an answer is wrong.
    pub(super) fn rate(&self, url: &str, clients: usize, duration: Duration) -> anyhow::Result<f64> {
        let threads = std::thread::available_parallelism()?.get().div_ceil(CORES_PER_THREAD).min(clients);
        let answers = &Answers { clients, duration, times: Mutex::default() };
        let run_clients = |thread: usize| {
            System::new().block_on(async {
                let client = client();
                let numbers = (thread..clients).step_by(threads);
                try_join_all(numbers.map(|number| self.send(&client, url, number, answers))).await
            })
        };
        let outcomes: Vec<_> = std::thread::scope(|scope| {
            let running: Vec<_> = (0..threads).map(|thread| scope.spawn(move || run_clients(thread))).collect();
            running.into_iter().map(|thread| thread.join().expect("invariant: no client panics")).collect()
        });
        let rates = outcomes.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        // All clients end within one round of answers, so their rates hardly differ.
        Ok(rates[0][0])
    }

    /// One client. It begins with the text at `row`.
    async fn send(&self, client: &Client, url: &str, mut row: usize, answers: &Answers) -> anyhow::Result<f64> {
        loop {
            let (status, body) = post(client, url, self.bodies[row % self.bodies.len()].clone()).await?;
            ensure!(status == 200, "{url} has answered with status {status}: {}", String::from_utf8_lossy(&body));
            self.expected.check(row, &serde_json::from_slice::<Vec<f32>>(&body)?)?;
            answers.times().push(Instant::now());
            if let Some(rate) = answers.rate() {
                return Ok(rate);
            }
            row += 1;
        }
    }
}
