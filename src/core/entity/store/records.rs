//! Stored rows as JSON, without the types of the program.

use serde::{
    de::{MapAccess, SeqAccess, Visitor},
    Deserialize, Deserializer, Serialize,
};
use serde_json::Value;

use crate::entity::{
    address::Address,
    key_text,
    ledger::{reminders, FailureRecord},
    rows,
    wire::{from_stored, Action, Input, Message},
};

/// The rows of a durable entity. Bytes appear as arrays of numbers, and all keys of maps as texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredEntity {
    /// Its `entity_name`.
    pub class: String,
    /// Its key.
    pub key: Value,
    /// The readable form of that key, if it differs, as for a `Uuid`.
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
    /// An array, or null if the method has no parameters.
    pub arguments: Value,
}

/// A message that has not taken effect, or has done so a moment ago.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredMessage {
    /// For [`retry_message`](crate::entity::retry_message) and [`drop_message`](crate::entity::drop_message).
    pub id: String,
    /// The class of its receiver.
    pub class: String,
    /// The key of its receiver.
    pub key: Value,
    /// The readable form of that key, if it differs, as for a `Uuid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// `None` if it sets or cancels a reminder.
    #[serde(flatten)]
    pub call: Option<StoredCall>,
    /// How often its method has failed.
    pub failures: u32,
    /// Whether it has no attempt left.
    pub is_set_aside: bool,
    /// The start of the last error.
    pub error: Option<String>,
}

/// A reminder that has not fired, or repeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredReminder {
    /// The class of its entity.
    pub class: String,
    /// The key of its entity.
    pub key: Value,
    /// The readable form of that key, if it differs, as for a `Uuid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// Its name.
    pub name: String,
    /// When it fires next, in milliseconds since 1970.
    pub due_ms: u64,
    /// `None` if it fires once, or has a schedule.
    pub period_ms: Option<u64>,
    /// Its pattern and its time zone, if it follows a calendar.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Its call.
    #[serde(flatten)]
    pub call: StoredCall,
}

impl StoredEntity {
    pub(super) fn of(key: &[u8], snapshot: &[u8], events: &[Vec<u8>]) -> Option<Self> {
        let ((address, _), (version, state)) = (Address::split(key)?, snapshot.split_first_chunk()?);
        let events = events.iter().map(|event| StoredCall::of_event(&address, event)).collect::<Option<_>>()?;
        let (class, key) = (address.class_name().to_owned(), json(address.key())?);
        let key_text = other_text(&address, &key);
        Some(Self {
            class,
            key,
            key_text,
            version: u32::from_be_bytes(*version),
            state: json_of(&address, state)?,
            events,
        })
    }
}

impl StoredCall {
    fn of_event(to: &Address, event: &[u8]) -> Option<Self> {
        let (_, method, arguments) = rows::split_event(event)?;
        Some(Self { method: String::from_utf8_lossy(method).into_owned(), arguments: json_of(to, arguments)? })
    }

    fn of_action(to: &Address, action: Action) -> Option<Self> {
        let Action::Call { method, input: Input::Stored(arguments), .. } = action else { return None };
        Some(Self { method, arguments: json_of(to, &arguments)? })
    }
}

impl StoredMessage {
    pub(super) fn of(id: String, value: &[u8], failures: FailureRecord) -> Option<Self> {
        let Message { to, action } = from_stored(value.get(size_of::<u16>()..)?).ok()?;
        let FailureRecord { count, is_set_aside, error, .. } = failures;
        let (class, key, call) = (to.class_name().to_owned(), json(to.key())?, StoredCall::of_action(&to, action));
        let key_text = other_text(&to, &key);
        Some(Self {
            id,
            class,
            key,
            key_text,
            call,
            failures: count,
            is_set_aside,
            error: (count > 0).then_some(error),
        })
    }
}

impl StoredReminder {
    pub(super) fn of(key: &[u8], value: &[u8]) -> Option<Self> {
        let ((address, name), ((due_ms, period_ms), message)) = (Address::split(key)?, reminders::split_row(value)?);
        let action = from_stored::<Message>(message).ok()?.action;
        let Action::Call { schedule, .. } = &action else { return None };
        let key = json(address.key())?;
        Some(Self {
            class: address.class_name().to_owned(),
            key_text: other_text(&address, &key),
            key,
            name: String::from_utf8_lossy(name).into_owned(),
            due_ms,
            period_ms: Some(period_ms).filter(|period| *period > 0 && schedule.is_none()),
            schedule: schedule.as_deref().map(str::to_owned),
            call: StoredCall::of_action(&address, action)?,
        })
    }
}

pub(in crate::entity) fn json(stored: &[u8]) -> Option<Value> {
    from_stored(stored).map(|Json::<AS_NUMBERS>(value)| value).ok()
}

/// Whether all bytes within the values of this entity are stored values themselves. A run of a workflow keeps its input and results so.
pub(super) fn nests_values(entity: &Address) -> bool {
    entity.class_name() == "actinic.Run"
}

pub(in crate::entity) fn json_of(entity: &Address, stored: &[u8]) -> Option<Value> {
    match nests_values(entity) {
        true => from_stored(stored).map(|Json::<AS_VALUES>(value)| value).ok(),
        false => json(stored),
    }
}

/// As [`json`], for a key.
pub(in crate::entity) fn readable_json(stored: &[u8]) -> Option<Value> {
    from_stored(stored).map(|Json::<AS_UUIDS>(value)| value).ok()
}

/// The readable form of a key, unless `key` has it.
fn other_text(address: &Address, key: &Value) -> Option<String> {
    Some(address.key_text()).filter(|text| *text != key_text::unquoted(key.clone()))
}

// The ways to show bytes.
const AS_NUMBERS: u8 = 0;
const AS_VALUES: u8 = 1;
const AS_UUIDS: u8 = 2;

/// Unlike `Value`, it reads bytes, and maps with other keys than texts.
struct Json<const BYTES: u8>(Value);

impl<'de, const BYTES: u8> Deserialize<'de> for Json<BYTES> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor::<BYTES>).map(Self)
    }
}

struct JsonVisitor<const BYTES: u8>;

macro_rules! visit_plain {
    ($($method:ident: $of:ty),+) => {
        $(fn $method<E>(self, value: $of) -> Result<Value, E> {
            Ok(value.into())
        })+
    };
}

impl<'de, const BYTES: u8> Visitor<'de> for JsonVisitor<BYTES> {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any value")
    }

    visit_plain!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Value, E> {
        let shown = match BYTES {
            AS_VALUES => json(bytes),
            AS_UUIDS => bytes.try_into().ok().map(|uuid| key_text::uuid(uuid).into()),
            _ => None,
        };
        Ok(shown.unwrap_or_else(|| bytes.into()))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Value, D::Error> {
        inner.deserialize_any(self)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<Value, D::Error> {
        inner.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .map(|item| item.map(|Json::<BYTES>(item)| item))
            .collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let named = |(Json::<BYTES>(key), Json::<BYTES>(value))| {
            (key.as_str().map_or_else(|| key.to_string(), str::to_owned), value)
        };
        std::iter::from_fn(|| entries.next_entry().transpose()).map(|entry| entry.map(named)).collect()
    }
}
