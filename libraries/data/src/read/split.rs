//! `Split`: the pieces of files that a task reads as one block.

use std::{borrow::Cow, collections::HashSet, ops::Range, sync::Arc};

use arrow::{
    array::{new_null_array, ArrayRef, BinaryArray, BooleanArray, StringArray, UInt32Array},
    compute::{filter_record_batch, take},
    datatypes::Fields,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    cells::{Marks, Spelling},
    json,
    layout::Layout,
    parquet::{self, Rows},
    source::File,
    text::{Chunk, Fault, NOT_UTF8, RECORD_BYTES_MAX},
    Format, Settings, Skipped,
};
use crate::{
    table::{concat, with_schema},
    RecordBatch, Result, Table,
};

/// The rows that a text reader converts at a time.
const DECODED_ROWS: usize = 8_192;
const BINARY_BYTES_MAX: u64 = 1 << 30;

/// What the tasks of a source read.
#[derive(Serialize, Deserialize)]
pub(super) struct Columns {
    pub(super) empty: RecordBatch,
    pub(super) spellings: Vec<Spelling>,
    /// Whether the pipeline needs all columns. A field of JSON that has no column is then an error, since its values would be lost.
    pub(super) needs_all: bool,
    pub(super) settings: Settings,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Portion {
    Whole,
    /// A chunk of a text file. If `text` is `None`, the task reads `range` from the file itself.
    Text {
        range: Range<u64>,
        line: u64,
        text: Option<Bytes>,
    },
    Rows(Rows),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) file: File,
    pub(super) portion: Portion,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Split {
    pub(super) columns: Arc<Columns>,
    pub(super) pieces: Vec<Piece>,
}

impl Split {
    pub(crate) fn read(&self, skipped: &mut Skipped) -> Result<Table> {
        let mut tables = Vec::new();
        for piece in &self.pieces {
            let mut reader = Reader { columns: &self.columns, file: &piece.file, tables: &mut tables, skipped };
            reader.read(&piece.portion)?;
        }
        if tables.is_empty() {
            return Ok(Table::clone(&self.columns.empty));
        }
        concat(&tables)
    }
}

impl Columns {
    pub(super) fn fields(&self) -> &Fields {
        self.empty.schema_ref().fields()
    }

    /// If a column comes from the file's path, returns the value that the column has in all rows of the file.
    pub(super) fn constant(&self, at: usize, file: &File) -> Result<Option<ArrayRef>> {
        let field = &self.fields()[at];
        let text = match file.partitions.iter().rfind(|(name, _)| name == field.name()) {
            Some((_, value)) => value.clone(),
            None if self.settings.path_column.as_ref() == Some(field.name()) => {
                Some(file.stamp.location.to_path().to_string_lossy().into_owned())
            }
            None => return Ok(None),
        };
        let cell = text.as_deref().map(Cow::from);
        let (value, bad) = self.spellings[at].convert(&[cell], field.data_type())?;
        if !bad.is_empty()
            && let Some(text) = text
        {
            let fault = self.spellings[at].misfit(0, field.name(), &text, field.data_type());
            return Err(file.stamp.error(fault.reason));
        }
        Ok(Some(value))
    }
}

/// Reads one piece.
struct Reader<'a> {
    columns: &'a Columns,
    file: &'a File,
    tables: &'a mut Vec<Table>,
    skipped: &'a mut Skipped,
}

