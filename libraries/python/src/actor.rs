//! `PythonActor`: a Python process under supervision.

use std::io::Write;

use actinic::{prelude::*, TaskErrorKind};
use serde::Serialize;

use crate::{Error, Python, PythonProcess, Value};

/// An actor that runs a Python object in a child process.
///
/// ```
/// use actinic::prelude::*;
/// use actinic_python::{Python, PythonActor};
///
/// const SOURCE: &str = "
/// class Account:
///     def __init__(self, balance):
///         self.balance = balance
///
///     def deposit(self, amount):
///         self.balance += amount
///         return self.balance
/// ";
///
/// let rt = Runtime::init()?;
/// let account = PythonActor::remote(Python::source(SOURCE, "Account").args((100,)));
///
/// // A call returns a reference at once. The object keeps its state between calls.
/// account.call("deposit", (20,));
/// let value = rt.get(account.call("deposit", (3,)))?;
/// let balance: u32 = value.decode()?;
/// assert_eq!(balance, 123);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// It has the options of every actor; the default of `max_restarts` is 3.
///
/// An exception becomes the error of the call that raised it. If the process ends, the actor crashes, and a restart creates the object
/// again. The process ends whenever the actor ends or restarts. [`PythonProcess::call`] describes the interruption of a call.
///
/// The object has no checkpoints, and does not move when its node is drained.
#[remote(max_restarts = 3)]
pub struct PythonActor {
    process: PythonProcess,
}

#[remote]
impl PythonActor {
    /// Starts the process, and creates the object.
    ///
    /// # Errors
    /// As [`PythonProcess::start`]. Calls get only the first KiB of the error's text, so a traceback also goes to the error output.
    pub fn new(python: Python) -> Result<Self, Error> {
        let started = PythonProcess::start(&python);
        if let Err(Error::Exception { traceback, .. }) = &started {
            let _ = writeln!(std::io::stderr(), "{traceback}");
        }
        let process = started?;
        Ok(Self { process })
    }

    /// As [`PythonActorHandle::call`]. The arguments can be an `ObjectRef`, so the call can wait for a task that computes them.
    ///
    /// # Errors
    /// As [`PythonProcess::call`].
    pub fn call_with(&mut self, method: String, args: Value) -> Result<Value, Error> {
        self.process.call(&method, args)
    }

    /// Streams the items of a generator: see [`PythonProcess::stream`]. [`Value::of`] makes the arguments. Other calls wait until the
    /// stream ends.
    pub fn stream(&mut self, method: String, args: Value) -> impl Iterator<Item = Result<Value, Error>> + '_ {
        self.process.stream(&method, args)
    }

    /// Crashes the actor if its process has ended.
    fn check(&mut self) {
        if self.process.has_ended() {
            actinic::library::lose_worker("the Python process has ended");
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
