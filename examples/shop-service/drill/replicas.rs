//! The processes of the shop.

use std::{
    io::{BufRead, BufReader},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
};

use rustix::process::{kill_process, Pid, Signal};

use crate::{until, Outcome};

#[derive(Clone, Copy)]
pub(crate) struct Release {
    pub(crate) name: &'static str,
    /// The name of a file in the folder of the drill's executable.
    pub(crate) executable: &'static str,
}

/// One line of the output of a release's `check` command.
#[derive(serde::Deserialize)]
pub(crate) struct StoppedRun {
    pub(crate) id: String,
    pub(crate) changed_steps: Vec<String>,
}

/// Starts replicas in the process group of a shell. The shell kills that group when its stdin closes, so no replica outlives the drill.
pub(crate) struct Launcher {
    shell: Child,
    environment: [(&'static str, String); 5],
}

impl Launcher {
    pub(crate) fn new(storage: String, provider: String) -> Outcome<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read -r line; kill -KILL 0"]).stdin(Stdio::piped()).process_group(0);
        let environment = [
            ("ACTINIC_STORAGE", storage),
            ("ACTINIC_LISTEN", "127.0.0.1:0".to_owned()),
            ("ACTINIC_SECRET", format!("{:032x}", fastrand::u128(..))),
            ("SHOP_ADDRESS", "127.0.0.1:0".to_owned()),
            ("SHOP_PROVIDER", provider),
        ];
        let shell = shell.spawn()?;
        Ok(Self { shell, environment })
    }

    fn command(&self, release: Release) -> Outcome<Command> {
        let executable = std::env::current_exe()?.with_file_name(release.executable);
        let mut command = Command::new(executable);
        // The caller's settings could name a real cluster.
        let inherited = std::env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with("ACTINIC_"));
        command.env_clear().envs(inherited).envs(self.environment.clone()).env("ACTINIC_RELEASE", release.name);
        Ok(command)
    }

    /// The open runs that a release would stop.
    pub(crate) async fn check(&self, release: Release) -> Outcome<Vec<StoppedRun>> {
        let mut command = self.command(release)?;
        let finished =
            tokio::task::spawn_blocking(move || command.arg("check").stderr(Stdio::inherit()).output()).await?;
        let output = finished?;
        if !output.status.success() {
            return Err(format!("the check of {} has failed: {}", release.name, output.status).into());
        }
        let runs = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<StoppedRun>();
        Ok(runs.collect::<Result<_, _>>()?)
    }

    pub(crate) async fn start(&self, release: Release) -> Outcome<Replica> {
        let mut command = self.command(release)?;
        let group = self.shell.id().try_into()?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).process_group(group);
        let missing = |error| format!("cannot start {}: {error}; `make shop` builds it", release.executable);
        let process = command.spawn().map_err(missing)?;
        let mut replica = Replica { process, url: String::new() };
        let output = replica.process.stdout.take().ok_or("a replica has no output")?;
        let line = tokio::task::spawn_blocking(|| BufReader::new(output).lines().next()).await?;
        let Some(url) = line else {
            return Err(format!("a replica of {} has ended at its start", release.name).into());
        };
        replica.url = url?;
        Ok(replica)
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        // `wait` first closes the shell's stdin, so the shell kills the replicas.
        let _ = self.shell.wait();
    }
}

/// A process of the shop. Dropping the value sends `SIGKILL`.
pub(crate) struct Replica {
    process: Child,
    pub(crate) url: String,
}

impl Replica {
    pub(crate) fn signal(&self, signal: Signal) -> Outcome {
        Ok(kill_process(Pid::from_child(&self.process), signal)?)
    }

    /// Sends `SIGTERM`. Fails unless the replica drains and exits with success.
    pub(crate) async fn stop(mut self) -> Outcome {
        if let Some(status) = self.process.try_wait()? {
            return Err(format!("the replica at {} has ended by itself: {status}", self.url).into());
        }
        kill_process(Pid::from_child(&self.process), Signal::TERM)?;
        until("a replica exits after SIGTERM", async || Ok(self.process.try_wait()?.is_some())).await?;
        let status = self.process.wait()?;
        if !status.success() {
            return Err(format!("the replica at {} has not drained: {status}", self.url).into());
        }
        Ok(())
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
