//! `PythonStep`: Python code as a step of a dataset. `python/step.py` converts the batches, and a [pool] runs the code.

mod input;
mod pool;

use std::sync::Arc;

use actinic::{library::codec, resources, ResourceSet, Runtime};
use actinic_python::Python;
use serde::{Deserialize, Serialize};

use self::pool::OpenPool;
use crate::{
    dataset::{Function, Stage},
    execute::{Actors, Batching, Keepers, Map},
    Dataset, Error, Result,
};

const ACTORS_MAX: usize = 4_096;

/// The batches that a process with a GPU has at a time. A large batch takes longer to reach the GPU than to be computed there.
const CALLS_WITH_GPU: usize = 4;

/// The type in which Python gets a batch. The column types do not depend on the rows of the batch, except where noted.
///
/// | column | `Pandas` | `NumPy` |
/// |---|---|---|
/// | integers, truth values | `Int64`, `boolean` and so on, with `NA` | a typed array; objects with `None` if the batch has a null |
/// | floats | floats; null is NaN | the same |
/// | times, durations | `datetime64` with its zone, `timedelta64` | `datetime64` in UTC, `timedelta64` |
/// | dates | `ArrowDtype`, which has `.dt` | `datetime64[D]` |
/// | texts | the default of pandas | objects |
/// | decimals, lists, structs and others | `ArrowDtype` | objects; lists of numbers with a fixed length are a matrix |
///
/// In a result, a NaN that has come from the input stays NaN, and any other NaN becomes null.
///
/// The pandas types above can hold a null, and behave differently from the default types of pandas:
///
/// - A comparison with null is `NA`, so `df[df.id != 7]` drops the nulls, as SQL does.
/// - `np.where` turns integers into floats; use `Series.where`.
/// - Lists have `.list` instead of `.str`.
/// - Decimals get all of NumPy's arithmetic after `astype(float)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BatchFormat {
    /// A `pandas.DataFrame`.
    #[default]
    Pandas,
    /// A `pyarrow.Table`.
    Arrow,
    /// A `dict` with an array for each column.
    NumPy,
    /// As `NumPy`, but each array of numbers or truth values is a tensor of PyTorch.
    ///
    /// If the step [has GPUs](PythonStep::num_gpus), the tensors already lie on the first one. They are copied there while the previous
    /// batch is computed. Return tensors without `.cpu()`, so that the GPU does not wait for their copy either.
    Torch,
}

/// Python code for [`Dataset::map_python`], with the type of its batches and the number and resources of its processes.
///
/// ```no_run
/// use actinic_data::{BatchFormat, Dataset, PythonStep};
/// use actinic_python::Python;
///
/// let model = PythonStep::new(Python::module("embeddings", "Embedder")).format(BatchFormat::Torch).actors(4).num_gpus(1);
/// Dataset::read_parquet("texts").map_python(model).batch_rows(64).write_parquet("vectors")?;
/// # Ok::<(), actinic_data::Error>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use]
pub struct PythonStep {
    python: Python,
    format: BatchFormat,
    actors: Option<usize>,
    demand: ResourceSet,
}

impl From<Python> for PythonStep {
    fn from(python: Python) -> Self {
        Self::new(python)
    }
}

impl PythonStep {
    /// A step that gets data frames of pandas, in a pool that reserves no resources.
    pub fn new(python: Python) -> Self {
        Self { python, format: BatchFormat::default(), actors: None, demand: ResourceSet::new() }
    }

    /// Sets the type in which Python gets each batch. The default is a data frame of pandas.
    pub fn format(self, format: BatchFormat) -> Self {
        Self { format, ..self }
    }

    /// The maximum number of Python processes, from 1 to 4,096. The default is one per CPU of the cluster, or one in total if the processes
    /// reserve resources.
    pub fn actors(self, count: usize) -> Self {
        Self { actors: Some(count), ..self }
    }

    /// The CPUs of each process. See [`PythonStep::resource`].
    pub fn num_cpus(self, units: impl Into<f64>) -> Self {
        self.resource(resources::CPU, units)
    }

    /// The GPUs of each process. See [`PythonStep::resource`].
    pub fn num_gpus(self, units: impl Into<f64>) -> Self {
        self.resource(resources::GPU, units)
    }

    /// A resource that each process holds while the pipeline runs. The step begins as soon as one process has its resources.
    pub fn resource(self, name: &str, units: impl Into<f64>) -> Self {
        Self { demand: self.demand.with(name, units.into()), ..self }
    }

