//! What a worker does to its own process: it gives up its standard input, ends its process group, and injects faults.

use std::{io, os::fd::AsFd};

use rustix::process::{getpgrp, getpid, getppid, kill_process, Pid, Signal};

/// Takes a worker's standard input, and replaces it with `/dev/null` for the tasks. The taken input signals the end of the worker's node.
///
/// # Errors
/// An I/O error.
pub fn own_input() -> io::Result<std::fs::File> {
    let input = io::stdin().as_fd().try_clone_to_owned()?;
    let null = std::fs::File::open("/dev/null")?;
    rustix::stdio::dup2_stdin(null)?;
    Ok(input.into())
}

/// If this worker leads its process group, kills the other processes of the group. The node also kills them, unless the node was killed.
pub fn end_own_group() {
    let me = getpid();
    let group = getpgrp();
    let leads_group = me == group;
    if !leads_group {
        return;
    }
    let Ok(entries) = std::fs::read_dir("/proc") else { return };
    for entry in entries.flatten() {
        let file_name = entry.file_name();
        let Some(pid) = file_name.to_str().and_then(parse_pid) else { continue };
        if pid != me && group_of(pid) == Some(group) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// Ends this process as `kill -9` does.
pub fn kill_self() -> ! {
    let _ = kill_process(getpid(), Signal::KILL);
    std::process::abort()
}

/// The process of a worker's node.
pub struct ParentNode(Option<Pid>);

impl ParentNode {
    /// The parent of this process. Call this while the worker is connected to its node, since the node is the parent then.
    #[must_use]
    pub fn current() -> Self {
        Self(getppid())
    }

    /// Kills the node. Does nothing if the node has ended; this process then has another parent.
    pub fn kill(&self) {
        if let Some(node) = self.0
            && getppid() == Some(node)
        {
            let _ = kill_process(node, Signal::KILL);
        }
    }
}

/// The process group of a process: the third field after its name in `/proc/PID/stat` (proc(5)). Kernel threads have none.
fn group_of(pid: Pid) -> Option<Pid> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let (_, fields) = stat.rsplit_once(')')?;
    let group = fields.split_whitespace().nth(2)?;
    parse_pid(group)
}

fn parse_pid(text: &str) -> Option<Pid> {
    let number = text.parse().ok()?;
    Pid::from_raw(number)
}
