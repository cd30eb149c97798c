//! Commands for the programs that Actinic is compared with.

use std::{path::Path, process::Command};

/// Whether the program is on the path, and starts.
pub fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

/// The interpreter of a Python environment that an `install.sh` has created.
pub fn python(environment: &Path) -> Command {
    Command::new(environment.join("bin/python"))
}

/// Runs a script through `local_ray.py`, which keeps Ray on this machine.
pub fn with_local_ray(environment: &Path, script: &Path) -> Command {
    let mut command = python(environment);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../local_ray.py")).arg(script);
    command
}
