//! The methods that run a dataset.

use std::path::Path;

use actinic::Tensor;
use arrow::datatypes::SchemaRef;
use serde::de::DeserializeOwned;

use super::{Attempts, Dataset, Source, Stage};
use crate::{
    batches::to_tensor,
    blank::is_blank,
    exchange::references,
    execute::{table_of, Blocks, Order},
    owned,
    plan::{columns_of_all, with_one_schema, Demand, Prepared},
    table::{concat, Needed},
    write::write,
    Batches, Error, Output, RecordBatch, Result, Written,
};

/// The number of rows that [`Dataset::rows`] converts at a time.
const CONVERTED_ROWS: usize = 4_096;

fn rows_of<T: DeserializeOwned>(batch: RecordBatch) -> Result<Vec<T>> {
    serde_arrow::from_record_batch(&batch)
        .map_err(|error| Error::Invalid(format!("a row is no {}: {error}", std::any::type_name::<T>())))
}

impl Dataset {
    pub(crate) fn blocks(&self, order: Order) -> Result<Blocks> {
        let demand = self.demand(Needed::All);
        let Prepared { start, .. } = self.prepare(&demand)?;
        let plan = start()?;
        let needs_digest = false;
        let blocks = Blocks::new(plan, self.limits, order, needs_digest)?;
        Ok(blocks.keeping(demand.keepers))
    }

    /// Runs the pipeline, and keeps its blocks in the object store. Several epochs or branches can then read them without another run.
    ///
    /// # Errors
    /// The first error of a file, a step or a function.
    pub fn materialize(&self) -> Result<Self> {
        self.materialized(&self.demand(Needed::All))
    }

    fn materialized(&self, demand: &Demand) -> Result<Self> {
        Attempts::of(self).run(|dataset| dataset.try_materialize(demand))
    }

    fn try_materialize(&self, demand: &Demand) -> Result<Self> {
        let prepared = self.prepare(demand)?;
        let plan = (prepared.start)()?;
        // A plan has no estimate of its blocks if a function must get each block whole.
        let may_divide = plan.blocks.is_some();
        let needs_digest = false;
        let blocks = Blocks::new(plan, self.limits, Order::AsCompleted, needs_digest)?.all(Ok)?;
        let blocks = with_one_schema(blocks, self.limits)?;
        let columns = columns_of_all(&blocks)?;
        let empty_of_blocks = columns.map(|columns| columns.empty().clone()).filter(|empty| !is_blank(empty));
        let empty = prepared.empty.or(empty_of_blocks);
        let source = Source::Blocks { blocks: references(blocks), empty, may_divide, keepers: demand.keepers.clone() };
        Ok(Self { limits: self.limits, ..Self::of(source) })
    }

    /// Up to `rows` rows from the start of the dataset. Unlike `limit`, it does not compute a large join in full.
    fn head(&self, rows: u64) -> Result<RecordBatch> {
        let mut whole = self.clone();
        // The stage is not added to a sort: `limit` chooses the best rows of a sort only if no stage follows the sort.
        if !matches!(*self.source, Source::Sort(..)) {
            whole.stages.push(Stage::NeedsAll);
        }
        whole.limit(rows).collect()
    }

