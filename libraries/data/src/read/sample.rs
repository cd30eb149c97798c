//! Finds the types of the columns of text files from their first rows.
//!
//! A column without a value in those rows gets the type of its first values. It is never guessed, since numbers would be compared as texts.

use std::collections::{BTreeMap, HashMap};

use arrow::datatypes::DataType;

use super::{
    cells::{Marks, Spelling},
    guess::{Guess, Reading},
    json,
    json_types::Shape,
    source::File,
    Files,
};
use crate::Result;

/// The text that is searched for the first values of a column.
const SEARCHED_BYTES_MAX: usize = 256 << 20;
const CHUNK_BYTES: u64 = 256 << 10;
/// After the sample, a column takes its type from so many rows around its first value.
const ROWS: usize = 1_024;

/// The columns, and the marks of numbers for those with a given type.
pub(super) fn of_csv(
    options: &Files,
    files: &[File],
    is_needed: &dyn Fn(&str) -> bool,
) -> Result<(Vec<(String, Reading)>, Marks)> {
    let mut columns = Vec::<(String, Guess)>::new();
    let mut known = HashMap::new();
    let mut rows_left = options.hints.sampled_rows;
    let mut searched = 0;
    for (file, layout) in files.iter().filter_map(|file| Some((file, file.layout.as_ref()?))) {
        let count = columns.len();
        let mut column_of = |name: &String| {
            *known.entry(name.clone()).or_insert_with(|| {
                columns.push((name.clone(), Guess::new(&options.hints)));
                columns.len() - 1
            })
        };
        let own: Vec<usize> = layout.names.iter().map(&mut column_of).collect();
        // A column that a later file adds has a search of its own.
        searched = if columns.len() > count { 0 } else { searched };
        let lacks_type = |(name, guess): &(String, Guess)| is_needed(name) && !guess.has_value();
        let open = |columns: &[(String, Guess)], rows_left: usize, searched: usize| -> Vec<usize> {
            let is_open =
                |at: &usize| rows_left > 0 || (searched < SEARCHED_BYTES_MAX && lacks_type(&columns[own[*at]]));
            (0..own.len()).filter(is_open).collect()
        };
        if open(&columns, rows_left, searched).is_empty() {
            continue;
        }
        for chunk in file.chunks(&options.settings, CHUNK_BYTES)? {
            let chunk = chunk?;
            let positions = open(&columns, rows_left, searched);
            if positions.is_empty() {
                break;
            }
            let mut cells = layout.cells(&chunk, &positions, &options.settings);
            let mut is_open = vec![true; positions.len()];
            // Tasks report the bad rows.
            while let Some(batch) = cells.next(if rows_left > 0 { rows_left.min(ROWS) } else { ROWS }, &mut Vec::new())
            {
                rows_left = rows_left.saturating_sub(batch.starts.len());
                for ((texts, position), is_open) in batch.columns.iter().zip(&positions).zip(&mut is_open) {
                    let column = &mut columns[own[*position]];
                    texts.iter().flatten().filter(|_| *is_open).for_each(|text| column.1.add(text));
                    *is_open = rows_left > 0 || lacks_type(column);
                }
                if !is_open.contains(&true) {
                    break;
                }
            }
            searched += chunk.text.len();
        }
    }
    let mut delimiters = files.iter().filter_map(|file| Some(file.layout.as_ref()?.dialect.delimiter));
    let delimiter = delimiters.find(|delimiter| *delimiter != b',').unwrap_or(b',');
    let shows = |has_comma| columns.iter().any(|(_, guess)| guess.shows_comma() == Some(has_comma));
    let shown = (delimiter != b',' && shows(true), shows(false));
    let has_comma = options.hints.has_decimal_comma.or((shown.0 != shown.1).then_some(shown.0));
    let reading = |(name, guess): (String, Guess)| {
        let reading = guess.reading(&name, has_comma, delimiter);
        (name, reading)
    };
    let marks = has_comma.map_or(Marks::Plain, |has_comma| if has_comma { Marks::Comma } else { Marks::Grouped });
    Ok((columns.into_iter().map(reading).collect(), marks))
}

/// The columns in the order of their names. Those that are not needed have no type.
pub(super) fn of_json(
    options: &Files,
    files: &[File],
    is_needed: &dyn Fn(&str) -> bool,
) -> Result<Vec<(String, Reading)>> {
    let mut shapes = BTreeMap::<String, Shape>::new();
    let mut rows_left = options.hints.sampled_rows;
    let mut searched = 0;
    let lacking = |shapes: &BTreeMap<String, Shape>| -> Vec<String> {
        shapes.iter().filter(|(name, shape)| is_needed(name) && !shape.is_known()).map(|of| of.0.clone()).collect()
    };
    'files: for file in files {
        for chunk in file.chunks(&options.settings, CHUNK_BYTES)? {
            let chunk = json::without_float_words(chunk?);
            let mut open = lacking(&shapes);
            for object in json::objects(&chunk) {
                let object = match object {
                    Ok((_, object)) => object,
                    Err(_) if options.settings.skips_bad_rows => continue,
                    Err(fault) => return chunk.report(&file.stamp, vec![fault], None).map(|()| Vec::new()),
                };
                for (name, value) in
                    object.0.into_iter().filter(|(name, _)| rows_left > 0 || open.iter().any(|of| of == name))
                {
                    let value = value.filter(|_| is_needed(&name));
                    let shape = shapes.entry(name.into_owned()).or_default();
                    value.into_iter().for_each(|value| shape.add(value, 0));
                }
                if rows_left == 1 {
                    open = lacking(&shapes);
                }
                rows_left = rows_left.saturating_sub(1);
            }
            searched += chunk.text.len();
            if rows_left == 0 && (searched >= SEARCHED_BYTES_MAX || lacking(&shapes).is_empty()) {
                break 'files;
            }
        }
    }
    Ok(shapes.into_iter().map(|(name, shape)| (name, (shape.data_type(), Spelling::default()))).collect())
}

/// The columns in the names of folders. They are integers, dates or texts.
pub(super) fn of_partitions(options: &Files, files: &[File]) -> Vec<(String, Reading)> {
    let mut columns = Vec::<(&String, Guess, bool)>::new();
    for (name, value) in files.iter().flat_map(|file| &file.partitions) {
        let at = columns.iter().position(|column| column.0 == name).unwrap_or_else(|| {
            columns.push((name, Guess::new(&options.hints), false));
            columns.len() - 1
        });
        if let Some(value) = value {
            columns[at].1.add(value);
            // Null has a name of its own.
            columns[at].2 |= super::cells::is_null_text(value) || value.trim() != value;
        }
    }
    let reading = |(name, guess, is_text): (&String, Guess, bool)| match guess.reading(name, None, b',') {
        (of @ (DataType::Int64 | DataType::Date32), spelling) if !is_text && spelling == Spelling::default() => {
            (name.clone(), (of, spelling))
        }
        _ => (name.clone(), (DataType::Utf8, Spelling::default())),
    };
    columns.into_iter().map(reading).collect()
}
