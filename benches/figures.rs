//! Structured results of the benchmarks of services and libraries, for `page.py`.

use std::{fs::File, io::Write};

/// Appends a line of JSON to the file that the variable `FIGURES` names, if it is set. The unit is `1/s`, `s`, `B` or empty.
pub(crate) fn record(name: &str, value: f64, unit: &str) -> crate::Outcome {
    let Some(path) = std::env::var_os("FIGURES") else { return Ok(()) };
    let line = format!("{}\n", serde_json::json!({ "name": name, "value": value, "unit": unit }));
    let written =
        File::options().create(true).append(true).open(&path).and_then(|mut file| file.write_all(line.as_bytes()));
    Ok(written.map_err(|error| format!("cannot write figures to {}: {error}", path.display()))?)
}
