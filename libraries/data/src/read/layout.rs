//! `Layout`: the dialect and the header of one CSV file, found from its first records.

use std::{borrow::Cow, collections::HashSet};

use serde::{Deserialize, Serialize};

use super::{
    csv::{is_blank, line_end, Dialect, Record, Span},
    guess,
    locales::SeenMarks,
    text::{line_ends, Chunk, Fault, Text, BYTE_ORDER_MARK, NOT_UTF8, RECORD_BYTES_MAX},
    Hints, Settings,
};
use crate::{store::Stamp, Result};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The number of records from which the layout is detected.
const RECORDS: usize = 40;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) dialect: Dialect,
    /// The position of the first row in the text.
    pub(super) start: u64,
    pub(super) names: Vec<String>,
    /// Whether `""` means an empty text, and not null. False if the first row has only quoted fields, or the file has a single column.
    has_empty_texts: bool,
    /// Whether an empty line is a row with a null.
    has_blank_rows: bool,
    pub(super) seen_marks: SeenMarks,
    /// Whether this file's numbers have decimal points, although other files have decimal commas.
    pub(super) has_decimal_points: bool,
}

struct Row {
    start: usize,
    end: usize,
    fields: Vec<Span>,
    follows_blank: bool,
}

/// The first records in one dialect.
struct Reading<'a> {
    text: &'a [u8],
    dialect: Dialect,
    rows: Vec<Row>,
}

/// How well a reading suits a file. The fields are compared in their order, and the greatest score is the best.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    has_several_columns: bool,
    /// The share of the rows that have as many fields as the header.
    fitting_percent: usize,
    is_delimiter_sure: bool,
    width: usize,
}

impl<'a> Reading<'a> {
    /// Parses the first records. A broken record becomes a row without fields.
    fn new(text: &'a [u8], mut start: usize, is_last: bool, dialect: Dialect) -> Self {
        let mut rows = Vec::new();
        let mut follows_blank = false;
        while start < text.len() && rows.len() < RECORDS {
            let mut fields = Vec::new();
            let (end, fields) = match dialect.record(text, start, is_last, &mut fields) {
                Record::Fields(end) => (end, fields),
                Record::Broken(end, _) => (end, Vec::new()),
                Record::Incomplete => break,
            };
            let is_blank = is_blank(text, &fields);
            if !is_blank {
                rows.push(Row { start, end, fields, follows_blank });
            }
            start = end;
            follows_blank = is_blank;
        }
        Self { text, dialect, rows }
    }

