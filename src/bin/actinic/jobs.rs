//! Runs programs on a cluster: `actinic run`, and submissions that continue without a terminal.
//!
//! A submission is a folder in the run directory of its machine. A supervisor process holds its lock, runs the program, copies the
//! output to `log`, and writes `status.json`. It stops the program when the file `stop` appears. So no other process sends a signal to
//! a process id that may have been reused.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::{
        fs::{MetadataExt, OpenOptionsExt},
        process::{CommandExt, ExitStatusExt},
    },
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{find, run_folder, Cluster},
    dashboard::{Dashboard, Permission},
    state::{JobRow, State, StateQuery, LIMIT_MAX},
};
use actinic_actors::state::now_us;
use clap::{Args, Subcommand};
use rustix::process::{getpgid, kill_process, kill_process_group, test_kill_process_group, Pid, Signal};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use tokio::signal::unix::{signal, SignalKind};

use crate::{
    any_node,
    output::{self, Format},
    Exit, Fallible, Outcome, Which, CHECK_FAILED,
};

const POLL: Duration = Duration::from_millis(50);
/// The time between SIGTERM and SIGKILL.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// The size of a log. The previous one is kept, too.
const LOG_BYTES_MAX: u64 = 16 << 20;
const ENDED_MAX: usize = 32;
const PREFIX: &str = "submission-";
const COLUMNS: &str = "id state exit_code cluster pid started_at_us command";

#[derive(Subcommand)]
pub(crate) enum JobCommand {
    /// Starts a program on this machine as a driver of the cluster, prints its output, and exits with its status. The program
    /// continues after Ctrl-C or a logout
    Submit {
        /// Prints the id of the submission and returns
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        which: Which,
        #[arg(last = true, required = true, value_name = "PROGRAM")]
        command: Vec<OsString>,
    },
    /// Shows a submission. Exits with 3 if it has failed, was stopped or was lost
    Status {
        id: String,
        #[arg(long, short = 'o', default_value = "table")]
        format: Format,
    },
    /// Prints the output of a submission
    Logs {
        id: String,
        /// Continues until the program has ended
        #[arg(long, short)]
        follow: bool,
    },
    /// Sends SIGTERM to the processes of a submission, and SIGKILL five seconds later
    Stop { id: String },
    /// Lists the submissions of this machine. `actinic list jobs` lists the jobs of a cluster
    List {
        #[arg(long, short = 'o', default_value = "table")]
        format: Format,
    },
    #[command(hide = true)]
    Supervise {
        folder: PathBuf,
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
}

#[derive(Default, Serialize, Deserialize)]
struct SubmissionStatus {
    command: String,
    cluster: String,
    pid: u32,
    started_at_us: u64,
    exit_code: Option<u8>,
    is_stopped: bool,
}

struct Submission(PathBuf);

/// The exit code as a shell reports it.
fn code_of(status: ExitStatus) -> u8 {
    status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1) as u8
}

fn private_file(path: PathBuf) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(path)
}

impl Submission {
    /// The newest first.
    fn all() -> io::Result<Vec<Self>> {
        let entries = fs::read_dir(run_folder()?)?.flatten();
        let mut all: Vec<Self> = entries.map(|entry| Self(entry.path())).filter(|one| one.number().is_some()).collect();
        all.sort_by_key(|one| std::cmp::Reverse(one.number()));
        Ok(all)
    }

    fn number(&self) -> Option<u64> {
        self.0.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse().ok()
    }

    fn id(&self) -> String {
        format!("s{}", self.number().unwrap_or(0))
    }

    fn find(id: &str) -> Fallible<Self> {
        let found = Self::all()?.into_iter().find(|one| one.id() == id);
        Ok(found.ok_or_else(|| format!("this machine has no submission '{id}'; `actinic job list` shows them"))?)
    }

