//! The task that calls a function for several inputs.
//!
//! All functions share this task, since the code of a task takes long to compile. Only its loop depends on a function's types.

use std::{
    any::{type_name, Any},
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    panics::{self, Panic},
    runtime::context,
    sorted::SortedMap,
};
use actinic_gcs::FunctionId;
use actinic_macros::remote;
use serde::{Deserialize, Serialize};

use actinic_actors::runtime::chunking::duration_max;

use super::{coarse_time, shared};
use crate::{
    data::{local::Local, Data},
    object_ref::{opaque::Opaque, ObjectRef},
    task::{
        function::Function,
        task_cell::{errors, Given},
    },
};

type UserError = Box<dyn std::error::Error + Send + Sync>;

/// A value of any type. It is encoded only on a cluster.
#[derive(Clone, Serialize, Deserialize)]
pub struct Packed(Form);

#[derive(Clone, Serialize, Deserialize)]
enum Form {
    Live(Local<dyn Any + Send + Sync>),
    Encoded(Opaque),
}

impl Packed {
    pub(super) fn of<T: Data>(value: T) -> Result<Self, TaskError> {
        let encoded = Self::on_cluster(&value)?;
        Ok(match encoded {
            Some(encoded) => encoded,
            None => Self::live(value),
        })
    }

    pub(super) fn live<T: Data>(value: T) -> Self {
        let erased: Arc<dyn Any + Send + Sync> = Arc::new(value);
        Self(Form::Live(erased.into()))
    }

    pub(super) fn encoded<T: Data>(value: &T) -> Result<Self, TaskError> {
        encode_catching_panics(type_name::<T>(), &|| Opaque::of(value))
    }

    /// The encoded value. `None` in an embedded runtime.
    pub(super) fn on_cluster<T: Data>(value: &T) -> Result<Option<Self>, TaskError> {
        let is_on_cluster = context::with_thread(|thread| thread.engine().config.cluster.is_some())?;
        if !is_on_cluster {
            return Ok(None);
        }
        Self::encoded(value).map(Some)
    }

    pub(super) fn unpack<T: Data>(self) -> Result<T, TaskError> {
        let other_type = |_| TaskErrorKind::codec(type_name::<T>(), "the chunk has another type".to_owned());
        match self.0 {
            Form::Live(value) => value.into_arc().downcast().map(Arc::unwrap_or_clone).map_err(other_type),
            Form::Encoded(value) => value.decode(),
        }
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        match &self.0 {
            Form::Live(_) => 0,
            Form::Encoded(value) => value.size_bytes(),
        }
    }
}

fn encode_catching_panics(
    type_name: &str,
    encode: &dyn Fn() -> Result<Opaque, TaskError>,
) -> Result<Packed, TaskError> {
    let encoded = panics::catch(encode).map_err(|panic| TaskErrorKind::codec(type_name, panic.message))?;
    encoded.map(|value| Packed(Form::Encoded(value)))
}

/// The errors of a chunk, with their positions in it.
pub(super) type Errors = Vec<(usize, TaskError)>;

/// The result of a chunk.
#[derive(Clone, Serialize, Deserialize)]
pub struct ChunkResult {
    pub(super) values: Packed,
    pub(super) errors: Packed,
    /// The last inputs of the chunk, which it has not begun.
    pub(super) rest: Packed,
    pub(super) setup: Duration,
    pub(super) took: Duration,
}

/// Runs a chunk of one function, perhaps with a shared first argument.
pub type ChunkRunner = fn(Option<Packed>, Packed) -> Given<ChunkResult>;

/// The id and the runner of a function with a map, collected at link time.
pub struct RegisteredMap(pub fn() -> FunctionId, pub Option<ChunkRunner>);

inventory::collect!(RegisteredMap);

/// Provides the runner of `F`. If `F` uses an invalid type, [`NoRunner`] applies instead, so that the function causes only one error.
pub struct RunnerOf<F>(std::marker::PhantomData<F>);

impl<F: Function> RunnerOf<F> {
    /// [`Function::RUN_CHUNK`].
    pub const RUNNER: Option<ChunkRunner> = F::RUN_CHUNK;
}

/// See [`RunnerOf`].
pub trait NoRunner {
    /// The fallback has no runner.
    const RUNNER: Option<ChunkRunner> = None;
}

impl<F> NoRunner for RunnerOf<F> {}

#[remote(id = "actinic::task::map::chunk::chunk")]
pub(super) fn chunk(function: FunctionId, shared: Option<Packed>, inputs: Packed) -> Result<ChunkResult, UserError> {
    static RUNNERS: LazyLock<SortedMap<FunctionId, ChunkRunner>> = LazyLock::new(|| {
        let mut runners = SortedMap::new();
        for RegisteredMap(id, runner) in inventory::iter::<RegisteredMap> {
            if let Some(runner) = runner {
                runners.insert(id(), *runner);
            }
        }
        runners
    });
    let runner = RUNNERS.get(&function).ok_or("this executable lacks the function of the map")?;
    runner(shared, inputs)
}

