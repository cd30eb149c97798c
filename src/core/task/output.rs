//! Results of remote calls: one object, one for each element of a tuple, `n` for a vector, or a stream.

use std::{
    sync::Arc,
    task::{Context, Poll, Waker},
};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    options::TaskOptions,
    runtime::{
        context,
        engine::Engine,
        slot::{ResultSlot, Stored},
        task::{Object, RemoteStream, Task},
        WireForm,
    },
};
use actinic_gcs::{ObjectId, TaskId};
use futures::future::{self, BoxFuture, FutureExt};

use crate::{
    data::Data,
    object_ref::borrowed::came,
    object_ref::opaque::Opaque,
    object_ref::{seal, ObjectCell, ObjectRef, TypedObject},
    task::arg::ArgSet,
    task::task_cell::{typed, AnyValue, TaskCell},
};

/// The results of a task.
pub trait Output: Send + Sync + Sized + 'static {
    /// The return type of the function, without its `Result`.
    type Value: Send + 'static;
    /// What the caller gets.
    type Refs;
    /// Creates the empty results of `task`.
    fn new(task: TaskId, options: Option<&TaskOptions>) -> Self;
    /// Stores the results.
    ///
    /// # Errors
    /// If a value cannot be stored as an object. All results are still empty then.
    fn fill(&self, engine: &Arc<Engine>, task: TaskId, value: Self::Value) -> Result<(), TaskError>;
    /// As [`Output::fill`], for an `async` task.
    fn fill_async<'a>(
        &'a self,
        engine: &'a Arc<Engine>,
        task: TaskId,
        value: Self::Value,
    ) -> BoxFuture<'a, Result<(), TaskError>> {
        future::ready(self.fill(engine, task, value)).boxed()
    }
    /// Encodes the results of a method for [`Output::fill_encoded`].
    ///
    /// # Errors
    /// If a value cannot be encoded.
    fn encode(_value: &Self::Value) -> Result<Vec<Opaque>, TaskError> {
        Err(TaskErrorKind::codec(std::any::type_name::<Self>(), "it is no result of a method".to_owned()))
    }
    /// Whether this is a stream.
    const IS_STREAM: bool = false;
    /// See [`Task::stream`](actinic_actors::runtime::task::Task::stream).
    fn stream(&self) -> Option<&dyn RemoteStream> {
        None
    }
    /// Called when the task has ended and has dropped its future or iterator.
    fn on_closed(&self) {}
    /// Stores results from another process.
    ///
    /// # Errors
    /// If their number is wrong.
    fn fill_encoded(&self, parts: Vec<WireForm>) -> Result<(), TaskError>;
    /// The results as objects.
    fn objects<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Vec<Arc<dyn Object>>
    where
        TaskCell<K, P, Self>: Task;
    /// Stores an error in each empty result.
    fn fail(&self, error: TaskError);
    /// Whether the caller accepts no more results, so that the task can end.
    fn is_over(&self) -> bool {
        false
    }
    /// Registers the waker of the task that is being polled. The task is woken when [`Output::is_over`] changes.
    fn wake_when_over(&self, _waker: &Waker) {}
    /// See [`Task::is_paused`](actinic_actors::runtime::task::Task::is_paused).
    fn is_paused(&self) -> bool {
        false
    }
    /// Whether a thread or a future waits for a result.
    fn is_awaited(&self) -> bool {
        false
    }
    /// The references for the caller.
    fn refs<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Self::Refs
    where
        TaskCell<K, P, Self>: Task;
    /// References that hold `error`. For a call with `num_returns`, there are `num_returns` references.
    fn failed(error: TaskError, num_returns: Option<usize>) -> Self::Refs;
}

/// An [`Output`] of any type.
pub(crate) trait AnyOutput: Send + Sync {
    fn store(&self, engine: &Arc<Engine>, task: TaskId, value: AnyValue) -> Result<(), TaskError>;
    fn store_encoded(&self, parts: Vec<WireForm>) -> Result<(), TaskError>;
    fn store_error(&self, error: TaskError);
    fn close(&self);
    fn as_stream(&self) -> Option<&dyn AnyStream>;
}

impl<O: Output> AnyOutput for O {
    fn store(&self, engine: &Arc<Engine>, task: TaskId, value: AnyValue) -> Result<(), TaskError> {
        self.fill(engine, task, typed(value))
    }

    fn store_encoded(&self, parts: Vec<WireForm>) -> Result<(), TaskError> {
        self.fill_encoded(parts)
    }

    fn store_error(&self, error: TaskError) {
        self.fail(error);
    }

    fn close(&self) {
        self.on_closed();
    }

    fn as_stream(&self) -> Option<&dyn AnyStream> {
        // The condition is a constant, so the compiler generates no `AnyStream` for outputs that are not streams.
        if O::IS_STREAM {
            Some(self)
        } else {
            None
        }
    }
}

