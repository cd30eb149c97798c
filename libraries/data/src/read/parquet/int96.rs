//! The INT96 times of Spark and Hive. Arrow reads them in nanoseconds by default, in which years such as 9999 wrap around.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use parquet::{
    arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions},
    basic::Type as PhysicalType,
    errors::Result,
};

/// Changes the schema of a footer, so that its INT96 times are read in microseconds.
pub(super) fn in_micros(footer: ArrowReaderMetadata) -> Result<ArrowReaderMetadata> {
    let mut stored_types = footer.parquet_schema().columns().iter().map(|column| column.physical_type());
    let fields: Vec<_> = footer.schema().fields().iter().map(|field| widened(field, &mut stored_types)).collect();
    if fields[..] == footer.schema().fields()[..] {
        return Ok(footer);
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(footer.metadata().clone(), options)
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
