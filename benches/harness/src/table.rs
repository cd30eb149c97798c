//! Tables in Markdown. The first column names the rows, and the others are aligned to the right.

/// Begins a table, after an empty line.
pub fn print_header(title: &str, columns: &[&str]) {
    println!("\n| {title} | {} |\n|---|{}", columns.join(" | "), "--:|".repeat(columns.len()));
}

pub fn print_row(name: &str, cells: &[String]) {
    println!("| {name} | {} |", cells.join(" | "));
}
