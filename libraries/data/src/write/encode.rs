//! Encodes a table as the bytes of one file.

use std::io::Write;

use actinic::library::inert_text;
use arrow::{
    array::{Array, AsArray},
    buffer::NullBuffer,
    datatypes::{DataType, Float64Type, TimeUnit},
    error::ArrowError,
    util::display::{ArrayFormatter, FormatOptions},
};
use parquet::{arrow::ArrowWriter, basic, file::properties::WriterProperties};

use super::{Compression, Format, Shape};
use crate::{
    types::{cast, check_printable, map_columns, value_type, without_named_zone},
    Error, Result, Table,
};

/// The maximum number of rows in a row group. A row group is the unit that a filter can skip.
const GROUP_ROWS_MAX: usize = 1 << 17;

const BYTE_ORDER_MARK: &str = "\u{feff}";

/// A column that is being written as CSV.
struct CsvColumn<'a> {
    formatter: ArrayFormatter<'a>,
    nulls: Option<NullBuffer>,
    is_text: bool,
}

pub(super) fn encode(table: &Table, format: Format, shape: &Shape) -> Result<Vec<u8>> {
    let text = match format {
        Format::Parquet => return parquet(table, shape.compression.unwrap_or(Compression::Snappy)),
        Format::Csv => {
            let table = map_columns(table, without_named_zone)?;
            csv(&table, shape.escapes_formulas)?
        }
        Format::JsonLines => {
            let table = map_columns(table, without_named_zone)?;
            json(&table)?
        }
    };
    let packed = match shape.compression {
        Some(Compression::Gzip) => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(&text).and_then(|()| encoder.finish())
        }
        Some(Compression::Zstd) => zstd::encode_all(&text[..], 0),
        _ => Ok(text),
    };
    Ok(packed.map_err(ArrowError::from)?)
}

/// The table with the types that it has when it is read back from Parquet.
pub(super) fn for_parquet(table: &Table) -> Result<Table> {
    map_columns(table, |values| match values.data_type() {
        // Parquet has no timestamps in seconds, so other readers would show plain numbers.
        DataType::Timestamp(TimeUnit::Second, zone) => {
            cast(&values, &DataType::Timestamp(TimeUnit::Millisecond, zone.clone()))
        }
        _ => Ok(values),
    })
}

fn parquet(table: &Table, compression: Compression) -> Result<Vec<u8>> {
    let table = for_parquet(table)?;
    let compression = match compression {
        Compression::None => basic::Compression::UNCOMPRESSED,
        Compression::Snappy => basic::Compression::SNAPPY,
        Compression::Gzip => basic::Compression::GZIP(Default::default()),
        Compression::Zstd => basic::Compression::ZSTD(Default::default()),
    };
    let properties =
        WriterProperties::builder().set_compression(compression).set_max_row_group_row_count(Some(GROUP_ROWS_MAX));
    let write = || {
        let mut writer = ArrowWriter::try_new(Vec::new(), table.schema(), Some(properties.build()))?;
        writer.write(&table)?;
        writer.into_inner()
    };
    Ok(write().map_err(ArrowError::from)?)
}

