//! `Layout`: the dialect and the header of one CSV file, found from its first records.

use std::{borrow::Cow, collections::HashSet};

use actinic::library::warn;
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
/// The records from which the layout is found.
const RECORDS: usize = 40;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) dialect: Dialect,
    /// The position of the first row in the text.
    pub(super) start: u64,
    pub(super) names: Vec<String>,
    /// Whether `""` means an empty text, and not null. It means null if the first row has only quoted fields, or the file has a single
    /// column.
    has_empty_texts: bool,
    pub(super) seen_marks: SeenMarks,
    /// Whether its numbers have decimal points, although those of other files have commas.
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

impl<'a> Reading<'a> {
    /// A broken record has no fields.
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
            rows.extend((!is_blank).then_some(Row { start, end, fields, follows_blank }));
            start = end;
            follows_blank = is_blank;
        }
        Self { text, dialect, rows }
    }

    fn values(&self, row: &'a Row) -> impl Iterator<Item = Cow<'a, str>> + use<'a, '_> {
        let values =
            row.fields.iter().map(|field| String::from_utf8_lossy(self.text[field.start..field.end].trim_ascii()));
        values.filter(|value| !value.is_empty())
    }

    fn has_typed_value(&self, row: &'a Row) -> bool {
        self.values(row).any(|value| guess::is_typed(&value))
    }

    /// The number of title rows before the header. A sparse row counts as a title only with further evidence, such as a blank line before
    /// the header, since a wrong guess would lose rows.
    fn titles(&'a self) -> usize {
        let widths = || self.rows[self.rows.len() / 2..].iter().map(|row| row.fields.len());
        let usual = widths().max_by_key(|width| (widths().filter(|other| other == width).count(), *width));
        let Some(width) = usual else { return 0 };
        let is_comment = |row: &Row| self.text[row.start] == b'#' && row.fields.len() != width;
        // The header above an index without a name.
        let lacks_only_first = |row: &'a Row| {
            row.fields.len() == width
                && self.values(row).count() + 1 == width
                && row.fields.first().is_some_and(|first| first.start == first.end)
        };
        let is_sparse = |row: &'a Row| self.values(row).count() <= 1.max((width.max(1) - 1) / 2);
        let is_title = |row: &&'a Row| is_comment(row) || (is_sparse(row) && !lacks_only_first(row));
        let count = self.rows.iter().take_while(is_title).count();
        let (titles, [header, rows @ ..]) = self.rows.split_at(count) else { return 0 };
        // A word such as `name` or `user_id` is rather the header of the first column than a title.
        let is_name = |value: Cow<'_, str>| value.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        let has_names = matches!(titles, [only] if self.values(only).next().is_some_and(is_name));
        let is_padded = width > 2 && titles.iter().all(|title| title.fields.len() == width) && !has_names;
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

/// The position after a byte order mark, skipped lines and Excel's `sep=`, with the delimiter of that.
fn preamble(text: &[u8], hints: &Hints) -> (usize, Option<u8>) {
    let after_line = |at: usize| line_end(text, at).unwrap_or(text.len());
    let start = if text.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len() } else { 0 };
    let start = (0..hints.skipped_lines.unwrap_or(0).min(text.len())).fold(start, |at, _| after_line(at));
    match &text[start..] {
        [b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] => (after_line(start), Some(*delimiter)),
        _ => (start, None),
    }
}

/// Gives a repeated name the ending `_1`, `_2` and so on.
fn distinct(names: Vec<String>) -> Vec<String> {
    let mut taken: HashSet<String> = names.iter().cloned().collect();
    let mut seen = HashSet::new();
    let distinct = |name: String| match seen.insert(name.clone()) {
        true => name,
        false => (1..).map(|number| format!("{name}_{number}")).find(|free| taken.insert(free.clone())).unwrap_or(name),
    };
    names.into_iter().map(distinct).collect()
}

impl Layout {
    pub(super) fn find(stamp: &Stamp, settings: &Settings, hints: &Hints) -> Result<Self> {
        let mut file = Text::open(stamp, settings)?;
        let mut text = Vec::new();
        let mut length = 64 << 10;
        loop {
            let is_last = !file.fill(&mut text, length)?;
            let (reading, titles) = Self::best_reading(&text, is_last, hints);
            if is_last || reading.rows.len() > titles + 2 || (length >= RECORD_BYTES_MAX && reading.rows.len() > titles)
            {
                return Self::of(stamp, &reading, titles, hints);
            }
            if length >= RECORD_BYTES_MAX {
                return Err(
                    stamp.error("its first record has no end within 64 MiB; is it CSV, and is its quote closed?")
                );
            }
            length *= 4;
        }
    }

