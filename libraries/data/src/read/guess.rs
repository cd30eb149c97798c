//! `Guess`: the types and spellings that all texts of a column have fitted so far.
//!
//! A column with two different readings stays text.

use std::sync::LazyLock;

use arrow::{
    array::timezone::Tz,
    datatypes::{DataType, TimeUnit},
};

use super::{
    cells::{is_null_text, Marks, Spelling},
    Hints,
};

/// Besides ISO 8601. `%B` also takes the short names of months.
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

pub(super) type Reading = (DataType, Spelling);

#[derive(Clone)]
pub(super) struct Guess {
    /// The narrowest first.
    readings: Vec<Reading>,
    has_value: bool,
    has_null_text: bool,
}

/// Whether the text is a number or a date.
pub(super) fn is_typed(text: &str) -> bool {
    let has_only_marks = text.bytes().all(|byte| byte.is_ascii_digit() || b" +-.,/:TZ".contains(&byte));
    has_only_marks && text.bytes().any(|byte| byte.is_ascii_digit())
}

fn fits((of, spelling): &Reading, text: &str) -> bool {
    static UTC: LazyLock<Option<Tz>> = LazyLock::new(|| "+00:00".parse().ok());
    match of {
        DataType::Boolean => Spelling::boolean(text).is_some(),
        DataType::Int64 => spelling.integer::<i64>(text).is_some(),
        DataType::UInt64 => spelling.integer::<u64>(text).is_some(),
        DataType::Float64 => spelling.float(text).is_some(),
        DataType::Date32 => spelling.date(text).is_some(),
        DataType::Timestamp(unit, zone) => spelling.time(text, *unit, zone.as_ref().and(UTC.as_ref())).is_some(),
        _ => false,
    }
}

impl Guess {
    pub(super) fn new(hints: &Hints) -> Self {
        let number = |of, marks| (of, Spelling { marks, ..Spelling::default() });
        let mut readings = vec![
            number(DataType::Boolean, Marks::Plain),
            number(DataType::Int64, Marks::Plain),
            number(DataType::UInt64, Marks::Plain),
            number(DataType::Float64, Marks::Plain),
        ];
        for marks in [Marks::Grouped, Marks::Comma] {
            readings.extend([DataType::Int64, DataType::Float64].map(|of| number(of, marks)));
        }
        let given = hints.date_format.as_deref();
        let others = DATES.iter().filter(|_| given.is_none()).map(|format| Some(*format));
        for date in given.map(Some).into_iter().chain([None]).chain(others) {
            let spelling = Spelling { date: date.map(str::to_owned), ..Spelling::default() };
            let times = [TimeUnit::Microsecond, TimeUnit::Nanosecond].map(|unit| DataType::Timestamp(unit, None));
            readings.extend([DataType::Date32].into_iter().chain(times).map(|of| (of, spelling.clone())));
        }
        let instants =
            [TimeUnit::Microsecond, TimeUnit::Nanosecond].map(|unit| DataType::Timestamp(unit, Some("UTC".into())));
        readings.extend(instants.map(|of| (of, Spelling::default())));
        // A given format of dates can look like a number.
        readings.sort_by_key(|(_, spelling)| given.is_none() || spelling.date.is_none());
        Self { readings, has_value: false, has_null_text: false }
    }

    pub(super) fn add(&mut self, text: &str) {
        let text = text.trim();
        if is_null_text(text) {
            self.has_null_text = true;
        } else {
            self.has_value = true;
            self.readings.retain(|reading| fits(reading, text));
        }
    }

    pub(super) fn has_value(&self) -> bool {
        self.has_value
    }

    /// The narrowest reading as a number with, or without, a decimal comma.
    fn number(&self, has_comma: bool) -> Option<&Reading> {
        self.readings.iter().find(|(of, spelling)| of.is_numeric() && (spelling.marks == Marks::Comma) == has_comma)
    }

    /// Whether the numbers have a decimal comma, if only one answer fits.
    pub(super) fn shows_comma(&self) -> Option<bool> {
        let has_comma = self.number(true).is_some();
        (has_comma != self.number(false).is_some()).then_some(has_comma)
    }

    /// `has_comma` is what the options or all columns show. Without it, the delimiter tells which marks are likely.
    pub(super) fn reading(&self, name: &str, has_comma: Option<bool>, delimiter: u8) -> Reading {
        let text = (DataType::Utf8, Spelling::default());
        let ambiguous = |option: &str| {
            tracing::warn!(
                column = name,
                "a column has two readings, and stays text; choose one with `Files::{option}`"
            );
            text.clone()
        };
        match self.readings.first() {
            _ if !self.has_value && !self.has_null_text => (DataType::Null, Spelling::default()),
            None => text,
            Some(_) if !self.has_value => text,
            Some(first @ (DataType::Int64 | DataType::UInt64, Spelling { marks: Marks::Plain, .. })) => first.clone(),
            Some((of, _)) if of.is_numeric() => match (self.number(false), self.number(true), has_comma) {
                (_, Some(comma), Some(true)) => comma.clone(),
                // Where commas divide fields, `"1,2"` is rather a list.
                (None, Some(comma), None) if delimiter != b',' => comma.clone(),
                (Some(point), None, _) | (Some(point), _, Some(false)) => point.clone(),
                (Some(point), _, _) if point.1.marks == Marks::Plain && delimiter != b';' => point.clone(),
                _ => ambiguous("decimal_comma"),
            },
            Some(first) => {
                let is_month_first = |format: &String| format.starts_with("%m");
                let is_other = |(_, other): &Reading| {
                    other.date != first.1.date && other.date.as_ref().is_some_and(is_month_first)
                };
                match self.readings.iter().any(is_other) {
                    true => ambiguous("date_format"),
                    false => first.clone(),
                }
            }
        }
    }
}
