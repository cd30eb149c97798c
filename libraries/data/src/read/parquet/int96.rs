//! The INT96 times of Spark and Hive. Arrow reads them in nanoseconds by default, in which years such as 9999 wrap around.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use parquet::{
    arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions},
    basic::Type as PhysicalType,
    errors::Result,
};
use serde::{Deserialize, Serialize};

/// The INT96 times that are read in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Int96Micros {
    /// Only top-level columns. This is the default, since programs can rely on the documented nanoseconds of nested times.
    TopLevel,
    /// Also the times in structs, lists and maps.
    All,
}

/// Changes the schema of a footer, so that the chosen times are read in microseconds.
pub(super) fn in_micros(footer: ArrowReaderMetadata, chosen: Int96Micros) -> Result<ArrowReaderMetadata> {
    let fields = fields_in_micros(&footer, chosen);
    if fields[..] == footer.schema().fields()[..] {
        return Ok(footer);
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(footer.metadata().clone(), options)
}

/// The names of the columns with INT96 times that this footer reads in nanoseconds.
pub(super) fn columns_in_nanos(footer: &ArrowReaderMetadata) -> Vec<String> {
    let all_in_micros = fields_in_micros(footer, Int96Micros::All);
    let mut names = Vec::new();
    for (field, in_micros) in footer.schema().fields().iter().zip(&all_in_micros) {
        if field != in_micros {
            names.push(field.name().clone());
        }
    }
    names
}

fn fields_in_micros(footer: &ArrowReaderMetadata, chosen: Int96Micros) -> Vec<FieldRef> {
    let stored_columns = footer.parquet_schema().columns();
    let mut stored_types = stored_columns.iter().map(|column| column.physical_type());
    let mut fields = Vec::new();
    for field in footer.schema().fields() {
        // A field that stays as it is must take its stored types, too.
        let wide_field = widened(field, &mut stored_types);
        let is_chosen = chosen == Int96Micros::All || !field.data_type().is_nested();
        fields.push(if is_chosen { wide_field } else { field.clone() });
    }
    fields
}

/// The field with microseconds for each INT96 time in it. Each primitive column within the field takes one of `stored_types`.
fn widened(field: &FieldRef, stored_types: &mut dyn Iterator<Item = PhysicalType>) -> FieldRef {
    let mut widen = |child: &FieldRef| widened(child, stored_types);
    let data_type = match field.data_type() {
        DataType::List(item) => DataType::List(widen(item)),
        DataType::LargeList(item) => DataType::LargeList(widen(item)),
        DataType::ListView(item) => DataType::ListView(widen(item)),
        DataType::LargeListView(item) => DataType::LargeListView(widen(item)),
        DataType::FixedSizeList(item, length) => DataType::FixedSizeList(widen(item), *length),
        DataType::Map(entry, is_sorted) => DataType::Map(widen(entry), *is_sorted),
        DataType::Struct(children) => DataType::Struct(children.iter().map(widen).collect()),
        primitive => match (stored_types.next(), primitive) {
            (Some(PhysicalType::INT96), DataType::Timestamp(TimeUnit::Nanosecond, zone)) => {
                DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            _ => primitive.clone(),
        },
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}
