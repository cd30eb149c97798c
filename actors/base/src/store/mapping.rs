//! `Mapping`: the segment of a node, mapped into another process of the same machine.
//!
//! A driver or worker writes to memory that its node has reserved for it. Objects that the node has pinned are read in place. The
//! process can also map the segment of another node on the same machine, for reading.
//!
//! An object without room in memory is in a file, which is mapped on its own.
//!
//! Invariants: only reserved memory is written; a view keeps its pin as long as any part of the view exists. Offsets come from
//! another process, so an offset outside of the segment is an error and not a panic.

use std::{ops::Range, path::Path, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    draft::Room,
    object::Layout,
    shm::{Grant, Mapped, MappedFile},
    spill::{write_encoded, HEADER_BYTES},
    SpillError, StoreError,
};
use crate::data::codec::Encoded;

/// The positions of an encoded value's parts, relative to its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The size of the meta part, which comes first.
    pub meta_bytes: u64,
    /// The start and end of each buffer.
    pub buffers: Vec<(u64, u64)>,
}

impl Placement {
    /// The maximum size of an encoded value in the store.
    #[must_use]
    pub fn room_bytes(encoded: &Encoded) -> usize {
        Layout::room_bytes(encoded)
    }

    /// Whether all parts are within `bytes`.
    #[must_use]
    pub fn fits(&self, bytes: u64) -> bool {
        self.meta_bytes <= bytes && self.buffers.iter().all(|(start, end)| start <= end && *end <= bytes)
    }

    /// The meta part and the buffers of the value `whole`. `None` if they do not lie within `whole`.
    #[must_use]
    pub fn cut(&self, whole: &Bytes) -> Option<(Bytes, Vec<Bytes>)> {
        if !self.fits(whole.len() as u64) {
            return None;
        }
        let meta = whole.slice(..self.meta_bytes as usize);
        let buffers = self.buffers.iter().map(|&(start, end)| whole.slice(start as usize..end as usize)).collect();
        Some((meta, buffers))
    }
}

impl From<Layout> for Placement {
    fn from(layout: Layout) -> Self {
        let (meta, buffers) = layout.into_parts();
        let buffers = buffers.into_iter().map(|range| (range.start as u64, range.end as u64)).collect();
        Self { meta_bytes: meta as u64, buffers }
    }
}

/// Writes a value to the file that the node has reserved for that value.
///
/// # Errors
///
/// [`StoreError::Spill`].
pub fn write_to_file(file: &Path, encoded: &Encoded) -> Result<Placement, StoreError> {
    let layout = write_encoded(file, encoded).map_err(|source| SpillError::Io { path: file.to_owned(), source })?;
    Ok(layout.into())
}

/// The first `len` bytes of the object in a file of a node. `pin` is dropped with the last part of the view.
///
/// # Errors
///
/// [`StoreError::Spill`], also if the file is too short.
pub fn view_file(file: &Path, len: usize, pin: impl Send + Sync + 'static) -> Result<Bytes, StoreError> {
    let mapped = MappedFile::open(file).map_err(|source| SpillError::Io { path: file.to_owned(), source })?;
    match HEADER_BYTES.checked_add(len) {
        Some(end) if end <= mapped.bytes().len() => {
            Ok(Bytes::from_owner(FileView { mapped, range: HEADER_BYTES..end, _pin: pin }))
        }
        _ => Err(SpillError::Corrupt { path: file.to_owned(), what: "its length is wrong" }.into()),
    }
}

struct FileView<P> {
    mapped: MappedFile,
    range: Range<usize>,
    _pin: P,
}

impl<P> AsRef<[u8]> for FileView<P> {
    fn as_ref(&self) -> &[u8] {
        &self.mapped.bytes()[self.range.clone()]
    }
}

pub struct Mapping {
    mapped: Arc<Mapped>,
    name: String,
}

impl std::fmt::Debug for Mapping {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mapping").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Mapping {
    /// Maps the segment with this name. `mapping_guard` is dropped when the segment is unmapped, after the last view is dropped.
    ///
    /// # Errors
    ///
    /// [`StoreError::Segment`].
    pub fn open(name: &str, mapping_guard: impl Send + Sync + 'static) -> Result<Self, StoreError> {
        let mapped = Mapped::open(name, Box::new(mapping_guard)).map_err(StoreError::Segment)?;
        Ok(Self { mapped: Arc::new(mapped), name: name.to_owned() })
    }

    /// As [`Mapping::open`], for the segment of another node, which is only read.
    ///
    /// # Errors
    ///
    /// [`StoreError::Segment`].
    pub fn open_guarded(name: &str, mapping_guard: impl Send + Sync + 'static) -> Result<Self, StoreError> {
        let mapped = Mapped::open_to_read(name, Box::new(mapping_guard)).map_err(StoreError::Segment)?;
        Ok(Self { mapped: Arc::new(mapped), name: name.to_owned() })
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    fn range(&self, offset: usize, len: usize) -> Option<Range<usize>> {
        let end = offset.checked_add(len)?;
        if end > self.mapped.len() {
            return None;
        }
        Some(offset..end)
    }

    /// Writes a value to reserved memory. Call this once for each reservation, before the reservation is sealed. `None` if the range is
    /// outside of the segment or too small.
    #[must_use]
    pub fn write(&self, offset: usize, len: usize, encoded: &Encoded) -> Option<Placement> {
        let is_in_segment = self.range(offset, len).is_some();
        let is_writable = is_in_segment && len >= Layout::room_bytes(encoded) && self.mapped.is_own();
        if !is_writable {
            return None;
        }
        let mut grant = Grant::new(offset, len);
        let layout = Layout::write(encoded, self.mapped.bytes_mut(&mut grant));
        Some(layout.into())
    }

    /// Memory that the node has reserved for this process, for a draft. `reservation` is dropped with it. `None` if the range is outside
    /// of the segment.
    #[must_use]
    pub fn room<R>(&self, offset: usize, len: usize, reservation: R) -> Option<MappedRoom<R>> {
        let range = self.range(offset, len).filter(|_| self.mapped.is_own())?;
        Some(MappedRoom { reservation, mapped: self.mapped.clone(), range, grant: Grant::new(offset, len) })
    }

    /// A view of bytes that the node has pinned. `pin` is dropped with the last part of the view. `None` if the range is outside of
    /// the segment.
    #[must_use]
    pub fn view(&self, offset: usize, len: usize, pin: impl Send + Sync + 'static) -> Option<Bytes> {
        let range = self.range(offset, len)?;
        Some(Bytes::from_owner(MappedView { mapped: self.mapped.clone(), range, _pin: pin }))
    }
}

/// The result of [`Mapping::room`].
pub struct MappedRoom<R> {
    pub reservation: R,
    mapped: Arc<Mapped>,
    range: Range<usize>,
    grant: Grant,
}

impl<R: Send + Sync + 'static> Room for MappedRoom<R> {
    fn bytes(&self) -> &[u8] {
        self.mapped.bytes(&self.range)
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self.mapped.bytes_mut(&mut self.grant)
    }
}

struct MappedView<P> {
    mapped: Arc<Mapped>,
    range: Range<usize>,
    _pin: P,
}

impl<P> AsRef<[u8]> for MappedView<P> {
    fn as_ref(&self) -> &[u8] {
        self.mapped.bytes(&self.range)
    }
}
