//! Keeps the decimal comma of one CSV file from turning `2.125` in another file into 2125.

use std::sync::Arc;

use arrow::datatypes::Field;

use super::{
    cells::{Marks, Spelling},
    source::File,
};
use crate::Result;

/// The marks between digits in the first rows of a file.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct SeenMarks {
    has_comma: bool,
    has_point: bool,
}

impl SeenMarks {
    pub(super) fn add(&mut self, value: &str) {
        let is_digits_and_points =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let value = value.strip_prefix('-').unwrap_or(value);
        match value.split_once(',') {
            Some((whole, fraction)) => self.has_comma |= is_digits_and_points(whole) && is_digits_and_points(fraction),
            None => self.has_point |= is_digits_and_points(value) && value.matches('.').count() == 1,
        }
    }
}

/// Handles the files without decimal commas, if some column is read with a decimal comma.
///
/// A file with commas between its fields keeps its decimal points, if another file has a different delimiter. In the remaining files, a
/// point has two readings.
pub(super) fn separate(files: &mut [File], columns: &[(Field, Spelling)]) -> Result<()> {
    let Some((column, _)) = columns.iter().find(|(_, spelling)| spelling.marks == Marks::Comma) else { return Ok(()) };
    let layouts = || files.iter().filter_map(|file| file.layout.as_ref());
    if !layouts().any(|layout| layout.seen_marks.has_comma) {
        return Ok(());
    }
    let has_other_delimiters = layouts().any(|layout| layout.dialect.delimiter != b',');
    for file in files {
        let Some(layout) = &mut file.layout else { continue };
        if layout.seen_marks.has_comma {
            continue;
        }
        let is_comma_separated = layout.dialect.delimiter == b',' && layout.names.len() > 1;
        if has_other_delimiters && is_comma_separated {
            Arc::make_mut(layout).has_decimal_points = true;
        } else if layout.seen_marks.has_point {
            return Err(file.stamp.error(format!(
                "numbers such as those of the column `{}` have two readings: `2.125` is 2125 with `Files::decimal_comma(true)`, as in the \
                 other files, and 2.125 if you read this file apart with `decimal_comma(false)`",
                column.name()
            )));
        }
    }
    Ok(())
}
