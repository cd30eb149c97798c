//! The life of a Python process.
//!
//! The process leads a process group. It has the reading end of a pipe, the *lifeline*, and lets the kernel kill the group when the
//! other end is closed. That needs no thread in Python, which stuck code could block. Unlike `PR_SET_PDEATHSIG`, it does not depend on
//! the thread that has started the process.
//!
//! Invariant: the group ends with the process, with its [`Child`], and with this program, however they end.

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

use actinic_actors::{core_worker::CoreWorker, gpus, runtime::context};
use parking_lot::{Condvar, Mutex};
use rustix::process::{kill_process, kill_process_group, Pid, Signal};

use crate::{channel::Channel, Python};

/// The sources are in environment variables, so they need no file and do not appear in `ps`.
const MODULES: [(&str, &str); 2] =
    [("actinic_codec", include_str!("actinic_codec.py")), ("actinic_runner", include_str!("actinic_runner.py"))];

const BOOTSTRAP: &str = "import os, sys
if sys.version_info < (3, 10): sys.exit('Actinic needs Python 3.10 or later')
for name in 'actinic_codec', 'actinic_runner':
    module = sys.modules[name] = type(sys)(name)
    exec(compile(os.environ.pop(name), name, 'exec'), vars(module))
module.main()";

/// The devices of the current task or actor in an embedded runtime. On a cluster, the child inherits those of its worker.
fn embedded_gpus() -> Option<String> {
    let ids = Some(actinic::gpu_ids()).filter(|ids| !ids.is_empty())?;
    let is_embedded = context::with_thread(|thread| CoreWorker::of(&thread.node).is_none()).ok()?;
    gpus::visible(&ids, &gpus::DEVICES).filter(|_| is_embedded)
}

type OnEnd = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Life {
    /// Set at the end.
    status: Option<String>,
    on_end: Option<OnEnd>,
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
        let mut process = Command::new(python.chosen_interpreter())
            .args(["-u", "-X", "faulthandler", "-c", BOOTSTRAP])
            .envs(embedded_gpus().map(|devices| (gpus::VISIBLE_DEVICES, devices)))
            .envs(&python.variables)
            .envs(MODULES)
            .stdin(OwnedFd::from(socket))
            .process_group(0)
            .spawn()?;
        let child = Self { pid: Pid::from_child(&process), life: Arc::default(), _lifeline: lifeline };
        let (pid, life) = (child.pid, child.life.clone());
        std::thread::Builder::new().name("python-child".to_owned()).spawn(move || {
            let status = process.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
            // The id of a group with members is not reused.
            let _ = kill_process_group(pid, Signal::KILL);
            let on_end = std::mem::replace(&mut *life.0.lock(), Life { status: Some(status), on_end: None }).on_end;
            life.1.notify_all();
            close_channel();
            if let Some(on_end) = on_end {
                on_end();
            }
        })?;
        Ok((child, channel))
    }

    pub(crate) fn id(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// How the process has ended, if it has.
    pub(crate) fn status(&self) -> Option<String> {
        self.life.0.lock().status.clone()
    }

    /// Calls `on_end` after the end of the process, unless [`Child::end`] has begun.
    pub(crate) fn on_end(&self, on_end: OnEnd) {
        let mut life = self.life.0.lock();
        if life.status.is_none() {
            life.on_end = Some(on_end);
            return;
        }
        drop(life);
        on_end();
    }

    /// Raises `KeyboardInterrupt` in the running call.
    pub(crate) fn interrupt(&self) {
        if self.status().is_none() {
            let _ = kill_process(self.pid, Signal::INT);
        }
    }

    /// Waits for the end of the process, and kills it after `grace`. Returns how it has ended.
    pub(crate) fn end(&self, grace: Duration) -> String {
        let mut life = self.life.0.lock();
        life.on_end = None;
        self.life.1.wait_while_for(&mut life, |life| life.status.is_none(), grace);
        if life.status.is_none() {
            // The process may have left its group.
            let _ = kill_process(self.pid, Signal::KILL);
            self.life.1.wait_while(&mut life, |life| life.status.is_none());
        }
        life.status.clone().unwrap_or_default()
    }
}
