//! The actor through which rank 0 passes one report at a time to the caller of the trainer.

use actinic::prelude::*;

use super::Report;

#[remote]
pub(super) struct Inbox {
    unread: Option<Report>,
    sender: Option<Reply<()>>,
    reader: Option<Reply<Report>>,
    /// The kept failure, as `(may_be_an_effect, rank, error)`. See `blame`.
    culprit: Option<(bool, usize, TaskError)>,
}

#[remote]
impl Inbox {
    pub(super) fn new() -> Self {
        Self { unread: None, sender: None, reader: None, culprit: None }
    }

    /// Records the error of a rank. The inbox keeps the first error that cannot be an effect of another rank's failure, or else the first
    /// error of all.
    pub(super) fn blame(&mut self, rank: usize, error: TaskError, may_be_an_effect: bool) {
        let is_better_culprit = match &self.culprit {
            Some((kept_may_be_an_effect, ..)) => *kept_may_be_an_effect && !may_be_an_effect,
            None => true,
        };
        if is_better_culprit {
            self.culprit = Some((may_be_an_effect, rank, error));
        }
    }

    pub(super) fn culprit(&self) -> Option<(usize, TaskError)> {
        self.culprit.clone().map(|(_, rank, error)| (rank, error))
    }

    /// Answers when the reader has handled the report and has requested the next report.
    pub(super) fn deliver(&mut self, report: Report, reply: Reply<()>) {
        self.sender = Some(reply);
        match self.reader.take() {
            Some(reader) => reader.send(report),
            None => self.unread = Some(report),
        }
    }

    pub(super) fn next_report(&mut self, reply: Reply<Report>) {
        if let Some(report) = self.unread.take() {
            reply.send(report);
            return;
        }
        self.reader = Some(reply);
        if let Some(sender) = self.sender.take() {
            sender.send(());
        }
    }
}