    fn create() -> io::Result<Self> {
        let all = Self::all()?;
        all.iter().filter(|one| !one.runs()).skip(ENDED_MAX).for_each(|old| _ = fs::remove_dir_all(&old.0));
        let mut number = all.first().and_then(Self::number).unwrap_or(0);
        loop {
            number += 1;
            let path = run_folder()?.join(format!("{PREFIX}{number}"));
            match fs::create_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                made => return made.map(|()| Self(path)),
            }
        }
    }

    fn runs(&self) -> bool {
        File::open(self.0.join("lock")).is_ok_and(|lock| lock.try_lock_shared().is_err())
    }

    fn status(&self) -> SubmissionStatus {
        fs::read(self.0.join("status.json"))
            .ok()
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default()
    }

    fn save(&self, status: &SubmissionStatus) -> io::Result<()> {
        private_file(self.0.join("status.draft"))?.write_all(&serde_json::to_vec(status)?)?;
        fs::rename(self.0.join("status.draft"), self.0.join("status.json"))
    }

    fn row(&self) -> Value {
        // In this order: the supervisor writes the status before it ends.
        let (runs, status) = (self.runs(), self.status());
        let state = match status.exit_code {
            None if runs => "RUNNING",
            None => "LOST",
            Some(_) if status.is_stopped => "STOPPED",
            Some(0) => "SUCCEEDED",
            Some(_) => "FAILED",
        };
        let SubmissionStatus { command, cluster, pid, started_at_us, exit_code, .. } = status;
        json!({ "id": self.id(), "state": state, "exit_code": exit_code, "cluster": cluster, "pid": pid, "started_at_us": started_at_us, "command": command })
    }

    /// Stops the jobs of its processes through their cluster, which records that and their unfinished tasks.
    fn stop_jobs(&self) -> Outcome {
        let (status, here) = (self.status(), find()?);
        let state = State::connect(&status.cluster)?;
        let group_of = |pid: u32| getpgid(Pid::from_raw(pid as i32)).ok();
        for job in state.list::<JobRow>(&StateQuery::new().filter("state=running").limit(LIMIT_MAX))?.rows {
            let is_here = here.iter().any(|node| node.card.node == job.node.to_string());
            if self.runs() && is_here && job.pid.and_then(group_of) == Pid::from_raw(status.pid as i32) {
                private_file(self.0.join("stopping"))?;
                state.stop_job(job.id.0)?;
            }
        }
        Ok(())
    }

    fn print_log(&self, follow: bool) -> io::Result<()> {
        let (path, mut out) = (self.0.join("log"), io::stdout());
        if let Ok(mut old) = File::open(self.0.join("log.old")) {
            io::copy(&mut old, &mut out)?;
        }
        let mut log = File::open(&path)?;
        loop {
            let (runs, current) = (self.runs(), File::open(&path).ok());
            io::copy(&mut log, &mut out).and_then(|_| out.flush())?;
            let inode = |file: &File| file.metadata().map(|meta| meta.ino()).ok();
            match current.filter(|current| inode(current) != inode(&log)) {
                Some(next) => log = next,
                None if follow && runs => thread::sleep(POLL),
                None => return Ok(()),
            }
        }
    }

    /// Runs in the supervisor. Prints an empty line once the program runs, or else the reason.
    fn supervise(&self, command: &[OsString]) -> io::Result<()> {
        let _ = rustix::process::setsid();
        let lock = private_file(self.0.join("lock"))?;
        lock.lock()?;
        let (log, (output, input)) = (private_file(self.0.join("log"))?, io::pipe()?);
        let mut child = program(command).process_group(0).stdout(input.try_clone()?).stderr(input).spawn()?;
        let words: Vec<_> = command.iter().map(|word| word.to_string_lossy()).collect();
        let (command, cluster) = (words.join(" "), std::env::var("ACTINIC_ADDRESS").unwrap_or_default());
        let mut status =
            SubmissionStatus { command, cluster, pid: child.id(), started_at_us: now_us(), ..Default::default() };
        self.save(&status)?;
        say!();
        let folder = self.0.clone();
        let copying = thread::spawn(move || copy_rotating(output, log, &folder));
        let (group, mut stopped_at) = (Pid::from_child(&child), None);
        let ended = loop {
            if let Some(ended) = child.try_wait()? {
                break ended;
            }
            match stopped_at {
                None if self.0.join("stop").exists() => {
                    let _ = kill_process_group(group, Signal::TERM);
                    stopped_at = Some(Instant::now());
                }
                Some(at) if at.elapsed() > STOP_GRACE => _ = kill_process_group(group, Signal::KILL),
                _ => {}
            }
            thread::sleep(POLL);
        };
        // A shell ends at once on SIGTERM, while its children may still save their work.
        while stopped_at.is_some_and(|at| at.elapsed() < STOP_GRACE) && test_kill_process_group(group).is_ok() {
            thread::sleep(POLL);
        }
        // Processes that the program has left behind. One that has left the group may keep the pipe open.
        let _ = kill_process_group(group, Signal::KILL);
        (0..20).take_while(|_| !copying.is_finished()).for_each(|_| thread::sleep(POLL));
        (status.exit_code, status.is_stopped) =
            (Some(code_of(ended)), stopped_at.is_some() || self.0.join("stopping").exists());
        self.save(&status)
    }
}

fn program(command: &[OsString]) -> Command {
    let mut program = Command::new(&command[0]);
    program.args(&command[1..]);
    program
}

/// On a full disk the output is dropped, so that the program does not block.
fn copy_rotating(mut output: impl Read, mut log: File, folder: &Path) {
    let (mut part, mut bytes) = (vec![0; 64 << 10], 0);
    while let Ok(read @ 1..) = output.read(&mut part) {
        if bytes > LOG_BYTES_MAX {
            let rotated = fs::rename(folder.join("log"), folder.join("log.old"));
            (log, bytes) = (rotated.and_then(|()| private_file(folder.join("log"))).unwrap_or(log), 0);
        }
        let _ = log.write_all(&part[..read]);
        bytes += read as u64;
    }
}

fn exit_with(code: u8) -> Outcome {
    if code == 0 {
        Ok(())
    } else {
        Err(Exit(code).into())
    }
}

