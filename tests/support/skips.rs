//! Reports tests that this machine cannot run.
#![allow(dead_code, reason = "each test binary uses a part of it")]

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

/// As [`passed_over`], for the test of this thread.
pub(crate) fn skip(why: &str) {
    passed_over(std::thread::current().name().unwrap_or("a test"), why);
}
