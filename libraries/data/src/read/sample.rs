//! Finds the types of the columns of text files from their first rows.
//!
//! A column without a value in those rows gets the type of its first values further on. The sampler does not assume that such a column is
//! text, since its numbers would then be compared as texts.

use std::collections::{hash_map::Entry, HashMap};

use actinic::library::warn;
use arrow::datatypes::{DataType, Field};

use super::{
    cells::{is_null_text, Spelling},
    guess::{Ambiguous, Doubts, Guess, Reading},
    json,
    json_types::Shapes,
    layout::Layout,
    source::File,
    Files,
};
use crate::{manifest::Partition, types::wider, Result};

/// How much text is searched for the first values of a column.
const SEARCHED_BYTES_MAX: usize = 256 << 20;
const CHUNK_BYTES: u64 = 256 << 10;
/// If a column's first value comes after the sample, the column takes its type from this many rows around that value.
const ROWS: usize = 1_024;

/// The most columns that JSON with rare fields may have.
const RARE_FIELDS_MAX: usize = 10_000;
/// The quotes, the colon and the comma that JSON adds to the name and the value of a field.
const PUNCTUATION_BYTES: usize = 4;
/// An estimate of the memory for one decoded value.
const CELL_BYTES: u64 = 8;

/// How far the sampler has read the files.
struct Progress {
    rows_left: usize,
    /// The remaining bytes of the text that can still widen a type.
    bytes_left: usize,
    /// The bytes of text that were searched for first values.
    searched: usize,
}

impl Progress {
    fn new(options: &Files) -> Self {
        Self { rows_left: options.hints.sampled_rows, bytes_left: options.look_ahead_bytes, searched: 0 }
    }

    /// The number of rows in the next batch.
    fn batch_rows(&self) -> usize {
        if self.rows_left > 0 {
            self.rows_left.min(ROWS)
        } else {
            ROWS
        }
    }

    fn on_chunk(&mut self, bytes: usize) {
        self.searched += bytes;
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }
}

struct Column {
    name: String,
    guess: Guess,
    is_needed: bool,
}

impl Column {
    /// Whether the column's type is still open, so that each of the next texts counts for the guess.
    fn is_open(&self, progress: &Progress) -> bool {
        let lacks_type = self.is_needed && !self.guess.has_value() && !self.guess.is_given();
        progress.rows_left > 0 || (lacks_type && progress.searched < SEARCHED_BYTES_MAX)
    }

    /// Whether further texts can still change the column's type.
    fn needs_more_texts(&self, progress: &Progress) -> bool {
        let may_widen = self.is_needed && progress.bytes_left > 0 && self.guess.is_narrow();
        self.is_open(progress) || may_widen
    }
}

/// Adds the texts of one file to the guesses of its columns. `indices` has the index into `columns` for each field of the file.
fn sample_csv(
    options: &Files,
    file: &File,
    layout: &Layout,
    columns: &mut [Column],
    indices: &[usize],
    progress: &mut Progress,
) -> Result<()> {
    let mut opened_chunks = None;
    loop {
        let is_sampled = |position: &usize| columns[indices[*position]].needs_more_texts(progress);
        let positions: Vec<usize> = (0..indices.len()).filter(is_sampled).collect();
        if positions.is_empty() {
            return Ok(());
        }
        let chunks = match &mut opened_chunks {
            Some(chunks) => chunks,
            None => opened_chunks.insert(file.chunks(&options.settings, CHUNK_BYTES)?),
        };
        let Some(chunk) = chunks.next() else { return Ok(()) };
        let chunk = chunk?;
        let mut cells = layout.cells(&chunk, &positions, &options.settings);
        // The faults are discarded here, since the tasks report the bad rows.
        while let Some(batch) = cells.next(progress.batch_rows(), &mut Vec::new()) {
            for (texts, position) in batch.columns.iter().zip(&positions) {
                let column = &mut columns[indices[*position]];
                let texts = texts.iter().flatten();
                if column.is_open(progress) {
                    for text in texts {
                        column.guess.add(text);
                    }
                } else if column.needs_more_texts(progress) {
                    column.guess.widen(texts.map(|text| &**text));
                }
            }
            progress.rows_left = progress.rows_left.saturating_sub(batch.starts.len());
        }
        progress.on_chunk(chunk.text.len());
    }
}

