//! `POST /v1/embeddings`.

use actix_web::web::{Data, Json};
use base64::{engine::general_purpose::STANDARD, Engine};
use futures::{stream, StreamExt, TryStreamExt};
use serde::Deserialize;
use serde_json::{json, Value};

use super::{Backend, Served};
use crate::{
    embedder::{Embedding, BATCH_MAX},
    refusal::Refusal,
};

const TEXTS_MAX: usize = 2_048;
/// A longer text is refused before it is tokenized.
const TEXT_BYTES_MAX: usize = 32 << 10;
/// The most texts that one request has in the deployment at a time. Without this limit, a large request would delay all others.
const ONGOING_MAX: usize = 8 * BATCH_MAX;

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Float,
    /// The bytes of little-endian `f32` values.
    Base64,
}

pub(super) async fn create(served: Data<Served>, Json(body): Json<Value>) -> Result<Json<Value>, Refusal> {
    let mut fields = served.fields(body)?;
    let Backend::Embed(deployment) = &served.backend else {
        return Err(Refusal::invalid("model", "it makes no embeddings"));
    };
    let texts = fields.texts("input", 1..=TEXTS_MAX)?;
    let format = fields.optional("encoding_format")?.unwrap_or(Format::Float);
    let dimensions: Option<usize> = fields.optional("dimensions")?;
    fields.finish()?;
    if texts.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(Refusal::too_long("input", format!("a text has over {TEXT_BYTES_MAX} bytes; split it")));
    }

    let mut answers = stream::iter(texts).map(|text| deployment.call(text)).buffered(ONGOING_MAX);
    let mut data = Vec::new();
    let mut tokens_total = 0;
    while let Some(answer) = answers.try_next().await? {
        let Embedding { vector, tokens } = answer?;
        if dimensions.is_some_and(|dimensions| dimensions != vector.len()) {
            return Err(Refusal::invalid("dimensions", format!("the model has {}", vector.len())));
        }
        let embedding = match format {
            Format::Float => Value::from(vector.as_slice()),
            Format::Base64 => STANDARD.encode(vector.to_bytes()).into(),
        };
        tokens_total += tokens;
        data.push(json!({ "object": "embedding", "index": data.len(), "embedding": embedding }));
    }
    let usage = json!({ "prompt_tokens": tokens_total, "total_tokens": tokens_total });
    Ok(Json(json!({ "object": "list", "model": served.name, "data": data, "usage": usage })))
}
