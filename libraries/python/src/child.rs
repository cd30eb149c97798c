//! The life of a Python process.
//!
//! The process leads a process group. It holds the reading end of a pipe, the *lifeline*, and lets the kernel kill the group when the
//! other end is closed. The lifeline needs no thread in Python, which stuck code could block. Unlike `PR_SET_PDEATHSIG`, the lifeline does
//! not depend on the thread that has started the process.
//!
//! Invariant: the group ends as soon as the process, its [`Child`] or this program ends, for whatever reason.

use std::{
    io::{self, PipeWriter},
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::Command,
    sync::Arc,
    time::Duration,
};

use actinic::library::{num_cpus, visible_gpus, ActorLife};
use parking_lot::{Condvar, Mutex};
use rustix::process::{kill_process, kill_process_group, Pid, Signal};

use crate::{channel::Channel, Error, Python};

/// The modules of the runner. Their sources are passed in environment variables, so they need no file and do not appear in `ps`.
const MODULES: [(&str, &str); 2] =
    [("actinic_codec", include_str!("actinic_codec.py")), ("actinic_runner", include_str!("actinic_runner.py"))];

const BOOTSTRAP: &str = "import os, sys
if sys.version_info < (3, 10): sys.exit('Actinic needs Python 3.10 or later')
for name in 'actinic_codec', 'actinic_runner':
    module = sys.modules[name] = type(sys)(name)
    exec(compile(os.environ.pop(name), name, 'exec'), vars(module))
module.main()";

/// The variables that limit the threads of numerical libraries. Each library would otherwise use all cores of the machine.
const THREAD_COUNTS: [&str; 6] = [
    "OMP_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "VECLIB_MAXIMUM_THREADS",
    "NUMEXPR_NUM_THREADS",
    "RAYON_NUM_THREADS",
];

/// The thread limits to set in the child's environment. There are none if the user has set `OMP_NUM_THREADS`, since a library reads
/// `OMP_NUM_THREADS` only while the library's own variable is unset.
fn thread_counts(python: &Python) -> Vec<(&'static str, String)> {
    let is_set = |name: &str| python.variables.contains_key(name) || std::env::var_os(name).is_some();
    let Some(threads) = python.threads.or_else(num_cpus).or(python.default_threads) else {
        return Vec::new();
    };
    if is_set("OMP_NUM_THREADS") {
        return Vec::new();
    }
    THREAD_COUNTS.into_iter().filter(|name| !is_set(name)).map(|name| (name, threads.to_string())).collect()
}

#[derive(Default)]
struct Life {
    /// How the process has ended. `None` while it runs.
    status: Option<String>,
    /// The actor that crashes when the process ends, with the name of the Python object.
    owner: Option<(ActorLife, String)>,
}

pub(crate) struct Child {
    pid: Pid,
    life: Arc<(Mutex<Life>, Condvar)>,
    _lifeline: PipeWriter,
}

impl Child {
    pub(crate) fn start(python: &Python) -> io::Result<(Self, Channel)> {
        let (reader, lifeline) = io::pipe()?;
        let (channel, socket) = Channel::open(reader.as_fd())?;
        let close_channel = channel.closer()?;
        let mut command = Command::new(python.chosen_interpreter());
        command.args(["-u", "-X", "faulthandler", "-c", BOOTSTRAP]);
        if let Some(devices) = visible_gpus() {
            command.env("CUDA_VISIBLE_DEVICES", devices);
        }
        command.envs(thread_counts(python)).envs(&python.variables).envs(MODULES);
        let mut process = command.stdin(OwnedFd::from(socket)).process_group(0).spawn()?;
        // The command owns this program's copy of the child's socket.
        drop(command);
        let child = Self { pid: Pid::from_child(&process), life: Arc::default(), _lifeline: lifeline };
        let pid = child.pid;
        let life = child.life.clone();
        std::thread::Builder::new().name("python-child".to_owned()).spawn(move || {
            let status = match process.wait() {
                Ok(status) => status.to_string(),
                Err(error) => error.to_string(),
            };
            // This cannot hit another group, since the id of a group is not reused while the group has members.
            let _ = kill_process_group(pid, Signal::KILL);
            let (life, end_signal) = &*life;
            let ended = Life { status: Some(status.clone()), owner: None };
            let earlier = std::mem::replace(&mut *life.lock(), ended);
            end_signal.notify_all();
            close_channel();
            if let Some((actor, call)) = earlier.owner {
                actor.crash(&Error::Ended { call, status }.to_string());
            }
        })?;
        Ok((child, channel))
    }

    pub(crate) fn id(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// How the process has ended, if it has.
    pub(crate) fn status(&self) -> Option<String> {
        let (life, _) = &*self.life;
        life.lock().status.clone()
    }

    /// Sets the actor that crashes if the process ends before [`Child::end`] has begun.
    pub(crate) fn set_owner(&self, owner: Option<(ActorLife, String)>) {
        let (life, _) = &*self.life;
        life.lock().owner = owner;
    }

    /// Raises `KeyboardInterrupt` in the running call.
    pub(crate) fn interrupt(&self) {
        if self.status().is_none() {
            let _ = kill_process(self.pid, Signal::INT);
        }
    }

    /// Waits for the end of the process, and kills it after `grace`. Returns how it has ended.
    pub(crate) fn end(&self, grace: Duration) -> String {
        let (life, end_signal) = &*self.life;
        let mut life = life.lock();
        life.owner = None;
        end_signal.wait_while_for(&mut life, |life| life.status.is_none(), grace);
        if let Some(status) = &life.status {
            return status.clone();
        }
        // The process is killed by its own id, since it may have left its group.
        let _ = kill_process(self.pid, Signal::KILL);
        loop {
            end_signal.wait(&mut life);
            if let Some(status) = &life.status {
                return status.clone();
            }
        }
    }
}
