//! Trials as rows and columns: a table for the terminal, and CSV.
//!
//! Names, values and errors are texts from the user or a library. They are escaped, so that they cannot control a terminal or become a
//! formula in a spreadsheet.

use std::collections::BTreeSet;

use actinic::library::inert_text;
use comfy_table::{presets::UTF8_BORDERS_ONLY, Table};

use super::last_value;
use crate::{Metrics, Study, Trial, Value};

const OWN_COLUMNS: [&str; 4] = ["trial", "status", "steps", "score"];
const ERROR_COLUMN: &str = "error";

/// A trial with the metrics of its steps.
type Row<'a> = (&'a Trial, &'a [Metrics]);

struct Columns<'a> {
    study: &'a Study,
    parameters: Vec<&'a str>,
    metrics: BTreeSet<&'a str>,
}

impl<'a> Columns<'a> {
    fn new(study: &'a Study, rows: &[Row<'a>]) -> Self {
        let steps = rows.iter().flat_map(|(_, steps)| *steps);
        Self {
            study,
            parameters: study.space.names(),
            metrics: steps.flat_map(Metrics::keys).map(String::as_str).collect(),
        }
    }

    fn header(&self) -> Vec<String> {
        let mut header: Vec<String> = OWN_COLUMNS.map(str::to_owned).into();
        let parameters = self.parameters.iter().map(|name| ("config.", name));
        let metrics = self.metrics.iter().map(|name| ("metric.", name));
        for (prefix, name) in parameters.chain(metrics) {
            let mut name = (*name).to_owned();
            while name == ERROR_COLUMN || header.contains(&name) {
                name.insert_str(0, prefix);
            }
            header.push(name);
        }
        header
    }

    fn cells(
        &self,
        (trial, steps): Row<'_>,
        format_number: fn(f64) -> String,
        escape: fn(&str) -> String,
    ) -> Vec<String> {
        let score = trial.counted_score(self.study).map(format_number).unwrap_or_default();
        let parameters = self.parameters.iter().map(|name| match trial.config.0.get(*name) {
            Some(Value::Float(value)) => format_number(*value),
            Some(Value::Text(value)) => escape(value),
            Some(other) => other.to_string(),
            None => String::new(),
        });
        let metrics = self.metrics.iter().map(|name| last_value(steps, name).map(format_number).unwrap_or_default());
        let own_cells = [trial.id.to_string(), trial.status.name().to_owned(), trial.scores.len().to_string(), score];
        own_cells.into_iter().chain(parameters).chain(metrics).collect()
    }
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Four decimals, or an exponent for a small or large number.
fn short(number: f64) -> String {
    if number == 0.0 || (0.01..1e6).contains(&number.abs()) {
        format!("{number:.4}")
    } else {
        format!("{number:.3e}")
    }
}

pub(crate) fn table(study: &Study, rows: Vec<Row<'_>>) -> Table {
    let columns = Columns::new(study, &rows);
    let mut table = Table::new();
    table
        .load_style(UTF8_BORDERS_ONLY)
        .set_header(columns.header().iter().map(|name| printable(name)))
        .add_rows(rows.into_iter().map(|row| columns.cells(row, short, printable)));
    table
}

pub(super) fn csv(study: &Study, rows: Vec<Row<'_>>) -> String {
    let columns = Columns::new(study, &rows);
    write_csv(&columns, rows).expect("invariant: rows of texts with one length can be written to memory")
}

fn write_csv(columns: &Columns<'_>, rows: Vec<Row<'_>>) -> Option<String> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    let header = columns.header().into_iter().map(|name| inert_text(&name));
    writer.write_record(header.chain([ERROR_COLUMN.to_owned()])).ok()?;
    for (trial, steps) in rows {
        let cells = columns.cells((trial, steps), |number| number.to_string(), inert_text);
        let error = inert_text(trial.status.error());
        writer.write_record(cells.into_iter().chain([error])).ok()?;
    }
    let bytes = writer.into_inner().ok()?;
    String::from_utf8(bytes).ok()
}
