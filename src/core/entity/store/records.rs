//! Stored rows as JSON, without the types of the program.

use actinic_actors::entities::core::ledger::{reminders, FailureRecord};
use serde::Serialize;
use serde_json::Value;

use crate::entity::record::{
    address::Address,
    json::{json, json_of},
    key_text, rows,
    wire::{from_stored, Action, Input, Message},
};

/// A durable entity as JSON, from [`Store::entities`](crate::entity::Store::entities).
///
/// Bytes appear as arrays of numbers, and all keys of maps as texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredEntity {
    /// The name of its class: the name of the type, or the option `entity_name`.
    pub class: String,
    /// Its key.
    pub key: Value,
    /// The readable form of the key, if that form differs from `key`, as for a `Uuid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// The version of the class that has stored `state`.
    pub version: u32,
    /// Its state before `events`.
    pub state: Value,
    /// The events that a load replays.
    pub events: Vec<StoredCall>,
}

/// An event, or the call of a message or reminder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredCall {
    /// The name of the method.
    pub method: String,
    /// The arguments as an array, or null if the method has no parameters.
    pub arguments: Value,
}

/// A message that has not taken effect, from [`Store::messages`](crate::entity::Store::messages).
///
/// A message stays listed for a moment after it has taken effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredMessage {
    /// Its id, for [`retry_message`](crate::entity::retry_message) and [`drop_message`](crate::entity::drop_message).
    pub id: String,
    /// The class of its receiver.
    pub class: String,
    /// The key of its receiver.
    pub key: Value,
    /// The readable form of the key, if that form differs from `key`, as for a `Uuid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// Its call. `None` if it sets or cancels a reminder.
    #[serde(flatten)]
    pub call: Option<StoredCall>,
    /// How often its method has failed.
    pub failures: u32,
    /// Whether it has no attempt left.
    pub is_set_aside: bool,
    /// The first part of the text of its last error.
    pub error: Option<String>,
}

/// A reminder that has not fired or that repeats, from [`Store::reminders`](crate::entity::Store::reminders).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredReminder {
    /// The class of its entity.
    pub class: String,
    /// The key of its entity.
    pub key: Value,
    /// The readable form of the key, if that form differs from `key`, as for a `Uuid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// Its name.
    pub name: String,
    /// When it fires next, in milliseconds since 1970.
    pub due_ms: u64,
    /// Its period in milliseconds. `None` if it fires once, or has a schedule.
    pub period_ms: Option<u64>,
    /// Its pattern and its time zone, if it follows a calendar.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Its call.
    #[serde(flatten)]
    pub call: StoredCall,
}

impl StoredEntity {
    pub(super) fn of(row_key: &[u8], snapshot: &[u8], events: &[Vec<u8>]) -> Option<Self> {
        let (address, _) = Address::split(row_key)?;
        let (version, state) = snapshot.split_first_chunk()?;
        let events = events.iter().map(|event| StoredCall::of_event(&address, event)).collect::<Option<_>>()?;
        let class = address.class_name().to_owned();
        let key = json(address.key())?;
        let key_text = other_text(&address, &key);
        let state = json_of(&address, state)?;
        Some(Self { class, key, key_text, version: u32::from_be_bytes(*version), state, events })
    }
}

impl StoredCall {
    fn of_event(to: &Address, event: &[u8]) -> Option<Self> {
        let (_, method, arguments) = rows::split_event(event)?;
        let arguments = json_of(to, arguments)?;
        Some(Self { method: String::from_utf8_lossy(method).into_owned(), arguments })
    }

    fn of_action(to: &Address, action: Action) -> Option<Self> {
        let Action::Call { method, input: Input::Stored(arguments), .. } = action else { return None };
        let arguments = json_of(to, &arguments)?;
        Some(Self { method, arguments })
    }
}

impl StoredMessage {
    pub(super) fn of(id: String, value: &[u8], failures: FailureRecord) -> Option<Self> {
        // The partition of the receiver precedes the message.
        let message = value.get(size_of::<u16>()..)?;
        let Message { to, action } = from_stored(message).ok()?;
        let FailureRecord { count, is_set_aside, error, .. } = failures;
        let class = to.class_name().to_owned();
        let key = json(to.key())?;
        let call = StoredCall::of_action(&to, action);
        let key_text = other_text(&to, &key);
        let error = if count > 0 { Some(error) } else { None };
        Some(Self { id, class, key, key_text, call, failures: count, is_set_aside, error })
    }
}

impl StoredReminder {
    pub(super) fn of(row_key: &[u8], value: &[u8]) -> Option<Self> {
        let (address, name) = Address::split(row_key)?;
        let ((due_ms, period_ms), message) = reminders::split_row(value)?;
        let Message { action, .. } = from_stored(message).ok()?;
        let Action::Call { schedule, .. } = &action else { return None };
        let key = json(address.key())?;
        let schedule = schedule.as_deref().map(str::to_owned);
        let has_period = period_ms > 0 && schedule.is_none();
        let call = StoredCall::of_action(&address, action)?;
        Some(Self {
            class: address.class_name().to_owned(),
            key_text: other_text(&address, &key),
            key,
            name: String::from_utf8_lossy(name).into_owned(),
            due_ms,
            period_ms: has_period.then_some(period_ms),
            schedule,
            call,
        })
    }
}

/// The readable form of a key, or `None` if the JSON value `key` already shows the same text.
fn other_text(address: &Address, key: &Value) -> Option<String> {
    let text = address.key_text();
    if text == key_text::unquoted(key.clone()) {
        None
    } else {
        Some(text)
    }
}
