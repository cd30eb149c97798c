//! `Batches`: the rows of a dataset in the process of the program, in batches of one size.

use std::collections::VecDeque;

use actinic::Tensor;
use arrow::{
    array::{Array, AsArray},
    datatypes::{DataType, Float32Type},
};

use crate::{
    execute::Blocks,
    expr::column,
    tasks::concat,
    types::{cast, value_type},
    Error, RecordBatch, Result, Table,
};

/// The iterator of [`Dataset::batches`](crate::Dataset::batches). It ends after an error. Dropping it cancels the blocks that have started.
pub struct Batches {
    pub(crate) blocks: Blocks,
    pub(crate) rows: usize,
    /// Parts of blocks, with fewer rows together than a batch before the last one.
    pub(crate) pending: VecDeque<Table>,
}

impl Batches {
    fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        let mut rows: usize = self.pending.iter().map(Table::num_rows).sum();
        while rows < self.rows {
            let Some(table) = self.blocks.next_table().transpose()? else { break };
            rows += table.num_rows();
            self.pending.extend((table.num_rows() > 0).then_some(table));
        }
        let Some(last) = self.pending.pop_back() else { return Ok(None) };
        let over = rows.saturating_sub(self.rows);
        self.pending.push_back(last.slice(0, last.num_rows() - over));
        let batch = concat(&std::mem::take(&mut self.pending))?;
        self.pending.extend((over > 0).then(|| last.slice(last.num_rows() - over, over)));
        Ok(Some(batch.into()))
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.next_batch();
        if next.is_err() {
            self.pending.clear();
            self.blocks.cancel();
        }
        next.transpose()
    }
}

/// The columns as a matrix with one row for each row of the table. A null becomes NaN.
pub(crate) fn to_tensor(table: &Table, names: &[String]) -> Result<Tensor<f32>> {
    let mut values = vec![0.0; table.num_rows() * names.len()];
    for (at, name) in names.iter().enumerate() {
        let numbers = column(table, name)?;
        let of = value_type(numbers.data_type());
        if !of.is_numeric() && !of.is_null() && *of != DataType::Boolean {
            return Err(Error::Invalid(format!("the column `{name}` has the type {of}, and a tensor needs numbers")));
        }
        let numbers = cast(&numbers, &DataType::Float32)?;
        for (row, number) in numbers.as_primitive::<Float32Type>().iter().enumerate() {
            values[row * names.len() + at] = number.unwrap_or(f32::NAN);
        }
    }
    Tensor::from_vec([table.num_rows(), names.len()], values).map_err(|error| Error::Invalid(error.to_string()))
}
