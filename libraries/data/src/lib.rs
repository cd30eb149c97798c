//! Streaming pipelines of Arrow record batches on Actinic, after Ray Data. DataFusion computes within each task.
//!
//! A [`Dataset`] describes a source and the steps after it. Nothing runs until the program reads or writes it. The rows then pass through
//! tasks in *blocks*, and only a few blocks are in memory at a time. [`Files`] has the options of the readers, and [`Output`] those of
//! the writers. [`sql()`] queries datasets.
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_data::{col, Aggregate, Dataset};
//!
//! let _rt = Runtime::init()?;
//! let folder = tempfile::tempdir()?;
//! std::fs::write(folder.path().join("trips.csv"), "city,km\nOslo,3\nRome,8\nOslo,5\nRome,0\n")?;
//!
//! let trips = Dataset::read_csv(folder.path().join("trips.csv")).filter(col("km").gt(0));
//! let cities = trips.group_by(["city"], [Aggregate::count(), Aggregate::mean("km")]);
//! assert_eq!(cities.write_parquet(folder.path().join("cities"))?.rows, 2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Metrics
//!
//! These appear at `/metrics` of the dashboard. A gauge also has the label `worker`, and a counter `node`. `pipeline` numbers the pipelines
//! that run in one process.
//!
//! | metric | labels | meaning |
//! |---|---|---|
//! | `data_pipeline_running`, `data_pipeline_blocks`, `data_pipeline_expected_blocks` | `pipeline` | 1 while it runs; the blocks that have passed all steps; an estimate of all, or 0 |
//! | `data_step_rows`, `data_step_blocks` | `pipeline`, `position`, `step` | what a step of a running pipeline has given |
//! | `data_rows_total`, `data_blocks_total` | `step` | the same for all pipelines |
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
/// The version of the crate `arrow` that this one uses.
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
    read::{BadRows, CsvOptions, Files},
    sort::{asc, desc, SortKey},
    sql::sql,
    write::{Compression, Output, Written},
};

/// Why a pipeline has failed.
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
    #[error("{} has a complete output already; choose another folder", .0.display())]
    Complete(PathBuf),
    /// A computation on columns has failed.
    #[error(transparent)]
    Arrow(#[from] arrow::error::ArrowError),
    /// A task has failed. This includes the errors above that occur in a task, and those of the program's functions.
    #[error(transparent)]
    Task(#[from] actinic::TaskError),
}

impl Error {
    /// Converts any error about this path.
    fn of_file<E: ToString>(path: &Path) -> impl Fn(E) -> Self + '_ {
        move |reason| Self::File { path: path.to_owned(), reason: reason.to_string() }
    }
}

/// Prints the sentence, since `main` prints a returned error with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A record batch of the crate `arrow`, as tasks use it within themselves.
type Table = arrow::array::RecordBatch;

/// Not a `From`, so that the version of DataFusion is no part of this crate's API.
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
