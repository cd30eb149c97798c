//! Finds the file and the offset of bytes in a mapped segment, so that a child process can map the same bytes.
//!
//! Invariant: a range of addresses is listed only while it is mapped.

use std::path::PathBuf;

use parking_lot::Mutex;

/// The segments that this process has mapped.
static MAPPED: Mutex<Vec<MappedSegment>> = Mutex::new(Vec::new());

struct MappedSegment {
    address: usize,
    len: usize,
    file: PathBuf,
}

/// Where another process of this user finds bytes of the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file of the shared memory. It is removed when its store closes.
    pub file: PathBuf,
    /// The position of the first byte in the file.
    pub offset: u64,
}

impl Place {
    /// The place of bytes in the memory of an object store. It is valid only while `bytes` are held. `None` for other memory, and on
    /// systems whose shared memory has no files.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let address = bytes.as_ptr().addr();
        let mapped = MAPPED.lock();
        let segment =
            mapped.iter().find(|segment| (segment.address..segment.address + segment.len).contains(&address))?;
        Some(Self { file: segment.file.clone(), offset: (address - segment.address) as u64 })
    }
}

/// The entry of one mapping in the list. It must be dropped before the mapping.
pub(super) struct Listing {
    address: usize,
}

impl Listing {
    pub(super) fn new(address: usize, len: usize, file: PathBuf) -> Self {
        if cfg!(target_os = "linux") {
            MAPPED.lock().push(MappedSegment { address, len, file });
        }
        Self { address }
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        MAPPED.lock().retain(|segment| segment.address != self.address);
    }
}
