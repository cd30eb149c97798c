//! Runs the `actinic` command in an isolated environment.
//!
//! A [`Machine`] has its own folder for the nodes and their logs, and contains all their processes. Its commands find
//! no other cluster of this computer. At the end of the test its nodes are stopped, and remaining processes are killed.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use crate::processes::{has_ended, wait_until};

/// Names the program that a driver runs. A driver is this test binary, started for the test `a_driver`.
pub(crate) const PROGRAM: &str = "ACTINIC_TEST_PROGRAM";

/// An isolated environment for commands.
pub(crate) struct Machine {
    folder: tempfile::TempDir,
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) succeeded: bool,
    /// Its output on both streams.
    pub(crate) text: String,
    pub(crate) took: Duration,
}

impl CommandOutput {
    /// Asserts that the command failed within this time, and printed these texts.
    pub(crate) fn fails_with(&self, within: Duration, words: &[&str]) {
        assert!(!self.succeeded && self.took < within, "{self:?}");
        assert!(words.iter().all(|word| self.text.contains(word)), "{words:?} are not in {self:?}");
    }

    /// Asserts that the command succeeded and printed these texts.
    pub(crate) fn succeeds_with(&self, words: &[&str]) {
        assert!(self.succeeded, "{self:?}");
        assert!(words.iter().all(|word| self.text.contains(word)), "{words:?} are not in {self:?}");
    }
}

/// A node that `actinic start` has started.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The name of the node in the output.
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) pid: u32,
    /// The complete output of its start.
    pub(crate) said: String,
}

impl Node {
    /// Parses the first line of the output.
    pub(crate) fn of(said: &str) -> Self {
        let told = || {
            let (name, rest) = said.strip_prefix("node ")?.split_once(" runs at ")?;
            let (address, rest) = rest.split_once(" (process ")?;
            let (pid, _) = rest.split_once(',')?;
            Some(Self { name: name.into(), address: address.into(), pid: pid.parse().ok()?, said: said.to_owned() })
        };
        told().unwrap_or_else(|| panic!("no node was started: {said}"))
    }
}

impl Machine {
    pub(crate) fn new() -> Self {
        let machine = Self { folder: tempfile::tempdir().unwrap() };
        fs::create_dir(machine.logs()).unwrap();
        machine
    }

    /// The run directory of its nodes.
    pub(crate) fn run_folder(&self) -> PathBuf {
        self.folder.path().join("run")
    }

    fn logs(&self) -> PathBuf {
        self.folder.path().join("logs")
    }

    /// A folder that exists as long as the machine.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A command for this program that finds only the clusters of this machine.
    pub(crate) fn program(&self, program: impl Into<PathBuf>) -> Command {
        let mut command = Command::new(program.into());
        let names = std::env::vars().map(|(name, _)| name).filter(|name| name.starts_with("ACTINIC_"));
        for name in names {
            command.env_remove(name);
        }
        command.env("ACTINIC_RUN_DIR", self.run_folder()).env("TMPDIR", self.logs()).stdin(Stdio::null());
        command
    }

    /// The command `actinic` with these arguments.
    pub(crate) fn actinic(&self, words: &str) -> Command {
        let mut command = self.program(env!("CARGO_BIN_EXE_actinic"));
        command.args(words.split_whitespace());
        command
    }

    /// Runs `actinic` until it ends.
    pub(crate) fn run(&self, words: &str) -> CommandOutput {
        output_of(self.actinic(words))
    }

    /// Starts a node.
    pub(crate) fn start(&self, words: &str) -> Node {
        let said = self.run(&format!("start {words}"));
        assert!(said.succeeded, "{said:?}");
        Node::of(&said.text)
    }

    /// The token of the cluster on this machine.
    pub(crate) fn token(&self) -> String {
        self.run("token").text.trim().to_owned()
    }

    /// A driver that runs this program on the cluster at this address.
    pub(crate) fn driver(&self, program: &str, address: &str) -> Command {
        let mut command = self.program(std::env::current_exe().unwrap());
        command.args(["--exact", "cli::a_driver", "--nocapture"]);
        command.env(PROGRAM, program).env("ACTINIC_ADDRESS", address);
        command
    }

    /// The running processes with this machine's run directory in their environment: the nodes and their children.
    pub(crate) fn processes(&self) -> BTreeSet<u32> {
        let mark = format!("ACTINIC_RUN_DIR={}\0", self.run_folder().display()).into_bytes();
        let all = fs::read_dir("/proc").unwrap().flatten();
        let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        let is_ours = |pid: &u32| {
            let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            environment.windows(mark.len()).any(|part| part == mark)
        };
        pids.filter(is_ours).filter(|pid| !has_ended(*pid)).collect()
    }

    /// Waits until ended nodes have left only logs and their history. `pids` are all their processes.
    pub(crate) fn is_empty_soon(&self, pids: &BTreeSet<u32>) {
        wait_until("all processes have ended", || self.processes().is_empty());
        wait_until("no shared memory is left", || segments_of(pids).is_empty());
        let left = output_of({
            let mut find = Command::new("find");
            find.arg(self.run_folder())
                .args(["-mindepth", "1", "-not", "-name", "*.log", "-not", "-path", "*/history-*"])
                .stderr(Stdio::null());
            find
        });
        assert_eq!(left.text, "", "left in the run directory");
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.actinic("stop --all").stdout(Stdio::null()).stderr(Stdio::null()).status();
        for pid in self.processes() {
            let _ = Command::new("kill").args(["-KILL", &pid.to_string()]).status();
        }
    }
}

/// Runs a command until it ends.
pub(crate) fn output_of(mut command: Command) -> CommandOutput {
    let since = Instant::now();
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    CommandOutput { succeeded: output.status.success(), text, took: since.elapsed() }
}

/// The shared memory of these processes.
fn segments_of(pids: &BTreeSet<u32>) -> Vec<String> {
    let names = fs::read_dir("/dev/shm").unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| pids.iter().any(|pid| name.contains(&format!("-{pid:x}-")))).collect()
}

/// A process that is killed at the end of its test.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
