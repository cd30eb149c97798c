//! Floors of large objects: copying 800 MB, the size of the array in Ray's microbenchmark, to shared memory; and reading 100 MB.
//!
//! This is the only file of the benches with unsafe code: the memory of a segment is accessed through a raw slice.
#![allow(unsafe_code)]

use std::hint::black_box;

use actinic_bench_harness::machine;
use shared_memory::{Shmem, ShmemConf};

use super::{each, rate};
use crate::row::{Ctx, Outcome, Reference, Unit};

/// The size of the large object: 100 Mi 64-bit numbers, as in Ray's microbenchmark.
pub(crate) const LARGE_BYTES: usize = 8 * 100 * 1024 * 1024;

/// Copy to memory that was never touched, so the system must allocate each page.
pub(crate) static COPY_FIRST_TOUCH: Reference =
    Reference { name: "copy of 800 MB, first touch", unit: Unit::BytesPerSecond, measure: first_touch };

/// Copy to memory that was touched before.
pub(crate) static COPY_WARM: Reference =
    Reference { name: "copy of 800 MB, warm", unit: Unit::BytesPerSecond, measure: |ctx| warm(ctx, 1) };

/// Copy to memory that was touched before, with as many threads as a large `put` uses.
pub(crate) static COPY_WARM_THREADS: Reference = Reference {
    name: "copy of 800 MB, warm, by the threads of a put",
    unit: Unit::BytesPerSecond,
    measure: |ctx| warm(ctx, machine::cores().min(PUT_THREADS_MAX)),
};

/// The maximum number of threads of a large `put`, if there are enough processors (`actors/base/src/store/copy.rs`).
const PUT_THREADS_MAX: usize = 4;

/// One thread reads every number of an object of 100 MB in shared memory.
pub(crate) static READ_100_MB: Reference =
    Reference { name: "read of 100 MB of shared memory", unit: Unit::Seconds, measure: read };

/// The size of the object that `READ_100_MB` reads.
pub(crate) const READ_BYTES: usize = 100_000_000;

/// The data to copy.
struct Source(Vec<u8>);

/// A segment in which all pages were touched.
struct Segment(Shmem);

fn new_source(ctx: &Ctx) -> Vec<u8> {
    vec![7; ctx.size(LARGE_BYTES)]
}

fn new_segment(bytes: usize) -> Outcome<Shmem> {
    Ok(ShmemConf::new().size(bytes).create()?)
}

/// The memory of the segment.
fn bytes_of(segment: &mut Shmem) -> &mut [u8] {
    // SAFETY: this process created the segment under a random name, so no other process maps it. The segment stays mapped as long as
    // it is borrowed, and any byte is a valid `u8`.
    unsafe { segment.as_slice_mut() }
}

fn first_touch(ctx: &mut Ctx) -> Outcome<f64> {
    let Source(source) = ctx.kept(|ctx| Ok(Source(new_source(ctx))))?;
    let mut segment = new_segment(source.len())?;
    rate(source.len(), || {
        bytes_of(&mut segment)[..source.len()].copy_from_slice(source);
        Ok(())
    })
}

fn warm(ctx: &mut Ctx, threads: usize) -> Outcome<f64> {
    let (Source(source), Segment(segment)) = ctx.kept(|ctx| {
        let source = new_source(ctx);
        let mut segment = new_segment(source.len())?;
        bytes_of(&mut segment).fill(1);
        Ok((Source(source), Segment(segment)))
    })?;
    let target = &mut bytes_of(segment)[..source.len()];
    rate(source.len(), || {
        copy(source, target, threads);
        Ok(())
    })
}

/// The segment to read.
struct Shared(Shmem);

fn read(ctx: &mut Ctx) -> Outcome<f64> {
    let count = ctx.size(READ_BYTES / size_of::<i64>());
    let Shared(segment) = ctx.kept(|_| {
        let mut segment = new_segment(count * size_of::<i64>())?;
        bytes_of(&mut segment).fill(7);
        Ok(Shared(segment))
    })?;
    // SAFETY: any eight bytes are a valid `i64`, and `align_to` returns only aligned values.
    let (_, aligned, _) = unsafe { bytes_of(segment).align_to::<i64>() };
    let numbers = &aligned[..count];
    each(1, || {
        black_box(sum(black_box(numbers)));
        Ok(())
    })
}

/// Reads every number.
pub(crate) fn sum(numbers: &[i64]) -> i64 {
    numbers.iter().fold(0, |sum, number| sum.wrapping_add(*number))
}

/// Copies with `threads` threads, including the caller's thread.
fn copy(source: &[u8], target: &mut [u8], threads: usize) {
    let part_len = source.len().div_ceil(threads);
    let mut parts = source.chunks(part_len).zip(target.chunks_mut(part_len));
    std::thread::scope(|scope| {
        let first_part = parts.next();
        for (source, target) in parts {
            scope.spawn(|| target.copy_from_slice(source));
        }
        if let Some((source, target)) = first_part {
            target.copy_from_slice(source);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_threads_copies_every_byte() {
        let source: Vec<u8> = (0..=255).collect();
        for threads in 1..5 {
            let mut target = vec![0; source.len()];
            copy(&source, &mut target, threads);
            assert_eq!(target, source);
        }
    }
}
