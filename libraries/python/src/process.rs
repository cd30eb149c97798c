//! `PythonProcess`: calls of an object in a child process.
//!
//! Invariant: when a call returns, Python has answered it or has ended. So no call gets the answer of an earlier one.

use std::{
    fmt,
    time::{Duration, Instant},
};

use actinic_actors::data::codec::{self, Encoded, Parts};
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use crate::{
    channel::Channel,
    child::Child,
    value::{encode, mismatch},
    Error, Python, Result, Traceback, Value,
};

/// The time for an interrupted call to return, and for the process to exit. Then it is killed.
const GRACE: Duration = Duration::from_secs(2);

/// A Python object in a child process. Keep it in the state of your own actor, or use it in a task.
///
/// The process writes to the output of this one, so on a cluster its lines appear in the logs. A drop lets Python exit normally, and
/// waits up to two seconds for that. The process and those that it has started also end if this program is killed.
///
/// If the task or actor that starts it has GPUs, `CUDA_VISIBLE_DEVICES` hides all others, also in an embedded runtime.
///
/// ```
/// use actinic_python::{Python, PythonProcess};
///
/// let mut words = PythonProcess::start(&Python::module("collections", "Counter"))?;
/// words.call::<()>("update", (["to", "be", "or", "not", "to"],))?;
/// assert_eq!(words.call::<Vec<(String, u32)>>("most_common", (1,))?, [("to".to_owned(), 2)]);
/// # Ok::<(), actinic_python::Error>(())
/// ```
pub struct PythonProcess {
    class: String,
    time_limit: Option<Duration>,
    child: Child,
    channel: Channel,
}

/// An exception, as `actinic_runner.py` sends it.
#[derive(Deserialize)]
struct Raised {
    class: String,
    message: String,
    traceback: String,
    /// The module that is missing, and the interpreter.
    missing: Option<(String, String)>,
}

#[derive(Clone, Copy)]
enum Interruption {
    Cancel,
    TimeLimit(Duration),
}

impl Interruption {
    fn error(self, call: String, traceback: Option<Traceback>) -> Error {
        match self {
            Self::Cancel => Error::Cancelled { call },
            Self::TimeLimit(limit) => Error::TimedOut { call, limit, traceback },
        }
    }
}

impl PythonProcess {
    /// Starts the interpreter, and waits for the constructor of the object.
    ///
    /// # Errors
    /// [`Error::Start`], or those of a [call](Self::call).
    pub fn start(python: &Python) -> Result<Self> {
        let class = python.code.class.clone();
        let request = encode(&(python.code.clone(), python.args.clone()?), || format!("the arguments of `{class}`"))?;
        let cannot_start =
            |reason| Error::Start { interpreter: python.chosen_interpreter().display().to_string(), reason };
        let (child, channel) = Child::start(python).map_err(|error| cannot_start(error.to_string()))?;
        let mut process = Self { class, time_limit: None, child, channel };
        // The runner's first message shows that the program is a suitable Python.
        match process.wait(None) {
            Err(Error::Ended { status, .. }) => Err(cannot_start(format!("it has ended at once ({status})"))),
            greeted => greeted,
        }?;
        process.exchange::<()>(None, &request)?;
        process.time_limit = python.time_limit;
        Ok(process)
    }

