//! Prints rows as a table, as JSON or as YAML.
//!
//! Texts of the cluster are escaped in tables, so they cannot control the terminal or add lines.

use std::io::{IsTerminal, Write as _};

use actinic::state::{RowKind, RowPage};
use actinic_actors::state::now_us;
use clap::ValueEnum;
use comfy_table::{presets, CellAlignment, Table};
use serde_json::Value;

use crate::status::plain;

/// The length of a text in a table on a terminal.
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
    format!("{value:.*} {unit}", usize::from(value < 10.0 && *size > 1.0))
}

pub(crate) fn bytes(value: f64) -> String {
    scaled(value, &[(1.0, "B"), (1024.0, "KiB"), (1_048_576.0, "MiB"), (1_073_741_824.0, "GiB")])
}

pub(crate) fn duration(micros: f64) -> String {
    scaled(micros, &[(1.0, "µs"), (1e3, "ms"), (1e6, "s"), (6e7, "min"), (36e8, "h"), (864e8, "d")])
}

/// The length of an entity's key in a table.
const KEY_CHARS_MAX: usize = 48;

/// A value for people. In a table (`is_brief`), ids and paths are shortened.
fn cell(column: &str, value: &Value, is_brief: bool) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Array(items) => items.iter().map(|item| cell(column, item, is_brief)).collect::<Vec<_>>().join("; "),
        Value::Object(map) => {
            let entry = |(key, value): (&String, &Value)| match value.as_f64() {
                Some(0.0) => None,
                Some(_) if is_brief && key.contains("memory") => None,
                Some(units) if key.contains("memory") => Some(format!("{} {}", bytes(units), plain(key))),
                Some(units) => Some(format!("{units} {}", plain(key))),
                None => Some(format!("{}={}", plain(key), cell("", value, false))),
            };
            map.iter().filter_map(entry).collect::<Vec<_>>().join(", ")
        }
        Value::Number(number) => match number.as_f64().unwrap_or_default() {
            time if column.ends_with("_at_us") => format!("{} ago", duration((now_us() as f64 - time).max(0.0))),
            time if column.ends_with("_us") => duration(time),
            size if column.ends_with("_bytes") => bytes(size),
            _ => number.to_string(),
        },
        Value::String(text) if is_brief => {
            let is_id = text.get(..32).is_some_and(|id| id.bytes().all(|digit| digit.is_ascii_hexdigit()));
            let is_path = ["name", "class", "running", "made_by"].contains(&column) && !text.contains([' ', '<']);
            match text.rsplit("::").next() {
                _ if column == "key" && text.chars().count() > KEY_CHARS_MAX => {
                    plain(text.chars().take(KEY_CHARS_MAX).chain(['…']).collect::<String>())
                }
                _ if is_id && column != "text" && column != "key" => plain(format!("{}{}", &text[..8], &text[32..])),
                Some(last) if is_path => plain(last),
                _ => plain(text),
            }
        }
        Value::String(text) => plain(text),
        Value::Bool(flag) => if *flag { "yes" } else { "no" }.to_owned(),
    }
}

fn title(column: &str) -> &str {
    ["_at_us", "_us", "_bytes"].iter().find_map(|unit| column.strip_suffix(unit)).unwrap_or(column)
}

/// The rows as lines of text. `columns` are separated by spaces.
pub(crate) fn table(columns: &str, rows: &[Value]) -> String {
    let columns: Vec<&str> = columns.split(' ').collect();
    let chars_max = if std::io::stdout().is_terminal() { CELL_CHARS_MAX } else { usize::MAX };
    let cut = |text: String| match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    };
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(columns.iter().map(|column| title(column).to_uppercase()));
    table.add_rows(rows.iter().map(|row| columns.iter().map(|column| cut(cell(column, &row[column], true)))));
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

/// Says on standard error what a page lacks.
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
