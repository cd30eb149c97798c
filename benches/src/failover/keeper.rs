//! The keeper: a process that restores the state of the machine, however the measurement ends.
//!
//! The keeper creates the folder of the replicas and the network namespaces, and pauses processes, all on request of the measurement.
//! When its standard input closes, which also happens if the measurement is killed, the keeper reverts everything. If the keeper itself
//! is killed, the next keeper removes the remains.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
#[cfg(unix)]
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::{left_over, network::Network, run_to_end, OURS};
use crate::row::Outcome;

/// The maximum time until replicas end and release their folder.
const END_MAX: Duration = Duration::from_secs(10);
/// The start of a keeper's first line of output, if everything is ready. The path of the folder follows.
const READY: &str = "ready ";

/// The measurement's handle to the keeper process.
pub(super) struct Keeper {
    child: Child,
    folder: PathBuf,
}

impl Keeper {
    /// Starts a keeper with a folder, and with a network if one is given.
    ///
    /// # Errors
    /// If the keeper cannot create the folder or the network.
    pub(super) fn start(network: Option<&Network>) -> Outcome<Self> {
        let program = std::env::current_exe()?;
        let mut command = Command::new(program);
        command.arg("--failover-keeper").stdin(Stdio::piped()).stdout(Stdio::piped());
        if let Some(network) = network {
            command.arg(network.name());
        }
        // Ctrl-C must not reach the keeper.
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command.spawn()?;
        let mut first_line = String::new();
        if let Some(stdout) = child.stdout.take() {
            BufReader::new(stdout).read_line(&mut first_line)?;
        }
        match first_line.trim_end().strip_prefix(READY) {
            Some(folder) => Ok(Self { child, folder: folder.into() }),
            None => {
                child.wait()?;
                Err(first_line.trim_end().to_owned().into())
            }
        }
    }

    /// The folder, which is removed at the end.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Pauses a process. The process is resumed when the keeper ends, at the latest.
    pub(super) fn pause(&self, pid: u32) -> Outcome<()> {
        self.send(&format!("pause {pid}"))
    }

    pub(super) fn go_on(&self, pid: u32) -> Outcome<()> {
        self.send(&format!("continue {pid}"))
    }

    fn send(&self, what: &str) -> Outcome<()> {
        let mut stdin = self.child.stdin.as_ref().ok_or("the keeper has ended")?;
        Ok(writeln!(stdin, "{what}")?)
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

/// Runs the keeper until standard input is closed: implements `--failover-keeper`.
///
/// # Errors
/// None, since all errors are reported to the measurement.
pub(crate) fn keep(network: Option<&str>) -> Outcome<()> {
    remove_leftovers();
    let network = network.map(Network::of);
    let folder = std::env::temp_dir().join(format!("{OURS}{}", std::process::id()));
    let made = create(&folder, network.as_ref());
    let mut paused = Vec::new();
    let first_line = match &made {
        Ok(()) => format!("{READY}{}", folder.display()),
        Err(error) => error.to_string().replace('\n', "; "),
    };
    // This write fails if the measurement has ended. The error is ignored, since the keeper must still clean up.
    let _ = writeln!(io::stdout(), "{first_line}");
    if made.is_ok() {
        for line in io::stdin().lines().map_while(Result::ok) {
            run_command(&line, &mut paused);
        }
    }
    for pid in &paused {
        signal("-CONT", pid);
    }
    if let Some(network) = &network {
        network.remove();
    }
    // The removal is retried, since the replicas end by themselves and may still be writing.
    let since = Instant::now();
    loop {
        let removal = fs::remove_dir_all(&folder);
        let is_gone = removal.is_ok() || !folder.exists();
        if is_gone || since.elapsed() >= END_MAX {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(20));
    }
}

fn create(folder: &Path, network: Option<&Network>) -> Outcome<()> {
    fs::create_dir(folder)?;
    if let Some(network) = network {
        network.make()?;
    }
    Ok(())
}

fn run_command(line: &str, paused: &mut Vec<String>) {
    match line.split_once(' ') {
        Some(("pause", pid)) => {
            paused.push(pid.to_owned());
            signal("-STOP", pid);
        }
        Some(("continue", pid)) => {
            paused.retain(|other| other != pid);
            signal("-CONT", pid);
        }
        _ => print_error(Err(format!("the keeper received an unknown command: `{line}`").into())),
    }
}

fn signal(signal: &str, pid: &str) {
    print_error(run_to_end(Command::new("kill").args([signal, pid])));
}

/// Prints the error of `outcome`, if it has one.
pub(super) fn print_error(outcome: Outcome<()>) {
    if let Err(error) = outcome {
        let _ = writeln!(io::stderr(), "{error}");
    }
}

/// Removes the remains of keepers that were killed.
fn remove_leftovers() {
    Network::remove_leftovers();
    let Ok(entries) = fs::read_dir(std::env::temp_dir()) else { return };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    for name in left_over(names) {
        let _ = fs::remove_dir_all(std::env::temp_dir().join(name));
    }
}
