//! A pair of byte queues in memory that two processes share. Each queue has one writer and one reader.
//!
//! A writer copies bytes into the ring and then publishes their count (Lamport, TOPLAS 1983). There is no lock. So a process that
//! ends or stops in the middle of a write leaves nothing that the other one could read or wait for.
//!
//! The memory is an anonymous file of a sealed size. It has no name, and ends with the last of the two processes.
//!
//! Invariants:
//!
//! - The bytes between `read` and `written` belong to the reader, all others to the writer.
//! - No value in the shared memory can cause an access outside of it.
//! - A side that waits sets a flag and then checks the ring again. The other side publishes and then checks the flag. So one of them
//!   sees the change of the other.
#![allow(unsafe_code)]

use std::{
    fs::File,
    io, ptr,
    sync::{
        atomic::{fence, AtomicU32, AtomicU64, Ordering},
        Arc,
    },
};

use memmap2::{MmapOptions, MmapRaw};

/// The capacity of a ring, about that of a Unix socket.
pub(super) const RING_BYTES: usize = 256 << 10;
/// Beyond this offset, an empty ring rewinds to its beginning, so that light traffic touches few pages.
const REWIND_BYTES: usize = 8 << 10;
const DIRECTION_BYTES: usize = size_of::<Header>() + RING_BYTES;
const FILE_BYTES: usize = 2 * DIRECTION_BYTES;

/// A value with cache lines of its own.
#[repr(C, align(128))]
struct Line<T>(T);

#[repr(C)]
struct Published {
    written: AtomicU64,
    /// The count of bytes that corresponds to offset zero. It changes only while the ring is empty.
    origin: AtomicU64,
}

/// A zeroed header describes an empty ring with a reader that needs a wake-up.
#[repr(C)]
struct Header {
    published: Line<Published>,
    read: Line<AtomicU64>,
    is_reader_awake: Line<AtomicU32>,
    is_writer_blocked: Line<AtomicU32>,
}

/// Which of the two processes this is.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Caller,
    Acceptor,
}

