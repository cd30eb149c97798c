//! `Spool`: the actor that keeps the chunks of samples in a temporary file. Each chunk is an encoded record batch.

use std::{fs::File, io, os::unix::fs::FileExt};

use actinic::{data::RecordBatch, library::codec, prelude::*};

use crate::Failure;

/// Chunks are small, so that an epoch mixes rows from many chunks.
const CHUNK_BYTES: usize = 64 << 10;
/// The minimum size of a chunk for each column. Each chunk repeats the names of the columns, so a wide table gets larger chunks.
const COLUMN_BYTES_MIN: usize = 1 << 10;

#[remote]
pub(super) struct Spool {
    /// The file has no name, so it disappears even if the process is killed.
    file: File,
    /// The start of each chunk in the file, followed by the end of the last chunk.
    offsets: Vec<u64>,
    /// The number of rows in each chunk.
    rows: Vec<u32>,
}

fn in_temporary_folder(error: io::Error) -> io::Error {
    let folder = std::env::temp_dir();
    let text = format!("cannot keep samples in {}: {error}; TMPDIR chooses another folder", folder.display());
    io::Error::new(error.kind(), text)
}

#[remote(id = "actinic_train::samples::spool::Spool")]
impl Spool {
    pub(super) fn new() -> Result<Self, io::Error> {
        let file = tempfile::tempfile().map_err(in_temporary_folder)?;
        Ok(Self { file, offsets: vec![0], rows: Vec::new() })
    }

    /// Cuts `batch` into chunks, and writes them to the file. Returns the size in bytes of all chunks so far.
    pub(super) fn append(&mut self, batch: RecordBatch) -> Result<u64, Failure> {
        let chunk_bytes = CHUNK_BYTES.max(COLUMN_BYTES_MIN * batch.num_columns());
        let batch_bytes = codec::to_vec(&batch)?.len();
        let chunks = batch_bytes.div_ceil(chunk_bytes);
        let chunk_rows = batch.num_rows().div_ceil(chunks);
        let mut end = self.offsets[self.offsets.len() - 1];
        for start in (0..batch.num_rows()).step_by(chunk_rows) {
            let rows = chunk_rows.min(batch.num_rows() - start);
            let encoded = codec::to_vec(&RecordBatch::from(batch.slice(start, rows)))?;
            self.file.write_all_at(&encoded, end).map_err(in_temporary_folder)?;
            end += encoded.len() as u64;
            self.offsets.push(end);
            let rows = u32::try_from(rows)?;
            self.rows.push(rows);
        }
        Ok(end)
    }

    pub(super) fn chunk_rows(&self) -> Tensor<u32> {
        self.rows.clone().into()
    }

    pub(super) fn read(&self, chunks: Vec<usize>) -> Result<Vec<Bytes>, io::Error> {
        let mut encoded_chunks = Vec::new();
        for chunk in chunks {
            let start = self.offsets[chunk];
            let mut encoded = vec![0; (self.offsets[chunk + 1] - start) as usize];
            self.file.read_exact_at(&mut encoded, start)?;
            encoded_chunks.push(encoded.into());
        }
        Ok(encoded_chunks)
    }
}
