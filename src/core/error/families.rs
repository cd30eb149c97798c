//! The errors of families of operations, which [`Error`](super::Error) wraps. The module of each family exports its error.

use std::{fmt, io, path::PathBuf};

use actinic_actors::{error::TaskError, state::query::QueryError};

/// Why a cluster of processes cannot be started.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// A process cannot be started.
    #[error("a node's process cannot be started: {0}")]
    Process(#[from] io::Error),
    /// The node reported an error.
    #[error("a node cannot start: {0}")]
    Node(String),
}

actinic_actors::debug_as_sentence!(ClusterError);

/// Why a message has no answer.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// The handler or its future panicked. The actor restarts. The message may have had effects.
    #[error("`{actor}` panicked at {location} while it handled `{message}`: {text}")]
    Panicked {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
        /// The message of the panic.
        text: String,
        /// File, line and column of the panic.
        location: String,
    },
    /// The handler started but did not answer: the actor crashed or ended first, or dropped the answer.
    #[error("`{actor}` gave no answer to `{message}`, which may have run in part: {reason}")]
    Lost {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
        /// The reason, as far as it is known.
        reason: String,
    },
    /// The actor has ended. The message did not run.
    #[error("`{actor}` has ended; `{message}` did not run")]
    Gone {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
    },
    /// The mailbox is full. The message did not run, and can safely be sent again.
    #[error("the mailbox of `{actor}` is full; `{message}` did not run and is safe to send again")]
    Full {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
    },
    /// The runtime has refused the message, or a `timeout` has expired. For an actor of `spawn_remote_actor`, this can also mean that
    /// the message or its result cannot be encoded.
    #[error(transparent)]
    Task(TaskError),
    /// The factory, `restarting` or `started` has panicked. The message did not run. The actor restarts by its policy.
    #[error("`{message}` did not run: {reason}")]
    NotStarted {
        /// The type of the actor.
        actor: &'static str,
        /// The type of the message.
        message: &'static str,
        /// The place and the message of the panic.
        reason: String,
    },
}

actinic_actors::debug_as_sentence!(AskError);

impl AskError {
    /// Whether the message certainly had no effect, so it can safely be sent again.
    #[must_use]
    pub fn is_safe_to_retry(&self) -> bool {
        match self {
            Self::Task(error) => error.is_safe_to_retry(),
            Self::Gone { .. } | Self::Full { .. } | Self::NotStarted { .. } => true,
            Self::Panicked { .. } | Self::Lost { .. } => false,
        }
    }
}

/// Why an operation on a queue failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue was full until the timeout.
    #[error("the queue is full; a later put may succeed")]
    Full,
    /// The queue was empty until the timeout.
    #[error("the queue is empty; a later get may succeed")]
    Empty,
    /// The actor of the queue returned an error.
    #[error(transparent)]
    Task(#[from] TaskError),
}

actinic_actors::debug_as_sentence!(QueueError);

/// Why a storage cannot be used.
#[derive(Clone, thiserror::Error)]
#[error("the storage {store}: {message}")]
pub struct StorageError {
    store: String,
    message: String,
}

actinic_actors::debug_as_sentence!(StorageError);

impl StorageError {
    /// `store` names the store without secrets. `message` says what has failed, and what to do.
    pub fn new(store: impl fmt::Display, message: impl fmt::Display) -> Self {
        Self { store: store.to_string(), message: message.to_string() }
    }
}

/// Why [`Store::import`](crate::entity::Store::import) has refused its input. Nothing has changed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}; nothing was imported")]
#[non_exhaustive]
pub struct ImportError {
    /// The line of the fault, or the first line of the faulty record. Lines are numbered from 1.
    pub line: usize,
    /// What is wrong.
    pub cause: String,
}

actinic_actors::debug_as_sentence!(ImportError);

/// Why a subscription has no next message.
#[cfg(feature = "topics")]
#[derive(Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The subscriber was too slow, and has lost the given number of messages. It continues with the oldest remaining message.
    #[error("the subscriber has lost {0} messages; read faster, or raise the capacity of the topic")]
    Lagged(u64),
    /// The topic has lost its host, or has removed the subscriber as dead. The subscription continues with the next message.
    #[error("the topic has started again, and messages may be lost; a DurableTopic loses none")]
    Restarted,
    /// No message has arrived within the timeout. The subscription continues.
    #[error("no message has arrived within the timeout")]
    TimedOut,
    /// The topic is closed and has no further message, or the runtime is drained or has ended. As a `Stream`, the subscription ends instead.
    #[error("the topic is closed, or the runtime is drained or has ended")]
    Closed,
    /// The topic cannot be reached, or one message cannot be decoded. The subscription continues.
    #[error(transparent)]
    Failed(#[from] TaskError),
}

#[cfg(feature = "topics")]
actinic_actors::debug_as_sentence!(TopicError);

/// Why a request of the state API has failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The query is invalid.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// No node of the cluster answers.
    #[cfg(feature = "cluster")]
    #[error(transparent)]
    Connect(#[from] actinic_actors::core_worker::ConnectError),
    /// The runtime was shut down, or no node of the cluster runs on this machine any more.
    #[error("{0} has ended; if it has written a history, `actinic dashboard --history` shows that")]
    Ended(String),
    /// The files of a history cannot be read.
    #[error("cannot read the history in {}: {source}", path.display())]
    History {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Nothing has this id, or the item with this id has ended.
    #[error("{0}")]
    NotFound(String),
    /// The id is too short, or the command is not possible.
    #[error("{0}")]
    Refused(String),
    /// No node of the cluster has accepted a connection and answered, for this reason.
    #[error("{0}")]
    Unreachable(String),
}

actinic_actors::debug_as_sentence!(StateError);
