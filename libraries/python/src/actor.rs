//! `PythonActor`: a Python process under supervision.

use std::io::Write;

use actinic::{prelude::*, TaskErrorKind};
use serde::Serialize;

use crate::{kept::Kept, process::OnThread, value::Tree, Error, Python, PythonProcess, Value};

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
/// It has the options of every actor. With `max_concurrency` above 1, calls and streams overlap, as
/// [`PythonProcess::call_shared`] describes.
///
/// An exception becomes the error of the call that raised it. If the process ends, the actor crashes. With `max_restarts`, a
/// restart creates the object again, with a new state. The process ends whenever the actor ends or restarts. [`PythonProcess::call`]
/// describes the interruption of a call.
///
/// The object has no checkpoints, and does not move when its node is drained.
#[remote(max_concurrency = 1, concurrency_group("actinic.fetches", 1))]
pub struct PythonActor {
    process: PythonProcess,
    thread: OnThread,
}

#[remote(id = "actinic_python::actor::PythonActor")]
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
        let has_overlaps = actinic::library::max_concurrency().is_some_and(|calls| calls > 1);
        Ok(Self { process, thread: if has_overlaps { OnThread::Any } else { OnThread::Main } })
    }

    /// As [`PythonActorHandle::call`]. The arguments can be an `ObjectRef`, so the call can wait for a task that computes them.
    ///
    /// # Errors
    /// As [`PythonProcess::call`].
    pub fn call_with(&self, method: String, args: Value) -> Result<Value, Error> {
        self.process.request_on(self.thread, &method, &("call", method.clone(), args))
    }

    /// Streams the items of a generator: see [`PythonProcess::stream`]. [`Value::of`] makes the arguments. Until it ends, a stream counts
    /// as a running call.
    pub fn stream(&self, method: String, args: Value) -> impl Iterator<Item = Result<Value, Error>> + '_ {
        // The method may block, so it is called for the first item, when the actor can start other calls.
        std::iter::once_with(move || self.process.stream_on(self.thread, &method, args)).flatten()
    }

    /// Calls a method once the `objects` are ready, which replace the references in `args`. With a `holder`, which is this actor, the
    /// result stays on its device.
    fn call_after(
        &self,
        method: String,
        args: Value,
        objects: Vec<Value>,
        holder: Option<PythonActorHandle>,
    ) -> Result<Value, Error> {
        let mut objects = objects.into_iter();
        let args = args.with_objects(&mut |_| Ok(objects.next().unwrap_or_default()))?;
        match holder {
            Some(holder) => Kept::call(holder, &self.process, self.thread, &method, args),
            None => self.call_with(method, args),
        }
    }

    #[remote(concurrency_group = "actinic.fetches")]
    pub(crate) fn fetch(&self, place: Value) -> Result<Value, Error> {
        Kept::tensors_at(&self.process, place)
    }
}

impl PythonActorHandle {
    /// Calls a method of the object with these [arguments](crate#values). [`Value::decode`] gives the result its type.
    ///
    /// An argument can be the `ObjectRef<Value>` of another call. This call then waits for it, and Python gets its value.
    pub fn call<A: Serialize + 'static>(&self, method: &str, args: A) -> ObjectRef<Value> {
        self.submit(method, Value::of(args), std::any::type_name::<A>(), None)
    }

    /// As [`PythonActorHandle::call`], but PyTorch's tensors in the result stay on their device, as a copy that never changes.
    ///
    /// ```no_run
    /// use actinic::prelude::*;
    /// use actinic_python::{Python, PythonActor};
    ///
    /// let _rt = Runtime::init()?;
    /// let start = |class| PythonActor::options().num_gpus(0.5).remote(Python::module("models", class));
    /// let learner = start("Learner");
    /// let player = start("Player");
    /// let weights = learner.call_on_device("state_dict", ());
    /// player.call("load_state_dict", (weights,)).get()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A Python process on the same machine copies them within the GPUs, by CUDA's IPC. Any other reader fetches them through the object
    /// store, also while this actor is busy. Tensors of a GPU arrive on the reader's current GPU, if it has one.
    ///
    /// The tensors are freed with the last reference and the last `Value` of the result. Until then, they keep this actor alive. If the
    /// actor restarts, they are lost, and a reader gets an error.
    pub fn call_on_device<A: Serialize + 'static>(&self, method: &str, args: A) -> ObjectRef<Value> {
        self.submit(method, Value::of(args), std::any::type_name::<A>(), Some(self.clone()))
    }

    fn submit(
        &self,
        method: &str,
        args: Result<Value, Error>,
        type_name: &str,
        holder: Option<Self>,
    ) -> ObjectRef<Value> {
        let mut objects = Vec::new();
        let args = args.and_then(|mut args| {
            args.replace_parts(&mut |part| {
                if let Tree::Object(object) = &part.0 {
                    objects.push(object.clone());
                }
                Ok(None)
            })?;
            Ok(args)
        });
        match args {
            Ok(args) if objects.is_empty() && holder.is_none() => self.call_with(method, args),
            Ok(args) => self.call_after(method, args, objects, holder),
            Err(error) => ObjectRef::failed(TaskErrorKind::codec(type_name, error.to_string())),
        }
    }
}
