//! Objects that are written in place: by another process of the machine, or by a transfer from another node.
//!
//! A [`Reservation`] is filled and sealed. The resulting [`SealedObject`] can be read through a [`SharedView`], and spilled.
//!
//! Invariants: a reservation that is dropped before it is sealed becomes free; its memory is backed in advance, so no writer dies
//! because of a full `/dev/shm`; a viewed object does not move.

use std::{ops::Range, path::PathBuf, sync::Arc, time::Duration};

use super::{
    allocator::Extent,
    core::{FileId, Key, Pinned, ReserveOutcome},
    draft::{self, Draft},
    object::{ObjectBytes, View, PAGE_BYTES},
    shm::{FileShares, Shares},
    spill::{self, SpillError, HEADER_BYTES},
    ObjectStore, StoreError, SPILL_ROUNDS_MAX,
};

/// How long a transfer waits for memory before it uses a file.
const TRANSFER_WAIT_MAX: Duration = Duration::from_millis(500);

/// Where other processes of the machine find the bytes of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The file with the object. `None` if it is in the segment.
    pub file: Option<PathBuf>,
    pub offset: usize,
}

#[derive(Debug)]
enum Room {
    Memory(Extent),
    /// There was no room in memory.
    File(FileId, PathBuf),
}

/// Reserved room for an object that is not sealed yet.
#[derive(Debug)]
pub struct Reservation {
    store: Arc<ObjectStore>,
    room: Option<Room>,
    len: usize,
}

impl Reservation {
    #[must_use]
    pub fn location(&self) -> Location {
        match &self.room {
            Some(Room::File(_, path)) => Location { file: Some(path.clone()), offset: HEADER_BYTES },
            Some(Room::Memory(extent)) => Location { file: None, offset: extent.offset() },
            None => Location { file: None, offset: 0 },
        }
    }

    /// The requested size in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the requested size is zero.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Seals the object: it is complete and never changes again.
    #[must_use]
    pub fn seal(self) -> SealedObject {
        let store = self.store.clone();
        let len = self.len;
        SealedObject { store, key: self.into_key(), len }
    }

    /// Seals the object. The caller must release the key.
    pub(super) fn into_key(mut self) -> Key {
        match self.room.take().expect("invariant: a reservation has its room until it is sealed") {
            Room::Memory(extent) => self.store.core.lock().insert(extent, self.len),
            Room::File(file, _) => self.store.core.lock().insert_spilled(file, self.len),
        }
    }

    pub(super) fn belongs_to(&self, store: &Arc<ObjectStore>) -> bool {
        Arc::ptr_eq(&self.store, store)
    }

    /// Seals a copy of an object that another node holds. When memory is short, the caller drops the returned handle (see
    /// [`ObjectStore::excess_bytes`]), unless [`SealedObject::keep`] was called.
    #[must_use]
    pub fn seal_copy(self) -> SealedObject {
        let sealed = self.seal();
        sealed.store.core.lock().mark_copy(sealed.key);
        sealed
    }

    /// Allows several threads of this process to fill the object.
    ///
    /// # Errors
    ///
    /// [`StoreError::Spill`] if the object's file cannot be mapped.
    pub fn fill(mut self) -> Result<Arc<ObjectWriter>, StoreError> {
        let store = self.store.clone();
        let len = self.len;
        let target = match self.room.take().expect("invariant: a reservation has its room until it is sealed") {
            Room::Memory(extent) => Target::Memory(Shares::new(extent)),
            Room::File(file, path) => {
                // The room is put back, since the reservation must still free the file when it is dropped.
                self.room = Some(Room::File(file, path.clone()));
                let shares =
                    FileShares::open(&path, HEADER_BYTES, len).map_err(|source| SpillError::Io { path, source })?;
                Target::File(shares, self)
            }
        };
        Ok(Arc::new(ObjectWriter { store, target: Some(target), len }))
    }

    /// Whether the object is in a file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        matches!(self.room, Some(Room::File(..)))
    }

    /// Writes the checksum of an object that an [`ObjectWriter`] has written to a file. Reads the whole file.
    ///
    /// # Errors
    ///
    /// [`StoreError::Spill`].
    pub fn write_checksum(&self) -> Result<(), StoreError> {
        match &self.room {
            Some(Room::File(_, path)) => Ok(spill::write_header(path)?),
            _ => Ok(()),
        }
    }
}

