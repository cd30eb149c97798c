//! One attempt of a submission: starts its program, writes its output to the control store, and records its end.
//!
//! Invariants:
//! - The program leads a process group. All processes of the group end with the program, and with the node, even if the node crashes.
//! - The record shows the attempt as ended only after the log is complete.
//! - If an attempt ends because the node ends, its end is not recorded, so the attempt counts as lost.

use std::{
    collections::VecDeque,
    io::{self, PipeReader, Read},
    os::unix::process::{CommandExt, ExitStatusExt},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        atomic::Ordering::{Acquire, Release},
        mpsc::{self, Receiver},
    },
    thread,
    time::{Duration, Instant},
};

use actinic_actors_wire::state::{
    archive::submissions::LOG_BYTES_MAX,
    now_us,
    submission::{LogPart, Submission, SubmissionState},
    Want,
};
use actinic_gcs::spec::JobOutcome;
use rustix::process::{kill_process_group, test_kill_process_group, Pid, Signal};

use super::{
    package,
    table::{self, LogWriter},
    Run, ID_VARIABLE,
};
use crate::node::{
    worker_pool::{library_path, when_not_busy},
    NodeShared,
};

/// The interval between two writes to the log, and between checks of the process.
pub(super) const POLL: Duration = Duration::from_millis(50);
/// With [`POLL`], this limit bounds the load that a log puts on the control store. A program that writes faster must wait.
const WRITE_BYTES_MAX: usize = 512 << 10;
/// The time between SIGTERM and SIGKILL.
pub(in crate::node) const STOP_GRACE: Duration = Duration::from_secs(5);
/// How long a process that has left the group can delay the end of the attempt by keeping the output open.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
/// The pause before a failed request to the control store is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A shell script that kills a process group when the shell's standard input closes.
const GUARD: &str = r#"read -r _; kill -s KILL -- "-$0""#;

/// The last bytes of the output of one attempt.
#[derive(Default)]
struct LogTail {
    dropped_bytes: u64,
    bytes: VecDeque<u8>,
}

impl LogTail {
    fn append(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        let excess = self.bytes.len().saturating_sub(LOG_BYTES_MAX as usize);
        self.bytes.drain(..excess);
        self.dropped_bytes += excess as u64;
    }

    fn into_part(self) -> LogPart {
        LogPart { start: self.dropped_bytes, bytes: Vec::from(self.bytes).into() }
    }
}

pub(super) fn run(shared: &NodeShared, record: &Submission, run: &Run) {
    let mut tail = LogTail::default();
    let outcome = run_program(shared, record, run, &mut tail).map_err(|error| error.to_string());
    let code = match run.failure.get() {
        Some(why) => Err(why.clone()),
        None => outcome,
    };
    // The history is written first, so that a submission is in the history before any tool can see its end.
    if let Some(history) = shared.submissions.history.get() {
        let stored = if shared.submissions.is_closed() { None } else { stored_record(shared, record.id) };
        let ended = match stored {
            Some(stored) => run.ended(&stored, &code),
            None if shared.submissions.is_closed() => {
                record.ended(SubmissionState::Stopped, Some("its node has ended".to_owned()), now_us())
            }
            None => run.ended(record, &code),
        };
        if let Err(error) = history.save(&ended, &tail.into_part()) {
            tracing::warn!(%error, "cannot write a submission to the history");
        }
    }
    if !shared.submissions.is_closed() {
        record_end(shared, record, run, &code);
    }
    run.has_ended.store(true, Release);
}

/// The record of a submission in the control store. `None` also if the control store does not answer.
fn stored_record(shared: &NodeShared, id: u64) -> Option<Submission> {
    let mut records = table::list(&shared.gcs, Some(id)).ok()?;
    records.pop()
}

