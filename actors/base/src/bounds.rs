//! The sizes of bounded tables and buffers, which tests can shrink.
//!
//! Only large programs reach a bound, so small random programs would never show what happens beyond it. A test shrinks the bounds of a
//! process and its children with `ACTINIC_SMALL_BOUNDS=1`, and a simulation those of its thread with [`shrink_on_this_thread`].

use std::{cell::Cell, sync::LazyLock};

use crate::before_main::has_more_rights_than_its_caller;

const SMALL_ENTRIES: usize = 16;
const SMALL_BYTES_DIVISOR: usize = 256;

static ARE_SMALL_IN_PROCESS: LazyLock<bool> =
    LazyLock::new(|| std::env::var_os("ACTINIC_SMALL_BOUNDS").is_some() && !has_more_rights_than_its_caller());

thread_local! {
    static ARE_SMALL_ON_THREAD: Cell<bool> = const { Cell::new(false) };
}

fn are_small() -> bool {
    *ARE_SMALL_IN_PROCESS || ARE_SMALL_ON_THREAD.get()
}

/// Sets whether the bounds of this thread are small.
pub fn shrink_on_this_thread(are_small: bool) {
    ARE_SMALL_ON_THREAD.set(are_small);
}

/// The number of entries of a table that has `full` entries outside of tests.
#[must_use]
pub fn entries(full: usize) -> usize {
    if are_small() {
        full.min(SMALL_ENTRIES)
    } else {
        full
    }
}

/// The size of a buffer that has `full` bytes outside of tests.
#[must_use]
pub fn bytes(full: usize) -> usize {
    if are_small() {
        full / SMALL_BYTES_DIVISOR
    } else {
        full
    }
}
