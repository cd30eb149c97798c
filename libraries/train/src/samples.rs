//! `Samples`: the rows of a table, stored once for all epochs, ranks and trials.
//!
//! An actor, the [spool], keeps the rows in small *chunks* on the disk of the node that has created the samples. So the loss of another
//! node loses no rows. The loss of the creating node ends the training anyway, because the program runs there. Each rank computes the
//! same [order] of an epoch, and fetches the chunks of its own rows.

mod epoch;
mod order;
mod spool;

use actinic::{data::RecordBatch, library::Work, prelude::*};
use arrow::datatypes::SchemaRef;
use serde::{Deserialize, Serialize};

pub use self::epoch::{Epoch, SampleBatch};
use self::spool::{Spool, SpoolHandle};

/// The rows that a training reads in each epoch. `Dataset::samples` of `actinic-data` creates them, and
/// [`Worker::epoch`](crate::Worker::epoch) reads them. This type needs the feature `arrow`.
///
/// It is a small handle, so it can be a field of a loop, or an argument of each trial of a search. Until the last clone is dropped, the
/// rows stay in an unnamed file in the temporary folder (`TMPDIR`) of the creating program's node. A rank keeps up to 128 MiB of rows
/// in memory, or 128 rows if that is more.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Samples {
    spool: SpoolHandle,
    /// An empty table that holds the schema.
    columns: RecordBatch,
    rows: u64,
    bytes: u64,
    /// Identifies the rows, so that a training with a folder can tell other data.
    #[serde(default)]
    work: Work,
}

impl Samples {
    /// The number of rows, which is at least one.
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The names and types of the columns.
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        self.columns.schema()
    }
}

/// Creates [`Samples`] from batches of any source. [`Worker::epoch`](crate::Worker::epoch) has an example.
#[derive(Debug)]
pub struct SampleWriter {
    spool: SpoolHandle,
    /// `None` before the first row.
    samples: Option<Samples>,
}

impl SampleWriter {
    /// A writer without rows.
    ///
    /// # Errors
    /// If this thread has no runtime.
    pub fn new() -> Result<Self, TaskError> {
        let node = Runtime::current()?.node_id();
        let here = SchedulingStrategy::NodeAffinity { node, soft: true };
        Ok(Self { spool: Spool::options().scheduling_strategy(here).remote(), samples: None })
    }

    /// Adds rows. All batches need the same columns. If a column's type differs, earlier rows are cast to its type in the last batch.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn push(&mut self, batch: RecordBatch) -> Result<(), TaskError> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        let columns = arrow::array::RecordBatch::new_empty(batch.schema()).into();
        let rows = self.samples.as_ref().map_or(0, Samples::rows) + batch.num_rows() as u64;
        let earlier = self.samples.as_ref().map(|samples| samples.work.clone());
        let work = Work::default().with("the earlier rows", &earlier).with("the last rows", &batch);
        let bytes_so_far = self.spool.append(batch).get()?;
        self.samples = Some(Samples { spool: self.spool.clone(), columns, rows, bytes: bytes_so_far, work });
        Ok(())
    }

    /// The samples. `None` if there is no row.
    #[must_use]
    pub fn finish(self) -> Option<Samples> {
        self.samples
    }
}
