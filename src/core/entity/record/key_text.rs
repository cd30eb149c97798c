//! The readable form of an entity's key. This is the key's JSON, except that a string has no quotes.
//!
//! A key is stored in serde's compact form, in which a type such as `Uuid` is not a string. Only the key's type can tell the readable
//! form, so a program without that type assumes that any 16 bytes are a UUID.

use std::fmt::Write as _;

use serde::{de::DeserializeOwned, Serialize};
use serde_json::Value;

use super::{json::readable_json, wire::from_stored};

/// The JSON of a stored key of type `K`. Runs user code.
pub(crate) fn of_type<K: Serialize + DeserializeOwned>(stored: &[u8]) -> Option<String> {
    let key = from_stored::<K>(stored).ok()?;
    serde_json::to_string(&key).ok()
}

/// The readable form of a result of [`of_type`]. Its fields have the order that a `Value` gives them.
pub(crate) fn of_json(json: String) -> String {
    // A `Value` would round a number of 128 bits.
    let is_number = json.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    match serde_json::from_str(&json) {
        Ok(value) if !is_number && has_only_exact_numbers(&value) => unquoted(value),
        _ => json,
    }
}

fn has_only_exact_numbers(value: &Value) -> bool {
    /// A larger float may be an integer that the parser has rounded.
    const EXACT_FLOAT_MAX: f64 = 1e18;
    match value {
        Value::Number(number) if number.is_f64() => number.as_f64().is_some_and(|float| float.abs() < EXACT_FLOAT_MAX),
        Value::Array(items) => items.iter().all(has_only_exact_numbers),
        Value::Object(fields) => fields.values().all(has_only_exact_numbers),
        _ => true,
    }
}

pub(crate) fn without_type(stored: &[u8]) -> Option<Value> {
    readable_json(stored)
}

pub(crate) fn unquoted(key: Value) -> String {
    match key {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// The text of a key as the releases up to 44262130 have written it into tables.
pub(crate) fn in_former_format(stored: &[u8]) -> String {
    match rmp_serde::from_slice(stored) {
        Ok(key) => unquoted(key),
        Err(_) => format!("{stored:02x?}"),
    }
}

/// The usual text of a UUID.
pub(super) fn uuid(bytes: &[u8; 16]) -> String {
    let mut text = String::new();
    for (at, byte) in bytes.iter().enumerate() {
        let dash = if matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" };
        let _ = write!(text, "{dash}{byte:02x}");
    }
    text
}

/// Parses the usual text of a UUID, in lower or upper case, as a number.
pub(crate) fn parse_uuid(text: &str) -> Option<u128> {
    let number = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;
    let has_usual_form = uuid(&number.to_be_bytes()).eq_ignore_ascii_case(text);
    if has_usual_form {
        Some(number)
    } else {
        None
    }
}
