//! The errors of Python objects.

use std::time::Duration;

use actinic::library::sentence;
use serde::{Deserialize, Serialize};

/// An error of a Python object. `TaskError::downcast_ref` finds it in the error of a call, also on a cluster.
///
/// ```
/// use actinic_python::{Error, Python, PythonProcess};
///
/// let mut queue = PythonProcess::start(&Python::module("collections", "deque"))?;
/// let Err(Error::Exception { call, class, message, .. }) = queue.call::<String>("pop", ()) else {
///     panic!("an empty queue has no item");
/// };
/// assert_eq!(call, "deque.pop");
/// assert_eq!(class, "IndexError");
/// assert_eq!(message, "pop from an empty deque");
/// # Ok::<(), actinic_python::Error>(())
/// ```
///
/// For a `ValueError`, a web client gets status 422 with the exception's text. Any other class gives status 500, and its traceback is
/// logged. That includes subclasses, since the text of a library's exception may name a server or a password.
///
/// A field `call` has the form `Class.method`, or `Class` for the constructor.
#[derive(Clone, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// The interpreter cannot be started.
    #[error(
        "cannot start the Python interpreter `{interpreter}`: {reason}; set ACTINIC_PYTHON to the path of Python 3.10 or \
         later (on a cluster: for the nodes, or with `RuntimeBuilder::env_var`)"
    )]
    Start {
        /// The name or path of the interpreter.
        interpreter: String,
        /// What has failed.
        reason: String,
    },
    /// An import has failed.
    #[error(
        "`{call}` needs the Python module `{module}`; install its package with `{interpreter} -m pip install`, or set \
         ACTINIC_PYTHON to an interpreter that has it (on a cluster: for the nodes, or with `RuntimeBuilder::env_var`). Send a module \
         of your own with `Python::with_module`"
    )]
    MissingModule {
        /// The call.
        call: String,
        /// The name of the module.
        module: String,
        /// The path of the interpreter.
        interpreter: String,
        /// Where the import has failed.
        #[source]
        traceback: Traceback,
    },
    /// The code has raised an exception. The object continues.
    #[error("`{call}` raised {class}: {message}")]
    Exception {
        /// The call.
        call: String,
        /// The name of the exception's class, such as `ValueError`.
        class: String,
        /// The first 4,000 characters of the exception's message.
        message: String,
        /// Where the exception was raised.
        #[source]
        traceback: Traceback,
    },
    /// The process has ended, and the object is lost.
    #[error("the Python process of `{call}` has ended ({status}); its error output may have the reason")]
    Ended {
        /// The call.
        call: String,
        /// The exit status or the signal.
        status: String,
    },
    /// The call has exceeded [`Python::time_limit`](crate::Python::time_limit).
    #[error("`{call}` has exceeded its time limit of {limit:?}")]
    TimedOut {
        /// The call.
        call: String,
        /// The limit.
        limit: Duration,
        /// Where the call was interrupted. `None` if the process had to be killed.
        #[source]
        traceback: Option<Traceback>,
    },
    /// The task of the caller was [interrupted](actinic::is_cancelled).
    #[error("`{call}` was cancelled")]
    Cancelled {
        /// The call.
        call: String,
    },
    /// A value cannot be converted or transferred.
    #[error("cannot pass {what} between Rust and Python: {reason}")]
    Value {
        /// The value or its type.
        what: String,
        /// What has failed.
        reason: String,
    },
    /// CUDA has had a permanent error, such as a device-side assert, after which each of its calls in that process fails.
    ///
    /// The process ends, and its actor crashes after this answer. Do not repeat the call, since it may be the cause.
    #[error("`{call}` has met a permanent error of CUDA, so its process was ended: {message}")]
    Device {
        /// The call.
        call: String,
        /// The first 4,000 characters of the exception's message.
        message: String,
        /// Where the exception was raised. CUDA may report an error some operations after its cause.
        #[source]
        traceback: Traceback,
    },
}

/// Prints the message with its causes, since `main` prints a returned error with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&sentence(self))
    }
}

actinic::public_error!(Error, |error| !error.is_fault_of_server());

/// A traceback as Python prints it. The middle is left out if it has more than 12,000 characters.
///
/// A traceback is the `source` of its error. So it appears in the error of a failed call and in logs, but the clients of a web service do
/// not get it.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{0}")]
pub struct Traceback(pub String);

impl Error {
    /// Whether a web client gets status 500 for this error, instead of 422 with the error's text.
    fn is_fault_of_server(&self) -> bool {
        match self {
            Self::Exception { class, .. } => class != "ValueError",
            Self::Start { .. }
            | Self::MissingModule { .. }
            | Self::Ended { .. }
            | Self::Value { .. }
            | Self::Device { .. } => true,
            Self::TimedOut { .. } | Self::Cancelled { .. } => false,
        }
    }

    pub(crate) fn value(what: impl Into<String>, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::Value { what: what.into(), reason: sentence(error) }
    }
}

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;
