//! Reads the messages that the releases up to c376caed have left in outboxes.

use serde::Deserialize;

use super::wire::{from_stored, Action, Message};
use crate::TaskError;

/// Release c376caed stores [`Action::ForgetAnswers`] as the cancellation of a reminder with this name, with a further field.
const NO_REMINDER: &str = "\0";

#[derive(Deserialize)]
struct ReleasedMessage {
    action: ReleasedAction,
}

#[derive(Deserialize)]
enum ReleasedAction {
    CancelReminder { answers: Vec<u128> },
}

/// Decodes a stored message of any release.
pub(crate) fn message(bytes: &[u8]) -> Result<Message, TaskError> {
    let mut message: Message = from_stored(bytes)?;
    if matches!(&message.action, Action::CancelReminder { name } if name == NO_REMINDER)
        && let Ok(ReleasedMessage { action: ReleasedAction::CancelReminder { answers } }) = from_stored(bytes)
    {
        message.action = Action::ForgetAnswers(answers);
    }
    Ok(message)
}
