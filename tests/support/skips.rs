//! Reports tests that this machine cannot run.

use std::{fs, io::Write};

/// Names a file to which skipped tests add a line, since the output of successful tests is hidden.
const PASSED_OVER: &str = "ACTINIC_PASSED_OVER";

/// Prints that a test is skipped, and why.
pub(crate) fn passed_over(test: &str, why: &str) {
    let line = format!("{test} is skipped: {why}\n");
    print!("{line}");
    let Ok(file) = std::env::var(PASSED_OVER) else { return };
    let file = fs::OpenOptions::new().create(true).append(true).open(file);
    file.and_then(|mut file| file.write_all(line.as_bytes())).unwrap();
}