/// A reservation in a file has no bytes in memory.
impl draft::Room for Reservation {
    fn bytes(&self) -> &[u8] {
        match (&self.room, self.store.segment.get()) {
            (Some(Room::Memory(extent)), Some(segment)) => &segment.bytes(extent)[..self.len],
            _ => &[],
        }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        match (&mut self.room, self.store.segment.get()) {
            (Some(Room::Memory(extent)), Some(segment)) => &mut segment.bytes_mut(extent)[..self.len],
            _ => &mut [],
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        match self.room.take() {
            Some(Room::Memory(extent)) => self.store.give_back(extent),
            Some(Room::File(file, _)) => self.store.give_back_file(file, self.len),
            None => {}
        }
    }
}

#[derive(Debug)]
enum Target {
    Memory(Shares),
    File(FileShares, Reservation),
}

/// A reservation that several threads fill.
#[derive(Debug)]
pub struct ObjectWriter {
    store: Arc<ObjectStore>,
    target: Option<Target>,
    len: usize,
}

impl ObjectWriter {
    /// A part for one writer. `None` if it overlaps with a part in use, or is out of bounds.
    #[must_use]
    pub fn part(self: &Arc<Self>, range: Range<usize>) -> Option<Part> {
        let lent = match self.target.as_ref()? {
            Target::Memory(shares) => shares.lend(range)?,
            Target::File(shares, _) => shares.lend(range)?,
        };
        Some(Part { writer: self.clone(), lent })
    }

    /// Ends writing. `None` if a part is still in use. For an object in a file, call [`Reservation::write_checksum`] afterwards.
    #[must_use]
    pub fn finish(self: Arc<Self>) -> Option<Reservation> {
        let mut writer = Arc::into_inner(self)?;
        let extent = match writer.target.take()? {
            Target::Memory(shares) => shares.into_extent(),
            Target::File(_, reservation) => return Some(reservation),
        };
        Some(Reservation { store: writer.store.clone(), room: Some(Room::Memory(extent)), len: writer.len })
    }
}

impl Drop for ObjectWriter {
    fn drop(&mut self) {
        if let Some(Target::Memory(shares)) = self.target.take() {
            self.store.give_back(shares.into_extent());
        }
    }
}

/// A range of an object's bytes that one thread fills.
#[derive(Debug)]
pub struct Part {
    writer: Arc<ObjectWriter>,
    lent: Range<usize>,
}

impl Part {
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        match self.writer.target.as_ref().expect("invariant: writing cannot end while a part is in use") {
            Target::Memory(shares) => {
                let segment = self.writer.store.segment.get().expect("invariant: an extent is within the segment");
                shares.bytes_mut(segment, &mut self.lent)
            }
            Target::File(shares, _) => shares.bytes_mut(&mut self.lent),
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        match &self.writer.target {
            Some(Target::Memory(shares)) => shares.give_back(&self.lent),
            Some(Target::File(shares, _)) => shares.give_back(&self.lent),
            None => {}
        }
    }
}

/// A complete object. It can be read as long as this handle exists, and may be spilled meanwhile.
#[derive(Debug)]
pub struct SealedObject {
    store: Arc<ObjectStore>,
    key: Key,
    len: usize,
}

impl SealedObject {
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Treats a copy like an object that was created here: it is spilled when memory is short.
    pub fn keep(&self) {
        self.store.core.lock().unmark_copy(self.key);
    }

    /// A view, if the object is in memory.
    #[must_use]
    pub fn view_now(&self) -> Option<SharedView> {
        let mut core = self.store.core.lock();
        // This check comes first, because `pin` marks a spilled object as being restored.
        if !core.is_in_memory(self.key) {
            return None;
        }
        match core.pin(self.key) {
            Pinned::InMemory(extent) => {
                let bytes = ObjectBytes::InMemory(View::new(&self.store, self.key, extent));
                Some(SharedView { bytes, len: self.len })
            }
            Pinned::Restore { .. } | Pinned::Restoring => None,
        }
    }

    /// A view. A spilled object is restored first, which may take long.
    ///
    /// # Errors
    ///
    /// As [`StoredObject::parts`](super::StoredObject::parts).
    pub fn view(&self) -> Result<SharedView, StoreError> {
        let bytes = self.store.pin(self.key)?;
        Ok(SharedView { bytes, len: self.len })
    }

