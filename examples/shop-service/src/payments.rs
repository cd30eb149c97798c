//! The client of the payment provider. Simulated tests replace the HTTP client with a [`Provider`] in memory.

use std::{sync::OnceLock, time::Duration};

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// The provider of this process. Set it before the runtime starts, since stored orders continue at once.
pub static PROVIDER: OnceLock<Box<dyn Provider>> = OnceLock::new();

/// A charge, or with negative `cents` a refund.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Payment {
    pub order: String,
    pub card: String,
    pub cents: i64,
}

pub trait Provider: Send + Sync {
    /// Returns whether the card was accepted. After an error the outcome is unknown, so the caller repeats the call with the same key.
    fn pay(&self, key: String, payment: Payment) -> BoxFuture<'static, Result<bool, String>>;
}

pub async fn pay(key: String, payment: Payment) -> Result<bool, String> {
    let provider = PROVIDER.get().ok_or("no payment provider is set")?;
    provider.pay(key, payment).await
}

pub struct Http {
    agent: ureq::Agent,
    url: String,
}

impl Http {
    pub fn new(url: String) -> Self {
        let config = ureq::Agent::config_builder().proxy(None).timeout_global(Some(Duration::from_secs(10)));
        Self { agent: config.build().into(), url }
    }
}

impl Provider for Http {
    fn pay(&self, key: String, payment: Payment) -> BoxFuture<'static, Result<bool, String>> {
        let request = self.agent.post(&self.url).header("idempotency-key", key).content_type("application/json");
        let send = move || -> Result<bool, Box<dyn std::error::Error>> {
            let body = serde_json::to_vec(&payment)?;
            let mut response = request.send(body)?;
            Ok(serde_json::from_reader(response.body_mut().as_reader())?)
        };
        Box::pin(async move {
            let answer = tokio::task::spawn_blocking(|| send().map_err(|error| format!("payment provider: {error}")));
            answer.await.map_err(|error| error.to_string())?
        })
    }
}
