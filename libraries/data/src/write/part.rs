//! `Part`: the files of one block.
//!
//! Their names are `part-[wWRITE-HASH-]BLOCK[-FILE-of-FILES].ENDING`. So the names alone show whether all files of a block exist.

use std::collections::BTreeMap;

use arrow::{
    datatypes::Schema,
    util::display::{ArrayFormatter, FormatOptions},
};
use percent_encoding::{utf8_percent_encode, AsciiSet, NON_ALPHANUMERIC};
use serde::{Deserialize, Serialize};

use super::{encode::encode, Compression, Format, Shape};
use crate::{
    op::Op,
    read::{parquet_columns, partitions},
    store::{concurrently, Entry, Location},
    table::{column, take_rows},
    types::{plain_type, wider},
    Error, RecordBatch, Result, Table,
};

/// Hive's name for the folder of null.
pub(crate) const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";
pub(super) const REMEDY: &str = "choose another folder to start again, or keep these files with `resume_unchecked`";
const PARTITIONS_MAX: usize = 10_000;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The parsed name of a file.
pub(super) struct Name<'a> {
    /// All before the number of the block.
    pub(super) prefix: &'a str,
    pub(super) write: u64,
    pub(super) block: u64,
    /// The number of files of its block.
    pub(super) files: u64,
}

impl<'a> Name<'a> {
    /// The first local write has neither its number nor a hash in its names.
    pub(super) fn prefix(write: u64, hash: Option<u128>) -> String {
        hash.map_or_else(|| "part-".to_owned(), |hash| format!("part-w{write:06}-{:08x}-", hash as u32))
    }

