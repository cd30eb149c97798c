//! `PythonActor`: a Python process under supervision.
//!
//! Invariant: the actor crashes when its process has ended, during a call or between calls. Its options then decide about the restart.

use std::io::Write;

use actinic::{prelude::*, TaskErrorKind};
use serde::Serialize;

use crate::{Error, Python, PythonProcess, Value};

/// An actor with a Python object. It has the options of every actor; the default of `max_restarts` is 3.
///
/// An exception is the error of its call. If the process ends, the actor crashes, and a restart creates the object again. The process
/// ends with each life of the actor. [`PythonProcess::call`] describes the interruption of a call.
#[remote(max_restarts = 3)]
pub struct PythonActor {
    process: PythonProcess,
}

#[remote]
impl PythonActor {
    /// Starts the process, and creates the object.
    ///
    /// # Errors
    /// As [`PythonProcess::start`]. Calls get only the first KiB of its text, so a traceback also goes to the error output.
    pub fn new(python: Python) -> Result<Self, Error> {
        let process = PythonProcess::start(&python);
        if let Err(Error::Exception { traceback, .. }) = &process {
            let _ = writeln!(std::io::stderr(), "{traceback}");
        }
        Ok(Self { process: process? })
    }

    #[hook]
    fn started(&mut self) {
        let (Some(actor), Ok(runtime)) = (PythonActorHandle::current(), Runtime::current()) else { return };
        let actor = actor.raw().downgrade();
        // A call, since a request to restart could reach the next life.
        self.process.on_end(move || {
            let _entered = runtime.enter();
            drop(actor.upgrade().map(|actor| PythonActorHandle::from_raw(actor).check()));
        });
    }

    /// As [`PythonActorHandle::call`]. The arguments can be a reference, so the call can wait for a task that computes them.
    ///
    /// # Errors
    /// As [`PythonProcess::call`].
    pub fn call_with(&mut self, method: String, args: Value) -> Result<Value, Error> {
        self.process.call(&method, args)
    }

    fn check(&mut self) {
        if let Some(error) = self.process.ended() {
            panic!("{error}");
        }
    }
}

impl PythonActorHandle {
    /// Calls a method of the object with these [arguments](crate#values). [`Value::decode`] gives the result its type.
    pub fn call<A: Serialize + 'static>(&self, method: &str, args: A) -> ObjectRef<Value> {
        match Value::of(args) {
            Ok(args) => self.call_with(method, args),
            Err(error) => ObjectRef::failed(TaskErrorKind::codec(std::any::type_name::<A>(), error.to_string())),
        }
    }
}
