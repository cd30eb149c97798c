//! Structured results for `page.py`.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
};

use crate::Outcome;

/// Appends a line of JSON to the file that the variable `FIGURES` names, if it is set. The unit is `1/s`, `s`, `B` or empty.
pub fn record(name: &str, value: f64, unit: &str) -> Outcome {
    let Some(path) = std::env::var_os("FIGURES") else { return Ok(()) };
    let line = format!("{}\n", serde_json::json!({ "name": name, "value": value, "unit": unit }));
    append(path.as_ref(), &line).map_err(|error| format!("cannot write figures to {}: {error}", path.display()))?;
    Ok(())
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).open(path)?;
    file.write_all(text.as_bytes())
}
