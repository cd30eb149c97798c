//! `Opened`: the files of one run with their columns, and their division into splits.

use std::{collections::HashMap, sync::Arc};

use arrow::datatypes::{DataType, Field, Schema};
use serde::{Deserialize, Serialize};

use super::{
    cells::{Marks, Spelling},
    guess::Reading,
    layout::Layout,
    list::Listed,
    locales, parquet,
    prune::{Condition, Pruner},
    sample,
    split::{Columns, Piece, Portion, Split},
    text::{Chunks, Text},
    BadRows, Files, Format, Hints, Settings,
};
use crate::{
    manifest::Partition,
    store::{concurrently, Location, Stamp},
    table::{index_of, Needed},
    types::{plain_type, wider},
    Error, Result, Table,
};

/// The maximum number of files in one block. It is limited because opening a file takes time.
const FILES_MAX: u64 = 64;
/// The usual ratio of text to its compressed size.
const COMPRESSION_RATIO: u64 = 8;
/// An estimate of the size of a row in a text file.
const ROW_BYTES: u64 = 100;
/// The maximum factor by which a block may be larger than its text.
const GROWTH_MAX: u64 = 4;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct File {
    pub(super) stamp: Stamp,
    pub(super) partitions: Vec<Partition>,
    /// `None` unless the file is CSV.
    pub(super) layout: Option<Arc<Layout>>,
}

impl File {
    pub(super) fn chunks(&self, settings: &Settings, chunk_bytes: u64) -> Result<Chunks> {
        let text = Text::open(&self.stamp, settings)?;
        Ok(self.chunks_of(text, chunk_bytes))
    }

    fn chunks_of(&self, text: Text, chunk_bytes: u64) -> Chunks {
        let dialect_and_start = self.layout.as_ref().map(|layout| (layout.dialect, layout.start));
        Chunks::new(text, dialect_and_start, chunk_bytes)
    }

    /// Whether the file may store this column itself. JSON has no header that would rule it out.
    fn may_store(&self, name: &String, format: Format) -> Result<bool> {
        match &self.layout {
            Some(layout) => Ok(layout.names.contains(name)),
            None if format == Format::Parquet => parquet::has_column(&self.stamp, name),
            None => Ok(true),
        }
    }

    /// An estimate of the file's size after decompression.
    fn unpacked_bytes(&self) -> u64 {
        let is_packed =
            self.stamp.location.to_path().extension().is_some_and(|ending| ending == "gz" || ending == "zst");
        if is_packed {
            self.stamp.bytes * COMPRESSION_RATIO
        } else {
            self.stamp.bytes
        }
    }
}

pub(crate) struct Opened {
    options: Files,
    files: Vec<File>,
    /// A table with all columns and no rows. A column that the run does not need can lack its type.
    pub(crate) empty: Table,
    spellings: Vec<Spelling>,
    /// An estimate of the number of rows.
    pub(crate) rows: u64,
    /// `block_bytes` is divided by this number. It exceeds 1 if the decoded columns of JSON are much larger than their text.
    divisor: u64,
}

/// Pieces of files, each with its size in memory.
type Pieces = Box<dyn Iterator<Item = Result<(Piece, u64)>> + Send>;

fn column_of(name: String, (data_type, spelling): Reading) -> (Field, Spelling) {
    (Field::new(name, data_type, true), spelling)
}

/// The columns of text files that writes have recorded as `fields`.
fn own_columns(fields: &[Field], files: &[File]) -> Result<Vec<(Field, Spelling)>> {
    for file in files {
        let mut names = file.layout.iter().flat_map(|layout| &layout.names);
        if let Some(name) = names.find(|name| fields.iter().all(|field| field.name() != *name)) {
            return Err(file
                .stamp
                .error(format!("its write had no column `{name}`; if you have edited the file, rename it")));
        }
    }
    Ok(fields
        .iter()
        .map(|field| (field.clone(), Spelling { is_given: true, is_of_write: true, ..Spelling::default() }))
        .collect())
}

