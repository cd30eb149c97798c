//! Stored objects and their views.
//!
//! A handle ([`StoredObject`]) keeps the object, and a view keeps its memory. They can be dropped in any order; the last one frees
//! the memory or the file.

use std::{fmt, ops::Range, sync::Arc};

use actinic_gcs::ObjectId;
use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    allocator::{Extent, ALIGNMENT_BYTES},
    copy::copy,
    core::Key,
    spill::SpilledView,
    ObjectStore, StoreError,
};
use crate::{
    data::codec::{AnyRef, Encoded, Parts},
    sorted::OrderBy,
};

/// From this size, the address of a buffer is chosen for a fast copy.
const LARGE_BYTES_MIN: usize = 1 << 20;
pub(super) const PAGE_BYTES: usize = 4096;

/// The positions of the meta part and the buffers, relative to the start of the extent.
#[derive(Debug)]
pub struct Layout {
    meta_len: usize,
    buffers: SmallVec<Range<usize>, 2>,
}

impl Layout {
    /// The length of an extent for an encoded value.
    pub(super) fn room_bytes(encoded: &Encoded) -> usize {
        let mut end = encoded.meta.len();
        for buffer in &encoded.buffers {
            let slack = if buffer.len() < LARGE_BYTES_MIN { 0 } else { PAGE_BYTES - ALIGNMENT_BYTES };
            end = end.next_multiple_of(ALIGNMENT_BYTES) + slack + buffer.len();
        }
        end
    }

    /// Writes an encoded value to aligned memory.
    pub(super) fn write(encoded: &Encoded, into: &mut [u8]) -> Self {
        let meta_len = encoded.meta.len();
        into[..meta_len].copy_from_slice(&encoded.meta);
        let mut end = meta_len;
        let mut buffers = SmallVec::with_capacity(encoded.buffers.len());
        for buffer in &encoded.buffers {
            let mut start = end.next_multiple_of(ALIGNMENT_BYTES);
            if buffer.len() >= LARGE_BYTES_MIN {
                start += bytes_to_same_place_in_page(into[start..].as_ptr() as usize, buffer.as_ptr() as usize);
            }
            // Clears the gap between the parts, since data of earlier objects must not reach a file.
            into[end..start].fill(0);
            end = start + buffer.len();
            copy(buffer, &mut into[start..end]);
            buffers.push(start..end);
        }
        into[end..].fill(0);
        Self { meta_len, buffers }
    }

    /// Writes the meta part before buffers that are already in their places, and clears the gaps.
    pub(super) fn write_around(meta: &[u8], buffers: Vec<Range<usize>>, into: &mut [u8]) -> Self {
        into[..meta.len()].copy_from_slice(meta);
        let mut in_order = buffers.clone();
        in_order.order_by_key(|buffer| buffer.start);
        let mut end = meta.len();
        for buffer in in_order {
            into[end..buffer.start.max(end)].fill(0);
            end = end.max(buffer.end);
        }
        into[end..].fill(0);
        Self { meta_len: meta.len(), buffers: buffers.into() }
    }

    /// The size of the meta part, and the positions of the buffers.
    pub(super) fn into_parts(self) -> (usize, SmallVec<Range<usize>, 2>) {
        (self.meta_len, self.buffers)
    }

    /// The size without padding.
    fn size_bytes(&self) -> usize {
        self.meta_len + self.buffers.iter().map(Range::len).sum::<usize>()
    }
}

/// How far the aligned address `to` must be moved to have the same offset in its page as `from`, rounded down to the alignment.
///
/// If the destination has a slightly higher offset than the source, the processor assumes that the reads depend on the writes. The
/// copy then loses two thirds of its speed.
fn bytes_to_same_place_in_page(to: usize, from: usize) -> usize {
    let source_offset = from % PAGE_BYTES;
    let wanted_offset = source_offset - source_offset % ALIGNMENT_BYTES;
    let present_offset = to % PAGE_BYTES;
    (PAGE_BYTES + wanted_offset - present_offset) % PAGE_BYTES
}

/// An object in the store. It can be read as long as this handle exists, and may be spilled meanwhile.
pub struct StoredObject {
    store: Arc<ObjectStore>,
    key: Key,
    id: ObjectId,
    layout: Layout,
    refs: Arc<[AnyRef]>,
}

impl StoredObject {
    pub(super) fn new(store: Arc<ObjectStore>, key: Key, id: ObjectId, layout: Layout, refs: Arc<[AnyRef]>) -> Self {
        Self { store, key, id, layout, refs }
    }

    #[must_use]
    pub fn id(&self) -> ObjectId {
        self.id
    }

    /// The size of the encoded value, without padding.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.layout.size_bytes()
    }

    /// The encoded value. An object in memory is not copied, and the returned views keep it in memory. A spilled object is restored
    /// first; if there is no room, its file is mapped.
    ///
    /// # Errors
    ///
    /// [`StoreError::Spill`] if the file of a spilled object is damaged or missing.
    pub fn parts(&self) -> Result<Parts, StoreError> {
        let pinned = self.store.pin(self.key)?;
        let whole = Bytes::from_owner(pinned);
        let buffers = self.layout.buffers.iter().map(|range| whole.slice(range.clone())).collect();
        Ok(Parts { meta: whole.slice(..self.layout.meta_len), buffers, refs: Arc::clone(&self.refs) })
    }
}

impl Drop for StoredObject {
    fn drop(&mut self) {
        self.store.release(self.key);
    }
}

impl fmt::Debug for StoredObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredObject").field("id", &self.id).field("size_bytes", &self.size_bytes()).finish()
    }
}

/// The bytes of an object, for one reader.
pub(super) enum ObjectBytes {
    /// In the segment, where the bytes stay as long as this view exists.
    InMemory(View),
    /// In the file of a spilled object that had no room in memory.
    OnDisk(FileView),
}

impl AsRef<[u8]> for ObjectBytes {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::InMemory(view) => view.as_ref(),
            Self::OnDisk(view) => view.file.as_ref(),
        }
    }
}

/// The pin of one reader on the file of a spilled object.
pub(super) struct FileView {
    store: Arc<ObjectStore>,
    key: Key,
    pub(super) file: SpilledView,
}

impl FileView {
    pub(super) fn new(store: &Arc<ObjectStore>, key: Key, file: SpilledView) -> Self {
        Self { store: store.clone(), key, file }
    }
}

impl Drop for FileView {
    fn drop(&mut self) {
        self.store.unpin_file(self.key);
    }
}

/// The pin of one reader on an object's memory.
pub(super) struct View {
    store: Arc<ObjectStore>,
    key: Key,
    extent: Option<Arc<Extent>>,
}

impl View {
    pub(super) fn new(store: &Arc<ObjectStore>, key: Key, extent: Arc<Extent>) -> Self {
        Self { store: store.clone(), key, extent: Some(extent) }
    }

    /// The offset in the segment.
    pub(super) fn offset(&self) -> usize {
        self.extent.as_ref().map_or(0, |extent| extent.offset())
    }
}

impl AsRef<[u8]> for View {
    fn as_ref(&self) -> &[u8] {
        let segment = self.store.segment.get().expect("invariant: the viewed extent is within the segment");
        let extent = self.extent.as_ref().expect("invariant: a view has its extent until it is dropped");
        segment.bytes(extent)
    }
}

impl Drop for View {
    fn drop(&mut self) {
        // `unpin` may free the extent, so this reference to it is dropped first.
        drop(self.extent.take());
        self.store.unpin(self.key);
    }
}
