//! The items that a new attempt of a streaming task yields again. They are compared and skipped, since the consumer has them.

use actinic_actors::{data::codec::digest, error::TaskError, runtime::engine::Engine};

use crate::task::output::failed_here;

/// The digest of a repeatable stream before its first item.
pub(super) const NO_ITEMS: u64 = 0;

/// Counts and hashes the items that one attempt skips.
pub(super) struct Repeated {
    /// The number of items from earlier attempts.
    delivered: u32,
    /// The digest of the items from earlier attempts, if the stream is repeatable.
    expected: Option<u64>,
    skipped: u32,
    /// The digest of the skipped items.
    digest: u64,
}

impl Repeated {
    pub(super) fn new(delivered: u32, expected: Option<u64>) -> Self {
        Self { delivered, expected, skipped: 0, digest: NO_ITEMS }
    }

    /// Records the next item, and returns whether it must be skipped.
    /// Fails if a repeatable stream has yielded different items in an earlier attempt.
    pub(super) fn skips(&mut self, engine: &Engine, item_hash: u64) -> Result<bool, TaskError> {
        if self.skipped == self.delivered {
            return Ok(false);
        }
        self.skipped += 1;
        self.digest = digest::chain(self.digest, item_hash);
        if self.skipped == self.delivered && self.expected.is_some_and(|expected| expected != self.digest) {
            let message = format!(
                "it ran again, and its first {} items differ from those that its reader has. Yield them in a fixed order. If the \
                 items of a function may differ, as timestamps do, set `repeatable = false`",
                self.skipped
            );
            return Err(failed_here(engine, message));
        }
        Ok(true)
    }

    /// Fails if this attempt has ended with fewer items than earlier attempts have delivered.
    pub(super) fn check_count(&self, engine: &Engine) -> Result<(), TaskError> {
        let Self { delivered, skipped, .. } = *self;
        if skipped < delivered {
            let message = format!("it ran again and yielded {skipped} items, after {delivered} in an earlier attempt");
            return Err(failed_here(engine, message));
        }
        Ok(())
    }
}
