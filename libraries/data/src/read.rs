//! Divides files into *splits*, which tasks read with the readers of `arrow` and `parquet`.
//!
//! The splits depend only on the files and on the block size, so a run that resumes gets the same ones.

mod infer;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{Read, Seek, SeekFrom},
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::UNIX_EPOCH,
};

use arrow::{
    array::{new_null_array, AsArray},
    datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit},
};
use csv_core::ReadFieldResult;
use parquet::arrow::{
    arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder},
    ProjectionMask,
};
use serde::{Deserialize, Serialize};

use crate::{
    tasks::{concat, describe},
    types::{cast, fits, fixed_bytes, map_columns, plain_type},
    Error, RecordBatch, Result, Table,
};

/// The rows that a text reader decodes at a time.
const DECODED_ROWS: usize = 8_192;
/// The longest record of a text file.
const RECORD_BYTES_MAX: u64 = 1 << 30;

/// How CSV files are read. The quote is `"`, and an empty field is null.
#[derive(Clone, Debug)]
pub struct CsvOptions {
    /// The default is `,`.
    pub delimiter: u8,
    /// Whether the first line of each file has the names of the columns; the default. Otherwise they are `column_1` and so on.
    pub has_header: bool,
    /// The names and types of the columns. By default they are inferred from the first 10,000 rows.
    pub schema: Option<SchemaRef>,
}

impl Default for CsvOptions {
    fn default() -> Self {
        Self { delimiter: b',', has_header: true, schema: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Format {
    Csv { delimiter: u8, has_header: bool },
    JsonLines,
    Parquet,
}

#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) path: PathBuf,
    pub(crate) format: Format,
    pub(crate) schema: Option<SchemaRef>,
}

/// One version of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    path: PathBuf,
    bytes: u64,
    modified_ns: u64,
}

impl Stamp {
    fn of(path: &Path) -> Result<Self> {
        let metadata = fs::metadata(path).map_err(Error::of_file(path))?;
        let modified = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        Ok(Self { path: path.to_owned(), bytes: metadata.len(), modified_ns: modified.as_nanos() as u64 })
    }

    fn is_compressed(&self) -> bool {
        self.path.extension().is_some_and(|ending| ["gz", "zst", "bz2", "zip"].iter().any(|packed| ending == *packed))
    }

    fn open(&self) -> Result<File> {
        let missing =
            |error| Error::of_file(&self.path)(format!("{error}; each node needs the files at the same path"));
        let file = File::open(&self.path).map_err(missing)?;
        let changed = || Error::of_file(&self.path)("it has changed while the pipeline runs");
        (Self::of(&self.path)?.bytes == self.bytes).then_some(file).ok_or_else(changed)
    }

    /// The footer of a Parquet file. The last one is kept, since most tasks of a process read the same file.
    fn footer(&self) -> Result<ArrowReaderMetadata> {
        static LAST: Mutex<Option<(Stamp, ArrowReaderMetadata)>> = Mutex::new(None);
        let last = || LAST.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, footer)) = last().as_ref().filter(|(stamp, _)| stamp == self) {
            return Ok(footer.clone());
        }
        let footer = ArrowReaderMetadata::load(&self.open()?, ArrowReaderOptions::new())
            .and_then(with_wide_int96)
            .map_err(Error::of_file(&self.path))?;
        *last() = Some((self.clone(), footer.clone()));
        Ok(footer)
    }
}

/// Reads the times of Spark and Hive in microseconds. In nanoseconds, years such as 9999 would wrap around.
fn with_wide_int96(footer: ArrowReaderMetadata) -> parquet::errors::Result<ArrowReaderMetadata> {
    let mut fields = footer.schema().fields().to_vec();
    for (field, stored) in fields.iter_mut().zip(footer.parquet_schema().root_schema().get_fields()) {
        let is_int96 = stored.is_primitive() && stored.get_physical_type() == parquet::basic::Type::INT96;
        if let (true, DataType::Timestamp(TimeUnit::Nanosecond, zone)) = (is_int96, field.data_type()) {
            *field =
                Arc::new(Field::clone(field).with_data_type(DataType::Timestamp(TimeUnit::Microsecond, zone.clone())));
        }
    }
    if fields[..] == footer.schema().fields()[..] {
        return Ok(footer);
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(footer.metadata().clone(), options)
}

/// The part of a file that becomes one block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Split {
    file: Stamp,
    format: Format,
    /// Bytes of a text file. For Parquet, rows from the start of the first row group.
    range: Range<u64>,
    row_groups: Vec<usize>,
    /// Without rows.
    schema: RecordBatch,
    columns: Vec<usize>,
}

