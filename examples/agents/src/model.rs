//! The language model: any server with OpenAI's API for chat completions.

use std::{env, io, sync::Arc};

use anyhow::{bail, Context, Result};
use futures::{
    future::BoxFuture,
    stream::{self, BoxStream},
    AsyncBufReadExt, StreamExt, TryStreamExt,
};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};

const URL: &str = "OPENAI_BASE_URL";
const KEY: &str = "OPENAI_API_KEY";
const NAME: &str = "OPENAI_MODEL";
/// The environment variables that choose the model.
pub const VARIABLES: [&str; 3] = [URL, KEY, NAME];

#[derive(Clone, Serialize, Deserialize)]
pub struct Message {
    pub role: String,
    pub content: String,
}

impl Message {
    pub fn new(role: &str, content: impl Into<String>) -> Self {
        Self { role: role.to_owned(), content: content.into() }
    }
}

pub type Tokens = BoxStream<'static, Result<String>>;

pub trait Model: Send + Sync {
    fn answer(&self, messages: Vec<Message>) -> BoxFuture<'_, Result<Tokens>>;
}

/// The model of this process. A simulated test provides a mock instead.
pub fn model() -> Result<Arc<dyn Model>> {
    if let Ok(provided) = actinic::dependency::<dyn Model>() {
        return Ok(provided);
    }
    // An error means that the process has a provider already.
    #[allow(deprecated, reason = "the other provider of rustls, aws-lc, is a large build in C")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let client = reqwest::Client::builder().build()?;
    Ok(actinic::dependency_or_else::<dyn Model>(|| Arc::new(OpenAi(client)))?)
}

struct OpenAi(reqwest::Client);

impl Model for OpenAi {
    fn answer(&self, messages: Vec<Message>) -> BoxFuture<'_, Result<Tokens>> {
        Box::pin(async move {
            let url = env::var(URL).unwrap_or_else(|_| "http://127.0.0.1:8000/v1".to_owned());
            let name = env::var(NAME).unwrap_or_else(|_| "HuggingFaceTB/SmolLM2-135M-Instruct".to_owned());
            let body = json!({ "model": name, "messages": messages, "stream": true, "max_tokens": 200 });
            let request = self.0.post(format!("{url}/chat/completions")).bearer_auth(env::var(KEY).unwrap_or_default());
            let response = request.header("content-type", "application/json").body(body.to_string()).send().await?;
            let lines = response.error_for_status()?.bytes_stream().map_err(io::Error::other).into_async_read().lines();
            Ok(stream::try_unfold(lines.boxed(), next_token).boxed())
        })
    }
}

type Lines = BoxStream<'static, io::Result<String>>;

async fn next_token(mut lines: Lines) -> Result<Option<(String, Lines)>> {
    loop {
        let line = lines.try_next().await?.context("the model's answer has broken off")?;
        let Some(data) = line.strip_prefix("data:").map(str::trim) else { continue };
        if data == "[DONE]" {
            return Ok(None);
        }
        let chunk: Value = serde_json::from_str(data)?;
        if let Some(error) = chunk.get("error") {
            bail!("the model has failed: {error}");
        }
        if let Some(token) = chunk["choices"][0]["delta"]["content"].as_str().filter(|token| !token.is_empty()) {
            return Ok(Some((token.to_owned(), lines)));
        }
    }
}