impl Files {
    /// The recorded columns, if all files are text files of writes with the same columns, and no option says how to read them.
    fn exact_columns<'a>(&self, listed: &'a [Listed]) -> Option<&'a [Field]> {
        let Hints { delimiter, has_header, skipped_lines, has_decimal_comma, date_format, schema, .. } = &self.hints;
        let has_layout = delimiter.is_some() || *has_header == Some(false) || skipped_lines.is_some();
        let has_spelling = has_decimal_comma.is_some() || date_format.is_some() || schema.is_some();
        let is_text = matches!(self.settings.format, Format::Csv | Format::JsonLines);
        let first = &listed.first()?.exact_columns;
        let are_all_alike = listed.iter().all(|file| file.exact_columns == *first);
        first.as_deref().filter(|_| is_text && are_all_alike && !has_layout && !has_spelling)
    }

    pub(super) fn given_type(&self, name: &str) -> Option<DataType> {
        if let Some((_, data_type)) = self.hints.types.iter().rfind(|(column, _)| column == name) {
            return Some(data_type.clone());
        }
        let schema = self.hints.schema.as_ref()?;
        let field = schema.field_with_name(name).ok()?;
        Some(field.data_type().clone())
    }

    /// Adds the columns that are encoded in folder names. A column that a file stores itself takes precedence over one in the file's path.
    fn add_partitions(
        &self,
        listed: &[Listed],
        files: &mut [File],
        columns: &mut Vec<(Field, Spelling)>,
    ) -> Result<()> {
        let mut values = Vec::new();
        for (listed, file) in listed.iter().zip(files) {
            for (partition, recorded) in listed.partitions.iter().zip(&listed.types) {
                let (name, _) = partition;
                let is_known = columns.iter().any(|(field, _)| field.name() == name);
                let is_stored = is_known && file.may_store(name, self.settings.format)?;
                if !is_stored {
                    file.partitions.push(partition.clone());
                    values.push((partition, recorded.as_ref()));
                }
            }
        }
        let readings = sample::of_partitions(self.hints.date_format.as_deref(), values.into_iter());
        for (name, (data_type, spelling)) in readings {
            let Some((stored, stored_spelling)) = columns.iter_mut().find(|(field, _)| *field.name() == name) else {
                columns.push((Field::new(name, data_type, true), spelling));
                continue;
            };
            if stored.data_type().is_null() {
                *stored = Field::new(name, data_type, true);
                *stored_spelling = spelling;
            } else if let Some(common_type) = wider(stored.data_type(), &data_type) {
                stored.set_data_type(common_type);
            }
        }
        Ok(())
    }

    /// Lists the files, and finds their columns.
    pub(crate) fn open(&self, needed: &Needed) -> Result<Opened> {
        let format = self.settings.format;
        let listed = self.list()?;
        let exact_columns = self.exact_columns(&listed);
        let mut files = concurrently(&listed, |Listed { stamp, .. }| {
            let mut file = File { stamp: stamp.clone(), partitions: Vec::new(), layout: None };
            if format == Format::Csv {
                let layout = match exact_columns {
                    Some(_) => Layout::of_own_file(stamp, &self.settings)?,
                    None => Layout::find(stamp, &self.settings, &self.hints)?,
                };
                file.layout = Some(Arc::new(layout));
            }
            Ok(file)
        })?;
        let is_read = |name: &str| {
            let is_known = self.hints.schema.is_none() || self.given_type(name).is_some();
            is_known && (self.settings.skips_bad_rows || needed.has(name))
        };
        let needs_type = |name: &str| is_read(name) && self.given_type(name).is_none();
        let mut rows = files.iter().map(File::unpacked_bytes).sum::<u64>() / ROW_BYTES;
        let mut growth = 1;
        let mut columns: Vec<(Field, Spelling)> = match format {
            _ if let Some(fields) = exact_columns => own_columns(fields, &files)?,
            Format::Csv => {
                let readings = sample::of_csv(self, &files, &is_read)?;
                readings.into_iter().map(|(name, reading)| column_of(name, reading)).collect()
            }
            Format::JsonLines if self.hints.schema.is_some() => Vec::new(),
            Format::JsonLines => {
                let found = sample::of_json(self, &files, &needs_type)?;
                growth = found.growth;
                found.fields.into_iter().map(|field| (field, Spelling::default())).collect()
            }
            Format::Parquet => {
                let stamps: Vec<_> = files.iter().map(|file| &file.stamp).collect();
                let (fields, counted_rows) = parquet::columns(&stamps, &needs_type)?;
                rows = counted_rows;
                fields.into_iter().map(|field| (field, Spelling::default())).collect()
            }
            Format::Lines => vec![(Field::new("text", DataType::Utf8, true), Spelling::default())],
            Format::Binary => vec![(Field::new("bytes", DataType::Binary, true), Spelling::default())],
        };
        self.add_partitions(&listed, &mut files, &mut columns)?;
        let mut columns = self.with_given_types(columns, &files[0].stamp)?;
        if self.hints.has_decimal_comma.is_none() {
            locales::separate(&mut files, &columns)?;
        }
        if let Some(name) = &self.settings.path_column {
            if columns.iter().any(|(field, _)| field.name() == name) {
                return Err(Error::Invalid(format!("the files have a column `{name}`; choose another `path_column`")));
            }
            columns.push((Field::new(name, DataType::Utf8, false), Spelling::default()));
        }
        let (fields, spellings): (Vec<_>, _) = columns.into_iter().unzip();
        Ok(Opened {
            options: self.clone(),
            files,
            empty: Table::new_empty(Arc::new(Schema::new(fields))),
            spellings,
            rows,
            divisor: (growth / GROWTH_MAX).max(1),
        })
    }

    /// Applies the given schema and column types to the `found` columns. An error about a missing column names `first_file`.
    fn with_given_types(&self, found: Vec<(Field, Spelling)>, first_file: &Stamp) -> Result<Vec<(Field, Spelling)>> {
        let schema = Schema::new(found.iter().map(|(field, _)| field.clone()).collect::<Vec<_>>());
        let spellings: HashMap<_, _> = found.iter().map(|(field, spelling)| (field.name(), spelling)).collect();
        let given_column = |field: Field| {
            // The name cannot be checked for JSON, which has no header, or for an empty file, which has no names.
            if self.settings.format != Format::JsonLines && !found.is_empty() {
                index_of(&schema, field.name()).map_err(|error| first_file.error(error))?;
            }
            let guessed = match spellings.get(field.name()) {
                Some(guessed) => Spelling::clone(guessed),
                None => Spelling::default(),
            };
            let needs_comma = guessed.marks == Marks::Plain && self.hints.has_decimal_comma == Some(true);
            let spelling = Spelling {
                marks: if needs_comma { Marks::Comma } else { guessed.marks },
                date: self.hints.date_format.clone().or(guessed.date),
                is_given: true,
                is_of_write: false,
            };
            let data_type = plain_type(field.data_type());
            Ok((field.with_data_type(data_type).with_nullable(true), spelling))
        };
        let mut columns = match &self.hints.schema {
            Some(given) => {
                given.fields().iter().map(|field| given_column(Field::clone(field))).collect::<Result<_>>()?
            }
            None => found.clone(),
        };
        for (name, data_type) in &self.hints.types {
            let column = given_column(Field::new(name, data_type.clone(), true))?;
            match columns.iter_mut().find(|(field, _)| field.name() == name) {
                Some(known) => *known = column,
                None => columns.push(column),
            }
        }
        Ok(columns)
    }
}

