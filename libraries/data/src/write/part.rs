//! `Part`: the files of one block.

use std::collections::BTreeMap;

use arrow::{
    datatypes::{Schema, SchemaRef},
    util::display::{ArrayFormatter, FormatOptions},
};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde::{Deserialize, Serialize};

use super::{encode::encode, fit::fitted, partition::push_folder, Compression, Format, Shape};
use crate::{
    manifest::{TableColumns, NULL_PARTITION},
    op::Op,
    store::{concurrently, Location, Stamp},
    table::{column, concat, conform, take_rows},
    Error, Result, Table,
};

const PARTITIONS_MAX: usize = 10_000;

/// How a user starts the unfinished write with this prefix from its beginning.
pub(super) fn start_again(prefix: &str) -> String {
    format!("remove its files `{prefix}*`, also from its partitions")
}

/// The position of a file among the files of its block.
struct Position {
    index: usize,
    files: usize,
}

impl Position {
    const ONLY_FILE: Self = Self { index: 0, files: 1 };
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Part {
    folder: Location,
    format: Format,
    shape: Shape,
    /// The columns of the earlier files, if this is an append.
    earlier: TableColumns,
    prefix: String,
    block: u64,
    /// Whether an earlier run has written this block. The block's files are then compared with the new content, and not written again.
    is_written: bool,
}

impl Part {
    pub(super) fn new(folder: Location, format: Format, shape: Shape, earlier: TableColumns) -> Result<Self> {
        if let Some(name) = shape.partitions.iter().find(|name| name.is_empty() || name.starts_with(['.', '_'])) {
            return Err(Error::Invalid(format!("readers would skip the folders of the column `{name}`; rename it")));
        }
        if shape.compression == Some(Compression::Snappy) && format != Format::Parquet {
            return Err(Error::Invalid("only Parquet can be compressed with Snappy".to_owned()));
        }
        if shape.escapes_formulas && format != Format::Csv {
            return Err(Error::Invalid("`for_spreadsheets` needs CSV".to_owned()));
        }
        let part = Self { folder, format, shape, earlier, prefix: String::new(), block: 0, is_written: false };
        part.check_columns(&Schema::empty())?;
        Ok(part)
    }

    /// Fails if files with these columns would not form one table with the earlier files.
    fn check_columns(&self, schema: &Schema) -> Result<()> {
        let own = TableColumns::of_write(schema, &self.shape.partitions);
        self.earlier.with(&own, self.format == Format::Parquet).map_err(|reason| self.folder.error(reason))?;
        Ok(())
    }