    fn values(&self, row: &'a Row) -> impl Iterator<Item = Cow<'a, str>> + use<'a, '_> {
        let content_of = |field: &Span| self.text[field.start..field.end].trim_ascii();
        let values = row.fields.iter().map(move |field| String::from_utf8_lossy(content_of(field)));
        values.filter(|value| !value.is_empty())
    }

    fn has_typed_value(&self, row: &'a Row) -> bool {
        self.values(row).any(|value| guess::is_typed(&value))
    }

    /// The most common number of fields in the second half of the rows. The greatest number wins a tie.
    fn usual_width(&self) -> Option<usize> {
        let later_rows = &self.rows[self.rows.len() / 2..];
        let rows_with = |width: usize| later_rows.iter().filter(|row| row.fields.len() == width).count();
        later_rows.iter().map(|row| row.fields.len()).max_by_key(|width| (rows_with(*width), *width))
    }

    /// Whether the row has values in under half of `width` columns, or has only one value. A header that lacks only the name of its first
    /// column, as above an unnamed index, is not sparse.
    fn is_sparse(&self, row: &'a Row, width: usize) -> bool {
        let values = self.values(row).count();
        let under_half = width.saturating_sub(1) / 2;
        let values_max = under_half.max(1);
        let is_first_empty = row.fields.first().is_some_and(|first| first.start == first.end);
        let lacks_only_first = row.fields.len() == width && values + 1 == width && is_first_empty;
        values <= values_max && !lacks_only_first
    }

    /// The number of title rows before the header. A sparse row counts as a title only with further evidence, such as a blank line before
    /// the header, since a wrong guess would lose rows.
    fn titles(&'a self) -> usize {
        let Some(width @ 2..) = self.usual_width() else { return 0 };
        // NumPy writes its header after a `#`. So a row with the usual width is a comment only if a header and its values follow.
        let mut unmarked = self.rows.iter().filter(|row| self.text[row.start] != b'#');
        let has_other_header = unmarked.next().is_some_and(|row| !self.has_typed_value(row))
            && unmarked.any(|row| self.has_typed_value(row));
        let is_comment = |row: &Row| {
            let is_prose = self.text[row.start..].starts_with(b"# ") && has_other_header;
            self.text[row.start] == b'#' && (row.fields.len() != width || is_prose)
        };
        let count = self.rows.iter().take_while(|row| is_comment(row) || self.is_sparse(row, width)).count();
        let (titles, rest) = self.rows.split_at(count);
        let [header, rows @ ..] = rest else { return 0 };
        // A word such as `name` or `user_id` is more likely the header of the first column than a title.
        let is_name = |value: Cow<'_, str>| value.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        let is_title_a_name = match titles {
            [only] => self.values(only).next().is_some_and(is_name),
            _ => false,
        };
        let is_padded = width > 2 && titles.iter().all(|title| title.fields.len() == width) && !is_title_a_name;
        let is_clear = header.follows_blank
            || is_padded
            || titles.iter().all(is_comment)
            || rows.iter().any(|row| self.has_typed_value(row));
        if is_clear && header.fields.len() == width && !self.has_typed_value(header) {
            count
        } else {
            0
        }
    }

    /// The value by which a first row looks like data. Names can be numbers or dates, as in a pivot table. So beside texts, a year
    /// or a date above a number counts as a name. The header `0,1,2` of pandas' unnamed columns is no data.
    fn sign_of_data(&self, first: &'a Row, second: Option<&'a Row>) -> Option<String> {
        let is_value = |value: &str| guess::is_typed(value) || value.parse::<f64>().is_ok_and(f64::is_finite);
        let is_numbering = self.values(first).enumerate().all(|(at, value)| value == at.to_string());
        if !is_numbering && self.values(first).all(|value| is_value(&value)) {
            return self.values(first).next().map(|value| value.to_string());
        }
        let columns: Vec<_> =
            self.values(first).zip(self.values(second?)).filter(|(_, below)| is_value(below)).collect();
        let is_year = |value: &str| value.parse().is_ok_and(|year: u16| (1800..2200).contains(&year));
        let is_date = |value: &str| value.parse::<f64>().is_err() && value.matches(['-', '/', '.']).count() > 1;
        let is_like_below = |above: &str, below: &str| is_date(above) == is_date(below) && !is_year(above);
        let has_no_name = !is_numbering && columns.iter().all(|(above, _)| is_value(above));
        let alike = columns.iter().find(|(above, below)| has_no_name && is_like_below(above, below));
        alike.map(|(above, _)| above.to_string())
    }

    /// Whether each delimiter in a row has a space beside it.
    fn has_spaces(&self, row: &Row) -> bool {
        let line = &self.text[row.start..row.end];
        let mut delimiters = memchr::memchr_iter(self.dialect.delimiter, line).peekable();
        let is_spaced = |at: usize| line.get(at + 1) == Some(&b' ') || line[..at].ends_with(b" ");
        self.dialect.delimiter != b' '
            && row.fields.len() > 1
            && delimiters.peek().is_some()
            && delimiters.all(is_spaced)
    }
}

/// The position after a byte order mark, skipped lines and Excel's `sep=` line. Also returns the delimiter that a `sep=` line declares.
fn preamble(text: &[u8], hints: &Hints) -> (usize, Option<u8>) {
    let after_line = |at: usize| line_end(text, at).unwrap_or(text.len());
    let mut start = if text.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len() } else { 0 };
    for _ in 0..hints.skipped_lines.unwrap_or(0) {
        if start == text.len() {
            break;
        }
        start = after_line(start);
    }
    match &text[start..] {
        [b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] => (after_line(start), Some(*delimiter)),
        _ => (start, None),
    }
}

