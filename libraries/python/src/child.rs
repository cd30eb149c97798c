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
        unix::{net::UnixStream, process::CommandExt},
    },
    process::Command,
    sync::Arc,
    time::Duration,
};

use actinic::library::{num_cpus, visible_gpus, ActorLife};
use parking_lot::{Condvar, Mutex};
use rustix::process::{kill_process, kill_process_group, Pid, Signal};

use crate::{
    channel::{Channel, OtherEnd},
    Error, Python,
};

/// The modules of the runner, each after those that it imports. Their sources are passed in environment variables, so they need no file and
/// do not appear in `ps`.
const MODULES: [(&str, &str); 9] = [
    ("actinic_memory", include_str!("actinic_memory.py")),
    ("actinic_torch", include_str!("actinic_torch.py")),
    ("actinic_device", include_str!("actinic_device.py")),
    ("actinic_codec", include_str!("actinic_codec.py")),
    ("actinic_channel", include_str!("actinic_channel.py")),
    ("actinic_loader", include_str!("actinic_loader.py")),
    ("actinic_calls", include_str!("actinic_calls.py")),
    ("actinic_threads", include_str!("actinic_threads.py")),
    ("actinic_runner", include_str!("actinic_runner.py")),
];

/// Its arguments are the names of the modules.
const BOOTSTRAP: &str = "import os, sys
if sys.version_info < (3, 10): sys.exit('Actinic needs Python 3.10 or later')
while sys.argv[1:]:
    name = sys.argv.pop(1)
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
    /// The actor that crashes when the process ends between calls, with the name of the Python object.
    owner: Option<(ActorLife, String)>,
    /// The running calls. They report an end of the process themselves, so that their callers learn that they may have run.
    calls: usize,
    /// Whether CUDA has had a permanent error. The process then takes no further call, and ends with the last running one.
    is_broken: bool,
}

impl Life {
    fn loss(&self) -> Option<String> {
        if self.is_broken {
            return Some(BROKEN.to_owned());
        }
        self.status.clone()
    }
}

const BROKEN: &str = "after a permanent error of CUDA";

pub(crate) struct RunningCall<'a>(&'a Child);

/// The last call of a broken process crashes the actor before it returns. So its caller gets its error, and the next call a new process.
impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let (life, _) = &*self.0.life;
        let mut life = life.lock();
        life.calls -= 1;
        if !life.is_broken || life.calls > 0 {
            return;
        }
        if life.status.is_none() {
            let _ = kill_process(self.0.pid, Signal::KILL);
        }
        let owner = life.owner.take();
        drop(life);
        if let Some((actor, call)) = owner {
            actor.crash(&Error::Ended { call, status: BROKEN.to_owned() }.to_string());
        }
    }
}

pub(crate) struct Child {
    pid: Pid,
    life: Arc<(Mutex<Life>, Condvar)>,
    _lifeline: PipeWriter,
}

impl Child {
    /// Also returns the channel to the main thread, and the socket for a [`Control`](crate::control::Control).
    pub(crate) fn start(python: &Python) -> io::Result<(Self, Channel, UnixStream)> {
        let (reader, lifeline) = io::pipe()?;
        let (control, other_control) = UnixStream::pair()?;
        let (channel, OtherEnd { socket, memory }) = Channel::open()?;
        channel.hand_over(&[memory.as_fd(), reader.as_fd(), other_control.as_fd()])?;
        let mut command = Command::new(python.chosen_interpreter());
        command.args(["-u", "-X", "faulthandler", "-c", BOOTSTRAP]).args(MODULES.map(|(name, _)| name));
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
            let mut life = life.lock();
            life.status = Some(status.clone());
            let owner = life.owner.take().filter(|_| life.calls == 0);
            drop(life);
            end_signal.notify_all();
            if let Some((actor, call)) = owner {
                actor.crash(&Error::Ended { call, status }.to_string());
            }
        })?;
        Ok((child, channel, control))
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

    /// Why the process takes no further call, if so.
    pub(crate) fn loss(&self) -> Option<String> {
        let (life, _) = &*self.life;
        life.lock().loss()
    }

    pub(crate) fn mark_broken(&self) {
        let (life, _) = &*self.life;
        life.lock().is_broken = true;
    }

    /// Counts a call as running until the result is dropped. Fails with the [loss](Self::loss).
    pub(crate) fn begin_call(&self) -> Result<RunningCall<'_>, String> {
        let (life, _) = &*self.life;
        let mut life = life.lock();
        if let Some(loss) = life.loss() {
            return Err(loss);
        }
        life.calls += 1;
        Ok(RunningCall(self))
    }

    /// Raises `KeyboardInterrupt` in the call of the main thread.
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
