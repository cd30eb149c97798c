//! `Draft`: memory of the store that is filled before its object exists, typically by a child process.
//!
//! The filled memory is viewed as ordinary [`Bytes`], which become the buffers of tensors. If a value with these buffers is stored, and
//! nothing else views the draft, the draft becomes the object: only the meta part is written, into the room before the buffers. In
//! every other case the value is copied, as any other.
//!
//! Invariant: a draft is sealed only when it has no view, since a sealed object can be spilled or freed.

use std::{
    any::Any,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{object::Layout, Place};
use crate::{
    data::codec::{AnyRef, Encoded},
    sorted::SortedMap,
};

/// The drafts with views, by their addresses.
static VIEWED: Mutex<SortedMap<usize, Weak<Viewed>>> = Mutex::new(SortedMap::new());

/// Reserved memory of a store. Dropping it gives the memory back.
pub trait Room: Any + Send + Sync {
    fn bytes(&self) -> &[u8];
    fn bytes_mut(&mut self) -> &mut [u8];
}

/// Memory in the object store that a value can occupy before it is stored.
///
/// Leave room for the value's meta part at the start, and align each buffer to 64 bytes. Storing a value that holds the only views of
/// the draft then copies none of its buffers.
pub struct Draft(Box<dyn Room>);

impl std::fmt::Debug for Draft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Draft").field("place", &self.place()).finish()
    }
}

impl Draft {
    #[doc(hidden)]
    #[must_use]
    pub fn new(room: impl Room) -> Self {
        Self(Box::new(room))
    }

    /// Where another process can write the bytes. That process must have finished before the draft is viewed or dropped.
    #[must_use]
    pub fn place(&self) -> Option<Place> {
        Place::of(self.0.bytes())
    }

    /// The memory, with arbitrary contents.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        self.0.bytes_mut()
    }

    /// Ends the writing.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        let address = self.0.bytes().as_ptr().addr();
        let viewed = Arc::new(Viewed { room: self.0, _entry: Entry { address } });
        VIEWED.lock().insert(address, Arc::downgrade(&viewed));
        Bytes::from_owner(View(viewed))
    }
}

/// The key of a draft in [`VIEWED`].
struct Entry {
    address: usize,
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut viewed = VIEWED.lock();
        // A later draft can have the same address already.
        if viewed.get(&self.address).is_some_and(|draft| draft.strong_count() == 0) {
            viewed.remove(&self.address);
        }
    }
}

struct Viewed {
    room: Box<dyn Room>,
    _entry: Entry,
}

struct View(Arc<Viewed>);

impl AsRef<[u8]> for View {
    fn as_ref(&self) -> &[u8] {
        self.0.room.bytes()
    }
}

impl Viewed {
    /// The draft that begins last before `buffer`.
    fn before(buffer: &[u8]) -> Option<Arc<Self>> {
        let address = buffer.as_ptr().addr();
        let draft = VIEWED.lock().range(..=address).next_back()?.1.clone();
        draft.upgrade()
    }

    /// The positions of the buffers, if the draft has all of them, has room for the meta part, and is at least half full.
    fn positions(&self, encoded: &Encoded) -> Option<Vec<Range<usize>>> {
        let memory = self.room.bytes();
        if encoded.size_bytes() < memory.len() / 2 {
            return None;
        }
        let mut positions = Vec::with_capacity(encoded.buffers.len());
        for buffer in &encoded.buffers {
            let start = buffer.as_ptr().addr().checked_sub(memory.as_ptr().addr())?;
            let end = start + buffer.len();
            if start < encoded.meta.len() || end > memory.len() {
                return None;
            }
            positions.push(start..end);
        }
        Some(positions)
    }
}

/// A draft that contains a whole encoded value, and is ready to be sealed.
pub struct Completed<R> {
    pub room: R,
    pub layout: Layout,
    pub refs: Vec<AnyRef>,
}

