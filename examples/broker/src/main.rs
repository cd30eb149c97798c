//! Consumes deposits from NATS JetStream, and publishes each new balance there. `docs/how-to/broker.md` explains it.

use std::sync::Arc;

use actinic::{entity::call_id, prelude::*};
use anyhow::{anyhow, Context as _, Result};
use async_nats::jetstream::{self, consumer::pull, stream, AckKind, Context, Message};
use futures::StreamExt;
use serde::{Deserialize, Serialize};

/// Limit of the deposits that are not yet acknowledged.
const OPEN_MAX: usize = 64;

#[derive(Deserialize)]
struct Deposit {
    account: u64,
    cents: u32,
}

#[remote(durable)]
#[derive(Clone, Serialize, Deserialize)]
struct Account {
    id: u64,
    cents: u64,
}

#[remote]
impl Account {
    fn new(id: u64) -> Self {
        Self { id, cents: 0 }
    }

    fn deposit(&mut self, cents: u32) {
        self.cents += u64::from(cents);
        Publisher::of(self.id).tell().publish(self.clone());
    }
}

/// Waits for the broker, so that the account does not have to.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Publisher {}

#[remote]
impl Publisher {
    fn new(_account: u64) -> Self {
        Self {}
    }

    /// A repeated call is harmless: JetStream drops a message with an id that it already has.
    #[remote(max_attempts = 1_000, time_limit = Duration::from_secs(10))]
    async fn publish(&mut self, account: Account) -> Result<()> {
        let mut headers = async_nats::HeaderMap::new();
        let id = call_id().context("the call has no id")?;
        headers.insert("Nats-Msg-Id", id);
        let broker = actinic::dependency::<Context>()?;
        let payload = serde_json::to_vec(&account)?;
        let acknowledgement = broker.publish_with_headers("balances", headers, payload.into()).await?;
        acknowledgement.await?;
        Ok(())
    }
}

/// Acknowledges after the write. If the acknowledgement is lost, the broker delivers the message again, with the same key.
async fn consume(message: Message) -> Result<(), async_nats::Error> {
    let info = message.info()?;
    let key = format!("{} {} {}", info.stream, info.stream_sequence, info.published);
    let Ok(Deposit { account, cents }) = serde_json::from_slice(&message.payload) else {
        eprintln!("the message {key} is no deposit; it stays in its stream");
        return message.ack_with(AckKind::Term).await;
    };
    Account::of(account).idempotent(key).deposit(cents).await?;
    message.ack().await
}

#[tokio::main]
async fn main() -> Result<()> {
    let url = std::env::var("NATS_URL").context("set NATS_URL to the address of a server with JetStream")?;
    let client = async_nats::connect(url).await?;
    let broker = jetstream::new(client);
    let stream = |name: &str| stream::Config {
        name: name.to_owned(),
        duplicate_window: Duration::from_secs(86_400),
        ..Default::default()
    };
    broker.get_or_create_stream(stream("balances")).await?;
    let deposits = broker.get_or_create_stream(stream("deposits")).await?;
    let _rt = Runtime::builder().provide(Arc::new(broker)).init()?;

    let settings = pull::Config {
        durable_name: Some("accounts".to_owned()),
        ack_wait: Duration::from_secs(2),
        max_ack_pending: OPEN_MAX as i64,
        ..Default::default()
    };
    let consumer = deposits.get_or_create_consumer("accounts", settings).await?;
    let messages = consumer.messages().await?;
    println!("ready");
    let handle = async |message: Result<Message, pull::MessagesError>| {
        let outcome = match message {
            Ok(message) => consume(message).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = outcome {
            eprintln!("a deposit waits for its next delivery: {error}");
        }
    };
    messages.for_each_concurrent(OPEN_MAX, handle).await;
    Err(anyhow!("the consumer has ended"))
}
