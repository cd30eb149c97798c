//! `Holders`: everything besides calls that keeps an actor alive.

use super::{ActorPhase, MailboxCore};

/// The holders of an actor. The actor ends some time after its last holder is released.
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
    /// Adds a holder, unless the actor is ending. If the actor has no holder at present, this succeeds only if `revived` is set.
    pub(super) fn add(&mut self, revived: bool) -> bool {
        let can_be_held = !self.ending && (revived || self.count > 0);
        if can_be_held {
            self.count += 1;
        }
        can_be_held
    }

    pub(super) fn remove(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    /// Marks the actor as ending if neither holders nor a backlog keep it alive. Returns `true` only from the call that marks it.
    pub(super) fn end_if_none(&mut self) -> bool {
        let has_backlog = self.backlog > 0 && !self.is_backlog_abandoned;
        let is_held = self.count > 0 && !self.stopped;
        if self.ending || has_backlog || is_held {
            return false;
        }
        self.ending = true;
        true
    }
}

impl<C> MailboxCore<C> {
    /// Adds a holder. Returns `false` if the actor has ended. If there is no holder at present, it also returns `false`, unless
    /// `revived` is set.
    pub fn hold(&mut self, revived: bool) -> bool {
        if self.phase == ActorPhase::Dead {
            return false;
        }
        self.holders.add(revived)
    }

    /// Marks the actor as killed: it gets no new holder, and no further call starts.
    pub fn kill(&mut self) {
        self.holders.ending = true;
        self.holders.killed = true;
    }

    #[must_use]
    pub fn is_killed(&self) -> bool {
        self.holders.killed
    }

    /// Whether the actor is dead or will end, whatever its holders and calls do.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.holders.ending || self.refuses_calls()
    }

    /// Whether the actor ends because it has answered all calls, and has no holder or is closed.
    #[must_use]
    pub fn ends_in_order(&self) -> bool {
        self.holders.ending && !self.holders.killed
    }

    /// Refuses further calls. The actor ends once it has answered the waiting ones, even if it has holders.
    pub fn close(&mut self) {
        self.holders.stopped = true;
    }

    /// Closes the mailbox if the actor is idle: no call waits or runs. Returns whether the actor is idle.
    pub fn close_if_idle(&mut self) -> bool {
        let is_idle = self.pending == 0 && self.running() == 0;
        if is_idle {
            self.close();
        }
        is_idle
    }

    /// Whether the actor is dead or [closed](MailboxCore::close).
    #[must_use]
    pub fn refuses_calls(&self) -> bool {
        self.phase == ActorPhase::Dead || self.holders.stopped
    }

    /// Removes a holder. After the last one the actor ends, once it has answered all waiting calls.
    pub fn release_holder(&mut self) {
        self.holders.remove();
    }

    /// Adds `change` to the number of accepted messages that wait outside of the mailbox.
    pub fn change_backlog(&mut self, change: i32) {
        self.holders.backlog = self.holders.backlog.saturating_add_signed(change);
    }

    /// From now on, the backlog does not delay the end of the actor.
    pub fn abandon_backlog(&mut self) {
        self.holders.is_backlog_abandoned = true;
    }

    /// Whether there is a holder, and the mailbox is not closed.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.holders.count > 0 && !self.holders.stopped
    }

    /// Marks the actor as ending if it has no holder and has answered all calls. Returns `true` only from the call that marks it.
    pub fn end_if_drained(&mut self) -> bool {
        let is_idle =
            self.pending == 0 && self.running() == 0 && matches!(self.phase, ActorPhase::Alive | ActorPhase::Crashed);
        if !is_idle {
            return false;
        }
        self.holders.end_if_none()
    }
}