fn record_end(shared: &NodeShared, record: &Submission, run: &Run, code: &Result<u8, String>) {
    // The job is finished first, so that a tool that sees the submission as failed also sees the job as failed.
    // `exited` gives the record a `detail` only if the program has failed.
    if let Some(stored) = stored_record(shared, record.id)
        && stored.node == record.node
        && let Some(&job) = stored.jobs.last()
        && let Some(message) = stored.exited(code.clone(), now_us()).detail
    {
        shared.gcs.job_finished(job, JobOutcome::Failed { message });
    }
    let ended = |stored: &Submission| (stored.node == record.node).then(|| run.ended(stored, code));
    let _ = until_answered(shared, || table::change(&shared.gcs, record.id, ended));
}

/// Repeats a request through an outage of the control store. Fails only if the node ends.
fn until_answered<T>(shared: &NodeShared, mut request: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match request() {
            Err(error) if !shared.submissions.is_closed() => {
                tracing::warn!(%error, "cannot store the record or the output of a submission yet");
                thread::sleep(RETRY_PAUSE);
            }
            outcome => return outcome,
        }
    }
}

fn command_of(shared: &NodeShared, record: &Submission) -> io::Result<Command> {
    let folder = shared.exes.unpacked(record.spec.package)?;
    let launch = package::launch_in(&folder)?;
    let (program, arguments) = launch.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    match launch.place {
        Some((cwd, variables)) => {
            command.current_dir(cwd).env_clear().envs(variables).envs(launch.env);
        }
        None => {
            command.envs(launch.env);
            let libraries = library_path(&command, Some(&folder), None);
            command.current_dir(&folder).envs(libraries).env(actinic_actors_base::environment::UPLOAD_FOLDER, &folder);
        }
    }
    command.args(arguments).process_group(0).stdin(Stdio::null());
    command.env("ACTINIC_ADDRESS", &shared.card.address).env(ID_VARIABLE, format!("s{}", record.id));
    command.env("ACTINIC_ATTEMPT", record.attempt.to_string());
    Ok(command)
}

fn not_started(command: &Command, error: &io::Error) -> io::Error {
    let program = Path::new(command.get_program());
    let is_in_folder = command.get_current_dir().is_some_and(|folder| folder.join(program).is_file());
    let is_reported_missing = error.kind() == io::ErrorKind::NotFound;
    let needs_hint = is_in_folder && is_reported_missing;
    let hint = if !needs_hint {
        ""
    } else if program.components().count() == 1 {
        "; write ./ before a program of the working folder"
    } else {
        "; its interpreter is missing, or its first line ends with CRLF"
    };
    io::Error::other(format!("cannot start {}: {error}{hint}", program.display()))
}

/// Runs the program to its end. Returns the exit code as a shell reports it.
fn run_program(shared: &NodeShared, record: &Submission, run: &Run, tail: &mut LogTail) -> io::Result<u8> {
    let mut log = until_answered(shared, || LogWriter::open(&shared.gcs, record.id))?;
    if let Some(loss) = &record.detail {
        let line = format!("\nactinic: {loss}; attempt {} starts on node {}\n", record.attempt, shared.spec.id.short());
        until_answered(shared, || log.append(&shared.gcs, line.as_bytes()))?;
    }
    let (reader, writer) = io::pipe()?;
    let output = read_in_thread(reader)?;
    let mut command = command_of(shared, record)?;
    let stdout = writer.try_clone()?;
    command.stdout(stdout).stderr(writer);
    let mut child = when_not_busy(|| command.spawn()).map_err(|error| not_started(&command, &error))?;
    // The command holds this process's writing ends of the pipe. The output cannot end while they are open.
    drop(command);
    let group = Pid::from_child(&child);
    let _guard = GroupGuard::start(group);
    let _ = run.group.set(group);
    let with_pid = |stored: &Submission| {
        if stored.node == record.node {
            Some(Submission { pid: Some(child.id()), ..stored.clone() })
        } else {
            None
        }
    };
    until_answered(shared, || table::change(&shared.gcs, record.id, with_pid))?;
    let mut stopped_at = None;
    let status = loop {
        copy_output(shared, &output, &mut log, tail);
        if stopped_at.is_none() && run.must_stop.load(Acquire) {
            if !shared.submissions.is_closed() {
                stop_jobs(shared, record.id);
            }
            let _ = kill_process_group(group, Signal::TERM);
            stopped_at = Some(Instant::now());
        }
        let is_in_grace = stopped_at.is_some_and(|at| at.elapsed() < STOP_GRACE);
        let exit = child.try_wait()?;
        if let Some(status) = exit {
            // A shell ends at once on SIGTERM, while its children may still save their work.
            let waits_for_children = is_in_grace && test_kill_process_group(group).is_ok();
            if !waits_for_children {
                break status;
            }
        } else if stopped_at.is_some() && !is_in_grace {
            let _ = kill_process_group(group, Signal::KILL);
        }
        thread::sleep(POLL);
    };
    let _ = kill_process_group(group, Signal::KILL);
    let ended_at = Instant::now();
    loop {
        // The buffers between the program and the log hold less than twice `WRITE_BYTES_MAX`, so three calls empty them.
        let mut is_open = true;
        for _ in 0..3 {
            let may_have_more = copy_output(shared, &output, &mut log, tail);
            is_open &= may_have_more;
        }
        if !is_open || ended_at.elapsed() >= OUTPUT_GRACE {
            break;
        }
        thread::sleep(POLL / 10);
    }
    let code = if let Some(code) = status.code() {
        code
    } else if let Some(signal) = status.signal() {
        128 + signal
    } else {
        1
    };
    Ok(code as u8)
}

