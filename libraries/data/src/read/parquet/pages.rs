//! `Pages` buffers a remote Parquet file. The reader of the crate `parquet` requests each page and header separately.
//!
//! `Pages` keeps one window of each column chunk. So a task makes few requests, and its memory does not grow with the size of a row group.

use std::{
    io::{self, Read},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use parquet::{
    errors::ParquetError,
    file::reader::{ChunkReader, Length},
};

use crate::{store::Stamp, Result};

const WINDOW_BYTES: u64 = 4 << 20;
/// The bytes that are fetched from the end of a file. Most footers are smaller than this.
const FOOTER_BYTES: u64 = 64 << 10;

/// The buffered bytes of one column chunk. `chunk` and `start` are positions in the file.
struct Window {
    chunk: Range<u64>,
    start: u64,
    bytes: Bytes,
}

#[derive(Clone)]
pub(super) struct Pages {
    stamp: Stamp,
    /// The windows, in the order of their chunks in the file.
    windows: Arc<Mutex<Vec<Window>>>,
}

impl Pages {
    pub(super) fn of_footer(stamp: &Stamp) -> Result<Self> {
        let start = stamp.bytes.saturating_sub(FOOTER_BYTES);
        Self::of_chunks(stamp, std::iter::once(start..stamp.bytes))
    }

    /// Fetches the first window of each chunk.
    pub(super) fn of_chunks(stamp: &Stamp, chunks: impl Iterator<Item = Range<u64>>) -> Result<Self> {
        let mut chunks: Vec<_> = chunks.collect();
        chunks.sort_by_key(|chunk| chunk.start);
        let first_window = |chunk: &Range<u64>| {
            let end = chunk.end.min(chunk.start + WINDOW_BYTES);
            chunk.start..end
        };
        let ranges: Vec<_> = chunks.iter().map(first_window).collect();
        let contents = stamp.read_ranges(&ranges)?;
        let windows = chunks.into_iter().zip(contents);
        let windows = windows.map(|(chunk, bytes)| Window { start: chunk.start, chunk, bytes }).collect();
        Ok(Self { stamp: stamp.clone(), windows: Arc::new(Mutex::new(windows)) })
    }

    /// Returns at least `length` bytes from `start`. Moves the window of their chunk if it lacks them.
    fn read_at(&self, start: u64, length: u64) -> Result<Bytes> {
        let end = start.saturating_add(length);
        let mut windows = self.windows.lock();
        let started_chunks = windows.partition_point(|window| window.chunk.start <= start);
        let Some(window) = windows[..started_chunks].last_mut().filter(|window| end <= window.chunk.end) else {
            return self.stamp.read(start..end);
        };
        if start < window.start || end > window.start + window.bytes.len() as u64 {
            let wanted_end = end.max(start + WINDOW_BYTES);
            window.bytes = self.stamp.read(start..wanted_end.min(window.chunk.end))?;
            window.start = start;
        }
        let offset = (start - window.start) as usize;
        Ok(window.bytes.slice(offset..))
    }
}

impl Length for Pages {
    fn len(&self) -> u64 {
        self.stamp.bytes
    }
}

impl ChunkReader for Pages {
    type T = Cursor;

    fn get_read(&self, start: u64) -> Result<Cursor, ParquetError> {
        Ok(Cursor { pages: self.clone(), at: start })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let bytes = self.read_at(start, length as u64).map_err(|error| ParquetError::External(Box::new(error)))?;
        Ok(bytes.slice(..length))
    }
}

pub(super) struct Cursor {
    pages: Pages,
    at: u64,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.pages.read_at(self.at, 1).map_err(io::Error::other)?;
        let mut available: &[u8] = &available;
        let count = available.read(buffer)?;
        self.at += count as u64;
        Ok(count)
    }
}
