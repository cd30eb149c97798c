//! Warnings about problems that cannot be returned to any caller.
//!
//! Invariant: the warnings appear even in a process without a `tracing` subscriber. A worker has one only if its driver has; otherwise
//! the driver prints the worker's error output.

use std::{
    io::Write as _,
    sync::LazyLock,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{log_rate::LogRateLimit, sorted::SortedSet};

/// Warns, at most ten times in ten seconds.
pub fn warn(text: &str) {
    static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(10, Duration::from_secs(10)));
    match LINES.on_event(Instant::now()) {
        None => {}
        Some(0) => write(text),
        Some(omitted) => write(&format!("{text} ({omitted} earlier warnings are not shown)")),
    }
}

/// Warns once in this process for each text. Each text stays in memory, so a text should name only types and options, not values.
pub fn warn_once(text: &str) {
    warn_once_for(text, || text.to_owned());
}

/// Warns once in this process for each `subject`. Each subject stays in memory.
pub fn warn_once_for(subject: &str, text: impl FnOnce() -> String) {
    static WRITTEN: Mutex<SortedSet<String>> = Mutex::new(SortedSet::new());
    let is_first = WRITTEN.lock().insert(subject.to_owned());
    if is_first {
        write(&text());
    }
}

/// Whether `class` is the path of a type in Actinic or its libraries. A program cannot change such a type.
#[must_use]
pub fn is_built_in(class: &str) -> bool {
    class.starts_with("actinic::") || class.starts_with("actinic_")
}

/// Escapes the characters in `text` that would begin another line or control a terminal.
#[must_use]
pub fn as_one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for letter in text.chars() {
        let changes_direction =
            matches!(letter, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if letter.is_control() || changes_direction {
            line.extend(letter.escape_default());
        } else {
            line.push(letter);
        }
    }
    line
}

fn write(text: &str) {
    let text = as_one_line(text);
    tracing::warn!("{text}");
    if !tracing::dispatcher::has_been_set() {
        let _ = writeln!(std::io::stderr(), "actinic: {text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_user_steers_no_terminal() {
        assert_eq!(as_one_line("a\n\u{1b}[2J茶\u{202e}"), r"a\n\u{1b}[2J茶\u{202e}");
    }
}
