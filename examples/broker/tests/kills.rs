//! The example beside a real NATS server, through kills of both.
#![allow(clippy::unwrap_used)]

#[path = "../../../tests/support/skips.rs"]
mod skips;

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use async_nats::jetstream::{self, Context};
use serde_json::{json, Value};

const ACCOUNTS: u64 = 10;
const ROUNDS: u64 = 6;
const DEPOSITS: u64 = 200;

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An address of its own, so that the port is free.
fn host() -> String {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    format!("127.{}.{middle}.{low}", high + 64)
}

fn server(folder: &Path) -> Option<Killed> {
    let mut server = Command::new("nats-server");
    let mut server =
        Killed(server.args(["-js", "-a", &host(), "-sd"]).arg(folder).stderr(Stdio::piped()).spawn().ok()?);
    assert!(BufReader::new(server.0.stderr.as_mut()?).lines().any(|line| line.unwrap().contains("Server is ready")));
    Some(server)
}

fn service(folder: &Path) -> Killed {
    let mut service = Command::new(env!("CARGO_BIN_EXE_broker-example"));
    let mut service =
        Killed(service.env("NATS_URL", host()).current_dir(folder).stdout(Stdio::piped()).spawn().unwrap());
    assert_eq!(BufReader::new(service.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap(), "ready");
    service
}

async fn connect() -> Context {
    jetstream::new(async_nats::connect(host()).await.unwrap())
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect(what);
}

async fn published(broker: &Context) -> u64 {
    broker.get_stream("balances").await.unwrap().cached_info().state.messages
}

#[tokio::test]
async fn each_deposit_and_balance_counts_once_through_kills() {
    let folder = tempfile::tempdir().unwrap();
    let Some(mut nats) = server(folder.path()) else {
        return skips::passed_over(
            "each_deposit_and_balance_counts_once_through_kills",
            "nats-server is not installed",
        );
    };
    let mut running = service(folder.path());
    for round in 0..ROUNDS {
        let broker = connect().await;
        let deposits = (0..DEPOSITS).map(|number| json!({ "account": number % ACCOUNTS, "cents": 1 }).to_string());
        let send = async |body: String| broker.publish("deposits", body.into()).await.unwrap().await.unwrap();
        futures::future::join_all(deposits.chain(["no JSON".to_owned()]).map(send)).await;
        until("the round is under way", async || published(&broker).await > round * DEPOSITS).await;
        if round == 3 {
            drop(nats);
            nats = server(folder.path()).unwrap();
        } else {
            drop(running);
            running = service(folder.path());
        }
    }
    let broker = connect().await;
    let store =
        actinic::entity::Store::open(&format!("folder:{}/actinic-data", folder.path().display()), "default").unwrap();
    until("all has arrived", async || {
        let consumer = broker.get_stream("deposits").await.unwrap().consumer_info("accounts").await.unwrap();
        consumer.num_pending == 0 && consumer.num_ack_pending == 0 && store.messages().count() == 0
    })
    .await;
    let stream = broker.get_stream("balances").await.unwrap();
    let mut balances = vec![Vec::new(); ACCOUNTS as usize];
    for sequence in 1..=published(&broker).await {
        let account: Value = serde_json::from_slice(&stream.get_raw_message(sequence).await.unwrap().payload).unwrap();
        balances[account["id"].as_u64().unwrap() as usize].push(account["cents"].as_u64().unwrap());
    }
    assert_eq!(balances, vec![Vec::from_iter(1..=ROUNDS * DEPOSITS / ACCOUNTS); ACCOUNTS as usize]);
}
