//! Forwards the output of a worker to its driver, in lines labelled with the task or actor that wrote them ([`LogLabel`]).
//!
//! Invariants:
//! - A message to the driver has a bounded size; longer lines are divided.
//! - A line has the label under which it started.
//! - Everything that was in a pipe when its worker ended is forwarded.

use std::{
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::label_page::LogLabel;
use actinic_actors_wire::protocol::{JobCode, NodeToWorker, ProcessId, WorkerOutput};
use actinic_gcs::{JobId, WorkerId};
use parking_lot::Mutex;
use tokio::{net::unix::pipe::Receiver, process::Child};

use crate::node::{state_server::StateEvent, NodeShared};

/// Bytes per message.
const OUTPUT_BYTES_MAX: usize = 32 << 10;

/// A driver that exits waits no longer than this for the output of its workers.
const FLUSH_MAX: Duration = Duration::from_millis(500);

/// Copies of a worker's output pipes, to check whether they are empty.
pub(super) fn pipes_of(child: &Child) -> Vec<OwnedFd> {
    let stdout = child.stdout.as_ref().and_then(|out| out.as_fd().try_clone_to_owned().ok());
    let stderr = child.stderr.as_ref().and_then(|out| out.as_fd().try_clone_to_owned().ok());
    [stdout, stderr].into_iter().flatten().collect()
}

/// Waits until the pipes are empty. The wait is limited, because a worker may write continuously.
pub(super) async fn until_empty(mut pipes: Vec<OwnedFd>) {
    let until = Instant::now() + FLUSH_MAX;
    while Instant::now() < until {
        pipes.retain(|pipe| rustix::io::ioctl_fionread(pipe).is_ok_and(|bytes| bytes > 0));
        if pipes.is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

pub(super) struct Writer {
    shared: Arc<NodeShared>,
    worker: ProcessId,
    pub(super) driver: ProcessId,
    job: JobId,
    log_label: Option<LogLabel>,
    /// The buffers of the worker's standard output and standard error.
    lines: [Mutex<LineBuffer>; 2],
}

impl Writer {
    pub(super) fn new(shared: Arc<NodeShared>, worker: WorkerId, code: &JobCode, log_label: Option<LogLabel>) -> Self {
        let worker = ProcessId { node: shared.spec.id, worker };
        Self { shared, worker, driver: code.driver, job: code.job, log_label, lines: Default::default() }
    }

    fn lines_of(&self, stderr: bool) -> &Mutex<LineBuffer> {
        let [of_stdout, of_stderr] = &self.lines;
        if stderr {
            of_stderr
        } else {
            of_stdout
        }
    }

    /// Forwards the incomplete last line of each pipe.
    pub(super) fn end_lines(&self) {
        for stderr in [false, true] {
            self.lines_of(stderr).lock().end(|written| self.forward(stderr, written));
        }
    }

    /// Forwards everything from a pipe until its last writer has closed it.
    pub(super) async fn pass_on(self: Arc<Self>, pipe: OwnedFd, stderr: bool) {
        let pipe = match Receiver::from_owned_fd(pipe) {
            Ok(pipe) => pipe,
            Err(error) => {
                tracing::warn!(%error, worker = %self.worker, "cannot read the output of a worker");
                return;
            }
        };
        let lines = self.lines_of(stderr);
        let mut part = vec![0; OUTPUT_BYTES_MAX];
        let forward = |written: Written<'_>| self.forward(stderr, written);
        while pipe.readable().await.is_ok() {
            // Read only the bytes that were in the pipe before the label was read. Later bytes may have another label.
            let unread = rustix::io::ioctl_fionread(&pipe).unwrap_or(0);
            let name = if unread > 0 { self.log_label.as_ref().and_then(LogLabel::look) } else { None };
            // The limit is at least 1, since a read into an empty buffer returns 0, like a read of a closed pipe.
            let read_limit = usize::try_from(unread).unwrap_or(usize::MAX).clamp(1, OUTPUT_BYTES_MAX);
            match pipe.try_read(&mut part[..read_limit]) {
                Ok(0) => break,
                Ok(read) if unread > 0 => lines.lock().add(name, &part[..read], forward),
                // The bytes arrived between `ioctl_fionread` and `try_read`, so the task that wrote them has not ended yet.
                Ok(read) => {
                    let name = self.log_label.as_ref().and_then(LogLabel::look);
                    lines.lock().add(name, &part[..read], forward);
                }
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
        }
        lines.lock().end(forward);
    }

    fn forward(&self, stderr: bool, Written { name, bytes }: Written<'_>) {
        let line = match bytes {
            [line @ .., b'\n' | b'\r'] => line,
            _ => bytes,
        };
        let line = line.strip_prefix(b"\r").unwrap_or(line);
        let text = String::from_utf8_lossy(line).into_owned();
        let output = WorkerOutput { worker: self.worker, name, stderr, text };
        self.shared.addresses.state(StateEvent::Output(self.job, output.clone()));
        self.shared.router.to_process(self.driver, NodeToWorker::Output(Box::new(output)));
    }
}

/// Lines with one label.
#[derive(Debug, PartialEq, Eq)]
struct Written<'a> {
    name: Option<String>,
    bytes: &'a [u8],
}

/// An incomplete line, with the label under which it started.
#[derive(Default)]
struct LineBuffer {
    begun: Vec<u8>,
    name: Option<String>,
}

impl LineBuffer {
    /// Adds bytes with a label, and passes complete lines to `forward`.
    fn add(&mut self, name: Option<String>, mut bytes: &[u8], mut forward: impl FnMut(Written<'_>)) {
        // A line that was begun under another label keeps that label to its end.
        if !self.begun.is_empty() && name != self.name {
            let line_end = bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1);
            self.begun.extend_from_slice(&bytes[..line_end]);
            bytes = &bytes[line_end..];
            if self.begun.ends_with(b"\n") || self.begun.len() >= OUTPUT_BYTES_MAX {
                self.end(&mut forward);
            }
        }
        if bytes.is_empty() {
            return;
        }
        self.name = name;
        self.begun.extend_from_slice(bytes);
        // A carriage return ends a progress line, except as the first byte, or as the last byte, which a newline may follow.
        let last = self.begun.len() - 1;
        let ends_line = |(at, byte): (usize, &u8)| match *byte {
            b'\n' => true,
            b'\r' => at > 0 && at < last,
            _ => false,
        };
        let complete_len = match self.begun.iter().enumerate().rposition(ends_line) {
            Some(last_line_end) => last_line_end + 1,
            None if self.begun.len() >= OUTPUT_BYTES_MAX => self.begun.len(),
            None => return,
        };
        forward(Written { name: self.name.clone(), bytes: &self.begun[..complete_len] });
        self.begun.drain(..complete_len);
    }

    /// Passes on the incomplete last line.
    fn end(&mut self, mut forward: impl FnMut(Written<'_>)) {
        if !self.begun.is_empty() {
            forward(Written { name: self.name.take(), bytes: &self.begun });
            self.begun.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forwarded(parts: &[(&str, &str)]) -> Vec<String> {
        let mut lines = LineBuffer::default();
        let mut forwarded = Vec::new();
        let mut forward = |written: Written<'_>| {
            let text = String::from_utf8_lossy(written.bytes).into_owned();
            forwarded.push(format!("{}: {text:?}", written.name.unwrap_or_default()));
        };
        for (name, bytes) in parts {
            lines.add(Some((*name).to_owned()), bytes.as_bytes(), &mut forward);
        }
        lines.end(&mut forward);
        forwarded
    }

    #[test]
    fn lines_are_forwarded_whole_with_the_label_of_their_start() {
        assert_eq!(forwarded(&[("f", "a\nb\nc"), ("f", "d\n")]), [r#"f: "a\nb\n""#, r#"f: "cd\n""#]);
        assert_eq!(forwarded(&[("f", "a"), ("g", "b\nc\n")]), [r#"f: "ab\n""#, r#"g: "c\n""#]);
        assert_eq!(forwarded(&[("f", "a"), ("g", "b"), ("h", "c\n")]), [r#"f: "abc\n""#]);
    }

    #[test]
    fn the_last_line_needs_no_newline() {
        assert_eq!(forwarded(&[("f", "a\nb")]), [r#"f: "a\n""#, r#"f: "b""#]);
    }

    #[test]
    fn a_progress_line_is_forwarded_when_the_next_one_begins() {
        let progress = forwarded(&[("f", "\r1 %"), ("f", "\r2 %"), ("f", "\r"), ("f", "\n")]);
        assert_eq!(progress, [r#"f: "\r1 %\r""#, r#"f: "2 %\r\n""#]);
    }

    #[test]
    fn an_endless_line_is_split() {
        let long = "x".repeat(OUTPUT_BYTES_MAX);
        let forwarded = forwarded(&[("f", "a"), ("g", &long), ("g", "b\n")]);
        assert_eq!(forwarded.len(), 2);
        assert_eq!(forwarded[1], r#"g: "b\n""#);
    }
}