/// Creates the memory of two rings.
#[cfg(target_os = "linux")]
pub(super) fn create() -> io::Result<File> {
    use rustix::{
        fs::{fcntl_add_seals, memfd_create, MemfdFlags, SealFlags},
        process::{getrlimit, Resource},
    };
    // Beyond this limit, the system would end the process by a signal.
    if getrlimit(Resource::Fsize).current.is_some_and(|max| max < FILE_BYTES as u64) {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let descriptor = memfd_create("actinic-ring", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    let file = File::from(descriptor);
    file.set_len(FILE_BYTES as u64)?;
    fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
    Ok(file)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn create() -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Maps the memory from [`create`]. Each side must do so once.
pub(super) fn open(file: &File, side: Side) -> io::Result<(RingWriter, RingReader)> {
    let metadata = file.metadata()?;
    if metadata.len() != FILE_BYTES as u64 {
        return Err(damaged());
    }
    let memory = MmapOptions::new().len(FILE_BYTES).map_raw(file)?;
    let memory = Arc::new(memory);
    let (outgoing_start, incoming_start) = match side {
        Side::Caller => (0, DIRECTION_BYTES),
        Side::Acceptor => (DIRECTION_BYTES, 0),
    };
    let outgoing = Ring { memory: memory.clone(), start: outgoing_start };
    let incoming = Ring { memory, start: incoming_start };
    let writer = RingWriter { ring: outgoing, written: 0, origin: 0, read: 0 };
    let reader = RingReader { ring: incoming, read: 0, reported: 0 };
    Ok((writer, reader))
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the shared memory of its connection is damaged")
}

/// The number of unread bytes.
fn filled(written: u64, read: u64) -> io::Result<usize> {
    match written.checked_sub(read) {
        Some(filled) if filled <= RING_BYTES as u64 => Ok(filled as usize),
        _ => Err(damaged()),
    }
}

/// The number of free bytes.
fn room_of(written: u64, read: u64) -> io::Result<usize> {
    let filled = filled(written, read)?;
    Ok(RING_BYTES - filled)
}

fn offset(count: u64, origin: u64) -> usize {
    (count.wrapping_sub(origin) % RING_BYTES as u64) as usize
}

struct Ring {
    memory: Arc<MmapRaw>,
    start: usize,
}

impl Ring {
    fn header(&self) -> &Header {
        // SAFETY: the header is within the mapping, at a multiple of its alignment. It consists of atomic integers.
        unsafe { &*self.memory.as_ptr().add(self.start).cast() }
    }

    fn bytes(&self, offset: usize, len: usize) -> *mut u8 {
        assert!(offset + len <= RING_BYTES, "invariant: an access stays within the ring");
        self.memory.as_mut_ptr().wrapping_add(self.start + size_of::<Header>() + offset)
    }

    fn copy_in(&self, offset: usize, from: &[u8]) {
        // SAFETY: the range is within the mapping, and belongs to the writer. No reference to it exists.
        unsafe { ptr::copy_nonoverlapping(from.as_ptr(), self.bytes(offset, from.len()), from.len()) }
    }

    fn copy_out(&self, offset: usize, into: &mut [u8]) {
        // SAFETY: the range is within the mapping, and belongs to the reader. No reference to it exists.
        unsafe { ptr::copy_nonoverlapping(self.bytes(offset, into.len()), into.as_mut_ptr(), into.len()) }
    }
}

/// The result of a read or a write.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Copied {
    pub(super) bytes: usize,
    /// Whether the caller must wake the other side.
    pub(super) must_wake: bool,
}

pub(super) struct RingWriter {
    ring: Ring,
    written: u64,
    origin: u64,
    /// The reader's count when it was last loaded. A load costs a cache miss.
    read: u64,
}

impl RingWriter {
    /// Writes as many bytes as fit. If the ring is full, the reader's next read requests a wake-up of the writer.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<Copied> {
        let room = self.make_room(bytes.len())?;
        let count = room.min(bytes.len());
        if count == 0 {
            return Ok(Copied::default());
        }
        let at = offset(self.written, self.origin);
        let (before_wrap, after_wrap) = bytes[..count].split_at(count.min(RING_BYTES - at));
        self.ring.copy_in(at, before_wrap);
        self.ring.copy_in(0, after_wrap);
        self.written += count as u64;
        let Header { published: Line(published), is_reader_awake: Line(is_awake), .. } = self.ring.header();
        published.written.store(self.written, Ordering::Release);
        fence(Ordering::SeqCst);
        let mut must_wake = false;
        if is_awake.load(Ordering::Relaxed) == 0 {
            let was_awake = is_awake.swap(1, Ordering::Relaxed) != 0;
            must_wake = !was_awake;
        }
        Ok(Copied { bytes: count, must_wake })
    }

    /// Returns the number of free bytes. If the known room is too small or a rewind is due, this loads the reader's count. It then
    /// rewinds an empty ring, or marks the writer of a full ring as blocked.
    fn make_room(&mut self, wanted: usize) -> io::Result<usize> {
        let room = room_of(self.written, self.read)?;
        if room >= wanted && offset(self.written, self.origin) < REWIND_BYTES {
            return Ok(room);
        }
        let Header { published: Line(published), read: Line(read), is_writer_blocked: Line(is_blocked), .. } =
            self.ring.header();
        self.read = read.load(Ordering::Acquire);
        let room = room_of(self.written, self.read)?;
        if room == 0 {
            is_blocked.store(1, Ordering::Relaxed);
            fence(Ordering::SeqCst);
            self.read = read.load(Ordering::Acquire);
        }
        if self.read == self.written {
            self.origin = self.written;
            published.origin.store(self.origin, Ordering::Relaxed);
        }
        room_of(self.written, self.read)
    }
}

pub(super) struct RingReader {
    ring: Ring,
    read: u64,
    /// The writer's count at the last call of [`RingReader::has_new_bytes`].
    reported: u64,
}

impl RingReader {
    /// Reads as many of the available bytes as fit into `bytes`.
    pub(super) fn read(&mut self, bytes: &mut [u8]) -> io::Result<Copied> {
        let Header { published: Line(published), read: Line(read), is_writer_blocked: Line(is_blocked), .. } =
            self.ring.header();
        let written = published.written.load(Ordering::Acquire);
        let unread = filled(written, self.read)?;
        let count = unread.min(bytes.len());
        if count == 0 {
            return Ok(Copied::default());
        }
        let at = offset(self.read, published.origin.load(Ordering::Relaxed));
        let (before_wrap, after_wrap) = bytes[..count].split_at_mut(count.min(RING_BYTES - at));
        self.ring.copy_out(at, before_wrap);
        self.ring.copy_out(0, after_wrap);
        self.read += count as u64;
        read.store(self.read, Ordering::Release);
        fence(Ordering::SeqCst);
        let mut must_wake = false;
        if is_blocked.load(Ordering::Relaxed) != 0 {
            must_wake = is_blocked.swap(0, Ordering::Relaxed) != 0;
        }
        Ok(Copied { bytes: count, must_wake })
    }

    /// Whether unread bytes have arrived since the last call.
    pub(super) fn has_new_bytes(&mut self) -> bool {
        let written = self.ring.header().published.0.written.load(Ordering::Relaxed);
        let has_grown = written != self.reported;
        self.reported = written;
        has_grown && written != self.read
    }

    /// Makes the next write request a wake-up. [`RingReader::has_new_bytes`] must follow.
    pub(super) fn announce_sleep(&self) {
        self.ring.header().is_reader_awake.0.store(0, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, os::unix::fs::FileExt, sync::mpsc, thread, time::Duration};

    use proptest::prelude::*;

    use super::*;

    fn ring() -> (RingWriter, RingReader, File) {
        let file = create().unwrap();
        let (writer, _) = open(&file, Side::Caller).unwrap();
        let (_, reader) = open(&file, Side::Acceptor).unwrap();
        (writer, reader, file)
    }

    #[test]
    fn only_a_sleeping_reader_is_woken_and_only_once() {
        let (mut writer, mut reader, _) = ring();
        let mut write_byte = || writer.write(b"a").unwrap();
        assert_eq!([write_byte().must_wake, write_byte().must_wake], [true, false]);
        assert_eq!([reader.has_new_bytes(), reader.has_new_bytes()], [true, false]);
        reader.announce_sleep();
        assert_eq!([write_byte().must_wake, write_byte().must_wake], [true, false]);
    }

    // Guarantee on a cluster: If a process ends while it writes into a ring, the reader gets its whole messages and nothing else.
    // Also tested by `a_ring_delivers_all_whole_messages_before_its_end`, `a_kill_during_a_flood_of_calls_loses_none`.
    #[test]
    fn bytes_of_an_unfinished_write_are_never_read() {
        let (mut writer, mut reader, _) = ring();
        writer.write(b"whole").unwrap();
        writer.ring.copy_in(5, b"torn");
        drop(writer);
        assert_eq!(reader.read(&mut [0; 16]).unwrap().bytes, 5);
        assert_eq!(reader.read(&mut [0; 16]).unwrap().bytes, 0);
    }

    #[test]
    fn light_traffic_touches_few_pages() {
        let (mut writer, mut reader, file) = ring();
        for _ in 0..10_000 {
            writer.write(&[7; 100]).unwrap();
            reader.read(&mut [0; 100]).unwrap();
            assert!(offset(writer.written, writer.origin) < REWIND_BYTES + 100);
        }
        assert!(file.set_len(0).is_err(), "the size is sealed");
    }

    #[test]
    fn no_wake_up_is_lost_between_two_threads() {
        const TOTAL_BYTES: usize = 200 * RING_BYTES;
        const LIMIT: Duration = Duration::from_secs(60);
        let (mut writer, mut reader, _) = ring();
        let (wake_reader, reader_woken) = mpsc::channel();
        let (wake_writer, writer_woken) = mpsc::channel();
        let writing = thread::spawn(move || {
            let mut left = TOTAL_BYTES;
            let chunk = [1; 999];
            while left > 0 {
                let copied = writer.write(&chunk[..left.min(chunk.len())]).unwrap();
                left -= copied.bytes;
                if copied.must_wake {
                    wake_reader.send(()).unwrap();
                }
                if copied.bytes == 0 {
                    writer_woken.recv_timeout(LIMIT).unwrap();
                }
            }
        });
        let mut left = TOTAL_BYTES;
        while left > 0 {
            let copied = reader.read(&mut [0; 1_000]).unwrap();
            left -= copied.bytes;
            if copied.must_wake {
                let _ = wake_writer.send(());
            }
            if copied.bytes == 0 {
                reader.announce_sleep();
                if !reader.has_new_bytes() {
                    reader_woken.recv_timeout(LIMIT).unwrap();
                }
            }
        }
        writing.join().unwrap();
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_ring_is_a_bounded_queue(steps in proptest::collection::vec((any::<bool>(), 1..RING_BYTES), 1..24)) {
            let (mut writer, mut reader, _) = ring();
            let mut model = VecDeque::<u8>::new();
            for (writes, len) in steps {
                let mut bytes: Vec<u8> = (0..len).map(|at| ((at + len) % 251) as u8).collect();
                if writes {
                    let count = writer.write(&bytes).unwrap().bytes;
                    prop_assert_eq!(count, len.min(RING_BYTES - model.len()));
                    model.extend(&bytes[..count]);
                } else {
                    let count = reader.read(&mut bytes).unwrap().bytes;
                    let expected: Vec<u8> = model.drain(..len.min(model.len())).collect();
                    prop_assert!(bytes[..count] == expected[..]);
                }
            }
        }

        #[test]
        fn a_damaged_header_causes_no_panic(words in proptest::collection::vec(prop_oneof![any::<u64>(), 0..1_u64 << 19], 64)) {
            let (mut writer, mut reader, file) = ring();
            writer.write(&[1; 2 * REWIND_BYTES]).unwrap();
            file.write_all_at(bytemuck::cast_slice(&words), 0).unwrap();
            let _ = writer.write(&vec![1; RING_BYTES]);
            file.write_all_at(bytemuck::cast_slice(&words), 0).unwrap();
            let _ = reader.read(&mut vec![0; 2 * RING_BYTES]);
        }
    }
}
