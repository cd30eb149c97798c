//! `Guess`: the types and spellings that all texts of a column have fitted so far.
//!
//! Only the values of a column choose between its readings. If two different readings remain, the column is [ambiguous](Ambiguous).

use std::sync::LazyLock;

use arrow::{
    array::timezone::Tz,
    datatypes::{DataType, TimeUnit},
};

use super::cells::{is_null_text, Marks, Spelling};

/// The date formats that are tried besides ISO 8601. `%B` also accepts the short names of months.
const DATES: [&str; 11] = [
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%d.%m.%Y",
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%d-%m-%Y",
    "%m-%d-%Y",
    "%d %B %Y",
    "%d-%B-%Y",
    "%B %d, %Y",
    "%B %d %Y",
];

/// One way to read the texts of a column.
pub(super) type Reading = (DataType, Spelling);

/// A column has two possible readings. The text shows both, each with the option of `Files` that chooses it.
pub(super) struct Ambiguous(pub(super) String);

/// What is known about a file's number separators from sources other than the column's values.
#[derive(Clone, Copy)]
pub(super) struct Doubts {
    /// The option `decimal_comma`.
    pub(super) has_comma: Option<bool>,
    pub(super) delimiter: u8,
    /// Whether the point in `1.234` may be a thousands separator here.
    pub(super) doubts_point: bool,
}

/// A summary of the digits after the last comma of each text.
#[derive(Clone, Default)]
struct Fractions {
    /// The number of these digits in the first text with a comma.
    first_length: Option<usize>,
    lengths_differ: bool,
    has_trailing_zero: bool,
}

#[derive(Clone)]
pub(super) struct Guess {
    /// The possible readings, the narrowest first. Each has the number of texts that did not fit it.
    readings: Vec<(Reading, usize)>,
    /// The type that the program has chosen. With a given type, a stray text does not rule out a reading.
    given: Option<DataType>,
    values: usize,
    has_null_text: bool,
    fractions: Fractions,
    /// The first text with a mark between digits, for messages.
    example: Option<String>,
    /// The number of values such as `12/15/23`.
    short_dates: usize,
}

/// Whether the text is a number or a date.
pub(super) fn is_typed(text: &str) -> bool {
    let has_only_marks = text.bytes().all(|byte| byte.is_ascii_digit() || b" +-.,/:TZ".contains(&byte));
    has_only_marks && text.bytes().any(|byte| byte.is_ascii_digit())
}

fn is_short_date(text: &str) -> bool {
    ["%m/%d/%y", "%d/%m/%y", "%d.%m.%y"].iter().any(|format| {
        chrono::NaiveDate::parse_and_remainder(text, format)
            .is_ok_and(|(_, rest)| rest.is_empty() || rest.starts_with(' '))
    })
}

fn fits((data_type, spelling): &Reading, text: &str) -> bool {
    static UTC: LazyLock<Option<Tz>> = LazyLock::new(|| "+00:00".parse().ok());
    match data_type {
        DataType::Boolean => Spelling::boolean(text).is_some(),
        DataType::Int64 => spelling.integer::<i64>(text).is_some(),
        DataType::UInt64 => spelling.integer::<u64>(text).is_some(),
        DataType::Float64 => spelling.float(text).is_some(),
        DataType::Date32 => spelling.date(text).is_some(),
        DataType::Timestamp(unit, zone) => {
            let zone = if zone.is_some() { UTC.as_ref() } else { None };
            spelling.time(text, *unit, zone).is_some()
        }
        _ => false,
    }
}

/// The readings of a date, and of a time without a zone, in this format. `None` is ISO 8601.
fn date_readings(format: Option<&str>) -> [Reading; 3] {
    let types = [
        DataType::Date32,
        DataType::Timestamp(TimeUnit::Microsecond, None),
        DataType::Timestamp(TimeUnit::Nanosecond, None),
    ];
    let spelling = || Spelling { date: format.map(str::to_owned), ..Spelling::default() };
    types.map(|data_type| (data_type, spelling()))
}

