//! Reports a plain actor that does not keep up with its messages. Actix tells only whether a mailbox is empty.

use actinic_actors::report;
use tokio::time::{Duration, Instant};

/// A mailbox that has not been empty for longer than this causes a warning.
const BEHIND_MAX: Duration = Duration::from_secs(10);
/// The number of messages between two reads of the clock.
const CHECK_EVERY: u32 = 64;

#[derive(Default)]
pub(super) struct Backlog {
    /// The number of messages taken since the mailbox was last empty.
    taken: u32,
    /// The time of the first check since the mailbox was last empty, or since the last warning.
    since: Option<Instant>,
}

impl Backlog {
    /// Counts a message that the actor has taken. `is_last` says whether the mailbox is empty now.
    #[inline]
    pub(super) fn on_message(&mut self, is_last: bool, actor: &str) {
        self.taken = self.taken.wrapping_add(1);
        if is_last {
            *self = Self::default();
        } else if self.taken.is_multiple_of(CHECK_EVERY) {
            self.check(actor);
        }
    }

    fn check(&mut self, actor: &str) {
        let since = *self.since.get_or_insert_with(Instant::now);
        if since.elapsed() > BEHIND_MAX {
            self.since = None;
            report::warn_once(&format!("a mailbox of `{actor}` has not been empty for {BEHIND_MAX:?}; with `do_send` it can grow without limit, so await `send`"));
        }
    }
}
