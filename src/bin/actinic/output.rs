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
    /// Prints `value` as JSON or YAML. For the format `Table`, it calls `table` instead.
    pub(crate) fn print(self, value: &impl serde::Serialize, table: impl FnOnce()) {
        match self {
            Self::Table => table(),
            Self::Json if std::io::stdout().is_terminal() => {
                say!("{}", serde_json::to_string_pretty(value).unwrap_or_default())
            }
            Self::Json => say!("{}", serde_json::to_string(value).unwrap_or_default()),
            Self::Yaml => say!("{}", serde_saphyr::to_string(&value).unwrap_or_default().trim_end()),
        }
    }
}

/// Formats `value` in the largest unit that it reaches. `units` has the size and the name of each unit, the smallest first.
fn scaled(value: f64, units: &[(f64, &str)]) -> String {
    let (unit_size, unit_name) = units.iter().rfind(|(size, _)| value >= *size).unwrap_or(&units[0]);
    let amount = value / unit_size;
    let decimals = if amount < 10.0 && *unit_size > 1.0 { 1 } else { 0 };
    format!("{amount:.decimals$} {unit_name}")
}

pub(crate) fn bytes(value: f64) -> String {
    scaled(value, &[(1.0, "B"), (1024.0, "KiB"), (1_048_576.0, "MiB"), (1_073_741_824.0, "GiB")])
}

pub(crate) fn duration(micros: f64) -> String {
    scaled(micros, &[(1.0, "µs"), (1e3, "ms"), (1e6, "s"), (60e6, "min"), (3_600e6, "h"), (86_400e6, "d")])
}

/// The maximum length of an entity's key in a table.
const KEY_CHARS_MAX: usize = 48;
/// The number of hexadecimal digits of an id.
const ID_DIGITS: usize = 32;
/// The number of digits that a table shows of an id.
const SHORT_ID_DIGITS: usize = 8;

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
    let Some(units) = value.as_f64() else {
        // A label is never shortened.
        let label = cell("", value, false);
        return Some(format!("{}={label}", plain(key)));
    };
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
        return plain(format!("{}{}", &text[..SHORT_ID_DIGITS], &text[ID_DIGITS..]));
    }
    let is_path = ["name", "class", "running", "made_by"].contains(&column) && !text.contains([' ', '<']);
    if is_path && let Some((_, last_segment)) = text.rsplit_once("::") {
        return plain(last_segment);
    }
    plain(text)
}

fn begins_with_id(text: &str) -> bool {
    let Some(id) = text.get(..ID_DIGITS) else { return false };
    id.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn cut_for_terminal(text: String) -> String {
    match text.char_indices().nth(CELL_CHARS_MAX) {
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
    let is_terminal = std::io::stdout().is_terminal();
    let is_brief = true;
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(columns.iter().map(|column| title(column).to_uppercase()));
    for row in rows {
        let cells = columns.iter().map(|column| cell(column, &row[column], is_brief));
        if is_terminal {
            table.add_row(cells.map(cut_for_terminal));
        } else {
            table.add_row(cells);
        }
    }
    for (column, name) in table.column_iter_mut().zip(&columns) {
        column.set_padding((0, 2));
        if rows.iter().any(|row| row[name].is_number()) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

/// Prints one row with all its columns, one on each line.
pub(crate) fn record(kind: &RowKind, row: &Value) {
    let is_brief = false;
    for column in kind.columns {
        say!("{:<18} {}", title(column.name), cell(column.name, &row[column.name], is_brief));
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