impl Guess {
    pub(super) fn new(date_format: Option<&str>, given: Option<DataType>) -> Self {
        let reading_as =
            |data_type, marks| (data_type, Spelling { marks, is_given: given.is_some(), ..Spelling::default() });
        let mut readings = vec![
            reading_as(DataType::Boolean, Marks::Plain),
            reading_as(DataType::Int64, Marks::Plain),
            reading_as(DataType::UInt64, Marks::Plain),
            reading_as(DataType::Float64, Marks::Plain),
        ];
        for marks in [Marks::Grouped, Marks::Comma] {
            readings.push(reading_as(DataType::Int64, marks));
            readings.push(reading_as(DataType::Float64, marks));
        }
        if date_format.is_some() {
            readings.extend(date_readings(date_format));
            readings.extend(date_readings(None));
        } else {
            readings.extend(date_readings(None));
            for format in DATES {
                readings.extend(date_readings(Some(format)));
            }
        }
        for unit in [TimeUnit::Microsecond, TimeUnit::Nanosecond] {
            readings.push((DataType::Timestamp(unit, Some("UTC".into())), Spelling::default()));
        }
        if date_format.is_some() {
            // A given format of dates can look like a number, so its readings come first.
            readings.sort_by_key(|(_, spelling)| spelling.date.is_none());
        }
        if let Some(given) = &given {
            readings.retain(|(data_type, _)| {
                let are_numbers = data_type.is_numeric() && given.is_numeric();
                let are_times = data_type.is_temporal() && given.is_temporal();
                are_numbers || are_times
            });
        }
        let readings = readings.into_iter().map(|reading| (reading, 0)).collect();
        Self {
            readings,
            given,
            values: 0,
            has_null_text: false,
            fractions: Fractions::default(),
            example: None,
            short_dates: 0,
        }
    }

