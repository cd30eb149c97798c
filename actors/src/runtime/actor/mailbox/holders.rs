//! `Holders`: everything besides calls that keeps an actor alive.

/// The holders of an actor. It ends some time after the last one.
#[derive(Default)]
pub(super) struct Holders {
    pub(super) count: u32,
    /// The number of accepted messages that wait outside of the mailbox. Unlike holders, they also delay a stop.
    pub(super) backlog: u32,
    pub(super) is_backlog_abandoned: bool,
    /// Whether the actor will end, whatever its holders do.
    pub(super) ending: bool,
    /// Whether the actor was killed. Its supervisor ends it soon.
    pub(super) killed: bool,
    /// Whether the actor accepts no more calls, and ends after the waiting ones.
    pub(super) stopped: bool,
}

impl Holders {
    /// Adds a holder, unless the actor is ending. Without a present holder, `revived` must be set.
    pub(super) fn add(&mut self, revived: bool) -> bool {
        let can_be_held = !self.ending && (revived || self.count > 0);
        self.count += u32::from(can_be_held);
        can_be_held
    }

    pub(super) fn remove(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    /// Ends the actor if it has no holder and no backlog. Returns `true` once.
    pub(super) fn end_if_none(&mut self) -> bool {
        let has_backlog = self.backlog > 0 && !self.is_backlog_abandoned;
        let ends = !self.ending && !has_backlog && (self.count == 0 || self.stopped);
        self.ending |= ends;
        ends
    }
}
