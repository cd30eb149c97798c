//! Converts texts into the values of a column.
//!
//! Invariant: a guessed type accepts only texts that it can represent without loss.

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{new_null_array, timezone::Tz, Array, ArrayRef, BinaryArray, BooleanArray, PrimitiveArray, StringArray},
    compute::kernels::cast_utils::string_to_datetime,
    datatypes::{ArrowPrimitiveType, DataType, Date32Type, Float64Type, Int64Type, TimeUnit, UInt64Type},
};
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, TimeZone, Utc};
use serde::{Deserialize, Serialize};

use super::text::Fault;
use crate::{types::cast, Result};

/// These texts mean null in a column of numbers, dates or truth values.
const NULL_TEXTS: [&str; 9] = ["", "NA", "N/A", "#N/A", "null", "None", "\\N", "-", "?"];
const NULL_TEXT_BYTES_MAX: usize = 4;
const TIME_FORMATS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];
/// An `f64` holds each integer with up to this many digits exactly.
const EXACT_DIGITS_MAX: usize = 15;

/// The decimal and thousands separators within numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Marks {
    /// `1234.5`
    #[default]
    Plain,
    /// `1,234.5`
    Grouped,
    /// `1.234,5`
    Comma,
}

/// How the values of a column are written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Spelling {
    pub(super) marks: Marks,
    /// The format of dates. `None` for ISO 8601.
    pub(super) date: Option<String>,
    /// Whether the program has chosen the type.
    pub(super) is_given: bool,
    /// Whether a write has recorded the type. It writes bytes as hexadecimal digits.
    pub(super) is_of_write: bool,
}

