//! Prints rows as a table, as JSON or as YAML.
//!
//! In tables, texts that come from the cluster are escaped, so they cannot control the terminal or add lines.

use std::io::{IsTerminal, Write as _};

use actinic::state::{RowKind, RowPage};
use actinic_actors::state::now_us;
use clap::ValueEnum;
use comfy_table::{presets, CellAlignment, Table};
use serde_json::Value;

use crate::status::plain;

/// The maximum length of a table cell on a terminal.
const CELL_CHARS_MAX: usize = 70;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
    Yaml,
}

impl Format {
    /// Prints `value`, or calls `table`.
    pub(crate) fn print(self, value: &impl serde::Serialize, table: impl FnOnce()) {
        match self {
            Self::Table => table(),
            Self::Json if std::io::stdout().is_terminal() => {
                say!("{}", serde_json::to_string_pretty(value).unwrap_or_default())
            }
            Self::Json => say!("{}", serde_json::to_string(value).unwrap_or_default()),
            Self::Yaml => say!("{}", serde_norway::to_string(value).unwrap_or_default().trim_end()),
        }
    }
}

fn scaled(value: f64, units: &[(f64, &str)]) -> String {
    let (size, unit) = units.iter().rev().find(|(size, _)| value >= *size).unwrap_or(&units[0]);
    let value = value / size;
    let decimals = if value < 10.0 && *size > 1.0 { 1 } else { 0 };
    format!("{value:.decimals$} {unit}")
}

pub(crate) fn bytes(value: f64) -> String {
    scaled(value, &[(1.0, "B"), (1024.0, "KiB"), (1_048_576.0, "MiB"), (1_073_741_824.0, "GiB")])
}

pub(crate) fn duration(micros: f64) -> String {
    scaled(micros, &[(1.0, "µs"), (1e3, "ms"), (1e6, "s"), (6e7, "min"), (36e8, "h"), (864e8, "d")])
}

/// The maximum length of an entity's key in a table.
const KEY_CHARS_MAX: usize = 48;

/// Formats a value for a human reader. In a table (`is_brief`), ids and paths are shortened.
fn cell(column: &str, value: &Value, is_brief: bool) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Array(items) => items.iter().map(|item| cell(column, item, is_brief)).collect::<Vec<_>>().join("; "),
        Value::Object(map) => {
            let entries: Vec<_> = map.iter().filter_map(|(key, value)| entry(key, value, is_brief)).collect();
            entries.join(", ")
        }
        Value::Number(number) => quantity(column, number),
        Value::String(text) if is_brief => shortened(column, text),
        Value::String(text) => plain(text),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
    }
}

/// An entry of a map: a label, or an amount of a resource. `None` if it is not shown.
fn entry(key: &str, value: &Value, is_brief: bool) -> Option<String> {
    let Some(units) = value.as_f64() else { return Some(format!("{}={}", plain(key), cell("", value, false))) };
    let is_memory = key.contains("memory");
    if units == 0.0 || (is_brief && is_memory) {
        return None;
    }
    let amount = if is_memory { bytes(units) } else { units.to_string() };
    Some(format!("{amount} {}", plain(key)))
}

/// Formats a number. The suffix of the column's name gives the unit.
fn quantity(column: &str, number: &serde_json::Number) -> String {
    let value = number.as_f64().unwrap_or_default();
    if column.ends_with("_at_us") {
        let age_us = (now_us() as f64 - value).max(0.0);
        format!("{} ago", duration(age_us))
    } else if column.ends_with("_us") {
        duration(value)
    } else if column.ends_with("_bytes") {
        bytes(value)
    } else {
        number.to_string()
    }
}

/// A text for a table: a long key is cut, an id keeps eight digits, and a path keeps its last segment.
fn shortened(column: &str, text: &str) -> String {
    if column == "key" && text.chars().count() > KEY_CHARS_MAX {
        let beginning: String = text.chars().take(KEY_CHARS_MAX).collect();
        return plain(beginning + "…");
    }
    if column != "text" && column != "key" && begins_with_id(text) {
        return plain(format!("{}{}", &text[..8], &text[32..]));
    }
    let is_path = ["name", "class", "running", "made_by"].contains(&column) && !text.contains([' ', '<']);
    if is_path && let Some(last_segment) = text.rsplit("::").next() {
        return plain(last_segment);
    }
    plain(text)
}

fn begins_with_id(text: &str) -> bool {
    let Some(id) = text.get(..32) else { return false };
    id.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn cut(text: String, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn title(column: &str) -> &str {
    ["_at_us", "_us", "_bytes"].iter().find_map(|unit| column.strip_suffix(unit)).unwrap_or(column)
}

/// The rows as lines of text. `columns` are separated by spaces.
pub(crate) fn table(columns: &str, rows: &[Value]) -> String {
    let columns: Vec<&str> = columns.split(' ').collect();
    let chars_max = if std::io::stdout().is_terminal() { CELL_CHARS_MAX } else { usize::MAX };
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(columns.iter().map(|column| title(column).to_uppercase()));
    for row in rows {
        table.add_row(columns.iter().map(|column| cut(cell(column, &row[column], true), chars_max)));
    }
    for (column, name) in table.column_iter_mut().zip(&columns) {
        column.set_padding((0, 2));
        if rows.iter().any(|row| row[name].is_number()) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

/// One row with all its columns, one on each line.
pub(crate) fn record(kind: &RowKind, row: &Value) {
    for column in kind.columns {
        say!("{:<18} {}", title(column.name), cell(column.name, &row[column.name], false));
    }
}

/// Prints to standard error what is missing from a page.
pub(crate) fn remarks<R>(page: &RowPage<R>) {
    for warning in &page.warnings {
        eprintln!("actinic: incomplete: {}", plain(warning));
    }
    if page.dropped > 0 {
        eprintln!(
            "actinic: {} records were dropped under load or for newer ones; `actinic summary tasks` counts all tasks",
            page.dropped
        );
    }
}
