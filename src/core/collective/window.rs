//! The window: memory that all ranks of one host map. Each rank writes its own part, and reads the parts of the others in place.
//!
//! The window is an anonymous file of rank 0. The other ranks open it through `/proc`, which only processes of the same user may do.
//! The file has no name in any file system, so nothing is left after a crash.
//!
//! # Safety
//!
//! A rank has two slots. Before its `k`-th step in the window, it writes slot `k % 2`, and then raises its counter. The other ranks read
//! that slot after they have seen all counters raised, and until they raise their own counters again. The writer reuses the slot only
//! after it has seen those counters raised again. After a failed step, the rank's communicator takes no further step. So no slot is
//! written while it is read.
#![allow(unsafe_code)]

use std::{
    fs::{self, File},
    hash::{BuildHasher, RandomState},
    io,
    ops::Range,
    os::fd::AsRawFd,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use memmap2::MmapRaw;

use super::{
    communicator::Outcome,
    member::{spin, Member, Operation},
    ReduceOp,
};
use crate::data::Element;

/// The size of a slot, before its pieces are rounded up. It is small enough that the slots of a few ranks stay in the processor's cache.
const SLOT_BYTES: usize = 256 << 10;
const PIECE_BYTES_MIN: usize = 16 << 10;

/// The process, its descriptor of the file, and the random part of the file's name.
pub(super) type WindowAddress = [u64; 3];

#[repr(C, align(128))]
struct Counters {
    /// The latest step at which the rank has arrived.
    step: AtomicU64,
    /// The hash of the operation in each slot.
    operations: [AtomicU64; 2],
}

fn name(token: u64) -> String {
    format!("actinic-collective-{token:016x}")
}

#[cfg(target_os = "linux")]
fn anonymous_file(name: &str) -> io::Result<File> {
    let descriptor = rustix::fs::memfd_create(name, rustix::fs::MemfdFlags::CLOEXEC)?;
    Ok(descriptor.into())
}

#[cfg(not(target_os = "linux"))]
fn anonymous_file(_: &str) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The size of a piece in a group of `size` ranks. A slot has one piece for each rank.
pub(super) fn piece_bytes(size: usize) -> usize {
    SLOT_BYTES.div_ceil(size).next_multiple_of(PIECE_BYTES_MIN)
}

/// The position of a slot in the file. The file holds the counters of each rank, the counters of the group, and then the slots.
fn slot_offset(size: usize, slot: usize) -> usize {
    let counters_bytes = (size + 1) * size_of::<Counters>();
    counters_bytes + slot * size * piece_bytes(size)
}

/// The size of the file, which has two slots for each rank.
fn file_bytes(size: usize) -> usize {
    slot_offset(size, 2 * size)
}

/// Creates the file of a window. It must stay open until all ranks have mapped it.
pub(super) fn create(size: usize) -> io::Result<(File, WindowAddress)> {
    let token = RandomState::new().hash_one(0);
    let file = anonymous_file(&name(token))?;
    file.set_len(file_bytes(size) as u64)?;
    let address = [std::process::id().into(), file.as_raw_fd() as u64, token];
    Ok((file, address))
}

pub(super) struct Window {
    memory: MmapRaw,
    rank: usize,
    size: usize,
    /// Which of a rank's two slots the next step uses: 0 or 1.
    parity: usize,
}

impl Window {
    pub(super) fn open([process, descriptor, token]: WindowAddress, rank: usize, size: usize) -> io::Result<Self> {
        let path = format!("/proc/{process}/fd/{descriptor}");
        let target = fs::read_link(&path)?;
        // On another host or in another namespace, the same process id and descriptor refer to another file.
        if !target.to_string_lossy().starts_with(&format!("/memfd:{}", name(token))) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let file = File::options().read(true).write(true).open(path)?;
        let memory = MmapRaw::map_raw(&file)?;
        if memory.len() != file_bytes(size) || rank >= size {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Self { memory, rank, size, parity: 0 })
    }

    fn counters(&self) -> &[Counters] {
        // SAFETY: the mapping is page-aligned and begins with the counters, any bits are valid, and all accesses are atomic.
        unsafe { std::slice::from_raw_parts(self.memory.as_ptr().cast(), self.size + 1) }
    }

    /// A pointer to a range of `bytes` bytes that starts at the given piece of a slot.
    fn place(&self, rank: usize, parity: usize, piece: usize, bytes: usize) -> *mut u8 {
        let slot = 2 * rank + parity;
        let start = slot_offset(self.size, slot) + piece * piece_bytes(self.size);
        assert!(
            rank < self.size && start + bytes <= slot_offset(self.size, slot + 1),
            "invariant: a part fits its slot"
        );
        self.memory.as_mut_ptr().wrapping_add(start)
    }

    /// Writes `values` into this rank's slot for the next step.
    pub(super) fn write<T: Element>(&mut self, piece: usize, values: &[T]) {
        let place = self.place(self.rank, self.parity, piece, size_of_val(values));
        // SAFETY: the place is within the mapping and aligned, and no rank reads it now; see the module.
        unsafe { place.cast::<T>().copy_from_nonoverlapping(values.as_ptr(), values.len()) }
    }

    /// What a rank has written for the latest step.
    pub(super) fn read<T: Element>(&self, rank: usize, piece: usize, len: usize) -> &[T] {
        let place = self.place(rank, 1 - self.parity, piece, len * size_of::<T>());
        // SAFETY: as for `write`. Any bits are a valid `T`, and the borrow ends before the next step.
        unsafe { std::slice::from_raw_parts(place.cast(), len) }
    }

    /// Waits until all ranks have arrived with the same operation.
    pub(super) fn step(&mut self, member: &mut Member, operation: &Operation) -> Outcome<()> {
        let step = member.next_step()?;
        let parity = self.parity;
        self.parity = 1 - parity;
        let (ranks, group) = self.counters().split_at(self.size);
        // The latest step in which a rank has gone to sleep. The rank that wakes the sleepers clears the mark.
        let sleep_mark = &group[0].step;
        ranks[self.rank].operations[parity].store(operation.hash, SeqCst);
        ranks[self.rank].step.store(step, SeqCst);
        let has_arrived =
            |rank: &Counters| rank.step.load(SeqCst) >= step && rank.operations[parity].load(SeqCst) == operation.hash;
        let is_complete = || ranks.iter().all(has_arrived);
        let completed_while_spinning = spin(&mut || Ok(is_complete()))?;
        if !completed_while_spinning {
            // Either this rank sees the last arrival, or the first rank to see the last arrival finds this mark.
            sleep_mark.fetch_max(step, SeqCst);
            while !is_complete() {
                let slept = member.sleep(operation, None);
                let have_all_arrived = is_complete();
                if let Err(failure) = slept
                    && !have_all_arrived
                {
                    // Withdraw the arrival, so that a late rank fails, too.
                    ranks[self.rank].step.store(step - 1, SeqCst);
                    return Err(failure);
                }
            }
        }
        if sleep_mark.load(SeqCst) == step {
            let has_cleared_mark = sleep_mark.compare_exchange(step, 0, SeqCst, SeqCst).is_ok();
            if has_cleared_mark {
                member.wake_others()?;
            }
        }
        Ok(())
    }

    /// Reduces one piece of each segment, in the same way as [`Algorithm::Direct`](super::Algorithm::Direct).
    pub(super) fn reduce<T: Element>(
        &mut self,
        (member, operation): (&mut Member, &Operation),
        values: &mut [T],
        pieces: &[Range<usize>],
        op: ReduceOp,
        is_shared: bool,
    ) -> Outcome<()> {
        let Self { rank, size, .. } = *self;
        let others = || (rank + 1..size).chain(0..rank);
        for other in others() {
            self.write(other, &values[pieces[other].clone()]);
        }
        self.step(member, operation)?;
        let own = &mut values[pieces[rank].clone()];
        let received: Vec<_> = others().map(|other| self.read(other, rank, own.len())).collect();
        op.fold(&received, own);
        if is_shared {
            self.write(0, own);
            self.step(member, operation)?;
            for other in others() {
                let result = self.read(other, 0, pieces[other].len());
                values[pieces[other].clone()].copy_from_slice(result);
            }
        }
        Ok(())
    }
}