/// The columns in the order of their first occurrence in the files. `is_needed` also includes the columns that have a given type.
pub(super) fn of_csv(
    options: &Files,
    files: &[File],
    is_needed: &dyn Fn(&str) -> bool,
) -> Result<Vec<(String, Reading)>> {
    let mut columns = Vec::<Column>::new();
    let mut index_by_name = HashMap::new();
    let mut progress = Progress::new(options);
    for file in files {
        let Some(layout) = file.layout.as_deref() else { continue };
        let shares_column = layout.names.iter().any(|name| index_by_name.contains_key(name));
        let can_share = !index_by_name.is_empty() && !layout.names.is_empty();
        if can_share && !shares_column && options.hints.schema.is_none() {
            return Err(file.stamp.error(
                "it shares no column with the files before it; choose the files with a pattern, or use `Files::header(false)`",
            ));
        }
        let mut indices = Vec::with_capacity(layout.names.len());
        for name in &layout.names {
            match index_by_name.entry(name.clone()) {
                Entry::Occupied(known) => indices.push(*known.get()),
                Entry::Vacant(unknown) => {
                    unknown.insert(columns.len());
                    indices.push(columns.len());
                    let guess = Guess::new(options.hints.date_format.as_deref(), options.given_type(name));
                    columns.push(Column { name: name.clone(), guess, is_needed: is_needed(name) });
                    // A column that a later file adds gets the full search budget again.
                    progress.searched = 0;
                }
            }
        }
        sample_csv(options, file, layout, &mut columns, &indices, &mut progress)?;
    }
    let layouts = files.iter().filter_map(|file| file.layout.as_ref());
    let mut delimiters = layouts.map(|layout| layout.dialect.delimiter);
    let delimiter = delimiters.find(|delimiter| *delimiter != b',').unwrap_or(b',');
    // Other columns can make a column ambiguous, but they never turn its point into a thousands separator.
    let shows_comma = columns.iter().any(|column| column.guess.shows_comma(delimiter) == Some(true));
    let shows_point = columns.iter().any(|column| column.guess.shows_comma(delimiter) == Some(false));
    let may_have_comma = delimiter == b';' && !shows_point;
    let mut readings = Vec::with_capacity(columns.len());
    for Column { name, guess, is_needed } in &columns {
        let doubts = Doubts {
            has_comma: options.hints.has_decimal_comma,
            delimiter,
            doubts_point: shows_comma || may_have_comma,
        };
        let reading = match guess.reading(doubts) {
            Ok(reading) => reading,
            Err(Ambiguous(readings)) if *is_needed => {
                return Err(files[0].stamp.error(format!(
                    "the column `{name}` has two readings: {readings}. To keep its texts, give it the `Files::column_type` Utf8"
                )));
            }
            Err(_) => (DataType::Utf8, Spelling::default()),
        };
        if *is_needed && guess.has_short_years() {
            warn(&format!("the column `{name}` stays text, since its years have two digits; for dates, give a `Files::date_format` with `%y`"));
        }
        readings.push((name.clone(), reading));
    }
    Ok(readings)
}

/// The fields of the objects that have been read.
#[derive(Default)]
struct Fields {
    shapes: Shapes,
    rows: u64,
    values: u64,
    bytes: u64,
}

impl Fields {
    /// The names of the needed fields that still lack a type.
    fn lacking(&self, is_needed: &dyn Fn(&str) -> bool) -> Vec<String> {
        let lacking = self.shapes.iter().filter(|(name, shape)| is_needed(name) && !shape.is_known());
        lacking.map(|(name, _)| name.clone()).collect()
    }

    /// Whether there are too many fields, and the average object has under a hundredth of them.
    fn are_too_rare(&self) -> bool {
        let count = self.shapes.len();
        count > RARE_FIELDS_MAX && 100 * self.values < self.rows * count as u64
    }
}

#[derive(Default)]
pub(super) struct JsonColumns {
    /// Fields that are not needed have no type.
    pub(super) fields: Vec<Field>,
    /// How many times larger the decoded columns are than their text. They can be larger because a missing field takes memory, too.
    pub(super) growth: u64,
}

