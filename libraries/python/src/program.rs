//! `PythonProgram`: a script or a function that runs to its end, and can send questions to its Rust program meanwhile.

use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::{link::Link, Python, Result, Value};

/// The time that the process has to exit after a successful run. Handlers of `atexit` may still write files or upload logs.
const EXIT_TIME: Duration = Duration::from_secs(60);

/// A Python process that runs a [script](Python::script) or a function to its end. It can call back into Rust with `actinic_runner.ask`.
/// The trainer of `actinic-train` runs its ranks in this way. The process ends when this value is dropped.
///
/// ```
/// use actinic_python::{Python, PythonProgram, Value};
///
/// let source = "from actinic_runner import ask\ndef main(): return ask(20) + 2";
/// let mut program = PythonProgram::start(&Python::source(source, "main"))?;
/// let result: u32 = program.run(|question| {
///     let number: u32 = question.decode().map_err(|error| error.to_string())?;
///     Value::of(2 * number).map_err(|error| error.to_string())
/// })?;
/// assert_eq!(result, 42);
/// # Ok::<(), actinic_python::Error>(())
/// ```
pub struct PythonProgram {
    python: Python,
    link: Link,
}

impl PythonProgram {
    /// Starts the interpreter.
    ///
    /// # Errors
    /// [`Error::Start`](crate::Error::Start).
    pub fn start(python: &Python) -> Result<Self> {
        let link = Link::start(python)?;
        Ok(Self { python: python.clone(), link })
    }

    /// Runs the script or function, and returns its result. `answer` gives the result of each `ask`; an error of `answer` becomes a
    /// `RuntimeError` in Python. A [time limit](Python::time_limit) applies to the whole run.
    ///
    /// # Errors
    /// As [`PythonProcess::try_call`](crate::PythonProcess::try_call).
    pub fn run<R: DeserializeOwned + 'static>(
        &mut self,
        mut answer: impl FnMut(Value) -> Result<Value, String>,
    ) -> Result<R> {
        let Python { code, args, time_limit, .. } = &self.python;
        self.link.time_limit = *time_limit;
        let args = args.clone()?;
        let request = ("run", code.clone(), args);
        let result = self.link.request(&self.link.main_lane(), code.name(), &request, &mut answer)?;
        self.link.exit_time = EXIT_TIME;
        Ok(result)
    }
}

impl std::fmt::Debug for PythonProgram {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PythonProgram").field("id", &self.link.child.id()).finish_non_exhaustive()
    }
}
