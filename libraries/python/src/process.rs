//! `PythonProcess`: calls of an object in a child process.

use std::{
    fmt,
    marker::PhantomData,
    sync::atomic::{AtomicBool, Ordering},
};

use actinic::library::{lose_worker, ActorLife};
use serde::{de::DeserializeOwned, Serialize};

use crate::{link::Link, Error, Python, Result};

/// A Python object in a child process. Keep it in the state of your own actor, or use it in a task.
///
/// The child process writes to the output of this program, so on a cluster its lines appear in the logs. A drop lets Python exit normally,
/// and waits up to two seconds for the exit. If this program is killed, the child and the processes that it has started also end.
///
/// The process belongs to the task or actor that starts it. It sees only the GPUs of that task or actor, and has
/// [threads](Python::threads) for their CPUs. The process's memory counts as memory of the worker. If the process ends between two calls,
/// the actor crashes at once, unless the program uses [`PythonProcess::try_call`] or [`PythonProcess::is_running`] to replace the process.
///
/// ```
/// use actinic_python::{Python, PythonProcess};
///
/// let mut words = PythonProcess::start(&Python::module("collections", "Counter"))?;
/// words.call::<()>("update", (["to", "be", "or", "not", "to"],))?;
/// let most_common: Vec<(String, u32)> = words.call("most_common", (1,))?;
/// assert_eq!(most_common, [("to".to_owned(), 2)]);
/// # Ok::<(), actinic_python::Error>(())
/// ```
pub struct PythonProcess {
    class: String,
    link: Link,
    /// Whether the program replaces an ended process itself. `try_call` and `is_running` set this flag.
    is_replaceable: AtomicBool,
}

impl PythonProcess {
    /// Starts the interpreter, and waits for the constructor of the object.
    ///
    /// # Errors
    /// [`Error::Start`], or the errors of [`PythonProcess::try_call`].
    pub fn start(python: &Python) -> Result<Self> {
        let args = python.args.clone()?;
        let request = ("create", python.code.clone(), args);
        let class = python.code.name().to_owned();
        let link = Link::start(python)?;
        let mut process = Self { class, link, is_replaceable: AtomicBool::new(false) };
        process.request::<()>(None, &request)?;
        process.link.time_limit = python.time_limit;
        process.tie_to_actor();
        Ok(process)
    }

