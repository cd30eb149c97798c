//! Finds the types of the columns of text files from their first rows.
//!
//! A column without a value in those rows gets the type of its first values. It is never guessed, since numbers would be compared as texts.

use std::collections::HashMap;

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

/// The text that is searched for the first values of a column.
const SEARCHED_BYTES_MAX: usize = 256 << 20;
const CHUNK_BYTES: u64 = 256 << 10;
/// After the sample, a column takes its type from so many rows around its first value.
const ROWS: usize = 1_024;

/// The most columns that JSON with rare fields may have.
const RARE_FIELDS_MAX: usize = 10_000;

/// How far the files are read.
struct Progress {
    rows_left: usize,
    /// Of the text that can still widen a type.
    bytes_left: usize,
    /// The text that was searched for first values.
    searched: usize,
}

impl Progress {
    fn new(options: &Files) -> Self {
        Self { rows_left: options.hints.sampled_rows, bytes_left: options.look_ahead_bytes, searched: 0 }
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
    /// Whether each of the next texts counts for its type.
    fn is_open(&self, progress: &Progress) -> bool {
        let lacks_type = self.is_needed && !self.guess.has_value() && !self.guess.is_given();
        progress.rows_left > 0 || (lacks_type && progress.searched < SEARCHED_BYTES_MAX)
    }

    fn reads_on(&self, progress: &Progress) -> bool {
        self.is_open(progress) || (self.is_needed && progress.bytes_left > 0 && self.guess.is_narrow())
    }
}

/// `own` has the column for each field of the file.
fn sample_csv(
    options: &Files,
    (file, layout): (&File, &Layout),
    (columns, own): (&mut [Column], &[usize]),
    progress: &mut Progress,
) -> Result<()> {
    let mut chunks = None;
    loop {
        let positions: Vec<usize> = (0..own.len()).filter(|at| columns[own[*at]].reads_on(progress)).collect();
        if positions.is_empty() {
            return Ok(());
        }
        if chunks.is_none() {
            chunks = Some(file.chunks(&options.settings, CHUNK_BYTES)?);
        }
        let Some(chunk) = chunks.as_mut().and_then(Iterator::next).transpose()? else { return Ok(()) };
        let mut cells = layout.cells(&chunk, &positions, &options.settings);
        let rows = |progress: &Progress| if progress.rows_left > 0 { progress.rows_left.min(ROWS) } else { ROWS };
        // Tasks report the bad rows.
        while let Some(batch) = cells.next(rows(progress), &mut Vec::new()) {
            for (texts, position) in batch.columns.iter().zip(&positions) {
                let column = &mut columns[own[*position]];
                let texts = texts.iter().flatten();
                if column.is_open(progress) {
                    for text in texts {
                        column.guess.add(text);
                    }
                } else if column.reads_on(progress) {
                    column.guess.widen(texts.map(|text| &**text));
                }
            }
            progress.rows_left = progress.rows_left.saturating_sub(batch.starts.len());
        }
        progress.on_chunk(chunk.text.len());
    }
}

/// The columns in the order of their first files. `is_needed` includes those with a given type.
pub(super) fn of_csv(
    options: &Files,
    files: &[File],
    is_needed: &dyn Fn(&str) -> bool,
) -> Result<Vec<(String, Reading)>> {
    let mut columns = Vec::<Column>::new();
    let mut known = HashMap::new();
    let mut progress = Progress::new(options);
    for (file, layout) in files.iter().filter_map(|file| Some((file, &**file.layout.as_ref()?))) {
        if !known.is_empty() && !layout.names.is_empty() && !layout.names.iter().any(|name| known.contains_key(name)) {
            warn(&format!("{} shares no column with the files before it", file.stamp.location.to_path().display()));
        }
        let column_of = |name: &String| {
            *known.entry(name.clone()).or_insert_with(|| {
                let guess = Guess::new(options.hints.date_format.as_deref(), options.given_type(name));
                columns.push(Column { name: name.clone(), guess, is_needed: is_needed(name) });
                // A column that a later file adds has a search of its own.
                progress.searched = 0;
                columns.len() - 1
            })
        };
        let own: Vec<usize> = layout.names.iter().map(column_of).collect();
        sample_csv(options, (file, layout), (&mut columns, &own), &mut progress)?;
    }
    let mut delimiters = files.iter().filter_map(|file| Some(file.layout.as_ref()?.dialect.delimiter));
    let delimiter = delimiters.find(|delimiter| *delimiter != b',').unwrap_or(b',');
    // Other columns can raise a doubt, but never turn a point into a mark of thousands.
    let shows = |has_comma| columns.iter().any(|column| column.guess.shows_comma(delimiter) == Some(has_comma));
    let shows_comma = shows(true);
    let may_have_comma = delimiter == b';' && !shows(false);
    let reading = |Column { name, guess, is_needed }: &Column| {
        let read = |doubts_point| {
            guess.reading(Doubts { has_comma: options.hints.has_decimal_comma, delimiter, doubts_point })
        };
        let reading = match read(shows_comma || (may_have_comma && !guess.is_given())) {
            Ok(reading) => {
                if *is_needed && may_have_comma && read(true).is_err() {
                    warn(&format!("the points in the column `{name}` count as decimal points; if they mark thousands, use `Files::decimal_comma`"));
                }
                reading
            }
            Err(Ambiguous(option)) => {
                let reason =
                    format!("the values of the column `{name}` have two readings; choose one with `Files::{option}`");
                match (is_needed, guess.is_given()) {
                    (true, true) => return Err(files[0].stamp.error(reason)),
                    (true, false) => warn(&format!("{reason}. Until then, they are texts")),
                    (false, _) => {}
                }
                (DataType::Utf8, Spelling::default())
            }
        };
        Ok((name.clone(), reading))
    };
    columns.iter().map(reading).collect()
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
    /// The needed ones that still lack a type.
    fn lacking(&self, is_needed: &dyn Fn(&str) -> bool) -> Vec<String> {
        self.shapes.iter().filter(|(name, shape)| is_needed(name) && !shape.is_known()).map(|of| of.0.clone()).collect()
    }
}

#[derive(Default)]
pub(super) struct JsonColumns {
    /// Those that are not needed have no type.
    pub(super) fields: Vec<Field>,
    /// How many times larger than their text the columns are, since a missing field takes memory, too.
    pub(super) growth: u64,
    /// Whether they have another order than in the files.
    pub(super) is_reordered: bool,
}

pub(super) fn of_json(options: &Files, files: &[File], is_needed: &dyn Fn(&str) -> bool) -> Result<JsonColumns> {
    let mut fields = Fields::default();
    let mut progress = Progress::new(options);
    'files: for file in files {
        for chunk in file.chunks(&options.settings, CHUNK_BYTES)? {
            let chunk = json::without_float_words(chunk?);
            let mut open = fields.lacking(is_needed);
            for object in json::objects(&chunk) {
                let is_late = progress.rows_left == 0;
                let object = match object {
                    Ok((_, object)) => object,
                    Err(_) if options.settings.skips_bad_rows || is_late => continue,
                    Err(fault) => return chunk.report(&file.stamp, vec![fault], None).map(|()| Default::default()),
                };
                let reads_all = !is_late || progress.bytes_left > 0;
                fields.rows += u64::from(reads_all);
                for (name, value) in object.0 {
                    let only_widens = is_late && !open.iter().any(|of| *of == name);
                    if only_widens && !(reads_all && value.is_some()) {
                        continue;
                    }
                    fields.values += 1;
                    fields.bytes += (name.len() + value.map_or(0, str::len) + 4) as u64;
                    let value = value.filter(|_| is_needed(&name));
                    let shape = fields.shapes.entry(name.into_owned());
                    if let Some(value) = value {
                        shape.add(value, 0, only_widens);
                    }
                }
                if progress.rows_left == 1 {
                    open = fields.lacking(is_needed);
                }
                progress.rows_left = progress.rows_left.saturating_sub(1);
            }
            if fields.shapes.len() > RARE_FIELDS_MAX && 100 * fields.values < fields.rows * fields.shapes.len() as u64 {
                return Err(file.stamp.error(format!(
                    "its objects have over {RARE_FIELDS_MAX} rare fields, which are too many columns; \
                     name those that you need with `Files::schema`, or read `Files::lines`"
                )));
            }
            progress.on_chunk(chunk.text.len());
            let has_types = progress.searched >= SEARCHED_BYTES_MAX || fields.lacking(is_needed).is_empty();
            if progress.rows_left == 0 && progress.bytes_left == 0 && has_types {
                break 'files;
            }
        }
    }
    let Fields { shapes, rows, bytes, .. } = fields;
    let cells: u64 = shapes.iter().filter(|(name, _)| is_needed(name)).map(|(_, shape)| rows + shape.cells()).sum();
    Ok(JsonColumns {
        fields: shapes.fields(options.keeps_field_order),
        growth: 8 * cells / bytes.max(1),
        is_reordered: !options.keeps_field_order && !shapes.were_sorted(),
    })
}