    pub(super) fn with_prefix(self, prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), ..self }
    }

    pub(super) fn of_block(&self, block: u64) -> Self {
        Self { block, ..self.clone() }
    }

    pub(super) fn compared(self) -> Self {
        Self { is_written: true, ..self }
    }

    pub(super) fn ending(&self) -> &'static str {
        match (self.format, self.shape.compression) {
            (Format::Parquet, _) => "parquet",
            (Format::Csv, Some(Compression::Gzip)) => "csv.gz",
            (Format::Csv, Some(Compression::Zstd)) => "csv.zst",
            (Format::Csv, _) => "csv",
            (Format::JsonLines, Some(Compression::Gzip)) => "jsonl.gz",
            (Format::JsonLines, Some(Compression::Zstd)) => "jsonl.zst",
            (Format::JsonLines, _) => "jsonl",
        }
    }

    /// Converts the rows to the columns of the table to which they are appended.
    pub(crate) fn fitted(&self, table: &Table) -> Result<Table> {
        let has_earlier_columns = self.earlier.all().next().is_some();
        if !has_earlier_columns {
            return Ok(table.clone());
        }
        fitted(table, &self.earlier, self.format == Format::Parquet).map_err(|error| self.folder.error(error))
    }

    /// The table without its partition columns, as it is stored in the files.
    pub(super) fn stored(&self, table: &Table) -> Result<Table> {
        // `Op::Drop` ignores the second table.
        let stored = Op::Drop(self.shape.partitions.clone()).apply(table, table)?;
        self.check_columns(table.schema_ref())?;
        if stored.num_columns() == 0 {
            return Err(Error::Invalid("a file needs a column, besides those of `partition_by`".to_owned()));
        }
        Ok(stored)
    }

    /// Fails if files with these columns cannot be written.
    pub(super) fn check(&self, empty: &Table) -> Result<()> {
        let fitted = self.fitted(empty)?;
        let stored = self.stored(&fitted)?;
        encode(&stored, self.format, &self.shape)?;
        Ok(())
    }

    /// The rows of each partition, by the path of the partition's folder. The path ends with a slash, or is empty without partitions.
    fn partitions(&self, table: &Table) -> Result<BTreeMap<String, Table>> {
        let stored = self.stored(table)?;
        if self.shape.partitions.is_empty() {
            return Ok([(String::new(), stored)].into());
        }
        let mut paths = vec![String::new(); table.num_rows()];
        for name in &self.shape.partitions {
            let values = column(table, name)?;
            let texts = ArrayFormatter::try_new(&values, &FormatOptions::default())?;
            let nulls = values.logical_nulls();
            for (row, path) in paths.iter_mut().enumerate() {
                let is_null = nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
                let value = if is_null { NULL_PARTITION.to_owned() } else { texts.value(row).try_to_string()? };
                push_folder(path, name, &value)?;
            }
        }
        let mut rows_by_path = BTreeMap::<String, Vec<u32>>::new();
        for (path, row) in paths.into_iter().zip(0..) {
            rows_by_path.entry(path).or_default().push(row);
        }
        let count = rows_by_path.len();
        if count > PARTITIONS_MAX {
            let reason = format!("a block has {count} values of `partition_by`, and {PARTITIONS_MAX} are allowed");
            return Err(Error::Invalid(reason));
        }
        let mut partitions = BTreeMap::new();
        for (path, rows) in rows_by_path {
            let table = take_rows(&stored, &rows.into())?;
            partitions.insert(path, table);
        }
        Ok(partitions)
    }

    /// Writes one file, or only compares it if the block `is_written`. Returns the file's path below the folder.
    fn write_file(&self, partition: &str, position: Position, table: &Table) -> Result<String> {
        let Position { index, files } = position;
        let numbering = if files > 1 { format!("-{:05}-of-{files}", index + 1) } else { String::new() };
        let path = format!("{partition}{}{:08}{numbering}.{}", self.prefix, self.block, self.ending());
        let file = self.folder.join(&path);
        let content = encode(table, self.format, &self.shape).map_err(|error| file.error(error))?;
        if !self.is_written {
            file.put(content)?;
            return Ok(path);
        }
        let earlier = file.read()?;
        let is_unchanged = earlier.is_some_and(|earlier| earlier == content);
        if !is_unchanged {
            return Err(self.changed());
        }
        Ok(path)
    }

    fn changed(&self) -> Error {
        self.folder.error(format!(
            "a function gives other rows than in the earlier run. To start again, {}. To keep these files, use `resume_unchecked`",
            start_again(&self.prefix)
        ))
    }

    /// Writes [fitted](Self::fitted) rows. Returns the paths of the files.
    pub(crate) fn write(&self, table: &Table) -> Result<Vec<String>> {
        if table.num_rows() == 0 && !self.is_written {
            return Ok(Vec::new());
        }
        let rows_max = self.shape.file_rows.unwrap_or(usize::MAX);
        let partitions = self.partitions(table)?;
        let mut files = Vec::new();
        for (path, partition) in &partitions {
            for start in (0..partition.num_rows()).step_by(rows_max) {
                let index = files.len();
                let rows = partition.slice(start, rows_max.min(partition.num_rows() - start));
                files.push((index, path, rows));
            }
        }
        // An earlier release also wrote a file for a block without rows, so the empty block is compared with that file.
        if files.is_empty() && self.is_written {
            let stored = self.stored(table)?;
            self.write_file("", Position::ONLY_FILE, &stored)?;
        }
        concurrently(&files, |(index, path, rows)| {
            let position = Position { index: *index, files: files.len() };
            self.write_file(path, position, rows)
        })
    }

    /// Replaces a Parquet file by a file with the same rows and with this schema.
    pub(crate) fn retype(&self, file: &Stamp, schema: SchemaRef) -> Result<()> {
        let content = file.read(0..file.bytes)?;
        let builder = ParquetRecordBatchReaderBuilder::try_new(content).map_err(|error| file.error(error))?;
        let reader = builder.build().map_err(|error| file.error(error))?;
        let batches = reader.collect::<Result<Vec<_>, _>>()?;
        let table = concat(&batches)?;
        // Only the concatenated rows need to stay in memory.
        drop(batches);
        let table = conform(&table, schema)?;
        let content = encode(&table, self.format, &self.shape)?;
        file.location.put(content)
    }

    /// Writes one file without rows, with all columns.
    pub(super) fn write_columns(&self, empty: &Table) -> Result<String> {
        self.write_file("", Position::ONLY_FILE, empty)
    }
}
