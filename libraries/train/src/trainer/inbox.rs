//! The actor through which the ranks pass one message at a time to the caller of the trainer.

use std::collections::{BTreeMap, VecDeque};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use super::{check_cancel, manifest::Kind, part::Digest, Report};

/// A request of a rank. `drafts.rs` describes the messages of a save.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Message {
    /// Metrics of rank 0, without a checkpoint.
    Report(Report),
    Begin {
        rank: usize,
        save: Save,
    },
    Chunk {
        rank: usize,
        chunk: Bytes,
    },
    End {
        rank: usize,
        result: Result<Digest, Unwritten>,
    },
    /// Requests bytes of the part of `rank`, in the checkpoint from which the group has started.
    Read {
        rank: usize,
        start: u64,
        len: u64,
    },
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) enum Answer {
    #[default]
    Done,
    /// The path to which the rank appends its part.
    File(String),
    Chunk(Bytes),
}

/// The arguments of a save, without its state.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Save {
    pub(crate) step: u64,
    pub(crate) metrics: BTreeMap<String, f64>,
    pub(crate) kind: Kind,
}

/// Why a part is incomplete.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Unwritten {
    /// A new group can succeed.
    Lost(String),
    Failed(String),
}

/// The progress of a rank's latest part.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(super) enum Stage {
    Begun,
    Written,
    Committed,
}

/// The caller's response to a message.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Handled {
    pub(super) answer: Answer,
    /// The ranks that have reached a new stage.
    pub(super) stages: BTreeMap<usize, Stage>,
}

/// Makes a call of a rank to the inbox, and waits for it. The caller of the trainer reads no message after it has cancelled the ranks, so
/// the wait must also end if that cancel came first.
pub(super) fn request<T: Data>(call: impl FnOnce() -> ObjectRef<T>) -> Result<T, TaskError> {
    check_cancel()?;
    let answer = call();
    check_cancel()?;
    answer.get()
}

#[remote]
#[derive(Default)]
pub(super) struct Inbox {
    unread: VecDeque<(Message, Reply<Answer>)>,
    /// The pending reply to the message that the reader has.
    to_sender: Option<Reply<Answer>>,
    /// The pending reply to `next_report`.
    to_reader: Option<Reply<Message>>,
    stages: BTreeMap<usize, Stage>,
    /// The pending replies to `wait_for`, by rank.
    waiting: BTreeMap<usize, (Stage, Reply<()>)>,
    culprit: Option<Culprit>,
    /// For the latest saves: the first rank that has made each, and the hash of its state.
    hashes: BTreeMap<(u64, u64), (usize, u64)>,
}

/// The failure that `blame` has kept.
struct Culprit {
    rank: usize,
    error: TaskError,
    may_be_an_effect: bool,
}

#[remote(id = "actinic_train::trainer::inbox::Inbox")]
impl Inbox {
    pub(super) fn new() -> Self {
        Self::default()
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

    /// Returns a rank that has passed a state with another hash to the same save.
    pub(super) fn compare(&mut self, rank: usize, save: (u64, u64), hash: u64) -> Option<usize> {
        const SAVES_MAX: usize = 1_024;
        let (first_rank, first_hash) = *self.hashes.entry(save).or_insert((rank, hash));
        if self.hashes.len() > SAVES_MAX {
            self.hashes.pop_first();
        }
        (first_hash != hash && first_rank != rank).then_some(first_rank)
    }

    /// Answers when the reader has handled the message and has requested the next one.
    pub(super) fn deliver(&mut self, message: Message, reply: Reply<Answer>) {
        self.unread.push_back((message, reply));
        self.pass_on();
    }

    /// Takes the response to the previous message, and answers with the next message.
    pub(super) fn next_report(&mut self, previous: Handled, reply: Reply<Message>) {
        for (rank, stage) in previous.stages {
            self.stages.insert(rank, stage);
            self.release(rank);
        }
        if let Some(to_sender) = self.to_sender.take() {
            to_sender.send(previous.answer);
        }
        self.to_reader = Some(reply);
        self.pass_on();
    }

    /// Answers when the latest part of `rank` has reached `stage`.
    pub(super) fn wait_for(&mut self, rank: usize, stage: Stage, reply: Reply<()>) {
        self.waiting.insert(rank, (stage, reply));
        self.release(rank);
    }
}

impl Inbox {
    fn pass_on(&mut self) {
        if let Some(to_reader) = self.to_reader.take_if(|_| !self.unread.is_empty())
            && let Some((message, to_sender)) = self.unread.pop_front()
        {
            self.to_sender = Some(to_sender);
            to_reader.send(message);
        }
    }

    fn release(&mut self, rank: usize) {
        let has_reached = |(awaited, _): &(Stage, _)| self.stages.get(&rank).is_none_or(|stage| stage >= awaited);
        if self.waiting.get(&rank).is_some_and(has_reached)
            && let Some((_, reply)) = self.waiting.remove(&rank)
        {
            reply.send(());
        }
    }
}
