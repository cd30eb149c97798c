//! One worker process, from its start to its end.
//!
//! Invariant: a worker leads a process group, and all processes of the group end with the worker, including those that its tasks
//! started. A process that left the group (`setsid`, a daemon) continues.
//!
//! A worker with GPUs also leads a session. After the worker's end, the session still identifies its descendants, such as a Python
//! process in a group of its own, which ends a moment later.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use actinic_actors_base::{
    environment::INHERITED_VARIABLES, gpus, label_page::LogLabel, options::Variables, process_tree::is_session_running,
    spawn,
};
use actinic_actors_wire::protocol::JobCode;
use actinic_gcs::WorkerId;
use rustix::process::{kill_process_group, Pid, Signal};
use serde::{Deserialize, Serialize};
use tokio::{
    process::{Child, Command},
    sync::oneshot,
    time::timeout,
};

use super::output::Writer;
use crate::node::{submissions::package::LIBRARIES, NodeShared};

pub use actinic_actors_base::before_main::ROLE;
/// The time that a worker gets to exit after its input was closed, before it is killed. Also the longest time by which a child process
/// of the worker can delay the report of the worker's end.
pub(super) const GRACE: Duration = Duration::from_millis(500);

/// A variable of a job with a package: the path of the job's executable within that package.
pub(in crate::node) const PACKAGED_PROGRAM: &str = "ACTINIC_PACKAGED_PROGRAM";
/// A variable of a job: the folders of the driver's libraries, separated by colons.
pub(in crate::node) const LIBRARY_PATH: &str = "ACTINIC_LIBRARY_PATH";

/// The maximum number of retries to start an executable that is busy.
const BUSY_RETRIES_MAX: u32 = 100;

/// The role of a process, passed in its environment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Role {
    /// A worker.
    Worker {
        /// The socket of its node.
        socket: String,
        /// The number that the node assigned to it.
        worker: WorkerId,
    },
    Node {
        settings: Box<crate::node::NodeSettings>,
        /// The folder of its log; `None` for standard error.
        log: Option<PathBuf>,
    },
}

pub(super) fn start(
    shared: &NodeShared,
    worker: WorkerId,
    code: &JobCode,
    variables: &Variables,
) -> io::Result<(Child, Option<LogLabel>)> {
    let log_label = LogLabel::make(&shared.folder.socket(), worker);
    if let Err(error) = &log_label {
        tracing::warn!(%error, "output of a worker cannot be labelled with the names of its tasks");
    }
    let role = Role::Worker { socket: shared.folder.socket().to_string_lossy().into_owned(), worker };
    let job_variable = |wanted: &str| code.env.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
    let (exe, package) = match job_variable(PACKAGED_PROGRAM) {
        Some(program) => {
            let package = shared.exes.unpacked(code.exe)?;
            (package.join(program), Some(package))
        }
        None => (shared.exes.path(code.exe), None),
    };
    let mut command = Command::new(&exe);
    let cwd = match &package {
        Some(package) => package.join(&code.cwd),
        None => PathBuf::from(&code.cwd),
    };
    if cwd.is_dir() {
        command.current_dir(&cwd);
    } else if let Some(package) = &package {
        command.current_dir(package);
    } else {
        tracing::warn!(
            cwd = code.cwd,
            "the driver's working directory does not exist on this node; workers use that of the node"
        );
    }
    let role = serde_json::to_string(&role).map_err(io::Error::other)?;
    // A child gets GPUs of its own.
    let inherited: Vec<&str> =
        variables.keys().map(String::as_str).filter(|name| *name != gpus::VISIBLE_DEVICES).collect();
    command
        .envs(code.env.iter().cloned())
        .envs(variables)
        .env(INHERITED_VARIABLES, inherited.join("="))
        .env(ROLE, role)
        .env_remove("ACTINIC_ADDRESS")
        // For `ps`, because the file name is a hash.
        .arg0(format!("actinic-worker job={} worker={}", code.job.0, worker.0))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    if variables.contains_key(gpus::VISIBLE_DEVICES) {
        lead_session(&mut command);
    } else {
        command.process_group(0);
    }
    if let Some((name, folders)) = library_path(command.as_std(), package.as_deref(), job_variable(LIBRARY_PATH)) {
        command.env(name, folders);
    }
    let started = when_not_busy(|| command.spawn());
    let child = started.map_err(|error| explain_failed_start(error, &exe))?;
    #[cfg(target_os = "linux")]
    raise_oom_score(&child);
    Ok((child, log_label.ok()))
}

