//! The queue of the texts that have been read from a client and wait for `on_text`.
//!
//! A ping can arrive behind texts, so the connection continues to read while a callback runs.
//!
//! Invariants:
//! - Texts leave in their order, and the end of the client's messages comes after them.
//! - A full inbox has no room until a text leaves. The connection then stops reading, and TCP holds the client back.

use std::collections::VecDeque;

use tokio::sync::watch;

use super::Closed;

/// The number of texts that fill an inbox.
const TEXTS_MAX: usize = 1_024;
/// The total size of texts that fills an inbox. The last text can go beyond it.
const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
struct State {
    texts: VecDeque<String>,
    bytes: usize,
    /// Why no further text is read.
    end: Option<Closed>,
    /// No callback runs, and no text waits.
    is_idle: bool,
}

#[derive(Default)]
pub(super) struct Inbox(watch::Sender<State>);

impl Inbox {
    async fn wait_for(&self, condition: impl FnMut(&State) -> bool) {
        // The wait fails only without a sender, and `self` is the sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    /// After the end of the client's messages, this waits for ever.
    pub(super) async fn wait_for_room(&self) {
        self.wait_for(|state| state.end.is_none() && state.texts.len() < TEXTS_MAX && state.bytes < BYTES_MAX).await;
    }

    /// Waits until `on_open` and `on_text` have nothing left to do.
    pub(super) async fn wait_until_idle(&self) {
        self.wait_for(|state| state.is_idle).await;
    }

    /// Adds a text. An `Err` marks the end of the client's messages.
    pub(super) fn push(&self, next: Result<String, Closed>) {
        self.0.send_modify(|state| match next {
            Ok(text) => {
                state.bytes += text.len();
                state.texts.push_back(text);
                state.is_idle = false;
            }
            Err(why) => state.end = Some(why),
        });
    }

    /// Waits for the next text, or the end. The previous callback must have ended.
    pub(super) async fn pop(&self) -> Result<String, Closed> {
        loop {
            let mut next = None;
            self.0.send_modify(|state| {
                next = state.texts.pop_front();
                state.bytes -= next.as_ref().map_or(0, String::len);
                state.is_idle = next.is_none();
            });
            if let Some(text) = next {
                return Ok(text);
            }
            if let Some(why) = self.end() {
                return Err(why);
            }
            self.wait_for(|state| !state.texts.is_empty() || state.end.is_some()).await;
        }
    }

    pub(super) fn end(&self) -> Option<Closed> {
        self.0.borrow().end
    }

    pub(super) fn into_texts(self) -> VecDeque<String> {
        self.0.send_replace(State::default()).texts
    }
}
