//! `Fields`: the parameters of a request. An error names its parameter, and no parameter that changes the answer is ignored.

use std::{fmt::Display, ops::RangeInclusive};

use actix_web::http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::refusal::Refusal;

pub(super) struct Fields(Map<String, Value>);

impl Fields {
    /// A parameter that is `null` counts as missing.
    pub(super) fn new(body: Value) -> Result<Self, Refusal> {
        let Value::Object(mut fields) = body else {
            return Err(Refusal::new(StatusCode::BAD_REQUEST, "the body must be a JSON object"));
        };
        fields.retain(|_, value| !value.is_null());
        Ok(Self(fields))
    }

    pub(super) fn optional<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, Refusal> {
        let Some(value) = self.0.remove(name) else { return Ok(None) };
        let value = serde_json::from_value(value).map_err(|error| Refusal::invalid(name, error))?;
        Ok(Some(value))
    }

    pub(super) fn required<T: DeserializeOwned>(&mut self, name: &str) -> Result<T, Refusal> {
        self.optional(name)?.ok_or_else(|| Refusal::invalid(name, "it is missing"))
    }

    pub(super) fn within<T>(&mut self, name: &str, range: RangeInclusive<T>) -> Result<Option<T>, Refusal>
    where
        T: DeserializeOwned + PartialOrd + Display,
    {
        let value = self.optional(name)?;
        match value {
            Some(value) if !range.contains(&value) => {
                Err(Refusal::invalid(name, format!("{value} is not from {} to {}", range.start(), range.end())))
            }
            value => Ok(value),
        }
    }

    /// Takes a parameter that is one text or a list of texts. Refuses an empty text.
    pub(super) fn texts(&mut self, name: &str, count: RangeInclusive<usize>) -> Result<Vec<String>, Refusal> {
        let values = match self.0.remove(name) {
            Some(Value::Array(values)) => values,
            Some(value) => vec![value],
            None => Vec::new(),
        };
        if !count.contains(&values.len()) {
            return Err(Refusal::invalid(name, format!("send {} to {} texts", count.start(), count.end())));
        }
        let text = |value| match value {
            Value::String(text) if !text.is_empty() => Ok(text),
            _ => Err(Refusal::invalid(name, "send texts that are not empty, and no token ids")),
        };
        values.into_iter().map(text).collect()
    }

    /// Refuses the parameters that are left, unless they have no effect.
    pub(super) fn finish(self) -> Result<(), Refusal> {
        match self.0.iter().find(|(name, value)| !has_no_effect(name, value)) {
            Some((name, _)) => Err(Refusal::invalid(name, "this server does not support it; leave it out")),
            None => Ok(()),
        }
    }
}

fn has_no_effect(name: &str, value: &Value) -> bool {
    match name {
        "user" | "metadata" | "safety_identifier" => true,
        "n" => value == 1,
        "tools" => value.as_array().is_some_and(Vec::is_empty),
        "tool_choice" => value == "none" || value == "auto",
        "frequency_penalty" | "presence_penalty" => value.as_f64() == Some(0.0),
        "logprobs" | "store" => value == false,
        "response_format" => value["type"] == "text",
        _ => false,
    }
}
