//! Finds the names and types of the columns from the first rows of the files.
//!
//! A column without a value in those rows gets the type of its first values. It is never guessed, since numbers would be compared as texts.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};

use super::{csv_format, Format, Split, Stamp};
use crate::{Error, Result, Table};

/// The number of rows from which the types of text files are inferred.
const SAMPLED_ROWS: usize = 10_000;
/// The text that is searched for the first values of a column.
const SEARCHED_BYTES_MAX: u64 = 256 << 20;
/// The text that is read at a time.
const PIECE_BYTES: u64 = 1 << 20;

/// The columns of `files`. Only needed ones are searched for their first values.
pub(super) fn schema(files: &[Stamp], format: Format, is_needed: impl Fn(&str) -> bool) -> Result<SchemaRef> {
    // The reader of JSON decodes all columns.
    let is_decoded = |field: &Field| format == Format::JsonLines || is_needed(field.name());
    let is_complete = |fields: &Fields| !fields.iter().any(|field| is_decoded(field) && lacks_type(field.data_type()));
    let fields = match format {
        Format::Parquet => of_parquet(files, is_complete)?,
        _ => of_text(files, format, is_complete)?.iter().map(with_microseconds).collect(),
    };
    Ok(Arc::new(Schema::new(fields)))
}

fn of_parquet(files: &[Stamp], is_complete: impl Fn(&Fields) -> bool) -> Result<Fields> {
    let mut fields = files[0].footer()?.schema().fields().clone();
    for file in &files[1..] {
        if is_complete(&fields) {
            break;
        }
        fields = combine(&fields, file.footer()?.schema().fields(), completed_type).into();
    }
    Ok(fields)
}

fn of_text(files: &[Stamp], format: Format, is_complete: impl Fn(&Fields) -> bool) -> Result<Fields> {
    let (mut fields, mut rows_left, mut searched_bytes) = (Fields::empty(), SAMPLED_ROWS, 0);
    let unknown = Table::new_empty(Arc::new(Schema::empty())).into();
    for file in files {
        let mut header = None;
        for piece in Split::before(file.clone(), format, &unknown, &[]).of_text(PIECE_BYTES) {
            let piece = piece?;
            if rows_left > 0 {
                let (found, rows) = of_piece(&piece, &mut header, Some(rows_left))?;
                rows_left -= rows;
                fields = match format == Format::JsonLines || fields.is_empty() {
                    true => union(&fields, &found),
                    false => combine(&fields, &found, common_type).into(),
                };
            }
            if rows_left == 0 && !is_complete(&fields) {
                fields = combine(&fields, &of_piece(&piece, &mut header, None)?.0, completed_type).into();
                searched_bytes += piece.range.end - piece.range.start;
            }
            if rows_left == 0 && (is_complete(&fields) || searched_bytes >= SEARCHED_BYTES_MAX) {
                return Ok(fields);
            }
        }
    }
    Ok(fields)
}

/// The columns of a piece of text, and the number of rows that were read. The first piece of a CSV file sets `header`.
fn of_piece(piece: &Split, header: &mut Option<Fields>, rows_max: Option<usize>) -> Result<(Fields, usize)> {
    let failed = |error| Error::of_file(&piece.file.path)(format!("{}: {error}", piece.origin()));
    let Format::Csv { delimiter, has_header } = piece.format else {
        let (schema, rows) =
            arrow::json::reader::infer_json_schema(piece.json()?.as_bytes(), rows_max).map_err(failed)?;
        return Ok((schema.fields, rows));
    };
    let format = csv_format(delimiter, has_header && piece.range.start == 0);
    let (schema, rows) = format.infer_schema(piece.text()?, rows_max).map_err(failed)?;
    let named = header.get_or_insert_with(|| schema.fields.clone()).iter().zip(&schema.fields);
    Ok((named.map(|(named, typed)| with_type(named, typed.data_type().clone())).collect(), rows))
}

fn with_type(field: &FieldRef, of: DataType) -> FieldRef {
    Arc::new(Field::clone(field).with_data_type(of))
}

/// Later rows can have fractions of seconds that the first ones lack.
fn with_microseconds(field: &FieldRef) -> FieldRef {
    match field.data_type() {
        DataType::Timestamp(unit, zone) => {
            with_type(field, DataType::Timestamp(TimeUnit::Microsecond.max(*unit), zone.clone()))
        }
        _ => field.clone(),
    }
}

/// Whether the column, or a part of it, has had only nulls.
fn lacks_type(of: &DataType) -> bool {
    match of {
        DataType::List(item) => lacks_type(item.data_type()),
        DataType::Struct(fields) => fields.is_empty() || fields.iter().any(|field| lacks_type(field.data_type())),
        other => other.is_null(),
    }
}

/// The field with the name of `field`. It usually has the same position, `at`.
fn namesake<'a>(fields: &'a Fields, at: usize, field: &Field) -> Option<&'a FieldRef> {
    fields.get(at).into_iter().chain(fields).find(|other| other.name() == field.name())
}

/// The known fields. Those that were found again get a type from both.
fn combine(known: &Fields, found: &Fields, choose: fn(&DataType, &DataType) -> DataType) -> Vec<FieldRef> {
    let combined = |(at, field): (usize, &FieldRef)| match namesake(found, at, field) {
        Some(other) => with_type(field, choose(field.data_type(), other.data_type())),
        None => field.clone(),
    };
    known.iter().enumerate().map(combined).collect()
}

fn union(known: &Fields, found: &Fields) -> Fields {
    let new = found.iter().enumerate().filter(|(at, field)| namesake(known, *at, field).is_none());
    combine(known, found, common_type).into_iter().chain(new.map(|(_, field)| field.clone())).collect()
}

/// A complete type does not change, so it does not depend on the search for other columns.
fn completed_type(known: &DataType, found: &DataType) -> DataType {
    match lacks_type(known) {
        true => common_type(known, found),
        false => known.clone(),
    }
}

/// The type that Arrow infers for the values of both.
fn common_type(a: &DataType, b: &DataType) -> DataType {
    use DataType::{Date32, Float64, Int64, List, Null, Struct, Timestamp, Utf8};
    match (a, b) {
        _ if a == b => a.clone(),
        (Null, other) | (other, Null) => other.clone(),
        (Int64, Float64) | (Float64, Int64) => Float64,
        (Date32, time @ Timestamp(..)) | (time @ Timestamp(..), Date32) => time.clone(),
        (Timestamp(a, zone), Timestamp(b, _)) => Timestamp(*a.max(b), zone.clone()),
        (List(a), List(b)) => List(with_type(a, common_type(a.data_type(), b.data_type()))),
        (Struct(a), Struct(b)) => Struct(union(a, b)),
        _ => Utf8,
    }
}
