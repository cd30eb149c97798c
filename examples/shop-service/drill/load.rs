//! Clients that order again and again. They send each attempt to a random replica, as a load balancer would.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use futures::{future::try_join_all, TryStreamExt};
use serde_json::Value;
use shop_service::order::Event;

use crate::{
    audit::{buy, Client, Receipt, Request},
    until, Outcome,
};

const CLIENTS: usize = 8;

/// The figures of a period.
#[derive(Clone, Copy, Default)]
pub(crate) struct Figures {
    pub(crate) orders: usize,
    pub(crate) retries: usize,
    /// The longest time from the first attempt of a request to its answer.
    pub(crate) slowest: Duration,
}

pub(crate) struct Load {
    http: awc::Client,
    /// The replicas that get requests.
    pub(crate) urls: RefCell<Vec<String>>,
    pub(crate) figures: RefCell<Figures>,
    /// The number of orders that each client has completed.
    progress: [Cell<usize>; CLIENTS],
    pub(crate) is_ending: Cell<bool>,
}

impl Load {
    pub(crate) fn new() -> Self {
        Self {
            http: awc::Client::builder().timeout(Duration::from_secs(20)).finish(),
            urls: RefCell::default(),
            figures: RefCell::default(),
            progress: Default::default(),
            is_ending: Cell::new(false),
        }
    }

    pub(crate) async fn run(&self) -> Outcome<Vec<Receipt>> {
        let clients = self.progress.iter().enumerate().map(async |(client, progress)| {
            let mut receipts = Vec::new();
            while !self.is_ending.get() {
                let number = receipts.len() * CLIENTS + client;
                let wait_seconds = Some(2);
                let receipt = buy(self, number, wait_seconds).await?;
                receipts.push(receipt);
                progress.set(receipts.len());
                self.figures.borrow_mut().orders += 1;
                // The pause leaves the replicas time for the orders that no client waits for.
                tokio::time::sleep(Duration::from_millis(fastrand::u64(..500))).await;
            }
            Outcome::Ok(receipts)
        });
        let receipts_by_client = try_join_all(clients).await?;
        Ok(receipts_by_client.into_iter().flatten().collect())
    }

    /// Waits until each client has completed `orders` further orders.
    pub(crate) async fn advance(&self, orders: usize) -> Outcome {
        let goals = self.progress.each_ref().map(|progress| progress.get() + orders);
        let is_reached = || self.progress.iter().zip(goals).all(|(progress, goal)| progress.get() >= goal);
        until("each client completes its orders", async || Ok(is_reached())).await
    }

    fn url(&self, path: &str) -> String {
        let urls = self.urls.borrow();
        format!("{}{path}", urls[fastrand::usize(..urls.len())])
    }

    /// Sends a request once. After an outer error the request may be retried; an inner error is final.
    async fn attempt(&self, request: &Request) -> Outcome<Outcome<Value>> {
        let http = self.http.request(request.method.clone(), self.url(&request.path));
        let mut response = match &request.body {
            Value::Null => http.send().await?,
            body => http.insert_header(("idempotency-key", &*request.idempotency_key)).send_json(body).await?,
        };
        let body = response.body().await?;
        let failure = || format!("{}: {} {}", request.path, response.status(), String::from_utf8_lossy(&body)).into();
        match response.status().as_u16() {
            200..300 => {
                let answer = serde_json::from_slice(&body).map_err(Into::into);
                Ok(answer)
            }
            502..=504 => Err(failure()),
            _ => Ok(Err(failure())),
        }
    }

    /// Reads the server-sent events after `last_id`, until at least `count` lines begin with `prefix`. Returns the rest of each such line.
    async fn lines(&self, last_id: u64, prefix: &str, count: usize) -> Outcome<Vec<String>> {
        let mut response = self.http.get(self.url("/events")).insert_header(("last-event-id", last_id)).send().await?;
        let mut lines = Vec::new();
        let mut unread = Vec::new();
        while lines.len() < count {
            let received = tokio::time::timeout(Self::PATIENCE, response.try_next()).await?;
            let chunk = received?.ok_or("the events have ended early")?;
            unread.extend(chunk);
            let Some(last_newline) = unread.iter().rposition(|byte| *byte == b'\n') else { continue };
            let text = String::from_utf8(unread.drain(..=last_newline).collect())?;
            lines.extend(text.lines().filter_map(|line| line.strip_prefix(prefix)).map(str::to_owned));
        }
        Ok(lines)
    }
}

impl Client for Load {
    const PATIENCE: Duration = Duration::from_secs(60);

    async fn send(&self, request: Request) -> Outcome<Value> {
        let began = Instant::now();
        loop {
            match self.attempt(&request).await {
                Ok(answer) => {
                    let mut figures = self.figures.borrow_mut();
                    figures.slowest = figures.slowest.max(began.elapsed());
                    return answer;
                }
                Err(error) if began.elapsed() > Self::PATIENCE => return Err(error),
                Err(_) => self.figures.borrow_mut().retries += 1,
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn events(&self) -> Outcome<Vec<Event>> {
        // A stream begins with the id from which it continues. That id is capped at the number of stored events.
        let ids = self.lines(u64::MAX, "id: ", 1).await?;
        let count = ids[0].parse()?;
        let lines = self.lines(0, "data: ", count).await?;
        lines.iter().map(|line| Ok(serde_json::from_str(line)?)).collect()
    }
}