impl Opened {
    /// The signatures of two runs are equal only if their files and options are equal.
    pub(crate) fn signature(&self) -> String {
        let stamps: Vec<_> = self.files.iter().map(|file| &file.stamp).collect();
        let divisor = if self.divisor > 1 { format!(" / {}", self.divisor) } else { String::new() };
        format!("{:?} {:?} {stamps:?}{divisor}", self.options.settings, self.options.hints)
    }

    pub(crate) fn bad_rows(&self) -> Option<BadRows> {
        self.options.bad_rows.clone()
    }

    /// An estimate of the number of splits.
    pub(crate) fn blocks(&self, block_bytes: u64) -> u64 {
        let block_bytes = block_bytes.div_ceil(self.divisor);
        let file_bytes_min = block_bytes / FILES_MAX;
        let bytes = self.files.iter().map(|file| file.unpacked_bytes().max(file_bytes_min));
        bytes.sum::<u64>().div_ceil(block_bytes)
    }

    /// Divides the files into splits, at least one. Files and row groups in which no row can meet all `conditions` are left out.
    pub(crate) fn splits(
        self: Arc<Self>,
        needed: &Needed,
        conditions: &[Condition],
        block_bytes: u64,
    ) -> Result<impl Iterator<Item = Result<Split>> + Send + use<>> {
        let block_bytes = block_bytes.div_ceil(self.divisor);
        let settings = self.options.settings.clone();
        let is_read = |at: &usize| settings.skips_bad_rows || needed.has(self.empty.schema_ref().field(*at).name());
        let read_columns: Vec<usize> = (0..self.empty.num_columns()).filter(is_read).collect();
        let empty = self.empty.project(&read_columns)?;
        let columns = Arc::new(Columns {
            empty: empty.into(),
            spellings: read_columns.iter().map(|at| self.spellings[*at].clone()).collect(),
            needs_all: *needed == Needed::All && self.options.hints.schema.is_none(),
            settings,
        });
        let pruner = Pruner::new(conditions, &self.empty);
        let file_count = self.files.len();
        let shared_columns = columns.clone();
        let pieces_of_file = move |at: usize| -> Pieces {
            match pieces(&self.files[at], &shared_columns, &pruner, block_bytes) {
                Ok(pieces) => pieces,
                Err(error) => Box::new(std::iter::once(Err(error))),
            }
        };
        let mut pieces = (0..file_count).flat_map(pieces_of_file).peekable();
        let piece_bytes_min = block_bytes / FILES_MAX;
        let mut is_first = true;
        Ok(std::iter::from_fn(move || {
            let mut split = Split { columns: columns.clone(), pieces: Vec::new() };
            let mut room = block_bytes;
            while room > 0 {
                let fits = |next: &Result<(Piece, u64)>| matches!(next, Ok((_, bytes)) if *bytes <= room);
                let next = pieces.next_if(|next| split.pieces.is_empty() || fits(next));
                match next {
                    Some(Ok((piece, bytes))) => {
                        split.pieces.push(piece);
                        room = room.saturating_sub(bytes.max(piece_bytes_min));
                    }
                    Some(Err(error)) => return Some(Err(error)),
                    None => break,
                }
            }
            // The first split is returned even without pieces.
            if split.pieces.is_empty() && !is_first {
                return None;
            }
            is_first = false;
            Some(Ok(split))
        }))
    }
}

