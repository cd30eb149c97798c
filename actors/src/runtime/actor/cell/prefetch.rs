//! Loads an actor into the processor's cache before a call.
//!
//! Among many actors, most are not cached. A call would miss each line in turn, since its atomic operations keep the misses from overlapping.

use std::{cell::Cell, sync::Arc};

use branches::prefetch_read_data;

use super::ActorCell;

const LINE_BYTES: usize = 64;
/// A prime, so that aligned addresses use all places.
const RECENT_MAX: usize = 127;

thread_local! {
    /// The addresses of the actors that this thread has called last, as a direct-mapped cache.
    static RECENT: [Cell<u32>; RECENT_MAX] = const { [const { Cell::new(0) }; RECENT_MAX] };
}

/// The addresses of the state and the queue of an actor. With them, a caller loads these parts together with the cell, not after it.
///
/// They are never dereferenced, so they may be out of date.
#[derive(Clone, Copy)]
pub struct PrefetchHint([usize; 2]);

impl<A> ActorCell<A> {
    pub(super) fn current_hint(&self) -> PrefetchHint {
        PrefetchHint([Arc::as_ptr(&self.state).addr(), self.inner.lock().core.queue_address()])
    }

    /// It skips an actor that this thread has called recently: a prefetch would take the lines from its running turn.
    #[inline]
    pub fn prefetch(&self, hint: Option<&PrefetchHint>) {
        let address = std::ptr::from_ref(self).addr() as u32;
        if RECENT.try_with(|recent| recent[address as usize % RECENT_MAX].replace(address)) != Ok(address) {
            self.prefetch_lines(hint);
        }
    }

    #[inline(never)]
    fn prefetch_lines(&self, hint: Option<&PrefetchHint>) {
        let start = std::ptr::from_ref(self).cast::<u8>();
        for offset in (0..size_of::<Self>()).step_by(LINE_BYTES).chain([size_of::<Self>() - 1]) {
            prefetch_read_data::<_, 0>(start.wrapping_add(offset));
        }
        // The counts of its `Arc`.
        prefetch_read_data::<_, 0>(start.wrapping_sub(1));
        match hint {
            Some(hint) => {
                hint.0.iter().for_each(|part| prefetch_read_data::<u8, 0>(std::ptr::without_provenance(*part)))
            }
            None => prefetch_read_data::<_, 0>(Arc::as_ptr(&self.state)),
        }
    }
}