/// Gives a repeated name the ending `_1`, `_2` and so on.
fn distinct(names: Vec<String>) -> Vec<String> {
    let mut taken: HashSet<String> = names.iter().cloned().collect();
    let mut seen = HashSet::new();
    let mut distinct = Vec::with_capacity(names.len());
    for name in names {
        let is_first = seen.insert(name.clone());
        if is_first {
            distinct.push(name);
            continue;
        }
        let mut numbered = (1..).map(|number| format!("{name}_{number}"));
        let free_name =
            numbered.find(|candidate| !taken.contains(candidate)).expect("invariant: the numbers do not end");
        taken.insert(free_name.clone());
        distinct.push(free_name);
    }
    distinct
}

impl Layout {
    /// The layout of a file that a write has made.
    pub(super) fn of_own_file(stamp: &Stamp, settings: &Settings) -> Result<Self> {
        let dialect = Dialect { delimiter: b',', quote: Some(b'"'), escape: None, has_spaces: false };
        let mut file = Text::open(stamp, settings)?;
        let mut text = Vec::new();
        let mut fields = Vec::new();
        let start = loop {
            let length = (2 * text.len() as u64).max(4 << 10);
            let is_last = !file.fill(&mut text, length)?;
            match dialect.record(&text, 0, is_last, &mut fields) {
                Record::Fields(end) => break end,
                Record::Broken(_, reason) => return Err(stamp.error(format!("line 1: {reason}"))),
                Record::Incomplete => {}
            }
        };
        let names: Option<Vec<String>> =
            fields.iter().map(|field| dialect.text(&text, *field).map(Cow::into_owned)).collect();
        let names = names.ok_or_else(|| stamp.error(format!("the header {NOT_UTF8}")))?;
        // Above a single column, a quoted header says that `""` is null.
        let has_empty_texts = !matches!(fields[..], [Span { is_quoted: true, .. }]);
        Ok(Self {
            dialect,
            start: start as u64,
            has_blank_rows: has_empty_texts && names.len() == 1,
            names: if start == 0 { Vec::new() } else { names },
            has_empty_texts,
            seen_marks: SeenMarks::default(),
            has_decimal_points: false,
        })
    }

    pub(super) fn find(stamp: &Stamp, settings: &Settings, hints: &Hints) -> Result<Self> {
        let mut file = Text::open(stamp, settings)?;
        let mut text = Vec::new();
        let mut length = 64 << 10;
        loop {
            let has_more = file.fill(&mut text, length)?;
            let is_last = !has_more;
            let (reading, titles) = Self::best_reading(&text, is_last, hints);
            // A header and two rows show the layout. At the size limit, the header alone must suffice.
            let rows_min = if length >= RECORD_BYTES_MAX { 1 } else { 3 };
            if is_last || reading.rows.len() >= titles + rows_min {
                return Self::from_reading(stamp, &reading, titles, hints);
            }
            if length >= RECORD_BYTES_MAX {
                return Err(
                    stamp.error("its first record has no end within 64 MiB; is it CSV, and is its quote closed?")
                );
            }
            length *= 4;
        }
    }