impl Files {
    /// The file, or the files in the folder and below it, in the order of their names. Those that begin with `.` or `_` are left out.
    pub(crate) fn list(&self) -> Result<Vec<Stamp>> {
        let root = local(&self.path)?.canonicalize().map_err(Error::of_file(&self.path))?;
        let (mut files, mut open, mut seen) = (Vec::new(), vec![root], BTreeSet::new());
        while let Some(path) = open.pop() {
            if !path.is_dir() {
                files.push(Stamp::of(&path)?);
            } else if seen.insert(path.canonicalize().map_err(Error::of_file(&path))?) {
                crate::write::check_complete(&path)?;
                let entries = fs::read_dir(&path)
                    .and_then(Iterator::collect::<Result<Vec<_>, _>>)
                    .map_err(Error::of_file(&path))?;
                let is_visible = |entry: &&fs::DirEntry| !entry.file_name().to_string_lossy().starts_with(['.', '_']);
                open.extend(entries.iter().filter(is_visible).map(fs::DirEntry::path));
            }
        }
        files.sort_by(|a, b| a.path.cmp(&b.path));
        (!files.is_empty()).then_some(files).ok_or_else(|| Error::of_file(&self.path)("the folder has no files"))
    }

    /// The splits of the files, one at least for each. `needed` are the columns that later steps use.
    pub(crate) fn splits(
        &self,
        files: Vec<Stamp>,
        needed: Option<&BTreeSet<String>>,
        block_bytes: u64,
    ) -> Result<impl Iterator<Item = Result<Split>> + Send + use<>> {
        if let Some(file) = files.iter().find(|file| self.format != Format::Parquet && file.is_compressed()) {
            return Err(Error::of_file(&file.path)("compressed text files cannot be read; unpack it"));
        }
        let is_needed = |name: &str| needed.is_none_or(|needed| needed.contains(name));
        let schema = self.schema.clone().map_or_else(|| infer::schema(&files, self.format, is_needed), Ok)?;
        let columns: Vec<usize> = (0..schema.fields().len()).filter(|at| is_needed(schema.field(*at).name())).collect();
        let (format, schema) = (self.format, RecordBatch::from(Table::new_empty(schema)));
        Ok(files.into_iter().flat_map(move |file| -> Box<dyn Iterator<Item = Result<Split>> + Send> {
            let whole = Split::before(file, format, &schema, &columns);
            if format != Format::Parquet {
                return Box::new(whole.of_text(block_bytes));
            }
            match whole.of_parquet(block_bytes) {
                Ok(splits) => Box::new(splits.into_iter().map(Ok)),
                Err(error) => Box::new(std::iter::once(Err(error))),
            }
        }))
    }
}

/// Refuses a URL, which the file system would take for a relative path. The syntax of a scheme is that of RFC 3986, section 3.1.
pub(crate) fn local(path: &Path) -> Result<&Path> {
    let is_scheme = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.".contains(letter))
    };
    match path.to_string_lossy().split_once(":/") {
        // Without the rest of the URL, which can contain a password.
        Some((scheme, _)) if is_scheme(scheme) => Err(Error::File {
            path: format!("{scheme}://…").into(),
            reason: format!("the scheme `{scheme}` is not supported; give a path that all nodes have mounted"),
        }),
        _ => Ok(path),
    }
}

fn csv_format(delimiter: u8, has_header: bool) -> arrow::csv::reader::Format {
    arrow::csv::reader::Format::default().with_delimiter(delimiter).with_header(has_header)
}

/// The end of the last complete record in `text`, which begins with a record.
fn last_record_end(text: &[u8], format: Format) -> Option<usize> {
    let delimiter = match format {
        Format::Csv { delimiter, .. } if text.contains(&b'"') => delimiter,
        _ => return text.iter().rposition(|byte| *byte == b'\n').map(|at| at + 1),
    };
    // A quoted field can contain the end of a line.
    let (mut reader, mut ignored) = (csv_core::ReaderBuilder::new().delimiter(delimiter).build(), [0; 4_096]);
    let (mut at, mut end) = (0, None);
    while at < text.len() {
        let (result, read, _) = reader.read_field(&text[at..], &mut ignored);
        at += read;
        if result == (ReadFieldResult::Field { record_end: true }) {
            end = Some(at);
        }
    }
    end
}

/// Whether a conversion would lose a time of day, or the leading zeros of a postal code.
fn is_cut(text: &str, to: &DataType) -> bool {
    match to {
        DataType::Date32 => text.contains(':'),
        _ => text.len() > 1 && text.starts_with(['0', '+']),
    }
}

