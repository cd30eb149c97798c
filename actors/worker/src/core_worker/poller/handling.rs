//! Tracks whether the current thread is handling a message, and where that message came from.
//!
//! The messages of a process are handled one after the other. A handler can run user code that waits, perhaps for one of the next
//! messages. Then [`step_back`] lets other threads handle the next messages.

use std::{cell::RefCell, sync::Arc};

use actinic_actors_wire::protocol::ProcessId;

use super::connection::Reading;

/// The receiver of the messages that arrive through the nodes.
pub(in crate::core_worker) trait RelayedHandler {
    /// Lets another thread handle the next messages of a process.
    fn pass_on(self: Arc<Self>, from: ProcessId);
}

/// The right to handle the messages of a process.
pub(in crate::core_worker) enum Source {
    Connection(Reading),
    /// The messages arrive through the nodes.
    Nodes(Arc<dyn RelayedHandler>, ProcessId),
}

enum Handling {
    Nothing,
    Message(Source),
    /// The handler has waited, so other threads handle the next messages.
    Waiting,
}

impl Handling {
    /// The state that follows this one when the thread waits.
    fn while_waiting(&self) -> Self {
        match self {
            Self::Nothing => Self::Nothing,
            Self::Message(_) | Self::Waiting => Self::Waiting,
        }
    }
}

thread_local! {
    static HANDLING: RefCell<Handling> = const { RefCell::new(Handling::Nothing) };
}

/// Runs the handler of a message, and returns `source`. Returns `None` if the handler has stepped back.
pub(in crate::core_worker) fn handle(source: Source, handler: impl FnOnce()) -> Option<Source> {
    let outer = HANDLING.replace(Handling::Message(source));
    handler();
    let after = HANDLING.replace(outer);
    match after {
        Handling::Message(source) => Some(source),
        Handling::Nothing | Handling::Waiting => None,
    }
}

/// Lets other threads handle the next messages before this thread waits. Returns whether this thread is handling a message. If so,
/// it must not handle other messages while it waits: their handlers could wait as well, one within the other, until the stack is full.
pub(super) fn step_back() -> bool {
    let before = HANDLING.try_with(|handling| handling.replace_with(|before| before.while_waiting()));
    match before {
        Ok(Handling::Message(Source::Connection(reading))) => reading.pass_on(),
        Ok(Handling::Message(Source::Nodes(handler, from))) => handler.pass_on(from),
        Ok(Handling::Waiting) => {}
        // `Err` means that the thread is ending. Such a thread handles no message.
        Ok(Handling::Nothing) | Err(_) => return false,
    }
    true
}