/// The columns in the names of folders, from each value with the type that its write has recorded.
/// Other values are integers, dates or texts.
pub(super) fn of_partitions<'a>(
    date_format: Option<&str>,
    values: impl Iterator<Item = (&'a Partition, Option<&'a DataType>)>,
) -> Vec<(String, Reading)> {
    let mut columns = Vec::<(&String, Guess, DataType)>::new();
    for ((name, value), recorded) in values {
        let at = columns.iter().position(|column| column.0 == name).unwrap_or_else(|| {
            columns.push((name, Guess::new(date_format, None), DataType::Null));
            columns.len() - 1
        });
        let (_, guess, known) = &mut columns[at];
        match (value, recorded) {
            (_, Some(recorded)) => *known = wider(known, recorded).unwrap_or(DataType::Utf8),
            // Null has a name of its own.
            (Some(value), None) if is_null_text(value) || value.trim() != value => *known = DataType::Utf8,
            (value, None) => {
                if let Some(value) = value {
                    guess.add(value);
                }
            }
        }
    }
    let reading = |(name, guess, known): (&String, Guess, DataType)| {
        let guessed = match guess.reading(Doubts { has_comma: None, delimiter: b',', doubts_point: false }) {
            Ok((of @ (DataType::Int64 | DataType::Date32), spelling)) if spelling == Spelling::default() => of,
            Ok((DataType::Null, _)) => DataType::Null,
            _ => DataType::Utf8,
        };
        let of = wider(&known, &guessed).filter(|of| !of.is_null()).unwrap_or(DataType::Utf8);
        (name.clone(), (of, Spelling { is_given: !known.is_null(), ..Spelling::default() }))
    };
    columns.into_iter().map(reading).collect()
}

/// The columns in the names of the folders of files that no manifest lists.
pub(crate) fn partition_columns(files: &[Vec<Partition>]) -> Vec<Field> {
    let columns = of_partitions(None, files.iter().flatten().map(|partition| (partition, None)));
    columns.into_iter().map(|(name, (of, _))| Field::new(name, of, true)).collect()
}
