//! Windows: memory that one rank writes, and the other ranks of its host read in place.
//!
//! A window is an anonymous file. Others open it through `/proc`, which only processes of the same user may do. It has no name in
//! any file system, so nothing is left after a crash.
//!
//! # Safety
//!
//! A window has two slots. Before its `k`-th step with windows, a rank writes slot `k % 2`. The others read that slot after this
//! step, and drop their views before they arrive at their next step. The writer uses the slot again only after it has completed that
//! next step. After a failed step, it writes nothing. So no slot is written while it is viewed.
#![allow(unsafe_code)]

use std::{
    fs::{self, File},
    hash::{BuildHasher, RandomState},
    io,
    ops::Range,
    os::fd::AsRawFd,
    sync::Arc,
};

use bytes::Bytes;
use memmap2::{Mmap, MmapMut, MmapOptions};

/// The process, its descriptor of the file, and the random part of the file's name.
pub(super) type WindowAddress = [u64; 3];

fn name(token: u64) -> String {
    format!("actinic-collective-{token:016x}")
}

#[cfg(target_os = "linux")]
fn anonymous_file(name: &str) -> io::Result<File> {
    Ok(rustix::fs::memfd_create(name, rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn anonymous_file(_: &str) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

fn slot_options(slot: usize, slot_bytes: usize) -> MmapOptions {
    MmapOptions::new().offset((slot * slot_bytes) as u64).len(slot_bytes).clone()
}

struct Slot(Arc<Mmap>);

impl AsRef<[u8]> for Slot {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The window of this rank, and those of all ranks for reading.
pub(super) struct Windows {
    file: File,
    token: u64,
    own: [MmapMut; 2],
    all: Vec<[Arc<Mmap>; 2]>,
    /// The slot of the next step, and its used bytes.
    slot: usize,
    filled: usize,
}

impl Windows {
    pub(super) fn create(slot_bytes: usize) -> io::Result<Self> {
        let token = RandomState::new().hash_one(0);
        let file = anonymous_file(&name(token))?;
        file.set_len(2 * slot_bytes as u64)?;
        // SAFETY: the file keeps its size, and only this value writes to it. For the readers, see the module.
        let map = |slot| unsafe { slot_options(slot, slot_bytes).map_mut(&file) };
        Ok(Self { own: [map(0)?, map(1)?], file, token, all: Vec::new(), slot: 0, filled: 0 })
    }

    pub(super) fn address(&self) -> WindowAddress {
        [std::process::id().into(), self.file.as_raw_fd() as u64, self.token]
    }

    /// Maps the window of the next rank.
    pub(super) fn open(&mut self, [process, descriptor, token]: WindowAddress) -> io::Result<()> {
        let (path, slot_bytes) = (format!("/proc/{process}/fd/{descriptor}"), self.own[0].len());
        // On another host or in another namespace, the numbers mean another file.
        if !fs::read_link(&path)?.to_string_lossy().starts_with(&format!("/memfd:{}", name(token))) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let file = File::open(path)?;
        if file.metadata()?.len() != 2 * slot_bytes as u64 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        // SAFETY: the file keeps its size, and a slot is viewed only while it is not written; see the module.
        let map = |slot| unsafe { slot_options(slot, slot_bytes).map(&file) }.map(Arc::new);
        self.all.push([map(0)?, map(1)?]);
        Ok(())
    }

    /// Appends to the slot of the next step. Returns the place.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Range<usize> {
        let place = self.filled..self.filled + bytes.len();
        self.own[self.slot][place.clone()].copy_from_slice(bytes);
        self.filled = place.end;
        place
    }

    /// A step with windows has completed.
    pub(super) fn advance(&mut self) {
        (self.slot, self.filled) = (1 - self.slot, 0);
    }

    /// What a rank has written for the step that has just completed. The view must be dropped before the next step.
    pub(super) fn view(&self, rank: usize, place: Range<usize>) -> Bytes {
        Bytes::from_owner(Slot(self.all[rank][1 - self.slot].clone())).slice(place)
    }
}