fn submit(no_wait: bool, which: &Which, command: &[OsString]) -> Outcome {
    let (address, submission) = (any_node(which)?.card.address, Submission::create()?);
    let mut supervisor = Command::new(std::env::current_exe()?);
    supervisor.arg0("actinic-job").args(["job", "supervise"]).arg(&submission.0).arg("--").args(command);
    supervisor.env("ACTINIC_ADDRESS", address).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut line = String::new();
    if let Some(out) = supervisor.spawn()?.stdout.take() {
        io::BufRead::read_line(&mut io::BufReader::new(out), &mut line)?;
    }
    if line != "\n" {
        let _ = fs::remove_dir_all(&submission.0);
        return Err(format!("cannot start {}: {}", command[0].display(), line.trim()).into());
    }
    let id = submission.id();
    if no_wait {
        say!("{id}");
        return Ok(());
    }
    eprintln!("submission {id} runs; it continues after Ctrl-C, until `actinic job stop {id}`");
    submission.print_log(true)?;
    exit_with(submission.status().exit_code.ok_or("the supervisor of the program was killed")?)
}

pub(crate) fn job(command: JobCommand) -> Outcome {
    match command {
        JobCommand::Submit { no_wait, which, command } => return submit(no_wait, &which, &command),
        JobCommand::Supervise { folder, command } => {
            Submission(folder).supervise(&command).inspect_err(|error| say!("{error}"))?
        }
        JobCommand::Logs { id, follow } => Submission::find(&id)?.print_log(follow)?,
        JobCommand::List { format } => {
            let rows: Vec<Value> = Submission::all()?.iter().map(Submission::row).collect();
            format.print(&rows, || say!("{}", output::table(COLUMNS, &rows)));
        }
        JobCommand::Status { id, format } => {
            let row = Submission::find(&id)?.row();
            format.print(&row, || say!("{}", output::table(COLUMNS, std::slice::from_ref(&row))));
            return exit_with(if row["state"] == "RUNNING" || row["state"] == "SUCCEEDED" { 0 } else { CHECK_FAILED });
        }
        JobCommand::Stop { id } => {
            let (submission, began) = (Submission::find(&id)?, Instant::now());
            let _ = submission.stop_jobs();
            private_file(submission.0.join("stop"))?;
            while submission.runs() && began.elapsed() < 2 * STOP_GRACE {
                thread::sleep(POLL);
            }
            let row = submission.row();
            if row["state"] == "LOST" {
                return Err(format!(
                    "the supervisor of {id} was killed; the program may still run as process {}",
                    row["pid"]
                )
                .into());
            }
            say!("submission {id} is {}", row["state"].as_str().unwrap_or_default());
        }
    }
    Ok(())
}

#[derive(Args)]
pub(crate) struct Run {
    /// The number of nodes, all on this machine
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u16).range(1..=256))]
    nodes: u16,
    /// The CPUs of each node. By default the nodes share those of this process, with at least one each
    #[arg(long, value_parser = crate::start::units)]
    num_cpus: Option<f64>,
    /// Serves the dashboard while the program runs
    #[arg(long, value_name = "IP:PORT", num_args = 0..=1, default_missing_value = "127.0.0.1:0")]
    dashboard: Option<String>,
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<OsString>,
}

pub(crate) fn run(run: &Run) -> Outcome {
    let nodes = usize::from(run.nodes);
    let cpus =
        run.num_cpus.unwrap_or_else(|| (thread::available_parallelism().map_or(1, usize::from) / nodes).max(1) as f64);
    let builder = Cluster::builder().gcs_replicas(if nodes >= 3 { 3 } else { 1 }).history_folder(run_folder()?);
    let cluster = builder.start(&vec![&[("CPU", cpus)][..]; nodes])?;
    let serve = |address| -> Fallible<Dashboard> {
        let state = State::connect(cluster.address())?;
        Ok(Dashboard::start(state, address)
            .map_err(|error| format!("cannot serve the dashboard at {address}: {error}"))?)
    };
    let dashboard = run.dashboard.as_ref().map(serve).transpose()?;
    dashboard
        .iter()
        .for_each(|dashboard| eprintln!("actinic: dashboard at {}", dashboard.login_link(Permission::Full)));
    let ended = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (mut terminated, mut interrupted) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let mut child =
            tokio::process::Command::from(program(&run.command)).env("ACTINIC_ADDRESS", cluster.address()).spawn()?;
        loop {
            // A container or a batch system signals only this process.
            let signal = tokio::select! {
                ended = child.wait() => return ended,
                _ = terminated.recv() => Signal::TERM,
                _ = interrupted.recv() => Signal::INT,
            };
            let _ = child.id().and_then(|pid| Pid::from_raw(pid as i32)).map(|pid| kill_process(pid, signal));
        }
    });
    exit_with(code_of(ended.map_err(|error| format!("cannot start {}: {error}", run.command[0].display()))?))
}