    /// A view for a short read, such as one chunk of a transfer. A spilled object is read from its file, so it takes no memory
    /// from other objects.
    ///
    /// # Errors
    ///
    /// As [`SealedObject::view`].
    pub fn view_in_place(&self) -> Result<SharedView, StoreError> {
        let bytes = self.store.pin_in_place(self.key)?;
        Ok(SharedView { bytes, len: self.len })
    }
}

impl Drop for SealedObject {
    fn drop(&mut self) {
        self.store.release(self.key);
    }
}

/// The bytes of an object, for a reader in any process.
pub struct SharedView {
    bytes: ObjectBytes,
    len: usize,
}

impl std::fmt::Debug for SharedView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedView").field("location", &self.location()).field("len", &self.len).finish()
    }
}

impl SharedView {
    #[must_use]
    pub fn location(&self) -> Location {
        match &self.bytes {
            ObjectBytes::InMemory(view) => Location { file: None, offset: view.offset() },
            ObjectBytes::OnDisk(view) => Location { file: Some(view.file.path().to_owned()), offset: HEADER_BYTES },
        }
    }

    /// If the object is on disk, reads `range` into the page cache, so that a later access does not block.
    pub fn load(&self, range: Range<usize>) {
        let part = self.as_ref().get(range).unwrap_or_default();
        let one_byte_of_each_page = part.iter().step_by(PAGE_BYTES);
        let mixed = one_byte_of_each_page.fold(0, |mixed, byte| mixed ^ byte);
        std::hint::black_box(mixed);
    }
}

impl AsRef<[u8]> for SharedView {
    fn as_ref(&self) -> &[u8] {
        &self.bytes.as_ref()[..self.len]
    }
}

impl ObjectStore {
    /// Reserves memory without spilling, waiting, or touching cold memory.
    #[must_use]
    pub fn room_now(self: &Arc<Self>, len: usize) -> Option<Reservation> {
        let has_segment = self.segment.get().is_some();
        if !has_segment {
            return None;
        }
        let mut core = self.core.lock();
        let may_spill = false;
        let ReserveOutcome::Granted(extent) = core.reserve(len, may_spill) else { return None };
        if core.cold_part(extent.offset()..extent.end()).is_empty() {
            return Some(Reservation { store: self.clone(), room: Some(Room::Memory(extent)), len });
        }
        core.give_back(extent);
        None
    }

    /// Reserves memory. Spills other objects to make room, and waits up to `put_timeout` if all of them have readers.
    ///
    /// # Errors
    ///
    /// As [`ObjectStore::put`].
    pub fn room(self: &Arc<Self>, len: usize) -> Result<Reservation, StoreError> {
        // There is no limit on the rounds of spilling, because the caller cannot use a file.
        self.room_within(len, self.config.put_timeout, u32::MAX)
    }

    /// Reserves memory for a draft. `None` if spilling makes no room.
    #[must_use]
    pub fn draft(self: &Arc<Self>, len: usize) -> Option<Draft> {
        self.room_within(len, Duration::ZERO, SPILL_ROUNDS_MAX).ok().map(Draft::new)
    }

    fn room_within(
        self: &Arc<Self>,
        len: usize,
        wait_max: Duration,
        rounds_max: u32,
    ) -> Result<Reservation, StoreError> {
        let segment = self.segment()?;
        let extent = self.reserve(len, wait_max, rounds_max)?;
        if let Err(error) = self.back_with_memory(segment, &extent) {
            self.give_back(extent);
            return Err(error);
        }
        Ok(Reservation { store: self.clone(), room: Some(Room::Memory(extent)), len })
    }

    /// Reserves memory, or a file if no memory is available, as a put does.
    ///
    /// # Errors
    ///
    /// As [`ObjectStore::put`].
    pub fn room_or_file(self: &Arc<Self>, len: usize) -> Result<Reservation, StoreError> {
        let in_memory = |wait_max| self.room_within(len, wait_max, SPILL_ROUNDS_MAX);
        self.in_memory_or_on_disk(len, in_memory, || self.room_in_file(len))
    }

    /// Reserves room for a transfer. Waits briefly for memory first, since readers often end soon, and then falls back to a file. If
    /// the disk has no room either, waits for memory as [`ObjectStore::room`] does.
    ///
    /// # Errors
    ///
    /// As [`ObjectStore::put`].
    pub fn room_for_transfer(self: &Arc<Self>, len: usize) -> Result<Reservation, StoreError> {
        let wait_max = TRANSFER_WAIT_MAX.min(self.config.put_timeout);
        match self.room_within(len, wait_max, u32::MAX) {
            Err(error) if error.is_lack_of_room() => self.room_in_file(len).or_else(|_| self.room(len)),
            reserved => reserved,
        }
    }

    fn room_in_file(self: &Arc<Self>, len: usize) -> Result<Reservation, StoreError> {
        let (file, path) = self.reserve_file(len)?;
        Ok(Reservation { store: self.clone(), room: Some(Room::File(file, path)), len })
    }