/// Replaces each escaped surrogate pair in JSON by its character. Before version 60.3, Arrow decodes those of even planes wrongly.
fn without_surrogates(json: String) -> String {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let pair = |at| char::decode_utf16([unit(at)?, unit(at + 6)?]).next()?.ok().filter(|found| found.len_utf16() == 2);
    let (mut plain, mut copied, mut escape_end) = (String::new(), 0, 0);
    for (at, _) in json.match_indices('\\') {
        if at < escape_end {
            continue;
        }
        escape_end = at + 2;
        if let Some(character) = pair(at) {
            plain.push_str(&json[copied..at]);
            plain.push(character);
            (copied, escape_end) = (at + 12, at + 12);
        }
    }
    if copied == 0 {
        json
    } else {
        plain + &json[copied..]
    }
}

impl Split {
    /// The empty split at the start of a file.
    fn before(file: Stamp, format: Format, schema: &RecordBatch, columns: &[usize]) -> Self {
        Self { file, format, range: 0..0, row_groups: Vec::new(), schema: schema.clone(), columns: columns.to_vec() }
    }

    /// The text of this split. It follows an empty line, unless it starts the file: a reader drops the character U+FEFF at its start.
    fn text(&self) -> Result<impl Read + use<>> {
        let lead: &'static [u8] = if self.range.start > 0 { b"\n" } else { b"" };
        Ok(lead.chain(self.bytes(self.range.clone())?))
    }

    /// The text of this split for the reader of JSON.
    fn json(&self) -> Result<String> {
        let mut json = std::io::read_to_string(self.text()?).map_err(Error::of_file(&self.file.path))?;
        if json.starts_with('\u{feff}') {
            json.remove(0);
        }
        Ok(without_surrogates(json))
    }

    /// The splits of a text file that follow this one.
    fn of_text(&self, block_bytes: u64) -> impl Iterator<Item = Result<Self>> + use<> {
        std::iter::successors(Some(self.next_text(block_bytes)), move |last| {
            let last = last.as_ref().ok().filter(|last| last.range.end < last.file.bytes)?;
            Some(last.next_text(block_bytes))
        })
    }

    fn bytes(&self, range: Range<u64>) -> Result<impl Read + use<>> {
        let mut file = self.file.open()?;
        file.seek(SeekFrom::Start(range.start)).map_err(Error::of_file(&self.file.path))?;
        Ok(file.take(range.end - range.start))
    }

    /// The split of a text file that follows this one.
    fn next_text(&self, block_bytes: u64) -> Result<Self> {
        let (start, mut length) = (self.range.end, block_bytes);
        while self.file.bytes - start > length {
            let mut text = Vec::with_capacity(length as usize);
            self.bytes(start..start + length)?.read_to_end(&mut text).map_err(Error::of_file(&self.file.path))?;
            if let Some(end) = last_record_end(&text, self.format) {
                return Ok(Self { range: start..start + end as u64, ..self.clone() });
            }
            if length >= RECORD_BYTES_MAX {
                return Err(Error::of_file(&self.file.path)(format!(
                    "the record at byte {start} has no end; is a quote not closed?"
                )));
            }
            length *= 2;
        }
        Ok(Self { range: start..self.file.bytes, ..self.clone() })
    }

    /// Joins small row groups, and divides large ones.
    fn of_parquet(&self, block_bytes: u64) -> Result<Vec<Self>> {
        let footer = self.file.footer()?;
        let (expected, found) = (self.schema.schema_ref(), footer.schema());
        let is_alike = |at: &usize| {
            let (expected, found) = (expected.field(*at), found.fields().get(*at));
            found.is_some_and(|found| found.name() == expected.name() && fits(found.data_type(), expected.data_type()))
        };
        if expected.fields().len() != found.fields().len() || !self.columns.iter().all(is_alike) {
            let (expected, found) = (describe(expected), describe(found));
            return Err(Error::of_file(&self.file.path)(format!(
                "it has the columns ({found}), and the first file has ({expected})"
            )));
        }
        let (mut splits, mut open_bytes) = (Vec::<Self>::new(), u64::MAX);
        let row_bytes_min = self.columns.iter().map(|at| fixed_bytes(expected.field(*at).data_type())).sum();
        let is_needed = |leaf: &usize| self.columns.contains(&footer.parquet_schema().get_column_root_idx(*leaf));
        for (index, group) in footer.metadata().row_groups().iter().enumerate() {
            // A dictionary makes a column smaller in the file than in memory.
            let decoded = |leaf: &parquet::file::metadata::ColumnChunkMetaData| {
                leaf.uncompressed_size()
                    .max(8 * leaf.num_values() + leaf.unencoded_byte_array_data_bytes().unwrap_or(0))
            };
            let bytes = (0..group.num_columns())
                .filter(is_needed)
                .map(|leaf| decoded(group.column(leaf)).max(0) as u64)
                .sum::<u64>();
            let rows = group.num_rows().max(0) as u64;
            let bytes = bytes.max(rows.saturating_mul(row_bytes_min));
            if let Some(last) = splits.last_mut().filter(|_| open_bytes.saturating_add(bytes) <= block_bytes) {
                last.row_groups.push(index);
                (last.range.end, open_bytes) = (last.range.end + rows, open_bytes + bytes);
                continue;
            }
            let parts = bytes.div_ceil(block_bytes).clamp(1, rows.max(1));
            let part = |at| Self {
                range: rows * at / parts..rows * (at + 1) / parts,
                row_groups: vec![index],
                ..self.clone()
            };
            splits.extend((0..parts).map(part));
            open_bytes = if parts == 1 { bytes } else { u64::MAX };
        }
        Ok(if splits.is_empty() { vec![self.clone()] } else { splits })
    }