    /// The reading in which most rows have as many fields as the header, and its number of titles.
    fn best_reading<'a>(text: &'a [u8], is_last: bool, hints: &Hints) -> (Reading<'a>, usize) {
        let (start, declared) = preamble(text, hints);
        let of_delimiter = |delimiter: u8| {
            let dialect = Dialect { delimiter, quote: hints.quote, escape: hints.escape, has_spaces: false };
            let mut reading = Reading::new(text, start, is_last, dialect);
            let titles = if hints.has_header && hints.skipped_lines.is_none() { reading.titles() } else { 0 };
            if reading.rows.get(titles).is_some_and(|header| reading.has_spaces(header)) {
                reading = Reading::new(text, start, is_last, Dialect { has_spaces: true, ..dialect });
            }
            (reading, titles)
        };
        let score = |(reading, titles): &(Reading<'_>, usize)| {
            let rows = reading.rows.get(*titles..).unwrap_or_default();
            let width = rows.first().map_or(0, |header| header.fields.len());
            let fitting = 100 * rows.iter().filter(|row| row.fields.len() == width).count() / rows.len().max(1);
            // Without a header, decimal commas look like delimiters.
            let is_sure = hints.has_header || reading.dialect.delimiter != b',';
            (width > 1, if width > 1 { fitting } else { 0 }, is_sure && width > 1, width)
        };
        match hints.delimiter.or(declared) {
            Some(delimiter) => of_delimiter(delimiter),
            None => {
                DELIMITERS.into_iter().rev().map(of_delimiter).max_by_key(score).unwrap_or_else(|| of_delimiter(b','))
            }
        }
    }

    fn of(stamp: &Stamp, reading: &Reading<'_>, titles: usize, hints: &Hints) -> Result<Self> {
        let Reading { text, dialect, rows } = reading;
        let Some([first, rest @ ..]) = rows.get(titles..) else {
            return Ok(Self {
                dialect: *dialect,
                start: text.len() as u64,
                names: Vec::new(),
                has_empty_texts: false,
                seen_marks: SeenMarks::default(),
                has_decimal_points: false,
            });
        };
        let fault = |reason: &str| stamp.error(format!("line {}: {reason}", 1 + line_ends(&text[..first.start])));
        if let Record::Broken(_, reason) = dialect.record(text, first.start, true, &mut Vec::new()) {
            return Err(fault(reason));
        }
        if titles > 0 {
            let file = &stamp.location;
            warn(&format!("{titles} rows before the header of {file:?} are left out; see `Files::skip_lines`"));
        }
        let mut names: Vec<String> = match (&hints.schema, hints.has_header) {
            (_, true) => {
                let names = first.fields.iter().map(|field| Some(dialect.text(text, *field)?.trim().to_owned()));
                names.collect::<Option<_>>().ok_or_else(|| fault(&format!("the header {NOT_UTF8}")))?
            }
            (Some(schema), false) => schema.fields().iter().map(|field| field.name().clone()).collect(),
            (None, false) => (1..=first.fields.len()).map(|number| format!("column_{number}")).collect(),
        };
        let is_unused = |at: usize| rest.iter().filter_map(|row| row.fields.get(at)).all(|of| of.start == of.end);
        while names.len() > 1 && names.last().is_some_and(String::is_empty) && is_unused(names.len() - 1) {
            names.pop();
        }
        let mut seen_marks = SeenMarks::default();
        for value in rows[titles..].iter().flat_map(|row| reading.values(row)) {
            seen_marks.add(&value);
        }
        Ok(Self {
            seen_marks,
            has_decimal_points: false,
            dialect: *dialect,
            start: if hints.has_header { first.end } else { first.start } as u64,
            has_empty_texts: names.len() > 1 && !first.fields.iter().all(|field| field.is_quoted),
            names: distinct(names),
        })
    }

    /// The texts of the columns at `positions`, in batches of rows.
    pub(super) fn cells<'a>(&'a self, chunk: &'a Chunk, positions: &'a [usize], settings: &'a Settings) -> Cells<'a> {
        let at = (self.start.saturating_sub(chunk.start) as usize).min(chunk.text.len());
        let valid = std::str::from_utf8(&chunk.text).unwrap_or_default();
        Cells { layout: self, text: &chunk.text, valid, positions, settings, at }
    }
}

pub(super) struct Cells<'a> {
    layout: &'a Layout,
    text: &'a [u8],
    /// The same text if all of it is UTF-8, and otherwise empty. One check of a chunk is much faster than a check of each field.
    valid: &'a str,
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
    /// Up to `rows` rows. `None` at the end.
    pub(super) fn next(&mut self, rows: usize, faults: &mut Vec<Fault>) -> Option<Batch<'a>> {
        if self.at == self.text.len() {
            return None;
        }
        let mut batch = Batch { starts: Vec::new(), columns: vec![Vec::new(); self.positions.len()] };
        let mut fields = Vec::new();
        while self.at < self.text.len() && batch.starts.len() < rows {
            let start = self.at;
            let (end, reason) = match self.layout.dialect.record(self.text, start, true, &mut fields) {
                Record::Fields(end) if is_blank(self.text, &fields) => (end, None),
                Record::Fields(end) => (end, self.add(&fields, start, &mut batch).err()),
                Record::Broken(end, reason) => (end, Some(reason.to_owned())),
                Record::Incomplete => (self.text.len(), None),
            };
            faults.extend(reason.map(|reason| Fault::new(start, reason)));
            self.at = end;
        }
        Some(batch)
    }

    /// `None` if the field is not UTF-8.
    fn text_of(&self, field: Span) -> Option<Cow<'a, str>> {
        match self.valid.get(field.start..field.end) {
            Some(text) if !field.has_escapes => Some(text.into()),
            _ => self.layout.dialect.text(self.text, field),
        }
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
            let is_value = |of: &&Span| of.start < of.end || (of.is_quoted && self.layout.has_empty_texts);
            match fields.get(*position).filter(is_value).map(|field| self.text_of(*field)) {
                Some(None) => {
                    for column in &mut batch.columns[..at] {
                        column.pop();
                    }
                    return Err(format!("the column `{}` {NOT_UTF8}", self.layout.names[*position]));
                }
                text => {
                    let is_null = |text: &str| self.settings.null_texts.iter().any(|null| null == text.trim());
                    batch.columns[at].push(text.flatten().filter(|text| !is_null(text)));
                }
            }
        }
        batch.starts.push(start);
        Ok(())
    }
}