/// Calls `function` for each input, until the time of a chunk is over.
///
/// # Errors
/// If a value cannot be encoded or decoded. If the chunk has only one input, its error fails the task, so that the task's options apply.
pub fn run_chunk<I: Data, O: Data>(inputs: Packed, function: fn(I) -> Given<O>) -> Given<ChunkResult> {
    run(inputs, Duration::ZERO, &function)
}

/// As [`run_chunk`]. Each call gets a clone of the shared argument, which a process reads once.
///
/// # Errors
/// As [`run_chunk`], or the error of the shared argument.
pub fn run_chunk_with<S: Data, I: Data, O: Data>(
    shared: Packed,
    inputs: Packed,
    function: fn(S, I) -> Given<O>,
) -> Given<ChunkResult> {
    let began = Instant::now();
    let object = shared.unpack::<ObjectRef<S>>()?;
    let read = || -> Result<shared::AnyShared, TaskError> {
        let value = object.get()?;
        Ok(Arc::new(value))
    };
    let erased = shared::value_of(object.id(), &read)?;
    let argument: &S = erased.downcast_ref().ok_or("the shared argument of the map has another type")?;
    run(inputs, began.elapsed(), &|input| function(argument.clone(), input))
}

fn run<I: Data, O: Data>(inputs: Packed, setup: Duration, function: &dyn Fn(I) -> Given<O>) -> Given<ChunkResult> {
    let mut inputs = inputs.unpack::<Vec<I>>()?.into_iter();
    let len = inputs.len();
    let mut values = Vec::with_capacity(len);
    let mut errors = Errors::new();
    let began = Instant::now();
    let deadline = coarse_time() + duration_max(setup);
    for (at, input) in inputs.by_ref().enumerate() {
        let outcome = if len == 1 {
            // If the chunk has only one input, an error of that input fails the whole task.
            let value = function(input)?;
            Ok(Ok(value))
        } else {
            panics::catch(|| function(input))
        };
        match outcome {
            Ok(Ok(value)) => values.push(value),
            Ok(Err(error)) => {
                let error = error_of(Failure::Returned(error))?;
                errors.push((at, error));
            }
            Err(panic) => {
                let error = error_of(Failure::Panicked(panic))?;
                errors.push((at, error));
            }
        }
        if coarse_time() > deadline {
            break;
        }
    }
    let took = began.elapsed();
    let values = match Packed::on_cluster(&values) {
        Ok(Some(encoded)) => encoded,
        Ok(None) => Packed::live(values),
        Err(_) => without_unencodable(values, &mut errors)?,
    };
    let errors = report_and_pack(errors)?;
    let rest = Packed::of(Vec::from_iter(inputs))?;
    Ok(ChunkResult { values, errors, rest, setup, took })
}

/// Replaces each value that cannot be encoded by an error.
#[cold]
fn without_unencodable<O: Data>(values: Vec<O>, errors: &mut Errors) -> Result<Packed, TaskError> {
    let mut kept = Vec::new();
    let mut call_errors = std::mem::take(errors).into_iter().peekable();
    for value in values {
        // Each earlier input is in `kept` or in `errors`, so the sum of their lengths is the position of the next input.
        while let Some(error) = call_errors.next_if(|(at, _)| *at == kept.len() + errors.len()) {
            errors.push(error);
        }
        // The value is encoded as a vector, since the code for that type is compiled anyway.
        let mut alone = vec![value];
        match Packed::encoded(&alone) {
            Ok(_) => kept.append(&mut alone),
            Err(error) => errors.push((kept.len() + errors.len(), error)),
        }
    }
    errors.extend(call_errors);
    Packed::of(kept)
}

/// Records each failed input for the state API, as a failed child of its chunk.
fn report_and_pack(errors: Errors) -> Result<Packed, TaskError> {
    if !errors.is_empty()
        && let Some(task) = context::current_task()
    {
        context::with_thread(|thread| thread.engine().observer.on_failed_inputs(task.head(), &errors))?;
    }
    Packed::of(errors)
}

/// How the call for one input has failed.
enum Failure {
    Returned(UserError),
    Panicked(Panic),
}

/// The error that a failed input would have if it ran as a task of its own.
fn error_of(failure: Failure) -> Given<TaskError> {
    let task = context::current_task().ok_or("a chunk runs outside of a task")?;
    let engine = context::with_thread(|thread| thread.engine().clone())?;
    Ok(match failure {
        Failure::Returned(error) => errors::failed(task.head(), &engine, error),
        Failure::Panicked(panic) => errors::panicked(task.head(), panic),
    })
}