    fn has_gpu(&self) -> bool {
        self.demand.of(resources::GPU).units() > 0.0
    }

    /// The batches that a process has at a time.
    fn calls_max(&self) -> usize {
        if self.has_gpu() {
            CALLS_WITH_GPU
        } else {
            Actors::CALLS_MAX
        }
    }

    /// The calls that overlap in a process. They take turns if there is a time limit, since it would count the wait for another batch.
    fn concurrency(&self) -> usize {
        if self.python.has_time_limit() {
            1
        } else {
            self.calls_max()
        }
    }

    /// Opens a pool for one run.
    fn start(&self, keepers: &Keepers) -> Result<Map> {
        self.demand.check().map_err(|error| Error::Invalid(error.to_string()))?;
        let rt = Runtime::current()?;
        let cpus = rt.cluster_resources().of(resources::CPU).units() as usize;
        let default_size = if self.demand.is_empty() { cpus.clamp(1, ACTORS_MAX) } else { 1 };
        let size = self.actors.unwrap_or(default_size);
        if !(1..=ACTORS_MAX).contains(&size) {
            return Err(Error::Invalid(format!("a step in Python has {size} actors; choose 1 to {ACTORS_MAX}")));
        }
        let description = codec::to_vec(&(self.python.clone(), self.python.module_text(), self.format));
        let description = description.map_err(|error| Error::Invalid(error.to_string()))?;
        let mut python = self.python.clone().with_adapter("actinic_step", include_str!("python/step.py"));
        python = python.with_module("actinic_step_tensors", include_str!("python/actinic_step_tensors.py"));
        if size > 1 {
            python = python.default_threads(1);
        }
        let step = Self { python, ..self.clone() };
        let pool = Arc::new(OpenPool::new(&rt, step, size));
        keepers.keep(pool.handle());
        let same_pool = pool.clone();
        let is_placed = Arc::new(move |slot| same_pool.is_placed(slot));
        Ok(Map {
            call: Arc::new(move |slot, batch| pool.submit(slot, batch)),
            actors: Some(Actors { count: size, calls_max: self.calls_max(), is_placed }),
            signature: format!(" {:x}", xxhash_rust::xxh3::xxh3_64(&description)),
        })
    }
}

impl Dataset {
    /// Replaces each batch of rows by the result of a Python function, or of an object with `__call__`. It needs the feature `python`,
    /// and the package PyArrow.
    ///
    /// ```no_run
    /// use actinic_data::Dataset;
    /// use actinic_python::Python;
    ///
    /// const SOURCE: &str = "
    /// def fares(trips, per_km):
    ///     return trips.dropna().assign(fare=lambda trips: trips.km * per_km)
    /// ";
    ///
    /// let step = Python::source(SOURCE, "fares").args((2.5,));
    /// Dataset::read_csv("trips.csv").map_python(step).write_parquet("fares")?;
    /// # Ok::<(), actinic_data::Error>(())
    /// ```
    ///
    /// A function gets the [arguments](Python::args) after the batch. A class gets them in its constructor, which runs once in each
    /// process of a [pool](PythonStep). The pool ends with each run of the pipeline. If a process or a node is lost, its batches run again.
    /// This includes batches whose results [`materialize`](Self::materialize) or [`split`](Self::split) has kept. After a
    /// permanent error of CUDA, the pipeline fails, and the batch does not run again.
    ///
    /// Your code runs one batch at a time, on the thread that has constructed it. Meanwhile, other threads convert the next batch and the
    /// previous result, unless the step has a [time limit](Python::time_limit). Your code may change or keep its batch, and reuse the
    /// buffers of its result.
    ///
    /// A batch has at least one row; see [`BatchFormat`] and [`batch_rows`](Self::batch_rows). The result is a data frame, a table of
    /// Arrow, or a `dict` of arrays. An array can be a tensor of PyTorch on any device; `bfloat16` and smaller floats become `Float32`.
    /// A named index becomes columns, and any other index is dropped. A column that the step does not touch keeps its type and its values.
    /// The results get one schema, as for [`map_batches`](Self::map_batches).
    pub fn map_python(mut self, step: impl Into<PythonStep>) -> Self {
        let step = step.into();
        self.limits.actors += step.actors.unwrap_or(1).clamp(1, ACTORS_MAX);
        let function = Function { start: Arc::new(move |keepers| step.start(keepers)), batching: Batching::default() };
        self.stages.push(Stage::Map(function));
        self
    }
}