/// Lets the process lead a new session, and a new process group.
fn lead_session(command: &mut Command) {
    // SAFETY: the closure makes one system call, which is async-signal-safe, and allocates nothing.
    #[allow(unsafe_code)]
    unsafe {
        command.pre_exec(|| {
            rustix::process::setsid()?;
            Ok(())
        });
    }
}

/// Waits until all processes in the session of an ended worker have ended, for about `limit` at most.
pub(super) async fn until_session_ends(session: u32, limit: Duration) {
    /// The kernel does not report the end of processes that are not children.
    const POLL: Duration = Duration::from_millis(20);
    let polling = async {
        while spawn::blocking(move || is_session_running(session)).await.unwrap_or(false) {
            tokio::time::sleep(POLL).await;
        }
    };
    let _ = timeout(limit, polling).await;
}

/// Calls `spawn`, and retries while the executable is busy. A recently forked child can hold the executable open for writing until
/// that child executes its own program.
pub(in crate::node) fn when_not_busy<T>(mut spawn: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..BUSY_RETRIES_MAX {
        match spawn() {
            Err(error) if error.raw_os_error() == Some(libc::ETXTBSY) => std::thread::sleep(Duration::from_millis(2)),
            started => return started,
        }
    }
    spawn()
}

/// The loader's search path for `command`: the libraries of the package, the command's own search path, then `further`.
/// `None` if the search path needs no change.
pub(in crate::node) fn library_path(
    command: &std::process::Command,
    package: Option<&Path>,
    further: Option<&str>,
) -> Option<(&'static str, OsString)> {
    const NAME: &str = "LD_LIBRARY_PATH";
    let uploaded = package.map(|folder| folder.join(LIBRARIES)).filter(|folder| folder.exists());
    if uploaded.is_none() && further.is_none() {
        return None;
    }
    let of_command = command.get_envs().find(|(name, _)| *name == NAME).and_then(|(_, value)| value);
    let search_path = of_command.map(OsString::from).or_else(|| std::env::var_os(NAME));
    let mut parts: Vec<OsString> = Vec::new();
    if let Some(uploaded) = uploaded {
        parts.push(uploaded.into());
    }
    if let Some(search_path) = search_path
        && !search_path.is_empty()
    {
        parts.push(search_path);
    }
    if let Some(further) = further {
        parts.push(further.into());
    }
    Some((NAME, parts.join(":".as_ref())))
}

/// Why the kernel does not run an executable: it is for another architecture, or damaged.
fn why_not_runnable(exe: &Path) -> String {
    let here = std::env::consts::ARCH;
    match machine_of(exe) {
        Some(machine) if machine != here => format!(
            "the driver's executable is for {machine}, and this node is {here}: start the driver on a machine like the \
             nodes, or give its tasks the label `arch`"
        ),
        Some(_) => "the driver's executable is damaged; start the driver again".to_owned(),
        None => "the driver's executable is not an ELF program; start the driver again".to_owned(),
    }
}

/// The architecture of an ELF executable, as Rust names it. It is the field `e_machine` of the System V ABI, at bytes 18 and 19.
fn machine_of(exe: &Path) -> Option<String> {
    use io::Read as _;
    let mut head = [0; 20];
    let mut file = std::fs::File::open(exe).ok()?;
    file.read_exact(&mut head).ok()?;
    if !head.starts_with(b"\x7fELF") {
        return None;
    }
    let bytes = [head[18], head[19]];
    let is_big_endian = head[5] == 2;
    let number = if is_big_endian { u16::from_be_bytes(bytes) } else { u16::from_le_bytes(bytes) };
    Some(match number {
        3 => "x86".to_owned(),
        40 => "arm".to_owned(),
        62 => "x86_64".to_owned(),
        183 => "aarch64".to_owned(),
        243 => "riscv64".to_owned(),
        other => format!("ELF machine {other}"),
    })
}