    /// The name of the segment, for processes that map it.
    ///
    /// # Errors
    ///
    /// [`StoreError::Segment`].
    pub fn segment_name(&self) -> Result<&str, StoreError> {
        Ok(self.segment()?.name())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::StoreConfig, *};

    fn store() -> Arc<ObjectStore> {
        ObjectStore::open(StoreConfig { capacity_bytes: 1 << 20, ..StoreConfig::default() }).unwrap()
    }

    #[test]
    fn a_reservation_dropped_before_sealing_is_free_again() {
        let store = store();
        let room = store.room(1_000).unwrap();
        assert_eq!(store.stats().used_bytes, 1_024);
        drop(room);
        assert_eq!(store.stats().used_bytes, 0);
        let filling = store.room(1_000).unwrap().fill().unwrap();
        let part = filling.part(0..10).unwrap();
        assert!(filling.clone().finish().is_none(), "a part is still in use");
        drop((filling, part));
        assert_eq!(store.stats().used_bytes, 0);
    }

    #[test]
    fn reservations_never_overlap() {
        let store = store();
        let filling = store.room(100).unwrap().fill().unwrap();
        let mut first = filling.part(0..50).unwrap();
        assert!(filling.part(49..60).is_none() && filling.part(0..100).is_none());
        assert!(filling.part(90..200).is_none());
        first.bytes_mut().fill(1);
        filling.part(50..100).unwrap().bytes_mut().fill(2);
        drop(first);
        let sealed = filling.finish().unwrap().seal();
        let view = sealed.view().unwrap();
        assert_eq!(view.as_ref()[49..51], [1, 2]);
        assert_eq!(view.as_ref().len(), 100);
    }

    #[test]
    fn a_transfer_without_memory_fills_a_file() {
        let store = store();
        let len = 3 << 20;
        let filling = store.room_for_transfer(len).unwrap().fill().unwrap();
        let mut first = filling.part(0..5_000).unwrap();
        assert!(filling.part(4_999..6_000).is_none());
        assert!(filling.part(5_000..(4 << 20)).is_none());
        first.bytes_mut().fill(1);
        filling.part(5_000..len).unwrap().bytes_mut().fill(2);
        drop(first);
        let room = filling.finish().unwrap();
        room.write_checksum().unwrap();
        let sealed = room.seal_copy();
        assert_eq!(sealed.view().unwrap().as_ref()[4_999..5_001], [1, 2]);
        drop(sealed);
        drop(store.room_for_transfer(len).unwrap().fill().unwrap());
        assert_eq!(store.stats().spill_file_bytes, 0);
    }

    #[test]
    fn a_spilled_object_is_viewed_in_its_file() {
        let store = store();
        let filling = store.room(600_000).unwrap().fill().unwrap();
        filling.part(0..600_000).unwrap().bytes_mut().fill(7);
        let spilled = filling.finish().unwrap().seal();
        let _other = store.room(600_000).unwrap();
        let views = [spilled.view_in_place().unwrap(), spilled.view_in_place().unwrap()];
        assert!(views.iter().all(|view| view.location().file.is_some() && view.as_ref() == [7; 600_000]));
        assert_eq!(store.stats().restores, 0);
        drop(spilled);
        assert_eq!(store.stats().spill_file_bytes, 600_000, "the file stays while it is viewed");
        drop(views);
        assert_eq!(store.stats().spill_file_bytes, 0);
    }

    #[test]
    fn a_sealed_object_can_be_mapped_and_stays_while_viewed() {
        let store = store();
        let room = store.room(64).unwrap();
        let mapping = super::super::Mapping::open(store.segment_name().unwrap(), ()).unwrap();
        let encoded = crate::data::codec::encode(&vec![7_u8; 40]).unwrap();
        let placed = mapping.write(room.location().offset, room.len(), &encoded).unwrap();
        let sealed = room.seal();
        let view = sealed.view_now().unwrap();
        let bytes = mapping.view(view.location().offset, 64, ()).unwrap();
        assert_eq!(bytes, view.as_ref());
        let (meta, buffers) = placed.cut(&bytes).unwrap();
        assert_eq!(meta.len() + buffers.iter().map(bytes::Bytes::len).sum::<usize>(), encoded.size_bytes());
        drop(sealed);
        assert_eq!(store.stats().used_bytes, 64);
        drop(view);
        assert_eq!(store.stats().used_bytes, 0);
    }
}
