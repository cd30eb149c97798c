//! `Readers`: gives each name of a durable topic one reading subscription at a time.
//!
//! The latest subscription reads. The others *stand by*, and one of them takes over when the reader is dropped or silent.
//! The table is in memory. In a new activation of the topic, the former reader shows by not standing by.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

/// The time for which a reader may neither ask for messages nor acknowledge any.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A subscription with a name.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) id: u128,
    pub(super) is_standby: bool,
}

enum Reader {
    /// The activation has not met the reader. It has met a standby at this time.
    Unknown(Instant),
    Active {
        id: u128,
        at: Instant,
    },
    Gone,
}

#[derive(Default)]
pub(super) struct Readers(BTreeMap<String, Reader>);

impl Readers {
    pub(super) fn take_over(&mut self, subscription: &Named, now: Instant) {
        self.0.insert(subscription.name.clone(), Reader::Active { id: subscription.id, at: now });
    }

    /// Returns whether the subscription may read, and if so makes it the reader.
    pub(super) fn admit(&mut self, subscription: &Named, now: Instant) -> bool {
        let may_read = match *self.0.entry(subscription.name.clone()).or_insert(Reader::Unknown(now)) {
            Reader::Unknown(since) => !subscription.is_standby || now - since > SILENCE_MAX,
            Reader::Active { id, .. } if id == subscription.id => true,
            // A former reader first stands by, so that it continues from the acknowledged offset.
            Reader::Active { at, .. } => subscription.is_standby && now - at > SILENCE_MAX,
            Reader::Gone => subscription.is_standby,
        };
        if may_read {
            self.take_over(subscription, now);
        }
        may_read
    }

    pub(super) fn on_activity(&mut self, name: &str, now: Instant) {
        if let Some(Reader::Active { at, .. }) = self.0.get_mut(name) {
            *at = now;
        }
    }

    pub(super) fn leave(&mut self, subscription: &Named) {
        if let Some(reader) = self.0.get_mut(&subscription.name)
            && matches!(*reader, Reader::Active { id, .. } if id == subscription.id)
        {
            *reader = Reader::Gone;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_takes_over_only_from_a_silent_reader() {
        let named = |id, is_standby| Named { name: "billing".to_owned(), id, is_standby };
        let start = Instant::now();
        let mut readers = Readers::default();
        assert!(!readers.admit(&named(2, true), start));
        assert!(readers.admit(&named(1, false), start));
        readers.on_activity("billing", start + SILENCE_MAX);
        assert!(!readers.admit(&named(2, true), start + 2 * SILENCE_MAX));
        assert!(readers.admit(&named(2, true), start + 3 * SILENCE_MAX));
        assert!(!readers.admit(&named(1, false), start + 3 * SILENCE_MAX));
    }
}