/// Parses a duration as Arrow writes it, such as `-PT1.5S`.
fn duration(text: &str, unit: TimeUnit) -> Option<i64> {
    let seconds = if text == "P0D" { "0".to_owned() } else { text.replacen("PT", "", 1).strip_suffix('S')?.to_owned() };
    let digits = match unit {
        TimeUnit::Second => 0,
        TimeUnit::Millisecond => 3,
        TimeUnit::Microsecond => 6,
        TimeUnit::Nanosecond => 9,
    };
    let (whole, fraction) = seconds.split_once('.').unwrap_or((&seconds, ""));
    format!("{whole}{fraction:0<digits$}").parse().ok().filter(|_| fraction.len() <= digits)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

pub(super) fn is_null_text(text: &str) -> bool {
    text.len() <= NULL_TEXT_BYTES_MAX && NULL_TEXTS.iter().any(|null| null.eq_ignore_ascii_case(text))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether the whole part of a number has one to three digits without a leading zero, and then groups of three.
fn is_grouped(whole: &str, separators: &[char]) -> bool {
    let mut parts = whole.split(separators);
    let Some(first) = parts.next() else { return false };
    let is_first_valid = is_digits(first) && first.len() <= 3 && !first.starts_with('0');
    is_first_valid && parts.all(|part| is_digits(part) && part.len() == 3)
}

impl Spelling {
    /// Rewrites the number with a decimal point, and without thousands separators.
    fn plain<'a>(&self, text: &'a str) -> Option<Cow<'a, str>> {
        let digits = text.strip_prefix('-').unwrap_or(text);
        // A leading zero or plus sign suggests a postal code or a telephone number, which must stay text.
        if !self.is_given && matches!(digits.as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..]) {
            return None;
        }
        let (point, separators): (char, &[char]) = match self.marks {
            Marks::Plain => return Some(text.into()),
            Marks::Grouped => ('.', &[',']),
            Marks::Comma => (',', &['.', '\u{a0}', '\u{202f}']),
        };
        let (whole, fraction) = digits.split_once(point).unwrap_or((digits, ""));
        let is_whole_valid = is_grouped(whole, separators) || !whole.contains(separators);
        if !is_whole_valid || fraction.contains(separators) {
            return None;
        }
        Some(text.replace(separators, "").replace(point, ".").into())
    }

    pub(super) fn integer<T: std::str::FromStr>(&self, text: &str) -> Option<T> {
        let plain = self.plain(text)?;
        plain.parse().ok()
    }

    pub(super) fn float(&self, text: &str) -> Option<f64> {
        let plain = self.plain(text)?;
        let number: f64 = plain.parse().ok()?;
        let is_long_integer = plain.len() > EXACT_DIGITS_MAX && is_digits(plain.trim_start_matches('-'));
        let is_rounded = is_long_integer && format!("{number:.0}") != plain && number.to_string() != plain;
        let is_too_large = number.is_infinite() && plain.ends_with(|last: char| last.is_ascii_digit());
        let is_changed = is_rounded || is_too_large;
        if is_changed && !self.is_given {
            None
        } else {
            Some(number)
        }
    }

    pub(super) fn boolean(text: &str) -> Option<bool> {
        if text.eq_ignore_ascii_case("false") {
            Some(false)
        } else if text.eq_ignore_ascii_case("true") {
            Some(true)
        } else {
            None
        }
    }

    /// The date at the start of the text, and the rest.
    fn date_and_rest<'a>(&self, text: &'a str) -> Option<(NaiveDate, &'a str)> {
        let format = self.date.as_deref().unwrap_or("%Y-%m-%d");
        let (date, rest) = NaiveDate::parse_and_remainder(text, format).ok()?;
        let allows_short_year = self.date.as_ref().is_some_and(|format| format.contains("%y"));
        if allows_short_year {
            return Some((date, rest));
        }
        // The format alone would read `1.2.3` as a day of the year 3, so a year needs four digits.
        let has_whole_year = text.split(|letter: char| !letter.is_ascii_digit()).any(|digits| digits.len() >= 4);
        if has_whole_year {
            Some((date, rest))
        } else {
            None
        }
    }

    /// Parses a date, as days since 1970.
    pub(super) fn date(&self, text: &str) -> Option<i32> {
        if let Some(format) = &self.date
            && ["%H", "%I", "%T", "%R"].iter().any(|hour| format.contains(hour))
        {
            return None;
        }
        let (date, rest) = self.date_and_rest(text)?;
        if !rest.is_empty() {
            return None;
        }
        Some(Date32Type::from_naive_date(date))
    }

    /// Parses a time that has no offset.
    fn local_time(&self, text: &str) -> Option<NaiveDateTime> {
        if let Some(format) = &self.date
            && let Ok(time) = NaiveDateTime::parse_from_str(text, format)
        {
            return Some(time);
        }
        let (date, rest) = self.date_and_rest(text)?;
        if rest.is_empty() {
            return Some(date.and_time(NaiveTime::MIN));
        }
        let time = rest.trim_start_matches(',').strip_prefix([' ', 'T'])?;
        let time = TIME_FORMATS.iter().find_map(|format| NaiveTime::parse_from_str(time, format).ok())?;
        Some(date.and_time(time))
    }

    /// Parses a time, in `unit` since 1970. A guessed type with a zone accepts only times with an offset. A guessed type without a zone
    /// accepts only times without an offset.
    pub(super) fn time(&self, text: &str, unit: TimeUnit, zone: Option<&Tz>) -> Option<i64> {
        let time: DateTime<Utc> = match (self.local_time(text), zone) {
            (Some(local), None) => local.and_utc(),
            (Some(local), Some(zone)) if self.is_given => {
                let zoned = zone.from_local_datetime(&local).earliest()?;
                zoned.to_utc()
            }
            (None, _) if zone.is_some() || self.is_given => string_to_datetime(&Utc, text).ok()?,
            _ => return None,
        };
        match unit {
            TimeUnit::Second => Some(time.timestamp()),
            TimeUnit::Millisecond => Some(time.timestamp_millis()),
            TimeUnit::Microsecond => {
                let is_exact = time.timestamp_subsec_nanos().is_multiple_of(1_000);
                if is_exact || self.is_given {
                    Some(time.timestamp_micros())
                } else {
                    None
                }
            }
            TimeUnit::Nanosecond => time.timestamp_nanos_opt(),
        }
    }

    /// Converts the cells to a column of type `to`. Also returns the rows whose text is not a valid value of that type.
    pub(super) fn convert(&self, cells: &[Option<Cow<'_, str>>], to: &DataType) -> Result<(ArrayRef, Vec<usize>)> {
        fn numbers<'a, T: ArrowPrimitiveType>(
            texts: impl Iterator<Item = Option<&'a str>>,
            parse: impl Fn(&str) -> Option<T::Native>,
        ) -> ArrayRef {
            Arc::new(texts.map(|text| text.and_then(&parse)).collect::<PrimitiveArray<T>>())
        }
        let texts = || cells.iter().map(|cell| cell.as_deref().map(str::trim));
        let values = match to {
            DataType::Utf8 => {
                let values: StringArray = cells.iter().map(Option::as_deref).collect();
                return Ok((Arc::new(values), Vec::new()));
            }
            DataType::Null => new_null_array(to, cells.len()),
            DataType::Boolean => Arc::new(texts().map(|text| text.and_then(Self::boolean)).collect::<BooleanArray>()),
            DataType::Int64 => numbers::<Int64Type>(texts(), |text| self.integer(text)),
            DataType::UInt64 => numbers::<UInt64Type>(texts(), |text| self.integer(text)),
            DataType::Float64 => numbers::<Float64Type>(texts(), |text| self.float(text)),
            DataType::Date32 => numbers::<Date32Type>(texts(), |text| self.date(text)),
            DataType::Timestamp(unit, zone) => {
                let zone = zone.as_deref().map(str::parse::<Tz>).transpose()?;
                let times = numbers::<Int64Type>(texts(), |text| self.time(text, *unit, zone.as_ref()));
                cast(&times, to)?
            }
            DataType::Duration(unit) => cast(&numbers::<Int64Type>(texts(), |text| duration(text, *unit)), to)?,
            DataType::Binary | DataType::FixedSizeBinary(_) if self.is_of_write => {
                arrow::compute::cast(&texts().map(|text| text.and_then(from_hex)).collect::<BinaryArray>(), to)?
            }
            _ if to.is_numeric() => {
                let plain: StringArray = texts().map(|text| text.and_then(|text| self.plain(text))).collect();
                arrow::compute::cast(&plain, to)?
            }
            _ => {
                let texts: StringArray = texts().collect();
                arrow::compute::cast(&texts, to)?
            }
        };
        let mut bad = Vec::new();
        if let Some(nulls) = values.logical_nulls()
            && nulls.null_count() > 0
        {
            for (row, (is_valid, text)) in nulls.iter().zip(texts()).enumerate() {
                if !is_valid && text.is_some_and(|text| !is_null_text(text)) {
                    bad.push(row);
                }
            }
        }
        Ok((values, bad))
    }

    /// The fault for a text in the record at `at` that does not fit its column. The message names the options that help.
    pub(super) fn misfit(&self, at: usize, column: &str, text: &str, to: &DataType) -> Fault {
        let given_spelling = |marks| Self { marks, is_given: true, ..Self::default() };
        let spellings = [Marks::Plain, Marks::Grouped, Marks::Comma].map(given_spelling);
        let is_number = spellings.iter().any(|spelling| spelling.float(text.trim()).is_some());
        let text: String = text.chars().take(60).collect();
        let reason = if self.is_given {
            format!(
                "{text:?} in the column `{column}` is no {to}; see `Files::null_texts`, `decimal_comma` and `date_format`"
            )
        } else {
            format!(
                "{text:?} in the column `{column}` does not fit {to}, the type of the first rows; \
                 use `Files::column_type`, or raise `Files::sample_rows`"
            )
        };
        Fault { at, reason, is_sound: !self.is_given && to.is_numeric() && is_number }
    }
}
