//! The state of the machine: its load, and running compilers.
//!
//! The information comes from `/proc`. Without `/proc`, the result is "unknown", and never an error.

use std::fs;

use actinic_bench_harness::machine::cores;

/// Programs that use whole cores during a measurement.
const COMPILERS: [&str; 8] = ["rustc", "cc1plus", "cc1", "clang", "lld", "ld", "cargo", "clippy-driver"];

/// The maximum load per core before a measurement. A higher load comes from other programs.
const LOAD_PER_CORE_MAX: f64 = 0.5;

/// Reasons why the figures may be wrong. Empty on a quiet machine.
pub(crate) fn warnings() -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(load) = load()
        && load > LOAD_PER_CORE_MAX * cores() as f64
    {
        warnings.push(format!("the load is {load:.1} on {} cores: figures will be low", cores()));
    }
    let busy = compilers();
    if !busy.is_empty() {
        warnings.push(format!("another process is compiling ({}): figures will be noisy", busy.join(", ")));
    }
    if cfg!(debug_assertions) {
        warnings.push("built without optimisation: use --release".to_owned());
    }
    warnings
}

/// The load average of the last minute.
pub(crate) fn load() -> Option<f64> {
    let averages = fs::read_to_string("/proc/loadavg").ok()?;
    let last_minute = averages.split(' ').next()?;
    last_minute.parse().ok()
}

/// The running compilers, without repetitions.
fn compilers() -> Vec<String> {
    let Ok(processes) = fs::read_dir("/proc") else { return Vec::new() };
    let mut found: Vec<String> = processes
        .flatten()
        .filter_map(|process| process_name(&process.path()))
        .filter(|name| COMPILERS.contains(&name.as_str()))
        .collect();
    found.sort();
    found.dedup();
    // The `cargo run` that started this process does not compile.
    if found == ["cargo"] {
        found.clear();
    }
    found
}

/// The name of the process that this folder of `/proc` describes. `None` for other folders, and for zombies.
fn process_name(folder: &std::path::Path) -> Option<String> {
    let stat = fs::read_to_string(folder.join("stat")).ok()?;
    let (_pid, after_pid) = stat.split_once('(')?;
    let (name, rest) = after_pid.rsplit_once(')')?;
    let is_zombie = rest.trim_start().starts_with('Z');
    if is_zombie {
        None
    } else {
        Some(name.to_owned())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_has_a_name() {
        assert!(process_name(std::path::Path::new("/proc/self")).is_some());
        assert!(process_name(std::path::Path::new("/proc/sys")).is_none());
    }

    #[test]
    fn the_load_is_a_number() {
        assert!(load().expect("there is a /proc") >= 0.0);
    }
}
