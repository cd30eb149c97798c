//! Copies large values into shared memory with several threads, as Ray's plasma does (`memcopy_threads`).
//!
//! One processor alone uses at most half of the memory bandwidth. Several threads copy faster, but leave fewer processors for other work.
#![allow(unsafe_code)]

use std::{num::NonZeroUsize, sync::OnceLock, thread};

use parking_lot::Mutex;

/// The minimum number of bytes for each thread. Starting a thread takes a twentieth of the time needed to copy this many bytes.
const THREAD_BYTES: usize = 8 << 20;
/// The maximum number of threads. More threads do not increase the bandwidth.
const THREADS_MAX: usize = 4;
/// The size of the parts that the threads take in turn, so that a faster thread copies more of them.
const PART_BYTES: usize = 1 << 20;

/// Copies `from` to `into`. Both must have the same length.
pub(super) fn copy(from: &[u8], into: &mut [u8]) {
    static PROCESSORS: OnceLock<usize> = OnceLock::new();
    let threads_wanted = (from.len() / THREAD_BYTES).min(THREADS_MAX);
    if threads_wanted <= 1 {
        into.copy_from_slice(from);
        return;
    }
    let processors = *PROCESSORS.get_or_init(|| thread::available_parallelism().map_or(1, NonZeroUsize::get));
    copy_with_threads(threads_wanted.min(processors), from, into);
}

fn copy_with_threads(threads: usize, from: &[u8], into: &mut [u8]) {
    let parts = Mutex::new(from.chunks(PART_BYTES).zip(into.chunks_mut(PART_BYTES)));
    let work = || loop {
        let next_part = parts.lock().next();
        let Some((from, into)) = next_part else { return };
        copy_past_caches(from, into);
    };
    thread::scope(|scope| {
        // The range starts at 1, since the calling thread is one of the `threads`.
        for _ in 1..threads {
            // If a thread cannot be started, the others copy its parts.
            let _ = thread::Builder::new().name("actinic-copy".to_owned()).spawn_scoped(scope, work);
        }
        work();
    });
}

/// Copies with streaming stores. An ordinary store reads its cache line first, which takes a third of the bandwidth. `memcpy` avoids
/// that read only for copies much larger than `PART_BYTES`.
#[cfg(target_arch = "x86_64")]
fn copy_past_caches(from: &[u8], into: &mut [u8]) {
    use std::arch::x86_64::{__m128i, _mm_sfence, _mm_stream_si128};
    let (head, words, tail) = bytemuck::pod_align_to_mut::<u8, __m128i>(into);
    head.copy_from_slice(&from[..head.len()]);
    let (sources, rest) = from[head.len()..].as_chunks::<16>();
    tail.copy_from_slice(rest);
    // SAFETY: x86-64 has SSE2. Each word is aligned and exclusively borrowed. The fence precedes any other access to the words.
    unsafe {
        for (word, source) in words.iter_mut().zip(sources) {
            _mm_stream_si128(word, bytemuck::cast(*source));
        }
        _mm_sfence();
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn copy_past_caches(from: &[u8], into: &mut [u8]) {
    into.copy_from_slice(from);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_threads_copies_every_byte() {
        for len in [0, 1, PART_BYTES - 1, PART_BYTES, 3 * PART_BYTES + 17] {
            let from: Vec<u8> = (0..len).map(|at| (at * 31 % 251) as u8).collect();
            for threads in 1..6 {
                // The offset gives each round another alignment.
                let offset = threads;
                let mut buffer = vec![0; offset + len];
                let into = &mut buffer[offset..];
                copy_with_threads(threads, &from, into);
                assert!(into == from, "{len} bytes by {threads}");
            }
        }
    }

    #[test]
    fn large_buffers_are_copied_completely() {
        let from = vec![7; 2 * THREAD_BYTES + 5];
        let mut into = vec![0; from.len()];
        copy(&from, &mut into);
        assert!(into == from);
    }
}