    /// The reading in which the most rows have as many fields as the header, and its number of title rows.
    fn best_reading<'a>(text: &'a [u8], is_last: bool, hints: &Hints) -> (Reading<'a>, usize) {
        let (start, declared) = preamble(text, hints);
        let has_header = hints.has_header != Some(false);
        let of_delimiter = |delimiter: u8| {
            let dialect = Dialect { delimiter, quote: hints.quote, escape: hints.escape, has_spaces: false };
            let mut reading = Reading::new(text, start, is_last, dialect);
            let titles = if has_header && hints.skipped_lines.is_none() { reading.titles() } else { 0 };
            if reading.rows.get(titles).is_some_and(|header| reading.has_spaces(header)) {
                reading = Reading::new(text, start, is_last, Dialect { has_spaces: true, ..dialect });
            }
            (reading, titles)
        };
        let score = |(reading, titles): &(Reading<'_>, usize)| {
            let rows = reading.rows.get(*titles..).unwrap_or_default();
            let width = rows.first().map_or(0, |header| header.fields.len());
            if width <= 1 {
                return Score { width, ..Score::default() };
            }
            let fitting_rows = rows.iter().filter(|row| row.fields.len() == width).count();
            let fitting_percent = 100 * fitting_rows / rows.len();
            // Without a header, decimal commas look like delimiters.
            let is_delimiter_sure = has_header || reading.dialect.delimiter != b',';
            Score { has_several_columns: true, fitting_percent, is_delimiter_sure, width }
        };
        if let Some(delimiter) = hints.delimiter.or(declared) {
            return of_delimiter(delimiter);
        }
        // The order is reversed, since `max_by_key` takes the last of equal scores.
        let readings = DELIMITERS.into_iter().rev().map(of_delimiter);
        // `DELIMITERS` is not empty, so the fallback never runs.
        readings.max_by_key(score).unwrap_or_else(|| of_delimiter(b','))
    }

    fn from_reading<'a>(stamp: &Stamp, reading: &'a Reading<'a>, titles: usize, hints: &Hints) -> Result<Self> {
        let Reading { text, dialect, rows } = reading;
        let Some([first, rest @ ..]) = rows.get(titles..) else {
            return Ok(Self {
                dialect: *dialect,
                start: text.len() as u64,
                names: Vec::new(),
                has_empty_texts: false,
                has_blank_rows: false,
                seen_marks: SeenMarks::default(),
                has_decimal_points: false,
            });
        };
        let fault = |reason: &str| {
            let line = 1 + line_ends(&text[..first.start]);
            stamp.error(format!("line {line}: {reason}"))
        };
        let is_last = true;
        if let Record::Broken(_, reason) = dialect.record(text, first.start, is_last, &mut Vec::new()) {
            return Err(fault(reason));
        }
        if titles > 0 {
            tracing::info!(file = ?stamp.location, titles, "the rows before the header are left out");
        }
        if hints.has_header.is_none()
            && let Some(example) = reading.sign_of_data(first, rest.first())
        {
            return Err(fault(&format!(
                "it has two readings: `{example}` is a value with `Files::header(false)`, and the name of a column with `header(true)`"
            )));
        }
        let has_header = hints.has_header != Some(false);
        let mut names: Vec<String> = Vec::new();
        if has_header {
            for field in &first.fields {
                let name = dialect.text(text, *field).ok_or_else(|| fault(&format!("the header {NOT_UTF8}")))?;
                names.push(name.trim().to_owned());
            }
        } else if let Some(schema) = &hints.schema {
            names.extend(schema.fields().iter().map(|field| field.name().clone()));
        } else {
            names.extend((1..=first.fields.len()).map(|number| format!("column_{number}")));
        }
        let is_unused =
            |at: usize| rest.iter().filter_map(|row| row.fields.get(at)).all(|field| field.start == field.end);
        while names.len() > 1 && names.last().is_some_and(String::is_empty) && is_unused(names.len() - 1) {
            names.pop();
        }
        let mut seen_marks = SeenMarks::default();
        for value in rows[titles..].iter().flat_map(|row| reading.values(row)) {
            seen_marks.add(&value);
        }
        let start = if has_header { first.end } else { first.start };
        let is_all_quoted = first.fields.iter().all(|field| field.is_quoted);
        Ok(Self {
            seen_marks,
            has_decimal_points: false,
            has_blank_rows: false,
            dialect: *dialect,
            start: start as u64,
            has_empty_texts: names.len() > 1 && !is_all_quoted,
            names: distinct(names),
        })
    }

    /// The texts of the columns at `positions`, in batches of rows.
    pub(super) fn cells<'a>(&'a self, chunk: &'a Chunk, positions: &'a [usize], settings: &'a Settings) -> Cells<'a> {
        let first_row = self.start.saturating_sub(chunk.start) as usize;
        let at = first_row.min(chunk.text.len());
        let utf8 = std::str::from_utf8(&chunk.text).ok();
        Cells { layout: self, text: &chunk.text, utf8, positions, settings, at }
    }
}