/// The pieces of a file, each with its size in memory.
fn pieces(file: &File, columns: &Columns, pruner: &Pruner, block_bytes: u64) -> Result<Pieces> {
    let owned_file = file.clone();
    let piece = move |portion, bytes| (Piece { file: owned_file.clone(), portion }, bytes);
    let format = columns.settings.format;
    if !pruner.keeps_file(file, columns) {
        return Ok(Box::new(std::iter::empty()));
    }
    if format == Format::Parquet {
        let portions = parquet::portions(file, columns, pruner, block_bytes)?;
        let pieces = portions.into_iter().map(move |(rows, bytes)| Ok(piece(Portion::Rows(rows), bytes)));
        return Ok(Box::new(pieces));
    }
    if format == Format::Binary || file.unpacked_bytes() <= block_bytes {
        let whole = piece(Portion::Whole, file.unpacked_bytes());
        return Ok(Box::new(std::iter::once(Ok(whole))));
    }
    let text = Text::open(&file.stamp, &columns.settings)?;
    // Only plain local text is read again by the task. Any other text would be downloaded or unpacked twice.
    let is_read_again = text.is_plain && matches!(file.stamp.location, Location::Local(_));
    let pieces = file.chunks_of(text, block_bytes).map(move |chunk| {
        let chunk = chunk?;
        let range = chunk.range();
        let text = if is_read_again { None } else { Some(chunk.text) };
        Ok(piece(Portion::Text { range, line: chunk.line, text }, block_bytes))
    });
    Ok(Box::new(pieces))
}