impl Reader<'_> {
    fn read(&mut self, portion: &Portion) -> Result<()> {
        let stamp = &self.file.stamp;
        let settings = &self.columns.settings;
        match portion {
            Portion::Rows(rows) => {
                let (values, count) = parquet::read(stamp, rows, self.columns)?;
                self.add(values, count, None)
            }
            Portion::Whole if settings.format == Format::Binary => {
                if stamp.bytes > BINARY_BYTES_MAX {
                    return Err(stamp.error("it has more than 1 GiB, which is the limit for a value"));
                }
                let mut values = vec![None; self.columns.fields().len()];
                for (field, value) in self.columns.fields().iter().zip(&mut values) {
                    if field.name() == "bytes" {
                        let content = stamp.read(0..stamp.bytes)?;
                        *value = Some(Arc::new(BinaryArray::from_vec(vec![&content])) as ArrayRef);
                    }
                }
                self.add(values, 1, None)
            }
            Portion::Whole => {
                for chunk in self.file.chunks(settings, RECORD_BYTES_MAX)? {
                    let chunk = chunk?;
                    self.read_text(chunk)?;
                }
                Ok(())
            }
            Portion::Text { range, line, text } => {
                let text = match text {
                    Some(text) => text.clone(),
                    None => stamp.read(range.clone())?,
                };
                self.read_text(Chunk { text, start: range.start, line: *line })
            }
        }
    }

    /// Adds rows. `values` has `None` for each column that the file lacks. The mask `is_good` selects the rows that are kept.
    fn add(&mut self, values: Vec<Option<ArrayRef>>, rows: usize, is_good: Option<BooleanArray>) -> Result<()> {
        let mut columns = Vec::with_capacity(values.len());
        for (at, values) in values.into_iter().enumerate() {
            let column = match self.columns.constant(at, self.file)? {
                Some(value) => {
                    let first_row_repeated = UInt32Array::from_value(0, rows);
                    take(&value, &first_row_repeated, None)?
                }
                None => values.unwrap_or_else(|| new_null_array(self.columns.fields()[at].data_type(), rows)),
            };
            columns.push(column);
        }
        let mut table = with_schema(self.columns.empty.schema(), columns, rows)?;
        if let Some(is_good) = is_good {
            table = filter_record_batch(&table, &is_good)?;
        }
        self.tables.push(table);
        Ok(())
    }

    /// Reports the `faults`, and adds the rows at `starts` that have no fault.
    fn add_records(
        &mut self,
        chunk: &Chunk,
        starts: &[usize],
        values: Vec<Option<ArrayRef>>,
        faults: Vec<Fault>,
    ) -> Result<()> {
        let bad: HashSet<usize> = faults.iter().map(|fault| fault.at).collect();
        let skipped = if self.columns.settings.skips_bad_rows { Some(&mut *self.skipped) } else { None };
        chunk.report(&self.file.stamp, faults, skipped)?;
        if bad.is_empty() {
            return self.add(values, starts.len(), None);
        }
        let is_good = starts.iter().map(|start| Some(!bad.contains(start))).collect();
        self.add(values, starts.len(), Some(is_good))
    }

    fn read_text(&mut self, chunk: Chunk) -> Result<()> {
        match &self.file.layout {
            Some(layout) => self.read_csv(&chunk, layout),
            None if self.columns.settings.format == Format::JsonLines => {
                self.read_json(&json::without_float_words(chunk))
            }
            None => self.read_lines(&chunk),
        }
    }

    fn read_csv(&mut self, chunk: &Chunk, layout: &Layout) -> Result<()> {
        let Columns { spellings, settings, .. } = self.columns;
        let fields = self.columns.fields();
        let mut field_indices = Vec::new();
        let mut positions_in_file = Vec::new();
        for (at, field) in fields.iter().enumerate() {
            if let Some(position) = layout.names.iter().position(|name| name == field.name()) {
                field_indices.push(at);
                positions_in_file.push(position);
            }
        }
        let mut cells = layout.cells(chunk, &positions_in_file, settings);
        let mut faults = Vec::new();
        while let Some(batch) = cells.next(DECODED_ROWS, &mut faults) {
            let mut values = vec![None; fields.len()];
            for (&at, texts) in field_indices.iter().zip(&batch.columns) {
                let mut spelling = spellings[at].clone();
                if layout.has_decimal_points && spelling.marks == Marks::Comma {
                    spelling.marks = Marks::Plain;
                }
                let (column, bad) = spelling.convert(texts, fields[at].data_type())?;
                for row in bad {
                    let text = texts[row].as_deref().unwrap_or_default();
                    faults.push(spelling.misfit(batch.starts[row], fields[at].name(), text, fields[at].data_type()));
                }
                values[at] = Some(column);
            }
            self.add_records(chunk, &batch.starts, values, std::mem::take(&mut faults))?;
        }
        Ok(())
    }

    fn read_json(&mut self, chunk: &Chunk) -> Result<()> {
        let fields = self.columns.fields();
        let mut objects = json::objects(chunk).peekable();
        while objects.peek().is_some() {
            let mut columns = json::Columns::new(fields);
            let mut starts = Vec::new();
            let mut faults = Vec::new();
            for object in objects.by_ref().take(DECODED_ROWS) {
                match object {
                    Ok((at, object)) => {
                        starts.push(at);
                        let unknown_field = columns.push(Some(object), self.columns.needs_all);
                        if let Some(reason) = unknown_field {
                            faults.push(Fault { at, reason, is_sound: true });
                        }
                    }
                    Err(fault) => faults.push(fault),
                }
            }
            let mut values = Vec::new();
            for ((raw, field), spelling) in columns.values.iter().zip(fields).zip(&self.columns.spellings) {
                if raw.iter().all(Option::is_none) {
                    values.push(None);
                    continue;
                }
                let (column, misfits) = json::convert(raw, field, spelling)?;
                // The `at` of a misfit is the index of its row, not yet a position in the chunk.
                faults.extend(misfits.into_iter().map(|fault| Fault { at: starts[fault.at], ..fault }));
                values.push(Some(column));
            }
            self.add_records(chunk, &starts, values, faults)?;
        }
        Ok(())
    }

    fn read_lines(&mut self, chunk: &Chunk) -> Result<()> {
        let mut starts = Vec::new();
        let mut faults = Vec::new();
        let mut at = chunk.first_record();
        let mut lines = Vec::new();
        for line in chunk.text[at..].split_inclusive(|byte| *byte == b'\n') {
            starts.push(at);
            match std::str::from_utf8(line) {
                Ok(line) => {
                    let without_ending = line.lines().next().unwrap_or_default();
                    lines.push(Some(without_ending));
                }
                Err(_) => {
                    lines.push(None);
                    faults.push(Fault::new(at, format!("it {NOT_UTF8}")));
                }
            }
            at += line.len();
        }
        let lines: ArrayRef = Arc::new(lines.into_iter().collect::<StringArray>());
        let mut values = vec![None; self.columns.fields().len()];
        for (field, value) in self.columns.fields().iter().zip(&mut values) {
            if field.name() == "text" {
                *value = Some(lines.clone());
            }
        }
        self.add_records(chunk, &starts, values, faults)
    }
}
