//! `POST /v1/chat/completions`, as one response or as server-sent events.

use std::convert::Infallible;

use actix_web::{
    http::header,
    web::{Bytes, Data, Json},
    HttpResponse,
};
use futures::{stream, StreamExt, TryStreamExt};
use serde::Deserialize;
use serde_json::{json, Value};

use super::{fields::Fields, unix_seconds, Backend, Served};
use crate::{
    chat::{Ending, Item, Message, Piece, Prompt},
    refusal::Refusal,
};

const MESSAGES_MAX: usize = 2_048;
/// A longer conversation is refused before it is tokenized.
const CONTENT_BYTES_MAX: usize = 256 << 10;
const STOPS_MAX: usize = 4;

#[derive(Deserialize)]
struct StreamOptions {
    include_usage: Option<bool>,
}

/// The text of one part of a message's content. `None` if the part is not text.
fn text_of(part: &Value) -> Option<&str> {
    if part["type"] == "text" {
        part["text"].as_str()
    } else {
        None
    }
}

fn message(message: &Value) -> Result<Message, Refusal> {
    let role = match message["role"].as_str() {
        Some("developer") => "system",
        Some(role @ ("system" | "user" | "assistant")) => role,
        _ => return Err(Refusal::invalid("messages", "a role must be system, developer, user or assistant")),
    };
    let content = match &message["content"] {
        Value::Array(parts) => {
            let texts: Option<Vec<&str>> = parts.iter().map(text_of).collect();
            texts.map(|texts| texts.join("\n"))
        }
        content => content.as_str().map(Into::into),
    };
    let content = content.ok_or_else(|| Refusal::invalid("messages", "a content must be a text, or parts of text"))?;
    Ok(Message { role: role.to_owned(), content })
}

fn prompt(fields: &mut Fields) -> Result<Prompt, Refusal> {
    let messages: Vec<Value> = fields.required("messages")?;
    if !(1..=MESSAGES_MAX).contains(&messages.len()) {
        return Err(Refusal::invalid("messages", format!("send 1 to {MESSAGES_MAX} of them")));
    }
    let messages: Vec<Message> = messages.iter().map(message).collect::<Result<_, _>>()?;
    let content_bytes: usize = messages.iter().map(|message| message.content.len()).sum();
    if content_bytes > CONTENT_BYTES_MAX {
        return Err(Refusal::too_long("messages", format!("they have over {CONTENT_BYTES_MAX} bytes")));
    }
    let token_counts = 1..=u32::MAX as usize;
    let completion_tokens_max = fields.within("max_completion_tokens", token_counts.clone())?;
    let tokens_max = fields.within("max_tokens", token_counts)?;
    let temperature = fields.within("temperature", 0.0..=2.0)?;
    let top_p = fields.within("top_p", 0.0..=1.0)?;
    let seed: Option<i64> = fields.optional("seed")?;
    let stops = fields.texts("stop", 0..=STOPS_MAX)?;
    Ok(Prompt {
        messages,
        tokens_max: completion_tokens_max.or(tokens_max),
        temperature: temperature.unwrap_or(1.0),
        // With a `top_p` of 0, candle would sample from all tokens instead of taking the likeliest.
        top_p: top_p.map(|share: f64| share.max(1e-9)),
        seed: match seed {
            Some(seed) => seed.cast_unsigned(),
            None => fastrand::u64(..),
        },
        stops,
    })
}

fn finish_reason(ending: &Ending) -> &'static str {
    if ending.is_cut {
        "length"
    } else {
        "stop"
    }
}

fn usage(&Ending { prompt_tokens, answer_tokens, .. }: &Ending) -> Value {
    let total = prompt_tokens + answer_tokens;
    json!({ "prompt_tokens": prompt_tokens, "completion_tokens": answer_tokens, "total_tokens": total })
}

/// What all objects of one response have in common.
struct Completion {
    id: String,
    created: u64,
    model: String,
}

impl Completion {
    fn object(&self, kind: &str, choices: Value, usage: Value) -> Value {
        let Self { id, created, model } = self;
        json!({ "id": id, "object": kind, "created": created, "model": model, "choices": choices, "usage": usage })
    }

    fn event(&self, choices: Value, usage: Value) -> String {
        format!("data: {}\n\n", self.object("chat.completion.chunk", choices, usage))
    }

    fn delta(&self, delta: Value, finish_reason: Option<&str>) -> String {
        self.event(json!([{ "index": 0, "delta": delta, "finish_reason": finish_reason }]), Value::Null)
    }

    fn events(&self, item: Item, includes_usage: bool) -> String {
        match item {
            // A line that starts with `:` is a comment of the event stream. It keeps proxies from closing the connection.
            Ok(Piece::Text(text)) if text.is_empty() => ":\n\n".to_owned(),
            Ok(Piece::Text(text)) => self.delta(json!({ "content": text }), None),
            Ok(Piece::End(ending)) => {
                let usage_event = if includes_usage { self.event(json!([]), usage(&ending)) } else { String::new() };
                let last_delta = self.delta(json!({}), Some(finish_reason(&ending)));
                format!("{last_delta}{usage_event}data: [DONE]\n\n")
            }
            Err(refusal) => format!("data: {}\n\n", refusal.body()),
        }
    }
}

pub(super) async fn create(served: Data<Served>, Json(body): Json<Value>) -> Result<HttpResponse, Refusal> {
    let mut fields = served.fields(body)?;
    let Backend::Chat(deployment) = &served.backend else {
        return Err(Refusal::invalid("model", "it is no chat model"));
    };
    let prompt = prompt(&mut fields)?;
    let is_stream = fields.optional("stream")?.unwrap_or(false);
    let options: Option<StreamOptions> = fields.optional("stream_options")?;
    let includes_usage = options.is_some_and(|options| options.include_usage == Some(true));
    fields.finish()?;

    let id = format!("chatcmpl-{:032x}", fastrand::u128(..));
    let completion = Completion { id, created: unix_seconds(), model: served.name.clone() };
    // The server drops this stream when the client leaves, which cancels the call.
    let mut items = deployment.stream(prompt).map(|delivered| -> Item {
        match delivered {
            Ok(item) => item,
            Err(error) => Err(error.into()),
        }
    });
    if is_stream {
        // The response begins only after the first item, so that a refusal can set the HTTP status.
        let first = items.try_next().await?;
        let role_event = completion.delta(json!({ "role": "assistant", "content": "" }), None);
        let all_items = stream::iter(first.map(Ok)).chain(items);
        let events = all_items.map(move |item| completion.events(item, includes_usage));
        let body = stream::iter([role_event]).chain(events).map(|text| Ok::<_, Infallible>(Bytes::from(text)));
        let mut response = HttpResponse::Ok();
        response.content_type("text/event-stream").insert_header((header::CACHE_CONTROL, "no-cache"));
        return Ok(response.streaming(body));
    }
    let mut content = String::new();
    let mut ending = Ending::default();
    while let Some(piece) = items.try_next().await? {
        match piece {
            Piece::Text(text) => content.push_str(&text),
            Piece::End(last) => ending = last,
        }
    }
    let message = json!({ "role": "assistant", "content": content });
    let choices = json!([{ "index": 0, "message": message, "finish_reason": finish_reason(&ending) }]);
    Ok(HttpResponse::Ok().json(completion.object("chat.completion", choices, usage(&ending))))
}
