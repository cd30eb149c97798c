//! Tables on the terminal, and plots in files.

use std::{error::Error, path::Path};

pub(crate) use actinic_plot::{short, Line, Plot};
use comfy_table::{presets::UTF8_BORDERS_ONLY, CellAlignment, Table};

/// Prints a table with a title.
pub(crate) fn table(title: &str, head: &[&str], rows: &[Vec<String>]) {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY).set_header(head);
    for row in rows {
        table.add_row(row);
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    println!("\n{title}\n{table}");
}

/// Writes a plot as SVG.
///
/// # Errors
/// The error of the plotter or of the system.
pub(crate) fn write(file: &Path, plot: &Plot<'_>) -> Result<(), Box<dyn Error>> {
    std::fs::write(file, plot.svg()?)?;
    eprintln!("written: {}", file.display());
    Ok(())
}