    pub(super) fn add(&mut self, text: &str) {
        let text = text.trim();
        if is_null_text(text) {
            self.has_null_text = true;
            return;
        }
        self.values += 1;
        if self.example.is_none()
            && is_typed(text)
            && !text.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit())
        {
            self.example = Some(text.to_owned());
        }
        // After the first other value, no text is parsed for this.
        if self.short_dates + 1 == self.values && is_short_date(text) {
            self.short_dates += 1;
        }
        for (reading, misses) in &mut self.readings {
            if !fits(reading, text) {
                *misses += 1;
            }
        }
        if self.given.is_none() {
            self.readings.retain(|(_, misses)| *misses == 0);
        }
        if let Some((_, fraction)) = text.rsplit_once(',') {
            let first_length = *self.fractions.first_length.get_or_insert(fraction.len());
            self.fractions.lengths_differ |= first_length != fraction.len();
            self.fractions.has_trailing_zero |= fraction.ends_with('0');
        }
    }

    /// The readings that have fitted the most texts. A reading must have fitted at least one text.
    fn best(&self) -> impl Iterator<Item = &Reading> {
        let fewest_misses = self.readings.iter().map(|(_, misses)| *misses).min();
        let is_best = move |misses: usize| Some(misses) == fewest_misses && misses < self.values;
        self.readings.iter().filter(move |(_, misses)| is_best(*misses)).map(|(reading, _)| reading)
    }

    /// Whether later texts may need a wider type.
    pub(super) fn is_narrow(&self) -> bool {
        matches!(self.best().next(), Some((DataType::Int64 | DataType::Date32, _)))
    }

    /// Adds the texts that fit only a wider reading. Texts that fit no reading are left for the tasks to report.
    pub(super) fn widen<'a>(&mut self, texts: impl Iterator<Item = &'a str>) {
        let Some(narrowest) = self.best().next().cloned() else { return };
        for text in texts.map(str::trim) {
            if fits(&narrowest, text) || is_null_text(text) {
                continue;
            }
            if self.best().any(|reading| fits(reading, text)) {
                self.add(text);
            }
        }
    }

    pub(super) fn has_value(&self) -> bool {
        self.values > 0
    }

    /// Whether the values look like dates, but have no reading.
    pub(super) fn has_short_years(&self) -> bool {
        self.has_value() && self.short_dates == self.values && self.best().next().is_none() && !self.is_given()
    }

    /// The first text that shows the two readings.
    fn example(&self) -> &str {
        self.example.as_deref().unwrap_or_default()
    }

    fn ambiguous_number(&self) -> Ambiguous {
        let text = self.example();
        let shown = |reading: Option<&Reading>| match reading.and_then(|(_, spelling)| spelling.float(text)) {
            Some(number) => number.to_string(),
            None => "a text".to_owned(),
        };
        Ambiguous(format!(
            "`{text}` is {} with `Files::decimal_comma(false)`, and {} with `decimal_comma(true)`",
            shown(self.number_with_point()),
            shown(self.number_with_comma())
        ))
    }

    fn ambiguous_date(&self, formats: [&str; 2]) -> Ambiguous {
        let text = self.example();
        let [first, second] = formats.map(|format| {
            let date = chrono::NaiveDate::parse_and_remainder(text, format).map(|(date, _)| date.to_string());
            format!("{} with `Files::date_format({format:?})`", date.unwrap_or_default())
        });
        Ambiguous(format!("`{text}` is {first}, and {second}"))
    }

    pub(super) fn is_given(&self) -> bool {
        self.given.is_some()
    }

    /// The narrowest reading as a number with a decimal point.
    fn number_with_point(&self) -> Option<&Reading> {
        self.best().find(|(data_type, spelling)| data_type.is_numeric() && spelling.marks != Marks::Comma)
    }

    /// The narrowest reading as a number with a decimal comma.
    fn number_with_comma(&self) -> Option<&Reading> {
        self.best().find(|(data_type, spelling)| data_type.is_numeric() && spelling.marks == Marks::Comma)
    }

    /// Whether texts such as `1,2` may be lists instead of numbers. Programs write numbers either with a fixed count of decimals or without
    /// trailing zeros, so texts that follow neither rule suggest lists.
    fn may_be_lists(&self, delimiter: u8) -> bool {
        let is_uneven = self.fractions.lengths_differ && self.fractions.has_trailing_zero;
        let delimiter_allows_lists = match delimiter {
            b',' => true,
            b';' => false,
            _ => is_uneven,
        };
        self.given.is_none() && delimiter_allows_lists
    }

    /// Whether the numbers have a decimal comma. `None` if the values do not decide it.
    pub(super) fn shows_comma(&self, delimiter: u8) -> Option<bool> {
        match (self.number_with_point(), self.number_with_comma()) {
            (Some(_), None) => Some(false),
            (None, Some(_)) if !self.may_be_lists(delimiter) => Some(true),
            _ => None,
        }
    }

    fn reading_of_numbers(&self, doubts: Doubts) -> Option<&Reading> {
        let point = self.number_with_point();
        let Some(comma) = self.number_with_comma() else { return point };
        let point = match (doubts.has_comma, point) {
            (Some(true), _) => return Some(comma),
            (Some(false), _) => return point,
            (None, None) if self.may_be_lists(doubts.delimiter) => return None,
            (None, None) => return Some(comma),
            (None, Some(point)) => point,
        };
        let (_, spelling) = point;
        if spelling.marks == Marks::Plain && !doubts.doubts_point {
            return Some(point);
        }
        let must_be_whole = self.given.as_ref().is_some_and(DataType::is_integer);
        if !must_be_whole {
            return None;
        }
        [point, comma].into_iter().find(|(data_type, _)| data_type.is_integer())
    }

    pub(super) fn reading(&self, doubts: Doubts) -> Result<Reading, Ambiguous> {
        if !self.has_value() && !self.has_null_text {
            return Ok((DataType::Null, Spelling::default()));
        }
        let Some(narrowest) = self.best().next() else { return Ok((DataType::Utf8, Spelling::default())) };
        let (data_type, spelling) = narrowest;
        let is_plain_integer =
            matches!(data_type, DataType::Int64 | DataType::UInt64) && spelling.marks == Marks::Plain;
        if is_plain_integer {
            return Ok(narrowest.clone());
        }
        if data_type.is_numeric() {
            if doubts.has_comma == Some(false) && self.number_with_point().is_none() {
                return Ok((DataType::Utf8, Spelling::default()));
            }
            return self.reading_of_numbers(doubts).cloned().ok_or_else(|| self.ambiguous_number());
        }
        let formats = self.best().filter_map(|(_, other)| other.date.as_ref());
        let mut other_formats = formats.filter(|format| Some(*format) != spelling.date.as_ref());
        if let Some(month_first) = other_formats.find(|format| format.starts_with("%m")) {
            return Err(self.ambiguous_date([spelling.date.as_deref().unwrap_or("%Y-%m-%d"), month_first]));
        }
        Ok(narrowest.clone())
    }
}