/// Completes the draft in which the buffers of `encoded` lie. `is_own` tells whether a room belongs to the caller's store.
///
/// # Errors
/// The same value, if it must be copied.
pub fn complete<R: Room>(encoded: Encoded, is_own: impl Fn(&R) -> bool) -> Result<Completed<R>, Encoded> {
    let Some(draft) = encoded.buffers.first().and_then(|buffer| Viewed::before(buffer)) else { return Err(encoded) };
    let room: &dyn Any = &*draft.room;
    if !room.downcast_ref().is_some_and(is_own) {
        return Err(encoded);
    }
    let Some(positions) = draft.positions(&encoded) else { return Err(encoded) };
    let Encoded { meta, buffers, refs } = encoded;
    drop(buffers);
    match Arc::try_unwrap(draft) {
        Ok(Viewed { mut room, .. }) => {
            let layout = Layout::write_around(&meta, positions, room.bytes_mut());
            let room: Box<dyn Any> = room;
            let room = room.downcast().expect("invariant: the type was checked");
            Ok(Completed { room: *room, layout, refs })
        }
        Err(still_viewed) => {
            let whole = Bytes::from_owner(View(still_viewed));
            let buffers = positions.into_iter().map(|position| whole.slice(position)).collect();
            Err(Encoded { meta, buffers, refs })
        }
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{ObjectId, TaskId};

    use super::{
        super::{ObjectStore, StoreConfig},
        *,
    };

    fn store() -> Arc<ObjectStore> {
        ObjectStore::open(StoreConfig { capacity_bytes: 1 << 20, ..StoreConfig::default() }).unwrap()
    }

    fn filled(store: &Arc<ObjectStore>) -> Bytes {
        let mut draft = store.draft(4_096).unwrap();
        draft.bytes_mut().fill(7);
        draft.into_bytes()
    }

    /// Stores a value with these parts of `whole`, checks its contents, and returns whether it has stayed in its place.
    fn stays(store: &Arc<ObjectStore>, whole: Bytes, meta_bytes: usize, parts: [Range<usize>; 2]) -> bool {
        let buffers = parts.clone().map(|part| whole.slice(part)).to_vec();
        let address = buffers[0].as_ptr();
        drop(whole);
        let object = store
            .put(ObjectId::of_return(TaskId(1), 0), Encoded { meta: vec![1; meta_bytes], buffers, refs: Vec::new() })
            .unwrap();
        let stored = object.parts().unwrap();
        assert_eq!(stored.meta, vec![1; meta_bytes]);
        assert_eq!(stored.buffers, parts.map(|part| vec![7; part.len()]));
        stored.buffers[0].as_ptr() == address
    }

    #[test]
    fn a_draft_becomes_the_object_only_if_that_is_safe_and_useful() {
        let other_store = store();
        let store = store();
        let halves = [2_048..4_096, 64..2_000];
        assert!(stays(&store, filled(&store), 64, halves.clone()));
        assert!(!stays(&store, filled(&store), 65, halves.clone()), "no room for the meta part");
        assert!(!stays(&store, filled(&store), 1, [64..128, 128..512]), "most of the draft would be wasted");
        assert!(!stays(&store, filled(&other_store), 1, halves.clone()));
        let kept = filled(&store);
        assert!(!stays(&store, kept.clone(), 1, halves));
        assert_eq!(kept, vec![7; 4_096]);
        drop(kept);
        assert_eq!(store.stats().used_bytes + other_store.stats().used_bytes, 0);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_place_names_the_file_and_the_offset_of_bytes() {
        use std::os::unix::fs::FileExt;
        let store = store();
        let _first = store.draft(1_000).unwrap();
        let draft = store.draft(3).unwrap();
        let place = draft.place().unwrap();
        std::fs::File::options().write(true).open(&place.file).unwrap().write_all_at(b"abc", place.offset).unwrap();
        assert_eq!(draft.into_bytes(), b"abc"[..]);
        assert_eq!(Place::of(b"abc"), None);
    }
}