    /// Calls a method with these [arguments](crate#values), and blocks until it returns. The method can be `async`.
    ///
    /// ```
    /// use actinic_python::{Python, PythonProcess};
    ///
    /// let mut queue = PythonProcess::start(&Python::module("collections", "deque"))?;
    /// queue.call::<()>("append", ("first",))?; // one argument is a tuple of one
    /// queue.call::<()>("insert", (0, "zeroth"))?;
    /// let last: String = queue.call("pop", ())?;
    /// assert_eq!(last, "first");
    /// # Ok::<(), actinic_python::Error>(())
    /// ```
    ///
    /// At the [time limit](Python::time_limit), at a cancel, and at the end of the current actor, the method gets a `KeyboardInterrupt`.
    /// If it has not returned two seconds later, the process is killed. A caller that only stops waiting, such as a web client that
    /// leaves or times out, does not interrupt the method.
    ///
    /// # Errors
    /// Any [`Error`] but `Start` and `Ended`. The object stays usable after an error.
    ///
    /// # Panics
    /// If the process has ended. That counts as [the loss of the worker](lose_worker): an actor crashes, and a task runs again. In an
    /// embedded runtime, the task runs again only with `retry_exceptions`. Deployments, searches and trainings repeat their work.
    pub fn call<R: DeserializeOwned + 'static>(&mut self, method: &str, args: impl Serialize + 'static) -> Result<R> {
        self.request_or_lose(method, &("call", method.to_owned(), args))
    }

    /// As [`PythonProcess::call`], for a caller that replaces an ended process itself.
    ///
    /// ```
    /// use actinic_python::{Error, Python, PythonProcess};
    ///
    /// const SOURCE: &str = "
    /// import os
    ///
    /// class Fragile:
    ///     def crash(self):
    ///         os._exit(1)
    /// ";
    ///
    /// let python = Python::source(SOURCE, "Fragile");
    /// let mut process = PythonProcess::start(&python)?;
    /// let result = process.try_call::<()>("crash", ());
    /// assert!(matches!(result, Err(Error::Ended { .. })));
    ///
    /// if !process.is_running() {
    ///     process = PythonProcess::start(&python)?;
    /// }
    /// assert!(process.is_running());
    /// # Ok::<(), actinic_python::Error>(())
    /// ```
    ///
    /// # Errors
    /// Any [`Error`] but `Start`. The object stays usable if its process [is running](Self::is_running) afterwards.
    pub fn try_call<R: DeserializeOwned + 'static>(
        &mut self,
        method: &str,
        args: impl Serialize + 'static,
    ) -> Result<R> {
        self.mark_replaceable();
        self.request(Some(method), &("call", method.to_owned(), args))
    }

    /// The items of a generator, also an `async` one, or of any other iterable result. Python computes each item when it is read.
    /// An error is the last item. The drop of the iterator closes the generator.
    ///
    /// ```
    /// use actinic_python::{Python, PythonProcess};
    ///
    /// let mut words = PythonProcess::start(&Python::module("collections", "Counter").args((["a", "b", "a"],)))?;
    /// let elements: Vec<String> = words.stream("elements", ()).collect::<Result<_, _>>()?;
    /// assert_eq!(elements, ["a", "a", "b"]);
    /// # Ok::<(), actinic_python::Error>(())
    /// ```
    ///
    /// # Panics
    /// As [`PythonProcess::call`], also in `next`. The time limit applies to each item.
    pub fn stream<T: DeserializeOwned + 'static>(
        &mut self,
        method: &str,
        args: impl Serialize + 'static,
    ) -> Items<'_, T> {
        let opened = self.request_or_lose::<()>(method, &("open", method.to_owned(), args));
        Items {
            process: self,
            method: method.to_owned(),
            is_open: opened.is_ok(),
            error: opened.err(),
            item: PhantomData,
        }
    }

    /// Whether the process still runs. After this call, an end of the process between two calls no longer crashes the actor.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.mark_replaceable();
        !self.has_ended()
    }

    /// The id of the process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.link.child.id()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.link.child.status().is_some()
    }

    /// Lets the end of the process crash the current actor, unless the program replaces an ended process itself.
    fn tie_to_actor(&self) {
        if !self.is_replaceable.load(Ordering::Relaxed) {
            let owner = ActorLife::current().map(|actor| (actor, self.class.clone()));
            self.link.child.set_owner(owner);
        }
    }

    /// Records that the program replaces an ended process itself, and unties the process from its actor.
    fn mark_replaceable(&self) {
        let was_replaceable = self.is_replaceable.swap(true, Ordering::Relaxed);
        if !was_replaceable {
            self.link.child.set_owner(None);
        }
    }

    fn request<R: DeserializeOwned + 'static>(
        &mut self,
        method: Option<&str>,
        request: &(impl Serialize + 'static),
    ) -> Result<R> {
        let call = match method {
            Some(method) => format!("{}.{method}", self.class),
            None => self.class.clone(),
        };
        self.link.request(&call, request, &mut |_| Err("only a `PythonProgram` gives answers".to_owned()))
    }

    fn request_or_lose<R: DeserializeOwned + 'static>(
        &mut self,
        method: &str,
        request: &(impl Serialize + 'static),
    ) -> Result<R> {
        // If the process ends during the call, the call itself reports that. So the caller learns that the call may have run.
        self.link.child.set_owner(None);
        let result = self.request(Some(method), request);
        self.tie_to_actor();
        match result {
            // This is not reported as the loss of the worker, since a retry would exceed the limit again.
            Err(error @ Error::TimedOut { .. }) if self.has_ended() => panic!("the Python object is lost: {error}"),
            Err(error) if self.has_ended() => lose_worker(&format!("the Python object is lost: {error}")),
            result => result,
        }
    }
}

/// Clears the owner first, so that the end of the process crashes no actor.
impl Drop for PythonProcess {
    fn drop(&mut self) {
        self.link.child.set_owner(None);
    }
}

impl fmt::Debug for PythonProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PythonProcess").field("class", &self.class).field("id", &self.id()).finish_non_exhaustive()
    }
}

/// The iterator of [`PythonProcess::stream`].
#[derive(Debug)]
#[must_use = "Python computes an item only when it is read"]
pub struct Items<'a, T> {
    process: &'a mut PythonProcess,
    method: String,
    is_open: bool,
    /// Why the stream has not begun.
    error: Option<Error>,
    item: PhantomData<fn() -> T>,
}

impl<T> Items<'_, T> {
    fn close(&mut self) {
        let was_open = std::mem::take(&mut self.is_open);
        if was_open && !self.process.has_ended() {
            // An error of the generator's `finally` is only logged, since no caller could receive it.
            if let Err(error) = self.process.request::<()>(Some(&self.method), &("close",)) {
                actinic::library::warn(&format!("{error:?}"));
            }
        }
    }
}

impl<T: DeserializeOwned + 'static> Iterator for Items<'_, T> {
    type Item = Result<T>;

    fn next(&mut self) -> Option<Result<T>> {
        if !self.is_open {
            return self.error.take().map(Err);
        }
        // Python answers with a list of one item, or with an empty list at the end.
        match self.process.request_or_lose::<Vec<T>>(&self.method, &("next",)) {
            Ok(mut items) => {
                let item = items.pop();
                if item.is_none() {
                    self.close();
                }
                item.map(Ok)
            }
            Err(error) => {
                self.close();
                Some(Err(error))
            }
        }
    }
}

impl<T> Drop for Items<'_, T> {
    fn drop(&mut self) {
        self.close();
    }
}