    /// Calls a method with these [arguments](crate#values), and blocks until it returns.
    ///
    /// At the [time limit](Python::time_limit), or if the current task is [interrupted](actinic::is_cancelled), the method gets a
    /// `KeyboardInterrupt`. If it has not returned two seconds later, the process is killed.
    ///
    /// # Errors
    /// Any [`Error`] but `Start` and `Ended`. The object continues.
    ///
    /// # Panics
    /// If the process has ended. So an actor crashes with it, and the actor's supervisor or deployment creates both again.
    pub fn call<R: DeserializeOwned + 'static>(&mut self, method: &str, args: impl Serialize + 'static) -> Result<R> {
        match self.try_call(method, args) {
            Err(error) if !self.is_running() => panic!("the Python object is lost: {error}"),
            result => result,
        }
    }

    /// As [`PythonProcess::call`], for a caller that replaces an ended process itself.
    ///
    /// # Errors
    /// Any [`Error`] but `Start`. The object continues if it [is running](Self::is_running) afterwards.
    pub fn try_call<R: DeserializeOwned + 'static>(
        &mut self,
        method: &str,
        args: impl Serialize + 'static,
    ) -> Result<R> {
        let request = encode(&(method.to_owned(), args), || format!("the arguments of `{}`", self.name(Some(method))))?;
        self.exchange(Some(method), &request)
    }

    /// Whether the process has not ended.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.child.status().is_none()
    }

    /// The id of the process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The error for the end of the process, if it has ended.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.child.status().map(|status| Error::Ended { call: self.name(None), status })
    }

    /// Calls `on_end` if the process ends before its drop.
    pub(crate) fn on_end(&self, on_end: impl FnOnce() + Send + 'static) {
        self.child.on_end(Box::new(on_end));
    }

    fn name(&self, method: Option<&str>) -> String {
        method.map_or_else(|| self.class.clone(), |method| format!("{}.{method}", self.class))
    }

    fn exchange<R: DeserializeOwned + 'static>(&mut self, method: Option<&str>, request: &Encoded) -> Result<R> {
        let (answer, interruption) = self.transfer(method, request)?;
        let answer = codec::decode::<Result<R, Raised>>(&answer).map_err(|error| {
            let what = format!("the result of `{}`", self.name(method));
            match codec::decode::<Result<Value, Raised>>(&answer) {
                Ok(Ok(value)) => mismatch::<R>(what, &value, &error),
                _ => Error::value(what, &error),
            }
        })?;
        answer.map_err(|Raised { class, message, traceback, missing }| {
            let (call, traceback) = (self.name(method), Traceback(traceback));
            match (interruption, missing) {
                (Some(interruption), _) => interruption.error(call, Some(traceback)),
                (None, Some((module, interpreter))) => Error::MissingModule { call, module, interpreter, traceback },
                (None, None) => Error::Exception { call, class, message, traceback },
            }
        })
    }

    fn transfer(&self, method: Option<&str>, request: &Encoded) -> Result<(Parts, Option<Interruption>)> {
        let failed = |part, error| Error::value(format!("the {part} of `{}`", self.name(method)), &error);
        let request_bytes = self.channel.store(request).map_err(|error| failed("arguments", error))?;
        self.channel.notify(request_bytes).map_err(|_| self.lost(method))?;
        let (answer_bytes, interruption) = self.wait(method)?;
        Ok((self.channel.load(answer_bytes).map_err(|error| failed("result", error))?, interruption))
    }

    /// Waits for a message, and returns the size of its head.
    fn wait(&self, method: Option<&str>) -> Result<(u64, Option<Interruption>)> {
        let began = Instant::now();
        let mut interrupted: Option<(Interruption, Instant)> = None;
        loop {
            match (self.channel.wait(), interrupted) {
                (Ok(Some(head_bytes)), _) => return Ok((head_bytes, interrupted.map(|(cause, _)| cause))),
                (Err(_), None) => return Err(self.lost(method)),
                (Ok(None), None) => interrupted = self.interruption(began).map(|cause| (cause, Instant::now())),
                (Ok(None), Some((_, since))) if since.elapsed() < GRACE => {}
                (_, Some((cause, _))) => {
                    self.child.end(Duration::ZERO);
                    return Err(cause.error(self.name(method), None));
                }
            }
            // Each time, since the runner ignores a signal before it has begun the call. It raises one exception at most.
            if interrupted.is_some() {
                self.child.interrupt();
            }
        }
    }

    fn interruption(&self, began: Instant) -> Option<Interruption> {
        let exceeded = self.time_limit.filter(|limit| began.elapsed() >= *limit);
        actinic::is_cancelled().then_some(Interruption::Cancel).or(exceeded.map(Interruption::TimeLimit))
    }

    /// The socket is closed, so the process has ended or is of no use.
    fn lost(&self, method: Option<&str>) -> Error {
        Error::Ended { call: self.name(method), status: self.child.end(GRACE) }
    }
}

impl Drop for PythonProcess {
    fn drop(&mut self) {
        self.channel.close();
        self.child.end(GRACE);
    }
}

impl fmt::Debug for PythonProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PythonProcess").field("class", &self.class).field("id", &self.id()).finish_non_exhaustive()
    }
}
