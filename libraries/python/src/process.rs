//! `PythonProcess`: calls of an object in a child process.

use std::{fmt, marker::PhantomData};

use actinic::library::{lose_worker, ActorLife};
use serde::{de::DeserializeOwned, Serialize};

use crate::{
    lane::Lane,
    link::{no_answers, Link},
    Error, Python, Result,
};

/// A Python object in a child process. Keep it in the state of your own actor, or use it in a task.
///
/// The child process writes to the output of this program, so on a cluster its lines appear in the logs. A drop lets Python exit normally,
/// and waits up to two seconds for the exit. If this program is killed, the child and the processes that it has started also end.
///
/// The process belongs to the task or actor that starts it. It has [threads](Python::threads) for their CPUs, and sees only their GPUs; if
/// they have none, it sees all. The process's memory counts as memory of the worker. If the process ends between two calls,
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
    pub(crate) link: Link,
}

/// The thread of Python that runs a call.
#[derive(Clone, Copy)]
pub(crate) enum OnThread {
    Main,
    Any,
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
        let mut link = Link::start(python)?;
        link.request::<()>(&link.main_lane(), &class, &request, &mut no_answers)?;
        link.time_limit = python.time_limit;
        link.child.set_owner(ActorLife::current().map(|actor| (actor, class.clone())));
        Ok(Self { class, link })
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
    /// Any [`Error`] but `Start` and `Ended`. The object stays usable after each error but [`Error::Device`].
    ///
    /// # Panics
    /// If the process has ended. That counts as [the loss of the worker](lose_worker): an actor crashes, and a task runs again. In an
    /// embedded runtime, the task runs again only with `retry_exceptions`. Deployments, searches and trainings repeat their work.
    pub fn call<R: DeserializeOwned + 'static>(&mut self, method: &str, args: impl Serialize + 'static) -> Result<R> {
        self.request_on(OnThread::Main, method, &("call", method.to_owned(), args))
    }

    /// As [`PythonProcess::call`], but calls overlap: each runs on a thread of its own, and `async` methods share one event loop.
    ///
    /// ```
    /// use actinic_python::{Python, PythonProcess};
    ///
    /// let barrier = PythonProcess::start(&Python::module("threading", "Barrier").args((2,)))?;
    /// let wait = || barrier.call_shared::<u32>("wait", ());
    /// let (first, second) = std::thread::scope(|scope| {
    ///     let first = scope.spawn(wait);
    ///     let second = wait();
    ///     (first.join().expect("it does not panic"), second)
    /// });
    /// assert_eq!(first? + second?, 1);
    /// # Ok::<(), actinic_python::Error>(())
    /// ```
    ///
    /// Use it in a method on `&self` of an actor with `max_concurrency`. One call then prepares its input while another waits for the GPU.
    ///
    /// The object must be safe for threads. PyTorch keeps `no_grad`, `autocast` and the current stream for each thread, so set them in
    /// the method. In the method, `actinic_runner.on_main_thread(function)` runs a function on the thread of the constructor, after those
    /// of other calls, and returns its result.
    ///
    /// An interruption reaches a thread only when it runs Python code, and so does not end a `time.sleep`.
    ///
    /// # Errors
    /// As [`PythonProcess::call`].
    ///
    /// # Panics
    /// As [`PythonProcess::call`].
    pub fn call_shared<R: DeserializeOwned + 'static>(
        &self,
        method: &str,
        args: impl Serialize + 'static,
    ) -> Result<R> {
        self.request_on(OnThread::Any, method, &("call", method.to_owned(), args))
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
        self.untie_from_actor();
        self.request(&self.link.main_lane(), method, &("call", method.to_owned(), args))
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
        self.stream_on(OnThread::Main, method, args)
    }

    /// As [`PythonProcess::stream`], but the generator has a thread of its own, as in [`PythonProcess::call_shared`].
    ///
    /// # Panics
    /// As [`PythonProcess::stream`].
    pub fn stream_shared<T: DeserializeOwned + 'static>(
        &self,
        method: &str,
        args: impl Serialize + 'static,
    ) -> Items<'_, T> {
        self.stream_on(OnThread::Any, method, args)
    }

    /// Whether the process still runs. After this call, an end of the process between two calls no longer crashes the actor.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.untie_from_actor();
        !self.has_ended()
    }

    /// The id of the process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.link.child.id()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.link.child.loss().is_some()
    }

    /// An end of the process then crashes no actor.
    fn untie_from_actor(&self) {
        self.link.child.set_owner(None);
    }

    /// The name of a call in errors.
    pub(crate) fn name_of(&self, method: &str) -> String {
        format!("{}.{method}", self.class)
    }

    fn lane(&self, thread: OnThread, method: &str) -> Result<Lane<'_>> {
        match thread {
            OnThread::Main => Ok(self.link.main_lane()),
            OnThread::Any => self.unless_lost(self.link.shared_lane(&self.name_of(method))),
        }
    }

    fn request<R: DeserializeOwned + 'static>(
        &self,
        lane: &Lane<'_>,
        method: &str,
        request: &(impl Serialize + 'static),
    ) -> Result<R> {
        self.link.request(lane, &self.name_of(method), request, &mut no_answers)
    }

    pub(crate) fn request_on<R: DeserializeOwned + 'static>(
        &self,
        thread: OnThread,
        method: &str,
        request: &(impl Serialize + 'static),
    ) -> Result<R> {
        let lane = self.lane(thread, method)?;
        self.unless_lost(self.request(&lane, method, request))
    }

    pub(crate) fn stream_on<T>(&self, thread: OnThread, method: &str, args: impl Serialize + 'static) -> Items<'_, T> {
        let opened = self.lane(thread, method).and_then(|lane| {
            self.unless_lost(self.request::<()>(&lane, method, &("open", method.to_owned(), args)))?;
            Ok(lane)
        });
        let (lane, error) = match opened {
            Ok(lane) => (Some(lane), None),
            Err(error) => (None, Some(error)),
        };
        Items { process: self, method: method.to_owned(), lane, error, item: PhantomData }
    }

    /// Unwinds if the result is an error of a process that has ended.
    pub(crate) fn unless_lost<R>(&self, result: Result<R>) -> Result<R> {
        match result {
            // These two are not reported as the loss of the worker, since a retry could end the next process in the same way.
            Err(error @ Error::Device { .. }) => Err(error),
            Err(error @ Error::TimedOut { .. }) if self.has_ended() => panic!("the Python object is lost: {error}"),
            Err(error) if self.has_ended() => lose_worker(&format!("the Python object is lost: {error}")),
            result => result,
        }
    }
}

