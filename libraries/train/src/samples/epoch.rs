//! `Epoch`: the batches of one rank. For each of the rank's lanes, it keeps the current window and prefetches the next window.
//! `order.rs` explains lanes and windows.

use std::{fmt, ops::Range};

use actinic::{data::RecordBatch, library::codec, prelude::*};
use arrow::{
    array::{new_null_array, Array, ArrayRef, RecordBatch as Table},
    compute::{cast, concat_batches, interleave_record_batch},
    datatypes::SchemaRef,
    error::ArrowError,
};

use super::{
    order::{share, Order, LANES},
    Samples,
};
use crate::{trainer::rank::Activity, TrainError, Worker};

const WINDOW_BYTES: u64 = 1 << 20;

/// The rows of one rank in one step.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SampleBatch {
    /// The rows. If the step has no row for this rank, the batch has one row of another rank, and the weight 0.
    pub rows: RecordBatch,
    /// The batch's fraction of the step's rows. Multiply the batch's mean gradient by it; the sum over the ranks is then the step's mean.
    pub weight: f32,
}

struct Window {
    number: usize,
    rows: Table,
    /// For each place in the shuffled window, the index of its row in `rows`.
    places: Vec<usize>,
}

#[derive(Default)]
struct Lane {
    loaded: Option<Window>,
    /// The number of a window, and its encoded chunks.
    requested: Option<(usize, ObjectRef<Vec<Bytes>>)>,
}

/// The iterator of [`Worker::epoch`]. Skipping steps with `skip` does not read their rows.
pub struct Epoch {
    samples: Samples,
    batch_rows: usize,
    window_rows: usize,
    seed: u64,
    rank: usize,
    size: usize,
    /// The steps that remain.
    steps: Range<usize>,
    /// `None` before the first batch.
    order: Option<Order>,
    lanes: Vec<Lane>,
    activity: Activity,
}

impl Worker {
    /// Iterates over this rank's batches of rows in one epoch.
    ///
    /// It shuffles the samples by `seed`, and cuts them into steps of `batch` rows *for all ranks together*. The last step has the
    /// remaining rows. This method needs the feature `arrow`.
    ///
    /// All ranks get the same number of steps, and each row goes to one rank. The rows of a step do not depend on the size of the group,
    /// so a new group can `skip` the steps before its checkpoint.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::sync::Arc;
    ///
    /// use actinic::prelude::*;
    /// use actinic_train::{Failure, SampleWriter, Samples, TrainLoop, Trainer, Worker};
    /// use arrow::array::{ArrayRef, Int32Array, RecordBatch};
    ///
    /// /// Returns the number of rows that all ranks together get in each step.
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct CountRows {
    ///     samples: Samples,
    /// }
    ///
    /// impl TrainLoop for CountRows {
    ///     type Output = Vec<f64>;
    ///
    ///     fn run(&self, worker: &mut Worker) -> Result<Vec<f64>, Failure> {
    ///         let mut counts = Vec::new();
    ///         for batch in worker.epoch(&self.samples, 40, 0) {
    ///             let batch = batch?;
    ///             let rows_of_all = worker.sum(batch.rows.num_rows() as f64)?;
    ///             counts.push(rows_of_all);
    ///         }
    ///         Ok(counts)
    ///     }
    /// }
    /// actinic_train::register!(CountRows);
    ///
    /// let _rt = Runtime::init()?;
    /// // With `actinic-data`, `dataset.samples()` does this.
    /// let ages: ArrayRef = Arc::new(Int32Array::from_iter_values(0..100));
    /// let table = RecordBatch::try_from_iter([("age", ages)])?;
    /// let mut writer = SampleWriter::new()?;
    /// writer.push(table.into())?;
    /// let samples = writer.finish().ok_or("there are no rows")?;
    ///
    /// let finished = Trainer::new(2).run(&CountRows { samples })?;
    /// assert_eq!(finished.output, Some(vec![40.0, 40.0, 20.0]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Panics
    /// If `batch` is zero.
    #[must_use]
    pub fn epoch(&self, samples: &Samples, batch: usize, seed: u64) -> Epoch {
        assert!(batch > 0, "a batch needs at least one sample");
        let row_bytes = samples.bytes.div_ceil(samples.rows);
        Epoch {
            samples: samples.clone(),
            batch_rows: batch,
            window_rows: (WINDOW_BYTES / row_bytes).max(1) as usize,
            seed,
            rank: self.rank(),
            size: self.size(),
            steps: 0..(samples.rows as usize).div_ceil(batch),
            order: None,
            lanes: (0..LANES).map(|_| Lane::default()).collect(),
            activity: self.activity(),
        }
    }
}

fn unreadable(error: impl fmt::Display) -> TrainError {
    TrainError::Samples(error.to_string())
}

/// Casts a chunk to `schema`, since an early chunk can have narrower types than the last chunk.
fn with_schema(chunk: &Table, schema: &SchemaRef) -> Result<Table, ArrowError> {
    let mut columns: Vec<ArrayRef> = Vec::with_capacity(schema.fields().len());
    for field in schema.fields() {
        let index = chunk.schema_ref().index_of(field.name())?;
        let values = chunk.column(index);
        let is_all_null = values.logical_null_count() == values.len();
        let column = if is_all_null {
            new_null_array(field.data_type(), values.len())
        } else {
            cast(values, field.data_type())?
        };
        columns.push(column);
    }
    Table::try_new(schema.clone(), columns)
}

impl Lane {
    fn has_loaded(&self, window: usize) -> bool {
        self.loaded.as_ref().is_some_and(|loaded| loaded.number == window)
    }

