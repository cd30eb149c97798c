//! The items that a new attempt of a streaming task yields again. They are skipped, since the consumer has them.

use std::hash::{Hash, Hasher};

use actinic_actors::{
    core_worker::FingerprintHasher,
    data::codec,
    error::{sentence, TaskError, TaskErrorKind},
    report,
    runtime::{context, engine::Engine},
};

use crate::{data::Data, task::output::failed_here};

/// The digest of a repeatable stream before its first item.
pub(super) const NO_ITEMS: u64 = 0;

/// Counts and hashes the items of one attempt.
pub(super) struct Repeated {
    /// The number of items from earlier attempts.
    delivered: u32,
    /// The digest of the items from earlier attempts, if the stream is repeatable.
    expected: Option<u64>,
    /// The number of items that this attempt has skipped.
    skipped: u32,
    /// The digest of the items of this attempt so far.
    pub(super) digest: Option<u64>,
}

impl Repeated {
    pub(super) fn new(delivered: u32, expected: Option<u64>) -> Self {
        if delivered > 0 && expected.is_none() {
            warn(delivered);
        }
        Self { delivered, expected, skipped: 0, digest: expected.map(|_| NO_ITEMS) }
    }

    /// Records the next item, and returns whether it must be skipped.
    /// Fails if a repeatable stream has yielded different items in an earlier attempt.
    pub(super) fn skips<T: Data>(&mut self, engine: &Engine, item: &T) -> Result<bool, TaskError> {
        if let Some(digest) = &mut self.digest {
            *digest = digest_after(*digest, item)?;
        }
        if self.skipped == self.delivered {
            return Ok(false);
        }
        self.skipped += 1;
        if self.skipped == self.delivered && self.digest != self.expected {
            let message = format!(
                "it is repeatable, but its first {} items differ from those of an earlier attempt",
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

fn digest_after<T: Data>(before: u64, item: &T) -> Result<u64, TaskError> {
    let encoded = codec::in_key_order(true, || codec::encode(item))
        .map_err(|error| TaskErrorKind::codec(std::any::type_name::<T>(), sentence(&error)))?;
    let mut hasher = FingerprintHasher::default();
    (before, &encoded.meta, &encoded.buffers).hash(&mut hasher);
    Ok(hasher.finish())
}

/// Warns that items are skipped unchecked. They are not compared by default, since correct attempts may yield different items, such as
/// timestamps.
fn warn(delivered: u32) {
    let Some(task) = context::current_task() else { return };
    let function = *task.head().function();
    if !report::is_built_in(function) {
        report::warn_once_for(&format!("the items of {function}"), || {
            format!(
                "the stream `{function}` runs again, and skips its first {delivered} items. If their order differs between \
                 runs, as in a `HashMap`, its reader gets some twice and misses others; sort them, and set `repeatable`"
            )
        });
    }
}