pub(super) struct Cells<'a> {
    layout: &'a Layout,
    text: &'a [u8],
    /// The same text if all of it is UTF-8. One check of a chunk is much faster than a check of each field.
    utf8: Option<&'a str>,
    positions: &'a [usize],
    settings: &'a Settings,
    at: usize,
}

pub(super) struct Batch<'a> {
    /// The position of each row.
    pub(super) starts: Vec<usize>,
    pub(super) columns: Vec<Vec<Option<Cow<'a, str>>>>,
}

impl<'a> Cells<'a> {
    /// Reads up to `rows` rows, and adds the faults of bad records to `faults`. `None` at the end.
    pub(super) fn next(&mut self, rows: usize, faults: &mut Vec<Fault>) -> Option<Batch<'a>> {
        if self.at == self.text.len() {
            return None;
        }
        let mut batch = Batch { starts: Vec::new(), columns: vec![Vec::new(); self.positions.len()] };
        let mut fields = Vec::new();
        let is_last = true;
        while self.at < self.text.len() && batch.starts.len() < rows {
            let start = self.at;
            self.at = match self.layout.dialect.record(self.text, start, is_last, &mut fields) {
                Record::Fields(end) if !self.layout.has_blank_rows && is_blank(self.text, &fields) => end,
                Record::Fields(end) => {
                    if let Err(reason) = self.add(&fields, start, &mut batch) {
                        faults.push(Fault::new(start, reason));
                    }
                    end
                }
                Record::Broken(end, reason) => {
                    faults.push(Fault::new(start, reason.to_owned()));
                    end
                }
                // This case does not occur, since `is_last` is true.
                Record::Incomplete => self.text.len(),
            };
        }
        Some(batch)
    }

    /// `None` if the field is not UTF-8.
    fn text_of(&self, field: Span) -> Option<Cow<'a, str>> {
        match self.utf8.and_then(|utf8| utf8.get(field.start..field.end)) {
            Some(text) if !field.has_escapes => Some(text.into()),
            _ => self.layout.dialect.text(self.text, field),
        }
    }

    /// Whether the field has content, or stands for an empty text.
    fn has_value(&self, field: &Span) -> bool {
        field.start < field.end || (field.is_quoted && self.layout.has_empty_texts)
    }

    fn add(&self, fields: &[Span], start: usize, batch: &mut Batch<'a>) -> Result<(), String> {
        let width = self.layout.names.len();
        let found = fields.len();
        if found < width && !self.settings.pads_rows {
            return Err(format!("it has {found} of {width} fields; `Files::pad_short_rows` adds nulls"));
        }
        if found > width && fields[width..].iter().any(|field| field.start < field.end) {
            return Err(format!(
                "it has {found} fields instead of {width}; see `Files::delimiter` and `Files::skip_lines`"
            ));
        }
        for (at, position) in self.positions.iter().enumerate() {
            let Some(field) = fields.get(*position).filter(|field| self.has_value(field)) else {
                batch.columns[at].push(None);
                continue;
            };
            let Some(text) = self.text_of(*field) else {
                // The earlier columns already have a cell of this row, which is now left out.
                for column in &mut batch.columns[..at] {
                    column.pop();
                }
                return Err(format!("the column `{}` {NOT_UTF8}", self.layout.names[*position]));
            };
            let is_null = self.settings.null_texts.iter().any(|null| null == text.trim());
            batch.columns[at].push(if is_null { None } else { Some(text) });
        }
        batch.starts.push(start);
        Ok(())
    }
}