/// Whether the values have a NaN or an infinity, at any depth.
fn has_non_finite(values: &dyn Array) -> Result<bool> {
    let items = match values.data_type() {
        DataType::Struct(_) => values.as_struct().flatten().1,
        DataType::List(_) => values.as_list::<i32>().iter().flatten().collect(),
        DataType::LargeList(_) => values.as_list::<i64>().iter().flatten().collect(),
        DataType::FixedSizeList(..) => values.as_fixed_size_list().iter().flatten().collect(),
        DataType::Map(..) => values.as_map().iter().flatten().map(|entries| entries.column(1).clone()).collect(),
        other if value_type(other).is_floating() => {
            let numbers = cast(values, &DataType::Float64)?;
            return Ok(numbers.as_primitive::<Float64Type>().iter().flatten().any(|number| !number.is_finite()));
        }
        _ => Vec::new(),
    };
    for item in items {
        if has_non_finite(&item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn json(table: &Table) -> Result<Vec<u8>> {
    for (field, values) in table.schema_ref().fields().iter().zip(table.columns()) {
        check_printable(&values.to_data())?;
        if has_non_finite(values)? {
            return Err(Error::Invalid(format!(
                "JSON cannot hold a NaN or an infinity in the column `{}`; replace it, or write Parquet",
                field.name()
            )));
        }
    }
    let mut text = Vec::new();
    let writer = arrow::json::WriterBuilder::new().with_explicit_nulls(true);
    writer.build::<_, arrow::json::writer::LineDelimited>(&mut text).write(table)?;
    Ok(text)
}

/// Semicolons are quoted since some spreadsheets split at them. Blank texts are quoted since a reader could take spaces for padding.
fn needs_quotes(text: &str, escapes_formulas: bool) -> bool {
    text.trim_ascii().is_empty()
        || text.contains(['"', ',', '\n', '\r', '\u{feff}'])
        || (escapes_formulas && text.contains([';', '\t']))
}

fn push_quoted(line: &mut String, text: &str) {
    line.push('"');
    line.push_str(&text.replace('"', "\"\""));
    line.push('"');
}

/// Adds a CSV field.
fn push_text(line: &mut String, text: &str, escapes_formulas: bool) {
    let inert = escapes_formulas.then(|| inert_text(text));
    let text = inert.as_deref().unwrap_or(text);
    if needs_quotes(text, escapes_formulas) {
        push_quoted(line, text);
    } else {
        line.push_str(text);
    }
}

/// Whether the nulls of a table with one column are written as `""`, since many readers skip an empty line. A quoted header says so.
/// If the column has empty texts, they need the quotes, and null is an empty line.
fn quotes_nulls(table: &Table) -> Result<bool> {
    let [values] = table.columns() else { return Ok(false) };
    let can_be_empty = matches!(value_type(values.data_type()), DataType::Utf8 | DataType::Binary);
    let has_empty =
        can_be_empty && cast(values, &DataType::Binary)?.as_binary::<i32>().iter().flatten().any(<[u8]>::is_empty);
    let name = table.schema_ref().field(0).name();
    if has_empty && needs_quotes(name, false) {
        return Err(Error::Invalid(format!(
            "CSV with the only column `{name}` cannot tell its empty texts from null; rename it"
        )));
    }
    Ok(!has_empty && values.logical_null_count() > 0)
}

/// Encodes CSV without Arrow's writer, which writes null and the empty text in the same way.
fn csv(table: &Table, escapes_formulas: bool) -> Result<Vec<u8>> {
    let options = FormatOptions::default();
    let mut text = String::from(if escapes_formulas { BYTE_ORDER_MARK } else { "" });
    let quotes_nulls = quotes_nulls(table)?;
    let mut columns = Vec::new();
    for (field, values) in table.schema_ref().fields().iter().zip(table.columns()) {
        if field.data_type().is_nested() {
            return Err(Error::Invalid(format!(
                "CSV cannot hold the column `{}`, which is {}",
                field.name(),
                field.data_type()
            )));
        }
        if !columns.is_empty() {
            text.push(',');
        }
        if quotes_nulls && !escapes_formulas {
            push_quoted(&mut text, field.name());
        } else {
            push_text(&mut text, field.name(), escapes_formulas);
        }
        let is_text = *value_type(field.data_type()) == DataType::Utf8;
        let formatter = ArrayFormatter::try_new(values, &options)?;
        columns.push(CsvColumn { formatter, nulls: values.logical_nulls(), is_text });
    }
    text.push('\n');
    let mut value = String::new();
    for row in 0..table.num_rows() {
        for (at, column) in columns.iter().enumerate() {
            if at > 0 {
                text.push(',');
            }
            value.clear();
            column.formatter.value(row).write(&mut value)?;
            let has_value = column.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
            if has_value || quotes_nulls {
                push_text(&mut text, &value, escapes_formulas && column.is_text);
            }
        }
        text.push('\n');
    }
    Ok(text.into_bytes())
}
