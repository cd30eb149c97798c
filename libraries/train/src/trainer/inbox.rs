//! The actor through which rank 0 passes one report at a time to the caller of the trainer.

use actinic::prelude::*;

use super::Report;

#[remote]
pub(super) struct Inbox {
    unread: Option<Report>,
    /// The pending reply to `deliver`.
    to_sender: Option<Reply<()>>,
    /// The pending reply to `next_report`.
    to_reader: Option<Reply<Report>>,
    culprit: Option<Culprit>,
}

/// The failure that `blame` has kept.
struct Culprit {
    rank: usize,
    error: TaskError,
    may_be_an_effect: bool,
}

#[remote]
impl Inbox {
    pub(super) fn new() -> Self {
        Self { unread: None, to_sender: None, to_reader: None, culprit: None }
    }

    /// Records the error of a rank. The inbox keeps the earliest error that cannot be an effect of another rank's failure. If every error
    /// may be such an effect, the inbox keeps the earliest one.
    pub(super) fn blame(&mut self, rank: usize, error: TaskError, may_be_an_effect: bool) {
        let is_better_culprit = match &self.culprit {
            Some(kept) => kept.may_be_an_effect && !may_be_an_effect,
            None => true,
        };
        if is_better_culprit {
            self.culprit = Some(Culprit { rank, error, may_be_an_effect });
        }
    }

    pub(super) fn culprit(&self) -> Option<(usize, TaskError)> {
        self.culprit.as_ref().map(|culprit| (culprit.rank, culprit.error.clone()))
    }

    /// Answers when the reader has handled the report and has requested the next report.
    pub(super) fn deliver(&mut self, report: Report, reply: Reply<()>) {
        self.to_sender = Some(reply);
        match self.to_reader.take() {
            Some(to_reader) => to_reader.send(report),
            None => self.unread = Some(report),
        }
    }

    pub(super) fn next_report(&mut self, reply: Reply<Report>) {
        if let Some(report) = self.unread.take() {
            reply.send(report);
            return;
        }
        self.to_reader = Some(reply);
        if let Some(to_sender) = self.to_sender.take() {
            to_sender.send(());
        }
    }
}