    pub(super) fn parse(name: &'a str) -> Option<Self> {
        let (stem, _) = name.split_once('.')?;
        let rest = stem.strip_prefix("part-")?;
        let (write, rest) = match rest.strip_prefix('w') {
            Some(rest) => {
                rest.split_once('-').and_then(|(write, rest)| Some((write.parse().ok()?, rest.split_once('-')?.1)))?
            }
            None => (0, rest),
        };
        let (block, files) = match rest.split('-').collect::<Vec<_>>()[..] {
            [block] => (block, 1),
            [block, _, "of", files] => (block, files.parse().ok()?),
            _ => return None,
        };
        (block.len() >= 8).then_some(Self {
            prefix: &stem[..stem.len() - rest.len()],
            write,
            block: block.parse().ok()?,
            files,
        })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Part {
    folder: Location,
    format: Format,
    shape: Shape,
    /// The columns of the files that it is appended to.
    earlier: Option<RecordBatch>,
    prefix: String,
    block: u64,
    /// Whether an earlier run has written it. It is only compared then.
    is_written: bool,
}

impl Part {
    pub(super) fn new(folder: Location, format: Format, shape: Shape) -> Result<Self> {
        let refusal = match shape.partitions.iter().find(|name| name.is_empty() || name.starts_with(['.', '_'])) {
            Some(name) => format!("readers would skip the folders of the column `{name}`; rename it"),
            None if shape.compression == Some(Compression::Snappy) && format != Format::Parquet => {
                "only Parquet can be compressed with Snappy".to_owned()
            }
            None if shape.escapes_formulas && format != Format::Csv => "`for_spreadsheets` needs CSV".to_owned(),
            None => {
                return Ok(Self {
                    folder,
                    format,
                    shape,
                    earlier: None,
                    prefix: String::new(),
                    block: 0,
                    is_written: false,
                })
            }
        };
        Err(Error::Invalid(refusal))
    }

    /// For a write that keeps these files. The folder must stay one table.
    pub(super) fn beside(self, files: &[Entry]) -> Result<Self> {
        let tables: Vec<&Entry> = files.iter().filter(|file| file.name.contains(self.kind())).collect();
        let keys = |file: &&Entry| partitions(&file.name).into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        // A write without rows has one file outside of the partitions.
        let earlier = tables.iter().map(keys).max_by_key(Vec::len).filter(|keys| *keys != self.shape.partitions);
        if let Some(keys) = earlier.filter(|keys| !keys.is_empty() || tables.len() > 1) {
            return Err(self
                .folder
                .error(format!("its files have the partitions {keys:?}; give `partition_by` the same")));
        }
        if self.format != Format::Parquet {
            return Ok(self);
        }
        let (fields, _) = parquet_columns(&tables.iter().map(|file| &file.stamp).collect::<Vec<_>>(), &|_| false)?;
        Ok(Self { earlier: Some(Table::new_empty(Schema::new(fields).into()).into()), ..self })
    }

    /// The ending without that of a compression.
    fn kind(&self) -> &'static str {
        match self.format {
            Format::Csv => ".csv",
            Format::JsonLines => ".json",
            Format::Parquet => ".parquet",
        }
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

    /// The columns that stay in the files.
    fn stored(&self, table: &Table) -> Result<Table> {
        let stored = Op::Drop(self.shape.partitions.clone()).apply(table, table)?;
        for field in stored.schema_ref().fields() {
            let earlier = self.earlier.as_ref().and_then(|earlier| earlier.column_by_name(field.name()));
            let (name, found) = (field.name(), plain_type(field.data_type()));
            if let Some(earlier) = earlier.map(|of| of.data_type()).filter(|earlier| wider(earlier, &found).is_none()) {
                let advice = "use `Files::column_type`, or `cast` it";
                return Err(self
                    .folder
                    .error(format!("its column `{name}` has the type {earlier}, and not {found}; {advice}")));
            }
        }
        match stored.num_columns() {
            0 => Err(Error::Invalid("a file needs a column, besides those of `partition_by`".to_owned())),
            _ => Ok(stored),
        }
    }

    /// Fails if files with these columns cannot be written.
    pub(super) fn check(&self, empty: &Table) -> Result<()> {
        encode(&self.stored(empty)?, self.format, &self.shape).map(drop)
    }

    /// The rows of each folder, by its path with the last slash.
    fn partitions(&self, table: &Table) -> Result<BTreeMap<String, Table>> {
        let stored = self.stored(table)?;
        if self.shape.partitions.is_empty() {
            return Ok([(String::new(), stored)].into());
        }
        let mut paths = vec![String::new(); table.num_rows()];
        for name in &self.shape.partitions {
            let values = column(table, name)?;
            let (texts, nulls) = (ArrayFormatter::try_new(&values, &FormatOptions::default())?, values.logical_nulls());
            for (row, path) in paths.iter_mut().enumerate() {
                let is_null = nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
                let value = if is_null { NULL_PARTITION.to_owned() } else { texts.value(row).try_to_string()? };
                path.extend(
                    utf8_percent_encode(name, ESCAPED)
                        .chain(["="])
                        .chain(utf8_percent_encode(&value, ESCAPED))
                        .chain(["/"]),
                );
            }
        }
        let mut rows = BTreeMap::<String, Vec<u32>>::new();
        paths.into_iter().zip(0..).for_each(|(path, row)| rows.entry(path).or_default().push(row));
        if rows.len() > PARTITIONS_MAX {
            let reason =
                format!("a block has {} values of `partition_by`, and {PARTITIONS_MAX} are allowed", rows.len());
            return Err(Error::Invalid(reason));
        }
        rows.into_iter().map(|(path, rows)| Ok((path, take_rows(&stored, &rows.into())?))).collect()
    }

    fn write_file(&self, path: &str, (number, files): (usize, usize), table: &Table) -> Result<()> {
        let count = if files > 1 { format!("-{:05}-of-{files}", number + 1) } else { String::new() };
        let file = self.folder.join(&format!("{path}{}{:08}{count}.{}", self.prefix, self.block, self.ending()));
        let content = encode(table, self.format, &self.shape).map_err(|error| file.error(error))?;
        if !self.is_written {
            return file.put(content);
        }
        match file.read()?.is_some_and(|earlier| earlier == content) {
            true => Ok(()),
            false => Err(self.changed()),
        }
    }

    fn changed(&self) -> Error {
        self.folder.error(format!("a function gives other rows than in the earlier run; {REMEDY}"))
    }

    /// Returns the number of files.
    pub(crate) fn write(&self, table: &Table) -> Result<u64> {
        let size = self.shape.file_rows.unwrap_or(usize::MAX);
        let partitions = self.partitions(table)?;
        let files = partitions.iter().flat_map(|(path, table)| {
            (0..table.num_rows()).step_by(size).map(move |at| (path, table.slice(at, size.min(table.num_rows() - at))))
        });
        let files: Vec<_> = files.enumerate().collect();
        // An earlier release also wrote a file for a block without rows.
        if files.is_empty() && self.is_written {
            self.write_file("", (0, 1), &self.stored(table)?)?;
        }
        concurrently(&files, |(number, (path, table))| self.write_file(path, (*number, files.len()), table))?;
        Ok(files.len() as u64)
    }

    /// Writes one file without rows, with all columns.
    pub(super) fn write_columns(&self, empty: &Table) -> Result<()> {
        self.write_file("", (0, 1), empty)
    }
}
