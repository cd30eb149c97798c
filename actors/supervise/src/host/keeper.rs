//! `Keeper`: the part of a host that decides about restarts and stops.

use std::{
    fmt,
    io::Write as _,
    panic::{catch_unwind, AssertUnwindSafe},
    task::Context,
};

use super::Crash;

/// What a host must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Run the life with this number. The first life has the number 0.
    Life(u32),
    /// End the present life, and keep the mailbox.
    Wait,
    /// End the present life, and close the mailbox.
    End,
}

/// Which messages a life may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Open,
    /// Only the messages that were in the mailbox when the actor was closed.
    Closing,
    /// No messages, since this life must end.
    Over,
}

/// A caught panic.
#[derive(Clone, Debug, Default)]
pub struct Panic {
    pub message: String,
    /// File, line and column. Only a panic hook can find them.
    pub location: Option<String>,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Some(location) => write!(f, "panicked at {location}: {}", self.message),
            None => write!(f, "panicked: {}", self.message),
        }
    }
}

/// Decides about the lives of one actor. A keeper is used on the thread of the host, and dropped when the actor has ended.
///
/// The first three methods are about restarts. The others let a runtime drain the actor, and observe it.
pub trait Keeper {
    /// What the host must do now. The keeper wakes `cx` when the answer changes.
    fn wanted(&self, cx: &mut Context<'_>) -> Wanted;

    /// Which messages this life may take. The host asks before each message.
    fn admission(&self, life: u32) -> Admission;

    /// A life has crashed. The host begins no further life until [`Keeper::wanted`] returns a higher number.
    fn on_crash(&self, crash: Crash);

    fn on_life_begun(&self) {}

    /// The state was dropped.
    fn on_life_over(&self) {}

    /// Runs code of the actor.
    ///
    /// # Errors
    /// If `code` panics.
    fn run(&self, code: &mut dyn FnMut()) -> Result<(), Panic> {
        catch(code)
    }

    /// Calls `take`, which runs the handlers of waiting messages. This method is called within [`Keeper::run`].
    fn take_messages(&self, take: &mut dyn FnMut()) {
        take();
    }

    /// Calls `handle`, which runs the handler of one message. If an implementation does not call `handle`, the message is dropped.
    fn run_handler(&self, handle: &mut dyn FnMut()) {
        handle();
    }

    /// Whether the actor must end after the messages that it has accepted.
    fn is_closing(&self) -> bool {
        false
    }

    /// Whether the keeper needs [`Host::is_idle`](super::Host::is_idle) after this poll.
    fn is_watching(&self) -> bool {
        false
    }

    /// Whether a handler has returned a future that has not ended.
    fn has_open_answers(&self) -> bool {
        false
    }

    /// The actor has no address, and is about to end. Returns `false` if a lookup has just created an address.
    fn confirm_no_address(&self) -> bool {
        true
    }

    /// The actor takes a message. `is_last` tells whether that empties the mailbox.
    fn on_message(&self, _is_last: bool) {}

    fn on_dead_letters(&self, _count: usize) {}

    fn warn(&self, text: &str) {
        warn(text);
    }
}

pub(crate) fn catch<R>(code: impl FnOnce() -> R) -> Result<R, Panic> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|payload| {
        let message = if let Some(text) = payload.downcast_ref::<String>() {
            text.clone()
        } else if let Some(text) = payload.downcast_ref::<&str>() {
            text.to_string()
        } else {
            "a panic without a text".to_owned()
        };
        // The payload may be of a user's type, and its drop may panic again.
        if let Err(second_payload) = catch_unwind(AssertUnwindSafe(|| drop(payload))) {
            std::mem::forget(second_payload);
        }
        Panic { message, location: None }
    })
}

/// Logs as Actix does. A program without a logger gets the text on its error output.
pub(crate) fn warn(text: &str) {
    if log::max_level() == log::LevelFilter::Off {
        let _ = writeln!(std::io::stderr(), "actinic: {text}");
    } else {
        log::warn!(target: "actinic_supervise", "{text}");
    }
}
