//! Keeps the decimal comma of one CSV file from turning `2.125` in another file into 2125.

use std::sync::Arc;

use actinic::library::warn;
use arrow::datatypes::Field;

use super::{
    cells::{Marks, Spelling},
    source::File,
};

/// The marks between digits in the first rows of a file.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct SeenMarks {
    has_comma: bool,
    has_point: bool,
}

impl SeenMarks {
    pub(super) fn add(&mut self, value: &str) {
        let has_digits =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let value = value.strip_prefix('-').unwrap_or(value);
        match value.split_once(',') {
            Some((whole, fraction)) => self.has_comma |= has_digits(whole) && has_digits(fraction),
            None => self.has_point |= has_digits(value) && value.matches('.').count() == 1,
        }
    }
}

/// Handles the files without decimal commas, if some column is read with a decimal comma. A file with commas between its fields keeps its
/// decimal points. Any other file with only points is read like the files with decimal commas, which is more likely right, with a warning.
pub(super) fn separate(files: &mut [File], columns: &[(Field, Spelling)]) {
    let Some((column, _)) = columns.iter().find(|(_, spelling)| spelling.marks == Marks::Comma) else { return };
    if !files.iter().filter_map(|file| file.layout.as_ref()).any(|layout| layout.seen_marks.has_comma) {
        return;
    }
    let has_other_delimiters =
        files.iter().filter_map(|file| file.layout.as_ref()).any(|layout| layout.dialect.delimiter != b',');
    let mut doubtful = None;
    for file in files {
        let Some(layout) = &mut file.layout else { continue };
        if layout.seen_marks.has_comma {
            continue;
        }
        if has_other_delimiters && layout.dialect.delimiter == b',' && layout.names.len() > 1 {
            Arc::make_mut(layout).has_decimal_points = true;
        } else if layout.seen_marks.has_point && doubtful.is_none() {
            doubtful = Some(&file.stamp.location);
        }
    }
    if let Some(file) = doubtful {
        warn(&format!(
            "in {file:?}, the points in numbers such as `{}` count as marks of thousands, since other files have a decimal comma; \
             confirm that with `Files::decimal_comma`, or read the files apart",
            column.name()
        ));
    }
}