impl Drop for PythonProcess {
    fn drop(&mut self) {
        self.untie_from_actor();
    }
}

impl fmt::Debug for PythonProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PythonProcess").field("class", &self.class).field("id", &self.id()).finish_non_exhaustive()
    }
}

/// The iterator of [`PythonProcess::stream`].
#[must_use = "Python computes an item only when it is read"]
pub struct Items<'a, T> {
    process: &'a PythonProcess,
    method: String,
    /// `None` unless the generator is open.
    lane: Option<Lane<'a>>,
    /// Why the stream has not begun.
    error: Option<Error>,
    item: PhantomData<fn() -> T>,
}

impl<T> fmt::Debug for Items<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Items").field("process", self.process).field("method", &self.method).finish_non_exhaustive()
    }
}

impl<T> Items<'_, T> {
    fn close(&mut self) {
        if let Some(lane) = self.lane.take()
            && !self.process.has_ended()
            && let Err(error) = self.process.request::<()>(&lane, &self.method, &("close",))
        {
            // An error of the generator's `finally` is only logged, since no caller could receive it.
            actinic::library::warn(&format!("{error:?}"));
        }
    }
}

impl<T: DeserializeOwned + 'static> Iterator for Items<'_, T> {
    type Item = Result<T>;

    fn next(&mut self) -> Option<Result<T>> {
        let Some(lane) = &self.lane else { return self.error.take().map(Err) };
        // Python answers with a list of one item, or with an empty list at the end.
        let answer = self.process.request::<Vec<T>>(lane, &self.method, &("next",));
        let item = self.process.unless_lost(answer).map(|mut items| items.pop()).transpose();
        if !matches!(item, Some(Ok(_))) {
            self.close();
        }
        item
    }
}

impl<T> Drop for Items<'_, T> {
    fn drop(&mut self) {
        self.close();
    }
}
