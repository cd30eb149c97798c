//! Corrects two mistakes that early writers have made in their footers, and that PyArrow tolerates.

use parquet::{
    arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions},
    errors::Result,
    file::metadata::{ColumnChunkMetaData, FileMetaData, ParquetMetaData, RowGroupMetaData},
};

/// A file begins with its magic bytes, so the offset 0 stands for no dictionary.
fn has_false_dictionary(chunk: &ColumnChunkMetaData) -> bool {
    chunk.dictionary_page_offset() == Some(0)
}

/// The footer without false dictionaries, and with the number of rows that its row groups have.
pub(super) fn repaired(footer: ArrowReaderMetadata) -> Result<ArrowReaderMetadata> {
    let file = footer.metadata().file_metadata();
    let groups = footer.metadata().row_groups();
    let rows = groups.iter().map(RowGroupMetaData::num_rows).fold(0, i64::saturating_add);
    if rows == file.num_rows() && !groups.iter().flat_map(RowGroupMetaData::columns).any(has_false_dictionary) {
        return Ok(footer);
    }
    let mut groups = groups.to_vec();
    for chunk in groups.iter_mut().flat_map(RowGroupMetaData::columns_mut).filter(|chunk| has_false_dictionary(chunk)) {
        *chunk = chunk.clone().into_builder().set_dictionary_page_offset(None).build()?;
    }
    let file = FileMetaData::new(
        file.version(),
        rows,
        file.created_by().map(str::to_owned),
        file.key_value_metadata().cloned(),
        file.schema_descr_ptr(),
        file.column_orders().cloned(),
    );
    ArrowReaderMetadata::try_new(ParquetMetaData::new(file, groups).into(), ArrowReaderOptions::new())
}