/// An [`Output`] that is a stream.
pub(crate) trait AnyStream: Send + Sync {
    fn store_items<'a>(
        &'a self,
        engine: &'a Arc<Engine>,
        task: TaskId,
        source: AnyValue,
    ) -> BoxFuture<'a, Result<(), TaskError>>;
    /// Ready when the caller accepts no more items.
    fn poll_over(&self, cx: &Context<'_>) -> Poll<()>;
}

impl<O: Output> AnyStream for O {
    fn store_items<'a>(
        &'a self,
        engine: &'a Arc<Engine>,
        task: TaskId,
        source: AnyValue,
    ) -> BoxFuture<'a, Result<(), TaskError>> {
        self.fill_async(engine, task, typed(source))
    }

    fn poll_over(&self, cx: &Context<'_>) -> Poll<()> {
        self.wake_when_over(cx.waker());
        if self.is_over() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

/// The error of the current task for a failure that the runtime has found.
pub(crate) fn failed_here(engine: &Engine, message: String) -> TaskError {
    let task = context::current_task().map(|task| task.head().name().to_owned()).unwrap_or_default();
    TaskErrorKind::Failed { task, node: engine.name.clone(), message, causes: Vec::new() }.into()
}

/// Converts the results into an array. Fails unless there are exactly `N`.
fn exactly<const N: usize>(parts: Vec<WireForm>) -> Result<[WireForm; N], TaskError> {
    let found = parts.len();
    parts.try_into().map_err(|_| wrong_number(N, found))
}

fn wrong_number(expected: usize, found: usize) -> TaskError {
    let message = format!("{expected} results were expected of another process, and {found} came");
    TaskErrorKind::Codec { type_name: "the results of a task".to_owned(), message }.into()
}

/// One object.
pub struct Single<T>(pub(crate) ResultSlot<T>);

impl<T: Data> Output for Single<T> {
    type Value = T;
    type Refs = ObjectRef<T>;

    fn new(_task: TaskId, _options: Option<&TaskOptions>) -> Self {
        Self(ResultSlot::default())
    }

    fn fill(&self, engine: &Arc<Engine>, task: TaskId, value: T) -> Result<(), TaskError> {
        let stored = seal(engine, ObjectId::of_return(task, 0), value)?;
        self.0.fill(Ok(stored));
        Ok(())
    }

    fn encode(value: &T) -> Result<Vec<Opaque>, TaskError> {
        let encoded = Opaque::of(value)?;
        Ok(vec![encoded])
    }

    fn fill_encoded(&self, parts: Vec<WireForm>) -> Result<(), TaskError> {
        let [part] = exactly(parts)?;
        self.0.fill(Ok(came(part)));
        Ok(())
    }

    fn objects<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Vec<Arc<dyn Object>>
    where
        TaskCell<K, P, Self>: Task,
    {
        vec![cell.clone()]
    }

    fn fail(&self, error: TaskError) {
        self.0.fill(Err(error));
    }

    fn is_awaited(&self) -> bool {
        self.0.is_awaited()
    }

    fn refs<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> ObjectRef<T>
    where
        TaskCell<K, P, Self>: Task,
    {
        ObjectRef::of(cell.clone())
    }

    fn failed(error: TaskError, _num_returns: Option<usize>) -> ObjectRef<T> {
        ObjectRef::failed(error)
    }
}

macro_rules! tuple_output {
    ($name:ident, $count:literal: $($part:ident $at:tt),+) => {
        #[doc = concat!("An object for each of ", $count, " elements of a tuple.")]
        pub struct $name<$($part),+>($(Arc<ObjectCell<$part>>),+);

        impl<$($part: Data),+> Output for $name<$($part),+> {
            type Value = ($($part,)+);
            type Refs = ($(ObjectRef<$part>,)+);

            fn new(task: TaskId, _options: Option<&TaskOptions>) -> Self {
                Self($(ObjectCell::pending(ObjectId::of_return(task, $at))),+)
            }

            fn fill(&self, engine: &Arc<Engine>, _task: TaskId, value: Self::Value) -> Result<(), TaskError> {
                let sealed = ($(seal(engine, self.$at.id(), value.$at)?,)+);
                $(self.$at.fill(Ok(sealed.$at));)+
                Ok(())
            }

            fn encode(value: &Self::Value) -> Result<Vec<Opaque>, TaskError> {
                Ok(vec![$(Opaque::of(&value.$at)?),+])
            }

            fn fill_encoded(&self, parts: Vec<WireForm>) -> Result<(), TaskError> {
                const COUNT: usize = [$($at),+].len();
                let mut parts = exactly::<COUNT>(parts)?.into_iter();
                // `exactly` has checked the number of parts, so each `next` finds one.
                $(if let Some(part) = parts.next() {
                    self.$at.fill(Ok(came(part)));
                })+
                Ok(())
            }

            fn objects<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Vec<Arc<dyn Object>> where TaskCell<K, P, Self>: Task {
                let objects = &cell.out;
                vec![$(objects.$at.clone()),+]
            }

            fn fail(&self, error: TaskError) {
                $(self.$at.fill(Err(error.clone()));)+
            }

            fn is_awaited(&self) -> bool {
                $(self.$at.slot().is_awaited())||+
            }

            fn refs<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Self::Refs where TaskCell<K, P, Self>: Task {
                let objects = &cell.out;
                $(objects.$at.set_result_of(cell.clone());)+
                ($(ObjectRef::of(objects.$at.clone()),)+)
            }

            fn failed(error: TaskError, _num_returns: Option<usize>) -> Self::Refs {
                ($(ObjectRef::<$part>::failed(error.clone()),)+)
            }
        }
    };
}

tuple_output!(Pair, "two": A 0, B 1);
tuple_output!(Triple, "three": A 0, B 1, C 2);
tuple_output!(Quadruple, "four": A 0, B 1, C 2, D 3);
tuple_output!(Quintuple, "five": A 0, B 1, C 2, D 3, E 4);
tuple_output!(Sextuple, "six": A 0, B 1, C 2, D 3, E 4, F 5);

/// As many objects as `num_returns`, one for each element of a vector.
pub struct Many<T> {
    objects: Vec<Arc<ObjectCell<T>>>,
    /// Marks the end of a task without results. The caller gets no reference to this object, but it tells the owner if the task has failed.
    end: Option<Arc<ObjectCell<()>>>,
}

impl<T: Data> Output for Many<T> {
    type Value = Vec<T>;
    type Refs = Vec<ObjectRef<T>>;

    fn new(task: TaskId, options: Option<&TaskOptions>) -> Self {
        let count = options.and_then(|options| options.num_returns).unwrap_or(1);
        let objects = (0..count).map(|at| ObjectCell::pending(ObjectId::of_return(task, at as u32))).collect();
        let end = if count == 0 { Some(ObjectCell::pending(ObjectId::of_return(task, 0))) } else { None };
        Self { objects, end }
    }

    fn fill(&self, engine: &Arc<Engine>, _task: TaskId, value: Vec<T>) -> Result<(), TaskError> {
        if value.len() != self.objects.len() {
            let message = format!("num_returns is {} and the task gave {} values", self.objects.len(), value.len());
            return Err(failed_here(engine, message));
        }
        let sealed = self.objects.iter().zip(value).map(|(cell, value)| seal(engine, cell.id(), value));
        let sealed = sealed.collect::<Result<Vec<_>, _>>()?;
        for (cell, stored) in self.objects.iter().zip(sealed) {
            cell.fill(Ok(stored));
        }
        if let Some(end) = &self.end {
            end.fill(Ok(Stored::Live(())));
        }
        Ok(())
    }

    fn fill_encoded(&self, parts: Vec<WireForm>) -> Result<(), TaskError> {
        if let Some(end) = &self.end {
            let [part] = exactly(parts)?;
            end.fill(Ok(came(part)));
            return Ok(());
        }
        if parts.len() != self.objects.len() {
            return Err(wrong_number(self.objects.len(), parts.len()));
        }
        for (cell, part) in self.objects.iter().zip(parts) {
            cell.fill(Ok(came(part)));
        }
        Ok(())
    }

    fn objects<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Vec<Arc<dyn Object>>
    where
        TaskCell<K, P, Self>: Task,
    {
        let Self { objects, end } = &cell.out;
        // A task with an `end` has no other results.
        if let Some(end) = end {
            return vec![end.clone()];
        }
        objects.iter().cloned().map(|object| object as Arc<dyn Object>).collect()
    }

    fn fail(&self, error: TaskError) {
        if let Some(end) = &self.end {
            end.fill(Err(error.clone()));
        }
        for cell in &self.objects {
            cell.fill(Err(error.clone()));
        }
    }

    fn is_awaited(&self) -> bool {
        self.objects.iter().any(|object| object.slot().is_awaited())
    }

    fn refs<K, P: ArgSet>(cell: &Arc<TaskCell<K, P, Self>>) -> Self::Refs
    where
        TaskCell<K, P, Self>: Task,
    {
        let objects = &cell.out.objects;
        for object in objects {
            object.set_result_of(cell.clone());
        }
        objects.iter().map(|object| ObjectRef::of(object.clone())).collect()
    }

    fn failed(error: TaskError, num_returns: Option<usize>) -> Self::Refs {
        (0..num_returns.unwrap_or(1)).map(|_| ObjectRef::failed(error.clone())).collect()
    }
}
