//! Runs other programs: those of this project, and the peers.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use actinic_bench_harness::peers;
use serde::de::DeserializeOwned;

use crate::{Options, Outcome};

/// The text in the table cells of a peer that is not installed.
pub(crate) const NOT_MEASURED: &str = "not measured";

/// Returns the standard output of a command.
pub(crate) fn output(command: &mut Command) -> Outcome<String> {
    let name = command.get_program().display().to_string();
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("cannot run {name}: {error}"))?;
    if !output.status.success() {
        return Err(
            format!("{name} has ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr)).into()
        );
    }
    Ok(String::from_utf8(output.stdout)?)
}

impl Options {
    /// The command for a program of this project. The program writes its plots to the folder of the page.
    pub(crate) fn program(&self, name: &str) -> Outcome<Command> {
        let program = std::env::current_exe()?.with_file_name(name);
        let mut command = Command::new(program);
        command.current_dir(&self.out).env_remove("ONLY");
        Ok(command)
    }

    /// The path of a file that `peers/install.sh` has installed. `None` if the file is missing, and with `--quick`.
    pub(crate) fn peer(&self, name: &str) -> Option<PathBuf> {
        let path = self.peers.as_ref()?.join(name);
        if path.exists() && !self.quick {
            Some(path)
        } else {
            None
        }
    }

    /// Runs Python code that prints JSON. `None` if the peers in Python are not installed.
    pub(crate) fn python<T: DeserializeOwned>(&self, script: &str, arguments: &[String]) -> Outcome<Option<T>> {
        let Some(environment) = self.peer("python") else { return Ok(None) };
        let printed = output(peers::python(&environment).args(["-c", script]).args(arguments))?;
        let last_line = printed.lines().last().unwrap_or_default();
        let result = serde_json::from_str(last_line)?;
        Ok(Some(result))
    }
}