    fn request(&mut self, samples: &Samples, order: &Order, lane: usize, window: usize) {
        if self.requested.as_ref().is_some_and(|(number, _)| *number == window) {
            return;
        }
        let chunks: Vec<usize> = order.pieces(lane, window).iter().map(|piece| piece.chunk).collect();
        self.requested = if chunks.is_empty() { None } else { Some((window, samples.spool.read(chunks))) };
    }

    fn load(&mut self, samples: &Samples, order: &Order, lane: usize, window: usize) -> Result<&Window, TrainError> {
        if !self.has_loaded(window) {
            self.request(samples, order, lane, window);
            let (_, chunks) = self.requested.take().expect("invariant: the window of a position has rows");
            let schema = samples.schema();
            let mut tables = Vec::new();
            let encoded_chunks = chunks.get()?;
            for (piece, encoded) in order.pieces(lane, window).into_iter().zip(encoded_chunks) {
                let chunk: RecordBatch = codec::from_slice(&encoded).map_err(unreadable)?;
                let piece_rows = chunk.slice(piece.rows.start, piece.rows.len());
                let table = with_schema(&piece_rows, &schema).map_err(unreadable)?;
                tables.push(table);
            }
            let rows = concat_batches(&schema, &tables).map_err(unreadable)?;
            self.loaded = Some(Window { number: window, rows, places: order.places(lane, window) });
            self.request(samples, order, lane, window + 1);
        }
        Ok(self.loaded.as_ref().expect("invariant: the window has been loaded"))
    }
}

impl Epoch {
    /// The batch of any step of the epoch.
    pub(crate) fn batch(&mut self, step: usize) -> Result<SampleBatch, TrainError> {
        let activity = self.activity.clone();
        activity.operation(|| self.read(step))
    }

    fn read(&mut self, step: usize) -> Result<SampleBatch, TrainError> {
        let samples = &self.samples;
        let order = match &mut self.order {
            Some(order) => order,
            None => {
                let chunk_rows = samples.spool.chunk_rows().get()?;
                self.order.insert(Order::new(chunk_rows.as_slice(), self.window_rows, self.seed))
            }
        };
        let start = step.saturating_mul(self.batch_rows);
        let end = start.saturating_add(self.batch_rows).min(samples.rows as usize);
        let step_rows = start..end;
        if step_rows.is_empty() {
            return Err(TrainError::Samples(format!("the epoch has no step {step}")));
        }
        let (positions, weight) = share(step_rows, self.window_rows, self.size, self.rank);
        // Request the windows of all lanes first, so that they are fetched concurrently.
        for lane_positions in positions.chunk_by(|one, next| one.lane == next.lane) {
            let first = lane_positions[0];
            if !self.lanes[first.lane].has_loaded(first.window) {
                self.lanes[first.lane].request(samples, order, first.lane, first.window);
            }
        }
        let mut tables = Vec::new();
        let mut indices = Vec::new();
        for window_positions in positions.chunk_by(|one, next| one.lane == next.lane && one.window == next.window) {
            let first = window_positions[0];
            let window = self.lanes[first.lane].load(samples, order, first.lane, first.window)?;
            let table_index = tables.len();
            indices.extend(window_positions.iter().map(|position| (table_index, window.places[position.place])));
            tables.push(window.rows.clone());
        }
        let rows = interleave_record_batch(&tables.iter().collect::<Vec<_>>(), &indices).map_err(unreadable)?;
        Ok(SampleBatch { rows: rows.into(), weight })
    }
}

impl Iterator for Epoch {
    type Item = Result<SampleBatch, TrainError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.nth(0)
    }

    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        let step = self.steps.nth(skipped)?;
        Some(self.batch(step))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.steps.size_hint()
    }
}

impl ExactSizeIterator for Epoch {}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Epoch").field("seed", &self.seed).field("steps", &self.steps).finish_non_exhaustive()
    }
}