/// Adds the likely cause to the error of a start.
fn explain_failed_start(error: io::Error, exe: &Path) -> io::Error {
    match error.raw_os_error() {
        Some(libc::ENOEXEC) => io::Error::other(why_not_runnable(exe)),
        Some(libc::EACCES) => io::Error::other(format!(
            "{} cannot be run: {error}; if its folder is mounted with `noexec`, set another one in `ACTINIC_RUN_DIR`",
            exe.display()
        )),
        // `ENOENT` although the file exists: its loader is missing.
        _ if error.kind() == io::ErrorKind::NotFound && exe.exists() => io::Error::other(
            "the driver's executable exists, but its loader or a shared library is missing; install them, or \
             link it statically",
        ),
        _ => error,
    }
}

/// Lets the kernel end this worker first if the machine runs out of memory.
#[cfg(target_os = "linux")]
fn raise_oom_score(child: &Child) {
    if let Some(pid) = child.id() {
        // The maximum, as in Ray (proc(5), `/proc/PID/oom_score_adj`).
        if let Err(error) = std::fs::write(format!("/proc/{pid}/oom_score_adj"), "1000") {
            tracing::debug!(%error, pid, "cannot set oom_score_adj of a worker");
        }
    }
}

/// The process group of a worker. Dropping it kills the group.
struct Group(Option<u32>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(pid) = self.0
            && let Ok(pid) = i32::try_from(pid)
            && let Some(leader) = Pid::from_raw(pid)
        {
            // If the group has already ended, the signal reaches no process, since ids are not reused that soon.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Forwards the output of a worker until the worker ends, and returns its exit status.
///
/// A message on `stopped` ends the worker at once. If the sender is dropped instead, the worker gets `GRACE` to exit.
pub(super) async fn attend(
    mut child: Child,
    writer: Arc<Writer>,
    stopped: oneshot::Receiver<()>,
) -> Result<ExitStatus, String> {
    let stdout = child.stdout.take().and_then(|out| out.into_owned_fd().ok());
    let stderr = child.stderr.take().and_then(|out| out.into_owned_fd().ok());
    let mut outputs = Vec::new();
    if let Some(stdout) = stdout {
        outputs.push(spawn::local(writer.clone().pass_on(stdout, false)));
    }
    if let Some(stderr) = stderr {
        outputs.push(spawn::local(writer.clone().pass_on(stderr, true)));
    }
    let input = child.stdin.take();
    // Kills the group also if this future is dropped because the node ends.
    let group = Group(child.id());
    let ended = tokio::select! {
        ended = child.wait() => ended,
        received = stopped => {
            drop(input);
            let grace = if received.is_ok() { Duration::ZERO } else { GRACE };
            match timeout(grace, child.wait()).await {
                Ok(ended) => ended,
                Err(_) => {
                    let _ = child.start_kill();
                    child.wait().await
                }
            }
        }
    };
    drop(group);
    // Wait for the rest of the output. The wait is limited, since a process that left the group can keep the pipes open.
    for output in outputs {
        let _ = timeout(GRACE, output).await;
    }
    ended.map_err(|error| format!("its exit status cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_executable_for_another_architecture_has_its_own_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut bytes = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        assert_eq!(machine_of(&std::env::current_exe().unwrap()).as_deref(), Some(std::env::consts::ARCH));
        // The ELF numbers of x86_64 and aarch64.
        let other_machine: u8 = if std::env::consts::ARCH == "aarch64" { 62 } else { 183 };
        bytes[18] = other_machine;
        bytes.truncate(64);
        std::fs::write(file.path(), &bytes).unwrap();
        let why = why_not_runnable(file.path());
        assert!(why.contains(std::env::consts::ARCH) && why.contains("start the driver on a machine"), "{why}");
        std::fs::write(file.path(), "#no program").unwrap();
        assert!(why_not_runnable(file.path()).contains("not an ELF program"));
    }
}