    /// Divides the dataset into the first `share` of its rows and the remaining rows. It [materializes](Self::materialize) the dataset.
    ///
    /// ```
    /// use actinic_data::Dataset;
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "id\n1\n2\n3\n4\n5\n")?;
    ///
    /// let (train, test) = Dataset::read_csv(&file).shuffle(7).split(0.8)?;
    /// assert_eq!(train.count()?, 4);
    /// assert_eq!(test.count()?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// [Shuffle](Self::shuffle) the dataset first to get a training set and a test set: `shuffle(seed).split(0.8)`.
    ///
    /// # Errors
    /// As [`Dataset::materialize`], and if `share` is not between 0 and 1.
    pub fn split(&self, share: f64) -> Result<(Self, Self)> {
        if !(0.0..=1.0).contains(&share) {
            return Err(Error::Invalid(format!("the share {share} of a split is not from 0 to 1")));
        }
        let whole = self.materialized(&Demand { keeps_order: true, ..self.demand(Needed::All) })?;
        let count = whole.count()?;
        let first_rows = (count as f64 * share).round() as u64;
        Ok((whole.clone().limit(first_rows), whole.skip(first_rows)))
    }

    /// The names and types of the columns. After one of your functions, they are taken from the first block that has rows.
    ///
    /// # Errors
    /// As [`Dataset::materialize`].
    pub fn schema(&self) -> Result<SchemaRef> {
        match Attempts::of(self).run(|dataset| dataset.prepare(&dataset.demand(Needed::All)))?.empty {
            Some(empty) => Ok(empty.schema()),
            None => Ok(self.head(1)?.schema()),
        }
    }

    /// Prints the first rows as a table.
    ///
    /// # Errors
    /// As [`Dataset::materialize`].
    pub fn show(&self, rows: u64) -> Result<()> {
        let table = self.head(rows)?.into_inner();
        let text = arrow::util::pretty::pretty_format_batches_with_schema(table.schema(), &[table])?;
        let text = text.to_string();
        // Control characters are replaced, so that a value cannot send commands to the terminal.
        println!("{}", text.replace(|letter: char| letter.is_control() && letter != '\n', "\u{fffd}"));
        Ok(())
    }

    /// Runs the pipeline, and iterates over batches of `rows` rows; the last one can be smaller. Blocks start only as fast as the program
    /// reads.
    ///
    /// ```
    /// use actinic_data::Dataset;
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
    ///
    /// let mut sizes = Vec::new();
    /// for batch in Dataset::read_csv(&file).batches(2)? {
    ///     let batch = batch?;
    ///     sizes.push(batch.num_rows());
    /// }
    /// assert_eq!(sizes, [2, 1]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`Dataset::materialize`]. The iterator gives the errors that occur later. All batches have one schema, so the iterator also fails
    /// if a function gives a column a wider type in a later block.
    pub fn batches(&self, rows: usize) -> Result<Batches> {
        let may_widen = false;
        self.stream(rows, may_widen)
    }

    fn stream(&self, rows: usize, may_widen: bool) -> Result<Batches> {
        if rows == 0 {
            return Err(Error::Invalid("a batch needs one row or more".to_owned()));
        }
        Batches::new(&self.clone().progress(false), rows, may_widen)
    }

    /// Runs the pipeline, and iterates over its rows as structs. Each field gets the column with its name.
    ///
    /// ```
    /// use actinic_data::Dataset;
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Trip {
    ///     city: String,
    ///     km: i64,
    /// }
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
    ///
    /// let mut km_in_oslo = 0;
    /// for trip in Dataset::read_csv(&file).rows::<Trip>()? {
    ///     let trip = trip?;
    ///     if trip.city == "Oslo" {
    ///         km_in_oslo += trip.km;
    ///     }
    /// }
    /// assert_eq!(km_in_oslo, 8);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A date or a time needs a `cast` to text or a number.
    ///
    /// # Errors
    /// As [`Dataset::batches`]. The iterator also fails for a row that does not fit `T`.
    pub fn rows<T: DeserializeOwned>(&self) -> Result<impl Iterator<Item = Result<T>> + use<T>> {
        let may_widen = true;
        let batches = self.stream(CONVERTED_ROWS, may_widen)?;
        Ok(batches.flat_map(|batch| match batch.and_then(rows_of::<T>) {
            Ok(rows) => rows.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        }))
    }

    /// Runs the pipeline, and iterates over batches of these columns as matrices of the shape `[rows, columns]`.
    ///
    /// ```
    /// use actinic_data::Dataset;
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "x,y\n1,2\n2,4\n3,6\n")?;
    ///
    /// // Each epoch of a training reads the same blocks in another order.
    /// let samples = Dataset::read_csv(&file).materialize()?;
    /// for epoch in 0..2 {
    ///     for batch in samples.clone().shuffle(epoch).tensors(["x", "y"], 2)? {
    ///         let batch = batch?;
    ///         assert_eq!(batch.shape()[1], 2);
    ///         assert!(batch.as_slice().chunks(2).all(|row| row[1] == 2.0 * row[0]));
    ///     }
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A null becomes NaN. An integer that an `f32` cannot hold is an error; `cast` it to a float first. A column of lists of equal length, such as embeddings, gives one matrix
    /// column for each list element.
    ///
    /// Take features and labels from one call, since a `join` gives its rows in any order.
    ///
    /// # Errors
    /// As [`Dataset::batches`], and if a column has no numbers.
    pub fn tensors<C: IntoIterator<Item: AsRef<str>>>(
        &self,
        columns: C,
        rows: usize,
    ) -> Result<impl Iterator<Item = Result<Tensor<f32>>> + Send + use<C>> {
        let names = owned(columns);
        let may_widen = true;
        let batches = self.clone().select(&names).stream(rows, may_widen)?;
        Ok(batches.map(move |batch| {
            let batch = batch?;
            to_tensor(&batch, &names)
        }))
    }

    /// Runs the pipeline once, and keeps its rows for the epochs of a training: see [`Samples`](actinic_train::Samples). It needs the
    /// feature `train`.
    ///
    /// # Errors
    /// As [`Dataset::materialize`], and if there is no row.
    #[cfg(feature = "train")]
    pub fn samples(&self) -> Result<actinic_train::Samples> {
        Attempts::of(self).run(Self::try_samples)
    }

    #[cfg(feature = "train")]
    fn try_samples(&self) -> Result<actinic_train::Samples> {
        let mut blocks = self.blocks(Order::OfInputs)?;
        let mut widening = crate::unite::Widening::default();
        let mut writer = actinic_train::SampleWriter::new()?;
        while let Some(table) = blocks.next_table() {
            let table = table?;
            let table = crate::types::unpack(&table)?;
            let table = widening.fit(table)?;
            writer.push(table.into())?;
        }
        writer.finish().ok_or_else(|| Error::Invalid("a training needs rows, and the dataset has none".to_owned()))
    }

    /// Runs the pipeline, and returns all rows as one batch. They must fit into the memory of this process.
    ///
    /// ```
    /// use actinic_data::{
    ///     arrow::{array::AsArray, datatypes::Int64Type},
    ///     Dataset,
    /// };
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
    ///
    /// let trips = Dataset::read_csv(&file).collect()?;
    /// assert_eq!(trips["km"].as_primitive::<Int64Type>().values(), &[3, 8, 5]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`Dataset::materialize`].
    pub fn collect(&self) -> Result<RecordBatch> {
        let tables = Attempts::of(self).run(|dataset| dataset.blocks(Order::AsCompleted)?.all(table_of))?;
        let table = concat(&tables)?;
        Ok(table.into())
    }

    /// Runs the pipeline, and counts its rows.
    ///
    /// # Errors
    /// As [`Dataset::materialize`].
    pub fn count(&self) -> Result<u64> {
        let no_columns: [&str; 0] = [];
        let count = |dataset: &Self| dataset.blocks(Order::AsCompleted)?.map(|block| Ok(block?.stats.rows)).sum();
        Attempts::of(&self.clone().select(no_columns)).run(count)
    }

    /// Runs the pipeline, and writes its rows into a folder, as the [`Output`] says.
    ///
    /// ```
    /// use actinic_data::{Dataset, Error, Output};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let folder = tempfile::tempdir()?;
    /// let input = folder.path().join("trips.csv");
    /// let output = folder.path().join("trips");
    /// std::fs::write(&input, "city,km\nOslo,3\nRome,8\nOslo,5\n")?;
    ///
    /// let trips = Dataset::read_csv(&input);
    /// let written = trips.write(Output::json_lines(&output).file_rows(2))?;
    /// assert_eq!(written.rows, 3);
    /// assert_eq!(written.files, 2);
    ///
    /// // Only `append` and `overwrite` change a complete output.
    /// let again = trips.write(Output::json_lines(&output));
    /// assert!(matches!(again, Err(Error::Complete(_))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// Each block that has rows becomes a file `part-…`, and all files are committed at once. Readers see the last committed write. Other
    /// tools should wait for the file `_SUCCESS`, which is absent while a write is unfinished.
    ///
    /// After a crash or an error, the same call writes only the missing files. No row is then missing or written twice. If the input files,
    /// the built-in steps or the block size have changed, the write starts from the beginning.
    ///
    /// If the pipeline has your own functions, the write resumes only in the same executable, with the same arguments of their calls, and
    /// if the first block gives the same file again. To see the arguments, it calls each closure once more; the tasks of that call do not run.
    ///
    /// Steps before a step on all rows run again in full. `Written::rows` counts only the rows of this run.
    ///
    /// All files of a write have the same types. If a function widens a column in a later block, the earlier Parquet files are written
    /// again.
    ///
    /// # Errors
    /// As [`Dataset::materialize`]. The write also fails if:
    ///
    /// - the folder has other files, or has a complete output that the write may not extend or replace;
    /// - another run writes to the same local folder;
    /// - the dataset reads the folder;
    /// - a function or its arguments have changed since the run that is resumed.
    pub fn write(&self, output: Output) -> Result<Written> {
        Attempts::of(self).run(|dataset| write(dataset, &output))
    }

    /// [Writes](Self::write) Parquet, with Snappy compression.
    ///
    /// # Errors
    /// As [`Dataset::write`].
    pub fn write_parquet(&self, folder: impl AsRef<Path>) -> Result<Written> {
        self.write(Output::parquet(folder))
    }

    /// [Writes](Self::write) CSV, with a header in each file.
    ///
    /// # Errors
    /// As [`Dataset::write`].
    pub fn write_csv(&self, folder: impl AsRef<Path>) -> Result<Written> {
        self.write(Output::csv(folder))
    }

    /// [Writes](Self::write) JSON lines.
    ///
    /// # Errors
    /// As [`Dataset::write`].
    pub fn write_json_lines(&self, folder: impl AsRef<Path>) -> Result<Written> {
        self.write(Output::json_lines(folder))
    }
}