pub(super) fn of_json(options: &Files, files: &[File], is_needed: &dyn Fn(&str) -> bool) -> Result<JsonColumns> {
    let mut fields = Fields::default();
    let mut progress = Progress::new(options);
    'files: for file in files {
        for chunk in file.chunks(&options.settings, CHUNK_BYTES)? {
            let chunk = chunk.map(json::without_float_words)?;
            let mut untyped_names = fields.lacking(is_needed);
            for object in json::objects(&chunk) {
                let is_after_sample = progress.rows_left == 0;
                let json::Object(entries) = match object {
                    Ok((_, object)) => object,
                    Err(_) if options.settings.skips_bad_rows || is_after_sample => continue,
                    Err(fault) => {
                        // Without a counter of skipped rows, `report` always fails, so the `return` below is never reached.
                        chunk.report(&file.stamp, vec![fault], None)?;
                        return Ok(JsonColumns::default());
                    }
                };
                let reads_all = !is_after_sample || progress.bytes_left > 0;
                if reads_all {
                    fields.rows += 1;
                }
                for (name, value) in entries {
                    let only_widens = is_after_sample && !untyped_names.iter().any(|untyped| *untyped == name);
                    let can_widen = reads_all && value.is_some();
                    if only_widens && !can_widen {
                        continue;
                    }
                    fields.values += 1;
                    let value_bytes = value.map_or(0, str::len);
                    fields.bytes += (name.len() + value_bytes + PUNCTUATION_BYTES) as u64;
                    let wanted_value = value.filter(|_| is_needed(&name));
                    let shape = fields.shapes.entry(name.into_owned());
                    if let Some(value) = wanted_value {
                        let level = 0;
                        shape.add(value, level, only_widens);
                    }
                }
                let is_last_of_sample = progress.rows_left == 1;
                if is_last_of_sample {
                    untyped_names = fields.lacking(is_needed);
                }
                progress.rows_left = progress.rows_left.saturating_sub(1);
            }
            if fields.are_too_rare() {
                return Err(file.stamp.error(format!(
                    "its objects have over {RARE_FIELDS_MAX} rare fields, which are too many columns; \
                     name those that you need with `Files::schema`, or read `Files::lines`"
                )));
            }
            progress.on_chunk(chunk.text.len());
            let has_search_ended = progress.searched >= SEARCHED_BYTES_MAX || fields.lacking(is_needed).is_empty();
            if progress.rows_left == 0 && progress.bytes_left == 0 && has_search_ended {
                break 'files;
            }
        }
    }
    let Fields { shapes, rows, bytes, .. } = fields;
    let needed_shapes = shapes.iter().filter(|(name, _)| is_needed(name));
    let cells: u64 = needed_shapes.map(|(_, shape)| rows + shape.cells()).sum();
    Ok(JsonColumns { fields: shapes.fields(), growth: CELL_BYTES * cells / bytes.max(1) })
}

/// A column that is encoded in folder names.
struct FolderColumn<'a> {
    name: &'a String,
    guess: Guess,
    /// The type of the values that `guess` has not seen.
    known: DataType,
}

/// The columns that are encoded in folder names. Each value comes with its recorded type, if it has one. Values without a recorded type
/// are read as integers, dates or texts.
pub(super) fn of_partitions<'a>(
    date_format: Option<&str>,
    values: impl Iterator<Item = (&'a Partition, Option<&'a DataType>)>,
) -> Vec<(String, Reading)> {
    let mut columns = Vec::<FolderColumn<'_>>::new();
    for ((name, value), recorded) in values {
        let at = match columns.iter().position(|column| column.name == name) {
            Some(at) => at,
            None => {
                columns.push(FolderColumn { name, guess: Guess::new(date_format, None), known: DataType::Null });
                columns.len() - 1
            }
        };
        let FolderColumn { guess, known, .. } = &mut columns[at];
        if let Some(recorded) = recorded {
            *known = wider(known, recorded).unwrap_or(DataType::Utf8);
            continue;
        }
        let Some(value) = value else { continue };
        // Null has a special folder name, so a value such as `NA` is a text and not null.
        if is_null_text(value) || value.trim() != value {
            *known = DataType::Utf8;
        } else {
            guess.add(value);
        }
    }
    columns.into_iter().map(|column| (column.name.clone(), partition_reading(&column.guess, &column.known))).collect()
}

/// The reading of a column in the names of folders. `known` is the type of the values that `guess` has not seen.
fn partition_reading(guess: &Guess, known: &DataType) -> Reading {
    let guessed = match guess.reading(Doubts { has_comma: None, delimiter: b',', doubts_point: false }) {
        Ok((data_type @ (DataType::Int64 | DataType::Date32), spelling)) if spelling == Spelling::default() => {
            data_type
        }
        Ok((DataType::Null, _)) => DataType::Null,
        _ => DataType::Utf8,
    };
    let data_type = match wider(known, &guessed) {
        None | Some(DataType::Null) => DataType::Utf8,
        Some(common_type) => common_type,
    };
    (data_type, Spelling { is_given: !known.is_null(), ..Spelling::default() })
}

/// The columns that are encoded in folder names, for files that are not listed in a manifest.
pub(crate) fn partition_columns(files: &[Vec<Partition>]) -> Vec<Field> {
    let without_types = files.iter().flatten().map(|partition| (partition, None));
    let columns = of_partitions(None, without_types);
    columns.into_iter().map(|(name, (data_type, _))| Field::new(name, data_type, true)).collect()
}
