//! Output of workers, as forwarded to their driver. Lines are complete, except the last line of a dead worker and lines over the
//! length limit.

use serde::{Deserialize, Serialize};

use super::ProcessId;

/// Lines that one worker has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerOutput {
    pub worker: ProcessId,
    /// The task or actor that wrote them, if known.
    pub name: Option<String>,
    /// Whether the lines come from standard error instead of standard output.
    pub stderr: bool,
    /// The lines, without a line end after the last one.
    pub text: String,
}

impl WorkerOutput {
    /// The lines as the driver prints them, each with the name of the task or actor and the worker.
    #[must_use]
    pub fn printed(&self) -> String {
        let name = match &self.name {
            Some(name) => format!("{name} "),
            None => String::new(),
        };
        let mut printed = String::with_capacity(self.text.len() + 64);
        for line in self.text.split('\n') {
            let line = line.strip_suffix('\r').unwrap_or(line);
            printed.push_str(&format!("({name}worker={}) {line}\n", self.worker));
        }
        printed
    }
}
