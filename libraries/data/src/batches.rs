//! `Batches`: streams the rows of a dataset into the calling process, in batches of equal size.

use std::collections::VecDeque;

use actinic::Tensor;
use arrow::{
    array::{Array, ArrayRef, AsArray},
    datatypes::{DataType, Float32Type, Float64Type, SchemaRef},
};

use crate::{
    dataset::Attempts,
    execute::{Blocks, Order},
    table::{column, concat},
    types::{cast, convert, value_type},
    unite::{first_difference, Widening},
    Dataset, Error, RecordBatch, Result, Table,
};

/// The iterator of [`Dataset::batches`](crate::Dataset::batches). It ends after an error. Dropping it cancels the blocks that have started.
pub struct Batches {
    blocks: Blocks,
    attempts: Attempts,
    batch_rows: usize,
    /// Rows that were read but are not yet in a batch. The tables before the last one have fewer than `batch_rows` rows in total.
    pending: VecDeque<Table>,
    widening: Widening,
    /// Whether a batch can have wider types than those before it.
    may_widen: bool,
    first_schema: Option<SchemaRef>,
}

impl Batches {
    pub(crate) fn new(dataset: &Dataset, batch_rows: usize, may_widen: bool) -> Result<Self> {
        let mut attempts = Attempts::of(dataset);
        Ok(Self {
            blocks: attempts.run(|dataset| dataset.blocks(Order::OfInputs))?,
            attempts,
            batch_rows,
            pending: VecDeque::new(),
            widening: Widening::default(),
            may_widen,
            first_schema: None,
        })
    }

    fn check_schema(&mut self, batch: &Table) -> Result<()> {
        let first = self.first_schema.get_or_insert_with(|| batch.schema());
        match first_difference(batch.schema_ref(), first) {
            Some(field) if !self.may_widen => Err(Error::Invalid(format!(
                "the column `{}` turns into {} after the first batches; give it one type in the function, or `materialize` the dataset first",
                field.name(),
                field.data_type()
            ))),
            _ => Ok(()),
        }
    }

    fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        self.blocks.keep_busy()?;
        let mut pending_rows: usize = self.pending.iter().map(Table::num_rows).sum();
        while pending_rows < self.batch_rows {
            let Some(table) = self.blocks.next_table() else { break };
            let table = table?;
            pending_rows += table.num_rows();
            if table.num_rows() > 0 {
                let fitted = self.widening.fit(table)?;
                self.pending.push_back(fitted);
            }
        }
        let Some(last) = self.pending.pop_back() else { return Ok(None) };
        let surplus = pending_rows.saturating_sub(self.batch_rows);
        let used = last.num_rows() - surplus;
        self.pending.push_back(last.slice(0, used));
        let batch = concat(&std::mem::take(&mut self.pending))?;
        if surplus > 0 {
            self.pending.push_back(last.slice(used, surplus));
        }
        self.check_schema(&batch)?;
        Ok(Some(batch.into()))
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let next = self.next_batch();
            if next.is_ok() {
                return next.transpose();
            }
            self.pending.clear();
            self.blocks.cancel();
            let has_given_rows = self.first_schema.is_some();
            if has_given_rows || !self.attempts.begin_another() {
                return next.transpose();
            }
            self.widening = Widening::default();
            match self.attempts.run(|dataset| dataset.blocks(Order::OfInputs)) {
                Ok(blocks) => self.blocks = blocks,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// The numbers of a column in row order, and the count of numbers per row.
fn numbers(values: &ArrayRef, name: &str) -> Result<(Vec<f32>, usize)> {
    let invalid = |reason: String| Error::Invalid(format!("the column `{name}` {reason}"));
    let data_type = value_type(values.data_type());
    if let DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) = data_type {
        let lists = cast(values, &DataType::List(item.clone()))?;
        let lists = lists.as_list::<i32>();
        let width = lists.offsets().lengths().next().unwrap_or(0);
        if lists.null_count() > 0 || lists.offsets().lengths().any(|length| length != width) {
            return Err(invalid("has a null or lists of different lengths, and a tensor needs one length".to_owned()));
        }
        let start = lists.offsets()[0] as usize;
        let items = lists.values().slice(start, width * lists.len());
        let (floats, item_width) = numbers(&items, name)?;
        return Ok((floats, width * item_width));
    }
    let has_numbers = data_type.is_numeric() || data_type.is_null() || *data_type == DataType::Boolean;
    if !has_numbers {
        return Err(invalid(format!("has the type {data_type}, and a tensor needs numbers")));
    }
    let values = cast(values, data_type)?;
    let floats = convert(&values, &DataType::Float32).map_err(|_| {
        invalid(
            "has an integer that an `f32` cannot hold; `cast` it to a float to round it, or leave it out".to_owned(),
        )
    })?;
    if let Some(wide) = values.as_primitive_opt::<Float64Type>()
        && wide.iter().flatten().any(|number| number.is_finite() && (number as f32).is_infinite())
    {
        return Err(invalid("has a number beyond the range of an `f32`".to_owned()));
    }
    let floats = floats.as_primitive::<Float32Type>().iter().map(|number| number.unwrap_or(f32::NAN)).collect();
    Ok((floats, 1))
}

/// Converts these columns of a batch into a matrix, by the rules of [`Dataset::tensors`](crate::Dataset::tensors).
///
/// # Errors
/// If a column is missing, or has no numbers.
pub fn to_tensor(batch: &RecordBatch, columns: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Tensor<f32>> {
    let table: &Table = batch;
    let names = crate::owned(columns);
    let mut columns = Vec::new();
    for name in &names {
        let values = column(table, name)?;
        let converted = numbers(&values, name)?;
        columns.push(converted);
    }
    let row_width: usize = columns.iter().map(|(_, width)| width).sum();
    let shape = [table.num_rows(), row_width];
    let mut values = Vec::with_capacity(table.num_rows() * row_width);
    for row in 0..table.num_rows() {
        for (floats, width) in &columns {
            let start = row * width;
            values.extend_from_slice(&floats[start..start + width]);
        }
    }
    Tensor::from_vec(shape, values).map_err(|error| Error::Invalid(error.to_string()))
}
