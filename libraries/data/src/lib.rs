//! Reads, transforms and writes tables that can be much larger than the memory, on one machine or on a cluster.
//!
//! A [`Dataset`] describes a source and the steps after it. Nothing runs until the program reads or writes it. The rows then pass through
//! tasks of Actinic in *blocks*, which are record batches of Arrow. Only a few blocks are in memory at a time. The design follows Ray Data,
//! and DataFusion computes within each task.
//!
//! ```
//! use actinic_data::{col, Aggregate, Dataset};
//!
//! #[derive(Debug, PartialEq, serde::Deserialize)]
//! struct City {
//!     city: String,
//!     mean_km: f64,
//! }
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let _rt = actinic::Runtime::init()?;
//!     let folder = tempfile::tempdir()?;
//!     let input = folder.path().join("trips.csv");
//!     let output = folder.path().join("cities");
//!     std::fs::write(&input, "city,km\nOslo,3\nRome,8\nOslo,5\nRome,0\n")?;
//!
//!     // These lines only describe the pipeline.
//!     let trips = Dataset::read_csv(&input).filter(col("km").gt(0));
//!     let cities = trips.group_by(["city"], [Aggregate::mean("km")]);
//!
//!     // A write runs it.
//!     let written = cities.write_parquet(&output)?;
//!     assert_eq!(written.rows, 2);
//!
//!     let sorted = Dataset::read_parquet(&output).sort(["city"]);
//!     let rows: Vec<City> = sorted.rows()?.collect::<Result<_, _>>()?;
//!     assert_eq!(rows[0], City { city: "Oslo".to_owned(), mean_km: 4.0 });
//!     Ok(())
//! }
//! ```
//!
//! # Where to look
//!
//! | to | see |
//! |---|---|
//! | find a step | the table of methods at [`Dataset`] |
//! | read CSV, JSON lines, Parquet, text or whole files | [`Files`] |
//! | filter rows and compute columns | [`Expr`] |
//! | summarise groups of rows | [`Dataset::group_by`], [`Aggregate`] |
//! | run your own code or a model | [`Dataset::map_batches`], [`Dataset::map_batches_on`] |
//! | query with SQL | [`sql()`] |
//! | get the rows into the program | [`Dataset::rows`], [`Dataset::batches`], [`Dataset::tensors`] |
//! | write, partition, append or overwrite | [`Output`] |
//!
//! # Features
//!
//! - `python` adds `Dataset::map_python`, a step in Python.
//! - `train` adds `Dataset::samples`, which feeds a training of `actinic-train`.
//!
//! # Metrics
//!
//! These metrics appear at `/metrics` of the dashboard. Each gauge also has the label `worker`, and each counter has the label `node`. The
//! label `pipeline` numbers the pipelines that run in one process.
//!
//! | metric | labels | meaning |
//! |---|---|---|
//! | `data_pipeline_running` | `pipeline` | 1 while the pipeline runs |
//! | `data_pipeline_blocks` | `pipeline` | the blocks that have passed all steps |
//! | `data_pipeline_expected_blocks` | `pipeline` | an estimate of the total number of blocks, or 0 |
//! | `data_step_rows`, `data_step_blocks` | `pipeline`, `position`, `step` | the output of a step of a running pipeline |
//! | `data_rows_total`, `data_blocks_total` | `step` | the same counts, summed over all pipelines |
#![deny(missing_docs)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod aggregate;
mod batches;
mod blank;
mod compute;
mod dataset;
mod exchange;
mod execute;
mod expr;
mod join;
mod manifest;
mod metrics;
mod op;
mod plan;
mod progress;
#[cfg(feature = "python")]
mod python;
mod read;
mod sort;
mod sql;
mod store;
mod table;
mod tasks;
mod types;
mod unite;
mod window;
mod write;

use std::path::{Path, PathBuf};

pub use actinic::data::RecordBatch;
/// The version of the crate `arrow` that this crate uses.
pub use arrow;
use datafusion::error::DataFusionError;

#[cfg(feature = "python")]
pub use self::python::{BatchFormat, PythonStep};
pub use self::{
    aggregate::Aggregate,
    batches::{to_tensor, Batches},
    dataset::Dataset,
    expr::{call, col, lit, when, Expr},
    join::JoinKind,
    read::{BadRows, Files},
    sort::{asc, desc, SortKey},
    sql::sql,
    write::{Compression, Output, Written},
};

/// Why a pipeline has failed.
///
/// The steps of a [`Dataset`] return no errors. A mistake shows when a method runs the pipeline.
///
/// ```
/// use actinic_data::{Dataset, Error};
///
/// let _rt = actinic::Runtime::init()?;
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
///
/// let misspelt = Dataset::read_csv(&file).select(["town"]);
/// let result = misspelt.collect();
/// assert!(matches!(result, Err(Error::Invalid(reason)) if reason.contains("there is no column `town`")));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A step or a setting does not fit the data.
    #[error("invalid pipeline: {0}")]
    Invalid(String),
    /// A file cannot be read or written.
    #[error("cannot use {}: {reason}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The folder has the complete output of an earlier run.
    #[error("{} has a complete output already; choose another folder, or `append`, `overwrite` or `overwrite_partitions`", .0.display())]
    Complete(PathBuf),
    /// A computation on columns has failed.
    #[error(transparent)]
    Arrow(#[from] arrow::error::ArrowError),
    /// A task has failed. This includes any of the errors above if it occurs in a task, and the errors of your own functions.
    #[error(transparent)]
    Task(#[from] actinic::TaskError),
}

impl Error {
    /// A function that converts any error into an `Error::File` for this path.
    fn of_file<E: ToString>(path: &Path) -> impl Fn(E) -> Self + '_ {
        move |reason| Self::File { path: path.to_owned(), reason: reason.to_string() }
    }
}

/// Prints the same message as `Display`, since `main` prints a returned error with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A record batch of the crate `arrow`. Tasks use this type internally.
type Table = arrow::array::RecordBatch;

/// Converts a DataFusion error. This is not a `From` impl, so that the version of DataFusion is not part of this crate's API.
fn computed<T>(result: Result<T, DataFusionError>) -> Result<T> {
    result.map_err(|error| match error {
        DataFusionError::External(error) => match error.downcast() {
            Ok(own) => *own,
            Err(other) => Error::Invalid(other.to_string()),
        },
        error => match error.find_root() {
            DataFusionError::ArrowError(cause, _) => arrow::error::ArrowError::ComputeError(cause.to_string()).into(),
            _ => Error::Invalid(error.strip_backtrace()),
        },
    })
}

fn owned(names: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    names.into_iter().map(|name| name.as_ref().to_owned()).collect()
}
