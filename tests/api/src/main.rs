//! Lists and compares the public API of the published crates, for `scripts/compatible.sh`.
//!
//! A listing has one line for each fact that a program can rely on: the path of an item, a tab, and the fact. A release is compatible
//! with an earlier one if its listing has all lines of that one.

mod compare;
mod list;

use std::{error::Error, fs::read_to_string, process::ExitCode};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [command, files @ ..] if command == "list" && !files.is_empty() => {
            for file in files {
                list::lines(file)?.iter().for_each(|line| println!("{line}"));
            }
            Ok(ExitCode::SUCCESS)
        }
        [command, released, current] if command == "compare" => {
            let released = read_to_string(released)?;
            let faults = compare::faults(&released, &read_to_string(current)?);
            faults.iter().for_each(|fault| println!("{fault}"));
            println!("{} lines of released API, {} faults", released.lines().count(), faults.len());
            Ok(if faults.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        _ => Err("usage: list RUSTDOC_JSON.. | compare RELEASED CURRENT".into()),
    }
}
