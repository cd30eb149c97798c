//! Catches SIGTERM and SIGINT, which `actinic run` passes on to its program. A container or a batch system may signal only this process.

use std::{io, process::Command, process::ExitStatus, time::Duration};

use rustix::process::{kill_process, Pid, Signal};
use tokio::{
    runtime::{Builder, Runtime},
    signal::unix::{self, signal, SignalKind},
};

/// Catches SIGTERM and SIGINT. Once this value is created, these signals do not end the process.
pub(super) struct Signals {
    streams: [unix::Signal; 2],
    runtime: Runtime,
}

async fn next_signal([terminated, interrupted]: &mut [unix::Signal; 2]) -> Signal {
    tokio::select! {
        _ = terminated.recv() => Signal::TERM,
        _ = interrupted.recv() => Signal::INT,
    }
}

impl Signals {
    pub(super) fn catch() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let entered = runtime.enter();
        let terminated = signal(SignalKind::terminate())?;
        let interrupted = signal(SignalKind::interrupt())?;
        drop(entered);
        Ok(Self { streams: [terminated, interrupted], runtime })
    }

    /// Waits for a signal. Returns `None` after `timeout`.
    pub(super) fn wait(&mut self, timeout: Duration) -> Option<Signal> {
        self.runtime.block_on(async { tokio::time::timeout(timeout, next_signal(&mut self.streams)).await.ok() })
    }

    /// Runs a program to its end, and passes each caught signal on to it.
    pub(super) fn pass_to(&mut self, program: Command) -> io::Result<ExitStatus> {
        self.runtime.block_on(async {
            let mut child = tokio::process::Command::from(program).spawn()?;
            loop {
                let signal = tokio::select! {
                    ended = child.wait() => return ended,
                    signal = next_signal(&mut self.streams) => signal,
                };
                if let Some(id) = child.id()
                    && let Some(pid) = Pid::from_raw(id as i32)
                {
                    let _ = kill_process(pid, signal);
                }
            }
        })
    }
}
