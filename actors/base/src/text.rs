//! Bounds for texts from user code.

/// The limit for the text of a panic or an error. Such a text goes into messages and rows of the control store, which also have limits.
pub(crate) const ERROR_BYTES_MAX: usize = 64 << 10;

/// The limit for the reason of an actor's exit. The limit is small, because the records of many dead actors keep copies of the reason.
pub const REASON_BYTES_MAX: usize = 1 << 10;

/// The beginning of a text, with an ellipsis if it has more than `bytes_max` bytes.
pub fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(bytes_max);
    format!("{}…", &text[..end])
}