fn read_in_thread(mut output: PipeReader) -> io::Result<Receiver<Vec<u8>>> {
    const PART_BYTES: usize = 64 << 10;
    let (parts, received) = mpsc::sync_channel(WRITE_BYTES_MAX / PART_BYTES);
    thread::Builder::new().name("actinic-output".to_owned()).spawn(move || {
        let mut part = vec![0; PART_BYTES];
        while let Ok(count) = output.read(&mut part)
            && count > 0
        {
            let sent = parts.send(part[..count].to_vec());
            if sent.is_err() {
                break;
            }
        }
    })?;
    Ok(received)
}

/// Writes the output that has arrived to the log. Returns whether more output can follow.
fn copy_output(shared: &NodeShared, output: &Receiver<Vec<u8>>, log: &mut LogWriter, tail: &mut LogTail) -> bool {
    let mut bytes = Vec::new();
    let is_open = loop {
        match output.try_recv() {
            Ok(part) => bytes.extend(part),
            Err(mpsc::TryRecvError::Empty) => break true,
            Err(mpsc::TryRecvError::Disconnected) => break false,
        }
        if bytes.len() >= WRITE_BYTES_MAX {
            break true;
        }
    };
    if !bytes.is_empty() {
        tail.append(&bytes);
        let _ = until_answered(shared, || log.append(&shared.gcs, &bytes));
    }
    is_open
}

/// Records the running jobs of a submission and their unfinished tasks as stopped.
fn stop_jobs(shared: &NodeShared, id: u64) {
    let Ok(records) = table::list(&shared.gcs, Some(id)) else { return };
    let jobs = records.into_iter().flat_map(|record| record.jobs);
    for job in jobs.filter(|job| shared.processes.jobs().contains(job)) {
        futures::executor::block_on(shared.addresses.report(Want::Flush(job).encode()));
        shared.gcs.job_finished(job, JobOutcome::Stopped);
    }
}

/// Kills a process group when the guard is dropped, or when this process ends. The second case needs a shell.
struct GroupGuard(Pid, Option<Child>);

impl GroupGuard {
    fn start(group: Pid) -> Self {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", GUARD, &group.as_raw_nonzero().to_string()]).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(group, shell.spawn().ok())
    }
}

impl Drop for GroupGuard {
    fn drop(&mut self) {
        let Self(group, shell) = self;
        let _ = kill_process_group(*group, Signal::KILL);
        if let Some(shell) = shell {
            let _ = shell.wait();
        }
    }
}
