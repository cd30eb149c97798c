//! How far the task of a stream may be ahead of its reader.
//!
//! Each stream has room for `backpressure` items. A method keeps its actor until its last item, and its reader may have stopped reading
//! to wait for a call behind it. So if a paused method blocks a call, its room grows by [`EXTRA_BYTES_MAX`], as in Parks' scheduling of
//! process networks (1995). Beyond that, the method follows its reader, and the call waits.
//!
//! The runtime cannot tell a slow reader from one that waits for the call. So it fails neither the stream nor the call, and warns.

use std::{collections::VecDeque, task::Poll};

use actinic_actors::{
    bounds, report,
    runtime::{actor::AnyActor, context, wait_chain::SEARCH_EVERY},
};
use futures::future::poll_fn;

use super::{Inner, Streaming};

/// The size of the unread items beyond `backpressure`, while the method blocks a call.
const EXTRA_BYTES_MAX: usize = 64 << 20;

/// The memory that an unread item takes besides its value.
const ITEM_OVERHEAD_BYTES: usize = 256;

/// The unread items of a method beyond `backpressure`.
#[derive(Default)]
pub(super) struct Extra {
    /// Whether the method blocked a call at the last check.
    is_allowed: bool,
    /// The size of each item, the oldest first.
    sizes: VecDeque<usize>,
    total_bytes: usize,
}

impl Extra {
    /// Counts a further item, if there is room for it. Of the earlier extra items, the latest `unread` are still beyond `backpressure`.
    fn admit(&mut self, unread: usize, item_bytes: usize) -> bool {
        if !self.is_allowed {
            return false;
        }
        let read = self.sizes.len().saturating_sub(unread);
        self.total_bytes -= self.sizes.drain(..read).sum::<usize>();
        if self.total_bytes >= bounds::bytes(EXTRA_BYTES_MAX) {
            return false;
        }
        let size_bytes = item_bytes + ITEM_OVERHEAD_BYTES;
        self.sizes.push_back(size_bytes);
        self.total_bytes += size_bytes;
        true
    }
}

impl<T> Inner<T> {
    /// Whether the task may deliver an item of this size now. If so, it must deliver the item.
    fn admit(&mut self, room: usize, item_bytes: usize) -> bool {
        let beyond_room = match &self.producer_end {
            Some(end) => self.delivered.checked_sub(end.limit).map(|items| items as usize),
            None => self.items.len().checked_sub(room),
        };
        beyond_room.is_none_or(|unread| self.extra.admit(unread, item_bytes))
    }
}

impl<T> Streaming<T> {
    /// Waits until the stream has room for an item of this size, or is over. `actor` is that of a method.
    pub(super) async fn wait_for_room(&self, item_bytes: usize, actor: Option<&dyn AnyActor>) {
        // This wait needs no waker of its own: the reader wakes the task through `Inner::producer`.
        let poll_room = || {
            let mut inner = self.inner.lock();
            inner.is_paused = !inner.is_over() && !inner.admit(self.room, item_bytes);
            if inner.is_paused {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        };
        if poll_room().is_ready() {
            return;
        }
        let Some(actor) = actor else { return poll_fn(|_| poll_room()).await };
        while tokio::time::timeout(SEARCH_EVERY, poll_fn(|_| poll_room())).await.is_err() {
            let blocks_call = actor.awaits_all_calls();
            let had_extra_room = std::mem::replace(&mut self.inner.lock().extra.is_allowed, blocks_call);
            if blocks_call && had_extra_room {
                warn_of_blocked_call();
            }
        }
    }
}

fn warn_of_blocked_call() {
    let Some(task) = context::current_task() else { return };
    let method = task.head().name();
    report::warn_once(&format!(
        "a call waits for the end of the stream `{method}`, which is {} KiB ahead of its reader and has paused. If that reader waits \
         for the call, both wait for ever; read the stream to its end first, or drop it",
        bounds::bytes(EXTRA_BYTES_MAX) >> 10
    ));
}
