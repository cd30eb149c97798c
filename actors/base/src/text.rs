//! Bounds for texts from user code.

/// The limit for the text of a panic or an error. It becomes part of messages and of rows in the control store, which have limits, too.
pub(crate) const ERROR_BYTES_MAX: usize = 64 << 10;

/// The limit for the reason of an actor's exit. The records of many dead actors keep copies of it.
pub const REASON_BYTES_MAX: usize = 1 << 10;

/// The beginning of a text, with an ellipsis if it has more than `bytes_max` bytes.
pub fn shortened(text: &str, bytes_max: usize) -> String {
    match (0..=bytes_max.min(text.len())).rev().find(|end| text.is_char_boundary(*end)) {
        Some(end) if end < text.len() => format!("{}…", &text[..end]),
        _ => text.to_owned(),
    }
}