    pub(crate) fn read(&self) -> Result<Table> {
        let convert = |at: usize, values: arrow::array::ArrayRef| {
            let to = &plain_type(self.schema.schema_ref().field(self.columns[at]).data_type());
            let texts = values.as_string_opt::<i32>().filter(|_| *to == DataType::Date32 || to.is_integer());
            match texts.and_then(|texts| texts.iter().flatten().find(|text| is_cut(text, to))) {
                Some(text) => Err(Error::Invalid(format!("{text} is no plain {to}"))),
                None if !to.is_null() => cast(&values, to),
                None if values.logical_null_count() == values.len() => Ok(new_null_array(to, values.len())),
                None => Err(Error::Invalid("it has no type, since its first value comes too late".to_owned())),
            }
        };
        let hint = "names and types come from the first 10,000 rows, unless a schema is given";
        self.decode().and_then(|table| Ok(map_columns(&table, convert)?)).map_err(|error| {
            let reason = match error.downcast::<Error>().map(|error| *error) {
                Ok(Error::Invalid(reason)) => reason,
                Ok(error) => return error,
                Err(error) => error.to_string(),
            };
            match self.format {
                Format::Parquet => Error::of_file(&self.file.path)(reason),
                _ => Error::of_file(&self.file.path)(format!("{}: {reason}; {hint}", self.origin())),
            }
        })
    }

    /// The start of this split, for an error. Arrow counts lines from there.
    fn origin(&self) -> String {
        format!("after byte {}, from which lines are counted", self.range.start)
    }

    /// The schema for a text reader. It would cut a number to an integer in JSON, a time to a date, and any value to null. So these are
    /// decoded as texts.
    fn decoded_schema(&self) -> SchemaRef {
        let may_be_cut = |of: &DataType| {
            matches!(of, DataType::Date32 | DataType::Null) || (of.is_integer() && self.format == Format::JsonLines)
        };
        let decoded = |field: &Arc<Field>| match may_be_cut(field.data_type()) {
            true => Arc::new(Field::clone(field).with_data_type(DataType::Utf8)),
            false => field.clone(),
        };
        Arc::new(Schema::new(self.schema.schema_ref().fields().iter().map(decoded).collect::<Vec<_>>()))
    }

    fn decode(&self) -> Result<Table, Box<dyn std::error::Error>> {
        let (schema, columns) = (self.decoded_schema(), self.columns.clone());
        let projected = Arc::new(schema.project(&columns)?);
        let tables: Result<Vec<Table>, _> = match self.format {
            Format::Csv { delimiter, has_header } => {
                // A header with other names would mean that the columns of the files are mixed up.
                let format = csv_format(delimiter, has_header && self.range.start == 0).with_header_validation(true);
                let reader = arrow::csv::ReaderBuilder::new(schema).with_format(format).with_projection(columns);
                reader.with_batch_size(DECODED_ROWS).build(self.text()?)?.collect()
            }
            Format::JsonLines => {
                // With all columns, a field that the schema lacks is an error, and is not dropped.
                let reader = arrow::json::ReaderBuilder::new(schema).with_strict_mode(true).with_coerce_primitive(true);
                let tables = reader.with_batch_size(DECODED_ROWS).build(std::io::Cursor::new(self.json()?))?;
                tables.map(|table| table?.project(&columns)).collect()
            }
            Format::Parquet => {
                let (footer, rows) = (self.file.footer()?, (self.range.end - self.range.start) as usize);
                let mask = ProjectionMask::roots(footer.parquet_schema(), columns);
                let reader =
                    ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.open()?, footer).with_projection(mask);
                let reader = reader
                    .with_row_groups(self.row_groups.clone())
                    .with_offset(self.range.start as usize)
                    .with_limit(rows);
                reader.with_batch_size(rows.max(1)).build()?.collect()
            }
        };
        let tables = tables?;
        Ok(if tables.is_empty() { Table::new_empty(projected) } else { concat(&tables)? })
    }
}
